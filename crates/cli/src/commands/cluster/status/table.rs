//! The cluster status as a table.

use holdfast_client::v1;
use holdfast_formats::json::time_text;

use super::{background, millis};
use crate::commands::cluster::membership::members_by_zone;
use crate::commands::cluster::nodes::NodeReport;
use crate::commands::cluster::upgrade::floor::BelowFloor;
use crate::terminal::output::{self, format_bytes};

/// A warning if a node belongs to another cluster, as when old nodes come back after a recovery.
fn other_cluster_warning(found: &NodeReport, cluster_id: &str) -> Option<String> {
    let other = &found.status.as_ref().ok()?.cluster_id;
    (other != cluster_id).then(|| {
        format!(
            "\nwarning: the node at {} belongs to cluster {other}",
            found.address
        )
    })
}

const COLUMNS: [&str; 11] = [
    "NODE",
    "ROLE",
    "SERVES",
    "TERM",
    "COMMITTED",
    "APPLIED",
    "LAG",
    "LOG PURGED",
    "DISK FREE",
    "VERSION",
    "CLIENT",
];

/// The table of the nodes, and notes below it.
pub(super) fn status_text(all: &[NodeReport]) -> String {
    let leader = leader_status(all);
    let progress = leader
        .and_then(|status| status.shards.first())
        .map(|shard| shard.progress.as_slice());
    let rows = all
        .iter()
        .filter(|found| !is_stale_endpoint(found, all))
        .map(|found| node_row(found, progress.unwrap_or_default()))
        .collect();
    let mut text = output::format_table(&COLUMNS, rows);
    let any = leader.or_else(|| all.iter().find_map(|found| found.status.as_ref().ok()));
    if let Some(status) = any {
        text.push_str(&format!("\n\ncluster {}", status.cluster_id));
        match membership_of(status) {
            Some(membership) if !membership.membership_id.is_empty() => {
                text.push_str(&format!(", membership {}", membership.membership_id));
                text.push_str(&members_by_zone(membership));
            }
            _ => text.push_str(
                "; this node is not a member yet. If it has been one, check its volume and node.data_dir",
            ),
        }
        text.extend(
            all.iter()
                .filter_map(|found| other_cluster_warning(found, &status.cluster_id)),
        );
    }
    if let Some(change) = any.and_then(|status| status.shards.first()?.membership_change.as_ref()) {
        text.push_str(&joint_consensus_note(change));
    }
    text.push_str(&match BelowFloor::find(all) {
        Some(below) => format!("\nwarning: {}; {}", below.problem(), below.advice()),
        None => pending_upgrade_note(leader),
    });
    text.push_str(&pending_erasure_note(any));
    text.extend(
        any.and_then(|status| status.node.as_ref())
            .map(background::log_retention_lines),
    );
    for progress in progress.unwrap_or_default() {
        if let Some(snapshot) = &progress.snapshot {
            text.push_str(&format!(
                "\nnode {} {}",
                progress.node_id,
                snapshot_progress_text(snapshot)
            ));
        }
    }
    for found in all {
        match &found.status {
            Ok(status) => text.extend(status.node.as_ref().map(node_detail_lines)),
            Err(error) if is_stale_endpoint(found, all) => text.push_str(&format!(
                "\n{} does not respond and is not the admin address of a member: {error}; if its node was \
                 replaced or removed, remove it from --admin-endpoints",
                found.address
            )),
            Err(error) => text.push_str(&format!("\n{} does not respond: {error}", node_label(found))),
        }
    }
    text
}

/// The lines about a node's alarms, background tasks and change feed consumers.
fn node_detail_lines(node: &v1::NodeStatus) -> String {
    let alarms = node.alarms.iter().map(|alarm| {
        let kind = alarm.kind().as_str_name().trim_start_matches("ALARM_KIND_");
        format!("\nALARM node {}: {kind}: {}", node.node_id, alarm.message)
    });
    let watches = node
        .watches
        .iter()
        .map(|watch| consumer_lag_line(node.node_id, watch));
    alarms
        .chain([background::background_task_lines(node)])
        .chain(watches)
        .collect()
}

