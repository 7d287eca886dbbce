//! Converts the requests of IdentifierService, and the result of CheckIdentifier.

use holdfast_accounts::limits::VERIFICATION_CODE_LIFETIME_RANGE_MS;
use holdfast_accounts::{
    Availability, IdentifierOperation, IdentifierRef, NewVerificationCode, Operation, Redemption,
    recorded_request_id,
};
use holdfast_types::{AccountId, CodePurpose, CredentialId, RealmId, Rejection, Secret};

use super::accounts::{account_name, read_identifier_ref};
use super::check::Check;
use super::mutations::{WriteRequest, build_request, build_request_with_read_mask};
use super::reads::{Freshness, read_freshness};
use super::realms::read_bounded_ms;
use super::time;
use crate::v1;

/// How long a verification code is valid if the request does not say.
const DEFAULT_CODE_TTL_MS: u64 = 86_400_000;
/// The maximum length of a verification code in a request, in bytes.
const CODE_BYTES_MAX: usize = 256;

/// A parsed CheckIdentifier request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckIdentifier {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The identifier as the user typed it. Errors in it are reported for
    /// [`LOOKUP_VALUE_FIELD`](super::reads::LOOKUP_VALUE_FIELD).
    pub identifier: IdentifierRef,
    /// How fresh the response must be.
    pub freshness: Freshness,
}

/// Parses and validates a CheckIdentifier request.
pub fn check_identifier(message: v1::CheckIdentifierRequest) -> Result<CheckIdentifier, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    let identifier = read_identifier(&mut check, message.identifier);
    let freshness = read_freshness(&mut check, message.consistency);
    let read = realm.zip(identifier).map(|(realm, identifier)| CheckIdentifier {
        realm,
        identifier,
        freshness,
    });
    check.finish(read)
}

/// Converts the result of CheckIdentifier, without the consistency token.
pub fn availability_to_message(realm: &RealmId, found: Availability) -> v1::CheckIdentifierResponse {
    use v1::IdentifierAvailability as Kind;
    let response = |kind: Kind, owner: &AccountId| v1::CheckIdentifierResponse {
        availability: kind.into(),
        name: account_name(realm, owner),
        ..v1::CheckIdentifierResponse::default()
    };
    match found {
        Availability::Free => v1::CheckIdentifierResponse {
            availability: Kind::Free.into(),
            ..v1::CheckIdentifierResponse::default()
        },
        Availability::Taken { owner, verified } => v1::CheckIdentifierResponse {
            verified,
            ..response(Kind::Taken, &owner)
        },
        Availability::Quarantined { owner, until } => v1::CheckIdentifierResponse {
            quarantine_end_time: Some(time::timestamp(until)),
            ..response(Kind::Quarantined, &owner)
        },
    }
}

/// Parses and validates a ReleaseIdentifier request.
pub fn release_identifier(message: v1::ReleaseIdentifierRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    let identifier = read_identifier(&mut check, message.identifier);
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let operation = identifier.map(IdentifierOperation::Release);
    build_request(
        check,
        name,
        request_id,
        actor,
        operation.map(Operation::Identifier),
    )
}

/// Parses a `CreateVerificationCode` request. The code is derived from the caller's request ID, so
/// that ID is a secret. The idempotency record is therefore stored under a different ID.
pub fn create_verification_code(
    message: v1::CreateVerificationCodeRequest,
) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    let identifier = read_identifier(&mut check, message.identifier);
    let purpose = read_purpose(&mut check, message.purpose);
    let replaced = message.replaced_identifier;
    let replaced =
        replaced.and_then(|replaced| read_identifier_ref(&mut check, "replaced_identifier", replaced));
    let lifetime_ms = match message.ttl {
        None => Some(DEFAULT_CODE_TTL_MS),
        ttl => {
            let (least, most) = (
                *VERIFICATION_CODE_LIFETIME_RANGE_MS.start(),
                *VERIFICATION_CODE_LIFETIME_RANGE_MS.end(),
            );
            read_bounded_ms(&mut check, "ttl", ttl, least, most)
        }
    };
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let new = (|| {
        Some(NewVerificationCode {
            seed: Secret(request_id?),
            identifier: identifier?,
            method: message.method,
            lifetime_ms: lifetime_ms?,
            purpose,
            replaced,
        })
    })();
    let operation = new.map(IdentifierOperation::CreateCode);
    build_request(
        check,
        name,
        request_id.map(recorded_request_id),
        actor,
        operation.map(Operation::Identifier),
    )
}

/// Parses and validates a RedeemVerificationCode request.
pub fn redeem_verification_code(
    message: v1::RedeemVerificationCodeRequest,
) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    if message.code.is_empty() {
        check.wrong("code", "is required");
    }
    let code = check.limit_length("code", message.code, CODE_BYTES_MAX);
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let purpose = read_purpose(&mut check, message.purpose);
    let operation = request_id.map(|request_id| {
        let password =
            |password: v1::PasswordHash| (CredentialId::of_request(request_id), Secret(password.hash));
        Operation::Identifier(IdentifierOperation::RedeemCode(Redemption {
            code: Secret(code),
            purpose,
            password: message.password_hash.map(password),
        }))
    });
    build_request_with_read_mask(check, name, request_id, actor, operation, message.read_mask)
}

fn read_purpose(check: &mut Check, number: i32) -> CodePurpose {
    match v1::CodePurpose::try_from(number) {
        Ok(v1::CodePurpose::Unspecified | v1::CodePurpose::Verify) => CodePurpose::Verify,
        Ok(v1::CodePurpose::LogIn) => CodePurpose::LogIn,
        Ok(v1::CodePurpose::SetPassword) => CodePurpose::SetPassword,
        Ok(v1::CodePurpose::NewIdentifier) => CodePurpose::NewIdentifier,
        Ok(v1::CodePurpose::Return) => CodePurpose::Return,
        Err(_) => {
            check.wrong(
                "purpose",
                "must be VERIFY, LOG_IN, SET_PASSWORD, NEW_IDENTIFIER or RETURN",
            );
            CodePurpose::Verify
        }
    }
}

fn read_identifier(check: &mut Check, message: Option<v1::IdentifierReference>) -> Option<IdentifierRef> {
    let message = check.required("identifier", message)?;
    read_identifier_ref(check, "identifier", message)
}
