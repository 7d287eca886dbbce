//! The queue of the sequencer.
//!
//! The items of imports wait in a lane of their own. After some of them, the sequencer takes as
//! many other changes first. So a single change is soon carried out, even while imports have
//! thousands of items waiting.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use holdfast_metrics::handle;
use holdfast_node_base::metric_definitions::LATCH_WAIT_SECONDS;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::jobs::{Job, Rows};

/// A mutation with more writes, such as a step of a sweep, waits with the imports.
const BULK_WRITES: usize = 64;

/// An item of the queue.
pub(crate) enum Waiting {
    Job(Box<Job>),
    Rows(Box<Rows>),
}

impl Waiting {
    fn is_import(&self) -> bool {
        match self {
            Waiting::Job(job) => job.is_import(),
            Waiting::Rows(rows) => rows.mutation.writes.len() > BULK_WRITES,
        }
    }

    /// Number of changes.
    fn len(&self) -> usize {
        match self {
            Waiting::Job(job) => job.requests.len(),
            Waiting::Rows(_) => 1,
        }
    }
}

/// A request for a pause. The sequencer answers once no entry is in progress, and continues when
/// its answer is dropped.
pub(crate) type Pause = oneshot::Sender<oneshot::Sender<()>>;

/// An item, and when it was added.
type Queued = (Waiting, Instant);

/// What waits for the sequencer. Every job has a permit, so the queue is as short as those allow.
pub(crate) struct Queue {
    single: mpsc::UnboundedSender<Queued>,
    imports: mpsc::UnboundedSender<Queued>,
    pauses: mpsc::UnboundedSender<Pause>,
    exit: Mutex<Option<(Exit, mpsc::UnboundedReceiver<Pause>)>>,
    /// Number of changes in the queue.
    length: Arc<AtomicUsize>,
    /// Number of changes that have left the queue, and wait to be proposed.
    evaluated: AtomicUsize,
}

impl Queue {
    /// An empty queue.
    pub(crate) fn new() -> Self {
        let (single, single_exit) = mpsc::unbounded_channel();
        let (imports, imports_exit) = mpsc::unbounded_channel();
        let (pauses, pauses_exit) = mpsc::unbounded_channel();
        let length = Arc::<AtomicUsize>::default();
        let exit = Exit {
            single: single_exit,
            imports: imports_exit,
            length: length.clone(),
            others_due: 0,
        };
        Queue {
            single,
            imports,
            pauses,
            exit: Mutex::new(Some((exit, pauses_exit))),
            length,
            evaluated: AtomicUsize::new(0),
        }
    }

    /// Number of changes that wait, to be evaluated or to be proposed.
    pub(crate) fn waiting(&self) -> usize {
        self.length.load(Ordering::Relaxed) + self.evaluated.load(Ordering::Relaxed)
    }

    /// Notes how many changes are evaluated, but not proposed.
    pub(crate) fn note_evaluated(&self, changes: usize) {
        self.evaluated.store(changes, Ordering::Relaxed);
    }

    pub(crate) fn push(&self, waiting: Waiting) {
        let lane = if waiting.is_import() {
            &self.imports
        } else {
            &self.single
        };
        self.length.fetch_add(waiting.len(), Ordering::Relaxed);
        // It fails only if the node is stopping. Dropping the item tells its caller.
        drop(lane.send((waiting, Instant::now())));
    }

    /// Waits until the sequencer pauses. It continues when the result is dropped.
    pub(crate) async fn pause(&self) -> impl Send + use<> {
        let (pause, paused) = oneshot::channel();
        // If the node is stopping, there is nothing to pause.
        drop(self.pauses.send(pause));
        paused.await
    }

    /// The ends at which items and requests for pauses leave the queue. `None` after the first
    /// call.
    pub(crate) fn exit(&self) -> Option<(Exit, mpsc::UnboundedReceiver<Pause>)> {
        self.exit.lock().take()
    }
}

/// The end at which items leave the queue.
pub(crate) struct Exit {
    single: mpsc::UnboundedReceiver<Queued>,
    imports: mpsc::UnboundedReceiver<Queued>,
    length: Arc<AtomicUsize>,
    /// How many other changes are taken before the next items of an import.
    others_due: usize,
}

impl Exit {
    /// Waits for the next item. `None`: the node is stopping. If the future is dropped, no item is
    /// lost.
    pub(crate) async fn next(&mut self) -> Option<Waiting> {
        if let Some(waiting) = self.next_now() {
            return Some(waiting);
        }
        let queued = tokio::select! {
            biased;
            queued = self.single.recv() => queued,
            queued = self.imports.recv() => queued,
        }?;
        Some(self.taken(queued))
    }

    /// The next item, if there is one.
    pub(crate) fn next_now(&mut self) -> Option<Waiting> {
        let (first, second) = if self.others_due == 0 {
            (&mut self.imports, &mut self.single)
        } else {
            (&mut self.single, &mut self.imports)
        };
        let queued = first.try_recv().or_else(|_| second.try_recv()).ok()?;
        Some(self.taken(queued))
    }

    /// Counts an item that leaves the queue.
    fn taken(&mut self, (waiting, since): Queued) -> Waiting {
        let changes = waiting.len();
        self.length.fetch_sub(changes, Ordering::Relaxed);
        self.others_due = match waiting.is_import() {
            true => changes,
            false => self.others_due.saturating_sub(changes),
        };
        if matches!(waiting, Waiting::Job(_)) {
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
    use holdfast_node_base::lifecycle::Tasks;
    use holdfast_node_base::stages::Timeline;

    fn job(numbers: &[u32], operation: &Operation) -> Waiting {
        let request = |number: &u32| Request {
            realm: RealmNumber(1),
            caller: Caller::new("a"),
            actor: Actor::default(),
            request_id: None,
            account: AccountId::new(number.to_string()).unwrap(),
            operation: operation.clone(),
        };
        Waiting::Job(Box::new(Job {
            requests: numbers.iter().map(request).collect(),
            early: Default::default(),
            deadline: Deadline::after(Duration::from_secs(1)),
            progress: Arc::default(),
            timeline: Timeline::begin(),
            attempts: 0,
            answers: oneshot::channel().0,
            _permit: None,
            _running: Tasks::default().enter(),
        }))
    }

    #[tokio::test]
    async fn single_changes_overtake_the_items_of_an_import() {
        let queue = Queue::new();
        let mut exit = queue.exit().unwrap().0;
        assert!(queue.exit().is_none());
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
        assert_eq!(queue.waiting(), 9);
        let mut order = Vec::new();
        while let Some(Waiting::Job(job)) = exit.next_now() {
            order.push(job.requests[0].account.as_str().to_owned());
        }
        assert_eq!(order, ["0", "10", "11", "2", "12", "4"]);
        assert_eq!(queue.waiting(), 0);
        queue.note_evaluated(9);
        assert_eq!(queue.waiting(), 9);
        queue.push(job(&[20], &create));
        assert!(exit.next().await.is_some());
    }
}
