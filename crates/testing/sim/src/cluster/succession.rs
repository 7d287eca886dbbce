//! The clusters of a long life. Each has new machines and an id of its own, and all share the place
//! for backups.

use holdfast_consensus::{NewCluster, PeerAddresses};
use holdfast_node::Config;
use holdfast_node::config::Found;
use holdfast_storage::faulty::FaultyDisk;
use holdfast_types::{ClusterId, NodeId};
use uuid::Uuid;

use super::settings::{CLUSTER_ID, member, node_config};
use super::{Cluster, lock};

/// What the nodes of a long life need to know.
pub(super) struct Succession {
    pub(super) founds_on_command: bool,
    pub(super) log_entries: u64,
    pub(super) voters: u64,
}

/// The id of the cluster that has begun with this node.
fn id_of(first: NodeId) -> Uuid {
    Uuid::from_u128(CLUSTER_ID.as_u128() + (u128::from(first - 1) << 8))
}

impl Cluster {
    fn first_node(&self) -> NodeId {
        lock(&self.restored_nodes).last().copied().unwrap_or(1)
    }

    /// The id of the present cluster.
    pub(crate) fn id(&self) -> Uuid {
        id_of(self.first_node())
    }

    /// The ids of all clusters so far.
    pub(crate) fn cluster_ids(&self) -> Vec<Uuid> {
        [1].iter()
            .chain(&*lock(&self.restored_nodes))
            .copied()
            .map(id_of)
            .collect()
    }

    /// The machines that are not switched off permanently.
    pub(crate) fn present(&self) -> Vec<NodeId> {
        self.ids().into_iter().filter(|id| !self.is_gone(*id)).collect()
    }

    /// Gives a node the settings of a long life.
    pub(super) fn enrol(&self, config: &mut Config) {
        let Some(succession) = &self.succession else {
            return;
        };
        config.cluster.id = self.id();
        config.automation.rebuild_empty = true;
        config.history.log_entries = succession.log_entries;
        if succession.founds_on_command {
            config.cluster.found = Found::OnCommand;
        }
        let first = self.first_node();
        if first > 1 {
            let others = (first..first + succession.voters).filter(|id| *id != config.node.id);
            config.cluster.join = others.map(|id| member(id).peer).collect();
        }
    }

    /// The next cluster and its first node.
    pub(crate) fn successor(&self) -> NewCluster {
        let first = member(self.next_id());
        NewCluster {
            cluster_id: ClusterId(id_of(first.id)),
            node_id: first.id,
            addresses: PeerAddresses {
                peer: first.peer,
                client: first.client,
                admin: first.admin,
                directory: None,
            },
        }
    }

    /// Starts the first node of the [`successor`](Self::successor) on a disk that has its state.
    pub(crate) fn start_successor(&self, disk: FaultyDisk) {
        let id = self.next_id();
        lock(&self.restored_nodes).push(id);
        let has_old_file = self.succession.as_ref().is_some_and(|one| !one.founds_on_command);
        let founders = Vec::from_iter(has_old_file.then(|| member(id)));
        self.add_machine_with(node_config(id, founders), disk);
    }
}
