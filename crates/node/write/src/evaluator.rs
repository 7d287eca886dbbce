//! Evaluates requests without waiting for files, and keeps each evaluation for as long as it holds.
//!
//! A request is first evaluated in its caller's task, on the applied state. That task fetches the
//! rows that need files. Later the sequencer looks at the same request on the state that its entry
//! will find. Usually the rows are the same, and it takes the first evaluation as it is. Otherwise
//! it evaluates the request again, on rows that are in memory by now.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_accounts::{ItemKey, Operation, Request, RequestKey, Right, RowKey, Versioned, View as _, kind};
use holdfast_machine::{Mutation, State};
use holdfast_markers::{reached, unlucky};
use holdfast_node_base::budget::give_way;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::{Shard, realms};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::proposed::{ProposedView, Written};
use holdfast_storage::reading::{self, Likely, Reading};
use holdfast_storage::schema::{self, RowView, encode_changes, encode_plan};
use holdfast_types::{
    AccountId, ClockDoubt, Erasure, Family, ItemPlace, Millis, Payer, Realm, RealmNumber, Usage,
};
use holdfast_wire::status::Reason;

use super::evaluation::{self, NoPlan};
use super::jobs::Answer;

/// Whether entries also carry the changes that they are made of. Every replica then checks that
/// they were evaluated on the right rows.
pub(super) const IS_CHECKED: bool = cfg!(any(madsim, debug_assertions));
/// An evaluation is repeated after this long, because the times that it writes are those of its
/// own moment.
const AGE_MS_MAX: u64 = 1_000;

/// A state on which requests are evaluated.
pub(super) struct Evaluator {
    shard: Arc<Shard>,
    pub(super) term: u64,
    pub(super) wall: Millis,
    doubt: ClockDoubt,
    /// Only entries of their own change this, and they make the sequencer's entries fail.
    recorded_doubt_ms: u64,
    applied: Arc<dyn View>,
    /// The applied rows, under those that are proposed.
    pub(super) view: Arc<ProposedView>,
    pub(super) state: State,
    /// Whether the log clock of `state` was moved because it had fallen behind.
    pub(super) has_moved_clock: bool,
}

/// The result of an evaluation, and what it rests on besides its rows.
pub(crate) struct Verdict {
    moment: Moment,
    pub(super) decided: Result<Result<Change, NoPlan>, Failure>,
}

/// What a request would write, and its answer after that.
pub(super) struct Change {
    pub(super) mutation: Mutation,
    pub(super) rights: BTreeSet<Right>,
    pub(super) answer: Answer,
    pub(super) realm: Arc<Versioned<Realm>>,
    pub(super) growth: BTreeMap<Payer, Usage>,
    pub(super) protective_bytes: i64,
    pub(super) erasures: Vec<Erasure>,
    /// The change is wrong once the log clock has reached this time.
    valid_until: Option<Millis>,
}

/// The rules and the time of an evaluation.
#[derive(Clone)]
struct Moment {
    term: u64,
    /// `None`: the realm could not be read.
    realm: Option<Arc<Versioned<Realm>>>,
    feature_level: u32,
    now: Millis,
    log_clock: Millis,
    unconfirmed_ms: u64,
}

impl Moment {
    /// Whether an evaluation of this moment may take effect at a later one.
    fn holds_at(&self, later: &Moment, request: &Request) -> bool {
        let is_same_realm =
            matches!((&self.realm, &later.realm), (Some(one), Some(other)) if Arc::ptr_eq(one, other));
        let is_in_time = match request.operation.has_deadline() {
            true => self.log_clock == later.log_clock,
            false => self.log_clock <= later.log_clock,
        };
        is_same_realm
            && is_in_time
            && later.unconfirmed_ms <= self.unconfirmed_ms + AGE_MS_MAX
            && (self.term, self.feature_level) == (later.term, later.feature_level)
            && (self.now..=self.now.plus(AGE_MS_MAX)).contains(&later.now)
    }
}

impl Verdict {
    /// Whether it may take effect at a later moment.
    fn holds_at(&self, later: &Moment, request: &Request) -> bool {
        let change = self
            .decided
            .as_ref()
            .ok()
            .and_then(|decided| decided.as_ref().ok());
        let until = change.and_then(|change| change.valid_until);
        self.moment.holds_at(later, request) && until.is_none_or(|until| later.log_clock < until)
    }
}

