//! Logins that store their session. Calls go to a follower, which forwards them.

use holdfast_accounts::testing::fake_password_hash;
use holdfast_storage::engine::Direction;
use holdfast_types::Family;
use serde_json::{Value, json};
use std::ops::Bound::Unbounded;

use crate::common::json::Api;
use crate::common::{Cluster, request_id};
use crate::items::item;

const REALM: &str = "realms/default";
const ANN: &str = "realms/default/accounts/ann";

/// Gives the account `ann` a password and recovery codes. Returns the request for a successful
/// login with both.
async fn create_ann_login(api: &Api) -> Value {
    let sessions = json!({ "itemsMax": 2, "valueBytesMax": 8, "defaultTtl": "60s", "uniqueKeys": true });
    api.set_rule(REALM, "collections", json!({ "sessions": sessions }))
        .await;
    api.account(REALM, "ann").await;
    let codes = ["a", "b", "c"].map(|word| json!({ "hash": fake_password_hash(word) }));
    let mut ids = Vec::new();
    for credential in [
        json!({ "passwordHash": { "hash": fake_password_hash("first") } }),
        json!({ "recoveryCodes": { "codes": codes } }),
    ] {
        let mut added = api
            .ok("AddCredential", json!({ "name": ANN, "credential": credential }))
            .await;
        ids.push(added["credential"]["credentialId"].take());
    }
    json!({
        "name": ANN, "result": "LOGIN_RESULT_SUCCESS", "method": "password",
        "password": { "credentialId": ids[0], "etag": "1" },
        "recoveryCode": { "credentialId": ids[1], "etag": "1", "index": 0 },
        "session": { "collection": "sessions", "key": "s", "json": "1" },
    })
}

fn with_fields(login: &Value, changes: &[(&str, Value)]) -> Value {
    let mut login = login.clone();
    for (path, value) in changes {
        *path.split('.').fold(&mut login, |at, field| &mut at[field]) = value.clone();
    }
    login
}

/// The response of ListCredentials for Ann, without its consistency token.
async fn list_credentials(api: &Api) -> Value {
    with_fields(
        &api.ok("ListCredentials", json!({ "name": ANN })).await,
        &[("consistencyToken", Value::Null)],
    )
}

#[tokio::test(start_paused = true)]
async fn a_login_and_its_session_are_one_change() {
    let cluster = Cluster::started(3).await;
    let api = Api::of(&cluster, cluster.follower());
    let login = create_ann_login(&api).await;
    let first = with_fields(&login, &[("requestId", request_id().into())]);
    let done = api.ok("CompleteLogin", first.clone()).await;
    let session = api
        .ok("GetItem", json!({ "name": item(ANN, "sessions/s") }))
        .await["item"]
        .take();
    assert!(session["expireTime"].is_string());
    assert_eq!(
        (&done["sessionEtag"], &done["sessionExpireTime"]),
        (&session["etag"], &session["expireTime"])
    );
    assert_eq!(done["activity"]["lastSuccess"]["method"], "password");
    let credentials = list_credentials(&api).await["credentials"].take();
    assert!([0, 1].iter().all(|at| credentials[at]["lastUseTime"].is_string()));

    // A retry does not bring back a session that has ended.
    api.ok("DeleteItem", json!({ "name": item(ANN, "sessions/s") }))
        .await;
    assert_eq!(
        api.ok("CompleteLogin", first.clone()).await["sessionEtag"],
        done["sessionEtag"]
    );
    let other = with_fields(&first, &[("session.key", "t".into())]);
    assert!(
        api.fails("CompleteLogin", other)
            .await
            .starts_with("REQUEST_ID_REUSED")
    );
    assert_eq!(api.fails("CompleteLogin", login).await, "CREDENTIAL_USED");
    assert_eq!(api.get(ANN, "sessions/s").await, "ITEM_NOT_FOUND");
}

#[tokio::test(start_paused = true)]
async fn a_failure_counts_whatever_its_session_is_and_stores_none() {
    let cluster = Cluster::started(1).await;
    let api = Api::of(&cluster, 1);
    let login = create_ann_login(&api).await;
    api.set_rule(REALM, "loginFailuresMax", json!(4)).await;
    api.set_rule(REALM, "share", json!({ "storedBytesMax": 1 })).await;
    let failure = with_fields(&login, &[("result", "LOGIN_RESULT_FAILURE".into())]);
    for (count, change) in (1..).zip([
        ("session", Value::Null),
        ("session.json", "no JSON, and too long".into()),
        ("session.collection", "unknown".into()),
        ("session.json", "2".into()),
    ]) {
        let done = api.ok("CompleteLogin", with_fields(&failure, &[change])).await;
        assert_eq!(done["activity"]["failuresSinceSuccess"], count.to_string());
        assert_eq!(done["state"] == "ACCOUNT_STATE_SUSPENDED", count == 4);
        assert!(done["sessionEtag"].is_null());
    }
    assert_eq!(api.get(ANN, "sessions/s").await, "ITEM_NOT_FOUND");
    // Locking the account has changed none of its other fields.
    let account = api.ok("GetAccount", json!({ "name": ANN })).await["account"].take();
    assert_eq!(account["identifiers"][0]["value"], "ann@example.com");
}

