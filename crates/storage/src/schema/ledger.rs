//! The erasure ledger, and the progress of erasures.
//!
//! | row | family | key after shard 0 (4 bytes) |
//! |---|---|---|
//! | an entry | audit | `e`, number (8) |
//! | the number of an account's purge | audit | `m`, realm (4), account id |
//! | the newest number | meta | `e` |
//! | the stages | meta | `g` |
//!
//! An entry is written in the same batch as what it records. The numbers have no gap, and entries
//! are never deleted, because a backup of any age may be restored.

use std::ops::Bound;

use bytes::Bytes;
use holdfast_machine::{Mutation, envelope};
use holdfast_types::{
    AccountId, CaseId, Deletion, Erasure, Family, Millis, Realm, RealmNumber, RowKind, Stamp,
};

use super::cursor::Cursor;
use super::{
    Damaged, Record, SHARD, decode_account_ids, decode_message, encode_message, realm_key, row, to_array,
};
use crate::engine::{EngineError, View};
use crate::proto::{self, ErasureKind, ErasureNumber};
pub use crate::proto::{LogMark, Order, Stages};

const KIND: RowKind = RowKind::Erasure;
const FAMILY: Family = KIND.family();

/// An entry of the ledger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The entry's number in the ledger, from 1.
    pub number: u64,
    /// The stamp of the change that it records.
    pub stamp: Stamp,
    /// The erasure that the entry records.
    pub erasure: Erasure,
    /// The realm's number.
    pub realm: RealmNumber,
    /// A hash that identifies the realm across clusters. See [`Entry::is_of`].
    pub fingerprint: Bytes,
}

impl Entry {
    /// Whether the entry is about this realm. The realm number alone does not tell, because a
    /// restored cluster may give the same number to another realm.
    pub fn is_of(&self, realm: &Realm) -> bool {
        self.realm == realm.number && self.fingerprint == fingerprint(realm)
    }

    /// Decodes the stored value of an entry, as [`raw_entries_after`] returns it.
    pub fn decode(value: &Bytes) -> Result<Entry, Damaged> {
        let envelope = envelope::decode(value).map_err(|error| Damaged::new(FAMILY, error.to_string()))?;
        let stored: proto::Erasure = decode_message(FAMILY, envelope.body)?;
        let (kind, accounts) = (stored.kind(), decode_account_ids(FAMILY, stored.accounts)?);
        let case = || to_array(FAMILY, "the id of a case", &stored.key_id).map(CaseId);
        let erasure = match (kind, &accounts[..]) {
            (ErasureKind::Purged, [account, merged @ ..]) => Erasure::Purged {
                account: account.clone(),
                merged: merged.to_vec(),
            },
            (ErasureKind::Merged, [account, survivor]) => Erasure::Merged {
                account: account.clone(),
                survivor: survivor.clone(),
            },
            (ErasureKind::MergeUndone, [account]) => Erasure::MergeUndone(account.clone()),
            (ErasureKind::Withdrawn, _) => Erasure::Withdrawn {
                key: to_array(FAMILY, "the id of a purpose key", &stored.key_id)?,
                accounts,
            },
            (ErasureKind::RealmPurged, []) => Erasure::RealmPurged,
            (ErasureKind::Replaced, []) => Erasure::Replaced,
            (ErasureKind::Deleted, [] | [_]) => Erasure::Deleted {
                account: accounts.first().cloned(),
                deletion: Deletion {
                    request_time: Millis(stored.request_time_ms),
                    purge_time: Millis(stored.purge_time_ms),
                    purged: false,
                },
                is_by_rule: stored.is_by_rule,
            },
            (ErasureKind::Undeleted, [] | [_]) => Erasure::Undeleted(accounts.first().cloned()),
            (ErasureKind::Held, [account]) => Erasure::Held {
                account: account.clone(),
                case: case()?,
                time: Millis(stored.request_time_ms),
            },
            (ErasureKind::Lifted, [account]) => Erasure::Lifted {
                account: account.clone(),
                case: case()?,
            },
            (ErasureKind::Spared, [] | [_]) => Erasure::Spared(accounts.first().cloned()),
            _ => return Err(Damaged::new(FAMILY, "an erasure has an unknown kind")),
        };
        Ok(Entry {
            number: stored.number,
            stamp: envelope.stamp,
            erasure,
            realm: RealmNumber(stored.realm),
            fingerprint: stored.realm_fingerprint,
        })
    }
}

