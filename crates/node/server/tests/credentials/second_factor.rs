//! The store demands the second factor, keeps pending logins, and limits guesses.

use std::time::Duration;

use holdfast_accounts::testing::fake_password_hash;
use holdfast_types::LEVEL_MIN;
use serde_json::{Value, json};

use crate::common::Cluster;
use crate::common::json::Api;
use crate::common::stored::stopped_at_level;

const REALM: &str = "realms/default";
const ANN: &str = "realms/default/accounts/ann";

/// A login service for Ann, who has a password and recovery codes.
struct Service {
    api: Api,
    password: Value,
    codes: Value,
}

fn merged(mut request: Value, more: Value) -> Value {
    for (name, value) in more.as_object().unwrap() {
        request[name] = value.clone();
    }
    request
}

fn passkey(second_factor: bool) -> Value {
    json!({ "passkey": { "rawId": "a2V5", "publicKey": "pQ==", "secondFactor": second_factor } })
}

impl Service {
    async fn of(cluster: &Cluster) -> Self {
        let api = Api::of(cluster, cluster.follower());
        let rules = json!({ "sessions": true, "defaultTtl": "3600s", "itemsMax": 1, "evictOldest": true });
        api.set_rule(REALM, "collections", json!({ "sessions": rules }))
            .await;
        api.account(REALM, "ann").await;
        let mut service = Service {
            api,
            password: Value::Null,
            codes: Value::Null,
        };
        let codes: Vec<_> = (0..9)
            .map(|at| json!({ "hash": fake_password_hash(&format!("c{at}")) }))
            .collect();
        service.codes = service.add(json!({ "recoveryCodes": { "codes": codes } })).await;
        let id = service
            .add(json!({ "passwordHash": { "hash": fake_password_hash("a") } }))
            .await;
        service.password = json!({ "password": { "credentialId": id } });
        service
    }

    async fn with_totp(cluster: &Cluster) -> Self {
        let service = Self::of(cluster).await;
        service
            .add(json!({ "totp": { "secret": "MDEyMzQ1Njc4OTAxMjM0" } }))
            .await;
        service
    }

    async fn add(&self, credential: Value) -> Value {
        let request = json!({ "name": ANN, "credential": credential });
        self.api.ok("AddCredential", request).await["credential"]["credentialId"].take()
    }

    async fn record(&self) -> Value {
        self.api.ok("GetLoginRecord", json!({ "name": ANN })).await
    }

    /// `ok`, or the reason of the error.
    async fn result(&self, method: &str, request: Value) -> String {
        self.api
            .call(method, request)
            .await
            .map_or_else(|error| error.reason, |_| "ok".into())
    }

    async fn log_in(&self, proofs: Value) -> String {
        let stamp = self.record().await["sessionStamp"].take();
        let session = json!({ "collection": "sessions", "key": "k", "json": "1", "sessionStamp": stamp });
        let request =
            json!({ "name": ANN, "result": "LOGIN_RESULT_SUCCESS", "method": "any", "session": session });
        self.result("CompleteLogin", merged(request, proofs)).await
    }

    async fn report(&self, result: &str, more: Value) -> String {
        let request = json!({ "name": ANN, "result": format!("LOGIN_RESULT_{result}"), "method": "totp" });
        self.result("RecordLogin", merged(request, more)).await
    }

    /// Begins a pending login, and returns the fields that present it.
    async fn pend(&self, method: &str) -> Value {
        let request =
            json!({ "name": ANN, "method": method, "sessionStamp": self.record().await["sessionStamp"] });
        let token = self.api.ok("BeginLogin", request).await["pendingLogin"].take();
        json!({ "otherFactors": { "pendingLogin": token } })
    }

    async fn resume(&self, pending: &Value) -> String {
        let request = json!({ "parent": REALM, "pendingLogin": pending["otherFactors"]["pendingLogin"] });
        self.result("GetLoginRecord", request).await
    }

    fn code(&self, index: u32) -> Value {
        json!({ "recoveryCode": { "credentialId": self.codes, "index": index } })
    }
}

