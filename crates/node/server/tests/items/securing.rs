//! SecureAccount, and what else ends codes and tokens. Calls go to a follower.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;

use super::sessions::{session_collections, start_cluster};
use super::{ANN, BOB, REALM};
use crate::common::json::Api;
use crate::common::request_id;

const GONE: &str = "ITEM_NOT_FOUND";

fn email(value: &str) -> Value {
    json!({ "kind": "IDENTIFIER_KIND_EMAIL", "value": value })
}

fn code_request(address: &str, purpose: &str) -> Value {
    json!({ "name": ANN, "identifier": email(address), "method": "mail", "purpose": format!("CODE_PURPOSE_{purpose}") })
}

/// Creates a code for Ann, and returns the request that redeems it.
async fn redemption(api: &Api, purpose: &str) -> Value {
    let request = code_request("ann@example.com", purpose);
    let created = api.ok("CreateVerificationCode", request.clone()).await;
    json!({ "name": ANN, "code": created["code"], "purpose": request["purpose"] })
}

async fn declare_collections(api: &Api) {
    let mut all = session_collections();
    all["api"] = json!({ "uniqueKeys": true, "tokens": true });
    all["cards"] = json!({ "secret": true });
    all["devices"] = json!({ "uniqueKeys": true });
    all["unused"] = json!({ "secret": true });
    all["vouchers"] = json!({ "secret": true, "tokens": false });
    api.set_rule(REALM, "collections", all).await;
}

#[tokio::test(start_paused = true)]
async fn securing_empties_tokens_and_asks_about_what_may_be_tokens() {
    let (_cluster, api) = start_cluster(3).await;
    declare_collections(&api).await;
    let places = ["api/k", "devices/k", "cards/k", "vouchers/k", "notes/k"];
    for place in places {
        api.put(ANN, place, 1).await;
    }
    api.put(BOB, "api/bob", 1).await;
    api.log_in(ANN, "thief").await;
    let mut request = json!({ "name": ANN, "sinceTime": "2020-01-01T00:00:00Z", "ownerIdentifiers": [email("ann@example.com")] });
    let refused = api.call("SecureAccount", request.clone()).await.unwrap_err();
    assert_eq!(refused.reason, "COLLECTION_UNDECIDED");
    assert_eq!(refused.metadata["collections"], "cards,devices");
    for (field, path, value) in [
        ("keepCollections", "keep_collections", json!(["api"])),
        ("emptyCollections", "empty_collections", json!(["typo"])),
        ("sinceTime", "since_time", json!("2999-01-01T00:00:00Z")),
    ] {
        let mut wrong = request.clone();
        wrong[field] = value;
        assert_eq!(
            api.fails("SecureAccount", wrong).await,
            format!("INVALID_FIELD {path}")
        );
    }
    assert!(api.has_session(ANN, "thief").await);

    (request["emptyCollections"], request["keepCollections"]) = (json!(["devices"]), json!(["cards"]));
    let secured = api.ok("SecureAccount", request.clone()).await["account"].take();
    assert_eq!(secured["restrictions"][0]["code"], "takeover");
    assert!(secured["secureTime"].is_string() && !api.has_session(ANN, "thief").await);
    let late = json!({ "name": super::item(ANN, "api/late"), "json": "1" });
    assert_eq!(api.fails("PutItem", late).await, "STATE_FORBIDS");
    for (place, left) in places.into_iter().zip([GONE, GONE, "1", "1", "1"]) {
        assert_eq!(api.get(ANN, place).await, left, "{place}");
    }
    assert_eq!(api.get(BOB, "api/bob").await, "1");

    let stamp = api.stamp(ANN).await;
    let again = api.ok("SecureAccount", request).await["account"].take();
    assert_ne!(again["secureTime"], secured["secureTime"]);
    assert_ne!(api.stamp(ANN).await, stamp);
    let lifted = api
        .ok("RemoveRestriction", json!({ "name": ANN, "code": "takeover" }))
        .await;
    assert_eq!(lifted["account"]["secureTime"], again["secureTime"]);
}

