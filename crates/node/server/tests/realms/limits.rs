//! The writes that are allowed although a quota or a collection is full.

use serde_json::json;

use super::{DEFAULT, SHOP, start_with_roles};
use crate::common::json::Api;
use crate::common::{Cluster, eventually};
use crate::items::item;

#[tokio::test(start_paused = true)]
async fn a_share_warns_before_it_is_full_and_lets_bans_and_verifications_pass() {
    let cluster = Cluster::started(1).await;
    let api = Api::of(&cluster, 1);
    let ann = api.account(DEFAULT, "ann").await;
    let bytes = api.usage(DEFAULT).await[2];
    for (limit, warns) in [(bytes + bytes / 5, true), (2 * bytes, false), (bytes, true)] {
        api.set_rule(DEFAULT, "share", json!({ "storedBytesMax": limit }))
            .await;
        eventually("the alarm follows", async || {
            api.has_alarm("SHARE_NEARLY_USED").await == warns
        })
        .await;
    }
    let account = json!({ "name": ann, "displayName": "Ann", "restrictions": [{ "code": "fraud" }] });
    let update = |mask: &str| json!({ "account": account, "updateMask": mask, "etag": "1" });
    assert_eq!(
        api.fails("UpdateAccount", update("displayName,restrictions"))
            .await,
        "STORAGE_SHARE_USED"
    );
    api.ok("UpdateAccount", update("restrictions")).await;
    let old = json!({ "kind": "IDENTIFIER_KIND_EMAIL", "value": "ann@example.com" });
    let mut new = old.clone();
    new["verification"] = json!({ "state": "VERIFICATION_STATE_VERIFIED", "method": "link" });
    let replace = json!({ "replace": { "oldIdentifier": old, "newIdentifier": new } });
    api.ok("ChangeIdentifiers", json!({ "name": ann, "changes": [replace] }))
        .await;
}

#[tokio::test]
async fn an_operator_restores_items_beyond_the_limits_of_their_collection() {
    let (_secured, [_, shop, boss, _]) = start_with_roles().await;
    boss.set_rule(
        SHOP,
        "collections",
        json!({ "notes": { "itemsMax": 1, "valueBytesMax": 2 } }),
    )
    .await;
    let ann = shop.account(SHOP, "ann").await;
    for (place, value) in [("notes/large", "123"), ("notes/second", "1")] {
        let mut put = json!({ "name": item(&ann, place), "json": value });
        assert!(boss.call("PutItem", put.clone()).await.is_err());
        put["restoredUpdateTime"] = "2020-01-01T00:00:00Z".into();
        assert_eq!(shop.fails("PutItem", put.clone()).await, "LIMIT_EXCEEDED name");
        boss.ok("PutItem", put).await;
        assert_eq!(shop.get(&ann, place).await, value);
    }
}
