//! The configuration files of a [`LocalCluster`](crate::LocalCluster).

use std::path::Path;

use crate::layout::{Endpoint, Layout};

/// The first line of each generated configuration file. It marks a directory as a local cluster's.
const HEADER_LINE: &str = "# One of three nodes on this machine, without certificates.";

/// The configuration file of a node. Its paths are relative to the cluster's directory.
pub(crate) fn render_node_config(node: u64, base_port: u16, cluster_id: &str) -> String {
    let data_dir = format!("node{node}");
    let sections = Layout::new(base_port, cluster_id).configuration(node, Path::new(&data_dir), true);
    format!(
        r#"{HEADER_LINE}
# It is written once, so you can change it. Restart the node afterwards.

{sections}
[limits]
memory_budget_mib = 512
# Three nodes share one machine. A node that has a server to itself keeps the default, a thread per core.
worker_threads = 1

[disk]
# Small for a laptop. A server keeps the defaults (1024 and 256).
reserve_mib = 512
ballast_mib = 64
"#
    )
}

/// Whether `text` is a configuration made by this crate.
pub(crate) fn is_generated(text: &str) -> bool {
    text.starts_with(HEADER_LINE)
}

/// The address of an endpoint in a configuration made by this crate.
pub(crate) fn find_address(text: &str, endpoint: Endpoint) -> Option<&str> {
    let setting = match endpoint {
        Endpoint::Client => "client",
        Endpoint::Admin => "admin",
        Endpoint::Peer => "peer",
        Endpoint::Metrics => "metrics",
    };
    text.lines().find_map(|line| {
        let value = line.strip_prefix(setting)?.trim_start().strip_prefix('=')?;
        value.split('"').nth(1)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_back_from_the_configuration() {
        let text = render_node_config(2, 7100, "id");
        assert!(is_generated(&text));
        let found = Endpoint::ALL.map(|endpoint| find_address(&text, endpoint).unwrap());
        let expected = ["7102", "7202", "7302", "7402"].map(|port| format!("127.0.0.1:{port}"));
        assert_eq!(found.as_slice(), expected.as_slice());
        assert_eq!(
            find_address("client=\"a:1\" # mine", Endpoint::Client),
            Some("a:1")
        );
        assert_eq!(find_address("[node]\nid = 1\n", Endpoint::Client), None);
    }
}
