//! Checks requests about single identifiers, and that verification codes appear in no text.

use holdfast_accounts::{Availability, IdentifierChange, IdentifierOperation, Operation};
use holdfast_types::{AccountId, Millis, RealmId};
use holdfast_wire::convert::{identifiers, mutations};
use holdfast_wire::v1;

use crate::support::wrong_fields;

const ACCOUNT_NAME: &str = "realms/default/accounts/ann";
const REQUEST_ID: &str = "01890a5d-ac96-774b-bcce-b302099a8057";

fn email() -> Option<v1::IdentifierReference> {
    Some(v1::IdentifierReference {
        kind: v1::IdentifierKind::Email.into(),
        value: "ann@example.com".into(),
        ..v1::IdentifierReference::default()
    })
}

fn create_request() -> v1::CreateVerificationCodeRequest {
    v1::CreateVerificationCodeRequest {
        name: ACCOUNT_NAME.into(),
        identifier: email(),
        method: "email_link".into(),
        ttl: None,
        request_id: REQUEST_ID.into(),
        context: None,
        ..Default::default()
    }
}

#[test]
fn codes_and_what_they_are_made_from_appear_in_no_text() {
    const CODE: &str = "hunter2hunter2";
    let redeem = v1::RedeemVerificationCodeRequest {
        name: ACCOUNT_NAME.into(),
        code: CODE.into(),
        request_id: REQUEST_ID.into(),
        context: None,
        ..Default::default()
    };
    let created = v1::CreateVerificationCodeResponse {
        code: CODE.into(),
        ..v1::CreateVerificationCodeResponse::default()
    };
    let text = format!(
        "{:?} {redeem:?} {created:?} {:?}",
        identifiers::redeem_verification_code(redeem.clone()).unwrap(),
        identifiers::create_verification_code(create_request()).unwrap(),
    );
    assert!(!text.contains("hunter2"), "{text}");
    // The code is derived from the request id, so the id must not be shown either.
    assert!(!format!("{:?}", create_request()).contains(REQUEST_ID));
    let mutation = identifiers::create_verification_code(create_request()).unwrap();
    assert_ne!(mutation.request_id.to_string(), REQUEST_ID);
    let Operation::Identifier(IdentifierOperation::CreateCode(new)) = mutation.operation else {
        panic!("not a code")
    };
    assert_eq!(new.seed.0.to_string(), REQUEST_ID);
    assert_eq!(new.lifetime_ms, 86_400_000);
}

#[test]
fn wrong_fields_are_named() {
    let short = v1::CreateVerificationCodeRequest {
        identifier: None,
        ttl: Some(prost_types::Duration {
            seconds: 59,
            nanos: 0,
        }),
        ..create_request()
    };
    assert_eq!(
        wrong_fields(identifiers::create_verification_code(short)),
        ["identifier", "ttl"]
    );
    let empty = v1::RedeemVerificationCodeRequest::default();
    assert_eq!(
        wrong_fields(identifiers::redeem_verification_code(empty)),
        ["name", "code", "request_id"]
    );
    let unnamed = v1::ReleaseIdentifierRequest::default();
    assert_eq!(
        wrong_fields(identifiers::release_identifier(unnamed)),
        ["name", "identifier", "request_id"]
    );
    let mut to_log_in = email();
    to_log_in.as_mut().unwrap().login_only = true;
    let check = v1::CheckIdentifierRequest {
        parent: "realms/default".into(),
        identifier: to_log_in,
        consistency: None,
    };
    assert_eq!(
        wrong_fields(identifiers::check_identifier(check)),
        ["identifier.login_only"]
    );
}

#[test]
fn an_identifier_moves_within_its_realm() {
    let moved = |from_account: &str| {
        let moved = v1::IdentifierMove {
            identifier: email(),
            from_account: from_account.into(),
        };
        mutations::change_identifiers(v1::ChangeIdentifiersRequest {
            name: ACCOUNT_NAME.into(),
            changes: vec![v1::IdentifierChange {
                change: Some(v1::identifier_change::Change::Move(moved)),
            }],
            request_id: REQUEST_ID.into(),
            ..v1::ChangeIdentifiersRequest::default()
        })
    };
    let Operation::ChangeIdentifiers(change) = moved("realms/default/accounts/bob").unwrap().operation else {
        panic!("not a change of identifiers")
    };
    let [IdentifierChange::Move { from, .. }] = &change.changes[..] else {
        panic!("{change:?}")
    };
    assert_eq!(from.as_str(), "bob");
    for wrong in ["realms/other/accounts/bob", "bob"] {
        assert_eq!(wrong_fields(moved(wrong)), ["changes[0].move.from_account"]);
    }
}

#[test]
fn what_was_found_says_whose_it_is_and_until_when() {
    let realm = RealmId::default_realm();
    let owner = AccountId::new("ann").unwrap();
    let free = identifiers::availability_to_message(&realm, Availability::Free);
    assert_eq!(
        (free.availability(), free.name.as_str()),
        (v1::IdentifierAvailability::Free, "")
    );
    let quarantined = Availability::Quarantined {
        owner,
        until: Millis(5_000),
    };
    let quarantined = identifiers::availability_to_message(&realm, quarantined);
    assert_eq!(
        quarantined.availability(),
        v1::IdentifierAvailability::Quarantined
    );
    assert_eq!(quarantined.name, ACCOUNT_NAME);
    assert_eq!(quarantined.quarantine_end_time.map(|end| end.seconds), Some(5));
}