#[tokio::test(start_paused = true)]
async fn no_session_is_stored_without_each_factor() {
    let cluster = Cluster::started(3).await;
    let service = Service::of(&cluster).await;
    let key = service.add(passkey(false)).await;
    assert_eq!(service.record().await["secondFactorRequired"], false);
    assert_eq!(service.log_in(service.password.clone()).await, "ok");

    // Saving the passkey again without the flag does not turn the second factor off.
    for is_second in [true, false] {
        let request = json!({ "name": ANN, "credentialId": key, "credential": passkey(is_second) });
        service.api.ok("ReplaceCredential", request).await;
        assert_eq!(service.record().await["secondFactorRequired"], true);
    }
    let touch = |verified: bool| json!({ "passkey": { "credentialId": key, "userVerified": verified } });
    let other = |factors: Value| json!({ "otherFactors": factors });
    let verified = other(json!({ "firstFactorVerified": true }));
    for (proofs, is_enough) in [
        (json!({}), false),
        (service.password.clone(), false),
        (service.code(0), false),
        (touch(false), false),
        (verified.clone(), false),
        (
            merged(service.pend("google").await, service.password.clone()),
            false,
        ),
        (merged(service.pend("passkey").await, touch(false)), false),
        (merged(service.pend("google").await, touch(false)), true),
        (merged(service.password.clone(), service.code(0)), true),
        (merged(verified, service.code(1)), true),
        (touch(true), true),
        (other(json!({ "secondFactorVerified": true })), false),
        (
            other(json!({ "firstFactorVerified": true, "secondFactorVerified": true })),
            true,
        ),
        (other(json!({ "secondFactorWaiver": "trusted_device" })), true),
    ] {
        let expected = if is_enough { "ok" } else { "SECOND_FACTOR_REQUIRED" };
        assert_eq!(service.log_in(proofs.clone()).await, expected, "{proofs}");
    }
    assert_eq!(
        service.report("SUCCESS", service.password.clone()).await,
        "SECOND_FACTOR_REQUIRED"
    );
    assert_eq!(service.report("SUCCESS", service.code(2)).await, "ok");

    let stamp = service.record().await["sessionStamp"].take();
    let put =
        json!({ "name": format!("{ANN}/collections/sessions/items/p"), "json": "1", "sessionStamp": stamp });
    let write = json!({ "collection": "sessions", "key": "p", "json": "1", "sessionStamp": stamp });
    let transaction = json!({ "name": ANN, "writes": [write] });
    assert_eq!(
        service.result("Transact", transaction).await,
        "SECOND_FACTOR_REQUIRED"
    );
    for (why, expected) in [
        ("", "SECOND_FACTOR_REQUIRED"),
        ("No way", "INVALID_FIELD"),
        ("remembered", "ok"),
    ] {
        let put = merged(put.clone(), json!({ "secondFactorWaiver": why }));
        assert_eq!(service.result("PutItem", put).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pending_login_is_no_session_and_ends_in_three_ways() {
    let cluster = Cluster::started(3).await;
    let service = Service::with_totp(&cluster).await;
    let finish =
        async |pending: &Value, index| service.log_in(merged(pending.clone(), service.code(index))).await;
    let has_ended = async |pending: &Value| {
        assert_eq!(service.resume(pending).await, "PENDING_LOGIN_NOT_FOUND");
        assert_eq!(finish(pending, 8).await, "PENDING_LOGIN_NOT_FOUND");
    };
    let used = service.pend("password").await;
    assert_eq!(service.resume(&used).await, "ok");
    assert_eq!(finish(&used, 0).await, "ok");
    has_ended(&used).await;

    let expired = service.pend("password").await;
    let token = expired["otherFactors"]["pendingLogin"].as_str().unwrap();
    let lookup = |key: &str| json!({ "parent": REALM, "collection": "sessions", "key": key });
    assert_eq!(
        service.result("LookupItem", lookup(token)).await,
        "ITEM_NOT_FOUND"
    );
    assert_eq!(service.result("LookupItem", lookup("k")).await, "ok");
    for forged in [token.replace(".password.", ".google."), "a.b".into()] {
        has_ended(&json!({ "otherFactors": { "pendingLogin": forged } })).await;
    }
    tokio::time::sleep(Duration::from_secs(299)).await;
    assert_eq!(service.resume(&expired).await, "ok");
    tokio::time::sleep(Duration::from_secs(2)).await;
    has_ended(&expired).await;

    let (ended, stamp) = (
        service.pend("password").await,
        service.record().await["sessionStamp"].take(),
    );
    service.api.ok("EndSessions", json!({ "name": ANN })).await;
    has_ended(&ended).await;
    let late = json!({ "name": ANN, "method": "password", "sessionStamp": stamp });
    assert_eq!(service.result("BeginLogin", late).await, "SESSION_STAMP_OUTDATED");
}

#[tokio::test(start_paused = true)]
async fn ten_wrong_second_factors_lock_and_only_a_right_one_resets_them() {
    let cluster = Cluster::started(3).await;
    let service = Service::with_totp(&cluster).await;
    let state = async || service.record().await["state"].take();
    let unlock = json!({ "name": ANN, "code": "login_failures" });
    // A stranger has no first factor.
    for _ in 0..20 {
        assert_eq!(service.report("FAILURE", json!({})).await, "ok");
    }
    let mut pending = Value::Null;
    for _ in 0..10 {
        assert_eq!(state().await, "ACCOUNT_STATE_ACTIVE");
        let trusted = json!({ "otherFactors": { "secondFactorWaiver": "trusted_device" } });
        assert_eq!(
            service.log_in(merged(trusted, service.password.clone())).await,
            "ok"
        );
        pending = service.pend("password").await;
        assert_eq!(service.report("FAILURE", pending.clone()).await, "ok");
    }
    assert_eq!(service.resume(&pending).await, "STATE_FORBIDS");
    assert_eq!(
        service.log_in(merged(pending.clone(), service.code(0))).await,
        "STATE_FORBIDS"
    );

    service.api.ok("RemoveRestriction", unlock.clone()).await;
    service
        .report(
            "FAILURE",
            json!({ "otherFactors": { "firstFactorVerified": true } }),
        )
        .await;
    assert_eq!(state().await, "ACCOUNT_STATE_SUSPENDED");

    service.api.ok("RemoveRestriction", unlock).await;
    assert_eq!(service.log_in(merged(pending, service.code(0))).await, "ok");
    service.report("FAILURE", service.pend("password").await).await;
    assert_eq!(state().await, "ACCOUNT_STATE_ACTIVE");
}

#[tokio::test(start_paused = true)]
async fn only_a_past_login_is_recorded_for_a_banned_account() {
    let cluster = Cluster::started(3).await;
    let service = Service::with_totp(&cluster).await;
    service
        .api
        .ok("AddRestriction", json!({ "name": ANN, "code": "fraud" }))
        .await;
    let time = json!({ "time": "2020-01-01T00:00:00Z" });
    let past = json!({ "isPast": true });
    assert_eq!(service.report("SUCCESS", service.code(0)).await, "STATE_FORBIDS");
    assert_eq!(service.report("SUCCESS", time.clone()).await, "STATE_FORBIDS");
    assert_eq!(service.report("SUCCESS", past.clone()).await, "INVALID_FIELD");
    assert_eq!(service.report("SUCCESS", merged(past, time)).await, "ok");
}

#[tokio::test(start_paused = true)]
async fn updated_programs_work_before_the_upgrade_is_final_and_the_refusals_begin_then() {
    let mut cluster = stopped_at_level(LEVEL_MIN).await;
    for id in 1..=3 {
        cluster.start(id).await;
    }
    cluster.wait_ready().await;
    let service = Service::with_totp(&cluster).await;
    assert_eq!(service.log_in(service.password.clone()).await, "ok");
    assert_eq!(
        service
            .log_in(merged(service.pend("password").await, service.code(0)))
            .await,
        "ok"
    );
    service.api.ok("FinalizeUpgrade", json!({})).await;
    assert_eq!(
        service.log_in(service.password.clone()).await,
        "SECOND_FACTOR_REQUIRED"
    );
}
