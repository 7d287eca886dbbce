//! Where the machines are. Voters take turns in three zones of one region, and read replicas are in
//! far regions.

use std::time::Duration;

use holdfast_node::Config;
use holdfast_types::{NodeId, REBUILD_STEP};
use madsim::task::NodeId as Place;
use tonic::network;

use super::settings::{member, node_config};
use super::{Cluster, lock};

/// The zones of the voters.
pub(crate) const ZONES: [&str; 3] = ["a", "b", "c"];

/// The machine of a member. It stays the same when the node returns under a new id.
pub(crate) fn machine_of(id: NodeId) -> NodeId {
    id % REBUILD_STEP
}

/// The zone of a node that is no read replica.
pub(crate) fn zone_of(id: NodeId) -> &'static str {
    ZONES[(machine_of(id) as usize - 1) % ZONES.len()]
}

/// The name of the far region with this number.
pub(crate) fn region_name(region: usize) -> String {
    format!("far-{region}")
}

impl Cluster {
    /// Gives a node the settings of a run with regions.
    pub(super) fn locate(&self, config: &mut Config) {
        let Some(regions) = &self.regions else { return };
        config.automation.leader_zones.clone_from(&regions.leader_zones);
        if !config.node.read_replica {
            config.node.zone = Some(zone_of(config.node.id).to_owned());
            config.node.region = Some("home".to_owned());
        }
    }

    /// Adds a read replica in a far region. It asks the other nodes to add it. Returns its id.
    pub(crate) fn add_replica(&self, region: usize) -> NodeId {
        let id = self.next_id();
        let mut config = node_config(id, Vec::new());
        config.node.read_replica = true;
        config.node.region = Some(region_name(region));
        let seeds = self.present().into_iter();
        config.cluster.join = seeds.map(|id| member(id).peer).collect();
        self.add_machine(config);
        self.move_away(self.place(id), region);
        id
    }

    /// Puts a machine in a far region.
    pub(crate) fn move_away(&self, place: Place, region: usize) {
        let regions = self.regions.as_ref().expect("only a run with regions uses them");
        network::move_away(place, region, Duration::from_millis(regions.latencies_ms[region]));
        lock(&self.far).insert(place, region);
    }

    /// Whether a machine is in this far region.
    pub(crate) fn is_in(&self, place: Place, region: usize) -> bool {
        lock(&self.far).get(&place) == Some(&region)
    }

    /// Whether a node is configured as a read replica.
    pub(crate) fn is_replica(&self, id: NodeId) -> bool {
        self.machine(id).inside.state().config.node.read_replica
    }

    /// The read replicas, whether they are members yet or not.
    pub(crate) fn replicas(&self) -> Vec<NodeId> {
        self.present()
            .into_iter()
            .filter(|id| self.is_replica(*id))
            .collect()
    }
}
