//! Reads the changes of restrictions, credentials and identifiers that follow the restored state,
//! and re-applies them. They come from the log of the state's cluster, and from the logs of its
//! *successors*, the clusters that have replaced it.

mod related_clusters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_backup::{BackupError, Liveness};
use holdfast_consensus::{AmendableState, LogPosition, PointInTime};
use holdfast_machine::State;
use holdfast_markers::reached;
use holdfast_storage::engine::View;
use holdfast_storage::schema::ledger;
use holdfast_types::{Millis, counted};

use crate::account_history::{AccountHistory, RestorePoint};
use crate::comparison::{self, Outcome};
use crate::erasures::ErasureReplay;
use crate::log_reader::LogReader;
use crate::options::RestoreHost;
use crate::preflight::Preflight;
use crate::report::{Changes, LogArchiveCompleteness};

/// The changes after a restored state, as far as the logs have been read.
pub(crate) struct LaterChanges<'a> {
    preflight: &'a Preflight<'a>,
    /// The restored state, before any change is re-applied.
    pub(crate) view: Arc<dyn View>,
    since: Millis,
    /// The last log index of the restored state, if the newest state was asked for.
    newest_index: Option<u64>,
    /// The log of the state's cluster, followed by those of its successors.
    logs: Vec<LogReader<'a>>,
    /// The logs of the related clusters whose changes count. Only [`LaterChanges::reapply`] finds
    /// them.
    relatives: Vec<LogReader<'a>>,
    /// The log entry that each successor was restored to, see [`AccountHistory::starts`].
    starts: Vec<Option<RestorePoint>>,
    /// The recorded changes of each account. `None`: no later log entry is archived.
    history: Option<AccountHistory>,
    /// Why changes may be missing, apart from errors in reading the logs.
    pub(crate) unknown: Vec<String>,
    /// The clusters that have confirmed that the fence stopped their writes, and have archived
    /// every earlier write.
    pub(crate) fenced: BTreeSet<String>,
}

impl<'a> LaterChanges<'a> {
    pub(crate) fn after(
        preflight: &'a Preflight<'a>,
        (view, state, position): (Arc<dyn View>, State, LogPosition),
    ) -> Self {
        let (kin, since) = (&preflight.kin, state.stamp.millis());
        let successors = kin
            .successors
            .iter()
            .filter(|id| kin.lineage.relatives.get(*id) != Some(&false));
        let mut logs = vec![LogReader::after(kin, state, position)];
        let mut starts = Vec::new();
        for descent in successors.filter_map(|id| preflight.generations.provenance(id)) {
            let parent = logs.iter().position(|log| log.cluster_id() == descent.from);
            let fork = parent.map_or(since, |log| logs[log].fork).min(descent.log_time);
            let index = descent.log_index;
            let parent = parent.filter(|log| *log > 0 || index > position.index);
            starts.push(parent.map(|log| RestorePoint { log, index }));
            logs.push(LogReader::for_successor(kin, descent, fork));
        }
        LaterChanges {
            preflight,
            view,
            since,
            newest_index: preflight
                .origin
                .backup_if_restoring_newest()
                .map(|_| position.index),
            logs,
            relatives: Vec::new(),
            starts,
            history: None,
            unknown: Vec::new(),
            fenced: BTreeSet::new(),
        }
    }

    /// Notes that the state may not have applied the last log entries up to its position, so that
    /// the log readers cannot verify it against archived digests.
    pub(crate) fn with_possibly_unapplied_entries(mut self) -> Self {
        self.logs = self
            .logs
            .into_iter()
            .map(LogReader::with_possibly_unapplied_entries)
            .collect();
        self
    }

    pub(crate) fn history(&self) -> Option<&AccountHistory> {
        self.history.as_ref()
    }

    /// Returns the history, and creates an empty one if there is none yet.
    pub(crate) async fn get_or_create_history(
        &mut self,
        host: &mut dyn RestoreHost,
    ) -> Result<&mut AccountHistory, BackupError> {
        let history = match self.history.take() {
            Some(history) => history,
            None => {
                let root = self.preflight.options.root.keys.clone();
                let mut history =
                    AccountHistory::new(host.scratch()?, self.view.clone(), self.since, root).await?;
                history.starts.clone_from(&self.starts);
                // Also unwrap the backup's data keys. A successor cluster that was restored to an
                // earlier point in time may still use them.
                history.unwrap_data_keys(&self.preflight.metadata.meta).await?;
                for (at, log) in self.logs.iter().enumerate().skip(1) {
                    if !Box::pin(self.read_initial_restrictions(&mut history, at, log.cluster_id(), host))
                        .await?
                    {
                        break;
                    }
                    history.stored_starts = at;
                }
                history
            }
        };
        Ok(self.history.insert(history))
    }

