//! Tests of the retention rules, which delete old accounts and attributes.

use std::time::Duration;

use holdfast_types::Clock;
use serde_json::json;
use uuid::{NoContext, Timestamp, Uuid};

use super::{ANN, BOB, ClockAhead, PrivacyCluster, REALM};
use crate::common::eventually;
use crate::common::json::Api;

impl Api {
    async fn has_attribute(&self, account: &str, name: &str) -> bool {
        self.ok("GetAccount", json!({ "name": account })).await["account"]["attributes"][name].is_object()
    }
}

#[tokio::test]
async fn a_dry_run_lists_what_the_rules_then_remove_up_to_the_daily_limit() {
    let PrivacyCluster { api, .. } = &PrivacyCluster::new(1, false).await;
    let (cem, held) = (api.account(REALM, "cem").await, api.account(REALM, "held").await);
    let all = [ANN, BOB, &cem, &held];
    for name in all {
        let attributes = json!({ "ip": { "stringValue": "192.0.2.1" }, "plan": { "stringValue": "duo" } });
        api.ok(
            "UpdateAccount",
            json!({ "account": { "name": name }, "setAttributes": attributes }),
        )
        .await;
    }
    api.ok(
        "PlaceLegalHold",
        json!({ "name": held, "caseReference": "case 1" }),
    )
    .await;
    let rules =
        |max: u64| json!({ "attributes": { "ip": "1s", "plan": "86400s" }, "accountsPerDayMax": max });
    let refused = api.try_rule(REALM, "retention", rules(0)).await.unwrap_err();
    assert!(
        refused.violations[0].field.ends_with("accounts_per_day_max"),
        "{refused:?}"
    );

    let expected = all[..3]
        .iter()
        .map(|name| json!({ "name": name, "expiredAttributes": ["ip"] }));
    let expected: Vec<_> = expected.collect();
    eventually("the attributes have expired", async || {
        let listed = api
            .ok(
                "ListRetentionEffects",
                json!({ "parent": REALM, "retention": rules(2) }),
            )
            .await;
        let mut effects = listed["effects"].as_array().cloned().unwrap_or_default();
        effects.sort_by_key(|effect| effect["name"].to_string());
        effects == expected
    })
    .await;
    let having = async |attribute: &str| {
        let mut count = 0;
        for name in all {
            count += usize::from(api.has_attribute(name, attribute).await);
        }
        count
    };
    assert_eq!(having("ip").await, 4);

    api.set_rule(REALM, "retention", rules(2)).await;
    eventually("two accounts have changed", async || having("ip").await <= 2).await;
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    assert_eq!(having("ip").await, 2);
    api.set_rule(REALM, "retention", rules(10)).await;
    eventually("the third has changed", async || having("ip").await == 1).await;
    assert!(api.has_attribute(&held, "ip").await);
    assert_eq!(having("plan").await, 4);
}

#[tokio::test]
async fn an_account_is_deleted_only_if_nothing_shows_that_it_is_needed() {
    let mut world = PrivacyCluster::new(1, false).await;
    let api = &world.api;
    let (held, banned) = (
        api.account(REALM, "held").await,
        api.account(REALM, "banned").await,
    );
    let with_item = api.account(REALM, "with-item").await;
    api.ok(
        "PlaceLegalHold",
        json!({ "name": held, "caseReference": "case 1" }),
    )
    .await;
    api.ok("AddRestriction", json!({ "name": banned, "code": "fraud" }))
        .await;
    let rules = json!({ "inactiveAccounts": "172800s", "accountsPerDayMax": 10 });
    api.set_rule(REALM, "retention", rules).await;

    let (api, _) = world.restart_after(30).await;
    let id = || Uuid::new_v7(Timestamp::from_unix(NoContext, ClockAhead(30).now().0 / 1_000, 0)).to_string();
    let login = json!({ "name": BOB, "result": "LOGIN_RESULT_SUCCESS", "method": "link", "requestId": id() });
    api.ok("RecordLogin", login).await;
    let item = crate::items::item(&with_item, "notes/a");
    api.ok("PutItem", json!({ "name": item, "json": "1", "requestId": id() }))
        .await;

    let (api, _) = world.restart_after(60).await;
    let state =
        async |name: &str| api.ok("GetAccount", json!({ "name": name })).await["account"]["state"].clone();
    eventually("it is deleted", async || {
        state(ANN).await == "ACCOUNT_STATE_PENDING_DELETION"
    })
    .await;
    for name in [BOB, &held, &with_item] {
        assert_eq!(state(name).await, "ACCOUNT_STATE_ACTIVE", "{name}");
    }
    assert_eq!(state(&banned).await, "ACCOUNT_STATE_SUSPENDED");
}

