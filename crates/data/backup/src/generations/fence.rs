//! Stops the writes of (fences) the clusters that a restore replaces, and lifts such a fence again.
//!
//! The claim comes before the copy, so that a second restore is refused at once. The fence comes
//! after all refusals, so that a restore that fails stops no cluster.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_markers::reached;
use holdfast_text::shell_quote;
use holdfast_types::Millis;
use tokio::time::{Instant, sleep};

use super::liveness::POLL_INTERVAL;
use super::{
    DIRECTORY_PREFIX, FenceMarker, GenerationFiles, Generations, Liveness, Provenance, file, revision,
};
use crate::{BackupError, Keys, Ledger, LogArchive, Place, RefusalKind, time_text};

const NO_FENCE_HINT: &str = "--no-fence --reason TEXT goes on without the fence; then make sure yourself that the old \
                        cluster never runs again, and never restore from its backup location";

/// A cluster that is being replaced.
struct OldCluster {
    cluster_id: String,
    /// The backup location in which the cluster's nodes poll for a fence.
    place: Place,
    number: u64,
}

impl OldCluster {
    fn directory(&self) -> String {
        format!("{DIRECTORY_PREFIX}{}", self.cluster_id)
    }

    fn file_name(&self, kind: &str) -> String {
        format!("{}-{kind}", self.number)
    }

    fn lift_command(&self) -> String {
        format!(
            "`holdfast backup lift-fence {} --cluster {}`",
            shell_quote(self.place.shown()),
            self.cluster_id
        )
    }

    fn already_claimed_error(&self, claim: Option<&FenceMarker>) -> BackupError {
        let by = claim.map_or_else(String::new, |one| {
            format!(": {}, since {}", one.cluster_id, time_text(one.time))
        });
        RefusalKind::State.because(
            format!("another restore is replacing cluster {}{by}", self.cluster_id),
            format!(
                "wait for the other restore, or continue it with its cluster.id; if it was given up, run {}",
                self.lift_command()
            ),
        )
    }

    async fn liveness(&self) -> Result<Option<Liveness>, BackupError> {
        Liveness::find(std::slice::from_ref(&self.place), &self.cluster_id).await
    }

    async fn require_key(&self, keys: &Keys) -> Result<(), BackupError> {
        let life = self.liveness().await?;
        life.map_or(Ok(()), |life| life.require_key(keys))
    }
}

/// How the old clusters have reacted to the fence.
#[derive(Debug, Default)]
pub struct FenceConfirmations {
    /// The old clusters that have recorded that they are fenced, and have archived every earlier
    /// write.
    pub confirmed: BTreeSet<String>,
    /// A warning for each cluster that still runs and has not confirmed the fence.
    pub warnings: Vec<String>,
}

/// How the wait for an old cluster's last writes has ended.
enum FenceWaitOutcome {
    Confirmed,
    Stopped,
    TimedOut,
}

/// A restore sets this fence to stop the writes of the clusters that it replaces.
pub struct Fence {
    new_id: String,
    keys: Keys,
    olds: Vec<OldCluster>,
}

fn cannot_fence_error(cluster_id: &str, why: impl std::fmt::Display) -> BackupError {
    let why = format!("cluster {cluster_id} cannot be fenced: {why}");
    RefusalKind::State.because(why, NO_FENCE_HINT)
}

impl Generations {
    /// The backup location that a cluster's nodes poll, or would poll, to learn that a restore has
    /// fenced them.
    pub async fn fence_location(&self, cluster_id: &str) -> Result<Option<Place>, BackupError> {
        if let Some(life) = Liveness::find(&self.places, cluster_id).await? {
            return Ok(Some(life.place));
        }
        if let Some(member) = self.members.get(cluster_id) {
            return Ok(Some(member.place.clone()));
        }
        // A restored cluster without a backup location is fenced in the location of the cluster
        // that it replaced, so that later restores can still follow the chain of replacements.
        let is_its_fence = |one: &Provenance| one.cluster_id == cluster_id && one.place.is_none();
        let mut olds = self.members.iter();
        if let Some((_, old)) = olds.find(|(old, _)| self.successor(old).is_some_and(is_its_fence)) {
            return Ok(Some(old.place.clone()));
        }
        for place in self
            .places
            .iter()
            .filter(|_| self.provenance(cluster_id).is_none())
        {
            if place.knows(cluster_id).await? {
                return Ok(Some(place.clone()));
            }
        }
        Ok(None)
    }

