//! What a login service does, on nodes in one process.

mod safeguards;
mod second_factor;
mod sessions;

use futures::future::join_all;
use holdfast_accounts::testing::fake_password_hash;
use holdfast_wire::status::ErrorView;
use holdfast_wire::v1;
use holdfast_wire::v1::credential::Value;
use holdfast_wire::v1::record_login_request::Used;
use tonic::Code;

use crate::common::{Cluster, create, import_one, reason, request_id};

/// Starts three nodes and creates an account. Also returns the account's name.
async fn start_with_account() -> (Cluster, String) {
    let cluster = Cluster::started(3).await;
    let name = create_ann(&cluster).await;
    (cluster, name)
}

/// Creates an account and returns its name.
async fn create_ann(cluster: &Cluster) -> String {
    let created = cluster
        .accounts(1)
        .create_account(create("ann@example.com"))
        .await;
    created.unwrap().into_inner().account.unwrap().name
}

/// A made-up password hash that contains this word.
pub(crate) fn password(word: &str) -> Value {
    Value::PasswordHash(v1::PasswordHash {
        hash: fake_password_hash(word),
    })
}

pub(crate) fn add_credential(name: &str, value: Value) -> v1::AddCredentialRequest {
    v1::AddCredentialRequest {
        name: name.into(),
        credential: Some(v1::Credential {
            value: Some(value),
            ..v1::Credential::default()
        }),
        request_id: request_id(),
        context: None,
        account_etag: String::new(),
        kept_session: None,
        end_sessions: false,
    }
}

fn record_login(name: &str, result: v1::LoginResult) -> v1::RecordLoginRequest {
    v1::RecordLoginRequest {
        name: name.into(),
        result: result.into(),
        method: "password".into(),
        request_id: request_id(),
        ..v1::RecordLoginRequest::default()
    }
}

pub(crate) fn login_record_for(identifier: &str) -> v1::GetLoginRecordRequest {
    v1::GetLoginRecordRequest {
        parent: "realms/default".into(),
        identifier: identifier.into(),
        credential_kinds: vec![v1::CredentialKind::PasswordHash.into()],
        ..v1::GetLoginRecordRequest::default()
    }
}

/// The password hash in a login record.
fn hash_of(record: &v1::GetLoginRecordResponse) -> &str {
    match &record.credentials[0].value {
        Some(Value::PasswordHash(password)) => &password.hash,
        other => panic!("{other:?}"),
    }
}

/// A person logs in through any node. Only the login record has the hash.
#[tokio::test(flavor = "multi_thread")]
async fn a_login_reads_all_it_needs_at_once() {
    let (cluster, name) = start_with_account().await;
    let request = add_credential(&name, password("old"));
    let added = cluster
        .credentials(cluster.follower())
        .add_credential(request.clone())
        .await;
    let added = added.unwrap().into_inner();
    assert_eq!(added.revision, 2);
    let credential = added.credential.unwrap();
    assert_eq!(
        credential.value,
        Some(Value::PasswordHash(v1::PasswordHash::default())),
        "only login records have secrets"
    );
    // A retry returns the same credential, on any node.
    let again = cluster.credentials(1).add_credential(request).await;
    assert_eq!(again.unwrap().into_inner().credential, Some(credential));

    for node in 1..=3 {
        let record = cluster
            .credentials(node)
            .get_login_record(login_record_for("ANN@example.com"))
            .await;
        let record = record.unwrap().into_inner();
        assert_eq!(record.name, name);
        assert_eq!(record.state(), v1::AccountState::Active);
        assert_eq!(hash_of(&record), fake_password_hash("old"));
        assert_eq!(record.matched_identifier.unwrap().value, "ann@example.com");
    }
    let other_kinds = v1::GetLoginRecordRequest {
        credential_kinds: vec![v1::CredentialKind::Passkey.into()],
        ..login_record_for("ann@example.com")
    };
    let record = cluster.credentials(1).get_login_record(other_kinds).await;
    assert!(record.unwrap().into_inner().credentials.is_empty());
    let unknown = cluster
        .credentials(1)
        .get_login_record(login_record_for("bob"))
        .await;
    assert_eq!(reason(&unknown.unwrap_err()), "IDENTIFIER_NOT_FOUND");
}