    /// Loads the initial restrictions record of the successor cluster `id` into `history`. Returns
    /// whether the successor has such a record.
    async fn read_initial_restrictions(
        &self,
        history: &mut AccountHistory,
        log: usize,
        id: &str,
        host: &mut dyn RestoreHost,
    ) -> Result<bool, BackupError> {
        let kin = &self.preflight.kin;
        let read = async {
            for place in &kin.places {
                let start = holdfast_backup::InitialRestrictionsRecord::new(place, id);
                let Some(files) = start.files().await? else {
                    continue;
                };
                for file in files {
                    let entries = start.read(file, &kin.keys).await?;
                    entries
                        .iter()
                        .try_for_each(|entry| history.load_initial_restrictions_entry(log, entry))?;
                }
                return Ok(true);
            }
            Ok::<_, BackupError>(false)
        };
        match read.await {
            // A damaged initial restrictions record only causes a warning, like a damaged log file.
            // The operator may be restoring because of that damage.
            Err(error) if !error.is_outage() => {
                host.note(format!(
                    "warning: what cluster {id} began with is worked out from the logs: {error}"
                ));
                Ok(false)
            }
            read => read,
        }
    }

    /// Stores the restrictions that the new cluster in `view` begins with, unless later changes may
    /// be missing.
    async fn write_initial_restrictions(
        &mut self,
        view: Arc<dyn View>,
        is_known: bool,
        ending: &LogArchiveCompleteness,
        host: &mut dyn RestoreHost,
    ) -> Result<(), BackupError> {
        let (options, successors) = (self.preflight.options, self.starts.len());
        let (Some(place), Some(key)) = (&self.preflight.new_place, &options.archives_with) else {
            return Ok(());
        };
        let start = holdfast_backup::InitialRestrictionsRecord::new(place, &options.new_cluster_id());
        let mut writer = start.begin(key.as_ref(), host.now()).await?;
        let last = self.logs.last().filter(|_| !ending.is_complete);
        let open_end = last.map(|log| (log.cluster_id().to_owned(), log.last_index()));
        let history = Box::pin(self.get_or_create_history(host)).await?;
        if !is_known || history.stored_starts < successors {
            return writer.abandon().await;
        }
        Box::pin(history.write_initial_restrictions(&view, open_end, &mut writer)).await?;
        writer.finish().await
    }

    /// Reads what was archived since the last call.
    pub(crate) async fn read_new_files(&mut self, host: &mut dyn RestoreHost) -> Result<(), BackupError> {
        for at in 0..self.logs.len() {
            if !self.logs[at].list_unread_files().await? {
                continue;
            }
            if self.history.is_none() {
                host.note(
                    "reading the archived log for later restrictions and changes of credentials".into(),
                );
                self.get_or_create_history(host).await?;
            }
            if let Some(history) = &mut self.history {
                (history.log, history.fork) = (at, self.logs[at].fork);
                self.logs[at].read_into(history, PointInTime::Newest).await?;
                history.note_log_end(self.logs[at].cluster_id(), self.logs[at].last_index());
            }
        }
        Ok(())
    }

    /// Up to which time the archived logs show the later changes, and why some may be missing.
    pub(crate) async fn log_coverage(&self) -> Result<Changes, BackupError> {
        let mut unknown = Vec::new();
        for (at, log) in self.logs.iter().enumerate() {
            let id = log.cluster_id();
            let of = if at == 0 {
                String::new()
            } else {
                format!("cluster {id}: ")
            };
            unknown.extend(log.problems.iter().map(|flaw| format!("{of}{flaw}")));
            if at == 0 && !log.is_archived {
                unknown.push("no archived log continues this state".to_owned());
            } else if !log.is_archived && Liveness::find(&self.preflight.kin.places, id).await?.is_some() {
                unknown.push(format!("{of}it has run, but has no archived log"));
            }
            let descents = self
                .logs
                .iter()
                .filter_map(|one| self.preflight.generations.provenance(one.cluster_id()));
            let taken = descents
                .filter(|one| one.from == id)
                .map(|one| one.log_index)
                .max();
            if let Some(index) = taken.filter(|index| log.is_archived && *index > log.last_index()) {
                unknown.push(format!(
                    "{of}the archived log lacks the entries {} to {index}",
                    log.last_index() + 1
                ));
            }
        }
        unknown.extend(self.preflight.kin.gaps.iter().cloned());
        unknown.extend(
            self.clusters_with_unread_logs()
                .await?
                .into_iter()
                .map(|(id, sign)| {
                    format!(
                        "cluster {id} {sign}; if it has served the same people, its changes are not listed"
                    )
                }),
        );
        unknown.extend(self.unknown.iter().cloned());
        Ok(Changes {
            counts: BTreeMap::new(),
            known_until: self
                .logs
                .iter()
                .rfind(|log| log.is_archived)
                .map_or(self.since, LogReader::time),
            unknown,
            ending: self.archive_end().await?,
        })
    }

