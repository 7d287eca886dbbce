//! Checks requests about credentials, and that their secrets appear only in login records.

use holdfast_accounts::limits::IDENTIFIER_BYTES_MAX;
use holdfast_accounts::{LoginName, Operation};
use holdfast_types::{AccountId, CredentialKind, Millis};
use holdfast_wire::convert::credentials::{self, LoginAccountSelector};
use holdfast_wire::convert::import;
use holdfast_wire::v1::credential::Value;
use holdfast_wire::{internal, v1};
use prost::Message as _;

use crate::support::wrong_fields;

const SECRET: &str = "$argon2id$hunter2hunter2";
const REQUEST_ID: &str = "01890a5d-ac96-774b-bcce-b302099a8057";

/// A value of each kind that has a secret.
fn secret_values() -> [Value; 3] {
    [
        Value::PasswordHash(v1::PasswordHash { hash: SECRET.into() }),
        Value::Totp(v1::Totp {
            secret: SECRET.into(),
            ..v1::Totp::default()
        }),
        Value::RecoveryCodes(v1::RecoveryCodes {
            codes: vec![v1::RecoveryCode {
                hash: SECRET.into(),
                use_time: None,
            }],
        }),
    ]
}

fn add_request(value: Option<Value>) -> v1::AddCredentialRequest {
    v1::AddCredentialRequest {
        name: "realms/default/accounts/ann".into(),
        credential: Some(v1::Credential {
            value,
            ..v1::Credential::default()
        }),
        request_id: REQUEST_ID.into(),
        context: None,
        account_etag: String::new(),
        kept_session: None,
        end_sessions: false,
    }
}

/// Whether a text contains the secret, as text or as a list of byte values.
fn shows_secret(text: &str) -> bool {
    text.contains("hunter2") || text.contains("104, 117, 110, 116")
}

#[test]
fn requests_do_not_show_their_secrets() {
    for value in secret_values() {
        let request = add_request(Some(value));
        let forwarded = internal::ForwardRequest {
            request: request.encode_to_vec().into(),
            ..internal::ForwardRequest::default()
        };
        let mutation = credentials::add_credential(request.clone()).unwrap();
        for text in [
            format!("{request:?}"),
            format!("{forwarded:?}"),
            format!("{mutation:?}"),
        ] {
            assert!(!shows_secret(&text), "{text}");
        }
    }
}

#[test]
fn only_login_records_have_secrets() {
    for value in secret_values() {
        let mutation = credentials::add_credential(add_request(Some(value))).unwrap();
        let Operation::AddCredential { id, new, .. } = mutation.operation else {
            panic!("not an addition")
        };
        assert_eq!(id.to_string(), REQUEST_ID);
        let credential = holdfast_types::Credential {
            id,
            revision: 1,
            display_name: new.display_name,
            create_time: holdfast_types::Millis(1),
            update_time: holdfast_types::Millis(1),
            value: new.value,
            imported: false,
            last_use_time: None,
            password_set: None,
        };
        let bytes = |with_secrets| credentials::to_message(credential.clone(), with_secrets).encode_to_vec();
        let has_secret = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(SECRET);
        assert!(has_secret(bytes(true)));
        assert!(!has_secret(bytes(false)));
    }
}

#[test]
fn wrong_fields_are_named() {
    assert_eq!(
        wrong_fields(credentials::add_credential(add_request(None))),
        ["credential"]
    );
    let odd_period = Value::Totp(v1::Totp {
        period: Some(prost_types::Duration { seconds: 1, nanos: 5 }),
        ..v1::Totp::default()
    });
    assert_eq!(
        wrong_fields(credentials::add_credential(add_request(Some(odd_period)))),
        ["credential.totp.period"]
    );
    let empty = v1::RecordLoginRequest::default();
    assert_eq!(
        wrong_fields(credentials::record_login(empty)),
        ["name", "result", "request_id"]
    );
    let revoke = v1::RevokeCredentialRequest {
        name: "realms/default/accounts/ann".into(),
        credential_id: "password".into(),
        request_id: REQUEST_ID.into(),
        context: None,
        account_etag: String::new(),
        kept_session: None,
    };
    assert_eq!(
        wrong_fields(credentials::revoke_credential(revoke)),
        ["credential_id"]
    );
}