/// A service that renews a session knows the account, but not what the person typed.
#[tokio::test(flavor = "multi_thread")]
async fn a_login_record_can_be_read_by_the_name_of_the_account() {
    let (cluster, name) = start_with_account().await;
    let mut credentials = cluster.credentials(2);
    credentials
        .add_credential(add_credential(&name, password("old")))
        .await
        .unwrap();
    let named = |name: &str| v1::GetLoginRecordRequest {
        name: name.into(),
        credential_kinds: vec![v1::CredentialKind::PasswordHash.into()],
        ..v1::GetLoginRecordRequest::default()
    };
    let record = credentials.get_login_record(named(&name)).await;
    let record = record.unwrap().into_inner();
    assert_eq!(hash_of(&record), fake_password_hash("old"));
    assert_eq!(
        (record.state(), record.matched_identifier),
        (v1::AccountState::Active, None)
    );
    let unknown = named("realms/default/accounts/unknown");
    let unknown = credentials.get_login_record(unknown).await.unwrap_err();
    assert_eq!(reason(&unknown), "ACCOUNT_NOT_FOUND");
    let both = v1::GetLoginRecordRequest {
        identifier: "ann@example.com".into(),
        ..named(&name)
    };
    let both = credentials.get_login_record(both).await.unwrap_err();
    assert_eq!(
        (both.code(), reason(&both).as_str()),
        (Code::InvalidArgument, "INVALID_FIELD")
    );
    assert_eq!(ErrorView::of(&both).unwrap().violations[0].field, "identifier");
}

/// A login service replaces the hash of the old password while the customer changes the password.
/// The new password stays.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_hash_does_not_replace_a_new_password() {
    let (cluster, name) = start_with_account().await;
    let mut credentials = cluster.credentials(1);
    let secret = Value::PasswordHash(v1::PasswordHash {
        hash: "hunter2".into(),
    });
    let pasted = credentials
        .add_credential(add_credential(&name, secret))
        .await
        .unwrap_err();
    assert_eq!(reason(&pasted), "INVALID_FIELD");
    assert!(!format!("{pasted:?}").contains("hunter2"));

    let added = credentials
        .add_credential(add_credential(&name, password("old")))
        .await;
    let credential = added.unwrap().into_inner().credential.unwrap();
    let replace = |word: &str| v1::ReplaceCredentialRequest {
        name: name.clone(),
        credential_id: credential.credential_id.clone(),
        credential: Some(v1::Credential {
            value: Some(password(word)),
            ..v1::Credential::default()
        }),
        etag: credential.etag.clone(),
        request_id: request_id(),
        context: None,
        kept_session: None,
        same_password: false,
    };
    let replaced = credentials.replace_credential(replace("new")).await;
    assert_eq!(replaced.unwrap().into_inner().revision, 3);
    let late = credentials.replace_credential(replace("late")).await.unwrap_err();
    assert_eq!(
        (late.code(), reason(&late).as_str()),
        (Code::Aborted, "ETAG_MISMATCH")
    );
    let record = credentials
        .get_login_record(login_record_for("ann@example.com"))
        .await;
    assert_eq!(hash_of(record.unwrap().get_ref()), fake_password_hash("new"));
}

/// Fifty failures at once count fifty, and the account's etag stays valid.
#[tokio::test(flavor = "multi_thread")]
async fn every_failed_login_counts_and_none_changes_the_account() {
    let (cluster, name) = start_with_account().await;
    let failures = (0..50_u64).map(|number| {
        let mut credentials = cluster.credentials(number % 3 + 1);
        let request = record_login(&name, v1::LoginResult::Failure);
        async move { credentials.record_login(request).await.unwrap() }
    });
    join_all(failures).await;
    let record = cluster
        .credentials(1)
        .get_login_record(login_record_for("ann@example.com"))
        .await;
    let activity = record.unwrap().into_inner().activity.unwrap();
    assert_eq!(activity.failures_since_success, 50);
    assert!(activity.last_success.is_none());

    let succeeded = cluster
        .credentials(2)
        .record_login(record_login(&name, v1::LoginResult::Success))
        .await;
    let activity = succeeded.unwrap().into_inner().activity.unwrap();
    assert_eq!(activity.failures_since_success, 0);
    assert_eq!(activity.last_success.unwrap().method, "password");
    let get = v1::GetAccountRequest {
        name,
        ..v1::GetAccountRequest::default()
    };
    let account = cluster
        .accounts(1)
        .get_account(get)
        .await
        .unwrap()
        .into_inner()
        .account;
    assert_eq!(account.unwrap().etag, "1");
}

