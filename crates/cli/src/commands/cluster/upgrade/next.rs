//! Decides which node can be restarted next, from the status of all nodes.

use holdfast_client::v1;
use holdfast_node::FEATURE_LEVEL;
use prost_types::Timestamp;

use super::super::nodes::NodeReport;
use super::super::status::{has_quorum_contact, is_recent};
use crate::commands::cluster::membership;
use crate::terminal::exit::{Exit, Failure};

/// How many log entries a node may be behind while another one restarts.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// The release of a binary. Newer releases compare greater.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(in crate::commands::cluster) struct Release {
    /// The components of the version, such as `[1, 2, 0]` for 1.2.0.
    version: Vec<u64>,
}

impl Release {
    fn new(version: &str) -> Self {
        let numbers = version
            .split(['.', '-', '+'])
            .map_while(|number| number.parse().ok());
        Release {
            version: numbers.collect(),
        }
    }

    fn of_node(node: &v1::NodeStatus) -> Self {
        Release::new(&node.version)
    }

    /// The release of this program.
    pub(super) fn current_binary() -> Self {
        Release::new(env!("CARGO_PKG_VERSION"))
    }
}

/// Which nodes must be restarted.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::commands::cluster) enum RestartFilter {
    OlderThan(Release),
    StartedBefore(Timestamp),
    Nodes(Vec<u64>),
}

impl RestartFilter {
    fn includes(&self, node: &v1::NodeStatus) -> bool {
        match self {
            RestartFilter::OlderThan(release) => Release::of_node(node) < *release,
            RestartFilter::Nodes(ids) => ids.contains(&node.node_id),
            RestartFilter::StartedBefore(time) => {
                let started = node.start_time.unwrap_or_default();
                (started.seconds, started.nanos) < (time.seconds, time.nanos)
            }
        }
    }
}

/// The next step of a rolling restart.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::commands::cluster) enum NextRestart {
    /// Restart this node.
    Restart { node_id: u64, admin: String },
    /// Wait, for this reason.
    Wait(String),
    /// No node needs a restart.
    Done,
}

/// The leader's status of the shard, if the leader is in contact with a quorum.
pub(in crate::commands::cluster) fn leader_shard(found: &[NodeReport]) -> Option<&v1::ShardStatus> {
    let answers = found.iter().filter_map(|found| found.status.as_ref().ok());
    let mut shards = answers.filter_map(|status| status.shards.first());
    shards.find(|shard| shard.role() == v1::ReplicaRole::Leader && has_quorum_contact(shard))
}

/// Fails if the cluster's feature level is too high for this binary.
pub(in crate::commands::cluster) fn check_feature_level(found: &[NodeReport]) -> Result<(), Failure> {
    let statuses = found.iter().filter_map(|found| found.status.as_ref().ok());
    let mut shards = statuses.flat_map(|status| &status.shards);
    if shards.any(|shard| shard.feature_level > FEATURE_LEVEL) {
        let why = "the upgrade to a later release is final, so this image cannot read the data";
        return Err(Failure::new(Exit::Conflict, why));
    }
    Ok(())
}

/// The newest release that a node runs.
pub(super) fn newest_release(found: &[NodeReport]) -> Release {
    let releases = found
        .iter()
        .filter_map(|found| node_status(found).map(Release::of_node));
    releases.max().unwrap_or_default()
}

/// The ID of a node that runs an older release than `release`, if any.
pub(super) fn find_outdated_node(found: &[NodeReport], release: &Release) -> Option<u64> {
    let mut nodes = found.iter().filter_map(node_status);
    nodes
        .find(|node| Release::of_node(node) < *release)
        .map(|node| node.node_id)
}

/// The node that can be restarted now, if all other nodes serve and have caught up. The leader
/// comes last, so that there is only one election.
pub(in crate::commands::cluster) fn plan_restart(found: &[NodeReport], due: &RestartFilter) -> NextRestart {
    let Some(shard) = leader_shard(found) else {
        return NextRestart::Wait("the cluster has no leader".to_owned());
    };
    if shard.membership_change.is_some() {
        return NextRestart::Wait("a change of the voters is in progress".to_owned());
    }
    if let Some(why) = found
        .iter()
        .filter_map(node_status)
        .find_map(|node| root_key_problem_blocking_restart(node, due))
    {
        return NextRestart::Wait(why);
    }
    let members = membership::members(shard);
    let mut due_nodes = Vec::new();
    let mut troubles = Vec::new();
    for member in members {
        let answer = found.iter().find(|found| found.node_id == Some(member.node_id));
        let node = answer.and_then(node_status);
        if let Some(trouble) = restart_blocker(member.node_id, node, shard) {
            troubles.push((member.node_id, trouble));
        } else if member.role() == v1::MemberRole::Voter
            && member.node_id != shard.leader_node_id
            && !has_leader_contact(shard, member)
        {
            // The voter may respond to this command, and yet be partitioned from the leader.
            troubles.push((
                member.node_id,
                format!("node {} does not answer the leader", member.node_id),
            ));
        }
        if let (Some(found), Some(node)) = (answer, node)
            && due.includes(node)
        {
            due_nodes.push((member.node_id == shard.leader_node_id, member.node_id, found));
        }
    }
    due_nodes.sort_by_key(|(leads, node_id, _)| (*leads, *node_id));
    let all_others_serve = |node_id: u64| troubles.iter().all(|(troubled, _)| *troubled == node_id);
    let next = due_nodes
        .iter()
        .find(|(_, node_id, _)| all_others_serve(*node_id));
    if let Some(why) = next.and(
        found
            .iter()
            .find_map(|one| issuer_keys_problem_blocking_restart(one, due)),
    ) {
        return NextRestart::Wait(why);
    }
    match (next, troubles.into_iter().next()) {
        (Some((_, node_id, found)), _) => NextRestart::Restart {
            node_id: *node_id,
            admin: found.address.clone(),
        },
        (None, Some((_, trouble))) => NextRestart::Wait(trouble),
        (None, None) => NextRestart::Done,
    }
}

