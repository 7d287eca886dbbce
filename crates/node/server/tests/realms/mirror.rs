//! Mirrored realms, comparisons, and the secrets in exports.

use holdfast_accounts::testing::fake_password_hash;
use serde_json::{Value, json};

use super::{SHOP, create_shop, start_with_roles};
use crate::common::json::Api;
use crate::common::{Cluster, request_id};

const ANN: &str = "realms/shop/accounts/ann";
const EARLY_TIME: &str = "2001-01-01T00:00:00Z";
const LATE_TIME: &str = "2002-01-01T00:00:00Z";

fn user(id: &str, email: &str) -> Value {
    json!({
        "accountId": id,
        "account": {
            "displayName": "Someone", "locale": "de", "timeZone": "UTC", "createTime": EARLY_TIME,
            "labels": { "a": "b" }, "attributes": { "plan": { "stringValue": "free" } },
            "restrictions": [{ "code": "over", "expireTime": EARLY_TIME }],
            "identifiers": [{
                "kind": "IDENTIFIER_KIND_EMAIL", "value": email,
                "verification": { "state": "VERIFICATION_STATE_VERIFIED", "method": "import" },
            }],
        },
        "secrets": {
            "credentials": [
                { "passwordHash": { "hash": fake_password_hash("a") } },
                { "recoveryCodes": { "codes": [{ "hash": fake_password_hash("b") }] } },
            ],
            "activity": { "lastSuccess": { "method": "password", "time": EARLY_TIME } },
            "consents": [{ "purpose": "ads", "granted": true, "time": EARLY_TIME }],
        },
    })
}

fn ann_import_item() -> Value {
    user("ann", "ann@example.com")
}

fn with_field(mut item: Value, pointer: &str, value: Value) -> Value {
    *item.pointer_mut(pointer).unwrap() = value;
    item
}

/// Makes the realm a mirror. Returns the options of an import into it.
async fn set_mirror(api: &Api, switched: bool) -> Value {
    let etag = api.ok("GetRealm", json!({ "name": SHOP })).await["realm"]["etag"].take();
    let request = json!({ "name": SHOP, "etag": etag, "mirror": { "source": "old", "switched": switched } });
    let generation = api.ok("SetMirror", request).await["realm"]["mirror"]["generation"].take();
    json!({ "mode": "IMPORT_MODE_MIRROR", "mirrorGeneration": generation })
}

/// Imports one item. Returns its action, or else the reason of its rejection with the fields.
async fn import(api: &Api, options: &Value, mut item: Value) -> String {
    let mut options = options.clone();
    (options["parent"], item["index"]) = (SHOP.into(), 1.into());
    if options["importId"].is_null() {
        options["importId"] = request_id().into();
    }
    let messages = [
        json!({ "options": options }),
        json!({ "batch": { "items": [item] } }),
    ];
    let result = match api.stream("AccountService/ImportAccounts", &messages, 3).await {
        Ok(mut answers) => answers[1]["batch"]["results"][0].take(),
        Err(reason) => return format!("ended: {reason}"),
    };
    let text = |value: &Value| {
        value
            .as_str()
            .unwrap()
            .replace("IMPORT_ACTION_", "")
            .replace("REASON_", "")
    };
    let fields = result["violations"].as_array().into_iter().flatten();
    match text(&result["action"]).as_str() {
        "REJECTED" => fields.fold(text(&result["reason"]), |all, one| {
            all + " " + &text(&one["field"])
        }),
        action => action.to_owned(),
    }
}

async fn compare(api: &Api, item: Value) -> String {
    import(api, &json!({ "mode": "IMPORT_MODE_COMPARE" }), item).await
}

/// The secrets of the realm's only account.
async fn export_secrets(api: &Api) -> Result<Value, String> {
    let request = [json!({ "parent": SHOP, "includeSecrets": true })];
    Ok(api.stream("AccountService/ExportAccounts", &request, 3).await?[1]["batch"]["secrets"][0].take())
}

