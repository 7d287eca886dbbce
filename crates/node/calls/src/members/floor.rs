//! Raises a cluster of an old release to the floor, [`LEVEL_MIN`].
//!
//! A rolling upgrade works only from the previous release. From an older one, the operator stops
//! all nodes, and starts them with this release. The first leader then raises the level through the
//! log, so all replicas change at the same index. It needs only a majority, because a dead member
//! must not block the cluster. That member catches up once it runs this release.
//!
//! The raise cannot be undone, so it waits while an older member still answers. The leader hands
//! over instead (`fitness`), and the older members keep serving.

use std::time::Duration;

use futures::future::join_all;
use holdfast_markers::{crash_point, reached};
use holdfast_node_base::alarms::Condition;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_shard::write::{feature_level, proposal};
use holdfast_types::{LEVEL_MIN, NodeId};
use holdfast_wire::v1;

use crate::members::Members;
use crate::members::divergence::VoterSets;
use crate::members::leadership::fetch_report;

/// The timeout of one attempt: asking the members, and committing the raise.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// After a full stop, the raise normally takes less than this, and needs no alarm.
const ALARM_DELAY: Duration = Duration::from_secs(10);

/// What the leader knows of a member's release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Release {
    SupportsFloor,
    /// The member is older, or it follows this leader without having said what it runs.
    MayBeOlder,
    /// The member is down.
    Unknown,
}

/// Raises the cluster to the floor if this node leads, and that is safe.
pub async fn raise_if_safe(members: &Members) -> Result<(), Failure> {
    let shard = &members.shard;
    if !shard.awaits_raise() || proposal::ready_term(shard).is_err() {
        return Ok(());
    }
    let deadline = Deadline::after(ATTEMPT_TIMEOUT);
    let (releases, voters) = ask_releases(members, deadline).await;
    if !may_raise(&releases, &voters) {
        reached!("floor.raise-deferred");
        // The early poll of the members ends with a handover, if one of them can lead.
        shard.group.request_state_comparison();
        return Ok(());
    }
    crash_point!("floor.before-raise").await;
    feature_level::raise(shard, LEVEL_MIN, deadline).await?;
    crash_point!("floor.raised").await;
    Ok(())
}

/// Asks all members now. An earlier report may be from before a member's restart.
async fn ask_releases(members: &Members, deadline: Deadline) -> (Vec<(NodeId, Release)>, VoterSets) {
    let (shard, me) = (&members.shard, members.node.id());
    let before = shard.group.status();
    let others = before.members.iter().filter(|member| member.id != me);
    let asked = others.map(|member| async {
        (
            member.id,
            fetch_report(shard, &before, member.id, deadline.at()).await,
        )
    });
    let reports = join_all(asked).await;
    let silence_ms = members.node.config.raft.election_timeout_ms_max;
    let after = shard.group.status();
    let follows = |node| {
        let member = after.members.iter().find(|member| member.id == node);
        member
            .and_then(|member| member.last_heard_ms)
            .is_some_and(|ms| ms <= silence_ms)
    };
    let releases = reports.into_iter().map(|(node, report)| match report {
        Some(report) if report.feature_level_max >= LEVEL_MIN => (node, Release::SupportsFloor),
        None if !follows(node) => (node, Release::Unknown),
        _ => (node, Release::MayBeOlder),
    });
    let releases = releases.chain([(me, Release::SupportsFloor)]).collect();
    (releases, VoterSets(before.voter_sets))
}

fn may_raise(releases: &[(NodeId, Release)], voters: &VoterSets) -> bool {
    releases
        .iter()
        .all(|(_, release)| *release != Release::MayBeOlder)
        && voters.have_majority(|node| releases.contains(&(node, Release::SupportsFloor)))
}

/// The alarm of a node that has replayed its log, and is still below the floor.
pub fn alarm_condition(members: &Members) -> Option<Condition> {
    let shard = &members.shard;
    if members.node.lifecycle.phase() < Phase::Serving || !shard.awaits_raise() {
        return None;
    }
    let older = members.writer.reported_levels.members_lacking(LEVEL_MIN);
    let level = shard.group.state().feature_level;
    let advice = if !older.is_empty() {
        let older: Vec<String> = older.iter().map(ToString::to_string).collect();
        format!(
            "Members {} run a release that is too old for a rolling upgrade. Stop all nodes, and start them with this \
             release. Or put the old release back on this node",
            older.join(", ")
        )
    } else if members.node.started.elapsed() >= ALARM_DELAY {
        "If the other members run the previous release, finalize the upgrade to it there, with `holdfast cluster upgrade \
         --finalize`. Otherwise stop all nodes, and start them with this release"
            .to_owned()
    } else {
        return None;
    };
    Some(Condition {
        kind: v1::AlarmKind::UpgradeNeedsFullStop,
        member: None,
        what: format!(
            "this node does not serve, because the cluster has feature level {level}, and this release needs {LEVEL_MIN}. {advice}"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::Release::{MayBeOlder, SupportsFloor, Unknown};
    use super::*;

    #[test]
    fn the_raise_needs_a_majority_and_no_older_member() {
        // Node 4 is a learner, or a voter of the next membership.
        let (plain, joint) = (vec![vec![1, 2, 3]], vec![vec![1, 2, 3], vec![1, 3, 4]]);
        for (others, voters, expected) in [
            ([SupportsFloor, SupportsFloor, SupportsFloor], &plain, true),
            ([SupportsFloor, Unknown, Unknown], &plain, true),
            ([Unknown, Unknown, SupportsFloor], &plain, false),
            ([SupportsFloor, MayBeOlder, Unknown], &plain, false),
            ([SupportsFloor, SupportsFloor, MayBeOlder], &plain, false),
            ([SupportsFloor, Unknown, Unknown], &joint, false),
            ([SupportsFloor, Unknown, SupportsFloor], &joint, true),
        ] {
            let releases: Vec<_> = (1..).zip([SupportsFloor].into_iter().chain(others)).collect();
            let may = may_raise(&releases, &VoterSets(voters.clone()));
            assert_eq!(may, expected, "{others:?} {voters:?}");
        }
    }
}
