//! Credentials of other programs, in the form in which Holdfast stores them.

use std::fmt;

use holdfast_accounts::hash::{self, Reading};
use holdfast_accounts::limits::CREDENTIAL_NAME_BYTES_MAX;
use holdfast_wire::v1;
use holdfast_wire::v1::credential::Value;

use super::names;
use crate::{binary, otpauth};

/// A credential to store. It has a secret, so neither messages nor `Debug` show it.
#[derive(Clone, PartialEq)]
pub struct Credential {
    /// The name by which the user knows the credential, or empty.
    pub(crate) display_name: String,
    /// The password hash, passkey, TOTP secret or recovery codes.
    pub(crate) value: Value,
    /// The credential's original id and timestamps, if it came in Holdfast's export format.
    pub(super) past: Option<Box<v1::Credential>>,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credential({})", self.kind())
    }
}

impl From<Value> for Credential {
    fn from(value: Value) -> Self {
        Credential {
            display_name: String::new(),
            past: None,
            value,
        }
    }
}

impl Credential {
    pub(super) fn from_password_hash(hash: String) -> Self {
        Value::PasswordHash(v1::PasswordHash { hash }).into()
    }

    pub(super) fn from_recovery_codes(hashes: Vec<String>) -> Self {
        let code = |hash| v1::RecoveryCode {
            hash,
            ..v1::RecoveryCode::default()
        };
        let codes = hashes.into_iter().map(code).collect();
        Value::RecoveryCodes(v1::RecoveryCodes { codes }).into()
    }

    /// Sets the credential's name, on one line, and cuts off the end of a very long one.
    #[must_use]
    pub(super) fn with_name(mut self, name: String) -> Self {
        let mut name = names::strip_control_chars(&name).unwrap_or(name);
        name.truncate(name.floor_char_boundary(CREDENTIAL_NAME_BYTES_MAX));
        self.display_name = name;
        self
    }

    /// The API message that stores the credential.
    pub fn into_message(self) -> v1::Credential {
        v1::Credential {
            display_name: self.display_name,
            value: Some(self.value),
            ..self.past.map(|past| *past).unwrap_or_default()
        }
    }

    /// The kind of credential, for a report, such as `password (bcrypt)`.
    pub(crate) fn kind(&self) -> String {
        let hash = match &self.value {
            Value::PasswordHash(password) => &password.hash,
            Value::Passkey(_) => return "passkey".to_owned(),
            Value::Totp(_) => return "one-time codes".to_owned(),
            Value::RecoveryCodes(_) => return "recovery codes".to_owned(),
        };
        match hash::read(hash) {
            Reading::Whole(form) | Reading::Part(form) => format!("password ({form})"),
            Reading::Unlisted | Reading::Other => "password".to_owned(),
        }
    }
}

/// Parses a TOTP secret: an `otpauth://` URI, or Base32 with the settings `digits`, `period` and
/// `algorithm`.
pub(super) fn parse_totp(text: &str, settings: &[(&str, String)]) -> Result<v1::Totp, String> {
    if text.starts_with("otpauth://") {
        return otpauth::read(text);
    }
    let secret = binary::base32(text).ok_or_else(|| match decode_bytes(text, "hex") {
        Some(_) => {
            "is hexadecimal, not Base32; unless it is encrypted, name it with --map totp_secret_hex=COLUMN"
        }
        None => "is not a secret in Base32; it may be encrypted",
    })?;
    build_totp(secret, settings)
}

/// Builds a TOTP credential from a decoded secret and its settings.
pub(super) fn build_totp(secret: Vec<u8>, settings: &[(&str, String)]) -> Result<v1::Totp, String> {
    let mut totp = v1::Totp {
        secret: secret.into(),
        ..v1::Totp::default()
    };
    for (setting, value) in settings {
        let unknown = || format!("has an unknown value for `{setting}`");
        let number = || value.parse::<u32>().map_err(|_| unknown());
        match (*setting, names::normalize(value).trim_start_matches("hmac")) {
            ("digits", _) => totp.digits = number()?,
            ("period", _) => {
                let seconds = number()?.into();
                totp.period = Some(prost_types::Duration { seconds, nanos: 0 });
            }
            (_, "sha1") => totp.set_algorithm(v1::TotpAlgorithm::Sha1),
            (_, "sha256") => totp.set_algorithm(v1::TotpAlgorithm::Sha256),
            (_, "sha512") => totp.set_algorithm(v1::TotpAlgorithm::Sha512),
            _ => return Err(unknown()),
        }
    }
    Ok(totp)
}

/// Decodes the bytes of a text. `encoding` is `base64`, `hex` or `utf8`.
pub(super) fn decode_bytes(text: &str, encoding: &str) -> Option<Vec<u8>> {
    match encoding.to_lowercase().as_str() {
        "utf8" => Some(text.as_bytes().to_vec()),
        "hex" => {
            // Databases write hexadecimal bytes with the prefix `\x` or `0x`.
            let digits = text
                .strip_prefix("\\x")
                .or(text.strip_prefix("0x"))
                .unwrap_or(text);
            hex::decode(digits).ok()
        }
        "base64" => binary::base64(text),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_credential_names_its_kind_but_never_its_secret() {
        let password = |hash: &str| Credential::from_password_hash(hash.to_owned());
        for (credential, kind) in [
            (
                password("$pbkdf2-sha256$i=5$c2FsdA$aGFzaA"),
                "password (pbkdf2-sha256)",
            ),
            (password("$2b$10$abcdefghijklmnopqrstuu"), "password (bcrypt)"),
            (password("$ecret$pass$word"), "password"),
            (
                Value::Totp(parse_totp("MZXW6", &[]).unwrap()).into(),
                "one-time codes",
            ),
        ] {
            assert_eq!(credential.kind(), kind);
            assert_eq!(format!("{credential:?}"), format!("Credential({kind})"));
        }
    }

    #[test]
    fn a_long_name_is_cut_between_characters() {
        let credential = Credential::from_recovery_codes(Vec::new());
        let name = credential.with_name("é".repeat(200)).display_name;
        assert_eq!(name, "é".repeat(128));
    }

    #[test]
    fn bytes_are_read_in_every_encoding() {
        assert_eq!(decode_bytes("c2FsdA==", "base64").as_deref(), Some(&b"salt"[..]));
        assert_eq!(decode_bytes("00fF", "hex"), Some(vec![0, 255]));
        assert_eq!(decode_bytes("00f", "hex"), None);
        assert_eq!(decode_bytes("a", "rot13"), None);
    }
}
