//! What receipts say about consumers, also when a whole realm is purged.

use std::collections::BTreeSet;

use holdfast_machine::envelope;
use holdfast_storage::engine::{Batch, Engine};
use holdfast_storage::schema::ledger;
use holdfast_types::{RowKind, ShardId, Stamp};
use holdfast_wire::v1::AccountState;
use holdfast_wire::v1::ChangeKind::{Created, Purged};
use serde_json::json;

use super::{ANN, BOB, PrivacyCluster, REALM};
use crate::common::consumer::Consumer;
use crate::common::json::Api;
use crate::common::request_id;

const SHOP: &str = "realms/shop";

/// Reads up to now and acknowledges. Returns whether there is a gap.
async fn catch_up(api: &Api, consumer: &mut Consumer<'_>) -> bool {
    let newest = api.account(REALM, &request_id()).await;
    while !consumer.read().await.unwrap() || consumer.changes.iter().all(|one| one.name != newest) {}
    consumer.acknowledge().await
}

async fn create_many(api: &Api, realm: &str, count: usize) {
    for first in (0..count).step_by(20) {
        let create = |at| {
            api.ok(
                "CreateAccount",
                json!({ "parent": realm, "accountId": format!("n{at}"), "account": {} }),
            )
        };
        futures::future::join_all((first..first + 20).map(create)).await;
    }
}

#[tokio::test]
async fn a_cursor_counts_only_up_to_the_first_purge_that_its_stream_lacks() {
    let PrivacyCluster { api, .. } = &PrivacyCluster::new(1, true).await;
    let only_new = json!({ "kinds": ["CHANGE_KIND_CREATED"] });
    let mut filtered = api.consume(REALM, "filtered", only_new.clone()).await;
    // A consumer may restart without its cursor as long as no account was purged.
    for _ in 0..2 {
        assert!(!catch_up(api, &mut api.consume(REALM, "lake", json!({})).await).await);
    }
    api.erase(ANN).await;
    let later = api.ok("GetAccount", json!({ "name": BOB })).await["consistencyToken"].clone();
    assert!(catch_up(api, &mut filtered).await);
    let resumed = json!({ "kinds": only_new["kinds"], "cursor": filtered.cursor });
    assert!(catch_up(api, &mut api.consume(REALM, "filtered", resumed).await).await);
    for start in [
        json!({}),
        json!({ "consistencyToken": later }),
        json!({ "snapshot": {} }),
        json!({ "snapshot": {}, "includeAccounts": true, "states": ["ACCOUNT_STATE_ACTIVE"] }),
    ] {
        assert!(
            catch_up(api, &mut api.consume(REALM, "lake", start.clone()).await).await,
            "{start}"
        );
        assert_eq!(
            api.receipt(ANN).await["pendingConsumers"],
            json!(["filtered", "lake"]),
            "{start}"
        );
    }

    let listed = api.ok("ListConsumers", json!({ "parent": REALM })).await;
    for (name, start) in [
        (
            "filtered",
            json!({ "startTime": listed["consumers"][0]["acknowledgedTime"] }),
        ),
        ("lake", json!({ "snapshot": {}, "includeAccounts": true })),
    ] {
        assert!(
            !catch_up(api, &mut api.consume(REALM, name, start).await).await,
            "{name}"
        );
    }
    assert_eq!(
        api.receipt(ANN).await["acknowledgedConsumers"],
        json!(["filtered", "lake"])
    );
}

#[tokio::test]
async fn a_consumer_that_lacks_a_merge_has_not_erased_the_merged_account() {
    let PrivacyCluster { api, .. } = &PrivacyCluster::new(1, true).await;
    let mut kinds = vec!["CHANGE_KIND_CREATED", "CHANGE_KIND_PURGED"];
    let mut without = api.consume(REALM, "without", json!({ "kinds": kinds })).await;
    kinds.push("CHANGE_KIND_MERGED");
    let mut with = api.consume(REALM, "with", json!({ "kinds": kinds })).await;
    api.ok("MergeAccounts", json!({ "name": ANN, "mergedAccount": BOB }))
        .await;
    api.erase(ANN).await;
    assert!(catch_up(api, &mut without).await);
    assert!(!catch_up(api, &mut with).await);
    let receipt = api.receipt(BOB).await;
    assert_eq!(receipt["acknowledgedConsumers"], json!(["with"]));
    assert_eq!(receipt["pendingConsumers"], json!(["without"]));
}

