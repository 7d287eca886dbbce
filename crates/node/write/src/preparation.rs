//! All that may wait for a file happens here, outside the sequencer: before an item enters the
//! queue, and when the sequencer has set it aside.

use std::sync::Arc;

use holdfast_accounts::Request;
use holdfast_consensus::ProposeError;
use holdfast_markers::{reached, unlucky};
use holdfast_node_base::failure::Failure;
use holdfast_node_base::stages::{self, Stage};
use holdfast_storage::reading::{self, Reading, TOGETHER};
use holdfast_wire::status::{OutcomeView, Problem};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Writer;
use super::evaluator::{Evaluator, Verdict, reading_for};
use super::jobs::{Rows, is_bulk};
use super::proposal::leading;
use super::queue::Waiting;

/// The rows that waiting requests have read may have this many bytes together. Their verdicts take
/// up to twice as much.
const ROW_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Number of jobs that may fetch rows beyond that limit.
const EXCEPTIONS_MAX: usize = 8;

/// Limits the rows that waiting requests keep. A small request may read a record of a MiB, so the
/// permits of calls do not.
pub(super) struct RowMemory {
    bytes: Arc<Semaphore>,
    exceptions: Arc<Semaphore>,
}

impl RowMemory {
    pub(super) fn new() -> Self {
        RowMemory {
            bytes: Arc::new(Semaphore::new(ROW_BYTES_MAX)),
            exceptions: Arc::new(Semaphore::new(EXCEPTIONS_MAX)),
        }
    }
}

/// The evaluations of a job's requests, in their order.
#[derive(Default)]
pub(crate) struct Early {
    pub(super) readings: Vec<Reading<Verdict>>,
    memory: Vec<OwnedSemaphorePermit>,
    /// Whether rows were dropped, because there was no memory for them.
    lacks_memory: bool,
}

/// Evaluates requests on the applied state. If there is no memory for their rows, the rest is left
/// to the sequencer. Bulk work is evaluated on its own threads.
pub(super) async fn evaluate(
    writer: &Writer,
    mut requests: Vec<Request>,
) -> Result<(Vec<Request>, Early), Failure> {
    stages::enter(Stage::Evaluate);
    let mut early = Early {
        readings: requests.iter().map(reading_for).collect(),
        ..Early::default()
    };
    let (budget, is_bulk) = (&writer.node.budget, is_bulk(&requests));
    for from in (0..requests.len()).step_by(TOGETHER) {
        let to = requests.len().min(from + TOGETHER);
        let mut evaluator = Evaluator::new(&writer.shard, leading(&writer.shard)?, Vec::new(), None)?;
        loop {
            let mut state = (evaluator, requests, early);
            let compute = move |(evaluator, requests, early): &mut (Evaluator, Vec<Request>, Early)| {
                evaluator.compute(&requests[from..to], &mut early.readings[from..to]);
            };
            if is_bulk {
                // Boxed. Otherwise every change would reserve memory for it.
                (state, ()) = Box::pin(budget.run(budget.priority(), state, compute)).await;
            } else {
                compute(&mut state);
            }
            (evaluator, requests, early) = state;
            if !evaluator.fetch(&mut early.readings[from..to]).await? {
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
        if to - from == TOGETHER && !is_bulk {
            tokio::task::yield_now().await;
        }
    }
    Ok((requests, early))
}

/// Reads the rows that a mutation guards, and puts it into the queue.
pub(super) async fn enqueue(writer: &Writer, mut rows: Box<Rows>) {
    let view = writer.shard.group.view();
    let Rows { mutation, guards, .. } = &mut *rows;
    let check = |_, view| Rows::failed_guard(mutation, view);
    let read = match guards.move_to(&*view) {
        Ok(()) => reading::complete(&view, std::slice::from_mut(guards), check).await,
        Err(error) => Err(error),
    };
    match read {
        Ok(()) => writer.queue.push(Waiting::Rows(rows)),
        Err(error) => {
            writer.shard.stop_on_unreadable_row(&error);
            rows.finish(Err(unreadable()));
        }
    }
}

/// The outcome of a mutation whose rows cannot be read.
pub(super) fn unreadable() -> ProposeError {
    let why = "this node cannot read its state and is stopping".into();
    ProposeError::Unknown { why }
}

/// Fetches the rows that the sequencer has missed, and puts the item back into the queue.
pub(super) fn set_aside(writer: &Arc<Writer>, waiting: Waiting) {
    reached!("sequencer.set-aside");
    let writer = writer.clone();
    tokio::spawn(async move {
        let mut job = match waiting {
            Waiting::Rows(rows) => return enqueue(&writer, rows).await,
            Waiting::Job(job) => job,
        };
        let early = &mut job.early;
        let fetch = async {
            if std::mem::take(&mut early.lacks_memory) {
                let exception = writer.row_memory.exceptions.clone().acquire_owned().await;
                early.memory.extend(exception.ok());
            }
            reading::fetch(&*writer.shard.group.view(), &mut early.readings).await
        };
        match tokio::time::timeout(job.deadline.left(), fetch).await {
            Ok(Ok(())) => {
                job.timeline.enter(Stage::Latch);
                writer.queue.push(Waiting::Job(job));
            }
            Ok(Err(error)) => job.fail(writer.shard.stop_on_unreadable_row(&error)),
            Err(_) => job.fail(Problem::deadline(OutcomeView::NotApplied).into()),
        }
    });
}
