//! Throttles one kind of bulk work to the budget's width.
//!
//! This is a leaky bucket. The time spent in steps is a debt, which drains at the rate of the
//! width. The next step begins when the debt is zero. Each lane has its own debt, so a long step of
//! one kind does not delay the others.

use std::time::Duration;

use holdfast_markers::reached;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::controller::WIDTH_MIN;
use super::{Budget, PERIOD};

/// Once the budget allows this many concurrent steps, a step may be prepared before it gets its
/// [`Turn`].
const PREPARE_AHEAD_WIDTH: f64 = 4.0;
/// The fraction of the time that long steps get while the node serves requests. Each step of an
/// erasure compaction deletes many files, and some disks delay syncs after that. A larger fraction
/// would delay too many requests.
const LONG_STEPS_TIME_FRACTION: f64 = 0.45;
/// The most unused time that a lane may accumulate, in seconds. It compensates for late timers.
const CREDIT_S_MAX: f64 = 0.002;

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

    /// Adds the step time since the last call, minus the time of `allowed` concurrent steps.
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
pub struct Lane {
    width_min: f64,
    /// The upper limit of this lane's width (its concurrency). An idle node ignores the limit.
    width_max: f64,
    /// The most step time that later steps must pause for (the debt), in seconds. A step that took
    /// longer was blocked, for example by an election.
    debt_max: f64,
    debt: Mutex<BusyTime>,
    /// Keeps waiting steps in FIFO order.
    queue: tokio::sync::Mutex<()>,
    ended: Notify,
}

impl Lane {
    /// A throttle for bulk work that has no deadline.
    pub fn deferrable() -> Self {
        Lane {
            width_min: WIDTH_MIN,
            width_max: f64::INFINITY,
            debt_max: 0.1,
            debt: Mutex::new(BusyTime::new()),
            queue: tokio::sync::Mutex::new(()),
            ended: Notify::new(),
        }
    }

    /// A throttle for work that must finish in time, such as an erasure. It has a higher minimum
    /// concurrency.
    pub fn with_deadline() -> Self {
        Lane {
            width_min: 0.2,
            ..Lane::deferrable()
        }
    }

    /// A lane for steps that run for seconds. They cannot yield once they have begun, so the
    /// latency of one period says little about them. They get a fixed fraction of the time.
    pub fn with_long_steps() -> Self {
        Lane {
            width_min: LONG_STEPS_TIME_FRACTION,
            width_max: LONG_STEPS_TIME_FRACTION,
            debt_max: 60.0,
            ..Lane::deferrable()
        }
    }

    /// Caps this lane's width (its concurrency). An idle node ignores the cap.
    pub(super) fn cap(self, width: f64) -> Self {
        Lane {
            width_max: width.max(self.width_min),
            ..self
        }
    }

    /// Drains the leaky bucket up to now. Then calls `then` with the step time that is left in it
    /// (the debt), and with this lane's allowed concurrency.
    fn with_debt<T>(&self, budget: &Budget, then: impl FnOnce(&mut BusyTime, f64) -> T) -> T {
        let (mut width, mut debt) = (budget.width(), self.debt.lock());
        if width.is_finite() {
            width = width.clamp(self.width_min, self.width_max);
            debt.seconds = debt.accumulate(width).seconds.clamp(-CREDIT_S_MAX, self.debt_max);
        } else {
            debt.take_seconds();
        }
        then(&mut debt, width)
    }
}

/// Permission to run one step, which is timed until this is dropped. The holder must not wait for
/// another step of the same lane.
pub struct Turn<'b> {
    budget: &'b Budget,
    lane: Option<&'b Lane>,
}

