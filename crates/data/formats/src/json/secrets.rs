//! The JSON form of credentials, logins and consents.
//!
//! The fields are those of the API. Bytes are in Base64, and times in RFC 3339. Neither an error
//! nor `Debug` shows a value.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_wire::v1;
use prost_types::{Duration, Timestamp};
use serde::{Deserialize, Serialize};
use v1::credential::Value;

use super::{AccountJson, strict, time, time_text};
use crate::binary;

/// Converts between an API value and its JSON representation.
trait JsonForm<Api> {
    fn from_api(api: Api) -> Self;
    fn into_api(self) -> Api;
}

impl<Api, F: JsonForm<Api>> JsonForm<Option<Api>> for Option<F> {
    fn from_api(api: Option<Api>) -> Self {
        api.map(F::from_api)
    }
    fn into_api(self) -> Option<Api> {
        self.map(F::into_api)
    }
}

impl<Api, F: JsonForm<Api>> JsonForm<Vec<Api>> for Vec<F> {
    fn from_api(api: Vec<Api>) -> Self {
        api.into_iter().map(F::from_api).collect()
    }
    fn into_api(self) -> Vec<Api> {
        self.into_iter().map(F::into_api).collect()
    }
}

macro_rules! unchanged {
    ($($plain:ty),*) => {$(
        impl JsonForm<$plain> for $plain {
            fn from_api(api: $plain) -> Self {
                api
            }
            fn into_api(self) -> $plain {
                self
            }
        }
    )*};
}
unchanged!(String, bool, u32, u64);

/// Declares a type that is a string in JSON, with the functions that format and parse it.
macro_rules! text {
    ($name:ident($api:ty), $write:expr, $read:expr, $expected:literal) => {
        #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        struct $name($api);

        impl From<$name> for String {
            fn from(value: $name) -> String {
                $write(value.0)
            }
        }

        impl TryFrom<String> for $name {
            type Error = &'static str;
            fn try_from(text: String) -> Result<Self, Self::Error> {
                $read(text.as_str()).map($name).ok_or($expected)
            }
        }

        impl<Api: From<$api> + Into<$api>> JsonForm<Api> for $name {
            fn from_api(api: Api) -> Self {
                $name(api.into())
            }
            fn into_api(self) -> Api {
                self.0.into()
            }
        }
    };
}
text!(
    Binary(Vec<u8>),
    |bytes| STANDARD.encode(bytes),
    decode_bytes,
    "must be Base64"
);
text!(
    Time(Timestamp),
    time_text,
    |text| time(text).ok(),
    "must be a time with its zone, such as 2026-01-31T12:00:00Z"
);
text!(
    Period(Duration),
    |period: Duration| period.to_string(),
    |text: &str| text.parse().ok(),
    "must be seconds, such as 30s"
);
text!(
    Algorithm(i32),
    algorithm_name,
    parse_algorithm,
    "must be SHA1, SHA256 or SHA512"
);

/// Decodes bytes. Also accepts PostgreSQL's forms: `\x00ff`, and Base64 with line breaks.
fn decode_bytes(text: &str) -> Option<Vec<u8>> {
    match text.strip_prefix("\\x") {
        Some(digits) => hex::decode(digits).ok(),
        None => binary::base64(&text.replace('\n', "")),
    }
}

const ALGORITHM_PREFIX: &str = "TOTP_ALGORITHM_";

/// The name of a TOTP algorithm. An algorithm of a later release is written as its number, so that
/// no import mistakes it for SHA-1.
fn algorithm_name(number: i32) -> String {
    let known = v1::TotpAlgorithm::try_from(number);
    known.map_or_else(
        |_| number.to_string(),
        |known| known.as_str_name().replace(ALGORITHM_PREFIX, ""),
    )
}

fn parse_algorithm(name: &str) -> Option<i32> {
    let name = format!(
        "{ALGORITHM_PREFIX}{}",
        name.to_uppercase().trim_start_matches(ALGORITHM_PREFIX)
    );
    v1::TotpAlgorithm::from_str_name(&name).map(Into::into)
}

