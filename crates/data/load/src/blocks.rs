//! The format of temporary files: key-value pairs in encrypted blocks.
//!
//! A block is authenticated with its file number and offset, so decryption also detects corrupt or
//! misplaced blocks.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_keys::Keyring;
use holdfast_storage::engine::Row;
use prost::encoding::{decode_varint, encode_varint};
use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// A block is closed once it reaches this size.
pub(crate) const BLOCK_BYTES: usize = 32 << 10;

/// Appends a pair to a block.
pub(crate) fn push_key_and_value(block: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    for part in [key, value] {
        encode_varint(part.len() as u64, block);
        block.extend_from_slice(part);
    }
}

/// Reads the next key or value that [`push_key_and_value`] wrote, and advances `block`.
pub(crate) fn take_key_or_value<'b>(block: &mut &'b [u8]) -> &'b [u8] {
    let length = decode_varint(block).expect("a block has whole pairs");
    let (part, rest) = block.split_at(length as usize);
    *block = rest;
    part
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    bincode::serde::encode_to_vec(value, bincode::config::standard()).expect("plain data can be encoded")
}

/// Decodes a value that [`encode`] wrote, and also returns the remaining bytes.
pub(crate) fn decode<'b, T: Deserialize<'b>>(bytes: &'b [u8]) -> Result<(T, &'b [u8])> {
    let (value, length) = bincode::serde::borrow_decode_from_slice(bytes, bincode::config::standard())
        .map_err(Error::damaged)?;
    Ok((value, &bytes[length..]))
}

/// An open temporary file.
pub(crate) struct BlockFile {
    file: File,
    number: u64,
    ring: Keyring,
}

impl BlockFile {
    /// `number` must be unique among the files that are encrypted with `key`.
    pub(crate) fn new(file: File, number: u64, key: [u8; 32]) -> Self {
        let ring = Keyring::default();
        ring.insert(0, key.into());
        BlockFile { file, number, ring }
    }

    fn associated_data(&self, offset: u64) -> [u8; 16] {
        (u128::from(self.number) << 64 | u128::from(offset)).to_be_bytes()
    }

    /// Encrypts `block`, writes it at offset `end`, advances `end` and clears `block`.
    pub(crate) fn append(&self, end: &mut u64, block: &mut Vec<u8>) -> Result<()> {
        let sealed = self
            .ring
            .seal(0, &self.associated_data(*end), block)
            .expect("the ring has its key");
        let framed = [&(sealed.len() as u32).to_be_bytes(), &sealed[..]].concat();
        self.file.write_all_at(&framed, *end)?;
        *end += framed.len() as u64;
        block.clear();
        block.shrink_to(2 * BLOCK_BYTES);
        Ok(())
    }

    /// Reads and decrypts the first block in the byte range `part`, and advances the range.
    fn read_block(&self, part: &mut Range<u64>) -> Result<Bytes> {
        let damaged = || Error::damaged(format!("the temporary file {} has changed", self.number));
        let mut head = [0; 4];
        self.file.read_exact_at(&mut head, part.start)?;
        let (start, length) = (part.start + 4, u32::from_be_bytes(head));
        let end = start + u64::from(length);
        if end > part.end {
            return Err(damaged());
        }
        let mut sealed = vec![0; length as usize];
        self.file.read_exact_at(&mut sealed, start)?;
        let block = self
            .ring
            .open(0, &self.associated_data(part.start), &sealed)
            .map_err(|_| damaged())?;
        part.start = end;
        Ok(block.into())
    }

    /// The key-value pairs in a byte range of the file.
    pub(crate) fn pairs(self: Arc<Self>, mut part: Range<u64>) -> impl Iterator<Item = Result<Row>> {
        let (mut block, mut at) = (Bytes::new(), 0);
        std::iter::from_fn(move || {
            while at == block.len() {
                if part.is_empty() {
                    return None;
                }
                match self.read_block(&mut part) {
                    Ok(next) => (block, at) = (next, 0),
                    Err(error) => return Some(Err(error)),
                }
            }
            let mut rest = &block[at..];
            let pair = (
                block.slice_ref(take_key_or_value(&mut rest)),
                block.slice_ref(take_key_or_value(&mut rest)),
            );
            at = block.len() - rest.len();
            Some(Ok(pair))
        })
    }
}
