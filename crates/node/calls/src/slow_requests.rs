//! The requests that took longer than `log.slow_request_ms`. Each is logged with the time that it
//! spent in each stage, and the latest are kept for the console and `holdfast top`. There is no
//! personal data in either.
//!
//! In an outage, all requests may be slow. So the number of lines per second is limited, and one
//! more line says how many requests are missing in the log.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_api::methods;
use holdfast_node_base::stages::{Stage, Timeline};
use holdfast_types::Millis;
use holdfast_wire::convert::time;
use holdfast_wire::status::code_name;
use holdfast_wire::v1;
use parking_lot::Mutex;
use tonic::Code;

/// How many of the latest slow requests are kept.
const KEPT_REQUESTS_MAX: usize = 50;
/// Maximum number of requests that are logged per second.
const LOG_LINES_PER_SECOND_MAX: u64 = 10;

/// The log of slow requests.
#[derive(Debug)]
pub struct SlowRequests {
    /// Requests that take at least this long count as slow. `None`: the slow-request log is off.
    limit: Option<Duration>,
    state: Mutex<RecentRequests>,
}

#[derive(Debug, Default)]
struct RecentRequests {
    /// The latest slow requests, newest first.
    latest: VecDeque<v1::RequestTiming>,
    /// The number of slow requests in the current second.
    in_this_second: u64,
}

/// A request that has ended.
pub(crate) struct FinishedRequest<'a> {
    pub(crate) method: &'a str,
    pub(crate) trace_id: &'a str,
    pub(crate) code: Code,
    pub(crate) duration: Duration,
    /// Whether another node forwarded the request to this one.
    pub(crate) forwarded: bool,
}

impl SlowRequests {
    /// Creates an empty log. `limit_ms` is the setting `log.slow_request_ms`.
    pub(crate) fn new(limit_ms: u64) -> Self {
        SlowRequests {
            limit: (limit_ms > 0).then(|| Duration::from_millis(limit_ms)),
            state: Mutex::default(),
        }
    }

    /// Logs and keeps a request if it was slow. Returns whether it was.
    pub(crate) fn record_if_slow(
        &self,
        now: impl FnOnce() -> Millis,
        request: &FinishedRequest<'_>,
        timeline: &Timeline,
    ) -> bool {
        if self.limit.is_none_or(|limit| request.duration < limit) || !is_short_lived_method(request.method) {
            return false;
        }
        let spent = timeline.time_per_stage();
        let logged = {
            let mut state = self.state.lock();
            state.latest.truncate(KEPT_REQUESTS_MAX - 1);
            state.latest.push_front(timing_message(now(), request, &spent));
            state.in_this_second += 1;
            state.in_this_second <= LOG_LINES_PER_SECOND_MAX
        };
        if logged {
            log_slow_request(request, &spent);
        }
        true
    }

    /// Resets the per-second limit of log lines, and logs how many slow requests it suppressed.
    pub fn advance_rate_window(&self) {
        let ended = {
            let mut state = self.state.lock();
            std::mem::take(&mut state.in_this_second)
        };
        if let Some(unlogged @ 1..) = ended.checked_sub(LOG_LINES_PER_SECOND_MAX) {
            tracing::warn!(unlogged, "more requests were slow than are logged per second");
        }
    }

    /// The latest slow requests, newest first.
    pub fn latest(&self) -> Vec<v1::RequestTiming> {
        let state = self.state.lock();
        state.latest.iter().cloned().collect()
    }
}

/// Whether this method is expected to answer quickly. The internal requests of imports are not.
fn is_short_lived_method(name: &str) -> bool {
    let mut methods = methods::ALL.iter();
    methods.any(|method| method.name == name && method.is_short_lived())
}

fn timing_message(now: Millis, request: &FinishedRequest<'_>, spent: &[Duration]) -> v1::RequestTiming {
    let stages = Stage::ALL.into_iter().zip(spent);
    v1::RequestTiming {
        end_time: Some(time::timestamp(now)),
        method: request.method.to_owned(),
        code: code_name(request.code).to_owned(),
        trace_id: request.trace_id.to_owned(),
        duration: Some(time::duration(request.duration)),
        forwarded: request.forwarded,
        stages: stages
            .filter(|(_, duration)| !duration.is_zero())
            .map(|(stage, duration)| v1::RequestStage {
                stage: stage.name().to_owned(),
                duration: Some(time::duration(*duration)),
            })
            .collect(),
    }
}

/// Logs a slow request with its time per stage, omitting stages of less than a millisecond.
fn log_slow_request(request: &FinishedRequest<'_>, spent: &[Duration]) {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let of = |stage: Stage| Some(millis(spent[stage as usize])).filter(|ms| *ms > 0);
    tracing::warn!(
        method = request.method,
        trace_id = request.trace_id,
        code = code_name(request.code),
        forwarded = request.forwarded,
        duration_ms = millis(request.duration),
        prepare_ms = of(Stage::Prepare),
        leader_ms = of(Stage::Leader),
        forward_ms = of(Stage::Forward),
        latch_ms = of(Stage::Latch),
        evaluate_ms = of(Stage::Evaluate),
        commit_ms = of(Stage::Commit),
        confirm_ms = of(Stage::Confirm),
        token_ms = of(Stage::Token),
        read_ms = of(Stage::Read),
        "a request was slow"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finished_request(duration_ms: u64) -> FinishedRequest<'static> {
        FinishedRequest {
            method: "holdfast.v1.AccountService/GetAccount",
            trace_id: "4bf92f3577b34da6a3ce929d0e0e4736",
            code: Code::Ok,
            duration: Duration::from_millis(duration_ms),
            forwarded: false,
        }
    }

    #[test]
    fn only_slow_requests_are_kept_and_the_newest_come_first() {
        let slow = SlowRequests::new(100);
        let timeline = Timeline::begin();
        assert!(!slow.record_if_slow(|| Millis(1), &finished_request(99), &timeline));
        let stream = FinishedRequest {
            method: "holdfast.v1.AccountService/ExportAccounts",
            ..finished_request(60_000)
        };
        assert!(!slow.record_if_slow(|| Millis(1), &stream, &timeline));
        for at in 1..=60 {
            assert!(slow.record_if_slow(|| Millis(at * 1_000), &finished_request(100), &timeline));
        }
        let latest = slow.latest();
        let seconds = |timing: &v1::RequestTiming| timing.end_time.unwrap().seconds;
        assert_eq!(
            (latest.len(), seconds(&latest[0]), seconds(&latest[49])),
            (50, 60, 11)
        );
        slow.advance_rate_window();
        assert_eq!(slow.state.lock().in_this_second, 0);
    }

    #[test]
    fn with_a_limit_of_zero_no_request_is_slow() {
        let slow = SlowRequests::new(0);
        assert!(!slow.record_if_slow(|| Millis(1), &finished_request(60_000), &Timeline::begin()));
        assert!(slow.latest().is_empty());
    }
}
