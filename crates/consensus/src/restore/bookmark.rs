//! A storable checkpoint of a scan over all rows of a state.
//!
//! A backup and the verification of a restore may each hash a terabyte, and must resume after a
//! crash. A [`blake3::Hasher`] cannot be stored. But BLAKE3 is a hash tree, so the roots of the
//! complete subtrees are enough to resume, and the result is the ordinary hash.

use blake3::hazmat::{ChainingValue, HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root};
use bytes::Bytes;
use holdfast_storage::engine::Row;
use holdfast_types::Family;
use prost::Message;

/// The size of the smallest subtree. BLAKE3 is fastest on 16 KiB and more.
const BLOCK_BYTES: usize = 16 << 10;

/// The number of rows of a state, and a digest of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowsSummary {
    /// The number of rows.
    pub rows: u64,
    /// BLAKE3 over all rows in order: the family's number (1 byte), then the key and the value,
    /// each preceded by its length (4 bytes, big-endian).
    pub digest: [u8; 32],
}

/// A checkpoint of a scan over a state's rows: the position, and the running digest. It contains
/// raw bytes of the last rows hashed, so it is as confidential as the rows. It is stored as a
/// protobuf message.
#[derive(Clone, Message)]
#[prost(skip_debug)]
pub struct RowStreamBookmark {
    #[prost(uint64, tag = "1")]
    rows: u64,
    #[prost(uint64, tag = "2")]
    bytes: u64,
    #[prost(bytes = "bytes", tag = "3")]
    last_row: Bytes,
    #[prost(message, required, tag = "4")]
    of_rows: ResumableHash,
    /// The running hash of the chunk checksums, as sent in a snapshot's end message.
    #[prost(message, required, tag = "5")]
    pub(super) of_checksums: ResumableHash,
}

impl std::fmt::Debug for RowStreamBookmark {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Bookmark({} rows)", self.rows)
    }
}

impl RowStreamBookmark {
    /// Adds the next rows, which are all of one family.
    pub(super) fn add(&mut self, family: Family, rows: &[Row]) {
        for (key, value) in rows {
            self.of_rows.add(&[family as u8]);
            for field in [key, value] {
                self.of_rows.add(&(field.len() as u32).to_be_bytes());
                self.of_rows.add(field);
                self.bytes += field.len() as u64;
            }
        }
        self.rows += rows.len() as u64;
        if let Some((key, _)) = rows.last() {
            self.last_row = full_row_key(family, key);
        }
    }

    pub(super) fn summary(&self) -> RowsSummary {
        RowsSummary {
            rows: self.rows,
            digest: self.of_rows.hash(),
        }
    }

    /// The size of the rows so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The full key of the last row: its family's number, followed by its key. Full keys sort in
    /// the order in which rows are scanned. It is empty before the first row.
    pub fn last_row(&self) -> &Bytes {
        &self.last_row
    }

    /// Encodes the bookmark for storage.
    pub fn stored(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    /// Decodes a stored bookmark. `None` if the bytes are not a valid one.
    pub fn from_stored(stored: &[u8]) -> Option<Self> {
        let found = Self::decode(stored).ok()?;
        (found.of_rows.is_valid() && found.of_checksums.is_valid()).then_some(found)
    }
}

/// Encodes a row's family and key as one sortable byte string; see [`RowStreamBookmark::last_row`].
pub(super) fn full_row_key(family: Family, key: &[u8]) -> Bytes {
    [&[family as u8], key].concat().into()
}

/// Splits a [full key](full_row_key) into family and key. `None` if the family is not part of the
/// replicated state.
pub(super) fn parse_full_row_key(name: &Bytes) -> Option<(Family, Bytes)> {
    let family = Family::from_u8(*name.first()?)?;
    Family::STATE.contains(&family).then(|| (family, name.slice(1..)))
}

/// A running BLAKE3 hash whose state can be stored.
#[derive(Clone, Message)]
#[prost(skip_debug)]
pub(super) struct ResumableHash {
    /// The number of complete blocks hashed so far.
    #[prost(uint64, tag = "1")]
    blocks: u64,
    /// The roots of the hashed blocks' subtrees, largest first: one for each set bit of `blocks`.
    #[prost(bytes = "vec", tag = "2")]
    roots: Vec<u8>,
    /// The input after the hashed blocks. A full block stays here until more input follows, because
    /// BLAKE3 hashes it differently if it is the whole input.
    #[prost(bytes = "vec", tag = "3")]
    rest: Vec<u8>,
}

impl ResumableHash {
    pub(super) fn add(&mut self, mut input: &[u8]) {
        while !input.is_empty() {
            if self.rest.len() == BLOCK_BYTES {
                let mut root = self.pending_input_hash();
                self.rest.clear();
                self.blocks += 1;
                for _ in 0..self.blocks.trailing_zeros() {
                    let left = self.roots.last_chunk().expect("each set bit has a root");
                    root = merge_subtrees_non_root(left, &root, Mode::Hash);
                    self.roots.truncate(self.roots.len() - root.len());
                }
                self.roots.extend(root);
            }
            let (now, later) = input.split_at(input.len().min(BLOCK_BYTES - self.rest.len()));
            self.rest.extend_from_slice(now);
            input = later;
        }
    }

