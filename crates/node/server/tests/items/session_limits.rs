//! Which sessions count against a limit, and what a change of the rules does to sessions.

use std::time::Duration;

use serde_json::{Value, json};

use super::devices::{name_of, sleep_seconds, start_cluster};
use super::{ANN, REALM};
use crate::common::json::Api;
use crate::common::request_id;

impl Api {
    /// Gives Ann the sessions of logins with the keys 0, 1 and so on. `count` must be a multiple of
    /// 100.
    pub(super) async fn log_in_many(&self, count: u64) {
        let stamp = self.stamp(ANN).await;
        for first in (0..count).step_by(100) {
            let writes: Vec<_> = (first..first + 100)
                .map(|key| login_write(&key.to_string(), &stamp))
                .collect();
            self.ok("Transact", json!({ "name": ANN, "writes": writes }))
                .await;
        }
    }

    async fn declare_sessions(&self, mut rules: Value) {
        rules["sessions"] = true.into();
        self.set_rule(REALM, "collections", json!({ "sessions": rules }))
            .await;
    }
}

fn login_write(key: &str, stamp: &Value) -> Value {
    json!({ "collection": "sessions", "key": key, "json": "1", "sessionStamp": stamp, "isLogin": true })
}

#[tokio::test(start_paused = true)]
async fn the_least_recently_used_session_is_evicted() {
    let (_cluster, api) = start_cluster(1, json!({ "itemsMax": 2, "evictOldest": true })).await;
    api.log_in(ANN, "daily").await;
    for guest in ["g1", "g2", "g3"] {
        api.log_in(ANN, guest).await;
        sleep_seconds(3).await;
        api.slide("daily").await;
        sleep_seconds(1).await;
    }
    assert_eq!(api.session_keys().await, "daily g3");
}

#[tokio::test(start_paused = true)]
async fn a_lowered_limit_evicts_at_the_next_login() {
    let (_cluster, api) = start_cluster(3, json!({})).await;
    api.log_in_many(500).await;
    api.put_token("token").await.unwrap();
    for key in ["7", "300"] {
        sleep_seconds(3).await;
        api.slide(key).await;
    }
    api.declare_sessions(json!({ "defaultTtl": "20s", "itemsMax": 3, "evictOldest": true }))
        .await;
    api.log_in(ANN, "new").await;
    assert_eq!(api.session_keys().await, "300 7 new token");
    api.log_in(ANN, "next").await;
    assert_eq!(api.session_keys().await, "300 new next token");
}

#[tokio::test(start_paused = true)]
async fn ended_sessions_do_not_count_against_a_large_limit() {
    for verb in ["Transact", "BatchTransact"] {
        let (_cluster, api) = start_cluster(1, json!({})).await;
        api.declare_sessions(json!({ "defaultTtl": "3600s", "itemsMax": 100 }))
            .await;
        api.log_in_many(100).await;
        assert_eq!(api.put_token("token").await.unwrap_err(), "LIMIT_EXCEEDED");
        sleep_seconds(30).await;
        api.declare_sessions(json!({ "defaultTtl": "20s", "ttlMax": "20s", "itemsMax": 100 }))
            .await;
        let login = json!({ "name": ANN, "writes": [login_write("new", &api.stamp(ANN).await)], "requestId": request_id() });
        let request = if verb == "Transact" {
            login
        } else {
            json!({ "parent": REALM, "transactions": [login] })
        };
        api.ok(verb, request).await;
        assert_eq!(api.session_keys().await, "new", "{verb}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_session_survives_a_drop_of_its_collection() {
    let (_cluster, api) = start_cluster(1, json!({ "itemsMax": 2 })).await;
    api.log_in(ANN, "old").await;
    api.put_token("token").await.unwrap();
    api.set_rule(REALM, "collections", json!({})).await;
    for timeout in ["20s", "30s"] {
        api.declare_sessions(json!({ "defaultTtl": timeout, "itemsMax": 2 }))
            .await;
        assert!(!api.has_session(ANN, "old").await && !api.has_session(ANN, "token").await);
    }
    assert_eq!(
        api.fails("UpdateItem", json!({ "name": name_of("old"), "ttl": "20s" }))
            .await,
        "ITEM_NOT_FOUND"
    );
    for key in ["new", "old"] {
        api.log_in(ANN, key).await;
    }
    assert_eq!(api.session_keys().await, "new old");
}

/// The slow disk puts the raise's entry well after the rows on which it was decided.
#[tokio::test(start_paused = true)]
async fn a_raise_revives_no_session_that_a_check_has_missed() {
    let (cluster, api) = start_cluster(1, json!({})).await;
    let rules = |timeout| json!({ "defaultTtl": "600s", "ttlMax": timeout });
    api.declare_sessions(rules("600s")).await;
    let keys: Vec<String> = (0..60).map(|key| key.to_string()).collect();
    for key in &keys {
        api.log_in(ANN, key).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    api.declare_sessions(json!({ "defaultTtl": "6s", "ttlMax": "6s" }))
        .await;
    cluster.disks[&1].configure(|faults| faults.sync_delay = Duration::from_millis(200));
    let checks = async {
        let mut missed = Vec::new();
        for _ in 0..10 {
            api.account(REALM, &request_id()).await;
            for key in &keys {
                if api.look_up(REALM, &format!("sessions/{key}")).await != "ann=1" {
                    missed.push(key);
                }
            }
        }
        missed
    };
    let raise = async {
        sleep_seconds(1).await;
        api.declare_sessions(rules("600s")).await;
    };
    let (missed, ()) = tokio::join!(checks, raise);
    assert!(!missed.is_empty() && api.has_session(ANN, "59").await);
    for key in missed {
        assert!(!api.has_session(ANN, key).await, "{key}");
    }
}