fn is_unset<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Declares the JSON type of an API message: its required fields, then its optional ones. A new
/// field of the API does not compile until it is listed, so an export cannot lose it.
macro_rules! message {
    ($name:ident($api:ident) { $($needed:ident: $of_needed:ty),* ; $($field:ident: $form:ty),* }) => {
        #[derive(Clone, PartialEq, Serialize, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub(crate) struct $name {
            $($needed: $of_needed,)*
            $(
                #[serde(default, skip_serializing_if = "is_unset", deserialize_with = "strict::value")]
                $field: $form,
            )*
        }

        impl JsonForm<v1::$api> for $name {
            fn from_api(api: v1::$api) -> Self {
                $name { $($needed: JsonForm::from_api(api.$needed),)* $($field: JsonForm::from_api(api.$field),)* }
            }
            fn into_api(self) -> v1::$api {
                v1::$api { $($needed: self.$needed.into_api(),)* $($field: self.$field.into_api(),)* }
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(stringify!($name))
            }
        }
    };
}
message!(PasswordJson(PasswordHash) { hash: String; });
message!(PasskeyJson(Passkey) {
    raw_id: Binary, public_key: Binary;
    sign_count: u32, transports: Vec<String>, backup_eligible: Option<bool>, backup_state: Option<bool>,
    user_verified: Option<bool>, aaguid: Binary, user_handle: Binary, rp_id: String,
    attestation_object: Binary, attestation_client_data_json: Binary, second_factor: bool
});
message!(TotpJson(Totp) { secret: Binary; algorithm: Algorithm, digits: u32, period: Option<Period> });
message!(CodesJson(RecoveryCodes) { codes: Vec<CodeJson>; });
message!(CodeJson(RecoveryCode) { hash: String; use_time: Option<Time> });
message!(AttemptJson(LoginAttempt) { method: String; time: Option<Time> });
message!(ActivityJson(LoginActivity) {
    ; last_success: Option<AttemptJson>, last_failure: Option<AttemptJson>, failures_since_success: u64,
    second_factor_failures: u64
});
message!(ConsentJson(DatedConsent) {
    purpose: String, granted: bool;
    time: Option<Time>, text_version: String, source: String, origin: Vec<String>
});
message!(KeyJson(ConsentKey) { purpose: String, key_id: Binary, key: Binary; origin: Vec<String> });

/// A credential, with exactly one of the last four fields.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct CredentialJson {
    #[serde(skip_serializing_if = "is_unset", deserialize_with = "strict::value")]
    credential_id: String,
    #[serde(skip_serializing_if = "is_unset", deserialize_with = "strict::value")]
    display_name: String,
    #[serde(skip_serializing_if = "is_unset")]
    create_time: Option<Time>,
    #[serde(skip_serializing_if = "is_unset")]
    update_time: Option<Time>,
    #[serde(skip_serializing_if = "is_unset")]
    last_use_time: Option<Time>,
    #[serde(skip_serializing_if = "is_unset")]
    password_hash: Option<PasswordJson>,
    #[serde(skip_serializing_if = "is_unset")]
    passkey: Option<PasskeyJson>,
    #[serde(skip_serializing_if = "is_unset")]
    totp: Option<TotpJson>,
    #[serde(skip_serializing_if = "is_unset")]
    recovery_codes: Option<CodesJson>,
}

impl fmt::Debug for CredentialJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CredentialJson")
    }
}

impl CredentialJson {
    fn from_api(api: v1::Credential) -> Self {
        let mut json = CredentialJson {
            credential_id: api.credential_id,
            display_name: api.display_name,
            create_time: JsonForm::from_api(api.create_time),
            update_time: JsonForm::from_api(api.update_time),
            last_use_time: JsonForm::from_api(api.last_use_time),
            ..CredentialJson::default()
        };
        match api.value {
            Some(Value::PasswordHash(value)) => json.password_hash = Some(JsonForm::from_api(value)),
            Some(Value::Passkey(value)) => json.passkey = Some(JsonForm::from_api(value)),
            Some(Value::Totp(value)) => json.totp = Some(JsonForm::from_api(value)),
            Some(Value::RecoveryCodes(value)) => json.recovery_codes = Some(JsonForm::from_api(value)),
            None => {}
        }
        json
    }

    /// Converts the credential to its API message, whose `value` is always set.
    pub(crate) fn into_message(self) -> Result<v1::Credential, &'static str> {
        let values = [
            self.password_hash.map(|one| Value::PasswordHash(one.into_api())),
            self.passkey.map(|one| Value::Passkey(one.into_api())),
            self.totp.map(|one| Value::Totp(one.into_api())),
            self.recovery_codes
                .map(|one| Value::RecoveryCodes(one.into_api())),
        ];
        let mut values = values.into_iter().flatten();
        let (value @ Some(_), None) = (values.next(), values.next()) else {
            return Err("each needs exactly one of password_hash, passkey, totp and recovery_codes");
        };
        Ok(v1::Credential {
            credential_id: self.credential_id,
            etag: String::new(),
            display_name: self.display_name,
            create_time: self.create_time.into_api(),
            update_time: self.update_time.into_api(),
            last_use_time: self.last_use_time.into_api(),
            value,
        })
    }
}