impl Budget {
    /// Waits until this lane may take its next step.
    pub async fn turn<'b>(&'b self, lane: &'b Lane) -> Turn<'b> {
        if super::is_urgent() {
            return self.begin_turn(None);
        }
        let _first = lane.queue.lock().await;
        let begin_or_rest = |debt: &mut BusyTime, width: f64| {
            if debt.running as f64 >= width || debt.running >= self.steps_max() {
                return Some(PERIOD);
            }
            if debt.seconds > 0.0 {
                return Some(
                    Duration::from_secs_f64(debt.seconds / width).clamp(Duration::from_micros(1), PERIOD),
                );
            }
            debt.running += 1;
            None
        };
        while let Some(rest) = lane.with_debt(self, begin_or_rest) {
            reached!("budget.step-waited");
            drop(tokio::time::timeout(rest, lane.ended.notified()).await);
        }
        self.begin_turn(Some(lane))
    }

    /// A [`Turn`] that no lane throttles, to prepare a step while the previous one runs. `None`:
    /// the budget is too tight for that.
    pub fn early_turn(&self) -> Option<Turn<'_>> {
        let has_room = self.width() >= PREPARE_AHEAD_WIDTH && self.used.lock().running < self.steps_max();
        has_room.then(|| self.begin_turn(None))
    }

    /// The limit of concurrent steps. More would only use memory.
    fn steps_max(&self) -> usize {
        self.cores + 3
    }

    fn begin_turn<'b>(&'b self, lane: Option<&'b Lane>) -> Turn<'b> {
        self.used.lock().accumulate(0.0).running += 1;
        Turn { budget: self, lane }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.budget.used.lock().accumulate(0.0).running -= 1;
        if let Some(lane) = self.lane {
            lane.with_debt(self.budget, |debt, _| debt.running -= 1);
            lane.ended.notify_one();
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;
    use crate::lifecycle::Tasks;

    /// The average number of steps in progress, while four tasks take steps of this length.
    async fn load(width: f64, lane: Lane, step_ms: u64) -> f64 {
        let (budget, began) = (Budget::start(1, Tasks::default()), Instant::now());
        budget.width.store(width.to_bits(), Ordering::Relaxed);
        let task = async |_| {
            for _ in 0..25 {
                let _turn = budget.turn(&lane).await;
                tokio::time::sleep(Duration::from_millis(step_ms)).await;
            }
        };
        futures::future::join_all((0..4).map(&task)).await;
        let seconds = budget.used.lock().take_seconds();
        (seconds / began.elapsed().as_secs_f64() * 20.0).round() / 20.0
    }

    #[tokio::test(start_paused = true)]
    async fn a_lane_uses_the_width_and_keeps_its_minimum() {
        assert_eq!(load(f64::INFINITY, Lane::deferrable(), 10).await, 4.0);
        assert_eq!(load(2.0, Lane::deferrable(), 10).await, 2.0);
        assert_eq!(load(0.25, Lane::deferrable(), 10).await, 0.25);
        assert_eq!(load(0.0, Lane::deferrable(), 10).await, 0.05);
        assert_eq!(load(0.0, Lane::with_deadline(), 10).await, 0.2);
        assert_eq!(load(0.0, Lane::with_long_steps(), 10_000).await, 0.45);
        assert_eq!(load(2.0, Lane::with_long_steps(), 10_000).await, 0.45);
        assert_eq!(load(2.0, Lane::deferrable().cap(0.5), 10).await, 0.5);
        assert_eq!(load(2.0, Lane::with_deadline().cap(0.1), 10).await, 0.2);
        assert_eq!(load(f64::INFINITY, Lane::deferrable().cap(0.5), 10).await, 4.0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_computation_that_is_not_polled_holds_up_no_other() {
        let budget = std::sync::Arc::new(Budget::start(1, Tasks::default()));
        budget.width.store(0.5_f64.to_bits(), Ordering::Relaxed);
        let run = || budget.run(super::super::Priority::Scheduled, (), |()| 7);
        let mut paused = Box::pin(run());
        assert!(futures::poll!(&mut paused).is_pending());
        assert_eq!(tokio::time::timeout(10 * PERIOD, run()).await, Ok(((), 7)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_that_has_waited_is_not_followed_by_a_long_rest() {
        assert_eq!(load(0.2, Lane::deferrable(), 10_000).await, 0.95);
    }
}
