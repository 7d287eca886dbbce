//! The expiry index of the items that belong to a realm itself, stored next to them. Key: the key
//! of the pseudo-account `-` (the realm), `/e`, the expiry stamp (8 bytes), the collection, `/` and
//! the item's key.

use std::ops::Bound;

use bytes::Bytes;
use holdfast_accounts::{ExpiryKey, ItemExpiryBatch};
use holdfast_markers::sizes::ITEMS_PER_BACKGROUND_STEP_MAX;
use holdfast_types::{AccountId, Family, ItemPlace, Realm, RowKind, Stamp};

use super::cursor::Cursor;
use super::item::{self, STEP_BYTES_MAX};
use super::{Damaged, credential, decode_message, encode_message, row};
use crate::engine::{EngineError, View};
use crate::proto;

const KIND: RowKind = RowKind::Expiry;
const FAMILY: Family = KIND.family();

/// The key of an entry of the expiry index.
pub(super) fn key(realm: &Realm, entry: &ExpiryKey) -> Bytes {
    let ItemPlace { collection, key } = &entry.place;
    [
        &start_key(realm, entry.end)[..],
        collection.as_bytes(),
        b"/",
        key.as_bytes(),
    ]
    .concat()
    .into()
}

/// The lowest key of the expiry index entries with this stamp or a later one.
fn start_key(realm: &Realm, end: Stamp) -> Bytes {
    let rest = [&KIND.suffix()[..], &end.0.to_be_bytes()].concat();
    credential::auxiliary_key(realm, &AccountId::realm(), &rest)
}

/// Decodes the part of a key that starts with the stamp.
fn decode_key(rest: &[u8]) -> Option<ExpiryKey> {
    let (end, place) = rest.split_first_chunk()?;
    let (collection, key) = str::from_utf8(place).ok()?.split_once('/')?;
    Some(ExpiryKey {
        end: Stamp(u64::from_be_bytes(*end)),
        place: ItemPlace::new(collection, key),
    })
}

pub(super) fn encode(kib: u64) -> Bytes {
    encode_message(&proto::Expiry { kib })
}

pub(super) fn decode(record: Bytes) -> Result<u64, Damaged> {
    Ok(decode_message::<proto::Expiry>(FAMILY, record)?.kib)
}

/// Scans the expiry index from the stamp `first` on. Each entry comes with the size of its item's
/// value, in whole KiB.
pub fn entries<'v>(
    view: &'v dyn View,
    realm: &Realm,
    first: Stamp,
) -> impl Iterator<Item = Result<(ExpiryKey, u64), EngineError>> + use<'v> {
    let [from, to] = [first, Stamp(u64::MAX)].map(|end| start_key(realm, end));
    let stamp_at = from.len() - size_of::<u64>();
    Cursor::new(view, FAMILY, Bound::Included(from), Bound::Excluded(to)).map(move |found| {
        let (key, value) = found?;
        let entry = decode_key(&key[stamp_at..])
            .ok_or_else(|| Damaged::new(FAMILY, "its key has the wrong format"))?;
        Ok((entry, row::open(KIND, &key, &value, decode)?.value))
    })
}

/// Splits the realm-owned items that have expired by `now` into up to `count` independent deletion
/// batches. Returns at least one batch, unless the realm has no inventory (the summary row of its
/// items).
pub fn steps(
    view: &dyn View,
    realm: &Realm,
    now: Stamp,
    count: usize,
) -> Result<Vec<ItemExpiryBatch>, EngineError> {
    let Some(inventory) = item::inventory(view, realm, &AccountId::realm())? else {
        return Ok(Vec::new());
    };
    let mut step = ItemExpiryBatch {
        revision: inventory.revision,
        first: None,
        entries: Vec::new(),
        has_more: false,
    };
    let (mut steps, mut bytes) = (Vec::new(), 0);
    for found in entries(view, realm, inventory.expiries.first.unwrap_or_default()) {
        let (entry, kib) = found?;
        step.first.get_or_insert(entry.end);
        if entry.end > now {
            break;
        }
        if step.entries.len() >= ITEMS_PER_BACKGROUND_STEP_MAX || bytes >= STEP_BYTES_MAX {
            if steps.len() + 1 >= count {
                step.has_more = true;
                break;
            }
            let entries = std::mem::take(&mut step.entries);
            steps.push(ItemExpiryBatch { entries, ..step });
            bytes = 0;
        }
        step.entries.push(entry);
        bytes += kib * 1024;
    }
    steps.push(step);
    Ok(steps)
}

#[cfg(test)]
mod tests {
    use holdfast_types::{ExpiryIndex, Millis, OfRealm};

    use super::*;
    use crate::schema::arbitrary::{self, hex};
    use crate::schema::{account, collection};

    #[test]
    fn golden_bytes_of_the_items_of_a_realm() {
        let realm = arbitrary::realm(7);
        let owner = account::key(&realm, &AccountId::realm());
        let entry = ExpiryKey {
            end: Stamp(0x2f01),
            place: ItemPlace::new("a", "b/c"),
        };
        let stored = key(&realm, &entry);
        assert_eq!(
            hex(&stored),
            format!("{}2f650000000000002f01612f622f63", hex(&owner))
        );
        assert!(KIND.has_key(&stored));
        assert_eq!(decode_key(&stored[owner.len() + 2..]), Some(entry));
        assert_eq!((hex(&encode(3)).as_str(), decode(encode(3))), ("0803", Ok(3)));

        let stored = Bytes::from_static(b"\x6a\x08\x08\x01\x10\x02\x18\x03\x20\x04");
        let inventory = item::decode_inventory(stored.clone()).unwrap();
        let index = ExpiryIndex {
            first: Some(Stamp(1)),
            first_new: Some(Stamp(2)),
            revision: 3,
            due: Some(Millis(4)),
        };
        assert_eq!(
            (inventory.expiries, item::encode_inventory(&inventory)),
            (index, stored)
        );

        let stored = Bytes::from_static(b"\x40\x01\x5a\x04\x08\x05\x10\x01");
        let rules = collection::from_proto(decode_message(FAMILY, stored.clone()).unwrap()).unwrap();
        let own = OfRealm {
            ttl_max_ms: Some(5),
            no_personal_data: true,
        };
        assert_eq!(
            (rules.of_realm, encode_message(&collection::to_proto(&rules))),
            (Some(own), stored)
        );
    }
}