    /// Whether the log archive of the last cluster that has run is complete.
    async fn archive_end(&self) -> Result<LogArchiveCompleteness, BackupError> {
        for log in self.logs.iter().rev() {
            let id = log.cluster_id();
            let Some(life) = Liveness::find(&self.preflight.kin.places, id).await? else {
                continue;
            };
            let reached = self.newest_index.unwrap_or(log.last_index());
            let has_stop = life.stop().is_some_and(|stop| stop.log_index <= reached);
            // A successor whose backup location is lost may have acknowledged more writes.
            let is_read = log.is_archived && log.problems.is_empty() && self.preflight.kin.gaps.is_empty();
            return Ok(LogArchiveCompleteness {
                cluster_id: id.to_owned(),
                archive: log.is_archived.then(|| life.place().shown().to_owned()),
                is_complete: is_read && self.unknown.is_empty() && (has_stop || self.fenced.contains(id)),
            });
        }
        Ok(LogArchiveCompleteness {
            cluster_id: self.preflight.origin.cluster_id().to_owned(),
            ..LogArchiveCompleteness::default()
        })
    }

    /// The clusters that may have served users after the restored point in time, but whose logs
    /// this restore does not read, each with the evidence.
    async fn clusters_with_unread_logs(&self) -> Result<BTreeMap<String, &'static str>, BackupError> {
        let (kin, mut others) = (&self.preflight.kin, BTreeMap::new());
        for place in &kin.places {
            // A successor can serve for hours before its first backup is complete, so bootstraps
            // count too.
            for id in place.clusters_bootstrapped_after(self.since).await? {
                others.entry(id).or_insert("was bootstrapped later");
            }
            for manifest in place
                .list()
                .await?
                .into_iter()
                .filter_map(|backup| backup.manifest)
            {
                if manifest
                    .shard()
                    .is_ok_and(|shard| shard.time() > Some(self.since))
                {
                    others.insert(manifest.cluster_id, "has later backups");
                }
            }
        }
        let answers = kin.lineage.decisions(&ledger::stages(&*self.view)?.value);
        let logs = || self.logs.iter().chain(&self.relatives);
        let is_read = |id: &String| logs().any(|log| log.cluster_id() == id);
        others.retain(|id, _| !is_read(id) && answers.get(id) != Some(&false));
        Ok(others)
    }

    /// Compares the accounts of the new cluster with their latest versions, and reports the
    /// differences. If `erasure_replay` is given, also re-applies the changes that the operator has
    /// not spared.
    pub(crate) async fn reapply(
        mut self,
        state: &mut AmendableState,
        erasure_replay: Option<&ErasureReplay<'_>>,
        host: &mut dyn RestoreHost,
    ) -> Result<Changes, BackupError> {
        let has_news = Box::pin(self.find_related_logs()).await?;
        let mut changes = self.log_coverage().await?;
        Box::pin(self.report_differences(state, erasure_replay, &mut changes, host)).await?;
        if erasure_replay.is_some() {
            let is_known = changes.unknown.is_empty() && !has_news;
            Box::pin(self.write_initial_restrictions(state.view(), is_known, &changes.ending, host)).await?;
        }
        Box::pin(self.read_related_logs(state, erasure_replay, &mut changes, host)).await?;
        host.flush_findings(&changes)?;
        Ok(changes)
    }

    /// Counts and reports the later changes that the restored state lacks. If `erasure_replay` is
    /// given, also re-applies those that the operator has not spared.
    async fn report_differences(
        &self,
        state: &mut AmendableState,
        erasure_replay: Option<&ErasureReplay<'_>>,
        changes: &mut Changes,
        host: &mut dyn RestoreHost,
    ) -> Result<(), BackupError> {
        if let Some(history) = &self.history {
            let (view, now, mut sealed) = (state.view(), host.now(), 0);
            let sparing = &self.preflight.options.sparing;
            for found in comparison::find_changes_missing_from_state(history, &view, sparing, now) {
                let found = found?;
                sealed += u64::from(found.is_sealed);
                for mut finding in found.findings {
                    if let Some(erasure_replay) =
                        erasure_replay.filter(|_| finding.outcome == Outcome::LeftOut)
                        && let Some(repair) = finding.repair(now)
                    {
                        erasure_replay
                            .reapply_security_change(state, &finding.realm, &finding.account, repair)
                            .await?;
                        reached!("restore.ban-repeated");
                        finding.outcome = Outcome::Repeated;
                    }
                    *changes
                        .counts
                        .entry((finding.outcome, finding.change))
                        .or_default() += 1;
                    host.found(&finding)?;
                }
            }
            changes.unknown.extend((sealed > 0).then(|| {
                let accounts = counted(sealed, "account", "accounts");
                format!(
                    "the credentials of {accounts} cannot be compared: {}",
                    history.decryption_failure_reason()
                )
            }));
        }
        Ok(())
    }
}
