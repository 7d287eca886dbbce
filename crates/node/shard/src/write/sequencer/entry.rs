//! Builds a log entry. Each request is evaluated on the rows that the previous ones wrote.

use std::sync::Arc;

use crate::fence;
use bytes::{Bytes, BytesMut};
use holdfast_accounts::{Request, Versioned};
use holdfast_consensus::ProposeError;
use holdfast_machine::{
    Body, Command, Mutation, Reply, SequencedChange, SequencedWrites, State, add_row, envelope,
};
use holdfast_markers::sizes::PIPELINED_ENTRY_REQUESTS_MIN;
use holdfast_markers::{planted, reached};
use holdfast_node_base::failure::Failure;
use holdfast_node_base::stages::Stage;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::proposed::{RollbackValue, Written};
use holdfast_storage::schema::{access, keys, ledger};
use holdfast_types::{AccessRules, Family, Rejection, Stamp};
use holdfast_wire::status::Reason;

use super::tally::OutcomeCounts;
use super::{EvaluatedItem, InFlightEntries};
use crate::write::evaluator::{EvaluationResult, Evaluator, PlannedWrite, REPLICAS_VERIFY_EVALUATIONS};
use crate::write::jobs::{Answer, Job, RawMutation};
use crate::write::queue::QueueItem;
use crate::write::{Writer, evaluation, preparation, usage};

/// An entry takes no more jobs once it has this many requests, or [`FULL_ENTRY_BYTES`] of rows.
const FULL_ENTRY_REQUESTS: usize = 256;
const FULL_ENTRY_BYTES: usize = 512 * 1024;
/// The hard size limit for the rows of a log entry. Requests that no longer fit fail, and must be
/// sent again. A small request may rewrite a record of a MiB, so a job's rows may be far larger
/// than its message. If members could not receive an entry, nothing after it would be committed
/// either.
const ENTRY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// How many requests are evaluated before yielding to other tasks. Each takes about 30 microseconds
/// if it must be evaluated again.
const EVALUATIONS_PER_YIELD: usize = 32;

/// A Raft log entry that the sequencer is still filling with requests.
pub(super) struct Entry<'c> {
    writer: &'c Arc<Writer>,
    /// Evaluates requests on the applied rows, overlaid with the writes of the entries in flight
    /// and of this entry. Its `state` is this entry's base state, with the timestamp of the latest
    /// write.
    on: Evaluator,
    /// The data key that encrypts the secrets of this entry.
    key_id: Option<u8>,
    /// The access rules, including changes in flight, so that stopping a caller takes effect at
    /// once.
    rules: Option<Arc<Versioned<AccessRules>>>,
    /// The ID of the restored cluster that has replaced this one and stopped its writes, if any.
    successor: Option<String>,
    /// Change events, in order.
    events: Vec<Bytes>,
    /// The individual mutations, if replicas are to verify them.
    evaluated: Vec<SequencedChange>,
    prepared: Vec<EvaluatedItem>,
    tally: OutcomeCounts,
    evaluations: usize,
    bytes: usize,
}

/// A savepoint, to roll a job back out of the entry.
struct Savepoint {
    stamp: Stamp,
    events: usize,
    evaluated: usize,
    bytes: usize,
    rows: Vec<RollbackValue>,
}

/// A complete log entry, ready to be proposed.
pub(super) struct FinishedEntry {
    /// The only term in which the entry may be proposed.
    pub(super) term: u64,
    /// The digest of the state that the entry was evaluated on.
    pub(super) base: [u8; 16],
    /// Whether the requests were evaluated at a time ahead of the log clock (the newest entry's
    /// time).
    pub(super) has_moved_clock: bool,
    pub(super) command: Command,
    /// The state once the entry is applied.
    pub(super) tip: State,
    pub(super) written: Written,
    pub(super) prepared: Vec<EvaluatedItem>,
    pub(super) tally: OutcomeCounts,
}

