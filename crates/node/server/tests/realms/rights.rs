//! What callers may do after the purge of their realm, and what they see of legal holds.

use holdfast_wire::v1;
use holdfast_wire::v1::account_service_client::AccountServiceClient;
use serde_json::{Value, json};

use super::{DEFAULT, SHOP, create_shop, delete_request, start_with_roles};
use crate::common::json::Api;
use crate::common::{eventually, request_id};
use crate::items::item;

async fn set_access(ops: &Api, mut change: Value) {
    change["etag"] = ops.ok("GetAccess", json!({})).await["access"]["etag"].clone();
    ops.ok("UpdateAccess", change).await;
}

#[tokio::test]
async fn the_purge_of_a_realm_adds_no_right_but_its_pipeline_can_finish() {
    let (_secured, [ops, shop, boss, _]) = start_with_roles().await;
    let pipeline = |caller: &str| json!([{ "caller": caller, "realm": SHOP, "roles": ["ROLE_PIPELINE"] }]);
    let others = json!([{ "caller": "*", "roles": ["ROLE_LOGIN", "ROLE_PIPELINE"] }]);
    set_access(&ops, json!({ "rules": others, "realmRules": pipeline("shop") })).await;
    let ann = ops.account(SHOP, "ann").await;
    let mut lake = shop.consume(SHOP, "lake", json!({})).await;
    lake.acknowledge().await;
    ops.ok("DeleteRealm", delete_request("0s")).await;
    lake.read_until(&ann, v1::ChangeKind::Purged).await;
    lake.acknowledge().await;

    // A program may send the rules back as it has read them.
    let rules = ops.ok("GetAccess", json!({})).await["access"]["rules"].clone();
    set_access(&ops, json!({ "rules": rules })).await;
    for guest in [&shop, &boss] {
        assert_eq!(
            guest.fails("ListAccounts", json!({ "parent": DEFAULT })).await,
            "ROLE_MISSING"
        );
    }
    let register = json!({ "parent": SHOP, "consumer": "lake" });
    assert_eq!(
        boss.fails("AcknowledgeChanges", register.clone()).await,
        "ROLE_MISSING"
    );

    // A new realm with the purged realm's name inherits none of its change consumers.
    create_shop(&ops).await;
    set_access(&ops, json!({ "realmRules": pipeline("boss") })).await;
    assert_eq!(shop.fails("AcknowledgeChanges", register).await, "ROLE_MISSING");
    let of_old = json!({ "parent": SHOP, "consumer": "other", "cursor": lake.cursor });
    assert_eq!(boss.fails("AcknowledgeChanges", of_old).await, "ROLE_MISSING");
}

#[tokio::test]
async fn only_operators_see_the_case_and_the_reason_of_a_hold() {
    let (_secured, [ops, shop, boss, _]) = start_with_roles().await;
    set_access(
        &ops,
        json!({ "rules": [{ "caller": "shop", "roles": ["ROLE_LOGIN", "ROLE_PIPELINE"] }] }),
    )
    .await;
    let ann = ops.account(SHOP, "ann").await;
    let mut lake = shop
        .consume(SHOP, "lake", json!({ "includeAccounts": true }))
        .await;
    let context = json!({ "actor": "hush-actor", "reason": "hush-reason" });
    boss.ok(
        "PlaceLegalHold",
        json!({ "name": ann, "caseReference": "hush-case", "context": context }),
    )
    .await;
    let (account, mask) = (json!({ "name": ann, "displayName": "Ann" }), "displayName");
    let transaction = || json!({ "name": ann, "account": { "displayName": "A" }, "updateMask": mask, "requestId": request_id() });
    for (verb, request) in [
        ("GetAccount", json!({ "name": ann })),
        ("BatchGetAccounts", json!({ "parent": SHOP, "names": [ann] })),
        ("ListAccounts", json!({ "parent": SHOP })),
        ("ListAccountChanges", json!({ "name": ann })),
        ("GetLoginRecord", json!({ "name": ann, "readMask": "legalHolds" })),
        ("UpdateAccount", json!({ "account": account, "updateMask": mask })),
        ("Transact", transaction()),
        (
            "BatchTransact",
            json!({ "parent": SHOP, "transactions": [transaction()] }),
        ),
    ] {
        // The callers alternate, because a node caches the accounts that it has encoded.
        for (caller, sees) in [(&boss, true), (&shop, false), (&ops, true)] {
            let answer = caller.ok(verb, request.clone()).await.to_string();
            assert!(
                answer.contains("legal") && answer.contains("hush") == sees,
                "{verb}: {answer}"
            );
        }
    }
    lake.read_until(&ann, v1::ChangeKind::Updated).await;
    let request = v1::ExportAccountsRequest {
        parent: SHOP.into(),
        ..Default::default()
    };
    let export = AccountServiceClient::new(shop.client.clone())
        .export_accounts(request)
        .await;
    let mut export = export.unwrap().into_inner();
    let (_header, batch) = (export.message().await, export.message().await.unwrap().unwrap());
    for bytes in [
        prost::Message::encode_to_vec(&lake.changes[0]),
        prost::Message::encode_to_vec(&batch),
    ] {
        let text = String::from_utf8_lossy(&bytes);
        assert!(text.contains("(withheld)") && !text.contains("hush"), "{text}");
    }

    boss.ok(
        "ListItems",
        json!({ "parent": format!("{ann}/collections/_held") }),
    )
    .await;
    eventually("the read is recorded", async || {
        ops.ok("ListAuditRecords", json!({ "account": ann }))
            .await
            .to_string()
            .contains("ListItems")
    })
    .await;
}

