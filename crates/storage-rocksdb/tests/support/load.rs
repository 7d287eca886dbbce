//! The load that a child process runs on a store until it is killed, and the check of what is there
//! afterwards.
//!
//! The contents of batch `n` depend on `n` alone, so the number of batches determines every row.
//! One task writes and syncs. Beside it, another one flushes, ingests, takes checkpoints and clears
//! a family in turn. Each ingest is a new *generation*, whose number is the value of all its rows.
//! Everything is reported on a pipe, one line per event:
//!
//! ```text
//! begin WHAT, end WHAT      an open, flush, ingest, checkpoint, clear or pass begins, ends
//! found N                   the store was opened, and contains batches up to N
//! written N, synced N       returned for batch N, or for all up to it
//! ingesting G, ingested G   began, returned for generation G
//! checkpointing NAME N      begins; N batches have been written
//! checkpointed NAME         returned
//! failed WHAT: WHY          the first failure of either task
//! refused WHAT, LIED WHAT   how a failed engine answered another call
//! ```

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_storage::engine::{Batch, Direction, Engine, EngineError, Op, Row, View};
use holdfast_storage::rewriting::ErasureCompactionPass;
use holdfast_storage_rocksdb::RocksEngine;
use holdfast_storage_testing::contract::staging::ingest_rows;
use holdfast_types::{Family, SplitMix64};

use super::{key, log_file, open};

/// Environment variable with the directory of a child. The store is in `data` below it, checkpoints
/// are in `copies`.
pub(crate) const DIRECTORY: &str = "HOLDFAST_TEST_DIRECTORY";

/// A child's exit code after its engine has failed.
pub(crate) const FATAL_EXIT_CODE: i32 = 70;

/// Families that batches write to, and families that only ingests write to.
const BATCHED_FAMILIES: [Family; 4] = [Family::Account, Family::Claim, Family::RaftLog, Family::RaftMeta];
const INGESTED_FAMILIES: [Family; 2] = [Family::Search, Family::Audit];

/// The row that contains the number of batches, and how many rows an ingest adds to each family.
const COUNT_KEY: &[u8] = b"count";
const INGESTED_ROWS: u64 = 40;

/// A child that is not killed ends after this many batches. That takes much longer than any test
/// waits.
const BATCHES_MAX: u64 = 100_000;

/// The store below a child's directory.
pub(crate) fn store_path(root: &Path) -> PathBuf {
    root.join("data")
}

/// The directory for a child's checkpoints.
pub(crate) fn checkpoints_path(root: &Path) -> PathBuf {
    root.join("copies")
}

/// Builds batch number `n`, counting from 1.
pub(crate) fn batch(n: u64) -> Batch {
    let mut random = SplitMix64::new(n);
    let mut batch = Batch::default();
    batch.put(Family::RaftMeta, COUNT_KEY, key(n));
    // Some batches span blocks of the log.
    let len = if n.is_multiple_of(17) {
        70_000
    } else {
        random.below(600)
    };
    batch.put(Family::RaftLog, key(n), random_bytes(&mut random, len));
    for family in [Family::Account, Family::Claim] {
        batch.put(family, key(random.below(64)), random_bytes(&mut random, 40));
        if n.is_multiple_of(5) {
            batch.delete(family, key(random.below(64)));
        }
    }
    if n.is_multiple_of(16) {
        batch.delete_range(Family::RaftLog, key(0), key(n.saturating_sub(40)));
    }
    batch
}

fn random_bytes(random: &mut SplitMix64, len: u64) -> Bytes {
    let words = (0..len.div_ceil(8)).flat_map(|_| random.next_u64().to_be_bytes());
    words.take(len as usize).collect()
}

/// The rows that generation `g` ingests into each of its families.
fn generation_rows(g: u64) -> Vec<(Family, Vec<Row>)> {
    let rows = || (0..INGESTED_ROWS).map(|n| (key(n), key(g))).collect();
    INGESTED_FAMILIES.map(|family| (family, rows())).to_vec()
}

/// What the batched families contain after a number of batches.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Model {
    batches: u64,
    rows: BTreeMap<(Family, Bytes), Bytes>,
}

impl Model {
    /// The number of batches.
    pub(crate) fn batches(&self) -> u64 {
        self.batches
    }

    /// Applies the batches up to `n`.
    pub(crate) fn advance(&mut self, n: u64) {
        assert!(n >= self.batches, "a model only goes forward");
        for n in self.batches + 1..=n {
            for op in batch(n).ops {
                match op {
                    Op::Put(family, key, value) => drop(self.rows.insert((family, key), value)),
                    Op::Delete(family, key) => drop(self.rows.remove(&(family, key))),
                    Op::DeleteRange(family, from, to) => {
                        self.rows.retain(|(its_family, key), _| {
                            *its_family != family || *key < from || *key >= to
                        });
                    }
                }
            }
        }
        self.batches = n;
    }
}

