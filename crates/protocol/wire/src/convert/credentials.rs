//! Converts the requests of CredentialService, and credentials for its responses.

mod logins;

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_accounts::limits::{IDENTIFIER_BYTES_MAX, PASSKEY_ID_BYTES_MAX};
use holdfast_accounts::normalize::check_issuer;
use holdfast_accounts::{LoginName, NewCredential, Operation, PendingLogin, ReplaceCredential};
use holdfast_types::{
    Account, AccountId, Actor, Credential, CredentialId, CredentialKind, CredentialValue, Identifier,
    IdentifierKind, ItemPlace, KeptSession, LoginActivity, LoginAttempt, Passkey, PasskeyDetails, RealmId,
    RecoveryCode, Rejection, Secret, Totp, TotpAlgorithm,
};

pub use self::logins::{BeginLogin, begin_login, complete_login, record_login};
use super::accounts::{self, account_name, identifier_to_message, state};
use super::check::{Check, optional_etag, read_either_etag};
use super::lifecycle::restriction_to_message;
use super::mutations::{WriteRequest, build_request};
use super::read_mask::{ReadMask, read_mask};
use super::reads::{Freshness, read_freshness};
use super::time;
use crate::v1;

/// The default number of digits and period of a TOTP code.
const DEFAULT_TOTP_DIGITS: u32 = 6;
const DEFAULT_TOTP_PERIOD_SECONDS: u32 = 30;

/// Parses and validates an AddCredential request.
pub fn add_credential(message: v1::AddCredentialRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    let credential = check.required("credential", message.credential);
    let new = credential.and_then(|credential| read_new_credential(&mut check, "credential", credential));
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let kept_session = read_kept_session(&mut check, message.kept_session);
    let operation = request_id
        .zip(new)
        .map(|(request_id, new)| Operation::AddCredential {
            id: CredentialId::of_request(request_id),
            new,
            etag: optional_etag(message.account_etag),
            kept_session,
            ends_sessions: message.end_sessions,
        });
    build_request(check, name, request_id, actor, operation)
}

/// Reads a credential to store. `path` is its path in the request.
pub(super) fn read_new_credential(
    check: &mut Check,
    path: &str,
    message: v1::Credential,
) -> Option<NewCredential> {
    let Some(value) = message.value else {
        check.wrong(
            path,
            "must have a password_hash, a passkey, a totp or recovery_codes",
        );
        return None;
    };
    Some(NewCredential {
        display_name: message.display_name,
        value: read_credential_value(check, path, value)?,
    })
}

/// Parses and validates a ReplaceCredential request.
pub fn replace_credential(message: v1::ReplaceCredentialRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    let id = read_credential_id(&mut check, "credential_id", &message.credential_id);
    let credential = check.required("credential", message.credential);
    let own_etag = credential.as_ref().map_or("", |one| &one.etag);
    let etag = read_either_etag(&mut check, message.etag, "credential.etag", own_etag);
    let kept_session = read_kept_session(&mut check, message.kept_session);
    let same_password = message.same_password;
    let value = credential.as_ref().and_then(|one| one.value.as_ref());
    if same_password && !matches!(value, Some(v1::credential::Value::PasswordHash(_))) {
        check.wrong("same_password", "needs a `credential` with a `password_hash`");
    }
    if same_password && etag.is_none() {
        check.wrong(
            "etag",
            "is required with `same_password`, or the old password might replace a new one",
        );
    }
    let replacement = id.zip(credential).and_then(|(id, credential)| {
        let value = match credential.value {
            Some(value) => Some(read_credential_value(&mut check, "credential", value)?),
            None => None,
        };
        Some(ReplaceCredential {
            id,
            etag,
            display_name: credential.display_name,
            value,
            same_password,
            kept_session,
        })
    });
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let operation = replacement.map(Operation::ReplaceCredential);
    build_request(check, name, request_id, actor, operation)
}

