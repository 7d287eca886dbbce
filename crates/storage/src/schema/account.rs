//! Accounts. Key: placement (2 bytes), slot (2), realm (4), account id. The slot is a keyed hash of
//! the id.
//!
//! The record has a header and a body. The body contains the personal data, so readers that need
//! only the account's state do not decode it.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_accounts::Versioned;
use holdfast_types::{
    Account, AccountId, Attribute, AttributeValue, CanonicalIdentifier, Deletion, Family, Identifier,
    IdentifierOrigin, Millis, Realm, RealmNumber, RowKind, Slot, Verification,
};
use prost::encoding::{self, DecodeContext};
use prost::{DecodeError, Message};

use super::slotted::{self, ScannedRow};
use super::{
    Damaged, PLACEMENT, decode_identifier_kind, decode_message, encode_message, lifecycle, merge, row,
};
use crate::engine::{EngineError, Row, View};
use crate::proto;

const KIND: RowKind = RowKind::Account;
const FAMILY: Family = KIND.family();

/// The parts of an account's storage key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccountKey {
    /// The hash slot of the account's id.
    pub slot: Slot,
    /// The realm.
    pub realm: RealmNumber,
    /// The account.
    pub id: AccountId,
}

/// The hash slot of an account: a keyed hash of its ID. Slots are grouped into buckets of 16. The
/// storage keys of the account's request records and deadlines begin with its bucket.
pub fn slot(realm: &Realm, id: &AccountId) -> Slot {
    thread_local! {
        /// A request needs the keys of many rows of one account, so each thread caches the last
        /// slot.
        static LAST_COMPUTED_SLOT: RefCell<([u8; 32], String, Slot)> = const { RefCell::new(([0; 32], String::new(), Slot(0))) };
    }
    LAST_COMPUTED_SLOT.with_borrow_mut(|(key, known, slot)| {
        if known != id.as_str() || *key != realm.slot_key {
            *key = realm.slot_key;
            id.as_str().clone_into(known);
            *slot = Slot::keyed(key, known.as_bytes());
        }
        *slot
    })
}

/// The key of an account.
pub fn key(realm: &Realm, id: &AccountId) -> Bytes {
    key_with_suffix(realm, id, &[])
}

/// The key of an account, followed by these parts.
pub(super) fn key_with_suffix(realm: &Realm, id: &AccountId, parts: &[&[u8]]) -> Bytes {
    let (head, id) = (
        slotted::key_prefix(slot(realm, id), realm.number),
        id.as_str().as_bytes(),
    );
    let mut key =
        Vec::with_capacity(head.len() + id.len() + parts.iter().map(|part| part.len()).sum::<usize>());
    for part in [&head[..], id].iter().chain(parts) {
        key.extend_from_slice(part);
    }
    key.into()
}

/// Decodes a key.
pub fn decode_key(key: &[u8]) -> Result<AccountKey, Damaged> {
    let bad = || Damaged::new(FAMILY, "its key has the wrong format");
    let (placement, rest) = key.split_first_chunk::<2>().ok_or_else(bad)?;
    let (slot, rest) = rest.split_first_chunk::<2>().ok_or_else(bad)?;
    let (realm, id) = rest.split_first_chunk::<4>().ok_or_else(bad)?;
    if u16::from_be_bytes(*placement) != PLACEMENT.0 {
        return Err(bad());
    }
    let id = std::str::from_utf8(id).map_err(|_| bad())?;
    Ok(AccountKey {
        slot: Slot(u16::from_be_bytes(*slot)),
        realm: RealmNumber(u32::from_be_bytes(*realm)),
        id: AccountId::of_owner(id).map_err(|_| bad())?,
    })
}

/// Encodes the record of an account.
pub fn encode(account: &Account) -> Bytes {
    encode_with_creation_record(account, None)
}

