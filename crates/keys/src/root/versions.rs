//! The numbered versions of a root key that this process can read.
//!
//! A wrapped key is the byte [`WRAPPED_BY_LOCAL_KEY`], the version in four bytes, the root key's
//! fingerprint in four bytes, and the sealed key. The fingerprint distinguishes a wrong key file
//! from a corrupted wrapped key.

use std::collections::BTreeMap;

use zeroize::Zeroizing;

use super::{KeySourceError, WRAPPED_BY_LOCAL_KEY};
use crate::data_key::{DataKey, PlaintextKind, WrappedDataKey};

const FINGERPRINT_CONTEXT: &str = "holdfast 2026 root key fingerprint v1";
const WRAPPED_KEY_HEADER_BYTES: usize = 9;

/// Root keys by version.
pub(crate) struct RootKeyVersions(pub(crate) BTreeMap<u32, DataKey>);

impl RootKeyVersions {
    pub(crate) fn newest(&self) -> Result<(u32, &DataKey), KeySourceError> {
        let newest = self.0.last_key_value().map(|(version, key)| (*version, key));
        newest.ok_or_else(|| {
            KeySourceError::permanent("it has no key; a key is a version and 64 hexadecimal digits")
        })
    }

    pub(super) fn wrap(&self, key: &DataKey) -> Result<WrappedDataKey, KeySourceError> {
        let (version, root) = self.newest()?;
        let header = [
            &[WRAPPED_BY_LOCAL_KEY][..],
            &version.to_be_bytes(),
            &fingerprint(root).to_be_bytes(),
        ]
        .concat();
        let mut bytes = header.clone();
        root.seal(PlaintextKind::Key, &header, key.bytes(), &mut bytes);
        let root_key = describe_version(version, root);
        Ok(WrappedDataKey { root_key, bytes })
    }

    pub(super) fn unwrap(&self, wrapped: &[u8]) -> Result<DataKey, KeySourceError> {
        let (header, sealed) = wrapped
            .split_first_chunk::<WRAPPED_KEY_HEADER_BYTES>()
            .ok_or_else(KeySourceError::corrupt_wrapped_key)?;
        let number = |at: usize| u32::from_be_bytes(std::array::from_fn(|byte| header[at + byte]));
        let (version, needed) = (number(1), number(5));
        // Select the root key by fingerprint, so that a key whose version was renumbered still
        // works.
        let mut fitting = self
            .0
            .values()
            .filter(|root| fingerprint(root) == needed)
            .peekable();
        if fitting.peek().is_none() {
            return Err(self.missing_version_error(version));
        }
        let plain = fitting.find_map(|root| root.open(PlaintextKind::Key, header, sealed));
        let plain = Zeroizing::new(plain.unwrap_or_default());
        let bytes = <[u8; 32]>::try_from(plain.as_slice());
        bytes
            .map(DataKey::from)
            .map_err(|_| KeySourceError::corrupt_wrapped_key())
    }

    fn missing_version_error(&self, version: u32) -> KeySourceError {
        KeySourceError::permanent(match (self.0.get(&version), self.newest()) {
            (_, Err(cause)) => return cause,
            (Some(other), _) => format!(
                "it has another key as {}; give it the root key that this cluster has used",
                describe_version(version, other)
            ),
            (None, Ok((newest, key))) => format!(
                "it lacks version {version}, and its newest is {}; add the missing line from a copy of the key",
                describe_version(newest, key)
            ),
        })
    }
}

/// Describes a root key version for messages, such as `version 2 (9f3a61c0)`.
pub(crate) fn describe_version(version: u32, key: &DataKey) -> String {
    format!("version {version} ({:08x})", fingerprint(key))
}

fn fingerprint(key: &DataKey) -> u32 {
    let [a, b, c, d, ..] = blake3::derive_key(FINGERPRINT_CONTEXT, key.bytes());
    u32::from_be_bytes([a, b, c, d])
}
