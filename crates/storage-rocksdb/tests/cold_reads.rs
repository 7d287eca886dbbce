//! Reads of rows that are only in files, as after a start. They are not read like rows in memory.

use std::fs::{self, File};
use std::ops::Bound::Unbounded;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_storage::engine::{Batch, Direction, Engine, EngineError, NonBlockingRead, View};
use holdfast_types::Family;
use rustix::fs::{Advice, fadvise};
use tempfile::TempDir;
use tokio::runtime::Builder;

use crate::support::{key, open, runtime, tables};

/// The value of row number `n`. Every third row is deleted, and every third one is empty.
fn value(n: u64) -> Option<Bytes> {
    match n % 3 {
        0 => None,
        1 => Some(Bytes::new()),
        _ => Some(vec![n as u8; 2_000].into()),
    }
}

/// Not in /tmp, which may be in memory, where no page can be evicted.
fn directory_on_disk() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// Removes all tables from the kernel's page cache.
fn evict_tables(directory: &Path) {
    for table in tables(directory) {
        fadvise(File::open(table).unwrap(), 0, None, Advice::DontNeed).unwrap();
    }
}

/// Waits until a runtime thread gets this row, which is only in the page cache.
fn wait_for_row_in_page_cache(view: &dyn View, directory: &Path, n: u64) {
    let began = Instant::now();
    for table in tables(directory) {
        fs::read(table).unwrap();
    }
    loop {
        match view.get_non_blocking(Family::Account, &key(n)).unwrap() {
            NonBlockingRead::Known(value) => return assert_eq!(value, Some(large_value(n))),
            NonBlockingRead::NeedsFile => sleep(Duration::from_millis(10)),
        }
        assert!(began.elapsed().as_secs() < 30, "the page cache is not read");
    }
}

/// A closed store with one table. Each of its rows fills a block.
fn store_with_large_rows() -> TempDir {
    let root = directory_on_disk();
    let (engine, mut batch) = (open(root.path()).unwrap(), Batch::default());
    (0..200).for_each(|n| batch.put(Family::Account, key(n), large_value(n)));
    engine.write(batch).unwrap();
    runtime().block_on(engine.flush()).unwrap();
    root
}

/// A value that compression cannot shrink.
fn large_value(n: u64) -> Bytes {
    let words =
        (0..4_096_u64).map(|at| crc32c::crc32c(&(n << 32 | at).to_be_bytes()).wrapping_mul(0x9e37_79b9));
    Vec::from_iter(words.flat_map(u32::to_be_bytes)).into()
}

#[test]
fn a_runtime_thread_reads_the_page_cache_but_not_the_disk() {
    let root = store_with_large_rows();
    let engine = open(root.path()).unwrap();
    let view = engine.view();
    wait_for_row_in_page_cache(&*view, root.path(), 50);

    evict_tables(root.path());
    // The kernel may begin to read a missing page, and a fast disk may deliver it in time.
    let needs_disk = |n: &u64| match view.get_non_blocking(Family::Account, &key(*n)).unwrap() {
        NonBlockingRead::NeedsFile => true,
        NonBlockingRead::Known(value) => {
            assert_eq!(value, Some(large_value(*n)));
            false
        }
    };
    let n = (100..200).find(needs_disk).expect("no read waits for the disk");
    assert_eq!(view.get(Family::Account, &key(n)).unwrap(), Some(large_value(n)));
}

/// RocksDB itself opens only 16 tables at a start.
#[test]
fn all_tables_are_open_before_a_runtime_thread_reads_one() {
    let root = directory_on_disk();
    let engine = open(root.path()).unwrap();
    for table in 0..8 {
        let mut batch = Batch::default();
        for family in [
            Family::Account,
            Family::Credential,
            Family::Activity,
            Family::Claim,
        ] {
            (10 * table..10 * table + 3).for_each(|n| batch.put(family, key(n), large_value(n)));
        }
        engine.write(batch).unwrap();
        runtime().block_on(engine.flush()).unwrap();
    }
    drop(engine);
    let engine = open(root.path()).unwrap();
    wait_for_row_in_page_cache(&*engine.view(), root.path(), 1);
    let files = fs::read_dir("/proc/self/fd").unwrap();
    let opened = Vec::from_iter(files.filter_map(|file| fs::read_link(file.ok()?.path()).ok()));
    let tables = tables(&root.path().canonicalize().unwrap());
    let open_tables = tables.iter().filter(|table| opened.contains(table)).count();
    assert!(open_tables >= 8 * 4, "{opened:?}");
}

