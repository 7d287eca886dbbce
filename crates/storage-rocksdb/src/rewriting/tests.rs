//! Erasure compaction on real files. The contract suite has the tests that both engines share.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Bound::Unbounded;
use std::path::Path;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use holdfast_storage::engine::{Direction, Engine, Op, Row};
use holdfast_storage::rewriting::ErasureCompactionPass;
use holdfast_storage_testing::contract::rewriting::run;
use holdfast_types::SplitMix64;
use rocksdb::WaitForCompactOptions;

use super::*;
use crate::OpenOptions;
use crate::search::find_texts_in_files;

const FAMILIES: [Family; 4] = [Family::Account, Family::Activity, Family::Search, Family::RaftLog];

fn open(directory: &Path) -> Arc<RocksEngine> {
    let options = OpenOptions {
        memory_budget_bytes: 64 << 20,
        ballast_bytes: 0,
        ..OpenOptions::new(directory)
    };
    Arc::new(RocksEngine::open(options).unwrap())
}

/// Opens a store in which a few hundred KiB fill several levels.
fn open_with_tiny_levels(directory: &Path) -> Arc<RocksEngine> {
    let engine = open(directory);
    let options = [
        ("max_bytes_for_level_base", "32768"),
        ("max_bytes_for_level_multiplier", "3"),
        ("target_file_size_base", "8192"),
        ("level0_file_num_compaction_trigger", "3"),
    ];
    for family in FAMILIES {
        let core = &engine.core;
        core.db.set_options_cf(&core.handle(family), &options).unwrap();
    }
    engine
}

fn text(random: &mut SplitMix64) -> String {
    format!("{:016x}", random.next_u64())
}

/// A value that can be compressed. Those of the log go to blob files.
fn value(family: Family, text: &str) -> Bytes {
    let filler = if family == Family::RaftLog { 600 } else { 60 };
    [text, &"-".repeat(filler)].concat().into()
}

fn write(engine: &RocksEngine, op: Op) {
    engine.write(Batch { ops: vec![op] }).unwrap();
}

fn all_rows(engine: &RocksEngine) -> BTreeMap<Family, Vec<Row>> {
    let view = engine.view();
    let rows = |family| view.scan(family, Unbounded, Unbounded, Direction::Forward);
    let of = |family| (family, rows(family).map(Result::unwrap).collect());
    FAMILIES.map(of).into()
}

/// Writes rows over many flushes, each of which also has doomed rows. Returns the texts in those,
/// and the batch that removes them.
fn write_rows_to_erase(engine: &RocksEngine, random: &mut SplitMix64) -> (Vec<String>, Batch) {
    let (mut texts, mut removal) = (Vec::new(), Batch::default());
    for round in 0..20 {
        bulk_operations::flush(&engine.core).unwrap();
        // On a busy machine, compaction would lag behind and leave the middle levels empty.
        let options = WaitForCompactOptions::default();
        engine.core.db.wait_for_compact(&options).unwrap();
        for family in FAMILIES {
            for _ in 0..400 {
                let value = value(family, &text(random));
                write(engine, Op::Put(family, text(random).into(), value));
            }
            let (in_key, in_value) = (text(random), text(random));
            // The manifest has the first and the last key of each table.
            let key = Bytes::from([["!", "~", ""][round % 3], &in_key].concat());
            write(engine, Op::Put(family, key.clone(), value(family, &in_value)));
            texts.push(in_value);
            match round % 4 {
                0 => removal.put(family, key, "replaced"),
                1 => removal.delete_range(family, key.clone(), [&key[..], b"\0"].concat()),
                _ => removal.delete(family, key),
            }
            texts.extend((round % 4 != 0).then_some(in_key));
        }
    }
    (texts, removal)
}

#[tokio::test]
async fn planted_texts_leave_every_file() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open_with_tiny_levels(directory.path());
    let (texts, removal) = write_rows_to_erase(&engine, &mut SplitMix64::new(1));
    let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
    fs::write(directory.path().join("db/LOG.old.1"), texts[0]).unwrap();
    let view = engine.view();
    let kept = engine.kept_views().keep("backup").await.unwrap();
    engine.write(removal).unwrap();
    let rows = all_rows(&engine);

    let found = find_texts_in_files(directory.path(), &texts).unwrap();
    assert_eq!(found.len(), texts.len());
    for kind in [".sst", ".blob", ".log", "MANIFEST", "kept/"] {
        let mut files = found.values().flatten();
        assert!(files.any(|file| file.to_string_lossy().contains(kind)), "{kind}");
    }
    let tables = engine.core.db.live_files().unwrap();
    let levels: BTreeSet<_> = tables.iter().map(|table| table.level).collect();
    assert!(levels.len() >= 3, "{levels:?}");

    let mut pass = ErasureCompactionPass::begin(engine.clone()).unwrap();
    let is_over = Arc::new(AtomicBool::new(false));
    let writer = thread::spawn({
        let (engine, is_over) = (engine.clone(), is_over.clone());
        move || write_until(&engine, &is_over)
    });
    assert_eq!(run(&mut pass).await, Some(CompactionBlocker::OpenView));
    drop(view);
    let _later = engine.view();
    assert_eq!(
        run(&mut pass).await,
        Some(CompactionBlocker::KeptView("backup".into()))
    );
    engine.kept_views().release("backup").await.unwrap();
    assert_eq!(run(&mut pass).await, None);
    is_over.store(true, Ordering::SeqCst);
    let written = writer.join().unwrap();
    assert_eq!(
        find_texts_in_files(directory.path(), &texts).unwrap(),
        BTreeMap::new()
    );

    drop((pass, kept, _later, engine));
    let mut found = all_rows(&open(directory.path()));
    for rows in found.values_mut() {
        assert_eq!(
            rows.extract_if(.., |(key, _)| key.ends_with(b"+")).count(),
            written
        );
    }
    assert!(found == rows, "other rows have changed");
}