async fn start_with_ann() -> (Cluster, Api, Value) {
    let cluster = Cluster::started(3).await;
    let api = Api::of(&cluster, cluster.follower());
    create_shop(&api).await;
    let mirror = set_mirror(&api, false).await;
    assert_eq!(import(&api, &mirror, ann_import_item()).await, "CREATED");
    (cluster, api, mirror)
}

#[tokio::test(start_paused = true)]
async fn each_field_is_compared_and_follows_its_source_both_ways() {
    let (_cluster, api, mirror) = start_with_ann().await;
    for (field, pointer, value) in [
        ("display_name", "/account/displayName", json!("")),
        ("locale", "/account/locale", json!("fr")),
        ("time_zone", "/account/timeZone", json!("Europe/Zurich")),
        ("create_time", "/account/createTime", json!(LATE_TIME)),
        ("labels", "/account/labels", json!({})),
        ("attributes.plan", "/account/attributes", json!({})),
        ("restrictions", "/account/restrictions/0/expireTime", Value::Null),
        ("identifiers", "/account/identifiers/0/verification", Value::Null),
        (
            "identifiers",
            "/account/identifiers/0/value",
            json!("new@example.com"),
        ),
        (
            "credentials",
            "/secrets/credentials/0/passwordHash/hash",
            json!(fake_password_hash("c")),
        ),
        ("credentials", "/secrets/credentials", json!([])),
        ("consents", "/secrets/consents/0/granted", json!(false)),
    ] {
        for item in [with_field(ann_import_item(), pointer, value), ann_import_item()] {
            assert_eq!(
                compare(&api, item.clone()).await,
                format!("ACCOUNT_DIFFERS {field}")
            );
            assert_eq!(import(&api, &mirror, item.clone()).await, "UPDATED", "{pointer}");
            assert_eq!(import(&api, &mirror, item.clone()).await, "SKIPPED", "{pointer}");
            assert_eq!(compare(&api, item).await, "SKIPPED", "{pointer}");
        }
    }
    let later = with_field(
        ann_import_item(),
        "/secrets/activity/lastSuccess/time",
        json!(LATE_TIME),
    );
    assert_eq!(compare(&api, later).await, "ACCOUNT_DIFFERS activity");
    assert_eq!(
        compare(&api, user("bob", "bob@example.com")).await,
        "ACCOUNT_DIFFERS account"
    );
}

#[tokio::test(start_paused = true)]
async fn addresses_are_swapped_and_used_again_and_a_ban_does_not_wait_for_that() {
    let (_cluster, api, mirror) = start_with_ann().await;
    let state = async || api.ok("GetAccount", json!({ "name": ANN })).await["account"]["state"].take();
    assert_eq!(
        import(&api, &mirror, user("bob", "bob@example.com")).await,
        "CREATED"
    );
    let banned = with_field(
        user("ann", "bob@example.com"),
        "/account/restrictions",
        json!([{ "code": "fraud" }]),
    );
    assert_eq!(
        import(&api, &mirror, banned.clone()).await,
        "IDENTIFIER_UNAVAILABLE account.identifiers[0]"
    );
    assert_eq!(state().await, "ACCOUNT_STATE_SUSPENDED");
    assert_eq!(
        import(&api, &mirror, user("bob", "ann@example.com")).await,
        "UPDATED"
    );
    assert_eq!(import(&api, &mirror, banned).await, "UPDATED");
    let row = |id: &str, row: &str| json!({ "accountId": id, "sourceRow": format!("SOURCE_ROW_{row}") });
    assert_eq!(import(&api, &mirror, row("nobody", "ABSENT")).await, "SKIPPED");
    for id in ["ann", "bob"] {
        assert_eq!(import(&api, &mirror, row(id, "ABSENT")).await, "UPDATED");
    }
    assert_eq!(state().await, "ACCOUNT_STATE_PENDING_DELETION");
    assert_eq!(import(&api, &mirror, ann_import_item()).await, "UPDATED");
    assert_eq!(state().await, "ACCOUNT_STATE_ACTIVE");
    assert_eq!(import(&api, &mirror, row("ann", "UNREADABLE")).await, "UPDATED");
    assert_eq!(
        compare(&api, ann_import_item()).await,
        "ACCOUNT_DIFFERS credentials restrictions"
    );
    api.ok(
        "PurgeAccount",
        json!({ "name": ANN, "context": { "reason": "asked" } }),
    )
    .await;
    assert_eq!(import(&api, &mirror, ann_import_item()).await, "ACCOUNT_PURGED");
}

