//! Gaps in the log: a power failure has removed unsynced data from the middle of what was written,
//! in a way that RocksDB does not detect.
//!
//! When a flush begins, there are two logs, and the end of the older one is not synced. The tests
//! use copies of the directory (*images*) at that moment: as it was before the flush, with the
//! newer log added. The older log is cut between two batches, filled with zeros from there on, or
//! missing. This is tested with new and with recycled logs, and also within a single log, where the
//! end of a block is zeros. In all these cases, RocksDB alone would consider the older log complete
//! and continue reading.
//!
//! - If the gap is above the synced-through mark, the store opens with the batches before the gap,
//!   and does so again at the next start.
//! - If it is below the mark, the store refuses to open, and nothing is changed.

use std::fs;
use std::path::{Path, PathBuf};

use holdfast_storage::engine::{Batch, Engine, EngineError};
use holdfast_storage_rocksdb::RocksEngine;
use holdfast_types::Family;

use crate::support::load::{self, Model};
use crate::support::wal::{Damage, Log};
use crate::support::{copy, key, log_file, memory_directory, open, runtime};

/// For recycled logs, there are `FLUSHES` flushes of `FLUSHED_BATCHES` batches first. Then
/// `SYNCED_BATCHES` batches are synced, `WRITTEN_BATCHES` more are written but not synced, and each
/// later log gets `LATER_BATCHES` batches. Every 17th batch spans blocks.
const FLUSHED_BATCHES: u64 = 17 * 3;
const FLUSHES: u64 = 4;
const SYNCED_BATCHES: u64 = 9;
const WRITTEN_BATCHES: u64 = 9;
const LATER_BATCHES: u64 = 5;

/// A directory with one or more unfinished flushes.
struct CrashedStore {
    root: tempfile::TempDir,
    /// The contents of the tables, which are in none of the logs still needed.
    flushed: Model,
    /// How many batches of the oldest log were synced, and how many it contains.
    synced: u64,
    written: u64,
    oldest: PathBuf,
    bytes: Vec<u8>,
    /// Where the first batch begins, and where each batch ends.
    ends: Vec<u64>,
    /// The later logs, oldest first.
    later: Vec<PathBuf>,
}

fn crashed_store(recycled: bool, synced: u64, later_logs: usize) -> CrashedStore {
    let live = memory_directory();
    let root = memory_directory();
    let engine = open(live.path()).unwrap();
    let mut n = 0;
    let mut write = |batches: u64| {
        for _ in 0..batches {
            n += 1;
            engine.write(load::batch(n)).unwrap();
        }
        n
    };
    let mut flushed = Model::default();
    let mut oldest = PathBuf::new();
    let mut later = Vec::new();
    let mut written = 0;
    runtime().block_on(async {
        for _ in 0..if recycled { FLUSHES } else { 0 } {
            flushed.advance(write(FLUSHED_BATCHES));
            engine.flush().await.unwrap();
        }
        written = write(synced) - flushed.batches();
        if synced > 0 {
            engine.sync().await.unwrap();
        }
        written = write(WRITTEN_BATCHES) - flushed.batches();
        copy(live.path(), root.path());
        oldest = log_file(root.path());
        for _ in 0..later_logs {
            engine.flush().await.unwrap();
            write(LATER_BATCHES);
            let log = log_file(live.path());
            let target = root.path().join("db").join(log.file_name().unwrap());
            fs::copy(log, &target).unwrap();
            later.push(target);
        }
    });
    let log = Log::read(&oldest);
    let bytes = fs::read(&oldest).unwrap();
    assert_eq!(log.records.len() as u64, written, "the log was read wrongly");
    assert_eq!(
        bytes.len() as u64 > log.end(),
        recycled,
        "wrong kind of log: recycled or not"
    );
    assert!(later.iter().all(|log| *log > oldest), "no flush has begun");
    let ends = log.records.iter().map(|record| record.end());
    CrashedStore {
        flushed,
        synced,
        written,
        oldest: relative(&oldest, root.path()),
        bytes,
        ends: [0].into_iter().chain(ends).collect(),
        later: later.iter().map(|log| relative(log, root.path())).collect(),
        root,
    }
}

fn relative(path: &Path, root: &Path) -> PathBuf {
    path.strip_prefix(root).unwrap().to_owned()
}