/// How many batches the store contains. It must contain exactly the rows of those, which are a
/// prefix of what was written.
pub(crate) fn batches(engine: &RocksEngine, base: &Model) -> u64 {
    let view = engine.view();
    let n = stored_batch_count(&*view);
    assert!(
        n >= base.batches,
        "{n} batches are there, {} were safe",
        base.batches
    );
    let mut model = base.clone();
    model.advance(n);
    let mut rows = BTreeMap::new();
    for family in BATCHED_FAMILIES {
        rows.extend(
            scan(&*view, family)
                .into_iter()
                .map(|(key, value)| ((family, key), value)),
        );
    }
    assert!(
        rows == model.rows,
        "the rows are not those of the first {n} batches"
    );
    n
}

/// The last generation ingested into each family, 0 for none. A family must contain all rows of a
/// generation or none.
pub(crate) fn generations(engine: &RocksEngine) -> Vec<u64> {
    let view = engine.view();
    INGESTED_FAMILIES
        .map(|family| {
            let rows = scan(&*view, family);
            let g = rows.first().map_or(0, |(_, value)| decode_number(value));
            let whole: Vec<Row> = (0..INGESTED_ROWS).map(|n| (key(n), key(g))).collect();
            assert!(g == 0 || rows == whole, "{family:?} holds part of generation {g}");
            g
        })
        .to_vec()
}

fn stored_batch_count(view: &dyn View) -> u64 {
    let count = view.get(Family::RaftMeta, COUNT_KEY).unwrap();
    count.map_or(0, |count| decode_number(&count))
}

fn decode_number(bytes: &Bytes) -> u64 {
    u64::from_be_bytes(bytes[..].try_into().unwrap())
}

fn scan(view: &dyn View, family: Family) -> Vec<Row> {
    view.scan(family, Bound::Unbounded, Bound::Unbounded, Direction::Forward)
        .map(Result::unwrap)
        .collect()
}

/// Writes a line in a single call, so that a kill cannot leave half of it.
fn report_line(line: String) {
    let mut out = std::io::stdout().lock();
    out.write_all(format!("{line}\n").as_bytes()).unwrap();
    out.flush().unwrap();
}

/// The child process of most tests. It is a test itself, so that this program can be started again
/// to run it. If no directory is named, it does nothing and passes.
#[test]
fn child() {
    run_child(async |root| match open_store(root) {
        Ok((engine, found, generation)) => load(root, engine, found, generation).await,
        Err(_) => FATAL_EXIT_CODE,
    });
}

/// A child that writes during each ingest, but only once RocksDB has begun a new log. Until then,
/// it writes nothing.
#[test]
fn child_that_ingests() {
    run_child(async |root| match open_store(root) {
        Ok((engine, found, generation)) => {
            match write_around_ingests(root, &engine, found, generation).await {
                Ok(()) => 0,
                Err(error) => {
                    report_line(format!("failed {error}"));
                    FATAL_EXIT_CODE
                }
            }
        }
        Err(_) => FATAL_EXIT_CODE,
    });
}

/// A child that runs one erasure compaction after another, beside its writes.
#[test]
fn child_that_makes_passes() {
    run_child(async |root| {
        let Ok((engine, found, _)) = open_store(root) else {
            return FATAL_EXIT_CODE;
        };
        let passes = tokio::spawn(run_compactions(engine.clone()));
        let written = AtomicU64::new(found);
        let ended = tokio::select! {
            ended = passes => ended.unwrap(),
            ended = write_batches(&engine, &written) => ended,
        };
        report_line(format!("failed {ended:?}"));
        FATAL_EXIT_CODE
    });
}

async fn run_compactions(engine: Arc<RocksEngine>) -> Result<(), EngineError> {
    loop {
        report_line("begin pass".into());
        let mut pass = ErasureCompactionPass::begin(engine.clone())?;
        while pass.step().await?.is_some() {}
        report_line("end pass".into());
    }
}

fn run_child(body: impl AsyncFnOnce(&Path) -> i32) {
    let Some(root) = std::env::var_os(DIRECTORY) else {
        return;
    };
    // The test harness has printed an unfinished line.
    report_line(String::new());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_time()
        .build()
        .unwrap();
    std::process::exit(runtime.block_on(body(Path::new(&root))));
}

/// Opens the store. Returns it with its number of batches and its generation.
fn open_store(root: &Path) -> Result<(Arc<RocksEngine>, u64, u64), EngineError> {
    report_line("begin open".into());
    let engine = open(&store_path(root)).inspect_err(|error| report_line(format!("failed open: {error}")))?;
    let found = stored_batch_count(&*engine.view());
    let generation = generations(&engine).into_iter().max().unwrap_or(0);
    report_line("end open".into());
    report_line(format!("found {found}"));
    Ok((Arc::new(engine), found, generation))
}

