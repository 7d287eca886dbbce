//! Transactions across accounts.

use serde_json::{Value, json};

use super::keys::start_cluster;
use super::{ANN, BOB, REALM, item};
use crate::common::request_id;

fn transaction_of(parts: &[Value]) -> Value {
    json!({ "parent": REALM, "parts": parts, "requestId": request_id() })
}

/// A transaction part that adds to a counter between 0 and 100.
fn add(account: &str, delta: i64) -> Value {
    let increment = json!({ "delta": delta, "minimum": 0, "maximum": 100 });
    json!({ "name": account, "writes": [{ "collection": "notes", "key": "n", "increment": increment }] })
}

fn with(mut part: Value, field: &str, value: Value) -> Value {
    part[field] = value;
    part
}

#[tokio::test(start_paused = true)]
async fn twenty_five_accounts_change_once_and_together() {
    let (_cluster, api) = start_cluster(3).await;
    api.put(ANN, "notes/n", 24).await;
    let (mut parts, mut names) = (vec![add(ANN, -24)], Vec::new());
    for number in 0..24 {
        names.push(api.account(REALM, &format!("m{number}")).await);
        parts.push(with(
            add(&names[number], 1),
            "setAttributes",
            json!({ "plan": { "stringValue": "family" } }),
        ));
    }
    let mut feed = api.consume(REALM, "lake", json!({ "includeItems": true })).await;
    let request = transaction_of(&parts);
    for _ in 0..2 {
        let done = api.ok("Transact", request.clone()).await;
        assert_eq!(done["counters"], json!([vec!["0"], vec!["1"; 24]].concat()));
        assert_eq!(done["parts"][0], json!({ "itemEtag": "2", "revision": "1" }));
        assert_eq!(done["parts"][24], json!({ "itemEtag": "1", "revision": "2" }));
    }
    parts.reverse();
    let reused = with(request, "parts", json!(parts));
    assert_eq!(
        api.fails("Transact", reused).await,
        "REQUEST_ID_REUSED request_id"
    );
    for name in &names {
        assert_eq!(api.get(name, "notes/n").await, "1");
        let account = api.ok("GetAccount", json!({ "name": name })).await["account"].take();
        assert_eq!(account["attributes"]["plan"]["stringValue"], "family");
        assert_eq!(account["identifiers"].as_array().unwrap().len(), 1);
        let history = api.ok("ListAccountChanges", json!({ "name": name })).await;
        assert_eq!(history["changes"].as_array().unwrap().len(), 2);
    }
    feed.read_until(&names[9], holdfast_wire::v1::ChangeKind::ItemsChanged)
        .await;
    let revisions: Vec<u64> = feed.changes.iter().map(|change| change.revision).collect();
    assert_eq!(revisions, [vec![2; 24], vec![1], vec![2; 24]].concat());
    parts.push(add(BOB, 1));
    assert_eq!(
        api.fails("Transact", transaction_of(&parts)).await,
        "INVALID_FIELD parts"
    );
}