/// Encodes the record of an account, with the request that created it (see
/// [`creation`](super::creation)).
pub(super) fn encode_with_creation_record(account: &Account, creation: Option<proto::Creation>) -> Bytes {
    let body = proto::AccountBody {
        display_name: account.display_name.clone(),
        locale: account.locale.clone(),
        time_zone: account.time_zone.clone(),
        identifiers: account.identifiers.iter().map(identifier_to_proto).collect(),
        attributes: account
            .attributes
            .iter()
            .map(|(name, attribute)| (name.clone(), attribute_to_proto(attribute)))
            .collect(),
        labels: account.labels.clone(),
    };
    encode_message(&proto::Account {
        revision: account.revision,
        create_time_ms: account.create_time.0,
        update_time_ms: account.update_time.0,
        restrictions: account
            .restrictions
            .iter()
            .map(lifecycle::restriction_to_proto)
            .collect(),
        legal_holds: account
            .legal_holds
            .iter()
            .map(lifecycle::legal_hold_to_proto)
            .collect(),
        deletion: account.deletion.map(deletion_to_proto),
        merge: account.merge.as_ref().map(merge::merge_to_proto),
        sessions_ended_ms: account.sessions_ended_ms,
        is_unclaimed: account.is_unclaimed,
        secure_time_ms: account.secure_time.unwrap_or_default().0,
        body: encode_message(&body),
        creation,
    })
}

/// Decodes the record of the account with this id.
pub fn decode(id: AccountId, record: Bytes) -> Result<Account, Damaged> {
    decode_body(id, decode_message(FAMILY, record)?, AccountDecodeLevel::Whole)
}

/// How much of an account is decoded. Fields that are not decoded are left empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccountDecodeLevel {
    /// The fields that determine the account's state, without personal data.
    StateOnly,
    /// Everything but the attributes, which are most of a typical account.
    WithoutAttributes,
    /// Everything.
    Whole,
}

/// The number of the field `attributes` in [`proto::AccountBody`].
const ATTRIBUTES_FIELD: u32 = 5;

fn decode_body_without_attributes(mut bytes: Bytes) -> Result<proto::AccountBody, DecodeError> {
    let (mut body, context) = (proto::AccountBody::default(), DecodeContext::default);
    while !bytes.is_empty() {
        match encoding::decode_key(&mut bytes)? {
            (field @ ATTRIBUTES_FIELD, form) => encoding::skip_field(form, field, &mut bytes, context())?,
            (field, form) => body.merge_field(field, form, &mut bytes, context())?,
        }
    }
    Ok(body)
}

/// Decodes the body of an account, whose header is decoded already.
fn decode_body(
    id: AccountId,
    header: proto::Account,
    detail: AccountDecodeLevel,
) -> Result<Account, Damaged> {
    let body = match detail {
        AccountDecodeLevel::StateOnly => Ok(proto::AccountBody::default()),
        AccountDecodeLevel::WithoutAttributes => decode_body_without_attributes(header.body),
        AccountDecodeLevel::Whole => proto::AccountBody::decode(header.body),
    };
    let body = body.map_err(|error| Damaged::new(FAMILY, error.to_string()))?;
    Ok(Account {
        id,
        revision: header.revision,
        display_name: body.display_name,
        locale: body.locale,
        time_zone: body.time_zone,
        identifiers: body
            .identifiers
            .into_iter()
            .map(identifier_from_proto)
            .collect::<Result<_, _>>()?,
        attributes: body
            .attributes
            .into_iter()
            .map(|(name, attribute)| Ok((name, attribute_from_proto(attribute)?)))
            .collect::<Result<BTreeMap<_, _>, Damaged>>()?,
        labels: body.labels,
        restrictions: header
            .restrictions
            .into_iter()
            .map(lifecycle::restriction_from_proto)
            .collect(),
        legal_holds: header
            .legal_holds
            .into_iter()
            .map(lifecycle::legal_hold_from_proto)
            .collect(),
        deletion: header.deletion.map(deletion_from_proto),
        merge: header.merge.map(merge::merge_from_proto).transpose()?,
        sessions_ended_ms: header.sessions_ended_ms,
        is_unclaimed: header.is_unclaimed,
        secure_time: time_unless_zero(header.secure_time_ms),
        create_time: Millis(header.create_time_ms),
        update_time: Millis(header.update_time_ms),
    })
}

/// Decodes the stored row of the account with this id.
pub(super) fn decode_stored_row(
    id: AccountId,
    key: &[u8],
    value: &Bytes,
) -> Result<Versioned<Account>, Damaged> {
    read_body(id, read_header(key, value)?, AccountDecodeLevel::Whole)
}

/// An account whose header is decoded. Its body is still encoded.
pub(super) type AccountHeader = Versioned<proto::Account>;

/// Decodes only the header of a stored value.
pub(super) fn read_header(key: &[u8], value: &Bytes) -> Result<AccountHeader, Damaged> {
    row::open(KIND, key, value, |record| decode_message(FAMILY, record))
}