async fn write_around_ingests(
    root: &Path,
    engine: &Arc<RocksEngine>,
    mut n: u64,
    mut generation: u64,
) -> Result<(), EngineError> {
    let end = n + BATCHES_MAX;
    let mut write_and_sync = async |some: u64| {
        for _ in 0..some {
            n += 1;
            engine.write(batch(n))?;
            report_line(format!("written {n}"));
        }
        engine.sync().await?;
        report_line(format!("synced {n}"));
        Ok::<_, EngineError>(n)
    };
    while write_and_sync(5).await? < end {
        let log = log_file(&store_path(root));
        generation += 1;
        report_line("begin ingest".into());
        report_line(format!("ingesting {generation}"));
        let ingest = tokio::spawn({
            let engine = engine.clone();
            async move { ingest_rows(&*engine, generation_rows(generation)).await }
        });
        while log_file(&store_path(root)) == log && !ingest.is_finished() {
            tokio::time::sleep(Duration::from_micros(100)).await;
        }
        write_and_sync(5).await?;
        ingest.await.unwrap()?;
        report_line("end ingest".into());
        report_line(format!("ingested {generation}"));
    }
    Ok(())
}

async fn load(root: &Path, engine: Arc<RocksEngine>, found: u64, generation: u64) -> i32 {
    let written = Arc::new(AtomicU64::new(found));
    let done = Arc::new(AtomicBool::new(false));
    let beside = {
        let (engine, written, done, root) = (engine.clone(), written.clone(), done.clone(), root.to_owned());
        tokio::spawn(async move { run_bulk_operations(&engine, &written, &done, &root, generation).await })
    };
    let wrote = write_batches(&engine, &written).await;
    done.store(true, Ordering::SeqCst);
    let moved = beside.await.unwrap();
    for result in [&wrote, &moved] {
        if let Err(error) = result {
            report_line(format!("failed {error}"));
        }
    }
    if wrote.is_ok() && moved.is_ok() {
        return 0;
    }
    retry_after_failure(&engine, written.load(Ordering::SeqCst)).await;
    FATAL_EXIT_CODE
}

async fn write_batches(engine: &RocksEngine, written: &AtomicU64) -> Result<(), EngineError> {
    let mut n = written.load(Ordering::SeqCst);
    let end = n + BATCHES_MAX;
    let mut random = SplitMix64::new(n);
    let mut write = |some: u64| {
        for _ in 0..some {
            n += 1;
            engine.write(batch(n))?;
            written.store(n, Ordering::SeqCst);
            report_line(format!("written {n}"));
        }
        Ok::<_, EngineError>(n)
    };
    loop {
        let before = write(1 + random.below(4))?;
        // More is written while the sync runs, and the sync need not cover it.
        let (synced, more) = tokio::join!(engine.sync(), async { write(random.below(3)) });
        synced?;
        report_line(format!("synced {before}"));
        if more? >= end {
            return Ok(());
        }
    }
}

async fn run_bulk_operations(
    engine: &RocksEngine,
    written: &AtomicU64,
    done: &AtomicBool,
    root: &Path,
    mut generation: u64,
) -> Result<(), EngineError> {
    // Wait until there is something to flush.
    let found = written.load(Ordering::SeqCst);
    while written.load(Ordering::SeqCst) == found && !done.load(Ordering::SeqCst) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    while !done.load(Ordering::SeqCst) {
        let before = written.load(Ordering::SeqCst);
        report_line("begin flush".into());
        engine.flush().await?;
        report_line("end flush".into());
        report_line(format!("synced {before}"));

        generation += 1;
        report_line("begin ingest".into());
        report_line(format!("ingesting {generation}"));
        ingest_rows(engine, generation_rows(generation)).await?;
        report_line("end ingest".into());
        report_line(format!("ingested {generation}"));

        let name = format!("{}-{generation}", std::process::id());
        let before = written.load(Ordering::SeqCst);
        report_line("begin checkpoint".into());
        report_line(format!("checkpointing {name} {before}"));
        engine.checkpoint(&checkpoints_path(root).join(&name)).await?;
        report_line("end checkpoint".into());
        report_line(format!("checkpointed {name}"));

        let mut doomed = Batch::default();
        doomed.put(Family::Due, key(generation), "");
        engine.write(doomed)?;
        report_line("begin clear".into());
        engine.staging().clear(Family::Due).await?;
        report_line("end clear".into());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

/// Calls every operation of a failed engine twice. None may succeed.
async fn retry_after_failure(engine: &RocksEngine, written: u64) {
    let answer = |what: &str, result: Result<(), EngineError>| match result {
        Err(EngineError::Stopped { .. }) => report_line(format!("refused {what}")),
        Err(other) => report_line(format!("LIED {what}: {other}")),
        Ok(()) => report_line(format!("LIED {what}: success")),
    };
    for round in 1..=2 {
        answer("sync", engine.sync().await.map(drop));
        answer("write", engine.write(batch(written + round)).map(drop));
        answer("flush", engine.flush().await.map(drop));
        answer("ingest", ingest_rows(engine, generation_rows(1)).await);
        answer("checkpoint", engine.checkpoint(Path::new("/nowhere")).await);
        answer("read", engine.view().get(Family::RaftMeta, COUNT_KEY).map(drop));
    }
}
