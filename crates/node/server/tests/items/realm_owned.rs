//! Realm-owned collections, and key ranges.

use std::time::Duration;

use holdfast_types::RowKind;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{ANN, BOB, REALM, count_rows, item};
use crate::common::json::Api;
use crate::common::{Cluster, eventually, request_id};

pub(super) const REALM_ITEMS: &str = "realms/default/accounts/-";
const REALM_OWNER: &str = "COLLECTION_OWNER_REALM";

fn collections() -> Value {
    json!({
        "notes": {},
        "limits": { "owner": REALM_OWNER, "defaultTtl": "10s" },
        "cards": { "owner": REALM_OWNER, "noPersonalData": true, "feed": true },
        "cards-old": { "owner": REALM_OWNER, "ttlMax": "3600s" },
    })
}

pub(super) async fn start_cluster(nodes: u64) -> (Cluster, Api) {
    let (cluster, api) = super::start_cluster(nodes).await;
    api.set_rule(REALM, "collections", collections()).await;
    (cluster, api)
}

fn stored_rows(cluster: &Cluster) -> [usize; 2] {
    [RowKind::Item, RowKind::Expiry].map(|kind| count_rows(cluster, kind))
}

#[tokio::test(start_paused = true)]
async fn its_items_take_the_same_calls_and_belong_to_no_account() {
    let (_cluster, api) = start_cluster(3).await;
    let add = json!({ "name": item(REALM_ITEMS, "limits/ip"), "increment": { "delta": 2, "maximum": 3 } });
    assert_eq!(api.ok("IncrementItem", add.clone()).await["value"], "2");
    assert_eq!(api.fails("IncrementItem", add).await, "COUNTER_OUT_OF_BOUNDS");
    api.put(REALM_ITEMS, "cards/a", 50).await;
    let take = json!({ "name": item(REALM_ITEMS, "cards/a"), "requestId": request_id() });
    let taken = api.ok("TakeItem", take.clone()).await;
    assert_eq!(
        (&taken["item"]["json"], &taken["accountState"]),
        (&json!("50"), &Value::Null)
    );
    assert_eq!(api.ok("TakeItem", take).await["item"], taken["item"]);
    assert_eq!(api.get(REALM_ITEMS, "cards/a").await, "ITEM_NOT_FOUND");
    let history = api
        .ok(
            "ListAccountChanges",
            json!({ "name": REALM_ITEMS, "ofItems": true }),
        )
        .await;
    assert_eq!(history["changes"][1]["items"][0]["key"], "a");

    for account in [ANN, BOB] {
        api.put(account, "notes/n", 1).await;
    }
    assert_eq!(api.list(REALM_ITEMS, "-", "").await, ["n=1", "n=1"]);
    assert_eq!(
        api.list_with(REALM_ITEMS, "-", json!({ "includeRealmItems": true }))
            .await
            .len(),
        3
    );
    assert_eq!(api.usage(REALM).await[..2], [2, 3]);
    assert_eq!(api.get(ANN, "limits/ip").await, "INVALID_FIELD");
    for (verb, request) in [
        ("PutItem", json!({ "name": item(ANN, "limits/ip"), "json": "1" })),
        ("DeleteAccount", json!({ "name": REALM_ITEMS })),
        (
            "Transact",
            json!({ "name": REALM_ITEMS, "removeAttributes": ["plan"] }),
        ),
    ] {
        assert_eq!(api.fails(verb, request).await, "INVALID_FIELD name", "{verb}");
    }
}