/// Writes rows whose keys end with `+`, and returns their number in each family.
fn write_until(engine: &RocksEngine, is_over: &AtomicBool) -> usize {
    let (mut random, mut written) = (SplitMix64::new(2), 0);
    while !is_over.load(Ordering::SeqCst) {
        for family in FAMILIES {
            let key = text(&mut random) + "+";
            write(engine, Op::Put(family, key.into(), value(family, "")));
        }
        written += 1;
        thread::sleep(Duration::from_millis(2));
    }
    written
}

#[tokio::test]
async fn a_step_rewrites_only_a_part_and_a_second_pass_no_table() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open_with_tiny_levels(directory.path());
    let (_, removal) = write_rows_to_erase(&engine, &mut SplitMix64::new(3));
    engine.write(removal).unwrap();
    let mut pass = ErasureCompactionPass::begin(engine.clone()).unwrap();
    let mut shares = BTreeSet::new();
    while let Some(progress) = pass.step().await.unwrap() {
        if let Progress::Rewriting {
            done_bytes,
            total_bytes,
        } = progress
        {
            shares.insert(100 * done_bytes / total_bytes);
        }
    }
    assert!(shares.len() > 2 * FAMILIES.len(), "{shares:?}");
    assert_eq!((shares.first(), shares.last()), (Some(&0), Some(&100)));

    let numbers = || -> Vec<_> {
        let tables = tables::list_tables(&engine.core, Family::Account).unwrap();
        tables.iter().map(|table| table.number).collect()
    };
    let before = numbers();
    assert_eq!(
        run(&mut ErasureCompactionPass::begin(engine.clone()).unwrap()).await,
        None
    );
    assert_eq!(numbers(), before);
}

#[tokio::test]
async fn a_pass_waits_for_a_checkpoint_a_scan_and_damaged_data() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    let core = &engine.core;
    for value in ["lovelace", "erased"] {
        write(&engine, Op::Put(Family::Account, "ada".into(), value.into()));
        engine.flush().await.unwrap();
    }
    let mut pass = ErasureCompactionPass::begin(engine.clone()).unwrap();
    let view = engine.view();
    let scan = view.scan(Family::Account, Unbounded, Unbounded, Direction::Forward);
    let mut scan = scan.peekable();
    assert!(scan.peek().is_some());
    let mut assert_waits = async || {
        for _ in 0..50 {
            assert!(pass.step().await.unwrap().is_some());
        }
        let waiting = Progress::Waiting(CompactionBlocker::ObsoleteFiles);
        assert_eq!(pass.step().await.unwrap(), Some(waiting));
        assert!(
            !find_texts_in_files(directory.path(), &["lovelace"])
                .unwrap()
                .is_empty()
        );
    };
    core.db.disable_file_deletions().unwrap();
    assert_waits().await;
    core.db.enable_file_deletions().unwrap();
    assert_waits().await;
    drop(scan);

    let damaged = directory.path().join("damaged/db");
    fs::create_dir_all(&damaged).unwrap();
    assert_eq!(run(&mut pass).await, Some(CompactionBlocker::DamagedData));
    fs::remove_dir(damaged).unwrap();
    assert_eq!(run(&mut pass).await, None);
    assert!(
        find_texts_in_files(directory.path(), &["lovelace"])
            .unwrap()
            .is_empty()
    );
}

#[tokio::test]
async fn a_pass_does_not_end_if_its_compaction_finds_damage() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    write(&engine, Op::Put(Family::Account, "ada".into(), "lovelace".into()));
    engine.flush().await.unwrap();
    let number = tables::list_tables(&engine.core, Family::Account).unwrap()[0].number;
    let table = directory.path().join(format!("db/{number:06}.sst"));
    let mut bytes = fs::read(&table).unwrap();
    bytes[5] ^= 1;
    fs::write(table, bytes).unwrap();

    let mut pass = ErasureCompactionPass::begin(engine).unwrap();
    pass.step().await.unwrap();
    let step = pass.step().await;
    assert!(matches!(step, Err(EngineError::Damaged { .. })), "{step:?}");
}

#[tokio::test]
async fn closing_the_engine_interrupts_a_step() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    write(&engine, Op::Put(Family::Account, "ada".into(), "lovelace".into()));
    let mut rewrite = engine.rewriting().begin().unwrap();
    rewrite.rewrite_some().await.unwrap();
    drop(engine);
    let step = rewrite.rewrite_some().await;
    assert!(matches!(step, Err(EngineError::Stopped { .. })), "{step:?}");
    drop(rewrite);
    assert_eq!(all_rows(&open(directory.path()))[&Family::Account].len(), 1);
}
