//! Sessions that the store ends. Calls go to a follower, which forwards the changes.

use std::time::Duration;

use holdfast_accounts::testing::fake_password_hash;
use holdfast_types::RowKind;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{ANN, BOB, REALM, count_rows, item};
use crate::common::json::Api;
use crate::common::{Cluster, request_id};

const NOT_FOUND: &str = "ITEM_NOT_FOUND";

pub(super) fn session_collections() -> Value {
    json!({ "sessions": { "sessions": true, "defaultTtl": "1800s" }, "notes": {} })
}

pub(super) async fn start_cluster(nodes: u64) -> (Cluster, Api) {
    let (cluster, api) = super::start_cluster(nodes).await;
    api.set_rule(REALM, "collections", session_collections()).await;
    (cluster, api)
}

pub(super) fn password(word: &str) -> Value {
    json!({ "passwordHash": { "hash": fake_password_hash(word) } })
}

impl Api {
    async fn login_record(&self, name: &str) -> Value {
        let kinds = ["CREDENTIAL_KIND_PASSWORD_HASH"];
        self.ok(
            "GetLoginRecord",
            json!({ "name": name, "credentialKinds": kinds }),
        )
        .await
    }

    pub(super) async fn stamp(&self, name: &str) -> Value {
        self.login_record(name).await["sessionStamp"].take()
    }

    pub(super) async fn log_in(&self, name: &str, key: &str) {
        let session = json!({ "collection": "sessions", "key": key, "json": "1", "sessionStamp": self.stamp(name).await });
        let login = json!({ "name": name, "result": "LOGIN_RESULT_SUCCESS", "method": "password", "session": session });
        self.ok("CompleteLogin", login).await;
    }

    /// Whether a session exists. Asserts that every way to read it agrees.
    pub(super) async fn has_session(&self, name: &str, key: &str) -> bool {
        let place = format!("sessions/{key}");
        let is_found = self.look_up(REALM, &place).await != NOT_FOUND;
        assert_eq!(self.get(name, &place).await == "1", is_found);
        assert_eq!(
            self.get(&format!("{REALM}/accounts/-"), &place).await == "1",
            is_found
        );
        let all = self.list(&format!("{REALM}/accounts/-"), "sessions", "").await;
        assert_eq!(all.contains(&format!("{key}=1")), is_found);
        is_found
    }

    pub(super) async fn give_password(&self, name: &str, word: &str) -> Value {
        let request = json!({ "name": name, "credential": password(word) });
        self.ok("AddCredential", request).await["credential"]["credentialId"].take()
    }

    async fn reset_request(&self, name: &str) -> Value {
        let id = name.rsplit('/').next().unwrap();
        let email = json!({ "kind": "IDENTIFIER_KIND_EMAIL", "value": format!("{id}@example.com") });
        let request = json!({ "name": name, "identifier": email, "method": "mail", "purpose": "CODE_PURPOSE_SET_PASSWORD" });
        let code = self.ok("CreateVerificationCode", request).await["code"].take();
        json!({ "name": name, "code": code, "purpose": "CODE_PURPOSE_SET_PASSWORD", "passwordHash": { "hash": fake_password_hash("reset") } })
    }
}

