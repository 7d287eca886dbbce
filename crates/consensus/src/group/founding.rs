//! Which founding this node belongs to, and which others it has met.

use holdfast_types::NodeId;

use super::Group;
use crate::disk::founding::{Founding, TwoClusters};

impl Group {
    /// The founding of this node's cluster. `None` until the log has an entry of an elected leader,
    /// because a founding may be abandoned before that.
    pub fn founding(&self) -> Option<Founding> {
        self.inner
            .directories
            .founding()
            .filter(|_| self.inner.log.joined())
    }

    /// Notes that a node, or else the backup place, has this cluster's id with the founding
    /// `other`. Returns both foundings if this node belongs to another one.
    pub fn meet(&self, node: Option<NodeId>, other: Founding) -> Option<TwoClusters> {
        let own = self.founding();
        if own == Some(other) {
            return None;
        }
        self.inner
            .directories
            .other_foundings
            .note(own, node, other, &self.inner.fatal);
        Some(TwoClusters {
            own: own?,
            node,
            other,
        })
    }

    /// A node that has lately called, as a member of a founding to which this node does not belong.
    pub fn called_by_member(&self) -> Option<NodeId> {
        self.inner.directories.other_foundings.lately(self.founding())?.0
    }

    /// The other cluster with this cluster's id, if it was lately met.
    pub fn two_clusters(&self) -> Option<TwoClusters> {
        let own = self.founding()?;
        let (node, other) = self.inner.directories.other_foundings.lately(Some(own))?;
        Some(TwoClusters { own, node, other })
    }

    /// An earlier cluster with this cluster's id, if it was ever met.
    pub fn earlier_cluster(&self) -> Option<TwoClusters> {
        Some(TwoClusters {
            other: self.inner.directories.other_foundings.earlier()?,
            own: self.founding()?,
            node: None,
        })
    }
}
