//! Damaged data directories. A node must not start if its log has lost synced data, or after it has
//! read a damaged row. Data that was not synced may be lost, from the end of the log.

use std::fs::{self, File};
use std::ops::Bound;
use std::os::unix::fs::FileExt;
use std::path::Path;

use holdfast_storage::engine::{Batch, Direction, Engine, EngineError};
use holdfast_types::Family;
use proptest::prelude::*;

use crate::support::{
    copy, count_rows, damage_tables, key, log_file, log_len, open, store_files, tables, write_rows,
};

/// How many rows are synced, and how many are written in all.
const SYNCED_ROWS: u64 = 200;
const WRITTEN_ROWS: u64 = 300;

/// A directory after the death of its process, and the length of its log at the last sync.
struct CrashedStore {
    root: tempfile::TempDir,
    synced_len: u64,
    written_len: u64,
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().build().unwrap()
}

/// Writes rows, syncs, and writes more rows. With `flushes`, the log is a recycled one, with the
/// bytes of an older log at its end.
fn crash(flushes: bool) -> CrashedStore {
    let live = tempfile::tempdir().unwrap();
    let root = tempfile::tempdir().unwrap();
    let engine = open(live.path()).unwrap();
    let mut lens = (0, 0);
    runtime().block_on(async {
        if flushes {
            for round in 0..6 {
                write_rows(&engine, 0..100 + round);
                engine.sync().await.unwrap();
                engine.flush().await.unwrap();
            }
        }
        write_rows(&engine, 0..SYNCED_ROWS);
        engine.sync().await.unwrap();
        lens.0 = log_len(live.path());
        write_rows(&engine, SYNCED_ROWS..WRITTEN_ROWS);
        lens.1 = log_len(live.path());
    });
    copy(live.path(), root.path());
    CrashedStore {
        root,
        synced_len: lens.0,
        written_len: lens.1,
    }
}

fn damage(root: &Path, work: impl FnOnce(&File)) {
    work(
        &File::options()
            .read(true)
            .write(true)
            .open(log_file(root))
            .unwrap(),
    );
}

fn flip_bit(root: &Path, offset: u64) {
    damage(root, |log| {
        let mut byte = [0];
        log.read_exact_at(&mut byte, offset).unwrap();
        log.write_all_at(&[byte[0] ^ 0x10], offset).unwrap();
    });
}

fn assert_refused(root: &Path) {
    for attempt in 0..2 {
        match open(root) {
            Err(EngineError::Damaged { message }) => {
                assert!(
                    message.contains("start a new node with a new id"),
                    "attempt {attempt}: {message}"
                );
            }
            Ok(engine) => panic!("attempt {attempt}: opened with {} rows", count_rows(&engine)),
            Err(other) => panic!("attempt {attempt}: {other}"),
        }
    }
}

#[test]
fn a_crash_keeps_what_was_written() {
    for flushes in [false, true] {
        let crashed = crash(flushes);
        assert_eq!(count_rows(&open(crashed.root.path()).unwrap()), WRITTEN_ROWS);
    }
}

/// The table left by a failed ingest can be the missing one (see `failing_disk.rs`), but here it is
/// another one, and must not take the missing table's place.
#[test]
fn the_table_of_a_failed_ingest_does_not_replace_another() {
    let crashed = crash(true);
    let entering = crashed.root.path().join("ingest/entering.sst");
    let tables = tables(crashed.root.path());
    let (first, last) = (tables.first().unwrap(), tables.last().unwrap());
    assert_ne!(first, last);
    let kept = crashed.root.path().with_extension("sst");
    fs::rename(first, &kept).unwrap();
    fs::create_dir_all(entering.parent().unwrap()).unwrap();
    fs::copy(last, &entering).unwrap();
    assert_refused(crashed.root.path());
    assert!(entering.exists() && !first.exists());

    fs::rename(&kept, first).unwrap();
    assert_eq!(count_rows(&open(crashed.root.path()).unwrap()), WRITTEN_ROWS);
    assert!(!entering.exists());
}

#[test]
fn a_log_cut_below_the_synced_mark_is_refused() {
    let crashed = crash(false);
    damage(crashed.root.path(), |log| {
        log.set_len(crashed.synced_len - 1).unwrap()
    });
    assert_refused(crashed.root.path());
}

#[test]
fn a_log_cut_at_the_synced_mark_is_fine() {
    let crashed = crash(false);
    damage(crashed.root.path(), |log| {
        log.set_len(crashed.synced_len).unwrap()
    });
    let engine = open(crashed.root.path()).unwrap();
    assert_eq!(count_rows(&engine), SYNCED_ROWS);
    // The store can be used again.
    write_rows(&engine, SYNCED_ROWS..SYNCED_ROWS + 10);
    runtime().block_on(engine.sync()).unwrap();
    drop(engine);
    assert_eq!(count_rows(&open(crashed.root.path()).unwrap()), SYNCED_ROWS + 10);
}

