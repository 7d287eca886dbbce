//! The write path: how the leader executes a request and acknowledges it.
//!
//! After their `preparation`, which reads their rows and evaluates them, requests wait in the
//! `queue` for the `sequencer`. It turns many of them into one log entry.
//!
//! - Evaluation begins only while this node leads and has passed a read barrier of its own term
//!   ([`Leadership::ready`](holdfast_consensus::Leadership)). The proposal is pinned to that term.
//! - Each attempt first reads the request's record (in `accounts::evaluate`). So if an earlier
//!   attempt took effect and its outcome was lost, the request is not executed twice.
//! - A response that writes nothing (a recorded outcome or a rejection) is a read: a quorum has to
//!   confirm that this node still leads.
//! - A caller that stops waiting is told whether a proposal had been made by then. The work
//!   continues.
//!
//! Rows that belong to no account, such as a realm's rules, are changed with [`Writer::change`].
//! `feature_level` makes sure that all members can read what is written.

pub mod change;
pub mod declarations;
mod evaluation;
mod evaluator;
pub mod feature_level;
mod jobs;
mod preparation;
pub mod proposal;
mod queue;
pub mod sequencer;
mod usage;

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::Shard;
use crate::node::Node;
use futures::future::try_join_all;
use holdfast_accounts::{Request, Transaction};
use holdfast_markers::planted;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::stages::{self, Stage, Timeline};
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::feature_level::ReportedLevels;

pub use self::jobs::{Answer, Done};
use self::jobs::{Job, ProposalState};
use self::preparation::QueuedRowBudget;
use self::queue::{Queue, QueueItem};

/// The write path of the shard. It is active while this node leads.
pub struct Writer {
    /// The process that hosts the shard.
    pub node: Arc<Node>,
    /// The replica that the writes go to.
    pub shard: Arc<Shard>,
    /// The feature levels that the other members support.
    pub reported_levels: ReportedLevels,
    queue: Queue,
    row_memory: QueuedRowBudget,
    scans: declarations::InventoryScans,
    items_written: AtomicU64,
}

impl Writer {
    /// An idle writer. [`sequencer::run`] must be spawned to process its queue.
    pub fn new(shard: &Arc<Shard>) -> Self {
        Writer {
            node: shard.node.clone(),
            shard: shard.clone(),
            reported_levels: ReportedLevels::default(),
            queue: Queue::new(),
            row_memory: QueuedRowBudget::new(),
            scans: declarations::InventoryScans::default(),
            items_written: AtomicU64::new(0),
        }
    }

    /// The number of items that requests have asked to write since this node started.
    pub fn items_written(&self) -> u64 {
        self.items_written.load(Ordering::Relaxed)
    }

    /// Runs `propose` while the sequencer has no log entry in flight. Such entries are valid only
    /// on the state that they were evaluated on, which `propose` would change.
    pub async fn with_sequencer_paused<T>(&self, propose: impl Future<Output = T>) -> T {
        let _paused = self.queue.pause().await;
        propose.await
    }

    /// The number of writes that wait to be evaluated or proposed.
    pub fn waiting(&self) -> usize {
        self.queue.waiting_count()
    }
}

/// Executes one request, as [`run_all`] does.
pub async fn run(
    writer: &Arc<Writer>,
    request: Request,
    deadline: Deadline,
    permit: Option<Arc<Permit>>,
) -> Answer {
    let mut answers = run_all(writer, vec![request], deadline, permit, ready(())).await?;
    answers.pop().expect("each request has an answer")
}

/// Executes requests on this node, which must lead, and returns an answer for each. `permit` is
/// held until the work has ended, even if the caller stops waiting. The requests are evaluated
/// immediately, but are queued only once `turn` completes. Calls can overtake each other while they
/// wait for the disk. To keep an order, `turn` must wait for the answers of the previous call.
///
/// They take effect in their order and in one log entry. If the records are so large that the entry
/// has no room for all of them, the last requests have no effect and fail with
/// [`Reason::OutcomeUnknown`].
pub async fn run_all(
    writer: &Arc<Writer>,
    requests: Vec<Request>,
    deadline: Deadline,
    permit: Option<Arc<Permit>>,
    turn: impl Future<Output = ()>,
) -> Result<Vec<Answer>, Failure> {
    if planted!("requests-of-one-account-out-of-order") {
        turn.await;
        let alone = |request| submit_job(writer, vec![request], deadline, permit.clone(), ready(()));
        let answers = try_join_all(requests.into_iter().map(alone)).await?;
        return Ok(answers.concat());
    }
    submit_job(writer, requests, deadline, permit, turn).await
}

/// Submits the requests to the sequencer as one job, and waits for their answers.
async fn submit_job(
    writer: &Arc<Writer>,
    requests: Vec<Request>,
    deadline: Deadline,
    permit: Option<Arc<Permit>>,
    turn: impl Future<Output = ()>,
) -> Result<Vec<Answer>, Failure> {
    let transactions = requests
        .iter()
        .filter_map(|request| request.operation.transaction());
    let items = transactions
        .flat_map(Transaction::all_steps)
        .filter(|step| step.writes());
    // Count a session renewal as an item write, because it also creates work for the expiry task.
    let slides = requests
        .iter()
        .filter(|request| request.operation.extends_session());
    writer
        .items_written
        .fetch_add((items.count() + slides.count()) as u64, Ordering::Relaxed);
    let began = (!jobs::is_bulk(&requests)).then(Instant::now);
    let count = || {
        if let Some(began) = began {
            writer.node.budget.record_write(began.elapsed());
        }
    };
    let early = tokio::time::timeout(
        deadline.remaining(),
        preparation::evaluate_speculatively(writer, requests),
    )
    .await;
    let (requests, early) = early
        .inspect_err(|_| count())
        .map_err(|_| Problem::deadline(OutcomeView::NotApplied))??;
    let progress = Arc::new(ProposalState::default());
    let (sender, answers) = oneshot::channel();
    stages::enter(Stage::Latch);
    turn.await;
    writer.queue.push(QueueItem::Job(Box::new(Job {
        requests,
        early,
        deadline,
        progress: progress.clone(),
        timeline: Timeline::current(),
        attempts: 0,
        answers: sender,
        _permit: permit,
        _running: writer.node.tasks.enter(),
    })));
    let answers = wait_for_answer(answers, &progress, deadline).await;
    count();
    answers
}

/// Waits until the work is done, but not beyond the deadline. In that case, the failure says
/// whether a proposal had been made by then.
async fn wait_for_answer<T>(
    answer: oneshot::Receiver<T>,
    progress: &ProposalState,
    deadline: Deadline,
) -> Result<T, Failure> {
    let without_effect = match tokio::time::timeout(deadline.remaining(), answer).await {
        Ok(Ok(answer)) => return Ok(answer),
        Ok(Err(_)) => Failure::new(Reason::NodeNotServing, "this node is stopping; use another node"),
        Err(_) => Problem::deadline(OutcomeView::NotApplied).into(),
    };
    Err(match progress.abandon() {
        OutcomeView::NotApplied => without_effect,
        // Most likely the proposal is waiting for a quorum.
        OutcomeView::Unknown => Problem::outcome_unknown().into(),
    })
}
