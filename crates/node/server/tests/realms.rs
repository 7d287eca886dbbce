//! Several realms in one cluster: their lifecycle, usage, quotas, rate limits and roles.

mod limits;
mod mirror;
mod repairs;
mod rights;

use std::ops::Bound::Unbounded;
use std::time::Duration;

use holdfast_accounts::testing::fake_password_hash;
use holdfast_storage::engine::Direction;
use holdfast_types::Family;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::common::json::Api;
use crate::common::secured::{Authority, PEER_NAME, TlsCluster};
use crate::common::{Cluster, eventually};
use crate::items::item;

const DEFAULT: &str = "realms/default";
const SHOP: &str = "realms/shop";

/// Declares `notes` in the default realm, and creates `shop` with the same rules.
async fn create_shop(api: &Api) {
    api.set_rule(DEFAULT, "collections", json!({ "notes": {} })).await;
    api.ok(
        "CreateRealm",
        json!({ "realm": { "name": SHOP }, "rulesOf": DEFAULT }),
    )
    .await;
}

fn delete_request(grace: &str) -> Value {
    json!({ "name": SHOP, "confirm": "shop", "grace": grace })
}

/// The number of rows in the families that a purge of a realm has to clean.
fn count_rows(cluster: &Cluster) -> usize {
    let view = cluster.nodes[&1].group().view();
    let families = [
        Family::Account,
        Family::Credential,
        Family::Activity,
        Family::Claim,
        Family::Search,
    ];
    let count = |family| {
        view.scan(family, Unbounded, Unbounded, Direction::Forward)
            .count()
    };
    families.into_iter().map(count).sum()
}

#[tokio::test(start_paused = true)]
async fn realms_share_nothing_and_a_purged_one_leaves_nothing() {
    let cluster = Cluster::started(3).await;
    let api = Api::of(&cluster, cluster.follower());
    create_shop(&api).await;
    let here = api.account(DEFAULT, "ann").await;
    api.put(&here, "notes/a", 1).await;
    sleep(Duration::from_secs(1)).await;
    let before = count_rows(&cluster);
    api.set_rule(SHOP, "searchIndexes", json!(["email"])).await;
    let there = api.account(SHOP, "ann").await;
    assert_eq!(api.get(&there, "notes/a").await, "ITEM_NOT_FOUND");
    api.put(&there, "notes/a", 2).await;
    api.ok(
        "AddCredential",
        json!({ "name": there, "credential": { "passwordHash": { "hash": fake_password_hash("a") } } }),
    )
    .await;
    assert_eq!(
        api.fails("CreateRealm", json!({ "realm": { "name": SHOP } }))
            .await,
        "REALM_EXISTS"
    );
    let first = api.ok("ListRealms", json!({ "pageSize": 1 })).await;
    let second = api
        .ok("ListRealms", json!({ "pageToken": first["nextPageToken"] }))
        .await;
    assert_eq!(
        (&first["realms"][0]["name"], &second["realms"][0]["name"]),
        (&json!(DEFAULT), &json!(SHOP))
    );

    assert_eq!(
        api.fails("DeleteRealm", json!({ "name": SHOP, "confirm": "shoq" }))
            .await,
        "INVALID_FIELD confirm"
    );
    assert_eq!(
        api.fails("DeleteRealm", json!({ "name": DEFAULT, "confirm": "default" }))
            .await,
        "INVALID_FIELD name"
    );
    let case = json!({ "name": there, "caseReference": "1" });
    api.ok("PlaceLegalHold", case.clone()).await;
    assert_eq!(api.fails("DeleteRealm", delete_request("0s")).await, "LEGAL_HOLD");
    api.ok("LiftLegalHold", case).await;
    api.ok("DeleteRealm", delete_request("60s")).await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(api.get(&there, "notes/a").await, "REALM_DELETED");
    assert_eq!(
        api.fails("DeleteAccount", json!({ "name": there })).await,
        "REALM_DELETED"
    );
    api.ok("UndeleteRealm", json!({ "name": SHOP })).await;
    assert_eq!(api.get(&there, "notes/a").await, "2");

    api.ok("DeleteRealm", delete_request("0s")).await;
    eventually("the realm is gone", async || {
        api.get(&there, "notes/a").await == "REALM_NOT_FOUND"
    })
    .await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(count_rows(&cluster), before);
    api.ok(
        "CreateRealm",
        json!({ "realm": { "name": SHOP }, "rulesOf": DEFAULT }),
    )
    .await;
    assert_eq!(api.get(&there, "notes/a").await, "ACCOUNT_NOT_FOUND");
    api.account(SHOP, "ann").await;
    assert_eq!(api.usage(SHOP).await[..2], [1, 0]);
    assert_eq!(api.get(&here, "notes/a").await, "1");
}

