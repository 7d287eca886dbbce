//! Deadlines, and what happens when they pass. The subject of a deadline is an account. Key: bucket
//! of the subject (2 bytes), deadline (8), realm (4), id of the subject, and for every action but a
//! purge `/` and a letter for the action. An id contains no `/`.
//!
//! Within a bucket, rows are sorted by deadline. So a search for deadlines that have passed reads
//! only those.

use std::ops::Bound;

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_accounts::{DueAction, DueKey, Versioned};
use holdfast_machine::Write;
use holdfast_types::{AccountId, Bucket, Family, Millis, Realm, RealmNumber, RowKind};

use super::cursor::Cursor;
use super::{Damaged, account, decode_message, encode_message, row, session};
use crate::engine::{EngineError, View};
use crate::proto;

const KIND: RowKind = RowKind::Due;
const FAMILY: Family = KIND.family();

/// A stored deadline.
#[derive(Debug, Clone, PartialEq)]
pub struct DueRow {
    /// The realm of the account that the deadline is for.
    pub realm: RealmNumber,
    /// The key bucket (a group of hash slots) of the account that the deadline is for.
    pub bucket: Bucket,
    /// Identifies the row within the realm.
    pub key: DueKey,
    /// What to do when the deadline has passed.
    pub action: Versioned<DueAction>,
    stored_key: Bytes,
}

impl DueRow {
    /// The write that deletes this deadline without running its action. It is for deadlines whose
    /// realm no longer exists.
    pub fn removal(&self) -> Write {
        row::delete(KIND, self.stored_key.clone())
    }
}

/// The key of a deadline.
pub fn key(realm: &Realm, due: &DueKey) -> Bytes {
    let bucket = account::slot(realm, &due.subject).bucket();
    let mut key = BytesMut::from(&start_key(bucket, due.deadline)[..]);
    key.put_u32(realm.number.0);
    key.put_slice(due.subject.as_str().as_bytes());
    key.put_slice(key_suffix(due.action).as_bytes());
    key.freeze()
}

/// The suffix that identifies this action in a deadline's key.
fn key_suffix(action: DueAction) -> &'static str {
    match action {
        // No suffix, as in release 0.1.0, where this was the only action.
        DueAction::PurgeAccount => "",
        DueAction::EndRestrictions => "/r",
        DueAction::EndMerge => "/m",
        DueAction::TidyItems => "/i",
        DueAction::ExpireItems => "/e",
    }
}

/// The lowest key of a bucket's rows with this deadline or a later one.
fn start_key(bucket: Bucket, deadline: Millis) -> Bytes {
    let mut key = BytesMut::with_capacity(10);
    key.put_u16(bucket.0);
    key.put_u64(deadline.0);
    key.freeze()
}

/// Decodes the key of a deadline.
pub fn decode_key(key: &[u8]) -> Result<(Bucket, RealmNumber, DueKey), Damaged> {
    let bad = || Damaged::new(FAMILY, "its key has the wrong format");
    let (bucket, rest) = key.split_first_chunk::<2>().ok_or_else(bad)?;
    let (deadline, rest) = rest.split_first_chunk::<8>().ok_or_else(bad)?;
    let (realm, subject) = rest.split_first_chunk::<4>().ok_or_else(bad)?;
    let subject = std::str::from_utf8(subject).map_err(|_| bad())?;
    let (subject, action) = match subject.split_once('/') {
        None => (subject, DueAction::PurgeAccount),
        Some((subject, "r")) => (subject, DueAction::EndRestrictions),
        Some((subject, "m")) => (subject, DueAction::EndMerge),
        Some((subject, "i")) => (subject, DueAction::TidyItems),
        Some((subject, "e")) => (subject, DueAction::ExpireItems),
        Some(_) => return Err(bad()),
    };
    let due = DueKey {
        deadline: Millis(u64::from_be_bytes(*deadline)),
        subject: AccountId::of_owner(subject).map_err(|_| bad())?,
        action,
    };
    Ok((
        Bucket(u16::from_be_bytes(*bucket)),
        RealmNumber(u32::from_be_bytes(*realm)),
        due,
    ))
}

/// Encodes the record of a deadline.
pub fn encode(action: DueAction) -> Bytes {
    use proto::due::Action;
    encode_message(&proto::Due {
        action: Some(match action {
            DueAction::PurgeAccount => Action::PurgeAccount(proto::PurgeAccount {}),
            DueAction::EndRestrictions => Action::EndRestrictions(proto::EndRestrictions {}),
            DueAction::EndMerge => Action::EndMerge(proto::EndMerge {}),
            DueAction::TidyItems => Action::TidyItems(proto::TidyItems {}),
            DueAction::ExpireItems => Action::ExpireItems(proto::ExpireItems {}),
        }),
    })
}

/// Decodes the record of a deadline.
pub fn decode(record: Bytes) -> Result<DueAction, Damaged> {
    use proto::due::Action;
    let due: proto::Due = decode_message(FAMILY, record)?;
    match due
        .action
        .ok_or_else(|| Damaged::new(FAMILY, "its action has an unknown kind"))?
    {
        Action::PurgeAccount(_) => Ok(DueAction::PurgeAccount),
        Action::EndRestrictions(_) => Ok(DueAction::EndRestrictions),
        Action::EndMerge(_) => Ok(DueAction::EndMerge),
        Action::TidyItems(_) => Ok(DueAction::TidyItems),
        Action::ExpireItems(_) => Ok(DueAction::ExpireItems),
    }
}

