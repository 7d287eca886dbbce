//! The text and JSON output of `holdfast top`. The web console's `view.js` renders the same view
//! for browsers.

use std::collections::BTreeMap;

use holdfast_client::v1;
use holdfast_formats::json::time_text;
use prost_types::{Duration, Timestamp};
use serde_json::{Value, json};

use crate::terminal::output::{format_bytes, format_duration, format_table};

/// Maximum number of slow requests in the text.
const SLOW_REQUESTS_MAX: usize = 10;
/// Maximum number of callers in the text.
const CALLERS_MAX: usize = 10;

/// The whole overview as one screen of text.
pub(super) fn overview_text(overview: &v1::GetOverviewResponse) -> String {
    let mut parts = vec![summary_line(overview)];
    parts.extend(alarm_lines(overview));
    parts.push(nodes_table(overview));
    parts.extend(callers_table(overview));
    parts.extend(methods_table(overview));
    parts.extend(queues_table(overview));
    parts.extend(slow_requests_table(overview));
    parts.extend(consumer_lines(overview));
    parts.push(backup_line(overview));
    parts.extend(log_archive_time(overview).map(|until| format!("restorable up to: {}", time_text(until))));
    let text = parts.join("\n\n");
    // Remove control characters, because parts of the text come from users and other nodes.
    text.chars().filter(|c| *c == '\n' || !c.is_control()).collect()
}

fn find_leader(overview: &v1::GetOverviewResponse) -> Option<&v1::NodeOverview> {
    let leads = |shard: &v1::ShardStatus| shard.role() == v1::ReplicaRole::Leader;
    overview.nodes.iter().find(|node| node.shards.iter().any(leads))
}

fn summary_line(overview: &v1::GetOverviewResponse) -> String {
    let leads = match find_leader(overview) {
        Some(leader) => format!("node {} leads", leader.node_id),
        None => "NO LEADER: nothing can be written".to_owned(),
    };
    format!(
        "cluster {}, seen from node {} at {}: {leads}",
        overview.cluster_id,
        overview.node_id,
        overview.create_time.map(time_text).unwrap_or_default()
    )
}

fn alarm_lines(overview: &v1::GetOverviewResponse) -> Option<String> {
    let of_node = |node: &v1::NodeOverview| {
        let alarms = node.status.iter().flat_map(|status| &status.alarms);
        let line = |alarm: &v1::Alarm| format!("ALARM node {}: {}", node.node_id, alarm.message);
        alarms.map(line).collect::<Vec<_>>()
    };
    let lines: Vec<String> = overview.nodes.iter().flat_map(of_node).collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}

fn nodes_table(overview: &v1::GetOverviewResponse) -> String {
    let leader = find_leader(overview).and_then(|leader| leader.shards.first());
    let progress = leader.map(|shard| shard.progress.as_slice());
    let progress = progress.unwrap_or_default();
    let row = |node: &v1::NodeOverview| {
        let id = node.node_id.to_string();
        let Some(status) = &node.status else {
            return vec![id, "DOWN".to_owned()];
        };
        let role = node.shards.first().map_or("", |shard| shard.role().as_str_name());
        let known = progress
            .iter()
            .find(|one| one.node_id == node.node_id && one.matched_index.is_some());
        let sum = |rate: fn(&v1::MethodLoad) -> f64| {
            let methods = node.load.iter().flat_map(|load| &load.methods);
            rate_text(methods.map(rate).sum())
        };
        let disk = status.disk.clone().unwrap_or_default();
        let addresses = status.addresses.clone().unwrap_or_default();
        vec![
            id,
            role.trim_start_matches("REPLICA_ROLE_").to_owned(),
            status
                .serving()
                .as_str_name()
                .trim_start_matches("SERVING_STATE_")
                .to_owned(),
            known.map_or("-".to_owned(), |one| one.lag_entries.to_string()),
            sum(|method| method.calls_per_second),
            sum(|method| method.failures_per_second),
            format_bytes(disk.free_bytes),
            status.version.clone(),
            addresses.client,
        ]
    };
    let head = [
        "NODE",
        "ROLE",
        "SERVES",
        "LAG",
        "REQUESTS/S",
        "FAILURES/S",
        "DISK FREE",
        "VERSION",
        "CLIENT",
    ];
    let mut text = format_table(&head, overview.nodes.iter().map(row).collect());
    for node in overview.nodes.iter().filter(|node| !node.error.is_empty()) {
        text.push_str(&format!("\nnode {}: {}", node.node_id, node.error));
    }
    text
}

