//! What repairs need: etags on every change, and a way to stop a caller.

use holdfast_accounts::testing::fake_password_hash;
use serde_json::{Value, json};

use super::{DEFAULT, SHOP, start_with_roles};
use crate::common::http::send_request;
use crate::common::json::Api;
use crate::common::{Cluster, request_id};

const ANN: &str = "realms/default/accounts/ann";

/// Requests that succeed in this order, each with the name of its etag field.
fn etag_requests() -> [(&'static str, &'static str, Value); 4] {
    let (id, ban) = (request_id(), json!({ "name": ANN, "code": "fraud" }));
    let hash = json!({ "passwordHash": { "hash": fake_password_hash("a") } });
    [
        ("AddRestriction", "etag", ban.clone()),
        ("RemoveRestriction", "etag", ban),
        (
            "AddCredential",
            "accountEtag",
            json!({ "name": ANN, "credential": hash, "requestId": id }),
        ),
        (
            "RevokeCredential",
            "accountEtag",
            json!({ "name": ANN, "credentialId": id }),
        ),
    ]
}

/// Imports one item for Ann, and returns its result.
async fn import(api: &Api, mode: &str, mut item: Value) -> Result<Value, String> {
    (item["index"], item["accountId"]) = (1.into(), "ann".into());
    item["account"] = json!({ "attributes": { "plan": { "stringValue": "free" } } });
    let options =
        json!({ "parent": DEFAULT, "importId": request_id(), "mode": format!("IMPORT_MODE_{mode}") });
    let messages = [
        json!({ "options": options }),
        json!({ "batch": { "items": [item] } }),
    ];
    Ok(api.stream("AccountService/ImportAccounts", &messages, 3).await?[1]["batch"]["results"][0].take())
}

#[tokio::test(start_paused = true)]
async fn restrictions_credentials_and_imports_obey_an_etag() {
    let cluster = Cluster::started(3).await;
    let api = Api::of(&cluster, cluster.follower());
    let absent = import(&api, "UPSERT", json!({ "etag": "1" })).await.unwrap();
    assert_eq!(absent["reason"], "REASON_ACCOUNT_NOT_FOUND");
    api.account(DEFAULT, "ann").await;
    for (revision, (verb, field, mut request)) in (1..).zip(etag_requests()) {
        if request["requestId"].is_null() {
            request["requestId"] = request_id().into();
        }
        let mut under = |revision: u64| {
            request[field] = revision.to_string().into();
            request.clone()
        };
        assert_eq!(api.fails(verb, under(revision - 1)).await, "ETAG_MISMATCH");
        for _attempt in 0..2 {
            assert_eq!(
                api.ok(verb, under(revision)).await["revision"],
                (revision + 1).to_string()
            );
        }
        assert!(
            api.fails(verb, under(revision + 1))
                .await
                .starts_with("REQUEST_ID_REUSED")
        );
    }
    for (mode, item, field) in [
        ("SKIP", json!({ "etag": "5" }), "etag"),
        (
            "UPSERT",
            json!({ "removeAttributes": ["a"] }),
            "remove_attributes",
        ),
        (
            "PATCH",
            json!({ "removeAttributes": ["plan"] }),
            "remove_attributes",
        ),
    ] {
        assert_eq!(
            import(&api, mode, item).await.unwrap()["violations"][0]["field"],
            field
        );
    }
    for (mode, etag) in [("UPSERT", "4"), ("PATCH", "4"), ("PATCH", "6")] {
        assert_eq!(
            import(&api, mode, json!({ "etag": etag })).await.unwrap()["reason"],
            "REASON_ETAG_MISMATCH"
        );
    }
    assert_eq!(
        import(&api, "PATCH", json!({ "etag": "5" })).await.unwrap()["revision"],
        "6"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_caller_keeps_its_roles_and_an_open_console_does_not_name_it() {
    let (secured, [ops, shop, boss, _]) = start_with_roles().await;
    let ann = shop.account(SHOP, "ann").await;
    let ban = || json!({ "name": ann, "code": "fraud", "requestId": request_id() });
    let (earlier, later, stop) = (ban(), ban(), json!({ "caller": "shop" }));
    shop.ok("AddRestriction", earlier.clone()).await;
    assert_eq!(boss.fails("StopCaller", stop.clone()).await, "ROLE_MISSING");
    for name in ["", "*", &"x".repeat(256)] {
        assert_eq!(
            ops.fails("StopCaller", json!({ "caller": name })).await,
            "INVALID_FIELD caller"
        );
    }
    let etag = ops.ok("StopCaller", stop.clone()).await["access"]["etag"].take();
    assert_eq!(ops.ok("StopCaller", stop).await["access"]["etag"], etag);
    let rules = json!([{ "caller": "clerk", "roles": ["ROLE_READER"] }]);
    ops.ok("UpdateAccess", json!({ "etag": etag, "rules": rules }))
        .await;

    assert_eq!(
        shop.fails("AddRestriction", later.clone()).await,
        "CALLER_STOPPED"
    );
    let put = json!({ "name": format!("{ann}/collections/notes/items/k"), "json": "1" });
    assert_eq!(shop.fails("PutItem", put).await, "CALLER_STOPPED");
    assert_eq!(shop.ok("AddRestriction", earlier).await["revision"], "2");
    shop.ok("GetAccount", json!({ "name": ann })).await;
    boss.ok("AddRestriction", ban()).await;

    assert_eq!(
        ops.ok("GetOverview", json!({})).await["stoppedCallers"],
        json!(["shop"])
    );
    let port = tokio::net::TcpStream::connect(secured.cluster.configs[&1].listen_metrics())
        .await
        .unwrap();
    let page = send_request(port, "GET /overview.json", &[], b"").await.json();
    assert_eq!(page["callersHidden"], true);
    assert!(
        page["stoppedCallers"].is_null() && !page.to_string().contains("boss"),
        "{page}"
    );

    ops.ok("StopCaller", json!({ "caller": "shop", "undo": true }))
        .await;
    assert_eq!(shop.ok("AddRestriction", later).await["revision"], "4");
}