/// Scans the actions of all realms that are due at `now`. The scan goes bucket by bucket, starting
/// at `first`, and by deadline within a bucket. It skips later deadlines, so its cost depends only
/// on the number of due actions and of non-empty buckets.
pub fn scheduled_actions_due_at<'v>(
    view: &'v dyn View,
    now: Millis,
    first: Bucket,
) -> impl Iterator<Item = Result<DueRow, EngineError>> + Send + use<'v> {
    let mut rows = Cursor::new(
        view,
        FAMILY,
        Bound::Included(start_key(first, Millis(0))),
        Bound::Excluded(Bytes::from_static(&session::PREFIX)),
    );
    std::iter::from_fn(move || {
        loop {
            match scan_step(now, &mut rows) {
                Ok(ScanStep::Found(row)) => return Some(Ok(row)),
                Ok(ScanStep::Later) => {}
                Ok(ScanStep::End) => return None,
                Err(error) => {
                    rows.finish();
                    return Some(Err(error));
                }
            }
        }
    })
}

enum ScanStep {
    Found(DueRow),
    Later,
    End,
}

fn scan_step(now: Millis, rows: &mut Cursor<'_>) -> Result<ScanStep, EngineError> {
    let Some((stored, value)) = rows.next().transpose()? else {
        return Ok(ScanStep::End);
    };
    let (bucket, realm, key) = decode_key(&stored)?;
    if key.deadline <= now {
        return Ok(ScanStep::Found(DueRow {
            realm,
            bucket,
            key,
            action: row::open(KIND, &stored, &value, decode)?,
            stored_key: stored,
        }));
    }
    match bucket.0.checked_add(1) {
        Some(next) => rows.seek(&start_key(Bucket(next), Millis(0))),
        None => return Ok(ScanStep::End),
    }
    Ok(ScanStep::Later)
}

#[cfg(test)]
mod tests {
    use holdfast_machine::envelope;
    use holdfast_types::Stamp;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::engine::Batch;
    use crate::memory_store::MemoryStore;
    use crate::schema::arbitrary::{self, account_id, hex};

    const ACTIONS: [DueAction; 3] = [
        DueAction::PurgeAccount,
        DueAction::EndRestrictions,
        DueAction::EndMerge,
    ];

    proptest! {
        #[test]
        fn keys_round_trip_and_sort_by_deadline(
            subject in account_id(),
            action in select(&ACTIONS[..]),
            a: u64,
            b: u64,
        ) {
            let realm = arbitrary::realm(1);
            let due = |deadline| DueKey { deadline: Millis(deadline), subject: subject.clone(), action };
            let bucket = account::slot(&realm, &subject).bucket();
            prop_assert_eq!(decode_key(&key(&realm, &due(a))), Ok((bucket, realm.number, due(a))));
            prop_assert_eq!(key(&realm, &due(a)).cmp(&key(&realm, &due(b))), a.cmp(&b));
        }

        #[test]
        fn damage_never_panics(key in any::<Vec<u8>>(), record in any::<Vec<u8>>()) {
            let _ = decode_key(&key);
            let _ = decode(record.into());
        }
    }

    #[test]
    fn golden_bytes() {
        let golden = [("", "0a00"), ("2f72", "1200"), ("2f6d", "1a00")];
        for (action, (suffix, record)) in ACTIONS.into_iter().zip(golden) {
            let due = DueKey {
                deadline: Millis(5),
                subject: AccountId::new("ann").unwrap(),
                action,
            };
            assert_eq!(
                hex(&key(&arbitrary::realm(7), &due)),
                format!("0be5000000000000000500000007616e6e{suffix}")
            );
            assert_eq!(hex(&encode(action)), record);
            assert_eq!(decode(encode(action)), Ok(action));
        }
        assert!(decode(Bytes::new()).is_err());
    }

    #[test]
    fn a_sweep_finds_what_is_due_in_every_bucket_and_realm() {
        let engine = MemoryStore::default();
        let realms = [1, 2].map(arbitrary::realm);
        let mut batch = Batch::default();
        for number in 0..300_u64 {
            let due = DueKey {
                deadline: Millis(number),
                subject: AccountId::new(format!("a{number}")).unwrap(),
                action: DueAction::PurgeAccount,
            };
            let value = envelope::encode(0, Stamp(number), &encode(DueAction::PurgeAccount));
            batch.put(FAMILY, key(&realms[number as usize % 2], &due), value);
        }
        engine.write(batch);
        for now in [0, 150, 299, 1_000] {
            let mut found: Vec<DueRow> = scheduled_actions_due_at(&*engine.view(), Millis(now), Bucket(0))
                .collect::<Result<_, _>>()
                .unwrap();
            found.sort_by_key(|row| row.key.deadline);
            let expected: Vec<u64> = (0..=now.min(299)).collect();
            assert_eq!(
                found.iter().map(|row| row.key.deadline.0).collect::<Vec<_>>(),
                expected
            );
            for row in found {
                assert_eq!(row.realm.0, 1 + (row.key.deadline.0 % 2) as u32);
                assert_eq!(row.key.subject.as_str(), format!("a{}", row.key.deadline.0));
                assert_eq!(row.action.stamp, Stamp(row.key.deadline.0));
            }
        }
    }
}