    /// Checks that these clusters can be fenced, each in its [own
    /// location](Generations::fence_location).
    pub async fn prepare_fence(
        &self,
        homes: &BTreeMap<String, Option<Place>>,
        new_id: &str,
    ) -> Result<Fence, BackupError> {
        let mut olds = Vec::new();
        for (id, home) in homes {
            let place = home.clone().ok_or_else(|| {
                cannot_fence_error(id, "its backup location was not found; --ledger PLACE names it")
            })?;
            let member = GenerationFiles::read(&place, id, &self.keys).await?;
            let mut old = OldCluster {
                cluster_id: id.clone(),
                place,
                number: member.attempts.keys().next_back().copied().unwrap_or(1),
            };
            match member.last_fence_attempt() {
                Some(last) if last.lift.exists() && last.active_fence().is_none() => old.number += 1,
                Some(last) if last.claim.value().is_none_or(|one| one.cluster_id != new_id) => {
                    return Err(last.distrust_reason().map_or_else(
                        || old.already_claimed_error(last.claim.value()),
                        |why| cannot_fence_error(id, why),
                    ));
                }
                _ => {}
            }
            old.require_key(&self.keys).await?;
            if !old
                .place
                .probe()
                .await
                .map_err(|error| cannot_fence_error(id, error))?
                .has_conditions
            {
                let why =
                    "cannot write a file only if it is absent, so two restores could replace it at once";
                return Err(cannot_fence_error(id, format!("{} {why}", old.place.shown())));
            }
            olds.push(old);
        }
        Ok(Fence {
            new_id: new_id.to_owned(),
            keys: self.keys.clone(),
            olds,
        })
    }
}

impl Fence {
    /// Fails if an old cluster may still be running, unless the operator has listed it in `named`.
    pub async fn require_old_clusters_stopped(&self, named: &BTreeSet<String>) -> Result<(), BackupError> {
        for old in self.olds.iter().filter(|old| !named.contains(&old.cluster_id)) {
            if let Some(mut life) = old.liveness().await?
                && life.may_still_be_running().await?
            {
                let (id, place, time) = (&old.cluster_id, old.place.shown(), time_text(life.written));
                return Err(RefusalKind::State.because(
                    format!("cluster {id} may still run: it wrote to {place} at {time}. Replacing it ends its writes"),
                    format!("for a drill or a test, use --copy; to replace it, shut it down and retry; if it has crashed, add --fence {id}"),
                ));
            }
        }
        Ok(())
    }

    /// Writes a claim file for each old cluster, which keeps other restores from replacing it.
    pub async fn claim_old_clusters(&self, now: Millis) -> Result<(), BackupError> {
        let mark = FenceMarker {
            cluster_id: self.new_id.clone(),
            time: now,
        };
        for old in &self.olds {
            let name = (&*old.directory(), &*old.file_name("claim"));
            let stored = file::write_once(&old.place, name, &mark, &self.keys).await?;
            if stored.value().is_none_or(|one| one.cluster_id != self.new_id) {
                return Err(old.already_claimed_error(stored.value()));
            }
        }
        Ok(())
    }

