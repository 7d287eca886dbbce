//! The suite passes on the fault-injecting engine, and fails on engines with a planted bug.

use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use holdfast_types::Family;
use parking_lot::Mutex;

use super::*;
use crate::faulty::{FaultyDisk, FaultyEngine};
use holdfast_storage::engine::{Batch, EngineError, Op, Row, Seq, Usage, View, WriteStallState};
use holdfast_storage::kept::KeptViews;
use holdfast_storage::rewriting::ErasureCompactor;
use holdfast_storage::staging::{StagedTable, StagingLimits, TableStaging};

/// The bug planted in an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    None,
    /// Each operation of a batch is written as a separate batch.
    TornBatches,
    /// A sync returns without syncing.
    LyingSync,
    /// A range delete includes its end.
    InclusiveRangeDelete,
    /// Storing an empty value deletes the row.
    EmptyValueIsNone,
    /// Ingested rows are durable only after the next sync.
    LazyIngest,
    /// Damage is not remembered.
    ForgottenDamage,
}

#[derive(Debug)]
struct BuggyEngine(FaultyEngine, Bug, Mutex<Batch>);

#[async_trait]
impl Engine for BuggyEngine {
    fn write(&self, batch: Batch) -> Result<Seq, EngineError> {
        match self.1 {
            Bug::TornBatches => {
                let mut last = self.0.write(Batch::default());
                for op in batch.ops {
                    last = self.0.write(Batch { ops: vec![op] });
                }
                last
            }
            Bug::InclusiveRangeDelete => self.0.write(map(batch, |op| match op {
                Op::DeleteRange(family, from, to) if from < to => {
                    Op::DeleteRange(family, from, [&to[..], b"\0"].concat().into())
                }
                op => op,
            })),
            Bug::EmptyValueIsNone => self.0.write(map(batch, |op| match op {
                Op::Put(family, key, value) if value.is_empty() => Op::Delete(family, key),
                op => op,
            })),
            Bug::None | Bug::LyingSync | Bug::LazyIngest | Bug::ForgottenDamage => self.0.write(batch),
        }
    }

    async fn sync(&self) -> Result<Seq, EngineError> {
        match self.1 {
            Bug::LyingSync => self.0.write(Batch::default()),
            _ => self.0.sync().await,
        }
    }

    async fn flush(&self) -> Result<Seq, EngineError> {
        self.0.flush().await
    }

    fn view(&self) -> Box<dyn View> {
        self.0.view()
    }

    fn staging(&self) -> &dyn TableStaging {
        if self.1 == Bug::LazyIngest { self } else { &self.0 }
    }

    fn rewriting(&self) -> &dyn ErasureCompactor {
        self.0.rewriting()
    }

    fn kept_views(&self) -> &dyn KeptViews {
        self.0.kept_views()
    }

    async fn checkpoint(&self, directory: &Path) -> Result<(), EngineError> {
        self.0.checkpoint(directory).await
    }

    fn condemn(&self, message: String) -> EngineError {
        self.0.condemn(message)
    }

    fn usage(&self) -> Result<Usage, EngineError> {
        self.0.usage()
    }

    fn stall(&self) -> WriteStallState {
        self.0.stall()
    }
}

/// [`Bug::LazyIngest`]: collects the rows in a batch.
#[async_trait]
impl TableStaging for BuggyEngine {
    fn limits(&self) -> StagingLimits {
        self.0.limits()
    }

    async fn stage(&self, _: u64, family: Family, rows: Vec<Row>, _: Bytes) -> Result<(), EngineError> {
        let puts = rows.into_iter().map(|(key, value)| Op::Put(family, key, value));
        self.2.lock().ops.extend(puts);
        Ok(())
    }

    async fn staged(&self) -> Result<Vec<StagedTable>, EngineError> {
        self.0.staged().await
    }

    async fn discard(&self, from: u64) -> Result<(), EngineError> {
        self.0.discard(from).await
    }

    async fn clear(&self, family: Family) -> Result<(), EngineError> {
        self.0.clear(family).await
    }

    async fn ingest(&self, _: &[StagedTable]) -> Result<(), EngineError> {
        self.0.write(std::mem::take(&mut self.2.lock())).map(drop)
    }
}

fn map(batch: Batch, change: impl Fn(Op) -> Op) -> Batch {
    Batch {
        ops: batch.ops.into_iter().map(change).collect(),
    }
}

struct Stores {
    bug: Bug,
    seed: AtomicU64,
}

impl Stores {
    fn new(bug: Bug) -> Self {
        Stores {
            bug,
            seed: AtomicU64::new(0),
        }
    }
}

