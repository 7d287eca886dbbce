//! The keys of a cluster, wrapped by its root key, and the sealing of secrets with them. Key: shard
//! 0 (4 bytes), `k`, in the meta family.
//!
//! The leader seals a record just before it enters the log. So all replicas store the same bytes,
//! and no row is sealed with an older key once a newer one is in the log. The row's key is the
//! associated data, so a sealed record opens in no other row.

use holdfast_keys::{Keyring, Wrapped};
use holdfast_machine::Write;
use holdfast_types::{Family, RowKind};

use super::Record;
use super::row::PLAIN;
use crate::engine::{Direction, EngineError, View};
pub use crate::proto::{Keys, WrappedKey};

/// The id of the key that signs receipts. In an envelope it means that the record is not sealed.
pub const RECEIPT_KEY: u8 = PLAIN;

/// The keys. A cluster without any has the generation 0.
pub fn read(view: &dyn View) -> Result<Record<Keys>, EngineError> {
    Record::single(view, RowKind::Keys)
}

impl Keys {
    /// The id of the key that seals what is written.
    pub fn current(&self) -> Option<u8> {
        self.keys.last().map(WrappedKey::key_id)
    }
}

impl WrappedKey {
    /// Its id in a keyring.
    pub fn key_id(&self) -> u8 {
        self.id as u8
    }

    /// What the root key opens.
    pub fn to_wrapped(&self) -> Wrapped {
        Wrapped {
            root_key: self.root_key.clone(),
            bytes: self.wrapped.to_vec(),
        }
    }
}

/// Seals the secrets among these writes with the [current](Keys::current) key, if there is one.
///
/// # Errors
/// [`EngineError::Locked`] if there is a secret and the ring lacks the key.
pub fn seal(writes: &mut [Write], current: Option<u8>, ring: &Keyring) -> Result<(), EngineError> {
    let Some(current) = current else { return Ok(()) };
    for write in writes {
        if let Write::Put {
            family,
            key,
            key_id: key_id @ PLAIN,
            body,
        } = write
            && RowKind::is_sealed(*family, key)
        {
            let sealed = ring.seal(current, key, body);
            *body = sealed.ok_or(EngineError::Locked { key_id: current })?.into();
            *key_id = current;
        }
    }
    Ok(())
}

/// Whether any account has credentials, codes or purpose keys.
pub fn has_secrets(view: &dyn View) -> Result<bool, EngineError> {
    use std::ops::Bound::Unbounded;
    // Only the copies of legal holds are in this family without being secret.
    for row in view.scan(Family::Credential, Unbounded, Unbounded, Direction::Forward) {
        if RowKind::is_sealed(Family::Credential, &row?.0) {
            return Ok(true);
        }
    }
    Ok(false)
}
