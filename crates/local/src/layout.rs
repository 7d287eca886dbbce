//! The addresses of a cluster's nodes, and the sections of their configurations that set them.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::RangeInclusive;
use std::path::Path;

/// The default number of nodes that bootstrap a cluster.
pub const INITIAL_MEMBERS_DEFAULT: u64 = 3;

/// The base port that gives the nodes their default ports.
pub const BASE_PORT_DEFAULT: u16 = 7100;

/// The largest base port. The highest port in use is 303 above the base port.
pub const BASE_PORT_MAX: u16 = u16::MAX - 303;

/// The kinds of port that a node listens on. Node N uses the port `base port + discriminant + N`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Endpoint {
    /// The port for applications.
    Client = 0,
    /// The port for operators.
    Admin = 100,
    /// The port for traffic between nodes.
    Peer = 200,
    /// The port for metrics and the web console.
    Metrics = 300,
}

impl Endpoint {
    pub(crate) const ALL: [Endpoint; 4] = [
        Endpoint::Client,
        Endpoint::Admin,
        Endpoint::Peer,
        Endpoint::Metrics,
    ];

    fn port(self, base_port: u16, node: u64) -> u16 {
        base_port + self as u16 + node as u16
    }
}

/// The id of a cluster on this machine, and the addresses of its nodes. Node ids are below 100.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// The loopback address that all nodes listen on.
    pub host: Ipv4Addr,
    /// The base of the nodes' port numbers. See [`Endpoint`].
    pub base_port: u16,
    /// The cluster's id, a UUID.
    pub cluster_id: String,
    /// Number of nodes that bootstrap the cluster. Their ids start at 1.
    pub founders: u64,
}

impl Layout {
    /// Three nodes on 127.0.0.1.
    pub fn new(base_port: u16, cluster_id: &str) -> Self {
        Layout {
            host: Ipv4Addr::LOCALHOST,
            base_port,
            cluster_id: cluster_id.to_owned(),
            founders: INITIAL_MEMBERS_DEFAULT,
        }
    }

    /// Ids of the nodes that bootstrap the cluster.
    pub fn initial_member_ids(&self) -> RangeInclusive<u64> {
        1..=self.founders
    }

    /// A port of a node.
    pub fn port(&self, endpoint: Endpoint, node: u64) -> u16 {
        endpoint.port(self.base_port, node)
    }

    /// `HOST:PORT` of a node.
    pub fn address(&self, endpoint: Endpoint, node: u64) -> String {
        format!("{}:{}", self.host, self.port(endpoint, node))
    }

    /// `HOST:PORT` of each initial member.
    pub fn addresses(&self, endpoint: Endpoint) -> Vec<String> {
        let address = |node| self.address(endpoint, node);
        self.initial_member_ids().map(address).collect()
    }

    /// The sections `[node]`, `[cluster]` and `[listen]` of a node's configuration. Only a node
    /// that bootstraps the cluster gets `initial_members`. Any other node waits until it is added
    /// to the cluster.
    pub fn configuration(&self, node: u64, data_dir: &Path, is_founder: bool) -> String {
        let member = |id| {
            let [client, admin, peer, _] = Endpoint::ALL.map(|endpoint| self.address(endpoint, id));
            format!("  {{ id = {id}, peer = \"{peer}\", client = \"{client}\", admin = \"{admin}\" }},\n")
        };
        let initial_members = if is_founder {
            let members: String = self.initial_member_ids().map(member).collect();
            format!("initial_members = [\n{members}]\n")
        } else {
            String::new()
        };
        let [client, admin, peer, metrics] = Endpoint::ALL.map(|endpoint| self.address(endpoint, node));
        let (data_dir, cluster_id) = (data_dir.display(), &self.cluster_id);
        format!(
            r#"[node]
id = {node}
data_dir = "{data_dir}"

[cluster]
id = "{cluster_id}"
{initial_members}
[listen]
client = "{client}"
admin = "{admin}"
peer = "{peer}"
metrics = "{metrics}"
"#
        )
    }
}

/// A port that three nodes would use with this base port, but that is taken by another program.
pub fn find_occupied_port(base: u16) -> Option<u16> {
    (1..=INITIAL_MEMBERS_DEFAULT)
        .flat_map(|node| Endpoint::ALL.map(|endpoint| endpoint.port(base, node)))
        .find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_err())
}

/// The first of the base ports 7100, 8100 and so on whose ports are all free.
pub fn free_base_port() -> Option<u16> {
    free_base_port_from(BASE_PORT_DEFAULT)
}

/// The first of the base ports `first`, `first + 1000` and so on whose ports are all free.
///
/// All of them are below 32768. Linux uses higher ports for outgoing connections, which could
/// otherwise take a node's port while the node restarts.
pub fn free_base_port_from(first: u16) -> Option<u16> {
    (first..32_000)
        .step_by(1_000)
        .find(|base| find_occupied_port(*base).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_founder_gets_the_initial_members() {
        let layout = Layout {
            host: Ipv4Addr::new(127, 16, 0, 1),
            founders: 1,
            ..Layout::new(7100, "id")
        };
        let members = "initial_members = [\n  { id = 1, peer = \"127.16.0.1:7301\", \
                       client = \"127.16.0.1:7101\", admin = \"127.16.0.1:7201\" },\n]\n";
        let founder = layout.configuration(1, Path::new("data"), true);
        assert!(founder.contains(members), "{founder}");
        let newcomer = layout.configuration(1, Path::new("data"), false);
        assert_eq!(newcomer, founder.replace(members, ""));
    }

    #[test]
    fn a_taken_port_is_found() {
        // Other tests look for free ports at the same time, but from base ports that end in 100,
        // not 500.
        let base = free_base_port_from(10_500).unwrap();
        let _other = TcpListener::bind((Ipv4Addr::LOCALHOST, base + 203)).unwrap();
        assert_eq!(find_occupied_port(base), Some(base + 203));
    }
}
