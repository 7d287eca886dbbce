//! Decides whether, where and when to retry, using only the error of the failed attempt.
//!
//! Retrying is always safe here. Reads change nothing. All attempts of a mutation have the same
//! request id, so if an earlier attempt was applied, a later one returns its result. Changes
//! without a request id arrive here only if no attempt had an effect. The only question is whether
//! a retry can help:
//!
//! - The server suggests one with `RetryInfo`.
//! - Only a retry can resolve an unknown outcome.
//! - A failure without Holdfast's error details comes from the transport, so another attempt may
//!   work.

use std::time::Duration;

use tonic::Code;

use crate::backoff::Backoff;
use crate::error::ClientError;

/// Limits on retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPolicy {
    /// Maximum number of attempts of one call.
    pub attempts_max: u32,
    /// Wait times between attempts.
    pub backoff: Backoff,
}

/// What to do after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Return the error.
    GiveUp,
    /// Retry after a wait.
    Retry {
        /// How long to wait.
        wait: Duration,
        /// Whether the next attempt should go to another node.
        elsewhere: bool,
    },
}

/// The state of a call after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// Number of attempts, including the failed one.
    pub attempts: u32,
    /// How many further attempts need no backoff, because they go to nodes that have not been tried
    /// yet.
    pub free_moves: u32,
    /// Time until the deadline.
    pub left: Duration,
}

impl RetryPolicy {
    /// The next step after `error`. `draw` is a random number in `0.0..1.0`.
    pub fn step(&self, error: &ClientError, progress: Progress, draw: f64) -> Step {
        if progress.attempts >= self.attempts_max || !can_help(error) {
            return Step::GiveUp;
        }
        let elsewhere = other_node_may_help(error);
        let wait = if elsewhere && progress.free_moves > 0 {
            Duration::ZERO
        } else {
            let asked = error.retry_after.unwrap_or_default();
            asked + self.backoff.wait(progress.attempts - 1, draw)
        };
        // A wait beyond the deadline cannot help, so return the error now.
        if wait >= progress.left {
            Step::GiveUp
        } else {
            Step::Retry { wait, elsewhere }
        }
    }
}

/// Whether retrying the same call can succeed.
pub fn can_help(error: &ClientError) -> bool {
    if error.reason == "REQUEST_ID_EXPIRED" {
        // A retry cannot help, because the request ID will still be expired.
        return false;
    }
    if error.reason.is_empty() {
        return matches!(
            error.code,
            // A broken connection, a dead or frozen node, a reset stream, or a proxy.
            Code::Unavailable
                | Code::Unknown
                | Code::Internal
                | Code::Cancelled
                | Code::DeadlineExceeded
                | Code::ResourceExhausted
        );
    }
    matches!(error.code, Code::Unavailable | Code::DeadlineExceeded)
        || !error.had_no_effect()
        || error.retry_after.is_some()
}

/// Whether another node may succeed. That is not the case if the cluster as a whole refused. For
/// example, overload is reported by the leader, even through other nodes.
fn other_node_may_help(error: &ClientError) -> bool {
    matches!(
        error.code,
        Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled | Code::DeadlineExceeded
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Outcome::{self, NotApplied, Unknown};

    const POLICY: RetryPolicy = RetryPolicy {
        attempts_max: 5,
        backoff: Backoff {
            base_ms: 100,
            wait_ms_max: 1_000,
        },
    };

    /// Code, reason, outcome, and for how many milliseconds the service asks to wait.
    type ErrorCase = (Code, &'static str, Outcome, Option<u64>);

    /// Attempts so far, attempts that need no wait, and milliseconds until the deadline.
    type ProgressCase = (u32, u32, u64);

    /// The expected step after each error. The random number is 0.5, so each backoff is half its
    /// maximum.
    #[rustfmt::skip]
    const RETRY_CASES: [(ErrorCase, ProgressCase, Step); 16] = [
        // Transport errors have no details. Nodes that have not been tried are tried at once, the
        // others after a backoff.
        ((Code::Unavailable, "", NotApplied, None), (1, 2, 9_000), retry(0, true)),
        ((Code::Unavailable, "", Unknown, None), (3, 0, 9_000), retry(200, true)),
        ((Code::Unknown, "", Unknown, None), (1, 0, 9_000), retry(50, true)),
        ((Code::DeadlineExceeded, "", Unknown, None), (1, 1, 9_000), retry(0, true)),
        // The service is unavailable. The wait that it asks for is added to the backoff.
        ((Code::Unavailable, "NO_LEADER", NotApplied, Some(200)), (1, 0, 9_000), retry(250, true)),
        // Overload: retry on the same node, and always wait first.
        ((Code::ResourceExhausted, "OVERLOADED", NotApplied, Some(300)), (1, 2, 9_000), retry(350, false)),
        // Unknown outcomes are resolved by a retry.
        ((Code::DeadlineExceeded, "DEADLINE", Unknown, None), (1, 0, 9_000), retry(50, true)),
        // Conclusive errors are not retried.
        ((Code::AlreadyExists, "IDENTIFIER_UNAVAILABLE", NotApplied, None), (1, 2, 9_000), Step::GiveUp),
        ((Code::Aborted, "ETAG_MISMATCH", NotApplied, None), (1, 2, 9_000), Step::GiveUp),
        ((Code::InvalidArgument, "INVALID", NotApplied, None), (1, 2, 9_000), Step::GiveUp),
        ((Code::Unimplemented, "", NotApplied, None), (1, 2, 9_000), Step::GiveUp),
        ((Code::Unauthenticated, "", NotApplied, None), (1, 2, 9_000), Step::GiveUp),
        // The result of an expired id can no longer be found out.
        ((Code::InvalidArgument, "REQUEST_ID_EXPIRED", Unknown, None), (1, 2, 9_000), Step::GiveUp),
        // Contention: the server asks for a retry with the same id.
        ((Code::Aborted, "CONTENTION", NotApplied, Some(20)), (1, 2, 9_000), retry(70, false)),
        // No attempts left, and no time left.
        ((Code::Unavailable, "", Unknown, None), (5, 2, 9_000), Step::GiveUp),
        ((Code::Unavailable, "", Unknown, Some(500)), (1, 0, 400), Step::GiveUp),
    ];

    const fn retry(wait_ms: u64, elsewhere: bool) -> Step {
        Step::Retry {
            wait: Duration::from_millis(wait_ms),
            elsewhere,
        }
    }

    #[test]
    fn the_error_and_the_time_left_decide() {
        for ((code, reason, outcome, retry_after_ms), (attempts, free_moves, left_ms), expected) in
            RETRY_CASES
        {
            let mut error = ClientError::local(code, "scripted", outcome);
            error.reason = reason.to_owned();
            error.retry_after = retry_after_ms.map(Duration::from_millis);
            let progress = Progress {
                attempts,
                free_moves,
                left: Duration::from_millis(left_ms),
            };
            assert_eq!(
                POLICY.step(&error, progress, 0.5),
                expected,
                "{error:?} after {progress:?}"
            );
        }
    }
}
