//! Finds the ledgers of related clusters, and reads from each what a state lacks. This covers
//! clusters that ran side by side, or were rolled back to copies of their data directories.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_markers::planted;
use holdfast_storage::engine::View;
use holdfast_storage::schema::ledger::{self, Entry, Stages};
use holdfast_storage::schema::realm;
use holdfast_types::{Erasure, Millis, Stamp};

use super::{
    AvailableState, END_MARKER_FILE, EndMarker, ErasureLineage, LEDGER_DIRECTORY_PREFIX, Ledger,
    LedgerHistory, entry_stamp, state_has_entry, state_read_error,
};
use crate::log_archive::LogFile;
use crate::{BackupError, Keys, Place};

/// The copies of one cluster's ledger in all backup locations.
#[derive(Default)]
pub(super) struct LedgerCopies {
    pub(super) ends: Vec<EndMarker>,
    /// The ledger files, sorted by their first entry.
    pub(super) files: Vec<(LogFile, Ledger)>,
    /// Why entries may be missing although no file name or end marker shows a gap.
    pub(super) gaps: Vec<String>,
}

impl LedgerCopies {
    fn last_entry_number(&self) -> u64 {
        let ends = self.ends.iter().map(|end| end.last);
        ends.chain(self.files.iter().map(|(file, _)| file.last))
            .max()
            .unwrap_or(0)
    }

    /// An upper bound on the number of the last ledger entry that a state from `time` can have. The
    /// ledger has all entries up to the time in each file's name.
    fn last_possible_entry_at(&self, time: Millis) -> u64 {
        let files = || self.files.iter().map(|(file, _)| file);
        let Some(next) = files().map(|file| file.time).filter(|one| *one > time).min() else {
            return self.last_entry_number();
        };
        files()
            .filter(|file| file.time <= next)
            .map(|file| file.last)
            .max()
            .unwrap_or(0)
    }
}

/// What was read of one cluster's ledger.
#[derive(Default)]
pub(super) struct LedgerReadResult {
    pub(super) entries: Vec<Entry>,
    pub(super) sources: Vec<(Ledger, LogFile, u64)>,
    /// The history that the entries were written in. `None`: they continue the restored state's own
    /// history.
    pub(super) history: Option<Arc<LedgerHistory>>,
    /// The number of the ledger's last entry.
    pub(super) last: u64,
    pub(super) known_until: Option<Millis>,
    pub(super) gaps: Vec<String>,
    pub(super) has_unencrypted: bool,
}

impl LedgerReadResult {
    fn add_gap(&mut self, cluster: &str, from: u64, to: u64, cause: Option<BackupError>) {
        if from <= to && !planted!("gap-in-the-ledger-ignored") {
            self.has_unencrypted |= matches!(cause, Some(BackupError::Unencrypted(_)));
            let why = cause.map_or_else(String::new, |error| format!(" ({error})"));
            self.gaps.push(format!(
                "the ledger of cluster {cluster} lacks the entries {from} to {to}{why}"
            ));
        }
    }
}

pub(super) struct LedgerReader<'r> {
    pub(super) known: AvailableState,
    pub(super) lineage: &'r ErasureLineage,
    pub(super) answers: BTreeMap<String, bool>,
    pub(super) view: &'r dyn View,
    pub(super) stages: Stages,
    pub(super) origin: Option<String>,
    pub(super) keys: &'r Keys,
}