impl<'c> Entry<'c> {
    /// Begins an entry on top of the entries in flight.
    pub(super) fn begin(
        writer: &'c Arc<Writer>,
        chain: &InFlightEntries,
        term: u64,
    ) -> Result<Self, Failure> {
        let in_progress = chain.written.iter().cloned().collect();
        let on = Evaluator::new(&writer.shard, term, in_progress, chain.tip.clone())?;
        let unreadable = |error: EngineError| writer.shard.stop_on_unreadable_row(&error);
        let keys = keys::read(&*on.view).map_err(unreadable)?;
        let applied = writer
            .shard
            .access
            .read(&writer.shard.group.view())
            .map_err(unreadable)?;
        let rules = access::read_if_changed(&*on.view, applied.as_ref()).map_err(unreadable)?;
        Ok(Entry {
            successor: writer.shard.successor_cluster_in(&*on.view)?,
            writer,
            on,
            key_id: keys.value.current(),
            rules,
            events: Vec::new(),
            evaluated: Vec::new(),
            prepared: Vec::new(),
            tally: OutcomeCounts::default(),
            evaluations: 0,
            bytes: 0,
        })
    }

    /// Number of requests and other mutations that have been evaluated.
    pub(super) fn evaluation_count(&self) -> usize {
        self.evaluations
    }

    pub(super) fn is_full(&self) -> bool {
        self.evaluations >= FULL_ENTRY_REQUESTS || self.bytes >= FULL_ENTRY_BYTES
    }

    /// Whether the entry is large enough to be proposed while others are in flight.
    pub(super) fn is_worth_pipelining(&self) -> bool {
        self.evaluations >= PIPELINED_ENTRY_REQUESTS_MIN || self.bytes >= FULL_ENTRY_BYTES
    }

    /// Whether the log entry contains import items or writes of background tasks.
    pub(super) fn has_bulk_work(&self) -> bool {
        !self.prepared.iter().all(EvaluatedItem::is_interactive)
    }

    pub(super) async fn add_item(&mut self, waiting: QueueItem) {
        // Read the clock again, because this entry may have waited for earlier entries since the
        // last reading.
        self.on.read_clock();
        match waiting {
            QueueItem::Job(job) => self.add_job(job).await,
            QueueItem::RawMutation(rows) => {
                self.add_raw_mutation(rows);
                self.count_evaluation_and_yield().await;
            }
        }
    }

    async fn add_job(&mut self, mut job: Box<Job>) {
        // A caller that has given up was told that nothing happened, so its job is dropped.
        if !job.progress.propose() {
            return;
        }
        job.timeline.enter(Stage::Evaluate);
        let mut undo = self.savepoint();
        let Some(answers) = self.add_requests(&mut job, &mut undo.rows).await else {
            self.roll_back(undo);
            job.progress.mark_waiting();
            return preparation::fetch_rows_and_requeue(self.writer, QueueItem::Job(job));
        };
        // Each write advances the state's timestamp, so a changed timestamp shows that this job
        // wrote rows.
        let changes = self.on.state.stamp != undo.stamp;
        if !changes && planted!("answer-before-its-predecessor") {
            return job.finish(answers);
        }
        // The job now waits for the log entry to be proposed, which counts as the stage `Latch`.
        job.timeline.enter(Stage::Latch);
        self.prepared.push(EvaluatedItem::Job {
            job,
            changes,
            answers,
        });
    }

    /// Counts an evaluation, and periodically yields to other tasks.
    async fn count_evaluation_and_yield(&mut self) {
        self.evaluations += 1;
        if self.evaluations.is_multiple_of(EVALUATIONS_PER_YIELD) {
            tokio::task::yield_now().await;
        }
    }

