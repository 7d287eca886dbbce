//! Deletes the backups and the archived log of one cluster. Its ledger and its generation records
//! stay, because other restores need them, and they contain only ids and times.

use std::collections::BTreeSet;

use holdfast_types::Millis;

use super::choice::clusters_with_backups;
use super::{Generations, Liveness, Role};
use crate::{BackupError, InitialRestrictionsRecord, LogArchive, Manifest, Place, RefusalKind, time_text};

/// The backups and log files of one cluster that are to be deleted.
pub struct ClusterFileRemoval {
    place: Place,
    archive: LogArchive,
    start: InitialRestrictionsRecord,
    /// The complete backups, oldest first.
    pub backups: Vec<Manifest>,
    /// The number of files of the archived log.
    pub log_files: usize,
}

impl Generations {
    /// Lists the files of a cluster to delete from a backup location. With `even_if_last`, this is
    /// allowed even if the cluster has no replacement with a backup.
    ///
    /// # Errors
    /// Also if the cluster may still run, or these are the last backups of its accounts.
    pub async fn removal(
        &mut self,
        place: &Place,
        cluster_id: &str,
        even_if_last: bool,
    ) -> Result<ClusterFileRemoval, BackupError> {
        if !place.knows(cluster_id).await?
            && !InitialRestrictionsRecord::new(place, cluster_id).exists().await?
        {
            return Err(RefusalKind::Input.because(
                format!("{} has nothing of cluster {cluster_id}", place.shown()),
                "`holdfast backup list` shows the clusters",
            ));
        }
        if let Some(mut life) = Liveness::find(std::slice::from_ref(place), cluster_id).await?
            && life.may_still_be_running().await?
        {
            return Err(RefusalKind::State.because(
                format!(
                    "cluster {cluster_id} may still run: it wrote to the backup location at {}",
                    time_text(life.written)
                ),
                format!(
                    "stop it, and wait for {} seconds",
                    life.heartbeat_timeout().as_secs()
                ),
            ));
        }
        let archive = LogArchive::new(place, cluster_id);
        let listed = place.list().await?.into_iter();
        let backups = listed.filter_map(|backup| backup.manifest);
        let backups: Vec<_> = backups.filter(|one| one.cluster_id == cluster_id).collect();
        if !even_if_last && !backups.is_empty() {
            self.require_successor_backup(cluster_id).await?;
        }
        let log_files = archive.files().await?.len();
        if log_files > 0 && self.originals_of_copy(cluster_id).is_none() {
            self.require_no_predecessor_backup(cluster_id, even_if_last)
                .await?;
        }
        Ok(ClusterFileRemoval {
            place: place.clone(),
            log_files,
            archive,
            start: InitialRestrictionsRecord::new(place, cluster_id),
            backups,
        })
    }

    /// Fails if a cluster that this one has replaced still has a backup. A restore of that backup
    /// needs this cluster's log to find later bans. With `accepts_doubt`, an unreadable backup
    /// location counts as empty.
    async fn require_no_predecessor_backup(
        &mut self,
        cluster_id: &str,
        accepts_doubt: bool,
    ) -> Result<(), BackupError> {
        let (mut next, mut seen) = (vec![cluster_id.to_owned()], BTreeSet::new());
        while let Some(id) = next.pop() {
            let descent = self.members.get(&id).and_then(|one| one.origin.value());
            let olds = descent.or(self.provenance(&id)).map(|one| one.replaces.clone());
            for (old, location) in olds
                .into_iter()
                .flatten()
                .filter(|(old, _)| seen.insert(old.clone()))
            {
                if let (None, Some(location)) = (self.fence_location(&old).await?, location)
                    && let Some(why) = self
                        .open_and_add_place(&location)
                        .await
                        .filter(|_| !accepts_doubt)
                {
                    return Err(RefusalKind::State.because(
                        format!("the earlier cluster {old} may have backups that need this log: {why}"),
                        "if they are gone, add --even-if-last",
                    ));
                }
                for place in &self.places {
                    if clusters_with_backups(place).await?.contains(&old) {
                        return Err(RefusalKind::State.because(
                            format!(
                                "a restore of the earlier cluster {old} needs this log for its later bans"
                            ),
                            format!(
                                "first run `holdfast backup delete {} --cluster {old}`",
                                place.shown()
                            ),
                        ));
                    }
                }
                next.push(old);
            }
        }
        Ok(())
    }

    async fn require_successor_backup(&mut self, cluster_id: &str) -> Result<(), BackupError> {
        let (line, role) = (
            self.follow_successors(cluster_id).await?,
            self.cluster_role(cluster_id, false),
        );
        let why = match role {
            Role::Copy => return Ok(()),
            Role::Replaced(_) => {
                for place in &self.places {
                    if line.gaps.is_empty() && clusters_with_backups(place).await?.contains(line.newest_id())
                    {
                        return Ok(());
                    }
                }
                let young = format!("its successor {} has no complete backup yet", line.newest_id());
                line.gaps.first().cloned().unwrap_or(young)
            }
            _ => "no cluster is known to have replaced it".to_owned(),
        };
        Err(RefusalKind::State.because(
            format!("these may be the last backups of the people in cluster {cluster_id}: {why}"),
            "if you are sure that no one needs them, add --even-if-last",
        ))
    }
}

impl ClusterFileRemoval {
    /// Deletes the files. After a failure, running the removal again deletes the rest.
    ///
    /// # Errors
    /// If the backup location refuses, as a locked bucket does.
    pub async fn delete_cluster_files(&self) -> Result<(), BackupError> {
        for manifest in &self.backups {
            self.place.delete_backup_manifest_last(manifest).await?;
        }
        self.start.delete_before(Millis(u64::MAX)).await?;
        self.archive.delete(|_| true).await
    }
}
