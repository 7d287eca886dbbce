//! `holdfast move run`: replicates in the direction that the phase requires, until it is stopped.
//!
//! After any failure, it restarts from the state stored in the source, as it does after a crash.

mod backward;
mod forward;
mod pending;
mod rewind;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use holdfast_client::v1;
use holdfast_external::{AttemptError, Error, ErrorKind, Outage};
use tokio::time::Instant;
use tokio_postgres::Client;

pub(crate) use self::backward::cursor_has_reached;
use self::forward::RecentDeletions;
use crate::importer::Importer;
use crate::queue::QueueBatch;
use crate::released;
use crate::session::{AdvisoryLock, Session};
use crate::state::{self, Phase, State};
use crate::view::User;
use crate::{
    Move, RetryableResult, hidden, message_with_hint, pooler, problems, protected, realm, timeline,
    without_retry,
};

/// How often `run` checks the realm, the view and the fence.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often `run` checks for a connection pooler, which needs a second connection.
const POOLER_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// When the next periodic checks are due.
struct PeriodicChecks {
    next: Instant,
    next_of_pooler: Instant,
}

impl PeriodicChecks {
    fn new() -> Self {
        PeriodicChecks {
            next: Instant::now(),
            next_of_pooler: Instant::now() + POOLER_CHECK_INTERVAL,
        }
    }

    fn is_due(&self) -> bool {
        Instant::now() >= self.next
    }

    /// Repairs the fence. Returns whether the mapping and the realm's rules are unchanged. Fails if
    /// the view or the connection has become unsuitable.
    async fn run_checks(&mut self, session: &Session<'_>, state: &State) -> RetryableResult<bool> {
        let Session { db, migration, .. } = session;
        if Instant::now() >= self.next_of_pooler {
            Box::pin(pooler::require_unshared_session(db, &migration.server)).await?;
            self.next_of_pooler = Instant::now() + POOLER_CHECK_INTERVAL;
        }
        migration.repair_fence(db, state).await?;
        let conversion_id = migration.session(db).await?.conversion_id();
        self.next = Instant::now() + CHECK_INTERVAL;
        Ok(conversion_id == session.conversion_id())
    }
}

impl Move {
    /// Keeps both sides equal, and carries out switches and returns. `confirm` is the realm's ID,
    /// or empty. It allows the move to take over a realm that has had accounts.
    ///
    /// # Errors
    /// If an operator must intervene. Once connected, it waits for a side that is down.
    pub async fn run(&self, mut confirm: &str) -> Result<Infallible, Error> {
        self.check_confirmation(confirm)?;
        let connect = async || {
            let db = self.connect().await?;
            AdvisoryLock::Run.take(&db).await?;
            RetryableResult::Ok(db)
        };
        let mut db = without_retry(Box::pin(connect())).await?;
        without_retry(Box::pin(State::read(&db))).await?;
        let (mut outage, mut deletions) = (Outage::new(self.notify), RecentDeletions::default());
        loop {
            let began = Instant::now();
            let done = Box::pin(self.run_phase(&db, &mut confirm, &mut deletions)).await;
            if done.is_ok() || began.elapsed() > Duration::from_secs(60) {
                outage.over();
            }
            let Err(trouble) = done else { continue };
            let why = message_with_hint(&trouble);
            let is_connected = db.batch_execute("ROLLBACK").await.is_ok()
                && state::store_last_error(&db, &why).await.is_ok();
            if let AttemptError::Lasting(error) = trouble {
                // A pooler in transaction mode causes misleading errors, so check for one first.
                if let Err(AttemptError::Lasting(cause)) =
                    Box::pin(pooler::require_unshared_session(&db, &self.server)).await
                {
                    return Err(cause);
                }
                return Err(self.with_restore_hint(error));
            }
            outage.wait(&why).await;
            if !is_connected {
                // Disconnecting frees the advisory lock. The server may need a while to notice.
                drop(db);
                db = loop {
                    match Box::pin(connect()).await {
                        Ok(db) => break db,
                        Err(trouble) => outage.wait(&message_with_hint(&trouble)).await,
                    }
                };
                outage.over();
            }
        }
    }

