//! Sessions that slide, time out, rotate, are listed and are evicted.

use std::cell::Cell;
use std::time::Duration;

use futures::future::join_all;
use holdfast_types::RowKind;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{ANN, BOB, REALM, count_rows, item};
use crate::common::json::Api;
use crate::common::{Cluster, eventually, request_id};

/// The collection `sessions`, with an idle timeout of 20 seconds and these further rules.
pub(super) fn session_rules(mut more: Value) -> Value {
    (more["sessions"], more["defaultTtl"]) = (true.into(), "20s".into());
    json!({ "sessions": more, "notes": {} })
}

pub(super) async fn start_cluster(nodes: u64, more: Value) -> (Cluster, Api) {
    let (cluster, api) = super::start_cluster(nodes).await;
    api.set_rule(REALM, "collections", session_rules(more)).await;
    (cluster, api)
}

pub(super) async fn sleep_seconds(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

pub(super) fn name_of(key: &str) -> String {
    item(ANN, &format!("sessions/{key}"))
}

fn slide_request(check: &Value) -> Value {
    json!({ "name": check["item"]["name"], "etag": check["item"]["etag"], "checkTime": check["checkTime"] })
}

/// The seconds between two timestamps of responses, rounded.
fn seconds_between(from: &Value, to: &Value) -> i64 {
    let [from, to] = [from, to].map(|time| time.as_str().unwrap().parse::<prost_types::Timestamp>().unwrap());
    ((to.seconds - from.seconds) * 1_000 + i64::from(to.nanos - from.nanos) / 1_000_000 + 500)
        .div_euclid(1_000)
}

impl Api {
    pub(super) async fn check_session(&self, key: &str) -> Value {
        self.ok(
            "LookupItem",
            json!({ "parent": REALM, "collection": "sessions", "key": key }),
        )
        .await
    }

    pub(super) async fn slide(&self, key: &str) -> Value {
        self.ok("SlideSession", slide_request(&self.check_session(key).await))
            .await
    }

    pub(super) async fn id_and_start(&self, key: &str) -> [Value; 2] {
        let session = self.check_session(key).await["item"]["session"].take();
        [session["id"].clone(), session["startTime"].clone()]
    }

    pub(super) async fn session_keys(&self) -> String {
        self.list(ANN, "sessions", "").await.join(" ").replace("=1", "")
    }

    pub(super) async fn put_token(&self, key: &str) -> Result<Value, String> {
        let request = json!({ "name": name_of(key), "json": "1", "sessionStamp": self.stamp(ANN).await });
        self.call("PutItem", request).await.map_err(|error| error.reason)
    }
}

#[tokio::test(start_paused = true)]
async fn a_slide_writes_one_row_and_a_late_copy_does_nothing() {
    let (cluster, api) = start_cluster(3, json!({})).await;
    api.log_in(ANN, "a").await;
    sleep_seconds(5).await;
    let (check, records) = (
        api.check_session("a").await,
        count_rows(&cluster, RowKind::Request),
    );
    let first = &check["item"];
    assert_eq!(
        seconds_between(&first["updateTime"], &first["session"]["slideTime"]),
        2
    );
    assert_eq!(first["session"]["idleTimeout"], "20s");
    let slid = api.ok("SlideSession", slide_request(&check)).await;
    assert_eq!(seconds_between(&check["checkTime"], &slid["expireTime"]), 20);
    sleep_seconds(16).await;
    assert_eq!(
        api.ok("SlideSession", slide_request(&check)).await["expireTime"],
        slid["expireTime"]
    );
    // The second answer comes from the cache.
    for _ in 0..2 {
        let again = api.check_session("a").await;
        assert_eq!(again["item"]["etag"], first["etag"]);
        assert_eq!(again["item"]["updateTime"], check["checkTime"]);
        assert_eq!(seconds_between(&check["checkTime"], &again["checkTime"]), 16);
    }
    assert_eq!(count_rows(&cluster, RowKind::Request), records);
    // The account's item inventory still has the revision that the login gave it.
    let shortened = api
        .ok("UpdateItem", json!({ "name": name_of("a"), "ttl": "1s" }))
        .await;
    assert_eq!(shortened["etag"], "2");
    assert_eq!(
        api.fails("SlideSession", slide_request(&check)).await,
        "ETAG_MISMATCH"
    );

    api.log_in(ANN, "b").await;
    let mut forged = slide_request(&api.check_session("b").await);
    forged["checkTime"] = "2100-01-01T00:00:00Z".into();
    let slid = api.ok("SlideSession", forged.clone()).await;
    assert_eq!(
        seconds_between(&api.check_session("b").await["checkTime"], &slid["expireTime"]),
        20
    );
    api.ok("AddRestriction", json!({ "name": ANN, "code": "fraud" }))
        .await;
    assert_eq!(api.fails("SlideSession", forged).await, "ITEM_NOT_FOUND");
}

#[tokio::test(start_paused = true)]
async fn a_session_slides_by_its_own_ttl_and_keeps_a_fixed_expiry() {
    let (_cluster, api) = start_cluster(1, json!({})).await;
    api.log_in(ANN, "a").await;
    api.ok("UpdateItem", json!({ "name": name_of("a"), "ttl": "10s" }))
        .await;
    sleep_seconds(5).await;
    // A new value must not postpone the slide, because it does not extend the session.
    api.ok("UpdateItem", json!({ "name": name_of("a"), "json": "1" }))
        .await;
    let check = api.check_session("a").await;
    assert_eq!(
        seconds_between(&check["item"]["session"]["slideTime"], &check["checkTime"]),
        4
    );
    let end = api.slide("a").await["expireTime"].take();
    assert_eq!(seconds_between(&check["checkTime"], &end), 10);
    api.ok("UpdateItem", json!({ "name": name_of("a"), "expireTime": end }))
        .await;
    sleep_seconds(5).await;
    assert_eq!(api.slide("a").await["expireTime"], end);
    assert!(api.check_session("a").await["item"]["session"]["idleTimeout"].is_null());
}

#[tokio::test(start_paused = true)]
async fn no_write_gets_round_the_absolute_timeout() {
    let (_cluster, api) = start_cluster(1, json!({ "ttlMax": "30s" })).await;
    api.log_in(ANN, "a").await;
    let details = api.id_and_start("a").await;
    assert_eq!(
        api.fails("UpdateItem", json!({ "name": name_of("a"), "ttl": "31s" }))
            .await,
        "INVALID_FIELD ttl"
    );
    sleep_seconds(15).await;
    let writes = json!([{ "collection": "sessions", "key": "b", "take": true }, { "collection": "sessions", "key": "c", "json": "1" }]);
    for (verb, request) in [
        ("SlideSession", slide_request(&api.check_session("a").await)),
        ("UpdateItem", json!({ "name": name_of("a"), "ttl": "30s" })),
        ("PutItem", json!({ "name": name_of("a"), "json": "1" })),
        ("RotateSession", json!({ "name": name_of("a"), "newKey": "b" })),
    ] {
        assert_eq!(
            seconds_between(&details[1], &api.ok(verb, request).await["expireTime"]),
            30,
            "{verb}"
        );
    }
    api.ok("Transact", json!({ "name": ANN, "writes": writes })).await;
    assert_eq!(api.id_and_start("c").await, details);
    sleep_seconds(14).await;
    assert!(api.has_session(ANN, "c").await);
    sleep_seconds(3).await;
    assert!(!api.has_session(ANN, "c").await);
}

#[tokio::test(start_paused = true)]
async fn a_shorter_absolute_timeout_ends_sessions_for_good() {
    let (_cluster, api) = start_cluster(1, json!({})).await;
    let declare = async |rules: Value| {
        api.set_rule(REALM, "collections", json!({ "sessions": rules }))
            .await
    };
    declare(json!({ "defaultTtl": "600s" })).await;
    api.log_in(ANN, "old").await;
    sleep_seconds(20).await;
    api.log_in(ANN, "new").await;
    declare(json!({ "defaultTtl": "10s", "ttlMax": "10s" })).await;
    assert_eq!(api.session_keys().await, "new");
    // An older client that does not know the setting leaves it unchanged.
    declare(json!({ "defaultTtl": "10s" })).await;
    let rules = api
        .ok(
            "GetCollection",
            json!({ "parent": REALM, "collection": "sessions" }),
        )
        .await;
    assert_eq!(rules["collection"]["ttlMax"], "10s");
    declare(json!({ "defaultTtl": "600s", "ttlMax": "0s" })).await;
    sleep_seconds(15).await;
    assert_eq!(api.session_keys().await, "new");
}

/// Restarts the only node with its clock ten minutes ahead. That jump stays unconfirmed.
async fn restart_after_an_outage(cluster: &mut Cluster) -> Api {
    cluster.stop(1).await;
    cluster.clocks[&1].set_error_ms(600_000);
    cluster.start(1).await;
    cluster.wait_ready().await;
    sleep_seconds(12).await;
    Api::of(cluster, 1)
}

#[tokio::test(start_paused = true)]
async fn the_absolute_timeout_is_not_raised_while_a_clock_jump_is_unconfirmed() {
    let (mut cluster, _) = start_cluster(1, json!({ "ttlMax": "600s" })).await;
    let api = restart_after_an_outage(&mut cluster).await;
    let set_timeout = async |timeout: &str| {
        let rules = json!({ "sessions": { "defaultTtl": "5s", "ttlMax": timeout } });
        api.try_rule(REALM, "collections", rules).await
    };
    api.log_in(ANN, "a").await;
    set_timeout("5s").await.unwrap();
    sleep_seconds(7).await;
    for timeout in ["600s", "0s"] {
        let refusal = set_timeout(timeout).await.unwrap_err();
        assert_eq!(
            refusal.violations[0].field,
            r#"realm.config.collections["sessions"].ttl_max"#
        );
    }
    api.confirm_time(&*cluster.clocks[&1]).await;
    set_timeout("600s").await.unwrap();
    assert!(!api.has_session(ANN, "a").await);
}

#[tokio::test(start_paused = true)]
async fn an_expired_session_is_evicted_first_while_a_clock_jump_is_unconfirmed() {
    let (mut cluster, _) = start_cluster(1, json!({ "itemsMax": 2, "evictOldest": true })).await;
    let api = restart_after_an_outage(&mut cluster).await;
    for key in ["busy", "idle"] {
        api.log_in(ANN, key).await;
    }
    for _ in 0..2 {
        sleep_seconds(12).await;
        api.slide("busy").await;
    }
    api.log_in(ANN, "new").await;
    assert_eq!(api.session_keys().await, "busy new");
}

#[tokio::test(start_paused = true)]
async fn a_device_is_ended_by_its_id_under_any_key() {
    let (_cluster, api) = start_cluster(3, json!({})).await;
    for (account, key) in [(ANN, "a"), (ANN, "b"), (ANN, "c"), (BOB, "bob")] {
        api.log_in(account, key).await;
    }
    let [id, _] = api.id_and_start("a").await;
    let by_key = item(&format!("{REALM}/accounts/-"), "sessions/a");
    let rotate = |key: &str| json!({ "name": by_key, "newKey": key, "requestId": request_id() });
    for taken in ["a", "b", "bob"] {
        assert_eq!(
            api.fails("RotateSession", rotate(taken)).await,
            "ITEM_KEY_UNAVAILABLE"
        );
    }
    let rotation = rotate("d");
    for _ in 0..2 {
        assert_eq!(
            api.ok("RotateSession", rotation.clone()).await["accountId"],
            "ann"
        );
    }
    assert_eq!(api.fails("RotateSession", rotate("e")).await, "ITEM_NOT_FOUND");
    let end = |account: &str, id: &Value| json!({ "parent": format!("{account}/collections/sessions"), "sessionId": id, "requestId": request_id() });
    let ending = end(ANN, &id);
    for (request, has_ended) in [
        (end(BOB, &id), false),
        (end(ANN, &"no ID".into()), false),
        (ending.clone(), true),
        (ending, true),
        (end(ANN, &id), false),
    ] {
        assert_eq!(api.ok("EndSession", request).await["ended"] == true, has_ended);
    }
    let rotated = json!({ "name": ANN, "keptSession": { "collection": "sessions", "key": "a" } });
    assert_eq!(api.fails("EndSessions", rotated).await, "ITEM_NOT_FOUND");
    assert_eq!(api.session_keys().await, "b c");
    let details = api.id_and_start("c").await;
    let kept = json!({ "collection": "sessions", "key": "c" });
    api.ok("EndSessions", json!({ "name": ANN, "keptSession": kept }))
        .await;
    assert_eq!(
        (api.session_keys().await, api.id_and_start("c").await),
        ("c".into(), details)
    );
    assert!(api.has_session(BOB, "bob").await);
}

#[tokio::test(start_paused = true)]
async fn only_a_login_evicts_and_expired_sessions_go_first() {
    let (_cluster, api) = start_cluster(1, json!({ "itemsMax": 2, "evictOldest": true })).await;
    for key in ["c", "b", "a"] {
        api.log_in(ANN, key).await;
        sleep_seconds(1).await;
    }
    assert_eq!(api.session_keys().await, "a b");
    api.ok("RotateSession", json!({ "name": name_of("b"), "newKey": "d" }))
        .await;
    for key in ["t1", "t2"] {
        api.put_token(key).await.unwrap();
    }
    assert_eq!(api.put_token("t3").await.unwrap_err(), "LIMIT_EXCEEDED");
    api.log_in(ANN, "e").await;
    assert_eq!(api.session_keys().await, "d e t1 t2");
    api.ok("UpdateItem", json!({ "name": name_of("e"), "ttl": "0.001s" }))
        .await;
    api.put(ANN, "notes/tick", 1).await;
    api.log_in(ANN, "f").await;
    assert_eq!(api.session_keys().await, "d f t1 t2");
}

#[tokio::test(start_paused = true)]
async fn without_eviction_only_expired_sessions_make_room() {
    let (_cluster, api) = start_cluster(1, json!({ "itemsMax": 1 })).await;
    api.log_in(ANN, "a").await;
    let write = json!({ "collection": "sessions", "key": "b", "json": "1", "sessionStamp": api.stamp(ANN).await, "isLogin": true });
    let login = json!({ "name": ANN, "writes": [write] });
    assert!(
        api.fails("Transact", login.clone())
            .await
            .starts_with("LIMIT_EXCEEDED")
    );
    api.ok("UpdateItem", json!({ "name": name_of("a"), "ttl": "0.001s" }))
        .await;
    api.put(ANN, "notes/tick", 1).await;
    api.ok("Transact", login).await;
    assert_eq!(api.session_keys().await, "b");
}

#[tokio::test(start_paused = true)]
async fn each_session_expires_by_its_own_deadline_without_a_pass() {
    let (cluster, api) = start_cluster(1, json!({})).await;
    api.put_many(ANN, "notes", 1_000).await;
    for key in ["idle", "busy", "ended", "rotated"] {
        api.log_in(ANN, key).await;
    }
    api.log_in(BOB, "purged").await;
    api.ok("DeleteItem", json!({ "name": name_of("ended") })).await;
    api.ok(
        "RotateSession",
        json!({ "name": name_of("rotated"), "newKey": "new" }),
    )
    .await;
    // A cleanup of the whole account would need a deadline row for it.
    let stored = || [RowKind::Item, RowKind::SessionDue, RowKind::Due].map(|kind| count_rows(&cluster, kind));
    // The rotated session has two more rows.
    assert_eq!(stored(), [1_006, 4, 0]);
    api.ok(
        "PurgeAccount",
        json!({ "name": BOB, "context": { "reason": "asked" } }),
    )
    .await;
    eventually("the purge takes the key out of the index", async || {
        stored() == [1_005, 3, 0]
    })
    .await;
    let etag = api.check_session("busy").await["item"]["etag"].take();
    for _ in 0..4 {
        api.slide("busy").await;
        sleep_seconds(10).await;
    }
    assert_eq!(
        (stored(), &api.check_session("busy").await["item"]["etag"]),
        ([1_001, 1, 0], &etag)
    );
    sleep_seconds(16).await;
    assert_eq!((stored(), api.usage(REALM).await[1]), ([1_000, 0, 0], 1_000));
}

#[tokio::test(start_paused = true)]
async fn a_bad_setting_names_its_field() {
    let (_cluster, api) = start_cluster(1, json!({})).await;
    for (rules, field) in [
        (session_rules(json!({ "ttlMax": "19s" })), "default_ttl"),
        (session_rules(json!({ "ttlMax": "-1s" })), "ttl_max"),
        (session_rules(json!({ "evictOldest": true })), "items_max"),
        (
            json!({ "notes": { "evictOldest": true, "itemsMax": 1 } }),
            "evict_oldest",
        ),
        (json!({ "notes": { "ttlMax": "1s" } }), "owner"),
    ] {
        let refused = api.try_rule(REALM, "collections", rules).await.unwrap_err();
        assert!(refused.violations[0].field.ends_with(field), "{refused:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_bad_call_names_its_field() {
    let (_cluster, api) = start_cluster(1, json!({})).await;
    api.put(ANN, "notes/a", 1).await;
    let (now, nobody) = ("2020-01-01T00:00:00Z", format!("{REALM}/accounts/-"));
    let unstamped = json!([{ "collection": "sessions", "key": "a", "json": "1", "isLogin": true }]);
    for (verb, request, field) in [
        (
            "SlideSession",
            json!({ "name": item(ANN, "notes/a"), "etag": "1", "checkTime": now }),
            "name",
        ),
        (
            "SlideSession",
            json!({ "name": item(&nobody, "sessions/a"), "etag": "1", "checkTime": now }),
            "name",
        ),
        (
            "SlideSession",
            json!({ "name": name_of("a"), "checkTime": now }),
            "etag",
        ),
        (
            "SlideSession",
            json!({ "name": name_of("a"), "etag": "1" }),
            "check_time",
        ),
        (
            "RotateSession",
            json!({ "name": item(ANN, "notes/a"), "newKey": "b" }),
            "name",
        ),
        ("RotateSession", json!({ "name": name_of("a") }), "new_key"),
        (
            "RotateSession",
            json!({ "name": name_of("a"), "newKey": "b", "firstKey": "k".repeat(2_000) }),
            "first_key",
        ),
        (
            "RotateSession",
            json!({ "name": name_of("a"), "newKey": "b", "json": "{" }),
            "json",
        ),
        (
            "EndSession",
            json!({ "parent": format!("{ANN}/collections/notes") }),
            "parent",
        ),
        (
            "EndSession",
            json!({ "parent": format!("{nobody}/collections/sessions") }),
            "parent",
        ),
        (
            "Transact",
            json!({ "name": ANN, "writes": unstamped }),
            "writes[0].is_login",
        ),
        (
            "GetCollection",
            json!({ "parent": REALM, "collection": "other" }),
            "collection",
        ),
    ] {
        assert_eq!(
            api.fails(verb, request).await,
            format!("INVALID_FIELD {field}"),
            "{verb}"
        );
    }
}

/// The slow disk makes each round of expiry last for seconds.
#[tokio::test(start_paused = true)]
async fn expired_sessions_do_not_pile_up_between_long_rounds() {
    let (cluster, api) = start_cluster(1, json!({ "itemsMax": 100_000 })).await;
    let stamp = api.stamp(ANN).await;
    cluster.disks[&1].configure(|faults| faults.sync_delay = Duration::from_millis(100));
    let (written, began) = (Cell::new(0), Instant::now());
    let client = async |_| {
        while began.elapsed() < Duration::from_secs(30) {
            let name = name_of(&written.replace(written.get() + 1).to_string());
            let session = json!({ "name": name, "json": "1", "ttl": "1s", "sessionStamp": stamp });
            api.ok("PutItem", session).await;
        }
    };
    let mean_rows = async {
        let mut sum = 0;
        sleep_seconds(10).await;
        for _ in 0..20 {
            sleep_seconds(1).await;
            sum += count_rows(&cluster, RowKind::Item);
        }
        sum / 20
    };
    let (_, rows) = tokio::join!(join_all((0..20).map(client)), mean_rows);
    let per_second = written.get() / 30;
    assert!(
        per_second > 50 && rows < 6 * per_second,
        "{rows} rows at {per_second} per second"
    );
}