#[tokio::test(start_paused = true)]
async fn shares_stop_growth_and_floods_but_not_deletes_or_other_realms() {
    let cluster = Cluster::started(1).await;
    let api = Api::of(&cluster, 1);
    create_shop(&api).await;
    let (here, there) = (api.account(DEFAULT, "ann").await, api.account(SHOP, "ann").await);
    // Each of these items has 18 bytes.
    let bytes = api.usage(SHOP).await[2];
    for (rule, share, word) in [
        ("share", json!({ "storedBytesMax": bytes + 40 }), "realm"),
        ("callerShares", json!({ "*": { "storedBytesMax": 40 } }), "caller"),
    ] {
        api.set_rule(SHOP, rule, share).await;
        api.put(&there, "notes/a", 1).await;
        api.put(&there, "notes/b", 1).await;
        let refused = api
            .call("PutItem", json!({ "name": item(&there, "notes/c"), "json": "1" }))
            .await
            .unwrap_err();
        assert_eq!(
            (refused.reason.as_str(), refused.metadata["share"].as_str()),
            ("STORAGE_SHARE_USED", word)
        );
        api.put(&there, "notes/a", 2).await;
        api.ok("DeleteItem", json!({ "name": item(&there, "notes/a") }))
            .await;
        api.put(&there, "notes/c", 1).await;
        api.ok(
            "DeleteCollection",
            json!({ "name": format!("{there}/collections/notes") }),
        )
        .await;
        eventually("the space is free", async || api.usage(SHOP).await[2] == bytes).await;
        api.set_rule(SHOP, rule, json!({})).await;
    }

    api.set_rule(
        SHOP,
        "callerShares",
        json!({ "anonymous": { "requestsPerSecondMax": 10 } }),
    )
    .await;
    api.ok(
        "BatchGetAccounts",
        json!({ "parent": SHOP, "names": Vec::from_iter((0..50).map(|at| format!("{there}{at}"))) }),
    )
    .await;
    let refused = api
        .call("GetAccount", json!({ "name": there }))
        .await
        .unwrap_err();
    assert_eq!(refused.reason, "RATE_SHARE_USED");
    api.ok("GetAccount", json!({ "name": here })).await;
    sleep(refused.retry_after.unwrap()).await;
    api.ok("GetAccount", json!({ "name": there })).await;

    // A caller that ignores the retry hint gets some of its refusals late.
    let mut waits = Vec::new();
    for _ in 0..1_000 {
        let began = tokio::time::Instant::now();
        if api.call("GetAccount", json!({ "name": there })).await.is_err() {
            waits.push(began.elapsed().as_millis());
        }
    }
    assert!(waits[..100].iter().all(|ms| *ms < 50), "{waits:?}");
    assert!(waits.iter().any(|ms| *ms > 50), "{waits:?}");
}

/// Starts nodes that authenticate callers, with the realm `shop`. The callers `shop` and `boss`
/// have roles only there.
async fn start_with_roles() -> (TlsCluster, [Api; 4]) {
    let authority = Authority::new();
    let secured = TlsCluster::started(&authority, &authority.sign(&[PEER_NAME, "localhost"])).await;
    eventually("there is a leader", async || secured.cluster.leader().is_some()).await;
    let config = &secured.cluster.configs[&secured.cluster.follower()];
    let [ops, shop, boss, clerk] = ["ops", "shop", "boss", "clerk"].map(|name| {
        let identity = authority.sign(&[name]);
        Api {
            client: authority.channel(config.listen_client(), Some(&identity)),
            admin: authority.channel(config.listen_admin(), Some(&identity)),
        }
    });
    eventually("the cluster serves", async || {
        ops.call("GetRealm", json!({ "name": DEFAULT })).await.is_ok()
    })
    .await;
    create_shop(&ops).await;
    let in_shop = |caller: &str, role: &str| json!({ "caller": caller, "realm": SHOP, "roles": [role] });
    let rules = json!({
        "etag": "0",
        "rules": [{ "caller": "ops", "roles": ["ROLE_OPERATOR"] }, { "caller": "clerk", "roles": ["ROLE_SUPPORT"] }],
        "realmRules": [in_shop("shop", "ROLE_APPLICATION"), in_shop("boss", "ROLE_OPERATOR")],
    });
    ops.ok("UpdateAccess", rules).await;
    let collections = json!({ "notes": { "readRoles": ["ROLE_SUPPORT", "ROLE_APPLICATION"] }, "own": { "callers": ["billing"], "feed": true } });
    boss.set_rule(SHOP, "collections", collections).await;
    (secured, [ops, shop, boss, clerk])
}