/// Parses and validates a RevokeCredential request.
pub fn revoke_credential(message: v1::RevokeCredentialRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    let id = read_credential_id(&mut check, "credential_id", &message.credential_id);
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let kept_session = read_kept_session(&mut check, message.kept_session);
    let operation = id.map(|id| Operation::RevokeCredential {
        id,
        kept_session,
        etag: optional_etag(message.account_etag),
    });
    build_request(check, name, request_id, actor, operation)
}

pub(super) fn read_kept_session(check: &mut Check, message: Option<v1::KeptSession>) -> Option<KeptSession> {
    let v1::KeptSession {
        collection,
        key,
        required,
    } = message?;
    check.check_collection_name("kept_session.collection", &collection);
    check.check_item_key("kept_session.key", &key);
    Some(KeptSession {
        place: ItemPlace { collection, key },
        is_required: required,
    })
}

/// A parsed ListCredentials request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListCredentials {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The account that the request addresses.
    pub account: AccountId,
    /// How fresh the response must be.
    pub freshness: Freshness,
}

/// Parses and validates a ListCredentials request.
pub fn list_credentials(message: v1::ListCredentialsRequest) -> Result<ListCredentials, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    let freshness = read_freshness(&mut check, message.consistency);
    check.finish(name.map(|(realm, account)| ListCredentials {
        realm,
        account,
        freshness,
    }))
}

/// How a `GetLoginRecord` request selects its account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginAccountSelector {
    /// The account with the identifier that a person typed.
    Typed(LoginName),
    /// An account whose ID the caller already knows.
    Known(AccountId),
    /// The account that has the passkey with this id.
    Passkey(Vec<u8>),
    /// The account of a pending login. `None`: the text is no such token.
    Pending(Option<PendingLogin>),
}

/// A parsed GetLoginRecord request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetLoginRecord {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The account that the request addresses.
    pub account: LoginAccountSelector,
    /// The kinds of credential to return.
    pub kinds: BTreeSet<CredentialKind>,
    /// The account fields to return. `None` if the response omits the account.
    pub mask: Option<ReadMask>,
    /// How fresh the response must be.
    pub freshness: Freshness,
    /// Who makes the request and why, as the caller states it.
    pub actor: Actor,
}

/// Parses and validates a GetLoginRecord request.
pub fn get_login_record(message: v1::GetLoginRecordRequest) -> Result<GetLoginRecord, Rejection> {
    let mut check = Check::new();
    let account = match (message.name.is_empty(), message.passkey_raw_id.is_empty()) {
        _ if !message.pending_login.is_empty() => parse_pending_selector(&mut check, &message),
        (true, true) => parse_identifier_selector(&mut check, &message),
        (true, false) => parse_passkey_selector(&mut check, &message),
        (false, _) => parse_name_selector(&mut check, &message),
    };
    let mask = message.read_mask.map(|mask| read_mask(&mut check, Some(mask)));
    let kinds = read_kinds(&mut check, &message.credential_kinds);
    let freshness = read_freshness(&mut check, message.consistency);
    let actor = check.actor(message.context);
    check.finish(account.map(|(realm, account)| GetLoginRecord {
        realm,
        account,
        kinds,
        mask,
        freshness,
        actor,
    }))
}

/// Rejects identifier fields in a request that already selects its account by the field named `by`.
fn reject_identifier_fields(check: &mut Check, message: &v1::GetLoginRecordRequest, by: &str) {
    for (field, is_empty) in [
        ("identifier", message.identifier.is_empty()),
        ("identifier_kind", message.identifier_kind == 0),
        ("issuer", message.issuer.is_empty()),
    ] {
        if !is_empty {
            check.wrong(field, format!("must be left out if `{by}` is set"));
        }
    }
}

/// Reads the realm and the account of a request with a `pending_login`.
fn parse_pending_selector(
    check: &mut Check,
    message: &v1::GetLoginRecordRequest,
) -> Option<(RealmId, LoginAccountSelector)> {
    reject_identifier_fields(check, message, "pending_login");
    if !message.name.is_empty() || !message.passkey_raw_id.is_empty() {
        check.wrong(
            "pending_login",
            "cannot be set together with `name` or `passkey_raw_id`",
        );
    }
    let pending = PendingLogin::parse(&message.pending_login);
    Some((
        check.realm_name("parent", &message.parent)?,
        LoginAccountSelector::Pending(pending),
    ))
}

