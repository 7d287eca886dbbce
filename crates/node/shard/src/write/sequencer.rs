//! The sequencer evaluates all queued requests serially, and proposes them as one log entry (group
//! commit). While that entry is being committed, it evaluates the next requests. It proposes them
//! once the entries in flight are applied, or earlier if there are enough of them. Each entry costs
//! every member a sync, several messages and a write, so many small entries would waste capacity.
//! For the same reason, a busy leader briefly delays a small entry (`commit_delay`).
//!
//! ```text
//! queue ► evaluation, on applied and proposed rows ► one entry ► Raft ► answers
//! ```
//!
//! - An entry names the state that it was evaluated on, by the digest that this state will have
//!   ([`SequencedWrites`](holdfast_machine::SequencedWrites)). If an earlier entry has no effect,
//!   this one has none either, and all its requests are evaluated again.
//! - The entries in flight form a *chain*, which belongs to one term. Nothing of a chain is used
//!   after its term, after one of its entries has failed, or after this leader has lost its quorum.
//! - A request is answered when its entry is applied. This includes answers that write nothing (the
//!   recorded outcome of an earlier call, a stale etag), because they may depend on rows of the
//!   same entry. If they depend only on the applied state, they need no entry: they are reads, for
//!   which a quorum has to confirm that this node still leads.
//!
//! The sequencer never waits for the disk. Requests arrive with their rows, and with an evaluation
//! that is usually still valid ([`evaluator`](super::evaluator)). If a row is missing, the whole
//! job is deferred until the row is fetched, so its requests keep their order. Evaluation yields
//! often, so that reads need not wait for a whole entry.
//!
//! Some commands are separate log entries. They change the state digest, so the sequencer's entries
//! in flight fail and are evaluated again. The sequencer pauses for the periodic ones
//! ([`Writer::with_sequencer_paused`]). The others are rare under load.

mod chain;
mod commit_delay;
mod entry;
mod tally;

use std::sync::Arc;
use std::time::Duration;

use crate::Shard;
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use holdfast_consensus::{Committed, EncodedCommand, Leadership, ProposeError};
use holdfast_machine::Reply;
use holdfast_markers::{reached, unlucky};
use holdfast_node_base::failure::Failure;
use holdfast_node_base::stages::Stage;
use holdfast_storage::command;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until};

use self::chain::InFlightEntries;
use self::entry::{Entry, FinishedEntry};
use self::tally::OutcomeCounts;
use crate::write::jobs::{Answer, Job, RawMutation, is_bulk};
use crate::write::proposal::{ProposalOutcome, proposal_outcome};
use crate::write::queue::{PauseRequest, QueueItem, QueueReceiver};
use crate::write::{Writer, evaluation, proposal};

/// How often to check for a quorum while entries are in flight.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The longest time that the sequencer pauses for a separate log entry. Without a quorum, that
/// entry never commits, and the sequencer must resume to refuse requests.
const SEQUENCER_PAUSE_MAX: Duration = Duration::from_millis(250);

/// An evaluated item, with the answers that it gets if its entry is applied.
enum EvaluatedItem {
    Job {
        job: Box<Job>,
        /// Whether the job wrote any rows into the entry.
        changes: bool,
        answers: Vec<Answer>,
    },
    RawMutation {
        rows: Box<RawMutation>,
        reply: Reply,
    },
}

enum SequencerEvent {
    ChainOver,
    Settled { is_applied: bool },
    QueueItem(Option<QueueItem>),
    PauseWanted(PauseRequest),
    HoldOver,
}

