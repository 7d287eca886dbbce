//! Verification codes. The row key is the key of the account's credentials, followed by `/v`.

use bytes::Bytes;
use holdfast_types::{
    AccountId, CodePurpose, Family, Millis, PendingIdentifier, Realm, RowKind, Secret, SessionStamp,
    VerificationCode,
};

use super::{Damaged, credential, decode_identifier_kind, decode_message, encode_message, to_array};
use crate::proto;

const KIND: RowKind = RowKind::VerificationCodes;
const FAMILY: Family = KIND.family();
const SUFFIX: &[u8] = &KIND.suffix();

/// The key of an account's verification codes.
pub fn key(realm: &Realm, account: &AccountId) -> Bytes {
    credential::auxiliary_key(realm, account, SUFFIX)
}

/// Encodes the verification codes of an account.
pub fn encode(codes: &[VerificationCode]) -> Bytes {
    let code = |code: &VerificationCode| proto::VerificationCode {
        hash: Bytes::copy_from_slice(&code.hash.0),
        identifier: Bytes::copy_from_slice(&code.identifier),
        method: code.method.clone(),
        expire_time_ms: code.expire_time.0,
        use_time_ms: code.use_time.map(|time| time.0),
        purpose: match code.purpose {
            CodePurpose::Verify => proto::CodePurpose::Verify,
            CodePurpose::LogIn => proto::CodePurpose::LogIn,
            CodePurpose::SetPassword => proto::CodePurpose::SetPassword,
            CodePurpose::NewIdentifier => proto::CodePurpose::NewIdentifier,
            CodePurpose::Return => proto::CodePurpose::Return,
        }
        .into(),
        generation: code.generation,
        session_stamp: code
            .session_stamp
            .map_or_else(Bytes::new, |stamp| stamp.0.to_vec().into()),
        pending: code.pending.clone().map(|pending| proto::PendingIdentifier {
            kind: pending.kind as i32,
            issuer: pending.issuer,
            value: pending.value,
            replaces: pending
                .replaces
                .map_or_else(Bytes::new, |hash| hash.to_vec().into()),
        }),
    };
    encode_message(&proto::VerificationCodes {
        codes: codes.iter().map(code).collect(),
    })
}

/// Decodes the verification codes of an account.
pub fn decode(record: Bytes) -> Result<Vec<VerificationCode>, Damaged> {
    let row: proto::VerificationCodes = decode_message(FAMILY, record)?;
    row.codes.into_iter().map(from_proto).collect()
}

fn from_proto(code: proto::VerificationCode) -> Result<VerificationCode, Damaged> {
    let stamp = Some(&code.session_stamp).filter(|stamp| !stamp.is_empty());
    let stamp = stamp.map(|stamp| to_array(FAMILY, "a session stamp", stamp));
    Ok(VerificationCode {
        session_stamp: stamp.transpose()?.map(SessionStamp),
        hash: Secret(to_array(FAMILY, "the hash of a verification code", &code.hash)?),
        identifier: to_array(FAMILY, "the hash of an identifier", &code.identifier)?,
        method: code.method,
        expire_time: Millis(code.expire_time_ms),
        use_time: code.use_time_ms.map(Millis),
        purpose: match proto::CodePurpose::try_from(code.purpose) {
            Ok(proto::CodePurpose::Verify) => CodePurpose::Verify,
            Ok(proto::CodePurpose::LogIn) => CodePurpose::LogIn,
            Ok(proto::CodePurpose::SetPassword) => CodePurpose::SetPassword,
            Ok(proto::CodePurpose::NewIdentifier) => CodePurpose::NewIdentifier,
            Ok(proto::CodePurpose::Return) => CodePurpose::Return,
            Err(_) => return Err(Damaged::new(FAMILY, "a code has an unknown purpose")),
        },
        pending: code.pending.map(pending_from_proto).transpose()?,
        generation: code.generation,
    })
}

fn pending_from_proto(pending: proto::PendingIdentifier) -> Result<PendingIdentifier, Damaged> {
    let replaces = Some(pending.replaces).filter(|hash| !hash.is_empty());
    let replaces = replaces.map(|hash| to_array(FAMILY, "the hash of an identifier", &hash));
    Ok(PendingIdentifier {
        kind: decode_identifier_kind(FAMILY, pending.kind)?,
        issuer: pending.issuer,
        value: pending.value,
        replaces: replaces.transpose()?,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::schema::account;
    use crate::schema::arbitrary::{self, account_id, hex, verification_codes};

    proptest! {
        #[test]
        fn records_round_trip(codes in verification_codes()) {
            prop_assert_eq!(decode(encode(&codes)), Ok(codes));
        }

        #[test]
        fn damage_never_panics(record in any::<Vec<u8>>()) {
            let _ = decode(record.into());
        }

        #[test]
        fn no_credentials_have_the_same_key(one in account_id(), other in account_id()) {
            let realm = arbitrary::realm(1);
            prop_assert_ne!(key(&realm, &one), account::key(&realm, &other));
        }
    }

    #[test]
    fn golden_bytes() {
        let realm = arbitrary::realm(7);
        let account = AccountId::new("ann").unwrap();
        let credentials = hex(&account::key(&realm, &account));
        assert_eq!(hex(&key(&realm, &account)), format!("{credentials}2f76"));
        let code = |use_time| VerificationCode {
            hash: Secret([1; 32]),
            identifier: [2; 32],
            method: "m".into(),
            expire_time: Millis(3),
            use_time,
            ..VerificationCode::default()
        };
        let head = format!("0a20{}1220{}1a016d2003", "01".repeat(32), "02".repeat(32));
        assert_eq!(
            hex(&encode(&[code(None), code(Some(Millis(4)))])),
            format!("0a49{head}0a4b{head}2804")
        );
        let new_address = VerificationCode {
            purpose: CodePurpose::NewIdentifier,
            pending: Some(PendingIdentifier {
                kind: holdfast_types::IdentifierKind::Email,
                issuer: String::new(),
                value: "a".into(),
                replaces: Some([5; 32]),
            }),
            ..code(None)
        };
        let pending = format!("3a2708011a01612220{}", "05".repeat(32));
        assert_eq!(hex(&encode(&[new_address])), format!("0a74{head}3003{pending}"));
        let after_a_restore = VerificationCode {
            generation: 300,
            ..code(None)
        };
        assert_eq!(hex(&encode(&[after_a_restore])), format!("0a4c{head}40ac02"));
        let redeemed = [VerificationCode {
            session_stamp: Some(SessionStamp([6; 16])),
            ..code(None)
        }];
        assert_eq!(
            hex(&encode(&redeemed)),
            format!("0a5b{head}4a10{}", "06".repeat(16))
        );
        assert_eq!(decode(encode(&redeemed)), Ok(redeemed.to_vec()));
    }
}