#[tokio::test(start_paused = true)]
async fn a_refused_login_uses_up_nothing_and_stores_nothing() {
    let cluster = Cluster::started(1).await;
    let api = Api::of(&cluster, 1);
    let login = create_ann_login(&api).await;
    let bob = api.account(REALM, "bob").await;
    api.put(&bob, "sessions/taken", 1).await;
    let before = list_credentials(&api).await;
    let refused = async |changes: &[(&str, Value)], expected: &str| {
        assert_eq!(
            api.fails("CompleteLogin", with_fields(&login, changes)).await,
            expected
        );
        assert_eq!(api.get(ANN, "sessions/s").await, "ITEM_NOT_FOUND", "{expected}");
        assert_eq!(list_credentials(&api).await, before, "{expected}");
    };
    for (field, value, expected) in [
        ("session", Value::Null, "INVALID_FIELD session"),
        ("session.json", Value::Null, "INVALID_FIELD session.data"),
        ("session.json", "123456789".into(), "INVALID_FIELD session.json"),
        ("session.key", "".into(), "INVALID_FIELD session.key"),
        (
            "session.collection",
            "unknown".into(),
            "INVALID_FIELD session.collection",
        ),
        ("session.ttl", "0s".into(), "INVALID_FIELD session.ttl"),
        ("session.key", "taken".into(), "ITEM_KEY_UNAVAILABLE"),
        ("password.etag", "0".into(), "ETAG_MISMATCH"),
        (
            "password.credentialId",
            request_id().into(),
            "CREDENTIAL_NOT_FOUND",
        ),
    ] {
        refused(&[(field, value)], expected).await;
    }

    api.set_rule(REALM, "share", json!({ "storedBytesMax": 1 })).await;
    refused(&[], "STORAGE_SHARE_USED").await;
    api.set_rule(REALM, "share", json!({})).await;
    api.ok("AddRestriction", json!({ "name": ANN, "code": "fraud" }))
        .await;
    refused(&[], "STATE_FORBIDS").await;
    api.ok("RemoveRestriction", json!({ "name": ANN, "code": "fraud" }))
        .await;
    api.ok("DeleteAccount", json!({ "name": ANN })).await;
    refused(&[], "STATE_FORBIDS").await;
    api.ok("UndeleteAccount", json!({ "name": ANN })).await;
    api.put(ANN, "sessions/1", 1).await;
    api.put(ANN, "sessions/2", 1).await;
    refused(&[], "LIMIT_EXCEEDED session").await;
    let etag = api.ok("GetRealm", json!({ "name": REALM })).await["realm"]["etag"].take();
    let mirror = json!({ "name": REALM, "etag": etag, "mirror": { "source": "old" }, "confirm": "default" });
    api.ok("SetMirror", mirror).await;
    refused(&[("session.key", "1".into())], "REALM_MIRRORED").await;
}

/// The stored rows of credentials.
fn sealed_rows(cluster: &Cluster) -> Vec<(bytes::Bytes, bytes::Bytes)> {
    let view = cluster.nodes[&cluster.leader().unwrap()].group().view();
    let rows = view.scan(Family::Credential, Unbounded, Unbounded, Direction::Forward);
    rows.map(Result::unwrap).collect()
}

#[tokio::test(start_paused = true)]
async fn a_passwords_last_use_follows_it_although_a_login_leaves_its_row_alone() {
    let cluster = Cluster::started(1).await;
    let api = Api::of(&cluster, 1);
    let login = with_fields(&create_ann_login(&api).await, &[("recoveryCode", Value::Null)]);
    let last_use = async |account: &str| {
        let mut listed = api.ok("ListCredentials", json!({ "name": account })).await;
        listed["credentials"][0]["lastUseTime"].take()
    };
    let log_in = async |etag: &str, time: &str| {
        let before = sealed_rows(&cluster);
        let login = with_fields(&login, &[("time", time.into()), ("password.etag", etag.into())]);
        api.ok("CompleteLogin", login).await;
        assert_eq!(sealed_rows(&cluster), before);
    };
    let replace = async |credential: Value| {
        let id = &login["password"]["credentialId"];
        api.ok(
            "ReplaceCredential",
            json!({ "name": ANN, "credentialId": id, "credential": credential }),
        )
        .await;
    };
    log_in("1", "2020-01-02T00:00:00Z").await;
    log_in("1", "2020-01-01T00:00:00Z").await;
    assert_eq!(last_use(ANN).await, "2020-01-02T00:00:00Z");
    replace(json!({ "displayName": "the same" })).await;
    assert_eq!(last_use(ANN).await, "2020-01-02T00:00:00Z");

    log_in("2", "2020-01-03T00:00:00Z").await;
    let bob = api.account(REALM, "bob").await;
    api.ok("MergeAccounts", json!({ "name": bob, "mergedAccount": ANN }))
        .await;
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    api.ok("UndoMerge", json!({ "name": ANN })).await;
    assert_eq!(last_use(ANN).await, "2020-01-03T00:00:00Z");
    replace(json!({ "passwordHash": { "hash": fake_password_hash("second") } })).await;
    assert_eq!(last_use(ANN).await, Value::Null);
}