/// Runs until the node stops.
pub async fn run(writer: Arc<Writer>) {
    let Some((mut queue, mut pauses)) = writer.queue.take_receivers() else {
        return;
    };
    let mut leadership = writer.shard.group.leadership();
    let mut chain = InFlightEntries::default();
    // The entry under construction, if it has to wait for the entries in flight.
    let mut next: Option<Entry<'_>> = None;
    let mut wanted: Option<PauseRequest> = None;
    loop {
        let (term, length) = (chain.term, chain.outcomes.len());
        let evaluated = next.as_ref().map_or(0, Entry::evaluation_count);
        let has_room = wanted.is_none() && next.as_ref().is_none_or(|entry| !entry.is_full());
        // If the entry's group-commit delay has already expired, wake up at once to propose it,
        // instead of waiting for another event.
        let held = next.as_ref().filter(|_| length == 0);
        let held = held.map(|entry| chain.delayed_until(entry).unwrap_or_else(Instant::now));
        let event = tokio::select! {
            biased;
            () = wait_for_term_end(&mut leadership, term), if length > 0 => SequencerEvent::ChainOver,
            is_applied = chain.next_outcome(evaluated), if length > 0 => SequencerEvent::Settled { is_applied },
            Some(pause) = pauses.recv(), if wanted.is_none() => SequencerEvent::PauseWanted(pause),
            waiting = queue.next(), if has_room => SequencerEvent::QueueItem(waiting),
            () = wait_for_quorum_loss(&writer.shard), if length > 0 => SequencerEvent::ChainOver,
            Some(()) = OptionFuture::from(held.map(sleep_until)) => SequencerEvent::HoldOver,
        };
        let is_over = match event {
            SequencerEvent::ChainOver => true,
            SequencerEvent::Settled { is_applied } => {
                if !is_applied {
                    reached!("sequencer.chain-broken");
                }
                !is_applied
            }
            SequencerEvent::HoldOver => {
                reached!("sequencer.entry-was-held");
                false
            }
            SequencerEvent::PauseWanted(pause) => {
                wanted = Some(pause);
                false
            }
            SequencerEvent::QueueItem(None) => return,
            SequencerEvent::QueueItem(Some(first)) => {
                // Count this write as pending, so that the leader proposes fewer entries that only
                // advance the clock. Each of those would invalidate the entry being built.
                writer.queue.set_unproposed_count(evaluated + 1);
                // Yields, so that other tasks can add to the queue first.
                tokio::task::yield_now().await;
                next = fill_entry(&writer, &mut chain, next.take(), first, &mut queue).await;
                false
            }
        };
        if is_over {
            chain.end_chain();
            // The unproposed entry was evaluated on top of entries that are no longer in flight, so
            // it is invalid.
            if let Some(entry) = next.take() {
                requeue_entry(&writer, entry);
            }
        }
        if let Some(entry) = next.take_if(|entry| chain.may_propose(entry)) {
            propose_to_raft(&writer, &mut chain, entry).await;
        }
        writer
            .queue
            .set_unproposed_count(next.as_ref().map_or(0, Entry::evaluation_count));
        if let Some(wanted) = wanted.take_if(|_| next.is_none() && chain.outcomes.is_empty()) {
            pause_sequencer(wanted).await;
        }
    }
}

/// Pauses the sequencer while another task proposes a log entry of its own.
async fn pause_sequencer(wanted: PauseRequest) {
    reached!("sequencer.paused");
    let (guard, resumed) = oneshot::channel();
    // If the task that asked for the pause has given up, the guard is dropped at once.
    drop(wanted.send(guard));
    drop(tokio::time::timeout(SEQUENCER_PAUSE_MAX, resumed).await);
}

/// Waits until the term is over.
async fn wait_for_term_end(leadership: &mut watch::Receiver<Leadership>, term: u64) {
    let ended = leadership.wait_for(|now| now.term != term).await.is_err();
    if ended {
        // The group has stopped, which ends the entries in flight, too.
        std::future::pending().await
    }
}

/// Waits until no quorum has confirmed this leader for a while. The entries in flight may then
/// never commit, so queued requests must stop waiting for them. Raft refuses those requests at
/// once, so their callers learn that nothing happened.
async fn wait_for_quorum_loss(shard: &Shard) {
    while shard.group.confirmed_leader().is_some() {
        tokio::time::sleep(QUORUM_CHECK_INTERVAL).await;
    }
    reached!("sequencer.quorum-lost");
}

/// Evaluates the queued items into this entry, or into a new one. Returns the entry.
async fn fill_entry<'c>(
    writer: &'c Arc<Writer>,
    chain: &mut InFlightEntries,
    entry: Option<Entry<'c>>,
    first: QueueItem,
    queue: &mut QueueReceiver,
) -> Option<Entry<'c>> {
    let mut entry = match entry.map_or_else(|| begin_entry(writer, chain), Ok) {
        Ok(entry) => entry,
        Err(failure) => {
            fail_item(first, &failure);
            return None;
        }
    };
    entry.add_item(first).await;
    while !entry.is_full()
        && let Some(waiting) = queue.try_next()
    {
        entry.add_item(waiting).await;
    }
    Some(entry)
}

