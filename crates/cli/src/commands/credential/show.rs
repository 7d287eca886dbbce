//! Prints credentials and logins. The service returns them without secrets.

use holdfast_client::v1;
use holdfast_client::v1::credential::Value as Kind;
use holdfast_formats::json::time_text;
use prost_types::Timestamp;
use serde_json::{Value, json};

use crate::terminal::output;

/// The column titles for [`table_row`].
pub(super) const TABLE_HEADER: [&str; 6] = ["CREDENTIAL", "KIND", "NAME", "ADDED", "DETAILS", "LAST USED"];

/// A credential as a row of a table.
pub(super) fn table_row(credential: &v1::Credential) -> Vec<String> {
    vec![
        credential.credential_id.clone(),
        kind_name(credential).to_owned(),
        credential.display_name.clone(),
        optional_time_text(credential.create_time),
        details_text(credential),
        optional_time_text(credential.last_use_time),
    ]
}

/// A credential as lines of text.
pub(super) fn credential_text(credential: &v1::Credential) -> String {
    output::format_fields(&[
        ("credential_id", credential.credential_id.clone()),
        ("kind", kind_name(credential).to_owned()),
        ("display_name", credential.display_name.clone()),
        ("etag", credential.etag.clone()),
        ("details", details_text(credential)),
        ("created", optional_time_text(credential.create_time)),
        ("updated", optional_time_text(credential.update_time)),
    ])
}

/// A credential as JSON.
pub(crate) fn credential_json(credential: &v1::Credential) -> Value {
    json!({
        "credential_id": credential.credential_id,
        "kind": kind_name(credential),
        "display_name": credential.display_name,
        "etag": credential.etag,
        "details": details_text(credential),
        "create_time": credential.create_time.map(time_text),
        "update_time": credential.update_time.map(time_text),
        "last_use_time": credential.last_use_time.map(time_text),
    })
}

/// The last logins as lines of text.
pub(super) fn activity_text(activity: &v1::LoginActivity) -> String {
    let last = |attempt: &Option<v1::LoginAttempt>| match attempt {
        Some(attempt) => format!("{} ({})", optional_time_text(attempt.time), attempt.method),
        None => "never".to_owned(),
    };
    output::format_fields(&[
        ("last login", last(&activity.last_success)),
        ("last failure", last(&activity.last_failure)),
        ("failures since", activity.failures_since_success.to_string()),
        (
            "wrong second factors",
            activity.second_factor_failures.to_string(),
        ),
    ])
}

/// The last logins as JSON.
pub(crate) fn activity_json(activity: &v1::LoginActivity) -> Value {
    let last = |attempt: &Option<v1::LoginAttempt>| {
        let attempt = attempt.as_ref();
        attempt.map(|attempt| json!({ "method": attempt.method, "time": attempt.time.map(time_text) }))
    };
    json!({
        "last_success": last(&activity.last_success),
        "last_failure": last(&activity.last_failure),
        "failures_since_success": activity.failures_since_success,
        "second_factor_failures": activity.second_factor_failures,
    })
}

fn optional_time_text(time: Option<Timestamp>) -> String {
    time.map(time_text).unwrap_or_default()
}

/// The credential's kind, spelled as in the option `--kind`.
fn kind_name(credential: &v1::Credential) -> &'static str {
    match &credential.value {
        Some(Kind::PasswordHash(_)) => "password-hash",
        Some(Kind::Passkey(_)) => "passkey",
        Some(Kind::Totp(_)) => "totp",
        Some(Kind::RecoveryCodes(_)) => "recovery-codes",
        None => "unknown",
    }
}

/// The details that distinguish a credential from others of the same kind.
fn details_text(credential: &v1::Credential) -> String {
    match &credential.value {
        Some(Kind::Passkey(passkey)) => passkey.transports.join(" "),
        Some(Kind::RecoveryCodes(codes)) => {
            let left = codes.codes.iter().filter(|code| code.use_time.is_none()).count();
            format!("{left} of {} left", codes.codes.len())
        }
        Some(Kind::PasswordHash(_) | Kind::Totp(_)) | None => String::new(),
    }
}