/// The table of the busiest callers. Each node counts writes only while it is the leader, so the
/// counts are summed.
fn callers_table(overview: &v1::GetOverviewResponse) -> Option<String> {
    let mut all: BTreeMap<&String, (f64, f64, u64)> = BTreeMap::new();
    for one in overview
        .nodes
        .iter()
        .flat_map(|node| &node.load)
        .flat_map(|load| &load.callers)
    {
        let (rate, refused, writes) = all.entry(&one.caller).or_default();
        *rate += one.writes_per_second;
        *refused += one.refusals_per_second;
        *writes += one.writes;
    }
    let mut all = Vec::from_iter(all);
    all.sort_by(|(_, a), (_, b)| (b.0 + b.1).total_cmp(&(a.0 + a.1)).then(b.2.cmp(&a.2)));
    let rows = all
        .iter()
        .take(CALLERS_MAX)
        .map(|(name, (rate, refused, writes))| {
            let state = if overview.stopped_callers.contains(name) {
                "STOPPED"
            } else {
                ""
            };
            vec![
                (*name).clone(),
                rate_text(*rate),
                rate_text(*refused),
                writes.to_string(),
                state.to_owned(),
            ]
        });
    (!all.is_empty()).then(|| {
        format_table(
            &["BUSIEST CALLERS", "WRITES/S", "REFUSED/S", "WRITES", ""],
            rows.collect(),
        )
    })
}

/// The rates and latencies of one method, over all nodes.
#[derive(Default)]
struct MethodStats {
    calls_per_second: f64,
    failures_per_second: f64,
    /// The median latency on the slowest node, in seconds.
    median: f64,
    p99: f64,
}

fn methods_table(overview: &v1::GetOverviewResponse) -> Option<String> {
    let mut all: BTreeMap<&str, MethodStats> = BTreeMap::new();
    let loads = overview.nodes.iter().filter_map(|node| node.load.as_ref());
    for method in loads.flat_map(|load| &load.methods) {
        let calls = all.entry(&method.method).or_default();
        calls.calls_per_second += method.calls_per_second;
        calls.failures_per_second += method.failures_per_second;
        calls.median = calls.median.max(seconds(method.median_duration));
        calls.p99 = calls.p99.max(seconds(method.p99_duration));
    }
    let mut busiest: Vec<_> = all.into_iter().collect();
    busiest.sort_by(|(_, a), (_, b)| b.calls_per_second.total_cmp(&a.calls_per_second));
    let row = |(name, calls): &(&str, MethodStats)| {
        vec![
            short_method_name(name),
            rate_text(calls.calls_per_second),
            rate_text(calls.failures_per_second),
            format_duration(calls.median),
            format_duration(calls.p99),
        ]
    };
    let rows: Vec<Vec<String>> = busiest.iter().map(row).collect();
    let head = ["METHOD", "REQUESTS/S", "FAILURES/S", "MEDIAN", "99 %"];
    (!rows.is_empty()).then(|| format_table(&head, rows))
}

fn queues_table(overview: &v1::GetOverviewResponse) -> Option<String> {
    let row = |node: &v1::NodeOverview| {
        let queues = node.load.iter().flat_map(|load| &load.queues);
        let shown = queues.filter(|queue| queue.length > 0).map(|queue| {
            let limit = match queue.limit {
                0 => String::new(),
                limit => format!(" of {limit}"),
            };
            format!("{}: {}{limit}", queue.description, queue.length)
        });
        let shown: Vec<String> = shown.collect();
        (!shown.is_empty()).then(|| vec![node.node_id.to_string(), shown.join(", ")])
    };
    let rows: Vec<Vec<String>> = overview.nodes.iter().filter_map(row).collect();
    (!rows.is_empty()).then(|| format_table(&["NODE", "IN PROGRESS OR WAITING"], rows))
}

/// The newest point in time that the log archive covers. The node that writes the archive reports
/// the newest value, so this takes the maximum over all nodes.
fn log_archive_time(overview: &v1::GetOverviewResponse) -> Option<Timestamp> {
    let statuses = overview.nodes.iter().filter_map(|node| node.status.as_ref());
    let known = statuses.filter_map(|status| status.log_archive_time);
    known.max_by_key(|time| unix_millis(Some(*time)))
}