/// Reads the realm and the account of a request with a `passkey_raw_id`.
fn parse_passkey_selector(
    check: &mut Check,
    message: &v1::GetLoginRecordRequest,
) -> Option<(RealmId, LoginAccountSelector)> {
    reject_identifier_fields(check, message, "passkey_raw_id");
    if message.passkey_raw_id.len() > PASSKEY_ID_BYTES_MAX {
        check.wrong(
            "passkey_raw_id",
            format!("must have at most {PASSKEY_ID_BYTES_MAX} bytes"),
        );
    }
    let realm = check.realm_name("parent", &message.parent)?;
    Some((
        realm,
        LoginAccountSelector::Passkey(message.passkey_raw_id.to_vec()),
    ))
}

/// Parses the realm and the account from a request's `name`.
fn parse_name_selector(
    check: &mut Check,
    message: &v1::GetLoginRecordRequest,
) -> Option<(RealmId, LoginAccountSelector)> {
    reject_identifier_fields(check, message, "name");
    if !message.passkey_raw_id.is_empty() {
        check.wrong("passkey_raw_id", "must be left out if `name` is set");
    }
    let (realm, account) = check.account_name("name", &message.name)?;
    if !message.parent.is_empty() && check.realm_name("parent", &message.parent)? != realm {
        check.wrong("name", "is not in the realm named by `parent`");
    }
    Some((realm, LoginAccountSelector::Known(account)))
}

/// Reads the realm and the account of a request with an `identifier`.
fn parse_identifier_selector(
    check: &mut Check,
    message: &v1::GetLoginRecordRequest,
) -> Option<(RealmId, LoginAccountSelector)> {
    let realm = check.realm_name("parent", &message.parent);
    if message.identifier.is_empty() {
        check.wrong(
            "identifier",
            "is required, unless `name`, `passkey_raw_id` or `pending_login` is set",
        );
    }
    let value = check.limit_length("identifier", message.identifier.clone(), IDENTIFIER_BYTES_MAX);
    let kind = match v1::IdentifierKind::try_from(message.identifier_kind) {
        Ok(v1::IdentifierKind::Unspecified) => None,
        Ok(v1::IdentifierKind::Email) => Some(IdentifierKind::Email),
        Ok(v1::IdentifierKind::Phone) => Some(IdentifierKind::Phone),
        Ok(v1::IdentifierKind::Username) => Some(IdentifierKind::Username),
        Ok(v1::IdentifierKind::External) => Some(IdentifierKind::External),
        Err(_) => {
            let rule = "must be EMAIL, PHONE, USERNAME or EXTERNAL, or be left out";
            check.wrong("identifier_kind", rule);
            None
        }
    };
    // If the request has no identifier kind, validate it like an email address, which requires an
    // empty `issuer`.
    if let Err(wrong) = check_issuer(kind.unwrap_or(IdentifierKind::Email), &message.issuer) {
        check.wrong("issuer", wrong);
    }
    let name = LoginName {
        kind,
        issuer: message.issuer.clone(),
        value,
    };
    Some((realm?, LoginAccountSelector::Typed(name)))
}

fn read_kinds(check: &mut Check, kinds: &[i32]) -> BTreeSet<CredentialKind> {
    let mut read = BTreeSet::new();
    for (at, kind) in kinds.iter().enumerate() {
        let kind = match v1::CredentialKind::try_from(*kind) {
            Ok(v1::CredentialKind::PasswordHash) => CredentialKind::PasswordHash,
            Ok(v1::CredentialKind::Passkey) => CredentialKind::Passkey,
            Ok(v1::CredentialKind::Totp) => CredentialKind::Totp,
            Ok(v1::CredentialKind::RecoveryCodes) => CredentialKind::RecoveryCodes,
            Ok(v1::CredentialKind::Unspecified) | Err(_) => {
                let rule = "must be PASSWORD_HASH, PASSKEY, TOTP or RECOVERY_CODES";
                check.wrong(format!("credential_kinds[{at}]"), rule);
                continue;
            }
        };
        read.insert(kind);
    }
    read
}

