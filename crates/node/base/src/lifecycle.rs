//! The phase of a node, and its work in progress.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use holdfast_markers::reached;
use tokio::sync::watch;

use crate::deadline::Deadline;

/// A node's phases, in order. A node can go back only from `Draining` to `Serving`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The node is replaying the log entries that were acknowledged before it started.
    Starting,
    /// The node serves calls normally.
    Serving,
    /// An operator drained the node. It does not lead, and it tells clients to leave, but it
    /// answers them until they do.
    Draining,
    /// The node is about to stop. It behaves as in a drain, and also ends streams.
    Stopping,
    /// The node serves nothing.
    Stopped,
}

/// The current phase, which any task can watch.
#[derive(Debug, Clone)]
pub struct Lifecycle {
    phase: Arc<watch::Sender<Phase>>,
}

impl Default for Lifecycle {
    fn default() -> Self {
        Lifecycle {
            phase: Arc::new(watch::channel(Phase::Starting).0),
        }
    }
}

impl Lifecycle {
    /// The current phase.
    pub fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    /// Advances to `phase`, unless the node is already past it.
    pub fn advance(&self, phase: Phase) {
        let moved = self.phase.send_if_modified(|current| {
            let moves = *current < phase;
            *current = (*current).max(phase);
            moves
        });
        if moved {
            tracing::info!(?phase, "the node's phase changed");
        }
    }

    /// Undoes a drain.
    pub fn resume(&self) {
        self.phase.send_if_modified(|current| {
            let drained = *current == Phase::Draining;
            if drained {
                reached!("lifecycle.drain-undone");
                *current = Phase::Serving;
            }
            drained
        });
    }

    /// The phase, for a task that waits for changes.
    pub fn phases(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }

    /// Waits until the node should tell its clients to disconnect: when a drain begins, or when the
    /// node stops. During a drain, this returns after the duration `again` at the latest, so that
    /// newly connected clients are told too.
    pub async fn wait_until_clients_should_leave(&self, again: Duration) {
        if self.phase() == Phase::Draining {
            // Clients should disconnect whether the timeout expires or the node stops, so ignore
            // the result.
            drop(tokio::time::timeout(again, self.reached(Phase::Stopping)).await);
        } else {
            self.reached(Phase::Draining).await;
        }
    }

    /// Waits until the node is in `phase` or past it.
    pub async fn reached(&self, phase: Phase) {
        // The sender is in `self`, so waiting cannot fail.
        let _ = self.phase.subscribe().wait_for(|current| *current >= phase).await;
    }
}

/// Counts running tasks, so that a shutdown can wait for them.
#[derive(Debug, Clone)]
pub struct TaskTracker {
    running: Arc<watch::Sender<usize>>,
}

/// Counts as one running task until it is dropped.
#[derive(Debug)]
pub struct TaskGuard {
    running: Arc<watch::Sender<usize>>,
}

impl Default for TaskTracker {
    fn default() -> Self {
        TaskTracker {
            running: Arc::new(watch::channel(0).0),
        }
    }
}

impl TaskTracker {
    /// Counts a task until the guard is dropped.
    pub fn enter(&self) -> TaskGuard {
        // Waiters only care about the count reaching zero, so nobody is woken here.
        self.running.send_if_modified(|running| {
            *running += 1;
            false
        });
        TaskGuard {
            running: self.running.clone(),
        }
    }

    /// Runs a counted task. It continues even if the caller stops waiting for it.
    pub fn spawn<F>(&self, task: F) -> tokio::task::JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let guard = self.enter();
        tokio::spawn(async move {
            let output = task.await;
            drop(guard);
            output
        })
    }

    /// Waits until no task runs, but not beyond the deadline. Returns how many are left.
    pub async fn idle(&self, deadline: Deadline) -> usize {
        let mut running = self.running.subscribe();
        let waited =
            tokio::time::timeout(deadline.remaining(), running.wait_for(|running| *running == 0)).await;
        if matches!(waited, Ok(Ok(_))) {
            0
        } else {
            *self.running.borrow()
        }
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.running.send_if_modified(|running| {
            *running -= 1;
            *running == 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_drain_can_be_undone() {
        let lifecycle = Lifecycle::default();
        lifecycle.advance(Phase::Draining);
        lifecycle.advance(Phase::Serving);
        assert_eq!(lifecycle.phase(), Phase::Draining);
        lifecycle.reached(Phase::Serving).await;
        lifecycle.resume();
        assert_eq!(lifecycle.phase(), Phase::Serving);
        lifecycle.advance(Phase::Stopping);
        lifecycle.resume();
        assert_eq!(lifecycle.phase(), Phase::Stopping);
    }

    #[tokio::test]
    async fn clients_are_repeatedly_asked_to_leave_during_a_drain() {
        const REPEAT_INTERVAL: Duration = Duration::from_millis(10);
        let lifecycle = Lifecycle::default();
        let leave = |lifecycle: &Lifecycle| {
            let lifecycle = lifecycle.clone();
            tokio::spawn(async move { lifecycle.wait_until_clients_should_leave(REPEAT_INTERVAL).await })
        };
        let serving = leave(&lifecycle);
        lifecycle.advance(Phase::Serving);
        tokio::time::sleep(REPEAT_INTERVAL * 3).await;
        assert!(!serving.is_finished());
        lifecycle.advance(Phase::Draining);
        serving.await.unwrap();
        leave(&lifecycle).await.unwrap();
        leave(&lifecycle).await.unwrap();
    }

    #[tokio::test]
    async fn a_stop_waits_for_work_until_its_deadline() {
        let tasks = TaskTracker::default();
        let (finish, finished) = tokio::sync::oneshot::channel::<()>();
        tasks.spawn(async move {
            let _ = finished.await;
        });
        assert_eq!(tasks.idle(Deadline::after(Duration::from_millis(20))).await, 1);
        finish.send(()).unwrap();
        assert_eq!(tasks.idle(Deadline::after(Duration::from_secs(5))).await, 0);
    }
}
