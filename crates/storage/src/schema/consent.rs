//! A person's consent decisions, and the encryption key of each purpose that they consented to. The
//! row key is the key of the account's credentials, followed by `/k`.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_types::{
    AccountId, Consents, Decision, Family, Millis, Origin, Purpose, PurposeKey, Realm, RowKind, Secret,
};

use super::{Damaged, credential, decode_account_ids, decode_message, encode_message, to_array};
use crate::proto;

const KIND: RowKind = RowKind::Consents;
const FAMILY: Family = KIND.family();

pub(super) fn key(realm: &Realm, account: &AccountId) -> Bytes {
    credential::auxiliary_key(realm, account, &KIND.suffix())
}

pub(super) fn encode(consents: &Consents) -> Bytes {
    let origin = |origin: &Origin| origin.iter().map(ToString::to_string).collect();
    let decisions = consents.decisions.iter().map(|one| proto::Decision {
        purpose: one.purpose.clone(),
        granted: one.is_granted,
        time_ms: one.time.0,
        text_version: one.text_version.clone(),
        source: one.source.clone(),
        origin: origin(&one.origin),
    });
    let keys = consents.keys.iter().map(|one| proto::PurposeKey {
        purpose: one.purpose.clone(),
        id: Bytes::copy_from_slice(&one.id),
        key: Bytes::copy_from_slice(&one.key.0),
        origin: origin(&one.origin),
    });
    encode_message(&proto::Consents {
        decisions: decisions.collect(),
        keys: keys.collect(),
    })
}

pub(super) fn decode(record: Bytes) -> Result<Consents, Damaged> {
    let stored: proto::Consents = decode_message(FAMILY, record)?;
    let decisions = stored.decisions.into_iter().map(|one| {
        Ok(Decision {
            purpose: one.purpose,
            is_granted: one.granted,
            time: Millis(one.time_ms),
            text_version: one.text_version,
            source: one.source,
            origin: decode_account_ids(FAMILY, one.origin)?,
        })
    });
    let keys = stored.keys.into_iter().map(|one| {
        Ok(PurposeKey {
            purpose: one.purpose,
            id: to_array(FAMILY, "the id of a purpose key", &one.id)?,
            key: Secret(to_array(FAMILY, "a purpose key", &one.key)?),
            origin: decode_account_ids(FAMILY, one.origin)?,
        })
    });
    Ok(Consents {
        decisions: decisions.collect::<Result<_, Damaged>>()?,
        keys: keys.collect::<Result<_, Damaged>>()?,
    })
}

pub(super) fn purposes_to_proto(all: &BTreeMap<String, Purpose>) -> BTreeMap<String, proto::Purpose> {
    let stored = |one: &Purpose| proto::Purpose {
        callers: one.callers.iter().cloned().collect(),
    };
    all.iter()
        .map(|(name, one)| (name.clone(), stored(one)))
        .collect()
}

pub(super) fn purposes_from_proto(all: BTreeMap<String, proto::Purpose>) -> BTreeMap<String, Purpose> {
    let read = |one: proto::Purpose| Purpose {
        callers: one.callers.into_iter().collect(),
    };
    all.into_iter().map(|(name, one)| (name, read(one))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_stays_the_same() {
        let origin = vec![AccountId::new("a").unwrap()];
        let consents = Consents {
            decisions: vec![Decision {
                purpose: "p".into(),
                is_granted: true,
                time: Millis(7),
                text_version: "v".into(),
                source: "s".into(),
                origin: origin.clone(),
            }],
            keys: vec![PurposeKey {
                purpose: "p".into(),
                id: *b"12345678",
                key: Secret([b'k'; 32]),
                origin,
            }],
        };
        let decision = &b"\x0a\x10\x0a\x01p\x10\x01\x18\x07\x22\x01v\x2a\x01s\x32\x01a"[..];
        let key = b"\x12\x32\x0a\x01p\x12\x0812345678\x1a\x20";
        let stored = [decision, key, &[b'k'; 32], b"\x22\x01a"].concat();
        assert_eq!(encode(&consents), stored);
        assert_eq!(decode(stored.into()).unwrap(), consents);
    }
}
