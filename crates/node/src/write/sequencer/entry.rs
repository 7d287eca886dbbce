//! The construction of an entry: each request is evaluated on the rows of the ones before.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use holdfast_accounts::{Evaluation, Request};
use holdfast_consensus::ProposeError;
use holdfast_machine::{
    Body, Command, Evaluated, Mutation, Reply, Sequenced, State, Write, add_row, envelope, layout,
};
use holdfast_markers::planted;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::proposed::{ProposedView, Written};
use holdfast_storage::schema::{self, KnownKeys, RowView, encode_changes, encode_plan};
use holdfast_types::{Family, Millis, RealmNumber, Rejection};
use holdfast_wire::status::Reason;

use super::tally::Tally;
use super::{Chain, Prepared, read_ahead};
use crate::base::failure::Failure;
use crate::base::stages::Stage;
use crate::shard::{SHARD, Shard, realms};
use crate::write::jobs::{Answer, Job, Rows};
use crate::write::queue::Waiting;
use crate::write::{Writer, evaluation};

/// An entry takes no more jobs once it has this many requests, or rows with this many bytes.
const ENTRY_REQUESTS: usize = 256;
const ENTRY_BYTES: usize = 512 * 1024;
/// Once an entry has rows with this many bytes, the remaining requests of its last job must be sent
/// again. A small request may rewrite a record of a MiB, so a job's rows may be far larger than
/// its message. If members could not receive an entry, nothing after it would be committed either.
const ENTRY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// While other entries are in progress, an entry is proposed only once it has this many requests.
/// The work that each entry causes on all members takes about as long as ten requests. Simulated
/// clusters have few clients, and must have several entries in progress nevertheless.
const ROUND_REQUESTS: usize = if cfg!(madsim) { 1 } else { 32 };
/// Number of requests that are evaluated before other tasks may use the thread. Each takes some
/// 30 µs.
const TURN: usize = 16;
/// Whether entries also carry the changes that they are made of. Every replica then checks that
/// they were evaluated on the right rows.
const IS_CHECKED: bool = cfg!(any(madsim, debug_assertions));

/// An entry under construction.
pub(super) struct Entry<'c> {
    writer: &'c Writer,
    term: u64,
    wall: Millis,
    applied: Arc<dyn View>,
    /// The applied rows, those of the chain, and those of this entry.
    view: Arc<ProposedView>,
    /// The state on which the entry is evaluated, with the stamp of its last change so far.
    state: State,
    /// Change events, in order.
    events: Vec<Bytes>,
    /// The changes, if they are to be checked.
    evaluated: Vec<Evaluated>,
    prepared: Vec<Prepared>,
    tally: Tally,
    evaluations: usize,
    bytes: usize,
}

/// An entry to propose.
pub(super) struct Ready {
    /// The only term in which it may be proposed.
    pub(super) term: u64,
    /// The digest of the state that it was evaluated on.
    pub(super) base: [u8; 16],
    pub(super) command: Command,
    /// The state once it is applied.
    pub(super) tip: State,
    pub(super) written: Written,
    pub(super) prepared: Vec<Prepared>,
    pub(super) tally: Tally,
}

impl<'c> Entry<'c> {
    /// Begins an entry on top of those in progress.
    pub(super) fn begin(writer: &'c Writer, chain: &Chain, term: u64) -> Result<Self, Failure> {
        // Taken now, so it includes every entry that has left the chain.
        let applied = writer.shard.group.view();
        let state = match &chain.tip {
            Some(tip) => tip.clone(),
            None => state_in(&writer.shard, &*applied)?,
        };
        let earlier = chain.written.iter().cloned().collect();
        Ok(Entry {
            writer,
            term,
            wall: writer.shard.wall(),
            view: Arc::new(ProposedView::new(applied.clone(), earlier)),
            applied,
            state,
            events: Vec::new(),
            evaluated: Vec::new(),
            prepared: Vec::new(),
            tally: Tally::default(),
            evaluations: 0,
            bytes: 0,
        })
    }

    /// Number of requests and other mutations that have been evaluated.
    pub(super) fn evaluations(&self) -> usize {
        self.evaluations
    }

    pub(super) fn is_full(&self) -> bool {
        self.evaluations >= ENTRY_REQUESTS || self.bytes >= ENTRY_BYTES
    }

    /// Whether the entry is large enough to be proposed while others are in progress.
    pub(super) fn is_worth_a_round(&self) -> bool {
        self.evaluations >= ROUND_REQUESTS || self.bytes >= ENTRY_BYTES
    }

    pub(super) async fn take(&mut self, waiting: Waiting) {
        // The entry may have waited for those in progress since it began.
        self.wall = self.writer.shard.wall();
        match waiting {
            Waiting::Job(job) => self.take_job(job).await,
            Waiting::Rows(rows) => {
                self.take_rows(rows);
                self.end_evaluation().await;
            }
        }
    }

