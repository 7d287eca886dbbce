//! Which bootstrap this node's cluster stems from, and which other clusters with its ID are known.

use holdfast_types::NodeId;

use super::Group;
use crate::disk::bootstrap::{BootstrapId, TwoClusters};

impl Group {
    /// The bootstrap of this node's cluster. `None` until the log has an entry of an elected
    /// leader, because a bootstrap may be abandoned before that.
    pub fn bootstrap_id(&self) -> Option<BootstrapId> {
        self.inner
            .directories
            .bootstrap_id()
            .filter(|_| self.inner.log.joined())
    }

    /// Records that a node, or the backup location if `node` is `None`, has this cluster's ID and
    /// the bootstrap `other`. Returns both bootstraps if this node's is a different one.
    pub fn note_other_cluster(&self, node: Option<NodeId>, other: BootstrapId) -> Option<TwoClusters> {
        let own = self.bootstrap_id();
        if own == Some(other) {
            return None;
        }
        self.inner
            .directories
            .other_clusters
            .note_contact(own, node, other, &self.inner.fatal);
        Some(TwoClusters {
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

    /// The other cluster with this cluster's ID, if there was recent contact with it.
    pub fn two_clusters(&self) -> Option<TwoClusters> {
        let own = self.bootstrap_id()?;
        let (node, other) = self.inner.directories.other_clusters.recent_contact(Some(own))?;
        Some(TwoClusters { own, node, other })
    }

    /// An older cluster with this cluster's ID, if there was ever contact with one.
    pub fn earlier_cluster(&self) -> Option<TwoClusters> {
        Some(TwoClusters {
            other: self.inner.directories.other_clusters.earlier()?,
            own: self.bootstrap_id()?,
            node: None,
        })
    }
}
