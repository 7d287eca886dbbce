//! What expiry, deletions, legal holds and merges do with items.

use std::cell::Cell;
use std::time::Duration;

use futures::future::join_all;
use holdfast_types::RowKind;
use serde_json::json;
use tokio::time::Instant;

use super::{ANN, BOB, REALM, count_rows, item, start_cluster};
use crate::common::eventually;
use crate::common::json::Api;

impl Api {
    pub(crate) async fn purge(&self, account: &str) {
        self.ok(
            "PurgeAccount",
            json!({ "name": account, "context": { "reason": "asked" } }),
        )
        .await;
    }

    pub(super) async fn merge_bob_into_ann(&self) {
        let merge = json!({ "name": ANN, "mergedAccount": BOB, "keepSurvivorValues": true });
        self.ok("MergeAccounts", merge).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_purge_is_one_entry_and_leaves_no_row() {
    let (cluster, api) = start_cluster(1).await;
    api.put_many(ANN, "notes", 500).await;
    api.ok("DeleteAccount", json!({ "name": ANN })).await;
    assert_eq!(
        api.fails("PutItem", json!({ "name": item(ANN, "notes/0"), "json": "1" }))
            .await,
        "STATE_FORBIDS"
    );
    api.ok("DeleteItem", json!({ "name": item(ANN, "notes/0") }))
        .await;
    api.purge(ANN).await;
    assert_eq!(count_rows(&cluster, RowKind::Item), 499);
    assert_eq!(api.get(ANN, "notes/1").await, "ACCOUNT_PURGED");
    assert!(
        api.list(&format!("{REALM}/accounts/-"), "notes", "")
            .await
            .is_empty()
    );
    eventually("no row is left", async || {
        count_rows(&cluster, RowKind::Item) + count_rows(&cluster, RowKind::Inventory) == 0
    })
    .await;
    assert_eq!(api.usage(REALM).await[..2], [1, 0]);
}

/// Each sync adds more items than the cleanups of one log entry remove.
#[tokio::test(start_paused = true)]
async fn expired_items_go_as_fast_as_new_ones_come() {
    let (cluster, api) = start_cluster(1).await;
    let mut accounts = Vec::new();
    for id in 0..20 {
        accounts.push(api.account(REALM, &format!("user-{id}")).await);
    }
    cluster.disks[&1].configure(|faults| faults.sync_delay = Duration::from_millis(250));
    let (written, began) = (Cell::new(0), Instant::now());
    let client = async |account| {
        while began.elapsed() < Duration::from_secs(40) {
            let put = |_| {
                let key = written.replace(written.get() + 1).to_string();
                json!({ "collection": "tokens", "key": key, "json": "0", "ttl": "1s" })
            };
            let writes: Vec<_> = (0..20).map(put).collect();
            api.ok("Transact", json!({ "name": account, "writes": writes }))
                .await;
        }
    };
    join_all(accounts.iter().map(client)).await;
    let (left, written) = (count_rows(&cluster, RowKind::Item), written.get());
    assert!(written > 10_000 && left < written / 3, "{left} of {written}");
}

#[tokio::test(start_paused = true)]
async fn a_legal_hold_keeps_what_is_replaced_or_removed_until_it_is_lifted() {
    let (cluster, api) = start_cluster(1).await;
    api.put(ANN, "notes/a", 1).await;
    api.put(ANN, "few/b", 2).await;
    api.put(ANN, "tokens/c", 3).await;
    let case = json!({ "name": ANN, "caseReference": "case 1" });
    api.ok("PlaceLegalHold", case.clone()).await;
    api.put(ANN, "notes/a", 4).await;
    api.ok("TakeItem", json!({ "name": item(ANN, "tokens/c") })).await;
    api.ok(
        "DeleteCollection",
        json!({ "name": format!("{ANN}/collections/few") }),
    )
    .await;
    let kept = ["few/b/2=2", "notes/a/1=1", "tokens/c/3=3"];
    eventually("all three are kept", async || {
        api.list(ANN, "_held", "").await == kept
    })
    .await;
    assert_eq!(api.list(ANN, "-", "").await, ["a=4"]);
    api.ok("LiftLegalHold", case).await;
    assert!(api.list(ANN, "_held", "").await.is_empty());
    // Two rows must go: the item, and the copy that is kept for retries of TakeItem.
    eventually("the kept rows are gone", async || {
        count_rows(&cluster, RowKind::Item) == 2
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_merge_moves_items_and_its_undoing_brings_back_what_is_left() {
    let (_cluster, api) = start_cluster(3).await;
    api.put_many(BOB, "notes", 300).await;
    for (place, value) in [
        ("notes/both", 1),
        ("notes/changed", 2),
        ("notes/taken", 3),
        ("few/aside", 4),
        ("tokens/gone", 5),
    ] {
        api.put(BOB, place, value).await;
    }
    api.put(ANN, "notes/both", 6).await;
    api.merge_bob_into_ann().await;
    assert_eq!(api.get(BOB, "notes/both").await, "STATE_FORBIDS");
    for (place, found) in [
        ("notes/299", "0"),
        ("notes/both", "6"),
        ("few/aside", "ITEM_NOT_FOUND"),
        ("tokens/gone", "ITEM_NOT_FOUND"),
    ] {
        assert_eq!(api.get(ANN, place).await, found, "{place}");
    }
    api.put(ANN, "notes/changed", 7).await;
    api.ok("TakeItem", json!({ "name": item(ANN, "notes/taken") }))
        .await;
    api.ok("UndoMerge", json!({ "name": BOB })).await;
    assert_eq!(api.list(ANN, "-", "").await, ["both=6"]);
    for (place, found) in [
        ("notes/299", "0"),
        ("notes/both", "1"),
        ("notes/changed", "7"),
        ("notes/taken", "ITEM_NOT_FOUND"),
        ("few/aside", "4"),
        ("tokens/gone", "ITEM_NOT_FOUND"),
    ] {
        assert_eq!(api.get(BOB, place).await, found, "{place}");
    }
    assert_eq!(api.usage(REALM).await[..2], [2, 304]);
}

#[tokio::test(start_paused = true)]
async fn what_was_set_aside_goes_with_the_survivor_or_when_the_merge_is_final() {
    for is_purged in [true, false] {
        let (cluster, api) = start_cluster(1).await;
        if !is_purged {
            api.set_rule(REALM, "deletionGrace", json!("2s")).await;
        }
        api.put(BOB, "few/aside", 1).await;
        api.merge_bob_into_ann().await;
        if is_purged {
            api.purge(ANN).await;
        }
        eventually("no row is left", async || {
            count_rows(&cluster, RowKind::Item) == 0
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_hold_of_a_survivor_keeps_an_item_that_expires_while_it_is_set_aside() {
    let (_cluster, api) = start_cluster(1).await;
    let put = json!({ "name": item(BOB, "few/aside"), "json": "1", "ttl": "10s" });
    api.ok("PutItem", put).await;
    api.merge_bob_into_ann().await;
    api.ok(
        "PlaceLegalHold",
        json!({ "name": ANN, "caseReference": "case 1" }),
    )
    .await;
    eventually("it has expired", async || api.usage(REALM).await[1] == 0).await;
    api.ok("UndoMerge", json!({ "name": BOB })).await;
    assert_eq!(api.list(BOB, "_held", "").await, ["few/aside/1=1"]);
}

#[tokio::test(start_paused = true)]
async fn a_full_collection_does_not_wait_for_the_other_items_of_its_account() {
    let (_cluster, api) = start_cluster(1).await;
    let collections = json!({ "notes": {}, "links": { "itemsMax": 1, "defaultTtl": "1s" } });
    api.set_rule(REALM, "collections", collections).await;
    // These items postpone the cleanup for 20 seconds.
    api.put_many(ANN, "notes", 2_000).await;
    api.put(ANN, "links/old", 1).await;
    tokio::time::sleep(std::time::Duration::from_secs(10)).await;
    api.put(ANN, "links/new", 2).await;
}
