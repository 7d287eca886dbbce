//! The storage usage of realms and callers. Key: shard 0 (4 bytes), `u`, realm (4), and the part,
//! in the meta family.
//!
//! From feature level 3 on, the sequencer adds the growth of each change to the part `r` for the
//! realm, and to `c` with the name of a caller. The part `b`, the *base*, has what a realm stored
//! before that. Until it is written, the realm's usage is not known.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use holdfast_machine::{ExpectedRowState, Mutation, Write};
use holdfast_types::{Family, RealmNumber, RowKind, Usage, UsageOwner};

use super::cursor::Cursor;
use super::{Damaged, SHARD, decode_message, encode_message, row};
use crate::engine::{EngineError, View};
use crate::proto;

const KIND: RowKind = RowKind::Usage;
const FAMILY: Family = KIND.family();
const PREFIX: [u8; 5] = KIND.prefix(SHARD);
const BASE_USAGE_KEY_TAG: &[u8] = b"b";

fn usage_row_key(realm: RealmNumber, part: &[u8], name: &str) -> Bytes {
    [&PREFIX[..], &realm.0.to_be_bytes(), part, name.as_bytes()]
        .concat()
        .into()
}

/// The key of the row that sums the storage usage added by a realm or a caller.
pub fn key(realm: RealmNumber, payer: &UsageOwner) -> Bytes {
    match payer {
        UsageOwner::Realm => usage_row_key(realm, b"r", ""),
        UsageOwner::Caller(name) => usage_row_key(realm, b"c", name),
    }
}

fn read_usage(view: &dyn View, key: &[u8]) -> Result<Option<Usage>, EngineError> {
    Ok(row::get(view, KIND, key, decode)?.map(|row| row.value))
}

/// The storage usage that a realm or a caller has added since usage tracking began.
pub fn usage_since_tracking_began(
    view: &dyn View,
    realm: RealmNumber,
    payer: &UsageOwner,
) -> Result<Usage, EngineError> {
    Ok(read_usage(view, &key(realm, payer))?.unwrap_or_default())
}

/// The write that stores the new usage sum of a realm or a caller.
pub fn write(realm: RealmNumber, payer: &UsageOwner, sum: Usage) -> Write {
    match key(realm, payer) {
        // Delete empty rows: callers without a certificate choose their own names, so the rows
        // could pile up.
        key if sum == Usage::default() && *payer != UsageOwner::Realm => row::delete(KIND, key),
        key => row::put(KIND, key, encode(sum)),
    }
}

/// The realm's base usage: what it stored before usage tracking began. `None` if that is not known
/// yet.
pub fn base(view: &dyn View, realm: RealmNumber) -> Result<Option<Usage>, EngineError> {
    read_usage(view, &usage_row_key(realm, BASE_USAGE_KEY_TAG, ""))
}

/// The mutation that stores the realm's usage from before tracking began, unless it is stored
/// already.
pub fn set_base_usage(realm: RealmNumber, base: Usage) -> Mutation {
    row::put_if(
        KIND,
        usage_row_key(realm, BASE_USAGE_KEY_TAG, ""),
        ExpectedRowState::Absent,
        encode(base),
    )
}

/// The realm's total usage. `None`: not known yet.
pub fn of_realm(view: &dyn View, realm: RealmNumber) -> Result<Option<Usage>, EngineError> {
    let grown = usage_since_tracking_began(view, realm, &UsageOwner::Realm)?;
    Ok(base(view, realm)?.map(|base| base + grown))
}

/// The usage of a realm's callers, by name.
pub fn usage_by_caller(view: &dyn View, realm: RealmNumber) -> Result<BTreeMap<String, Usage>, EngineError> {
    let (from, end) = (usage_row_key(realm, b"c", ""), usage_row_key(realm, b"d", ""));
    let name_at = from.len();
    let rows = Cursor::new(view, FAMILY, Bound::Included(from), Bound::Excluded(end));
    let read = rows.map(|found| {
        let (key, value) = found?;
        let name = String::from_utf8_lossy(&key[name_at..]).into_owned();
        Ok((name, row::open(KIND, &key, &value, decode)?.value))
    });
    read.collect()
}

/// The mutation that adds `by` to a realm's storage usage, for writes that the leader does not
/// count automatically. It changes the row of the base usage if that exists. The other row, with
/// the growth since then, changes with every write, so a conditional write to it would rarely
/// succeed in a busy realm.
pub(super) fn adjust_usage(view: &dyn View, realm: RealmNumber, by: Usage) -> Result<Mutation, EngineError> {
    let key = match base(view, realm)? {
        Some(_) => usage_row_key(realm, BASE_USAGE_KEY_TAG, ""),
        None => key(realm, &UsageOwner::Realm),
    };
    let stored = row::get(view, KIND, &key, decode)?;
    let (expect, sum) = stored.map_or((ExpectedRowState::Absent, by), |row| {
        (ExpectedRowState::Stamp(row.stamp), row.value + by)
    });
    Ok(row::put_if(KIND, key, expect, encode(sum)))
}

/// The mutation that resets the storage usage of items to zero, for the realm or caller whose usage
/// row has this key.
pub(super) fn reset_item_usage(view: &dyn View, key: &Bytes) -> Result<Mutation, EngineError> {
    let parts = key[PREFIX.len()..].split_first_chunk::<4>();
    let (realm, part) = parts.ok_or_else(|| Damaged::new(FAMILY, "its key has the wrong format"))?;
    let (realm, mut mutation) = (RealmNumber(u32::from_be_bytes(*realm)), Mutation::default());
    match part {
        // A caller's usage counts only items, so its whole row is deleted.
        [b'c', ..] => mutation.writes.push(row::delete(KIND, key.clone())),
        b"r" => {
            let sum = base(view, realm)?.unwrap_or_default()
                + usage_since_tracking_began(view, realm, &UsageOwner::Realm)?;
            let by = Usage {
                items: -sum.items,
                item_bytes: -sum.item_bytes,
                ..Usage::default()
            };
            mutation = adjust_usage(view, realm, by)?;
        }
        _ => {}
    }
    Ok(mutation)
}

fn encode(usage: Usage) -> Bytes {
    encode_message(&proto::Usage {
        accounts: usage.accounts,
        held_accounts: usage.held_accounts,
        account_bytes: usage.account_bytes,
        items: usage.items,
        item_bytes: usage.item_bytes,
    })
}

fn decode(record: Bytes) -> Result<Usage, Damaged> {
    let usage: proto::Usage = decode_message(FAMILY, record)?;
    Ok(Usage {
        accounts: usage.accounts,
        held_accounts: usage.held_accounts,
        account_bytes: usage.account_bytes,
        items: usage.items,
        item_bytes: usage.item_bytes,
    })
}
