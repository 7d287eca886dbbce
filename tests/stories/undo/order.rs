//! An undo may be killed after any write. So no state in an account's history may let a person in
//! who was kept out both before and after.

use holdfast_tests::api;
use serde_json::{Value, json};

use super::kinds::{HASH, stage_with};
use super::{Stage, call, now};

/// What each log entry since this time has set (`+`) or removed (`-`).
async fn writes(stage: &Stage, account: &str, since: &str) -> Vec<String> {
    let past = stage
        .ok(&format!(
            "account past {account} place --since {since} --all ROOT"
        ))
        .await;
    let write = |line: &str| {
        let change = &line.parse::<Value>().unwrap()["changes"][0];
        let field = change["field"].as_str().unwrap().split('#').next().unwrap();
        format!("{}{field}", if change["to"].is_null() { '-' } else { '+' })
    };
    past.stdout.lines().map(write).collect()
}

/// Gives Ada a second factor, and returns its id.
async fn add_totp(stage: &Stage) -> String {
    let (client, name) = (stage.cluster.client(), api::account_name("ada"));
    let totp = json!({ "totp": { "secret": "c3RhbmQtaW4gZm9yIGEgc2VjcmV0" } });
    let added = call!(client, add_credential, { "name": name, "credential": totp });
    added.unwrap().credential.unwrap().credential_id
}

async fn add_passkey_as_job(stage: &Stage, account: &str) {
    let (client, name) = (stage.cluster.client(), api::account_name(account));
    let key = json!({ "passkey": { "raw_id": "AQID", "public_key": "pQECAyYgAQ==" } });
    let by = json!({ "actor": "job" });
    call!(client, add_credential, { "name": name, "credential": key, "context": by }).unwrap();
}

#[tokio::test]
async fn an_account_is_deleted_or_banned_at_every_moment() {
    let mut stage = stage_with(&["ada", "bob", "cem", "dan", "eve"]).await;
    stage.back_up().await;
    for (id, deleter) in [("ada", "job"), ("bob", "job"), ("eve", "owner")] {
        let lines = format!(
            "account restrict {id} fraud
            account unrestrict {id} fraud --actor job
            account delete {id} --actor {deleter}"
        );
        stage.script("", &lines).await;
    }
    for id in ["cem", "dan"] {
        let lines = format!(
            "account delete {id}
            account undelete {id} --actor job
            account restrict {id} fraud --actor job"
        );
        stage.script("", &lines).await;
    }
    let since = now().await;
    // Bob and Dan get the first write of an undo that is then killed.
    let (client, name) = (stage.cluster.client(), api::account_name("bob"));
    let ban =
        async |etag: &str| call!(client, add_restriction, { "name": name, "code": "fraud", "etag": etag });
    assert_eq!(ban("3").await.unwrap_err().reason, "ETAG_MISMATCH");
    ban("4").await.unwrap();
    stage.ok("account delete dan").await;

    stage.ok("UNDO --by-actor job --lift-restrictions --apply").await;
    let (back, gone) = (
        ["+restrictions.fraud", "-deletion"],
        ["+deletion", "-restrictions.fraud"],
    );
    for (id, expected) in [
        ("ada", &back[..]),
        ("bob", &back),
        ("cem", &gone),
        ("dan", &gone),
        ("eve", &back[..1]),
    ] {
        assert_eq!(writes(&stage, id, &since).await, expected, "{id}");
    }
    assert_eq!(stage.count("has:restrictions.fraud").await, 2);
    assert_eq!(stage.count("lacks:restrictions.fraud").await, 0);
}

