//! Chooses the backup that a restore starts from. Unless the operator names a cluster, the backup
//! comes from the cluster that was the current one at the wanted point in time.

use std::collections::BTreeSet;

use holdfast_consensus::PointInTime;
use holdfast_text::shell_quote;

use super::{Generations, Provenance};
use crate::{BackupError, LogArchive, Manifest, Place, RefusalKind, time_text};

/// The operator's choice of the state to restore: backup, cluster and point in time.
#[derive(Debug, Clone, Default)]
pub struct BackupQuery {
    /// The backup. Without a point in time, it is restored as it is.
    pub name: Option<String>,
    /// Only backups of this cluster are considered.
    pub cluster_id: Option<String>,
    /// The point in time to restore. Default: the newest state.
    pub moment: Option<PointInTime>,
}

/// A backup, and the point in time up to which the archived log continues it.
#[derive(Debug, Clone)]
pub struct ChosenBackup {
    /// The location of the backup. It may differ from the one that the operator has named.
    pub place: Place,
    /// The backup.
    pub manifest: Manifest,
    /// How far to replay the archived log. `None`: restore only the backup.
    pub until: Option<PointInTime>,
}

/// The clusters that have a complete backup in a backup location.
pub(super) async fn clusters_with_backups(place: &Place) -> Result<BTreeSet<String>, BackupError> {
    let backups = place.list().await?.into_iter();
    Ok(backups
        .filter_map(|backup| Some(backup.manifest?.cluster_id))
        .collect())
}

impl Generations {
    /// Finds the backup, beginning in this backup location.
    ///
    /// # Errors
    /// Also if there is none, or it is not clear which cluster is meant.
    pub async fn choose(&mut self, place: &Place, wanted: &BackupQuery) -> Result<ChosenBackup, BackupError> {
        let newest = match (&wanted.name, &wanted.cluster_id) {
            (None, None) if !self.members.is_empty() => self.current_cluster_at(place, wanted.moment).await?,
            _ => None,
        };
        let Some((cluster_id, gaps)) = newest else {
            return self.choose_in_location(place, wanted).await;
        };
        let wanted = BackupQuery {
            cluster_id: Some(cluster_id.clone()),
            ..wanted.clone()
        };
        for place in [place].into_iter().chain(&self.places) {
            let backups = place
                .list()
                .await?
                .into_iter()
                .filter_map(|backup| backup.manifest);
            let mut own = backups.filter(|one| one.cluster_id == cluster_id);
            if own.any(|one| one.is_at_or_before(wanted.moment.unwrap_or(PointInTime::Newest))) {
                return self.choose_in_location(place, &wanted).await;
            }
        }
        // No backup seems old enough. Try the cluster's own location anyway, because a backup from
        // before a clock correction shows a wrong time.
        let home = self.fence_location(&cluster_id).await?;
        let chosen = self
            .choose_in_location(home.as_ref().unwrap_or(place), &wanted)
            .await;
        match (chosen, self.provenance(&cluster_id).filter(|one| !one.is_copy)) {
            (Err(BackupError::Invalid(why)), Some(descent)) => {
                Err(no_usable_backup_error(descent, gaps.first().unwrap_or(&why)))
            }
            (Err(BackupError::Invalid(why)), None) => {
                Err(BackupError::Invalid(gaps.first().cloned().unwrap_or(why)))
            }
            (chosen, _) => chosen,
        }
    }

    /// The ID of the cluster that was the current one at a point in time, and messages about files
    /// that could not be read. `None`: the clusters in the backup location do not form a single
    /// chain of replacements.
    async fn current_cluster_at(
        &mut self,
        place: &Place,
        moment: Option<PointInTime>,
    ) -> Result<Option<(String, Vec<String>)>, BackupError> {
        let (mut heads, mut gaps) = (BTreeSet::new(), Vec::new());
        for root in self.successor_chain_roots(place).await? {
            let line = self.follow_successors(&root).await?;
            heads.insert(line.newest_id().clone());
            gaps.extend(line.gaps.last().cloned());
        }
        let (Some(mut newest), true) = (heads.pop_first(), heads.is_empty()) else {
            return Ok(None);
        };
        let mut seen = BTreeSet::new();
        while let Some(PointInTime::Time(time)) = moment
            && seen.insert(newest.clone())
            && let Some(descent) = self
                .provenance(&newest)
                .filter(|one| time < one.time && !one.is_copy)
        {
            let mut replaced = descent.replaces.clone();
            let (Some((old, location)), true) = (replaced.pop_first(), replaced.is_empty()) else {
                return Ok(None);
            };
            gaps.clear();
            if let (None, Some(location)) = (self.fence_location(&old).await?, location) {
                let why = self.open_and_add_place(&location).await;
                gaps.extend(why.map(|why| {
                    format!("that time belongs to cluster {old}, whose backup location cannot be read: {why}")
                }));
            }
            newest = old;
        }
        if let Some(PointInTime::Time(time)) = moment
            && let Some(origin) = self.members.get(&newest).map(|one| &one.origin)
            && let Some(why) = origin
                .distrust_reason()
                .filter(|_| origin.value().is_some_and(|one| time < one.time))
        {
            gaps.insert(0, format!("that time is before cluster {newest}, but {why}"));
        }
        Ok(Some((newest, gaps)))
    }

