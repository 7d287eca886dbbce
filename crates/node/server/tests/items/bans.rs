//! No write weakens a ban or drops a value unasked, and no token outlives a ban.

use serde_json::{Value, json};

use super::keys::start_cluster;
use super::{ANN, BOB, REALM, item};
use crate::common::json::Api;
use crate::common::request_id;

const ANY_ACCOUNT: &str = "realms/default/accounts/-";
const NOT_FOUND: &str = "ITEM_NOT_FOUND";

async fn restrict(api: &Api, account: &str, code: &str) {
    api.ok("AddRestriction", json!({ "name": account, "code": code }))
        .await;
}

async fn account(api: &Api, name: &str) -> Value {
    api.ok("GetAccount", json!({ "name": name })).await["account"].take()
}

#[tokio::test(start_paused = true)]
async fn each_part_of_a_transaction_names_its_own_liftings() {
    let (_cluster, api) = start_cluster(1).await;
    for name in [ANN, BOB] {
        restrict(&api, name, "fraud").await;
    }
    let mut alone = json!({ "name": ANN, "updateMask": "restrictions" });
    assert_eq!(api.fails("Transact", alone.clone()).await, "RESTRICTION_WEAKENED");
    alone["liftRestrictions"] = json!(["fraud"]);
    let other = json!({ "name": BOB, "updateMask": "restrictions" });
    let both = json!({ "parent": REALM, "parts": [alone, other] });
    let refused = api.call("Transact", both).await.unwrap_err();
    assert_eq!(refused.reason, "RESTRICTION_WEAKENED");
    assert_eq!(
        [&refused.metadata["part"], &refused.metadata["code"]],
        ["1", "fraud"]
    );
    assert_eq!(account(&api, ANN).await["state"], "ACCOUNT_STATE_SUSPENDED");
    api.ok("Transact", alone).await;
    assert_eq!(account(&api, ANN).await["state"], "ACCOUNT_STATE_ACTIVE");
}

#[tokio::test(start_paused = true)]
async fn the_etag_of_an_account_that_is_sent_back_is_the_condition() {
    let (_cluster, api) = start_cluster(1).await;
    let read = account(&api, ANN).await;
    restrict(&api, ANN, "fraud").await;
    let update = json!({ "account": read, "updateMask": "restrictions", "liftRestrictions": ["fraud"] });
    let mut part = update.clone();
    part["name"] = ANN.into();
    for (verb, request) in [
        ("UpdateAccount", update.clone()),
        ("Transact", part.clone()),
        ("Transact", json!({ "parent": REALM, "parts": [part] })),
    ] {
        assert_eq!(api.fails(verb, request).await, "ETAG_MISMATCH", "{verb}");
    }
    let (mut both, current) = (update, account(&api, ANN).await);
    both["etag"] = current["etag"].clone();
    assert_eq!(
        api.fails("UpdateAccount", both.clone()).await,
        "INVALID_FIELD account.etag"
    );
    assert_eq!(account(&api, ANN).await, current);
    both["account"]["etag"] = current["etag"].clone();
    api.ok("UpdateAccount", both).await;
}

#[tokio::test(start_paused = true)]
async fn the_etag_of_a_credential_that_is_sent_back_is_the_condition() {
    let (_cluster, api) = start_cluster(1).await;
    let id = api.give_password(ANN, "old").await;
    let listed = api.ok("ListCredentials", json!({ "name": ANN })).await;
    let mut credential = super::sessions::password("new");
    credential["etag"] = listed["credentials"][0]["etag"].clone();
    let replace = json!({ "name": ANN, "credentialId": id, "credential": credential });
    api.ok("ReplaceCredential", replace.clone()).await;
    assert_eq!(api.fails("ReplaceCredential", replace).await, "ETAG_MISMATCH");
}

#[tokio::test(start_paused = true)]
async fn the_history_names_the_codes_until_the_purge() {
    let (_cluster, api) = start_cluster(1).await;
    restrict(&api, ANN, "fraud").await;
    restrict(&api, ANN, "spam").await;
    let history = async || api.ok("ListAccountChanges", json!({ "name": ANN })).await;
    assert_eq!(
        history().await["changes"][0]["fields"],
        json!(["restrictions", "restrictions.spam"])
    );
    api.purge(ANN).await;
    let purged = history().await;
    assert_eq!(purged["changes"][1]["fields"], json!(["restrictions"]));
    assert!(!purged.to_string().contains("restrictions."), "{purged}");
}

