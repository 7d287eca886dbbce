//! The commands `switch`, `back` and `finish`. The first two only enter a phase, and `run` does the
//! rest. So the write pause ends even if they are killed.

use std::time::Duration;

use holdfast_client::v1;
use holdfast_external::{AttemptError, Error};
use tokio::time::Instant;
use tokio_postgres::Client;

use crate::released;
use crate::session::{AdvisoryLock, require_run_command_connected};
use crate::state::{Phase, State, fence_lock_timeout_error};
use crate::status::POSITION_LOST_MESSAGE;
use crate::{
    Move, POLL_INTERVAL, RetryableResult, catalog, merged, problems, realm, refusal, restrictions, timeline,
    without_retry,
};

const REVERIFY_NOTICE: &str = "the verification is no longer valid, so all users are compared first";
const REALM_MAY_BE_NEWER_MESSAGE: &str = "the realm may have changes that the source lacks";
const VERIFY_HINT: &str = "start `holdfast move run`, and verify";

impl Move {
    /// Performs the cutover, after which Holdfast takes the writes. Accepts the problems of the
    /// users in `accept`. Returns how long it has waited for the write pause to end, or `None` if
    /// there was nothing to do. Needs [`run`](Self::run).
    pub async fn switch(&self, accept: &[String]) -> Result<Option<Duration>, Error> {
        without_retry(Box::pin(async {
            let (db, state) = self.connect_with_step_lock(accept).await?;
            // Open the session first, because its error names the cause if `run` has refused the
            // view.
            let session = self.session(&db).await?;
            self.require_same_target(&state).await?;
            require_run_command_connected(&db).await?;
            let realm = self.get_mirror_realm(&state).await?;
            let phase = match state.phase {
                Phase::Mirroring => {
                    let obstacles = session.obstacles(&state, &realm).await?;
                    if !obstacles.is_empty() {
                        return Err(refusal(obstacles.join("; "), "nothing was changed"));
                    }
                    Box::pin(session.dry_run_put_back()).await?;
                    merged::withdraw_acceptance_of_merge_problems(&db).await?;
                    session
                        .problems_after_catch_up(&self.settings.accept)
                        .await?
                        .require_none()?;
                    Phase::Fenced
                }
                Phase::Switched if !realm::is_switched(&realm) => Phase::Opening,
                Phase::Closing | Phase::Forced => {
                    return Err(refusal("a return is under way", "wait for its end"));
                }
                phase => {
                    let pause = self.wait_for_phase(&db, Phase::Switched, None).await?;
                    return Ok((phase != Phase::Switched).then_some(pause));
                }
            };
            let epoch = state.epoch + 1;
            let fencing = self.enter_phase(&db, state, phase).await?;
            let pause = self.wait_for_phase(&db, Phase::Switched, Some(epoch)).await?;
            Ok(Some(fencing + pause))
        }))
        .await
    }

    /// Makes the source take the writes again. Verifies first if the last verification is invalid.
    /// Otherwise like [`switch`](Self::switch).
    pub async fn back(&self, accept: &[String]) -> Result<Option<Duration>, Error> {
        without_retry(Box::pin(async {
            let (db, state) = self.connect_with_step_lock(accept).await?;
            self.require_same_target(&state)
                .await
                .map_err(|trouble| match trouble {
                    AttemptError::Passing(why) => {
                        AttemptError::Passing(format!("{why}; --force returns without its last changes"))
                    }
                    lasting => lasting,
                })?;
            require_run_command_connected(&db).await?;
            let is_switched = realm::is_switched(&self.get_mirror_realm(&state).await?);
            let pauses = state.phase != Phase::Mirroring;
            match state.phase {
                Phase::Fenced | Phase::Opening => {
                    return Err(refusal("a switch is under way", "wait for its end"));
                }
                Phase::Switched if state.cursor.is_some() => {
                    let session = self.session(&db).await?;
                    if session.why_unverified(&state).await?.is_some() {
                        (self.notify)(REVERIFY_NOTICE);
                        Box::pin(self.verify(false, &|_, _| ())).await?;
                    }
                    merged::withdraw_acceptance_of_merge_problems(&db).await?;
                    session
                        .problems_after_catch_up(&self.settings.accept)
                        .await?
                        .require_none()?;
                    Box::pin(session.warn_of_replaced_bans()).await?;
                    self.enter_phase(&db, state, Phase::Closing).await?;
                }
                Phase::Closing | Phase::Forced => {}
                Phase::Mirroring if !is_switched => {}
                Phase::Switched | Phase::Mirroring => {
                    return Err(refusal(POSITION_LOST_MESSAGE, "nothing was changed"));
                }
            }
            let pause = self.wait_for_phase(&db, Phase::Mirroring, None).await?;
            Ok(pauses.then_some(pause))
        }))
        .await
    }