/// The status of the first shard's leader. Without a leader, the status of a node that has lost its
/// quorum but still knows the replication progress of the other members.
fn leader_status(found: &[NodeReport]) -> Option<&v1::GetStatusResponse> {
    let of_role = |role| {
        let mut answers = found.iter().filter_map(|found| found.status.as_ref().ok());
        answers.find(|status| status.shards.first().is_some_and(|shard| shard.role() == role))
    };
    of_role(v1::ReplicaRole::Leader).or_else(|| of_role(v1::ReplicaRole::NoQuorum))
}

fn membership_of(status: &v1::GetStatusResponse) -> Option<&v1::Membership> {
    status.shards.first()?.membership.as_ref()
}

/// Whether an address was given on the command line, does not respond, and belongs to no member.
/// That happens after a node has been replaced.
fn is_stale_endpoint(one: &NodeReport, all: &[NodeReport]) -> bool {
    let members_known = all
        .iter()
        .filter_map(|found| membership_of(found.status.as_ref().ok()?))
        .any(|membership| !membership.members.is_empty());
    one.node_id.is_none() && one.status.is_err() && members_known
}

/// Explains a change of the voters that is still in joint consensus.
fn joint_consensus_note(change: &v1::MembershipChange) -> String {
    let list = |ids: &[u64]| ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    format!(
        "\nthe change of the voters from {} to {} is half done; until it finishes, the cluster needs a \
         majority of both groups. If it does not finish by itself, run the same command again to complete \
         it, or the opposite one to undo it (`promote` for `remove`, `remove` for `promote` or `replace`)",
        list(&change.before_node_ids),
        list(&change.after_node_ids)
    )
}

/// Explains an upgrade that is not final yet. Empty if there is none.
fn pending_upgrade_note(leader: Option<&v1::GetStatusResponse>) -> String {
    let shard = leader.and_then(|status| status.shards.first());
    let Some(shard) = shard.filter(|shard| shard.pending_feature_level > 0) else {
        return String::new();
    };
    let until = match shard.finalize_time {
        Some(time) => format!("until {}", time_text(time)),
        None => "until you finish it".to_owned(),
    };
    // After a full stop, the release that ran before is too old to go back to.
    format!(
        "\nthe last upgrade can be undone {until}, only to the previous release. Its new checks of \
         logins and bans are off until then (`holdfast cluster upgrade`)"
    )
}

/// Names the oldest erasure that the files of a member may still contain. Empty if there is none.
fn pending_erasure_note(status: Option<&v1::GetStatusResponse>) -> String {
    let privacy = status.and_then(|status| status.node.as_ref()?.privacy.as_ref());
    let Some(time) = privacy.and_then(|privacy| privacy.oldest_unclean_time) else {
        return String::new();
    };
    format!(
        "\nerasure compaction is pending since {}; it runs automatically, or now with `holdfast cluster forget`",
        time_text(time)
    )
}

/// For example `is receiving the state: 63 %, 12.3 GiB so far, about 4m 10s left`.
fn snapshot_progress_text(snapshot: &v1::SnapshotProgress) -> String {
    let percent = (snapshot.ratio * 100.0) as u32;
    let sent = format_bytes(snapshot.sent_bytes);
    let mut text = match snapshot.step() {
        v1::SnapshotStep::Installing => format!("is installing the state: {percent} % of {sent}"),
        _ => format!("is receiving the state: {percent} %, {sent} so far"),
    };
    if let Some(left) = snapshot.time_left {
        text.push_str(&format!(
            ", about {} left",
            output::format_duration(left.seconds.max(1) as f64)
        ));
    }
    text
}

/// For example `node 2 streams changes to lake, 1.3s behind`.
fn consumer_lag_line(node_id: u64, watch: &v1::WatchStatus) -> String {
    let behind_s = watch.lag.map_or(0, millis) as f64 / 1_000.0;
    let consumer = &watch.consumer;
    format!("\nnode {node_id} streams changes to {consumer}, {behind_s:.1}s behind")
}