    /// The clusters in a backup location from which the search for the newest replacement starts.
    /// Test copies are left out, unless there is no other cluster.
    async fn successor_chain_roots(&self, place: &Place) -> Result<BTreeSet<String>, BackupError> {
        let mut roots = clusters_with_backups(place).await?;
        for (id, member) in &self.members {
            // A restored cluster counts even if its first backup is not complete yet.
            if member.origin.exists()
                && member.place.location() == place.location()
                && Some(id) != self.new_id.as_ref()
            {
                roots.insert(id.clone());
            }
        }
        if roots.is_empty() {
            // Even if a location's backups were deleted, its records still name the cluster that
            // replaced the old one.
            let own = self
                .members
                .iter()
                .filter(|(_, one)| one.place.location() == place.location());
            roots.extend(
                own.map(|(id, _)| id.clone())
                    .filter(|id| self.successor(id).is_some()),
            );
        }
        let mut others = BTreeSet::from_iter(self.test_copies());
        for (id, last) in self
            .members
            .iter()
            .filter_map(|(id, one)| Some((id, one.last_fence_attempt()?)))
        {
            let Some(ready) = last.ready.value().filter(|_| !last.lift.exists()) else {
                continue;
            };
            others.extend(
                ready
                    .relatives
                    .iter()
                    .filter(|(_, counts)| !**counts)
                    .map(|(id, _)| id.clone()),
            );
            // Rule out a cluster whose replacement is a candidate too, even if the record of that
            // replacement is not authenticated. Restoring the newest cluster must not need the
            // backup keys of earlier ones.
            others.extend(roots.contains(&ready.cluster_id).then(|| id.clone()));
        }
        let rest = &roots - &others;
        Ok(if rest.is_empty() { roots } else { rest })
    }

    async fn choose_in_location(
        &self,
        place: &Place,
        wanted: &BackupQuery,
    ) -> Result<ChosenBackup, BackupError> {
        let pick = async |moment: Option<PointInTime>, cluster_id: Option<&str>| match &wanted.name {
            Some(name) => Ok::<_, BackupError>((place.manifest(name).await?, moment)),
            None => {
                let until = moment.unwrap_or(PointInTime::Newest);
                Ok((place.newest(until, cluster_id).await?, Some(until)))
            }
        };
        let (mut moment, mut cluster_id) = (wanted.moment, wanted.cluster_id.clone());
        // If the cluster's clock was once set back, its log and its backups do not show true times.
        if let Some(PointInTime::Time(time)) = moment {
            let (any, _) = match pick(moment, cluster_id.as_deref()).await {
                Ok(found) => found,
                Err(error) => pick(None, cluster_id.as_deref()).await.map_err(|_| error)?,
            };
            moment = Some(
                LogArchive::new(place, &any.cluster_id)
                    .resolve_point_in_time(time, &self.keys)
                    .await?,
            );
            cluster_id = Some(any.cluster_id);
        }
        let (manifest, until) = pick(moment, cluster_id.as_deref()).await?;
        if until.is_some_and(|until| !manifest.is_at_or_before(until)) {
            return Err(RefusalKind::Input.because(
                format!(
                    "the backup {} is newer than that point in time, so the restore cannot begin with it",
                    manifest.name
                ),
                "leave out the name, and a suitable backup is chosen",
            ));
        }
        Ok(ChosenBackup {
            place: place.clone(),
            manifest,
            until,
        })
    }
}

/// The error for a restored cluster that has no backup for the wanted time. The newest state of the
/// cluster that it replaced is no substitute: that state lacks later writes, and may contain the
/// mistake that the restore undid.
fn no_usable_backup_error(new: &Provenance, why: &str) -> BackupError {
    let (id, since) = (&new.cluster_id, time_text(new.time));
    let place = shell_quote(new.from_place.as_deref().unwrap_or("PLACE"));
    // Suggest the options that excluded changes from the earlier restore. Without them, a new
    // restore would lift later bans and re-apply the mistake.
    let actors = new.spared_actors.iter();
    let mut spared: String = actors
        .map(|actor| format!(" --spare-by-actor={}", shell_quote(actor)))
        .collect();
    if new.has_spared_lines {
        spared += " --with-plan PLAN";
    }
    if !spared.is_empty() {
        spared += " --reason TEXT";
    }
    RefusalKind::State.because(
        format!("cluster {id} is generation {} since {since}, but none of its backups can be used: {why}", new.generation),
        format!(
            "its archived log can be restored only from its first full backup on; if it still runs, let that backup \
             complete; if one of its nodes is left, `holdfast recover` keeps its writes; as a last resort, and never for a \
             test, you can replace it and give up all its writes since {since}, except archived erasures and bans: \
             `holdfast backup restore {place} --config FILE --replace --fence {id} --cluster {} --to-index {}{spared}`, \
             with any --spare of its own restore",
            new.from, new.log_index
        ),
    )
}