#[tokio::test(start_paused = true)]
async fn only_one_side_writes_and_late_requests_have_no_effect() {
    let (_cluster, api, old) = start_with_ann().await;
    let deletion = json!({ "name": ANN, "requestId": request_id() });
    assert_eq!(
        api.fails("DeleteAccount", deletion.clone()).await,
        "REALM_MIRRORED"
    );
    api.put(ANN, "notes/a", 1).await;
    let new = set_mirror(&api, false).await;
    api.set_rule(SHOP, "usernameIssuer", json!("shop")).await;
    let mut repeated = new.clone();
    repeated["importId"] = request_id().into();
    assert_eq!(import(&api, &repeated, ann_import_item()).await, "SKIPPED");
    let name = json!([{ "kind": "IDENTIFIER_KIND_EXTERNAL", "issuer": "shop", "value": "dj ★" }]);
    assert_eq!(
        import(
            &api,
            &new,
            with_field(ann_import_item(), "/account/identifiers", name)
        )
        .await,
        "UPDATED"
    );
    assert_eq!(import(&api, &repeated, ann_import_item()).await, "SKIPPED");
    for options in [&old, &json!({ "mode": "IMPORT_MODE_SKIP" })] {
        assert_eq!(
            import(&api, options, ann_import_item()).await,
            "ended: REALM_MIRRORED"
        );
    }
    for options in [set_mirror(&api, true).await, new] {
        assert_eq!(
            import(&api, &options, ann_import_item()).await,
            "ended: REALM_MIRRORED"
        );
    }
    assert_eq!(api.fails("DeleteAccount", deletion).await, "REALM_MIRRORED");
    assert_eq!(
        api.ok("GetLoginRecord", json!({ "parent": SHOP, "identifier": "dj ★" }))
            .await["name"],
        ANN
    );
    api.ok("DeleteAccount", json!({ "name": ANN })).await;
    let etag = api.ok("GetRealm", json!({ "name": SHOP })).await["realm"]["etag"].take();
    let other = json!({ "name": SHOP, "etag": etag, "mirror": { "source": "another" } });
    assert!(api.fails("SetMirror", other).await.contains("confirm"));
}

#[tokio::test(start_paused = true)]
async fn a_used_code_reaches_the_source_and_stays_used_and_a_withdrawal_ends_a_key() {
    let (_cluster, api, _) = start_with_ann().await;
    set_mirror(&api, true).await;
    let first = export_secrets(&api).await.unwrap();
    let token = api.ok("GetAccount", json!({ "name": ANN })).await["consistencyToken"].take();
    let code = json!({ "credentialId": first["credentials"][1]["credentialId"] });
    api.ok(
        "RecordLogin",
        json!({ "name": ANN, "result": "LOGIN_RESULT_SUCCESS", "method": "code", "recoveryCode": code }),
    )
    .await;
    let is_used =
        |secrets: &Value| secrets["credentials"][1]["recoveryCodes"]["codes"][0]["useTime"].is_string();
    let watch = [
        json!({ "parent": SHOP, "consistencyToken": token, "includeAccounts": true, "includeSecrets": true }),
    ];
    let changes = api
        .stream("ChangeService/WatchAccounts", &watch, 1)
        .await
        .unwrap();
    assert!(is_used(&changes[0]["changes"][0]["secrets"]));
    assert_eq!(
        compare(&api, ann_import_item()).await,
        "ACCOUNT_DIFFERS credentials"
    );
    let mirror = set_mirror(&api, false).await;
    assert_eq!(import(&api, &mirror, ann_import_item()).await, "SKIPPED");
    assert_eq!(
        import(
            &api,
            &mirror,
            with_field(ann_import_item(), "/secrets/credentials", json!([]))
        )
        .await,
        "UPDATED"
    );
    assert_eq!(
        export_secrets(&api).await.unwrap()["consentKeys"],
        first["consentKeys"]
    );
    let decisions =
        [false, true].map(|granted| json!({ "purpose": "ads", "granted": granted, "time": LATE_TIME }));
    assert_eq!(
        import(
            &api,
            &mirror,
            with_field(ann_import_item(), "/secrets/consents", json!(decisions))
        )
        .await,
        "UPDATED"
    );
    let last = export_secrets(&api).await.unwrap();
    assert!(is_used(&last));
    assert_eq!(last["consentKeys"].as_array().unwrap().len(), 1);
    assert_ne!(last["consentKeys"], first["consentKeys"]);
}