    /// Removes the objects of the setup. After a switch, the fence stays, and the realm stops being
    /// a mirror. With `abandon`, the source must be taking the writes, and the realm stays closed.
    /// Accepts the problems of the users in `accept`.
    pub async fn finish(&self, abandon: bool, accept: &[String]) -> Result<(), Error> {
        without_retry(Box::pin(async {
            let (db, _) = self.connect_with_step_lock(accept).await?;
            AdvisoryLock::Run.take(&db).await?;
            let state = State::read(&db).await?;
            self.require_same_target(&state).await?;
            let realm = self.get_realm().await?;
            let is_switched = realm::is_mirror_of(&realm, &state) && realm::is_switched(&realm);
            if timeline::has_unhandled_failover(&db).await? {
                Box::pin(self.require_move_not_finished(&state, &realm)).await?;
                if state.phase != Phase::Switched {
                    let why = "a standby was promoted, and may have missed a switch";
                    return Err(refusal(why, "start `holdfast move run` first"));
                }
            }
            match (state.phase, abandon) {
                (Phase::Mirroring, true) if !is_switched => {
                    Box::pin(self.require_source_up_to_date(&db, &state)).await?;
                }
                (Phase::Forced, true) => return Err(refusal(REALM_MAY_BE_NEWER_MESSAGE, VERIFY_HINT)),
                // An interrupted `finish` has already removed the realm's mirror setting.
                (Phase::Switched, false) if realm.mirror.is_none() => {}
                (Phase::Switched, false) if is_switched => {
                    db.batch_execute("SELECT holdfast_move.set_fence(true)").await?;
                    if let Some(fault) = self.describe_fence_mismatch(&db, &state).await? {
                        return Err(refusal(fault, "the move is not over"));
                    }
                    Box::pin(self.drain_feed(&db, &state)).await?;
                    let request = v1::SetMirrorRequest {
                        name: realm.name,
                        etag: realm.etag,
                        ..Default::default()
                    };
                    self.client.set_mirror(request, &self.call).await?;
                }
                (_, true) => {
                    return Err(refusal(
                        "Holdfast may take the writes",
                        "run `holdfast move back` first",
                    ));
                }
                (_, false) => {
                    let hint =
                        "run `holdfast move switch` first, or stay with the source by adding --abandon";
                    return Err(refusal("Holdfast does not take the writes", hint));
                }
            }
            db.execute("SELECT holdfast_move.remove($1)", &[&!abandon])
                .await?;
            Ok(())
        }))
        .await
    }

    /// Fails if the realm may have a change that the source lacks, as after `back --force`.
    async fn require_source_up_to_date(&self, db: &Client, state: &State) -> RetryableResult<()> {
        if state.target.is_some() && state.verified_with.is_none() && self.was_switch_ever_attempted().await?
        {
            return Err(refusal(REALM_MAY_BE_NEWER_MESSAGE, VERIFY_HINT));
        }
        if state.target.is_some() {
            Box::pin(
                self.session_without_id_check(db)
                    .await?
                    .report_rows_of_purged_accounts(),
            )
            .await?;
        }
        problems::OpenProblems::read_where_account_may_be_newer(db)
            .await?
            .require_none()
    }