/// Begins an entry on top of the entries in flight.
fn begin_entry<'c>(writer: &'c Arc<Writer>, chain: &mut InFlightEntries) -> Result<Entry<'c>, Failure> {
    let term = proposal::leader_term(&writer.shard)?;
    if chain.term != term {
        chain.end_chain();
    }
    Entry::begin(writer, chain, term)
}

/// Requeues the items of an entry that was not proposed.
fn requeue_entry(writer: &Writer, entry: Entry<'_>) {
    reached!("sequencer.entry-given-up");
    for prepared in entry.into_evaluated_items() {
        match prepared {
            EvaluatedItem::Job { job, .. } => {
                job.progress.mark_waiting();
                writer.queue.push(QueueItem::Job(job));
            }
            EvaluatedItem::RawMutation { rows, .. } => writer.queue.push(QueueItem::RawMutation(rows)),
        }
    }
}

/// Proposes a finished entry to Raft, after the entries that are in flight.
async fn propose_to_raft(writer: &Arc<Writer>, chain: &mut InFlightEntries, entry: Entry<'_>) {
    let FinishedEntry {
        term,
        base,
        has_moved_clock,
        command,
        tip,
        written,
        prepared,
        tally,
    } = entry.finish();
    if prepared.is_empty() {
        return;
    }
    // An entry that writes nothing can be answered without a proposal, but only if it was evaluated
    // on the applied state. A different digest means that its answers depend on entries in flight,
    // or that an entry with an unknown outcome was applied after the evaluation. In the second
    // case, the proposed entry has no effect, and its requests are evaluated again.
    let changes_nothing = !has_moved_clock && prepared.iter().all(EvaluatedItem::writes_nothing);
    if changes_nothing && writer.shard.group.state().digest == base {
        EvaluatedItem::enter_stage(&prepared, Stage::Confirm);
        tokio::spawn(answer_after_read_barrier(writer.clone(), prepared, tally, term));
        return;
    }
    EvaluatedItem::enter_stage(&prepared, Stage::Commit);
    let outcome = if prepared.iter().all(EvaluatedItem::is_job) && unlucky!("sequencer.entry-refused") {
        simulate_refused_proposal().boxed()
    } else {
        let encoded = EncodedCommand(command::encode(&command));
        writer.shard.group.propose_in_order(encoded, term).await
    };
    let settle = chain.append_entry(
        term,
        tip,
        written,
        prepared.iter().filter(|one| one.is_interactive()).count(),
    );
    tokio::spawn(answer_entry_requests(
        writer.clone(),
        prepared,
        tally,
        outcome,
        settle,
    ));
}

/// Answers the requests of an entry once its proposal has succeeded, failed or timed out. This is a
/// separate task, so the answers wait neither for the evaluation of the next requests nor for the
/// outcomes of earlier entries.
async fn answer_entry_requests(
    writer: Arc<Writer>,
    prepared: Vec<EvaluatedItem>,
    tally: OutcomeCounts,
    outcome: BoxFuture<'static, Result<Committed, ProposeError>>,
    settle: impl FnOnce(bool),
) {
    let result = tokio::time::timeout(proposal::PROPOSAL_TIMEOUT, outcome).await;
    let timed_out = |_| {
        Err(ProposeError::Unknown {
            why: "it was not committed in time".into(),
        })
    };
    let result = result.unwrap_or_else(timed_out);
    let is_applied = matches!(
        &result,
        Ok(Committed {
            reply: Reply::Applied { .. },
            ..
        })
    );
    // Record the outcome first, so that requeued requests are not evaluated on top of a failed
    // entry.
    settle(is_applied);
    if is_applied {
        tally.record_metrics();
    } else if result.is_ok() {
        tally.record_as_guard_failed();
    }
    for prepared in prepared {
        prepared.answer(&writer, &result);
    }
}

