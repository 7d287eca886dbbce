//! Holdfast's configuration file.

use std::path::Path;

use super::store::{Store, loopback};

/// The settings that all nodes share.
const COMMON: &str = include_str!("../../../benches/scenarios/settings/holdfast.toml");

/// The id of the cluster.
const CLUSTER_ID: &str = "3c0b8a38-2f6e-4c0a-9d44-1d5f5f0c7b11";
/// The id of a cluster that is restored from a backup.
const RESTORED_CLUSTER_ID: &str = "3c0b8a38-2f6e-4c0a-9d44-1d5f5f0c7b12";

/// The configuration of one node.
pub(crate) fn configuration(place: usize, data: &Path) -> String {
    let store = Store::Holdfast;
    let members: Vec<String> = store
        .places()
        .map(|place| {
            format!(
                "  {{ id = {place}, peer = \"{}\", client = \"{}\", admin = \"{}\" }},\n",
                loopback(store.peer_port(place)),
                loopback(store.client_port(place)),
                loopback(store.admin_port(place))
            )
        })
        .collect();
    let founders = format!("initial_members = [\n{}]\n", members.concat());
    with_founders(place, data, &founders)
}

/// The configuration of a node that is added later. It has no `initial_members`, so it does not
/// create a cluster.
pub(crate) fn newcomer(place: usize, data: &Path) -> String {
    with_founders(place, data, "")
}

/// The configuration of the first node of a cluster that is restored from a backup. It has the
/// ports of node 1, so the two cannot run at the same time.
pub(crate) fn restored(data: &Path) -> String {
    configuration(1, data).replace(CLUSTER_ID, RESTORED_CLUSTER_ID)
}

fn with_founders(place: usize, data: &Path, founders: &str) -> String {
    let store = Store::Holdfast;
    format!(
        "{COMMON}\n[node]\nid = {place}\ndata_dir = \"{}\"\n\n[cluster]\nid = \"{CLUSTER_ID}\"\n\
         {founders}\n[listen]\nclient = \"{}\"\nadmin = \"{}\"\npeer = \"{}\"\nmetrics = \"{}\"\n",
        data.display(),
        loopback(store.client_port(place)),
        loopback(store.admin_port(place)),
        loopback(store.peer_port(place)),
        loopback(store.metrics_port(place)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_has_the_node_and_all_members() {
        let text = configuration(3, Path::new("/somewhere"));
        assert!(text.contains("[node]\nid = 3\ndata_dir = \"/somewhere\"\n"));
        assert!(text.contains(
            "  { id = 1, peer = \"127.0.0.1:18111\", client = \"127.0.0.1:18101\", admin = \"127.0.0.1:18121\" },\n"
        ));
        assert!(text.contains("[listen]\nclient = \"127.0.0.1:18103\"\n"));
    }

    #[test]
    fn a_restored_cluster_has_its_own_id() {
        let text = restored(Path::new("/somewhere"));
        assert!(
            text.contains(RESTORED_CLUSTER_ID) && !text.contains(CLUSTER_ID),
            "{text}"
        );
        assert!(text.contains("initial_members"), "{text}");
    }

    #[test]
    fn a_new_node_does_not_create_a_cluster() {
        let text = newcomer(4, Path::new("/somewhere"));
        assert!(!text.contains("initial_members"), "{text}");
        assert!(
            text.contains("\n[listen]\nclient = \"127.0.0.1:18104\"\n"),
            "{text}"
        );
    }
}
