//! Point reads that share a call group, and the lookup cache, in simulated time.

use std::time::Duration;

use holdfast_wire::v1;
use prost::Message;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::batched_calls::{batched_call, outcome, send_batch};
use crate::common::Cluster;
use crate::common::json::Api;
use crate::items::item;

const REALM: &str = "realms/default";
const ACCOUNT_COUNT: usize = 10;
/// How long a read of a file takes.
const READ_DELAY: Duration = Duration::from_secs(1);

fn account_name(person: usize) -> String {
    format!("{REALM}/accounts/user{person}")
}

fn lookup_call(key: &str) -> v1::BatchedCall {
    batched_call(&v1::LookupItemRequest {
        parent: REALM.into(),
        collection: "sessions".into(),
        key: key.into(),
        ..Default::default()
    })
}

/// A LookupItem call for the first session of each person.
fn lookup_calls() -> Vec<v1::BatchedCall> {
    (0..ACCOUNT_COUNT)
        .map(|person| lookup_call(&person.to_string()))
        .collect()
}

async fn login_request(api: &Api, person: usize, key: &str) -> Value {
    let stamp = api
        .ok("GetLoginRecord", json!({ "name": account_name(person) }))
        .await["sessionStamp"]
        .take();
    let session = json!({ "collection": "sessions", "key": key, "json": "1", "sessionStamp": stamp });
    json!({ "name": account_name(person), "result": "LOGIN_RESULT_SUCCESS", "method": "password", "session": session })
}

/// Starts a node whose people each have a session of a minute. The session's key is the person's
/// number.
async fn start_cluster() -> (Cluster, Api) {
    let cluster = Cluster::started(1).await;
    let api = Api::of(&cluster, 1);
    let sessions = json!({ "sessions": { "sessions": true, "defaultTtl": "60s" } });
    api.set_rule(REALM, "collections", sessions).await;
    for person in 0..ACCOUNT_COUNT {
        api.account(REALM, &format!("user{person}")).await;
        api.ok(
            "CompleteLogin",
            login_request(&api, person, &person.to_string()).await,
        )
        .await;
    }
    (cluster, api)
}

/// Restarts the node, so that all its rows need slow reads.
async fn restart_cold(cluster: &mut Cluster) -> Api {
    cluster.stop(1).await;
    cluster.start(1).await;
    cluster.wait_ready().await;
    cluster.disks[&1].configure(|faults| (faults.cold_percent, faults.read_delay) = (100, READ_DELAY));
    Api::of(cluster, 1)
}

/// Checks a session three times, so that the cache answers too. Returns the etag, or the reason.
async fn check_session(api: &Api, key: &str) -> String {
    let mut all = Vec::new();
    for _ in 0..3 {
        let answer = send_batch(&api.client, vec![lookup_call(key)])
            .await
            .unwrap()
            .remove(0);
        let mut response = v1::LookupItemResponse::decode(answer.0.response.clone()).unwrap();
        let token = std::mem::take(&mut response.consistency_token);
        assert_eq!(token.is_empty(), answer.0.code != 0);
        all.push((outcome(&answer), response));
    }
    assert_eq!((&all[0], &all[1]), (&all[1], &all[2]));
    let (reason, response) = all.remove(0);
    response.item.map_or(reason, |item| item.etag)
}

#[tokio::test(start_paused = true)]
async fn a_cached_check_follows_each_thing_that_ends_or_changes_its_session() {
    let (_cluster, api) = start_cluster().await;
    for person in 0..ACCOUNT_COUNT {
        assert_eq!(check_session(&api, &person.to_string()).await, "1");
    }
    let session = |person: usize| item(&account_name(person), &format!("sessions/{person}"));
    api.ok("UpdateItem", json!({ "name": session(0), "ttl": "2s" }))
        .await;
    assert_eq!(check_session(&api, "0").await, "2");
    api.ok("DeleteItem", json!({ "name": session(1) })).await;
    api.ok("EndSessions", json!({ "name": account_name(2) })).await;
    api.ok(
        "AddRestriction",
        json!({ "name": account_name(3), "code": "fraud" }),
    )
    .await;
    api.ok("DeleteAccount", json!({ "name": account_name(4) })).await;
    // Long enough for the session to expire, but too short for the removal of its rows.
    sleep(Duration::from_millis(3_100)).await;
    for key in ["0", "1", "2", "3", "4"] {
        assert_eq!(check_session(&api, key).await, "ITEM_NOT_FOUND", "{key}");
    }
    assert_eq!(check_session(&api, "5").await, "1");
    api.ok("EndRealmSessions", json!({ "name": REALM, "confirm": "default" }))
        .await;
    assert_eq!(check_session(&api, "5").await, "ITEM_NOT_FOUND");
}

#[tokio::test(start_paused = true)]
async fn misses_wait_together_and_delay_no_hit() {
    let (mut cluster, _) = start_cluster().await;
    let api = restart_cold(&mut cluster).await;
    assert_eq!(check_session(&api, "0").await, "1");
    let mut calls = lookup_calls();
    calls[1].timeout_ms = 500;
    calls.extend([lookup_call(""), lookup_call("unknown")]);
    let answers = send_batch(&api.client, calls).await.unwrap();
    let ends: Vec<_> = answers
        .iter()
        .map(|one| format!("{} {}", outcome(one), one.1.as_secs()))
        .collect();
    assert_eq!(ends[..2], ["OK 0", "DEADLINE_EXCEEDED 0"]);
    // One read for the claims, and one for all other rows.
    assert_eq!(ends[2..ACCOUNT_COUNT], ["OK 2"; ACCOUNT_COUNT - 2]);
    assert_eq!(ends[ACCOUNT_COUNT..], ["INVALID_FIELD 0", "ITEM_NOT_FOUND 0"]);
}

#[tokio::test(start_paused = true)]
async fn each_miss_needs_a_permit_and_each_check_its_share() {
    let (mut cluster, _) = start_cluster().await;
    cluster.configs.get_mut(&1).unwrap().limits.max_in_flight_reads = 3;
    let api = restart_cold(&mut cluster).await;
    let count = async |calls, wanted: &str| {
        let answers = send_batch(&api.client, calls).await.unwrap();
        answers.iter().filter(|answer| outcome(answer) == wanted).count()
    };
    assert_eq!(count(lookup_calls(), "OVERLOADED").await, ACCOUNT_COUNT - 3);
    assert_eq!(count(vec![lookup_call("0"); 100], "OK").await, 100);
    api.set_rule(REALM, "share", json!({ "requestsPerSecondMax": 10 }))
        .await;
    assert_eq!(count(vec![lookup_call("0"); 100], "RATE_SHARE_USED").await, 90);
}

#[tokio::test(start_paused = true)]
async fn the_completion_of_a_login_waits_for_its_rows_once() {
    let (mut cluster, api) = start_cluster().await;
    let request = login_request(&api, 0, "second").await;
    let api = restart_cold(&mut cluster).await;
    let began = Instant::now();
    api.ok("CompleteLogin", request).await;
    assert_eq!(began.elapsed().as_secs(), 1);
}
