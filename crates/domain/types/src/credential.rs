//! Credentials, such as password hashes and passkeys. Holdfast only stores them. The application's
//! login service checks logins against them.

use std::fmt;

use uuid::Uuid;

use crate::ids::InvalidName;
use crate::{Millis, RequestId};

/// A value that must not appear in logs, traces or error messages. Its `Debug` output is a fixed
/// placeholder.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret<T>(pub T);

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[secret]")
    }
}

/// The id of a credential, unique within its account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CredentialId(Uuid);

impl CredentialId {
    /// The id of the credential that this request adds, so that every retry gets the same one.
    pub fn of_request(request: RequestId) -> Self {
        CredentialId::from_bytes(*request.as_bytes())
    }

    /// The id with these bytes.
    pub fn from_bytes(bytes: [u8; 16]) -> Self {
        CredentialId(Uuid::from_bytes(bytes))
    }

    /// Parses the textual form, a UUID.
    pub fn parse(text: &str) -> Result<Self, InvalidName> {
        Uuid::parse_str(text).map(CredentialId).map_err(|_| InvalidName {
            reason: "a credential id is a UUID, as AddCredential and ListCredentials return it".into(),
        })
    }

    /// The sixteen bytes.
    pub fn as_bytes(&self) -> &[u8; 16] {
        self.0.as_bytes()
    }
}

impl fmt::Display for CredentialId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One credential of an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credential {
    /// The credential's id within the account.
    pub id: CredentialId,
    /// Starts at 1 and grows by one with each replacement.
    pub revision: u64,
    /// The name by which the owner knows the credential, such as `iPhone`, or empty.
    pub display_name: String,
    /// When the credential was added.
    pub create_time: Millis,
    /// When the credential was last replaced.
    pub update_time: Millis,
    /// When a login last used the credential. `None`: never.
    pub last_use_time: Option<Millis>,
    /// Whether an import stored the credential's value. Only then may another import replace it.
    pub imported: bool,
    /// The earlier revision that set the password. `None`: the current revision set it.
    pub password_set: Option<PasswordSetRevision>,
    /// The value that logins are verified against.
    pub value: CredentialValue,
}

/// The revision of a credential in which its password was set. It includes the time, because a
/// cluster that was restored from a backup can reuse revision numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PasswordSetRevision {
    /// The credential's revision.
    pub revision: u64,
    /// The update time of that revision.
    pub time: Millis,
}

impl Credential {
    /// The revision and time at which the password was set. A rehash or rename does not count.
    pub fn last_password_change(&self) -> PasswordSetRevision {
        self.password_set.unwrap_or(PasswordSetRevision {
            revision: self.revision,
            time: self.update_time,
        })
    }

    /// Whether this credential has the same password as `other`, another version of it, although
    /// the hashes may differ.
    pub fn is_rehash_of(&self, other: &Credential) -> bool {
        self.id == other.id && self.password_set == Some(other.last_password_change())
    }

    /// The etag, which changes with each replacement.
    pub fn etag(&self) -> String {
        self.revision.to_string()
    }
}

/// The kinds of credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CredentialKind {
    /// The hash of a password.
    PasswordHash,
    /// A passkey (WebAuthn).
    Passkey,
    /// The secret of an authenticator app.
    Totp,
    /// Recovery codes.
    RecoveryCodes,
}

/// The value that logins are verified against.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CredentialValue {
    /// The hash of a password with its scheme and parameters, in the PHC or modular crypt format.
    PasswordHash(Secret<String>),
    /// A passkey.
    Passkey(Passkey),
    /// The secret of an authenticator app.
    Totp(Totp),
    /// Recovery codes. Each can be used once.
    RecoveryCodes(Vec<RecoveryCode>),
}

impl CredentialValue {
    /// The kind of credential. A replacement never changes it.
    pub fn kind(&self) -> CredentialKind {
        match self {
            CredentialValue::PasswordHash(_) => CredentialKind::PasswordHash,
            CredentialValue::Passkey(_) => CredentialKind::Passkey,
            CredentialValue::Totp(_) => CredentialKind::Totp,
            CredentialValue::RecoveryCodes(_) => CredentialKind::RecoveryCodes,
        }
    }

    /// Whether the two credentials conflict, so that an account cannot have both. An account has at
    /// most one password and one set of recovery codes, and each passkey only once.
    pub fn excludes(&self, other: &Self) -> bool {
        match (self, other) {
            (CredentialValue::PasswordHash(_), CredentialValue::PasswordHash(_))
            | (CredentialValue::RecoveryCodes(_), CredentialValue::RecoveryCodes(_)) => true,
            (CredentialValue::Passkey(one), CredentialValue::Passkey(other)) => one.raw_id == other.raw_id,
            _ => false,
        }
    }
}

/// Whether a login to an account with these credentials needs two factors. Recovery codes only
/// stand in for a second factor, so they require none.
pub fn requires_second_factor(credentials: &[Credential]) -> bool {
    credentials.iter().any(|credential| match &credential.value {
        CredentialValue::Totp(_) => true,
        CredentialValue::Passkey(passkey) => passkey.details.is_second_factor,
        CredentialValue::PasswordHash(_) | CredentialValue::RecoveryCodes(_) => false,
    })
}

/// A passkey, as its registration returned it (Web Authentication, Level 3).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Passkey {
    /// The credential id that the authenticator has assigned.
    pub raw_id: Vec<u8>,
    /// The passkey's public key, as a COSE key.
    pub public_key: Vec<u8>,
    /// The authenticator's signature counter. It never decreases.
    pub sign_count: u32,
    /// How browsers reach the authenticator: `usb`, `nfc`, `internal` …
    pub transports: Vec<String>,
    /// The rest of the WebAuthn credential record.
    pub details: Box<PasskeyDetails>,
}