#[tokio::test]
async fn neither_a_key_nor_a_part_shows_what_its_caller_may_not_read() {
    let (_secured, [ops, shop, ..]) = start_with_roles().await;
    let keys = json!({ "uniqueKeys": true, "readRoles": ["ROLE_SUPPORT"] });
    ops.set_rule(SHOP, "collections", json!({ "keys": keys })).await;
    let (ann, bob) = (ops.account(SHOP, "ann").await, ops.account(SHOP, "bob").await);
    shop.put(&ann, "keys/k", 1).await;
    let name = item(&format!("{SHOP}/accounts/-"), "keys/k");
    let add = json!({ "collection": "keys", "key": "k", "increment": { "delta": -5, "minimum": 0 } });
    for (verb, request) in [
        (
            "LookupItem",
            json!({ "parent": SHOP, "collection": "keys", "key": "k" }),
        ),
        ("TakeItem", json!({ "name": name })),
        ("DeleteItem", json!({ "name": name })),
        ("UpdateItem", json!({ "name": item(&ann, "keys/k"), "json": "2" })),
        (
            "Transact",
            json!({ "parent": SHOP, "parts": [{ "name": bob }, { "name": ann, "writes": [add] }] }),
        ),
    ] {
        assert_eq!(shop.fails(verb, request).await, "ROLE_MISSING", "{verb}");
    }
    assert_eq!(ops.look_up(SHOP, "keys/k").await, "ann=1");
}

#[tokio::test]
async fn support_cannot_make_a_secret_key_lead_to_another_account() {
    let (_secured, [_, shop, boss, clerk]) = start_with_roles().await;
    boss.set_rule(SHOP, "collections", json!({ "keys": { "uniqueKeys": true } }))
        .await;
    let (rich, other) = (
        shop.account(SHOP, "rich").await,
        shop.account(SHOP, "other").await,
    );
    shop.put(&other, "keys/k", 1).await;
    let merge = json!({ "name": rich, "mergedAccount": other });
    assert_eq!(clerk.fails("MergeAccounts", merge.clone()).await, "ROLE_MISSING");
    shop.ok("MergeAccounts", merge).await;
}

#[tokio::test]
async fn a_login_with_a_session_needs_the_role_of_its_collection_even_to_count() {
    let (_secured, [ops, shop, ..]) = start_with_roles().await;
    let login_role = json!([{ "caller": "shop", "realm": SHOP, "roles": ["ROLE_LOGIN"] }]);
    set_access(&ops, json!({ "realmRules": login_role })).await;
    let collections = json!({ "closed": { "writeRoles": ["ROLE_SUPPORT"] }, "open": {} });
    ops.set_rule(SHOP, "collections", collections).await;
    let ann = ops.account(SHOP, "ann").await;
    let login = |result: &str, collection: &str| {
        let session = json!({ "collection": collection, "key": "k", "json": "1" });
        json!({ "name": ann, "result": result, "method": "password", "session": session })
    };
    for result in ["LOGIN_RESULT_SUCCESS", "LOGIN_RESULT_FAILURE"] {
        let refused = shop
            .call("CompleteLogin", login(result, "closed"))
            .await
            .unwrap_err();
        assert_eq!(
            (&*refused.reason, &*refused.metadata["collection"]),
            ("ROLE_MISSING", "closed")
        );
    }
    let listed = ops.ok("ListCredentials", json!({ "name": ann })).await;
    assert_eq!(listed["activity"], json!({}));
    shop.ok("CompleteLogin", login("LOGIN_RESULT_SUCCESS", "open"))
        .await;
}

