//! The clusters of a backup location, for `backup list`.

use std::collections::BTreeSet;

use holdfast_types::Millis;

use super::choice::clusters_with_backups;
use super::{Generations, Liveness, Provenance};
use crate::{BackupError, Place};

/// Whether a cluster is the current one, was replaced by a restore, or is a test copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// An original or restored cluster that no other cluster has replaced.
    Current,
    /// A restore is in progress that will replace the cluster with the one that has this id.
    Claimed(String),
    /// This successor has replaced the cluster.
    Replaced(Box<Provenance>),
    /// The cluster was restored for tests, or a later restore or a lifted fence has declared it a
    /// test.
    Copy,
    /// The cluster was restored without `--replace` or `--copy`, so only the operator knows its
    /// role.
    Unknown,
}

/// A cluster that has files in a backup location.
#[derive(Debug, Clone)]
pub struct Summary {
    /// The cluster's id.
    pub cluster_id: String,
    /// The cluster's generation number.
    pub generation: u64,
    /// Whether the cluster is current, replaced or a copy.
    pub role: Role,
    /// The cluster that this one was restored from.
    pub from: Option<String>,
    /// The log clock of the restored state.
    pub from_time: Option<Millis>,
    /// When the cluster last wrote to the backup location.
    pub last_seen: Option<Millis>,
}

impl Generations {
    /// The clusters in a backup location, in the order of their generations.
    ///
    /// # Errors
    /// If the backup location cannot be reached.
    pub async fn summaries(&self, place: &Place) -> Result<Vec<Summary>, BackupError> {
        let lives = Liveness::all(std::slice::from_ref(place)).await?;
        let mut ids = clusters_with_backups(place).await?;
        ids.extend(lives.keys().chain(self.members.keys()).cloned());
        let summary = |cluster_id: String| {
            let (descent, life) = (self.provenance(&cluster_id), lives.get(&cluster_id));
            let parent = life.and_then(|life| life.ancestors().last());
            Summary {
                generation: self.generation(&cluster_id),
                role: self.cluster_role(&cluster_id, parent.is_some() && descent.is_none()),
                from: descent.map(|one| &one.from).or(parent).cloned(),
                from_time: descent.map(|one| one.log_time),
                last_seen: life.map(Liveness::log_clock),
                cluster_id,
            }
        };
        let mut all: Vec<_> = ids.into_iter().map(summary).collect();
        all.sort_by_key(|one| (one.generation, one.last_seen));
        Ok(all)
    }

    pub(super) fn cluster_role(&self, cluster_id: &str, lacks_purpose: bool) -> Role {
        let tests: BTreeSet<_> = self
            .fencing_successors()
            .flat_map(|one| &one.relatives)
            .filter(|(_, counts)| !**counts)
            .collect();
        let open = self
            .members
            .get(cluster_id)
            .and_then(|one| one.last_fence_attempt())
            .filter(|last| !last.lift.exists());
        if let Some(new) = self.successor(cluster_id) {
            Role::Replaced(Box::new(new.clone()))
        } else if let Some(claim) = open.and_then(|last| last.claim.value()) {
            Role::Claimed(claim.cluster_id.clone())
        } else if self.originals_of_copy(cluster_id).is_some()
            || tests.iter().any(|(id, _)| *id == cluster_id)
        {
            Role::Copy
        } else if lacks_purpose {
            Role::Unknown
        } else {
            Role::Current
        }
    }
}