pub(in crate::commands::cluster) fn has_leader_contact(
    leader: &v1::ShardStatus,
    member: &v1::Member,
) -> bool {
    let mut progress = leader.progress.iter();
    progress.any(|one| one.node_id == member.node_id && one.last_heard.is_some_and(is_recent))
}

pub(in crate::commands::cluster) fn node_status(found: &NodeReport) -> Option<&v1::NodeStatus> {
    found.status.as_ref().ok()?.node.as_ref()
}

/// Describes this node's root key problem, if it blocks restarts: a restarted node might fail to
/// load its keys. Nodes usually share one source for the root key, so one node's problem blocks all
/// restarts. A node that has no keys and awaits its restart is ignored, because the restart may fix
/// it.
fn root_key_problem_blocking_restart(node: &v1::NodeStatus, due: &RestartFilter) -> Option<String> {
    let privacy = node.privacy.as_ref().filter(|one| !one.key_problem.is_empty())?;
    (privacy.keys_in_memory || !due.includes(node)).then(|| {
        format!(
            "node {} has a problem with its root key: {}",
            node.node_id, privacy.key_problem
        )
    })
}

/// Describes this node's failure to fetch a JWT issuer's keys. That failure blocks restarts,
/// because other nodes would lose their cached issuer keys. Nodes that await their restart are
/// ignored, because the restart may apply settings that fix the problem.
fn issuer_keys_problem_blocking_restart(found: &NodeReport, due: &RestartFilter) -> Option<String> {
    let node = node_status(found).filter(|node| !due.includes(node))?;
    let mut alarms = node.alarms.iter();
    let alarm = alarms.find(|alarm| alarm.kind() == v1::AlarmKind::IssuerKeysUnreadable)?;
    Some(format!(
        "node {} may refuse tokens: {}",
        node.node_id, alarm.message
    ))
}

