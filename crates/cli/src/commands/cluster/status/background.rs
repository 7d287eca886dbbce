//! The duties and the logs of a node, for people and for programs.

use holdfast_client::v1;
use holdfast_formats::json::time_text;
use serde_json::{Value, json};

use super::millis;

/// A line for each duty that fails, waits or is at work.
pub(super) fn duty_lines(node: &v1::NodeStatus) -> String {
    let obstacle = node.privacy.as_ref().map_or("", |privacy| &privacy.pass_obstacle);
    let line = |duty: &v1::DutyStatus| {
        let state = match duty.ratio {
            _ if duty.failing => format!("fails: {}", duty.last_error),
            _ if duty.name == "pass" && !obstacle.is_empty() => format!("waits: {obstacle}"),
            Some(ratio) => format!("is {:.0} % done", ratio * 100.0),
            // Scrubbing is always at work.
            None if duty.steps > 0 && duty.name != "scrubbing" => format!("is at step {}", duty.steps),
            None => return None,
        };
        Some(format!("\nnode {}: duty {} {state}", node.node_id, duty.name))
    };
    node.duties.iter().filter_map(line).collect()
}

/// A line for each log.
pub(super) fn log_lines(node: &v1::NodeStatus) -> String {
    let line = |log: &v1::LogReach| {
        let limit = match log.limited_by_size {
            true => format!(
                " instead of {}, because of the limit on its size",
                roughly(log.retention)
            ),
            false => String::new(),
        };
        format!("\nlog {} reaches back {}{limit}", log.log, roughly(log.reach))
    };
    node.logs.iter().map(line).collect()
}

fn roughly(time: Option<prost_types::Duration>) -> String {
    match time.map_or(0, |time| time.seconds) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} minutes", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} hours", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

pub(super) fn duty(duty: &v1::DutyStatus) -> Value {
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

pub(super) fn log(log: &v1::LogReach) -> Value {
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
        let duty = |name: &str, ratio, failing| v1::DutyStatus {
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
                duty("keys", None, false),
                duty("pass", Some(0.25), false),
                duty("retention", Some(0.5), true),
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
            duty_lines(&node),
            "\nnode 2: duty pass is 25 % done\nnode 2: duty retention fails: no room"
        );
        assert_eq!(
            log_lines(&node),
            "\nlog audit.read reaches back 27 minutes instead of 90 days, because of the limit on its size"
        );
        node.privacy.get_or_insert_default().pass_obstacle = "a backup".into();
        assert!(duty_lines(&node).starts_with("\nnode 2: duty pass waits: a backup\n"));
    }
}
