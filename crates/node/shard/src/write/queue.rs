//! The queue of the sequencer.
//!
//! Import items wait in a separate lane. After taking some of them, the sequencer first takes as
//! many other writes. So a single write is executed soon, even while imports have thousands of
//! items queued.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use holdfast_metrics::handle;
use holdfast_node_base::metric_definitions::LATCH_WAIT_SECONDS;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::write::jobs::{Job, RawMutation};

/// A mutation with more writes than this, such as a step of an index build, is queued with the
/// imports.
const BULK_WRITE_THRESHOLD: usize = 64;

/// A unit of work that waits for the sequencer.
pub(crate) enum QueueItem {
    Job(Box<Job>),
    RawMutation(Box<RawMutation>),
}

impl QueueItem {
    fn is_import(&self) -> bool {
        match self {
            QueueItem::Job(job) => job.is_import(),
            QueueItem::RawMutation(rows) => rows.mutation.writes.len() > BULK_WRITE_THRESHOLD,
        }
    }

    /// The number of writes that this item stands for.
    fn len(&self) -> usize {
        match self {
            QueueItem::Job(job) => job.requests.len(),
            QueueItem::RawMutation(_) => 1,
        }
    }
}

/// A request to pause the sequencer. It replies once no entry is in flight, and resumes when the
/// reply is dropped.
pub(crate) type PauseRequest = oneshot::Sender<oneshot::Sender<()>>;

/// A queued item, and when it was added.
type ItemWithEnqueueTime = (QueueItem, Instant);

/// The sequencer's input. Every job holds a permit, so admission bounds the channels.
pub(crate) struct Queue {
    single: mpsc::UnboundedSender<ItemWithEnqueueTime>,
    imports: mpsc::UnboundedSender<ItemWithEnqueueTime>,
    pauses: mpsc::UnboundedSender<PauseRequest>,
    receiver: Mutex<Option<(QueueReceiver, mpsc::UnboundedReceiver<PauseRequest>)>>,
    /// Number of changes in the queue.
    length: Arc<AtomicUsize>,
    /// Number of changes that have left the queue, and wait to be proposed.
    evaluated: AtomicUsize,
}

impl Queue {
    /// An empty queue.
    pub(crate) fn new() -> Self {
        let (single, single_receiver) = mpsc::unbounded_channel();
        let (imports, imports_receiver) = mpsc::unbounded_channel();
        let (pauses, pauses_receiver) = mpsc::unbounded_channel();
        let length = Arc::<AtomicUsize>::default();
        let receiver = QueueReceiver {
            single: single_receiver,
            imports: imports_receiver,
            length: length.clone(),
            others_due: 0,
        };
        Queue {
            single,
            imports,
            pauses,
            receiver: Mutex::new(Some((receiver, pauses_receiver))),
            length,
            evaluated: AtomicUsize::new(0),
        }
    }

    /// Number of changes that wait, to be evaluated or to be proposed.
    pub(crate) fn waiting_count(&self) -> usize {
        self.length.load(Ordering::Relaxed) + self.evaluated.load(Ordering::Relaxed)
    }

    /// Records how many changes are evaluated, but not yet proposed.
    pub(crate) fn set_unproposed_count(&self, changes: usize) {
        self.evaluated.store(changes, Ordering::Relaxed);
    }

    pub(crate) fn push(&self, waiting: QueueItem) {
        let lane = if waiting.is_import() {
            &self.imports
        } else {
            &self.single
        };
        self.length.fetch_add(waiting.len(), Ordering::Relaxed);
        // Sending fails only if the node is stopping. Dropping the item then notifies its caller.
        drop(lane.send((waiting, Instant::now())));
    }

    /// Waits until the sequencer pauses. It continues when the result is dropped.
    pub(crate) async fn pause(&self) -> impl Send + use<> {
        let (pause, paused) = oneshot::channel();
        // If the node is stopping, there is nothing to pause.
        drop(self.pauses.send(pause));
        paused.await
    }

    /// Takes the receivers for items and for pause requests. `None` after the first call.
    pub(crate) fn take_receivers(&self) -> Option<(QueueReceiver, mpsc::UnboundedReceiver<PauseRequest>)> {
        self.receiver.lock().take()
    }
}

