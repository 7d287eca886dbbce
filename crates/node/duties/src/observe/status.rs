//! What a node reports about itself and its shard.

use std::time::Duration;

use holdfast_consensus::{Role, SnapshotStatus, SnapshotStep};
use holdfast_machine::FEATURE_LEVEL;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_base::transport::Tls;
use holdfast_node_calls::members::messages::{membership, to_message};
use holdfast_node_shard::write::{Writer, feature_level};
use holdfast_node_shard::{SHARD, size_of};
use holdfast_types::{Family, Millis, Placement};
use holdfast_wire::convert::time;
use holdfast_wire::v1;

use crate::observe::{Observer, health};

/// The status of this node.
pub fn node_status(observer: &Observer) -> v1::NodeStatus {
    let usage = observer.shard.engine.usage().unwrap_or_default();
    let serving = match observer.node.lifecycle.phase() {
        Phase::Starting => v1::ServingState::Starting,
        Phase::Serving if observer.shard.unresolved_cluster_id_conflict().is_some() => {
            v1::ServingState::Starting
        }
        Phase::Serving if observer.shard.group.confirmed_leader().is_none() => v1::ServingState::NoQuorum,
        Phase::Serving if !health::has_caught_up(observer) || observer.shard.awaits_raise() => {
            v1::ServingState::Starting
        }
        Phase::Serving => v1::ServingState::Serving,
        Phase::Draining | Phase::Stopping | Phase::Stopped => v1::ServingState::Draining,
    };
    let watches = observer
        .streams
        .watchers
        .lags(observer.shard.group.state().stamp.millis())
        .into_iter();
    let watch_status = |(consumer, lag)| v1::WatchStatus {
        consumer,
        lag: Some(time::duration(lag)),
    };
    let own = observer.node.tls.as_ref().and_then(Tls::serial_number);
    v1::NodeStatus {
        node_id: observer.node.id(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        supported_feature_level: FEATURE_LEVEL,
        serving: serving.into(),
        start_time: Some(time::timestamp(observer.node.started_wall)),
        addresses: observer
            .shard
            .group
            .with_member_addresses(observer.node.id(), to_message),
        disk: Some(v1::DiskStatus {
            data_path: observer.node.config.node.data_dir.display().to_string(),
            total_bytes: usage.disk_total_bytes.unwrap_or(0),
            free_bytes: usage.disk_free_bytes.unwrap_or(0),
            state_bytes: size_of(&usage, &Family::STATE),
            log_bytes: size_of(&usage, &[Family::RaftLog]),
            change_log_bytes: size_of(&usage, &[Family::Change]),
        }),
        alarms: observer.alarms.active(),
        watches: watches.map(watch_status).collect(),
        log_level: observer.log_level.current(),
        certificate_serial_number: own.map(|serial| serial.to_string()).unwrap_or_default(),
        log_archive_time: observer.backups.archived_until().map(time::timestamp),
        privacy: Some(observer.privacy.node_privacy_status()),
        duties: observer.duties.status(),
        logs: observer.logs.lock().clone(),
    }
}

/// The state of this node's replica of the shard.
pub fn shard_status(writer: &Writer) -> v1::ShardStatus {
    let status = writer.shard.group.status();
    let (applied_index, state) = writer.shard.group.applied();
    let index =
        |position: Option<holdfast_consensus::LogPosition>| position.map_or(0, |position| position.index);
    let last_log_index = index(status.last_log);
    let leader = writer.shard.group.confirmed_leader();
    let role = match status.role {
        Role::Leader if leader.is_none() => v1::ReplicaRole::NoQuorum,
        Role::Leader => v1::ReplicaRole::Leader,
        Role::Follower => v1::ReplicaRole::Follower,
        Role::Candidate => v1::ReplicaRole::Candidate,
        Role::Learner => v1::ReplicaRole::Learner,
        Role::Stopped => v1::ReplicaRole::Unspecified,
    };
    let leads = status.role == Role::Leader;
    let upgrade = leads.then(|| feature_level::pending(writer)).flatten();
    v1::ShardStatus {
        shard: SHARD.0,
        epoch: state.epoch.0,
        placement: u32::from(Placement(0).0),
        first_slot: 0,
        last_slot: u32::from(u16::MAX),
        role: role.into(),
        leader_node_id: leader.unwrap_or(0),
        term: status.term,
        last_log_index,
        committed_index: index(status.committed),
        applied_index,
        snapshot_index: index(status.snapshot),
        purged_index: index(status.purged),
        feature_level: state.feature_level,
        log_time: Some(time::timestamp(state.stamp.millis())),
        staleness: writer.shard.group.staleness().map(time::duration),
        membership: Some(membership(&status)),
        progress: status
            .members
            .iter()
            .filter(|_| leads)
            .map(|member| v1::MemberProgress {
                node_id: member.id,
                matched_index: member.matched,
                lag_entries: status.lag_entries(member),
                last_heard: member
                    .last_heard_ms
                    .map(|ms| time::duration(Duration::from_millis(ms))),
                snapshot: member.snapshot.map(snapshot_progress),
            })
            .collect(),
        state_digest: bytes::Bytes::copy_from_slice(&state.digest),
        membership_change: match &status.voter_sets[..] {
            [before, after] => Some(v1::MembershipChange {
                before_node_ids: before.clone(),
                after_node_ids: after.clone(),
            }),
            _ => None,
        },
        pending_feature_level: upgrade.map_or(0, |upgrade| upgrade.level),
        finalize_time: upgrade
            .and_then(|upgrade| upgrade.left)
            .map(|left| time::timestamp(Millis(writer.node.clock.now().0 + left.as_millis() as u64))),
    }
}

fn snapshot_progress(snapshot: SnapshotStatus) -> v1::SnapshotProgress {
    let step = match snapshot.step {
        SnapshotStep::Sending => v1::SnapshotStep::Sending,
        SnapshotStep::Installing => v1::SnapshotStep::Installing,
    };
    v1::SnapshotProgress {
        step: step.into(),
        sent_bytes: snapshot.sent_bytes,
        ratio: snapshot.share,
        time_left: snapshot
            .left_ms
            .map(|ms| time::duration(Duration::from_millis(ms))),
    }
}
