//! Point reads that share a call group, and the lookup cache, in simulated time.

use std::time::Duration;

use holdfast_wire::v1;
use prost::Message;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::batched_calls::{call, outcome, send};
use crate::common::Cluster;
use crate::common::json::Api;
use crate::items::item;

const REALM: &str = "realms/default";
const PEOPLE: usize = 10;
/// How long a read of a file takes.
const READ: Duration = Duration::from_secs(1);

fn name(person: usize) -> String {
    format!("{REALM}/accounts/user{person}")
}

fn check(key: &str) -> v1::BatchedCall {
    call(&v1::LookupItemRequest {
        parent: REALM.into(),
        collection: "sessions".into(),
        key: key.into(),
        ..Default::default()
    })
}

/// Checks of all first sessions.
fn checks() -> Vec<v1::BatchedCall> {
    (0..PEOPLE).map(|person| check(&person.to_string())).collect()
}

async fn login(api: &Api, person: usize, key: &str) -> Value {
    let stamp = api.ok("GetLoginRecord", json!({ "name": name(person) })).await["sessionStamp"].take();
    let session = json!({ "collection": "sessions", "key": key, "json": "1", "sessionStamp": stamp });
    json!({ "name": name(person), "result": "LOGIN_RESULT_SUCCESS", "method": "password", "session": session })
}

/// A node whose people each have a session of a minute. Its key is their number.
async fn world() -> (Cluster, Api) {
    let cluster = Cluster::started(1).await;
    let api = Api::of(&cluster, 1);
    let sessions = json!({ "sessions": { "sessions": true, "defaultTtl": "60s" } });
    api.set_rule(REALM, "collections", sessions).await;
    for person in 0..PEOPLE {
        api.account(REALM, &format!("user{person}")).await;
        api.ok("CompleteLogin", login(&api, person, &person.to_string()).await)
            .await;
    }
    (cluster, api)
}

/// Restarts the node, so that all its rows need slow reads.
async fn cool(cluster: &mut Cluster) -> Api {
    cluster.stop(1).await;
    cluster.start(1).await;
    cluster.wait_ready().await;
    cluster.disks[&1].configure(|faults| (faults.cold_percent, faults.read_delay) = (100, READ));
    Api::of(cluster, 1)
}

/// Checks a session three times, so that the cache answers too. Returns the etag, or the reason.
async fn checked(api: &Api, key: &str) -> String {
    let mut all = Vec::new();
    for _ in 0..3 {
        let answer = send(&api.client, vec![check(key)]).await.unwrap().remove(0);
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
    let (_cluster, api) = world().await;
    for person in 0..PEOPLE {
        assert_eq!(checked(&api, &person.to_string()).await, "1");
    }
    let session = |person: usize| item(&name(person), &format!("sessions/{person}"));
    api.ok("UpdateItem", json!({ "name": session(0), "ttl": "2s" }))
        .await;
    assert_eq!(checked(&api, "0").await, "2");
    api.ok("DeleteItem", json!({ "name": session(1) })).await;
    api.ok("EndSessions", json!({ "name": name(2) })).await;
    api.ok("AddRestriction", json!({ "name": name(3), "code": "fraud" }))
        .await;
    api.ok("DeleteAccount", json!({ "name": name(4) })).await;
    // Long enough for the session to expire, but too short for the removal of its rows.
    sleep(Duration::from_millis(3_100)).await;
    for key in ["0", "1", "2", "3", "4"] {
        assert_eq!(checked(&api, key).await, "ITEM_NOT_FOUND", "{key}");
    }
    assert_eq!(checked(&api, "5").await, "1");
    api.ok("EndRealmSessions", json!({ "name": REALM, "confirm": "default" }))
        .await;
    assert_eq!(checked(&api, "5").await, "ITEM_NOT_FOUND");
}

#[tokio::test(start_paused = true)]
async fn misses_wait_together_and_delay_no_hit() {
    let (mut cluster, _) = world().await;
    let api = cool(&mut cluster).await;
    assert_eq!(checked(&api, "0").await, "1");
    let mut calls = checks();
    calls[1].timeout_ms = 500;
    calls.extend([check(""), check("unknown")]);
    let answers = send(&api.client, calls).await.unwrap();
    let ends: Vec<_> = answers
        .iter()
        .map(|one| format!("{} {}", outcome(one), one.1.as_secs()))
        .collect();
    assert_eq!(ends[..2], ["OK 0", "DEADLINE_EXCEEDED 0"]);
    // One read for the claims, and one for all other rows.
    assert_eq!(ends[2..PEOPLE], ["OK 2"; PEOPLE - 2]);
    assert_eq!(ends[PEOPLE..], ["INVALID_FIELD 0", "ITEM_NOT_FOUND 0"]);
}

#[tokio::test(start_paused = true)]
async fn each_miss_needs_a_permit_and_each_check_its_share() {
    let (mut cluster, _) = world().await;
    cluster.configs.get_mut(&1).unwrap().limits.max_in_flight_reads = 3;
    let api = cool(&mut cluster).await;
    let count = async |calls, wanted: &str| {
        let answers = send(&api.client, calls).await.unwrap();
        answers.iter().filter(|answer| outcome(answer) == wanted).count()
    };
    assert_eq!(count(checks(), "OVERLOADED").await, PEOPLE - 3);
    assert_eq!(count(vec![check("0"); 100], "OK").await, 100);
    api.set_rule(REALM, "share", json!({ "requestsPerSecondMax": 10 }))
        .await;
    assert_eq!(count(vec![check("0"); 100], "RATE_SHARE_USED").await, 90);
}

#[tokio::test(start_paused = true)]
async fn the_completion_of_a_login_waits_for_its_rows_once() {
    let (mut cluster, api) = world().await;
    let request = login(&api, 0, "second").await;
    let api = cool(&mut cluster).await;
    let began = Instant::now();
    api.ok("CompleteLogin", request).await;
    assert_eq!(began.elapsed().as_secs(), 1);
}
