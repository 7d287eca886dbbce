//! Background tasks: how they yield to requests, and what the status reports about them.

use std::sync::Arc;
use std::time::Duration;

use holdfast_storage::engine::WriteStallState;
use holdfast_types::{Clock, Millis};
use holdfast_wire::v1;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::common::imports::import_all;
use crate::common::json::Api;
use crate::common::time::TestClock;
use crate::common::{Cluster, create, eventually, lookup, with_timeout};

const REALM: &str = "realms/default";

async fn status_list(api: &Api, list: &str) -> Vec<Value> {
    let status = api.ok("GetStatus", json!({})).await;
    status["node"][list].as_array().cloned().unwrap_or_default()
}

async fn start_with_config(change: fn(&mut holdfast_node::Config)) -> (Cluster, Api) {
    let mut cluster = Cluster::new(1);
    change(cluster.configs.get_mut(&1).unwrap());
    cluster.start(1).await;
    cluster.wait_ready().await;
    let api = Api::of(&cluster, 1);
    (cluster, api)
}

/// Imports 256 accounts. Returns the log entries and the time that this took.
async fn timed_import(cluster: &Cluster, prefix: &str) -> (u64, Duration) {
    let item = |index| v1::ImportItem {
        index,
        account: create(&format!("{prefix}{index}@example.com")).account,
        ..Default::default()
    };
    let options = v1::ImportOptions {
        mode: v1::ImportMode::Create.into(),
        ..Default::default()
    };
    let group = cluster.nodes[&1].group();
    let (first, began) = (group.applied_index(), Instant::now());
    import_all(cluster.accounts(1), options, (1..=256).map(item).collect())
        .await
        .unwrap();
    (group.applied_index() - first, began.elapsed())
}

