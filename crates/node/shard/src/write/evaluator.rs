//! Evaluates requests without blocking on the disk, and reuses each evaluation while it is valid.
//!
//! A request is first evaluated in its caller's task, on the applied state. That task fetches any
//! uncached rows. Later the sequencer validates the evaluation against the state that its entry
//! will be applied to. Usually the rows are unchanged, and it keeps the result. Otherwise it
//! evaluates the request again, on rows that are in memory by now.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::{Shard, realms};
use holdfast_accounts::{
    ItemKey, Operation, Request, RequestKey, RequiredRight, RowKey, Versioned, View as _, kind,
};
use holdfast_machine::{Mutation, State};
use holdfast_markers::{reached, unlucky};
use holdfast_node_base::budget::yield_cpu;
use holdfast_node_base::failure::Failure;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::proposed::{ProposedView, Written};
use holdfast_storage::reading::{self, Reading, RowExpectation};
use holdfast_storage::schema::{self, RowView, encode_plan, encode_plan_without_guards};
use holdfast_types::{
    AccountId, ClockUncertainty, Erasure, Family, ItemPlace, Millis, Realm, RealmNumber, Usage, UsageOwner,
};
use holdfast_wire::status::Reason;

use super::evaluation::{self, NoPlanReason};
use super::jobs::Answer;

/// Whether entries also carry their individual mutations, so that every replica can verify that
/// they were evaluated on the right rows.
pub(super) const REPLICAS_VERIFY_EVALUATIONS: bool = cfg!(any(madsim, debug_assertions));
/// An evaluation older than this is redone, because the timestamps that it writes are outdated.
const EVALUATION_TTL_MS: u64 = 1_000;

/// The state and the time against which requests are evaluated.
pub(super) struct Evaluator {
    shard: Arc<Shard>,
    pub(super) term: u64,
    pub(super) wall: Millis,
    doubt: ClockUncertainty,
    /// The stored total of unconfirmed clock jumps, in milliseconds. Caching it is safe, because a
    /// log entry that changes it also invalidates all entries in flight.
    recorded_doubt_ms: u64,
    applied: Arc<dyn View>,
    /// The applied rows, overlaid with the proposed ones.
    pub(super) view: Arc<ProposedView>,
    pub(super) state: State,
    /// Whether the log clock of `state` was advanced because it had fallen behind.
    pub(super) has_moved_clock: bool,
}

/// The result of evaluating a request, and the evaluation's inputs other than rows.
pub(crate) struct EvaluationResult {
    inputs: EvaluationInputs,
    pub(super) decided: Result<Result<PlannedWrite, NoPlanReason>, Failure>,
}

/// The rows that a request would write, and its answer once they are applied.
pub(super) struct PlannedWrite {
    pub(super) mutation: Mutation,
    pub(super) rights: BTreeSet<RequiredRight>,
    pub(super) answer: Answer,
    pub(super) realm: Arc<Versioned<Realm>>,
    pub(super) growth: BTreeMap<UsageOwner, Usage>,
    pub(super) protective_bytes: i64,
    pub(super) erasures: Vec<Erasure>,
    /// This write must be evaluated again once the log clock (the newest entry's time) reaches this
    /// time.
    valid_until: Option<Millis>,
}

/// The inputs of an evaluation other than rows: the term, the rules and the time.
#[derive(Clone)]
struct EvaluationInputs {
    term: u64,
    /// `None`: the realm could not be read.
    realm: Option<Arc<Versioned<Realm>>>,
    feature_level: u32,
    now: Millis,
    log_clock: Millis,
    unconfirmed_ms: u64,
}

impl EvaluationInputs {
    /// Whether an evaluation with these inputs is still valid under the `later` ones.
    fn is_valid_at(&self, later: &EvaluationInputs, request: &Request) -> bool {
        let is_same_realm =
            matches!((&self.realm, &later.realm), (Some(one), Some(other)) if Arc::ptr_eq(one, other));
        let is_in_time = match request.operation.depends_on_log_clock() {
            true => self.log_clock == later.log_clock,
            false => self.log_clock <= later.log_clock,
        };
        is_same_realm
            && is_in_time
            && later.unconfirmed_ms <= self.unconfirmed_ms + EVALUATION_TTL_MS
            && (self.term, self.feature_level) == (later.term, later.feature_level)
            && (self.now..=self.now.plus(EVALUATION_TTL_MS)).contains(&later.now)
    }
}

