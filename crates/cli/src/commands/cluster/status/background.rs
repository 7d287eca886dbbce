//! A node's background tasks and log retention, as text and as JSON.

use holdfast_client::v1;
use holdfast_formats::json::time_text;
use serde_json::{Value, json};

use super::millis;
use crate::terminal::output::format_duration;

/// A line for each background task that is failing, blocked or running.
pub(super) fn background_task_lines(node: &v1::NodeStatus) -> String {
    let obstacle = node.privacy.as_ref().map_or("", |privacy| &privacy.pass_obstacle);
    let line = |duty: &v1::DutyStatus| {
        let state = match duty.ratio {
            _ if duty.failing => format!("fails: {}", duty.last_error),
            _ if duty.name == "pass" && !obstacle.is_empty() => format!("waits: {obstacle}"),
            Some(ratio) => format!("is {:.0} % done", ratio * 100.0),
            // Scrubbing runs continuously, so its step count is not shown.
            None if duty.steps > 0 && duty.name != "scrubbing" => format!("is at step {}", duty.steps),
            None => return None,
        };
        Some(format!("\nnode {}: task {} {state}", node.node_id, duty.name))
    };
    node.duties.iter().filter_map(line).collect()
}

/// One line for each of the node's logs, with how much history that log retains.
pub(super) fn log_retention_lines(node: &v1::NodeStatus) -> String {
    let text = |time: Option<prost_types::Duration>| format_duration(time.unwrap_or_default().seconds as f64);
    let line = |log: &v1::LogReach| {
        let limit = match log.limited_by_size {
            true => format!(
                " instead of {}, because of the limit on its size",
                text(log.retention)
            ),
            false => String::new(),
        };
        format!("\nlog {} reaches back {}{limit}", log.log, text(log.reach))
    };
    node.logs.iter().map(line).collect()
}

pub(super) fn task_json(duty: &v1::DutyStatus) -> Value {
    json!({
        "name": duty.name,
        "steps": duty.steps,
        "ratio": duty.ratio,
        "success_time": duty.success_time.map(time_text),
        "failing": duty.failing,
        "last_error": duty.error_time.map(|_| &duty.last_error),
        "error_time": duty.error_time.map(time_text),
    })
}

pub(super) fn log_retention_json(log: &v1::LogReach) -> Value {
    json!({
        "log": log.log,
        "reach_ms": log.reach.map(millis),
        "retention_ms": log.retention.map(millis),
        "limited_by_size": log.limited_by_size,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_progress_and_short_logs_are_shown() {
        let task = |name: &str, ratio, failing| v1::DutyStatus {
            name: name.into(),
            ratio,
            failing,
            last_error: "no room".into(),
            ..Default::default()
        };
        let time = |seconds| Some(prost_types::Duration { seconds, nanos: 0 });
        let mut node = v1::NodeStatus {
            node_id: 2,
            duties: vec![
                task("keys", None, false),
                task("pass", Some(0.25), false),
                task("retention", Some(0.5), true),
            ],
            logs: vec![v1::LogReach {
                log: "audit.read".into(),
                reach: time(1_620),
                retention: time(90 * 86_400),
                limited_by_size: true,
            }],
            ..Default::default()
        };
        assert_eq!(
            background_task_lines(&node),
            "\nnode 2: task pass is 25 % done\nnode 2: task retention fails: no room"
        );
        assert_eq!(
            log_retention_lines(&node),
            "\nlog audit.read reaches back 27m instead of 90d, because of the limit on its size"
        );
        node.privacy.get_or_insert_default().pass_obstacle = "a backup".into();
        assert!(background_task_lines(&node).starts_with("\nnode 2: task pass waits: a backup\n"));
    }
}