impl LedgerReader<'_> {
    /// Whether the erasures of this cluster are re-applied. `None`: there is no decision.
    pub(super) fn reapplies_erasures_of(&self, cluster: &str) -> Option<bool> {
        self.answers.get(cluster).copied()
    }

    /// Whether this is the state's cluster, or one of its ancestors.
    fn is_in_lineage(&self, cluster: &String) -> bool {
        *cluster == self.lineage.cluster_id || self.stages.ancestors.contains(cluster)
    }

    fn is_related(&self, cluster: &String, end: &EndMarker) -> bool {
        let shares_origin = end.origin.is_some() && end.origin == self.origin;
        let shares_ancestor = end
            .ancestors
            .iter()
            .chain([cluster])
            .any(|one| self.is_in_lineage(one));
        shares_origin || (shares_ancestor && !end.is_from_other_bootstrap(self.origin.as_ref()))
    }

    /// The clusters whose ledger entries a related cluster has inherited, but that are neither in
    /// the restored state nor in `found`. The related cluster's own ledger does not contain
    /// inherited entries.
    pub(super) fn clusters_with_missing_inherited_entries<'e>(
        &self,
        end: &'e EndMarker,
        found: &BTreeMap<String, LedgerCopies>,
    ) -> BTreeSet<&'e String> {
        let mut missing = BTreeSet::from_iter(&end.ancestors);
        missing.retain(|one| {
            !self.is_in_lineage(one) && !found.contains_key(*one) && !self.stages.repeated.contains_key(*one)
        });
        for (source, last) in &end.repeated {
            let is_enough = |copies: &LedgerCopies| copies.last_entry_number() >= *last;
            let known = self.stages.repeated.get(source).copied().unwrap_or(0);
            if *source != self.lineage.cluster_id
                && known < *last
                && !found.get(source).is_some_and(is_enough)
            {
                missing.insert(source);
            }
        }
        missing
    }

    /// Describes the ledger entries that the cluster `relative` has inherited, but that their
    /// source cluster's ledger lacks because that cluster was rolled back.
    async fn gaps_from_rollbacks(
        &self,
        relative: &str,
        found: &BTreeMap<String, LedgerCopies>,
    ) -> Result<Vec<String>, BackupError> {
        let mut gaps = Vec::new();
        let Some(end) = found.get(relative).and_then(|copies| copies.ends.first()) else {
            return Ok(gaps);
        };
        // Skip a related cluster that was a test copy, or that an earlier restore has checked.
        if self.reapplies_erasures_of(relative) == Some(false) || self.stages.repeated.contains_key(relative)
        {
            return Ok(gaps);
        }
        for (source, &stamp) in &end.fork_stamps {
            let (Some(&number), Some(copies)) = (end.forks.get(source), found.get(source)) else {
                continue;
            };
            if self.reapplies_erasures_of(source) == Some(false)
                || copies.ends.iter().all(|end| number <= end.inherited)
                || entry_stamp(self.view, number)? == stamp
            {
                continue;
            }
            let read = self.read_entries_after(source, copies, number - 1).await?;
            let differs = |entry: &Entry| entry.number == number && entry.stamp.0 != stamp;
            if number > copies.last_entry_number() || read.entries.iter().any(differs) {
                gaps.push(format!(
                    "cluster {relative} has taken over erasures that the ledger of cluster {source} lacks"
                ));
            }
        }
        Ok(gaps)
    }

    /// The ledgers by cluster, without those of unrelated clusters. Also returns the clusters that
    /// have reserved their id in a backup location, but have no ledger in any.
    pub(super) async fn find_ledgers(
        &self,
        places: &[Place],
    ) -> Result<(BTreeMap<String, LedgerCopies>, BTreeSet<String>), BackupError> {
        let mut found: BTreeMap<String, LedgerCopies> = BTreeMap::new();
        let mut lost = BTreeSet::new();
        for place in places {
            lost.extend(place.reserved_ids().await?);
        }
        for place in places {
            for cluster in place.subdirectories(LEDGER_DIRECTORY_PREFIX).await? {
                let ledger = Ledger::new(place, &cluster);
                let end = match ledger.read_end_marker().await {
                    Ok(Some(end)) if self.is_related(&cluster, &end) => Ok(end),
                    Ok(Some(_)) => {
                        lost.remove(&cluster);
                        continue;
                    }
                    Ok(None) => Err(format!(
                        "the ledger of cluster {cluster} lacks {END_MARKER_FILE}, and may lack its newest entries"
                    )),
                    Err(BackupError::LedgerGap(why)) => Err(why),
                    Err(error) => return Err(error),
                };
                let files = ledger.archive().files().await?;
                if end.is_ok() || !files.is_empty() {
                    lost.remove(&cluster);
                }
                let copies = found.entry(cluster).or_default();
                copies
                    .files
                    .extend(files.into_iter().map(|file| (file, ledger.clone())));
                copies.files.sort_by_key(|(file, _)| file.clone());
                match end {
                    Ok(end) => copies.ends.push(end),
                    Err(why) => copies.gaps.push(why),
                }
            }
        }
        Ok((found, lost))
    }

    /// Reads the ledger of the cluster whose state is restored. The ledgers of `relatives` are used
    /// to detect entries that this ledger has lost.
    pub(super) async fn read_own_ledger(
        &self,
        copies: &LedgerCopies,
        relatives: &BTreeMap<String, LedgerCopies>,
    ) -> Result<LedgerReadResult, BackupError> {
        let (cluster, last) = (
            &self.lineage.cluster_id,
            ledger::last(self.view).map_err(state_read_error)?,
        );
        if self.known != AvailableState::All {
            let last = match self.known {
                AvailableState::EarlierMeta(time) => last.max(copies.last_possible_entry_at(time)),
                _ => last,
            };
            let mut read = self.read_entries_after(cluster, copies, last).await?;
            read.gaps.extend(self.describe_ledger_truncation(copies));
            return Ok(read);
        }
        // A cluster that was rolled back reuses entry numbers, but has copied none of those entries
        // to the backup location. So only copied or inherited entries certainly match.
        let certain = self.stages.recorded.max(self.stages.inherited).min(last);
        let mut read = self.read_entries_after(cluster, copies, certain).await?;
        let mut has_forked = false;
        for end in copies.ends.iter().filter(|end| end.last <= last) {
            has_forked |= entry_stamp(self.view, end.last)? != end.last_stamp;
        }
        for entry in std::mem::take(&mut read.entries) {
            if entry.number > last || !state_has_entry(self.view, &entry)? {
                has_forked |= entry.number <= last;
                read.entries.push(entry);
            }
        }
        if has_forked {
            read.history = Some(LedgerHistory::from_stages(cluster, &self.stages).forked_after(certain));
        } else {
            // Read again from `last`, to report only gaps among the entries that the state lacks.
            if !read.gaps.is_empty() {
                read = self.read_entries_after(cluster, copies, last).await?;
            }
            read.last = read.last.max(last);
        }
        read.gaps.extend(self.describe_ledger_truncation(copies));
        for (relative, of_relative) in relatives {
            read.gaps
                .extend(self.gaps_from_rollbacks(relative, relatives).await?);
            let fork = |end: &EndMarker| Some((*end.forks.get(cluster)?, *end.fork_stamps.get(cluster)?));
            if let Some((number, stamp)) = of_relative.ends.iter().find_map(fork)
                && self.reapplies_erasures_of(relative) != Some(false)
                && entry_stamp(self.view, number)? != stamp
                && !read.entries.iter().any(|entry| entry.stamp.0 == stamp)
            {
                read.gaps.push(format!(
                    "cluster {relative} has taken over erasures that the ledger of cluster {cluster} lacks"
                ));
            }
            // The ledger must reach the last entry that any related cluster has inherited from it,
            // even if that cluster is a test copy.
            let inherited = of_relative
                .ends
                .iter()
                .filter_map(|end| end.repeated.get(cluster));
            if let Some(inherited) = inherited.max().filter(|number| **number > read.last) {
                read.gaps.push(format!(
                    "the ledger of cluster {cluster} lacks the entries {} to {inherited}, which cluster {relative} has \
                     taken over",
                    read.last + 1
                ));
            }
        }
        Ok(read)
    }

    /// Describes the gap if the stored ledger of the state's cluster is shorter than the state has
    /// recorded.
    fn describe_ledger_truncation(&self, copies: &LedgerCopies) -> Option<String> {
        let (cluster, recorded) = (&self.lineage.cluster_id, self.stages.recorded);
        if copies.ends.is_empty() && copies.gaps.is_empty() {
            return (self.stages.is_kept || recorded > 0)
                .then(|| format!("cluster {cluster} kept a ledger, but no backup location has it"));
        }
        (copies.last_entry_number() < recorded).then(|| {
            format!(
                "the ledger of cluster {cluster} is an outdated copy: it ends at entry {}, but has had {recorded}",
                copies.last_entry_number()
            )
        })
    }

    /// Reads the ledger of another cluster. `None`: that cluster turns out to be unrelated.
    pub(super) async fn read_related_ledger(
        &self,
        cluster: &String,
        copies: &LedgerCopies,
    ) -> Result<Option<LedgerReadResult>, BackupError> {
        if let Some(repeated) = self.stages.repeated.get(cluster) {
            return self
                .read_entries_after(cluster, copies, *repeated)
                .await
                .map(Some);
        }
        let first_file = copies.files.first().map(|(file, _)| file.first.saturating_sub(1));
        let inherited = copies
            .ends
            .first()
            .map(|end| end.inherited)
            .or(first_file)
            .unwrap_or(0);
        if self.is_in_lineage(cluster) {
            // The state comes from a restore by release 0.3.0, which gave each re-applied ledger
            // entry its original time.
            let until = match self.known {
                AvailableState::All => Stamp(entry_stamp(self.view, self.stages.inherited)?).millis(),
                _ => Millis(u64::MAX),
            };
            let ends = copies
                .ends
                .iter()
                .map(|end| (end.last, Stamp(end.last_stamp).millis()));
            let files = copies.files.iter().map(|(file, _)| (file.last, file.time));
            let seen = ends.chain(files).filter(|(_, time)| *time <= until).max();
            let mut read = self
                .read_entries_after(cluster, copies, seen.map_or(inherited, |(last, _)| last))
                .await?;
            read.entries.retain(|entry| entry.stamp.millis() > until);
            return Ok(Some(read));
        }
        let read = self.read_entries_after(cluster, copies, inherited).await?;
        // Without an end marker, only the entries show whether the ledger's cluster is related.
        if copies.ends.is_empty() && read.gaps == copies.gaps {
            let realms: Vec<_> = realm::all(self.view)
                .collect::<Result<_, _>>()
                .map_err(state_read_error)?;
            let is_ours = |entry: &Entry| realms.iter().any(|realm| entry.is_of(&realm.value));
            return Ok(read.entries.iter().any(is_ours).then_some(read));
        }
        Ok(Some(read))
    }

    /// Reads a cluster's ledger entries after the number `last`.
    pub(super) async fn read_entries_after(
        &self,
        cluster: &str,
        copies: &LedgerCopies,
        mut last: u64,
    ) -> Result<LedgerReadResult, BackupError> {
        let mut read = LedgerReadResult {
            last: copies.last_entry_number().max(last),
            gaps: copies.gaps.clone(),
            ..LedgerReadResult::default()
        };
        let mut cause = None;
        for (file, ledger) in &copies.files {
            if file.last <= last {
                continue;
            }
            match ledger.read(file, self.keys).await {
                Err(error) if error.fault().is_some() && !error.is_limited_to_one_backup() => {
                    return Err(error);
                }
                Err(_) if matches!(cause, Some(BackupError::Unencrypted(_))) => {}
                // Do not report a gap yet, because an overlapping file may have the same entries.
                Err(error) => cause = Some(error),
                Ok(found) => {
                    read.add_gap(cluster, last + 1, file.first - 1, cause.take());
                    let mut new = found.into_iter().filter(|entry| entry.number > last);
                    match self.known {
                        AvailableState::All => read.entries.extend(new),
                        _ if read.entries.is_empty() => {
                            read.entries
                                .extend(new.find(|entry| entry.erasure != Erasure::Replaced));
                        }
                        _ => {}
                    }
                    read.sources.push((ledger.clone(), file.clone(), last));
                    last = file.last;
                }
            }
        }
        read.add_gap(cluster, last + 1, read.last, cause);
        let times = copies.ends.iter().map(|end| Millis(end.time_ms));
        read.known_until = times
            .chain(read.entries.last().map(|entry| entry.stamp.millis()))
            .max();
        Ok(read)
    }
}