/// 16 bytes that identify a realm, even across clusters.
pub fn fingerprint(realm: &Realm) -> Bytes {
    let hash = blake3::derive_key("holdfast 2026 realm fingerprint v1", &realm.slot_key);
    Bytes::copy_from_slice(&hash[..16])
}

fn encode(number: u64, realm: Option<&Realm>, erasure: &Erasure) -> Bytes {
    let mut details = proto::Erasure::default();
    let (kind, accounts, key_id): (_, Vec<&AccountId>, &[u8]) = match erasure {
        Erasure::Purged { account, merged } => (
            ErasureKind::Purged,
            [account].into_iter().chain(merged).collect(),
            &[],
        ),
        Erasure::Merged { account, survivor } => (ErasureKind::Merged, vec![account, survivor], &[]),
        Erasure::MergeUndone(account) => (ErasureKind::MergeUndone, vec![account], &[]),
        Erasure::Withdrawn { accounts, key } => (ErasureKind::Withdrawn, accounts.iter().collect(), key),
        Erasure::RealmPurged => (ErasureKind::RealmPurged, Vec::new(), &[]),
        Erasure::Replaced => (ErasureKind::Replaced, Vec::new(), &[]),
        Erasure::Deleted {
            account,
            deletion,
            is_by_rule,
        } => {
            details.request_time_ms = deletion.request_time.0;
            details.purge_time_ms = deletion.purge_time.0;
            details.is_by_rule = *is_by_rule;
            (ErasureKind::Deleted, account.iter().collect(), &[])
        }
        Erasure::Undeleted(account) => (ErasureKind::Undeleted, account.iter().collect(), &[]),
        Erasure::Held { account, case, time } => {
            details.request_time_ms = time.0;
            (ErasureKind::Held, vec![account], &case.0)
        }
        Erasure::Lifted { account, case } => (ErasureKind::Lifted, vec![account], &case.0),
        Erasure::Spared(account) => (ErasureKind::Spared, account.iter().collect(), &[]),
    };
    encode_message(&proto::Erasure {
        number,
        realm: realm.map_or(0, |realm| realm.number.0),
        realm_fingerprint: realm.map(fingerprint).unwrap_or_default(),
        kind: kind.into(),
        accounts: accounts.into_iter().map(ToString::to_string).collect(),
        key_id: Bytes::copy_from_slice(key_id),
        ..details
    })
}

fn key(number: u64) -> Bytes {
    [&KIND.prefix(SHARD)[..], &number.to_be_bytes()].concat().into()
}

/// The number of the newest entry. 0: there is none.
pub fn last(view: &dyn View) -> Result<u64, EngineError> {
    Ok(
        Record::<ErasureNumber>::read_singleton(view, RowKind::LastErasure)?
            .value
            .number,
    )
}

/// The mutation that appends entries to the erasure ledger. It has no effect if a concurrent append
/// is applied first.
pub fn append<'e>(
    view: &dyn View,
    erasures: impl IntoIterator<Item = (Option<&'e Realm>, &'e Erasure)>,
) -> Result<Mutation, EngineError> {
    let mut erasures = erasures.into_iter().peekable();
    let mut mutation = Mutation::default();
    if erasures.peek().is_none() {
        return Ok(mutation);
    }
    let mut last = Record::<ErasureNumber>::read_singleton(view, RowKind::LastErasure)?;
    for (realm, erasure) in erasures {
        last.value.number += 1;
        let number = last.value.number;
        mutation
            .writes
            .push(row::put(KIND, key(number), encode(number, realm, erasure)));
        if let (Some(realm), Erasure::Purged { account, .. }) = (realm, erasure) {
            let key = realm_key(RowKind::Erased, realm.number, account.as_str());
            mutation
                .writes
                .push(row::put(RowKind::Erased, key, encode_message(&last.value)));
        }
    }
    mutation.extend(last.mutation());
    Ok(mutation)
}

/// The undecoded values of the ledger entries after `number`, in order.
pub fn raw_entries_after(
    view: &dyn View,
    number: u64,
) -> impl Iterator<Item = Result<Bytes, EngineError>> + Send {
    let (from, end) = (Bound::Excluded(key(number)), Bound::Included(key(u64::MAX)));
    Cursor::new(view, FAMILY, from, end).map(|row| Ok(row?.1))
}

/// The entry with this number.
pub fn entry(view: &dyn View, number: u64) -> Result<Option<Entry>, EngineError> {
    Ok(view
        .get(FAMILY, &key(number))?
        .as_ref()
        .map(Entry::decode)
        .transpose()?)
}