    /// Adds the writes of a job's requests to the entry. Returns the answers to send once the entry
    /// is applied, or `None` if a request needs a row that is not in memory.
    async fn add_requests(
        &mut self,
        job: &mut Job,
        replaced: &mut Vec<RollbackValue>,
    ) -> Option<Vec<Answer>> {
        let (length, is_import) = (job.requests.len(), job.is_import());
        let mut answers = Vec::with_capacity(length);
        let mut outcomes = Vec::with_capacity(length);
        let mut requests = job.requests.iter().zip(&mut job.early.readings);
        while let Some((request, reading)) = requests.next() {
            if self.bytes >= ENTRY_BYTES_MAX {
                answers.resize(length, Err(entry_full_error()));
                break;
            }
            let verdict = self.on.revalidate(request, reading).map(|()| reading.take());
            self.count_evaluation_and_yield().await;
            let Some(verdict) = verdict.transpose() else {
                // Collects the missing rows of the other requests, so that one fetch gets them all.
                for (request, reading) in requests {
                    drop(self.on.revalidate(request, reading));
                    self.count_evaluation_and_yield().await;
                }
                return None;
            };
            match verdict.and_then(|verdict| self.add_request(request, verdict, replaced)) {
                Ok((outcome, answer)) => {
                    outcomes.push(outcome);
                    answers.push(answer);
                }
                // The import will retry this item, so the later items must not take effect before
                // it.
                Err(failure) if is_import => {
                    answers.resize(length, Err(failure));
                    break;
                }
                Err(failure) => answers.push(Err(failure)),
            }
        }
        outcomes.into_iter().for_each(|outcome| self.tally.add(outcome));
        Some(answers)
    }

    /// Adds the rows of a request, if it has any. Returns the outcome for the metrics, and the
    /// answer. Fails if the request could not be evaluated, or may not take effect.
    fn add_request(
        &mut self,
        request: &Request,
        verdict: EvaluationResult,
        replaced: &mut Vec<RollbackValue>,
    ) -> Result<(&'static str, Answer), Failure> {
        let writer = self.writer;
        let PlannedWrite {
            mut mutation,
            rights,
            answer,
            realm,
            growth,
            protective_bytes,
            erasures,
            ..
        } = match verdict.decided? {
            Ok(change) => change,
            Err(no_plan) => return no_plan.into_label_and_answer(&writer.shard, request),
        };
        // Refuse the write if a restored cluster has replaced this one. Cleanup and re-encryption
        // are exempt: they have no request ID and erase no account.
        if request.request_id.is_some() || !erasures.is_empty() {
            fence::refuse_if_fenced(self.successor.as_deref())?;
        }
        if let Some(rules) = &self.rules {
            evaluation::refuse_if_caller_writes_stopped(&rules.value, request)?;
        }
        evaluation::require_rights(&writer.shard, request, &realm.value, &rights)?;
        let floor = self.on.state.request_floor;
        if mutation.request_birth.is_some_and(|birth| birth < floor) {
            let rejection = Rejection::RequestIdExpired { oldest: floor };
            return Ok((
                "rejected",
                Err(evaluation::rejection_error(&writer.shard, request, &rejection)),
            ));
        }
        evaluation::require_disk_space_for(&writer.node, request)?;
        usage::charge_usage(
            &writer.shard,
            &*self.on.view,
            (request, &realm.value),
            (&growth, protective_bytes),
            &mut mutation.writes,
        )?;
        let unreadable = |error: EngineError| writer.shard.stop_on_unreadable_row(&error);
        let entries = ledger::append(
            &*self.on.view,
            erasures.iter().map(|one| (Some(&realm.value), one)),
        );
        mutation.extend(entries.map_err(unreadable)?);
        self.add_write(mutation, replaced).map_err(unreadable)?;
        Ok((evaluation::outcome_label(&answer), answer))
    }

    fn savepoint(&self) -> Savepoint {
        Savepoint {
            stamp: self.on.state.stamp,
            events: self.events.len(),
            evaluated: self.evaluated.len(),
            bytes: self.bytes,
            rows: Vec::new(),
        }
    }

    fn roll_back(&mut self, undo: Savepoint) {
        if !undo.rows.is_empty() {
            reached!("sequencer.job-taken-back");
        }
        self.on.view.roll_back(undo.rows);
        self.on.state.stamp = undo.stamp;
        self.events.truncate(undo.events);
        self.evaluated.truncate(undo.evaluated);
        self.bytes = undo.bytes;
    }

