//! The synced-through mark: how far the write-ahead log was durable.
//!
//! RocksDB's point-in-time recovery stops at the first bad record, wherever it is, without an
//! error. So damage in the middle of the log looks like a shorter log. A Raft node must not forget
//! votes and entries that it has acknowledged. So this file records a sequence number that recovery
//! must reach. After each sync, the mark is raised to the sequence number that was read *before*
//! that sync.
//!
//! Two slots are written in turn, each in its own block with a counter and a checksum, so a torn
//! write loses the newest value but never the whole mark. Raising the mark is a `pwrite` into a
//! file of fixed size, which changes no metadata and does not wait for the disk. The file is synced
//! in the background, at most every 50 ms ([`crate::syncer`]).
//!
//! After a process crash, and in a copied directory, the mark covers everything that was synced.
//! After a power failure, it may miss what was synced in the last 50 ms or so.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use holdfast_storage::engine::EngineError;
use parking_lot::Mutex;

use crate::errors::{damage_error, io_error, with_remedy};

/// The distance between the two slots of the mark file: one page, which is at least a disk's unit
/// of atomic writes.
const SLOT_STRIDE: u64 = 4096;

/// The length of a slot: magic (8 bytes), counter (8), sequence (8), and their CRC-32 (4).
const SLOT_LEN: usize = 28;

const MAGIC: &[u8; 8] = b"hf-mark1";

/// The open file that records how far the write-ahead log was synced.
#[derive(Debug)]
pub(crate) struct SyncMark {
    file: File,
    last: Mutex<Slot>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Slot {
    /// A counter that increases with each write of the mark. The slot with the higher counter is
    /// the newer one, and the other slot is overwritten next.
    counter: u64,
    sequence: u64,
}

impl SyncMark {
    /// Creates the sync mark file durably, replacing any file left by an interrupted start.
    pub(crate) fn create(path: &Path, sequence: u64) -> Result<(), EngineError> {
        let write = || -> std::io::Result<()> {
            let file = File::create(path)?;
            for counter in [0, 1] {
                let mut block = [0; SLOT_STRIDE as usize];
                block[..SLOT_LEN].copy_from_slice(&encode(Slot { counter, sequence }));
                file.write_all_at(&block, counter * SLOT_STRIDE)?;
            }
            file.sync_all()
        };
        write().map_err(|error| io_error("creating the synced-through mark", path, &error))
    }

    /// Opens the file that records how far the write-ahead log was synced. A missing or unreadable
    /// file counts as damage, because nothing else shows whether the log is complete.
    pub(crate) fn open(path: &Path) -> Result<Self, EngineError> {
        let file = match File::options().read(true).write(true).open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err(unreadable_error(path, "is missing"));
            }
            Err(error) => return Err(io_error("opening the synced-through mark", path, &error)),
        };
        let last = [0, 1]
            .into_iter()
            .filter_map(|slot| {
                let mut bytes = [0; SLOT_LEN];
                file.read_exact_at(&mut bytes, slot * SLOT_STRIDE).ok()?;
                decode(&bytes)
            })
            .max_by_key(|slot| slot.counter)
            .ok_or_else(|| unreadable_error(path, "has no valid slot"))?;
        Ok(Self {
            file,
            last: Mutex::new(last),
        })
    }

    /// The sequence number that recovery of the log must reach.
    pub(crate) fn sequence(&self) -> u64 {
        self.last.lock().sequence
    }

    /// Records that the write-ahead log is durable up to `sequence`, unless a higher number is
    /// already recorded. The record itself is durable only after [`SyncMark::sync`].
    pub(crate) fn raise(&self, sequence: u64) -> Result<(), EngineError> {
        let mut last = self.last.lock();
        if sequence <= last.sequence {
            return Ok(());
        }
        let next = Slot {
            counter: last.counter + 1,
            sequence,
        };
        self.file
            .write_all_at(&encode(next), next.counter % 2 * SLOT_STRIDE)
            .map_err(|error| sync_mark_io_error("writing the synced-through mark", &error))?;
        *last = next;
        Ok(())
    }

    /// Syncs the mark file, so that the recorded sequence number survives a power failure.
    pub(crate) fn sync(&self) -> Result<(), EngineError> {
        self.file
            .sync_data()
            .map_err(|error| sync_mark_io_error("syncing the synced-through mark", &error))
    }
}

fn sync_mark_io_error(operation: &'static str, error: &std::io::Error) -> EngineError {
    EngineError::Io {
        operation,
        message: with_remedy(error.to_string()),
    }
}

fn unreadable_error(path: &Path, what: &str) -> EngineError {
    damage_error(
        path,
        &format!("{what}, so it is unknown how much of the log must exist"),
    )
}

fn encode(slot: Slot) -> [u8; SLOT_LEN] {
    let mut bytes = [0; SLOT_LEN];
    bytes[..8].copy_from_slice(MAGIC);
    bytes[8..16].copy_from_slice(&slot.counter.to_be_bytes());
    bytes[16..24].copy_from_slice(&slot.sequence.to_be_bytes());
    let checksum = crc32fast::hash(&bytes[..24]);
    bytes[24..].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

fn decode(bytes: &[u8; SLOT_LEN]) -> Option<Slot> {
    let number = |at: usize| {
        bytes[at..at + 8]
            .iter()
            .fold(0, |sum, byte| sum << 8 | u64::from(*byte))
    };
    let valid = bytes[..8] == *MAGIC && bytes[24..] == crc32fast::hash(&bytes[..24]).to_be_bytes();
    valid.then(|| Slot {
        counter: number(8),
        sequence: number(16),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_only_rises() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("synced");
        SyncMark::create(&path, 7).unwrap();
        let mark = SyncMark::open(&path).unwrap();
        assert_eq!(mark.sequence(), 7);
        for sequence in [9, 8, 12, 12] {
            mark.raise(sequence).unwrap();
        }
        mark.sync().unwrap();
        assert_eq!(SyncMark::open(&path).unwrap().sequence(), 12);
    }

    #[test]
    fn a_torn_write_costs_one_raise() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("synced");
        SyncMark::create(&path, 0).unwrap();
        let mark = SyncMark::open(&path).unwrap();
        mark.raise(10).unwrap(); // counter 2: slot 0
        mark.raise(20).unwrap(); // counter 3: slot 1
        mark.file.write_all_at(&[0xff; 5], SLOT_STRIDE + 17).unwrap();
        assert_eq!(SyncMark::open(&path).unwrap().sequence(), 10);

        mark.file.write_all_at(&[0xff; 5], 17).unwrap();
        let error = SyncMark::open(&path).unwrap_err();
        assert!(matches!(error, EngineError::Damaged { .. }), "{error}");
    }

    #[test]
    fn a_missing_mark_is_damage() {
        let root = tempfile::tempdir().unwrap();
        let error = SyncMark::open(&root.path().join("synced")).unwrap_err();
        assert!(error.to_string().contains("is missing"), "{error}");
    }

    #[test]
    fn slots_have_golden_bytes() {
        let bytes = encode(Slot {
            counter: 3,
            sequence: 0x0102,
        });
        assert_eq!(&bytes[..24], b"hf-mark1\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\x01\x02");
        assert_eq!(
            decode(&bytes),
            Some(Slot {
                counter: 3,
                sequence: 0x0102
            })
        );
    }
}