    async fn take_job(&mut self, job: Box<Job>) {
        // If the caller has left, it was told that nothing happened.
        if !job.progress.propose() {
            return;
        }
        job.timeline.enter(Stage::Evaluate);
        let mut changes = false;
        let mut answers = Vec::with_capacity(job.requests.len());
        let mut keys = Vec::new().into_iter();
        for (at, request) in job.requests.iter().enumerate() {
            if self.bytes >= ENTRY_BYTES_MAX {
                answers.resize(job.requests.len(), Err(left_out()));
                break;
            }
            if at.is_multiple_of(read_ahead::REQUESTS) {
                let next = &job.requests[at..];
                keys = read_ahead::read_rows(&self.writer.shard, &self.applied, &self.view, next).into_iter();
            }
            // A request that makes the evaluation panic must not stop the node: its caller would
            // repeat it at the next leader. Rows are written last, so none are left behind.
            let evaluated = catch_unwind(AssertUnwindSafe(|| self.evaluate(request, keys.next())));
            let evaluated = evaluated.unwrap_or_else(|_| {
                let why = "the request could not be evaluated; this is a bug in Holdfast, please report it";
                Err(Failure::new(Reason::Internal, why))
            });
            self.end_evaluation().await;
            match evaluated {
                Ok((has_rows, answer)) => {
                    changes |= has_rows;
                    answers.push(answer);
                }
                // This item will be sent again. So the ones after it must not take effect before.
                Err(failure) if job.is_import() => {
                    answers.resize(job.requests.len(), Err(failure));
                    break;
                }
                Err(failure) => answers.push(Err(failure)),
            }
        }
        if !changes && planted!("answer-before-its-predecessor") {
            return job.finish(answers);
        }
        // Until the entry is proposed.
        job.timeline.enter(Stage::Latch);
        self.prepared.push(Prepared::Job {
            job,
            changes,
            answers,
        });
    }

    /// Lets other tasks use the thread now and then.
    async fn end_evaluation(&mut self) {
        self.evaluations += 1;
        if self.evaluations.is_multiple_of(TURN) {
            tokio::task::yield_now().await;
        }
    }

    /// Evaluates a request and adds its rows. Returns whether it has any, and the answer for when
    /// the entry is applied. Fails if the request could not be evaluated.
    fn evaluate(&mut self, request: &Request, keys: Option<KnownKeys>) -> Result<(bool, Answer), Failure> {
        let writer = self.writer;
        let mut rows = self.rows_of(request.realm)?;
        if let Some(keys) = keys {
            rows = rows.knowing(keys);
        }
        let log_clock = self.state.stamp.millis();
        let plan = match evaluation::evaluate_on(&writer.shard, &rows, self.wall, log_clock, request)? {
            Ok(Evaluation::Propose(plan)) => *plan,
            Ok(Evaluation::Replay(record)) => {
                self.tally.add("replayed");
                return Ok((false, evaluation::replayed(&writer.shard, &rows, request, record)));
            }
            Err(rejection) => {
                self.tally.add("rejected");
                return Ok((
                    false,
                    Err(evaluation::rejected(&writer.shard, request, &rejection)),
                ));
            }
        };
        let floor = self.state.request_floor;
        if plan.request_birth.is_some_and(|birth| birth < floor) {
            let rejection = Rejection::RequestIdExpired { oldest: floor };
            return Ok((false, Err(rejection.into())));
        }
        evaluation::room_for(&writer.node, request)?;
        let encode = if IS_CHECKED { encode_plan } else { encode_changes };
        let mutation = encode(&rows, &plan).map_err(|error| writer.shard.stop_on_unreadable_row(&error))?;
        let answer = evaluation::applied(plan, request, 0);
        self.tally.add(evaluation::outcome(&answer));
        self.add(mutation);
        Ok((true, answer))
    }

    /// The rows of a realm, as they will be.
    fn rows_of(&self, number: RealmNumber) -> Result<RowView, Failure> {
        let writer = self.writer;
        let unreadable = |error: EngineError| writer.shard.stop_on_unreadable_row(&error);
        let is_changed = self
            .view
            .proposed(Family::Meta, &schema::realm::key(number))
            .is_some();
        // What is only proposed may be lost. So it must not get into anything that outlives the
        // chain: the cache of realms, and the knowledge that a realm has had an account.
        let realm = if is_changed {
            let realm = schema::realm::read(&*self.view, number).map_err(unreadable)?;
            realm.map(Arc::new)
        } else {
            Some(realms::by_number(&writer.shard, &self.applied, number)?)
        };
        let realm = realm.ok_or_else(|| Failure::new(Reason::RealmNotFound, "there is no such realm"))?;
        let inhabited = writer.shard.realms.inhabited(number);
        if !inhabited.load(Ordering::Relaxed) {
            if !schema::inhabited::read(&*self.applied, number).map_err(unreadable)? {
                return Ok(RowView::new(self.view.clone(), realm).for_a_plan(&self.state));
            }
            inhabited.store(true, Ordering::Relaxed);
        }
        Ok(RowView::new(self.view.clone(), realm)
            .for_a_plan(&self.state)
            .sharing(inhabited))
    }

