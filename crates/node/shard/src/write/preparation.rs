//! Reads rows from disk on behalf of the sequencer, which must never wait for the disk. This
//! happens before a job is queued, and again if the sequencer defers the job because a row is not
//! in memory.

use std::sync::Arc;

use holdfast_accounts::Request;
use holdfast_consensus::ProposeError;
use holdfast_markers::{reached, unlucky};
use holdfast_node_base::failure::Failure;
use holdfast_node_base::stages::{self, Stage};
use holdfast_storage::reading::{self, READINGS_PER_FETCH, Reading};
use holdfast_wire::status::{OutcomeView, Problem};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Writer;
use super::evaluator::{EvaluationResult, Evaluator, read_tracker_for};
use super::jobs::{RawMutation, is_bulk};
use super::proposal::leader_term;
use super::queue::QueueItem;

/// The memory limit for the rows held by all queued requests. Their evaluations take up to twice as
/// much.
const QUEUED_ROW_BYTES_MAX: usize = 32 * 1024 * 1024;
/// How many jobs may exceed [`QUEUED_ROW_BYTES_MAX`] at a time.
const JOBS_OVER_ROW_BUDGET_MAX: usize = 8;

/// Limits the memory for rows held by queued requests. Admission does not cover it, because a small
/// request may read a record of a MiB.
pub(super) struct QueuedRowBudget {
    bytes: Arc<Semaphore>,
    over_limit_jobs: Arc<Semaphore>,
}

impl QueuedRowBudget {
    pub(super) fn new() -> Self {
        QueuedRowBudget {
            bytes: Arc::new(Semaphore::new(QUEUED_ROW_BYTES_MAX)),
            over_limit_jobs: Arc::new(Semaphore::new(JOBS_OVER_ROW_BUDGET_MAX)),
        }
    }
}

/// The speculative evaluations of a job's requests, in request order.
#[derive(Default)]
pub(crate) struct SpeculativeEvaluations {
    pub(super) readings: Vec<Reading<EvaluationResult>>,
    memory: Vec<OwnedSemaphorePermit>,
    /// Whether rows were dropped, because there was no memory for them.
    lacks_memory: bool,
}

/// Evaluates requests on the applied state. If there is no memory for their rows, the rest is left
/// to the sequencer. Bulk work is evaluated on the bulk threads.
pub(super) async fn evaluate_speculatively(
    writer: &Writer,
    mut requests: Vec<Request>,
) -> Result<(Vec<Request>, SpeculativeEvaluations), Failure> {
    stages::enter(Stage::Evaluate);
    let mut early = SpeculativeEvaluations {
        readings: requests.iter().map(read_tracker_for).collect(),
        ..SpeculativeEvaluations::default()
    };
    let (budget, is_bulk) = (&writer.node.budget, is_bulk(&requests));
    for from in (0..requests.len()).step_by(READINGS_PER_FETCH) {
        let to = requests.len().min(from + READINGS_PER_FETCH);
        let mut evaluator = Evaluator::new(&writer.shard, leader_term(&writer.shard)?, Vec::new(), None)?;
        loop {
            let mut state = (evaluator, requests, early);
            let compute = move |(evaluator, requests, early): &mut (
                Evaluator,
                Vec<Request>,
                SpeculativeEvaluations,
            )| {
                evaluator.evaluate_pending(&requests[from..to], &mut early.readings[from..to]);
            };
            if is_bulk {
                // Boxed, so that ordinary writes do not reserve memory for the bulk path's future.
                (state, ()) = Box::pin(budget.run(budget.priority(), state, compute)).await;
            } else {
                compute(&mut state);
            }
            (evaluator, requests, early) = state;
            if !evaluator
                .fetch_uncached_rows(&mut early.readings[from..to])
                .await?
            {
                break;
            }
        }
        let readings = &mut early.readings[from..to];
        let bytes = u32::try_from(readings.iter().map(Reading::bytes).sum::<usize>()).unwrap_or(u32::MAX);
        let memory = writer.row_memory.bytes.clone().try_acquire_many_owned(bytes);
        let Some(memory) = memory.ok().filter(|_| !unlucky!("write.no-memory-for-rows")) else {
            early.lacks_memory = true;
            readings.iter_mut().for_each(Reading::clear);
            break;
        };
        early.memory.push(memory);
        if to - from == READINGS_PER_FETCH && !is_bulk {
            tokio::task::yield_now().await;
        }
    }
    Ok((requests, early))
}

/// Prefetches the rows that a mutation's preconditions refer to, then queues the mutation.
pub(super) async fn prefetch_and_enqueue(writer: &Writer, mut rows: Box<RawMutation>) {
    let view = writer.shard.group.view();
    let RawMutation { mutation, guards, .. } = &mut *rows;
    let check = |_, view| RawMutation::first_failed_guard(mutation, view);
    let read = match guards.move_to(&*view) {
        Ok(()) => reading::complete(&view, std::slice::from_mut(guards), check).await,
        Err(error) => Err(error),
    };
    match read {
        Ok(()) => writer.queue.push(QueueItem::RawMutation(rows)),
        Err(error) => {
            writer.shard.stop_on_unreadable_row(&error);
            rows.finish(Err(unreadable_rows_error()));
        }
    }
}

/// The outcome of a mutation whose rows cannot be read.
pub(super) fn unreadable_rows_error() -> ProposeError {
    let why = "this node cannot read its state and is stopping".into();
    ProposeError::Unknown { why }
}

/// Fetches the rows that the sequencer did not find in memory, then queues the job again.
pub(super) fn fetch_rows_and_requeue(writer: &Arc<Writer>, waiting: QueueItem) {
    reached!("sequencer.set-aside");
    let writer = writer.clone();
    tokio::spawn(async move {
        let mut job = match waiting {
            QueueItem::RawMutation(rows) => return prefetch_and_enqueue(&writer, rows).await,
            QueueItem::Job(job) => job,
        };
        let early = &mut job.early;
        let fetch = async {
            if std::mem::take(&mut early.lacks_memory) {
                let over_limit = writer.row_memory.over_limit_jobs.clone().acquire_owned().await;
                early.memory.extend(over_limit.ok());
            }
            reading::fetch(&*writer.shard.group.view(), &mut early.readings).await
        };
        match tokio::time::timeout(job.deadline.remaining(), fetch).await {
            Ok(Ok(())) => {
                job.timeline.enter(Stage::Latch);
                writer.queue.push(QueueItem::Job(job));
            }
            Ok(Err(error)) => job.fail(writer.shard.stop_on_unreadable_row(&error)),
            Err(_) => job.fail(Problem::deadline(OutcomeView::NotApplied).into()),
        }
    });
}
