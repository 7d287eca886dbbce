//! Verifies that a resumed load reads the same bytes as the earlier run.

use std::io::{self, Read};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

/// The length and digest of the part of an input that has been read.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct InputPrefix {
    bytes: u64,
    digest: u128,
    has_ended: bool,
}

/// The digest of an input that is being read.
#[derive(Default)]
pub(super) struct InputDigest {
    hasher: Xxh3,
    bytes: u64,
    has_ended: bool,
    /// What the earlier run had read. Cleared once this run has read as far.
    pub(super) earlier: Option<InputPrefix>,
    pub(super) differs: bool,
}

impl InputDigest {
    pub(super) fn new(earlier: Option<InputPrefix>) -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(InputDigest {
            earlier,
            ..InputDigest::default()
        }))
    }

    /// The input prefix that a resumed run must match.
    pub(super) fn prefix(&self) -> InputPrefix {
        self.earlier.unwrap_or(InputPrefix {
            bytes: self.bytes,
            digest: self.hasher.digest128(),
            has_ended: self.has_ended,
        })
    }

    /// Adds the next bytes. An empty slice marks the end of the input.
    fn add(&mut self, mut next: &[u8]) {
        self.has_ended = next.is_empty();
        let before = self.bytes;
        self.bytes += next.len() as u64;
        if let Some(earlier) = self
            .earlier
            .take_if(|earlier| self.has_ended || self.bytes > earlier.bytes)
        {
            let known;
            (known, next) = next.split_at(next.len().min((earlier.bytes - before) as usize));
            self.hasher.update(known);
            self.differs = self.hasher.digest128() != earlier.digest || earlier.has_ended && !self.has_ended;
        }
        self.hasher.update(next);
    }
}

/// A reader that fails once its input differs from the earlier run's.
pub(super) struct DigestCheckingReader(
    pub(super) Box<dyn Read + Send>,
    pub(super) Arc<Mutex<InputDigest>>,
);

impl Read for DigestCheckingReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        let mut digest = self.1.lock();
        if !buffer.is_empty() {
            digest.add(&buffer[..count]);
        }
        match digest.differs {
            true => Err(io::Error::other("it has changed")),
            false => Ok(count),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest_parts(earlier: Option<InputPrefix>, parts: &[&str]) -> (InputPrefix, bool) {
        let digest = InputDigest::new(earlier);
        let mut digest = digest.lock();
        parts.iter().for_each(|part| digest.add(part.as_bytes()));
        (digest.prefix(), digest.differs)
    }

    #[test]
    fn a_stream_must_begin_as_before_and_end_where_it_did() {
        let (begun, ended) = (
            digest_parts(None, &["ab", "c"]).0,
            digest_parts(None, &["abc", ""]).0,
        );
        let cases: [(&[&str], bool, bool); 5] = [
            (&["a", "bc", ""], false, false),
            (&["a", "bcd"], false, true),
            (&["abc", "d"], false, true),
            (&["ab", ""], true, true),
            (&["axc", ""], true, true),
        ];
        for (parts, from_begun, from_ended) in cases {
            assert_eq!(
                [begun, ended].map(|seen| digest_parts(Some(seen), parts).1),
                [from_begun, from_ended],
                "{parts:?}"
            );
        }
        assert!(digest_parts(Some(begun), &["a", "bcd"]).0 == digest_parts(None, &["abcd"]).0);
    }
}
