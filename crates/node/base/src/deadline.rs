//! Deadlines: every call has one, either the caller's or the method's default.
//!
//! The answer must arrive before the caller stops waiting, and it should say *why* the call failed.
//! So work stops a little before the caller's deadline. A call to another node gets the remaining
//! time, minus a margin for the response.

use std::time::Duration;

use tokio::time::Instant;
use tonic::metadata::MetadataMap;

/// The header with a caller's deadline.
pub(crate) const GRPC_TIMEOUT: &str = "grpc-timeout";

/// When a call must have its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deadline {
    at: Instant,
}

impl Deadline {
    /// The deadline of a call that has just arrived: `grpc-timeout` minus a margin for the
    /// response, capped at `most`. Without `grpc-timeout` it is `default`.
    pub fn of_call(metadata: &MetadataMap, default: Duration, most: Duration) -> Self {
        let given = metadata
            .get(GRPC_TIMEOUT)
            .and_then(|value| value.to_str().ok())
            .and_then(parse_grpc_timeout);
        given.map_or_else(|| Self::after(default), |given| Self::of_caller(given, most))
    }

    /// Like [`Self::of_call`], but takes the caller's timeout as `given` instead of parsing it from
    /// the metadata.
    pub fn of_caller(given: Duration, most: Duration) -> Self {
        Self::after(given.saturating_sub(response_margin(given)).min(most))
    }

    /// A deadline this long from now.
    pub fn after(budget: Duration) -> Self {
        Deadline {
            at: Instant::now() + budget,
        }
    }

    /// The instant at which the deadline passes.
    pub fn at(self) -> Instant {
        self.at
    }

    /// The remaining time; zero once it has passed.
    pub fn remaining(self) -> Duration {
        self.at.saturating_duration_since(Instant::now())
    }

    /// Whether the deadline has passed.
    pub fn has_passed(self) -> bool {
        self.remaining().is_zero()
    }

    /// The timeout for forwarding this call. It leaves time to relay the other node's response.
    pub fn forward_timeout(self) -> Duration {
        let left = self.remaining();
        left.saturating_sub(response_margin(left))
    }

    /// This deadline, or the time `budget` from now if that is sooner.
    pub fn at_most(self, budget: Duration) -> Self {
        Deadline {
            at: self.at.min(Instant::now() + budget),
        }
    }
}

/// The time reserved for the response to travel back: a tenth of the budget, at most 50 ms. That is
/// enough inside a data centre, and a small part of any budget.
fn response_margin(budget: Duration) -> Duration {
    (budget / 10).min(Duration::from_millis(50))
}

/// How long the transport waits for the handler before it fails a call with this `grpc-timeout`.
/// That is after the handler's deadline, but before the caller gives up.
pub fn transport_timeout(given: Duration) -> Duration {
    given.saturating_sub(response_margin(given) / 2)
}

/// Reads gRPC's `TimeoutValue TimeoutUnit`: at most eight digits and one of `HMSmun`.
pub(crate) fn parse_grpc_timeout(text: &str) -> Option<Duration> {
    let split = text.len().checked_sub(1)?;
    if !text.is_char_boundary(split) {
        return None;
    }
    let (digits, unit) = text.split_at(split);
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let value: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(value * 3600),
        "M" => Duration::from_secs(value * 60),
        "S" => Duration::from_secs(value),
        "m" => Duration::from_millis(value),
        "u" => Duration::from_micros(value),
        "n" => Duration::from_nanos(value),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_timeouts_are_parsed_as_specified() {
        assert_eq!(parse_grpc_timeout("5S"), Some(Duration::from_secs(5)));
        assert_eq!(
            parse_grpc_timeout("99999999n"),
            Some(Duration::from_nanos(99_999_999))
        );
        assert_eq!(parse_grpc_timeout("1H"), Some(Duration::from_secs(3600)));
        for bad in ["", "S", "5", "5s", "-1S", "123456789S", "1é"] {
            assert_eq!(parse_grpc_timeout(bad), None, "{bad:?}");
        }
    }

    #[tokio::test]
    async fn answers_are_due_before_the_caller_leaves() {
        let mut metadata = MetadataMap::new();
        let (default, most) = (Duration::from_secs(5), Duration::from_secs(60));
        let unset = Deadline::of_call(&metadata, default, most).remaining();
        assert!(unset > Duration::from_secs(4) && unset <= default);
        metadata.insert("grpc-timeout", "100m".parse().unwrap());
        let short = Deadline::of_call(&metadata, default, most);
        assert!(short.remaining() <= Duration::from_millis(90));
        assert!(short.forward_timeout() <= Duration::from_millis(81));
        metadata.insert("grpc-timeout", "9H".parse().unwrap());
        assert!(Deadline::of_call(&metadata, default, most).remaining() <= most);
    }
}