    /// Adds the rows of a mutation if its guards hold on the proposed state.
    fn add_raw_mutation(&mut self, mut rows: Box<RawMutation>) {
        if rows.term != self.on.term {
            return rows.finish(Err(ProposeError::NotAppended { leader: None }));
        }
        let view: Arc<dyn View> = self.on.view.clone();
        let RawMutation { mutation, guards, .. } = &mut *rows;
        let checked = guards.move_to(&*view).map_err(|error| error.to_string());
        let checked = checked.and_then(|()| {
            guards.compute(&view, |view| RawMutation::first_failed_guard(mutation, view));
            guards.take().transpose()
        });
        let floor = self.on.state.request_floor;
        let reply = match checked {
            Err(error) => {
                self.writer.shard.stop_on_unreadable_row(&error);
                return rows.finish(Err(preparation::unreadable_rows_error()));
            }
            Ok(None) => {
                return preparation::fetch_rows_and_requeue(self.writer, QueueItem::RawMutation(rows));
            }
            _ if mutation.request_birth.is_some_and(|birth| birth < floor) => Reply::RequestExpired { floor },
            Ok(Some(Some(guard))) => Reply::GuardFailed { guard },
            Ok(Some(None)) => {
                if self.add_write(mutation.clone(), &mut Vec::new()).is_err() {
                    return rows.finish(Err(ProposeError::NotAppended { leader: None }));
                }
                let stamp = self.on.state.stamp;
                Reply::Applied { stamp }
            }
        };
        self.prepared.push(EvaluatedItem::RawMutation { rows, reply });
    }

    /// Adds the rows of one change to the entry, with the next timestamp. Fails if its secrets
    /// cannot be encrypted.
    fn add_write(
        &mut self,
        mut mutation: Mutation,
        replaced: &mut Vec<RollbackValue>,
    ) -> Result<(), EngineError> {
        keys::seal(&mut mutation.writes, self.key_id, &self.writer.shard.keys.ring)?;
        let stamp = self.on.state.stamp.next(self.on.wall);
        self.on.state.stamp = stamp;
        if REPLICAS_VERIFY_EVALUATIONS {
            self.evaluated.push(SequencedChange {
                stamp,
                mutation: mutation.clone(),
            });
        }
        replaced.reserve(mutation.writes.len());
        for write in mutation.writes {
            let ((family, key), value) = (write.row(), write.value(stamp));
            self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            replaced.push(self.on.view.write(family, key.clone(), value));
        }
        for event in mutation.events {
            self.bytes += event.len();
            self.events.push(envelope::encode(0, stamp, &event));
        }
        Ok(())
    }

    /// Abandons the entry, and returns its evaluated items.
    pub(super) fn into_evaluated_items(self) -> Vec<EvaluatedItem> {
        self.tally.record_as_guard_failed();
        self.prepared
    }

    /// Finishes the entry, and encodes it as a command.
    pub(super) fn finish(self) -> FinishedEntry {
        let written = self.on.view.take();
        let mut rows = BytesMut::with_capacity(self.bytes * 5 / 4);
        written.for_each(|family, key, value| add_row(&mut rows, family, key, value));
        for event in &self.events {
            add_row(&mut rows, Family::Change, &[], Some(event));
        }
        let sequenced = SequencedWrites {
            base: self.on.state.digest,
            seed: rand::random(),
            // The log entry gets a new timestamp even if it writes no rows.
            stamp: self.on.state.stamp.next(self.on.wall),
            rows: rows.freeze(),
            evaluated: self.evaluated,
        };
        let tip = State {
            stamp: sequenced.stamp,
            digest: sequenced.digest(),
            ..self.on.state
        };
        FinishedEntry {
            term: self.on.term,
            base: self.on.state.digest,
            has_moved_clock: self.on.has_moved_clock,
            command: Command {
                epoch: tip.epoch,
                wall: self.on.wall,
                era: tip.stamp.era(),
                body: Body::Sequenced(sequenced),
            },
            tip,
            written,
            prepared: self.prepared,
            tally: self.tally,
        }
    }
}

/// The error for a request that does not fit into the log entry. The sender then retries the whole
/// job. On that retry, executed requests return their recorded outcome and take no space in the
/// entry.
fn entry_full_error() -> Failure {
    let why = "the changes before this one fill a log entry; send it again with the same request id";
    Failure::new(Reason::OutcomeUnknown, why)
}
