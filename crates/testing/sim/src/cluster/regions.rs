//! The zones and regions of the machines. Voters are spread round-robin over three zones of one
//! region, and read replicas are in remote regions.

use std::time::Duration;

use holdfast_node::Config;
use holdfast_types::{NodeId, REBUILD_ID_INCREMENT};
use madsim::task::NodeId as MachineId;
use tonic::network;

use super::settings::{initial_member, node_config};
use super::{Cluster, lock};

/// The zones of the voters.
pub(crate) const ZONES: [&str; 3] = ["a", "b", "c"];

/// The ID of the machine that a member runs on. It stays the same when the node rejoins under a new
/// node ID.
pub(crate) fn machine_id_of_member(id: NodeId) -> NodeId {
    id % REBUILD_ID_INCREMENT
}

/// The zone of a node that is not a read replica.
pub(crate) fn zone_of(id: NodeId) -> &'static str {
    ZONES[(machine_id_of_member(id) as usize - 1) % ZONES.len()]
}

/// The name of the remote region with this number.
pub(crate) fn region_name(region: usize) -> String {
    format!("far-{region}")
}

impl Cluster {
    /// Sets a node's zone settings in a multi-region run.
    pub(super) fn configure_zone(&self, config: &mut Config) {
        let Some(regions) = &self.regions else { return };
        config.automation.leader_zones.clone_from(&regions.leader_zones);
        if !config.node.read_replica {
            config.node.zone = Some(zone_of(config.node.id).to_owned());
            config.node.region = Some("home".to_owned());
        }
    }

    /// Adds a read replica in a remote region. The replica joins by itself. Returns its node id.
    pub(crate) fn add_replica(&self, region: usize) -> NodeId {
        let id = self.next_unused_node_id();
        let mut config = node_config(id, Vec::new());
        config.node.read_replica = true;
        config.node.region = Some(region_name(region));
        let seeds = self.active_node_ids().into_iter();
        config.cluster.join = seeds.map(|id| initial_member(id).peer).collect();
        self.add_machine(config);
        self.move_to_region(self.machine_id(id), region);
        id
    }

    /// Puts a machine in a remote region.
    pub(crate) fn move_to_region(&self, host: MachineId, region: usize) {
        let regions = self.regions.as_ref().expect("only a run with regions uses them");
        network::set_region(host, region, Duration::from_millis(regions.latencies_ms[region]));
        lock(&self.far).insert(host, region);
    }

    /// Whether a machine is in this remote region.
    pub(crate) fn is_in_region(&self, host: MachineId, region: usize) -> bool {
        lock(&self.far).get(&host) == Some(&region)
    }

    /// Whether a node is configured as a read replica.
    pub(crate) fn is_read_replica(&self, id: NodeId) -> bool {
        self.machine(id).inside.state().config.node.read_replica
    }

    /// The read replicas, whether they are members yet or not.
    pub(crate) fn read_replica_ids(&self) -> Vec<NodeId> {
        self.active_node_ids()
            .into_iter()
            .filter(|id| self.is_read_replica(*id))
            .collect()
    }
}
