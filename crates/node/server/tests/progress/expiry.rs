//! No item outlives its expiry because the log clock was stalled.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{ANN, ProxiedCluster, REALM, REPLICA};
use crate::common::json::Api;
use crate::common::{Cluster, eventually};
use crate::items::item;

async fn put_items(api: &Api, ttl: &str) {
    for (place, ttl) in [("notes/brief", ttl), ("notes/lasting", "3600s")] {
        api.ok(
            "PutItem",
            json!({ "name": item(ANN, place), "json": "1", "ttl": ttl }),
        )
        .await;
    }
}

/// Reads in all ways at once, so that each read is among the first.
async fn assert_expired_items_hidden(api: Api, consistency: Value) {
    let names = [item(ANN, "notes/brief"), item(ANN, "notes/lasting")];
    let parent = format!("{ANN}/collections/notes");
    let (get, batch, list) = tokio::join!(
        api.fails("GetItem", json!({ "name": names[0], "consistency": consistency })),
        api.ok(
            "BatchGetItems",
            json!({ "parent": REALM, "names": names, "consistency": consistency })
        ),
        api.ok(
            "ListItems",
            json!({ "parent": parent, "consistency": consistency })
        ),
    );
    assert_eq!(get, "ITEM_NOT_FOUND");
    for answer in [batch, list] {
        assert_eq!(answer["items"].as_array().unwrap().len(), 1, "{answer}");
        assert_eq!(answer["items"][0]["name"], names[1]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_reads_after_a_restart_have_no_expired_item() {
    let mut world = ProxiedCluster::new().await;
    // After more than a minute, the leader must first compare its clock.
    for outage_s in [25, 90] {
        put_items(&world.api(), "20s").await;
        join_all(world.cluster.nodes.values().map(|node| node.shutdown())).await;
        world.cluster.nodes.clear();
        sleep(Duration::from_secs(outage_s)).await;
        for id in 1..=3 {
            world.cluster.start(id).await;
        }
        let read = |id| assert_expired_items_hidden(Api::of(&world.cluster, id), Value::Null);
        join_all((1..=3).map(read)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_lookup_after_a_restart_finds_no_expired_session() {
    let mut cluster = Cluster::started(1).await;
    let api = Api::of(&cluster, 1);
    let collections = json!({ "notes": { "uniqueKeys": true } });
    api.set_rule(REALM, "collections", collections).await;
    api.account(REALM, "ann").await;
    put_items(&api, "20s").await;
    drop(api);
    cluster.stop(1).await;
    sleep(Duration::from_secs(25)).await;
    cluster.start(1).await;
    let api = Api::of(&cluster, 1);
    assert_eq!(api.look_up(REALM, "notes/brief").await, "ITEM_NOT_FOUND");
    assert_eq!(api.look_up(REALM, "notes/lasting").await, "ann=1");
}

#[tokio::test(start_paused = true)]
async fn items_expire_at_a_replica_without_a_quorum() {
    let world = ProxiedCluster::with_replica().await;
    put_items(&world.api(), "4s").await;
    let index = world.applied(world.leader());
    eventually("it is replicated", || async { world.applied(REPLICA) >= index }).await;
    world.links.values().for_each(|link| link.block());
    let (api, stale) = (Api::of(&world.cluster, REPLICA), json!({ "stale": {} }));
    sleep(Duration::from_secs(3)).await;
    api.ok(
        "GetItem",
        json!({ "name": item(ANN, "notes/brief"), "consistency": stale }),
    )
    .await;
    sleep(Duration::from_secs(2)).await;
    assert_expired_items_hidden(api, stale).await;
    assert_eq!(world.readiness(REPLICA).await, "ready");
}

/// The leader keeps its term, and the last tick before the stall is applied after it.
#[tokio::test(start_paused = true)]
async fn the_first_change_after_a_stall_uses_nothing_that_has_expired() {
    let cluster = Cluster::started(1).await;
    let api = Api::of(&cluster, 1);
    api.set_rule(REALM, "collections", json!({ "notes": {} })).await;
    api.account(REALM, "ann").await;
    let after_a_stall = async |verb, request| {
        cluster.disks[&1].configure(|faults| faults.sync_stalled = true);
        sleep(Duration::from_secs(7)).await;
        let resume = async {
            sleep(Duration::from_millis(100)).await;
            cluster.disks[&1].configure(|faults| faults.sync_stalled = false);
        };
        tokio::join!(api.fails(verb, request), resume).0
    };
    put_items(&api, "4s").await;
    let take = json!({ "name": item(ANN, "notes/brief") });
    assert_eq!(after_a_stall("TakeItem", take).await, "ITEM_NOT_FOUND");

    let email = json!({ "kind": "IDENTIFIER_KIND_EMAIL", "value": "ann@example.com" });
    let create = json!({ "name": ANN, "identifier": email, "method": "email_link", "ttl": "60s" });
    let redeem = json!({ "name": ANN, "code": api.ok("CreateVerificationCode", create).await["code"] });
    sleep(Duration::from_secs(56)).await;
    let refusal = after_a_stall("RedeemVerificationCode", redeem).await;
    assert_eq!(refusal, "VERIFICATION_CODE_EXPIRED");
}