#[tokio::test]
async fn a_consumer_that_lacks_the_undoing_of_a_merge_has_the_person_in_the_survivor() {
    let PrivacyCluster { api, .. } = &PrivacyCluster::new(1, true).await;
    let mut kinds = vec!["CHANGE_KIND_CREATED", "CHANGE_KIND_PURGED", "CHANGE_KIND_MERGED"];
    let mut without = api.consume(REALM, "without", json!({ "kinds": kinds })).await;
    kinds.push("CHANGE_KIND_MERGE_UNDONE");
    let mut with = api.consume(REALM, "with", json!({ "kinds": kinds })).await;
    api.ok("MergeAccounts", json!({ "name": ANN, "mergedAccount": BOB }))
        .await;
    api.ok("UndoMerge", json!({ "name": BOB })).await;
    api.erase(BOB).await;
    assert!(catch_up(api, &mut without).await);
    assert!(!catch_up(api, &mut with).await);
    let states = ["ACCOUNT_STATE_DELETED", "ACCOUNT_STATE_MERGED"];
    let tombstones = json!({ "snapshot": {}, "includeAccounts": true, "states": states });
    let mut again = api.consume(REALM, "without", tombstones).await;
    assert!(catch_up(api, &mut again).await);
    assert_eq!(api.receipt(BOB).await["acknowledgedConsumers"], json!(["with"]));
}

#[tokio::test]
async fn a_consumer_that_was_registered_after_a_merge_is_no_witness_for_that_person() {
    let PrivacyCluster { api, .. } = &PrivacyCluster::new(1, true).await;
    api.ok("MergeAccounts", json!({ "name": ANN, "mergedAccount": BOB }))
        .await;
    let mut late = api.consume(REALM, "late", json!({})).await;
    let cem = api.account(REALM, "cem").await;
    api.erase(ANN).await;
    api.erase(&cem).await;
    assert!(!catch_up(api, &mut late).await);
    assert_eq!(api.receipt(BOB).await["pendingConsumers"], json!(["late"]));
    for (account, named) in [(ANN, json!(null)), (BOB, json!(null)), (&cem, json!(["late"]))] {
        assert_eq!(
            api.receipt(account).await["acknowledgedConsumers"],
            named,
            "{account}"
        );
    }
}

#[tokio::test]
async fn a_purge_during_a_filtered_snapshot_leaves_no_gap() {
    let PrivacyCluster { api, .. } = &PrivacyCluster::new(1, true).await;
    create_many(api, REALM, 100).await;
    let mut request = json!({ "snapshot": {}, "states": ["ACCOUNT_STATE_ACTIVE"] });
    let first = api.consume(REALM, "lake", request.clone()).await;
    let mut names = (0..100).map(|at| format!("{REALM}/accounts/n{at}"));
    let unsent = names
        .find(|name| first.changes.iter().all(|one| one.name != *name))
        .unwrap();
    api.erase(&unsent).await;
    request = json!({ "cursor": first.cursor, "states": request["states"] });
    let mut rest = api.consume(REALM, "lake", request).await;
    assert!(!catch_up(api, &mut rest).await);
    assert!(
        rest.changes
            .iter()
            .any(|one| one.name == unsent && one.kind() == Purged)
    );
}

