//! The sequencer evaluates all requests that wait, one after the other, and proposes them as one
//! log entry. While this entry is committed, it evaluates the next requests. It proposes them once
//! the entries in progress are applied, or earlier if there are enough of them: each entry costs
//! all members a sync, several messages and a write of its own, so many small ones would keep them
//! busy. For the same reason, a busy leader holds a small entry for a moment (`pace`).
//!
//! ```text
//! queue ► verdicts, on applied and proposed rows ► one entry ► Raft ► answers
//! ```
//!
//! - An entry names the state that it was evaluated on, by the digest that this state will have
//!   ([`Sequenced`](holdfast_machine::Sequenced)). If an earlier entry has no effect, this one has
//!   none either, and all its requests are evaluated again.
//! - The entries in progress form a *chain*, which belongs to one term. Nothing of a chain is used
//!   after its term, after one of its entries has failed, or after this leader has lost its quorum.
//! - An answer is given when the entry is applied. This includes answers that change nothing (the
//!   recorded outcome of an earlier call, a stale etag), because they may rest on rows of the same
//!   entry. If they rest on the applied state as it is now, they need no entry: they are reads, for
//!   which a quorum has to confirm that this node still leads.
//!
//! The sequencer never waits for a file. Requests bring their rows, and an evaluation that usually
//! still holds ([`evaluator`](super::evaluator)). If a row is missing, the whole job is set aside
//! until the row is fetched, so its requests keep their order. Evaluation uses the thread in short
//! turns, so that reads need not wait for a whole entry.
//!
//! Some commands are log entries of their own, which change the state and so make the entries after
//! them fail once. The sequencer pauses for the regular ones ([`Writer::between_entries`]). The
//! others are rare under load.
//!
//! Until an upgrade from release 0.1.0 is final, the queue stays empty, and requests take the other
//! path in [`level1`](super::level1).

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
use self::entry::{Entry, Ready};
use self::tally::Tally;
use crate::jobs::{Answer, Job, Rows, is_bulk};
use crate::proposal::{ProposalOutcome, proposal_outcome};
use crate::queue::{Exit, Pause, Waiting};
use crate::{Writer, evaluation, proposal};

/// How often to check for a quorum while entries are in progress.
const QUORUM_CHECK: Duration = Duration::from_millis(250);

/// The longest pause. Without a quorum, a command never ends, and requests must be refused.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// An evaluated item, with the answers that it gets if its entry is applied.
enum Prepared {
    Job {
        job: Box<Job>,
        /// Whether the entry has rows of it.
        changes: bool,
        answers: Vec<Answer>,
    },
    Rows {
        rows: Box<Rows>,
        reply: Reply,
    },
}

enum Event {
    ChainOver,
    Settled { is_applied: bool },
    Waiting(Option<Waiting>),
    PauseWanted(Pause),
    HoldOver,
}