#[tokio::test(start_paused = true)]
async fn a_part_that_fails_names_its_field_and_nothing_changes() {
    let (_cluster, api) = start_cluster(1).await;
    api.put(ANN, "notes/n", 10).await;
    let left = api.account(REALM, "left").await;
    api.ok("DeleteAccount", json!({ "name": left })).await;
    let absent = json!([{ "collection": "notes", "key": "x", "exists": true }]);
    let write = |write: Value| json!({ "name": BOB, "writes": [write] });
    for (part, reason, field) in [
        (
            add(BOB, -1),
            "COUNTER_OUT_OF_BOUNDS",
            "writes[0].increment.minimum",
        ),
        (
            add(BOB, 101),
            "COUNTER_OUT_OF_BOUNDS",
            "writes[0].increment.maximum",
        ),
        (add(BOB, 0), "INVALID_FIELD", "writes[0].increment.delta"),
        (add(ANN, 1), "INVALID_FIELD", "name"),
        (add("realms/other/accounts/bob", 1), "INVALID_FIELD", "name"),
        (add("realms/default/accounts/eve", 1), "ACCOUNT_NOT_FOUND", "name"),
        (add(&left, 1), "STATE_FORBIDS", "name"),
        (
            with(add(BOB, 1), "accountEtag", json!("0")),
            "ETAG_MISMATCH",
            "account_etag",
        ),
        (
            with(add(BOB, 1), "conditions", absent),
            "ITEM_NOT_FOUND",
            "conditions[0]",
        ),
        (
            write(json!({ "collection": "other", "key": "x", "json": "1" })),
            "INVALID_FIELD",
            "writes[0].collection",
        ),
        (
            write(json!({ "collection": "notes", "key": "x", "update": { "json": "{" } })),
            "INVALID_FIELD",
            "writes[0].update.json",
        ),
        (
            write(json!({ "collection": "notes", "key": "x", "update": { "json": "1" } })),
            "ITEM_NOT_FOUND",
            "writes[0]",
        ),
    ] {
        let request = transaction_of(&[add(ANN, -1), part]);
        // The second time, the refusal is replayed from the request record.
        for _ in 0..2 {
            let error = api.call("Transact", request.clone()).await.unwrap_err();
            let named = error
                .metadata
                .get("field")
                .unwrap_or_else(|| &error.violations[0].field);
            assert_eq!((&*error.reason, named), (reason, &format!("parts[1].{field}")));
        }
    }
    api.set_rule(REALM, "share", json!({ "storedBytesMax": 1 })).await;
    assert_eq!(
        api.fails("Transact", transaction_of(&[add(ANN, -1), add(BOB, 1)]))
            .await,
        "STORAGE_SHARE_USED"
    );
    assert_eq!(api.list(&format!("{REALM}/accounts/-"), "-", "").await, ["n=10"]);
}

#[tokio::test(start_paused = true)]
async fn a_unique_key_changes_hands_but_never_has_two_owners() {
    let (_cluster, api) = start_cluster(1).await;
    let put = |name| json!({ "name": name, "writes": [{ "collection": "keys", "key": "k", "json": "2" }] });
    assert_eq!(
        api.fails("Transact", transaction_of(&[put(ANN), put(BOB)])).await,
        "ITEM_KEY_UNAVAILABLE"
    );
    api.put(ANN, "keys/k", 1).await;
    let delete = json!({ "name": ANN, "writes": [{ "collection": "keys", "key": "k", "delete": true }] });
    api.ok("Transact", transaction_of(&[put(BOB), delete])).await;
    assert_eq!(api.look_up(REALM, "keys/k").await, "bob=2");
}

#[tokio::test(start_paused = true)]
async fn a_small_request_cannot_make_a_huge_log_entry() {
    let (_cluster, api) = start_cluster(1).await;
    let mut writes = Vec::new();
    for key in 0..17 {
        let put = json!({ "name": item(ANN, &format!("notes/{key}")), "json": "1".repeat(65_536) });
        api.ok("PutItem", put).await;
        writes.push(json!({ "collection": "notes", "key": key.to_string(), "update": {}, "ttl": "60s" }));
    }
    let extend = |count: usize| transaction_of(&[json!({ "name": ANN, "writes": writes[..count] })]);
    assert_eq!(api.fails("Transact", extend(17)).await, "LIMIT_EXCEEDED parts");
    api.ok("Transact", extend(16)).await;
}

#[tokio::test(start_paused = true)]
async fn each_account_has_exactly_one_part() {
    let (_cluster, api) = start_cluster(1).await;
    let mixed = with(transaction_of(&[add(ANN, 1)]), "name", json!(ANN));
    assert_eq!(api.fails("Transact", mixed).await, "INVALID_FIELD name");
    assert_eq!(
        api.fails("Transact", transaction_of(&[])).await,
        "INVALID_FIELD parts"
    );
    let uuid = "0f8fad5b-d9cb-469f-a165-70867728950e";
    let name = api.account(REALM, uuid).await;
    let twice = transaction_of(&[add(&name, 1), add(&name.replace(uuid, &uuid.to_uppercase()), 1)]);
    assert_eq!(api.fails("Transact", twice).await, "INVALID_FIELD parts[1].name");
}
