//! Items under an account. Calls go to a follower, which forwards the changes.

mod bans;
mod devices;
mod keys;
mod lifecycle;
mod login_events;
mod parts;
mod realm_owned;
mod rotations;
mod securing;
mod session_limits;
mod sessions;
mod sign_ups;
mod takeovers;

use std::ops::Bound::Unbounded;
use std::time::Duration;

use holdfast_storage::engine::Direction;
use holdfast_types::RowKind;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::common::json::Api;
use crate::common::{Cluster, eventually, request_id};

const REALM: &str = "realms/default";
const ANN: &str = "realms/default/accounts/ann";
const BOB: &str = "realms/default/accounts/bob";

/// Starts nodes with the accounts `ann` and `bob`, and a collection of each kind.
async fn start_cluster(nodes: u64) -> (Cluster, Api) {
    let cluster = Cluster::started(nodes).await;
    let api = Api::of(&cluster, if nodes > 1 { cluster.follower() } else { 1 });
    let collections = json!({
        "notes": { "feed": true },
        "tokens": { "defaultTtl": "60s", "onMerge": "ON_MERGE_DELETE" },
        "few": { "itemsMax": 2, "valueBytesMax": 8, "onMerge": "ON_MERGE_SET_ASIDE" },
    });
    api.set_rule(REALM, "collections", collections).await;
    api.account(REALM, "ann").await;
    api.account(REALM, "bob").await;
    (cluster, api)
}

/// The name of an item, from `COLLECTION/KEY`.
pub(crate) fn item(account: &str, place: &str) -> String {
    format!("{account}/collections/{}", place.replacen('/', "/items/", 1))
}

impl Api {
    pub(crate) async fn put(&self, account: &str, place: &str, value: u64) -> Value {
        self.ok(
            "PutItem",
            json!({ "name": item(account, place), "json": value.to_string() }),
        )
        .await
    }

    /// The value of an item, or the reason why there is none.
    pub(crate) async fn get(&self, account: &str, place: &str) -> String {
        match self
            .call("GetItem", json!({ "name": item(account, place) }))
            .await
        {
            Ok(found) => found["item"]["json"].as_str().unwrap().to_owned(),
            Err(error) => error.reason,
        }
    }

    /// `ACCOUNT=VALUE` for a unique key in `COLLECTION/KEY`, or the reason why there is none.
    pub(crate) async fn look_up(&self, realm: &str, place: &str) -> String {
        let (collection, key) = place.split_once('/').unwrap();
        let request = json!({ "parent": realm, "collection": collection, "key": key });
        match self.call("LookupItem", request).await {
            Ok(found) => format!("{}={}", found["accountId"], found["item"]["json"]).replace('"', ""),
            Err(error) => error.reason,
        }
    }

    /// All items of a list as `KEY=VALUE`, read in pages of two.
    async fn list(&self, account: &str, collection: &str, prefix: &str) -> Vec<String> {
        self.list_with(account, collection, json!({ "prefix": prefix }))
            .await
    }

    async fn list_with(&self, account: &str, collection: &str, mut request: Value) -> Vec<String> {
        (request["parent"], request["pageSize"]) =
            (format!("{account}/collections/{collection}").into(), 2.into());
        let mut all = Vec::new();
        loop {
            let page = self.ok("ListItems", request.clone()).await;
            for item in page["items"].as_array().into_iter().flatten() {
                let key = item["name"].as_str().unwrap().splitn(8, '/').last().unwrap();
                all.push(format!("{key}={}", item["json"].as_str().unwrap()));
            }
            request["pageToken"] = page["nextPageToken"].clone();
            if request["pageToken"].is_null() {
                return all;
            }
        }
    }

