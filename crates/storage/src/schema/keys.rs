//! The keys of a cluster, wrapped by its root key, and the sealing of secrets with them. Key: shard
//! 0 (4 bytes), `k`, in the meta family.
//!
//! The leader seals a record just before it enters the log. So all replicas store the same bytes,
//! and no row is sealed with an older key once a newer one is in the log. The row's key is the
//! associated data, so a sealed record cannot be decrypted under another row's key.

use holdfast_keys::{Keyring, ReceiptKey, WrappedDataKey};
use holdfast_machine::Write;
use holdfast_types::{Family, Millis, RowKind};

use super::Record;
use super::row::PLAINTEXT_KEY_ID;
use crate::engine::{Direction, EngineError, View};
pub use crate::proto::{Keys, WrappedKey};

/// The key ID under which the signing key for erasure receipts is stored. No data key has this ID:
/// in a stored row, it means that the record is not encrypted.
pub const RECEIPT_KEY_ID: u8 = PLAINTEXT_KEY_ID;

/// Reads the cluster's wrapped keys. If the cluster has no keys, the record's `generation` is 0.
pub fn read(view: &dyn View) -> Result<Record<Keys>, EngineError> {
    Record::read_singleton(view, RowKind::Keys)
}

impl Keys {
    /// The id of the data key that seals new writes.
    pub fn current(&self) -> Option<u8> {
        self.keys.last().map(WrappedKey::key_id)
    }

    /// The name of the root key that wraps the cluster's keys. Empty if secrets are not encrypted.
    pub fn root_key(&self) -> String {
        // The wrapped keys may name different root keys, because a key management service can
        // rotate the root key between two wrap calls.
        let mut names: Vec<&str> = self.keys.iter().map(|key| key.root_key.as_str()).collect();
        names.dedup();
        names.join(" and ")
    }

    /// The key ID for a new data key, from 1 to 255. It is derived from `generation`, so that IDs
    /// are not reused soon. A key whose Raft proposal failed may still be in some nodes' keyrings.
    pub fn new_data_key_id(&self) -> u32 {
        ((self.generation - 1) % 255 + 1) as u32
    }

    /// Replaces the public key that verifies erasure receipts, and remembers the earlier one.
    pub fn replace_verifier_key(&mut self, new: String) {
        let earlier = std::mem::replace(&mut self.verifier_key, new);
        self.earlier_verifier_keys.push(earlier);
    }

    /// The initial keys of a cluster that encrypts secrets from the start. `wrapped` has the seed
    /// of `receipt_key` and then the data key, both encrypted under the root key.
    pub fn first(receipt_key: &ReceiptKey, wrapped: Vec<WrappedDataKey>, now: Millis) -> Self {
        let mut keys = Keys {
            verifier_key: receipt_key.verifier_key(),
            resealed: true,
            ..Keys::default()
        };
        keys.replace_all_keys(wrapped, now);
        keys
    }

    fn replace_all_keys(&mut self, wrapped: Vec<WrappedDataKey>, now: Millis) {
        self.generation += 1;
        if self.current().map(u32::from) == Some(self.new_data_key_id()) {
            self.generation += 1;
        }
        let ids = [RECEIPT_KEY_ID.into(), self.new_data_key_id()];
        let stored = |(id, wrapped): (u32, WrappedDataKey)| WrappedKey {
            id,
            root_key: wrapped.root_key,
            wrapped: wrapped.bytes.into(),
            create_time_ms: now.0,
        };
        self.keys = ids.into_iter().zip(wrapped).map(stored).collect();
    }

    /// Replaces keys that are lost, and begins to [discard](super::give_up) the secrets. `wrapped`
    /// has the seed of `receipt_key`, and then a new data key.
    pub fn give_up(&mut self, receipt_key: &ReceiptKey, wrapped: Vec<WrappedDataKey>, now: Millis) {
        self.replace_all_keys(wrapped, now);
        self.replace_verifier_key(receipt_key.verifier_key());
        self.proposed.clear();
        self.proposed_verifier_key.clear();
        (self.resealed, self.giving_up, self.has_given_up) = (false, true, true);
    }
}

impl WrappedKey {
    /// This key's id in a keyring.
    pub fn key_id(&self) -> u8 {
        self.id as u8
    }

    /// This key in encrypted form, with the name of the root key that can decrypt it.
    pub fn to_wrapped(&self) -> WrappedDataKey {
        WrappedDataKey {
            root_key: self.root_key.clone(),
            bytes: self.wrapped.to_vec(),
        }
    }
}

/// Encrypts the secret rows among `writes` with the [current](Keys::current) data key, if there is
/// one.
///
/// # Errors
/// [`EngineError::Locked`] if there is a secret and the ring lacks the key.
pub fn seal(writes: &mut [Write], current: Option<u8>, ring: &Keyring) -> Result<(), EngineError> {
    let Some(current) = current else { return Ok(()) };
    for write in writes {
        if let Write::Put {
            family,
            key,
            key_id: key_id @ PLAINTEXT_KEY_ID,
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

/// Whether any account has secrets: credentials, verification codes, or encryption keys for consent
/// purposes.
pub fn has_secrets(view: &dyn View) -> Result<bool, EngineError> {
    use std::ops::Bound::Unbounded;
    // Every row of this family is a secret, except the account copies that legal holds keep.
    for row in view.scan(Family::Credential, Unbounded, Unbounded, Direction::Forward) {
        if RowKind::is_sealed(Family::Credential, &row?.0) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_of_level_4_keep_their_bytes() {
        let keys = Keys {
            verifier_key: "b".into(),
            proposed_verifier_key: "c".into(),
            earlier_verifier_keys: vec!["a".into()],
            giving_up: true,
            has_given_up: true,
            ..Keys::default()
        };
        assert_eq!(
            &crate::schema::encode_message(&keys)[..],
            b"\x2a\x01b\x32\x01c\x3a\x01a\x40\x01\x48\x01"
        );
    }
}