impl CrashedStore {
    /// A copy of the data directory in which the oldest log has the contents `oldest`, or is
    /// missing.
    fn copy_with_log(&self, oldest: Option<&[u8]>) -> tempfile::TempDir {
        let image = memory_directory();
        copy(self.root.path(), image.path());
        let path = image.path().join(&self.oldest);
        match oldest {
            Some(bytes) => fs::write(path, bytes).unwrap(),
            None => fs::remove_file(path).unwrap(),
        }
        image
    }

    /// Asserts that the store opens with this many batches from the logs, and can be written to.
    fn assert_batches_kept(&self, root: &Path, kept: u64, context: &str) {
        let batches = self.flushed.batches() + kept;
        for attempt in 0..2 {
            let engine = open(root).unwrap_or_else(|error| panic!("{context}, attempt {attempt}: {error}"));
            let found = load::batches(&engine, &self.flushed);
            assert_eq!(found, batches + attempt, "{context}, attempt {attempt}");
            engine.write(load::batch(found + 1)).unwrap();
            runtime().block_on(engine.sync()).unwrap();
        }
    }

    fn assert_refused(&self, root: &Path, context: &str) {
        let logs = |root: &Path| {
            let logs = self.later.iter().chain([&self.oldest]);
            logs.map(|log| fs::read(root.join(log)).ok()).collect::<Vec<_>>()
        };
        let before = logs(root);
        for attempt in 0..2 {
            assert_refused(root, &format!("{context}, attempt {attempt}"));
            assert!(logs(root) == before, "{context}: the logs were touched");
        }
    }
}

fn assert_refused(root: &Path, context: &str) {
    match open(root) {
        Err(EngineError::Damaged { message }) => assert!(
            message.contains("could be read only up to")
                && message.contains("start a new node with a new id"),
            "{context}: {message}"
        ),
        Ok(_) => panic!("{context}: opened"),
        Err(other) => panic!("{context}: {other}"),
    }
}

fn check_truncated_older_log(recycled: bool, synced: u64) {
    let stored = crashed_store(recycled, synced, 1);
    let all = stored.written + LATER_BATCHES;
    let mut refused = 0;
    for (batches, end) in stored.ends.iter().enumerate() {
        let batches = batches as u64;
        for damage in [Some(Damage::Cut), Some(Damage::Zeros), None] {
            if damage.is_none() && batches > 0 {
                continue;
            }
            let context = format!("{damage:?} after batch {batches} of {}", stored.written);
            let image = stored.copy_with_log(
                damage
                    .map(|damage| {
                        let mut log = stored.bytes.clone();
                        damage.apply(&mut log, *end as usize);
                        log
                    })
                    .as_deref(),
            );
            if batches < stored.synced {
                stored.assert_refused(image.path(), &context);
                refused += 1;
            } else {
                let kept = if batches == stored.written { all } else { batches };
                stored.assert_batches_kept(image.path(), kept, &context);
            }
        }
    }
    assert_eq!(refused > 0, synced > 0);
}

#[test]
fn between_a_new_log_and_a_newer_one() {
    check_truncated_older_log(false, SYNCED_BATCHES);
}

#[test]
fn between_a_recycled_log_and_a_newer_one() {
    check_truncated_older_log(true, SYNCED_BATCHES);
}

/// If nothing is synced, even the first sequence number after those in tables may be missing.
#[test]
fn between_logs_without_synced_data() {
    check_truncated_older_log(false, 0);
    check_truncated_older_log(true, 0);
}

/// Dropping logs takes several steps, newest log first, and a crash may come after each. Whichever
/// of the logs behind the gap are left, the next start drops them.
#[test]
fn with_any_of_the_later_logs_left() {
    let stored = crashed_store(false, SYNCED_BATCHES, 3);
    let whole = stored.copy_with_log(Some(&stored.bytes));
    stored.assert_batches_kept(whole.path(), stored.written + 3 * LATER_BATCHES, "no gap");
    for kept in [SYNCED_BATCHES, SYNCED_BATCHES + 1, stored.written - 1] {
        for there in 0..1 << stored.later.len() {
            let image = stored.copy_with_log(Some(&stored.bytes[..stored.ends[kept as usize] as usize]));
            for (n, log) in stored.later.iter().enumerate() {
                if there & (1 << n) == 0 {
                    fs::remove_file(image.path().join(log)).unwrap();
                }
            }
            stored.assert_batches_kept(image.path(), kept, &format!("{kept} batches, logs {there:b}"));
        }
    }
}

