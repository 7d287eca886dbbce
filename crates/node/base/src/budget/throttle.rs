//! Throttles one kind of bulk work to the concurrency that the budget allows.
//!
//! This is a leaky bucket. The time spent in steps is a debt, which drains at the allowed
//! concurrency, in seconds per second. The next step begins when the debt is zero. Each throttle
//! has its own debt, so a long step of one kind does not delay the others.

use std::time::Duration;

use holdfast_markers::reached;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::controller::CONCURRENCY_MIN;
use super::{Budget, CONTROL_PERIOD};

/// The minimum allowed concurrency at which bulk work may prepare its next step without waiting for
/// the throttle.
const CONCURRENCY_TO_PREPARE_AHEAD_MIN: f64 = 4.0;
/// The fraction of the time that long steps get while the node serves requests. Each step of an
/// erasure compaction deletes many files, and some disks delay syncs after that. A larger fraction
/// would delay too many requests.
const LONG_STEPS_TIME_FRACTION: f64 = 0.45;
/// The most unused run time that a throttle may save up for later steps, in seconds. It compensates
/// for timers that fire late.
const BURST_CREDIT_SECONDS_MAX: f64 = 0.002;

/// Accumulates the time spent in steps.
pub(super) struct BusyTime {
    running: usize,
    seconds: f64,
    since: Instant,
}

impl BusyTime {
    pub(super) fn new() -> Self {
        BusyTime {
            running: 0,
            seconds: 0.0,
            since: Instant::now(),
        }
    }

    /// Adds the run time of all steps since the last call, minus `allowed` times the elapsed time.
    fn accumulate(&mut self, allowed: f64) -> &mut Self {
        let now = Instant::now();
        self.seconds += (self.running as f64 - allowed) * (now - self.since).as_secs_f64();
        self.since = now;
        self
    }

    /// Returns the accumulated seconds, and resets them.
    pub(super) fn take_seconds(&mut self) -> f64 {
        std::mem::take(&mut self.accumulate(0.0).seconds)
    }
}

/// The throttle for one kind of bulk work.
pub struct Throttle {
    concurrency_min: f64,
    /// The upper limit of this throttle's concurrency. An idle node ignores the limit.
    concurrency_max: f64,
    /// The maximum level of the leaky bucket, in seconds: the most run time that later steps must
    /// make up for by pausing. A step that ran longer was probably blocked, for example by an
    /// election.
    debt_max: f64,
    debt: Mutex<BusyTime>,
    /// Keeps waiting steps in FIFO order.
    queue: tokio::sync::Mutex<()>,
    ended: Notify,
}

impl Throttle {
    /// A throttle for bulk work that has no deadline.
    pub fn deferrable() -> Self {
        Throttle {
            concurrency_min: CONCURRENCY_MIN,
            concurrency_max: f64::INFINITY,
            debt_max: 0.1,
            debt: Mutex::new(BusyTime::new()),
            queue: tokio::sync::Mutex::new(()),
            ended: Notify::new(),
        }
    }

    /// A throttle for work that has a deadline, such as an erasure. It has a higher minimum
    /// concurrency.
    pub fn with_deadline() -> Self {
        Throttle {
            concurrency_min: 0.2,
            ..Throttle::deferrable()
        }
    }

    /// A throttle for steps that run for seconds. They cannot yield once they have begun, so the
    /// latency of one period says little about them. They get a fixed fraction of the time.
    pub fn with_long_steps() -> Self {
        Throttle {
            concurrency_min: LONG_STEPS_TIME_FRACTION,
            concurrency_max: LONG_STEPS_TIME_FRACTION,
            debt_max: 60.0,
            ..Throttle::deferrable()
        }
    }

    /// Caps this throttle's concurrency. An idle node ignores the cap.
    pub(super) fn with_concurrency_cap(self, concurrency: f64) -> Self {
        Throttle {
            concurrency_max: concurrency.max(self.concurrency_min),
            ..self
        }
    }

    /// Drains the leaky bucket up to now, and calls `then` with the bucket's level (the debt) and
    /// the allowed concurrency.
    fn with_current_busy_time<T>(&self, budget: &Budget, then: impl FnOnce(&mut BusyTime, f64) -> T) -> T {
        let (mut concurrency, mut debt) = (budget.concurrency(), self.debt.lock());
        if concurrency.is_finite() {
            concurrency = concurrency.clamp(self.concurrency_min, self.concurrency_max);
            debt.seconds = debt
                .accumulate(concurrency)
                .seconds
                .clamp(-BURST_CREDIT_SECONDS_MAX, self.debt_max);
        } else {
            debt.take_seconds();
        }
        then(&mut debt, concurrency)
    }
}

/// Permission to run one step, which is timed until this is dropped. The holder must not wait for
/// another step of the same throttle.
pub struct StepPermit<'b> {
    budget: &'b Budget,
    throttle: Option<&'b Throttle>,
}

