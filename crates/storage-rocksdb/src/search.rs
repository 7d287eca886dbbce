//! For tests: searches all files of a directory for strings, as an attacker with a copy would.
//!
//! A text can be stored in a form that a plain search misses:
//!
//! - in a block of a table that is compressed with LZ4;
//! - in a key whose prefix is omitted, because it is shared with the previous key;
//! - in a record of a log or a manifest that continues in the next block, behind a header;
//! - in hexadecimal, in RocksDB's messages.
//!
//! The search does not use RocksDB, so it works on files that are in use or incomplete. Instead of
//! following a table's index, it tries to decode a block or a key at every byte offset.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use aho_corasick::AhoCorasick;

/// The compression type that RocksDB writes after an LZ4-compressed block.
const LZ4_BLOCK_TYPE: u8 = 4;
/// The size of a block in a log or a manifest.
const LOG_BLOCK_LEN: usize = 32 * 1024;
/// The longest key whose shared prefix is reconstructed. In longer keys, only the stored suffix is
/// searched.
const KEY_LEN_MAX: usize = 4096;

/// Maps each of `texts` that occurs below `directory` to the files that contain it. The directory
/// may be in use: a file that disappears during the search is skipped.
pub fn find_texts_in_files(directory: &Path, texts: &[&str]) -> io::Result<BTreeMap<String, Vec<PathBuf>>> {
    let forms_of = |text: &&str| [(*text).to_owned(), hex::encode_upper(text), hex::encode(text)];
    let searcher = AhoCorasick::new(texts.iter().flat_map(forms_of)).map_err(io::Error::other)?;
    let mut found: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    let mut waiting = list_directory(directory)?;
    while let Some(path) = waiting.pop() {
        let mut search = |bytes: &[u8]| {
            for hit in searcher.find_overlapping_iter(bytes) {
                let files = found.entry(texts[hit.pattern().as_usize() / 3].to_owned());
                let files = files.or_default();
                if files.last() != Some(&path) {
                    files.push(path.clone());
                }
            }
        };
        let read = match path.is_dir() {
            true => list_directory(&path).map(|inner| waiting.extend(inner)),
            false => fs::read(&path).map(|bytes| search_decoded_forms(&path, &bytes, &mut search)),
        };
        match read {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(found)
}

fn list_directory(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

/// Calls `search` with a file's raw bytes, and with all data that can be decompressed or
/// reassembled from them.
fn search_decoded_forms(path: &Path, bytes: &[u8], search: &mut dyn FnMut(&[u8])) {
    search(bytes);
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let mut without_headers = |header_len: usize| {
        let blocks = bytes.chunks(LOG_BLOCK_LEN);
        let contents = blocks.map(|block| block.get(header_len..).unwrap_or_default());
        search(&contents.collect::<Vec<_>>().concat());
    };
    if name.ends_with(".log") {
        without_headers(11);
    } else if name.starts_with("MANIFEST-") {
        without_headers(7);
    } else if name.ends_with(".sst") {
        search_prefix_compressed_keys(bytes, search);
        for block in (0..bytes.len()).filter_map(|at| decompress(&bytes[at..])) {
            search(&block);
            search_prefix_compressed_keys(&block, search);
        }
    }
}

/// Calls `search` with each prefix-compressed key, expanded. An entry has three lengths: of the
/// shared prefix, of the rest of the key, and of the value. A run of entries begins with a whole
/// key.
fn search_prefix_compressed_keys(block: &[u8], search: &mut dyn FnMut(&[u8])) {
    let mut key = Vec::new();
    for start in (0..block.len()).filter(|at| block[*at] == 0) {
        let mut rest = &block[start..];
        key.clear();
        while let Some((shared, own)) = read_block_entry(&mut rest) {
            if shared > key.len() || (shared == 0) != key.is_empty() || own.is_empty() {
                break;
            }
            key.truncate(shared);
            key.extend_from_slice(own);
            if shared > 0 {
                search(&key);
            }
        }
    }
}

/// Consumes one entry of a table block. Returns the length of the prefix that its key shares with
/// the previous key, and the rest of its key.
fn read_block_entry<'b>(rest: &mut &'b [u8]) -> Option<(usize, &'b [u8])> {
    let (shared, own_len, value_len) = (read_varint(rest)?, read_varint(rest)?, read_varint(rest)?);
    let own = rest.split_off(..own_len).filter(|_| own_len <= KEY_LEN_MAX)?;
    rest.split_off(..value_len)?;
    Some((shared, own))
}

fn read_varint(rest: &mut &[u8]) -> Option<usize> {
    let mut value = 0;
    for shift in (0..35).step_by(7) {
        let byte = *rest.split_off_first()?;
        value |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Decompresses the block at the start of `rest`, if there is one: its size, then LZ4 sequences of
/// literals and matches. A library cannot be used, because it needs to know where the block ends.
fn decompress(mut rest: &[u8]) -> Option<Vec<u8>> {
    let size = read_varint(&mut rest)?;
    let mut block = Vec::new();
    loop {
        let token = *rest.split_off_first()?;
        let literal_len = read_lz4_length(token >> 4, &mut rest)?;
        block.extend_from_slice(rest.split_off(..literal_len)?);
        if block.len() >= size {
            return (block.len() == size && rest.first() == Some(&LZ4_BLOCK_TYPE)).then_some(block);
        }
        let distance = u16::from_le_bytes(rest.split_off(..2)?.try_into().ok()?);
        let from = block
            .len()
            .checked_sub(distance.into())
            .filter(|_| distance > 0)?;
        for at in from..from + 4 + read_lz4_length(token & 0x0f, &mut rest)? {
            block.push(block[at]);
        }
    }
}

/// Decodes an LZ4 length. It starts as a four-bit value, and further bytes are added to it if all
/// four bits are set.
fn read_lz4_length(bits: u8, rest: &mut &[u8]) -> Option<usize> {
    let (mut length, mut continues) = (usize::from(bits), bits == 0x0f);
    while continues {
        let byte = *rest.split_off_first()?;
        length += usize::from(byte);
        continues = byte == 0xff;
    }
    Some(length)
}

#[cfg(test)]
mod tests {
    use holdfast_types::Family;
    use rocksdb::SstFileWriter;

    use super::*;
    use crate::tuning::Tuning;

    #[test]
    fn texts_are_found_that_a_plain_search_misses() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        let options = Tuning::new(0).family_options(Family::Search);
        let mut table = SstFileWriter::create(&options);
        table.open(path("7.sst")).unwrap();
        table.put("lovelace-ada", "babbage".repeat(100)).unwrap();
        table.put("lovelace-byron", "charles-babbagebabbage").unwrap();
        table.put("zuse", "").unwrap();
        table.finish().unwrap();
        let log = [&[0; LOG_BLOCK_LEN - 3][..], b"hop", &[1; 11], b"per"].concat();
        fs::write(path("8.log"), log).unwrap();
        fs::write(path("LOG"), "from '6B6E757468'").unwrap();

        let hidden = [
            ("charles-babbagebabbage", "7.sst"),
            ("hopper", "8.log"),
            ("knuth", "LOG"),
            ("lovelace-byron", "7.sst"),
        ];
        for (text, file) in hidden {
            let plain = fs::read(path(file)).unwrap();
            assert!(!String::from_utf8_lossy(&plain).contains(text), "{text}");
        }
        let texts = [&hidden.map(|(text, _)| text)[..], &["turing"]].concat();
        let expected = hidden.map(|(text, file)| (text.to_owned(), vec![path(file)]));
        assert_eq!(
            find_texts_in_files(directory.path(), &texts).unwrap(),
            expected.into()
        );
    }
}
