//! Unique keys, and updates that keep a value or an expiry.

use std::ops::Bound::Unbounded;
use std::time::Duration;

use holdfast_storage::engine::Direction;
use holdfast_types::{Family, IdentifierNamespace, RowKind};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{ANN, BOB, REALM, count_rows, item};
use crate::common::json::Api;
use crate::common::{Cluster, eventually, request_id};

const ANY_ACCOUNT: &str = "realms/default/accounts/-";
const NOT_FOUND: &str = "ITEM_NOT_FOUND";

fn collections() -> Value {
    json!({
        "notes": { "feed": true },
        "keys": { "uniqueKeys": true },
        "aside": { "uniqueKeys": true, "onMerge": "ON_MERGE_SET_ASIDE" },
        "gone": { "uniqueKeys": true, "onMerge": "ON_MERGE_DELETE" },
    })
}

pub(super) async fn start_cluster(nodes: u64) -> (Cluster, Api) {
    let (cluster, api) = super::start_cluster(nodes).await;
    api.set_rule(REALM, "collections", collections()).await;
    (cluster, api)
}

fn count_claims(cluster: &Cluster) -> usize {
    let view = cluster.nodes[&1].group().view();
    let all = view.scan(Family::Claim, Unbounded, Unbounded, Direction::Forward);
    all.filter(|row| row.as_ref().unwrap().0[8] == IdentifierNamespace::External as u8)
        .count()
}

