//! The status of a background task: its progress, its last error, and whether it is stuck.

use std::time::Duration;

use holdfast_node_base::failure::Failure;
use holdfast_node_base::metric_definitions::{
    DUTY_ERRORS_TOTAL, DUTY_FAILING_SECONDS, DUTY_PROGRESS_RATIO, DUTY_STEPS_TOTAL,
};
use holdfast_types::Millis;
use holdfast_wire::convert::time;
use holdfast_wire::v1;
use tokio::time::Instant;

use super::is_temporary;

/// A task counts as stuck if it keeps failing for this long, without a successful round.
const FAILING_TIME_UNTIL_STUCK: Duration = Duration::from_secs(300);
/// A task is also stuck if a round takes no step for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(1_800);
/// A task's status shows temporary errors only once they have lasted this long, because each node
/// start and each election causes some.
const TRANSIENT_ERROR_GRACE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct TaskReport {
    name: &'static str,
    pub(super) rounds: u64,
    round: RoundProgress,
    succeeded: Option<Millis>,
    last_error: Option<(String, Millis)>,
    /// The times of the first and the last error in the current series of failures.
    failing: Option<(Instant, Instant)>,
    /// Whether `last_error` belongs to the current series of failures.
    is_shown: bool,
}

#[derive(Default)]
struct RoundProgress {
    /// The time of the last step, or the end of a planned pause. `None`: no round is in progress.
    active: Option<Instant>,
    steps: u64,
    ratio: Option<f64>,
    has_failed: bool,
}

impl TaskReport {
    pub(super) fn new(name: &'static str) -> Self {
        // Register the counters at zero. Prometheus sees no increase in a counter whose first
        // sample is already 1.
        for counter in [DUTY_STEPS_TOTAL, DUTY_ERRORS_TOTAL] {
            metrics::counter!(counter, "duty" => name).increment(0);
        }
        TaskReport {
            name,
            ..TaskReport::default()
        }
    }

    pub(super) fn begin_round(&mut self) {
        self.pause(Duration::ZERO);
    }

    pub(super) fn pause(&mut self, time: Duration) {
        self.round.active = Some(Instant::now() + time);
    }

    pub(super) fn record_step(&mut self, ratio: Option<f64>) {
        metrics::counter!(DUTY_STEPS_TOTAL, "duty" => self.name).increment(1);
        self.pause(Duration::ZERO);
        self.round.steps += 1;
        self.round.ratio = ratio.or(self.round.ratio);
        // One successful step does not mark the task as healthy again, because each round may
        // restart, take some steps, and fail at the same row.
        self.failing
            .take_if(|(_, last)| last.elapsed() > FAILING_TIME_UNTIL_STUCK);
    }

    pub(super) fn fail(&mut self, failure: Failure, time: Millis) {
        metrics::counter!(DUTY_ERRORS_TOTAL, "duty" => self.name).increment(1);
        let is_temporary = is_temporary(&failure);
        let (why, now) = (failure.into_peer_status().message().to_owned(), Instant::now());
        let is_known =
            self.failing.is_some() && self.last_error.as_ref().is_some_and(|(last, _)| *last == why);
        if is_temporary || is_known {
            tracing::debug!(duty = self.name, why, "a background task failed; retrying");
        } else {
            tracing::warn!(duty = self.name, why, "a background task failed; retrying");
        }
        let first = self.failing.map_or(now, |(first, _)| first);
        self.is_shown &= self.failing.is_some();
        if !is_temporary || now - first >= TRANSIENT_ERROR_GRACE {
            (self.last_error, self.is_shown) = (Some((why, time)), true);
        }
        self.failing = Some((first, now));
        self.round.has_failed = true;
    }

    pub(super) fn end_round(&mut self, time: Millis) {
        self.rounds += 1;
        if !std::mem::take(&mut self.round).has_failed {
            (self.succeeded, self.failing) = (Some(time), None);
        }
    }

    /// Clears the failures, because another node runs the task now.
    pub(super) fn clear_failures(&mut self) {
        self.failing = None;
    }

    pub(super) fn stall_reason(&self) -> Option<String> {
        let name = self.name;
        if self
            .round
            .active
            .is_some_and(|active| Instant::now() > active + STALL_TIMEOUT)
        {
            return Some(format!("{name} has taken no step for half an hour"));
        }
        let ((first, last), (why, _)) = (self.failing?, self.last_error.as_ref()?);
        (last - first >= FAILING_TIME_UNTIL_STUCK).then(|| format!("{name} keeps failing: {why}"))
    }

    pub(super) fn set_gauges(&self) {
        let failing = self
            .failing
            .map_or(0.0, |(first, _)| first.elapsed().as_secs_f64());
        metrics::gauge!(DUTY_FAILING_SECONDS, "duty" => self.name).set(failing);
        metrics::gauge!(DUTY_PROGRESS_RATIO, "duty" => self.name).set(self.round.ratio.unwrap_or(f64::NAN));
    }

    pub(super) fn to_message(&self) -> v1::DutyStatus {
        let (last_error, error_time) = self.last_error.clone().unzip();
        v1::DutyStatus {
            name: self.name.to_owned(),
            steps: self.round.steps,
            ratio: self.round.ratio,
            success_time: self.succeeded.map(time::timestamp),
            last_error: last_error.unwrap_or_default(),
            error_time: error_time.map(time::timestamp),
            failing: self.failing.is_some() && self.is_shown,
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use holdfast_wire::status::Reason;
    use tokio::time::sleep;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn a_temporary_error_is_shown_only_if_it_lasts() {
        let mut report = TaskReport::new("scan");
        let fail = |report: &mut TaskReport, reason, why: &str| {
            report.fail(Failure::new(reason, why), Millis(1));
            report.end_round(Millis(1));
            let shown = report.to_message();
            (shown.failing, shown.last_error)
        };
        assert_eq!(
            fail(&mut report, Reason::ClockSkew, "clock"),
            (false, String::new())
        );
        assert_eq!(fail(&mut report, Reason::DiskFull, "disk"), (true, "disk".into()));
        report.end_round(Millis(2));
        assert_eq!(
            fail(&mut report, Reason::ClockSkew, "clock"),
            (false, "disk".into())
        );
        sleep(TRANSIENT_ERROR_GRACE).await;
        assert_eq!(
            fail(&mut report, Reason::ClockSkew, "clock"),
            (true, "clock".into())
        );
    }

    #[tokio::test(start_paused = true)]
    async fn steps_before_the_same_error_are_no_progress() {
        let mut report = TaskReport::new("scan");
        for minute in 0..=5 {
            assert_eq!(report.stall_reason(), None);
            report.begin_round();
            report.record_step(None);
            report.fail(Failure::new(Reason::DiskFull, "no room"), Millis(minute));
            report.end_round(Millis(minute));
            sleep(MINUTE).await;
        }
        assert_eq!(report.stall_reason().unwrap(), "scan keeps failing: no room");
        // The alarm clears before a long round has ended.
        report.begin_round();
        sleep(5 * MINUTE).await;
        report.record_step(None);
        assert_eq!(report.stall_reason(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_is_stuck_if_it_neither_steps_nor_rests() {
        let mut report = TaskReport::new("scan");
        report.begin_round();
        report.pause(60 * MINUTE);
        sleep(89 * MINUTE).await;
        assert_eq!(report.stall_reason(), None);
        sleep(2 * MINUTE).await;
        assert!(report.stall_reason().unwrap().contains("no step"));
    }
}