fn node_label(found: &NodeReport) -> String {
    match found.node_id {
        Some(node_id) => format!("node {node_id} ({})", found.address),
        None => found.address.clone(),
    }
}

fn node_row(found: &NodeReport, progress: &[v1::MemberProgress]) -> Vec<String> {
    let id = found
        .node_id
        .map_or("?".to_owned(), |node_id| node_id.to_string());
    let Ok(status) = &found.status else {
        let lag = lag_text(found.node_id, progress);
        let dash = || "-".to_owned();
        return vec![
            id,
            "DOWN".to_owned(),
            dash(),
            dash(),
            dash(),
            dash(),
            lag,
            dash(),
            dash(),
            dash(),
            dash(),
        ];
    };
    let node = status.node.clone().unwrap_or_default();
    let shard = status.shards.first().cloned().unwrap_or_default();
    let disk = node.disk.clone().unwrap_or_default();
    vec![
        id,
        shard
            .role()
            .as_str_name()
            .trim_start_matches("REPLICA_ROLE_")
            .to_owned(),
        node.serving()
            .as_str_name()
            .trim_start_matches("SERVING_STATE_")
            .to_owned(),
        shard.term.to_string(),
        shard.committed_index.to_string(),
        shard.applied_index.to_string(),
        lag_text(found.node_id, progress),
        shard.purged_index.to_string(),
        format_bytes(disk.free_bytes),
        node.version,
        node.addresses
            .map(|addresses| addresses.client)
            .unwrap_or_default(),
    ]
}

/// How many log entries a member is behind. `-` if the member has not responded to this leader yet,
/// because the reported lag would then be the length of the whole log.
fn lag_text(node_id: Option<u64>, progress: &[v1::MemberProgress]) -> String {
    let member = progress
        .iter()
        .find(|member| Some(member.node_id) == node_id && member.matched_index.is_some());
    member.map_or("-".to_owned(), |member| member.lag_entries.to_string())
}

#[cfg(test)]
mod tests {
    use holdfast_client::{ClientError, Outcome};
    use holdfast_types::{FEATURE_LEVEL, LEVEL_MIN};

    use super::*;
    use crate::commands::cluster::upgrade::floor::tests::nodes;

    #[test]
    fn no_way_back_is_offered_below_the_floor() {
        let shown = |levels: &[(u32, u32)]| {
            let mut found = nodes(levels);
            let leader = &mut found[0].status.as_mut().unwrap().shards[0];
            leader.set_role(v1::ReplicaRole::Leader);
            leader.pending_feature_level = FEATURE_LEVEL;
            status_text(&found)
        };
        let old = LEVEL_MIN - 1;
        let text = shown(&[(FEATURE_LEVEL, old), (old, old)]);
        assert!(text.contains("node 2 is too old for a rolling upgrade"), "{text}");
        assert!(text.contains("stop all nodes"), "{text}");
        assert!(!text.contains("can be undone"), "{text}");
        let text = shown(&[(FEATURE_LEVEL, LEVEL_MIN); 2]);
        let limit = "only to the previous release";
        assert!(text.contains(limit) && !text.contains("warning"), "{text}");
    }

    #[test]
    fn a_member_that_receives_the_state_shows_its_progress() {
        let mut snapshot = v1::SnapshotProgress {
            step: v1::SnapshotStep::Sending.into(),
            sent_bytes: 3 << 30,
            ratio: 0.637,
            time_left: None,
        };
        assert_eq!(
            snapshot_progress_text(&snapshot),
            "is receiving the state: 63 %, 3.0 GiB so far"
        );
        snapshot.set_step(v1::SnapshotStep::Installing);
        let left = |seconds| v1::SnapshotProgress {
            time_left: Some(prost_types::Duration { seconds, nanos: 0 }),
            ..snapshot
        };
        for (seconds, expected) in [(0, "1s"), (250, "4m 10s"), (7_260, "2h 1m")] {
            let shown = snapshot_progress_text(&left(seconds));
            assert_eq!(
                shown,
                format!("is installing the state: 63 % of 3.0 GiB, about {expected} left")
            );
        }
    }

