//! The write path: how the leader carries out a request and acknowledges it.
//!
//! Requests wait in the `queue` for the `sequencer`, which turns many of them into one log entry.
//! Until an upgrade from 0.1.0 is final, they take the path in `level1`. On both paths:
//!
//! - Evaluation begins only while this node leads and has passed a read barrier of its own term
//!   ([`Leadership::ready`](holdfast_consensus::Leadership)). The proposal is pinned to that term.
//! - Each attempt first reads the request's record (in `accounts::evaluate`). So if an earlier
//!   attempt took effect and its outcome was lost, the request is not carried out again.
//! - An answer that changes nothing (a recorded outcome or a rejection) is a read: a quorum has to
//!   confirm that this node still leads.
//! - A caller that stops waiting is told whether a proposal had been made by then. The work
//!   continues.
//!
//! Rows that belong to no account, such as a realm's rules, are changed with [`Writer::change`].
//! `feature_level` makes sure that all members can read what is written.

pub(crate) mod change;
mod evaluation;
pub(crate) mod feature_level;
mod jobs;
pub(crate) mod level1;
pub(crate) mod proposal;
mod queue;
pub(crate) mod sequencer;

use std::sync::Arc;

use holdfast_accounts::Request;
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use tokio::sync::oneshot;

use self::feature_level::Reported;

pub(crate) use self::jobs::{Answer, Done};
use self::jobs::{Job, Progress};
use self::level1::latches::Latches;
use self::queue::{Queue, Waiting};
use crate::base::admission::Permit;
use crate::base::deadline::Deadline;
use crate::base::failure::Failure;
use crate::base::stages::{self, Stage, Timeline};
use crate::node::Node;
use crate::shard::Shard;

/// What changes the shard while this node leads it.
pub(crate) struct Writer {
    pub(crate) node: Arc<Node>,
    pub(crate) shard: Arc<Shard>,
    /// The feature levels that the other members support.
    pub(crate) reported_levels: Reported,
    queue: Queue,
    latches: Latches,
}

impl Writer {
    pub(crate) fn new(shard: &Arc<Shard>) -> Self {
        Writer {
            node: shard.node.clone(),
            shard: shard.clone(),
            reported_levels: Reported::default(),
            queue: Queue::new(),
            latches: Latches::new(),
        }
    }

    /// Number of changes that wait for their turn.
    pub(crate) fn waiting(&self) -> usize {
        self.latches.waiting() + self.queue.waiting()
    }
}

/// Carries out one request, as [`run_all`] does.
pub(crate) async fn run(
    writer: &Arc<Writer>,
    request: Request,
    deadline: Deadline,
    permit: Option<Arc<Permit>>,
) -> Answer {
    let mut answers = run_all(writer, vec![request], deadline, permit).await?;
    answers.pop().expect("each request has an answer")
}

/// Carries out requests on this node, which must lead. Returns an answer to each. `permit` is held
/// until the work has ended, even if the caller stops waiting.
///
/// Above feature level 1, they take effect in their order and in one log entry. If the records are
/// so large that the entry has no room for all of them, the last requests have no effect and fail
/// with [`Reason::OutcomeUnknown`].
pub(crate) async fn run_all(
    writer: &Arc<Writer>,
    requests: Vec<Request>,
    deadline: Deadline,
    permit: Option<Arc<Permit>>,
) -> Result<Vec<Answer>, Failure> {
    if !writer.shard.uses_sequencer() {
        return Ok(level1::run_all(writer, requests, deadline, permit).await);
    }
    let progress = Arc::new(Progress::default());
    let (sender, answers) = oneshot::channel();
    stages::enter(Stage::Latch);
    writer.queue.push(Waiting::Job(Box::new(Job {
        requests,
        deadline,
        progress: progress.clone(),
        timeline: Timeline::current(),
        attempts: 0,
        answers: sender,
        _permit: permit,
        _running: writer.node.tasks.enter(),
    })));
    answered(answers, &progress, deadline).await
}

/// Waits until the work is done, but not beyond the deadline. In that case, the failure says
/// whether a proposal had been made by then.
async fn answered<T>(
    answer: oneshot::Receiver<T>,
    progress: &Progress,
    deadline: Deadline,
) -> Result<T, Failure> {
    let without_effect = match tokio::time::timeout(deadline.left(), answer).await {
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
