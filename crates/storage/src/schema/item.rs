//! Items and inventories, in the activity family. An inventory's key is its account's key followed
//! by `/c`. An item's key is its account's key followed by `/i`, the collection, `/` and the item's
//! own key. So an account's rows are adjacent, and a collection is sorted by key.

mod scan;

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_accounts::ItemKey;
use holdfast_types::{
    AccountId, CollectionCounts, ExpiryIndex, Family, Inventory, Item, ItemPlace, ItemTransfer, ItemValue,
    Millis, Realm, RowKind, SessionStamp, Stamp,
};

pub(super) use self::scan::STEP_BYTES_MAX;
pub use self::scan::{
    CollectionsInUse, KeyRange, ScannedItem, Scope, cleanup_step, compare_items, inventory,
    next_item_move_step, scan, scan_collections_in_use, visit_collection,
};
use super::{Damaged, account, credential, decode_message, encode_message, session, to_array};
use crate::proto;

const KIND: RowKind = RowKind::Item;
const FAMILY: Family = KIND.family();
const SUFFIX: &[u8] = &KIND.suffix();

/// The key of an inventory: the summary row of an account's items.
pub fn inventory_key(realm: &Realm, account: &AccountId) -> Bytes {
    credential::auxiliary_key(realm, account, &RowKind::Inventory.suffix())
}

/// The key of an item.
pub fn key(realm: &Realm, item: &ItemKey) -> Bytes {
    let ItemPlace { collection, key } = &item.place;
    account::key_with_suffix(
        realm,
        &item.account,
        &[SUFFIX, collection.as_bytes(), b"/", key.as_bytes()],
    )
}

/// Decodes the key of an item.
fn decode_key(key: &[u8]) -> Result<ItemKey, Damaged> {
    let bad = || Damaged::new(FAMILY, "its key has the wrong format");
    let (head, text) = key.split_first_chunk::<8>().ok_or_else(bad)?;
    let text = std::str::from_utf8(text).map_err(|_| bad())?;
    let (id, rest) = text.split_once('/').ok_or_else(bad)?;
    let (collection, name) = rest
        .get(1..)
        .and_then(|rest| rest.split_once('/'))
        .ok_or_else(bad)?;
    Ok(ItemKey {
        account: account::decode_key(&key[..head.len() + id.len()])?.id,
        place: ItemPlace::new(collection, name),
    })
}

/// Encodes the record of an item.
pub fn encode(item: &Item) -> Bytes {
    encode_message(&proto::Item {
        revision: item.revision,
        value: match &item.value {
            ItemValue::Data(data) => data.clone(),
            ItemValue::Json(text) => Bytes::copy_from_slice(text.as_bytes()),
        },
        is_json: matches!(item.value, ItemValue::Json(_)),
        update_time_ms: item.update_time.0,
        expire_time_ms: item.expire_time.map(|time| time.0),
        counted_from_stamp: item.counted_from.map(|stamp| stamp.0),
        origin: item.origin.as_ref().map(ToString::to_string).unwrap_or_default(),
        payer: item.payer.clone().unwrap_or_default(),
        is_claimed: item.is_claimed,
        session: item.session.map(session::to_proto),
    })
}

/// Decodes the record of an item.
pub fn decode(record: Bytes) -> Result<Item, Damaged> {
    let item: proto::Item = decode_message(FAMILY, record)?;
    let value = if item.is_json {
        let text = String::from_utf8(item.value.into());
        ItemValue::Json(text.map_err(|_| Damaged::new(FAMILY, "its JSON is no text"))?)
    } else {
        ItemValue::Data(item.value)
    };
    Ok(Item {
        value,
        revision: item.revision,
        update_time: Millis(item.update_time_ms),
        expire_time: item.expire_time_ms.map(Millis),
        counted_from: item.counted_from_stamp.map(Stamp),
        origin: Some(item.origin)
            .filter(|id| !id.is_empty())
            .map(decode_account_id)
            .transpose()?,
        payer: Some(item.payer).filter(|name| !name.is_empty()),
        is_claimed: item.is_claimed,
        session: item.session.map(session::from_proto).transpose()?,
    })
}