#[test]
fn damage_in_the_page_cache_is_found_by_the_read_that_may_wait() {
    let root = store_with_large_rows();
    let engine = open(root.path()).unwrap();
    let view = engine.view();
    wait_for_row_in_page_cache(&*view, root.path(), 50);
    let [table] = &tables(root.path())[..] else {
        panic!("the rows are in one table")
    };
    let (bytes, row) = (fs::read(table).unwrap(), large_value(100));
    let at = bytes.windows(64).position(|part| part == &row[..64]).unwrap();
    let file = File::options().write(true).open(table).unwrap();
    file.write_all_at(&[!bytes[at]], at as u64).unwrap();

    let damaged = view.get_non_blocking(Family::Account, &key(100)).unwrap();
    assert_eq!(damaged, NonBlockingRead::NeedsFile);
    let error = view.get(Family::Account, &key(100)).unwrap_err();
    assert!(matches!(error, EngineError::Damaged { .. }), "{error}");
}

#[test]
fn rows_are_read_from_several_tables() {
    const ROWS: u64 = 300;
    // On a multi-threaded runtime, a blocking read first moves the other tasks to another thread.
    for mut runtime in [Builder::new_current_thread(), Builder::new_multi_thread()] {
        let root = directory_on_disk();
        runtime.build().unwrap().block_on(async {
            let engine = open(root.path()).unwrap();
            for later in [false, true] {
                let mut batch = Batch::default();
                for n in 0..ROWS {
                    match value(n) {
                        Some(value) if later => batch.put(Family::Account, key(n), value),
                        None if later => batch.delete(Family::Account, key(n)),
                        _ => batch.put(Family::Account, key(n), "replaced later"),
                    }
                }
                engine.write(batch).unwrap();
                engine.flush().await.unwrap();
            }
            drop(engine);

            let keys: Vec<Bytes> = (0..ROWS + 10).map(key).collect();
            let expected: Vec<_> = (0..ROWS + 10).map(|n| value(n).filter(|_| n < ROWS)).collect();
            let engine = open(root.path()).unwrap();
            let together = engine.view().multi_get(
                Family::Account,
                &keys.iter().map(|key| &key[..]).collect::<Vec<_>>(),
            );
            assert_eq!(together.unwrap(), expected);
            drop(engine);

            let engine = open(root.path()).unwrap();
            let view = engine.view();
            let at_once = |n: usize| view.get_non_blocking(Family::Account, &keys[n]).unwrap();
            evict_tables(root.path());
            assert_eq!(at_once(200), NonBlockingRead::NeedsFile);
            let rows: Vec<_> = keys.iter().map(|key| (Family::Account, key.clone())).collect();
            assert_eq!(view.fetch(&rows).await.unwrap(), expected);
            assert_eq!(at_once(200), NonBlockingRead::Known(expected[200].clone()));
            drop((view, engine));

            let rows = keys.iter().cloned().zip(expected.clone());
            let mut rows: Vec<_> = rows.filter_map(|(key, value)| Some((key, value?))).collect();
            for direction in [Direction::Forward, Direction::Backward] {
                let engine = open(root.path()).unwrap();
                let view = engine.view();
                let scan = || view.scan(Family::Account, Unbounded, Unbounded, direction);
                // The second scan finds its first rows in memory.
                assert_eq!(scan().take(20).count(), 20);
                assert_eq!(scan().collect::<Result<Vec<_>, _>>().unwrap(), rows);
                rows.reverse();
            }

            let engine = open(root.path()).unwrap();
            let view = engine.view();
            for (key, expected) in keys.iter().zip(expected) {
                assert_eq!(view.get(Family::Account, key).unwrap(), expected, "{key:?}");
            }
        });
    }
}
