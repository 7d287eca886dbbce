//! Makes a new cluster from a backup or from a surviving node. The commands and the simulation all
//! take these steps:
//!
//! | step | what it does | what it writes |
//! |---|---|---|
//! | [`Asked::ask`] | asks all questions that do not need the restored state | nothing |
//! | [`Asked::write_plan`] | says what would be repeated, and who did it | the plan |
//! | [`Asked::prepare`] | checks what is spared, and that a fence can and should stand | a probe |
//! | [`Restore::carry_out`] | claims, copies, fences, repeats later changes, founds | all else |
//!
//! The ledger has the later erasures. The archived log has the later restrictions and changes of
//! credentials and identifiers: `log` reads it, `trail` keeps what it did to each account, and
//! `findings` compares that with the restored state. `circle` and `standings` follow restrictions
//! through merges and generations, and leave out the steps that the operator has spared.

mod changes;
mod circle;
mod findings;
mod log;
mod old_place;
mod order;
mod outline;
mod plan;
mod questions;
mod report;
mod secrets;
mod sessions;
mod standings;
mod trail;

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_backup::{BackupError, Chosen, Descent, Fence, Known, Later, Obstacle};
use holdfast_consensus::{Amending, LogPosition, Restored, found_from_survivor};
use holdfast_machine::State;
use holdfast_markers::{planted, reached};
use holdfast_storage::engine::Engine;
use holdfast_types::{Feature, ShardId};

use self::changes::Reading;
pub use self::findings::{Change, Finding, OUTDATED, Outcome, Part};
pub use self::order::{Order, Origin, Purpose, RootKeyChoice, Scratch, Surroundings};
pub use self::plan::Sparing;
pub use self::questions::Asked;
pub use self::report::{Changes, Ended, Ending, Erased, Report};
use self::secrets::Secrets;
pub use self::secrets::open_keys;
pub use self::trail::Author;
use crate::erasing::{Erasing, Rescue};
use crate::restore::{self, Reach, RestoreStep, restore};

pub(crate) const SHARD: ShardId = ShardId(0);

/// A restore that only its data can still stop.
pub struct Restore<'o> {
    asked: Asked<'o>,
    fence: Option<Fence>,
}

/// The state of the old cluster in the new node's directory.
struct Copied {
    engine: Arc<dyn Engine>,
    /// `None`: it is that of a survivor.
    restored: Option<Restored>,
    state: State,
    position: LogPosition,
    is_proven: bool,
}

/// The erasures to repeat. Nothing has changed yet.
struct Judged {
    later: Later,
    spared: BTreeSet<String>,
    rescues: Vec<Rescue>,
    secrets: Secrets,
}

pub(crate) fn local(error: impl ToString) -> BackupError {
    BackupError::Local(error.to_string())
}