const BLOCK_BYTES: u64 = 32 * 1024;

/// How many rows exist. They must be the first ones, without a gap.
fn count(engine: &RocksEngine, rows: u64) -> u64 {
    let view = engine.view();
    let there = |n: &u64| view.get(Family::RaftLog, &key(*n)).unwrap().is_some();
    let count = (0..rows).take_while(there).count() as u64;
    assert_eq!((count..rows).find(there), None, "a gap at {count}");
    count
}

/// The last batch of a block ends where the block ends. If that batch, or some before it, is zeros,
/// RocksDB treats them as padding.
#[test]
fn within_one_log() {
    const SYNCED_BATCHES: u64 = 3;
    let live = memory_directory();
    let engine = open(live.path()).unwrap();
    let mut rows = 0;
    let mut write = |len: u64| {
        let mut batch = Batch::default();
        batch.put(Family::RaftLog, key(rows), vec![7; len as usize]);
        engine.write(batch).unwrap();
        rows += 1;
        Log::read(&log_file(live.path())).end()
    };
    let mut end = 0;
    for _ in 0..SYNCED_BATCHES {
        end = write(1000);
    }
    runtime().block_on(engine.sync()).unwrap();
    let around = end / SYNCED_BATCHES - 1000;
    while BLOCK_BYTES - end > 2200 {
        end = write(1000);
    }
    assert_eq!(write(BLOCK_BYTES - end - around), BLOCK_BYTES);
    for _ in 0..5 {
        write(1000);
    }
    let log = Log::read(&log_file(live.path()));
    let bytes = fs::read(log_file(live.path())).unwrap();
    for (n, record) in log.records.iter().enumerate() {
        let (kept, from) = (n as u64, record.fragments[0].start);
        if from >= BLOCK_BYTES {
            break;
        }
        let image = memory_directory();
        copy(live.path(), image.path());
        let mut damaged = bytes.clone();
        damaged[from as usize..BLOCK_BYTES as usize].fill(0);
        fs::write(log_file(image.path()), damaged).unwrap();
        if kept < SYNCED_BATCHES {
            assert_refused(image.path(), &format!("zeros from {from}"));
        } else {
            assert_eq!(count(&open(image.path()).unwrap(), rows), kept);
            assert_eq!(count(&open(image.path()).unwrap(), rows), kept, "opened again");
        }
    }
}

/// A flush does not write rows that were overwritten, deleted or never existed. So their sequence
/// numbers are in no table, but that must not look like a gap.
#[test]
fn a_flush_leaves_no_gap() {
    type Fill = fn(&mut Batch);
    let table: [(&str, Fill); 6] = [
        ("overwritten", |batch| {
            batch.put(Family::Account, key(1), "old");
            batch.put(Family::Account, key(1), "new");
        }),
        ("deleted", |batch| {
            batch.put(Family::Account, key(1), "row");
            batch.delete(Family::Account, key(1));
        }),
        ("never there", |batch| batch.delete(Family::Account, key(1))),
        ("a range deleted", |batch| {
            batch.put(Family::Account, key(1), "row");
            batch.delete_range(Family::Account, key(0), key(9));
        }),
        ("an empty range deleted", |batch| {
            batch.delete_range(Family::Account, key(0), key(9));
        }),
        ("a range deleted twice", |batch| {
            batch.delete_range(Family::Account, key(0), key(9));
            batch.delete_range(Family::Account, key(0), key(9));
        }),
    ];
    let live = memory_directory();
    let engine = open(live.path()).unwrap();
    let row = |n: u64| {
        let mut batch = Batch::default();
        batch.put(Family::RaftLog, key(n), "row");
        batch
    };
    for (n, (name, fill)) in (0..).zip(table) {
        // First with a flush that has nothing else to write, then with one that has.
        for m in [2 * n, 2 * n + 1] {
            let mut batch = if m == 2 * n {
                Batch::default()
            } else {
                row(100 + n)
            };
            fill(&mut batch);
            engine.write(batch).unwrap();
            runtime().block_on(async {
                engine.flush().await.unwrap();
                engine.write(row(m)).unwrap();
                engine.sync().await.unwrap();
            });
            let image = memory_directory();
            copy(live.path(), image.path());
            let image = open(image.path()).unwrap_or_else(|error| panic!("{name}: {error}"));
            assert_eq!(count(&image, 50), m + 1, "{name}");
            runtime().block_on(engine.flush()).unwrap();
        }
    }
}