impl EvaluationResult {
    /// Whether this evaluation is still valid under the `later` inputs.
    fn is_valid_at(&self, later: &EvaluationInputs, request: &Request) -> bool {
        let change = self
            .decided
            .as_ref()
            .ok()
            .and_then(|decided| decided.as_ref().ok());
        let until = change.and_then(|change| change.valid_until);
        self.inputs.is_valid_at(later, request) && until.is_none_or(|until| later.log_clock < until)
    }
}

/// Creates the tracker of the rows that the evaluation of this request reads.
pub(super) fn read_tracker_for(request: &Request) -> Reading<EvaluationResult> {
    Reading::new(match &request.operation {
        // These operations read many rows of one column family, which are then fetched together.
        Operation::Tidy(_) | Operation::Expire(_) | Operation::ExpireSession { .. } => RowExpectation::Absent,
        other if other.transaction().is_some() || other.creates() => RowExpectation::Absent,
        _ => RowExpectation::Present,
    })
}

/// The item that a request addresses, if it addresses exactly one realm-owned item.
fn realm_owned_item<'r>(request: &'r Request, realm: &Realm) -> Option<&'r ItemPlace> {
    let by_key = request.operation.transaction().filter(|one| one.by_key)?;
    let [step] = &by_key.steps[..] else { return None };
    let rules = realm.config.collections.get(&step.place.collection)?;
    rules.of_realm.map(|_| &step.place)
}

/// A realm, and the cached flag that says whether it has ever had an account.
type RealmWithHadAccountsFlag = (Arc<Versioned<Realm>>, Option<Arc<AtomicBool>>);

impl Evaluator {
    /// The applied state, overlaid with the entries in flight. `tip` is the state after those
    /// entries.
    pub(super) fn new(
        shard: &Arc<Shard>,
        term: u64,
        in_progress: Vec<Arc<Written>>,
        tip: Option<State>,
    ) -> Result<Self, Failure> {
        // Take the view only now, so that it includes every log entry that is no longer in flight.
        let applied = shard.group.view();
        let mut evaluator = Evaluator {
            shard: shard.clone(),
            term,
            wall: Millis(0),
            doubt: ClockUncertainty::default(),
            recorded_doubt_ms: shard.unconfirmed_ms(&*applied)?,
            has_moved_clock: false,
            state: tip.map_or_else(|| shard.machine_state_in(&*applied), Ok)?,
            view: Arc::new(ProposedView::new(applied.clone(), in_progress)),
            applied,
        };
        evaluator.read_clock();
        Ok(evaluator)
    }

    /// Refreshes the time that the following evaluations use.
    pub(super) fn read_clock(&mut self) {
        (self.wall, self.doubt) = self.shard.time_estimate(self.state.stamp, self.recorded_doubt_ms);
        let stamp = evaluation::evaluation_stamp(self.state.stamp, self.wall);
        self.has_moved_clock |= stamp != self.state.stamp;
        self.state.stamp = stamp;
    }

    /// Evaluates the requests that have no result yet, on the rows that are in memory.
    pub(super) fn evaluate_pending(&self, requests: &[Request], readings: &mut [Reading<EvaluationResult>]) {
        for (request, reading) in requests.iter().zip(readings) {
            yield_cpu();
            if !self.prefetch_realm_items(request, reading)
                && !self.probe_for_uncached_login_rows(request, reading)
            {
                reading.compute(&self.applied, |rows| {
                    self.evaluate(request, self.realm_with_pending_changes(request.realm), rows)
                });
            }
        }
    }