#[tokio::test(start_paused = true)]
async fn a_merge_drops_no_item_unasked() {
    let (_cluster, api) = start_cluster(3).await;
    let put = async |account: &str, place: &str, value: &str| {
        api.ok("PutItem", json!({ "name": item(account, place), "json": value }))
            .await
    };
    // The conflict comes after more items than one step of the scan reads.
    for (account, prefix) in [(ANN, "a"), (BOB, "b")] {
        for first in (0..300).step_by(100) {
            let write = |key| json!({ "collection": "notes", "key": format!("{prefix}{key}"), "json": "0" });
            let writes = Vec::from_iter((first..first + 100).map(write));
            api.ok("Transact", json!({ "name": account, "writes": writes }))
                .await;
        }
    }
    let mut merge = json!({ "name": ANN, "mergedAccount": BOB });
    for (own, other) in [("5", "100"), ("5", "5"), ("\"dark\"", "\"light\"")] {
        put(ANN, "notes/z", own).await;
        put(BOB, "notes/z", other).await;
        let refused = api.call("MergeAccounts", merge.clone()).await.unwrap_err();
        assert_eq!(
            [&refused.reason, &refused.metadata["field"]],
            ["MERGE_CONFLICT", "items.notes"]
        );
        assert_eq!(api.get(BOB, "notes/z").await, other);
    }
    put(BOB, "notes/z", "\"dark\"").await;
    merge["requestId"] = request_id().into();
    let first = api.ok("MergeAccounts", merge.clone()).await;
    assert_eq!(
        api.ok("MergeAccounts", merge).await["revision"],
        first["revision"]
    );
    assert_eq!(api.get(ANN, "notes/b299").await, "0");
}

#[tokio::test(start_paused = true)]
async fn a_write_beside_a_merge_is_never_dropped() {
    for delay in 0..4 {
        let (_cluster, api) = start_cluster(3).await;
        api.put(ANN, "notes/credits", 5).await;
        api.put(BOB, "notes/other", 1).await;
        let write = async {
            for _ in 0..delay {
                api.get(BOB, "notes/other").await;
            }
            api.call(
                "PutItem",
                json!({ "name": item(BOB, "notes/credits"), "json": "100" }),
            )
            .await
        };
        let merge = api.call("MergeAccounts", json!({ "name": ANN, "mergedAccount": BOB }));
        let (written, merged) = tokio::join!(write, merge);
        assert_ne!(written.is_ok(), merged.is_ok(), "{delay}: {written:?} {merged:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_unique_key_does_not_lead_to_a_banned_or_deleted_account() {
    for (verb, mut request, back) in [
        ("AddRestriction", json!({ "code": "fraud" }), "RemoveRestriction"),
        ("DeleteAccount", json!({}), "UndeleteAccount"),
    ] {
        let (_cluster, api) = start_cluster(1).await;
        api.put(ANN, "keys/k", 1).await;
        api.put(ANN, "keys/spent", 1).await;
        // A lockout hides nothing. The repetition fills the cache.
        restrict(&api, ANN, "login_failures").await;
        for _ in 0..3 {
            assert_eq!(api.look_up(REALM, "keys/k").await, "ann=1");
        }
        request["name"] = ANN.into();
        api.ok(verb, request.clone()).await;
        let asks = json!({ "parent": REALM, "collection": "keys", "key": "k", "includeInactive": true });
        for _ in 0..3 {
            assert_eq!(api.ok("LookupItem", asks.clone()).await["accountId"], "ann");
            assert_eq!(api.look_up(REALM, "keys/k").await, NOT_FOUND, "{verb}");
        }
        let name = item(ANY_ACCOUNT, "keys/k");
        for (verb, request) in [
            ("GetItem", json!({ "name": name })),
            ("TakeItem", json!({ "name": name })),
            ("UpdateItem", json!({ "name": name, "json": "2" })),
            ("IncrementItem", json!({ "name": name, "delta": 1 })),
        ] {
            assert_eq!(
                api.call(verb, request).await.unwrap_err().reason,
                NOT_FOUND,
                "{verb}"
            );
        }
        let batch = api
            .ok("BatchGetItems", json!({ "parent": REALM, "names": [name] }))
            .await;
        assert_eq!(batch["notFoundNames"], json!([name]));
        assert_eq!(api.get(ANN, "keys/k").await, "1");
        api.ok("DeleteItem", json!({ "name": item(ANY_ACCOUNT, "keys/spent") }))
            .await;

        api.ok(back, request).await;
        assert_eq!(api.look_up(REALM, "keys/k").await, "ann=1");
        assert_eq!(api.look_up(REALM, "keys/spent").await, NOT_FOUND);
    }
}
