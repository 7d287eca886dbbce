//! The clusters that are related to a restored state: its successors, and those whose erasures are
//! re-applied.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_storage::engine::View;

use super::Generations;
use crate::ledger::AvailableState;
use crate::{BackupError, ErasureLineage, Keys, LaterErasures, Place};

/// The clusters that are related to a restored state by restores.
pub struct ClusterFamily {
    /// All backup locations with files of these clusters.
    pub places: Vec<Place>,
    /// Which clusters' erasures are re-applied.
    pub lineage: ErasureLineage,
    /// The backup keys for the files of these clusters.
    pub keys: Keys,
    /// The successive replacements of the cluster that had the restored state, oldest first.
    pub successors: Vec<String>,
    /// The newest cluster in each chain of replacements. One chain begins at the cluster whose
    /// state is restored, and one at each related cluster whose erasures are re-applied.
    pub heads: BTreeSet<String>,
    /// All clusters in the chains that end in `heads`, and all clusters that one of those has
    /// replaced, directly or indirectly.
    pub joined: BTreeSet<String>,
    /// Why parts of the chains of successors could not be read.
    pub gaps: Vec<String>,
}

impl Generations {
    /// Finds the clusters that have replaced `cluster_id`, and those that have replaced each
    /// cluster in `relatives` whose erasures are re-applied.
    ///
    /// # Errors
    /// If a backup location that was readable before fails.
    pub async fn family(
        &mut self,
        cluster_id: &str,
        relatives: &BTreeMap<String, bool>,
    ) -> Result<ClusterFamily, BackupError> {
        let own = self.follow_successors(cluster_id).await?;
        let successors = own.clusters[1..].to_vec();
        let mut lines = vec![own];
        for (relative, _) in relatives.iter().filter(|(_, counts)| **counts) {
            lines.push(self.follow_successors(relative).await?);
        }
        let mut stored: BTreeMap<_, _> = self.test_copies().into_iter().map(|id| (id, false)).collect();
        for old in lines.iter().flat_map(|line| &line.clusters) {
            stored.extend(
                self.successor(old)
                    .into_iter()
                    .flat_map(|new| new.relatives.clone()),
            );
        }
        stored.extend(
            lines
                .iter()
                .flat_map(|line| &line.clusters[1..])
                .map(|id| (id.clone(), true)),
        );
        let mut joined: BTreeSet<String> = lines.iter().flat_map(|line| line.clusters.clone()).collect();
        while let Some(old) = self.members.keys().find(|old| {
            !joined.contains(*old)
                && self
                    .successor(old)
                    .is_some_and(|new| joined.contains(&new.cluster_id))
        }) {
            joined.insert(old.clone());
        }
        Ok(ClusterFamily {
            places: self.places.clone(),
            lineage: ErasureLineage {
                cluster_id: cluster_id.to_owned(),
                relatives: relatives.clone(),
                stored,
            },
            keys: self.keys.clone(),
            successors,
            heads: lines.iter().map(|line| line.newest_id().clone()).collect(),
            joined,
            gaps: BTreeSet::from_iter(lines.into_iter().flat_map(|line| line.gaps))
                .into_iter()
                .collect(),
        })
    }
}

impl ClusterFamily {
    /// Reads the ledger entries that follow the state in this view.
    ///
    /// # Errors
    /// If a backup location cannot be reached, or the state cannot be read.
    pub async fn later_erasures(&self, view: &dyn View) -> Result<LaterErasures, BackupError> {
        let mut later = self.read_ledgers(AvailableState::All, view).await?;
        later.gaps.extend(self.gaps.iter().cloned());
        Ok(later)
    }

    /// Like [`ClusterFamily::later_erasures`], but does not report the gaps in the chains of
    /// successors.
    pub async fn read_ledgers(
        &self,
        known: AvailableState,
        view: &dyn View,
    ) -> Result<LaterErasures, BackupError> {
        LaterErasures::read_missing_entries(known, &self.places, &self.lineage, view, &self.keys).await
    }
}
