//! Codes with a purpose, whole passkeys and time steps, through the API.

use holdfast_accounts::testing::fake_password_hash;
use holdfast_wire::v1;
use holdfast_wire::v1::credential::Value;
use holdfast_wire::v1::record_login_request::Used;
use tonic::Status;

use super::{add_credential, hash_of, login_record_for, record_login, start_with_account};
use crate::common::{Cluster, create, password_code_request, reason, request_id};

fn passkey(raw_id: &str) -> v1::Passkey {
    v1::Passkey {
        raw_id: raw_id.as_bytes().to_vec().into(),
        public_key: vec![0xa5].into(),
        ..v1::Passkey::default()
    }
}

async fn find_by_passkey(cluster: &Cluster, raw_id: &str) -> Result<v1::GetLoginRecordResponse, Status> {
    let request = v1::GetLoginRecordRequest {
        parent: "realms/default".into(),
        passkey_raw_id: raw_id.as_bytes().to_vec().into(),
        credential_kinds: vec![v1::CredentialKind::Passkey.into()],
        ..v1::GetLoginRecordRequest::default()
    };
    let record = cluster
        .credentials(cluster.follower())
        .get_login_record(request)
        .await;
    record.map(tonic::Response::into_inner)
}

async fn create_bob(cluster: &Cluster) -> String {
    let created = cluster
        .accounts(1)
        .create_account(create("bob@example.com"))
        .await;
    created.unwrap().into_inner().account.unwrap().name
}

/// Anyone can request any number of reset links. The newest works, and no older one does after it.
#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_many_links_sets_the_password() {
    let (cluster, name) = start_with_account().await;
    let mut identifiers = cluster.identifiers(cluster.follower());
    let mut codes = Vec::new();
    for _ in 0..34 {
        let created = identifiers
            .create_verification_code(password_code_request(&name))
            .await;
        codes.push(created.unwrap().into_inner().code);
    }
    let redeem = |code: &str, word: &str| v1::RedeemVerificationCodeRequest {
        name: name.clone(),
        code: code.into(),
        purpose: v1::CodePurpose::SetPassword.into(),
        password_hash: Some(v1::PasswordHash {
            hash: fake_password_hash(word),
        }),
        request_id: request_id(),
        context: None,
        read_mask: None,
    };
    let newest = redeem(&codes[33], "new");
    for _retry in 0..2 {
        identifiers
            .redeem_verification_code(newest.clone())
            .await
            .unwrap();
    }
    for (at, expected) in [
        (1, "VERIFICATION_CODE_NOT_FOUND"),
        (2, "VERIFICATION_CODE_EXPIRED"),
        (33, "VERIFICATION_CODE_USED"),
    ] {
        let late = identifiers
            .redeem_verification_code(redeem(&codes[at], "old"))
            .await;
        assert_eq!(reason(&late.unwrap_err()), expected, "code {at}");
    }
    let request = v1::GetLoginRecordRequest {
        read_mask: Some(prost_types::FieldMask {
            paths: vec!["identifiers".into()],
        }),
        ..login_record_for("ann@example.com")
    };
    let record = cluster
        .credentials(1)
        .get_login_record(request)
        .await
        .unwrap()
        .into_inner();
    assert_eq!(hash_of(&record), fake_password_hash("new"));
    let account = record.account.unwrap();
    assert_eq!(
        account.identifiers[0].verification.as_ref().unwrap().method,
        "email_link"
    );
    assert!(account.etag.is_empty(), "the mask does not name it");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_passkey_keeps_its_whole_record_and_leads_to_its_account() {
    let (cluster, ann) = start_with_account().await;
    let mut credentials = cluster.credentials(2);
    let whole = v1::Passkey {
        backup_eligible: Some(true),
        backup_state: Some(false),
        user_verified: Some(false),
        aaguid: vec![7; 16].into(),
        user_handle: "ann".into(),
        rp_id: "example.com".into(),
        attestation_object: vec![0xa3].into(),
        attestation_client_data_json: "{}".into(),
        ..passkey("key")
    };
    let added = credentials
        .add_credential(add_credential(&ann, Value::Passkey(whole.clone())))
        .await;
    let added = added.unwrap().into_inner().credential.unwrap();
    assert!(matches!(added.value, Some(Value::Passkey(shown)) if shown.attestation_object.is_empty()));
    let used = v1::PasskeyUse {
        credential_id: added.credential_id,
        backup_state: Some(true),
        user_verified: true,
        ..v1::PasskeyUse::default()
    };
    let request = v1::RecordLoginRequest {
        used: Some(Used::Passkey(used)),
        ..record_login(&ann, v1::LoginResult::Success)
    };
    credentials.record_login(request).await.unwrap();

    let bob = create_bob(&cluster).await;
    let twice = credentials
        .add_credential(add_credential(&bob, Value::Passkey(passkey("key"))))
        .await;
    assert_eq!(reason(&twice.unwrap_err()), "CREDENTIAL_EXISTS");
    let merge = v1::MergeAccountsRequest {
        name: bob.clone(),
        merged_account: ann.clone(),
        request_id: request_id(),
        context: None,
        read_mask: None,
        keep_survivor_values: false,
    };
    cluster.lifecycle(1).merge_accounts(merge).await.unwrap();
    let record = find_by_passkey(&cluster, "key").await.unwrap();
    assert_eq!(record.name, bob);
    let expected = v1::Passkey {
        backup_state: Some(true),
        user_verified: Some(true),
        ..whole
    };
    assert_eq!(record.credentials[0].value, Some(Value::Passkey(expected)));
    assert!(record.credentials[0].last_use_time.is_some());
    let old_id = v1::GetLoginRecordRequest {
        name: ann,
        ..v1::GetLoginRecordRequest::default()
    };
    let record = credentials.get_login_record(old_id).await.unwrap().into_inner();
    assert_eq!(record.merged_into, bob);
}
