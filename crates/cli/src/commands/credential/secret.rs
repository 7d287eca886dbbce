//! Parses the secrets for `holdfast credential add`. Error messages never include them.

use holdfast_client::v1;
use holdfast_client::v1::credential::Value;
use holdfast_formats::{binary, otpauth};
use serde::Deserialize;

/// Kinds of credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Kind {
    /// Hash of a password, such as $argon2id$… or $2b$….
    PasswordHash,
    /// Passkey: a JSON object with the fields of the message Passkey, bytes in Base64.
    Passkey,
    /// TOTP secret of an authenticator app (MFA), in Base32 or as an otpauth:// URI.
    Totp,
    /// Hashes of recovery codes, one per line.
    RecoveryCodes,
}

impl Kind {
    /// A description of the input for this kind, for prompts and errors.
    pub(super) fn input_description(self) -> &'static str {
        match self {
            Kind::PasswordHash => "the hash of a password",
            Kind::Passkey => "a passkey as JSON",
            Kind::Totp => "a secret in Base32, or an otpauth:// address",
            Kind::RecoveryCodes => "hashes of recovery codes",
        }
    }
}

/// A passkey. The aliases are the names in the JSON of the API.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PasskeyJson {
    #[serde(alias = "rawId")]
    raw_id: String,
    #[serde(alias = "publicKey")]
    public_key: String,
    #[serde(default, alias = "signCount")]
    sign_count: u32,
    #[serde(default)]
    transports: Vec<String>,
    #[serde(alias = "backupEligible")]
    backup_eligible: Option<bool>,
    #[serde(alias = "backupState")]
    backup_state: Option<bool>,
    #[serde(alias = "userVerified")]
    user_verified: Option<bool>,
    #[serde(default, alias = "secondFactor")]
    second_factor: bool,
    #[serde(default)]
    aaguid: String,
    #[serde(default, alias = "userHandle")]
    user_handle: String,
    #[serde(default, alias = "rpId")]
    rp_id: String,
    #[serde(default, alias = "attestationObject")]
    attestation_object: String,
    #[serde(default, alias = "attestationClientDataJson")]
    attestation_client_data_json: String,
}

/// Reads a secret of this kind.
pub(super) fn parse_secret(kind: Kind, text: &str) -> Result<Value, String> {
    let text = text.trim();
    if text.is_empty() {
        return Err(format!("there is no text; expected {}", kind.input_description()));
    }
    Ok(match kind {
        Kind::PasswordHash => Value::PasswordHash(v1::PasswordHash {
            hash: text.to_owned(),
        }),
        Kind::Passkey => Value::Passkey(parse_passkey(text)?),
        Kind::Totp if text.contains("://") => Value::Totp(otpauth::read(text)?),
        Kind::Totp => Value::Totp(v1::Totp {
            secret: binary::base32(text).ok_or("the secret is not Base32")?.into(),
            ..v1::Totp::default()
        }),
        Kind::RecoveryCodes => {
            let hashes = text.lines().map(str::trim).filter(|line| !line.is_empty());
            let code = |hash: &str| v1::RecoveryCode {
                hash: hash.to_owned(),
                use_time: None,
            };
            Value::RecoveryCodes(v1::RecoveryCodes {
                codes: hashes.map(code).collect(),
            })
        }
    })
}

fn parse_passkey(text: &str) -> Result<v1::Passkey, String> {
    // serde_json's own message may contain a part of the secret, so it is not shown.
    let json: PasskeyJson = serde_json::from_str(text).map_err(|error| {
        format!(
            "the passkey must be a JSON object with raw_id and public_key, and perhaps other fields of the message Passkey; \
             line {}, column {} is something else",
            error.line(),
            error.column()
        )
    })?;
    // Accept both Base64 alphabets: browsers use the URL-safe one, and some servers the standard
    // one.
    let bytes = |field: &str, text: &str| {
        binary::base64(text).ok_or_else(|| format!("the passkey: {field} is not Base64"))
    };
    Ok(v1::Passkey {
        raw_id: bytes("raw_id", &json.raw_id)?.into(),
        public_key: bytes("public_key", &json.public_key)?.into(),
        sign_count: json.sign_count,
        transports: json.transports,
        backup_eligible: json.backup_eligible,
        backup_state: json.backup_state,
        user_verified: json.user_verified,
        second_factor: json.second_factor,
        // WebAuthn libraries write the AAGUID as a UUID.
        aaguid: match uuid::Uuid::try_parse(&json.aaguid) {
            Ok(aaguid) => aaguid.as_bytes().to_vec().into(),
            Err(_) => bytes("aaguid", &json.aaguid)?.into(),
        },
        user_handle: bytes("user_handle", &json.user_handle)?.into(),
        rp_id: json.rp_id,
        attestation_object: bytes("attestation_object", &json.attestation_object)?.into(),
        attestation_client_data_json: bytes(
            "attestation_client_data_json",
            &json.attestation_client_data_json,
        )?
        .into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_passkey_has_either_alphabet_of_base64() {
        for text in [
            r#"{"raw_id":"_-8","public_key":"oQ"}"#,
            r#"{"raw_id":"/+8=","public_key":"oQ=="}"#,
        ] {
            let Ok(Value::Passkey(passkey)) = parse_secret(Kind::Passkey, text) else {
                panic!("{text}")
            };
            assert_eq!(
                (&passkey.raw_id[..], &passkey.public_key[..]),
                (&[0xff, 0xef][..], &[0xa1][..])
            );
        }
    }

    #[test]
    fn a_password_in_the_place_of_a_passkey_is_not_repeated() {
        for text in [
            "hunter2",
            r#""hunter2""#,
            r#"{"raw_id":["hunter2"]}"#,
            r#"{"hunter2":1}"#,
        ] {
            let why = parse_secret(Kind::Passkey, text).unwrap_err();
            assert!(why.contains("raw_id") && !why.contains("hunter2"), "{why}");
        }
    }

    #[test]
    fn recovery_codes_are_lines() {
        let Ok(Value::RecoveryCodes(codes)) = parse_secret(Kind::RecoveryCodes, "$a$1\r\n\n$a$2\n") else {
            panic!("no codes")
        };
        let hashes: Vec<String> = codes.codes.into_iter().map(|code| code.hash).collect();
        assert_eq!(hashes, ["$a$1", "$a$2"]);
    }
}