/// The optional parts of WebAuthn's credential record, which not every login service stores. An
/// empty or `None` field is unknown.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PasskeyDetails {
    /// Whether the authenticator may copy the passkey to other devices.
    pub backup_eligible: Option<bool>,
    /// Whether the passkey has been copied to another device.
    pub backup_state: Option<bool>,
    /// Whether the authenticator has ever verified its user (`uvInitialized`).
    pub user_verified: Option<bool>,
    /// The model of the authenticator, 16 bytes.
    pub aaguid: Vec<u8>,
    /// The user handle of the registration.
    pub user_handle: Vec<u8>,
    /// The relying party that the passkey is for.
    pub rp_id: String,
    /// The attestation object of the registration.
    pub attestation_object: Vec<u8>,
    /// The client data of the registration.
    pub attestation_client_data_json: Vec<u8>,
    /// Whether the passkey was registered as a second factor.
    pub is_second_factor: bool,
}

/// The secret of an authenticator app (RFC 6238).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Totp {
    /// The shared secret.
    pub secret: Secret<Vec<u8>>,
    /// The hash function.
    pub algorithm: TotpAlgorithm,
    /// Number of digits of a code.
    pub digits: u32,
    /// How long a code is valid, seconds.
    pub period_seconds: u32,
    /// The end of the last time step that a login used, in seconds since the Unix epoch, or `0`. It
    /// is a time instead of a step number, so that it stays correct if the period changes.
    pub used_until_s: u64,
}

/// The hash functions of RFC 6238.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TotpAlgorithm {
    /// HMAC-SHA-1, which all apps support.
    #[default]
    Sha1,
    /// HMAC-SHA-256.
    Sha256,
    /// HMAC-SHA-512.
    Sha512,
}

/// A recovery code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryCode {
    /// The hash of the code, in the format of a password's hash.
    pub hash: Secret<String>,
    /// When the code was used. `None`: it is unused.
    pub use_time: Option<Millis>,
}

/// The record of a secret that was replaced or revoked. It keeps the secret's replay protection, in
/// case the same secret is stored again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetiredSecret {
    /// A keyed hash of the secret.
    pub fingerprint: [u8; 16],
    /// The secret's replay counter: a passkey's signature counter, [`Totp::used_until_s`], or the
    /// time at which a recovery code was used. `0`: unused.
    pub used: u64,
}

/// The recent logins to an account.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LoginActivity {
    /// The last successful login.
    pub last_success: Option<LoginAttempt>,
    /// The last failed login.
    pub last_failure: Option<LoginAttempt>,
    /// Number of failures since the last success, the end of a lockout, or a new password.
    pub failures: u64,
    /// Set if Holdfast itself made the latest changes of the account, which do not count as
    /// activity.
    pub idle: Option<AutomaticChangeMarker>,
    /// The last login with the password. It is kept here, so that a login need not re-encrypt and
    /// rewrite the credentials row.
    pub password_use: Option<PasswordUse>,
    /// Number of failed second factors since the last right one.
    pub second_factor_failures: u64,
    /// The pending logins that end at or before this time are used up.
    pub pending_logins_used_through: Millis,
}

impl LoginActivity {
    /// Fills in the password's last use time in `credentials`, because logins record that time only
    /// here.
    pub fn fill_password_last_use(&self, credentials: &mut [Credential]) {
        let Some(used) = self.password_use else { return };
        let is_it = |one: &&mut Credential| (one.id, one.revision) == (used.credential, used.revision);
        if let Some(password) = credentials.iter_mut().find(is_it) {
            password.last_use_time = password.last_use_time.max(Some(used.time));
        }
    }
}

/// A login with one revision of a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PasswordUse {
    /// The id of the password credential.
    pub credential: CredentialId,
    /// The password credential's revision at the time of the login. The next password change copies
    /// the last use time into the credential.
    pub revision: u64,
    /// The time of the login.
    pub time: Millis,
}

/// Records that Holdfast itself made an account's latest changes, so that they do not count as
/// activity for the retention rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AutomaticChangeMarker {
    /// When a caller last changed the account.
    pub since: Millis,
    /// The account's revision after Holdfast's own changes. If the account has a higher revision, a
    /// caller has changed it since.
    pub revision: u64,
}

/// An attempt to log in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginAttempt {
    /// The login method: `password`, `passkey`, `google` …
    pub method: String,
    /// The time of the attempt.
    pub time: Millis,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_do_not_appear_in_debug_output() {
        let secret = || Secret("hunter2".to_owned());
        let values = [
            CredentialValue::PasswordHash(secret()),
            CredentialValue::Totp(Totp {
                secret: Secret(b"hunter2".to_vec()),
                algorithm: TotpAlgorithm::Sha1,
                digits: 6,
                period_seconds: 30,
                used_until_s: 0,
            }),
            CredentialValue::RecoveryCodes(vec![RecoveryCode {
                hash: secret(),
                use_time: None,
            }]),
        ];
        let text = format!("{values:?} {values:#?}");
        assert!(text.contains("[secret]"), "{text}");
        // A byte vector that is not hidden would be printed as numbers. 104 is the `h` of
        // `hunter2`.
        assert!(!text.contains("hunter2") && !text.contains("104"), "{text}");
    }

    #[test]
    fn a_credential_has_the_id_of_its_request() {
        let request = RequestId::from_parts(Millis(5), [7; 10]);
        let id = CredentialId::of_request(request);
        assert_eq!(id.to_string(), request.to_string());
        assert_eq!(CredentialId::parse(&id.to_string()), Ok(id));
        assert!(CredentialId::parse("password").is_err());
    }
}