pub(super) fn read_credential_id(check: &mut Check, field: &str, id: &str) -> Option<CredentialId> {
    CredentialId::parse(id)
        .map_err(|error| check.wrong(field, error.reason))
        .ok()
}

fn read_credential_value(
    check: &mut Check,
    path: &str,
    value: v1::credential::Value,
) -> Option<CredentialValue> {
    use v1::credential::Value;
    Some(match value {
        Value::PasswordHash(password) => CredentialValue::PasswordHash(Secret(password.hash)),
        Value::Passkey(passkey) => CredentialValue::Passkey(read_passkey(passkey)),
        Value::Totp(totp) => CredentialValue::Totp(read_totp(check, path, totp)?),
        Value::RecoveryCodes(codes) => {
            let code = |code: v1::RecoveryCode| RecoveryCode {
                hash: Secret(code.hash),
                use_time: None,
            };
            CredentialValue::RecoveryCodes(codes.codes.into_iter().map(code).collect())
        }
    })
}

/// Converts a passkey for a response. `secret` passes or redacts each field that contains the key.
fn passkey_to_message(passkey: Passkey, secret: impl Fn(Vec<u8>) -> Bytes) -> v1::Passkey {
    let details = *passkey.details;
    v1::Passkey {
        raw_id: passkey.raw_id.into(),
        public_key: secret(passkey.public_key),
        sign_count: passkey.sign_count,
        transports: passkey.transports,
        backup_eligible: details.backup_eligible,
        backup_state: details.backup_state,
        user_verified: details.user_verified,
        aaguid: details.aaguid.into(),
        user_handle: details.user_handle.into(),
        rp_id: details.rp_id,
        attestation_object: secret(details.attestation_object),
        attestation_client_data_json: secret(details.attestation_client_data_json),
        second_factor: details.is_second_factor,
    }
}

fn read_passkey(passkey: v1::Passkey) -> Passkey {
    Passkey {
        raw_id: passkey.raw_id.into(),
        public_key: passkey.public_key.into(),
        sign_count: passkey.sign_count,
        transports: passkey.transports,
        details: Box::new(PasskeyDetails {
            backup_eligible: passkey.backup_eligible,
            backup_state: passkey.backup_state,
            user_verified: passkey.user_verified,
            aaguid: passkey.aaguid.into(),
            user_handle: passkey.user_handle.into(),
            rp_id: passkey.rp_id,
            attestation_object: passkey.attestation_object.into(),
            attestation_client_data_json: passkey.attestation_client_data_json.into(),
            is_second_factor: passkey.second_factor,
        }),
    }
}

fn read_totp(check: &mut Check, path: &str, totp: v1::Totp) -> Option<Totp> {
    let algorithm = match v1::TotpAlgorithm::try_from(totp.algorithm) {
        Ok(v1::TotpAlgorithm::Unspecified | v1::TotpAlgorithm::Sha1) => TotpAlgorithm::Sha1,
        Ok(v1::TotpAlgorithm::Sha256) => TotpAlgorithm::Sha256,
        Ok(v1::TotpAlgorithm::Sha512) => TotpAlgorithm::Sha512,
        Err(_) => {
            check.wrong(format!("{path}.totp.algorithm"), "must be SHA1, SHA256 or SHA512");
            return None;
        }
    };
    let period_seconds = match totp.period {
        None => DEFAULT_TOTP_PERIOD_SECONDS,
        Some(period) if period.nanos == 0 && (1..=3_600).contains(&period.seconds) => period.seconds as u32,
        Some(_) => {
            check.wrong(
                format!("{path}.totp.period"),
                "must be whole seconds, at least one and at most an hour",
            );
            return None;
        }
    };
    Some(Totp {
        secret: Secret(totp.secret.into()),
        algorithm,
        digits: if totp.digits == 0 {
            DEFAULT_TOTP_DIGITS
        } else {
            totp.digits
        },
        period_seconds,
        used_until_s: 0,
    })
}