#[test]
fn a_lost_log_is_refused() {
    let crashed = crash(false);
    fs::remove_file(log_file(crashed.root.path())).unwrap();
    assert_refused(crashed.root.path());
}

#[test]
fn an_earlier_version_of_the_log_is_refused() {
    // A disk that reported a sync but lost the data. With a recycled log, even the file's length
    // stays the same.
    for flushes in [false, true] {
        let live = tempfile::tempdir().unwrap();
        let earlier = tempfile::tempdir().unwrap();
        let later = tempfile::tempdir().unwrap();
        let engine = open(live.path()).unwrap();
        runtime().block_on(async {
            if flushes {
                for _ in 0..4 {
                    write_rows(&engine, 0..500);
                    engine.sync().await.unwrap();
                    engine.flush().await.unwrap();
                }
            }
            write_rows(&engine, 0..50);
            engine.sync().await.unwrap();
            copy(live.path(), earlier.path());
            write_rows(&engine, 50..60);
            engine.sync().await.unwrap();
            copy(live.path(), later.path());
        });
        fs::copy(log_file(earlier.path()), log_file(later.path())).unwrap();
        assert_refused(later.path());
    }
}

/// Covers every table, because RocksDB checks only sixteen when it opens a store.
#[test]
fn a_lost_table_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let engine = open(root.path()).unwrap();
    for round in 0..6 {
        let mut batch = Batch::default();
        for family in Family::ALL {
            batch.put(family, key(round), key(round));
        }
        engine.write(batch).unwrap();
        runtime().block_on(engine.flush()).unwrap();
    }
    drop(engine);
    let all = tables(root.path());
    assert!(all.len() > 48, "{all:?}");
    // Each table is lost in a copy, because RocksDB may merge tables while the store is open.
    let mut checked = 0;
    for table in all.iter().step_by(7) {
        let damaged = tempfile::tempdir().unwrap();
        copy(root.path(), damaged.path());
        let table = damaged.path().join(table.strip_prefix(root.path()).unwrap());
        let kept = damaged.path().with_extension("sst");
        fs::rename(&table, &kept).unwrap();
        assert_refused(damaged.path());
        fs::rename(&kept, &table).unwrap();
        drop(open(damaged.path()).unwrap());
        checked += 1;
    }
    assert!(checked >= 7, "only {checked} tables");
    let file = File::options().append(true).open(&all[0]).unwrap();
    file.set_len(file.metadata().unwrap().len() + 1).unwrap();
    assert_refused(root.path());
}

/// Creates a store whose log entries are in three blob files.
fn store_with_blob_files() -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    let engine = open(root.path()).unwrap();
    for n in 0..3 {
        let mut batch = Batch::default();
        batch.put(Family::RaftLog, key(n), vec![n as u8; 400]);
        batch.put(Family::RaftLog, key(n + 10), vec![n as u8; 399]);
        engine.write(batch).unwrap();
        runtime().block_on(engine.flush()).unwrap();
    }
    drop(engine);
    assert_eq!(store_files(root.path(), "blob").len(), 3);
    root
}

/// A kill during a flush leaves such a file. It may hold personal data, and would block erasures.
#[test]
fn an_unfinished_blob_file_is_deleted_at_the_start() {
    let root = store_with_blob_files();
    let whole = store_files(root.path(), "blob");
    let bytes = fs::read(&whole[0]).unwrap();
    for (name, length) in [
        ("000900.blob", 0),
        ("000901.blob", 100),
        ("000902.blob", bytes.len() - 1),
    ] {
        fs::write(whole[0].with_file_name(name), &bytes[..length]).unwrap();
    }
    let engine = open(root.path()).unwrap();
    assert_eq!(store_files(root.path(), "blob"), whole);
    assert!(engine.view().get(Family::RaftLog, &key(0)).unwrap().is_some());
}

/// RocksDB opens a blob file only when it reads a value in it.
#[test]
fn a_lost_or_cut_blob_file_is_refused() {
    let root = store_with_blob_files();
    let kept = root.path().with_extension("blob");
    for blobs in store_files(root.path(), "blob") {
        fs::rename(&blobs, &kept).unwrap();
        assert_refused(root.path());
        fs::rename(&kept, &blobs).unwrap();
        drop(open(root.path()).unwrap());
    }
    let last = store_files(root.path(), "blob").pop().unwrap();
    let file = File::options().write(true).open(last).unwrap();
    file.set_len(file.metadata().unwrap().len() - 1).unwrap();
    assert_refused(root.path());
}