    /// If a restored cluster has replaced the target, replaces the error's generic hint with the
    /// steps that resume the move.
    fn with_restore_hint(&self, error: Error) -> Error {
        match &error.kind {
            ErrorKind::Cluster(cause)
                if ["CLUSTER_REPLACED", "WRONG_CLUSTER"].contains(&cause.reason.as_str()) =>
            {
                error.hint(format!("check the endpoints; {}", self.restore_hint()))
            }
            _ => error,
        }
    }

    pub(crate) fn check_confirmation(&self, confirm: &str) -> Result<(), Error> {
        if !confirm.is_empty() && self.realm != format!("realms/{confirm}") {
            return Err(Error::invalid(format!("--confirm does not name {}", self.realm)));
        }
        Ok(())
    }

    /// Does the work of the current phase. Returns when the phase, the mapping or the realm
    /// changes.
    async fn run_phase(
        &self,
        db: &Client,
        confirm: &mut &str,
        deletions: &mut RecentDeletions,
    ) -> RetryableResult<()> {
        let mut state = State::read(db).await?;
        Box::pin(self.require_no_switch_to_restored_cluster(db, &state)).await?;
        if !confirm.is_empty() {
            Box::pin(self.accept_restored_cluster(db, &state, confirm)).await?;
            state = State::read(db).await?;
        }
        if matches!(state.phase, Phase::Mirroring | Phase::Forced)
            && (state.target.is_none() || !confirm.is_empty())
        {
            self.make_realm_mirror(db, &state, confirm).await?;
            state = State::read(db).await?;
        }
        *confirm = "";
        self.require_same_target(&state).await?;
        let realm = self.get_mirror_realm(&state).await?;
        match state.phase {
            Phase::Mirroring | Phase::Fenced if realm::is_switched(&realm) => {
                let why = match state.phase == Phase::Fenced || timeline::refuses_writes(db).await? {
                    true => "the source has missed a switch, but has refused all writes",
                    false => "the realm was open without the fence, so the source may have taken writes",
                };
                self.reenable_fence(db, state, why).await
            }
            Phase::Mirroring | Phase::Fenced | Phase::Forced
                if Box::pin(self.may_have_missed_rollback(db, &state, &realm)).await? =>
            {
                self.reenable_fence(db, state, realm::MISSED_ROLLBACK_MESSAGE)
                    .await
            }
            Phase::Mirroring | Phase::Fenced => {
                let generation = self.set_mirror_switched(db, &state, realm, false, "").await?;
                (self.notify)("Holdfast follows the source");
                self.repair_fence(db, &state).await?;
                Box::pin(self.session(db).await?.replicate_to_realm(generation, deletions)).await
            }
            Phase::Opening => {
                self.set_mirror_switched(db, &state, realm, true, "").await?;
                state.enter_phase(db, Phase::Switched, None).await?;
                (self.notify)("Holdfast takes the writes, and the source follows");
                Ok(())
            }
            Phase::Switched => {
                // Repair the fence first. The schema migration that removed it may also have broken
                // the view, which would end this command.
                self.repair_fence(db, &state).await?;
                Box::pin(self.session(db).await?.replicate_to_source(&state)).await
            }
            Phase::Closing if state.is_overdue => {
                let why = state.timeout_reason();
                state.abort(db, why).await
            }
            Phase::Closing => {
                let session = self.session(db).await?;
                self.set_mirror_switched(db, &state, realm, false, "").await?;
                Box::pin(session.replicate_to_source(&state)).await
            }
            // A promoted standby may have missed a later switch. Only an operator knows which side
            // is newer.
            Phase::Forced if realm::is_switched(&realm) && timeline::refuses_writes(db).await? => {
                Err(crate::refusal(
                    "the realm is open, and the source may have missed a switch after its forced return",
                    "if the source is newer, rerun `holdfast move back --force`; if Holdfast is, execute \
                     `UPDATE holdfast_move.state SET phase = 'mirroring'` and start this command again",
                ))
            }
            Phase::Forced => {
                self.set_mirror_switched(db, &state, realm, false, "").await?;
                state.enter_phase(db, Phase::Mirroring, None).await
            }
        }
    }