    /// Raises the fence, which stops the writes of the old clusters.
    pub async fn raise(&self, descent: &Provenance) -> Result<(), BackupError> {
        for old in &self.olds {
            let directory = old.directory();
            let stored = file::write_once(
                &old.place,
                (&directory, &old.file_name("ready")),
                descent,
                &self.keys,
            )
            .await?;
            let lift =
                file::read::<FenceMarker>(&old.place, &directory, &old.file_name("lift"), &self.keys).await?;
            if lift.exists()
                || stored
                    .trusted_value()
                    .is_none_or(|one| one.cluster_id != self.new_id)
            {
                return Err(RefusalKind::State.because(
                    format!(
                        "the claim on cluster {} was lifted or changed during this restore",
                        old.cluster_id
                    ),
                    "find out who did that; if this restore is still wanted, run it again",
                ));
            }
        }
        Ok(())
    }

    /// Corrects the restored state's source and log position in the files that [`Fence::raise`]
    /// wrote, if either has changed.
    pub async fn revise_restored_position(&self, descent: &Provenance) -> Result<(), BackupError> {
        for old in &self.olds {
            let name = (&*old.directory(), &*old.file_name("ready"));
            revision::write_revision_if_changed(&old.place, name, descent, &self.keys).await?;
        }
        Ok(())
    }

    /// What to tell an operator whose restore has failed after [`Fence::raise`].
    pub fn advice_to_lift_fence(&self) -> String {
        let commands: Vec<_> = self.olds.iter().map(OldCluster::lift_command).collect();
        format!(
            "the fence stands, so the old cluster takes no writes; run the restore again, or lift it with {}",
            commands.join(" and ")
        )
    }

    /// Waits until each old cluster has stopped, or has archived all its writes from before it saw
    /// the fence.
    pub async fn await_last_writes(
        &self,
        mut note: impl FnMut(String),
    ) -> Result<FenceConfirmations, BackupError> {
        let mut last_writes = FenceConfirmations::default();
        for old in &self.olds {
            let Some(life) = old.liveness().await? else {
                continue;
            };
            let (id, rest) = (
                &old.cluster_id,
                life.time_until_presumed_stopped(old.place.probe().await?.now),
            );
            if rest.is_zero() {
                continue;
            }
            note(format!(
                "waiting for cluster {id} to see the fence, or to stay silent for {} seconds",
                rest.as_secs() + 1
            ));
            match self.await_confirmation_or_stop(life, Instant::now() + rest).await? {
                FenceWaitOutcome::Confirmed => last_writes.confirmed.extend([id.clone()]),
                FenceWaitOutcome::Stopped => {}
                FenceWaitOutcome::TimedOut => last_writes.warnings.push(format!(
                    "cluster {id} still runs, and has not confirmed the fence; stop it, because the new cluster lacks \
                     what it does from now on"
                )),
            }
        }
        Ok(last_writes)
    }

    async fn await_confirmation_or_stop(
        &self,
        mut life: Liveness,
        mut silent_at: Instant,
    ) -> Result<FenceWaitOutcome, BackupError> {
        let give_up = Instant::now() + life.heartbeat_timeout() * 3;
        let archive = LogArchive::new(&life.place, &life.cluster_id);
        let (mut fenced_at, mut newest) = (None, None);
        while Instant::now() < give_up {
            if life
                .end
                .as_ref()
                .is_some_and(|end| end.replaced_by.as_ref() == Some(&self.new_id))
            {
                let fenced_at = *fenced_at.get_or_insert(life.log_clock());
                newest = archive.newest(newest.as_ref(), 0).await?;
                if newest.as_ref().is_none_or(|file| file.time > fenced_at) {
                    reached!("fence.confirmed");
                    return Ok(FenceWaitOutcome::Confirmed);
                }
            }
            if life.stop().is_some() || Instant::now() >= silent_at {
                return Ok(FenceWaitOutcome::Stopped);
            }
            sleep(POLL_INTERVAL).await;
            if life.refresh().await? {
                silent_at = Instant::now() + life.heartbeat_timeout();
            }
        }
        Ok(FenceWaitOutcome::TimedOut)
    }
}

