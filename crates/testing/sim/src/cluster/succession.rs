//! The successive clusters of a long life (a run in which clusters are lost and restored). Each
//! cluster has new machines and its own ID, and all share one backup location.

use holdfast_consensus::{NewCluster, PeerAddresses};
use holdfast_node::Config;
use holdfast_node::config::Found;
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{ClusterId, NodeId};
use uuid::Uuid;

use super::settings::{CLUSTER_ID, initial_member, node_config};
use super::{Cluster, lock};

/// The settings that all nodes share in a run whose cluster is repeatedly lost and restored.
pub(super) struct LongLifeSettings {
    pub(super) founds_on_command: bool,
    pub(super) log_entries: u64,
    pub(super) voters: u64,
}

/// The id of the cluster whose first node is `first`.
fn cluster_id_for_first_node(first: NodeId) -> Uuid {
    Uuid::from_u128(CLUSTER_ID.as_u128() + (u128::from(first - 1) << 8))
}

impl Cluster {
    fn first_node_id(&self) -> NodeId {
        lock(&self.restored_nodes).last().copied().unwrap_or(1)
    }

    /// The id of the current cluster.
    pub(crate) fn id(&self) -> Uuid {
        cluster_id_for_first_node(self.first_node_id())
    }

    /// The ids of all clusters so far.
    pub(crate) fn cluster_ids(&self) -> Vec<Uuid> {
        [1].iter()
            .chain(&*lock(&self.restored_nodes))
            .copied()
            .map(cluster_id_for_first_node)
            .collect()
    }

    /// The machines that are not switched off permanently.
    pub(crate) fn active_node_ids(&self) -> Vec<NodeId> {
        self.all_node_ids()
            .into_iter()
            .filter(|id| !self.is_retired(*id))
            .collect()
    }

    /// Adds the [`LongLifeSettings`] to a node's configuration. Only runs whose cluster is
    /// repeatedly lost and restored have them.
    pub(super) fn apply_long_life_settings(&self, config: &mut Config) {
        let Some(succession) = &self.succession else {
            return;
        };
        config.cluster.id = self.id();
        config.automation.rebuild_empty = true;
        config.history.log_entries = succession.log_entries;
        if succession.founds_on_command {
            config.cluster.found = Found::OnCommand;
        }
        let first = self.first_node_id();
        if first > 1 {
            let others = (first..first + succession.voters).filter(|id| *id != config.node.id);
            config.cluster.join = others.map(|id| initial_member(id).peer).collect();
        }
    }

    /// The ID and the first node of the cluster that the next restore creates.
    pub(crate) fn next_restored_cluster(&self) -> NewCluster {
        let first = initial_member(self.next_unused_node_id());
        NewCluster {
            cluster_id: ClusterId(cluster_id_for_first_node(first.id)),
            node_id: first.id,
            addresses: PeerAddresses {
                peer: first.peer,
                client: first.client,
                admin: first.admin,
                directory: None,
            },
        }
    }

    /// Starts the first node of the [`next_restored_cluster`](Self::next_restored_cluster) on a
    /// disk with the restored state.
    pub(crate) fn start_next_restored_cluster(&self, disk: FaultyDisk) {
        let id = self.next_unused_node_id();
        lock(&self.restored_nodes).push(id);
        let has_old_file = self.succession.as_ref().is_some_and(|one| !one.founds_on_command);
        let founders = Vec::from_iter(has_old_file.then(|| initial_member(id)));
        self.add_machine_with_disk(node_config(id, founders), disk);
    }
}