    fn take_rows(&mut self, rows: Box<Rows>) {
        if rows.term != self.term {
            return rows.finish(Err(ProposeError::NotAppended { leader: None }));
        }
        let writer = self.writer;
        let made = (rows.make)(&*self.view).map_err(|error| writer.shard.stop_on_unreadable_row(&error));
        let Ok(reply) = made.and_then(|made| self.add_if_valid(made)) else {
            let why = "this node cannot read its state and is stopping".into();
            return rows.finish(Err(ProposeError::Unknown { why }));
        };
        self.prepared.push(Prepared::Rows { rows, reply });
    }

    /// Adds the rows of a mutation if its guards hold.
    fn add_if_valid(&mut self, mutation: Option<Mutation>) -> Result<Reply, Failure> {
        let Some(mutation) = mutation else {
            // Its proposer finds out why when it looks again.
            return Ok(Reply::GuardFailed { guard: 0 });
        };
        let reply = self.check(&mutation)?;
        if matches!(reply, Reply::Applied { .. }) {
            self.add(mutation);
        }
        Ok(reply)
    }

    /// Checks a mutation's guards on the rows as they will be.
    fn check(&self, mutation: &Mutation) -> Result<Reply, Failure> {
        let floor = self.state.request_floor;
        if mutation.request_birth.is_some_and(|birth| birth < floor) {
            return Ok(Reply::RequestExpired { floor });
        }
        let unreadable = |error: &dyn fmt::Display| self.writer.shard.stop_on_unreadable_row(error);
        for (at, guard) in mutation.guards.iter().enumerate() {
            let value = self.view.get(guard.family, &guard.key);
            let value = value.map_err(|error| unreadable(&error))?;
            if !guard.holds(value.as_ref()).map_err(|error| unreadable(&error))? {
                return Ok(Reply::GuardFailed { guard: at as u32 });
            }
        }
        Ok(Reply::Applied {
            stamp: self.state.stamp.next(self.wall),
        })
    }

    /// Adds the rows of one change, with the next stamp.
    fn add(&mut self, mutation: Mutation) {
        let stamp = self.state.stamp.next(self.wall);
        self.state.stamp = stamp;
        if IS_CHECKED {
            self.evaluated.push(Evaluated {
                stamp,
                mutation: mutation.clone(),
            });
        }
        for write in mutation.writes {
            let (family, key, value) = match write {
                Write::Put {
                    family,
                    key,
                    key_id,
                    body,
                } => (family, key, Some(envelope::encode(key_id, stamp, &body))),
                Write::Delete { family, key } => (family, key, None),
            };
            self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            self.view.write(family, key, value);
        }
        for event in mutation.events {
            self.bytes += event.len();
            self.events.push(envelope::encode(0, stamp, &event));
        }
    }

    /// Gives the entry up, and returns what was evaluated for it.
    pub(super) fn into_prepared(self) -> Vec<Prepared> {
        self.tally.count_as_failed();
        self.prepared
    }

    /// Ends the construction.
    pub(super) fn close(self) -> Ready {
        let written = self.view.take();
        let mut rows = BytesMut::with_capacity(self.bytes * 5 / 4);
        written.for_each(|family, key, value| add_row(&mut rows, family, key, value));
        for event in &self.events {
            add_row(&mut rows, Family::Change, &[], Some(event));
        }
        let sequenced = Sequenced {
            base: self.state.digest,
            seed: rand::random(),
            // Later than before, even if there are no rows.
            stamp: self.state.stamp.next(self.wall),
            rows: rows.freeze(),
            evaluated: self.evaluated,
        };
        let tip = State {
            stamp: sequenced.stamp,
            digest: sequenced.digest(),
            ..self.state
        };
        Ready {
            term: self.term,
            base: self.state.digest,
            command: Command {
                epoch: tip.epoch,
                wall: self.wall,
                body: Body::Sequenced(sequenced),
            },
            tip,
            written,
            prepared: self.prepared,
            tally: self.tally,
        }
    }
}

/// The failure of a request for which the entry has no room. It makes the sender repeat the whole
/// job. The requests that were carried out then get their recorded outcome, which takes no room.
fn left_out() -> Failure {
    let why = "the changes before this one fill a log entry; send it again with the same request id";
    Failure::new(Reason::OutcomeUnknown, why)
}

/// The machine's own state in this view.
fn state_in(shard: &Shard, view: &dyn View) -> Result<State, Failure> {
    let stored = view.get(Family::Meta, &layout::state_key(SHARD));
    match stored.map_err(|error| shard.stop_on_unreadable_row(&error))? {
        Some(stored) => State::decode(&stored).map_err(|error| shard.stop_on_unreadable_row(&error)),
        None => Ok(State::new(SHARD)),
    }
}
