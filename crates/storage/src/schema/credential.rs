//! Credentials. The row has the account's key, in a separate family, so that reads of accounts
//! never load credentials. One row has all credentials of an account.

use bytes::Bytes;
use holdfast_types::{
    AccountId, Credential, CredentialId, CredentialValue, Family, Millis, Passkey, PasskeyDetails,
    PasswordSetRevision, Realm, RecoveryCode, RowKind, Secret, Totp, TotpAlgorithm,
};

use super::{Damaged, account, decode_message, encode_message, to_array};
use crate::proto;

const KIND: RowKind = RowKind::Credentials;
const FAMILY: Family = KIND.family();

/// The key of an auxiliary row next to an account's credentials. `suffix` begins with `/`, which no
/// account id contains, so it cannot collide with a credentials key.
pub(super) fn auxiliary_key(realm: &Realm, account: &AccountId, suffix: &[u8]) -> Bytes {
    account::key_with_suffix(realm, account, &[suffix])
}

/// Encodes the credentials of an account.
pub fn encode(credentials: &[Credential]) -> Bytes {
    encode_message(&proto::Credentials {
        credentials: credentials.iter().map(to_proto).collect(),
    })
}

/// Decodes the credentials of an account.
pub fn decode(record: Bytes) -> Result<Vec<Credential>, Damaged> {
    let row: proto::Credentials = decode_message(FAMILY, record)?;
    row.credentials.into_iter().map(from_proto).collect()
}

fn to_proto(credential: &Credential) -> proto::Credential {
    use proto::credential::Value;
    proto::Credential {
        id: Bytes::copy_from_slice(credential.id.as_bytes()),
        revision: credential.revision,
        display_name: credential.display_name.clone(),
        create_time_ms: credential.create_time.0,
        update_time_ms: credential.update_time.0,
        last_use_time_ms: credential.last_use_time.map(|time| time.0),
        imported: Some(credential.imported).filter(|imported| *imported != (credential.revision == 1)),
        password_set: credential.password_set.map(|set| proto::PasswordSet {
            revision: set.revision,
            time_ms: set.time.0,
        }),
        value: Some(match &credential.value {
            CredentialValue::PasswordHash(hash) => {
                Value::PasswordHash(proto::PasswordHash { hash: hash.0.clone() })
            }
            CredentialValue::Passkey(passkey) => Value::Passkey(passkey_to_proto(passkey.clone())),
            CredentialValue::Totp(totp) => Value::Totp(proto::Totp {
                secret: Bytes::copy_from_slice(&totp.secret.0),
                algorithm: algorithm_to_proto(totp.algorithm).into(),
                digits: totp.digits,
                period_seconds: totp.period_seconds,
                used_until_s: totp.used_until_s,
            }),
            CredentialValue::RecoveryCodes(codes) => {
                let code = |code: &RecoveryCode| proto::RecoveryCode {
                    hash: code.hash.0.clone(),
                    use_time_ms: code.use_time.map(|time| time.0),
                };
                Value::RecoveryCodes(proto::RecoveryCodes {
                    codes: codes.iter().map(code).collect(),
                })
            }
        }),
    }
}

fn from_proto(credential: proto::Credential) -> Result<Credential, Damaged> {
    use proto::credential::Value;
    let value = credential
        .value
        .ok_or_else(|| Damaged::new(FAMILY, "a credential has an unknown kind"))?;
    Ok(Credential {
        id: CredentialId::from_bytes(to_array(FAMILY, "the id of a credential", &credential.id)?),
        revision: credential.revision,
        display_name: credential.display_name,
        create_time: Millis(credential.create_time_ms),
        update_time: Millis(credential.update_time_ms),
        last_use_time: credential.last_use_time_ms.map(Millis),
        // Release 0.2.0 did not store `imported`. Assume that a credential at revision 1 was
        // imported, so that an import can continue. A credential at a later revision was replaced,
        // and an import must not undo that.
        imported: credential.imported.unwrap_or(credential.revision == 1),
        password_set: credential.password_set.map(|set| PasswordSetRevision {
            revision: set.revision,
            time: Millis(set.time_ms),
        }),
        value: match value {
            Value::PasswordHash(password) => CredentialValue::PasswordHash(Secret(password.hash)),
            Value::Passkey(passkey) => CredentialValue::Passkey(passkey_from_proto(passkey)),
            Value::Totp(totp) => CredentialValue::Totp(Totp {
                algorithm: algorithm_from_proto(totp.algorithm)?,
                secret: Secret(totp.secret.into()),
                digits: totp.digits,
                period_seconds: totp.period_seconds,
                used_until_s: totp.used_until_s,
            }),
            Value::RecoveryCodes(codes) => {
                let code = |code: proto::RecoveryCode| RecoveryCode {
                    hash: Secret(code.hash),
                    use_time: code.use_time_ms.map(Millis),
                };
                CredentialValue::RecoveryCodes(codes.codes.into_iter().map(code).collect())
            }
        },
    })
}

