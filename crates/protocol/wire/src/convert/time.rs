//! Converts times and durations.

use std::time::Duration;

use holdfast_accounts::limits::TIMESTAMP_SECONDS_RANGE;
use holdfast_types::Millis;

use super::check::Check;

/// Converts an instant to a message.
pub fn timestamp(instant: Millis) -> prost_types::Timestamp {
    prost_types::Timestamp {
        seconds: i64::try_from(instant.0 / 1_000).unwrap_or(i64::MAX),
        nanos: (instant.0 % 1_000) as i32 * 1_000_000,
    }
}

/// Converts a duration to a message.
pub fn duration(duration: Duration) -> prost_types::Duration {
    prost_types::Duration {
        seconds: i64::try_from(duration.as_secs()).unwrap_or(i64::MAX),
        nanos: duration.subsec_nanos() as i32,
    }
}

/// Converts whole milliseconds to a message.
pub fn duration_ms(ms: u64) -> prost_types::Duration {
    duration(Duration::from_millis(ms))
}

/// Checks that protobuf allows the instant, and returns it as (seconds, nanoseconds).
pub fn read_seconds_and_nanos(
    check: &mut Check,
    field: &str,
    timestamp: prost_types::Timestamp,
) -> Option<(i64, i32)> {
    let ok =
        TIMESTAMP_SECONDS_RANGE.contains(&timestamp.seconds) && (0..1_000_000_000).contains(&timestamp.nanos);
    if !ok {
        check.wrong(
            field,
            "must be in the years 1 to 9999, with 0 to 999,999,999 nanoseconds",
        );
    }
    ok.then_some((timestamp.seconds, timestamp.nanos))
}

/// Reads an instant since the Unix epoch, truncated to milliseconds.
pub fn read_timestamp_ms(
    check: &mut Check,
    field: &str,
    timestamp: prost_types::Timestamp,
) -> Option<Millis> {
    let (seconds, nanos) = read_seconds_and_nanos(check, field, timestamp)?;
    match u64::try_from(seconds) {
        Ok(seconds) => Some(Millis(seconds * 1_000 + nanos as u64 / 1_000_000)),
        Err(_) => {
            check.wrong(field, "must not be before 1970");
            None
        }
    }
}

/// Reads a duration, which must not be negative.
pub fn read_non_negative_duration(
    check: &mut Check,
    field: &str,
    duration: prost_types::Duration,
) -> Option<Duration> {
    let seconds = u64::try_from(duration.seconds).ok();
    let nanos = u32::try_from(duration.nanos)
        .ok()
        .filter(|nanos| *nanos < 1_000_000_000);
    let duration = seconds
        .zip(nanos)
        .map(|(seconds, nanos)| Duration::new(seconds, nanos));
    if duration.is_none() {
        check.wrong(field, "must be a non-negative duration");
    }
    duration
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instants_survive_to_the_millisecond() {
        for ms in [0, 1, 999, 1_000, 1_700_000_000_123, 253_402_300_799_999] {
            let mut check = Check::new();
            assert_eq!(
                read_timestamp_ms(&mut check, "t", timestamp(Millis(ms))),
                Some(Millis(ms))
            );
        }
    }

    #[test]
    fn what_protobuf_forbids_is_refused() {
        for (seconds, nanos) in [(i64::MIN, 0), (i64::MAX, 0), (0, -1), (0, 1_000_000_000), (-1, 0)] {
            let mut check = Check::new();
            assert_eq!(
                read_timestamp_ms(&mut check, "t", prost_types::Timestamp { seconds, nanos }),
                None
            );
            assert!(check.finish(Some(())).is_err());
        }
        for (seconds, nanos) in [(-1, 0), (0, -1), (0, 1_000_000_000)] {
            let mut check = Check::new();
            assert_eq!(
                read_non_negative_duration(&mut check, "d", prost_types::Duration { seconds, nanos }),
                None
            );
        }
    }
}