#[tokio::test]
async fn an_application_changes_a_session_only_if_the_collection_names_its_role() {
    let (_secured, [ops, shop, ..]) = start_with_roles().await;
    let application = json!([{ "caller": "shop", "realm": SHOP, "roles": ["ROLE_APPLICATION"] }]);
    set_access(&ops, json!({ "realmRules": application })).await;
    let collections = json!({
        "default": { "sessions": true, "defaultTtl": "600s" },
        "named": { "sessions": true, "defaultTtl": "600s", "writeRoles": ["ROLE_APPLICATION", "ROLE_LOGIN"] },
    });
    ops.set_rule(SHOP, "collections", collections).await;
    // Writing the rules back as they were read must not name the default roles.
    let read = ops.ok("GetRealm", json!({ "name": SHOP })).await["realm"]["config"]["collections"].take();
    ops.set_rule(SHOP, "collections", read).await;
    let ann = ops.account(SHOP, "ann").await;
    let stamp = ops.ok("GetLoginRecord", json!({ "name": ann })).await["sessionStamp"].take();
    for (collection, refusal) in [("default", Some("ROLE_MISSING")), ("named", None)] {
        let name = item(&ann, &format!("{collection}/k"));
        ops.ok(
            "PutItem",
            json!({ "name": name, "json": "1", "sessionStamp": stamp }),
        )
        .await;
        let write = json!({ "collection": collection, "key": "k", "json": "2" });
        for (verb, request) in [
            ("UpdateItem", json!({ "name": name, "json": "2" })),
            ("UpdateItem", json!({ "name": name, "ttl": "900s" })),
            ("PutItem", json!({ "name": name, "json": "2" })),
            ("IncrementItem", json!({ "name": name, "delta": 1 })),
            ("Transact", json!({ "name": ann, "writes": [write] })),
        ] {
            let reason = shop.call(verb, request).await.err().map(|error| error.reason);
            assert_eq!(reason.as_deref(), refusal, "{verb} in {collection}");
        }
        let check = shop
            .ok(
                "LookupItem",
                json!({ "parent": SHOP, "collection": collection, "key": "k" }),
            )
            .await;
        shop.ok(
            "SlideSession",
            json!({ "name": name, "etag": check["item"]["etag"], "checkTime": check["checkTime"] }),
        )
        .await;
        let end = json!({ "parent": format!("{ann}/collections/{collection}"), "sessionId": check["item"]["session"]["id"] });
        assert_eq!(shop.ok("EndSession", end).await["ended"], true);
    }
}

#[tokio::test]
async fn a_transaction_is_no_way_around_the_roles_for_new_accounts_and_the_realms_items() {
    let (_secured, [ops, shop, ..]) = start_with_roles().await;
    let support = json!([{ "caller": "shop", "realm": SHOP, "roles": ["ROLE_SUPPORT"] }]);
    set_access(&ops, json!({ "realmRules": support })).await;
    let rules =
        json!({ "owner": "COLLECTION_OWNER_REALM", "ttlMax": "600s", "writeRoles": ["ROLE_SUPPORT"] });
    ops.set_rule(SHOP, "collections", json!({ "codes": rules })).await;
    let own = format!("{SHOP}/accounts/-");
    shop.put(&own, "codes/k", 1).await;
    assert_eq!(shop.get(&own, "codes/k").await, "ROLE_MISSING");
    let take = json!([{ "collection": "codes", "key": "k", "take": true }]);
    for part in [
        json!({ "newAccount": {} }),
        json!({ "name": own, "writes": take }),
    ] {
        let request = json!({ "parent": SHOP, "parts": [part] });
        assert_eq!(shop.fails("Transact", request).await, "ROLE_MISSING");
    }
}