/// Encodes the record of an inventory.
pub fn encode_inventory(inventory: &Inventory) -> Bytes {
    use proto::inventory::Moving as Stored;
    let tally = |(name, tally): (&String, &CollectionCounts)| {
        let stored = proto::Tally {
            items: tally.items,
            deleted: tally.deleted,
            floor: tally.floor,
            claimed: tally.claimed,
            logins: tally.logins.clone(),
            non_logins: tally.non_logins,
            session_stamp: tally
                .stamp
                .map_or(Bytes::new(), |stamp| Bytes::copy_from_slice(&stamp.0)),
        };
        (name.clone(), stored)
    };
    let visited = inventory.visited.clone();
    let expiries = Some(inventory.expiries).filter(|index| *index != ExpiryIndex::default());
    encode_message(&proto::Inventory {
        revision: inventory.revision,
        collections: inventory.collections.iter().map(tally).collect(),
        is_set_aside: inventory.is_set_aside,
        moving: inventory.moving.as_ref().map(|moving| match moving {
            ItemTransfer::ToSurvivor(id) => Stored::ToSurvivor(id.to_string()),
            ItemTransfer::BackTo(id) => Stored::BackTo(id.to_string()),
            ItemTransfer::ArrivingFrom(id) => Stored::ArrivingFrom(id.to_string()),
        }),
        due_ms: inventory.due.map(|time| time.0),
        soonest_ms: inventory.soonest.map(|time| time.0),
        visited: visited.map(|ItemPlace { collection, key }| proto::ItemPlace { collection, key }),
        last_event_stamp: inventory.last_event.map(|stamp| stamp.0),
        has_event: inventory.has_event,
        idle_since_ms: inventory.idle_since.map(|time| time.0),
        expiries: expiries.map(|index| proto::ExpiryIndex {
            first_stamp: index.first.map(|stamp| stamp.0),
            first_new_stamp: index.first_new.map(|stamp| stamp.0),
            revision: index.revision,
            due_ms: index.due.map(|time| time.0),
        }),
    })
}

/// Decodes the record of an inventory.
pub fn decode_inventory(record: Bytes) -> Result<Inventory, Damaged> {
    use proto::inventory::Moving as Stored;
    let stored: proto::Inventory = decode_message(FAMILY, record)?;
    // Insert the entries one by one. `collect` would copy them to a list, and sort them again.
    let mut collections = BTreeMap::new();
    for (name, stored) in stored.collections {
        let stamp = Some(&stored.session_stamp).filter(|stamp| !stamp.is_empty());
        let stamp = stamp.map(|stamp| to_array(FAMILY, "a session stamp", stamp));
        let tally = CollectionCounts {
            items: stored.items,
            deleted: stored.deleted,
            floor: stored.floor,
            claimed: stored.claimed,
            stamp: stamp.transpose()?.map(SessionStamp),
            logins: stored.logins,
            non_logins: stored.non_logins,
        };
        collections.insert(name, tally);
    }
    Ok(Inventory {
        revision: stored.revision,
        collections,
        is_set_aside: stored.is_set_aside,
        moving: match stored.moving {
            Some(Stored::ToSurvivor(id)) => Some(ItemTransfer::ToSurvivor(decode_account_id(id)?)),
            Some(Stored::BackTo(id)) => Some(ItemTransfer::BackTo(decode_account_id(id)?)),
            Some(Stored::ArrivingFrom(id)) => Some(ItemTransfer::ArrivingFrom(decode_account_id(id)?)),
            None => None,
        },
        due: stored.due_ms.map(Millis),
        soonest: stored.soonest_ms.map(Millis),
        visited: stored
            .visited
            .map(|place| ItemPlace::new(place.collection, place.key)),
        last_event: stored.last_event_stamp.map(Stamp),
        has_event: stored.has_event,
        idle_since: stored.idle_since_ms.map(Millis),
        expiries: stored
            .expiries
            .map_or_else(ExpiryIndex::default, |index| ExpiryIndex {
                first: index.first_stamp.map(Stamp),
                first_new: index.first_new_stamp.map(Stamp),
                revision: index.revision,
                due: index.due_ms.map(Millis),
            }),
    })
}

