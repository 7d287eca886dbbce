//! What a power failure or a bad disk leaves of the log, tested at every place where it may matter.
//!
//! A store is written and synced, then written to again. The positions of the log's records and
//! fragments are known (`support/wal.rs`). In copies, the log is damaged at the beginning and end
//! of each fragment, one byte before and after, and in the middle. There are six kinds of damage,
//! on a new log and on a recycled one, which has the bytes of an older log at its end.
//!
//! - Damage above the synced length: the store opens with exactly the batches before the damage.
//! - Damage below it: the store refuses to open, and says what to do.
//!
//! **What cannot be detected.** The synced-through mark is written before a sync returns, but the
//! mark's own sync follows up to 50 ms later and takes some time. So after a *power failure* (never
//! after the mere death of the process) the mark may be that old. If the disk has also lost or
//! damaged data that it had reported as synced since then, the store opens without that data, as if
//! it had never been written. `the_marks_own_delay` shows this. A disk that keeps what it has
//! synced loses nothing in that window. Nor can it be detected that the whole directory is an older
//! copy of itself, since the copy includes the mark.
//!
//! These tests damage a single log, in ways that RocksDB detects. `wal_gaps.rs` covers damage that
//! it does not detect, and two logs at once.
//!
//! The tests assume that file names are durable once RocksDB and the engine have synced their
//! directory. Table files and the manifest are synced before anything depends on them; `killed.rs`
//! damages those too.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_storage::engine::{Engine, EngineError};
use holdfast_storage_rocksdb::RocksEngine;
use holdfast_storage_testing::contract::staging::ingest_rows;
use holdfast_types::Family;

use crate::support::load::{self, Model};
use crate::support::wal::{Damage, Log};
use crate::support::{copy, files, log_file, memory_directory, open, runtime};

/// How many batches are flushed, synced and then written. Every 17th batch spans blocks, so the
/// synced and the written ones include one each. A recycled log needs several flushes first, each
/// of which leaves a longer log than the one under test.
const FLUSHED_BATCHES: u64 = 17 * 3;
const FLUSHES: u64 = 4;
const SYNCED_BATCHES: u64 = 20;
const WRITTEN_BATCHES: u64 = 16;

/// A directory after the death of its process.
struct CrashedStore {
    root: tempfile::TempDir,
    /// The contents of the tables, which are not in the log.
    flushed: Model,
    log: Log,
    bytes: Vec<u8>,
    /// The log's contents at the last sync, and its length then.
    synced_bytes: Vec<u8>,
    synced_len: u64,
}

fn write(engine: &RocksEngine, batches: std::ops::RangeInclusive<u64>) {
    for n in batches {
        engine.write(load::batch(n)).unwrap();
    }
}

fn crashed_store(recycled: bool) -> CrashedStore {
    let live = memory_directory();
    let root = memory_directory();
    let engine = open(live.path()).unwrap();
    let mut flushed = Model::default();
    let mut synced_bytes = Vec::new();
    let mut synced_len = 0;
    runtime().block_on(async {
        let mut n = 0;
        while recycled && n < FLUSHES * FLUSHED_BATCHES {
            write(&engine, n + 1..=n + FLUSHED_BATCHES);
            n += FLUSHED_BATCHES;
            engine.flush().await.unwrap();
            flushed.advance(n);
        }
        write(&engine, n + 1..=n + SYNCED_BATCHES);
        engine.sync().await.unwrap();
        synced_bytes = fs::read(log_file(live.path())).unwrap();
        synced_len = Log::read(&log_file(live.path())).end();
        write(
            &engine,
            n + SYNCED_BATCHES + 1..=n + SYNCED_BATCHES + WRITTEN_BATCHES,
        );
    });
    copy(live.path(), root.path());
    let log = Log::read(&log_file(root.path()));
    let bytes = fs::read(log_file(root.path())).unwrap();
    assert_eq!(
        log.records.len() as u64,
        SYNCED_BATCHES + WRITTEN_BATCHES,
        "the log was read wrongly"
    );
    assert_eq!(
        bytes.len() as u64 > log.end(),
        recycled,
        "wrong kind of log: recycled or not"
    );
    CrashedStore {
        root,
        flushed,
        log,
        bytes,
        synced_bytes,
        synced_len,
    }
}

