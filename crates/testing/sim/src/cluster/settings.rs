//! The addresses of the nodes, and the configurations of nodes and clients.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use holdfast_client::ClientConfig;
use holdfast_node::Config;
use holdfast_node::config::InitialMember;
use holdfast_types::NodeId;
use holdfast_wire::v1;

use crate::backups;

pub(super) const CLIENT_PORT: u16 = 7100;
pub(super) const ADMIN_PORT: u16 = 7200;
pub(super) const PEER_PORT: u16 = 7300;
/// The peer port of nodes whose address a fault has changed.
pub(super) const CHANGED_PEER_PORT: u16 = 7301;
pub(super) const CLUSTER_ID: uuid::Uuid = uuid::Uuid::from_u128(0x0190_0000_0000_7000_8000_0000_0000_0001);
/// The id of another cluster. Nodes that are configured with it must be rejected.
pub(super) const OTHER_CLUSTER_ID: uuid::Uuid =
    uuid::Uuid::from_u128(0x0190_0000_0000_7000_8000_0000_0000_0002);
/// The caller name that operators send with their calls.
pub(crate) const OPERATOR_CALLER: &str = "operators";
/// The interval in which a node reads all its stored data once, to find damage, in seconds.
const SCRUB_INTERVAL_S: u64 = 60;

/// The configuration of an operator's client that knows these nodes.
pub(super) fn client_config(ids: &[NodeId]) -> ClientConfig {
    ClientConfig {
        endpoints: ids
            .iter()
            .map(|id| address(*id, CLIENT_PORT).to_string())
            .collect(),
        admin_endpoints: ids.iter().map(|id| admin_address(*id)).collect(),
        caller: OPERATOR_CALLER.to_owned(),
        ..ClientConfig::default()
    }
}

/// The address of a node's machine.
pub fn ip(id: NodeId) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, id as u8))
}

/// The address of a node's admin port.
pub fn admin_address(id: NodeId) -> String {
    address(id, ADMIN_PORT).to_string()
}

/// The addresses of a node's ports, as operators specify them.
pub fn member_addresses(id: NodeId) -> v1::MemberAddresses {
    let member = initial_member(id);
    v1::MemberAddresses {
        peer: member.peer,
        client: member.client,
        admin: member.admin,
    }
}

pub(super) fn initial_member(id: NodeId) -> InitialMember {
    InitialMember {
        id,
        peer: address(id, PEER_PORT).to_string(),
        client: address(id, CLIENT_PORT).to_string(),
        admin: address(id, ADMIN_PORT).to_string(),
    }
}

pub(super) fn address(id: NodeId, port: u16) -> SocketAddr {
    SocketAddr::new(ip(id), port)
}

pub(super) fn node_config(id: NodeId, initial_members: Vec<InitialMember>) -> Config {
    let mut config = Config::default();
    config.node.id = id;
    config.cluster.id = CLUSTER_ID;
    config.cluster.initial_members = initial_members;
    config.listen.client = Some(address(id, CLIENT_PORT));
    config.listen.admin = Some(address(id, ADMIN_PORT));
    config.listen.peer = Some(address(id, PEER_PORT));
    config.history.log_entries = 1_000;
    config.history.change_entries = 4_000;
    config.disk.reserve_mib = 1;
    config.automation.scrub_interval_s = SCRUB_INTERVAL_S;
    config.backup = Some(backups::backup_settings());
    config.insecure = true;
    config
}