/// The reading for a request that was not evaluated yet.
pub(super) fn reading_for(request: &Request) -> Reading<Verdict> {
    Reading::new(match &request.operation {
        // These read many rows of one family, which are then fetched together.
        Operation::Tidy(_) | Operation::Expire(_) | Operation::ExpireSession { .. } => Likely::Absent,
        other if other.transaction().is_some() || other.creates() => Likely::Absent,
        _ => Likely::Present,
    })
}

/// The item of a request, if it is only about one item of the realm.
fn item_of_realm<'r>(request: &'r Request, realm: &Realm) -> Option<&'r ItemPlace> {
    let by_key = request.operation.transaction().filter(|one| one.by_key)?;
    let [step] = &by_key.steps[..] else { return None };
    let rules = realm.config.collections.get(&step.place.collection)?;
    rules.of_realm.map(|_| &step.place)
}

/// A realm, and whether it is known to have had an account.
type Rules = (Arc<Versioned<Realm>>, Option<Arc<AtomicBool>>);

impl Evaluator {
    /// The applied state, under the rows of the entries in progress. `tip` is the state after them.
    pub(super) fn new(
        shard: &Arc<Shard>,
        term: u64,
        in_progress: Vec<Arc<Written>>,
        tip: Option<State>,
    ) -> Result<Self, Failure> {
        // Taken now, so it includes every entry that is no longer in progress.
        let applied = shard.group.view();
        let mut evaluator = Evaluator {
            shard: shard.clone(),
            term,
            wall: Millis(0),
            doubt: ClockDoubt::default(),
            recorded_doubt_ms: shard.unconfirmed_ms(&*applied)?,
            has_moved_clock: false,
            state: tip.map_or_else(|| shard.state_in(&*applied), Ok)?,
            view: Arc::new(ProposedView::new(applied.clone(), in_progress)),
            applied,
        };
        evaluator.read_clock();
        Ok(evaluator)
    }

    /// Makes the present the time of the next evaluations.
    pub(super) fn read_clock(&mut self) {
        (self.wall, self.doubt) = self.shard.doubt(self.state.stamp, self.recorded_doubt_ms);
        let stamp = evaluation::current_stamp(self.state.stamp, self.wall);
        self.has_moved_clock |= stamp != self.state.stamp;
        self.state.stamp = stamp;
    }

    /// Evaluates the requests that have no verdict, on the rows that are in memory.
    pub(super) fn compute(&self, requests: &[Request], readings: &mut [Reading<Verdict>]) {
        for (request, reading) in requests.iter().zip(readings) {
            give_way();
            if !self.read_for_the_realm(request, reading) && !self.misses_login_rows(request, reading) {
                reading.compute(&self.applied, |rows| {
                    self.evaluate(request, self.rules(request.realm), rows)
                });
            }
        }
    }