#[test]
fn a_damaged_blob_stops_the_engine_when_it_is_read() {
    let root = store_with_blob_files();
    for blobs in store_files(root.path(), "blob") {
        flip_middle_bit(&blobs);
    }
    let engine = open(root.path()).unwrap();
    let error = engine.view().get(Family::RaftLog, &key(1)).unwrap_err();
    assert!(matches!(error, EngineError::Damaged { .. }), "{error}");
    drop(engine);
    assert_refused(root.path());
}

#[test]
fn a_lost_store_is_refused() {
    let crashed = crash(false);
    fs::remove_dir_all(crashed.root.path().join("db")).unwrap();
    assert_refused(crashed.root.path());

    let crashed = crash(false);
    fs::remove_file(crashed.root.path().join("synced")).unwrap();
    assert_refused(crashed.root.path());
}

#[test]
fn a_damaged_table_stops_the_engine_when_it_is_read() {
    let root = tempfile::tempdir().unwrap();
    let engine = open(root.path()).unwrap();
    write_rows(&engine, 0..1000);
    runtime().block_on(engine.flush()).unwrap();
    drop(engine);
    damage_tables(root.path());
    let note = root.path().join("DAMAGED");
    for _ in 0..2 {
        let engine = open(root.path()).unwrap();
        assert!(!note.exists(), "the damage has not been read yet");
        let error = engine.view().get(Family::Account, &key(1)).unwrap_err();
        assert!(matches!(error, EngineError::Damaged { .. }), "{error}");
        let error = engine.write(Default::default()).unwrap_err();
        assert!(matches!(error, EngineError::Stopped { .. }), "{error}");
        drop(engine);

        // The next process must learn of the damage before it can vote or lead with this data.
        assert_refused(root.path());
        let refused = open(root.path()).unwrap_err().to_string();
        let words = [
            "/DAMAGED, written by an earlier process, says: reading a row: Corruption: ",
            ".sst",
        ];
        for word in words {
            assert!(refused.contains(word), "{refused}");
        }
        assert!(
            refused.contains(&format!("delete {}: ", note.display())),
            "{refused}"
        );
        // An operator who deletes the record can try again, and the engine finds the damage again.
        fs::remove_file(&note).unwrap();
    }
}

