//! The list of each account's search index entries. Key: shard 0 (4 bytes), `a`, realm (4), account
//! id, in the family of the search indexes.
//!
//! This list is needed to delete index rows. They could be computed from the account again, but a
//! release that folds text differently would miss some, and these would outlive the account's
//! purge. The list is written together with the index rows, and only in a mutation that guards the
//! account. An account without index rows has no list.

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_accounts::{Versioned, indexed_values};
use holdfast_machine::{ExpectedRowState, Guard, Write};
use holdfast_markers::planted;
use holdfast_types::{Account, AccountId, AccountState, Family, Realm, RealmNumber, RowKind, SearchIndexes};

use super::{Damaged, SHARD, decode_message, encode_message, index, row};
use crate::engine::{EngineError, View};
use crate::proto;

const KIND: RowKind = RowKind::Indexed;
const FAMILY: Family = KIND.family();
const PREFIX: [u8; 5] = KIND.prefix(SHARD);

/// The key of the row that lists an account's search index entries.
pub fn key(realm: RealmNumber, account: &AccountId) -> Bytes {
    let mut key = BytesMut::with_capacity(9 + account.as_str().len());
    key.put_slice(&PREFIX);
    key.put_u32(realm.0);
    key.put_slice(account.as_str().as_bytes());
    key.freeze()
}

/// Encodes the entries of an account. An entry is the part of an index row's key from the field to
/// the value.
pub fn encode(entries: &BTreeSet<Bytes>) -> Bytes {
    encode_message(&proto::IndexedAccount {
        entries: entries.iter().cloned().collect(),
    })
}

/// Decodes the entries of an account.
pub fn decode(record: Bytes) -> Result<BTreeSet<Bytes>, Damaged> {
    let row: proto::IndexedAccount = decode_message(FAMILY, record)?;
    Ok(row.entries.into_iter().collect())
}

/// The entries of an account. `None`: it has no index rows.
pub fn read(
    view: &dyn View,
    realm: RealmNumber,
    account: &AccountId,
) -> Result<Option<Versioned<BTreeSet<Bytes>>>, EngineError> {
    row::get(view, KIND, &key(realm, account), decode)
}

/// The writes that bring an account's search index rows up to date.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexRowChanges {
    /// The write precondition that the account's list of index rows is unchanged since it was read.
    pub guard: Guard,
    /// The rows to write. Empty if the index rows are right already.
    pub writes: Vec<Write>,
}

/// Computes the writes that bring the search index rows of the account `id` up to date. `account`
/// is the account's record, or `None` if it does not exist. The mutation that has these writes must
/// also write the account or guard against its change.
pub fn changes(
    view: &dyn View,
    realm: &Realm,
    id: &AccountId,
    account: Option<&Account>,
) -> Result<IndexRowChanges, EngineError> {
    let stored = read(view, realm.number, id)?;
    let key = key(realm.number, id);
    let expect = stored
        .as_ref()
        .map_or(ExpectedRowState::Absent, |row| ExpectedRowState::Stamp(row.stamp));
    let has = stored.map(|row| row.value).unwrap_or_default();
    let wanted = account.map(|account| expected_entries(&realm.config.search, account));
    let wanted = wanted.unwrap_or_default();
    let mut writes = Vec::new();
    if !planted!("index-row-left-behind") {
        writes.extend(
            has.difference(&wanted)
                .map(|entry| row::delete(RowKind::Index, index::key(realm.number, entry, id))),
        );
    }
    writes.extend(
        wanted
            .difference(&has)
            .map(|entry| row::put(RowKind::Index, index::key(realm.number, entry, id), Bytes::new())),
    );
    if wanted.is_empty() && !has.is_empty() {
        writes.push(row::delete(KIND, key.clone()));
    } else if wanted != has {
        writes.push(row::put(KIND, key.clone(), encode(&wanted)));
    }
    let guard = row::guard(KIND, key, expect);
    Ok(IndexRowChanges { guard, writes })
}

/// The entries that the account should have. A purged account has none.
fn expected_entries(indexes: &SearchIndexes, account: &Account) -> BTreeSet<Bytes> {
    let state = account.state();
    if state == AccountState::Deleted {
        return BTreeSet::new();
    }
    let fields = indexes.fields.iter();
    fields
        .flat_map(|field| {
            let values = indexed_values(account, field).into_iter();
            values.map(move |value| index::entry(field, state, &value))
        })
        .collect()
}
