//! The sequencer evaluates all queued requests serially, and proposes them as one log entry (group
//! commit). While that entry is being committed, it evaluates the next requests. It proposes them
//! once the entries in flight are applied, or earlier if there are enough of them. Each entry costs
//! every member a sync, several messages and a write, so many small entries would waste capacity.
//! For the same reason, a busy leader briefly delays a small entry (`pace`).
//!
//! ```text
//! queue ► verdicts, on applied and proposed rows ► one entry ► Raft ► answers
//! ```
//!
//! - An entry names the state that it was evaluated on, by the digest that this state will have
//!   ([`Sequenced`](holdfast_machine::Sequenced)). If an earlier entry has no effect, this one has
//!   none either, and all its requests are evaluated again.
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
//! ([`Writer::between_entries`]). The others are rare under load.
//!
//! Until an upgrade from release 0.1.0 is finalized, the queue stays empty, and requests take the
//! other path in [`level1`](super::level1).

mod chain;
mod entry;
mod pace;
mod tally;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use holdfast_consensus::{Committed, EncodedCommand, Leadership, ProposeError};
use holdfast_machine::Reply;
use holdfast_markers::{reached, unlucky};
use holdfast_node_base::failure::Failure;
use holdfast_node_base::stages::Stage;
use holdfast_node_shard::Shard;
use holdfast_storage::command;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until};

use self::chain::Chain;
use self::entry::{Entry, FinishedEntry};
use self::tally::Tally;
use crate::jobs::{Answer, Job, RawMutation, is_bulk};
use crate::proposal::{ProposalOutcome, proposal_outcome};
use crate::queue::{Pause, QueueItem, QueueReceiver};
use crate::{Writer, evaluation, proposal};

/// How often to check for a quorum while entries are in flight.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The longest pause. Without a quorum, the other entry never commits, and the sequencer must
/// resume to refuse requests.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// An evaluated item, with the answers that it gets if its entry is applied.
enum Prepared {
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

enum Event {
    ChainOver,
    Settled { is_applied: bool },
    QueueItem(Option<QueueItem>),
    PauseWanted(Pause),
    HoldOver,
}

/// Runs until the node stops.
pub async fn run(writer: Arc<Writer>) {
    let Some((mut queue, mut pauses)) = writer.queue.receiver() else {
        return;
    };
    let mut leadership = writer.shard.group.leadership();
    let mut chain = Chain::default();
    // The entry under construction, if it has to wait for the entries in flight.
    let mut next: Option<Entry<'_>> = None;
    let mut wanted: Option<Pause> = None;
    loop {
        let (term, length) = (chain.term, chain.outcomes.len());
        let evaluated = next.as_ref().map_or(0, Entry::evaluations);
        let has_room = wanted.is_none() && next.as_ref().is_none_or(|entry| !entry.is_full());
        // If the delay has expired since the last iteration, the entry must not wait for another
        // event.
        let held = next.as_ref().filter(|_| length == 0);
        let held = held.map(|entry| chain.held_until(entry).unwrap_or_else(Instant::now));
        let event = tokio::select! {
            biased;
            () = term_ended(&mut leadership, term), if length > 0 => Event::ChainOver,
            is_applied = chain.next_outcome(evaluated), if length > 0 => Event::Settled { is_applied },
            Some(pause) = pauses.recv(), if wanted.is_none() => Event::PauseWanted(pause),
            waiting = queue.next(), if has_room => Event::QueueItem(waiting),
            () = quorum_lost(&writer.shard), if length > 0 => Event::ChainOver,
            Some(()) = OptionFuture::from(held.map(sleep_until)) => Event::HoldOver,
        };
        let is_over = match event {
            Event::ChainOver => true,
            Event::Settled { is_applied } => {
                if !is_applied {
                    reached!("sequencer.chain-broken");
                }
                !is_applied
            }
            Event::HoldOver => {
                reached!("sequencer.entry-was-held");
                false
            }
            Event::PauseWanted(pause) => {
                wanted = Some(pause);
                false
            }
            Event::QueueItem(None) => return,
            Event::QueueItem(Some(first)) => {
                // Tells the log clock's ticks to back off while this entry is built.
                writer.queue.note_evaluated(evaluated + 1);
                // Yields, so that other tasks can add to the queue first.
                tokio::task::yield_now().await;
                next = fill_entry(&writer, &mut chain, next.take(), first, &mut queue).await;
                false
            }
        };
        if is_over {
            chain.end();
            // The unproposed entry was evaluated on top of the ended chain, so it is invalid.
            if let Some(entry) = next.take() {
                requeue(&writer, entry);
            }
        }
        if let Some(entry) = next.take_if(|entry| chain.may_propose(entry)) {
            propose(&writer, &mut chain, entry).await;
        }
        writer
            .queue
            .note_evaluated(next.as_ref().map_or(0, Entry::evaluations));
        if let Some(wanted) = wanted.take_if(|_| next.is_none() && chain.outcomes.is_empty()) {
            pause(wanted).await;
        }
    }
}

/// Pauses while another task proposes a separate log entry.
async fn pause(wanted: Pause) {
    reached!("sequencer.paused");
    let (guard, resumed) = oneshot::channel();
    // If that task has given up, the guard is dropped at once.
    drop(wanted.send(guard));
    drop(tokio::time::timeout(PAUSE_MAX, resumed).await);
}

/// Waits until the term is over.
async fn term_ended(leadership: &mut watch::Receiver<Leadership>, term: u64) {
    let ended = leadership.wait_for(|now| now.term != term).await.is_err();
    if ended {
        // The group has stopped, which ends the entries in flight, too.
        std::future::pending().await
    }
}

/// Waits until no quorum has confirmed this leader for a while. Then requests must no longer wait
/// for the entries in flight, which may never be committed. Raft refuses an entry with these
/// requests at once, so their callers learn that they had no effect.
async fn quorum_lost(shard: &Shard) {
    while shard.group.confirmed_leader().is_some() {
        tokio::time::sleep(QUORUM_CHECK_INTERVAL).await;
    }
    reached!("sequencer.quorum-lost");
}

/// Evaluates the queued items into this entry, or into a new one. Returns the entry.
async fn fill_entry<'c>(
    writer: &'c Arc<Writer>,
    chain: &mut Chain,
    entry: Option<Entry<'c>>,
    first: QueueItem,
    queue: &mut QueueReceiver,
) -> Option<Entry<'c>> {
    let mut entry = match entry.map_or_else(|| begin(writer, chain), Ok) {
        Ok(entry) => entry,
        Err(failure) => {
            refuse(first, &failure);
            return None;
        }
    };
    entry.take(first).await;
    while !entry.is_full()
        && let Some(waiting) = queue.next_now()
    {
        entry.take(waiting).await;
    }
    Some(entry)
}

