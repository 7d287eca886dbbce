//! Holds one kind of bulk work to the budget's width.
//!
//! The time in a step is a debt, which is paid off at the rate of the width. The next step begins
//! when there is no debt. Lanes are separate, so that a long step of one kind holds up no other.

use std::time::Duration;

use holdfast_markers::reached;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::steering::WIDTH_MIN;
use super::{Budget, PERIOD};

/// From this width on, steps may be prepared before it is their turn.
const WIDE: f64 = 4.0;
/// The share of the time that long steps have beside requests. Each step of a pass deletes many
/// files, and some disks delay syncs after that. With a larger share, too many requests meet it.
const LONG_STEPS_WIDTH: f64 = 0.45;
/// Timers are late by up to a millisecond. This much unused time makes up for it, seconds.
const CREDIT_MAX: f64 = 0.002;

/// Adds up the time in steps.
pub(super) struct Meter {
    running: usize,
    seconds: f64,
    since: Instant,
}

impl Meter {
    pub(super) fn new() -> Self {
        Meter {
            running: 0,
            seconds: 0.0,
            since: Instant::now(),
        }
    }

    /// Adds the time since the last call, less that of `allowed` steps.
    fn advance(&mut self, allowed: f64) -> &mut Self {
        let now = Instant::now();
        self.seconds += (self.running as f64 - allowed) * (now - self.since).as_secs_f64();
        self.since = now;
        self
    }

    /// Returns the sum, and begins a new one.
    pub(super) fn take(&mut self) -> f64 {
        std::mem::take(&mut self.advance(0.0).seconds)
    }
}

/// One kind of bulk work.
pub struct Lane {
    width_min: f64,
    /// It does not apply on an idle node.
    width_max: f64,
    /// In seconds. A step that runs up more has waited, for example for an election.
    debt_max: f64,
    debt: Mutex<Meter>,
    /// Keeps the steps that wait in order.
    queue: tokio::sync::Mutex<()>,
    ended: Notify,
}

impl Lane {
    /// For work that may take as long as it has to.
    pub fn deferrable() -> Self {
        Lane {
            width_min: WIDTH_MIN,
            width_max: f64::INFINITY,
            debt_max: 0.1,
            debt: Mutex::new(Meter::new()),
            queue: tokio::sync::Mutex::new(()),
            ended: Notify::new(),
        }
    }

    /// For work that must end in time, such as an erasure.
    pub fn with_deadline() -> Self {
        Lane {
            width_min: 0.2,
            ..Lane::deferrable()
        }
    }

    /// The same for steps that work for seconds. They cannot give way once they have begun, so the
    /// latency of one period says little about them. They get a fixed share of the time.
    pub fn with_long_steps() -> Self {
        Lane {
            width_min: LONG_STEPS_WIDTH,
            width_max: LONG_STEPS_WIDTH,
            debt_max: 60.0,
            ..Lane::deferrable()
        }
    }

    /// Limits the width, except on an idle node.
    pub(super) fn up_to(self, width: f64) -> Self {
        Lane {
            width_max: width.max(self.width_min),
            ..self
        }
    }

    /// Brings the debt up to date. `then` also gets this lane's width.
    fn settle<T>(&self, budget: &Budget, then: impl FnOnce(&mut Meter, f64) -> T) -> T {
        let (mut width, mut debt) = (budget.width(), self.debt.lock());
        if width.is_finite() {
            width = width.clamp(self.width_min, self.width_max);
            debt.seconds = debt.advance(width).seconds.clamp(-CREDIT_MAX, self.debt_max);
        } else {
            debt.take();
        }
        then(&mut debt, width)
    }
}

/// The right to take one step. It counts until it is dropped. Its holder must not wait for another
/// step of the same lane.
pub struct Turn<'b> {
    budget: &'b Budget,
    lane: Option<&'b Lane>,
}

impl Budget {
    /// Waits until this lane may take its next step.
    pub async fn turn<'b>(&'b self, lane: &'b Lane) -> Turn<'b> {
        if super::is_urgent() {
            return self.begin(None);
        }
        let _first = lane.queue.lock().await;
        let begin_or_rest = |debt: &mut Meter, width: f64| {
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
        while let Some(rest) = lane.settle(self, begin_or_rest) {
            reached!("budget.step-waited");
            drop(tokio::time::timeout(rest, lane.ended.notified()).await);
        }
        self.begin(Some(lane))
    }

    /// A turn outside the lanes, for a step that waits for another one. `None`: there is no budget
    /// to spare for that.
    pub fn early_turn(&self) -> Option<Turn<'_>> {
        let has_room = self.width() >= WIDE && self.used.lock().running < self.steps_max();
        has_room.then(|| self.begin(None))
    }

    /// More steps at once would only take memory.
    fn steps_max(&self) -> usize {
        self.cores + 3
    }

    fn begin<'b>(&'b self, lane: Option<&'b Lane>) -> Turn<'b> {
        self.used.lock().advance(0.0).running += 1;
        Turn { budget: self, lane }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.budget.used.lock().advance(0.0).running -= 1;
        if let Some(lane) = self.lane {
            lane.settle(self.budget, |debt, _| debt.running -= 1);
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
    async fn busy(width: f64, lane: Lane, step_ms: u64) -> f64 {
        let (budget, began) = (Budget::start(1, Tasks::default()), Instant::now());
        budget.width.store(width.to_bits(), Ordering::Relaxed);
        let task = async |_| {
            for _ in 0..25 {
                let _turn = budget.turn(&lane).await;
                tokio::time::sleep(Duration::from_millis(step_ms)).await;
            }
        };
        futures::future::join_all((0..4).map(&task)).await;
        let seconds = budget.used.lock().take();
        (seconds / began.elapsed().as_secs_f64() * 20.0).round() / 20.0
    }

    #[tokio::test(start_paused = true)]
    async fn a_lane_uses_the_width_and_keeps_its_minimum() {
        assert_eq!(busy(f64::INFINITY, Lane::deferrable(), 10).await, 4.0);
        assert_eq!(busy(2.0, Lane::deferrable(), 10).await, 2.0);
        assert_eq!(busy(0.25, Lane::deferrable(), 10).await, 0.25);
        assert_eq!(busy(0.0, Lane::deferrable(), 10).await, 0.05);
        assert_eq!(busy(0.0, Lane::with_deadline(), 10).await, 0.2);
        assert_eq!(busy(0.0, Lane::with_long_steps(), 10_000).await, 0.45);
        assert_eq!(busy(2.0, Lane::with_long_steps(), 10_000).await, 0.45);
        assert_eq!(busy(2.0, Lane::deferrable().up_to(0.5), 10).await, 0.5);
        assert_eq!(busy(2.0, Lane::with_deadline().up_to(0.1), 10).await, 0.2);
        assert_eq!(busy(f64::INFINITY, Lane::deferrable().up_to(0.5), 10).await, 4.0);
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
        assert_eq!(busy(0.2, Lane::deferrable(), 10_000).await, 0.95);
    }
}