    #[test]
    fn the_lag_of_a_member_that_has_not_responded_is_unknown() {
        let progress = |matched_index| v1::MemberProgress {
            node_id: 2,
            matched_index,
            lag_entries: 4_711,
            ..Default::default()
        };
        assert_eq!(lag_text(Some(2), &[progress(Some(1))]), "4711");
        assert_eq!(lag_text(Some(2), &[progress(None)]), "-");
        assert_eq!(lag_text(Some(3), &[progress(Some(1))]), "-");
    }

    #[test]
    fn a_node_of_another_cluster_is_named() {
        let text = status_text(&["a", "b"].map(|id| NodeReport {
            address: format!("{id}:1"),
            node_id: Some(1),
            status: Ok(v1::GetStatusResponse {
                cluster_id: id.into(),
                ..Default::default()
            }),
        }));
        assert!(text.contains("b:1 belongs to cluster b"), "{text}");
        assert!(!text.contains("belongs to cluster a"), "{text}");
    }

    #[test]
    fn a_replaced_node_has_no_row_and_a_new_node_no_membership() {
        let answer = |membership| {
            Ok(v1::GetStatusResponse {
                cluster_id: "c".into(),
                shards: vec![v1::ShardStatus {
                    membership: Some(membership),
                    ..Default::default()
                }],
                ..Default::default()
            })
        };
        let silent = || NodeReport {
            address: "old:1".into(),
            node_id: None,
            status: Err(ClientError::local(
                tonic::Code::Unavailable,
                "refused",
                Outcome::NotApplied,
            )),
        };
        let member = |membership| NodeReport {
            address: "a:1".into(),
            node_id: Some(1),
            status: answer(membership),
        };
        let joined = member(v1::Membership {
            membership_id: "3-9".into(),
            members: vec![v1::Member::default()],
        });
        let shown = status_text(&[joined, silent()]);
        assert!(!shown.contains("DOWN"), "{shown}");
        assert!(
            shown.contains("old:1 does not respond and is not the admin address"),
            "{shown}"
        );
        // If no node reports any members, the unreachable address may still be a member's.
        let shown = status_text(&[member(v1::Membership::default()), silent()]);
        assert!(shown.contains("DOWN"), "{shown}");
        assert!(
            shown.contains("cluster c; this node is not a member yet"),
            "{shown}"
        );
    }

    #[test]
    fn the_table_shows_nodes_that_respond_and_nodes_that_do_not() {
        let leader = v1::GetStatusResponse {
            cluster_id: "c".into(),
            node: Some(v1::NodeStatus {
                node_id: 1,
                watches: vec![v1::WatchStatus {
                    consumer: "lake".into(),
                    lag: Some(prost_types::Duration {
                        seconds: 1,
                        nanos: 300_000_000,
                    }),
                }],
                ..Default::default()
            }),
            shards: vec![v1::ShardStatus {
                role: v1::ReplicaRole::Leader.into(),
                term: 3,
                applied_index: 42,
                progress: vec![v1::MemberProgress {
                    node_id: 2,
                    matched_index: Some(25),
                    lag_entries: 17,
                    ..Default::default()
                }],
                membership: Some(v1::Membership {
                    membership_id: "3-9".into(),
                    members: vec![],
                }),
                ..Default::default()
            }],
        };
        let found = [
            NodeReport {
                address: "a:1".into(),
                node_id: Some(1),
                status: Ok(leader),
            },
            NodeReport {
                address: "b:1".into(),
                node_id: Some(2),
                status: Err(ClientError::local(
                    tonic::Code::Unavailable,
                    "refused",
                    Outcome::NotApplied,
                )),
            },
        ];
        let text = status_text(&found);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[1].contains("LEADER") && lines[1].contains("42"), "{text}");
        assert!(lines[2].contains("DOWN") && lines[2].contains("17"), "{text}");
        assert!(
            text.contains("node 1 streams changes to lake, 1.3s behind"),
            "{text}"
        );
        assert!(
            text.contains("membership 3-9") && text.contains("node 2 (b:1) does not respond: refused"),
            "{text}"
        );
    }
}
