//! Transactions that take items, compare values, and require or create an account.

use serde_json::{Value, json};

use super::realm_owned::{REALM_ITEMS, start_cluster};
use super::{ANN, BOB, REALM};
use crate::common::request_id;

fn sign_up(code: u64, id: &str, address: &str) -> Value {
    let email = json!({ "kind": "IDENTIFIER_KIND_EMAIL", "value": address });
    json!({ "parent": REALM, "requestId": request_id(), "parts": [
        { "newAccount": { "accountId": id, "account": { "identifiers": [email] } },
          "writes": [{ "collection": "notes", "key": "welcome", "json": "1" }] },
        { "name": REALM_ITEMS,
          "conditions": [{ "collection": "cards", "key": "invitation", "json": code.to_string() }],
          "writes": [{ "collection": "cards", "key": "invitation", "take": true }] },
    ] })
}

#[tokio::test(start_paused = true)]
async fn an_invitation_is_used_exactly_when_its_account_is_made() {
    let (_cluster, api) = start_cluster(3).await;
    api.put(REALM_ITEMS, "cards/invitation", 7).await;
    for (request, refusal) in [
        (sign_up(8, "", "ann@example.com"), "ITEM_VALUE_MISMATCH"),
        (sign_up(7, "", "ann@example.com"), "IDENTIFIER_UNAVAILABLE"),
        (sign_up(7, "ann", "eve@example.com"), "ACCOUNT_EXISTS"),
        (
            sign_up(7, "", "eve"),
            "INVALID_FIELD parts[0].new_account.account.identifiers[0].value",
        ),
    ] {
        assert_eq!(api.fails("Transact", request).await, refusal);
        assert_eq!(api.usage(REALM).await[..2], [2, 1]);
    }
    let request = sign_up(7, "", "eve@example.com");
    let done = api.ok("Transact", request.clone()).await;
    assert_eq!(
        (&done["taken"][0]["json"], &done["parts"][0]["revision"]),
        (&json!("7"), &json!("1"))
    );
    assert_eq!(
        api.get(done["account"]["name"].as_str().unwrap(), "notes/welcome")
            .await,
        "1"
    );
    let again = api.ok("Transact", request).await;
    for field in ["account", "taken", "parts"] {
        assert_eq!(again[field], done[field]);
    }
    assert_eq!(
        api.fails("Transact", sign_up(7, "", "mia@example.com")).await,
        "ITEM_NOT_FOUND"
    );
    assert_eq!(api.usage(REALM).await[..2], [3, 1]);
}

#[tokio::test(start_paused = true)]
async fn takes_pay_an_active_account_once_and_a_purge_does_not_deny_that() {
    let (_cluster, api) = start_cluster(1).await;
    api.put(BOB, "notes/a", 10).await;
    api.put(BOB, "notes/b", 20).await;
    let takes = ["b", "a"].map(|key| json!({ "collection": "notes", "key": key, "take": true }));
    let add = json!({ "collection": "notes", "key": "credit", "increment": { "delta": 30 } });
    let mut request = json!({ "parent": REALM, "parts": [
        { "name": BOB, "writes": takes },
        { "name": ANN, "conditions": [{ "accountActive": true }], "writes": [add] },
    ] });
    let ban = json!({ "name": ANN, "code": "fraud" });
    api.ok("AddRestriction", ban.clone()).await;
    assert_eq!(api.fails("Transact", request.clone()).await, "STATE_FORBIDS");
    api.ok("RemoveRestriction", ban).await;
    request["requestId"] = request_id().into();
    for _ in 0..2 {
        let done = api.ok("Transact", request.clone()).await;
        assert_eq!(
            [&done["taken"][0]["json"], &done["taken"][1]["json"]],
            ["20", "10"]
        );
    }
    api.purge(BOB).await;
    let retry = api.call("Transact", request).await.unwrap_err();
    assert_eq!(
        (&*retry.reason, retry.outcome.name()),
        ("REQUEST_ID_EXPIRED", "UNKNOWN")
    );
    assert_eq!(api.get(ANN, "notes/credit").await, "30");
}