fn slow_requests_table(overview: &v1::GetOverviewResponse) -> Option<String> {
    let of_node = |node: &v1::NodeOverview| {
        let id = node.node_id;
        let requests = node.slow_requests.clone().into_iter();
        requests.map(move |request| (id, request)).collect::<Vec<_>>()
    };
    let mut all: Vec<(u64, v1::RequestTiming)> = overview.nodes.iter().flat_map(of_node).collect();
    all.sort_by_key(|(_, request)| std::cmp::Reverse(unix_millis(request.end_time)));
    let row = |(node, request): &(u64, v1::RequestTiming)| {
        vec![
            request.end_time.map(time_text).unwrap_or_default(),
            node.to_string(),
            short_method_name(&request.method),
            request.code.clone(),
            format_duration(seconds(request.duration)),
            stages_text(request),
            request.trace_id.clone(),
        ]
    };
    let rows: Vec<Vec<String>> = all.iter().take(SLOW_REQUESTS_MAX).map(row).collect();
    let head = [
        "SLOW REQUEST",
        "NODE",
        "METHOD",
        "CODE",
        "TIME",
        "STAGES",
        "TRACE",
    ];
    (!rows.is_empty()).then(|| format_table(&head, rows))
}

/// The processing stages of a request that took at least a millisecond, longest first.
fn stages_text(request: &v1::RequestTiming) -> String {
    let stages = request.stages.iter();
    let mut long: Vec<(&str, f64)> = stages
        .map(|one| (one.stage.as_str(), seconds(one.duration)))
        .filter(|(_, took)| *took >= 0.001)
        .collect();
    long.sort_by(|(_, a), (_, b)| b.total_cmp(a));
    let texts: Vec<String> = long
        .iter()
        .map(|(stage, took)| format!("{stage} {}", format_duration(*took)))
        .collect();
    texts.join(", ")
}

fn consumer_lines(overview: &v1::GetOverviewResponse) -> Option<String> {
    let statuses = overview.nodes.iter().filter_map(|node| node.status.as_ref());
    let lines: Vec<String> = statuses
        .flat_map(|status| status.watches.iter().map(move |watch| (status.node_id, watch)))
        .map(|(node, watch)| {
            let behind = format_duration(seconds(watch.lag));
            format!(
                "node {node} streams changes to {}, {behind} behind",
                watch.consumer
            )
        })
        .collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}

fn backup_line(overview: &v1::GetOverviewResponse) -> String {
    let Some(backup) = &overview.last_backup else {
        return "the cluster knows of no backup".to_owned();
    };
    let age_ms = (unix_millis(overview.create_time) - unix_millis(backup.state_time)).max(0);
    format!(
        "newest backup: {}, {} old, {}",
        backup.name,
        format_duration(age_ms as f64 / 1_000.0),
        format_bytes(backup.size_bytes)
    )
}

/// The overview for `--output json`. For the nodes' status, use `holdfast cluster status`.
pub(super) fn overview_json(overview: &v1::GetOverviewResponse) -> Value {
    json!({
        "cluster_id": overview.cluster_id,
        "node_id": overview.node_id,
        "create_time": overview.create_time.map(time_text),
        "nodes": overview.nodes.iter().map(node_json).collect::<Vec<_>>(),
        "stopped_callers": overview.stopped_callers,
        "log_archive_time": log_archive_time(overview).map(time_text),
        "last_backup": overview.last_backup.as_ref().map(|backup| json!({
            "name": backup.name,
            "state_time": backup.state_time.map(time_text),
            "size_bytes": backup.size_bytes,
        })),
    })
}

fn node_json(node: &v1::NodeOverview) -> Value {
    let load = node.load.clone().unwrap_or_default();
    let method = |method: &v1::MethodLoad| {
        json!({
            "method": method.method,
            "calls_per_second": method.calls_per_second,
            "failures_per_second": method.failures_per_second,
            "median_seconds": method.median_duration.map(|duration| seconds(Some(duration))),
            "p99_seconds": method.p99_duration.map(|duration| seconds(Some(duration))),
        })
    };
    let queue = |queue: &v1::QueueStatus| json!({ "queue": queue.queue, "length": queue.length, "limit": queue.limit });
    let slow = |request: &v1::RequestTiming| {
        let stages = request.stages.iter();
        json!({
            "end_time": request.end_time.map(time_text),
            "method": request.method,
            "code": request.code,
            "trace_id": request.trace_id,
            "seconds": seconds(request.duration),
            "forwarded": request.forwarded,
            "stages": stages.map(|one| json!({ "stage": one.stage, "seconds": seconds(one.duration) })).collect::<Vec<_>>(),
        })
    };
    json!({
        "node_id": node.node_id,
        "error": Some(&node.error).filter(|error| !error.is_empty()),
        "methods": load.methods.iter().map(method).collect::<Vec<_>>(),
        "callers": load.callers.iter().map(|one| json!({
            "caller": one.caller,
            "writes_per_second": one.writes_per_second,
            "refusals_per_second": one.refusals_per_second,
            "writes": one.writes,
        })).collect::<Vec<_>>(),
        "queues": load.queues.iter().map(queue).collect::<Vec<_>>(),
        "slow_requests": node.slow_requests.iter().map(slow).collect::<Vec<_>>(),
    })
}