/// Decodes the body of an account whose header was read with [`read_header`].
pub(super) fn read_body(
    id: AccountId,
    header: AccountHeader,
    detail: AccountDecodeLevel,
) -> Result<Versioned<Account>, Damaged> {
    let Versioned { value, stamp } = header;
    let value = decode_body(id, value, detail)?;
    Ok(Versioned { value, stamp })
}

/// The realm's accounts in key order (slot, then id), tombstones included, starting after `after`.
///
/// The order is the same in every view. So the last id of a page determines where the next page
/// begins, even if that account has been deleted in the meantime.
pub fn accounts_after<'v>(
    view: &'v dyn View,
    realm: &Realm,
    after: Option<&AccountId>,
) -> impl Iterator<Item = Result<Versioned<Account>, EngineError>> + Send + use<'v> {
    raw_accounts_after(view, realm, after).scan(false, |has_failed, row| {
        let (id, (key, value)) = match row {
            _ if *has_failed => return None,
            Ok(row) => row,
            Err(error) => return Some(Err(error)),
        };
        let account = decode_stored_row(id, &key, &value);
        *has_failed = account.is_err();
        Some(account.map_err(EngineError::from))
    })
}

/// Like [`accounts_after`], but yields each account's ID and undecoded row.
pub(super) fn raw_accounts_after<'v>(
    view: &'v dyn View,
    realm: &Realm,
    after: Option<&AccountId>,
) -> impl Iterator<Item = Result<(AccountId, Row), EngineError>> + Send + use<'v> {
    let rows = slotted::scan(view, FAMILY, realm.number, after.map(|id| key(realm, id)));
    rows.filter_map(|met| match met {
        Ok(ScannedRow::Own(row)) => Some(
            decode_key(&row.0)
                .map(|key| (key.id, row))
                .map_err(EngineError::from),
        ),
        Ok(ScannedRow::Foreign(_)) => None,
        Err(error) => Some(Err(error)),
    })
}

pub(super) fn deletion_to_proto(deletion: Deletion) -> proto::Deletion {
    proto::Deletion {
        request_time_ms: deletion.request_time.0,
        purge_time_ms: deletion.purge_time.0,
        purged: deletion.purged,
    }
}

pub(super) fn deletion_from_proto(deletion: proto::Deletion) -> Deletion {
    Deletion {
        request_time: Millis(deletion.request_time_ms),
        purge_time: Millis(deletion.purge_time_ms),
        purged: deletion.purged,
    }
}

fn identifier_to_proto(identifier: &Identifier) -> proto::Identifier {
    let canonical = &identifier.canonical;
    proto::Identifier {
        value: identifier.value.clone(),
        kind: canonical.kind as i32,
        issuer: canonical.issuer.clone(),
        canonical: canonical.text.clone(),
        normalizer: canonical.normalizer,
        primary: identifier.primary,
        login_enabled: identifier.login_enabled,
        verification: identifier
            .verification
            .as_ref()
            .map(|verification| proto::Verification {
                method: verification.method.clone(),
                time_ms: verification.time.0,
            }),
        create_time_ms: identifier.create_time.0,
        local: identifier.origin.is_local,
        gain_time_ms: identifier.origin.gain_time.unwrap_or_default().0,
    }
}

fn identifier_from_proto(identifier: proto::Identifier) -> Result<Identifier, Damaged> {
    Ok(Identifier {
        value: identifier.value,
        canonical: CanonicalIdentifier {
            kind: decode_identifier_kind(FAMILY, identifier.kind)?,
            issuer: identifier.issuer,
            text: identifier.canonical,
            normalizer: identifier.normalizer,
        },
        primary: identifier.primary,
        login_enabled: identifier.login_enabled,
        verification: identifier.verification.map(|verification| Verification {
            method: verification.method,
            time: Millis(verification.time_ms),
        }),
        create_time: Millis(identifier.create_time_ms),
        origin: IdentifierOrigin {
            is_local: identifier.local,
            gain_time: time_unless_zero(identifier.gain_time_ms),
        },
    })
}

fn time_unless_zero(ms: u64) -> Option<Millis> {
    (ms > 0).then_some(Millis(ms))
}

