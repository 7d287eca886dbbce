//! RocksDB's write-ahead log files: where their records are, and what a failing disk may do to
//! them.
//!
//! The format is LevelDB's, documented in RocksDB's wiki as "Write Ahead Log File Format". A log
//! consists of blocks of 32 KiB. They contain fragments, each with a checksum of 4 bytes, a length
//! of 2 and a type. In recycled logs, fragments also contain the low 4 bytes of the log's number,
//! so that old contents of the file are not mistaken for the log's own.

use std::fmt;
use std::fs;
use std::ops::Range;
use std::path::Path;

use holdfast_types::SplitMix64;

const BLOCK_BYTES: usize = 32 * 1024;

/// The position of one write in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    /// The start and end of each of its fragments.
    pub(crate) fragments: Vec<Range<u64>>,
}

impl Record {
    /// Where the record ends.
    pub(crate) fn end(&self) -> u64 {
        self.fragments.last().expect("a record has a fragment").end
    }
}

/// The contents of a log file, without the old bytes at its end.
#[derive(Debug, Clone, Default)]
pub(crate) struct Log {
    /// The batches, in order.
    pub(crate) records: Vec<Record>,
    /// All fragments, in order, including those that describe the log itself.
    pub(crate) fragments: Vec<Range<u64>>,
}

impl Log {
    /// Reads a log file.
    pub(crate) fn read(path: &Path) -> Self {
        let bytes = fs::read(path).unwrap();
        let number: u64 = path.file_stem().unwrap().to_str().unwrap().parse().unwrap();
        let mut log = Self::default();
        let mut open: Vec<Range<u64>> = Vec::new();
        let mut at = 0;
        loop {
            let left = BLOCK_BYTES - at % BLOCK_BYTES;
            let Some(header) = bytes.get(at..at + 7).filter(|_| left >= 7) else {
                if left < 7 && at + left <= bytes.len() {
                    at += left;
                    continue;
                }
                return log;
            };
            let len = usize::from(u16::from_le_bytes([header[4], header[5]]));
            let kind = header[6];
            let recyclable = matches!(kind, 5..=8 | 11 | 131);
            let header_len = if recyclable { 11 } else { 7 };
            let end = at + header_len + len;
            if kind == 0 && left < 11 {
                at += left;
                continue;
            }
            let own = !recyclable || bytes.get(at + 7..at + 11) == Some(&(number as u32).to_le_bytes()[..]);
            let sound = bytes.get(at + 6..end).map(checksum) == Some(header[..4].try_into().unwrap());
            if kind == 0 || !own || !sound {
                return log;
            }
            let fragment = at as u64..end as u64;
            log.fragments.push(fragment.clone());
            if matches!(kind, 1..=8) {
                open.push(fragment);
            }
            if matches!(kind, 1 | 4 | 5 | 8) {
                log.records.push(Record {
                    fragments: std::mem::take(&mut open),
                });
            }
            at = end;
        }
    }

    /// Where the last fragment ends.
    pub(crate) fn end(&self) -> u64 {
        self.fragments.last().map_or(0, |fragment| fragment.end)
    }

    /// Whether an offset is within a fragment. The end of a block may be too short for one.
    pub(crate) fn is_in_fragment(&self, at: u64) -> bool {
        self.fragments.iter().any(|fragment| fragment.contains(&at))
    }
}

/// CRC-32C as RocksDB stores it: rotated and offset, because a CRC of data that contains CRCs is
/// weak.
fn checksum(bytes: &[u8]) -> [u8; 4] {
    let crc = !bytes.iter().fold(!0, |crc: u32, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| {
            (crc >> 1) ^ (0x82f6_3b78 * (crc & 1))
        })
    });
    crc.rotate_right(15).wrapping_add(0xa282_ead8).to_le_bytes()
}

/// What happens to a file from some offset on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Damage<'a> {
    /// The file ends there.
    Cut,
    /// Zeros to the end: the file's length reached the disk, its contents did not.
    Zeros,
    /// Random bytes to the end and beyond.
    Garbage(u64),
    /// One wrong bit; the rest is intact.
    Bit(u8),
    /// One sector of zeros; the rest is intact, because a later sector reached the disk first.
    Gap,
    /// The file's contents at an earlier time.
    Older(&'a [u8]),
}

impl Damage<'_> {
    /// A random kind of damage, except `Older`.
    pub(crate) fn random(random: &mut SplitMix64) -> Self {
        match random.below(5) {
            0 => Damage::Cut,
            1 => Damage::Zeros,
            2 => Damage::Garbage(random.next_u64()),
            3 => Damage::Bit(random.below(8) as u8),
            _ => Damage::Gap,
        }
    }

    /// Damages `bytes` from offset `at` on, which may be their end.
    pub(crate) fn apply(self, bytes: &mut Vec<u8>, at: usize) {
        let len = bytes.len();
        match self {
            Damage::Cut => bytes.truncate(at),
            Damage::Zeros => bytes[at..].fill(0),
            Damage::Garbage(seed) => {
                let mut random = SplitMix64::new(seed);
                bytes.truncate(at);
                bytes.extend((at..len + 1000).map(|_| random.next_u64() as u8));
            }
            Damage::Bit(bit) => bytes[at..].iter_mut().take(1).for_each(|byte| *byte ^= 1 << bit),
            Damage::Gap => bytes[at..len.min(at + 512)].fill(0),
            Damage::Older(older) => {
                bytes.truncate(at);
                bytes.extend_from_slice(older.get(at..).unwrap_or_default());
            }
        }
    }
}

impl fmt::Debug for Damage<'_> {
    /// Omits the older bytes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Damage::Cut => "a cut",
            Damage::Zeros => "zeros",
            Damage::Garbage(_) => "garbage",
            Damage::Bit(_) => "a wrong bit",
            Damage::Gap => "a gap",
            Damage::Older(_) => "older bytes",
        })
    }
}