    /// Makes the source reject writes again (enables the fence). The source may lack changes, so it
    /// must not overwrite accounts.
    async fn reenable_fence(&self, db: &Client, mut state: State, why: &str) -> RetryableResult<()> {
        // Drop the feed cursor that `back --force` has left. It is older than the writes that the
        // source has taken since.
        db.execute(
            "UPDATE holdfast_move.state SET feed_cursor = NULL WHERE epoch = $1",
            &[&state.epoch],
        )
        .await?;
        (state.note, state.cursor) = (Some(why.to_owned()), None);
        state.enter_phase(db, Phase::Switched, None).await?;
        (self.notify)(&format!(
            "warning: {why}; the fence is up again; see `holdfast move status`"
        ));
        Ok(())
    }

    /// Fails if the source is a promoted standby that may have missed both the copy to a restored
    /// cluster and the cutover to that cluster.
    async fn require_no_switch_to_restored_cluster(&self, db: &Client, state: &State) -> RetryableResult<()> {
        let Some(known) = &state.target else { return Ok(()) };
        if !timeline::refuses_writes(db).await? {
            return Ok(());
        }
        let (found, realm) = (self.fetch_target_id().await?, self.get_realm().await?);
        if *known == found || !realm::is_mirror_of(&realm, state) || !realm::is_switched(&realm) {
            return Ok(());
        }
        Err(crate::refusal(
            format!("this move goes to {known}, but the source may have missed a switch to {found}"),
            format!(
                "if the source is newer, run `holdfast move back --force`; if that cluster is, execute \
                 `UPDATE holdfast_move.state SET phase = 'mirroring', feed_cursor = NULL, \
                 target = '{found}'` and start this command again"
            ),
        ))
    }

    /// Accepts a cluster that was restored from a backup as the migration's target, if source and
    /// cluster agree on which of them takes the writes.
    async fn accept_restored_cluster(
        &self,
        db: &Client,
        state: &State,
        confirm: &str,
    ) -> RetryableResult<()> {
        let (found, realm) = (self.fetch_target_id().await?, self.get_realm().await?);
        if state.target.as_ref().is_none_or(|known| *known == found) {
            return Ok(());
        }
        if confirm.trim_start_matches("realms/") != self.realm.trim_start_matches("realms/") {
            return Err(crate::refusal(
                format!("--confirm does not name {}", self.realm),
                "check --realm and --confirm",
            ));
        }
        let is_open = realm::is_mirror_of(&realm, state) && realm::is_switched(&realm);
        match (state.phase, is_open) {
            (Phase::Switched, true) => realm::set_target_to_restored_cluster(db, &found).await,
            (Phase::Mirroring | Phase::Forced, false) => Ok(()),
            _ => Err(crate::refusal(
                format!("the source and {found} are in different phases of the move"),
                "give the writes to the source with `holdfast move back --force`, and start this command again",
            )),
        }
    }

    /// Makes the realm the mirror of this move, unless it already is. The copy then starts again.
    async fn make_realm_mirror(&self, db: &Client, state: &State, confirm: &str) -> RetryableResult<()> {
        let (target, realm) = (self.fetch_target_id().await?, self.get_realm().await?);
        let is_own = realm::is_mirror_of(&realm, state);
        if is_own && state.target.as_ref() == Some(&target) {
            return Ok(());
        }
        if let Some(other) = realm.mirror.as_ref().filter(|_| !is_own && confirm.is_empty()) {
            let why = format!("{} is the mirror of {}", self.realm, other.source);
            return Err(crate::refusal(
                why,
                "use a new realm, or name this one with --confirm",
            ));
        }
        // If the source has stored no target cluster, its state is older than any cutover. If the
        // realm is already this migration's mirror, do not close it, because that could undo a
        // cutover.
        let closes = !is_own || state.target.is_some();
        // After a failover, only a realm that is already this migration's mirror can prove that the
        // promoted standby has missed no cutover.
        if closes && timeline::has_unhandled_failover(db).await? {
            Box::pin(self.require_move_not_finished(state, &realm)).await?;
            return Err(crate::refusal(
                format!("a standby was promoted, and {target} cannot tell whether it has missed a switch"),
                "check --realm and the endpoints; if it has missed none, run `holdfast move back --force`",
            ));
        }
        realm::require_min_deletion_grace(&realm)?;
        self.session(db).await?.require_no_null_or_computed_ids().await?;
        let forget = "UPDATE holdfast_move.state
                      SET copied = 0, copied_through = NULL, is_copied = false, verified_with = NULL";
        db.batch_execute(forget).await?;
        if closes {
            self.set_mirror_switched(db, state, realm, false, confirm).await?;
        }
        db.execute("UPDATE holdfast_move.state SET target = $1", &[&target])
            .await?;
        Ok(())
    }
}

