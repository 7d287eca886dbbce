//! Finds the ledger entries that a restored state lacks.
//!
//! Restores make a family of clusters with the same accounts, and each has its own ledger. The
//! ledger of the state's cluster always counts. Any other may belong to its successor or to a test,
//! which only the operator knows. So such a ledger needs a decision if it has entries that the
//! state has not seen. A decision is stored, and then holds for later restores.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_storage::engine::View;
use holdfast_storage::schema::ledger::{self, Entry, Stages};
use holdfast_types::{Erasure, Millis, Stamp};

use super::reading::{LedgerCopies, LedgerReadResult, LedgerReader};
use super::{Ledger, LedgerHistory, bootstrap_fingerprint, state_read_error};
use crate::log_archive::LogFile;
use crate::{BackupError, Keys, Place};

/// Which clusters' erasures are re-applied to a restored state.
#[derive(Debug, Clone, Default)]
pub struct ErasureLineage {
    /// The ID of the cluster whose state is restored.
    pub cluster_id: String,
    /// For each cluster that is related by a restore: whether to re-apply its erasures. That is
    /// `true` for a cluster that has served real users, and `false` for a test copy.
    pub relatives: BTreeMap<String, bool>,
    /// The decisions of earlier restores. They apply to the clusters that `relatives` does not
    /// name.
    pub stored: BTreeMap<String, bool>,
}

impl ErasureLineage {
    /// For each related cluster, whether its erasures are re-applied. Decisions in `relatives`
    /// override those in `stored`, which override those in `stages`.
    pub fn decisions(&self, stages: &Stages) -> BTreeMap<String, bool> {
        let left_out = stages.left_out.iter().map(|cluster| (cluster.clone(), false));
        let mut all: BTreeMap<_, _> = left_out.chain(self.stored.clone()).collect();
        all.remove(&self.cluster_id);
        all.extend(self.relatives.clone());
        all
    }
}

/// How much of the restored state is available when the ledgers are read. With only the meta column
/// family, the reader reports only problems that are certain, and keeps only a sample of the ledger
/// entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AvailableState {
    /// The whole state.
    All,
    /// Only the state's meta column family.
    Meta,
    /// Only the meta column family of a backup. The restored state will not be later than this
    /// time.
    EarlierMeta(Millis),
}

/// The erasures that happened after a restored state, as read from the ledgers.
#[derive(Default)]
pub struct LaterErasures {
    /// The ledger entries, oldest first.
    pub entries: Vec<Entry>,
    /// All erasures until this time are known. `None`: there is no ledger.
    pub known_until: Option<Millis>,
    /// Which ledger entries are missing or cannot be read.
    pub gaps: Vec<String>,
    /// The related clusters that have erasures, but for which the [`ErasureLineage`] has no
    /// decision.
    pub undecided: Vec<String>,
    /// Clusters that the [`ErasureLineage`] names, but that no ledger shows to be related.
    unrelated: Vec<String>,
    /// Whether a ledger file was skipped because it is not encrypted.
    has_unencrypted: bool,
    /// For each cluster, the number of its last ledger entry that is in the restored state or in
    /// `entries`.
    pub repeated: BTreeMap<String, u64>,
    /// The related clusters whose erasures are not re-applied.
    pub left_out: Vec<String>,
    /// The ledger entries that earlier restores have re-applied. They show which accounts are
    /// merged in a related cluster, so they are read only if such a cluster has new entries.
    pub earlier: Vec<(Entry, Arc<LedgerHistory>)>,
    /// The ledger history of the cluster whose state is restored.
    pub own: Arc<LedgerHistory>,
    /// For each entry that another cluster wrote, or the same cluster after a rollback: the
    /// writer's history, keyed by the entry's timestamp and number.
    histories: BTreeMap<(Stamp, u64), Arc<LedgerHistory>>,
    /// The other clusters of the family whose ledgers were found.
    pub related: BTreeSet<String>,
    /// The ledger files that `entries` were read from, each with the entry number after which
    /// reading began.
    pub sources: Vec<(Ledger, LogFile, u64)>,
}

