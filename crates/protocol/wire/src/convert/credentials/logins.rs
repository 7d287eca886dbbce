//! Converts RecordLogin and CompleteLogin.

use holdfast_accounts::{ConsumedLoginProof, Login, Operation, UsedCredential};
use holdfast_types::Rejection;

use super::read_credential_id;
use crate::convert::check::{Check, optional_etag};
use crate::convert::mutations::{WriteRequest, build_request};
use crate::convert::{time, transactions};
use crate::v1;
use crate::v1::record_login_request::Used;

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
    let login = (|| {
        Some(Login {
            succeeded: succeeded?,
            method: message.method,
            time: time?,
            used: used?,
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