async fn set_address(api: &Api, account: &str) {
    let attributes = json!({ "ip": { "stringValue": "192.0.2.1" } });
    api.ok(
        "UpdateAccount",
        json!({ "account": { "name": account }, "setAttributes": attributes }),
    )
    .await;
}

async fn has_state(api: &Api, account: &str, state: &str) -> bool {
    api.ok("GetAccount", json!({ "name": account })).await["account"]["state"]
        == format!("ACCOUNT_STATE_{state}")
}

#[tokio::test]
async fn changes_that_the_cluster_makes_by_itself_are_no_activity() {
    let mut world = PrivacyCluster::new(1, false).await;
    let api = &world.api;
    let (locked, used) = (
        api.account(REALM, "locked").await,
        api.account(REALM, "used").await,
    );
    set_address(api, ANN).await;
    set_address(api, &used).await;
    let banned = api.account(REALM, "banned").await;
    api.ok(
        "AddRestriction",
        json!({ "name": banned, "code": "spam", "duration": "3600s" }),
    )
    .await;
    let item = crate::items::item(BOB, "notes/a");
    api.ok("PutItem", json!({ "name": item, "json": "1", "ttl": "3600s" }))
        .await;
    api.set_rule(REALM, "loginLockout", json!("1s")).await;
    api.set_rule(REALM, "loginFailuresMax", json!(1)).await;
    let rules =
        json!({ "inactiveAccounts": "172800s", "attributes": { "ip": "3600s" }, "accountsPerDayMax": 10 });
    api.set_rule(REALM, "retention", rules).await;

    let (api, _) = world.restart_after(30).await;
    let id = || Uuid::new_v7(Timestamp::from_unix(NoContext, ClockAhead(30).now().0 / 1_000, 0)).to_string();
    let login =
        json!({ "name": locked, "result": "LOGIN_RESULT_FAILURE", "method": "link", "requestId": id() });
    assert_eq!(
        api.ok("RecordLogin", login).await["state"],
        "ACCOUNT_STATE_SUSPENDED"
    );
    eventually("the attributes, the item and the lock have expired", async || {
        let has_attribute = api.has_attribute(ANN, "ip").await || api.has_attribute(&used, "ip").await;
        !has_attribute && api.usage(REALM).await[1] == 0 && has_state(&api, &locked, "ACTIVE").await
    })
    .await;
    let account = json!({ "name": used, "displayName": "Used" });
    api.ok(
        "UpdateAccount",
        json!({ "account": account, "updateMask": "displayName", "requestId": id() }),
    )
    .await;

    let (api, _) = world.restart_after(60).await;
    for name in [ANN, BOB, &locked] {
        eventually(name, async || has_state(&api, name, "PENDING_DELETION").await).await;
    }
    assert!(has_state(&api, &used, "ACTIVE").await);
    assert!(has_state(&api, &banned, "ACTIVE").await);
}

#[tokio::test]
async fn attributes_have_their_own_limit_and_a_backlog_raises_an_alarm() {
    let mut world = PrivacyCluster::new(1, false).await;
    let cem = world.api.account(REALM, "cem").await;
    let all = [ANN, BOB, &cem];
    for name in all {
        set_address(&world.api, name).await;
    }
    let (api, _) = world.restart_after(30).await;
    let mut rules = json!({ "inactiveAccounts": "86400s", "attributes": { "ip": "1s" } });
    (rules["accountsPerDayMax"], rules["attributeRemovalsPerDayMax"]) = (1.into(), 100.into());
    api.set_rule(REALM, "retention", rules.clone()).await;
    let counts = async || {
        let mut counts = [0; 2];
        for name in all {
            counts[0] += usize::from(has_state(&api, name, "PENDING_DELETION").await);
            counts[1] += usize::from(!api.has_attribute(name, "ip").await);
        }
        counts
    };
    eventually("it warns", async || api.has_alarm("RETENTION_BEHIND").await).await;
    eventually("one is deleted, and two have lost the attribute", async || {
        counts().await == [1, 2]
    })
    .await;

    rules["accountsPerDayMax"] = 3.into();
    api.set_rule(REALM, "retention", rules).await;
    eventually("all are deleted", async || counts().await == [3, 2]).await;
    eventually("the warning ends", async || {
        !api.has_alarm("RETENTION_BEHIND").await
    })
    .await;
}
