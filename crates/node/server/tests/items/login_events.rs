//! Events for logins, failed logins and the end of sessions.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use holdfast_consensus::EncodedCommand;
use holdfast_machine::{Body, Command, EventLog};
use holdfast_storage::command;
use holdfast_storage::schema::change::ChangeLog;
use holdfast_types::{Clock, Era, ShardId};
use holdfast_wire::status::ErrorView;
use holdfast_wire::v1::change_service_client::ChangeServiceClient;
use holdfast_wire::v1::{self, ChangeKind};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{ANN, BOB, REALM, item};
use crate::common::consumer::Consumer;
use crate::common::json::Api;
use crate::common::time::TestClock;
use crate::common::{Cluster, request_id};

/// A node that records all events. An account has at most two sessions.
async fn start_cluster() -> (Cluster, Api) {
    let (cluster, api) = super::start_cluster(1).await;
    let sessions = json!({
        "sessions": true, "defaultTtl": "60s", "itemsMax": 2, "evictOldest": true, "sessionEvents": true,
    });
    api.set_rule(REALM, "collections", json!({ "sessions": sessions }))
        .await;
    api.set_rule(REALM, "loginEvents", true.into()).await;
    (cluster, api)
}

fn failure(name: &str) -> Value {
    json!({ "name": name, "result": "LOGIN_RESULT_FAILURE", "method": "password" })
}

/// Takes all that the consumer gets until now.
async fn take_changes(api: &Api, consumer: &mut Consumer<'_>) -> Vec<v1::AccountChange> {
    let last = api.account(REALM, &format!("last-{}", request_id())).await;
    consumer.read_until(&last, ChangeKind::Created).await;
    consumer.changes.retain(|change| change.name != last);
    std::mem::take(&mut consumer.changes)
}

/// Each change as `ACCOUNT Kind`, and the cause if it has one.
fn summaries(changes: &[v1::AccountChange]) -> Vec<String> {
    let summary = |change: &v1::AccountChange| {
        let text = format!("{} {:?}", change.name.rsplit('/').next().unwrap(), change.kind());
        match change.login.as_ref().filter(|login| login.cause != 0) {
            Some(login) => format!("{text} {:?}", login.cause()),
            None => text,
        }
    };
    changes.iter().map(summary).collect()
}

fn details(change: &v1::AccountChange) -> &v1::LoginEvent {
    change.login.as_ref().unwrap()
}