impl CrashedStore {
    /// The offsets at which to damage the log, each with a kind of damage.
    fn damage_cases(&self, below: bool) -> Vec<(u64, Damage<'_>)> {
        let mut places = BTreeSet::new();
        for fragment in &self.log.fragments {
            let middle = (fragment.start + fragment.end) / 2;
            places.extend([fragment.start, middle, fragment.end]);
            places.extend([fragment.start, fragment.end].map(|at| at + 1));
            places.extend([fragment.start, fragment.end].map(|at| at.saturating_sub(1)));
        }
        places.retain(|at| (*at < self.synced_len) == below && *at <= self.log.end());
        let damages = |at: u64| {
            [
                Damage::Cut,
                Damage::Zeros,
                Damage::Garbage(at),
                Damage::Bit((at % 8) as u8),
                Damage::Gap,
                Damage::Older(if below { &[] } else { &self.synced_bytes }),
            ]
        };
        places
            .into_iter()
            .flat_map(|at| damages(at).map(|damage| (at, damage)))
            .collect()
    }

    /// How many batches of this log are before its first wrong byte. Bytes between fragments are
    /// ignored.
    fn intact_batches(&self, damaged: &[u8]) -> u64 {
        let wrong = (0..self.bytes.len())
            .filter(|at| damaged.get(*at) != Some(&self.bytes[*at]))
            .find(|at| self.log.is_in_fragment(*at as u64))
            .map_or(u64::MAX, |at| at as u64);
        self.log
            .records
            .iter()
            .filter(|record| record.end() <= wrong)
            .count() as u64
    }

    /// A copy of the data directory in which the log file has the contents `log`.
    fn copy_with_log(&self, log: &[u8]) -> tempfile::TempDir {
        let image = memory_directory();
        copy(self.root.path(), image.path());
        fs::write(log_file(image.path()), log).unwrap();
        image
    }
}

fn assert_refused(root: &Path, context: &str) {
    match open(root) {
        Err(EngineError::Damaged { message }) => {
            assert!(
                message.contains("start a new node with a new id"),
                "{context}: {message}"
            );
        }
        Ok(engine) => {
            let batches = load::batches(&engine, &Model::default());
            panic!("{context}: opened with {batches} batches");
        }
        Err(other) => panic!("{context}: {other}"),
    }
}

fn check_unsynced_damage(recycled: bool) {
    let stored = crashed_store(recycled);
    let mut counts = BTreeSet::new();
    for (at, damage) in stored.damage_cases(false) {
        let mut log = stored.bytes.clone();
        damage.apply(&mut log, at as usize);
        let image = stored.copy_with_log(&log);
        let engine = open(image.path()).unwrap_or_else(|error| panic!("{damage:?} at {at}: {error}"));
        let kept = load::batches(&engine, &stored.flushed) - stored.flushed.batches();
        assert_eq!(kept, stored.intact_batches(&log), "{damage:?} at {at}");
        assert!(
            kept >= SYNCED_BATCHES,
            "{damage:?} at {at}: {kept} of {SYNCED_BATCHES} synced batches"
        );
        counts.insert(kept);
    }
    assert_eq!(
        counts,
        (SYNCED_BATCHES..=SYNCED_BATCHES + WRITTEN_BATCHES).collect(),
        "not every outcome occurred"
    );
}

fn check_synced_damage(recycled: bool) {
    let stored = crashed_store(recycled);
    let mut refused = 0_usize;
    for (at, damage) in stored.damage_cases(true) {
        let mut log = stored.bytes.clone();
        damage.apply(&mut log, at as usize);
        let image = stored.copy_with_log(&log);
        if stored.intact_batches(&log) < SYNCED_BATCHES {
            let context = format!("{damage:?} at {at}");
            assert_refused(image.path(), &context);
            if refused.is_multiple_of(10) {
                assert_refused(image.path(), &format!("{context}, again"));
            }
            refused += 1;
        } else {
            let engine = open(image.path()).unwrap_or_else(|error| panic!("{damage:?} at {at}: {error}"));
            let kept = load::batches(&engine, &stored.flushed) - stored.flushed.batches();
            assert_eq!(kept, stored.intact_batches(&log), "{damage:?} at {at}");
        }
    }
    assert!(refused > 200, "only {refused}");
}

