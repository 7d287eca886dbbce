//! Reads RocksDB's write-ahead log files: which batches a file contains, and where.
//!
//! The format is LevelDB's, documented in RocksDB's wiki as "Write Ahead Log File Format". A log
//! consists of blocks of 32 KiB. They contain fragments, each with a checksum of 4 bytes, a length
//! of 2 and a type of 1. Fragments of recyclable logs also contain the low 4 bytes of the log's
//! number, so that old contents of the file are not mistaken for the log's own. With the options of
//! [`crate::tuning`], all logs are recyclable. A batch consists of one or more fragments, and
//! begins with its first sequence number and the count of numbers it uses.
//!
//! [`WalBatchReader`] reads what RocksDB's point-in-time recovery would read, **including its blind
//! spot**: RocksDB does not treat a header of zeros as damage, but skips the rest of the block.
//! [`crate::wal_gap`] decides what that means.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use crc32c::crc32c;

const BLOCK_LEN: usize = 32 * 1024;

/// The header of a fragment without a log number: checksum 4 bytes, length 2, type 1.
const HEADER_WITHOUT_LOG_NUMBER_LEN: usize = 7;

/// The header of a fragment in our logs: checksum 4 bytes, length 2, type 1, log number 4.
const HEADER_LEN: usize = 11;

/// The header of a batch: first sequence number 8 bytes, count 4.
const BATCH_HEADER_LEN: usize = 12;

/// A complete batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Batch {
    /// The batch's first sequence number.
    pub(crate) first: u64,
    /// How many sequence numbers the batch uses. `0` marks an empty batch that RocksDB wrote to
    /// continue after damage.
    pub(crate) count: u32,
    /// The offset of the batch's end in the file.
    pub(crate) end: u64,
}

/// Reads the batches of a write-ahead log file, up to its end or to the point where RocksDB's
/// recovery would stop.
#[derive(Debug)]
pub(crate) struct WalBatchReader {
    file: File,
    number: u32,
    block: Vec<u8>,
    /// The block's offset in the file, and how much of the block has been read.
    block_start: u64,
    at: usize,
}

/// Which part of a batch a fragment contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FragmentType {
    Whole,
    First,
    Middle,
    Last,
    /// Not a fragment, but zeros that RocksDB skips.
    Zeros,
}

impl WalBatchReader {
    /// Opens the log with that number.
    pub(crate) fn open(path: &Path, number: u64) -> io::Result<Self> {
        Ok(Self {
            file: File::open(path)?,
            // Fragment headers contain only the low 4 bytes of the log's number.
            number: number as u32,
            block: Vec::with_capacity(BLOCK_LEN),
            block_start: 0,
            at: 0,
        })
    }

    /// The next batch.
    pub(crate) fn next(&mut self) -> io::Result<Option<Batch>> {
        let mut header = Vec::with_capacity(BATCH_HEADER_LEN);
        let mut begun = false;
        while let Some((part, content)) = self.next_fragment()? {
            match part {
                FragmentType::Zeros if !begun => continue,
                FragmentType::Whole | FragmentType::First if !begun => begun = true,
                FragmentType::Middle | FragmentType::Last if begun => {}
                // RocksDB also treats fragments in the wrong order as damage, and stops here.
                _ => return Ok(None),
            }
            let missing = BATCH_HEADER_LEN - header.len();
            header.extend_from_slice(&content[..content.len().min(missing)]);
            if matches!(part, FragmentType::Whole | FragmentType::Last) {
                let end = self.block_start + self.at as u64;
                return Ok(decode_batch_header(&header).map(|(first, count)| Batch { first, count, end }));
            }
        }
        Ok(None)
    }

