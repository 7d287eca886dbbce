//! Recognizes a cluster below the floor: the lowest feature level at which this release serves.
//!
//! A rolling upgrade of such a cluster would leave each restarted node unready. So the commands
//! refuse it before the first restart. They read only fields that every release has in its status.

use holdfast_types::{FEATURE_LEVEL, LEVEL_MIN};

use super::next::node_status;
use crate::commands::cluster::nodes::NodeReport;
use crate::terminal::exit::{Exit, Failure};

/// A cluster whose feature level is below [`LEVEL_MIN`].
#[derive(Debug, PartialEq, Eq)]
pub(in crate::commands::cluster) struct BelowFloor {
    level: u32,
    pub(in crate::commands::cluster) remedy: Remedy,
}

/// What raises the cluster to the floor. It depends on the oldest release that responds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::commands::cluster) enum Remedy {
    /// This node is older than the previous release, so all nodes must stop.
    FullStop { node_id: u64 },
    /// The upgrade to the previous release must be finalized.
    Finalize,
    /// All nodes that respond run this release, as after a full stop. Their leader raises the
    /// level.
    Wait,
}

impl BelowFloor {
    /// `None` if the cluster has reached the floor, or if no node with data responds.
    pub(in crate::commands::cluster) fn find(found: &[NodeReport]) -> Option<Self> {
        let statuses = found.iter().filter_map(|found| found.status.as_ref().ok());
        // An empty node reports the first level, and a lagging node may report an earlier one.
        let level = statuses
            .flat_map(|status| &status.shards)
            .filter(|shard| shard.applied_index > 0)
            .map(|shard| shard.feature_level)
            .max()
            .filter(|level| *level < LEVEL_MIN)?;
        let nodes = found.iter().filter_map(node_status);
        let oldest = nodes.min_by_key(|node| node.supported_feature_level)?;
        let remedy = match oldest.supported_feature_level {
            ..LEVEL_MIN => Remedy::FullStop {
                node_id: oldest.node_id,
            },
            LEVEL_MIN..FEATURE_LEVEL => Remedy::Finalize,
            FEATURE_LEVEL.. => Remedy::Wait,
        };
        Some(BelowFloor { level, remedy })
    }

    /// What is wrong.
    pub(in crate::commands::cluster) fn problem(&self) -> String {
        let levels = format!(
            "the cluster has feature level {}, but release {} serves only from level {LEVEL_MIN} on",
            self.level,
            env!("CARGO_PKG_VERSION")
        );
        match self.remedy {
            Remedy::FullStop { node_id } => {
                format!("{levels}, and node {node_id} is too old for a rolling upgrade")
            }
            Remedy::Finalize => format!("{levels}, and the upgrade to the previous release is not finalized"),
            Remedy::Wait => levels,
        }
    }

    /// What the operator should do.
    pub(in crate::commands::cluster) fn advice(&self) -> &'static str {
        match self.remedy {
            Remedy::FullStop { .. } => {
                "make a backup, stop all nodes, and start them with the new release; this full stop cannot be \
                 undone. With the Helm chart, upgrade with `stopped: true`, wait until the pods are gone, and \
                 upgrade without it"
            }
            Remedy::Finalize => {
                "first run `holdfast cluster upgrade --finalize`, which needs all members; or stop all nodes, \
                 and start them with the new release"
            }
            Remedy::Wait => {
                "the leader raises the level once a majority of the voters runs the new release, and no older \
                 node responds; if it does not, stop all nodes, and start them with the new release"
            }
        }
    }

    /// The refusal of a rolling upgrade.
    pub(in crate::commands::cluster) fn refusal(&self) -> Failure {
        Failure::new(Exit::Conflict, self.problem()).hint(self.advice())
    }
}

/// Fails if the cluster is below the floor, and stays there until the operator acts.
pub(in crate::commands::cluster) fn check(found: &[NodeReport]) -> Result<(), Failure> {
    match BelowFloor::find(found) {
        Some(below) if below.remedy != Remedy::Wait => Err(below.refusal()),
        _ => Ok(()),
    }
}

#[cfg(test)]
pub(in crate::commands::cluster) mod tests {
    use holdfast_client::v1;

    use super::*;

    const OLD: u32 = LEVEL_MIN - 2;

    /// Nodes with the IDs 1, 2 and so on. Each pair is the level that the node supports, and the
    /// level of its state. A state of level 0 stands for an empty node.
    pub(in crate::commands::cluster) fn nodes(levels: &[(u32, u32)]) -> Vec<NodeReport> {
        let report = |(node_id, &(supported_feature_level, level)): (u64, &(u32, u32))| NodeReport {
            address: format!("hf{node_id}:7200"),
            node_id: Some(node_id),
            status: Ok(v1::GetStatusResponse {
                node: Some(v1::NodeStatus {
                    node_id,
                    version: format!("0.{supported_feature_level}.0"),
                    supported_feature_level,
                    ..Default::default()
                }),
                shards: vec![v1::ShardStatus {
                    applied_index: level.into(),
                    feature_level: level.max(1),
                    ..Default::default()
                }],
                ..Default::default()
            }),
        };
        (1..).zip(levels).map(report).collect()
    }

    fn remedy(levels: &[(u32, u32)]) -> Option<Remedy> {
        BelowFloor::find(&nodes(levels)).map(|below| below.remedy)
    }

    #[test]
    fn every_release_before_the_previous_one_needs_a_full_stop() {
        for level in 1..LEVEL_MIN {
            let refusal = check(&nodes(&[(level, level); 3])).unwrap_err();
            assert_eq!(refusal.exit, Exit::Conflict);
            assert!(refusal.message.contains(&format!("has feature level {level},")));
            assert!(refusal.hint.unwrap().contains("stop all nodes"));
        }
    }

    #[test]
    fn the_oldest_node_decides_the_remedy() {
        let [old, previous, new] = [OLD, LEVEL_MIN, FEATURE_LEVEL].map(|supported| (supported, OLD));
        assert_eq!(remedy(&[new, old, old]), Some(Remedy::FullStop { node_id: 2 }));
        assert_eq!(
            remedy(&[previous, previous, old]),
            Some(Remedy::FullStop { node_id: 3 })
        );
        assert_eq!(remedy(&[previous; 3]), Some(Remedy::Finalize));
        assert_eq!(remedy(&[new, previous, previous]), Some(Remedy::Finalize));
        assert_eq!(remedy(&[new; 3]), Some(Remedy::Wait));
        assert!(check(&nodes(&[previous; 3])).is_err());
        assert!(check(&nodes(&[new; 3])).is_ok());
    }

    #[test]
    fn empty_and_lagging_nodes_do_not_tell_the_level_of_the_cluster() {
        assert_eq!(remedy(&[]), None);
        assert_eq!(remedy(&[(LEVEL_MIN, 0); 3]), None);
        assert_eq!(remedy(&[(OLD, OLD), (FEATURE_LEVEL, LEVEL_MIN)]), None);
    }
}
