//! Converts BeginLogin, RecordLogin and CompleteLogin.

use holdfast_accounts::{ConsumedLoginProof, FirstFactor, Login, Operation, UsedCredential};
use holdfast_types::{AccountId, RealmId, Rejection, Secret, SessionStamp};

use super::read_credential_id;
use crate::convert::check::{Check, optional_etag};
use crate::convert::mutations::{WriteRequest, build_request};
use crate::convert::{time, transactions};
use crate::v1;
use crate::v1::other_factors::First;
use crate::v1::record_login_request::Used;

/// A parsed BeginLogin request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BeginLogin {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The account that the request addresses.
    pub account: AccountId,
    /// The method of the first factor.
    pub method: String,
    /// The stamp that the account had when the first factor was checked.
    pub stamp: SessionStamp,
}

/// Parses and validates a BeginLogin request.
pub fn begin_login(message: v1::BeginLoginRequest) -> Result<BeginLogin, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    if let Err(why) = holdfast_accounts::check_login_method(&message.method) {
        check.wrong("method", why);
    }
    let stamp = SessionStamp::parse(&message.session_stamp);
    if stamp.is_none() {
        check.wrong("session_stamp", "is required, as GetLoginRecord returns it");
    }
    check.finish(name.zip(stamp).map(|((realm, account), stamp)| BeginLogin {
        realm,
        account,
        method: message.method,
        stamp,
    }))
}

/// Parses and validates a RecordLogin request.
pub fn record_login(message: v1::RecordLoginRequest) -> Result<WriteRequest, Rejection> {
    read_login(Check::new(), message, Login::default())
}

/// Parses and validates a CompleteLogin request.
pub fn complete_login(mut message: v1::CompleteLoginRequest) -> Result<WriteRequest, Rejection> {
    use v1::complete_login_request::Used as Factor;
    let mut check = Check::new();
    let session = if message.result() == v1::LoginResult::Success {
        let session = check.required("session", message.session);
        session.map(|session| transactions::read_login_session(&mut check, session))
    } else {
        // A failed login must always be counted, so its other fields are not validated: the
        // credentials are dropped, and violations in the session are ignored. An attacker may
        // control some of those fields.
        (message.password, message.used) = (None, None);
        (message.session).map(|session| transactions::read_login_session(&mut Check::new(), session))
    };
    let more = Login {
        password: (message.password).and_then(|used| read_used_credential(&mut check, Used::Password(used))),
        session: session.map(Box::new),
        ..Login::default()
    };
    let recorded = v1::RecordLoginRequest {
        name: message.name,
        result: message.result,
        method: message.method,
        time: message.time,
        request_id: message.request_id,
        other_factors: message.other_factors,
        is_past: false,
        used: message.used.map(|used| match used {
            Factor::Passkey(used) => Used::Passkey(used),
            Factor::RecoveryCode(used) => Used::RecoveryCode(used),
            Factor::Totp(used) => Used::Totp(used),
        }),
    };
    read_login(check, recorded, more)
}

/// Parses the fields that `RecordLogin` and `CompleteLogin` share. `more` supplies the login's
/// remaining fields.
fn read_login(
    mut check: Check,
    message: v1::RecordLoginRequest,
    more: Login,
) -> Result<WriteRequest, Rejection> {
    let name = check.account_name("name", &message.name);
    let succeeded = match message.result() {
        v1::LoginResult::Success => Some(true),
        v1::LoginResult::Failure => Some(false),
        v1::LoginResult::Unspecified => {
            check.wrong("result", "must be SUCCESS or FAILURE");
            None
        }
    };
    let time = match message.time {
        Some(timestamp) => time::read_timestamp_ms(&mut check, "time", timestamp).map(Some),
        None => Some(None),
    };
    let used = match message.used {
        Some(used) => read_used_credential(&mut check, used).map(Some),
        None => Some(None),
    };
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(None);
    let other = message.other_factors.unwrap_or_default();
    let first_factor = match other.first {
        Some(First::PendingLogin(token)) => FirstFactor::Pending(Secret(token)),
        Some(First::FirstFactorVerified(true)) => FirstFactor::Verified,
        Some(First::FirstFactorVerified(false)) | None => FirstFactor::Unknown,
    };
    let login = (|| {
        Some(Login {
            succeeded: succeeded?,
            method: message.method,
            time: time?,
            used: used?,
            first_factor,
            has_own_second_factor: other.second_factor_verified,
            waiver: Some(other.second_factor_waiver).filter(|why| !why.is_empty()),
            is_past: message.is_past,
            ..more
        })
    })();
    build_request(check, name, request_id, actor, login.map(Operation::RecordLogin))
}

fn read_used_credential(check: &mut Check, used: Used) -> Option<UsedCredential> {
    let (path, id, expected, what) = match used {
        Used::Passkey(used) => {
            let what = ConsumedLoginProof::Passkey {
                sign_count: used.sign_count,
                backup_state: used.backup_state,
                user_verified: used.user_verified,
            };
            ("passkey", used.credential_id, used.etag, what)
        }
        Used::RecoveryCode(used) => {
            let what = ConsumedLoginProof::RecoveryCode { index: used.index };
            ("recovery_code", used.credential_id, used.etag, what)
        }
        Used::Password(used) => (
            "password",
            used.credential_id,
            used.etag,
            ConsumedLoginProof::Password,
        ),
        Used::Totp(used) => {
            let what = ConsumedLoginProof::Totp {
                time_step: used.time_step,
            };
            ("totp", used.credential_id, used.etag, what)
        }
    };
    Some(UsedCredential {
        id: read_credential_id(check, &format!("{path}.credential_id"), &id)?,
        etag: optional_etag(expected),
        what,
    })
}
