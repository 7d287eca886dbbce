//! The checks of a restore that are possible before the copy, which can take hours.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_backup::{
    AvailableState, BackupError, ClusterFamily, Generations, LaterErasures, Liveness, LogArchive, Place,
    Provenance, RefusalKind, time_text,
};
use holdfast_consensus::LogPosition;
use holdfast_storage::engine::View;
use holdfast_storage::schema::ledger::{self, Stages};
use holdfast_text::shell_quote;
use holdfast_types::Millis;
use serde_json::{Value, json};

use crate::load::ReplayEstimate;
use crate::metadata::RestoredStateMetadata;
use crate::newest_state::{require_no_later_activity, require_no_successor};
use crate::options::{Origin, Purpose, RestoreHost, RestoreOptions};
use crate::root_key::DataKeys;

/// A restore that has passed the read-only checks.
pub struct Preflight<'o> {
    pub(crate) options: &'o RestoreOptions,
    pub(crate) origin: Origin,
    pub(crate) generations: Generations,
    pub(crate) kin: ClusterFamily,
    /// The meta column family of the backup or of the surviving node.
    pub(crate) metadata: RestoredStateMetadata,
    /// The new cluster's backup location. Set only for a restore with `--replace` or `--copy`,
    /// which records its origin there.
    pub(crate) new_place: Option<Place>,
    /// The clusters to replace, each with the location in which its nodes check for a fence.
    pub(crate) replaces: BTreeMap<String, Option<Place>>,
    /// The clusters that the new one is a copy of.
    pub(crate) copy_of: Vec<String>,
    /// The operator's decisions, for the audit log.
    pub(crate) decisions: Vec<Value>,
}

impl<'o> Preflight<'o> {
    /// Runs all checks that do not need the restored state. It writes nothing.
    ///
    /// # Errors
    /// If a check fails, or a backup location is unreachable.
    pub async fn check(
        options: &'o RestoreOptions,
        origin: Origin,
        mut generations: Generations,
        host: &mut dyn RestoreHost,
    ) -> Result<Self, BackupError> {
        let kin = generations
            .family(origin.cluster_id(), &options.relatives)
            .await?;
        let mut reach = match &origin {
            Origin::Backup(chosen) => Some(ReplayEstimate::estimate(chosen, &kin.keys).await?),
            Origin::Survivor { .. } => None,
        };
        if let (Origin::Backup(chosen), Some(reach)) = (&origin, &mut reach) {
            require_no_successor(&kin, chosen, reach)?;
            // Fail before the copy. A later refusal would leave this restore's claim on the old
            // cluster, which blocks other restores.
            if let Some(error) = reach.expected_error.take().filter(|_| options.purpose.is_some()) {
                return Err(error);
            }
        }
        let metadata = RestoredStateMetadata::read(&origin, &kin.keys).await?;
        let latest = reach.as_ref().map_or(metadata.time(), |reach| reach.time);
        let mut preflight = Preflight {
            options,
            origin,
            generations,
            kin,
            metadata,
            new_place: None,
            replaces: BTreeMap::new(),
            copy_of: Vec::new(),
            decisions: Vec::new(),
        };
        let later = preflight
            .read_ledgers(AvailableState::EarlierMeta(latest), &preflight.metadata.meta)
            .await?;
        if let Some(purpose) = options.purpose {
            Box::pin(preflight.check_purpose(purpose, &later)).await?;
        }
        if let (Origin::Backup(chosen), Some(reach)) = (&preflight.origin, &reach) {
            match require_no_later_activity(&preflight.kin, chosen, reach).await {
                // A restore without `--replace` or `--copy` replaces no cluster, so it only warns.
                Err(BackupError::Refused(one)) if options.purpose.is_none() => {
                    host.note(format!("warning: {}", one.why))
                }
                other => other?,
            }
        }
        if let Some(warning) = preflight.stale_survivor_warning().await? {
            host.note(warning);
        }
        preflight.require_options_match_earlier_attempt()?;
        Box::pin(preflight.check_root_key(&later)).await?;
        Ok(preflight)
    }