/// An error in the ledgers that stops a restore.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LedgerProblem {
    /// The [`ErasureLineage`] names this cluster, but no ledger shows it to be related.
    #[error("no backup location has a ledger that shows cluster {0} to be a relative of the restored one")]
    Unrelated(String),
    /// Backup keys were given, so the unencrypted ledger files were not read.
    #[error("the ledger of erasures is not encrypted, so the key does not prove where it comes from")]
    Unencrypted,
    /// Ledger entries are missing.
    #[error("some erasures cannot be re-applied, so erased people might come back: {0}")]
    Gaps(String),
    /// The operator must decide, in the [`ErasureLineage`], whether to re-apply this cluster's
    /// erasures.
    #[error(
        "cluster {0} is related to this one by a restore, and has erased people since, or changed deletions or holds"
    )]
    Undecided(String),
}

impl LaterErasures {
    /// Reads the entries that the state in this view lacks from the ledgers in these backup
    /// locations.
    ///
    /// # Errors
    /// If a backup location cannot be reached, or the state cannot be read.
    pub async fn read(
        places: &[Place],
        lineage: &ErasureLineage,
        view: &dyn View,
        keys: &Keys,
    ) -> Result<Self, BackupError> {
        Self::read_missing_entries(AvailableState::All, places, lineage, view, keys).await
    }

    pub(crate) async fn read_missing_entries(
        known: AvailableState,
        places: &[Place],
        lineage: &ErasureLineage,
        view: &dyn View,
        keys: &Keys,
    ) -> Result<Self, BackupError> {
        let (stages, origin) = (
            ledger::stages(view).map_err(state_read_error)?.value,
            bootstrap_fingerprint(view)?,
        );
        let answers = lineage.decisions(&stages);
        let left_out = answers.iter().filter(|(_, counts)| !**counts);
        let mut later = LaterErasures {
            repeated: stages.repeated.clone(),
            left_out: left_out.map(|(cluster, _)| cluster.clone()).collect(),
            own: LedgerHistory::from_stages(&lineage.cluster_id, &stages),
            ..LaterErasures::default()
        };
        let reading = LedgerReader {
            known,
            lineage,
            answers,
            view,
            stages,
            origin,
            keys,
        };
        let (mut found, lost) = reading.find_ledgers(places).await?;
        let own = found.remove(&lineage.cluster_id).unwrap_or_default();
        later.add_cluster_entries(&lineage.cluster_id, reading.read_own_ledger(&own, &found).await?);
        let mut unused = lineage.relatives.clone();
        unused.retain(|cluster, counts| {
            let is_own = *counts && *cluster == lineage.cluster_id;
            !is_own && !lineage.stored.contains_key(cluster)
        });
        for cluster in lost.iter().filter(|one| **one != lineage.cluster_id) {
            found.remove(cluster);
            unused.remove(cluster);
            if reading.reapplies_erasures_of(cluster) != Some(false) {
                later.gaps.push(format!(
                    "cluster {cluster} has used the backup location and may be a relative, but its ledger was not found"
                ));
            }
        }
        later.read_related_ledgers(&reading, &found, &mut unused).await?;
        // Related clusters are recognized by the default realm. A backup from before that realm
        // existed cannot show that a cluster is unrelated.
        if known == AvailableState::All || reading.origin.is_some() {
            later.unrelated.extend(unused.into_keys());
        }
        later.entries.sort_by_key(|entry| entry.stamp);
        later.read_already_reapplied_entries(&reading, &found).await?;
        Ok(later)
    }