fn attribute_to_proto(attribute: &Attribute) -> proto::Attribute {
    use proto::attribute::Value;
    proto::Attribute {
        value: Some(match &attribute.value {
            AttributeValue::String(text) => Value::StringValue(text.clone()),
            AttributeValue::Int64(number) => Value::Int64Value(*number),
            AttributeValue::Double(number) => Value::DoubleValue(*number),
            AttributeValue::Bool(truth) => Value::BoolValue(*truth),
            AttributeValue::Bytes(bytes) => Value::BytesValue(Bytes::copy_from_slice(bytes)),
            AttributeValue::Timestamp(seconds, nanos) => Value::TimestampValue(proto::Timestamp {
                seconds: *seconds,
                nanos: *nanos,
            }),
            AttributeValue::Strings(values) => Value::StringsValue(proto::Strings {
                values: values.clone(),
            }),
        }),
        source: attribute.source.clone(),
        update_time_ms: attribute.update_time.0,
    }
}

fn attribute_from_proto(attribute: proto::Attribute) -> Result<Attribute, Damaged> {
    use proto::attribute::Value;
    let value = attribute
        .value
        .ok_or_else(|| Damaged::new(FAMILY, "an attribute has an unknown type"))?;
    Ok(Attribute {
        value: match value {
            Value::StringValue(text) => AttributeValue::String(text),
            Value::Int64Value(number) => AttributeValue::Int64(number),
            Value::DoubleValue(number) => AttributeValue::Double(number),
            Value::BoolValue(truth) => AttributeValue::Bool(truth),
            Value::BytesValue(bytes) => AttributeValue::Bytes(bytes.into()),
            Value::TimestampValue(instant) => AttributeValue::Timestamp(instant.seconds, instant.nanos),
            Value::StringsValue(strings) => AttributeValue::Strings(strings.values),
        },
        source: attribute.source,
        update_time: Millis(attribute.update_time_ms),
    })
}

#[cfg(test)]
mod tests {
    use holdfast_machine::envelope;
    use holdfast_types::{IdentifierKind, Restriction, Stamp};
    use proptest::prelude::*;

    use super::*;
    use crate::engine::Batch;
    use crate::memory_store::MemoryStore;
    use crate::schema::arbitrary::{self, account, account_id, hex};

    proptest! {
        #[test]
        fn a_part_of_an_account_is_the_same_as_in_the_whole(whole in account()) {
            let header: proto::Account = decode_message(FAMILY, encode(&whole)).unwrap();
            let part = |detail| decode_body(whole.id.clone(), header.clone(), detail).unwrap();
            let expected = Account { attributes: BTreeMap::new(), ..whole.clone() };
            prop_assert_eq!(part(AccountDecodeLevel::WithoutAttributes), expected);
            prop_assert_eq!(part(AccountDecodeLevel::StateOnly).state(), whole.state());
        }

        #[test]
        fn records_round_trip(account in account()) {
            prop_assert_eq!(decode(account.id.clone(), encode(&account)), Ok(account));
        }

        #[test]
        fn keys_round_trip(id in account_id()) {
            let realm = arbitrary::realm(1);
            let parts = AccountKey { slot: slot(&realm, &id), realm: realm.number, id: id.clone() };
            prop_assert_eq!(decode_key(&key(&realm, &id)), Ok(parts));
        }

        #[test]
        fn keys_sort_by_slot_realm_id(
            a in (0..3_u16, 0..3_u32, account_id()),
            b in (0..3_u16, 0..3_u32, account_id()),
        ) {
            let key = |(slot, realm, id): &(u16, u32, AccountId)| {
                slotted::key(Slot(*slot), RealmNumber(*realm), id.as_str().as_bytes())
            };
            prop_assert_eq!(key(&a).cmp(&key(&b)), a.cmp(&b));
        }

        #[test]
        fn damage_never_panics(key in any::<Vec<u8>>(), record in any::<Vec<u8>>()) {
            let _ = decode_key(&key);
            let _ = decode(AccountId::new("a").unwrap(), record.into());
        }
    }