    /// The next fragment, if it is valid and belongs to this log.
    fn next_fragment(&mut self) -> io::Result<Option<(FragmentType, &[u8])>> {
        loop {
            let left = &self.block[self.at..];
            // The remaining bytes of the block or the file are too few for a fragment header.
            if left.len() < HEADER_WITHOUT_LOG_NUMBER_LEN {
                if !self.next_block()? {
                    return Ok(None);
                }
                continue;
            }
            let len = usize::from(u16::from_le_bytes([left[4], left[5]]));
            let part = match left[6] {
                0 if len == 0 => {
                    self.at = self.block.len();
                    return Ok(Some((FragmentType::Zeros, &[])));
                }
                5 => FragmentType::Whole,
                6 => FragmentType::First,
                7 => FragmentType::Middle,
                8 => FragmentType::Last,
                // RocksDB never writes other fragment types with our options.
                _ => return Ok(None),
            };
            let start = self.at;
            let Some(fragment) = left.get(..HEADER_LEN + len) else {
                return Ok(None);
            };
            let own = fragment[7..HEADER_LEN] == self.number.to_le_bytes();
            if !own || fragment[..4] != checksum(&fragment[6..]) {
                return Ok(None);
            }
            self.at += fragment.len();
            return Ok(Some((part, &self.block[start + HEADER_LEN..self.at])));
        }
    }

    /// Reads the next block; the last one may be shorter. Returns false at the end of the file.
    fn next_block(&mut self) -> io::Result<bool> {
        self.block_start += self.block.len() as u64;
        self.at = 0;
        self.block.clear();
        let mut limited = (&self.file).take(BLOCK_LEN as u64);
        limited.read_to_end(&mut self.block)?;
        Ok(!self.block.is_empty())
    }
}

fn decode_batch_header(header: &[u8]) -> Option<(u64, u32)> {
    let (first, count) = header.split_first_chunk::<8>()?;
    let count = count.first_chunk::<4>()?;
    Some((u64::from_le_bytes(*first), u32::from_le_bytes(*count)))
}

/// CRC-32C as RocksDB stores it: rotated and offset, because a CRC of data that contains CRCs is
/// weak.
fn checksum(bytes: &[u8]) -> [u8; 4] {
    crc32c(bytes)
        .rotate_right(15)
        .wrapping_add(0xa282_ead8)
        .to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rocksdb::{DB, Options, WriteBatch};

    #[test]
    fn the_checksum_is_crc_32c() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        assert_eq!(crc32c(&[0; 32]), 0x8a91_36aa);
        assert_eq!(crc32c(b""), 0);
    }

    /// Covers every length of the last fragment in a block, batches that span blocks, and the old
    /// bytes at the end of a recycled log.
    #[test]
    fn what_rocksdb_writes_is_read() {
        let root = tempfile::tempdir().unwrap();
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_recycle_log_file_num(2);
        let db = DB::open(&options, root.path()).unwrap();
        for round in 0..5_u64 {
            let begin = db.latest_sequence_number() + 1;
            let mut written = Vec::new();
            for n in 0..600 - 100 * round {
                let mut batch = WriteBatch::default();
                for op in 0..=n % 3 {
                    let len = if n.is_multiple_of(50) { 70_000 } else { 500 + n };
                    batch.put([op as u8], vec![7; len as usize]);
                }
                written.push(batch.len() as u32);
                db.write(batch).unwrap();
            }
            let (number, log) = std::fs::read_dir(root.path())
                .unwrap()
                .filter_map(|entry| {
                    let path = entry.unwrap().path();
                    let number = path.file_name()?.to_str()?.strip_suffix(".log")?.parse::<u64>();
                    Some((number.ok()?, path))
                })
                .max()
                .unwrap();
            let mut batches = WalBatchReader::open(&log, number).unwrap();
            let mut next = begin;
            let mut end = 0;
            for count in written {
                let batch = batches.next().unwrap().expect("a batch is missing");
                assert_eq!((batch.first, batch.count), (next, count));
                assert!(batch.end > end);
                next += u64::from(count);
                end = batch.end;
            }
            assert_eq!(batches.next().unwrap(), None);
            assert_eq!(next, db.latest_sequence_number() + 1);
            let recycled = std::fs::metadata(&log).unwrap().len() > end;
            assert_eq!(
                recycled,
                round > 1,
                "round {round}: wrong kind of log, recycled or not"
            );
            db.flush().unwrap();
        }
    }
}