/// Three logins use the same recovery code at once, and one of them succeeds.
#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_code_lets_one_login_in() {
    let (cluster, name) = start_with_account().await;
    let code = v1::RecoveryCode {
        hash: fake_password_hash("code"),
        use_time: None,
    };
    let codes = Value::RecoveryCodes(v1::RecoveryCodes { codes: vec![code] });
    let added = cluster
        .credentials(1)
        .add_credential(add_credential(&name, codes))
        .await;
    let credential_id = added.unwrap().into_inner().credential.unwrap().credential_id;
    let logins = (1..=3).map(|node| {
        let mut credentials = cluster.credentials(node);
        let request = v1::RecordLoginRequest {
            used: Some(Used::RecoveryCode(v1::RecoveryCodeUse {
                credential_id: credential_id.clone(),
                index: 0,
                ..Default::default()
            })),
            ..record_login(&name, v1::LoginResult::Success)
        };
        async move { credentials.record_login(request).await }
    });
    let (let_in, refused): (Vec<_>, Vec<_>) = join_all(logins).await.into_iter().partition(Result::is_ok);
    assert_eq!((let_in.len(), refused.len()), (1, 2));
    for refusal in refused {
        assert_eq!(reason(&refusal.unwrap_err()), "CREDENTIAL_USED");
    }

    let revoke = v1::RevokeCredentialRequest {
        name: name.clone(),
        credential_id,
        request_id: request_id(),
        context: None,
        account_etag: String::new(),
        kept_session: None,
    };
    cluster.credentials(2).revoke_credential(revoke).await.unwrap();
    let list = v1::ListCredentialsRequest {
        name,
        consistency: None,
    };
    let left = cluster
        .credentials(3)
        .list_credentials(list)
        .await
        .unwrap()
        .into_inner();
    assert!(left.credentials.is_empty());
}

/// An account and its password are one change. If the item is sent again, it has no further effect.
#[tokio::test(flavor = "multi_thread")]
async fn an_account_is_imported_with_its_password() {
    use v1::ImportAction::{Created, Skipped, Updated};
    use v1::ImportMode::{Create, Patch, Skip, Upsert};

    let cluster = Cluster::started(3).await;
    let item = |hash: String| v1::ImportItem {
        index: 1,
        account_id: "ann".into(),
        account: create("ann@example.com").account,
        credentials: vec![v1::Credential {
            value: Some(Value::PasswordHash(v1::PasswordHash { hash })),
            ..v1::Credential::default()
        }],
        ..Default::default()
    };
    let first = request_id();
    for (node, import_id, mode, word, (action, revision, stored)) in [
        (
            cluster.follower(),
            first.clone(),
            Create,
            "old",
            (Created, 1, "old"),
        ),
        (
            cluster.leader().unwrap(),
            first,
            Create,
            "old",
            (Created, 1, "old"),
        ),
        (1, request_id(), Upsert, "new", (Updated, 2, "new")),
        (2, request_id(), Patch, "new", (Skipped, 2, "new")),
        (3, request_id(), Patch, "newer", (Updated, 3, "newer")),
        (1, request_id(), Skip, "newest", (Skipped, 3, "newer")),
    ] {
        let item = item(fake_password_hash(word));
        let result = import_one(cluster.accounts(node), import_id, mode, item).await;
        let result = result.unwrap();
        assert_eq!(
            (result.action(), result.revision),
            (action, revision),
            "{result:?}"
        );
        let login = login_record_for("ann@example.com");
        let record = cluster.credentials(node).get_login_record(login).await;
        assert_eq!(hash_of(record.unwrap().get_ref()), fake_password_hash(stored));
    }

    let pasted = item("hunter2".into());
    let rejected = import_one(cluster.accounts(1), request_id(), Upsert, pasted).await;
    let rejected = rejected.unwrap();
    assert_eq!(rejected.reason(), v1::Reason::InvalidField);
    assert_eq!(rejected.violations[0].field, "credentials[0].password_hash.hash");
    assert!(!format!("{rejected:?}").contains("hunter2"));
}