    /// Puts `count` items with the keys 0, 1 and so on. `count` must be a multiple of 100.
    async fn put_many(&self, account: &str, collection: &str, count: u64) {
        for first in (0..count).step_by(100) {
            let writes = (first..first + 100)
                .map(|key| json!({ "collection": collection, "key": key.to_string(), "json": "0" }));
            self.ok(
                "Transact",
                json!({ "name": account, "writes": writes.collect::<Vec<_>>() }),
            )
            .await;
        }
    }
}

/// The number of stored rows of a kind.
pub(crate) fn count_rows(cluster: &Cluster, kind: RowKind) -> usize {
    let view = cluster.nodes[&1].group().view();
    let all = view.scan(kind.family(), Unbounded, Unbounded, Direction::Forward);
    all.filter(|row| kind.has_key(&row.as_ref().unwrap().0)).count()
}

#[tokio::test(start_paused = true)]
async fn conditions_decide_and_no_etag_comes_again() {
    let (_cluster, api) = start_cluster(3).await;
    let name = item(ANN, "notes/a");
    let first = api.put(ANN, "notes/a", 1).await["etag"].clone();
    assert_eq!(
        api.fails("PutItem", json!({ "name": name, "json": "2", "ifAbsent": true }))
            .await,
        "ITEM_EXISTS"
    );
    api.ok("PutItem", json!({ "name": name, "json": "2", "etag": first }))
        .await;
    assert_eq!(
        api.fails("DeleteItem", json!({ "name": name, "etag": first }))
            .await,
        "ETAG_MISMATCH"
    );
    api.ok("DeleteItem", json!({ "name": name })).await;
    assert_eq!(
        api.fails("DeleteItem", json!({ "name": name })).await,
        "ITEM_NOT_FOUND"
    );
    api.ok("DeleteItem", json!({ "name": name, "allowMissing": true }))
        .await;
    assert_ne!(api.put(ANN, "notes/a", 3).await["etag"], first);
    assert_eq!(api.get(BOB, "notes/a").await, "ITEM_NOT_FOUND");
    assert_eq!(
        api.get(&format!("{REALM}/accounts/eve"), "notes/a").await,
        "ACCOUNT_NOT_FOUND"
    );
    assert_eq!(
        api.ok("GetAccount", json!({ "name": ANN })).await["account"]["etag"],
        "1"
    );

    let names = [item(BOB, "notes/a"), name.clone()];
    let both = api
        .ok("BatchGetItems", json!({ "parent": REALM, "names": names }))
        .await;
    assert_eq!(
        (&both["items"][0]["json"], &both["notFoundNames"]),
        (&json!("3"), &json!([names[0]]))
    );
}

