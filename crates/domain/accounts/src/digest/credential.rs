//! The parts of a digest that cover credentials and logins.

use holdfast_types::{CredentialValue, Millis, Passkey, PasskeyDetails, RecoveryCode, Totp, TotpAlgorithm};

use super::DigestInput;
use crate::{
    ConsumedLoginProof, FirstFactor, ImportedCredential, Login, NewCredential, ReplaceCredential,
    UsedCredential,
};

/// Marks imported credentials. No other data after an account can begin with this tag, so digests
/// stay unambiguous.
const CREDENTIALS_TAG: u8 = 0xfa;
/// Marks what a login says about its other factors, and a passkey that is a second factor.
const OTHER_FACTORS_TAG: u8 = 0xe8;

impl DigestInput {
    /// Hashes the imported credentials only if there are any, so that requests of release 0.1.0
    /// keep their digests. Credential ids are left out, because they are derived from the request
    /// id, which the digest also omits.
    pub(super) fn put_imported_credentials(&mut self, credentials: &[ImportedCredential]) {
        if credentials.is_empty() {
            return;
        }
        self.put_tag(CREDENTIALS_TAG);
        self.put_list(credentials, |hash, credential| {
            hash.put_new_credential(&credential.new)
        });
    }

    pub(super) fn put_new_credential(&mut self, new: &NewCredential) {
        self.put_text(&new.display_name);
        self.put_credential_value(&new.value);
    }

    pub(super) fn put_credential_replacement(&mut self, replacement: &ReplaceCredential) {
        let ReplaceCredential {
            id,
            etag,
            display_name,
            value,
            same_password,
            kept_session: _,
        } = replacement;
        self.put_bytes(id.as_bytes());
        self.put_option(etag.as_deref(), Self::put_text);
        self.put_text(display_name);
        self.put_option(value.as_ref(), Self::put_credential_value);
        if *same_password {
            self.put_tag(1);
        }
    }

    pub(super) fn put_login(&mut self, login: &Login) {
        let Login {
            succeeded,
            method,
            time,
            used,
            password,
            session,
            first_factor,
            has_own_second_factor,
            waiver,
            is_past,
        } = login;
        if *first_factor != FirstFactor::Unknown || *has_own_second_factor || waiver.is_some() || *is_past {
            self.put_tag(OTHER_FACTORS_TAG);
            match first_factor {
                FirstFactor::Unknown => self.put_tag(1),
                FirstFactor::Verified => self.put_tag(2),
                FirstFactor::Pending(token) => {
                    self.put_tag(3);
                    self.put_text(&token.0);
                }
            }
            self.put_option(waiver.as_deref(), Self::put_text);
            self.put_flag(*is_past);
            self.put_flag(*has_own_second_factor);
        }
        // These fields are hashed first, and only if they are set, so that the digests of earlier
        // releases stay the same.
        self.put_extension_fields(password.is_some() || session.is_some(), |hash| {
            hash.put_option(password.as_ref(), Self::put_credential_use);
            hash.put_option(session.as_deref(), Self::put_transaction);
        });
        self.put_flag(*succeeded);
        self.put_text(method);
        self.put_option(*time, |hash, Millis(time)| hash.put_number(time));
        self.put_option(used.as_ref(), Self::put_credential_use);
    }

    fn put_credential_use(&mut self, used: &UsedCredential) {
        let (tag, number, flags) = match used.what {
            ConsumedLoginProof::Passkey {
                sign_count,
                backup_state,
                user_verified,
            } => (1, sign_count.into(), (backup_state, user_verified)),
            ConsumedLoginProof::RecoveryCode { index } => (2, index.into(), (None, false)),
            ConsumedLoginProof::Totp { time_step } => (3, time_step, (None, false)),
            ConsumedLoginProof::Password => (4, 0, (None, false)),
        };
        self.put_tag(tag);
        self.put_bytes(used.id.as_bytes());
        self.put_number(number);
        self.put_extension_fields(used.etag.is_some() || flags != (None, false), |hash| {
            hash.put_option(used.etag.as_deref(), Self::put_text);
            hash.put_option(flags.0, Self::put_flag);
            hash.put_flag(flags.1);
        });
    }

    fn put_passkey_details(&mut self, details: &PasskeyDetails) {
        let PasskeyDetails {
            backup_eligible,
            backup_state,
            user_verified,
            aaguid,
            user_handle,
            rp_id,
            attestation_object,
            attestation_client_data_json,
            is_second_factor,
        } = details;
        if *is_second_factor {
            self.put_tag(OTHER_FACTORS_TAG);
        }
        for flag in [backup_eligible, backup_state, user_verified] {
            self.put_option(*flag, Self::put_flag);
        }
        self.put_text(rp_id);
        for part in [
            aaguid,
            user_handle,
            attestation_object,
            attestation_client_data_json,
        ] {
            self.put_bytes(part);
        }
    }