/// Begins an entry on top of the entries in flight.
fn begin<'c>(writer: &'c Arc<Writer>, chain: &mut Chain) -> Result<Entry<'c>, Failure> {
    let term = proposal::leading(&writer.shard)?;
    if chain.term != term {
        chain.end();
    }
    Entry::begin(writer, chain, term)
}

/// Requeues the items of an entry that was not proposed.
fn requeue(writer: &Writer, entry: Entry<'_>) {
    reached!("sequencer.entry-given-up");
    for prepared in entry.into_prepared() {
        match prepared {
            Prepared::Job { job, .. } => {
                job.progress.undo();
                writer.queue.push(QueueItem::Job(job));
            }
            Prepared::RawMutation { rows, .. } => writer.queue.push(QueueItem::RawMutation(rows)),
        }
    }
}

/// Proposes an entry.
async fn propose(writer: &Arc<Writer>, chain: &mut Chain, entry: Entry<'_>) {
    let FinishedEntry {
        term,
        base,
        has_moved_clock,
        command,
        tip,
        written,
        prepared,
        tally,
    } = entry.close();
    if prepared.is_empty() {
        return;
    }
    // If the digest differs, the answers depend on entries in flight, or an entry with an unknown
    // outcome was applied after their evaluation. In the second case, the entry proposed here has
    // no effect, and its requests are evaluated again.
    let changes_nothing = !has_moved_clock && prepared.iter().all(Prepared::writes_nothing);
    if changes_nothing && writer.shard.group.state().digest == base {
        Prepared::enter(&prepared, Stage::Confirm);
        tokio::spawn(confirm(writer.clone(), prepared, tally, term));
        return;
    }
    Prepared::enter(&prepared, Stage::Commit);
    let outcome = if prepared.iter().all(Prepared::is_job) && unlucky!("sequencer.entry-refused") {
        injected_refusal().boxed()
    } else {
        let encoded = EncodedCommand(command::encode(&command));
        writer.shard.group.propose_in_order(encoded, term).await
    };
    let settle = chain.add(
        term,
        tip,
        written,
        prepared.iter().filter(|one| one.is_call()).count(),
    );
    tokio::spawn(answer(writer.clone(), prepared, tally, outcome, settle));
}

