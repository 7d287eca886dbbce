//! Converts `AccountSecrets`, in both directions.

use holdfast_accounts::{CredentialTimes, ImportedCredential, ImportedSecrets};
use holdfast_types::{
    Consents, Credential, CredentialValue, Decision, LoginActivity, LoginAttempt, Origin, PurposeKey, Secret,
};
use prost_types::Timestamp;

use super::accounts::read_required_time;
use super::check::Check;
use super::{credentials, time};
use crate::v1;

/// Converts an account's credentials, login activity and consents for an export.
pub fn to_message(
    credentials: Vec<Credential>,
    activity: LoginActivity,
    consents: Consents,
) -> v1::AccountSecrets {
    let names = |origin: &Origin| origin.iter().map(ToString::to_string).collect();
    // Export only keys whose consent is still granted. An account merge in release 0.3.0 may have
    // left keys without consent behind.
    let keys = consents
        .keys
        .iter()
        .filter(|key| consents.is_granted(&key.purpose));
    let keys = keys.map(|key| v1::ConsentKey {
        purpose: key.purpose.clone(),
        key_id: key.id.to_vec().into(),
        key: key.key.0.to_vec().into(),
        origin: names(&key.origin),
    });
    let mut consent_keys: Vec<_> = keys.collect();
    consent_keys.sort_by(|one, other| one.purpose.cmp(&other.purpose));
    let decision = |one: Decision| v1::DatedConsent {
        origin: names(&one.origin),
        purpose: one.purpose,
        granted: one.is_granted,
        time: Some(time::timestamp(one.time)),
        text_version: one.text_version,
        source: one.source,
    };
    v1::AccountSecrets {
        credentials: credentials
            .into_iter()
            .map(|one| credentials::to_message(one, true))
            .collect(),
        activity: Some(credentials::activity_to_message(activity)),
        consents: consents.decisions.into_iter().map(decision).collect(),
        consent_keys,
    }
}

/// Parses the secrets of an import item. `imported` has the item's credentials, which are already
/// parsed. This function fills in their IDs and usage data.
pub(super) fn read_imported_secrets(
    check: &mut Check,
    message: v1::AccountSecrets,
    imported: &mut [ImportedCredential],
) -> ImportedSecrets {
    let pairs = message.credentials.iter().zip(imported).enumerate();
    let credential_times = pairs
        .map(|(at, (message, one))| {
            read_credential_metadata(check, &format!("secrets.credentials[{at}]"), message, one)
        })
        .collect();
    let activity = message.activity.unwrap_or_default();
    let mut attempt = |field: &str, attempt: Option<v1::LoginAttempt>| {
        let v1::LoginAttempt { method, time } = attempt?;
        Some(LoginAttempt {
            method,
            time: read_required_time(check, field, time)?,
        })
    };
    let activity = LoginActivity {
        last_success: attempt("secrets.activity.last_success.time", activity.last_success),
        last_failure: attempt("secrets.activity.last_failure.time", activity.last_failure),
        failures: activity.failures_since_success,
        second_factor_failures: activity.second_factor_failures,
        ..LoginActivity::default()
    };
    let decisions = message.consents.into_iter().enumerate().filter_map(|(at, one)| {
        Some(Decision {
            time: read_required_time(check, &format!("secrets.consents[{at}].time"), one.time)?,
            origin: read_origin_account_ids(check, "secrets.consents.origin", &one.origin),
            purpose: one.purpose,
            is_granted: one.granted,
            text_version: one.text_version,
            source: one.source,
        })
    });
    let decisions = decisions.collect();
    let keys = message
        .consent_keys
        .into_iter()
        .enumerate()
        .filter_map(|(at, one)| {
            let (Ok(id), Ok(key)) = (one.key_id[..].try_into(), one.key[..].try_into()) else {
                check.wrong(
                    format!("secrets.consent_keys[{at}]"),
                    "must have a key_id of 8 bytes and a key of 32",
                );
                return None;
            };
            Some(PurposeKey {
                origin: read_origin_account_ids(check, "secrets.consent_keys.origin", &one.origin),
                purpose: one.purpose,
                id,
                key: Secret(key),
            })
        });
    ImportedSecrets {
        credential_times,
        activity,
        consents: Consents {
            decisions,
            keys: keys.collect(),
        },
        key_seed: None,
    }
}

/// Reads a credential's ID and usage data, which only imports may set.
fn read_credential_metadata(
    check: &mut Check,
    path: &str,
    message: &v1::Credential,
    one: &mut ImportedCredential,
) -> CredentialTimes {
    if !message.credential_id.is_empty() {
        let id =
            credentials::read_credential_id(check, &format!("{path}.credential_id"), &message.credential_id);
        one.id = id.unwrap_or(one.id);
    }
    let mut moment = |field: &str, time: Option<Timestamp>| {
        time.and_then(|time| time::read_timestamp_ms(check, &format!("{path}.{field}"), time))
    };
    if let (CredentialValue::RecoveryCodes(codes), Some(v1::credential::Value::RecoveryCodes(given))) =
        (&mut one.new.value, &message.value)
    {
        for (code, given) in codes.iter_mut().zip(&given.codes) {
            code.use_time = moment("recovery_codes.codes.use_time", given.use_time);
        }
    }
    CredentialTimes {
        create: moment("create_time", message.create_time),
        update: moment("update_time", message.update_time),
        last_use: moment("last_use_time", message.last_use_time),
    }
}

fn read_origin_account_ids(check: &mut Check, field: &str, ids: &[String]) -> Origin {
    ids.iter().filter_map(|id| check.account_id(field, id)).collect()
}