async fn assert_taken(api: &Api, account: &str, place: &str) {
    let name = item(account, place);
    for (verb, request) in [
        ("PutItem", json!({ "name": name, "json": "0" })),
        ("IncrementItem", json!({ "name": name, "delta": 1 })),
    ] {
        let error = api.call(verb, request).await.unwrap_err();
        assert_eq!(
            (&*error.reason, &*error.metadata["field"]),
            ("ITEM_KEY_UNAVAILABLE", "name")
        );
        assert!(!["ann", "bob"].iter().any(|id| format!("{error:?}").contains(id)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_is_free_once_its_item_is_dead_and_the_pass_spares_the_next_owner() {
    for (verb, request) in [
        ("DeleteItem", json!({ "name": item(ANY_ACCOUNT, "keys/k") })),
        (
            "UpdateItem",
            json!({ "name": item(ANY_ACCOUNT, "keys/k"), "ttl": "0.001s" }),
        ),
        (
            "DeleteCollection",
            json!({ "name": format!("{ANN}/collections/keys") }),
        ),
        (
            "PurgeAccount",
            json!({ "name": ANN, "context": { "reason": "asked" } }),
        ),
    ] {
        let (cluster, api) = start_cluster(1).await;
        // These extra items delay the cleanup that removes old item rows.
        api.put_many(ANN, "notes", 300).await;
        api.put(ANN, "keys/k", 1).await;
        assert_taken(&api, BOB, "keys/k").await;
        assert_eq!(api.look_up(REALM, "keys/k").await, "ann=1");
        api.ok(verb, request).await;
        if verb == "UpdateItem" {
            sleep(Duration::from_millis(1_100)).await;
        }
        assert_eq!(api.look_up(REALM, "keys/k").await, NOT_FOUND, "{verb}");
        assert_eq!(
            count_claims(&cluster),
            usize::from(verb != "DeleteItem"),
            "{verb}"
        );
        api.put(BOB, "keys/k", 2).await;
        eventually("the old row is gone", async || {
            [1, 301].contains(&count_rows(&cluster, RowKind::Item))
        })
        .await;
        assert_eq!(api.look_up(REALM, "keys/k").await, "bob=2", "{verb}");
        api.purge(BOB).await;
        eventually("no claim is left", async || count_claims(&cluster) == 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_retry_of_a_take_by_key_leaves_the_next_owner_alone() {
    let (_cluster, api) = start_cluster(3).await;
    let [early, take] =
        [(); 2].map(|()| json!({ "name": item(ANY_ACCOUNT, "keys/k"), "requestId": request_id() }));
    assert_eq!(api.fails("TakeItem", early.clone()).await, NOT_FOUND);
    api.put(ANN, "keys/k", 1).await;
    assert_eq!(api.fails("TakeItem", early).await, NOT_FOUND);
    api.ok("AddRestriction", json!({ "name": ANN, "code": "login_failures" }))
        .await;
    let found = api
        .ok(
            "LookupItem",
            json!({ "parent": REALM, "collection": "keys", "key": "k" }),
        )
        .await;
    assert_eq!(found["accountState"], "ACCOUNT_STATE_SUSPENDED");
    for value in [2, 3] {
        let taken = api.ok("TakeItem", take.clone()).await;
        for field in ["item", "accountId", "accountState"] {
            assert_eq!(taken[field], found[field]);
        }
        api.put(BOB, "keys/k", value).await;
    }
    api.purge(ANN).await;
    assert_eq!(api.fails("TakeItem", take).await, "REQUEST_ID_EXPIRED");
    assert_eq!(api.look_up(REALM, "keys/k").await, "bob=3");
    assert_eq!(api.look_up(REALM, "notes/k").await, "INVALID_FIELD");
    assert_eq!(
        api.fails("TakeItem", json!({ "name": item(ANY_ACCOUNT, "notes/k") }))
            .await,
        "INVALID_FIELD name"
    );
}

#[tokio::test(start_paused = true)]
async fn keys_follow_a_merge_and_its_undoing_even_while_their_collection_is_dropped() {
    let (cluster, api) = start_cluster(1).await;
    let places = ["keys/k", "aside/k", "gone/k"];
    let found = async || futures::future::join_all(places.map(|place| api.look_up(REALM, place))).await;
    for place in places {
        api.put(BOB, place, 1).await;
    }
    api.merge_bob_into_ann().await;
    assert_eq!(found().await, ["ann=1", NOT_FOUND, NOT_FOUND]);
    assert_taken(&api, ANN, "aside/k").await;
    assert_eq!(
        api.fails("TakeItem", json!({ "name": item(ANY_ACCOUNT, "aside/k") }))
            .await,
        NOT_FOUND
    );
    api.put(ANN, "gone/k", 2).await;
    api.set_rule(REALM, "collections", json!({})).await;
    api.ok("UndoMerge", json!({ "name": BOB })).await;
    api.set_rule(REALM, "collections", collections()).await;
    assert_eq!(found().await, ["bob=1", "bob=1", "ann=2"]);

    api.set_rule(REALM, "deletionGrace", json!("2s")).await;
    api.merge_bob_into_ann().await;
    eventually("the merge is final", async || count_claims(&cluster) == 2).await;
    api.put(ANN, "aside/k", 3).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_new_collection_without_items_gets_unique_keys() {
    let (_cluster, api) = start_cluster(3).await;
    let refuses = async |name: &str, is_unique: bool, why: &str| {
        let rules = json!({ name: { "uniqueKeys": is_unique } });
        let error = api.try_rule(REALM, "collections", rules).await.unwrap_err();
        let wrong = &error.violations[0];
        assert!(
            wrong.field.contains(name) && wrong.field.ends_with(".unique_keys"),
            "{wrong:?}"
        );
        assert!(wrong.description.contains(why), "{wrong:?}");
    };
    api.put_many(ANN, "keys", 2_100).await;
    api.put(BOB, "notes/k", 1).await;
    refuses("notes", true, "cannot change").await;
    refuses("keys", false, "cannot change").await;
    // An older client sends a collection back without the field.
    api.set_rule(REALM, "collections", json!({ "keys": {} })).await;
    assert_eq!(api.look_up(REALM, "keys/7").await, "ann=0");
    refuses("notes", true, "still has some").await;
    api.purge(BOB).await;
    api.set_rule(REALM, "collections", json!({ "notes": { "uniqueKeys": true } }))
        .await;

    // One item loses its claim while the name stands for a collection without unique keys.
    api.set_rule(REALM, "collections", json!({ "keys": {} })).await;
    api.put(ANN, "keys/7", 1).await;
    api.set_rule(REALM, "collections", json!({})).await;
    refuses("keys", true, "still has some").await;
}

#[tokio::test(start_paused = true)]
async fn an_update_keeps_what_it_does_not_name_and_a_hold_keeps_no_key() {
    let (_cluster, api) = start_cluster(1).await;
    let name = item(ANN, "keys/k");
    let put = api
        .ok("PutItem", json!({ "name": name, "json": "1", "ttl": "5s" }))
        .await;
    api.ok(
        "PlaceLegalHold",
        json!({ "name": ANN, "caseReference": "case 1" }),
    )
    .await;
    let edit = json!({ "name": name, "json": "2", "etag": put["etag"] });
    assert_eq!(
        api.ok("UpdateItem", edit.clone()).await["expireTime"],
        put["expireTime"]
    );
    assert_eq!(api.fails("UpdateItem", edit).await, "ETAG_MISMATCH");
    assert_eq!(
        api.fails("UpdateItem", json!({ "name": name })).await,
        "INVALID_FIELD ttl"
    );
    let extend = json!({ "name": name, "ttl": "15s" });
    api.ok("UpdateItem", extend.clone()).await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(api.look_up(REALM, "keys/k").await, "ann=2");
    sleep(Duration::from_secs(7)).await;
    assert_eq!(api.fails("UpdateItem", extend).await, NOT_FOUND);
    eventually("each value is kept once", async || {
        api.list(ANN, "_held", "").await == ["keys/k/1=1", "keys/k/3=2"]
    })
    .await;
    api.put(BOB, "keys/k", 3).await;
}

#[tokio::test(start_paused = true)]
async fn a_lookup_waits_for_the_disk_twice() {
    let (mut cluster, api) = start_cluster(1).await;
    api.put(ANN, "keys/k", 1).await;
    cluster.stop(1).await;
    cluster.start(1).await;
    cluster.wait_ready().await;
    cluster.disks[&1]
        .configure(|faults| (faults.cold_percent, faults.read_delay) = (100, Duration::from_secs(1)));
    let began = Instant::now();
    assert_eq!(Api::of(&cluster, 1).look_up(REALM, "keys/k").await, "ann=1");
    assert_eq!(began.elapsed().as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_undone_merge_brings_back_no_session_that_was_logged_out_and_a_hold_keeps_its_value() {
    let (cluster, api) = start_cluster(1).await;
    api.put(BOB, "aside/k", 1).await;
    api.merge_bob_into_ann().await;
    api.ok(
        "PlaceLegalHold",
        json!({ "name": ANN, "caseReference": "case 1" }),
    )
    .await;
    api.ok(
        "DeleteCollection",
        json!({ "name": format!("{ANN}/collections/aside") }),
    )
    .await;
    eventually("its rows are gone", async || count_claims(&cluster) == 0).await;
    api.ok("UndoMerge", json!({ "name": BOB })).await;
    assert_eq!(api.look_up(REALM, "aside/k").await, NOT_FOUND);
    assert_eq!(api.list(BOB, "_held", "").await, ["aside/k/1=1"]);
}

#[tokio::test(start_paused = true)]
async fn one_key_that_is_set_aside_can_be_deleted_and_a_hold_keeps_its_value() {
    let (_cluster, api) = start_cluster(1).await;
    api.put(BOB, "aside/k", 1).await;
    api.put(BOB, "aside/other", 2).await;
    api.merge_bob_into_ann().await;
    api.ok(
        "PlaceLegalHold",
        json!({ "name": ANN, "caseReference": "case 1" }),
    )
    .await;
    api.ok("DeleteItem", json!({ "name": item(ANY_ACCOUNT, "aside/k") }))
        .await;
    api.put(ANN, "aside/k", 3).await;
    api.ok("UndoMerge", json!({ "name": BOB })).await;
    assert_eq!(api.look_up(REALM, "aside/k").await, "ann=3");
    assert_eq!(api.list(BOB, "aside", "").await, ["other=2"]);
    assert_eq!(api.list(BOB, "_held", "").await, ["aside/k/1=1"]);
}

#[tokio::test(start_paused = true)]
async fn a_dash_finds_an_existing_key_but_neither_creates_nor_clears() {
    let (_cluster, api) = start_cluster(1).await;
    let name = item(ANY_ACCOUNT, "keys/k");
    let add = json!({ "name": name, "delta": 2 });
    assert_eq!(api.fails("IncrementItem", add.clone()).await, NOT_FOUND);
    assert_eq!(api.get(ANY_ACCOUNT, "keys/k").await, NOT_FOUND);
    api.put(ANN, "keys/k", 1).await;
    assert_eq!(api.ok("IncrementItem", add).await["account"], ANN);
    let found = api
        .ok("BatchGetItems", json!({ "parent": REALM, "names": [name] }))
        .await;
    assert_eq!(found["items"][0]["name"], item(ANN, "keys/k"));
    let writes = json!([{ "collection": "keys", "key": "k", "take": true }]);
    for (verb, request, field) in [
        ("PutItem", json!({ "name": name, "json": "0" }), "name"),
        ("GetItem", json!({ "name": item(ANY_ACCOUNT, "notes/k") }), "name"),
        (
            "DeleteCollection",
            json!({ "name": format!("{ANY_ACCOUNT}/collections/keys") }),
            "name",
        ),
        (
            "DeleteItem",
            json!({ "name": name, "allowMissing": true }),
            "allow_missing",
        ),
        (
            "Transact",
            json!({ "name": ANY_ACCOUNT, "writes": writes }),
            "writes[0].collection",
        ),
    ] {
        assert_eq!(
            api.fails(verb, request).await,
            format!("INVALID_FIELD {field}"),
            "{verb}"
        );
    }
    assert_eq!(api.get(ANY_ACCOUNT, "keys/k").await, "3");
}