    /// Replicates all changes so far to the source, because one may be an erasure. Fails if a
    /// problem stays open.
    async fn drain_feed(&self, db: &Client, state: &State) -> RetryableResult<()> {
        // One session (`worker`) replicates, and another (`observer`) waits for it. The observer
        // has its own connection, so that it sees only committed work.
        let other = self.connect().await?;
        let (worker, observer) = (self.session(db).await?, self.session(&other).await?);
        // Check for a rewound cluster now, because the observer may finish before the worker
        // reaches its own check.
        worker.require_cluster_not_rewound(state).await?;
        // The source's rows are being retired, so accept a ban that lasts longer in a row than in
        // its account.
        let accept = [
            &self.settings.accept[..],
            &[restrictions::BAN_EXPIRY_PATH.to_owned()],
        ]
        .concat();
        let open = tokio::select! {
            biased;
            ended = Box::pin(worker.replicate_to_source(state)) => {
                ended?;
                return Err(AttemptError::Passing("the move has changed meanwhile".to_owned()));
            }
            open = observer.problems_after_catch_up(&accept) => open?,
        };
        db.batch_execute("ROLLBACK").await?;
        if State::read(db).await?.cursor.is_none() {
            return Err(refusal(POSITION_LOST_MESSAGE, "nothing was changed"));
        }
        open.require_none()?;
        // A write that bypassed the triggers, such as a ban, would be lost with the old tables.
        match observer.why_unverified(&State::read(db).await?).await? {
            Some(why) => Err(refusal(
                why,
                "that needs `holdfast move run`; the move is not over",
            )),
            None => Ok(()),
        }
    }

    pub(crate) async fn connect_with_step_lock(&self, accept: &[String]) -> RetryableResult<(Client, State)> {
        let db = self.connect().await?;
        AdvisoryLock::Step.take(&db).await?;
        let state = State::read(&db).await?;
        released::migrate_problems(&db, &state).await?;
        for warning in problems::accept(&db, accept).await? {
            (self.notify)(&warning);
        }
        Ok((db, state))
    }

    /// Enters a phase. If open transactions block the table locks for the fence, this retries, and
    /// lets other writers proceed between attempts. Returns how long the last attempt took.
    pub(crate) async fn enter_phase(
        &self,
        db: &Client,
        mut state: State,
        phase: Phase,
    ) -> RetryableResult<Duration> {
        let seconds_max = self.settings.pause_seconds_max();
        let first = Instant::now();
        state.note = None;
        loop {
            let began = Instant::now();
            match state.try_enter_phase(db, phase, Some(seconds_max)).await {
                Ok(true) => return Ok(began.elapsed()),
                Ok(false) | Err(AttemptError::Passing(_))
                    if first.elapsed().as_secs_f64() < seconds_max
                        && State::read(db).await?.epoch == state.epoch => {}
                Ok(false) => {
                    let writer = catalog::describe_oldest_writer(db, &self.settings).await?;
                    return Err(fence_lock_timeout_error(&format!(" ({writer})")));
                }
                Err(trouble) => return Err(trouble),
            }
            tokio::time::sleep(10 * POLL_INTERVAL).await;
        }
    }

    /// Waits until the source or Holdfast takes the writes, and fails unless the phase is then
    /// `goal`.
    ///
    /// It lifts a timed-out fence only if this command has enabled it, in the epoch `own`. Any
    /// other fence may be that of a promoted standby which has missed the rest of a switch.
    async fn wait_for_phase(&self, db: &Client, goal: Phase, own: Option<i64>) -> RetryableResult<Duration> {
        let began = Instant::now();
        loop {
            let state = State::read(db).await?;
            match state.phase {
                phase if phase == goal => match self.describe_fence_mismatch(db, &state).await? {
                    None => return Ok(began.elapsed()),
                    // `run` repairs the fence within a second.
                    Some(_) if began.elapsed() < Duration::from_secs(10) => {}
                    Some(fault) => return Err(refusal(fault, "see `holdfast move status`")),
                },
                Phase::Mirroring | Phase::Switched => {
                    let why = state.note.unwrap_or_else(|| "the step was aborted".to_owned());
                    return Err(refusal(why, "the same side as before takes the writes"));
                }
                Phase::Fenced if own == Some(state.epoch) && state.is_overdue => {
                    let why = state.timeout_reason();
                    match state.abort(db, why.clone()).await {
                        Ok(()) => return Err(refusal(why, "the source takes the writes again")),
                        // `run` may have changed the phase first. The next poll shows that.
                        Err(AttemptError::Passing(_)) => {}
                        Err(lasting) => return Err(lasting),
                    }
                }
                phase if began.elapsed().as_secs_f64() > self.settings.pause_seconds_max() + 30.0 => {
                    return Err(AttemptError::Passing(format!(
                        "the move is stuck in the phase {}, until `holdfast move run` reaches both sides",
                        phase.name()
                    )));
                }
                _ => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