impl Session<'_> {
    /// The oldest entries of the queue. An ID that fits neither the view's ID type nor an account
    /// becomes a `stray` problem. That blocks the next step, but not the replication of other
    /// users.
    async fn read_queue(&self) -> RetryableResult<QueueBatch> {
        let Session { db, view, .. } = self;
        let mut entries = QueueBatch::read(db).await?;
        let unfit: Vec<&String> = entries
            .changed
            .iter()
            .filter(|id| !view.fits_id_type(id))
            .collect();
        if unfit.is_empty() {
            return Ok(entries);
        }
        let mut strays = Vec::new();
        let without_problem = problems::ids_without_problem(db, &unfit).await?;
        let accounts = Box::pin(self.fetch_accounts(&without_problem)).await?;
        for id in without_problem {
            // An ID that has an account is valid: the move queues accounts created in Holdfast,
            // whose IDs need not fit the view's ID type.
            if !accounts.contains_key(&id) {
                entries.changed.remove(&id);
                strays.push(id);
            }
        }
        problems::store_stray_id_problems(db, &strays).await?;
        Ok(entries)
    }

    /// Compares these users with their accounts, and stores the problems.
    async fn compare_users(
        &self,
        comparer: &mut Importer<'_>,
        ids: &BTreeSet<String>,
        state: &State,
    ) -> RetryableResult<()> {
        let is_switched = matches!(state.phase, Phase::Switched | Phase::Closing);
        let mut users = self.view.read_users(self.db, ids).await?;
        let mut results = comparer.send(&users).await?;
        Box::pin(self.compare_restrictions(comparer, &mut users, &mut results, is_switched)).await?;
        // Ignore differences caused by replication lag, except during a rollback, where this
        // comparison is the last.
        let lagging = match (state.phase, &state.cursor, &state.complete_time) {
            (Phase::Switched, Some(_), Some(time)) => {
                Box::pin(self.ignore_differences_due_to_lag(&mut users, &mut results, time)).await?
            }
            _ => BTreeSet::new(),
        };
        let mut found = problems::from_results(&users, &results);
        // Describe a collision in the same words as an import does. A changed description would
        // cancel the operator's acceptance of the problem.
        for problem in &mut found {
            let reason = results.get(&problem.user_id).map(v1::ImportItemResult::reason);
            if let (Some(v1::Reason::IdentifierUnavailable), User::Present(user)) =
                (reason, &users[&problem.user_id])
            {
                Box::pin(self.describe_collision(problem, user)).await?;
            }
        }
        // Treat rows that the view hides as soft-deleted, so that their stored problems are not
        // cleared.
        hidden::mark_hidden_users_soft_deleted(self.db, &mut users).await?;
        self.correct_problem_kinds(&users, &mut found, is_switched)
            .await?;
        Box::pin(self.mark_problems_caused_by_merge(&mut found)).await?;
        problems::store(self.db, &users, &found, false).await?;
        // Do not end the protection of rows that lag behind their accounts. Some of their fields
        // were not compared, so row and account may still differ.
        users.retain(|id, _| !lagging.contains(id));
        protected::update_protected_list_from_problems(self.db, &users, &found, is_switched).await
    }

    /// Stores which mapping and rules this process uses. A change invalidates the verification.
    async fn store_conversion_id(&self) -> RetryableResult<()> {
        released::migrate_problems(self.db, &State::read(self.db).await?).await?;
        let sql = "UPDATE holdfast_move.state SET reading = $1, readings = readings + 1
                   WHERE reading IS DISTINCT FROM $1";
        self.db.execute(sql, &[&self.conversion_id()]).await?;
        Ok(())
    }
}
