//! Checks credentials and logins. The field paths in violations follow the protobuf messages of
//! `CredentialService` and of imports.

use std::collections::BTreeSet;
use std::fmt;

use holdfast_types::{CredentialValue, FieldViolation, Passkey, PasskeyDetails, Secret, Totp};

use super::{Check, INVALID_NAME_MESSAGE, hash, is_bidi_control, is_valid_name};
use crate::limits::*;
use crate::{ImportedCredential, Login, NewCredential};

impl Check<'_> {
    /// Checks a credential. `value` is `None` if only the name changes.
    pub(crate) fn validate_credential(&mut self, display_name: &str, value: Option<&CredentialValue>) {
        self.violations
            .extend(credential_field_violations("credential", display_name, value));
    }

    /// Checks the hash of a new password that is set by redeeming a verification code.
    pub(super) fn check_password(&mut self, password: &Secret<String>) {
        let mut form = CredentialCheck {
            path: "password_hash",
            faults: Vec::new(),
        };
        form.check_hash("hash", &password.0);
        self.violations.extend(form.faults);
    }

    /// Checks the credentials of an imported account.
    pub(super) fn check_credentials(&mut self, credentials: &[ImportedCredential]) {
        for (at, credential) in credentials.iter().enumerate() {
            let earlier = credentials[..at].iter().map(|earlier| &earlier.new);
            let faults = credential_violations(&format!("credentials[{at}]"), &credential.new, earlier);
            self.violations.extend(faults);
        }
    }

    /// Checks a login.
    pub(crate) fn validate_login(&mut self, login: &Login) {
        self.require(is_valid_name(&login.method, "_"), "method", INVALID_NAME_MESSAGE);
        let is_named = login.waiver.as_ref().is_none_or(|why| is_valid_name(why, "_"));
        self.require(
            is_named,
            "other_factors.second_factor_waiver",
            INVALID_NAME_MESSAGE,
        );
        self.require(
            !login.is_past || login.time.is_some(),
            "time",
            "is required with `is_past`",
        );
        let latest = self.ctx.now.plus(CLOCK_SKEW_MS_MAX);
        self.require(
            login.time.is_none_or(|time| time <= latest),
            "time",
            "is in the future",
        );
        self.require(
            login.succeeded || (login.used.is_none() && login.password.is_none()),
            "result",
            "must be SUCCESS, because the request names a credential that the login used up",
        );
    }
}

/// Checks the name of a login method.
///
/// # Errors
/// What is wrong with it.
pub fn check_login_method(method: &str) -> Result<(), &'static str> {
    is_valid_name(method, "_")
        .then_some(())
        .ok_or(INVALID_NAME_MESSAGE)
}

/// The violations that keep the credential `new` from being imported after the `earlier` ones.
/// Empty if it is valid. `path` is the credential's field path in the request. The messages never
/// contain a secret.
pub fn credential_violations<'c>(
    path: &str,
    new: &NewCredential,
    earlier: impl IntoIterator<Item = &'c NewCredential>,
) -> Vec<FieldViolation> {
    let mut faults = credential_field_violations(path, &new.display_name, Some(&new.value));
    let (mut count, mut is_excluded) = (0, false);
    for earlier in earlier {
        count += 1;
        is_excluded |= earlier.value.excludes(&new.value);
    }
    if is_excluded {
        let otherwise = "cannot be stored besides an earlier credential of the same kind";
        faults.push(FieldViolation::new(path, otherwise));
    }
    if count >= CREDENTIALS_MAX {
        let otherwise = format!("is one too many: an account has at most {CREDENTIALS_MAX} credentials");
        faults.push(FieldViolation::new(path, otherwise));
    }
    faults
}

/// The violations in the fields of one credential.
fn credential_field_violations(
    path: &str,
    display_name: &str,
    value: Option<&CredentialValue>,
) -> Vec<FieldViolation> {
    let mut form = CredentialCheck {
        path,
        faults: Vec::new(),
    };
    form.require_at_most(
        "display_name",
        display_name.len(),
        CREDENTIAL_NAME_BYTES_MAX,
        "bytes",
    );
    form.require(
        !display_name.chars().any(|c| c.is_control() || is_bidi_control(c)),
        "display_name",
        "must not contain control characters, nor characters that change the direction of text",
    );
    match value {
        None => {}
        Some(CredentialValue::PasswordHash(hash)) => form.check_hash("password_hash.hash", &hash.0),
        Some(CredentialValue::Passkey(passkey)) => form.check_passkey(passkey),
        Some(CredentialValue::Totp(totp)) => form.check_totp(totp),
        Some(CredentialValue::RecoveryCodes(codes)) => {
            let field = "recovery_codes.codes";
            form.require(!codes.is_empty(), field, "must not be empty");
            form.require_at_most(field, codes.len(), RECOVERY_CODES_MAX, "codes");
            let mut seen = BTreeSet::new();
            for (at, code) in codes.iter().enumerate() {
                let field = format!("{field}[{at}].hash");
                form.check_hash(&field, &code.hash.0);
                // A duplicate recovery code could be used twice.
                form.require(seen.insert(&code.hash.0), &field, "occurs twice");
            }
        }
    }
    form.faults
}