/// The first entry of `db` whose name matches.
fn find_db_file(root: &Path, is: impl Fn(&str) -> bool) -> std::path::PathBuf {
    fs::read_dir(root.join("db"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .find(|path| is(path.file_name().unwrap().to_str().unwrap()))
        .unwrap()
}

fn table_of(root: &Path) -> std::path::PathBuf {
    find_db_file(root, |name| name.ends_with(".sst"))
}

fn manifest_of(root: &Path) -> std::path::PathBuf {
    find_db_file(root, |name| name.starts_with("MANIFEST-"))
}

fn flip_middle_bit(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
    fs::write(path, bytes).unwrap();
}

/// A test case: its name, a function that damages a directory, and words that the error must
/// contain.
type Damage = (&'static str, fn(&Path), &'static [&'static str]);

/// Each kind of damage that is found when a directory is opened.
const DAMAGES: [Damage; 11] = [
    (
        "FORMAT lost",
        |root| fs::remove_file(root.join("FORMAT")).unwrap(),
        &["/FORMAT is missing, but there is a store beside it"],
    ),
    (
        "FORMAT is not text",
        |root| fs::write(root.join("FORMAT"), [0xff, 0xfe]).unwrap(),
        &["/FORMAT does not contain a format version"],
    ),
    (
        "FORMAT is a directory",
        |root| {
            fs::remove_file(root.join("FORMAT")).unwrap();
            fs::create_dir(root.join("FORMAT")).unwrap();
        },
        &["/FORMAT is a directory"],
    ),
    (
        "mark lost",
        |root| fs::remove_file(root.join("synced")).unwrap(),
        &["/synced is missing"],
    ),
    (
        "mark overwritten",
        |root| fs::write(root.join("synced"), [0; 8192]).unwrap(),
        &["/synced has no valid slot"],
    ),
    (
        "store lost",
        |root| fs::remove_dir_all(root.join("db")).unwrap(),
        &["/db is missing"],
    ),
    (
        "CURRENT lost",
        |root| fs::remove_file(root.join("db/CURRENT")).unwrap(),
        &["/db/CURRENT is missing"],
    ),
    (
        "CURRENT overwritten",
        |root| fs::write(root.join("db/CURRENT"), "\0\0\0").unwrap(),
        &["/db/CURRENT does not name a manifest"],
    ),
    (
        "manifest lost",
        |root| fs::remove_file(manifest_of(root)).unwrap(),
        &["/db/MANIFEST-", " is missing"],
    ),
    (
        "manifest damaged",
        |root| flip_middle_bit(&manifest_of(root)),
        &["/db", " is damaged (RocksDB: Corruption: "],
    ),
    (
        "table lost",
        |root| fs::remove_file(table_of(root)).unwrap(),
        &["/db/", ".sst is missing"],
    ),
];

/// The message names the file, and says what is wrong with it and what to do.
#[test]
fn damage_found_at_the_start_is_reported_in_one_message() {
    let whole = tempfile::tempdir().unwrap();
    let engine = open(whole.path()).unwrap();
    write_rows(&engine, 0..100);
    runtime().block_on(engine.flush()).unwrap();
    write_rows(&engine, 100..200);
    runtime().block_on(engine.sync()).unwrap();
    drop(engine);
    for (name, damage, words) in DAMAGES {
        let root = tempfile::tempdir().unwrap();
        copy(whole.path(), root.path());
        damage(root.path());
        let Err(EngineError::Damaged { message }) = open(root.path()) else {
            panic!("{name}: not refused as damage");
        };
        eprintln!("{name}: {message}");
        for word in words {
            assert!(message.contains(word), "{name}: {message}");
        }
        for word in ["Nothing was changed", "new id", "`holdfast cluster replace`"] {
            assert!(message.contains(word), "{name}: {message}");
        }
        assert_eq!(
            message.matches("No such file").count().max(1),
            1,
            "{name}: {message}"
        );
        // Opening it again does not help.
        assert!(open(root.path()).is_err(), "{name}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    /// One flipped bit anywhere in the log. Below the synced length, the engine refuses to open.
    /// Above it, at least the synced rows are kept.
    #[test]
    fn one_flipped_bit(at in 0.0..1.0f64) {
        let crashed = crash(false);
        let offset = (at * crashed.written_len as f64) as u64;
        flip_bit(crashed.root.path(), offset);
        if offset < crashed.synced_len {
            assert_refused(crashed.root.path());
        } else {
            let rows = count_rows(&open(crashed.root.path()).unwrap());
            prop_assert!((SYNCED_ROWS..WRITTEN_ROWS).contains(&rows), "{rows}");
        }
    }

    /// One flipped bit anywhere in a table. Opening or reading the table reports it, unless it
    /// changed nothing.
    #[test]
    fn one_flipped_bit_in_a_table(at in 0.0..1.0f64, bit in 0..8u8) {
        let root = tempfile::tempdir().unwrap();
        let engine = open(root.path()).unwrap();
        write_rows(&engine, 0..WRITTEN_ROWS);
        runtime().block_on(engine.flush()).unwrap();
        drop(engine);
        let tables = tables(root.path());
        let total: u64 = tables.iter().map(|path| fs::metadata(path).unwrap().len()).sum();
        let mut offset = (at * total as f64) as usize;
        for path in tables {
            let mut bytes = fs::read(&path).unwrap();
            if let Some(byte) = bytes.get_mut(offset) {
                *byte ^= 1 << bit;
                fs::write(&path, bytes).unwrap();
                break;
            }
            offset -= bytes.len();
        }
        match open(root.path()) {
            Err(error) => prop_assert!(matches!(error, EngineError::Damaged { .. }), "{error}"),
            Ok(engine) => {
                let view = engine.view();
                for family in [Family::Account, Family::RaftLog] {
                    let rows: Result<Vec<_>, _> = view
                        .scan(family, Bound::Unbounded, Bound::Unbounded, Direction::Forward)
                        .collect();
                    match rows {
                        Err(error) => {
                            prop_assert!(matches!(error, EngineError::Damaged { .. }), "{error}");
                            drop(view);
                            drop(engine);
                            assert_refused(root.path());
                            return Ok(());
                        }
                        Ok(rows) => prop_assert!(rows.len() as u64 == WRITTEN_ROWS, "{}", rows.len()),
                    }
                }
                prop_assert_eq!(count_rows(&engine), WRITTEN_ROWS);
            }
        }
    }

    /// Truncates the write-ahead log at an arbitrary length.
    #[test]
    fn one_cut(at in 0.0..1.0f64) {
        let crashed = crash(false);
        let len = (at * crashed.written_len as f64) as u64;
        damage(crashed.root.path(), |log| log.set_len(len).unwrap());
        if len < crashed.synced_len {
            assert_refused(crashed.root.path());
        } else {
            let rows = count_rows(&open(crashed.root.path()).unwrap());
            prop_assert!((SYNCED_ROWS..=WRITTEN_ROWS).contains(&rows), "{rows}");
        }
    }
}
