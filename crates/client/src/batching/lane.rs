//! A queue of calls that limits its batches in flight.
//!
//! A batch costs a node about as much as 30 cached reads. So under load, calls should queue in the
//! client, where they make the next batch larger. Each batch in flight occupies a slot until its
//! first answer arrives. Waiting for the last answer would let one slow call hold up all others.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_api::BATCH_ITEMS_MAX;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use super::exchange::{BatchRouter, QueuedCall};

/// How many batches may be waiting for their first answer. With two, the node works on one while
/// the client reads the answers of the other.
const BATCHES_IN_FLIGHT_MAX: usize = 2;
/// The maximum time that an unanswered batch counts against the limit of batches in flight, because
/// its node may be frozen. This also bounds how long a call waits in the queue.
pub(super) const BATCH_SLOT_HOLD_TIME_MAX: Duration = Duration::from_millis(10);

pub(super) struct BatchLane {
    route: BatchRouter,
    slots: Semaphore,
    /// The number of calls in progress, batched or not.
    running: AtomicUsize,
    queue: Mutex<LaneQueue>,
}

#[derive(Default)]
struct LaneQueue {
    next: Batch,
    /// Whether a [`BatchSender`] will take the next batch.
    has_sender: bool,
}

#[derive(Default)]
struct Batch {
    calls: Vec<QueuedCall>,
    /// The address of the batch's node, set once the batch is sent.
    node: Arc<OnceLock<String>>,
}

/// Counts a call as in progress until this is dropped.
pub(crate) struct InFlightGuard<'l> {
    count: &'l AtomicUsize,
    /// Whether no other call of the lane was in progress when this one began.
    pub(super) is_lone: bool,
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Ordering::Relaxed);
    }
}

impl BatchLane {
    pub(super) fn new(route: BatchRouter) -> Arc<Self> {
        Arc::new(BatchLane {
            route,
            slots: Semaphore::new(BATCHES_IN_FLIGHT_MAX),
            running: AtomicUsize::new(0),
            queue: Mutex::default(),
        })
    }

    pub(super) fn track_call(&self) -> InFlightGuard<'_> {
        InFlightGuard {
            count: &self.running,
            is_lone: self.running.fetch_add(1, Ordering::Relaxed) == 0,
        }
    }

    /// Adds a call to the next batch. Returns the cell that will hold the address of the batch's
    /// node.
    pub(super) fn enqueue(self: &Arc<Self>, call: QueuedCall) -> Arc<OnceLock<String>> {
        let mut queue = self.queue.lock();
        let node = queue.next.node.clone();
        queue.next.calls.push(call);
        if queue.next.calls.len() == BATCH_ITEMS_MAX {
            // Send a full batch at once, ignoring the limit of batches in flight, because waiting
            // cannot make it larger.
            let (lane, full) = (self.clone(), std::mem::take(&mut queue.next));
            drop(queue);
            tokio::spawn(async move { lane.route.send(full.calls, &full.node, None).await });
        } else if !std::mem::replace(&mut queue.has_sender, true) {
            drop(queue);
            let sender = BatchSender {
                lane: self.clone(),
                has_taken: false,
            };
            tokio::spawn(sender.run());
        }
        node
    }

    fn take_batch(&self) -> Batch {
        std::mem::take(&mut *self.queue.lock()).next
    }
}

/// The task that waits until another batch may be in flight, and then sends all queued calls as one
/// batch.
struct BatchSender {
    lane: Arc<BatchLane>,
    has_taken: bool,
}

impl BatchSender {
    async fn run(mut self) {
        let slot = self.lane.slots.acquire().await;
        // Yield, so that tasks that were woken at the same time can add their calls to this batch.
        tokio::task::yield_now().await;
        let batch = self.lane.take_batch();
        self.has_taken = true;
        let (unanswered, answered) = oneshot::channel();
        let keep_slot = async {
            drop(tokio::time::timeout(BATCH_SLOT_HOLD_TIME_MAX, answered).await);
            drop(slot);
        };
        let send = self.lane.route.send(batch.calls, &batch.node, Some(unanswered));
        futures::future::join(send, keep_slot).await;
    }
}

impl Drop for BatchSender {
    /// Fails the queued calls if the runtime drops this task, so that the client still works in
    /// another runtime.
    fn drop(&mut self) {
        if !self.has_taken {
            drop(self.lane.take_batch());
        }
    }
}
