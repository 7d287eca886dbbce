//! The cluster status as JSON.

use holdfast_client::v1;
use holdfast_formats::json::time_text;
use serde_json::{Value, json};

use super::{background, millis};
use crate::commands::cluster::nodes::NodeReport;
use crate::commands::cluster::{membership, privacy};

/// The status of a node as JSON, or the error of the status call.
pub(super) fn node_json(found: &NodeReport) -> Value {
    let status = match &found.status {
        Ok(status) => status,
        Err(error) => {
            return json!({ "node_id": found.node_id, "admin": found.address, "error": error.to_string() });
        }
    };
    let node = status.node.clone().unwrap_or_default();
    let disk = node.disk.clone().unwrap_or_default();
    json!({
        "node_id": found.node_id,
        "admin": found.address,
        "cluster_id": status.cluster_id,
        "version": node.version,
        "supported_feature_level": node.supported_feature_level,
        "serving": node.serving().as_str_name().trim_start_matches("SERVING_STATE_"),
        "start_time": node.start_time.map(time_text),
        "addresses": membership::addresses_json(node.addresses.as_ref()),
        "disk": {
            "data_path": disk.data_path,
            "total_bytes": disk.total_bytes,
            "free_bytes": disk.free_bytes,
            "state_bytes": disk.state_bytes,
            "log_bytes": disk.log_bytes,
            "change_log_bytes": disk.change_log_bytes,
        },
        "watches": node.watches.iter().map(|watch| json!({
            "consumer": watch.consumer,
            "lag_ms": watch.lag.map(millis),
        })).collect::<Vec<_>>(),
        "privacy": node.privacy.as_ref().map(privacy::node_json),
        "duties": node.duties.iter().map(background::task_json).collect::<Vec<_>>(),
        "logs": node.logs.iter().map(background::log_retention_json).collect::<Vec<_>>(),
        "alarms": node.alarms.iter().map(alarm_json).collect::<Vec<_>>(),
        "shards": status.shards.iter().map(shard_json).collect::<Vec<_>>(),
    })
}

fn alarm_json(alarm: &v1::Alarm) -> Value {
    json!({
        "kind": alarm.kind().as_str_name().trim_start_matches("ALARM_KIND_"),
        "message": alarm.message,
        "raise_time": alarm.raise_time.map(time_text),
    })
}

fn shard_json(shard: &v1::ShardStatus) -> Value {
    let progress: Vec<Value> = shard
        .progress
        .iter()
        .map(|member| {
            json!({
                "node_id": member.node_id,
                "matched_index": member.matched_index,
                "lag_entries": member.matched_index.map(|_| member.lag_entries),
                "last_heard_ms": member.last_heard.map(millis),
                "snapshot": member.snapshot.as_ref().map(|snapshot| json!({
                    "step": snapshot.step().as_str_name().trim_start_matches("SNAPSHOT_STEP_"),
                    "sent_bytes": snapshot.sent_bytes,
                    "ratio": snapshot.ratio,
                    "time_left_ms": snapshot.time_left.map(millis),
                })),
            })
        })
        .collect();
    json!({
        "shard": shard.shard,
        "epoch": shard.epoch,
        "placement": shard.placement,
        "first_slot": shard.first_slot,
        "last_slot": shard.last_slot,
        "role": shard.role().as_str_name().trim_start_matches("REPLICA_ROLE_"),
        "leader_node_id": shard.leader_node_id,
        "term": shard.term,
        "last_log_index": shard.last_log_index,
        "committed_index": shard.committed_index,
        "applied_index": shard.applied_index,
        "snapshot_index": shard.snapshot_index,
        "purged_index": shard.purged_index,
        "feature_level": shard.feature_level,
        "pending_feature_level": shard.pending_feature_level,
        "finalize_time": shard.finalize_time.map(time_text),
        "log_time": shard.log_time.map(time_text),
        "staleness_ms": shard.staleness.map(millis),
        "state_digest": hex::encode(&shard.state_digest),
        "membership": shard.membership.as_ref().map(membership::membership_json),
        "membership_change": shard.membership_change.as_ref().map(|change| json!({
            "before_node_ids": change.before_node_ids,
            "after_node_ids": change.after_node_ids,
        })),
        "progress": progress,
    })
}
