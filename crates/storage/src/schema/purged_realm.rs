//! What remains of a purged realm, so that erasure receipts can be issued, and change feed
//! consumers can delete their copies. Like a tombstone, it has only IDs and times.
//!
//! | row | key in the audit family, after shard 0 (4 bytes) |
//! |---|---|
//! | the realm | `p`, name, `/`, realm (4) |
//! | one of its accounts | `o`, realm (4), account id |

use std::ops::Bound;

use bytes::Bytes;
use holdfast_accounts::Versioned;
use holdfast_machine::Write;
use holdfast_types::{Account, AccountId, Family, RealmId, RealmNumber, RowKind, Stamp};

use super::cursor::Cursor;
use super::{Damaged, SHARD, decode_message, encode_message, ledger, realm_key, row};
use crate::engine::{EngineError, View};
use crate::proto;
pub use crate::proto::FormerAccount;

const REALM_KIND: RowKind = RowKind::PurgedRealm;
const ACCOUNT_KIND: RowKind = RowKind::FormerAccount;
const FAMILY: Family = REALM_KIND.family();

/// A realm whose purge has begun.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PurgedRealm {
    /// The realm's name, which a later realm may reuse.
    pub id: RealmId,
    /// The realm's number.
    pub number: RealmNumber,
    /// The number of the ledger entry for the realm's purge.
    pub entry: u64,
    /// The stamp of the ledger entry for the realm's purge.
    pub stamp: Stamp,
    /// The callers that were allowed to read the realm's change feed until the purge.
    pub pipelines: Vec<String>,
}

fn key(name: &RealmId, realm: u32) -> Bytes {
    [
        &REALM_KIND.prefix(SHARD)[..],
        name.as_str().as_bytes(),
        b"/",
        &realm.to_be_bytes(),
    ]
    .concat()
    .into()
}

/// The write that records a realm's purge. It must be in the same mutation as the purge's entry in
/// the erasure ledger.
pub(super) fn write(name: &RealmId, record: &proto::PurgedRealm) -> Write {
    row::put(REALM_KIND, key(name, record.realm), encode_message(record))
}

/// The purged realms that had this name, oldest first.
pub fn named(view: &dyn View, name: &RealmId) -> Result<Vec<PurgedRealm>, EngineError> {
    let rows = Cursor::new(
        view,
        FAMILY,
        Bound::Included(key(name, 0)),
        Bound::Included(key(name, u32::MAX)),
    );
    let read = rows.map(|found| {
        let (key, value) = found?;
        let Versioned { value, stamp } = row::open(REALM_KIND, &key, &value, |record| {
            decode_message::<proto::PurgedRealm>(FAMILY, record)
        })?;
        Ok(PurgedRealm {
            id: name.clone(),
            number: RealmNumber(value.realm),
            entry: value.entry,
            stamp,
            pipelines: value.pipelines,
        })
    });
    read.collect()
}

impl PurgedRealm {
    /// The write that preserves an account's ID when the realm's purge deletes the account's row.
    pub(super) fn write_former_account(
        &self,
        view: &dyn View,
        account: &Account,
    ) -> Result<Write, EngineError> {
        let earlier = account.deletion.filter(|deletion| deletion.purged);
        let own_entry = match earlier {
            Some(_) => ledger::account_purge_entry(view, self.number, &account.id)?,
            None => None,
        };
        let former = FormerAccount {
            entry: own_entry.map_or(self.entry, |entry| entry.number),
            revision: account.revision + u64::from(earlier.is_none()),
            create_time_ms: account.create_time.0,
            purge_time_ms: earlier
                .map_or(self.stamp.millis(), |deletion| deletion.purge_time)
                .0,
        };
        Ok(row::put(
            ACCOUNT_KIND,
            self.account_key(account.id.as_str()),
            encode_message(&former),
        ))
    }

    fn account_key(&self, account: &str) -> Bytes {
        realm_key(ACCOUNT_KIND, self.number, account)
    }

    /// Whether the purge has deleted all rows of the realm. Until then, the list of its former
    /// accounts is incomplete.
    pub fn is_complete(&self, view: &dyn View) -> Result<bool, EngineError> {
        Ok(super::realm::read(view, self.number)?.is_none())
    }

    /// The record that remains of the purged account with this ID, or with another spelling of the
    /// ID.
    pub fn account(&self, view: &dyn View, id: &AccountId) -> Result<Option<FormerAccount>, EngineError> {
        for id in std::iter::once(id.clone()).chain(id.other_spellings()) {
            let key = self.account_key(id.as_str());
            if let Some(found) = row::get(view, ACCOUNT_KIND, &key, |record| decode_message(FAMILY, record))?
            {
                return Ok(Some(found.value));
            }
        }
        Ok(None)
    }

    /// Up to `count` accounts after this one, in the order of their ids.
    pub fn accounts_after(
        &self,
        view: &dyn View,
        after: Option<&AccountId>,
        count: usize,
    ) -> Result<Vec<(AccountId, FormerAccount)>, EngineError> {
        let from = self.account_key(after.map_or("", AccountId::as_str));
        let end = realm_key(ACCOUNT_KIND, RealmNumber(self.number.0 + 1), "");
        let id_at = end.len();
        let rows = Cursor::new(view, FAMILY, Bound::Excluded(from), Bound::Excluded(end));
        let read = rows.take(count).map(|found| {
            let (key, value) = found?;
            let id = AccountId::new(String::from_utf8_lossy(&key[id_at..]));
            let id = id.map_err(|error| Damaged::new(FAMILY, error.reason))?;
            Ok((
                id,
                row::open(ACCOUNT_KIND, &key, &value, |record| {
                    decode_message(FAMILY, record)
                })?
                .value,
            ))
        });
        read.collect()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_machine::envelope;

    use super::*;
    use crate::engine::Batch;
    use crate::memory_store::MemoryStore;

    #[test]
    fn golden_bytes() {
        let (engine, mut batch) = (MemoryStore::default(), Batch::default());
        let rows: [(&[u8], &[u8]); 2] = [
            (b"\0\0\0\0pshop/\0\0\0\x02", b"\x08\x02\x10\x07\x1a\x04lake"),
            (b"\0\0\0\0o\0\0\0\x02ann", b"\x08\x07\x10\x03\x18\x04\x20\x05"),
        ];
        for (key, record) in rows {
            batch.put(
                FAMILY,
                Bytes::from_static(key),
                envelope::encode(0, Stamp(9), record),
            );
        }
        engine.write(batch);
        let view = engine.view();
        let shop = PurgedRealm {
            id: RealmId::new("shop").unwrap(),
            number: RealmNumber(2),
            entry: 7,
            stamp: Stamp(9),
            pipelines: vec!["lake".into()],
        };
        let former = FormerAccount {
            entry: 7,
            revision: 3,
            create_time_ms: 4,
            purge_time_ms: 5,
        };
        assert_eq!(
            shop.accounts_after(&*view, None, 9).unwrap(),
            [(AccountId::new("ann").unwrap(), former)]
        );
        assert_eq!(named(&*view, &RealmId::new("sho").unwrap()).unwrap(), []);
        assert_eq!(named(&*view, &shop.id).unwrap(), [shop]);
    }
}