    /// Reads the ledgers of the related clusters whose erasures are re-applied, and notes the
    /// clusters that still need the operator's decision. Removes from `unused` each cluster that
    /// the operator's decision applies to.
    async fn read_related_ledgers(
        &mut self,
        reading: &LedgerReader<'_>,
        found: &BTreeMap<String, LedgerCopies>,
        unused: &mut BTreeMap<String, bool>,
    ) -> Result<(), BackupError> {
        for (cluster, copies) in found {
            let (is_named, counts) = (
                unused.remove(cluster).is_some(),
                reading.reapplies_erasures_of(cluster),
            );
            if counts == Some(false) {
                continue;
            }
            let Some(mut read) = reading.read_related_ledger(cluster, copies).await? else {
                self.unrelated
                    .extend((is_named && reading.known == AvailableState::All).then(|| cluster.clone()));
                continue;
            };
            self.related.insert(cluster.clone());
            let end = copies.ends.first().cloned().unwrap_or_default();
            for source in reading.clusters_with_missing_inherited_entries(&end, found) {
                unused.remove(source);
                if !self.left_out.contains(source) {
                    read.gaps.push(format!(
                        "cluster {cluster} may have taken over the erasures of cluster {source}, whose ledger was not found \
                         or is outdated"
                    ));
                }
            }
            if counts.is_some() {
                read.history = Some(LedgerHistory::from_end_marker(cluster, &end));
                self.add_cluster_entries(cluster, read);
            } else if read.gaps.is_empty() && read.entries.iter().all(|one| one.erasure == Erasure::Replaced)
            {
                // The related cluster has erased nothing, but may still run. Record where its
                // ledger ends, so that the new cluster can watch for later entries.
                self.repeated.insert(cluster.clone(), read.last);
            } else {
                self.undecided.push(cluster.clone());
            }
        }
        Ok(())
    }

    /// Reads the entries that earlier restores have re-applied into [`LaterErasures::earlier`].
    async fn read_already_reapplied_entries(
        &mut self,
        reading: &LedgerReader<'_>,
        found: &BTreeMap<String, LedgerCopies>,
    ) -> Result<(), BackupError> {
        if self.histories.is_empty() || reading.known != AvailableState::All {
            return Ok(());
        }
        for (cluster, copies) in found {
            let (Some(repeated), Some(end)) = (reading.stages.repeated.get(cluster), copies.ends.first())
            else {
                continue;
            };
            let history = LedgerHistory::from_end_marker(cluster, end);
            let shared = self.own.last_shared_entry(&history).max(end.inherited);
            if shared >= *repeated || self.left_out.contains(cluster) {
                continue;
            }
            let mut read = reading.read_entries_after(cluster, copies, shared).await?;
            read.gaps.retain(|gap| !self.gaps.contains(gap));
            self.gaps.extend(read.gaps);
            self.has_unencrypted |= read.has_unencrypted;
            for entry in read.entries.into_iter().filter(|entry| entry.number <= *repeated) {
                self.earlier.push((entry, history.clone()));
            }
        }
        Ok(())
    }

    /// The first problem with the ledgers that must stop the restore. `accepts_gaps` says whether
    /// the operator has accepted missing entries.
    pub fn distrust_reason(&self, accepts_gaps: bool) -> Option<LedgerProblem> {
        if let Some(cluster) = self.unrelated.first() {
            Some(LedgerProblem::Unrelated(cluster.clone()))
        } else if self.has_unencrypted {
            Some(LedgerProblem::Unencrypted)
        } else if !self.gaps.is_empty() && !accepts_gaps {
            Some(LedgerProblem::Gaps(self.gaps.join("; ")))
        } else {
            self.undecided.first().cloned().map(LedgerProblem::Undecided)
        }
    }

    /// Whether a restore has any erasure to re-apply.
    pub fn has_changes(&self) -> bool {
        self.entries
            .iter()
            .any(|entry| entry.erasure != Erasure::Replaced)
    }

    /// The ledger history of the cluster that wrote this entry.
    pub fn history_of(&self, entry: &Entry) -> &Arc<LedgerHistory> {
        self.histories
            .get(&(entry.stamp, entry.number))
            .unwrap_or(&self.own)
    }

    fn add_cluster_entries(&mut self, cluster: &str, read: LedgerReadResult) {
        if let Some(history) = &read.history {
            let keys = read.entries.iter().map(|entry| (entry.stamp, entry.number));
            self.histories.extend(keys.map(|key| (key, history.clone())));
        }
        self.entries.extend(read.entries);
        self.sources.extend(read.sources);
        self.gaps.extend(read.gaps);
        self.has_unencrypted |= read.has_unencrypted;
        self.known_until = self.known_until.max(read.known_until);
        self.repeated.insert(cluster.to_owned(), read.last);
    }
}
