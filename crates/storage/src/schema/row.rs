//! The common path by which records of every kind are written and read.
//!
//! [`put`] builds the write of a record, and [`open`] extracts a record from a stored value. Both
//! get the row's kind and key, so any rule for secret or personal rows can be enforced here. Only
//! change events bypass [`put`], because their keys are unknown until they are applied. Secrets are
//! sealed afterwards ([`super::keys::seal`]), and only [`unseal`] decrypts them.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_accounts::Versioned;
use holdfast_keys::{Keyring, OpenError};
use holdfast_machine::{ExpectedRowState, Guard, Mutation, Write, envelope};
use holdfast_types::{RowKind, Stamp};

use super::Damaged;
use crate::engine::{EngineError, View};

/// The key id of a record that is not encrypted.
pub(super) const PLAINTEXT_KEY_ID: u8 = 0;

/// The write that stores a record.
pub(super) fn put(kind: RowKind, key: Bytes, record: Bytes) -> Write {
    debug_assert!(kind.has_key(&key), "{kind:?} is written under another kind's key");
    Write::Put {
        family: kind.family(),
        key,
        key_id: PLAINTEXT_KEY_ID,
        body: record,
    }
}

/// The mutation that replaces a row's record, but keeps the row's stamp (its version timestamp).
pub(super) fn replace(kind: RowKind, key: Bytes, stamp: Stamp, record: Bytes) -> Mutation {
    let (family, body) = (kind.family(), record);
    Mutation {
        guards: vec![guard(kind, key.clone(), ExpectedRowState::Stamp(stamp))],
        writes: vec![Write::Replace {
            family,
            key,
            stamp,
            body,
        }],
        ..Mutation::default()
    }
}

fn envelope_of(kind: RowKind, key: &[u8], value: &Bytes) -> Result<envelope::Envelope, Damaged> {
    if !kind.has_key(key) {
        return Err(Damaged::new(kind.family(), "its key has the wrong format"));
    }
    envelope::decode(value).map_err(|error| Damaged::new(kind.family(), error.to_string()))
}

/// Removes the envelope from a stored value and decodes its record. Use it only for row kinds that
/// are never encrypted.
pub(super) fn open<T>(
    kind: RowKind,
    key: &[u8],
    value: &Bytes,
    decode: impl FnOnce(Bytes) -> Result<T, Damaged>,
) -> Result<Versioned<T>, Damaged> {
    open_envelope(kind, envelope_of(kind, key, value)?, decode)
}

fn open_envelope<T>(
    kind: RowKind,
    envelope: envelope::Envelope,
    decode: impl FnOnce(Bytes) -> Result<T, Damaged>,
) -> Result<Versioned<T>, Damaged> {
    if envelope.key_id != PLAINTEXT_KEY_ID {
        let what = format!(
            "it is encrypted with key {}, which this build does not know",
            envelope.key_id
        );
        return Err(Damaged::new(kind.family(), what));
    }
    Ok(Versioned {
        value: decode(envelope.body)?,
        stamp: envelope.stamp,
    })
}

/// Like [`open`], but decrypts the row if it is encrypted.
pub(super) fn unseal<T>(
    keys: Option<&Keyring>,
    kind: RowKind,
    (key, value): (&[u8], &Bytes),
    decode: impl FnOnce(Bytes) -> Result<T, Damaged>,
) -> Result<Versioned<T>, EngineError> {
    let envelope = envelope_of(kind, key, value)?;
    if envelope.key_id == PLAINTEXT_KEY_ID || !RowKind::is_sealed(kind.family(), key) {
        return Ok(open_envelope(kind, envelope, decode)?);
    }
    let envelope::Envelope { key_id, stamp, body } = envelope;
    match keys.map_or(Err(OpenError::NoKey), |keys| keys.open(key_id, key, &body)) {
        Ok(record) => Ok(Versioned {
            value: decode(record.into())?,
            stamp,
        }),
        Err(OpenError::NoKey) => Err(EngineError::Locked { key_id }),
        Err(OpenError::Changed) => {
            let what = format!("it does not open with key {key_id}, so it was changed or moved");
            Err(Damaged::new(kind.family(), what).into())
        }
    }
}

/// A row whose protobuf record is used without conversion. An absent row has the default value.
#[derive(Debug, Clone)]
pub struct Record<M> {
    /// The record, which [`mutation`](Self::mutation) stores.
    pub value: M,
    /// The row's stamp. `None`: it is absent.
    pub stamp: Option<Stamp>,
    kind: RowKind,
    key: Bytes,
}

impl<M: prost::Message + Default> Record<M> {
    pub(super) fn read(view: &dyn View, kind: RowKind, key: Bytes) -> Result<Self, EngineError> {
        let found = get(view, kind, &key, |record| {
            super::decode_message(kind.family(), record)
        })?;
        Ok(Record {
            stamp: found.as_ref().map(|row| row.stamp),
            value: found.map(|row| row.value).unwrap_or_default(),
            kind,
            key,
        })
    }

    /// Reads the row of a kind that has only one row.
    pub(super) fn read_singleton(view: &dyn View, kind: RowKind) -> Result<Self, EngineError> {
        Self::read(view, kind, Bytes::copy_from_slice(&kind.prefix(super::SHARD)))
    }

    /// The mutation that stores the value, unless the row has changed since it was read.
    pub fn mutation(&self) -> Mutation {
        let expect = self
            .stamp
            .map_or(ExpectedRowState::Absent, ExpectedRowState::Stamp);
        put_if(
            self.kind,
            self.key.clone(),
            expect,
            super::encode_message(&self.value),
        )
    }

    /// The mutation that removes the row, unless it has changed since it was read.
    pub fn removal(&self) -> Mutation {
        Mutation {
            writes: vec![delete(self.kind, self.key.clone())],
            ..self.mutation()
        }
    }
}

/// The write that removes a row.
pub(super) fn delete(kind: RowKind, key: Bytes) -> Write {
    let family = kind.family();
    Write::Delete { family, key }
}

/// The guard (write precondition) that holds while a row matches `expect`.
pub(super) fn guard(kind: RowKind, key: Bytes, expect: ExpectedRowState) -> Guard {
    let family = kind.family();
    Guard { family, key, expect }
}

/// The mutation that stores a record if its row matches `expect`.
pub(super) fn put_if(kind: RowKind, key: Bytes, expect: ExpectedRowState, record: Bytes) -> Mutation {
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
pub(super) fn reread_if_changed<T>(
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
        let row = opened(kind, PLAINTEXT_KEY_ID).unwrap();
        assert_eq!((&row.value[..], row.stamp), (&b"record"[..], Stamp(7)));
        assert!(opened(kind, 3).unwrap_err().contains("encrypted with key 3"));
        assert!(
            opened(RowKind::Access, PLAINTEXT_KEY_ID)
                .unwrap_err()
                .contains("its key")
        );
    }
}