    /// Warns of each old cluster that did not shut down cleanly. The report says so too, but only
    /// after a copy that may take hours.
    pub(crate) async fn warn_of_unclean_shutdowns(
        &self,
        host: &mut dyn RestoreHost,
    ) -> Result<(), BackupError> {
        for id in self
            .replaces
            .keys()
            .filter(|_| matches!(self.origin, Origin::Backup(_)))
        {
            if let Some(life) = Liveness::find(&self.kin.places, id).await?
                && life.stop().is_none()
            {
                host.note(format!(
                    "cluster {id} has not shut down cleanly, so its backup location may lack its last changes; if it no longer \
                     runs, first run `holdfast backup archive {} DATA_DIR` for each directory that is left",
                    shell_quote(life.place().shown())
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn later_generations(&self) -> impl Iterator<Item = &Provenance> {
        self.kin
            .successors
            .iter()
            .filter_map(|id| self.generations.provenance(id))
    }

    /// Reads the ledgers. Fails if erasures may be missing, unless the operator has accepted that.
    pub(crate) async fn read_ledgers(
        &self,
        known: AvailableState,
        view: &dyn View,
    ) -> Result<LaterErasures, BackupError> {
        let (mut later, options) = (Box::pin(self.kin.read_ledgers(known, view)).await?, self.options);
        if let Some(gap) = self
            .kin
            .gaps
            .first()
            .filter(|_| !options.accepts_gaps && !options.without_fence)
        {
            let option = match options.purpose {
                Some(Purpose::Replace) => "--no-fence",
                _ => "--accept-missing-erasures",
            };
            return Err(RefusalKind::State.because(
                format!("erased and banned people might come back: {gap}"),
                format!(
                    "--ledger PLACE names a location that has moved, and --key-file FILE another key; if it is lost for \
                     good, add {option} --reason TEXT"
                ),
            ));
        }
        if let Some(doubt) = later.distrust_reason(options.accepts_gaps) {
            return Err(doubt.into());
        }
        later.gaps.extend(self.kin.gaps.iter().cloned());
        Ok(later)
    }

    /// Whether the restore needs the data keys: it changes accounts, or the new cluster is meant to
    /// serve at once.
    pub(crate) fn needs_data_keys(&self, later: &LaterErasures) -> bool {
        let options = self.options;
        options.purpose.is_some() || later.has_changes() || options.pause_ms > 0 || !options.spared.is_empty()
    }

    async fn check_root_key(&self, later: &LaterErasures) -> Result<(), BackupError> {
        let (options, is_needed) = (self.options, self.needs_data_keys(later));
        match DataKeys::open(&self.metadata.meta, options, is_needed).await {
            // Ignore the result for a surviving node: its unapplied entries may change the keys,
            // and the full check follows within seconds.
            _ if matches!(self.origin, Origin::Survivor { .. }) => Ok(()),
            // The keys may have changed between the backup and the point in time.
            Err(_) if options.root.keys.is_some() => {
                let then = self
                    .metadata
                    .replayed_to_target_time(&self.origin, &self.kin)
                    .await?;
                DataKeys::open(&then.meta, options, is_needed).await.map(drop)
            }
            tried => tried.map(drop),
        }
    }

    async fn check_purpose(&mut self, purpose: Purpose, later: &LaterErasures) -> Result<(), BackupError> {
        let (stages, own) = (
            ledger::stages(&self.metadata.meta)?.value,
            self.origin.cluster_id().to_owned(),
        );
        let answers = self.kin.lineage.decisions(&stages);
        let is_open = |id: &&String| {
            let is_told = self.kin.joined.contains(*id) || self.generations.is_in_any_provenance(id);
            !is_told && !answers.contains_key(*id) && !stages.ancestors.contains(id)
        };
        if let Some(other) = later.related.iter().find(is_open) {
            let last = Liveness::find(&self.kin.places, other)
                .await?
                .map(|life| time_text(life.log_clock()));
            return Err(RefusalKind::State.because(
                format!(
                    "cluster {other} is related to this one by a restore that did not say what it was for. It has run \
                     until {}",
                    last.as_deref().unwrap_or("an unknown time")
                ),
                format!("add --erasures-of {other} if it has served real users, or --not-erasures-of {other} if it was a test; no later restore asks again"),
            ));
        }
        let mut originals = BTreeSet::from_iter(stages.copy_of.clone());
        originals.extend(self.generations.originals_of_copy(&own).unwrap_or_default());
        match purpose {
            Purpose::Copy => {
                originals.extend(stages.ancestors.iter().chain(&self.kin.joined).cloned());
                self.decisions.push(json!({ "copy": own }));
            }
            Purpose::Replace => {
                Box::pin(self.find_clusters_to_fence(&stages, &originals, &answers, later)).await?
            }
        }
        self.copy_of = originals.into_iter().collect();
        if let Some(name) = &self.options.new_place {
            let place = Place::open(name).map_err(|error| {
                RefusalKind::Input.because(
                    format!("the backup location in the configuration cannot be used: {error}"),
                    "create it, or correct the configuration",
                )
            })?;
            let place = self
                .new_place
                .insert(place.with_settings_of(self.kin.places.first()));
            place.require_no_files_of_originals(&self.copy_of).await?;
        }
        Ok(())
    }

    /// Finds the clusters whose writes this restore must stop (fence): the last cluster in each
    /// chain of replacements whose erasures are re-applied. That includes an ancestor that was
    /// never replaced, so that no later restore takes it for the newest cluster.
    async fn find_clusters_to_fence(
        &mut self,
        stages: &Stages,
        originals: &BTreeSet<String>,
        answers: &BTreeMap<String, bool>,
        later: &LaterErasures,
    ) -> Result<(), BackupError> {
        for head in &self.kin.heads {
            let home = self.generations.fence_location(head).await?;
            // A cluster that never had a backup location does not check for a fence.
            if home.is_some() || stages.is_kept || head != self.origin.cluster_id() {
                self.replaces.insert(head.clone(), home);
            }
        }
        // Also fence related clusters that were restored as replacements. A restore without
        // `--replace` or `--copy` may have taken over from one of them.
        let is_replacement = |id: &&String| {
            self.generations.provenance(id).is_some() && self.generations.originals_of_copy(id).is_none()
        };
        let replacements = later.related.iter().filter(is_replacement);
        for old in stages
            .ancestors
            .iter()
            .chain(replacements)
            .filter(|_| originals.is_empty())
        {
            if self.generations.has_no_successor(old)
                && answers.get(old) != Some(&false)
                && let Some(home) = self.generations.fence_location(old).await?
            {
                self.replaces.insert(old.clone(), Some(home));
            }
        }
        if let Some(other) = self
            .options
            .running
            .iter()
            .find(|id| !self.replaces.contains_key(*id))
        {
            let replaced = Vec::from_iter(self.replaces.keys().cloned()).join(" and ");
            return Err(RefusalKind::Input.because(
                format!(
                    "--fence: this restore does not replace cluster {other}, but {}",
                    if replaced.is_empty() {
                        "none with a backup location"
                    } else {
                        &replaced
                    }
                ),
                "`holdfast backup list` shows the generations",
            ));
        }
        self.refuse_node_of_replaced_cluster()?;
        let replaced = Vec::from_iter(self.replaces.keys());
        self.decisions
            .push(json!({ "replace": replaced, "fence": !self.options.without_fence }));
        self.require_log_decryption_keys().await
    }

    /// Returns a warning if the backup location has acknowledged writes that the surviving node
    /// lacks.
    async fn stale_survivor_warning(&self) -> Result<Option<String>, BackupError> {
        let Origin::Survivor {
            cluster_id, survivor, ..
        } = &self.origin
        else {
            return Ok(None);
        };
        for place in self
            .kin
            .places
            .iter()
            .filter(|_| self.options.purpose == Some(Purpose::Replace))
        {
            let (archive, own) = (LogArchive::new(place, cluster_id), survivor.last_log.index);
            let warning = |what: &str, end: u64| {
                format!(
                    "warning: this node's log ends at entry {own}, but {what} goes on until entry {end}; \
                     `holdfast backup restore {}` keeps those writes",
                    place.shown()
                )
            };
            if let Some(end) = archive.newest(None, own).await?.filter(|end| end.last > own) {
                return Ok(Some(warning("the archived log", end.last)));
            }
            let backups = place.list().await?.into_iter().filter_map(|one| one.manifest);
            let ends = backups
                .filter(|one| one.cluster_id == *cluster_id)
                .filter_map(|one| Some((one.shard().ok()?.position().index, one.name)));
            if let Some((end, name)) = ends.max().filter(|(end, _)| *end > own) {
                return Ok(Some(warning(&format!("the backup {name}"), end)));
            }
        }
        Ok(None)
    }

    /// Refuses a surviving node of a replaced cluster. Its directory looks like any other, so the
    /// operator may have chosen it by mistake.
    fn refuse_node_of_replaced_cluster(&self) -> Result<(), BackupError> {
        match (&self.origin, self.kin.successors.last()) {
            (Origin::Survivor { cluster_id, .. }, Some(newest)) if !self.options.running.contains(newest) => {
                Err(RefusalKind::State.because(
                    format!(
                        "this node's state is not the newest: cluster {cluster_id} was replaced, and {newest} is the \
                         newest generation"
                    ),
                    format!("recover or restore cluster {newest}; to use this node and lose the later writes, add --fence {newest}"),
                ))
            }
            _ => Ok(()),
        }
    }

    /// Fails if the backup key for a later archived log is missing. The restore could not re-apply
    /// the bans in that log, and so would lift them.
    async fn require_log_decryption_keys(&self) -> Result<(), BackupError> {
        let line = [&self.kin.lineage.cluster_id]
            .into_iter()
            .chain(&self.kin.successors);
        for cluster_id in line.filter(|_| !self.options.accepts_gaps) {
            for place in &self.kin.places {
                let archive = LogArchive::new(place, cluster_id);
                if let Some(newest) = archive.newest(None, self.metadata.position.index).await? {
                    archive.require_key(&newest, &self.kin.keys).await.map_err(|error| match error {
                        BackupError::Key(why) => RefusalKind::Input.because(
                            format!("the later bans of cluster {cluster_id} cannot be read: {why}"),
                            "add that key with --key-file FILE; if it is lost, add --accept-missing-erasures --reason TEXT",
                        ),
                        other => other,
                    })?;
                }
            }
        }
        Ok(())
    }

    /// Fails if the options contradict what an earlier attempt has recorded for this cluster ID.
    fn require_options_match_earlier_attempt(&self) -> Result<(), BackupError> {
        let (id, place) = (
            self.options.new_cluster_id(),
            self.new_place.as_ref().map(Place::location),
        );
        let Some(earlier) = self.generations.provenance_of_earlier_attempt(&id) else {
            return Ok(());
        };
        // Later restores read which changes were excluded (spared) from the first attempt's record.
        // So this attempt must not exclude more than that record shows.
        let sparing = &self.options.sparing;
        let spares_more = sparing.has_lines() || !sparing.actors.is_subset(&earlier.spared_actors);
        if spares_more && !earlier.has_spared_lines && !earlier.is_copy {
            return Err(RefusalKind::Input.because(
                format!("cluster.id: {id} was already restored with fewer changes spared"),
                "take a new id from `uuidgen`",
            ));
        }
        let (purpose, word) = match earlier.is_copy {
            true => (Purpose::Copy, "--copy"),
            false => (Purpose::Replace, "--replace"),
        };
        if self.options.purpose == Some(purpose) && earlier.place == place {
            return Ok(());
        }
        Err(RefusalKind::Input.because(
            format!(
                "cluster.id: {id} was already restored with {word} and the backup location {}",
                earlier.place.as_deref().unwrap_or("none")
            ),
            "keep both, or take a new id from `uuidgen`",
        ))
    }

    /// The record of the new cluster's generation and origin. `None`: the restore has neither
    /// `--replace` nor `--copy`.
    pub(crate) fn provenance(
        &self,
        position: LogPosition,
        log_time: Millis,
        later: &LaterErasures,
        now: Millis,
    ) -> Option<Provenance> {
        let is_copy = self.options.purpose? == Purpose::Copy;
        let replaced = self
            .replaces
            .keys()
            .map(|id| self.generations.generation(id))
            .max();
        let tests = later.left_out.iter().map(|id| (id.clone(), false));
        let location =
            |(id, home): (&String, &Option<Place>)| (id.clone(), home.as_ref().map(Place::location));
        let mut relatives = self.kin.lineage.stored.clone();
        relatives.extend(self.options.relatives.clone().into_iter().chain(tests));
        Some(Provenance {
            cluster_id: self.options.new_cluster_id(),
            place: self.new_place.as_ref().map(Place::location),
            is_copy,
            generation: if is_copy { 1 } else { replaced.unwrap_or(1) + 1 },
            time: now,
            from: self.origin.cluster_id().to_owned(),
            from_place: match &self.origin {
                Origin::Backup(chosen) => Some(chosen.place.location()),
                Origin::Survivor { .. } => None,
            },
            log_index: position.index,
            log_term: position.term,
            log_time,
            replaces: self.replaces.iter().map(location).collect(),
            spared_actors: self.options.sparing.actors.clone(),
            has_spared_lines: self.options.sparing.has_lines(),
            relatives,
        })
    }
}
