//! What the generations mean for one state: whose erasures count, and who has replaced it.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_storage::engine::View;

use super::Generations;
use crate::ledger::Known;
use crate::{BackupError, Keys, Later, Lineage, Place};

/// The clusters around a state.
pub struct Kin {
    /// All places with their files.
    pub places: Vec<Place>,
    /// Whose erasures count.
    pub lineage: Lineage,
    /// The keys of these files.
    pub keys: Keys,
    /// The clusters that have replaced the state's own, in order.
    pub successors: Vec<String>,
    /// The last cluster of that line, and of the line of each relative that counts.
    pub heads: BTreeSet<String>,
    /// The clusters whose lines join one of these.
    pub joined: BTreeSet<String>,
    /// What could not be read of these lines.
    pub gaps: Vec<String>,
}

impl Generations {
    /// Follows the lines of a state's cluster, and of the `relatives` that count.
    ///
    /// # Errors
    /// If a place fails that was read before.
    pub async fn kin(
        &mut self,
        cluster_id: &str,
        relatives: &BTreeMap<String, bool>,
    ) -> Result<Kin, BackupError> {
        let own = self.follow(cluster_id).await?;
        let successors = own.clusters[1..].to_vec();
        let mut lines = vec![own];
        for (relative, _) in relatives.iter().filter(|(_, counts)| **counts) {
            lines.push(self.follow(relative).await?);
        }
        let mut stored: BTreeMap<_, _> = self.copies().into_iter().map(|id| (id, false)).collect();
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
        Ok(Kin {
            places: self.places.clone(),
            lineage: Lineage {
                cluster_id: cluster_id.to_owned(),
                relatives: relatives.clone(),
                stored,
            },
            keys: self.keys.clone(),
            successors,
            heads: lines.iter().map(|line| line.head().clone()).collect(),
            joined,
            gaps: BTreeSet::from_iter(lines.into_iter().flat_map(|line| line.gaps))
                .into_iter()
                .collect(),
        })
    }
}

impl Kin {
    /// Reads what the ledgers have after the state in this view.
    ///
    /// # Errors
    /// If a place cannot be reached, or the state cannot be read.
    pub async fn later(&self, view: &dyn View) -> Result<Later, BackupError> {
        let mut later = self.ledgers(Known::All, view).await?;
        later.gaps.extend(self.gaps.iter().cloned());
        Ok(later)
    }

    /// The same without the gaps of the lines.
    pub async fn ledgers(&self, known: Known, view: &dyn View) -> Result<Later, BackupError> {
        Later::read_for(known, &self.places, &self.lineage, view, &self.keys).await
    }
}
