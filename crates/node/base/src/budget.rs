//! One budget for all background work: maintenance tasks, imports, erasure compaction, backups and
//! exports.
//!
//! Such *bulk work* runs in steps, and each step takes a [`StepPermit`]. The budget is a
//! *concurrency* (`holdfast_bulk_width` in metrics): the average number of steps of one kind that
//! may run concurrently. At 0.25, a step is followed by a pause of three times its length. Steps
//! that write also get smaller, because requests queue behind them.
//!
//! The concurrency is unlimited on an idle node. `controller` lowers it when request latency rises,
//! or when compaction falls behind. Each kind of work has a [`Throttle`] with a minimum
//! concurrency, so none starves. Steps run on dedicated threads. An *urgent* step is exempt from
//! the budget: requests have caused it, so it gets their priority.

mod controller;
mod throttle;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_markers::sizes::STEP_ACCOUNTS;
use parking_lot::Mutex;

use self::controller::Latencies;
pub use self::controller::{CONTROL_PERIOD, Controller, ControllerInputs};
use self::throttle::BusyTime;
pub use self::throttle::{StepPermit, Throttle};
pub use crate::host::yield_cpu;
use crate::host::{self, Threads};
use crate::lifecycle::TaskTracker;

/// The fraction of the cores that exports may use while the node serves requests. The cap is needed
/// because sending exported rows costs CPU time outside the throttled steps, and that delay does
/// not show in the measured request latency.
const EXPORT_CPU_FRACTION_MAX: f64 = 0.25;

tokio::task_local! {
    static IS_URGENT: bool;
}

/// Runs a step of bulk work. If `is_urgent`, it is not throttled, and has the priority of a
/// request.
pub async fn run_unthrottled_if<T>(is_urgent: bool, step: impl Future<Output = T>) -> T {
    IS_URGENT.scope(is_urgent, step).await
}

/// Whether the current task is running an urgent step.
pub fn is_urgent() -> bool {
    IS_URGENT.try_with(|is_urgent| *is_urgent).unwrap_or(false)
}

/// The scheduling class of a computation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// Runs at low thread priority, under the throttle that all exports share.
    Lowest,
    /// Runs at low thread priority, under the throttle for scheduled backups.
    Scheduled,
    /// Runs at low thread priority without waiting for a throttle: it needs none, or its caller has
    /// already waited.
    Low,
    /// The same priority as a request.
    Normal,
}

/// The node's budget for bulk work, and the threads that run that work.
pub struct Budget {
    /// The currently allowed concurrency of bulk steps, as the bits of an `f64`.
    concurrency: AtomicU64,
    /// The time spent in all steps of bulk work.
    used: Mutex<BusyTime>,
    latencies: Latencies,
    cores: usize,
    exports: Throttle,
    backups: Throttle,
    /// The throttle that all imports share.
    pub imports: Throttle,
    threads: Threads,
}

impl Budget {
    /// Starts the threads. `worker_threads` is the setting with this name. Computations in progress
    /// count as `tasks`, so that a shutdown waits for them.
    pub fn start(worker_threads: usize, tasks: TaskTracker) -> Self {
        let cores = host::cores(worker_threads);
        Budget {
            concurrency: f64::INFINITY.to_bits().into(),
            used: Mutex::new(BusyTime::new()),
            latencies: Latencies::new(),
            cores,
            exports: Throttle::deferrable().with_concurrency_cap(cores as f64 * EXPORT_CPU_FRACTION_MAX),
            backups: Throttle::with_deadline(),
            imports: Throttle::deferrable(),
            threads: Threads::start(cores, tasks),
        }
    }

    /// How many steps of one kind may run concurrently, on average. Infinite on an idle node.
    pub fn concurrency(&self) -> f64 {
        f64::from_bits(self.concurrency.load(Ordering::Relaxed))
    }

    /// How many accounts the next step of bulk work should write.
    pub fn accounts_per_step(&self) -> usize {
        let (at_one, [least, most]) = STEP_ACCOUNTS;
        ((self.concurrency() * at_one) as usize).clamp(least, most)
    }

    /// The thread priority for a step of bulk work that the throttle has admitted. It is not
    /// lowered on an idle node, so that the step need not yield to other processes.
    pub fn priority(&self) -> Priority {
        if self.concurrency().is_finite() && !is_urgent() {
            Priority::Low
        } else {
            Priority::Normal
        }
    }

    /// Records the latency of a client's read. `method` is the method's index.
    pub fn record_read(&self, method: usize, time: Duration) {
        self.latencies.add(method + 1, time);
    }

    /// Records the latency of a client's write on the leader, whichever node received it.
    pub fn record_write(&self, time: Duration) {
        self.latencies.add(0, time);
    }

    /// Runs `compute` on a bulk thread, and returns the state and the result. It should take about
    /// a millisecond.
    pub async fn run<S: Send + 'static, T: Send + 'static>(
        self: &Arc<Self>,
        priority: Priority,
        state: S,
        compute: impl FnOnce(&mut S) -> T + Send + 'static,
    ) -> (S, T) {
        if matches!(priority, Priority::Low | Priority::Normal) {
            return self.threads.run(priority, state, compute).await;
        }
        // Wait for the throttle in a spawned task. If the caller waited itself and its future were
        // no longer polled, it would block all steps queued behind it. Dropping the task's handle
        // cancels the task.
        let budget = self.clone();
        let step = async move {
            let throttle = if priority == Priority::Scheduled {
                &budget.backups
            } else {
                &budget.exports
            };
            let _step_permit = budget.acquire_step_permit(throttle).await;
            budget.threads.run(priority, state, compute).await
        };
        let (task, result) = step.remote_handle();
        spawn_boxed(Box::pin(task));
        result.await
    }
}

/// tokio's code for a task is compiled again for each type of future, so all steps share one type.
fn spawn_boxed(task: BoxFuture<'static, ()>) {
    tokio::spawn(task);
}