    #[test]
    fn golden_bytes() {
        let realm = arbitrary::realm(7);
        let account = Account {
            id: AccountId::new("ann").unwrap(),
            revision: 2,
            display_name: "Ann".into(),
            locale: "en".into(),
            time_zone: "UTC".into(),
            identifiers: vec![Identifier {
                value: "A@x".into(),
                canonical: CanonicalIdentifier {
                    kind: IdentifierKind::Email,
                    issuer: String::new(),
                    text: "a@x".into(),
                    normalizer: 1,
                },
                primary: true,
                login_enabled: true,
                verification: Some(Verification {
                    method: "m".into(),
                    time: Millis(3),
                }),
                create_time: Millis(4),
                origin: Default::default(),
            }],
            attributes: BTreeMap::from([(
                "n".into(),
                Attribute {
                    value: AttributeValue::Int64(-1),
                    source: "s".into(),
                    update_time: Millis(5),
                },
            )]),
            labels: BTreeMap::from([("k".into(), "v".into())]),
            restrictions: vec![Restriction {
                code: "fraud".into(),
                create_time: Millis(6),
                ..Restriction::default()
            }],
            legal_holds: Vec::new(),
            deletion: Some(Deletion {
                request_time: Millis(7),
                purge_time: Millis(8),
                purged: false,
            }),
            merge: None,
            create_time: Millis(9),
            update_time: Millis(10),
            sessions_ended_ms: 0,
            is_unclaimed: false,
            secure_time: None,
        };
        assert_eq!(hex(&key(&realm, &account.id)), "0000be5a00000007616e6e");
        assert_eq!(
            hex(&encode(&account)),
            concat!(
                "08021009180a",                             // revision, times
                "22090a0566726175641006",                   // restriction
                "2a0408071008",                             // deletion
                "3243",                                     // body
                "0a03416e6e1202656e1a03555443",             // name, locale, time zone
                "221b0a0341407810012203614078280130013801", // identifier
                "42050a016d10034804",                       // its verification and time
                "2a0e0a016e1209100182010173880105",         // attribute
                "32060a016b120176",                         // label
            )
        );
        assert_bytes_after_a_takeover(account);
    }

    fn assert_bytes_after_a_takeover(mut secured: Account) {
        (secured.secure_time, secured.is_unclaimed) = (Some(Millis(11)), true);
        secured.identifiers[0].origin = IdentifierOrigin {
            is_local: true,
            gain_time: Some(Millis(12)),
        };
        let bytes = hex(&encode(&secured));
        assert!(
            bytes.contains("48045001580c") && bytes.ends_with("580b6001"),
            "{bytes}"
        );
        assert_eq!(decode(secured.id.clone(), encode(&secured)), Ok(secured));
    }

    #[test]
    fn a_listing_sees_its_realm_only_and_goes_on_after_any_id() {
        let engine = MemoryStore::default();
        let realms = [1, 2, 3].map(arbitrary::realm);
        let mut batch = Batch::default();
        for realm in &realms {
            for number in 0..200 {
                let account = arbitrary::minimal_account(&format!("{}-{number}", realm.number.0));
                let value = envelope::encode(0, Stamp(1), &encode(&account));
                batch.put(FAMILY, key(realm, &account.id), value);
            }
        }
        engine.write(batch);
        let view = engine.view();
        for realm in &realms {
            let mut all: Vec<AccountId> = Vec::new();
            loop {
                let page: Vec<AccountId> = accounts_after(&*view, realm, all.last())
                    .take(7)
                    .map(|account| account.unwrap().value.id)
                    .collect();
                if page.is_empty() {
                    break;
                }
                all.extend(page);
            }
            assert_eq!(all.len(), 200);
            assert!(all.is_sorted_by_key(|id| (slot(realm, id), id.clone())));
            assert!(
                all.iter()
                    .all(|id| id.as_str().starts_with(&format!("{}-", realm.number.0)))
            );
        }
        // The position need not be an existing account.
        let gone = AccountId::new("gone").unwrap();
        let rest = accounts_after(&*view, &realms[0], Some(&gone)).count();
        let before = 200 - rest;
        let last = accounts_after(&*view, &realms[0], None)
            .nth(before - 1)
            .unwrap()
            .unwrap();
        assert!(key(&realms[0], &last.value.id) < key(&realms[0], &gone));
    }

    #[test]
    fn a_listing_ends_at_damage() {
        let engine = MemoryStore::default();
        let realm = arbitrary::realm(1);
        let mut batch = Batch::default();
        for number in 0..3 {
            batch.put(
                FAMILY,
                key(&realm, &AccountId::new(format!("{number}")).unwrap()),
                "damage",
            );
        }
        engine.write(batch);
        let found: Vec<_> = accounts_after(&*engine.view(), &realm, None).collect();
        assert_eq!(found.len(), 1);
        assert!(matches!(found[0], Err(EngineError::Damaged { .. })));
    }
}
