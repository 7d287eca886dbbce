//! Makes a new cluster from a backup or from a surviving node. The commands and the simulation all
//! take these steps:
//!
//! | step | what it does | what it writes |
//! |---|---|---|
//! | [`Preflight::check`] | runs the checks that do not need the restored state | nothing |
//! | [`Preflight::write_plan`] | lists the later changes and their authors | the plan |
//! | [`Preflight::prepare`] | checks the spared changes and the fence | a probe file |
//! | [`Restore::execute_restore`] | claims, copies, fences, re-applies, bootstraps | the rest |

mod old_location;

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_backup::{
    AvailableState, BackupError, ChosenBackup, Fence, LaterErasures, Provenance, RefusalKind,
};
use holdfast_consensus::{AmendableState, LogPosition, RestoredBackupState, bootstrap_from_survivor};
use holdfast_machine::{Body, State};
use holdfast_markers::{planted, reached};
use holdfast_storage::engine::Engine;
use holdfast_types::{LEVEL_MIN, Millis};
use serde_json::json;

use crate::erasures::{ErasureReplay, Exemption};
use crate::later_changes::LaterChanges;
use crate::load::{self, ReplayEstimate, RestoreStep, restore};
use crate::options::{Origin, Purpose, RestoreHost};
use crate::preflight::Preflight;
use crate::report::{ErasureReport, Report};
use crate::root_key::DataKeys;
use crate::sessions;
use crate::support::{SHARD, local_error};

/// From this feature level on, a cluster's ledger also records deletion requests, their undoing and
/// legal holds. It describes stored ledgers, so it stays when the floor rises.
const LEVEL_WITH_REQUESTS_IN_LEDGER: u32 = 4;

/// A restore that has passed all checks that are possible before the copy.
pub struct Restore<'o> {
    preflight: Preflight<'o>,
    fence: Option<Fence>,
}

/// The state of the old cluster in the new node's directory.
struct CopiedState {
    engine: Arc<dyn Engine>,
    /// `None`: the state comes from a surviving node, not from a backup.
    restored: Option<RestoredBackupState>,
    state: State,
    position: LogPosition,
    is_proven: bool,
}

/// The later erasures that will be re-applied, and the operator's exceptions.
struct PendingErasures {
    later: LaterErasures,
    spared: BTreeSet<String>,
    exemptions: Vec<Exemption>,
    secrets: DataKeys,
}

impl<'o> Preflight<'o> {
    /// Checks the spared changes. Also checks that the old clusters can be fenced, and that they
    /// have stopped or the operator has named them.
    ///
    /// # Errors
    /// If a check fails. Nothing has changed then.
    pub async fn prepare(mut self, host: &mut dyn RestoreHost) -> Result<Restore<'o>, BackupError> {
        let (options, mut fence) = (self.options, None);
        if options.purpose == Some(Purpose::Replace) {
            self.later_generations()
                .try_for_each(|later| options.sparing.require_sparing_decision(later))?;
        }
        if !self.replaces.is_empty() && !options.without_fence {
            let possible = self
                .generations
                .prepare_fence(&self.replaces, &options.new_cluster_id())
                .await?;
            fence
                .insert(possible)
                .require_old_clusters_stopped(&options.running)
                .await?;
        }
        self.warn_of_unclean_shutdowns(host).await?;
        if let Some(place) = &self.new_place {
            place.require_writable().await?;
        }
        Box::pin(self.check_spared_lines_and_actors(host)).await?;
        self.decisions.extend(options.sparing.decisions_for_audit_log());
        self.decisions
            .extend(options.keeps_sessions.then(|| json!({ "keep_sessions": true })));
        Ok(Restore {
            preflight: self,
            fence,
        })
    }
}