/// The entries after this stamp, in order. Entries with higher numbers have later stamps.
pub fn entries_after_stamp(
    view: &dyn View,
    stamp: Stamp,
) -> Result<impl Iterator<Item = Result<Entry, EngineError>>, EngineError> {
    let (mut earlier, mut end) = (0, last(view)?);
    while earlier < end {
        let middle = earlier + (end - earlier).div_ceil(2);
        match entry(view, middle)? {
            Some(found) if found.stamp <= stamp => earlier = middle,
            _ => end = middle - 1,
        }
    }
    Ok(raw_entries_after(view, earlier).map(|value| Ok(Entry::decode(&value?)?)))
}

/// The ledger entry for the purge of an account. `None` if the account is not purged, or if its
/// purge predates the ledger and has not been backfilled yet.
pub fn account_purge_entry(
    view: &dyn View,
    realm: RealmNumber,
    account: &AccountId,
) -> Result<Option<Entry>, EngineError> {
    let key = realm_key(RowKind::Erased, realm, account.as_str());
    entry(
        view,
        Record::<ErasureNumber>::read(view, RowKind::Erased, key)?
            .value
            .number,
    )
}

/// Reads the row that records how far erasures have advanced through each stage of their cleanup.
pub fn stages(view: &dyn View) -> Result<Record<Stages>, EngineError> {
    Record::read_singleton(view, RowKind::Stages)
}

impl Stages {
    /// The newest request for an erasure compaction. Its number is 0 if there is none.
    pub fn order(&self) -> Order {
        self.orders.last().copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletions_and_holds_keep_their_bytes() {
        let (a, case) = (|| AccountId::new("a").unwrap(), CaseId(*b"12345678"));
        let deletion = Some(Deletion {
            request_time: Millis(1),
            purge_time: Millis(2),
            purged: false,
        });
        let samples: [(_, &[u8]); 6] = [
            (
                Erasure::of_deletion_change(Some(a()), deletion, true),
                b"\x20\x07\x2a\x01a\x38\x01\x40\x02\x48\x01",
            ),
            (
                Erasure::of_deletion_change(None, deletion, false),
                b"\x20\x07\x38\x01\x40\x02",
            ),
            (Erasure::Undeleted(Some(a())), b"\x20\x08\x2a\x01a"),
            (
                Erasure::Held {
                    account: a(),
                    case,
                    time: Millis(3),
                },
                b"\x20\x09\x2a\x01a\x32\x0812345678\x38\x03",
            ),
            (
                Erasure::Lifted { account: a(), case },
                b"\x20\x0a\x2a\x01a\x32\x0812345678",
            ),
            (Erasure::Spared(None), b"\x20\x0b"),
        ];
        for (erasure, stored) in samples {
            assert_eq!(encode(0, None, &erasure), stored);
            let entry = Entry::decode(&envelope::encode(0, Stamp(9), stored)).unwrap();
            assert_eq!(entry.erasure, erasure);
        }
    }

    #[test]
    fn the_relatives_in_the_stages_keep_their_bytes() {
        let stages = Stages {
            repeated: [("a".into(), 7)].into(),
            left_out: vec!["b".into()],
            forks: [("c".into(), 3)].into(),
            ..Stages::default()
        };
        assert_eq!(
            &encode_message(&stages)[..],
            b"\x4a\x05\x0a\x01a\x10\x07\x62\x01b\x6a\x05\x0a\x01c\x10\x03"
        );
    }

    #[test]
    fn entries_come_back_as_they_were_stored() {
        let [a, b] = ["a", "b"].map(|id| AccountId::new(id).unwrap());
        let withdrawn = Erasure::Withdrawn {
            accounts: vec![a.clone(), b.clone()],
            key: *b"12345678",
        };
        assert_eq!(
            &encode(7, None, &withdrawn)[..],
            b"\x08\x07\x20\x04\x2a\x01a\x2a\x01b\x32\x0812345678"
        );
        for erasure in [
            Erasure::Purged {
                account: a.clone(),
                merged: vec![b.clone()],
            },
            Erasure::Merged {
                account: a.clone(),
                survivor: b,
            },
            Erasure::MergeUndone(a),
            Erasure::RealmPurged,
            Erasure::Replaced,
            withdrawn,
        ] {
            let entry = Entry::decode(&envelope::encode(0, Stamp(9), &encode(7, None, &erasure))).unwrap();
            assert_eq!((entry.number, entry.stamp, entry.erasure), (7, Stamp(9), erasure));
        }
    }
}