    fn put_credential_value(&mut self, value: &CredentialValue) {
        match value {
            CredentialValue::PasswordHash(secret) => {
                self.put_tag(1);
                self.put_text(&secret.0);
            }
            CredentialValue::Passkey(Passkey {
                raw_id,
                public_key,
                sign_count,
                transports,
                details,
            }) => {
                self.put_tag(2);
                self.put_bytes(raw_id);
                self.put_bytes(public_key);
                self.put_number(u64::from(*sign_count));
                self.put_list(transports, |hash, transport| hash.put_text(transport));
                self.put_extension_fields(**details != PasskeyDetails::default(), |hash| {
                    hash.put_passkey_details(details)
                });
            }
            CredentialValue::Totp(Totp {
                secret,
                algorithm,
                digits,
                period_seconds,
                used_until_s: _,
            }) => {
                self.put_tag(3);
                self.put_bytes(&secret.0);
                self.put_tag(match algorithm {
                    TotpAlgorithm::Sha1 => 1,
                    TotpAlgorithm::Sha256 => 2,
                    TotpAlgorithm::Sha512 => 3,
                });
                self.put_number(u64::from(*digits));
                self.put_number(u64::from(*period_seconds));
            }
            CredentialValue::RecoveryCodes(codes) => {
                self.put_tag(4);
                // Whether a recovery code was used is left out here. Only an export with secrets
                // has that information, and `put_secrets` hashes it.
                self.put_list(
                    codes,
                    |hash,
                     RecoveryCode {
                         hash: code,
                         use_time: _,
                     }| {
                        hash.put_text(&code.0);
                    },
                );
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use holdfast_types::{CredentialId, Secret};

    use super::*;
    use crate::{NewAccount, Operation};

    fn new(value: CredentialValue) -> NewCredential {
        NewCredential {
            display_name: String::new(),
            value,
        }
    }

    fn add(value: CredentialValue) -> Operation {
        Operation::AddCredential {
            id: CredentialId::from_bytes([1; 16]),
            new: new(value),
            etag: None,
            kept_session: None,
            ends_sessions: false,
        }
    }

    /// A request that creates an account with this credential.
    fn import(value: CredentialValue) -> Operation {
        let credential = ImportedCredential {
            id: CredentialId::from_bytes([1; 16]),
            new: new(value),
        };
        Operation::Create(NewAccount {
            credentials: vec![credential],
            ..NewAccount::default()
        })
    }

    fn sample_uses(id: CredentialId) -> impl Iterator<Item = UsedCredential> {
        let passkey = |backup_state, user_verified| ConsumedLoginProof::Passkey {
            sign_count: 1,
            backup_state,
            user_verified,
        };
        let uses = [
            passkey(None, false),
            passkey(None, true),
            passkey(Some(false), false),
            ConsumedLoginProof::RecoveryCode { index: 1 },
            ConsumedLoginProof::Totp { time_step: 1 },
            ConsumedLoginProof::Password,
        ];
        uses.into_iter()
            .flat_map(move |what| [None, Some("1".into())].map(|etag| UsedCredential { id, etag, what }))
    }

    fn sample_details() -> [PasskeyDetails; 4] {
        let none = PasskeyDetails::default;
        [
            none(),
            PasskeyDetails {
                backup_state: Some(false),
                ..none()
            },
            PasskeyDetails {
                aaguid: vec![1],
                ..none()
            },
            PasskeyDetails {
                user_handle: vec![1],
                ..none()
            },
        ]
    }

    fn hash(text: &str) -> CredentialValue {
        CredentialValue::PasswordHash(Secret(text.into()))
    }

    fn sample_values() -> [CredentialValue; 7] {
        let passkey = |sign_count| {
            CredentialValue::Passkey(Passkey {
                raw_id: vec![1],
                public_key: vec![2],
                sign_count,
                transports: vec!["usb".into()],
                details: Box::default(),
            })
        };
        let totp = |algorithm| {
            CredentialValue::Totp(Totp {
                secret: Secret(vec![1]),
                algorithm,
                digits: 6,
                period_seconds: 30,
                used_until_s: 0,
            })
        };
        let codes = CredentialValue::RecoveryCodes(vec![RecoveryCode {
            hash: Secret("a".into()),
            use_time: None,
        }]);
        [
            hash("a"),
            hash("b"),
            passkey(1),
            passkey(2),
            totp(TotpAlgorithm::Sha1),
            totp(TotpAlgorithm::Sha256),
            codes,
        ]
    }

    /// Sample operations that differ in one field each, and so must have different digests.
    pub(in crate::digest) fn distinct_operations() -> Vec<Operation> {
        let id = CredentialId::from_bytes([1; 16]);
        let replace = |etag: Option<&str>, value| {
            Operation::ReplaceCredential(ReplaceCredential {
                id,
                etag: etag.map(str::to_owned),
                display_name: String::new(),
                value,
                kept_session: None,
                same_password: false,
            })
        };
        let login = |succeeded, used| {
            Operation::RecordLogin(Login {
                succeeded,
                method: "password".into(),
                used,
                ..Login::default()
            })
        };
        let mut all: Vec<Operation> = sample_values().into_iter().map(add).collect();
        all.extend([
            import(hash("a")),
            import(hash("b")),
            replace(None, None),
            replace(Some("1"), None),
            replace(None, Some(hash("a"))),
            Operation::RevokeCredential {
                id,
                etag: None,
                kept_session: None,
            },
            login(true, None),
            login(false, None),
        ]);
        all.extend(sample_uses(id).map(|used| login(true, Some(used))));
        all.extend(sample_details().map(|details| {
            add(CredentialValue::Passkey(Passkey {
                details: Box::new(details),
                ..Passkey::default()
            }))
        }));
        all
    }
}
