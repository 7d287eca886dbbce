//! Adapts RocksDB to the contract suite, including power failures.
//!
//! A power failure is simulated on a copy of the directory: the log is cut at a random place after
//! its last synced byte. Table files and the manifest are left as they are, because RocksDB syncs
//! them before it refers to them.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_storage::engine::{
    Batch, Engine, EngineError, RowCheckResult, Seq, Usage, View, WriteStallState,
};
use holdfast_storage::kept::KeptViews;
use holdfast_storage::rewriting::ErasureCompactor;
use holdfast_storage::staging::TableStaging;
use holdfast_storage_rocksdb::RocksEngine;
use holdfast_storage_rocksdb::search::find_texts_in_files;
use holdfast_storage_testing::contract::{Factory, Subject};
use holdfast_types::{Family, SplitMix64};

use super::wal::Log;
use super::{copy, damage_tables, log_file, memory_directory, open};

/// Passes all calls on, and records how far the log had been written at the last sync.
#[derive(Debug)]
struct SyncTracker {
    engine: RocksEngine,
    directory: PathBuf,
    synced: Mutex<(PathBuf, u64)>,
}

impl SyncTracker {
    fn open(directory: &Path) -> Result<Arc<Self>, EngineError> {
        let engine = open(directory)?;
        Ok(Arc::new(Self {
            engine,
            directory: directory.to_owned(),
            synced: Mutex::new(log_end(directory)),
        }))
    }

    fn note_synced(&self) {
        *self.synced.lock().unwrap() = log_end(&self.directory);
    }
}

/// The newest log file, and the end of what is written in it.
fn log_end(directory: &Path) -> (PathBuf, u64) {
    let file = log_file(directory);
    let end = Log::read(&file).end();
    (file, end)
}

#[async_trait]
impl Engine for SyncTracker {
    fn write(&self, batch: Batch) -> Result<Seq, EngineError> {
        self.engine.write(batch)
    }

    async fn sync(&self) -> Result<Seq, EngineError> {
        let synced = self.engine.sync().await?;
        self.note_synced();
        Ok(synced)
    }

    async fn flush(&self) -> Result<Seq, EngineError> {
        self.engine.flush().await
    }

    fn view(&self) -> Box<dyn View> {
        self.engine.view()
    }

    fn staging(&self) -> &dyn TableStaging {
        self.engine.staging()
    }

    fn rewriting(&self) -> &dyn ErasureCompactor {
        self.engine.rewriting()
    }

    fn kept_views(&self) -> &dyn KeptViews {
        self.engine.kept_views()
    }

    async fn checkpoint(&self, directory: &Path) -> Result<(), EngineError> {
        self.engine.checkpoint(directory).await
    }

    async fn check_rows(
        &self,
        family: Family,
        from: Bytes,
        bytes_max: u64,
    ) -> Result<RowCheckResult, EngineError> {
        self.engine.check_rows(family, from, bytes_max).await
    }

    fn condemn(&self, message: String) -> EngineError {
        self.engine.condemn(message)
    }

    fn usage(&self) -> Result<Usage, EngineError> {
        self.engine.usage()
    }

    fn stall(&self) -> WriteStallState {
        self.engine.stall()
    }
}

/// Creates empty stores.
#[derive(Default)]
pub(crate) struct Stores {
    made: AtomicU64,
}

/// A store in its own directory.
pub(crate) struct Store {
    root: tempfile::TempDir,
    /// The number of crashes. After each one, the store continues in a new directory.
    generation: u64,
    engine: Option<Arc<SyncTracker>>,
    random: SplitMix64,
    checkpoints: AtomicU64,
}

impl Store {
    fn directory(&self) -> PathBuf {
        self.root.path().join(self.generation.to_string())
    }
}

#[async_trait]
impl Factory for Stores {
    type Subject = Store;

    async fn fresh(&self) -> Store {
        let root = memory_directory();
        let engine = SyncTracker::open(&root.path().join("0")).unwrap();
        Store {
            root,
            generation: 0,
            engine: Some(engine),
            random: SplitMix64::new(self.made.fetch_add(1, Ordering::SeqCst)),
            checkpoints: AtomicU64::new(0),
        }
    }
}

#[async_trait]
impl Subject for Store {
    fn engine(&self) -> Arc<dyn Engine> {
        self.engine.clone().expect("open between calls")
    }

    async fn try_reopen(&mut self) -> Result<(), EngineError> {
        self.engine = None;
        self.engine = Some(SyncTracker::open(&self.directory())?);
        Ok(())
    }

    fn has_text(&self, text: &str) -> bool {
        !find_texts_in_files(&self.directory(), &[text])
            .unwrap()
            .is_empty()
    }

    /// Damages the first block of every table, which contains rows.
    async fn damage(&mut self, _: Family, _: &[u8]) -> bool {
        self.engine = None;
        damage_tables(&self.directory());
        self.reopen().await;
        true
    }

    async fn crash(&mut self) -> bool {
        let engine = self.engine.take().expect("open between calls");
        let before = self.directory();
        self.generation += 1;
        let after = self.directory();
        copy(&before, &after);

        let (synced_file, synced_len) = engine.synced.lock().unwrap().clone();
        let (file, written_len) = log_end(&before);
        // If the log is newer than the synced one, everything before it was flushed, and nothing in
        // it was synced.
        let synced_len = if file == synced_file { synced_len } else { 0 };
        let cut = synced_len + self.random.below(written_len - synced_len + 1);
        let log = std::fs::File::options()
            .write(true)
            .open(log_file(&after))
            .unwrap();
        log.set_len(cut).unwrap();
        drop(engine);
        self.engine = Some(SyncTracker::open(&after).unwrap());
        true
    }

    fn checkpoint_directory(&self) -> Option<PathBuf> {
        let number = self.checkpoints.fetch_add(1, Ordering::SeqCst);
        Some(self.root.path().join(format!("checkpoint-{number}")))
    }

    async fn open_checkpoint(&self, directory: &Path) -> Option<Arc<dyn Engine>> {
        Some(Arc::new(open(directory).unwrap()))
    }
}