impl AccountJson {
    /// The account with its credentials, logins and consents.
    pub fn with_secrets(account: v1::Account, secrets: v1::AccountSecrets) -> Self {
        let mut json = AccountJson::from(account);
        json.set_secrets(secrets);
        json
    }

    pub(crate) fn set_secrets(&mut self, secrets: v1::AccountSecrets) {
        self.credentials = Some(
            secrets
                .credentials
                .into_iter()
                .map(CredentialJson::from_api)
                .collect(),
        );
        self.activity = JsonForm::from_api(secrets.activity.filter(|activity| !is_unset(activity)));
        self.consents = JsonForm::from_api(secrets.consents);
        self.consent_keys = JsonForm::from_api(secrets.consent_keys);
    }

    /// Sets the last login with only a timestamp, because other programs export no more about it.
    pub(crate) fn set_last_login(&mut self, time: Timestamp) {
        let (method, time) = ("import".to_owned(), Some(time));
        self.activity = Some(JsonForm::from_api(v1::LoginActivity {
            last_success: Some(v1::LoginAttempt { method, time }),
            ..v1::LoginActivity::default()
        }));
    }

    /// Removes the credentials, logins and consents. `None` if there are none.
    pub(crate) fn take_secrets(&mut self) -> Result<Option<v1::AccountSecrets>, String> {
        let credentials = self.credentials.take().into_iter().flatten();
        let credentials: Result<_, _> = credentials.map(CredentialJson::into_message).collect();
        let secrets = v1::AccountSecrets {
            credentials: credentials.map_err(|why| format!("credentials: {why}"))?,
            activity: self.activity.take().into_api(),
            consents: std::mem::take(&mut self.consents).into_api(),
            consent_keys: std::mem::take(&mut self.consent_keys).into_api(),
        };
        Ok(Some(secrets).filter(|secrets| !is_unset(secrets)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::json::{ServerFields, read};

    #[test]
    fn every_field_comes_back() {
        let time = "2026-01-31T12:00:00.5Z";
        let passkey = json!({
            "raw_id": "AQ==", "public_key": "Ag==", "sign_count": 7, "transports": ["usb"],
            "backup_eligible": false, "backup_state": false, "user_verified": true, "aaguid": "Aw==",
            "user_handle": "BA==", "rp_id": "x.org", "attestation_object": "BQ==",
            "attestation_client_data_json": "Bg==", "second_factor": true,
        });
        let line = json!({
            "credentials": [
                { "credential_id": "c", "display_name": "Key", "create_time": time, "update_time": time,
                  "last_use_time": time, "passkey": passkey },
                { "password_hash": { "hash": "h" } },
                { "totp": { "secret": "Bw==", "algorithm": "SHA256", "digits": 8, "period": "60s" } },
                { "recovery_codes": { "codes": [{ "hash": "a", "use_time": time }, { "hash": "b" }] } },
            ],
            "activity": { "last_failure": { "method": "totp", "time": time }, "failures_since_success": 2 },
            "consents": [{ "purpose": "ads", "granted": false, "time": time, "text_version": "1",
                           "source": "form", "origin": ["a"] }],
            "consent_keys": [{ "purpose": "ads", "key_id": "CA==", "key": "CQ==", "origin": ["a"] }],
        });
        let mut account = read(&line.to_string()).unwrap();
        assert!(
            account.clone().into_account(ServerFields::All).is_err(),
            "secrets are never dropped"
        );
        let secrets = account.take_secrets().unwrap().unwrap();
        assert_eq!(
            json!(AccountJson::with_secrets(v1::Account::default(), secrets)),
            line
        );
    }

    #[test]
    fn no_error_repeats_a_secret() {
        for wrong in [
            json!("hunter2"),
            json!(["hunter2"]),
            json!([{ "password_hash": "hunter2" }]),
            json!([{ "totp": { "secret": "hunter2!" } }]),
            json!([{ "password_hash": { "hash": "hunter2" }, "totp": { "secret": "AQ==" } }]),
        ] {
            let account = read(&json!({ "credentials": wrong }).to_string());
            let why = account
                .and_then(|mut account| account.take_secrets())
                .unwrap_err();
            assert!(why.contains("credentials") && !why.contains("hunter2"), "{why}");
        }
    }
}