    /// Prefetches the rows for a request that writes or expires realm-owned items, without
    /// evaluating the request. An evaluation now would be wasted: all such requests update the same
    /// inventory row, so the sequencer must evaluate them again. Returns `false` if the request
    /// needs a normal evaluation, which also reports any read error.
    fn prefetch_realm_items(&self, request: &Request, reading: &mut Reading<EvaluationResult>) -> bool {
        let expired = match &request.operation {
            Operation::Expire(step) => &step.entries[..],
            other if other.transaction().is_some_and(|one| one.by_key) => &[],
            _ => return false,
        };
        let Ok((realm, _)) = self.realm_with_pending_changes(request.realm) else {
            return false;
        };
        let single = realm_owned_item(request, &realm.value);
        if single.is_none() && expired.is_empty() {
            return false;
        }
        let mut places = expired.iter().map(|entry| &entry.place).chain(single);
        reading.read(&self.applied, |rows| {
            let (rows, owner) = (self.rows_for(request, realm, rows), AccountId::realm());
            RequestKey::of(request).is_none_or(|record| rows.get::<kind::Request>(&record).is_ok())
                && places.all(|place| rows.get::<kind::Item>(&ItemKey::new(&owner, place)).is_ok())
        })
    }

    /// Requests all rows that a login needs at once, unless `reading` has already run. Returns
    /// whether any is uncached. An evaluation would stop at each uncached row, and so fetch them
    /// one by one.
    fn probe_for_uncached_login_rows(
        &self,
        request: &Request,
        reading: &mut Reading<EvaluationResult>,
    ) -> bool {
        let (Operation::RecordLogin(login), true) = (&request.operation, reading.is_new()) else {
            return false;
        };
        let Ok((realm, _)) = self.realm_with_pending_changes(request.realm) else {
            return false;
        };
        let id = || request.account.clone();
        let mut names = vec![RowKey::Account(id()), RowKey::Activity(id())];
        if login.password.is_some() || login.used.is_some() {
            names.push(RowKey::Credentials(id()));
        }
        if login.session.is_some() {
            names.push(RowKey::Inventory(id()));
        }
        // Read errors are ignored here, because the later evaluation reports them.
        reading.read(&self.applied, |rows| {
            let rows = self.shard.rows(rows, realm);
            names.iter().all(|name| rows.prefetch_row(name).is_ok())
        }) && reading.has_unfetched_rows()
    }

    fn rows_for(&self, request: &Request, realm: Arc<Versioned<Realm>>, view: Arc<dyn View>) -> RowView {
        let rows = self
            .shard
            .rows(view, realm)
            .for_write_evaluation(&self.state, self.doubt.unconfirmed_ms);
        match request.operation.transaction().is_some_and(|one| one.by_key) {
            true => rows.with_placeholder_account_id(&request.account),
            false => rows,
        }
    }

    /// Fetches the uncached rows from disk. Returns whether there were any.
    pub(super) async fn fetch_uncached_rows(
        &self,
        readings: &mut [Reading<EvaluationResult>],
    ) -> Result<bool, Failure> {
        let has_guesses = readings.iter().any(Reading::has_unfetched_rows);
        let fetched = reading::fetch(&*self.applied, readings).await;
        fetched.map_err(|error| self.shard.stop_on_unreadable_row(&error))?;
        Ok(has_guesses)
    }

    /// Revalidates a request's evaluation against this state, and repeats it if needed. The reading
    /// then has a result, unless some of its rows must be fetched.
    pub(super) fn revalidate(
        &self,
        request: &Request,
        reading: &mut Reading<EvaluationResult>,
    ) -> Result<(), Failure> {
        let moved = reading.move_to(&*self.view);
        moved.map_err(|error| self.shard.stop_on_unreadable_row(&error))?;
        let rules = self.realm_with_pending_changes(request.realm);
        let inputs = self.current_inputs(&rules);
        reading.drop_result_if(|early| {
            !early.is_valid_at(&inputs, request) || unlucky!("write.early-evaluation-dropped")
        });
        reading.compute(&(self.view.clone() as Arc<dyn View>), |rows| {
            reached!("sequencer.evaluates-itself");
            self.evaluate(request, rules, rows)
        });
        Ok(())
    }