fn decode_account_id(id: String) -> Result<AccountId, Damaged> {
    AccountId::new(id).map_err(|error| Damaged::new(FAMILY, error.reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::arbitrary::{self, hex};

    #[test]
    fn golden_bytes_of_an_item() {
        let (realm, ann) = (arbitrary::realm(7), AccountId::new("ann").unwrap());
        let named = ItemKey::new(&ann, &ItemPlace::new("a", "b/é"));
        let account = hex(&account::key(&realm, &ann));
        assert_eq!(hex(&key(&realm, &named)), format!("{account}2f69612f622fc3a9"));
        assert_eq!(hex(&inventory_key(&realm, &ann)), format!("{account}2f63"));
        assert_eq!(decode_key(&key(&realm, &named)), Ok(named));
        let item = Item {
            counted_from: None,
            value: ItemValue::Json("1".into()),
            revision: 2,
            update_time: Millis(3),
            expire_time: Some(Millis(4)),
            origin: Some(ann),
            payer: Some("x".into()),
            is_claimed: false,
            session: None,
        };
        assert_eq!(hex(&encode(&item)), "08021201311801200328043203616e6e3a0178");
        assert_eq!(decode(encode(&item)), Ok(item));
    }

    #[test]
    fn golden_bytes_of_unique_keys() {
        use crate::schema::{claim, collection};
        use holdfast_accounts::{placeholder_account_for_key, unique_key_claim};
        let (realm, place) = (arbitrary::realm(7), ItemPlace::new("a", "b/é"));
        let claim = claim::key(&realm, claim::newest_hmac_key(&realm), &unique_key_claim(&place));
        assert_eq!(
            (
                hex(&claim).as_str(),
                placeholder_account_for_key(&realm, &place).as_str()
            ),
            (
                "00008d9e000000070201d2dc4bd0078249eee439b2b7339d52f42a6a942d041ab81258557ef9821c1f1c",
                "8d9e3ac6919670aa"
            )
        );

        let stored = Bytes::from_static(b"\x08\x02\x40\x01");
        let item = decode(stored.clone()).unwrap();
        assert_eq!((item.is_claimed, encode(&item)), (true, stored));

        let stored = Bytes::from_static(b"\x12\x09\x0a\x01a\x12\x04\x08\x03\x20\x02");
        let inventory = decode_inventory(stored.clone()).unwrap();
        assert_eq!(
            (inventory.collections["a"].claimed, encode_inventory(&inventory)),
            (2, stored)
        );

        let stored = Bytes::from_static(b"\x40\x01\x50\x01");
        let rules = collection::from_proto(decode_message(FAMILY, stored.clone()).unwrap()).unwrap();
        assert_eq!(
            (rules.unique_keys, encode_message(&collection::to_proto(&rules))),
            (true, stored)
        );
    }

    #[test]
    fn golden_bytes_of_sessions() {
        use crate::schema::{collection, realm};
        let seeded = [&realm::encode(&arbitrary::realm(7))[..], b"\x4a\x10", &[9; 16]].concat();
        let realm = realm::decode(seeded.into()).unwrap();
        assert_eq!(
            realm::decode(realm::encode(&realm)).unwrap().session_seed,
            [9; 16]
        );

        let stored = Bytes::from_static(b"\x08\x05\x50\x04");
        let account = account::decode(AccountId::new("ann").unwrap(), stored.clone()).unwrap();
        assert_eq!(
            (account.sessions_ended_ms, account::encode(&account)),
            (4, stored)
        );
        let stamp = SessionStamp::of(&realm, &account);
        assert_eq!(stamp.to_string(), "35759c48d9d1478574324b41ac5ed26a");

        let stored = Bytes::from([&b"\x12\x19\x0a\x01a\x12\x14\x08\x03\x2a\x10"[..], &stamp.0].concat());
        let inventory = decode_inventory(stored.clone()).unwrap();
        assert_eq!(
            (inventory.collections["a"].stamp, encode_inventory(&inventory)),
            (Some(stamp), stored)
        );

        let stored = Bytes::from_static(b"\x40\x03\x60\x01");
        let rules = collection::from_proto(decode_message(FAMILY, stored.clone()).unwrap()).unwrap();
        assert_eq!(
            (rules.sessions, encode_message(&collection::to_proto(&rules))),
            (true, stored)
        );
    }

    #[test]
    fn golden_bytes_of_an_inventory() {
        let tally = CollectionCounts {
            items: 2,
            deleted: 3,
            floor: 4,
            claimed: 0,
            stamp: None,
            logins: Vec::new(),
            non_logins: 0,
        };
        let inventory = Inventory {
            revision: 1,
            collections: [("a".to_owned(), tally)].into(),
            is_set_aside: true,
            moving: Some(ItemTransfer::ToSurvivor(AccountId::new("b").unwrap())),
            due: Some(Millis(5)),
            soonest: Some(Millis(6)),
            visited: Some(ItemPlace::new("a", "k")),
            last_event: Some(Stamp(7)),
            has_event: true,
            idle_since: None,
            expiries: ExpiryIndex::default(),
        };
        let bytes = "0801120b0a016112060802100318041801220162380540064a060a016112016b50075801";
        assert_eq!(hex(&encode_inventory(&inventory)), bytes);
        let idle = Inventory {
            idle_since: Some(Millis(8)),
            ..inventory.clone()
        };
        assert_eq!(hex(&encode_inventory(&idle)), format!("{bytes}6008"));
        assert_eq!(decode_inventory(encode_inventory(&inventory)), Ok(inventory));
    }
}