fn stored_events(cluster: &Cluster) -> Vec<(u64, String)> {
    let (view, applied) = cluster.nodes[&1].group().view_at().unwrap();
    let log = ChangeLog::open(&*view, ShardId(0), applied).unwrap();
    let rows = log
        .select(EventLog::Logins)
        .changes_from(0, 0)
        .map(Result::unwrap);
    rows.map(|row| (row.index, row.event.value.account.to_string()))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn nothing_is_recorded_unless_a_rule_asks() {
    let (cluster, api) = super::sessions::start_cluster(1).await;
    api.log_in(ANN, "a").await;
    api.ok("RecordLogin", failure(ANN)).await;
    api.ok("EndSessions", json!({ "name": ANN })).await;
    assert_eq!(stored_events(&cluster), []);
    let notes = json!({ "notes": { "sessionEvents": true } });
    let refused = api.try_rule(REALM, "collections", notes).await.unwrap_err();
    assert_eq!(refused.reason, "INVALID_FIELD");
}

#[tokio::test(start_paused = true)]
async fn logins_reach_only_those_who_ask_in_order_with_changes() {
    let (_cluster, api) = start_cluster().await;
    let asking = json!({ "includeLogins": true, "includeAccounts": true });
    let mut all = api.consume(REALM, "all", asking).await;
    let mut plain = api.consume(REALM, "plain", json!({})).await;
    let kinds = json!({ "kinds": ["CHANGE_KIND_LOGIN_FAILED", "CHANGE_KIND_CREATED"] });
    let mut failures = api.consume(REALM, "failures", kinds).await;

    let mut retried = failure(ANN);
    retried["requestId"] = request_id().into();
    api.ok("RecordLogin", retried.clone()).await;
    api.ok("RecordLogin", retried).await;
    api.account(REALM, "cid").await;
    let mut guess = failure(BOB);
    guess["method"] = "totp".into();
    guess["otherFactors"] = json!({ "firstFactorVerified": true });
    api.ok("RecordLogin", guess).await;
    api.log_in(ANN, "the-secret-key").await;

    let found = take_changes(&api, &mut all).await;
    let expected = [
        "ann LoginFailed",
        "cid Created",
        "bob LoginFailed",
        "ann LoggedIn",
    ];
    assert_eq!(summaries(&found), expected);
    let factors = [0, 2].map(|at| {
        (
            details(&found[at]).method.as_str(),
            details(&found[at]).second_factor,
        )
    });
    assert_eq!(factors, [("password", false), ("totp", true)]);
    assert_eq!(details(&found[3]).session_id.len(), 24);
    assert_ne!(details(&found[0]).event_id, details(&found[2]).event_id);
    assert!(found[3].account.is_none() && !format!("{found:?}").contains("the-secret-key"));
    for (consumer, expected) in [(&mut plain, &expected[1..2]), (&mut failures, &expected[..3])] {
        let mut found = take_changes(&api, consumer).await;
        found.retain(|change| !change.name.contains("last-"));
        assert_eq!(summaries(&found), expected);
    }
    let history = api.ok("ListAccountChanges", json!({ "name": ANN })).await;
    assert_eq!(history["changes"].as_array().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn each_session_ends_once_and_with_its_cause() {
    let (_cluster, api) = start_cluster().await;
    let mut all = api.consume(REALM, "all", json!({ "includeLogins": true })).await;
    for key in ["a", "b", "c"] {
        api.log_in(ANN, key).await;
        sleep(Duration::from_secs(1)).await;
    }
    api.ok(
        "RotateSession",
        json!({ "name": item(ANN, "sessions/b"), "newKey": "b2" }),
    )
    .await;
    api.ok("DeleteItem", json!({ "name": item(ANN, "sessions/b2") }))
        .await;
    let found = take_changes(&api, &mut all).await;
    let (began, evicted) = ("ann LoggedIn", "ann SessionEnded Eviction");
    assert_eq!(
        summaries(&found),
        [began, began, evicted, began, "ann SessionEnded Logout"]
    );
    let ids = Vec::from_iter(found.iter().map(|change| &details(change).session_id));
    assert_eq!([ids[2], ids[4]], [ids[0], ids[1]]);

    let by_id = json!({ "parent": format!("{ANN}/collections/sessions"), "sessionId": ids[3] });
    api.ok("EndSession", by_id).await;
    api.log_in(ANN, "d").await;
    all.read_until(ANN, ChangeKind::LoggedIn).await;
    assert_eq!(
        summaries(&take_changes(&api, &mut all).await),
        ["ann SessionEnded Request", began]
    );
    all.read_until(ANN, ChangeKind::SessionEnded).await;
    assert_eq!(
        summaries(&take_changes(&api, &mut all).await),
        ["ann SessionEnded Expiry"]
    );
}

#[tokio::test(start_paused = true)]
async fn the_reuse_of_a_token_and_a_takeover_are_named() {
    let (_cluster, api) = start_cluster().await;
    let first = "a".repeat(64);
    api.log_in(ANN, &first).await;
    api.log_in(BOB, "b").await;
    let mut all = api.consume(REALM, "all", json!({ "includeLogins": true })).await;
    let rotation = |key: &str| json!({ "name": item(ANN, &format!("sessions/{first}")), "newKey": key, "firstKey": first });
    api.ok("RotateSession", rotation("second")).await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(
        api.fails("RotateSession", rotation("third")).await,
        "SESSION_TOKEN_REUSED"
    );
    api.ok(
        "SecureAccount",
        json!({ "name": BOB, "sinceTime": "2020-01-01T00:00:00Z" }),
    )
    .await;
    let found = summaries(&take_changes(&api, &mut all).await);
    assert_eq!(
        found[..2],
        ["ann SessionEnded TokenReuse", "bob SessionsEnded Takeover"]
    );
}

#[tokio::test(start_paused = true)]
async fn one_event_ends_all_sessions() {
    let (_cluster, api) = start_cluster().await;
    let mut all = api.consume(REALM, "all", json!({ "includeLogins": true })).await;
    for key in ["a", "b"] {
        api.log_in(ANN, key).await;
    }
    let kept = json!({ "collection": "sessions", "key": "b" });
    api.ok("EndSessions", json!({ "name": ANN, "keptSession": kept }))
        .await;
    // Bob has no session.
    for name in [ANN, BOB] {
        api.ok("AddRestriction", json!({ "name": name, "code": "fraud" }))
            .await;
    }
    api.ok("EndRealmSessions", json!({ "name": REALM, "confirm": "default" }))
        .await;
    // The removal of the ended sessions' rows makes no event.
    sleep(Duration::from_secs(90)).await;
    let found = take_changes(&api, &mut all).await;
    let expected = [
        "ann SessionsEnded Request",
        "ann Updated",
        "ann SessionsEnded Restriction",
        "ann Updated",
        "bob Updated",
        "- SessionsEnded Request",
    ];
    assert_eq!(summaries(&found[2..]), expected);
    assert_eq!(details(&found[2]).kept_session_id, details(&found[1]).session_id);
    assert_eq!(details(&found[4]).kept_session_id, "");
}

#[tokio::test(start_paused = true)]
async fn lost_login_events_expire_only_the_streams_that_ask_for_them() {
    let (cluster, api) = start_cluster().await;
    let cursor = api
        .consume(REALM, "all", json!({ "includeLogins": true }))
        .await
        .cursor;
    api.account(REALM, "cid").await;
    for _ in 0..3 {
        api.ok("RecordLogin", failure(ANN)).await;
    }
    let group = cluster.nodes[&1].group();
    let trim = Command {
        era: Era::FIRST,
        epoch: group.state().epoch,
        wall: TestClock.now(),
        body: Body::TrimLogins {
            index: stored_events(&cluster)[2].0,
        },
    };
    let (term, deadline) = (
        group.leadership().borrow().term,
        Instant::now() + Duration::from_secs(10),
    );
    group
        .propose(EncodedCommand(command::encode(&trim)), term, deadline)
        .await
        .unwrap();
    assert_eq!(stored_events(&cluster).len(), 1);

    let request = v1::WatchAccountsRequest {
        parent: REALM.into(),
        start: Some(v1::watch_accounts_request::Start::Cursor(
            BASE64_STANDARD.decode(&cursor).unwrap().into(),
        )),
        include_logins: true,
        ..Default::default()
    };
    let opened = ChangeServiceClient::new(api.client.clone())
        .watch_accounts(request)
        .await;
    let refused = ErrorView::of(&opened.unwrap_err()).unwrap();
    assert_eq!(
        (&refused.reason[..], &refused.metadata["log"][..]),
        ("CURSOR_EXPIRED", "logins")
    );
    let mut plain = api.consume(REALM, "all", json!({ "cursor": cursor })).await;
    assert_eq!(summaries(&take_changes(&api, &mut plain).await), ["cid Created"]);
}