/// Why this node blocks the restart of the others: it is down, draining, starting or lagging.
pub(in crate::commands::cluster) fn restart_blocker(
    node_id: u64,
    node: Option<&v1::NodeStatus>,
    leader: &v1::ShardStatus,
) -> Option<String> {
    let Some(node) = node else {
        return Some(format!("node {node_id} does not respond"));
    };
    match node.serving() {
        v1::ServingState::Serving => {}
        v1::ServingState::Draining => return Some(format!("node {node_id} is draining or stopping")),
        _ => return Some(format!("node {node_id} is starting")),
    }
    if node_id == leader.leader_node_id {
        return None;
    }
    let mut progress = leader.progress.iter();
    let progress = progress.find(|progress| progress.node_id == node_id);
    match progress.filter(|progress| progress.matched_index.is_some()) {
        None => Some(format!("node {node_id} has not received any log entry yet")),
        Some(progress) if progress.lag_entries > LAG_ENTRIES_MAX => Some(format!(
            "node {node_id} is {} log entries behind",
            progress.lag_entries
        )),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_client::{ClientError, Outcome};
    use tonic::Code;

    use super::*;

    const NODES: [u64; 3] = [1, 2, 3];

    /// The status of three nodes, of which node 1 leads. `releases` are their major versions; 0
    /// means that the node does not respond.
    fn three_nodes(
        releases: [u32; 3],
        change: impl Fn(&mut v1::NodeStatus, &mut v1::ShardStatus),
    ) -> Vec<NodeReport> {
        let one = |node_id: u64| {
            let release = releases[node_id as usize - 1];
            let mut node = v1::NodeStatus {
                node_id,
                version: format!("{release}.0.0"),
                serving: v1::ServingState::Serving.into(),
                start_time: Some(Timestamp {
                    seconds: 100 * node_id as i64,
                    nanos: 0,
                }),
                ..Default::default()
            };
            let mut shard = shard_status(node_id);
            change(&mut node, &mut shard);
            let answer = v1::GetStatusResponse {
                node: Some(node),
                shards: vec![shard],
                ..Default::default()
            };
            let silent = || ClientError::local(Code::Unavailable, "refused", Outcome::NotApplied);
            NodeReport {
                address: format!("hf{node_id}:7200"),
                node_id: Some(node_id),
                status: if release == 0 { Err(silent()) } else { Ok(answer) },
            }
        };
        NODES.map(one).into()
    }

    fn shard_status(node_id: u64) -> v1::ShardStatus {
        let members = NODES.map(|node_id| v1::Member {
            node_id,
            role: v1::MemberRole::Voter.into(),
            ..Default::default()
        });
        let progress = NODES.map(|node_id| v1::MemberProgress {
            node_id,
            matched_index: Some(9),
            last_heard: Some(prost_types::Duration::default()),
            ..Default::default()
        });
        let role = match node_id {
            1 => v1::ReplicaRole::Leader,
            _ => v1::ReplicaRole::Follower,
        };
        v1::ShardStatus {
            role: role.into(),
            leader_node_id: 1,
            membership: Some(v1::Membership {
                members: members.into(),
                ..Default::default()
            }),
            progress: progress.into(),
            ..Default::default()
        }
    }

    fn plan_upgrade(found: &[NodeReport]) -> NextRestart {
        plan_restart(found, &RestartFilter::OlderThan(Release::new("2.0.0")))
    }

    fn restart_of(node_id: u64) -> NextRestart {
        NextRestart::Restart {
            node_id,
            admin: format!("hf{node_id}:7200"),
        }
    }

    fn keep_status(_: &mut v1::NodeStatus, _: &mut v1::ShardStatus) {}

    #[test]
    fn the_leader_comes_last() {
        assert_eq!(plan_upgrade(&three_nodes([1, 1, 1], keep_status)), restart_of(2));
        assert_eq!(plan_upgrade(&three_nodes([1, 2, 1], keep_status)), restart_of(3));
        assert_eq!(plan_upgrade(&three_nodes([1, 2, 2], keep_status)), restart_of(1));
        assert_eq!(
            plan_upgrade(&three_nodes([2, 2, 2], keep_status)),
            NextRestart::Done
        );
    }

    #[test]
    fn no_node_is_restarted_while_another_one_is_missing() {
        let NextRestart::Wait(why) = plan_upgrade(&three_nodes([1, 0, 1], keep_status)) else {
            panic!("node 2 is down")
        };
        assert_eq!(why, "node 2 does not respond");
        let behind = |_: &mut v1::NodeStatus, shard: &mut v1::ShardStatus| {
            shard.progress[1].lag_entries = 5_000;
        };
        // Only node 2 itself can be restarted while it is behind.
        assert_eq!(plan_upgrade(&three_nodes([1, 1, 1], behind)), restart_of(2));
        let NextRestart::Wait(why) = plan_upgrade(&three_nodes([1, 2, 1], behind)) else {
            panic!("node 2 is behind")
        };
        assert!(why.contains("5000 log entries behind"), "{why}");
    }

    #[test]
    fn only_one_node_loses_the_keys_of_an_issuer_that_is_away() {
        let away = |releases| {
            plan_upgrade(&three_nodes(releases, |node, _| {
                node.alarms.push(v1::Alarm {
                    kind: v1::AlarmKind::IssuerKeysUnreadable.into(),
                    message: "refused".into(),
                    ..Default::default()
                });
            }))
        };
        assert_eq!(away([1, 1, 1]), restart_of(2));
        let why = "node 2 may refuse tokens: refused";
        assert_eq!(away([1, 2, 1]), NextRestart::Wait(why.into()));
        assert_eq!(away([2, 2, 2]), NextRestart::Done);
    }

    #[test]
    fn a_draining_node_is_restarted_first() {
        let drained = |node: &mut v1::NodeStatus, _: &mut v1::ShardStatus| {
            if node.node_id == 3 {
                node.set_serving(v1::ServingState::Draining);
            }
        };
        assert_eq!(plan_upgrade(&three_nodes([1, 1, 1], drained)), restart_of(3));
    }

    #[test]
    fn nodes_are_restarted_by_their_start_time_whatever_their_release() {
        let before = |seconds| RestartFilter::StartedBefore(Timestamp { seconds, nanos: 0 });
        let nodes = three_nodes([2, 2, 1], keep_status);
        assert_eq!(plan_restart(&nodes, &before(250)), restart_of(2));
        assert_eq!(plan_restart(&nodes, &before(150)), restart_of(1));
        assert_eq!(plan_restart(&nodes, &before(100)), NextRestart::Done);
    }

    #[test]
    fn releases_are_compared_by_number() {
        assert!(Release::new("0.10.0") > Release::new("0.9.1"));
        let nodes = three_nodes([1, 2, 1], keep_status);
        assert_eq!(newest_release(&nodes), Release::new("2.0.0"));
        assert_eq!(find_outdated_node(&nodes, &newest_release(&nodes)), Some(1));
    }
}
