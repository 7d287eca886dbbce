//! Consent, purpose keys and the export of a person.

use holdfast_wire::v1;
use holdfast_wire::v1::privacy_service_client::PrivacyServiceClient;
use serde_json::{Value, json};

use super::{ANN, BOB, PrivacyCluster, REALM, consent_request};
use crate::common::json::Api;
use crate::common::request_id;

impl Api {
    /// The keys of an account, each with whether it only decrypts.
    pub(super) async fn keys(&self, account: &str, purpose: &str) -> Vec<(Value, bool)> {
        let request = json!({ "parent": REALM, "names": [account], "purpose": purpose });
        let found = self.ok("BatchGetPurposeKeys", request).await;
        let keys = found["keys"].as_array().cloned().unwrap_or_default();
        assert_eq!(keys.is_empty(), found["notFoundNames"] == json!([account]));
        let key = |one: &Value| (one["key"].clone(), one["decryptOnly"] == true);
        keys.iter().map(key).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_lasts_as_long_as_the_consent_and_never_comes_again() {
    let PrivacyCluster { api, .. } = &PrivacyCluster::new(3, true).await;
    assert_eq!(api.keys(ANN, "ads").await, []);
    let mut grant = consent_request(ANN, "ads", "GRANTED");
    grant["requestId"] = request_id().into();
    api.ok("RecordConsent", grant.clone()).await;
    api.record_consent(ANN, "mail", "GRANTED").await;
    let (first, mail) = (api.keys(ANN, "ads").await, api.keys(ANN, "mail").await);
    assert!(first.len() == 1 && first != mail);

    // Consenting to a new version of the text keeps the purpose's key.
    api.record_consent(ANN, "ads", "GRANTED").await;
    assert_eq!(api.keys(ANN, "ads").await, first);
    api.ok(
        "PlaceLegalHold",
        json!({ "name": ANN, "caseReference": "case 1" }),
    )
    .await;
    api.record_consent(ANN, "ads", "WITHDRAWN").await;
    // A late retry of the grant does not undo the withdrawal.
    api.ok("RecordConsent", grant).await;
    assert_eq!(api.keys(ANN, "ads").await, []);
    let listed = api.ok("ListConsents", json!({ "name": ANN })).await;
    assert_eq!(listed["grantedPurposes"], json!(["mail"]));
    assert_eq!(listed["records"].as_array().unwrap().len(), 4);

    api.record_consent(ANN, "ads", "GRANTED").await;
    let second = api.keys(ANN, "ads").await;
    assert!(second.len() == 1 && second != first);
    assert_eq!(api.keys(ANN, "mail").await, mail);
    api.ok("LiftLegalHold", json!({ "name": ANN, "caseReference": "case 1" }))
        .await;
    api.erase(ANN).await;
    assert_eq!(api.keys(ANN, "mail").await, []);
}

#[tokio::test(start_paused = true)]
async fn keys_follow_a_merge_and_its_undoing() {
    let PrivacyCluster { api, .. } = &PrivacyCluster::new(1, true).await;
    for (account, purpose) in [(ANN, "ads"), (BOB, "ads"), (BOB, "mail")] {
        api.record_consent(account, purpose, "GRANTED").await;
    }
    let (of_ann, of_bob) = (api.keys(ANN, "ads").await, api.keys(BOB, "ads").await);
    api.ok("MergeAccounts", json!({ "name": ANN, "mergedAccount": BOB }))
        .await;
    let both = [of_ann[0].clone(), (of_bob[0].0.clone(), true)];
    assert_eq!(api.keys(ANN, "ads").await, both);
    assert_eq!(api.keys(BOB, "ads").await, both);

    api.record_consent(ANN, "mail", "WITHDRAWN").await;
    api.ok("UndoMerge", json!({ "name": BOB })).await;
    assert_eq!(api.keys(ANN, "ads").await, of_ann);
    assert_eq!(api.keys(BOB, "ads").await, of_bob);
    assert_eq!(api.keys(BOB, "mail").await, []);
}

#[tokio::test(start_paused = true)]
async fn a_merge_creates_and_destroys_keys_as_the_latest_decision_would() {
    let PrivacyCluster { api, .. } = &PrivacyCluster::new(1, true).await;
    let merge = json!({ "name": ANN, "mergedAccount": BOB });
    api.record_consent(ANN, "ads", "GRANTED").await;
    api.record_consent(BOB, "ads", "WITHDRAWN").await;
    api.record_consent(BOB, "mail", "GRANTED").await;
    let (ads, of_bob) = (api.keys(ANN, "ads").await, api.keys(BOB, "mail").await);
    api.ok("MergeAccounts", merge.clone()).await;
    let mail = api.keys(ANN, "mail").await;
    assert!(!mail[0].1 && mail[0] != of_bob[0]);
    assert_eq!(mail[1..], [(of_bob[0].0.clone(), true)]);

    api.ok("UndoMerge", json!({ "name": BOB })).await;
    // What services have encrypted during the merge stays readable for the account that has the
    // consent.
    assert_eq!(
        api.keys(BOB, "mail").await,
        [of_bob[0].clone(), (mail[0].0.clone(), true)]
    );
    assert!(api.ok("ListConsents", json!({ "name": ANN })).await["grantedPurposes"].is_null());
    for (purpose, lost) in [("ads", &ads[0]), ("mail", &mail[0])] {
        api.record_consent(ANN, purpose, "GRANTED").await;
        assert_ne!(&api.keys(ANN, purpose).await[0], lost, "{purpose}");
    }

    // The surviving account withdrew its consent later, which destroys the key that the merge
    // brings.
    api.record_consent(ANN, "mail", "WITHDRAWN").await;
    api.ok("MergeAccounts", merge).await;
    api.record_consent(ANN, "mail", "GRANTED").await;
    assert_eq!(api.keys(ANN, "mail").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_bad_decision_names_its_field() {
    let PrivacyCluster { api, .. } = &PrivacyCluster::new(1, false).await;
    for (field, value, expected) in [
        ("purpose", json!("unknown"), "INVALID_FIELD purpose"),
        ("decision", json!(0), "INVALID_FIELD decision"),
        ("textVersion", json!(""), "INVALID_FIELD text_version"),
        ("source", json!("x".repeat(129)), "INVALID_FIELD source"),
        ("name", json!(format!("{ANN}e")), "ACCOUNT_NOT_FOUND"),
    ] {
        let mut request = consent_request(ANN, "ads", "GRANTED");
        request[field] = value;
        assert_eq!(api.fails("RecordConsent", request).await, expected);
    }
    // A person can still withdraw after the purpose was removed.
    api.record_consent(ANN, "ads", "GRANTED").await;
    api.set_rule(REALM, "purposes", json!({})).await;
    api.record_consent(ANN, "ads", "WITHDRAWN").await;
}

#[tokio::test]
async fn an_export_has_the_whole_person_and_no_secret() {
    let PrivacyCluster { api, .. } = &PrivacyCluster::new(1, true).await;
    let collections = json!({ "notes": { "feed": true }, "tokens": { "readRoles": ["ROLE_LOGIN"] } });
    api.set_rule(REALM, "collections", collections).await;
    api.account(REALM, "cem").await;
    api.put(&format!("{REALM}/accounts/cem"), "notes/of-another", 1)
        .await;
    api.put(ANN, "tokens/hidden-key", 7_654_321).await;
    api.put(BOB, "notes/of-bob", 2).await;
    api.add_secret(BOB, "hidden-hash").await;
    api.record_consent(BOB, "ads", "GRANTED").await;
    api.ok("MergeAccounts", json!({ "name": ANN, "mergedAccount": BOB }))
        .await;
    api.get(ANN, "notes/of-bob").await;
    api.ok(
        "PlaceLegalHold",
        json!({ "name": ANN, "caseReference": "hidden-case" }),
    )
    .await;

    let all = export_person(api, BOB).await;
    let names = all.accounts.iter().map(|one| &one.account.as_ref().unwrap().name);
    assert!(names.eq([ANN, BOB]));
    assert_eq!(all.accounts[0].consents[0].merged_account, BOB);
    assert_eq!(
        all.accounts
            .iter()
            .map(|one| one.credentials.len())
            .sum::<usize>(),
        1
    );
    assert_eq!(all.withheld_collections, ["tokens"]);
    assert!(all.changes.len() >= 6, "{:?}", all.changes);
    let text = String::from_utf8_lossy(&prost::Message::encode_to_vec(&all)).into_owned();
    assert!(text.contains("of-bob") && text.contains("bob@example.com"));
    for absent in ["hidden", "7654321", "of-another"] {
        assert!(!text.contains(absent), "{absent}: {all:?}");
    }
}

async fn export_person(api: &Api, account: &str) -> v1::ExportPersonalDataResponse {
    let request = v1::ExportPersonalDataRequest {
        name: account.into(),
        ..Default::default()
    };
    let mut client = PrivacyServiceClient::new(api.client.clone());
    let mut stream = client.export_personal_data(request).await.unwrap().into_inner();
    let mut all = v1::ExportPersonalDataResponse::default();
    while let Some(part) = stream.message().await.unwrap() {
        prost::Message::merge(&mut all, &*prost::Message::encode_to_vec(&part)).unwrap();
    }
    all
}

#[tokio::test]
async fn an_export_withholds_unique_keys_unless_they_are_declared_public() {
    let PrivacyCluster { api, .. } = &PrivacyCluster::new(1, true).await;
    let rules = json!({ "keys": { "uniqueKeys": true }, "seats": { "uniqueKeys": true, "secret": false } });
    api.set_rule(REALM, "collections", rules).await;
    api.put(ANN, "keys/bearer-token", 1).await;
    api.put(ANN, "seats/family-1", 2).await;
    let all = export_person(api, ANN).await;
    assert_eq!(all.withheld_collections, ["keys"]);
    let names = Vec::from_iter(all.items.into_iter().map(|item| item.name)).join(" ");
    assert!(
        names.contains("family-1") && !names.contains("bearer-token"),
        "{names}"
    );
}

#[tokio::test]
async fn a_collection_says_whether_an_export_withholds_it() {
    let PrivacyCluster { api, .. } = &PrivacyCluster::new(1, true).await;
    let rules = json!({ "health": { "callers": ["clinic"], "secret": false }, "links": { "secret": true } });
    api.set_rule(REALM, "collections", rules).await;
    // An older client that does not know the setting leaves it unchanged.
    api.set_rule(
        REALM,
        "collections",
        json!({ "health": { "callers": ["clinic"] }, "links": {} }),
    )
    .await;
    api.put(ANN, "health/pulse", 61).await;
    api.put(ANN, "links/a", 1).await;
    let all = export_person(api, ANN).await;
    assert_eq!(all.withheld_collections, ["links"]);
    let values: Vec<_> = all.items.into_iter().map(|item| item.value).collect();
    assert_eq!(values, [Some(v1::item::Value::Json("61".into())), None]);
}