    fn current_inputs(&self, rules: &Result<RealmWithHadAccountsFlag, Failure>) -> EvaluationInputs {
        let log_clock = self.state.stamp.millis();
        EvaluationInputs {
            term: self.term,
            realm: rules.as_ref().ok().map(|(realm, _)| realm.clone()),
            feature_level: self.state.feature_level,
            now: self.wall.max(log_clock),
            log_clock,
            unconfirmed_ms: self.doubt.unconfirmed_ms,
        }
    }

    fn evaluate(
        &self,
        request: &Request,
        rules: Result<RealmWithHadAccountsFlag, Failure>,
        rows: Arc<dyn View>,
    ) -> EvaluationResult {
        let inputs = self.current_inputs(&rules);
        let decide = || {
            let (realm, inhabited) = rules?;
            // Expiry and erasures still run in a deleted realm, until its purge begins.
            if (request.request_id.is_some() && !request.operation.erases())
                || realms::is_purged(&realm.value)
            {
                realms::require_in_use(&realm.value)?;
            }
            let rows = self.rows_for(request, realm.clone(), rows);
            let rows = rows.with_has_had_accounts_flag(inhabited.unwrap_or_default());
            let decided = self.plan_write(request, &rows, realm);
            decided.map_err(|error| self.shard.stop_on_unreadable_row(&error))
        };
        // A request that makes the evaluation panic must not stop the node: its caller would retry
        // it at the next leader.
        let decided = catch_unwind(AssertUnwindSafe(decide)).unwrap_or_else(|_| {
            let why = "the request could not be evaluated; this is a bug in Holdfast, please report it";
            Err(Failure::new(Reason::Internal, why))
        });
        EvaluationResult { inputs, decided }
    }

    fn plan_write(
        &self,
        request: &Request,
        rows: &RowView,
        realm: Arc<Versioned<Realm>>,
    ) -> Result<Result<PlannedWrite, NoPlanReason>, EngineError> {
        let mut plan = match evaluation::evaluate_on_rows(
            rows,
            self.wall,
            self.state.stamp.millis(),
            self.doubt,
            request,
        )? {
            Ok(plan) => plan,
            Err(no_plan) => return Ok(Err(no_plan)),
        };
        let encode = if REPLICAS_VERIFY_EVALUATIONS {
            encode_plan
        } else {
            encode_plan_without_guards
        };
        // Prefetches the usage rows, so that the sequencer finds them in memory when it updates
        // them.
        for payer in plan.growth.keys() {
            self.view
                .get(Family::Meta, &schema::usage::key(request.realm, payer))?;
        }
        if !plan.erasures.is_empty() {
            schema::ledger::last(&*self.view)?;
        }
        Ok(Ok(PlannedWrite {
            realm,
            growth: std::mem::take(&mut plan.growth),
            protective_bytes: plan.protective_bytes,
            erasures: std::mem::take(&mut plan.erasures),
            valid_until: plan.valid_until,
            mutation: encode(rows, &plan)?,
            rights: std::mem::take(&mut plan.rights),
            answer: evaluation::answer_from_applied_plan(plan, request, 0),
        }))
    }

    /// The realm, including changes that are proposed but not yet applied.
    fn realm_with_pending_changes(&self, number: RealmNumber) -> Result<RealmWithHadAccountsFlag, Failure> {
        let shard = &*self.shard;
        let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
        let is_changed = self
            .view
            .proposed(Family::Meta, &schema::realm::key(number))
            .is_some();
        // A proposed change of the realm may never commit. So it must not reach the realm cache or
        // the cached "has had an account" flag, which both outlive the entries in flight.
        let realm = if is_changed {
            let realm = schema::realm::read(&*self.view, number).map_err(unreadable)?;
            realm.map(Arc::new)
        } else {
            Some(realms::by_number(shard, &self.applied, number)?)
        };
        let realm = realm.ok_or_else(|| Failure::new(Reason::RealmNotFound, "there is no such realm"))?;
        let inhabited = shard.realms.has_had_accounts_flag(number);
        if !inhabited.load(Ordering::Relaxed) {
            if !schema::inhabited::read(&*self.applied, number).map_err(unreadable)? {
                return Ok((realm, None));
            }
            inhabited.store(true, Ordering::Relaxed);
        }
        Ok((realm, Some(inhabited)))
    }
}