#[tokio::test]
async fn a_new_realm_has_none_of_the_roles_of_a_purged_one() {
    let (_secured, [ops, _, boss, _]) = start_with_roles().await;
    ops.ok("DeleteRealm", delete_request("0s")).await;
    assert!(ops.call("UndeleteRealm", json!({ "name": SHOP })).await.is_err());
    eventually("the realm is purged", async || {
        ops.call("GetRealm", json!({ "name": SHOP })).await.is_err()
    })
    .await;
    create_shop(&ops).await;
    assert_eq!(
        boss.fails("GetRealm", json!({ "name": SHOP })).await,
        "ROLE_MISSING"
    );
}

#[tokio::test]
async fn a_merge_is_no_detour_around_the_roles_of_a_collection() {
    let (_secured, [ops, shop, boss, _]) = start_with_roles().await;
    let [ann, bob, eve] = [
        ops.account(SHOP, "ann").await,
        ops.account(SHOP, "bob").await,
        ops.account(SHOP, "eve").await,
    ];
    boss.put(&bob, "notes/a", 1).await;
    boss.put(&eve, "own/a", 1).await;
    let merge = |other: &str| json!({ "name": ann, "mergedAccount": other });
    shop.ok("MergeAccounts", merge(&bob)).await;
    assert_eq!(shop.fails("MergeAccounts", merge(&eve)).await, "ROLE_MISSING");
    boss.ok("MergeAccounts", merge(&eve)).await;
}

#[tokio::test]
async fn roles_end_at_their_realm_and_at_their_collections() {
    let (_secured, [ops, shop, boss, clerk]) = start_with_roles().await;
    let (here, there) = (ops.account(DEFAULT, "ann").await, ops.account(SHOP, "ann").await);
    boss.put(&there, "own/a", 1).await;
    shop.put(&there, "notes/a", 2).await;
    assert_eq!(clerk.get(&there, "notes/a").await, "2");
    let history = clerk
        .ok("ListAccountChanges", json!({ "name": there, "ofItems": true }))
        .await;
    assert!(
        history["changes"][0]["fields"].is_array() && history["changes"][0]["items"].is_null(),
        "{history}"
    );

    let look = json!([{ "collection": "own", "key": "a", "exists": true }]);
    let write = json!([{ "collection": "notes", "key": "b", "json": "1" }]);
    for (caller, verb, request) in [
        (&shop, "GetAccount", json!({ "name": here })),
        (
            &shop,
            "PutItem",
            json!({ "name": item(&here, "notes/a"), "json": "1" }),
        ),
        (&shop, "GetItem", json!({ "name": item(&there, "own/a") })),
        (
            &shop,
            "ListItems",
            json!({ "parent": format!("{there}/collections/-") }),
        ),
        (
            &shop,
            "ListItems",
            json!({ "parent": format!("{there}/collections/_held") }),
        ),
        (
            &shop,
            "Transact",
            json!({ "name": there, "conditions": look, "writes": write }),
        ),
        (&clerk, "TakeItem", json!({ "name": item(&there, "notes/a") })),
        (
            &clerk,
            "ListItems",
            json!({ "parent": format!("{SHOP}/accounts/-/collections/notes") }),
        ),
        (&boss, "GetRealm", json!({ "name": DEFAULT })),
        (&boss, "ListRealms", json!({})),
        (&boss, "DeleteRealm", delete_request("0s")),
        (&boss, "GetAccess", json!({})),
    ] {
        assert_eq!(
            caller.fails(verb, request.clone()).await,
            "ROLE_MISSING",
            "{verb} {request}"
        );
    }
    let lifted = boss.try_rule(SHOP, "share", json!({ "storedBytesMax": 1 })).await;
    assert_eq!(lifted.unwrap_err().reason, "ROLE_MISSING");
    let abroad = json!({ "name": here, "writes": write, "requestId": crate::common::request_id() });
    let batch = shop
        .ok(
            "BatchTransact",
            json!({ "parent": SHOP, "transactions": [abroad] }),
        )
        .await;
    assert_eq!(batch["results"][0]["error"]["reason"], "INVALID_FIELD");
}
