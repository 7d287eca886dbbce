//! Search indexes. Key: shard 0 (4 bytes), `i`, realm (4), the *entry*, account id. The record is
//! empty.
//!
//! An entry consists of the field's name, a zero byte, the account's state (1), and the value: a
//! type byte, and a text or a time. So the rows that a search finds are next to each other, and a
//! search for accounts in some states reads no others.
//!
//! - A text has at most 256 bytes. A byte after it is 0 if the text is complete, and 1 if it was
//!   cut. Folded texts contain no control characters, so this byte shows where the text ends, and a
//!   shorter text sorts before its continuations.
//! - A time is stored such that the newest one sorts first.
//!
//! Searches order their results by value and account id, whatever the states.

use std::iter::Peekable;
use std::ops::{Bound, Range};

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_accounts::limits::INDEXED_TEXT_BYTES_MAX;
use holdfast_accounts::{IndexedValue, Search, SearchPredicate};
use holdfast_types::{AccountId, AccountState, Family, RealmNumber, RowKind, SearchField};

use super::cursor::Cursor;
use super::{Damaged, SHARD, indexed};
use crate::engine::{EngineError, View};

const KIND: RowKind = RowKind::Index;
const FAMILY: Family = KIND.family();
const PREFIX: [u8; 5] = KIND.prefix(SHARD);

const TYPE_TEXT: u8 = 1;
const TYPE_TIME: u8 = 2;
/// A byte that sorts after every encoded value, for the upper bound of a scan.
const VALUE_UPPER_BOUND: u8 = 3;
/// The terminator of an indexed text, which says whether the text is complete or truncated.
const COMPLETE_TEXT_TERMINATOR: u8 = 0;
const TRUNCATED_TEXT_TERMINATOR: u8 = 1;
/// A byte that sorts after every account ID, for the upper bound of a scan.
const ID_UPPER_BOUND: u8 = 0xff;

/// The key of an index row. [`indexed`] lists the entries of each account.
pub fn key(realm: RealmNumber, entry: &[u8], account: &AccountId) -> Bytes {
    let mut key = key_prefix(realm, entry);
    key.put_slice(account.as_str().as_bytes());
    key.freeze()
}

/// The common key prefix of a realm's index rows whose entry begins with `entry`.
fn key_prefix(realm: RealmNumber, entry: &[u8]) -> BytesMut {
    let mut key = BytesMut::with_capacity(PREFIX.len() + 4 + entry.len() + AccountId::MAX_LEN);
    key.put_slice(&PREFIX);
    key.put_u32(realm.0);
    key.put_slice(entry);
    key
}

/// The index entry (field, state and value) of an account in this state with this value.
pub(super) fn entry(field: &SearchField, state: AccountState, value: &IndexedValue) -> Bytes {
    let mut entry = entry_prefix(field, state);
    match value {
        IndexedValue::Text(text) => {
            let end = text.floor_char_boundary(INDEXED_TEXT_BYTES_MAX);
            entry.put_u8(TYPE_TEXT);
            entry.put_slice(&text.as_bytes()[..end]);
            entry.put_u8(if end == text.len() {
                COMPLETE_TEXT_TERMINATOR
            } else {
                TRUNCATED_TEXT_TERMINATOR
            });
        }
        IndexedValue::Time(ms) => {
            entry.put_u8(TYPE_TIME);
            entry.put_slice(&encode_time_descending(*ms));
        }
    }
    entry.freeze()
}

fn entry_prefix(field: &SearchField, state: AccountState) -> BytesMut {
    let mut start = BytesMut::from(field.to_string().as_bytes());
    start.put_u8(0);
    start.put_u8(match state {
        AccountState::Active => 1,
        AccountState::Suspended => 2,
        AccountState::PendingDeletion => 3,
        AccountState::Deleted => 4,
        AccountState::Merged => 5,
    });
    start
}

/// Encodes a time so that later times sort first.
fn encode_time_descending(ms: i64) -> [u8; 8] {
    const SIGN_BIT: u64 = 1 << 63;
    (!(ms.cast_unsigned() ^ SIGN_BIT)).to_be_bytes()
}