#[tokio::test]
async fn a_purged_realm_empties_its_copies_and_has_receipts() {
    let PrivacyCluster { api, .. } = &PrivacyCluster::new(1, true).await;
    let shop = json!({ "realm": { "name": SHOP }, "rulesOf": REALM });
    api.ok("CreateRealm", shop.clone()).await;
    let mut lake = api
        .consume(SHOP, "lake", json!({ "includeAccounts": true }))
        .await;
    let away = api.consume(SHOP, "away", json!({})).await.cursor;
    create_many(api, SHOP, 260).await;
    let (early, zoe) = (api.account(SHOP, "early").await, api.account(SHOP, "zoe").await);
    lake.read_until(&zoe, Created).await;
    let deletion = |grace: &str| json!({ "name": SHOP, "confirm": "shop", "grace": grace });

    api.ok("DeleteRealm", deletion("600s")).await;
    api.record_consent(&zoe, "ads", "WITHDRAWN").await;
    api.erase(&early).await;
    lake.read_until(&early, Purged).await;
    lake.acknowledge().await;
    assert_eq!(
        api.receipt(&early).await["acknowledgedConsumers"],
        json!(["lake"])
    );
    assert_eq!(
        api.fails("GetErasureReceipt", json!({ "name": SHOP })).await,
        "STATE_FORBIDS"
    );
    let newcomer = json!({ "parent": SHOP, "consumer": "new" });
    assert_eq!(api.fails("AcknowledgeChanges", newcomer).await, "REALM_DELETED");

    api.ok("UndeleteRealm", json!({ "name": SHOP })).await;
    api.ok("DeleteRealm", deletion("0s")).await;
    let before = lake.cursor.clone();
    lake.changes.clear();
    lake.read_until(&early, Purged).await;
    // Neither an earlier cursor nor one from the middle of the purges counts.
    for cursor in [before, lake.cursor.clone()] {
        lake.cursor = cursor;
        lake.acknowledge().await;
        assert_eq!(
            api.receipt(SHOP).await["pendingConsumers"],
            json!(["away", "lake"])
        );
    }
    let mut rest = api
        .consume(
            SHOP,
            "lake",
            json!({ "cursor": lake.cursor, "includeAccounts": true }),
        )
        .await;
    rest.read_until(&zoe, Purged).await;
    let all = || lake.changes.iter().chain(&rest.changes);
    assert_eq!(
        (
            all().count(),
            BTreeSet::from_iter(all().map(|one| &one.name)).len()
        ),
        (262, 262)
    );
    assert!(all().all(|one| one.account.as_ref().unwrap().state() == AccountState::Deleted));
    rest.acknowledge().await;
    let ended = loop {
        if let Err(reason) = rest.read().await {
            break reason;
        }
    };
    assert_eq!(ended, "REALM_DELETED");

    api.ok("CreateRealm", shop).await;
    receipts_and_cursors_outlast_the_name(api, &away).await;
}

/// Checks receipts and cursors after a new realm has taken the purged realm's name. `away` is the
/// cursor of a consumer that has received none of that realm's purges.
async fn receipts_and_cursors_outlast_the_name(api: &Api, away: &str) {
    let [early, zoe] = ["early", "zoe"].map(|id| format!("{SHOP}/accounts/{id}"));
    for (name, line) in [
        (SHOP, "a later realm has this name: yes".to_owned()),
        (&zoe, format!("purged as: {SHOP}")),
        (&early, format!("purged as: {early}")),
    ] {
        let receipt = api.receipt(name).await;
        assert_eq!(receipt["pendingConsumers"], json!(["away"]));
        assert!(
            receipt["note"].as_str().unwrap().lines().any(|one| one == line),
            "{receipt}"
        );
    }
    assert_eq!(
        api.fails("GetErasureReceipt", json!({ "name": format!("{zoe}y") }))
            .await,
        "ACCOUNT_NOT_FOUND"
    );
    let mut back = api.consume(SHOP, "away", json!({ "cursor": away })).await;
    back.read_until(&zoe, Purged).await;
    back.acknowledge().await;
    assert_eq!(
        api.receipt(SHOP).await["acknowledgedConsumers"],
        json!(["away", "lake"])
    );
}

#[tokio::test]
async fn a_restored_cluster_takes_no_acknowledgement_for_a_realm_that_was_purged_before() {
    let mut world = PrivacyCluster::new(1, true).await;
    let api = &world.api;
    api.ok("CreateRealm", json!({ "realm": { "name": SHOP } })).await;
    let ann = api.account(SHOP, "ann").await;
    let mut lake = api.consume(SHOP, "lake", json!({})).await;
    api.ok(
        "DeleteRealm",
        json!({ "name": SHOP, "confirm": "shop", "grace": "0s" }),
    )
    .await;
    lake.read_until(&ann, Purged).await;
    drop(lake);

    // A restore marks all entries of the ledger as inherited.
    world.cluster.stop(1).await;
    let engine = world.cluster.disks[&1].open().unwrap();
    let mut stages = ledger::stages(&*engine.view()).unwrap().value;
    stages.inherited = ledger::last(&*engine.view()).unwrap();
    let (mut batch, kind) = (Batch::default(), RowKind::Stages);
    let row = envelope::encode(0, Stamp(1), &prost::Message::encode_to_vec(&stages));
    batch.put(
        kind.family(),
        bytes::Bytes::copy_from_slice(&kind.prefix(ShardId(0))),
        row,
    );
    engine.write(batch).unwrap();
    drop(engine);
    world.cluster.start(1).await;
    world.cluster.wait_ready().await;

    let api = Api::of(&world.cluster, 1);
    let mut lake = api.consume(SHOP, "lake", json!({})).await;
    lake.read_until(&ann, Purged).await;
    assert!(lake.acknowledge().await);
    assert_eq!(api.receipt(SHOP).await["pendingConsumers"], json!(["lake"]));
}
