//! The clusters of a place, for `backup list`.

use std::collections::BTreeSet;

use holdfast_types::Millis;

use super::choice::backed_up;
use super::{Descent, Generations, Life};
use crate::{BackupError, Place};

/// What a cluster is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// It is a first cluster or a replacement, and no other has replaced it.
    Current,
    /// A restore is making this replacement.
    Claimed(String),
    /// This one has replaced it.
    Replaced(Box<Descent>),
    /// It was made for tests, or a restore or a lifted fence has called it a test.
    Copy,
    /// It was restored without a purpose, so only the operator knows.
    Unknown,
}

/// A cluster that has files in a place.
#[derive(Debug, Clone)]
pub struct Summary {
    /// Its id.
    pub cluster_id: String,
    /// The number of its generation.
    pub generation: u64,
    /// What it is.
    pub role: Role,
    /// The cluster that it was restored from.
    pub from: Option<String>,
    /// The time of that state.
    pub from_time: Option<Millis>,
    /// When it last wrote to the place.
    pub last_seen: Option<Millis>,
}

impl Generations {
    /// The clusters of one of the places, in the order of their generations.
    ///
    /// # Errors
    /// If the place cannot be reached.
    pub async fn summaries(&self, place: &Place) -> Result<Vec<Summary>, BackupError> {
        let lives = Life::all(std::slice::from_ref(place)).await?;
        let mut ids = backed_up(place).await?;
        ids.extend(lives.keys().chain(self.members.keys()).cloned());
        let summary = |cluster_id: String| {
            let (descent, life) = (self.descent(&cluster_id), lives.get(&cluster_id));
            let parent = life.and_then(|life| life.ancestors().last());
            Summary {
                generation: self.generation(&cluster_id),
                role: self.role(&cluster_id, parent.is_some() && descent.is_none()),
                from: descent.map(|one| &one.from).or(parent).cloned(),
                from_time: descent.map(|one| one.log_time),
                last_seen: life.map(Life::log_clock),
                cluster_id,
            }
        };
        let mut all: Vec<_> = ids.into_iter().map(summary).collect();
        all.sort_by_key(|one| (one.generation, one.last_seen));
        Ok(all)
    }

    pub(super) fn role(&self, cluster_id: &str, lacks_purpose: bool) -> Role {
        let tests: BTreeSet<_> = self
            .fences()
            .flat_map(|one| &one.relatives)
            .filter(|(_, counts)| !**counts)
            .collect();
        let open = self
            .members
            .get(cluster_id)
            .and_then(|one| one.last())
            .filter(|last| !last.lift.exists());
        if let Some(new) = self.successor(cluster_id) {
            Role::Replaced(Box::new(new.clone()))
        } else if let Some(claim) = open.and_then(|last| last.claim.value()) {
            Role::Claimed(claim.cluster_id.clone())
        } else if self.originals(cluster_id).is_some() || tests.iter().any(|(id, _)| *id == cluster_id) {
            Role::Copy
        } else if lacks_purpose {
            Role::Unknown
        } else {
            Role::Current
        }
    }
}