/// Runs until the node stops.
pub async fn run(writer: Arc<Writer>) {
    let Some((mut queue, mut pauses)) = writer.queue.exit() else {
        return;
    };
    let mut leadership = writer.shard.group.leadership();
    let mut chain = Chain::default();
    // The entry under construction, if it has to wait for those in progress.
    let mut next: Option<Entry<'_>> = None;
    let mut wanted: Option<Pause> = None;
    loop {
        let (term, length) = (chain.term, chain.outcomes.len());
        let evaluated = next.as_ref().map_or(0, Entry::evaluations);
        let has_room = wanted.is_none() && next.as_ref().is_none_or(|entry| !entry.is_full());
        // If the hold has ended since the last turn, the entry must not wait for another event.
        let held = next.as_ref().filter(|_| length == 0);
        let held = held.map(|entry| chain.held_until(entry).unwrap_or_else(Instant::now));
        let event = tokio::select! {
            biased;
            () = over(&mut leadership, term), if length > 0 => Event::ChainOver,
            is_applied = chain.next_outcome(evaluated), if length > 0 => Event::Settled { is_applied },
            Some(pause) = pauses.recv(), if wanted.is_none() => Event::PauseWanted(pause),
            waiting = queue.next(), if has_room => Event::Waiting(waiting),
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
            Event::Waiting(None) => return,
            Event::Waiting(Some(first)) => {
                // So that ticks give way while this entry is built.
                writer.queue.note_evaluated(evaluated + 1);
                // Lets others add to the queue first.
                tokio::task::yield_now().await;
                next = extended(&writer, &mut chain, next.take(), first, &mut queue).await;
                false
            }
        };
        if is_over {
            chain.end();
            // It was evaluated on the chain.
            if let Some(entry) = next.take() {
                put_back(&writer, entry);
            }
        }
        if let Some(entry) = next.take_if(|entry| chain.has_place_for(entry)) {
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

/// Waits while another task has a log entry of its own.
async fn pause(wanted: Pause) {
    reached!("sequencer.paused");
    let (guard, resumed) = oneshot::channel();
    // If that task has left, the guard is dropped at once.
    drop(wanted.send(guard));
    drop(tokio::time::timeout(PAUSE_MAX, resumed).await);
}

/// Waits until the term is over.
async fn over(leadership: &mut watch::Receiver<Leadership>, term: u64) {
    let ended = leadership.wait_for(|now| now.term != term).await.is_err();
    if ended {
        // The group has stopped, which ends the entries in progress, too.
        std::future::pending().await
    }
}

/// Waits until no quorum has confirmed this leader for a while. Then requests must no longer wait
/// for the entries in progress, which may never be committed. Raft refuses an entry with these
/// requests at once, so their callers learn that they had no effect.
async fn quorum_lost(shard: &Shard) {
    while shard.group.confirmed_leader().is_some() {
        tokio::time::sleep(QUORUM_CHECK).await;
    }
    reached!("sequencer.quorum-lost");
}

/// Evaluates what waits, as a part of this entry or of a new one. Returns the entry.
async fn extended<'c>(
    writer: &'c Arc<Writer>,
    chain: &mut Chain,
    entry: Option<Entry<'c>>,
    first: Waiting,
    queue: &mut Exit,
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

/// Begins an entry on top of those in progress.
fn begin<'c>(writer: &'c Arc<Writer>, chain: &mut Chain) -> Result<Entry<'c>, Failure> {
    let term = proposal::leading(&writer.shard)?;
    if chain.term != term {
        chain.end();
    }
    Entry::begin(writer, chain, term)
}

/// Puts what was evaluated for an entry back into the queue. The entry was not proposed.
fn put_back(writer: &Writer, entry: Entry<'_>) {
    reached!("sequencer.entry-given-up");
    for prepared in entry.into_prepared() {
        match prepared {
            Prepared::Job { job, .. } => {
                job.progress.undo();
                writer.queue.push(Waiting::Job(job));
            }
            Prepared::Rows { rows, .. } => writer.queue.push(Waiting::Rows(rows)),
        }
    }
}

/// Proposes an entry.
async fn propose(writer: &Arc<Writer>, chain: &mut Chain, entry: Entry<'_>) {
    let Ready {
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
    // If the state differs, the answers rest on entries in progress, or an entry whose outcome was
    // unknown has been applied since their evaluation. In that case, the entry proposed here has no
    // effect, and its requests are evaluated again.
    let changes_nothing = !has_moved_clock && prepared.iter().all(Prepared::is_mere_answer);
    if changes_nothing && writer.shard.group.state().digest == base {
        Prepared::enter(&prepared, Stage::Confirm);
        tokio::spawn(confirm(writer.clone(), prepared, tally, term));
        return;
    }
    Prepared::enter(&prepared, Stage::Commit);
    let outcome = if prepared.iter().all(Prepared::is_job) && unlucky!("sequencer.entry-refused") {
        refused().boxed()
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

/// Answers the requests of an entry once its outcome is known, as far as it ever will be. This is a
/// task of its own, so these answers wait neither for the evaluation of the next requests nor for
/// the outcomes of earlier entries.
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
    // First, so that requests which go back into the queue are not evaluated on this chain again.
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

/// Gives answers that rest on applied rows only, once a quorum has confirmed that no other leader
/// had changed these rows by the time they were read. `term`: the term of the evaluation.
async fn confirm(writer: Arc<Writer>, prepared: Vec<Prepared>, tally: Tally, term: u64) {
    let deadlines = prepared.iter().filter_map(|prepared| match prepared {
        Prepared::Job { job, .. } => {
            // Nothing is proposed. A caller that leaves now may be told so.
            job.progress.undo();
            Some(job.deadline.at())
        }
        Prepared::Rows { .. } => None,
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
        writer.queue.push(Waiting::Job(job));
    } else {
        job.fail(evaluation::contended());
    }
}

/// The outcome of an entry that is not proposed. Raft may refuse an entry and accept the next one,
/// if this node cannot act as the leader for a moment. That is rare, so the simulation imitates it.
/// The outcome comes late, because the next entry must be evaluated before it is known.
async fn refused() -> Result<Committed, ProposeError> {
    tokio::time::sleep(Duration::from_millis(5)).await;
    Err(ProposeError::NotAppended { leader: None })
}

fn refuse(waiting: Waiting, failure: &Failure) {
    match waiting {
        Waiting::Job(job) => job.fail(failure.clone()),
        Waiting::Rows(rows) => rows.finish(Err(ProposeError::NotAppended { leader: None })),
    }
}

impl Prepared {
    /// Begins another stage of these requests.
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

    /// Whether a client waits for it.
    fn is_call(&self) -> bool {
        matches!(self, Prepared::Job { job, .. } if !is_bulk(&job.requests))
    }

    /// Whether these are the answers to requests that change nothing.
    fn is_mere_answer(&self) -> bool {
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
                Ok(ProposalOutcome::LookAgain) => evaluate_again(writer, job),
                Err(failure) if changes => job.fail(failure),
                // The requests had no effect, whatever happened to the entry.
                Err(_) => job.fail(writer.shard.not_leader()),
            },
            Prepared::Rows { rows, reply } => match result {
                Ok(Committed {
                    index,
                    reply: Reply::Applied { .. },
                }) => rows.finish(Ok(Committed { index: *index, reply })),
                // Its guards are checked again.
                Ok(_) => writer.queue.push(Waiting::Rows(rows)),
                Err(error) => rows.finish(Err(error.clone())),
            },
        }
    }
}