#[tokio::test]
async fn a_second_factor_comes_back_before_the_password() {
    let mut stage = stage_with(&["ada"]).await;
    stage.back_up().await;
    let (client, name) = (stage.cluster.client(), api::account_name("ada"));
    for credential in [
        json!({ "password_hash": { "hash": HASH } }),
        json!({ "totp": { "secret": "c3RhbmQtaW4gZm9yIGEgc2VjcmV0" } }),
    ] {
        let added = call!(client, add_credential, { "name": name, "credential": credential });
        let id = added.unwrap().credential.unwrap().credential_id;
        stage.ok(&format!("credential revoke ada {id} --actor job")).await;
    }
    let since = now().await;
    stage
        .ok("UNDO --by-actor job ROOT --restore-credentials --apply")
        .await;
    assert_eq!(
        writes(&stage, "ada", &since).await,
        ["+credentials.totp", "+credentials.password"]
    );
}

#[tokio::test]
async fn an_account_without_its_second_factor_is_undeleted_only_under_a_restriction() {
    let mut stage = stage_with(&["ada"]).await;
    stage.back_up().await;
    let id = add_totp(&stage).await;
    let job = format!("credential revoke ada {id}\naccount delete ada");
    stage.script("--actor job", &job).await;
    let since = now().await;
    let undo = "UNDO --by-actor job ROOT --apply";
    for option in ["", "--restore-credentials"] {
        let left = stage.ends(7, &format!("{undo} {option}")).await;
        assert!(left.stdout.contains("UNPROTECTED"), "{}", left.stdout);
    }
    stage.ok("account restrict ada repair --etag 4").await;
    stage.ok(&format!("{undo} --restore-credentials")).await;
    assert_eq!(
        writes(&stage, "ada", &since).await,
        ["+restrictions.repair", "-deletion", "+credentials.totp"]
    );
}

#[tokio::test]
async fn a_merge_does_not_hide_a_lost_second_factor() {
    let mut stage = stage_with(&["ada", "bob"]).await;
    stage.back_up().await;
    let id = add_totp(&stage).await;
    let job = format!("credential revoke ada {id}\naccount merge ada bob\naccount delete ada");
    stage.script("--actor job", &job).await;
    let left = stage.ends(7, "UNDO --by-actor job ROOT --apply").await;
    assert!(left.stdout.contains("UNPROTECTED"), "{}", left.stdout);
}

#[tokio::test]
async fn a_restriction_stays_until_the_second_factor_is_back() {
    let mut stage = stage_with(&["ada"]).await;
    stage.back_up().await;
    let id = add_totp(&stage).await;
    let job = format!("account restrict ada stale\ncredential revoke ada {id}\naccount delete ada");
    stage.script("--actor job", &job).await;
    let since = now().await;
    let undo = "UNDO --by-actor job ROOT --lift-restrictions --apply";
    stage.ends(7, undo).await;
    stage.ok(&format!("{undo} --restore-credentials")).await;
    assert_eq!(
        writes(&stage, "ada", &since).await,
        ["-deletion", "+credentials.totp", "-restrictions.stale"]
    );
}

#[tokio::test]
async fn a_second_factor_stays_until_one_of_another_kind_is_back() {
    let mut stage = stage_with(&["ada"]).await;
    stage.back_up().await;
    let id = add_totp(&stage).await;
    add_passkey_as_job(&stage, "ada").await;
    stage.ok(&format!("credential revoke ada {id} --actor job")).await;
    let since = now().await;
    let undo = "UNDO --by-actor job ROOT --apply";
    stage.ends(7, undo).await;
    stage.ok(&format!("{undo} --restore-credentials")).await;
    assert_eq!(
        writes(&stage, "ada", &since).await,
        ["+credentials.totp", "-credentials.passkey", "-sessions"]
    );
}

#[tokio::test]
async fn a_survivor_is_not_undeleted_with_a_passkey_of_the_job() {
    let mut stage = stage_with(&["ada", "bob"]).await;
    stage.back_up().await;
    add_passkey_as_job(&stage, "bob").await;
    let job = "account merge ada bob\naccount delete ada";
    stage.script("--actor job", job).await;
    let left = stage.ends(7, "UNDO --by-actor job ROOT --apply").await;
    assert!(left.stdout.contains("UNPROTECTED"), "{}", left.stdout);
}