#[test]
fn damage_above_the_synced_length_of_a_new_log() {
    check_unsynced_damage(false);
}

#[test]
fn damage_above_the_synced_length_of_a_recycled_log() {
    check_unsynced_damage(true);
}

#[test]
fn damage_below_the_synced_length_of_a_new_log() {
    check_synced_damage(false);
}

#[test]
fn damage_below_the_synced_length_of_a_recycled_log() {
    check_synced_damage(true);
}

/// An ingest gives its rows higher sequence numbers than batches that are only in the log. The mark
/// compares sequence numbers, so an ingest must not hide missing batches: whatever happens to the
/// log, either everything synced before the ingest is there, or the store does not open.
#[test]
fn an_ingest_hides_no_missing_batches() {
    let live = memory_directory();
    let engine = open(live.path()).unwrap();
    let rows = || vec![(Family::Search, vec![("key".into(), "value".into())])];
    runtime().block_on(async {
        // Twice, because an ingest that replaces nothing gets no sequence number.
        ingest_rows(&engine, rows()).await.unwrap();
        write(&engine, 1..=10);
        engine.sync().await.unwrap();
        ingest_rows(&engine, rows()).await.unwrap();
    });
    let logs: Vec<PathBuf> = files(live.path())
        .into_keys()
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect();
    for log in &logs {
        let bytes = fs::read(log).unwrap();
        let ends = Log::read(log).fragments.into_iter().map(|fragment| fragment.end);
        for cut in ends.chain([0]) {
            let image = memory_directory();
            copy(live.path(), image.path());
            let target = image.path().join(log.strip_prefix(live.path()).unwrap());
            fs::write(target, &bytes[..cut as usize]).unwrap();
            match open(image.path()) {
                Ok(engine) => assert_eq!(load::batches(&engine, &Model::default()), 10, "cut at {cut}"),
                Err(error) => assert!(matches!(error, EngineError::Damaged { .. }), "{error}"),
            }
        }
    }
}

/// Shows that a loss of synced data goes undetected if the power fails before the mark itself is
/// synced.
#[test]
fn the_marks_own_delay() {
    let live = memory_directory();
    let image = memory_directory();
    let engine = open(live.path()).unwrap();
    let (mut marked_len, mut marked) = (0, Vec::new());
    runtime().block_on(async {
        write(&engine, 1..=10);
        engine.sync().await.unwrap();
        marked_len = Log::read(&log_file(live.path())).end();
        // Long enough for the mark's own sync. After a power failure, the mark is at least as new
        // as this one.
        std::thread::sleep(Duration::from_millis(200));
        marked = fs::read(live.path().join("synced")).unwrap();
        write(&engine, 11..=20);
        engine.sync().await.unwrap();
    });
    copy(live.path(), image.path());
    let cut = |len: u64| {
        let log = fs::read(log_file(live.path())).unwrap();
        fs::write(log_file(image.path()), &log[..len as usize]).unwrap();
    };

    // After the death of the process, the mark is up to date, and the missing end is detected.
    cut(marked_len);
    assert_refused(image.path(), "with the newest mark");

    // After a power failure before the mark's own sync, nothing is lost if the disk has kept what
    // it had synced.
    copy(live.path(), image.path());
    fs::write(image.path().join("synced"), &marked).unwrap();
    assert_eq!(load::batches(&open(image.path()).unwrap(), &Model::default()), 20);

    // If the disk has lost synced data, that goes undetected.
    copy(live.path(), image.path());
    fs::write(image.path().join("synced"), &marked).unwrap();
    cut(marked_len);
    assert_eq!(load::batches(&open(image.path()).unwrap(), &Model::default()), 10);

    // But losing data that the older mark covers is detected.
    copy(live.path(), image.path());
    fs::write(image.path().join("synced"), &marked).unwrap();
    cut(marked_len - 1);
    assert_refused(image.path(), "with the older mark");
}
