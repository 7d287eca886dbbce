//! An intruder's session after the owner or support has acted. Calls go to a follower.

use std::time::Duration;

use holdfast_accounts::testing::fake_password_hash;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::sessions::{password, session_collections, start_cluster};
use super::{ANN, BOB, REALM};
use crate::common::request_id;

fn required_session(key: &str) -> Value {
    json!({ "collection": "sessions", "key": key, "required": true })
}

/// Each way to change the credentials of Ann, who has the password `id`.
fn credential_changes(id: &Value, session: &Value) -> [(&'static str, Value); 3] {
    let codes = json!({ "recoveryCodes": { "codes": [{ "hash": fake_password_hash("code") }] } });
    [
        ("AddCredential", json!({ "credential": codes })),
        (
            "ReplaceCredential",
            json!({ "credentialId": id, "credential": password("next") }),
        ),
        ("RevokeCredential", json!({ "credentialId": id })),
    ]
    .map(|(verb, mut request)| {
        (request["name"], request["keptSession"]) = (ANN.into(), session.clone());
        (verb, request)
    })
}

#[tokio::test(start_paused = true)]
async fn only_a_valid_session_changes_credentials_if_it_is_required() {
    let (_cluster, api) = start_cluster(3).await;
    let id = api.give_password(ANN, "old").await;
    api.log_in(ANN, "thief").await;
    let reset = json!({ "name": ANN, "credentialId": id, "credential": password("reset") });
    api.ok("ReplaceCredential", reset).await;
    api.log_in(ANN, "expired").await;
    sleep(Duration::from_secs(1_810)).await;
    api.log_in(BOB, "bob").await;
    let before = api.ok("ListCredentials", json!({ "name": ANN })).await;
    for key in ["thief", "expired", "bob", "never"] {
        for (verb, request) in credential_changes(&id, &required_session(key)) {
            let refused = api.call(verb, request).await.unwrap_err();
            assert_eq!(refused.reason, "ITEM_NOT_FOUND", "{verb} {key}");
            assert_eq!(refused.metadata["field"], "kept_session");
        }
    }
    let after = api.ok("ListCredentials", json!({ "name": ANN })).await;
    assert_eq!(before["credentials"], after["credentials"]);

    api.log_in(ANN, "owner").await;
    for (verb, mut request) in credential_changes(&id, &required_session("owner")) {
        request["requestId"] = request_id().into();
        api.ok(verb, request.clone()).await;
        assert!(api.has_session(ANN, "owner").await, "{verb}");
        request["keptSession"]["required"] = false.into();
        assert_eq!(
            api.fails(verb, request).await,
            "REQUEST_ID_REUSED request_id",
            "{verb}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_password_ends_sessions_only_if_the_request_asks() {
    let (_cluster, api) = start_cluster(1).await;
    for key in ["stranger", "owner"] {
        api.log_in(ANN, key).await;
    }
    let first = json!({ "name": ANN, "credential": password("first"), "keptSession": required_session("owner"), "endSessions": true });
    api.ok("AddCredential", first).await;
    assert!(api.has_session(ANN, "owner").await && !api.has_session(ANN, "stranger").await);

    api.log_in(BOB, "bob").await;
    // Without `endSessions`, the first password ends no session.
    let first = json!({ "name": BOB, "credential": password("first") });
    api.ok("AddCredential", first).await;
    assert!(api.has_session(BOB, "bob").await);
}

#[tokio::test(start_paused = true)]
async fn adding_any_credential_can_end_the_other_sessions() {
    let (_cluster, api) = start_cluster(1).await;
    for credential in [
        json!({ "recoveryCodes": { "codes": [{ "hash": fake_password_hash("code") }] } }),
        json!({ "passkey": { "rawId": "AAECAwQFBgcICQoLDA0ODw==", "publicKey": "pQ==" } }),
        json!({ "totp": { "secret": "AAECAwQFBgcICQoLDA0ODxAREhM=" } }),
    ] {
        for key in ["stranger", "owner"] {
            api.log_in(ANN, key).await;
        }
        let add = json!({ "name": ANN, "credential": credential, "keptSession": required_session("owner"), "endSessions": true });
        api.ok("AddCredential", add).await;
        assert!(api.has_session(ANN, "owner").await && !api.has_session(ANN, "stranger").await);
    }
}

#[tokio::test(start_paused = true)]
async fn unlinking_a_social_login_keeps_the_session_that_asks() {
    let (_cluster, api) = start_cluster(1).await;
    let social = json!({ "kind": "IDENTIFIER_KIND_EXTERNAL", "issuer": "https://id.example", "value": "7" });
    api.ok(
        "ChangeIdentifiers",
        json!({ "name": ANN, "changes": [{ "add": social }] }),
    )
    .await;
    for key in ["stranger", "owner"] {
        api.log_in(ANN, key).await;
    }
    let unlink =
        |key| json!({ "name": ANN, "changes": [{ "remove": social }], "keptSession": required_session(key) });
    assert_eq!(
        api.fails("ChangeIdentifiers", unlink("never")).await,
        "ITEM_NOT_FOUND"
    );
    assert!(api.has_session(ANN, "stranger").await);
    api.ok("ChangeIdentifiers", unlink("owner")).await;
    assert!(api.has_session(ANN, "owner").await && !api.has_session(ANN, "stranger").await);
}

#[tokio::test(start_paused = true)]
async fn a_hold_shows_ended_sessions_before_and_after_their_rows_go() {
    let (_cluster, api) = start_cluster(1).await;
    for (name, key) in [(ANN, "a"), (ANN, "b"), (ANN, "c"), (BOB, "bob")] {
        api.log_in(name, key).await;
    }
    api.put(ANN, "notes/n", 2).await;
    api.ok("PlaceLegalHold", json!({ "name": ANN, "caseReference": "c" }))
        .await;
    assert!(api.list(ANN, "_held", "").await.is_empty());
    for name in [ANN, BOB] {
        api.ok("AddRestriction", json!({ "name": name, "code": "fraud" }))
            .await;
    }
    let ended = ["sessions/a/1=1", "sessions/b/2=1", "sessions/c/3=1"];
    for _ in 0..2 {
        assert_eq!(api.list(ANN, "_held", "").await, ended);
        assert_eq!(api.list(&format!("{REALM}/accounts/-"), "_held", "").await, ended);
        assert_eq!(api.list(ANN, "_held", "sessions/b").await, ended[1..2]);
        let backwards = api.list_with(ANN, "_held", json!({ "descending": true })).await;
        assert!(backwards.iter().rev().eq(ended), "{backwards:?}");
        assert!(api.list(BOB, "_held", "").await.is_empty());
        sleep(Duration::from_secs(1_900)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_sessions_is_in_the_history_and_names_its_reach() {
    let (_cluster, api) = start_cluster(3).await;
    let mut all = session_collections();
    all["plain"] = json!({ "uniqueKeys": true });
    all["tokens"] = json!({ "secret": true });
    all["guests"] = json!({ "owner": "COLLECTION_OWNER_REALM", "defaultTtl": "60s" });
    api.set_rule(REALM, "collections", all).await;
    let reach = |unreached| json!({ "reachedCollections": ["sessions"], "unreachedCollections": unreached });
    let ended = api.ok("EndSessions", json!({ "name": ANN })).await;
    assert_eq!(ended["reach"], reach(json!(["plain", "tokens"])));
    let ended = api
        .ok("EndRealmSessions", json!({ "name": REALM, "confirm": "default" }))
        .await;
    assert_eq!(ended["reach"], reach(json!(["guests", "plain", "tokens"])));
    let history = api.ok("ListAccountChanges", json!({ "name": ANN })).await;
    assert_eq!(history["changes"][0]["fields"], json!(["sessions"]));
}
