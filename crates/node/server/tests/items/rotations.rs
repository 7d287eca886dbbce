//! The reuse of a rotated token, and what a rotated session leaves behind.

use holdfast_types::RowKind;
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::devices::{name_of, sleep_seconds, start_cluster};
use super::{ANN, BOB, REALM, count_rows, item};
use crate::common::json::Api;
use crate::common::{eventually, request_id};

const REUSED: &str = "SESSION_TOKEN_REUSED";
const NOT_FOUND: &str = "ITEM_NOT_FOUND";

fn rotation(from: &str, to: &str, first: &str) -> Value {
    let name = item(&format!("{REALM}/accounts/-"), &format!("sessions/{from}"));
    json!({ "name": name, "newKey": to, "firstKey": first, "requestId": request_id() })
}

impl Api {
    async fn rotate(&self, from: &str, to: &str, first: &str) {
        self.ok("RotateSession", rotation(from, to, first)).await;
    }

    /// Why the rotation of a key fails.
    async fn reuse(&self, key: &str, first: &str) -> String {
        self.fails("RotateSession", rotation(key, "unused", first)).await
    }
}

#[tokio::test(start_paused = true)]
async fn any_earlier_token_ends_the_session_however_often_the_thief_rotates() {
    let (cluster, api) = start_cluster(3, json!({})).await;
    api.log_in(ANN, "other").await;
    for stolen in ["k0", "k7"] {
        api.log_in(ANN, "k0").await;
        for at in 0..50 {
            api.slide("other").await;
            sleep_seconds(5).await;
            api.rotate(&format!("k{at}"), &format!("k{}", at + 1), "k0").await;
        }
        sleep_seconds(1).await;
        assert_eq!(count_rows(&cluster, RowKind::Item), 4);
        assert!(!api.has_session(ANN, stolen).await);
        for racing in ["k49", "k48"] {
            assert_eq!(api.reuse(racing, "k0").await, NOT_FOUND);
        }
        assert!(api.has_session(ANN, "k50").await);
        let reuse = rotation(stolen, "unused", "k0");
        for _ in 0..2 {
            assert_eq!(api.fails("RotateSession", reuse.clone()).await, REUSED);
        }
        assert_eq!(api.session_keys().await, "other");
        assert_eq!(api.reuse(stolen, "k0").await, NOT_FOUND);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refresh_is_one_call_and_its_retry_is_no_reuse() {
    let (_cluster, api) = start_cluster(3, json!({})).await;
    api.log_in(ANN, "a").await;
    let mut refresh = rotation("a", "b", "");
    refresh["readMask"] = "state".into();
    for _ in 0..2 {
        let answer = api.ok("RotateSession", refresh.clone()).await;
        assert_eq!(answer["item"], api.check_session("b").await["item"]);
        assert_eq!(answer["accountState"], "ACCOUNT_STATE_ACTIVE");
        assert_eq!(answer["account"]["state"], "ACCOUNT_STATE_ACTIVE");
        sleep_seconds(12).await;
    }
    sleep_seconds(5).await;
    let late = api.ok("RotateSession", refresh).await;
    assert!(late["item"].is_null() && late["account"].is_null(), "{late}");
}

#[tokio::test(start_paused = true)]
async fn a_wrong_first_key_neither_joins_nor_blocks_another_session() {
    let (_cluster, api) = start_cluster(1, json!({})).await;
    for (account, key) in [(ANN, "a"), (BOB, "x"), (BOB, "y"), (BOB, "z")] {
        api.log_in(account, key).await;
    }
    api.rotate("x", "x2", "a").await;
    api.rotate("a", "a2", "a").await;
    api.rotate("y", "y2", "a").await;
    api.rotate("z", "z2", "later").await;
    api.log_in(ANN, "later").await;
    api.rotate("later", "later2", "later").await;
    api.rotate("a2", "a3", "x").await;
    sleep_seconds(12).await;
    for first in ["a", "later"] {
        assert_eq!(api.reuse(first, first).await, REUSED);
    }
    assert_eq!(api.session_keys().await, "");
    for key in ["x2", "y2", "z2"] {
        assert!(api.has_session(BOB, key).await, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_begins_its_family_at_any_rotation() {
    let (_cluster, api) = start_cluster(1, json!({})).await;
    // Its token names a first key that the store has never seen rotated, as after an upgrade.
    api.log_in(ANN, "second").await;
    api.rotate("second", "third", "first").await;
    assert_eq!(api.reuse("first", "first").await, NOT_FOUND);
    // A caller sends no first key, and then a library takes over.
    api.log_in(ANN, "a").await;
    for (from, to, first) in [("a", "b", ""), ("b", "c", ""), ("c", "d", "c"), ("d", "e", "c")] {
        api.rotate(from, to, first).await;
    }
    sleep_seconds(12).await;
    assert_eq!(api.session_keys().await, "e third");
    assert_eq!(api.reuse("second", "first").await, REUSED);
    let by_account = json!({ "name": name_of("d"), "newKey": "unused", "firstKey": "c" });
    assert_eq!(api.fails("RotateSession", by_account).await, REUSED);
    assert_eq!(api.session_keys().await, "");
}

#[tokio::test(start_paused = true)]
async fn a_rotated_session_leaves_no_row_however_it_ends() {
    let login = json!({ "collection": "sessions", "key": "new", "json": "1", "isLogin": true });
    for (verb, mut request) in [
        ("GetAccount", json!({ "name": ANN })),
        ("DeleteItem", json!({ "name": name_of("c") })),
        ("Transact", json!({ "name": ANN, "writes": [login] })),
        ("EndSessions", json!({ "name": ANN })),
        (
            "PurgeAccount",
            json!({ "name": ANN, "context": { "reason": "asked" } }),
        ),
        ("MergeAccounts", json!({ "name": BOB, "mergedAccount": ANN })),
    ] {
        let (cluster, api) = start_cluster(1, json!({ "itemsMax": 1, "evictOldest": true })).await;
        let claims = count_rows(&cluster, RowKind::Claim);
        api.log_in(ANN, "a").await;
        api.rotate("a", "b", "").await;
        api.rotate("b", "c", "").await;
        if verb == "Transact" {
            request["writes"][0]["sessionStamp"] = api.stamp(ANN).await;
        }
        api.ok(verb, request).await;
        sleep_seconds(26).await;
        assert_eq!(api.reuse("b", "").await, NOT_FOUND, "{verb}");
        let stored = || [RowKind::Item, RowKind::Claim].map(|kind| count_rows(&cluster, kind));
        eventually(verb, async || stored()[0] == 0 && stored()[1] <= claims).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_that_keeps_rotating_is_ended_by_its_id_among_thousands() {
    let (_cluster, api) = start_cluster(1, json!({})).await;
    api.log_in_many(3_000).await;
    api.log_in(ANN, "z0").await;
    let [id, _] = api.id_and_start("z0").await;
    let has_begun = Notify::new();
    let thief = async {
        for at in 0..5_000 {
            let request = rotation(&format!("z{at}"), &format!("z{}", at + 1), "");
            if let Err(error) = api.call("RotateSession", request).await {
                return Some(error.reason);
            }
            has_begun.notify_one();
        }
        None
    };
    let owner = async {
        has_begun.notified().await;
        api.ok(
            "EndSession",
            json!({ "parent": format!("{ANN}/collections/sessions"), "sessionId": id }),
        )
        .await
    };
    let (stopped, ended) = tokio::join!(thief, owner);
    assert_eq!(
        (stopped.as_deref(), &ended["ended"]),
        (Some(NOT_FOUND), &json!(true))
    );
}