#[tokio::test(start_paused = true)]
async fn space_is_free_soon_after_an_expiry_or_a_deletion_however_many_items_stay() {
    let (cluster, api) = start_cluster(1).await;
    api.put_many(REALM_ITEMS, "cards", 3_000).await;
    api.put_many(REALM_ITEMS, "limits", 500).await;
    api.ok(
        "PutItem",
        json!({ "name": item(REALM_ITEMS, "cards/0"), "json": "1", "ttl": "9s" }),
    )
    .await;
    api.ok(
        "UpdateItem",
        json!({ "name": item(REALM_ITEMS, "cards/0"), "removeExpiry": true }),
    )
    .await;
    sleep(Duration::from_secs(8)).await;
    api.ok(
        "UpdateItem",
        json!({ "name": item(REALM_ITEMS, "limits/7"), "ttl": "10s" }),
    )
    .await;
    assert_eq!(stored_rows(&cluster), [3_500, 500]);
    sleep(Duration::from_secs(9)).await;
    assert_eq!(stored_rows(&cluster), [3_001, 1]);
    assert_eq!(api.list(REALM_ITEMS, "limits", "").await, ["7=0"]);

    api.put_many(REALM_ITEMS, "cards-old", 200).await;
    for name in ["cards", "cards-old"] {
        api.ok(
            "DeleteCollection",
            json!({ "name": format!("{REALM_ITEMS}/collections/{name}") }),
        )
        .await;
    }
    api.put(REALM_ITEMS, "cards/1", 5).await;
    assert_eq!(api.list(REALM_ITEMS, "cards", "").await, ["1=5"]);
    eventually("one row is left", async || stored_rows(&cluster) == [1, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn no_item_gets_more_than_the_longest_lifetime() {
    let (_cluster, api) = start_cluster(1).await;
    let name = item(REALM_ITEMS, "limits/ip");
    api.put(REALM_ITEMS, "limits/ip", 1).await;
    let later = api.put(REALM_ITEMS, "cards-old/a", 1).await["expireTime"].clone();
    for (verb, mut request, field) in [
        ("PutItem", json!({ "json": "1", "ttl": "11s" }), "ttl"),
        (
            "PutItem",
            json!({ "json": "1", "restoredUpdateTime": "2020-01-01T00:00:00Z" }),
            "expire_time",
        ),
        (
            "IncrementItem",
            json!({ "delta": 1, "expireTime": later }),
            "expire_time",
        ),
        ("UpdateItem", json!({ "removeExpiry": true }), "expire_time"),
    ] {
        request["name"] = name.clone().into();
        assert_eq!(api.fails(verb, request).await, format!("INVALID_FIELD {field}"));
    }
}

#[tokio::test(start_paused = true)]
async fn it_needs_a_lifetime_or_the_declaration_and_its_owner_never_changes() {
    let (_cluster, api) = start_cluster(1).await;
    let refuses = async |rules: Value, why: &str| {
        let error = api.try_rule(REALM, "collections", rules).await.unwrap_err();
        assert!(error.violations[0].description.contains(why), "{error:?}");
    };
    let own = json!({ "owner": REALM_OWNER, "ttlMax": "60s" });
    refuses(json!({ "new": { "owner": REALM_OWNER } }), "no purge").await;
    refuses(json!({ "new": { "ttlMax": "60s" } }), "must be REALM").await;
    refuses(json!({ "notes": own }), "cannot change").await;
    refuses(
        json!({ "cards": { "owner": "COLLECTION_OWNER_ACCOUNT" } }),
        "cannot change",
    )
    .await;
    api.put(ANN, "notes/a", 1).await;
    api.put(REALM_ITEMS, "cards-old/a", 3).await;
    // An older client sends a collection back without the fields.
    api.set_rule(REALM, "collections", json!({ "cards": {} })).await;
    api.put(REALM_ITEMS, "cards/a", 2).await;
    refuses(json!({ "cards": own }), "never expire").await;
    refuses(json!({}), "never expire").await;
    refuses(json!({ "cards": {}, "notes": own }), "still has some").await;
    refuses(json!({ "cards": {}, "cards-old": {} }), "still has some").await;
    api.set_rule(REALM, "collections", collections()).await;
    assert_eq!(api.get(REALM_ITEMS, "cards/a").await, "2");
}

#[tokio::test(start_paused = true)]
async fn lists_take_a_range_and_go_backwards() {
    let (_cluster, api) = start_cluster(1).await;
    for (owner, name) in [(REALM_ITEMS, "cards"), (ANN, "notes")] {
        for key in ["a", "b", "b1", "b2", "c", "é"] {
            api.put(owner, &format!("{name}/{key}"), 0).await;
        }
        for (mut request, keys) in [
            (json!({}), "a b b1 b2 c é"),
            (json!({ "startKey": "b", "endKey": "c" }), "b b1 b2"),
            (json!({ "prefix": "b", "startKey": "b1", "endKey": "z" }), "b1 b2"),
            (json!({ "prefix": "b", "startKey": "c" }), ""),
        ] {
            let mut expected: Vec<_> = keys.split_whitespace().map(|key| format!("{key}=0")).collect();
            assert_eq!(api.list_with(owner, name, request.clone()).await, expected);
            request["descending"] = true.into();
            expected.reverse();
            assert_eq!(api.list_with(owner, name, request).await, expected);
        }
    }
    assert_eq!(
        api.list_with(REALM_ITEMS, "notes", json!({ "endKey": "b" }))
            .await,
        ["a=0"]
    );
    let across = json!({ "parent": format!("{REALM_ITEMS}/collections/notes"), "descending": true });
    assert_eq!(api.fails("ListItems", across).await, "INVALID_FIELD descending");
}