#[tokio::test(start_paused = true)]
async fn a_failure_of_each_duty_is_shown_and_raises_an_alarm_if_it_lasts() {
    let (cluster, api) = start_with_config(|config| config.automation.scrub_interval_s = 1).await;
    cluster.nodes[&1].inject_background_task_failure(true);
    sleep(Duration::from_secs(31)).await;
    let duties = status_list(&api, "duties").await;
    assert!(duties.len() > 20);
    for duty in duties {
        assert!(
            duty["failing"] == true && duty["lastError"].as_str().unwrap().contains("planted"),
            "{duty}"
        );
    }
    assert!(!api.has_alarm("DUTY_STUCK").await);
    sleep(Duration::from_secs(275)).await;
    assert!(api.has_alarm("DUTY_STUCK").await);

    cluster.nodes[&1].inject_background_task_failure(false);
    sleep(Duration::from_secs(32)).await;
    assert!(!api.has_alarm("DUTY_STUCK").await);
    for duty in status_list(&api, "duties").await {
        assert!(
            duty["failing"].is_null() && duty["lastError"].is_string(),
            "{duty}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_import_gives_way_to_requests_and_to_the_engine() {
    let (cluster, api) = start_with_config(|_| {}).await;
    cluster.disks[&1].configure(|faults| faults.sync_delay = Duration::from_millis(5));
    sleep(Duration::from_secs(2)).await;
    let (entries, idle) = timed_import(&cluster, "idle").await;
    assert!(entries <= 4, "{entries}");

    cluster
        .accounts(1)
        .lookup_account(lookup("idle1@example.com"))
        .await
        .unwrap();
    sleep(Duration::from_millis(400)).await;
    let (entries, _) = timed_import(&cluster, "beside").await;
    assert!(entries >= 7, "{entries}");

    cluster.disks[&1].configure(|faults| faults.stall = WriteStallState::Slow);
    sleep(Duration::from_secs(2)).await;
    let (_, stalled) = timed_import(&cluster, "stalled").await;
    assert!(stalled > 10 * idle, "{stalled:?} {idle:?}");
    assert_eq!(api.usage(REALM).await[0], 3 * 256);
}

/// The distinct progress ratios that a background task reports during its next round.
async fn progress_ratios(api: &Api, name: &str) -> Vec<Option<f64>> {
    let mut ratios = Vec::new();
    for _ in 0..5_000 {
        let duties = status_list(api, "duties").await;
        let duty = duties.iter().find(|duty| duty["name"] == name).unwrap();
        if duty["steps"].as_str().is_some_and(|steps| steps != "0") {
            ratios.push(duty["ratio"].as_f64());
        } else if !ratios.is_empty() {
            ratios.dedup();
            return ratios;
        }
        sleep(Duration::from_millis(50)).await;
    }
    panic!("no round of {name} has ended: {ratios:?}");
}

#[tokio::test(start_paused = true)]
async fn the_progress_of_an_index_does_not_jump_back() {
    let (cluster, api) = start_with_config(|_| {}).await;
    for prefix in ["first", "second", "third"] {
        timed_import(&cluster, prefix).await;
    }
    cluster.disks[&1].configure(|faults| {
        (faults.stall, faults.sync_delay) = (WriteStallState::Slow, Duration::from_millis(20))
    });
    sleep(Duration::from_secs(1)).await;
    api.set_rule(REALM, "searchIndexes", json!(["email"])).await;
    let ratios = progress_ratios(&api, "search_indexes").await;
    assert!(ratios.len() > 5 && ratios.is_sorted(), "{ratios:?}");
}

#[tokio::test(start_paused = true)]
async fn a_duty_shows_its_progress_while_the_engine_slows_it_down() {
    let (cluster, api) = start_with_config(|_| {}).await;
    timed_import(&cluster, "user").await;
    cluster.disks[&1].configure(|faults| {
        (faults.stall, faults.sync_delay) = (WriteStallState::Slow, Duration::from_millis(20))
    });
    sleep(Duration::from_secs(1)).await;
    api.set_rule(REALM, "searchIndexes", json!(["email"])).await;
    sleep(Duration::from_secs(3)).await;
    let ratio = async || {
        let duties = status_list(&api, "duties").await;
        duties
            .iter()
            .find(|duty| duty["name"] == "search_indexes")
            .unwrap()["ratio"]
            .as_f64()
    };
    let part = ratio().await.unwrap();
    assert!((0.1..0.9).contains(&part), "{part}");
    eventually("the index is built nevertheless", async || {
        ratio().await.is_none()
    })
    .await;
    let realm = api.ok("GetRealm", json!({ "name": REALM })).await;
    assert_eq!(realm["realm"]["searchIndexes"][0]["ready"], true);
}

#[tokio::test(start_paused = true)]
async fn the_status_says_when_a_log_is_shorter_than_its_retention() {
    let (mut cluster, api) = start_with_config(|config| config.history.change_entries = 1_000).await;
    api.set_rule(REALM, "collections", json!({ "notes": {} })).await;
    for number in 0..1_050 {
        api.account(REALM, &format!("user{number}")).await;
    }
    let limited = async || {
        let logs = status_list(&api, "logs").await;
        json!(
            logs.iter()
                .map(|log| [&log["log"], &log["limitedBySize"]])
                .collect::<Vec<_>>()
        )
    };
    sleep(Duration::from_secs(6)).await;
    assert_eq!(limited().await, json!([["changes", null], ["audit.act", null]]));
    sleep(Duration::from_secs(36)).await;
    assert_eq!(limited().await, json!([["changes", true], ["audit.act", null]]));

    cluster.stop(1).await;
    cluster.configs.get_mut(&1).unwrap().history.change_entries = 100_000;
    cluster.start(1).await;
    sleep(Duration::from_secs(6)).await;
    let log = &status_list(&Api::of(&cluster, 1), "logs").await[0];
    assert!(log["log"] == "changes" && log["limitedBySize"].is_null(), "{log}");
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_shows_no_error() {
    let cluster = Cluster::started(3).await;
    for id in 1..=3 {
        for duty in status_list(&Api::of(&cluster, id), "duties").await {
            assert!(duty["lastError"].is_null(), "{duty}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_import_gives_way_to_requests_that_fail() {
    let (mut cluster, api) = start_with_config(|_| {}).await;
    api.account(REALM, "ann").await;
    cluster.stop(1).await;
    cluster.start(1).await;
    cluster.wait_ready().await;
    let (mut accounts, time) = (cluster.accounts(1), Duration::from_millis(100));
    for (case, expected) in [
        ("absent", Code::NotFound),
        ("read", Code::DeadlineExceeded),
        ("write", Code::DeadlineExceeded),
    ] {
        sleep(Duration::from_secs(2)).await;
        cluster.disks[&1].configure(|faults| (faults.cold_percent, faults.read_delay) = (100, 2 * time));
        let status = match case {
            "absent" => accounts
                .lookup_account(lookup("zoe@example.com"))
                .await
                .unwrap_err(),
            "read" => accounts
                .lookup_account(with_timeout(time, lookup("ann@example.com")))
                .await
                .unwrap_err(),
            _ => accounts
                .create_account(with_timeout(time, create("ann@example.com")))
                .await
                .unwrap_err(),
        };
        assert_eq!(status.code(), expected, "{case}");
        cluster.disks[&1].configure(|faults| faults.cold_percent = 0);
        sleep(Duration::from_millis(400)).await;
        let (entries, _) = timed_import(&cluster, case).await;
        assert!(entries >= 7, "{case}: {entries}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_item_of_a_large_import_batch_counts_against_the_share() {
    let (cluster, api) = start_with_config(|_| {}).await;
    api.set_rule(REALM, "share", json!({ "requestsPerSecondMax": 100 }))
        .await;
    let other_call = async {
        sleep(Duration::from_millis(500)).await;
        api.account(REALM, "ann").await;
    };
    let ((_, took), ()) = tokio::join!(timed_import(&cluster, "user"), other_call);
    assert!(took >= Duration::from_millis(2_560), "{took:?}");
}

#[derive(Debug)]
struct ClockTwoDaysAhead;

impl Clock for ClockTwoDaysAhead {
    fn now(&self) -> Millis {
        TestClock.now().plus(2 * 86_400_000)
    }
}

#[tokio::test(start_paused = true)]
async fn one_round_deletes_all_audit_records_that_are_too_old() {
    let (mut cluster, api) = start_with_config(|config| config.audit.act_days = 1).await;
    for number in 1..=1_100 {
        api.set_rule(REALM, "loginFailuresMax", json!(1 + number % 2))
            .await;
    }
    cluster.stop(1).await;
    let engine = Arc::new(cluster.disks[&1].open().unwrap());
    let node = holdfast_node::start(cluster.configs[&1].clone(), engine, Arc::new(ClockTwoDaysAhead));
    cluster.nodes.insert(1, node.await.unwrap());
    cluster.wait_ready().await;
    Api::of(&cluster, 1).confirm_time(&ClockTwoDaysAhead).await;
    // The first round may come before the log clock has moved.
    sleep(Duration::from_secs(40)).await;
    let left = Api::of(&cluster, 1).ok("ListAuditRecords", json!({})).await;
    let methods = Vec::from_iter(
        left["records"]
            .as_array()
            .unwrap()
            .iter()
            .map(|one| &one["method"]),
    );
    assert_eq!(methods, ["holdfast.v1.ClusterService/ConfirmTime"]);
}

#[tokio::test(start_paused = true)]
async fn retention_skips_no_account_when_the_leader_changes() {
    let cluster = Cluster::started(3).await;
    let api = Api::of(&cluster, 1);
    for number in 0..320 {
        let name = api.account(REALM, &format!("user{number}")).await;
        let attributes = json!({ "ip": { "stringValue": "192.0.2.1" } });
        api.ok(
            "UpdateAccount",
            json!({ "account": { "name": name }, "setAttributes": attributes }),
        )
        .await;
    }
    sleep(Duration::from_secs(3)).await;
    for disk in cluster.disks.values() {
        disk.configure(|faults| faults.sync_delay = Duration::from_millis(50));
    }
    let rules = json!({ "attributes": { "ip": "1s" }, "accountsPerDayMax": 10_000 });
    api.set_rule(REALM, "retention", rules).await;
    let left = async || {
        let listed = api.ok("ListRetentionEffects", json!({ "parent": REALM })).await;
        listed["effects"].as_array().map_or(0, Vec::len)
    };
    eventually("it has begun", async || left().await < 320).await;
    for number in 0..8 {
        eventually("there is a leader", async || cluster.leader().is_some()).await;
        sleep(Duration::from_millis(25 * number)).await;
        let group = cluster.nodes[&cluster.leader().unwrap()].group();
        let deadline = Instant::now() + Duration::from_secs(5);
        group.transfer_leadership(None, &[], deadline).await.unwrap();
    }
    eventually("all attributes are gone", async || left().await == 0).await;
}