impl Restore<'_> {
    /// Makes `engine` the directory of the new cluster's first node. For a backup, it must be empty
    /// or have an interrupted restore. For a survivor, it must be a copy of that node's directory.
    ///
    /// # Errors
    /// No node can then start with the engine.
    pub async fn carry_out(
        self,
        engine: Arc<dyn Engine>,
        around: &mut dyn Surroundings,
    ) -> Result<Report, BackupError> {
        let mut copied = Box::pin(self.copy(engine, around)).await?;
        Box::pin(self.catch_up(&mut copied, around)).await?;
        let mut reading = self.reading(&copied);
        Box::pin(reading.go_on(around)).await?;
        let judged = Box::pin(self.judge(&reading, around)).await?;
        let descent = self.asked.descent(
            copied.position,
            copied.state.stamp.millis(),
            &judged.later,
            around.now(),
        );
        if let Some(fence) = &self.fence {
            // The old cluster may have been started during the copy.
            fence.require_stopped(&self.asked.order.running).await?;
        }
        if let Some((place, descent)) = self.asked.new_place.as_ref().zip(descent.as_ref()) {
            self.asked.generations.write_origin(place, descent).await?;
        }
        let Some((fence, ready)) = self.fence.as_ref().zip(descent.clone()) else {
            return Box::pin(self.finish(copied, judged, reading, descent, around)).await;
        };
        fence.raise(&ready).await?;
        reached!("restore.fence-raised");
        let rest = async {
            let last_writes = fence.await_last_writes(|text| around.note(text)).await?;
            if Box::pin(self.catch_up(&mut copied, around)).await? {
                reading = self.reading(&copied);
            }
            reading.unknown.extend(last_writes.warnings);
            reading.fenced = last_writes.confirmed;
            Box::pin(
                self.asked
                    .complete_old_place(&*reading.view, &copied.state, around),
            )
            .await?;
            let mut judged = judged;
            if !planted!("last-erasures-not-read") {
                drop(judged);
                Box::pin(reading.go_on(around)).await?;
                judged = Box::pin(self.judge(&reading, around)).await?;
            }
            Box::pin(self.finish(copied, judged, reading, descent, around)).await
        };
        let report = Box::pin(rest).await;
        report.inspect_err(|_| around.note(format!("warning: {}", fence.standing())))
    }

    async fn copy(
        &self,
        engine: Arc<dyn Engine>,
        around: &mut dyn Surroundings,
    ) -> Result<Copied, BackupError> {
        if let Some(fence) = &self.fence {
            if let Origin::Backup(chosen) = &self.asked.origin {
                // A wrong directory must not leave a claim behind.
                restore::begin(&chosen.manifest, engine.clone()).await?;
            }
            fence.claim(around.now()).await?;
        }
        let Origin::Backup(chosen) = &self.asked.origin else {
            let survivor = Amending::of_survivor(engine.clone(), SHARD)
                .await
                .map_err(local)?;
            return Ok(Copied {
                engine,
                restored: None,
                state: survivor.state().clone(),
                position: survivor.position(),
                is_proven: true,
            });
        };
        self.replay(chosen, engine, |step| around.step(step)).await
    }

    /// Continues where an earlier call has ended.
    async fn replay(
        &self,
        chosen: &Chosen,
        engine: Arc<dyn Engine>,
        step: impl FnMut(RestoreStep),
    ) -> Result<Copied, BackupError> {
        let keys = &self.asked.kin.keys;
        let replayed = restore(
            &chosen.place,
            &chosen.manifest,
            chosen.until,
            keys,
            engine.clone(),
            step,
        )
        .await?;
        Ok(Copied {
            engine,
            state: replayed.restored.state().clone(),
            restored: Some(replayed.restored),
            position: replayed.position,
            is_proven: replayed.is_proven,
        })
    }

    /// Keeps the newest state the newest, because the archive can grow during the copy and during
    /// the wait at the fence. Returns whether it has grown.
    async fn catch_up(
        &self,
        copied: &mut Copied,
        around: &mut dyn Surroundings,
    ) -> Result<bool, BackupError> {
        let Some(chosen) = self.asked.origin.newest() else {
            return Ok(false);
        };
        if Reach::of(chosen, &self.asked.kin.keys).await?.index <= copied.position.index {
            return Ok(false);
        }
        around.note("applying the log that was archived during this restore".into());
        copied.restored = None;
        *copied = self.replay(chosen, copied.engine.clone(), drop).await?;
        Ok(true)
    }

    fn reading(&self, copied: &Copied) -> Reading<'_> {
        let view = copied.engine.view().into();
        Reading::after(&self.asked, (view, copied.state.clone(), copied.position))
    }

    /// Reads the ledgers, and refuses if in doubt.
    async fn judge(
        &self,
        reading: &Reading<'_>,
        around: &mut dyn Surroundings,
    ) -> Result<Judged, BackupError> {
        let (order, view) = (self.asked.order, &reading.view);
        let mut later = self.asked.ledgers(Known::All, &**view).await?;
        let mut spared = order.spared.clone();
        let (kept, rescues) = order.sparing.amend(view, reading.trail(), &mut later)?;
        spared.extend(kept);
        let is_needed = self.asked.needs_secrets(&later) || !spared.is_empty();
        let judged = Judged {
            secrets: Secrets::of(&**view, order, is_needed).await?,
            later,
            spared,
            rescues,
        };
        let wrong = self.erasing(&judged, around).wrongly_spared(view)?;
        let lines: Vec<_> = wrong
            .iter()
            .map(|(name, why)| format!("--spare: {name} {why}"))
            .collect();
        match lines.is_empty() {
            true => Ok(judged),
            false => Err(Obstacle::Input.because(lines.join("\n"), "")),
        }
    }

    fn erasing<'e>(&'e self, judged: &'e Judged, around: &dyn Surroundings) -> Erasing<'e> {
        Erasing {
            cluster_id: self.asked.origin.cluster_id(),
            later: &judged.later,
            spared: &judged.spared,
            rescues: &judged.rescues,
            pause_ms: self.asked.order.pause_ms,
            actor: &self.asked.order.actor,
            decisions: &self.asked.decisions,
            copy_of: &self.asked.copy_of,
            ring: &judged.secrets.ring,
            now: around.now(),
        }
    }

    /// Records the state that the new cluster really begins with. It may differ from the one that
    /// was stored before the wait at the fence, or by an earlier attempt.
    async fn record_final_state(&self, copied: &Copied, descent: &mut Descent) -> Result<(), BackupError> {
        (descent.log_index, descent.log_term) = (copied.position.index, copied.position.term);
        descent.log_time = copied.state.stamp.millis();
        if let Some(place) = &self.asked.new_place {
            self.asked.generations.revise_origin(place, descent).await?;
        }
        match &self.fence {
            Some(fence) => fence.revise(descent).await,
            None => Ok(()),
        }
    }

    /// Repeats the later changes, and founds the cluster.
    async fn finish(
        &self,
        copied: Copied,
        judged: Judged,
        reading: Reading<'_>,
        mut descent: Option<Descent>,
        around: &mut dyn Surroundings,
    ) -> Result<Report, BackupError> {
        if let Some(descent) = &mut descent {
            Box::pin(self.record_final_state(&copied, descent)).await?;
        }
        let order = self.asked.order;
        let mut state = match &copied.restored {
            Some(restored) => restored.amend(copied.position).await?,
            None => Amending::of_survivor(copied.engine.clone(), SHARD)
                .await
                .map_err(local)?,
        };
        let secrets_given_up = judged
            .secrets
            .apply(&mut state, &judged.later, order, around)
            .await?;
        let erasing = self.erasing(&judged, around);
        let repeated = Box::pin(erasing.apply(&mut state)).await?;
        let repeats = order.purpose == Some(Purpose::Replace) && !planted!("replacement-lifts-bans");
        let changes = Box::pin(reading.finish(&mut state, repeats.then_some(&erasing), around)).await?;
        let ended = match order.keeps_sessions || planted!("restore-keeps-sessions") {
            true => None,
            false => Some(sessions::end_all(&mut state).await?),
        };
        let (amended, now) = (state.position(), erasing.now);
        drop(state);
        match copied.restored {
            Some(restored) => restored.found(&order.new, amended).await?,
            None => found_from_survivor(&*copied.engine, SHARD, &order.new)
                .await
                .map_err(local)?,
        }
        let log_time = copied.state.stamp.millis();
        // The ledger's own time is that of the leader's last regular copy.
        let end = changes.ending.is_complete.then_some(changes.known_until);
        Ok(Report {
            position: copied.position,
            log_time,
            state_digest: copied.state.digest,
            is_proven: copied.is_proven,
            erased: Erased {
                known_until: judged
                    .later
                    .known_until
                    .max(end)
                    .unwrap_or_default()
                    .max(log_time),
                has_ledger: judged.later.known_until.is_some(),
                has_requests: copied.state.has(Feature::RequestsInLedger),
                repeated,
                paused_until: (order.pause_ms > 0).then(|| now.plus(order.pause_ms)),
                secrets_given_up,
                spared: judged.spared,
                saved: judged.rescues.into_iter().map(|one| one.name).collect(),
                gaps: judged.later.gaps,
            },
            changes,
            ended,
            is_fenced: self.fence.is_some(),
            descent,
        })
    }
}