#[tokio::test]
async fn secrets_need_a_role_of_their_own_and_leave_an_audit_record() {
    let (_secured, [ops, shop, ..]) = start_with_roles().await;
    let mirror = set_mirror(&ops, false).await;
    assert_eq!(import(&ops, &mirror, ann_import_item()).await, "CREATED");
    let allow = async |etag: &str, roles: &[&str]| {
        ops.ok(
            "UpdateAccess",
            json!({ "etag": etag, "realmRules": [{ "caller": "shop", "realm": SHOP, "roles": roles }] }),
        )
        .await
    };
    allow("1", &["ROLE_PIPELINE", "ROLE_LOGIN"]).await;
    assert_eq!(export_secrets(&shop).await, Err("ROLE_MISSING".into()));
    let watch = [json!({ "parent": SHOP, "includeAccounts": true, "includeSecrets": true })];
    assert_eq!(
        shop.stream("ChangeService/WatchAccounts", &watch, 1).await,
        Err("ROLE_MISSING".into())
    );
    assert_eq!(compare(&shop, ann_import_item()).await, "ended: ROLE_MISSING");
    allow("2", &["ROLE_PIPELINE", "ROLE_LOGIN", "ROLE_MOVER"]).await;
    assert_eq!(
        export_secrets(&shop).await.unwrap()["credentials"][0]["passwordHash"]["hash"],
        fake_password_hash("a")
    );
    assert_eq!(compare(&shop, ann_import_item()).await, "SKIPPED");
    assert_eq!(
        import(&shop, &mirror, ann_import_item()).await,
        "ended: REALM_MIRRORED"
    );
    let log = ops.ok("ListAuditRecords", json!({})).await.to_string();
    assert!(
        log.to_lowercase().replace('_', "").contains("includesecrets"),
        "{log}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_ban_that_has_run_out_is_no_difference_while_its_end_is_held_back() {
    let (mut cluster, api, mirror) = start_with_ann().await;
    let end = holdfast_backup::time_text(holdfast_types::Clock::now(&*cluster.clocks[&1]).plus(60_000));
    let banned = with_field(
        ann_import_item(),
        "/account/restrictions/0/expireTime",
        json!(end),
    );
    assert_eq!(import(&api, &mirror, banned).await, "UPDATED");
    for id in 1..=3 {
        cluster.stop(id).await;
        cluster.clocks[&id].set_error_ms(240_000);
    }
    for id in 1..=3 {
        cluster.start(id).await;
    }
    cluster.wait_ready().await;
    tokio::time::sleep(std::time::Duration::from_secs(12)).await;
    let api = Api::of(&cluster, 1);
    let account = api.ok("GetAccount", json!({ "name": ANN })).await;
    assert_eq!(account["account"]["restrictions"][0]["code"], "over");
    assert_eq!(compare(&api, ann_import_item()).await, "SKIPPED");
}
