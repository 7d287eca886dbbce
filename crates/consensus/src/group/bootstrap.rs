//! Identifies the bootstrap that created this node's cluster, and tracks other clusters that have
//! the same cluster ID.

use holdfast_types::NodeId;

use super::Group;
use crate::disk::bootstrap::{BootstrapId, ClusterIdConflict};

impl Group {
    /// The ID of the bootstrap that created this node's cluster. `None` until the log has an entry
    /// from an elected leader, because a bootstrap may be abandoned before that.
    pub fn bootstrap_id(&self) -> Option<BootstrapId> {
        self.inner
            .directories
            .bootstrap_id()
            .filter(|_| self.inner.log.has_joined_cluster())
    }

    /// Records that `node` (or the backup location, if `None`) has this cluster's ID and belongs to
    /// the bootstrap `other`. Returns the conflict if this node belongs to a different bootstrap.
    pub fn note_other_cluster(&self, node: Option<NodeId>, other: BootstrapId) -> Option<ClusterIdConflict> {
        let own = self.bootstrap_id();
        if own == Some(other) {
            return None;
        }
        self.inner
            .directories
            .other_clusters
            .note_contact(own, node, other, &self.inner.fatal);
        Some(ClusterIdConflict {
            own: own?,
            node,
            other,
        })
    }

    /// A node that recently contacted this one from a different cluster with the same cluster ID.
    pub fn caller_from_other_cluster(&self) -> Option<NodeId> {
        self.inner
            .directories
            .other_clusters
            .recent_contact(self.bootstrap_id())?
            .0
    }

    /// Describes the conflict, if this node was recently in contact with a different cluster that
    /// has the same cluster ID.
    pub fn recent_cluster_id_conflict(&self) -> Option<ClusterIdConflict> {
        let own = self.bootstrap_id()?;
        let (node, other) = self.inner.directories.other_clusters.recent_contact(Some(own))?;
        Some(ClusterIdConflict { own, node, other })
    }

    /// Describes the conflict, if this node has ever been in contact with an older cluster that has
    /// the same cluster ID.
    pub fn conflict_with_older_cluster(&self) -> Option<ClusterIdConflict> {
        Some(ClusterIdConflict {
            other: self.inner.directories.other_clusters.older_cluster()?,
            own: self.bootstrap_id()?,
            node: None,
        })
    }
}