    /// Only reads the rows of a request for one item of the realm, or of a step of their expiry.
    /// These all change one inventory, so the sequencer would evaluate them again. Returns whether
    /// it has read the rows. Otherwise the evaluation follows, and reports any error.
    fn read_for_the_realm(&self, request: &Request, reading: &mut Reading<Verdict>) -> bool {
        let expired = match &request.operation {
            Operation::Expire(step) => &step.entries[..],
            other if other.transaction().is_some_and(|one| one.by_key) => &[],
            _ => return false,
        };
        let Ok((realm, _)) = self.rules(request.realm) else {
            return false;
        };
        let single = item_of_realm(request, &realm.value);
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

    /// Asks for all rows of a login at once, unless the reading has begun. Returns whether some
    /// need a file. An evaluation would stop at the first of them, and so take a fetch for each.
    fn misses_login_rows(&self, request: &Request, reading: &mut Reading<Verdict>) -> bool {
        let (Operation::RecordLogin(login), true) = (&request.operation, reading.is_new()) else {
            return false;
        };
        let Ok((realm, _)) = self.rules(request.realm) else {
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
        // If a row cannot be read, the evaluation reports that.
        reading.read(&self.applied, |rows| {
            let rows = self.shard.rows(rows, realm);
            names.iter().all(|name| rows.mention(name).is_ok())
        }) && reading.has_guesses()
    }

    fn rows_for(&self, request: &Request, realm: Arc<Versioned<Realm>>, view: Arc<dyn View>) -> RowView {
        let rows = self
            .shard
            .rows(view, realm)
            .for_a_plan(&self.state, self.doubt.unconfirmed_ms);
        match request.operation.transaction().is_some_and(|one| one.by_key) {
            true => rows.without_account(&request.account),
            false => rows,
        }
    }

    /// Waits for the rows that need files. Returns whether there were any.
    pub(super) async fn fetch(&self, readings: &mut [Reading<Verdict>]) -> Result<bool, Failure> {
        let has_guesses = readings.iter().any(Reading::has_guesses);
        let fetched = reading::fetch(&*self.applied, readings).await;
        fetched.map_err(|error| self.shard.stop_on_unreadable_row(&error))?;
        Ok(has_guesses)
    }

    /// Makes the reading of a request hold for this state. It then has a verdict, unless some of
    /// its rows must be fetched.
    pub(super) fn renew(&self, request: &Request, reading: &mut Reading<Verdict>) -> Result<(), Failure> {
        let moved = reading.move_to(&*self.view);
        moved.map_err(|error| self.shard.stop_on_unreadable_row(&error))?;
        let rules = self.rules(request.realm);
        let moment = self.moment(&rules);
        reading.drop_result_if(|early| {
            !early.holds_at(&moment, request) || unlucky!("write.early-evaluation-dropped")
        });
        reading.compute(&(self.view.clone() as Arc<dyn View>), |rows| {
            reached!("sequencer.evaluates-itself");
            self.evaluate(request, rules, rows)
        });
        Ok(())
    }

    fn moment(&self, rules: &Result<Rules, Failure>) -> Moment {
        let log_clock = self.state.stamp.millis();
        Moment {
            term: self.term,
            realm: rules.as_ref().ok().map(|(realm, _)| realm.clone()),
            feature_level: self.state.feature_level,
            now: self.wall.max(log_clock),
            log_clock,
            unconfirmed_ms: self.doubt.unconfirmed_ms,
        }
    }

    fn evaluate(&self, request: &Request, rules: Result<Rules, Failure>, rows: Arc<dyn View>) -> Verdict {
        let moment = self.moment(&rules);
        let decide = || {
            let (realm, inhabited) = rules?;
            // Deadlines and erasures in a deleted realm still take effect, until its purge begins.
            if (request.request_id.is_some() && !request.operation.erases())
                || realms::is_purged(&realm.value)
            {
                realms::require_in_use(&realm.value)?;
            }
            let rows = self.rows_for(request, realm.clone(), rows);
            let rows = rows.sharing(inhabited.unwrap_or_default());
            let decided = self.decide(request, &rows, realm);
            decided.map_err(|error| self.shard.stop_on_unreadable_row(&error))
        };
        // A request that makes the evaluation panic must not stop the node: its caller would repeat
        // it at the next leader.
        let decided = catch_unwind(AssertUnwindSafe(decide)).unwrap_or_else(|_| {
            let why = "the request could not be evaluated; this is a bug in Holdfast, please report it";
            Err(Failure::new(Reason::Internal, why))
        });
        Verdict { moment, decided }
    }

    fn decide(
        &self,
        request: &Request,
        rows: &RowView,
        realm: Arc<Versioned<Realm>>,
    ) -> Result<Result<Change, NoPlan>, EngineError> {
        let mut plan =
            match evaluation::evaluate_on(rows, self.wall, self.state.stamp.millis(), self.doubt, request)? {
                Ok(plan) => plan,
                Err(no_plan) => return Ok(Err(no_plan)),
            };
        let encode = if IS_CHECKED { encode_plan } else { encode_changes };
        // The sequencer adds to these rows. It finds them in memory, because they are read here.
        for payer in plan.growth.keys() {
            self.view
                .get(Family::Meta, &schema::usage::key(request.realm, payer))?;
        }
        if !plan.erasures.is_empty() {
            schema::ledger::last(&*self.view)?;
        }
        Ok(Ok(Change {
            realm,
            growth: std::mem::take(&mut plan.growth),
            protective_bytes: plan.protective_bytes,
            erasures: std::mem::take(&mut plan.erasures),
            valid_until: plan.valid_until,
            mutation: encode(rows, &plan)?,
            rights: std::mem::take(&mut plan.rights),
            answer: evaluation::applied(plan, request, 0),
        }))
    }

    /// A realm, as it will be.
    fn rules(&self, number: RealmNumber) -> Result<Rules, Failure> {
        let shard = &*self.shard;
        let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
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
            Some(realms::by_number(shard, &self.applied, number)?)
        };
        let realm = realm.ok_or_else(|| Failure::new(Reason::RealmNotFound, "there is no such realm"))?;
        let inhabited = shard.realms.inhabited(number);
        if !inhabited.load(Ordering::Relaxed) {
            if !schema::inhabited::read(&*self.applied, number).map_err(unreadable)? {
                return Ok((realm, None));
            }
            inhabited.store(true, Ordering::Relaxed);
        }
        Ok((realm, Some(inhabited)))
    }
}
