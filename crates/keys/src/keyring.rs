//! The data keys that a node has unwrapped, indexed by the key ID that each encrypted row stores.

use std::collections::BTreeMap;

use parking_lot::RwLock;

use crate::data_key::{DataKey, PlaintextKind};

/// Data keys by ID. All threads of a node share one ring.
#[derive(Debug, Default)]
pub struct Keyring(RwLock<BTreeMap<u8, DataKey>>);

/// Why an encrypted row could not be decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The keyring lacks the data key. The row may well be intact.
    #[error("the data key of this row is not open")]
    NoKey,
    /// Authentication failed: the bytes were changed, or belong to another row or key.
    #[error("the sealed row was changed, or belongs to another row or data key")]
    Changed,
}

impl Keyring {
    /// Adds a key, in place of an earlier one with this ID.
    pub fn insert(&self, id: u8, key: DataKey) {
        self.0.write().insert(id, key);
    }

    /// The key with this ID.
    pub fn get(&self, id: u8) -> Option<DataKey> {
        self.0.read().get(&id).cloned()
    }

    /// Encrypts `plain` with the key `id`, which adds 32 bytes. Decryption needs the same
    /// associated data, `bound_to`. Returns `None` if the keyring lacks the key.
    pub fn seal(&self, id: u8, bound_to: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
        let mut sealed = Vec::new();
        self.get(id)?
            .seal(PlaintextKind::Row, bound_to, plain, &mut sealed);
        Some(sealed)
    }

    /// Decrypts what [`Keyring::seal`] has returned.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(&self, id: u8, bound_to: &[u8], sealed: &[u8]) -> Result<Vec<u8>, OpenError> {
        let key = self.get(id).ok_or(OpenError::NoKey)?;
        key.open(PlaintextKind::Row, bound_to, sealed)
            .ok_or(OpenError::Changed)
    }
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, Engine};

    use super::*;

    fn ring() -> Keyring {
        let ring = Keyring::default();
        ring.insert(1, DataKey::from([7; 32]));
        ring.insert(2, DataKey::random());
        ring
    }

    #[test]
    fn a_row_opens_only_unchanged_with_its_key_and_at_its_place() {
        let ring = ring();
        for plain in [&b""[..], b"an authenticator's secret"] {
            let sealed = ring.seal(1, b"row", plain).unwrap();
            assert_eq!(sealed.len(), plain.len() + 32);
            assert_eq!(sealed.capacity(), sealed.len());
            assert_ne!(ring.seal(1, b"row", plain).unwrap()[16..], sealed[16..]);
            assert_eq!(ring.open(1, b"row", &sealed).unwrap(), plain);
            assert_eq!(ring.open(1, b"other row", &sealed), Err(OpenError::Changed));
            assert_eq!(ring.open(2, b"row", &sealed), Err(OpenError::Changed));
            assert_eq!(ring.open(3, b"row", &sealed), Err(OpenError::NoKey));
            for at in 0..sealed.len() {
                let mut changed = sealed.clone();
                changed[at] ^= 1;
                assert_eq!(ring.open(1, b"row", &changed), Err(OpenError::Changed));
                assert_eq!(ring.open(1, b"row", &sealed[..at]), Err(OpenError::Changed));
            }
        }
        assert_eq!(ring.seal(3, b"row", b"secret"), None);
    }

    #[test]
    fn a_stored_row_opens() {
        let stored = "AAECAwQFBgcICQoLDA0OD6rkJBZTZ0NZLvs40BhZe1HV0hfHbLQ=";
        let stored = BASE64_STANDARD.decode(stored).unwrap();
        assert_eq!(ring().open(1, b"row", &stored).unwrap(), b"secret");
    }

    #[test]
    fn debug_shows_no_key() {
        let shown = format!("{:?}", ring());
        assert!(shown.contains("{1: DataKey, 2: DataKey}"), "{shown}");
    }
}