fn passkey_to_proto(passkey: Passkey) -> proto::Passkey {
    let details = *passkey.details;
    proto::Passkey {
        raw_id: passkey.raw_id.into(),
        public_key: passkey.public_key.into(),
        sign_count: passkey.sign_count,
        transports: passkey.transports,
        backup_eligible: details.backup_eligible,
        backup_state: details.backup_state,
        user_verified: details.user_verified,
        aaguid: details.aaguid.into(),
        user_handle: details.user_handle.into(),
        rp_id: details.rp_id,
        attestation_object: details.attestation_object.into(),
        attestation_client_data_json: details.attestation_client_data_json.into(),
        is_second_factor: details.is_second_factor,
    }
}

fn passkey_from_proto(passkey: proto::Passkey) -> Passkey {
    Passkey {
        raw_id: passkey.raw_id.into(),
        public_key: passkey.public_key.into(),
        sign_count: passkey.sign_count,
        transports: passkey.transports,
        details: Box::new(PasskeyDetails {
            backup_eligible: passkey.backup_eligible,
            backup_state: passkey.backup_state,
            user_verified: passkey.user_verified,
            aaguid: passkey.aaguid.into(),
            user_handle: passkey.user_handle.into(),
            rp_id: passkey.rp_id,
            attestation_object: passkey.attestation_object.into(),
            attestation_client_data_json: passkey.attestation_client_data_json.into(),
            is_second_factor: passkey.is_second_factor,
        }),
    }
}

fn algorithm_to_proto(algorithm: TotpAlgorithm) -> proto::TotpAlgorithm {
    match algorithm {
        TotpAlgorithm::Sha1 => proto::TotpAlgorithm::Sha1,
        TotpAlgorithm::Sha256 => proto::TotpAlgorithm::Sha256,
        TotpAlgorithm::Sha512 => proto::TotpAlgorithm::Sha512,
    }
}

fn algorithm_from_proto(number: i32) -> Result<TotpAlgorithm, Damaged> {
    match proto::TotpAlgorithm::try_from(number) {
        Ok(proto::TotpAlgorithm::Sha1) => Ok(TotpAlgorithm::Sha1),
        Ok(proto::TotpAlgorithm::Sha256) => Ok(TotpAlgorithm::Sha256),
        Ok(proto::TotpAlgorithm::Sha512) => Ok(TotpAlgorithm::Sha512),
        Ok(proto::TotpAlgorithm::Unspecified) | Err(_) => {
            Err(Damaged::new(FAMILY, format!("{number} is not a hash function")))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::schema::arbitrary::{credentials, hex};

    proptest! {
        #[test]
        fn records_round_trip(credentials in credentials()) {
            prop_assert_eq!(decode(encode(&credentials)), Ok(credentials));
        }

        #[test]
        fn damage_never_panics(record in any::<Vec<u8>>()) {
            let _ = decode(record.into());
        }
    }

    #[test]
    fn golden_bytes() {
        let golden = |value, expected: &str| {
            let credential = Credential {
                id: CredentialId::from_bytes([1; 16]),
                revision: 2,
                display_name: "n".into(),
                create_time: Millis(3),
                update_time: Millis(4),
                last_use_time: None,
                imported: false,
                value,
                password_set: None,
            };
            let head = format!("0a10{}10021a016e20032804", "01".repeat(16));
            let record = hex(&encode(&[credential]));
            let length = head.len() / 2 + expected.len() / 2;
            assert_eq!(record, format!("0a{length:02x}{head}{expected}"));
        };
        let hash = || Secret("$a$b".into());
        golden(CredentialValue::PasswordHash(hash()), "32060a0424612462");
        let passkey = Passkey {
            raw_id: vec![5],
            public_key: vec![6],
            sign_count: 7,
            transports: vec!["usb".into()],
            details: Box::default(),
        };
        golden(
            CredentialValue::Passkey(passkey.clone()),
            "3a0d0a010512010618072203757362",
        );
        let details = Box::new(PasskeyDetails {
            backup_eligible: Some(true),
            backup_state: Some(false),
            user_verified: Some(true),
            aaguid: vec![8],
            user_handle: vec![9],
            rp_id: "r".into(),
            attestation_object: vec![11],
            attestation_client_data_json: vec![12],
            is_second_factor: true,
        });
        golden(
            CredentialValue::Passkey(Passkey { details, ..passkey }),
            "3a240a0105120106180722037573622801300038014201084a01095201725a010b62010c6801",
        );
        let totp = Totp {
            secret: Secret(vec![8]),
            algorithm: TotpAlgorithm::Sha256,
            digits: 6,
            period_seconds: 30,
            used_until_s: 0,
        };
        golden(CredentialValue::Totp(totp.clone()), "42090a010810021806201e");
        let used = Totp {
            used_until_s: 60,
            ..totp
        };
        golden(CredentialValue::Totp(used), "420b0a010810021806201e283c");
        let codes = [None, Some(Millis(9))].map(|use_time| RecoveryCode {
            hash: hash(),
            use_time,
        });
        golden(
            CredentialValue::RecoveryCodes(codes.into()),
            "4a120a060a04246124620a080a04246124621009",
        );
    }
}