/// A request to lift a fence or a restore's claim.
pub struct LiftFenceRequest {
    /// The cluster that is to take writes again.
    pub cluster_id: String,
    /// The ID of the replacement cluster, if the operator has declared that it was only a test.
    pub test: Option<String>,
    /// The time now.
    pub now: Millis,
}

impl Generations {
    /// Lets a replaced cluster accept writes again, by lifting a restore's fence or claim on it.
    /// The replacement then counts as a test copy. Returns the replacement's ID, or `None` if there
    /// was nothing to lift.
    ///
    /// # Errors
    /// Also if the successor may have served real users, whose erasures would then be lost.
    pub async fn lift(&mut self, lifting: &LiftFenceRequest) -> Result<Option<String>, BackupError> {
        let id = &lifting.cluster_id;
        let Some(last) = self
            .members
            .get(id)
            .and_then(GenerationFiles::last_fence_attempt)
            .filter(|last| !last.lift.exists())
        else {
            return match self.fence_location(id).await? {
                Some(_) => Ok(None),
                None => Err(RefusalKind::Input.because(
                    format!("the backup location has nothing of cluster {id}"),
                    "name the old cluster and its location; `holdfast backup list` shows the clusters",
                )),
            };
        };
        let named = last.claim.value().map(|one| &one.cluster_id);
        let new_id = named
            .or(last.ready.value().map(|one| &one.cluster_id))
            .cloned()
            .unwrap_or_default();
        if last.ready.exists() {
            self.require_successor_unused(lifting, &new_id).await?;
        }
        let mark = FenceMarker {
            cluster_id: new_id.clone(),
            time: lifting.now,
        };
        let mut olds = Vec::new();
        for (cluster_id, member) in &self.members {
            if let Some((number, last)) = member.attempts.iter().next_back()
                && (cluster_id == id || last.claim.value().is_some_and(|one| one.cluster_id == new_id))
            {
                let (cluster_id, place, number) = (cluster_id.clone(), member.place.clone(), *number);
                olds.push(OldCluster {
                    cluster_id,
                    place,
                    number,
                });
                olds[olds.len() - 1].require_key(&self.keys).await?;
            }
        }
        for old in olds {
            let name = (&*old.directory(), &*old.file_name("lift"));
            if let Some(why) = file::write_once(&old.place, name, &mark, &self.keys)
                .await?
                .distrust_reason()
            {
                return Err(BackupError::Key(why.to_owned()));
            }
        }
        Ok(Some(new_id))
    }

    /// Fails unless the replacement cluster has never run, or the operator has declared it a test.
    async fn require_successor_unused(
        &mut self,
        lifting: &LiftFenceRequest,
        new_id: &str,
    ) -> Result<(), BackupError> {
        let line = self.follow_successors(&lifting.cluster_id).await?;
        if let Some(third) = line.clusters.get(2) {
            return Err(RefusalKind::State.because(
                format!("cluster {new_id} has replaced this one, and was itself replaced by {third}"),
                format!("lift the fence of cluster {new_id} first"),
            ));
        }
        if lifting.test.as_deref() == Some(new_id) {
            return Ok(());
        }
        let why = match (line.gaps.first(), Liveness::find(&self.places, new_id).await?) {
            (Some(gap), _) => gap.clone(),
            (None, None) => return Ok(()),
            (None, Some(life)) => {
                let erased = Ledger::new(&life.place, new_id)
                    .has_changes_to_reapply(&self.keys)
                    .await?;
                let what = if erased {
                    ", and has erased people or changed deletions or holds"
                } else {
                    ""
                };
                format!("cluster {new_id} has run until {}{what}", time_text(life.written))
            }
        };
        Err(RefusalKind::State.because(
            format!("{why}. The old cluster lacks all that has happened there"),
            format!(
                "if it was only a test, stop it, and add --not-erasures-of {new_id}; if it has served real users, keep it, \
                 or go back with `holdfast backup restore --replace`, which re-applies its erasures and bans"
            ),
        ))
    }
}