impl Budget {
    /// Waits until `throttle` allows the next step of its bulk work.
    pub async fn acquire_step_permit<'b>(&'b self, throttle: &'b Throttle) -> StepPermit<'b> {
        if super::is_urgent() {
            return self.issue_permit(None);
        }
        let _first = throttle.queue.lock().await;
        let begin_or_rest = |debt: &mut BusyTime, concurrency: f64| {
            if debt.running as f64 >= concurrency || debt.running >= self.concurrent_steps_max() {
                return Some(CONTROL_PERIOD);
            }
            if debt.seconds > 0.0 {
                return Some(
                    Duration::from_secs_f64(debt.seconds / concurrency)
                        .clamp(Duration::from_micros(1), CONTROL_PERIOD),
                );
            }
            debt.running += 1;
            None
        };
        while let Some(rest) = throttle.with_current_busy_time(self, begin_or_rest) {
            reached!("budget.step-waited");
            drop(tokio::time::timeout(rest, throttle.ended.notified()).await);
        }
        self.issue_permit(Some(throttle))
    }

    /// An unthrottled permit to prepare the next step of bulk work while the previous one runs.
    /// `None`: the budget allows too little concurrency for that.
    pub fn try_permit_to_prepare_next_step(&self) -> Option<StepPermit<'_>> {
        let has_room = self.concurrency() >= CONCURRENCY_TO_PREPARE_AHEAD_MIN
            && self.used.lock().running < self.concurrent_steps_max();
        has_room.then(|| self.issue_permit(None))
    }

    /// The limit of concurrent steps. More would only use memory.
    fn concurrent_steps_max(&self) -> usize {
        self.cores + 3
    }

    fn issue_permit<'b>(&'b self, throttle: Option<&'b Throttle>) -> StepPermit<'b> {
        self.used.lock().accumulate(0.0).running += 1;
        StepPermit {
            budget: self,
            throttle,
        }
    }
}

impl Drop for StepPermit<'_> {
    fn drop(&mut self) {
        self.budget.used.lock().accumulate(0.0).running -= 1;
        if let Some(throttle) = self.throttle {
            throttle.with_current_busy_time(self.budget, |debt, _| debt.running -= 1);
            throttle.ended.notify_one();
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;
    use crate::lifecycle::TaskTracker;

    /// The average number of steps in progress, while four tasks take steps of this length.
    async fn load(concurrency: f64, throttle: Throttle, step_ms: u64) -> f64 {
        let (budget, began) = (Budget::start(1, TaskTracker::default()), Instant::now());
        budget.concurrency.store(concurrency.to_bits(), Ordering::Relaxed);
        let task = async |_| {
            for _ in 0..25 {
                let _step_permit = budget.acquire_step_permit(&throttle).await;
                tokio::time::sleep(Duration::from_millis(step_ms)).await;
            }
        };
        futures::future::join_all((0..4).map(&task)).await;
        let seconds = budget.used.lock().take_seconds();
        (seconds / began.elapsed().as_secs_f64() * 20.0).round() / 20.0
    }

    #[tokio::test(start_paused = true)]
    async fn a_throttle_uses_the_allowed_concurrency_and_keeps_its_minimum() {
        assert_eq!(load(f64::INFINITY, Throttle::deferrable(), 10).await, 4.0);
        assert_eq!(load(2.0, Throttle::deferrable(), 10).await, 2.0);
        assert_eq!(load(0.25, Throttle::deferrable(), 10).await, 0.25);
        assert_eq!(load(0.0, Throttle::deferrable(), 10).await, 0.05);
        assert_eq!(load(0.0, Throttle::with_deadline(), 10).await, 0.2);
        assert_eq!(load(0.0, Throttle::with_long_steps(), 10_000).await, 0.45);
        assert_eq!(load(2.0, Throttle::with_long_steps(), 10_000).await, 0.45);
        assert_eq!(
            load(2.0, Throttle::deferrable().with_concurrency_cap(0.5), 10).await,
            0.5
        );
        assert_eq!(
            load(2.0, Throttle::with_deadline().with_concurrency_cap(0.1), 10).await,
            0.2
        );
        assert_eq!(
            load(
                f64::INFINITY,
                Throttle::deferrable().with_concurrency_cap(0.5),
                10
            )
            .await,
            4.0
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_computation_that_is_not_polled_holds_up_no_other() {
        let budget = std::sync::Arc::new(Budget::start(1, TaskTracker::default()));
        budget.concurrency.store(0.5_f64.to_bits(), Ordering::Relaxed);
        let run = || budget.run(super::super::Priority::Scheduled, (), |()| 7);
        let mut paused = Box::pin(run());
        assert!(futures::poll!(&mut paused).is_pending());
        assert_eq!(
            tokio::time::timeout(10 * CONTROL_PERIOD, run()).await,
            Ok(((), 7))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_that_has_waited_is_not_followed_by_a_long_rest() {
        assert_eq!(load(0.2, Throttle::deferrable(), 10_000).await, 0.95);
    }
}
