//! `holdfast cluster status`

mod background;
mod document;
mod table;

use clap::Args;
use holdfast_client::v1;
use serde_json::{Value, json};

use self::document::node_json;
use self::table::status_text;
use super::membership;
use super::nodes::{self, NodeReport};
use crate::terminal::args::Global;
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Show the nodes with their roles, progress, disk space, background work and alarms.
///
/// Exits with code 5 if there is no known leader, and with 4 if two clusters have the same ID.
#[derive(Debug, Args)]
pub(crate) struct Status {}

/// Runs the command.
pub(super) async fn run(_: &Status, global: &Global) -> Result<(), Failure> {
    let client = global.client()?;
    let found = nodes::query_all_statuses(&client, global).await?;
    if let Some(why) = found
        .iter()
        .all(|found| found.status.is_err())
        .then(|| node_errors_text(&found))
    {
        return Err(
            Failure::new(Exit::Unavailable, format!("no node responds: {why}"))
                .hint("check that the cluster is running and that --admin-endpoints is correct"),
        );
    }
    let nodes: Vec<Value> = found.iter().map(node_json).collect();
    output::print_result(global.output, &json!({ "nodes": nodes }), || status_text(&found))?;
    let answered = found
        .iter()
        .filter_map(|found| found.status.as_ref().ok()?.node.as_ref());
    let has_alarm = |node: &v1::NodeStatus, kind| node.alarms.iter().any(|alarm| alarm.kind() == kind);
    if (answered.clone()).any(|node| has_alarm(node, v1::AlarmKind::TwoClusters)) {
        return Err(Failure::new(Exit::Conflict, "two clusters have the same id")
            .hint("delete nothing; the alarm TWO_CLUSTERS says when each was bootstrapped"));
    }
    if !has_leader(&found) {
        let hint = if (answered.clone()).all(|node| has_alarm(node, v1::AlarmKind::NotFounded)) {
            "no node that responds has data; for a new cluster, start all nodes and run `holdfast cluster init`; \
             if the cluster existed before, check the volumes instead"
        } else {
            "an election takes a second or two; if this persists, too few voters are running and connected"
        };
        return Err(Failure::new(Exit::Unavailable, "the cluster has no known leader").hint(hint));
    }
    Ok(())
}

fn node_errors_text(found: &[NodeReport]) -> String {
    let mut reasons: Vec<String> = found
        .iter()
        .filter_map(|found| {
            found
                .status
                .as_ref()
                .err()
                .map(|error| format!("{}: {error}", found.address))
        })
        .collect();
    reasons.dedup();
    reasons.join("; ")
}

/// Whether there is a leader with a quorum. A leader that has lost its quorum may still report
/// itself as leader for a while. So a leader counts only if a majority of the voters responded to
/// it recently. A follower's report of a leader counts only if the follower's own data is recent.
pub(super) fn has_leader(found: &[NodeReport]) -> bool {
    found
        .iter()
        .filter_map(|found| found.status.as_ref().ok())
        .filter_map(|status| status.shards.first())
        .any(|shard| {
            if shard.role() == v1::ReplicaRole::Leader {
                return has_quorum_contact(shard);
            }
            shard.leader_node_id != 0 && shard.staleness.is_some_and(is_recent)
        })
}

/// Whether a majority of the voters has responded to the leader recently.
pub(super) fn has_quorum_contact(leader: &v1::ShardStatus) -> bool {
    let members = membership::members(leader);
    let voters: Vec<u64> = members
        .iter()
        .filter(|member| member.role() == v1::MemberRole::Voter)
        .map(|member| member.node_id)
        .collect();
    let heard = |voter: &&u64| {
        **voter == leader.leader_node_id
            || leader
                .progress
                .iter()
                .any(|p| p.node_id == **voter && p.last_heard.is_some_and(is_recent))
    };
    voters.iter().filter(heard).count() * 2 > voters.len()
}

/// Whether `age`, the time since a node last responded or was up to date, is under five seconds.
/// After a longer silence, there is probably a new leader.
pub(super) fn is_recent(age: prost_types::Duration) -> bool {
    millis(age) < 5_000
}

fn millis(duration: prost_types::Duration) -> i64 {
    duration.seconds * 1_000 + i64::from(duration.nanos) / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_without_a_quorum_does_not_count() {
        let voter = |node_id| v1::Member {
            node_id,
            role: v1::MemberRole::Voter.into(),
            ..Default::default()
        };
        let heard = |node_id, seconds| v1::MemberProgress {
            node_id,
            last_heard: Some(prost_types::Duration { seconds, nanos: 0 }),
            ..Default::default()
        };
        let leader = |ages: [i64; 2]| v1::ShardStatus {
            role: v1::ReplicaRole::Leader.into(),
            leader_node_id: 1,
            membership: Some(v1::Membership {
                members: vec![voter(1), voter(2), voter(3)],
                ..Default::default()
            }),
            progress: vec![heard(2, ages[0]), heard(3, ages[1])],
            ..Default::default()
        };
        assert!(has_quorum_contact(&leader([0, 60])));
        assert!(!has_quorum_contact(&leader([60, 60])));
    }
}