#[test]
fn a_login_record_is_asked_for_by_what_a_person_typed() {
    let request = v1::GetLoginRecordRequest {
        parent: "realms/default".into(),
        identifier: "ann@example.com".into(),
        credential_kinds: vec![v1::CredentialKind::Passkey.into()],
        ..v1::GetLoginRecordRequest::default()
    };
    let read = credentials::get_login_record(request.clone()).unwrap();
    let typed = LoginName {
        kind: None,
        issuer: String::new(),
        value: "ann@example.com".into(),
    };
    assert_eq!(read.account, LoginAccountSelector::Typed(typed));
    assert_eq!(
        read.kinds.into_iter().collect::<Vec<_>>(),
        [CredentialKind::Passkey]
    );
    let wrong = v1::GetLoginRecordRequest {
        identifier: "x".repeat(IDENTIFIER_BYTES_MAX + 1),
        issuer: "https://idp.example".into(),
        credential_kinds: vec![0],
        ..request
    };
    assert_eq!(
        wrong_fields(credentials::get_login_record(wrong)),
        ["identifier", "issuer", "credential_kinds[0]"]
    );
}

#[test]
fn a_login_record_is_asked_for_by_either_an_identifier_or_a_name() {
    let named = v1::GetLoginRecordRequest {
        name: "realms/default/accounts/ann".into(),
        ..v1::GetLoginRecordRequest::default()
    };
    let read = credentials::get_login_record(named.clone()).unwrap();
    assert_eq!(read.realm.as_str(), "default");
    assert_eq!(
        read.account,
        LoginAccountSelector::Known(AccountId::new("ann").unwrap())
    );
    let with_parent = v1::GetLoginRecordRequest {
        parent: "realms/default".into(),
        ..named.clone()
    };
    assert_eq!(credentials::get_login_record(with_parent), Ok(read));

    for (wrong, fields) in [
        (
            v1::GetLoginRecordRequest {
                identifier: "ann@example.com".into(),
                identifier_kind: v1::IdentifierKind::Email.into(),
                ..named.clone()
            },
            &["identifier", "identifier_kind"][..],
        ),
        (
            v1::GetLoginRecordRequest {
                parent: "realms/other".into(),
                ..named
            },
            &["name"],
        ),
        (
            v1::GetLoginRecordRequest {
                parent: "realms/default".into(),
                ..v1::GetLoginRecordRequest::default()
            },
            &["identifier"],
        ),
    ] {
        assert_eq!(wrong_fields(credentials::get_login_record(wrong)), fields);
    }
}

fn password(hash: &str) -> v1::Credential {
    v1::Credential {
        value: Some(Value::PasswordHash(v1::PasswordHash { hash: hash.into() })),
        ..v1::Credential::default()
    }
}

const HASH: &str = "$argon2id$v=19$m=19456,t=2,p=1$c2FsdCBvZiAxNiBieXRlcw$c3RhbmQtaW4gZm9yIGEgaGFzaA";

/// The ids of imported credentials must not depend on when the item is sent. Otherwise a resumed
/// import would not recognise them.
#[test]
fn an_item_has_the_same_credentials_whenever_it_is_sent() {
    let options = import::options(v1::ImportOptions {
        parent: "realms/default".into(),
        import_id: REQUEST_ID.into(),
        mode: v1::ImportMode::Create.into(),
        ..v1::ImportOptions::default()
    });
    let options = options.unwrap();
    let operation = |birth| {
        let item = v1::ImportItem {
            index: 1,
            account: Some(v1::Account::default()),
            credentials: vec![password(HASH), password(SECRET)],
            ..v1::ImportItem::default()
        };
        import::item(&options, Millis(birth), item).unwrap().operation
    };
    assert_eq!(operation(1_000), operation(2_000));
    assert!(!shows_secret(&format!("{:?}", operation(1_000))));
    let Operation::Import { account, .. } = operation(1_000) else {
        panic!("not an import")
    };
    assert_ne!(account.credentials[0].id, account.credentials[1].id);
}

#[test]
fn an_account_can_be_imported_with_its_valid_credentials() {
    let all = [password("hunter2"), password(HASH), password(""), password(HASH)];
    let nothing = v1::Credential::default();
    let all = all.into_iter().chain([nothing]).collect();
    let (valid, violations) = import::partition_credentials(all);
    assert_eq!(valid, [password(HASH)]);
    let fields: Vec<&str> = violations.iter().map(|wrong| wrong.field.as_str()).collect();
    let expected = [
        "credentials[0].password_hash.hash",
        "credentials[2].password_hash.hash",
        // An account has only one password.
        "credentials[2]",
        "credentials[3]",
        "credentials[4]",
    ];
    assert_eq!(fields, expected);
    assert!(!format!("{violations:?}").contains("hunter2"));
}