    pub(super) fn hash(&self) -> [u8; 32] {
        let Some((first, others)) = self.roots.as_chunks().0.split_first() else {
            return blake3::hash(&self.rest).into();
        };
        let merge = |right, left| merge_subtrees_non_root(left, &right, Mode::Hash);
        let right = others.iter().rfold(self.pending_input_hash(), merge);
        merge_subtrees_root(first, &right, Mode::Hash).into()
    }

    fn pending_input_hash(&self) -> ChainingValue {
        let mut hasher = blake3::Hasher::new();
        hasher.set_input_offset(self.blocks * BLOCK_BYTES as u64);
        hasher.update(&self.rest).finalize_non_root()
    }

    fn is_valid(&self) -> bool {
        self.blocks < 1 << 48
            && self.roots.len() == self.blocks.count_ones() as usize * size_of::<ChainingValue>()
            && self.rest.len() <= BLOCK_BYTES
            && (self.blocks == 0 || !self.rest.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_that_was_stored_on_the_way_is_the_ordinary_one() {
        let input: Vec<u8> = (0..9 * BLOCK_BYTES).map(|at| (at % 251) as u8).collect();
        let lengths = (0..9).flat_map(|blocks| [0, 1, 1_025].map(|more| blocks * BLOCK_BYTES + more));
        for length in lengths {
            let mut hashing = ResumableHash::default();
            for part in input[..length].chunks(20_000) {
                hashing.add(part);
                hashing = ResumableHash::decode(&hashing.encode_to_vec()[..]).unwrap();
                assert!(hashing.is_valid());
            }
            assert_eq!(blake3::hash(&input[..length]), hashing.hash(), "{length}");
        }
    }

    #[test]
    fn the_digest_does_not_depend_on_the_chunks() {
        let row = |n: u8| (Bytes::from(vec![n]), Bytes::from(vec![n; 9]));
        let (mut one, mut other) = (RowStreamBookmark::default(), RowStreamBookmark::default());
        one.add(Family::Account, &[row(1), row(2), row(3)]);
        other.add(Family::Account, &[row(1)]);
        other.add(Family::Account, &[row(2), row(3)]);
        assert_eq!(one.summary(), other.summary());
        let mut wrong_family = RowStreamBookmark::default();
        wrong_family.add(Family::Claim, &[row(1), row(2), row(3)]);
        assert_ne!(one.summary(), wrong_family.summary());
    }

    #[test]
    fn the_stored_form_stays_the_same_and_an_impossible_one_is_refused() {
        let stored = b"\x08\x01\x10\x02\x1a\x02\x01k\x22\x0d\x1a\x0b\x01\0\0\0\x01k\0\0\0\x01v\x2a\0";
        let mut bookmark = RowStreamBookmark::default();
        bookmark.add(Family::Account, &[("k".into(), "v".into())]);
        assert_eq!(bookmark.stored(), stored);
        assert_eq!(
            RowStreamBookmark::from_stored(stored).unwrap().summary(),
            bookmark.summary()
        );
        bookmark.of_rows.blocks = 1;
        assert!(RowStreamBookmark::from_stored(&bookmark.stored()).is_none());
    }
}