struct Store {
    bug: Bug,
    disk: FaultyDisk,
    engine: Option<Arc<dyn Engine>>,
    checkpoints: AtomicU64,
}

#[async_trait]
impl Factory for Stores {
    type Subject = Store;

    async fn fresh(&self) -> Store {
        let disk = FaultyDisk::new(self.seed.fetch_add(1, Ordering::SeqCst));
        disk.configure(|faults| faults.sync_delay = Duration::from_micros(10));
        disk.retain_deleted_rows_containing(rewriting::PERSONAL_DATA_PREFIX.as_bytes());
        let mut store = Store {
            bug: self.bug,
            disk,
            engine: None,
            checkpoints: AtomicU64::new(0),
        };
        store.reopen().await;
        store
    }
}

#[async_trait]
impl Subject for Store {
    fn engine(&self) -> Arc<dyn Engine> {
        Arc::clone(self.engine.as_ref().unwrap())
    }

    async fn try_reopen(&mut self) -> Result<(), EngineError> {
        self.engine = None;
        if self.bug == Bug::ForgottenDamage {
            self.disk.clear_damage_report();
        }
        self.engine = Some(Arc::new(BuggyEngine(
            self.disk.open()?,
            self.bug,
            Mutex::default(),
        )));
        Ok(())
    }

    fn has_text(&self, text: &str) -> bool {
        self.disk.find(text.as_bytes()).is_some()
    }

    async fn damage(&mut self, family: Family, key: &[u8]) -> bool {
        self.disk.flip_bit_at(family, key)
    }

    async fn crash(&mut self) -> bool {
        self.disk.crash();
        self.reopen().await;
        true
    }

    fn checkpoint_directory(&self) -> Option<PathBuf> {
        let number = self.checkpoints.fetch_add(1, Ordering::SeqCst);
        Some(format!("/checkpoint-{number}").into())
    }

    async fn open_checkpoint(&self, directory: &Path) -> Option<Arc<dyn Engine>> {
        Some(Arc::new(
            self.disk.restore_checkpoint(directory, 0)?.open().unwrap(),
        ))
    }
}

#[tokio::test]
async fn the_fault_injecting_engine_passes() {
    run_all(&Stores::new(Bug::None)).await;
}

#[tokio::test]
#[should_panic(expected = "part of a batch survived")]
async fn torn_batches_are_noticed() {
    requirements::a_crash_keeps_whole_batches(&Stores::new(Bug::TornBatches)).await;
}

#[tokio::test]
#[should_panic(expected = "assertion")]
async fn a_lying_sync_is_noticed() {
    let stores = Stores::new(Bug::LyingSync);
    for _ in 0..10 {
        requirements::a_crash_keeps_what_was_synced(stores.fresh().await).await;
    }
}

#[tokio::test]
#[should_panic(expected = "assertion")]
async fn a_lazy_ingest_is_noticed() {
    let stores = Stores::new(Bug::LazyIngest);
    for _ in 0..10 {
        requirements::a_crash_keeps_what_was_flushed_or_ingested(stores.fresh().await).await;
    }
}

#[tokio::test]
#[should_panic(expected = "assertion")]
async fn an_inclusive_range_delete_is_noticed() {
    requirements::delete_range_ends_before_its_end(Stores::new(Bug::InclusiveRangeDelete).fresh().await)
        .await;
}

#[tokio::test]
#[should_panic(expected = "assertion")]
async fn lost_empty_values_are_noticed() {
    requirements::keys_sort_as_bytes(Stores::new(Bug::EmptyValueIsNone).fresh().await).await;
}

#[tokio::test]
#[should_panic(expected = "Ok(())")]
async fn forgotten_damage_is_noticed() {
    requirements::damage_is_remembered(Stores::new(Bug::ForgottenDamage).fresh().await).await;
}

/// Random histories alone also find the planted bugs, except forgotten damage.
#[tokio::test]
async fn random_histories_notice_every_planted_bug() {
    let bugs = [
        Bug::TornBatches,
        Bug::LyingSync,
        Bug::InclusiveRangeDelete,
        Bug::EmptyValueIsNone,
        Bug::LazyIngest,
    ];
    for bug in bugs {
        let stores = Stores::new(bug);
        let mut noticed = false;
        for seed in 0..20 {
            let history = differential::run(stores.fresh().await, seed, 150);
            noticed |= AssertUnwindSafe(history).catch_unwind().await.is_err();
        }
        assert!(noticed, "{bug:?} went unnoticed");
    }
}