/// A method's name without the package.
fn short_method_name(method: &str) -> String {
    method.trim_start_matches("holdfast.v1.").to_owned()
}

fn seconds(duration: Option<Duration>) -> f64 {
    duration.map_or(0.0, |duration| {
        duration.seconds as f64 + f64::from(duration.nanos) / 1e9
    })
}

fn unix_millis(time: Option<Timestamp>) -> i64 {
    time.map_or(0, |time| time.seconds * 1_000 + i64::from(time.nanos) / 1_000_000)
}

fn rate_text(rate: f64) -> String {
    match rate {
        // Print 0 explicitly, because the sum of an empty list of rates is -0.
        0.0 => "0".to_owned(),
        10.0.. => format!("{rate:.0}"),
        _ => format!("{rate:.1}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_rates_have_a_fraction() {
        assert_eq!([-0.0, 0.23, 12.4].map(rate_text), ["0", "0.2", "12"]);
    }

    #[test]
    fn the_text_shows_what_is_wrong_and_controls_no_terminal() {
        let duration = |nanos| Some(Duration { seconds: 0, nanos });
        let slow = v1::RequestTiming {
            method: "holdfast.v1.AccountService/CreateAccount".into(),
            code: "OK".into(),
            duration: duration(812_000_000),
            stages: vec![
                v1::RequestStage {
                    stage: "latch".into(),
                    duration: duration(2_000_000),
                },
                v1::RequestStage {
                    stage: "commit".into(),
                    duration: duration(810_000_000),
                },
            ],
            ..v1::RequestTiming::default()
        };
        let responding = v1::NodeOverview {
            node_id: 1,
            status: Some(v1::NodeStatus {
                node_id: 1,
                watches: vec![v1::WatchStatus {
                    consumer: "la\u{1b}[2Jke".into(),
                    lag: duration(0),
                }],
                ..v1::NodeStatus::default()
            }),
            slow_requests: vec![slow],
            ..v1::NodeOverview::default()
        };
        let silent = v1::NodeOverview {
            node_id: 2,
            error: "it did not respond within 1000 ms".into(),
            ..v1::NodeOverview::default()
        };
        let overview = v1::GetOverviewResponse {
            nodes: vec![responding, silent],
            ..v1::GetOverviewResponse::default()
        };
        let text = overview_text(&overview);
        for part in [
            "NO LEADER",
            "DOWN",
            "node 2: it did not respond",
            "commit 810ms, latch 2ms",
            "changes to la[2Jke",
            "no backup",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert_eq!(
            overview_json(&overview)["nodes"][0]["slow_requests"][0]["seconds"],
            0.812
        );
    }

    #[test]
    fn the_text_has_only_busy_nodes_in_plain_words_and_the_end_of_the_archive() {
        let node = |node_id, length, seconds| v1::NodeOverview {
            node_id,
            status: Some(v1::NodeStatus {
                log_archive_time: Some(Timestamp { seconds, nanos: 0 }),
                ..v1::NodeStatus::default()
            }),
            load: Some(v1::NodeLoad {
                queues: vec![v1::QueueStatus {
                    queue: "latch".into(),
                    description: "changes waiting for their turn".into(),
                    length,
                    limit: 0,
                }],
                ..v1::NodeLoad::default()
            }),
            ..v1::NodeOverview::default()
        };
        let shown = |nodes| {
            overview_text(&v1::GetOverviewResponse {
                nodes,
                ..v1::GetOverviewResponse::default()
            })
        };
        let quiet = shown(vec![node(1, 0, 60), node(2, 0, 5)]);
        assert!(!quiet.contains("IN PROGRESS"), "{quiet}");
        assert!(
            quiet.ends_with("restorable up to: 1970-01-01T00:01:00Z"),
            "{quiet}"
        );
        let busy = shown(vec![node(1, 7, 0)]);
        assert!(busy.contains("changes waiting for their turn: 7"), "{busy}");
    }
}