impl Restore<'_> {
    /// Makes `engine` the directory of the new cluster's first node. For a backup, it must be empty
    /// or have an interrupted restore. For a survivor, it must be a copy of that node's directory.
    ///
    /// # Errors
    /// If any step fails. No node can then start with the engine.
    pub async fn execute_restore(
        self,
        engine: Arc<dyn Engine>,
        host: &mut dyn RestoreHost,
    ) -> Result<Report, BackupError> {
        let mut copied = Box::pin(self.copy_state(engine, host)).await?;
        Box::pin(self.replay_new_entries(&mut copied, host)).await?;
        let mut later_changes = self.later_changes(&copied);
        Box::pin(later_changes.read_new_files(host)).await?;
        let pending = Box::pin(self.read_erasures(&later_changes, host)).await?;
        let descent = self.preflight.provenance(
            copied.position,
            copied.state.stamp.millis(),
            &pending.later,
            host.now(),
        );
        if let Some(fence) = &self.fence {
            // The old cluster may have been started during the copy.
            fence
                .require_old_clusters_stopped(&self.preflight.options.running)
                .await?;
        }
        if let Some((place, descent)) = self.preflight.new_place.as_ref().zip(descent.as_ref()) {
            self.preflight.generations.write_origin(place, descent).await?;
        }
        let Some((fence, ready)) = self.fence.as_ref().zip(descent.clone()) else {
            return Box::pin(self.reapply_and_bootstrap(copied, pending, later_changes, descent, host)).await;
        };
        fence.raise(&ready).await?;
        reached!("restore.fence-raised");
        let rest = async {
            let last_writes = fence.await_last_writes(|text| host.note(text)).await?;
            if Box::pin(self.replay_new_entries(&mut copied, host)).await? {
                later_changes = self.later_changes(&copied);
            }
            later_changes.unknown.extend(last_writes.warnings);
            later_changes.fenced = last_writes.confirmed;
            Box::pin(self.preflight.complete_old_ledger_and_log_archive(
                &*later_changes.view,
                &copied.state,
                host,
            ))
            .await?;
            let mut pending = pending;
            if !planted!("last-erasures-not-read") {
                drop(pending);
                Box::pin(later_changes.read_new_files(host)).await?;
                pending = Box::pin(self.read_erasures(&later_changes, host)).await?;
            }
            Box::pin(self.reapply_and_bootstrap(copied, pending, later_changes, descent, host)).await
        };
        let report = Box::pin(rest).await;
        report.inspect_err(|_| host.note(format!("warning: {}", fence.advice_to_lift_fence())))
    }

    async fn copy_state(
        &self,
        engine: Arc<dyn Engine>,
        host: &mut dyn RestoreHost,
    ) -> Result<CopiedState, BackupError> {
        if let Some(fence) = &self.fence {
            if let Origin::Backup(chosen) = &self.preflight.origin {
                // Check the directory first, so that a wrong one leaves no claim on the old
                // cluster.
                load::begin_restore(&chosen.manifest, engine.clone()).await?;
            }
            fence.claim_old_clusters(host.now()).await?;
        }
        let Origin::Backup(chosen) = &self.preflight.origin else {
            let survivor = AmendableState::of_survivor(engine.clone(), SHARD)
                .await
                .map_err(local_error)?;
            return Ok(CopiedState {
                engine,
                restored: None,
                state: survivor.state().clone(),
                position: survivor.position(),
                is_proven: true,
            });
        };
        self.load_and_replay(chosen, engine, |step| host.step(step)).await
    }

    /// Loads the backup and replays the log. It continues where an earlier call has ended.
    async fn load_and_replay(
        &self,
        chosen: &ChosenBackup,
        engine: Arc<dyn Engine>,
        step: impl FnMut(RestoreStep),
    ) -> Result<CopiedState, BackupError> {
        let keys = &self.preflight.kin.keys;
        let replayed = restore(
            &chosen.place,
            &chosen.manifest,
            chosen.until,
            keys,
            engine.clone(),
            step,
        )
        .await?;
        Ok(CopiedState {
            engine,
            state: replayed.restored.state().clone(),
            restored: Some(replayed.restored),
            position: replayed.position,
            is_proven: replayed.is_proven,
        })
    }

    /// If the newest state is wanted, applies the log entries that were archived during the copy,
    /// or while the restore waited for the old cluster to stop. Returns whether there were any.
    async fn replay_new_entries(
        &self,
        copied: &mut CopiedState,
        host: &mut dyn RestoreHost,
    ) -> Result<bool, BackupError> {
        let Some(chosen) = self.preflight.origin.backup_if_restoring_newest() else {
            return Ok(false);
        };
        if ReplayEstimate::estimate(chosen, &self.preflight.kin.keys)
            .await?
            .index
            <= copied.position.index
        {
            return Ok(false);
        }
        host.note("applying the log that was archived during this restore".into());
        copied.restored = None;
        *copied = self.load_and_replay(chosen, copied.engine.clone(), drop).await?;
        Ok(true)
    }

    fn later_changes(&self, copied: &CopiedState) -> LaterChanges<'_> {
        let view = copied.engine.view().into();
        LaterChanges::after(&self.preflight, (view, copied.state.clone(), copied.position))
    }

    /// Reads the later erasures from the ledgers. Fails if a ledger is incomplete, or the
    /// operator's list of accounts and realms to spare is wrong.
    async fn read_erasures(
        &self,
        later_changes: &LaterChanges<'_>,
        host: &mut dyn RestoreHost,
    ) -> Result<PendingErasures, BackupError> {
        let (options, view) = (self.preflight.options, &later_changes.view);
        let mut later = self.preflight.read_ledgers(AvailableState::All, &**view).await?;
        let mut spared = options.spared.clone();
        let (kept, exemptions) =
            options
                .sparing
                .remove_spared_entries(view, later_changes.history(), &mut later)?;
        spared.extend(kept);
        let is_needed = self.preflight.needs_data_keys(&later) || !spared.is_empty();
        let pending = PendingErasures {
            secrets: DataKeys::open(&**view, options, is_needed).await?,
            later,
            spared,
            exemptions,
        };
        let wrong = self.erasure_replay(&pending, host).check_spared_names(view)?;
        let lines: Vec<_> = wrong
            .iter()
            .map(|(name, why)| format!("--spare: {name} {why}"))
            .collect();
        match lines.is_empty() {
            true => Ok(pending),
            false => Err(RefusalKind::Input.because(lines.join("\n"), "")),
        }
    }

    fn erasure_replay<'e>(
        &'e self,
        pending: &'e PendingErasures,
        host: &dyn RestoreHost,
    ) -> ErasureReplay<'e> {
        ErasureReplay {
            cluster_id: self.preflight.origin.cluster_id(),
            later: &pending.later,
            spared: &pending.spared,
            exemptions: &pending.exemptions,
            pause_ms: self.preflight.options.pause_ms,
            actor: &self.preflight.options.actor,
            decisions: &self.preflight.decisions,
            copy_of: &self.preflight.copy_of,
            ring: &pending.secrets.ring,
            now: host.now(),
        }
    }

    /// Records the log position that the new cluster really begins with. It may differ from the
    /// position that was stored before the wait for the old cluster to stop, or by an earlier
    /// attempt.
    async fn record_final_log_position(
        &self,
        copied: &CopiedState,
        descent: &mut Provenance,
    ) -> Result<(), BackupError> {
        (descent.log_index, descent.log_term) = (copied.position.index, copied.position.term);
        descent.log_time = copied.state.stamp.millis();
        if let Some(place) = &self.preflight.new_place {
            self.preflight.generations.revise_origin(place, descent).await?;
        }
        match &self.fence {
            Some(fence) => fence.revise_restored_position(descent).await,
            None => Ok(()),
        }
    }

    /// Re-applies the later changes, and bootstraps the new cluster.
    async fn reapply_and_bootstrap(
        &self,
        copied: CopiedState,
        pending: PendingErasures,
        later_changes: LaterChanges<'_>,
        mut descent: Option<Provenance>,
        host: &mut dyn RestoreHost,
    ) -> Result<Report, BackupError> {
        if let Some(descent) = &mut descent {
            Box::pin(self.record_final_log_position(&copied, descent)).await?;
        }
        let options = self.preflight.options;
        let mut state = match &copied.restored {
            Some(restored) => restored.amend(copied.position).await?,
            None => AmendableState::of_survivor(copied.engine.clone(), SHARD)
                .await
                .map_err(local_error)?,
        };
        raise_to_floor(&mut state).await?;
        let secrets_given_up = pending
            .secrets
            .apply(&mut state, &pending.later, options, host)
            .await?;
        let erasure_replay = self.erasure_replay(&pending, host);
        let repeated = Box::pin(erasure_replay.apply(&mut state)).await?;
        let repeats = options.purpose == Some(Purpose::Replace) && !planted!("replacement-lifts-bans");
        let changes =
            Box::pin(later_changes.reapply(&mut state, repeats.then_some(&erasure_replay), host)).await?;
        let ended = match options.keeps_sessions || planted!("restore-keeps-sessions") {
            true => None,
            false => Some(sessions::end_sessions_and_codes(&mut state).await?),
        };
        let (amended, now) = (state.position(), erasure_replay.now);
        drop(state);
        match copied.restored {
            Some(restored) => restored.bootstrap(&options.new, amended).await?,
            None => bootstrap_from_survivor(&*copied.engine, SHARD, &options.new)
                .await
                .map_err(local_error)?,
        }
        let log_time = copied.state.stamp.millis();
        // `known_until` of the ledger is only the time when the leader last copied it. After a
        // clean shutdown, the ledger is complete up to the end of the log.
        let end = changes.ending.is_complete.then_some(changes.known_until);
        Ok(Report {
            position: copied.position,
            log_time,
            state_digest: copied.state.digest,
            is_proven: copied.is_proven,
            erased: ErasureReport {
                known_until: pending
                    .later
                    .known_until
                    .max(end)
                    .unwrap_or_default()
                    .max(log_time),
                has_ledger: pending.later.known_until.is_some(),
                has_requests: copied.state.feature_level >= LEVEL_WITH_REQUESTS_IN_LEDGER,
                repeated,
                paused_until: (options.pause_ms > 0).then(|| now.plus(options.pause_ms)),
                secrets_given_up,
                spared: pending.spared,
                saved: pending.exemptions.into_iter().map(|one| one.name).collect(),
                gaps: pending.later.gaps,
            },
            changes,
            ended,
            is_fenced: self.fence.is_some(),
            descent,
        })
    }
}

/// Raises a state below [`LEVEL_MIN`] to that level, because the account rules write rows of it.
/// The raise changes the digest, so call it only once the state is proven and archived.
///
/// It migrates no data. The new cluster runs the backfills, so no amendment may assume that a
/// passkey has a claim, that a realm's usage is known, or that a secret is sealed.
async fn raise_to_floor(state: &mut AmendableState) -> Result<(), BackupError> {
    if state.state().feature_level >= LEVEL_MIN {
        return Ok(());
    }
    // The time 0 leaves the log clock where it is.
    let raised = state.apply(Body::RaiseFeatureLevel { level: LEVEL_MIN }, Millis(0));
    raised.await.map_err(local_error)
}