/// The range of encoded values that a search matches: start (inclusive) and end (exclusive).
fn value_range(wanted: &SearchPredicate) -> (Vec<u8>, Vec<u8>) {
    let text = |text: &str, end: &[u8]| [&[TYPE_TEXT][..], text.as_bytes(), end].concat();
    let time = |ms: i64| [&[TYPE_TIME][..], &encode_time_descending(ms), &[ID_UPPER_BOUND]].concat();
    match wanted {
        SearchPredicate::All => (vec![TYPE_TEXT], vec![VALUE_UPPER_BOUND]),
        SearchPredicate::Prefix(prefix) => {
            let first = text(prefix, &[]);
            let mut end = first.clone();
            // Increment the last byte to get the upper bound. That byte is part of a UTF-8
            // character or is the type tag, so it is never `0xff`.
            if let Some(last) = end.last_mut() {
                *last += 1;
            }
            (first, end)
        }
        SearchPredicate::Text(whole) => (
            text(whole, &[COMPLETE_TEXT_TERMINATOR]),
            text(whole, &[TRUNCATED_TEXT_TERMINATOR]),
        ),
        SearchPredicate::Times { from, until } => (
            until.map_or_else(|| vec![TYPE_TIME], time),
            from.map_or_else(|| vec![VALUE_UPPER_BOUND], time),
        ),
    }
}

/// An index row that a search has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The account.
    pub account: AccountId,
    /// The position of the row in the results, after which a search can continue.
    pub position: Bytes,
    /// Whether the search has already found the account under another value.
    pub is_repeated: bool,
}

/// The scan of the index rows for one account state and one spelling of the searched value.
struct IndexScan<'v> {
    /// The offset of the indexed value in each row's key.
    value_at: usize,
    /// The index entries that match any spelling of the searched value, for this account state.
    wanted: Vec<Range<Bytes>>,
    rows: Peekable<Cursor<'v>>,
}

/// The index rows that a search finds, after the position `after`. The index must be complete.
pub fn find<'v>(
    view: &'v dyn View,
    realm: RealmNumber,
    search: &Search,
    after: Option<&[u8]>,
) -> impl Iterator<Item = Result<Found, EngineError>> + Send + use<'v> {
    let ranges: Vec<_> = search.forms().iter().map(value_range).collect();
    let mut sources = Vec::new();
    for (first, end) in &ranges {
        let from = after.filter(|after| **after > **first).unwrap_or(first);
        // Without this check, the bounds of a scan could be in the wrong order.
        if *from >= **end {
            continue;
        }
        for state in &search.states {
            let entries = entry_prefix(&search.field, *state);
            let entry = |value: &[u8]| Bytes::from([&entries[..], value].concat());
            let key = |value: &[u8]| key_prefix(realm, &entry(value)).freeze();
            let from = match after {
                Some(after) if *after == *from => Bound::Excluded(key(from)),
                _ => Bound::Included(key(from)),
            };
            sources.push(IndexScan {
                value_at: key_prefix(realm, &entries).len(),
                wanted: ranges
                    .iter()
                    .map(|(first, end)| entry(first)..entry(end))
                    .collect(),
                rows: Cursor::new(view, FAMILY, from, Bound::Excluded(key(end))).peekable(),
            });
        }
    }
    std::iter::from_fn(move || {
        let found = next_match(view, realm, &mut sources)?;
        if found.is_err() {
            sources.clear();
        }
        Some(found)
    })
}

