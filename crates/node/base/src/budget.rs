//! One budget for all work that is not a request: duties, imports, passes, backups and exports.
//!
//! Such *bulk work* goes in steps, and each step takes a [`Turn`]. The budget is a *width*: how
//! many steps of one kind may be in progress on average. At 0.25, a step is followed by a rest of
//! three times its length. Steps that write also get smaller, because requests wait behind them.
//!
//! The width is unlimited on an idle node. `steering` lowers it when requests take longer than
//! usual, or when compaction falls behind. Each kind of work has a [`Lane`] with a minimum width,
//! so none starves. Steps compute on threads of their own. An *urgent* step stands outside the
//! budget: requests have caused it, so it gets the same rights.

mod lane;
mod steering;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use holdfast_markers::sizes::STEP_ACCOUNTS;
use parking_lot::Mutex;

use self::lane::Meter;
pub use self::lane::{Lane, Turn};
use self::steering::Latencies;
pub use self::steering::{Conditions, PERIOD, Steering};
pub use crate::host::give_way;
use crate::host::{self, Threads};
use crate::lifecycle::Tasks;

/// The part of the cores that exports may have beside requests. Sending their rows takes more CPU
/// time outside the steps, and delays requests before their latency is measured.
const EXPORT_SHARE: f64 = 0.25;

tokio::task_local! {
    static IS_URGENT: bool;
}

/// Takes a step. If it is urgent, it waits for no turn, and computes as soon as a request.
pub async fn urgent_if<T>(is_urgent: bool, step: impl Future<Output = T>) -> T {
    IS_URGENT.scope(is_urgent, step).await
}

/// Whether this task is in an urgent step.
pub fn is_urgent() -> bool {
    IS_URGENT.try_with(|is_urgent| *is_urgent).unwrap_or(false)
}

/// How soon a computation is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// It takes a turn in the lane of exports.
    Lowest,
    /// It takes a turn in the lane of scheduled backups.
    Scheduled,
    /// Requests get the cores first. It needs no turn, or its caller has one.
    Low,
    /// As soon as a request.
    Normal,
}

/// The budget of a node.
pub struct Budget {
    /// The bits of an `f64`.
    width: AtomicU64,
    /// The time in the steps of all lanes.
    used: Mutex<Meter>,
    latencies: Latencies,
    cores: usize,
    exports: Lane,
    backups: Lane,
    pub imports: Lane,
    threads: Threads,
}

impl Budget {
    /// Starts the threads. `worker_threads` is the setting with this name. Computations in progress
    /// count as `tasks`, so that a stop of the node waits for them.
    pub fn start(worker_threads: usize, tasks: Tasks) -> Self {
        let cores = host::cores(worker_threads);
        Budget {
            width: f64::INFINITY.to_bits().into(),
            used: Mutex::new(Meter::new()),
            latencies: Latencies::new(),
            cores,
            exports: Lane::deferrable().up_to(cores as f64 * EXPORT_SHARE),
            backups: Lane::with_deadline(),
            imports: Lane::deferrable(),
            threads: Threads::start(cores, tasks),
        }
    }

    /// Infinite on an idle node.
    pub fn width(&self) -> f64 {
        f64::from_bits(self.width.load(Ordering::Relaxed))
    }

    /// How many accounts the next step should write.
    pub fn step_accounts(&self) -> usize {
        let (at_one, [least, most]) = STEP_ACCOUNTS;
        ((self.width() * at_one) as usize).clamp(least, most)
    }

    /// The priority for the computations of a step that has its turn. On an idle node, it need not
    /// give way to other processes.
    pub fn priority(&self) -> Priority {
        if self.width().is_finite() && !is_urgent() {
            Priority::Low
        } else {
            Priority::Normal
        }
    }

    /// Counts a client's read, by the number of its method.
    pub fn read_took(&self, method: usize, time: Duration) {
        self.latencies.add(method + 1, time);
    }

    /// Counts a client's change on the leader, whichever node has received it.
    pub fn write_took(&self, time: Duration) {
        self.latencies.add(0, time);
    }

    /// Lends `state` to a thread that computes for about a millisecond. Returns the state and the
    /// result.
    pub async fn run<S: Send + 'static, T: Send + 'static>(
        self: &Arc<Self>,
        priority: Priority,
        state: S,
        compute: impl FnOnce(&mut S) -> T + Send + 'static,
    ) -> (S, T) {
        if matches!(priority, Priority::Low | Priority::Normal) {
            return self.threads.run(priority, state, compute).await;
        }
        // A task takes the turn, because a caller that is not polled would hold up its whole lane.
        // Dropping the result ends the task.
        let budget = self.clone();
        let step = async move {
            let lane = if priority == Priority::Scheduled {
                &budget.backups
            } else {
                &budget.exports
            };
            let _turn = budget.turn(lane).await;
            budget.threads.run(priority, state, compute).await
        };
        let (task, result) = step.remote_handle();
        tokio::spawn(task);
        result.await
    }
}