/// Collects the violations in a credential.
struct CredentialCheck<'p> {
    /// The path of the credential in the request.
    path: &'p str,
    faults: Vec<FieldViolation>,
}

impl CredentialCheck<'_> {
    /// Adds a violation if `ok` is false. `field` is the path within the credential.
    fn require(&mut self, ok: bool, field: &str, otherwise: impl fmt::Display) {
        if !ok {
            let field = format!("{}.{field}", self.path);
            self.faults
                .push(FieldViolation::new(field, otherwise.to_string()));
        }
    }

    fn require_at_most(&mut self, field: &str, actual: usize, limit: usize, what: &str) {
        self.require(
            actual <= limit,
            field,
            format_args!("must have at most {limit} {what}, but has {actual}"),
        );
    }

    /// Checks that a text is a complete hash, and not a password that was passed by mistake.
    fn check_hash(&mut self, field: &str, hash: &str) {
        self.require_at_most(field, hash.len(), HASH_BYTES_MAX, "bytes");
        if let Some(fault) = hash::fault(hash) {
            self.require(false, field, fault);
        }
    }

    fn check_passkey(&mut self, passkey: &Passkey) {
        let Passkey {
            raw_id,
            public_key,
            sign_count: _,
            transports,
            details,
        } = passkey;
        self.check_passkey_details(details);
        let field = "passkey.raw_id";
        self.require(!raw_id.is_empty(), field, "must not be empty");
        self.require_at_most(field, raw_id.len(), PASSKEY_ID_BYTES_MAX, "bytes");
        let field = "passkey.public_key";
        // A COSE key is a CBOR map, so its first byte has major type 5. Other key encodings begin
        // with other bytes.
        let is_map = public_key.first().is_some_and(|first| first >> 5 == 5);
        self.require(
            is_map,
            field,
            "must be a COSE key, as the registration returned it",
        );
        self.require_at_most(field, public_key.len(), PUBLIC_KEY_BYTES_MAX, "bytes");
        let field = "passkey.transports";
        self.require_at_most(field, transports.len(), PASSKEY_TRANSPORTS_MAX, "transports");
        self.require(
            transports.iter().all(|transport| is_valid_name(transport, "-")),
            field,
            "must be names such as usb, internal or smart-card",
        );
    }

    fn check_passkey_details(&mut self, details: &PasskeyDetails) {
        self.require(
            matches!(details.aaguid.len(), 0 | 16),
            "passkey.aaguid",
            "must have 16 bytes, or be empty",
        );
        self.require(
            (details.backup_eligible, details.backup_state) != (Some(false), Some(true)),
            "passkey.backup_state",
            "cannot be true while backup_eligible is false",
        );
        for (field, length, limit) in [
            (
                "passkey.user_handle",
                details.user_handle.len(),
                USER_HANDLE_BYTES_MAX,
            ),
            ("passkey.rp_id", details.rp_id.len(), RP_ID_BYTES_MAX),
            (
                "passkey.attestation_object",
                details.attestation_object.len(),
                ATTESTATION_BYTES_MAX,
            ),
            (
                "passkey.attestation_client_data_json",
                details.attestation_client_data_json.len(),
                CLIENT_DATA_BYTES_MAX,
            ),
        ] {
            self.require_at_most(field, length, limit, "bytes");
        }
    }

    fn check_totp(&mut self, totp: &Totp) {
        let length = totp.secret.0.len();
        self.require(
            TOTP_SECRET_BYTES.contains(&length),
            "totp.secret",
            format_args!(
                "must have {} to {} bytes, but has {length}",
                TOTP_SECRET_BYTES.start(),
                TOTP_SECRET_BYTES.end()
            ),
        );
        self.require((6..=8).contains(&totp.digits), "totp.digits", "must be 6, 7 or 8");
        self.require(
            (1..=3_600).contains(&totp.period_seconds),
            "totp.period",
            "must be 1 second to 1 hour",
        );
    }
}