/// The receiving end of the queue.
pub(crate) struct QueueReceiver {
    single: mpsc::UnboundedReceiver<ItemWithEnqueueTime>,
    imports: mpsc::UnboundedReceiver<ItemWithEnqueueTime>,
    length: Arc<AtomicUsize>,
    /// How many non-import writes may still be dequeued before the next import items.
    others_due: usize,
}

impl QueueReceiver {
    /// Waits for the next item. `None`: the node is stopping. This is cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<QueueItem> {
        if let Some(waiting) = self.try_next() {
            return Some(waiting);
        }
        let queued = tokio::select! {
            biased;
            queued = self.single.recv() => queued,
            queued = self.imports.recv() => queued,
        }?;
        Some(self.record_dequeue(queued))
    }

    /// The next item if one is queued, without waiting.
    pub(crate) fn try_next(&mut self) -> Option<QueueItem> {
        let (first, second) = if self.others_due == 0 {
            (&mut self.imports, &mut self.single)
        } else {
            (&mut self.single, &mut self.imports)
        };
        let queued = first.try_recv().or_else(|_| second.try_recv()).ok()?;
        Some(self.record_dequeue(queued))
    }

    /// Updates the counters for a dequeued item.
    fn record_dequeue(&mut self, (waiting, since): ItemWithEnqueueTime) -> QueueItem {
        let changes = waiting.len();
        self.length.fetch_sub(changes, Ordering::Relaxed);
        self.others_due = match waiting.is_import() {
            true => changes,
            false => self.others_due.saturating_sub(changes),
        };
        if matches!(waiting, QueueItem::Job(_)) {
            handle!(histogram LATCH_WAIT_SECONDS).record(since.elapsed().as_secs_f64());
        }
        waiting
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use holdfast_accounts::{ImportMode, NewAccount, Operation, Request};
    use holdfast_types::{AccountId, Actor, Caller, RealmNumber};
    use tokio::sync::oneshot;

    use super::*;
    use holdfast_node_base::deadline::Deadline;
    use holdfast_node_base::lifecycle::TaskTracker;
    use holdfast_node_base::stages::Timeline;

    fn job(numbers: &[u32], operation: &Operation) -> QueueItem {
        let request = |number: &u32| Request {
            realm: RealmNumber(1),
            caller: Caller::new("a"),
            actor: Actor::default(),
            request_id: None,
            account: AccountId::new(number.to_string()).unwrap(),
            operation: operation.clone(),
        };
        QueueItem::Job(Box::new(Job {
            requests: numbers.iter().map(request).collect(),
            early: Default::default(),
            deadline: Deadline::after(Duration::from_secs(1)),
            progress: Arc::default(),
            timeline: Timeline::begin(),
            attempts: 0,
            answers: oneshot::channel().0,
            _permit: None,
            _running: TaskTracker::default().enter(),
        }))
    }

    #[tokio::test]
    async fn single_changes_overtake_the_items_of_an_import() {
        let queue = Queue::new();
        let mut receiver = queue.take_receivers().unwrap().0;
        assert!(queue.take_receivers().is_none());
        let import = Operation::Import {
            mode: ImportMode::Create,
            account: NewAccount::default(),
            edit: Default::default(),
        };
        let create = Operation::Create(NewAccount::default());
        for items in [&[0, 1], &[2, 3], &[4, 5]] {
            queue.push(job(items, &import));
        }
        for number in 10..13 {
            queue.push(job(&[number], &create));
        }
        assert_eq!(queue.waiting_count(), 9);
        let mut order = Vec::new();
        while let Some(QueueItem::Job(job)) = receiver.try_next() {
            order.push(job.requests[0].account.as_str().to_owned());
        }
        assert_eq!(order, ["0", "10", "11", "2", "12", "4"]);
        assert_eq!(queue.waiting_count(), 0);
        queue.set_unproposed_count(9);
        assert_eq!(queue.waiting_count(), 9);
        queue.push(job(&[20], &create));
        assert!(receiver.next().await.is_some());
    }
}