/// Sends answers that depend only on applied rows, once a quorum has confirmed that this node still
/// led in `term`, the term of their evaluation.
async fn answer_after_read_barrier(
    writer: Arc<Writer>,
    prepared: Vec<EvaluatedItem>,
    tally: OutcomeCounts,
    term: u64,
) {
    let deadlines = prepared.iter().filter_map(|prepared| match prepared {
        EvaluatedItem::Job { job, .. } => {
            // Nothing is proposed, so a caller that gives up now can be told that there was no
            // effect.
            job.progress.mark_waiting();
            Some(job.deadline.at())
        }
        EvaluatedItem::RawMutation { .. } => None,
    });
    let Some(deadline) = deadlines.max() else {
        return;
    };
    let confirmed = writer.shard.group.read_barrier(deadline).await;
    match &confirmed {
        Ok(point) if point.term == Some(term) => tally.record_metrics(),
        Ok(_) => tally.record_as_guard_failed(),
        Err(_) => {}
    }
    for prepared in prepared {
        let EvaluatedItem::Job { job, answers, .. } = prepared else {
            continue;
        };
        match &confirmed {
            Ok(point) if point.term == Some(term) => {
                reached!("sequencer.answer-confirmed");
                job.finish_at_log_index(point.index, answers);
            }
            Ok(_) => requeue_job(&writer, job),
            Err(error) => job.fail(Failure::no_leader(error)),
        }
    }
}

/// Puts a job that had no effect back into the queue.
fn requeue_job(writer: &Writer, mut job: Box<Job>) {
    job.progress.mark_waiting();
    job.timeline.enter(Stage::Latch);
    job.attempts += 1;
    if job.attempts < evaluation::EVALUATION_ATTEMPTS_MAX {
        writer.queue.push(QueueItem::Job(job));
    } else {
        job.fail(evaluation::contention_error());
    }
}

/// Simulates Raft refusing an entry. Raft may refuse one entry and accept the next, if this node
/// briefly cannot act as the leader. That is rare, so the simulation injects it. The refusal is
/// delayed, so that the next entry is evaluated before it is known.
async fn simulate_refused_proposal() -> Result<Committed, ProposeError> {
    tokio::time::sleep(Duration::from_millis(5)).await;
    Err(ProposeError::NotAppended { leader: None })
}

fn fail_item(waiting: QueueItem, failure: &Failure) {
    match waiting {
        QueueItem::Job(job) => job.fail(failure.clone()),
        QueueItem::RawMutation(rows) => rows.finish(Err(ProposeError::NotAppended { leader: None })),
    }
}

impl EvaluatedItem {
    /// Moves the timelines of these requests to `stage`.
    fn enter_stage(all: &[EvaluatedItem], stage: Stage) {
        for prepared in all {
            if let EvaluatedItem::Job { job, .. } = prepared {
                job.timeline.enter(stage);
            }
        }
    }

    fn is_job(&self) -> bool {
        matches!(self, EvaluatedItem::Job { .. })
    }

    /// Whether an interactive client waits for this item.
    fn is_interactive(&self) -> bool {
        matches!(self, EvaluatedItem::Job { job, .. } if !is_bulk(&job.requests))
    }

    /// Whether this is a job that wrote no rows.
    fn writes_nothing(&self) -> bool {
        matches!(self, EvaluatedItem::Job { changes: false, .. })
    }

    fn answer(self, writer: &Writer, result: &Result<Committed, ProposeError>) {
        match self {
            EvaluatedItem::Job {
                job,
                changes,
                answers,
            } => match proposal_outcome(result.clone()) {
                Ok(ProposalOutcome::Applied { index }) => job.finish_at_log_index(index, answers),
                Ok(ProposalOutcome::Conflict) => requeue_job(writer, job),
                Err(failure) if changes => job.fail(failure),
                // This job wrote no rows, so it had no effect even if the entry was committed.
                Err(_) => job.fail(writer.shard.not_leader()),
            },
            EvaluatedItem::RawMutation { rows, reply } => match result {
                Ok(Committed {
                    index,
                    reply: Reply::Applied { .. },
                }) => rows.finish(Ok(Committed { index: *index, reply })),
                // The entry had no effect. Requeue the mutation, so that its guards are checked
                // again.
                Ok(_) => writer.queue.push(QueueItem::RawMutation(rows)),
                Err(error) => rows.finish(Err(error.clone())),
            },
        }
    }
}