/// Answers the requests of an entry once its proposal has succeeded, failed or timed out. This is a
/// separate task, so the answers wait neither for the evaluation of the next requests nor for the
/// outcomes of earlier entries.
async fn answer(
    writer: Arc<Writer>,
    prepared: Vec<Prepared>,
    tally: Tally,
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
    // Settled first, so that requeued requests are not evaluated on this chain again.
    settle(is_applied);
    if is_applied {
        tally.count();
    } else if result.is_ok() {
        tally.count_as_failed();
    }
    for prepared in prepared {
        prepared.answer(&writer, &result);
    }
}

/// Sends answers that depend only on applied rows, once a quorum has confirmed that this node still
/// led in `term`, the term of their evaluation.
async fn confirm(writer: Arc<Writer>, prepared: Vec<Prepared>, tally: Tally, term: u64) {
    let deadlines = prepared.iter().filter_map(|prepared| match prepared {
        Prepared::Job { job, .. } => {
            // Nothing is proposed, so a caller that gives up now can be told that there was no
            // effect.
            job.progress.undo();
            Some(job.deadline.at())
        }
        Prepared::RawMutation { .. } => None,
    });
    let Some(deadline) = deadlines.max() else {
        return;
    };
    let confirmed = writer.shard.group.read_barrier(deadline).await;
    match &confirmed {
        Ok(point) if point.term == Some(term) => tally.count(),
        Ok(_) => tally.count_as_failed(),
        Err(_) => {}
    }
    for prepared in prepared {
        let Prepared::Job { job, answers, .. } = prepared else {
            continue;
        };
        match &confirmed {
            Ok(point) if point.term == Some(term) => {
                reached!("sequencer.answer-confirmed");
                job.finish_at(point.index, answers);
            }
            Ok(_) => evaluate_again(&writer, job),
            Err(error) => job.fail(Failure::no_leader(error)),
        }
    }
}

/// Puts a job that had no effect back into the queue.
fn evaluate_again(writer: &Writer, mut job: Box<Job>) {
    job.progress.undo();
    job.timeline.enter(Stage::Latch);
    job.attempts += 1;
    if job.attempts < evaluation::ATTEMPTS {
        writer.queue.push(QueueItem::Job(job));
    } else {
        job.fail(evaluation::contention_error());
    }
}

/// Simulates Raft refusing an entry. Raft may refuse one entry and accept the next, if this node
/// briefly cannot act as the leader. That is rare, so the simulation injects it. The refusal is
/// delayed, so that the next entry is evaluated before it is known.
async fn injected_refusal() -> Result<Committed, ProposeError> {
    tokio::time::sleep(Duration::from_millis(5)).await;
    Err(ProposeError::NotAppended { leader: None })
}

fn refuse(waiting: QueueItem, failure: &Failure) {
    match waiting {
        QueueItem::Job(job) => job.fail(failure.clone()),
        QueueItem::RawMutation(rows) => rows.finish(Err(ProposeError::NotAppended { leader: None })),
    }
}

impl Prepared {
    /// Moves the timelines of these requests to `stage`.
    fn enter(all: &[Prepared], stage: Stage) {
        for prepared in all {
            if let Prepared::Job { job, .. } = prepared {
                job.timeline.enter(stage);
            }
        }
    }

    fn is_job(&self) -> bool {
        matches!(self, Prepared::Job { .. })
    }

    /// Whether an interactive client waits for this item.
    fn is_call(&self) -> bool {
        matches!(self, Prepared::Job { job, .. } if !is_bulk(&job.requests))
    }

    /// Whether this is a job that wrote no rows.
    fn writes_nothing(&self) -> bool {
        matches!(self, Prepared::Job { changes: false, .. })
    }

    fn answer(self, writer: &Writer, result: &Result<Committed, ProposeError>) {
        match self {
            Prepared::Job {
                job,
                changes,
                answers,
            } => match proposal_outcome(result.clone()) {
                Ok(ProposalOutcome::Applied { index }) => job.finish_at(index, answers),
                Ok(ProposalOutcome::Conflict) => evaluate_again(writer, job),
                Err(failure) if changes => job.fail(failure),
                // The requests had no effect, whatever happened to the entry.
                Err(_) => job.fail(writer.shard.not_leader()),
            },
            Prepared::RawMutation { rows, reply } => match result {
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
