//! The way of every record into and out of storage, whatever its kind.
//!
//! [`put`] makes the write of a record, and [`open`] takes a record out of a stored value. Both
//! get the row's kind and key, so a rule for all secret or personal rows needs no other place.
//! Only change events are written without [`put`]: their keys are not known until they are applied.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_accounts::Versioned;
use holdfast_machine::{Expect, Guard, Mutation, Write, envelope};
use holdfast_types::RowKind;

use super::Damaged;
use crate::engine::{EngineError, View};

/// The key id of a record that is not encrypted.
const PLAIN: u8 = 0;

/// The write that stores a record.
pub(super) fn put(kind: RowKind, key: Bytes, record: Bytes) -> Write {
    debug_assert!(kind.has_key(&key), "{kind:?} is written under another kind's key");
    Write::Put {
        family: kind.family(),
        key,
        key_id: PLAIN,
        body: record,
    }
}

/// Removes the envelope from a stored value and decodes its record.
pub(super) fn open<T>(
    kind: RowKind,
    key: &[u8],
    value: &Bytes,
    decode: impl FnOnce(Bytes) -> Result<T, Damaged>,
) -> Result<Versioned<T>, Damaged> {
    let family = kind.family();
    if !kind.has_key(key) {
        return Err(Damaged::new(family, "its key has the wrong format"));
    }
    let envelope = envelope::decode(value).map_err(|error| Damaged::new(family, error.to_string()))?;
    if envelope.key_id != PLAIN {
        let what = format!(
            "it is encrypted with key {}, which this build does not know",
            envelope.key_id
        );
        return Err(Damaged::new(family, what));
    }
    Ok(Versioned {
        value: decode(envelope.body)?,
        stamp: envelope.stamp,
    })
}

/// The write that removes a row.
pub(super) fn delete(kind: RowKind, key: Bytes) -> Write {
    let family = kind.family();
    Write::Delete { family, key }
}

/// The guard that holds while a row is as `expect` says.
pub(super) fn guard(kind: RowKind, key: Bytes, expect: Expect) -> Guard {
    let family = kind.family();
    Guard { family, key, expect }
}

/// The mutation that stores a record if its row is as `expect` says.
pub(super) fn put_if(kind: RowKind, key: Bytes, expect: Expect, record: Bytes) -> Mutation {
    Mutation {
        guards: vec![guard(kind, key.clone(), expect)],
        writes: vec![put(kind, key, record)],
        ..Mutation::default()
    }
}

/// Reads the row with this key.
pub(super) fn get<T>(
    view: &dyn View,
    kind: RowKind,
    key: &[u8],
    decode: impl FnOnce(Bytes) -> Result<T, Damaged>,
) -> Result<Option<Versioned<T>>, EngineError> {
    let value = view.get(kind.family(), key)?;
    Ok(value.map(|value| open(kind, key, &value, decode)).transpose()?)
}

/// Reads the row with this key again. Returns `known` if the row has not changed since that was
/// read, and otherwise decodes the row.
pub(super) fn get_again<T>(
    view: &dyn View,
    kind: RowKind,
    key: &[u8],
    known: Option<&Arc<Versioned<T>>>,
    decode: impl FnOnce(Bytes) -> Result<T, Damaged>,
) -> Result<Option<Arc<Versioned<T>>>, EngineError> {
    let Some(value) = view.get(kind.family(), key)? else {
        return Ok(None);
    };
    let stamp = envelope::decode(&value).map(|envelope| envelope.stamp).ok();
    if let Some(known) = known
        && stamp == Some(known.stamp)
    {
        return Ok(Some(known.clone()));
    }
    Ok(Some(Arc::new(open(kind, key, &value, decode)?)))
}

#[cfg(test)]
mod tests {
    use holdfast_types::{ShardId, Stamp};

    use super::*;

    #[test]
    fn only_a_plain_record_under_a_key_of_its_kind_is_opened() {
        let kind = RowKind::Backup;
        let opened = |key: RowKind, key_id| {
            let value = envelope::encode(key_id, Stamp(7), b"record");
            open(kind, &key.prefix(ShardId(0)), &value, Ok).map_err(|damaged| damaged.what)
        };
        let row = opened(kind, PLAIN).unwrap();
        assert_eq!((&row.value[..], row.stamp), (&b"record"[..], Stamp(7)));
        assert!(opened(kind, 3).unwrap_err().contains("encrypted with key 3"));
        assert!(opened(RowKind::Access, PLAIN).unwrap_err().contains("its key"));
    }
}