/// Converts a credential for a response. Secrets are left empty unless `with_secrets` is set.
pub fn to_message(credential: Credential, with_secrets: bool) -> v1::Credential {
    use v1::credential::Value;
    let text = |secret: Secret<String>| if with_secrets { secret.0 } else { String::new() };
    let binary = |secret: Vec<u8>| {
        if with_secrets {
            Bytes::from(secret)
        } else {
            Bytes::new()
        }
    };
    v1::Credential {
        credential_id: credential.id.to_string(),
        etag: credential.etag(),
        display_name: credential.display_name,
        create_time: Some(time::timestamp(credential.create_time)),
        update_time: Some(time::timestamp(credential.update_time)),
        last_use_time: credential.last_use_time.map(time::timestamp),
        value: Some(match credential.value {
            CredentialValue::PasswordHash(hash) => Value::PasswordHash(v1::PasswordHash { hash: text(hash) }),
            CredentialValue::Passkey(passkey) => Value::Passkey(passkey_to_message(passkey, binary)),
            CredentialValue::Totp(totp) => Value::Totp(v1::Totp {
                secret: binary(totp.secret.0),
                algorithm: match totp.algorithm {
                    TotpAlgorithm::Sha1 => v1::TotpAlgorithm::Sha1.into(),
                    TotpAlgorithm::Sha256 => v1::TotpAlgorithm::Sha256.into(),
                    TotpAlgorithm::Sha512 => v1::TotpAlgorithm::Sha512.into(),
                },
                digits: totp.digits,
                period: Some(time::duration_ms(u64::from(totp.period_seconds) * 1_000)),
            }),
            CredentialValue::RecoveryCodes(codes) => {
                let code = |code: RecoveryCode| v1::RecoveryCode {
                    hash: text(code.hash),
                    use_time: code.use_time.map(time::timestamp),
                };
                Value::RecoveryCodes(v1::RecoveryCodes {
                    codes: codes.into_iter().map(code).collect(),
                })
            }
        }),
    }
}

/// Converts the last logins for a response.
pub fn activity_to_message(activity: LoginActivity) -> v1::LoginActivity {
    let attempt = |attempt: LoginAttempt| v1::LoginAttempt {
        method: attempt.method,
        time: Some(time::timestamp(attempt.time)),
    };
    v1::LoginActivity {
        last_success: activity.last_success.map(attempt),
        last_failure: activity.last_failure.map(attempt),
        failures_since_success: activity.failures,
        second_factor_failures: activity.second_factor_failures,
    }
}

/// The response of GetLoginRecord. `matched` is the identifier that led to the account, and
/// `credentials` are those of the requested kinds.
pub fn login_record(
    realm: &RealmId,
    account: Account,
    matched: Option<Identifier>,
    credentials: Vec<Credential>,
    activity: LoginActivity,
    mask: Option<&ReadMask>,
) -> v1::GetLoginRecordResponse {
    let survivor = account.merge.as_ref().map(|merge| &merge.survivor);
    v1::GetLoginRecordResponse {
        account: mask.map(|mask| mask.apply(accounts::to_message(realm, account.clone()))),
        merged_into: survivor.map_or_else(String::new, |survivor| account_name(realm, survivor)),
        name: account_name(realm, &account.id),
        matched_identifier: matched.map(identifier_to_message),
        state: state(account.state()).into(),
        restrictions: account
            .restrictions
            .into_iter()
            .map(restriction_to_message)
            .collect(),
        credentials: credentials
            .into_iter()
            .map(|credential| to_message(credential, true))
            .collect(),
        activity: Some(activity_to_message(activity)),
        ..v1::GetLoginRecordResponse::default()
    }
}
