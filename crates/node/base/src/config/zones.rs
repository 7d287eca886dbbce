//! Checks the settings that say where a node runs, and how it finds its cluster.

use std::net::Ipv6Addr;

use super::Config;
use super::validation::{Problems, is_host_port};

/// Maximum length of a zone's or a region's name, as for a Kubernetes label.
const ZONE_NAME_BYTES_MAX: usize = 63;

impl Config {
    pub(super) fn validate_zones(&self, problems: &mut Problems) {
        let (node, preferred) = (&self.node, &self.automation.leader_zones);
        let own = [("node.zone", &node.zone), ("node.region", &node.region)];
        let own = own
            .into_iter()
            .filter_map(|(field, name)| Some((field.to_owned(), name.as_ref()?)));
        let listed = preferred.iter().enumerate();
        for (field, name) in
            own.chain(listed.map(|(at, name)| (format!("automation.leader_zones[{at}]"), name)))
        {
            if !is_valid_name(name) || name.len() > ZONE_NAME_BYTES_MAX {
                let why =
                    format!("{name:?} must be 1 to {ZONE_NAME_BYTES_MAX} letters, digits, `-`, `_` and `.`");
                problems.add(field, why);
            }
        }
        if !preferred.is_empty() && node.zone.is_none() && !node.read_replica {
            problems.add("node.zone", "must be set if automation.leader_zones is");
        }
        if node.read_replica && self.is_initial_member() {
            problems.add(
                "node.read_replica",
                "must not be set on a node in cluster.initial_members, because these nodes vote; use cluster.join",
            );
        }
    }

    pub(super) fn validate_join_settings(&self, problems: &mut Problems) {
        let cluster = &self.cluster;
        for (at, address) in cluster.join.iter().enumerate() {
            if !is_host_port(address) {
                problems.add(
                    format!("cluster.join[{at}]"),
                    format!("{address:?} is not host:port"),
                );
            }
        }
        if cluster.keep_founding.is_some() && self.bootstrap_name_to_keep().is_none() {
            problems.add(
                "cluster.keep_founding",
                "must be the 16 hexadecimal digits that the alarm TWO_CLUSTERS names",
            );
        }
        let ports = [self.listen_peer(), self.listen_client(), self.listen_admin()];
        match &self.node.host {
            Some(host) if !is_valid_name(host) && host.parse::<Ipv6Addr>().is_err() => {
                problems.add(
                    "node.host",
                    format!("{host:?} must be a name or an IP address, without a port"),
                );
            }
            None if !cluster.join.is_empty() && ports.iter().any(|port| port.ip().is_unspecified()) => {
                let why = "must be set with cluster.join if the node listens on all of its addresses";
                problems.add("node.host", why);
            }
            _ => {}
        }
        if self.automation.rebuild_empty && cluster.join.is_empty() && cluster.initial_members.is_empty() {
            let why =
                "needs cluster.join or cluster.initial_members, so that a node without data finds the others";
            problems.add("automation.rebuild_empty", why);
        }
    }
}

fn is_valid_name(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::InitialMember;

    /// The invalid fields after `change` is applied to the valid settings of a read replica.
    fn invalid_fields(change: impl FnOnce(&mut Config)) -> Vec<String> {
        let mut config = Config::default();
        (config.node.id, config.cluster.id) = (1, uuid::Uuid::from_u128(1));
        (config.node.read_replica, config.node.host) = (true, Some("::1".into()));
        (config.listen.peer, config.insecure) = ("0.0.0.0:7300".parse().ok(), true);
        config.cluster.join = vec!["a:1".into()];
        config.automation.leader_zones = vec!["eu-west1.a".into()];
        config.automation.rebuild_empty = true;
        change(&mut config);
        let problems = config.validate().err().unwrap_or_default();
        problems.into_iter().map(|problem| problem.field).collect()
    }

    #[test]
    fn mistakes_name_their_setting() {
        let founder = InitialMember {
            id: 1,
            peer: "a:1".into(),
            client: "a:2".into(),
            admin: "a:3".into(),
        };
        assert!(invalid_fields(|_| {}).is_empty());
        assert_eq!(
            invalid_fields(|config| config.node.zone = Some("a b".into())),
            ["node.zone"]
        );
        assert_eq!(
            invalid_fields(|config| config.node.region = Some(String::new())),
            ["node.region"]
        );
        assert_eq!(
            invalid_fields(|config| config.node.read_replica = false),
            ["node.zone"]
        );
        assert_eq!(
            invalid_fields(|config| config.cluster.initial_members.push(founder)),
            ["node.read_replica"]
        );
        assert_eq!(
            invalid_fields(|config| config.cluster.join[0] = "a".into()),
            ["cluster.join[0]"]
        );
        assert_eq!(invalid_fields(|config| config.node.host = None), ["node.host"]);
        assert_eq!(
            invalid_fields(|config| config.node.host = Some("a:1".into())),
            ["node.host"]
        );
        assert_eq!(
            invalid_fields(|config| config.cluster.join.clear()),
            ["automation.rebuild_empty"]
        );
    }
}