/// The next matching row across the scans of all account states, in the order of values and ids.
fn next_match(
    view: &dyn View,
    realm: RealmNumber,
    sources: &mut [IndexScan<'_>],
) -> Option<Result<Found, EngineError>> {
    let first = sources.iter_mut().enumerate().filter_map(|(at, source)| {
        let position = match source.rows.peek()? {
            Ok((key, _)) => key.slice(source.value_at..),
            // Give an error the empty key, which sorts first, so that it is returned at once.
            Err(_) => Bytes::new(),
        };
        Some((position, at))
    });
    let (position, at) = first.min()?;
    let source = &mut sources[at];
    let row = source.rows.next()?;
    Some(row.and_then(|(key, _)| read_match(view, realm, source, &key, position)))
}

fn read_match(
    view: &dyn View,
    realm: RealmNumber,
    source: &IndexScan<'_>,
    key: &Bytes,
    position: Bytes,
) -> Result<Found, EngineError> {
    let bad = || Damaged::new(FAMILY, "its key has the wrong format");
    let value_len = encoded_value_len(&position).ok_or_else(bad)?;
    let id = std::str::from_utf8(&position[value_len..]).map_err(|_| bad())?;
    let account = AccountId::new(id).map_err(|_| bad())?;
    let entry = &key[PREFIX.len() + 4..source.value_at + value_len];
    let indexed = indexed::read(view, realm, &account)?;
    let is_repeated = indexed.is_some_and(|indexed| {
        source.wanted.iter().any(|wanted| {
            let first = indexed.value.range(wanted.start.clone()..).next();
            first.is_some_and(|first| wanted.contains(first) && **first < *entry)
        })
    });
    Ok(Found {
        account,
        position,
        is_repeated,
    })
}

/// The length of the encoded index value at the start of `bytes`.
fn encoded_value_len(bytes: &[u8]) -> Option<usize> {
    match *bytes.first()? {
        TYPE_TEXT => {
            let text = &bytes[1..];
            Some(
                1 + text
                    .iter()
                    .position(|byte| [COMPLETE_TEXT_TERMINATOR, TRUNCATED_TEXT_TERMINATOR].contains(byte))?
                    + 1,
            )
        }
        TYPE_TIME => Some(1 + size_of::<u64>()).filter(|len| *len <= bytes.len()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_accounts::search_field;
    use holdfast_machine::envelope;
    use holdfast_types::Stamp;

    use super::*;
    use crate::engine::Batch;
    use crate::memory_store::MemoryStore;
    use crate::schema::arbitrary::hex;

    const REALM: RealmNumber = RealmNumber(7);

    fn text(text: &str) -> IndexedValue {
        IndexedValue::Text(text.into())
    }

    fn email(state: AccountState, value: &str) -> Bytes {
        entry(&SearchField::Email, state, &text(value))
    }

    fn id(id: &str) -> AccountId {
        AccountId::new(id).unwrap()
    }

    #[test]
    fn golden_bytes() {
        let key = |field: &str, value| {
            let field = search_field(field).unwrap();
            hex(&key(
                REALM,
                &entry(&field, AccountState::Suspended, &value),
                &id("ann"),
            ))
        };
        let start = "000000006900000007";
        assert_eq!(
            key("email", text("a@x")),
            format!("{start}656d61696c00020161407800616e6e")
        );
        assert_eq!(
            key("labels.a", IndexedValue::Time(1)),
            format!("{start}6c6162656c732e610002027ffffffffffffffe616e6e")
        );
        let long = key("email", text(&"a".repeat(300)));
        assert!(long.ends_with("6101616e6e"), "{long}");
        assert_eq!(long.len() / 2, 9 + 5 + 1 + 1 + 1 + 256 + 1 + 3);
    }

    /// An engine with these index rows, and with each account's list of them.
    fn engine(rows: &[(&str, &[Bytes])]) -> MemoryStore {
        let engine = MemoryStore::default();
        let mut batch = Batch::default();
        let mut put =
            |key: Bytes, record: &[u8]| batch.put(FAMILY, key, envelope::encode(0, Stamp(1), record));
        for (account, entries) in rows {
            let listed = entries.iter().cloned().collect();
            put(indexed::key(REALM, &id(account)), &indexed::encode(&listed));
            for entry in *entries {
                put(key(REALM, entry, &id(account)), b"");
            }
        }
        engine.write(batch);
        engine
    }

    fn search(
        view: &dyn View,
        wanted: SearchPredicate,
        states: &[AccountState],
        after: Option<&[u8]>,
    ) -> Vec<Found> {
        let search = Search {
            field: SearchField::Email,
            states: states.iter().copied().collect(),
            wanted,
        };
        find(view, REALM, &search, after).map(Result::unwrap).collect()
    }

    fn accounts(found: &[Found]) -> Vec<&str> {
        let first = found.iter().filter(|found| !found.is_repeated);
        first.map(|found| found.account.as_str()).collect()
    }

    #[test]
    fn a_search_finds_its_values_in_order_whatever_the_states() {
        use AccountState::{Active, Suspended};
        let engine = engine(&[
            ("1", &[email(Active, "ann@x")]),
            ("2", &[email(Suspended, "anna@x")]),
            ("3", &[email(Active, "ann@x"), email(Active, "annie@x")]),
            ("4", &[email(Suspended, "ann"), email(Suspended, "bob@x")]),
            ("5", &[entry(&SearchField::Username, Active, &text("ann"))]),
        ]);
        let view = engine.view();
        let prefix = |prefix: &str| SearchPredicate::Prefix(prefix.into());
        let both = [Active, Suspended];
        let found = search(&*view, prefix("ann"), &both, None);
        assert_eq!(accounts(&found), ["4", "1", "3", "2"]);
        assert_eq!(found.len(), 5, "one account is found twice");
        assert_eq!(
            accounts(&search(&*view, prefix("ann"), &[Suspended], None)),
            ["4", "2"]
        );
        assert_eq!(
            accounts(&search(&*view, SearchPredicate::Text("ann".into()), &both, None)),
            ["4"]
        );
        assert_eq!(
            accounts(&search(&*view, SearchPredicate::All, &both, None)),
            ["4", "1", "3", "2"]
        );
        assert_eq!(accounts(&search(&*view, prefix("x"), &both, None)), [""; 0]);
        // A search continues after any position, and a position outside its range does no harm.
        for at in 0..found.len() {
            let rest = search(&*view, prefix("ann"), &both, Some(&found[at].position));
            assert_eq!(rest, found[at + 1..]);
        }
        for outside in [&[][..], &[0], &[VALUE_UPPER_BOUND]] {
            let rest = search(&*view, prefix("ann"), &both, Some(outside));
            assert!(rest.len() == 5 || rest.is_empty());
        }
    }

    #[test]
    fn times_are_found_newest_first() {
        let at = |ms| entry(&SearchField::Email, AccountState::Active, &IndexedValue::Time(ms));
        let engine = engine(&[
            ("a", &[at(-5)]),
            ("b", &[at(0)]),
            ("c", &[at(9)]),
            ("d", &[at(10)]),
        ]);
        let view = engine.view();
        let found = |from, until| {
            let wanted = SearchPredicate::Times { from, until };
            let found = search(&*view, wanted, &[AccountState::Active], None);
            accounts(&found).concat()
        };
        assert_eq!(found(None, None), "dcba");
        assert_eq!(found(Some(0), Some(10)), "cb");
        assert_eq!(found(None, Some(0)), "a");
        assert_eq!(found(Some(10), None), "d");
        assert_eq!(found(Some(5), Some(5)), "");
        assert_eq!(found(Some(9), Some(0)), "");
    }

    #[test]
    fn a_search_ends_at_damage() {
        let engine = MemoryStore::default();
        let mut batch = Batch::default();
        let bad = key_prefix(
            REALM,
            &[
                &entry_prefix(&SearchField::Email, AccountState::Active)[..],
                &[TYPE_TEXT, b'a'],
            ]
            .concat(),
        );
        batch.put(FAMILY, bad.freeze(), "");
        engine.write(batch);
        let search = Search {
            field: SearchField::Email,
            states: [AccountState::Active].into(),
            wanted: SearchPredicate::All,
        };
        let found: Vec<_> = find(&*engine.view(), REALM, &search, None).collect();
        assert!(matches!(found[..], [Err(EngineError::Damaged { .. })]));
    }
}