/// Events, each with whether it ends the sessions of `$A`. `$B` is another account, and `$P` the
/// password of `$A`.
fn session_events() -> Vec<(bool, Vec<(&'static str, Value)>)> {
    let named = |verb| (verb, json!({ "name": "$A" }));
    let with = |verb, mut request: Value| {
        request["name"] = "$A".into();
        (verb, request)
    };
    let google = json!({ "kind": "IDENTIFIER_KIND_EXTERNAL", "issuer": "https://g.example", "value": "$P" });
    let changed = |change: Value| with("ChangeIdentifiers", json!({ "changes": [change] }));
    let ban = |code| with("AddRestriction", json!({ "code": code }));
    let replaced = |same| json!({ "credentialId": "$P", "etag": "1", "credential": password("new"), "samePassword": same });
    let absorb = with("MergeAccounts", json!({ "mergedAccount": "$B" }));
    let codes = json!({ "recoveryCodes": { "codes": [{ "hash": fake_password_hash("code") }] } });
    let banned_b = ("AddRestriction", json!({ "name": "$B", "code": "fraud" }));
    let lift = with("RemoveRestriction", json!({ "code": "fraud" }));
    vec![
        (true, vec![ban("fraud"), lift.clone()]),
        (true, vec![with("ReplaceCredential", replaced(false))]),
        (
            true,
            vec![with("RevokeCredential", json!({ "credentialId": "$P" }))],
        ),
        (true, vec![named("DeleteAccount"), named("UndeleteAccount")]),
        (true, vec![named("EndSessions")]),
        (
            true,
            vec![
                changed(json!({ "add": google })),
                changed(json!({ "remove": google })),
            ],
        ),
        (
            true,
            vec![
                ("MergeAccounts", json!({ "name": "$B", "mergedAccount": "$A" })),
                named("UndoMerge"),
            ],
        ),
        (true, vec![absorb.clone(), ("UndoMerge", json!({ "name": "$B" }))]),
        (true, vec![banned_b, absorb.clone(), lift]),
        (
            true,
            vec![("EndRealmSessions", json!({ "name": REALM, "confirm": "default" }))],
        ),
        (false, vec![absorb]),
        (false, vec![with("ReplaceCredential", replaced(true))]),
        (false, vec![with("AddCredential", json!({ "credential": codes }))]),
        (false, vec![changed(json!({ "add": google }))]),
        (
            false,
            vec![
                ban("login_failures"),
                with("RemoveRestriction", json!({ "code": "login_failures" })),
            ],
        ),
        (
            false,
            vec![with("PlaceLegalHold", json!({ "caseReference": "c" }))],
        ),
        (false, vec![("EndSessions", json!({ "name": "$B" }))]),
    ]
}

#[tokio::test(start_paused = true)]
async fn only_the_listed_events_end_sessions_and_their_stamp() {
    let (_cluster, api) = start_cluster(3).await;
    for (at, (ends, calls)) in session_events().into_iter().enumerate() {
        let (a, b) = (
            api.account(REALM, &format!("a{at}")).await,
            api.account(REALM, &format!("b{at}")).await,
        );
        let (id, key) = (api.give_password(&a, "old").await, format!("k{at}"));
        api.log_in(&a, &key).await;
        api.put(&a, "notes/n", 2).await;
        let stamp = api.stamp(&a).await;
        assert_ne!(stamp, api.stamp(&b).await);
        for (verb, request) in &calls {
            let text = request.to_string().replace("$A", &a).replace("$B", &b);
            api.ok(verb, text.replace("$P", id.as_str().unwrap()).parse().unwrap())
                .await;
        }
        assert_eq!(api.has_session(&a, &key).await, !ends, "{calls:?}");
        let late =
            json!({ "name": item(&a, &format!("sessions/late{at}")), "json": "1", "sessionStamp": stamp });
        let refusal = api.call("PutItem", late).await.err().map(|error| error.reason);
        assert_eq!(
            refusal.as_deref(),
            ends.then_some("SESSION_STAMP_OUTDATED"),
            "{calls:?}"
        );
        // The first login after sessions were ended must be valid, and must not revive the ended
        // sessions.
        api.log_in(&a, &format!("next{at}")).await;
        assert!(api.has_session(&a, &format!("next{at}")).await);
        assert_eq!(api.has_session(&a, &key).await, !ends, "{calls:?}");
        assert_eq!(api.get(&a, "notes/n").await, "2");
    }
}

#[tokio::test(start_paused = true)]
async fn a_code_that_sets_a_first_password_ends_sessions_and_a_rehash_ends_nothing() {
    let (_cluster, api) = start_cluster(1).await;
    api.log_in(ANN, "stranger").await;
    api.ok("RedeemVerificationCode", api.reset_request(ANN).await)
        .await;
    assert!(!api.has_session(ANN, "stranger").await);

    let id = api.give_password(BOB, "old").await;
    let login = json!({ "name": BOB, "result": "LOGIN_RESULT_SUCCESS", "method": "password", "password": { "credentialId": id } });
    api.ok("RecordLogin", login).await;
    let (code, used) = (
        api.reset_request(BOB).await,
        api.login_record(BOB).await["credentials"][0]["lastUseTime"].take(),
    );
    let mut rehash =
        json!({ "name": BOB, "credentialId": id, "credential": password("new"), "samePassword": true });
    assert_eq!(
        api.fails("ReplaceCredential", rehash.clone()).await,
        "INVALID_FIELD etag"
    );
    rehash["etag"] = "1".into();
    api.ok("ReplaceCredential", rehash).await;
    let now = api.login_record(BOB).await["credentials"][0].take();
    assert!(used.is_string() && now["lastUseTime"] == used);
    assert_eq!(now["passwordHash"]["hash"], fake_password_hash("new"));
    api.ok("RedeemVerificationCode", code).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_password_keeps_one_live_session_of_its_own_account() {
    let (_cluster, api) = start_cluster(3).await;
    let id = api.give_password(ANN, "old").await;
    for (name, key) in [(ANN, "phone"), (ANN, "thief"), (BOB, "bob")] {
        api.log_in(name, key).await;
    }
    let change = |word, collection, key| {
        let kept = json!({ "collection": collection, "key": key });
        json!({ "name": ANN, "credentialId": id, "credential": password(word), "keptSession": kept })
    };
    let refused = api
        .fails("ReplaceCredential", change("a", "notes", "phone"))
        .await;
    assert_eq!(refused, "INVALID_FIELD kept_session.collection");
    api.ok("ReplaceCredential", change("a", "sessions", "phone"))
        .await;
    assert!(api.has_session(ANN, "phone").await && !api.has_session(ANN, "thief").await);
    for (word, key) in [("b", "thief"), ("c", "bob")] {
        api.ok("ReplaceCredential", change(word, "sessions", key)).await;
        assert!(api.list(ANN, "sessions", "").await.is_empty());
    }
    assert!(api.has_session(BOB, "bob").await);
}

#[tokio::test(start_paused = true)]
async fn a_write_needs_a_stamp_or_a_live_session_and_a_lifetime() {
    let (cluster, api) = start_cluster(3).await;
    let (name, stamp) = (item(ANN, "sessions/a"), api.stamp(ANN).await);
    let put = |stamp: &Value| json!({ "name": name, "json": "1", "sessionStamp": stamp });
    let rotation = |old: &str, new: &[&str]| {
        let puts = new
            .iter()
            .map(|key| json!({ "collection": "sessions", "key": key, "json": "1" }));
        let writes = puts.chain([json!({ "collection": "sessions", "key": old, "delete": true })]);
        json!({ "name": ANN, "writes": Vec::from_iter(writes) })
    };
    let restored = json!({ "name": name, "json": "1", "sessionStamp": stamp, "restoredUpdateTime": "2020-01-01T00:00:00Z" });
    let misplaced = json!({ "name": item(ANN, "notes/a"), "json": "1", "sessionStamp": stamp });
    for (verb, request, reason) in [
        ("PutItem", put(&"".into()), "SESSION_STAMP_MISSING"),
        (
            "IncrementItem",
            json!({ "name": name, "delta": 1 }),
            "SESSION_STAMP_MISSING",
        ),
        ("Transact", rotation("none", &["a"]), "SESSION_STAMP_MISSING"),
        ("PutItem", put(&api.stamp(BOB).await), "SESSION_STAMP_OUTDATED"),
        ("PutItem", put(&"7".into()), "INVALID_FIELD session_stamp"),
        ("PutItem", restored, "SESSION_LIFETIME_MISSING"),
        ("PutItem", misplaced, "INVALID_FIELD session_stamp"),
    ] {
        assert_eq!(api.fails(verb, request).await, reason);
    }
    assert_eq!(count_rows(&cluster, RowKind::Item), 0);

    api.ok("PutItem", put(&stamp)).await;
    let endless = json!({ "name": name, "removeExpiry": true });
    assert_eq!(api.fails("UpdateItem", endless).await, "SESSION_LIFETIME_MISSING");
    assert_eq!(
        api.fails("Transact", rotation("a", &["b", "c"])).await,
        "SESSION_STAMP_MISSING"
    );

    let lockout = json!({ "name": ANN, "code": "login_failures" });
    api.ok("AddRestriction", lockout).await;
    assert_eq!(api.fails("PutItem", put(&stamp)).await, "STATE_FORBIDS");
    api.ok("PutItem", put(&"".into())).await;
    api.ok("Transact", rotation("a", &["b"])).await;
    let extension = json!({ "name": item(&format!("{REALM}/accounts/-"), "sessions/b"), "ttl": "60s" });
    api.ok("UpdateItem", extension.clone()).await;
    let check = json!({ "parent": REALM, "collection": "sessions", "key": "b", "readMask": "restrictions" });
    let found = api.ok("LookupItem", check).await;
    assert_eq!(found["isSession"], true);
    assert_eq!(found["account"]["restrictions"][0]["code"], "login_failures");
    assert!(found["account"]["identifiers"].is_null());

    api.ok("EndSessions", json!({ "name": ANN })).await;
    assert_eq!(api.fails("UpdateItem", extension).await, NOT_FOUND);
    assert_eq!(
        api.fails("Transact", rotation("b", &["c"])).await,
        "SESSION_STAMP_MISSING"
    );
}

#[tokio::test(start_paused = true)]
async fn ended_sessions_free_their_keys_their_places_and_their_rows() {
    let (cluster, api) = start_cluster(1).await;
    let few = json!({ "sessions": { "itemsMax": 1, "defaultTtl": "1800s" } });
    api.set_rule(REALM, "collections", few).await;
    api.log_in(ANN, "a").await;
    let end = json!({ "name": ANN, "requestId": request_id() });
    api.ok("EndSessions", end.clone()).await;
    api.log_in(BOB, "a").await;
    api.log_in(ANN, "b").await;
    api.ok("EndSessions", end).await;
    assert!(api.has_session(ANN, "b").await, "a retry ends no later session");
    sleep(Duration::from_secs(10)).await;
    assert_eq!(count_rows(&cluster, RowKind::Item), 2);
    assert_eq!(api.look_up(REALM, "sessions/a").await, "bob=1");
    assert!(
        api.list(ANN, "-", "").await.is_empty(),
        "an export has no sessions"
    );

    api.ok("EndRealmSessions", json!({ "name": REALM, "confirm": "default" }))
        .await;
    api.ok(
        "PurgeAccount",
        json!({ "name": BOB, "context": { "reason": "asked" } }),
    )
    .await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(count_rows(&cluster, RowKind::Item), 1);
    sleep(Duration::from_secs(1_800)).await;
    assert_eq!(
        (count_rows(&cluster, RowKind::Item), api.usage(REALM).await[1]),
        (0, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn no_collection_becomes_one_of_sessions_or_stops_being_one() {
    let (_cluster, api) = start_cluster(1).await;
    let wrong = async |name: &str, rules: Value| {
        let mut all = session_collections();
        all[name] = rules;
        let error = api.try_rule(REALM, "collections", all).await.unwrap_err();
        error.violations[0].field.rsplit('.').next().unwrap().to_owned()
    };
    let sessions = |field: &str, value: Value| json!({ "sessions": true, "defaultTtl": "60s", field: value });
    api.put(ANN, "notes/n", 1).await;
    for (name, rules, field) in [
        ("notes", sessions("feed", false.into()), "sessions"),
        ("sessions", json!({ "sessions": false }), "sessions"),
        ("new", json!({ "sessions": true }), "default_ttl"),
        ("new", sessions("feed", true.into()), "feed"),
        ("new", sessions("secret", false.into()), "secret"),
        ("new", sessions("uniqueKeys", false.into()), "unique_keys"),
        ("new", sessions("onMerge", "ON_MERGE_MOVE".into()), "on_merge"),
        ("new", sessions("owner", "COLLECTION_OWNER_REALM".into()), "owner"),
    ] {
        assert_eq!(wrong(name, rules).await, field);
    }
    api.log_in(ANN, "a").await;
    api.set_rule(REALM, "collections", json!({})).await;
    assert_eq!(wrong("notes", sessions("feed", false.into())).await, "sessions");
    api.set_rule(
        REALM,
        "collections",
        json!({ "sessions": { "uniqueKeys": true } }),
    )
    .await;
    assert!(!api.has_session(ANN, "a").await);
}
