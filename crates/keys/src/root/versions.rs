//! The numbered versions of a root key that this process can read.
//!
//! A wrapped key is the byte [`BY_VERSION`], the version in four bytes, the root key's fingerprint
//! in four bytes, and the sealed key. The fingerprint tells a wrong key file from changed bytes.

use std::collections::BTreeMap;

use zeroize::Zeroizing;

use super::{BY_VERSION, Cause};
use crate::data_key::{DataKey, Kind, Wrapped};

const FINGERPRINT_CONTEXT: &str = "holdfast 2026 root key fingerprint v1";
const HEADER_BYTES: usize = 9;

/// Root keys by version.
pub(crate) struct Versions(pub(crate) BTreeMap<u32, DataKey>);

impl Versions {
    pub(crate) fn newest(&self) -> Result<(u32, &DataKey), Cause> {
        let newest = self.0.last_key_value().map(|(version, key)| (*version, key));
        newest.ok_or_else(|| Cause::lasting("it has no key; a key is a version and 64 hexadecimal digits"))
    }

    pub(super) fn wrap(&self, key: &DataKey) -> Result<Wrapped, Cause> {
        let (version, root) = self.newest()?;
        let header = [
            &[BY_VERSION][..],
            &version.to_be_bytes(),
            &fingerprint(root).to_be_bytes(),
        ]
        .concat();
        let mut bytes = header.clone();
        root.seal(Kind::Key, &header, key.bytes(), &mut bytes);
        let root_key = name(version, root);
        Ok(Wrapped { root_key, bytes })
    }

    pub(super) fn unwrap(&self, wrapped: &[u8]) -> Result<DataKey, Cause> {
        let (header, sealed) = wrapped
            .split_first_chunk::<HEADER_BYTES>()
            .ok_or_else(Cause::changed)?;
        let number = |at: usize| u32::from_be_bytes(std::array::from_fn(|byte| header[at + byte]));
        let (version, needed) = (number(1), number(5));
        // The fingerprint decides, so a key that a person has given another number still works.
        let mut fitting = self
            .0
            .values()
            .filter(|root| fingerprint(root) == needed)
            .peekable();
        if fitting.peek().is_none() {
            return Err(self.lacks(version));
        }
        let plain = fitting.find_map(|root| root.open(Kind::Key, header, sealed));
        let plain = Zeroizing::new(plain.unwrap_or_default());
        let bytes = <[u8; 32]>::try_from(plain.as_slice());
        bytes.map(DataKey::from).map_err(|_| Cause::changed())
    }

    fn lacks(&self, version: u32) -> Cause {
        Cause::lasting(match (self.0.get(&version), self.newest()) {
            (_, Err(cause)) => return cause,
            (Some(other), _) => format!(
                "it has another key as {}; give it the root key that this cluster has used",
                name(version, other)
            ),
            (None, Ok((newest, key))) => format!(
                "it lacks version {version}, and its newest is {}; add the missing line from a copy of the key",
                name(newest, key)
            ),
        })
    }
}

/// Such as `version 2 (9f3a61c0)`.
pub(crate) fn name(version: u32, key: &DataKey) -> String {
    format!("version {version} ({:08x})", fingerprint(key))
}

fn fingerprint(key: &DataKey) -> u32 {
    let [a, b, c, d, ..] = blake3::derive_key(FINGERPRINT_CONTEXT, key.bytes());
    u32::from_be_bytes([a, b, c, d])
}