#[tokio::test(start_paused = true)]
async fn securing_removes_what_was_enabled_or_verified_with_an_earlier_time() {
    let (_cluster, api) = start_cluster(1).await;
    let (mut disabled, mut backdated) = (email("disabled@example.com"), email("typo@example.com"));
    disabled["loginEnabled"] = false.into();
    let changes = json!([{ "add": disabled }, { "add": backdated }]);
    api.ok("ChangeIdentifiers", json!({ "name": ANN, "changes": changes }))
        .await;
    sleep(Duration::from_secs(60)).await;

    disabled["loginEnabled"] = true.into();
    backdated["verification"] = json!({ "state": "VERIFICATION_STATE_VERIFIED", "method": "mail", "verifyTime": "2020-01-01T00:00:00Z" });
    let changes = [disabled, backdated].map(|new| {
        json!({ "replace": { "oldIdentifier": email(new["value"].as_str().unwrap()), "newIdentifier": new } })
    });
    let changed = api
        .ok("ChangeIdentifiers", json!({ "name": ANN, "changes": changes }))
        .await;
    let request = json!({ "name": ANN, "sinceTime": changed["account"]["updateTime"] });
    let left = api.ok("SecureAccount", request).await["account"]["identifiers"].take();
    assert_eq!(left.as_array().unwrap().len(), 1, "{left}");
    assert_eq!(left[0]["value"], "ann@example.com");
}

#[tokio::test(start_paused = true)]
async fn a_first_proof_ends_sessions_and_tokens_and_a_retry_gets_its_stamp() {
    let (_cluster, api) = start_cluster(3).await;
    declare_collections(&api).await;
    api.log_in(ANN, "stranger").await;
    api.put(ANN, "api/k", 1).await;
    let mut redeem = redemption(&api, "LOG_IN").await;
    redeem["requestId"] = request_id().into();
    let mut redeemed = api.ok("RedeemVerificationCode", redeem.clone()).await;
    assert!(redeemed["account"]["secureTime"].is_string());
    let stamp = redeemed["sessionStamp"].take();
    assert_eq!(stamp, api.stamp(ANN).await);
    assert!(!api.has_session(ANN, "stranger").await);
    assert_eq!(api.get(ANN, "api/k").await, GONE);

    sleep(Duration::from_secs(1)).await;
    api.ok("EndSessions", json!({ "name": ANN })).await;
    assert_ne!(stamp, api.stamp(ANN).await);
    assert_eq!(
        api.ok("RedeemVerificationCode", redeem).await["sessionStamp"],
        stamp
    );
}

#[tokio::test(start_paused = true)]
async fn ending_the_sessions_of_a_realm_ends_its_codes() {
    let (_cluster, api) = start_cluster(1).await;
    for _ in 0..2 {
        let (log_in, verify) = (redemption(&api, "LOG_IN").await, redemption(&api, "VERIFY").await);
        api.ok("EndRealmSessions", json!({ "name": REALM, "confirm": "default" }))
            .await;
        let refused = api.call("RedeemVerificationCode", log_in).await.unwrap_err();
        assert_eq!(refused.reason, "VERIFICATION_CODE_EXPIRED");
        api.ok("RedeemVerificationCode", verify).await;
    }
    api.ok("RedeemVerificationCode", redemption(&api, "LOG_IN").await)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_code_names_its_recipient() {
    let (_cluster, api) = start_cluster(1).await;
    for (typed, purpose, recipient) in [
        ("ANN@example.com", "SET_PASSWORD", "ann@example.com"),
        ("New@example.com", "NEW_IDENTIFIER", "New@example.com"),
    ] {
        let created = api
            .ok("CreateVerificationCode", code_request(typed, purpose))
            .await;
        assert_eq!(created["recipient"], recipient);
    }
    let other = code_request("\u{ff41}nn@example.com", "SET_PASSWORD");
    let refused = api.call("CreateVerificationCode", other).await.unwrap_err();
    assert_eq!(refused.reason, "IDENTIFIER_SPELLING_DIFFERS");
}