#[tokio::test(start_paused = true)]
async fn keys_and_values_come_back_as_they_were_and_in_order() {
    let (_cluster, api) = start_cluster(1).await;
    let keys = [
        "%2F",
        "..",
        "/",
        "a",
        "a/items/b",
        "a\u{0}",
        "e\u{301}",
        "é",
        "🙂",
    ];
    for key in keys {
        api.put(ANN, &format!("notes/{key}"), 1).await;
    }
    let mut sorted = keys.to_vec();
    sorted.sort_unstable();
    assert_eq!(
        api.list(ANN, "notes", "").await,
        sorted.iter().map(|key| format!("{key}=1")).collect::<Vec<_>>()
    );
    assert_eq!(api.list(ANN, "notes", "a/").await, ["a/items/b=1"]);
    for value in [
        json!({ "json": " {\"n\": 12345678901234567890123}\n" }),
        json!({ "data": "AP8=" }),
    ] {
        let mut request = value.clone();
        request["name"] = item(BOB, "notes/v").into();
        api.ok("PutItem", request).await;
        let found = &api.ok("GetItem", json!({ "name": item(BOB, "notes/v") })).await["item"];
        assert_eq!((&found["json"], &found["data"]), (&value["json"], &value["data"]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_take_and_an_addition_happen_once_and_their_retries_get_the_same_answer() {
    let (cluster, api) = start_cluster(3).await;
    api.put(ANN, "tokens/t", 7).await;
    let take = json!({ "name": item(ANN, "tokens/t"), "requestId": request_id() });
    let taken = api.ok("TakeItem", take.clone()).await["item"].clone();
    assert_eq!(taken["json"], "7");
    assert_eq!(
        api.fails("TakeItem", json!({ "name": take["name"] })).await,
        "ITEM_NOT_FOUND"
    );
    api.put(ANN, "tokens/t", 8).await;
    assert_eq!(api.ok("TakeItem", take.clone()).await["item"], taken);
    assert_eq!(api.list(ANN, "-", "").await, ["t=8"]);

    let add = json!({ "name": item(ANN, "notes/n"), "delta": 5, "requestId": request_id() });
    assert_eq!(api.ok("IncrementItem", add.clone()).await["value"], "5");
    assert_eq!(
        api.ok("IncrementItem", json!({ "name": add["name"], "delta": -7 }))
            .await["value"],
        "-2"
    );
    assert_eq!(api.ok("IncrementItem", add.clone()).await["value"], "5");
    let too_much = json!({ "name": add["name"], "delta": i64::MIN.to_string() });
    assert_eq!(api.fails("IncrementItem", too_much).await, "ITEM_NOT_A_COUNTER");

    // The purge also deletes the copy that is kept for retries of the take.
    api.ok(
        "PurgeAccount",
        json!({ "name": ANN, "context": { "reason": "asked" } }),
    )
    .await;
    assert_eq!(api.fails("TakeItem", take).await, "REQUEST_ID_EXPIRED");
    eventually("no row is left", async || {
        count_rows(&cluster, RowKind::Item) == 0
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_transaction_changes_items_and_account_or_nothing() {
    let (_cluster, api) = start_cluster(3).await;
    let etag = api.put(ANN, "notes/old", 1).await["etag"].clone();
    let with = |email: &str, is_there: bool| {
        json!({
            "name": ANN,
            "accountEtag": "1",
            "conditions": [{ "collection": "notes", "key": "old", "etag": etag }, { "collection": "notes", "key": "new", "exists": is_there }],
            "writes": [{ "collection": "notes", "key": "old", "delete": true }, { "collection": "notes", "key": "new", "json": "2" }],
            "setAttributes": { "line_1": { "stringValue": "x" } },
            "identifierChanges": [{ "add": { "kind": "IDENTIFIER_KIND_EMAIL", "value": email } }],
            "readMask": "attributes.line_1",
            "requestId": request_id(),
        })
    };
    assert_eq!(
        api.fails("Transact", with("bob@example.com", false)).await,
        "IDENTIFIER_UNAVAILABLE"
    );
    let refused = api
        .call("Transact", with("new@example.com", true))
        .await
        .unwrap_err();
    assert_eq!(
        (refused.reason.as_str(), refused.metadata["index"].as_str()),
        ("ITEM_NOT_FOUND", "1")
    );
    assert_eq!(api.list(ANN, "notes", "").await, ["old=1"]);

    let good = with("new@example.com", false);
    let batch = json!({ "parent": REALM, "transactions": [good, with("other@example.com", false), good] });
    let results = api.ok("BatchTransact", batch).await["results"].clone();
    assert_eq!(results[1]["error"]["reason"], "ETAG_MISMATCH");
    assert_eq!(results[0], results[2]);
    let account = &results[0]["response"]["account"];
    assert!(
        account["attributes"]["line_1"].is_object() && account["identifiers"].is_null(),
        "{account}"
    );
    assert_eq!(api.list(ANN, "notes", "").await, ["new=2"]);

    // The account and its items each have a history, although this change is in both.
    let history = async |of_items: bool| {
        let page = api
            .ok("ListAccountChanges", json!({ "name": ANN, "ofItems": of_items }))
            .await;
        assert!(page["earlierChangesExpired"].is_null());
        page["changes"]
            .as_array()
            .unwrap()
            .iter()
            .map(|change| change["fields"].clone())
            .collect::<Vec<_>>()
    };
    api.put(ANN, "tokens/quiet", 1).await;
    api.put(ANN, "notes/last", 1).await;
    assert_eq!(
        history(false).await,
        [
            json!(["attributes.line_1", "identifiers"]),
            json!(["identifiers"])
        ]
    );
    assert_eq!(history(true).await, vec![json!(["items.notes"]); 3]);
}

#[tokio::test(start_paused = true)]
async fn an_expired_item_is_absent_at_once_and_its_row_goes_later() {
    let (cluster, api) = start_cluster(3).await;
    let empty = api.usage(REALM).await;
    for (key, ttl) in [("short", "3s"), ("longer", "20s")] {
        api.ok(
            "PutItem",
            json!({ "name": item(ANN, &format!("notes/{key}")), "json": "1", "ttl": ttl }),
        )
        .await;
    }
    assert!(api.put(ANN, "tokens/default", 1).await["expireTime"].is_string());
    sleep(Duration::from_millis(5_100)).await;
    assert_eq!(api.get(ANN, "notes/short").await, "ITEM_NOT_FOUND");
    assert_eq!(
        api.fails("TakeItem", json!({ "name": item(ANN, "notes/short") }))
            .await,
        "ITEM_NOT_FOUND"
    );
    assert_eq!(api.list(ANN, "notes", "").await, ["longer=1"]);
    eventually("one row is left", async || {
        count_rows(&cluster, RowKind::Item) == 1
    })
    .await;
    sleep(Duration::from_secs(45)).await;
    assert_eq!(api.usage(REALM).await, empty);
}

#[tokio::test(start_paused = true)]
async fn a_collection_is_deleted_at_once_and_later_items_stay() {
    let (cluster, api) = start_cluster(1).await;
    api.put_many(ANN, "notes", 300).await;
    api.put(ANN, "few/a", 1).await;
    api.ok(
        "DeleteCollection",
        json!({ "name": format!("{ANN}/collections/notes") }),
    )
    .await;
    api.ok(
        "PutItem",
        json!({ "name": item(ANN, "notes/7"), "json": "2", "ifAbsent": true }),
    )
    .await;
    assert_eq!(api.list(ANN, "-", "").await, ["a=1", "7=2"]);
    eventually("two rows are left", async || {
        count_rows(&cluster, RowKind::Item) == 2
    })
    .await;
    assert_eq!(
        api.list(&format!("{REALM}/accounts/-"), "-", "").await,
        ["a=1", "7=2"]
    );
    assert_eq!(api.usage(REALM).await[1], 2);
}

#[tokio::test(start_paused = true)]
async fn bad_input_names_its_field_and_changes_nothing() {
    let (_cluster, api) = start_cluster(1).await;
    api.put(ANN, "few/a", 1).await;
    api.put(ANN, "few/b", 1).await;
    let usage = api.usage(REALM).await;
    let (name, write) = (
        item(ANN, "few/a"),
        json!({ "collection": "notes", "key": "k", "json": "1" }),
    );
    for (verb, request, field) in [
        (
            "PutItem",
            json!({ "name": item(ANN, "other/a"), "json": "1" }),
            "name",
        ),
        ("GetItem", json!({ "name": item(ANN, "_taken/1") }), "name"),
        (
            "PutItem",
            json!({ "name": item(ANN, &format!("few/{}", "k".repeat(513))), "json": "1" }),
            "name",
        ),
        ("PutItem", json!({ "name": name, "json": "123456789" }), "json"),
        ("PutItem", json!({ "name": name, "json": "{" }), "json"),
        ("PutItem", json!({ "name": name }), "data"),
        (
            "PutItem",
            json!({ "name": name, "json": "1", "expireTime": "2001-01-01T00:00:00Z" }),
            "expire_time",
        ),
        (
            "PutItem",
            json!({ "name": name, "json": "1", "ttl": "0s" }),
            "ttl",
        ),
        (
            "Transact",
            json!({ "name": ANN, "writes": vec![&write; 101] }),
            "writes",
        ),
        (
            "Transact",
            json!({ "name": ANN, "writes": [write, write] }),
            "writes[1].key",
        ),
        (
            "Transact",
            json!({ "name": ANN, "writes": [write, { "collection": "other", "key": "k", "delete": true }] }),
            "writes[1].collection",
        ),
        (
            "Transact",
            json!({ "name": ANN, "identifierChanges": [{ "add": { "kind": "IDENTIFIER_KIND_EMAIL", "value": "x" } }] }),
            "identifier_changes[0].add.value",
        ),
        (
            "BatchGetItems",
            json!({ "parent": REALM, "names": [name, name.replace("default", "other")] }),
            "names[1]",
        ),
    ] {
        assert_eq!(
            api.fails(verb, request).await,
            format!("INVALID_FIELD {field}"),
            "{verb}"
        );
    }
    let third = json!({ "name": item(ANN, "few/c"), "json": "1" });
    assert_eq!(api.fails("PutItem", third).await, "LIMIT_EXCEEDED name");
    assert_eq!(api.usage(REALM).await, usage);
    let swap = json!([{ "collection": "few", "key": "c", "json": "1" }, { "collection": "few", "key": "a", "delete": true }]);
    api.ok("Transact", json!({ "name": ANN, "writes": swap })).await;
}

/// A page can end at a row that its caller may not read, and a key can be a secret.
#[tokio::test(start_paused = true)]
async fn a_list_tells_nothing_through_its_token_or_its_prefix() {
    use base64::Engine;
    let (_cluster, api) = start_cluster(1).await;
    api.put(ANN, "few/secret-a", 1).await;
    api.put(ANN, "few/secret-b", 1).await;
    let few = format!("{ANN}/collections/few");
    let page = api.ok("ListItems", json!({ "parent": few, "pageSize": 1 })).await;
    let token = page["nextPageToken"].as_str().unwrap();
    let bytes = base64::engine::general_purpose::URL_SAFE_NO_PAD
        .decode(token)
        .unwrap();
    assert!(!String::from_utf8_lossy(&bytes).contains("secret"));
    let next = api
        .ok("ListItems", json!({ "parent": few, "pageToken": token }))
        .await;
    assert_eq!(next["items"][0]["name"], item(ANN, "few/secret-b"));

    let foreign = json!({ "parent": format!("{BOB}/collections/few"), "pageToken": token });
    assert_eq!(api.fails("ListItems", foreign).await, "INVALID_FIELD page_token");
    let probe = json!({ "parent": format!("{ANN}/collections/-"), "prefix": "s" });
    assert_eq!(api.fails("ListItems", probe).await, "INVALID_FIELD prefix");
}

#[tokio::test(start_paused = true)]
async fn the_answer_of_a_change_has_only_what_its_mask_names() {
    let (_cluster, api) = start_cluster(1).await;
    let update = json!({ "account": { "name": ANN }, "setAttributes": { "line_1": { "boolValue": true } }, "readMask": "etag" });
    assert_eq!(
        api.ok("UpdateAccount", update).await["account"],
        json!({ "name": ANN, "etag": "2" })
    );
    let delete = json!({ "name": ANN, "readMask": "attributes.line_1", "requestId": request_id() });
    let batch = api
        .ok(
            "BatchChangeAccounts",
            json!({ "parent": REALM, "changes": [{ "delete": delete }] }),
        )
        .await;
    let fields: Vec<_> = batch["results"][0]["account"]
        .as_object()
        .unwrap()
        .keys()
        .cloned()
        .collect();
    assert_eq!(fields.len(), 2, "{fields:?}");
    assert_eq!(
        api.fails("UndeleteAccount", json!({ "name": ANN, "readMask": "etagg" }))
            .await,
        "INVALID_FIELD read_mask.paths[0]"
    );
}
