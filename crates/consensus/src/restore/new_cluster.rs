//! Turns a data directory with the state of one cluster into the first member of a new one.
//!
//! The new cluster has its own id, and its member has a new data directory ID. So the nodes, the
//! consistency tokens and the cursors of the old cluster are refused, even if they come back.
//! Restoring a backup and recovering from one node both end with this step.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_storage::engine::Batch;
use holdfast_types::{ClusterId, Family, NodeId, RowKind, ShardId};
use uuid::Uuid;

use crate::config::PeerAddresses;
use crate::disk::codec::{self, DirectoryIdentity};
use crate::disk::identity::FORMAT;
use crate::disk::keys;
use crate::type_config::{Membership, Vote};

/// A new cluster with one member. Other nodes join it later and receive the state as a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewCluster {
    /// The new cluster's id, which no other cluster has had.
    pub cluster_id: ClusterId,
    /// The new cluster's only member.
    pub node_id: NodeId,
    /// The member's addresses. Their `directory` field is ignored, because the data directory gets
    /// a new ID.
    pub addresses: PeerAddresses,
}

impl NewCluster {
    /// Adds the rows that assign a data directory to this cluster's only member.
    ///
    /// `term` must be later than all terms in the directory. The member remembers a vote for itself
    /// in that term, like a candidate that was stopped before it was elected.
    pub(crate) fn assign_directory(&self, batch: &mut Batch, shard: ShardId, term: u64) {
        let identity = DirectoryIdentity {
            cluster_id: *self.cluster_id.0.as_bytes(),
            node_id: self.node_id,
            directory: *Uuid::now_v7().as_bytes(),
            format: FORMAT,
        };
        let founder = keys::founder_key(self.node_id);
        batch.put(Family::RaftMeta, founder, identity.directory.to_vec());
        // Delete the record of the last erasure compaction, because the new cluster runs its own.
        batch.delete(Family::RaftMeta, RowKind::Cleaned.prefix(shard).to_vec());
        let vote = Vote::new(term, self.node_id);
        batch.put(Family::RaftMeta, keys::vote_key(shard), codec::encode(&vote));
        batch.put(Family::RaftMeta, keys::identity_key(), codec::encode(&identity));
    }

    /// The membership with only this member.
    pub(crate) fn membership(&self) -> Membership {
        let addresses = PeerAddresses {
            directory: None,
            ..self.addresses.clone()
        };
        let voters = BTreeSet::from([self.node_id]);
        Membership::new(vec![voters], BTreeMap::from([(self.node_id, addresses)]))
            .expect("the only voter has addresses")
    }
}
