//! The engine: opens a data directory, writes batches, and implements the [`Engine`] interface.
//!
//! A directory is opened in this order: lock it, check its format and any recorded damage
//! ([`crate::layout`]); delete the ballast if the disk is full; read the synced-through mark; look
//! for gaps in the log ([`crate::wal_gap`]); let RocksDB recover; compare the result with the mark.
//! The stored data may be used only after that.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_storage::engine::{
    Batch, Engine, EngineError, RowCheckResult, Seq, Usage, View, WriteStallState, Written,
};
use holdfast_storage::kept::KeptViews;
use holdfast_storage::rewriting::ErasureCompactor;
use holdfast_storage::staging::{StagingLimits, TableStaging};
use holdfast_types::Family;
use parking_lot::RwLock;

use crate::ballast::Ballast;
use crate::blocking::ReaderPool;
use crate::database::SharedDatabase;
use crate::diagnosis;
use crate::errors::damage_on_read_error;
use crate::failure_state::FailureState;
use crate::families::{Db, DbWithFamilies};
use crate::file_system::disk_space_at;
use crate::housekeeping::{self, Housekeeping};
use crate::kept::KeptViewDirectories;
use crate::layout::Layout;
use crate::open_tables::TablesOpenFlag;
use crate::rewriting::RunningCompactionSteps;
use crate::sync_mark::SyncMark;
use crate::syncer::WalSyncer;
use crate::tuning::{Tuning, unknown_families};
use crate::view::RocksView;
use crate::wal_gap;
use crate::write::write;
use crate::{bulk_operations, scrub, staged_tables, unfinished_blobs, usage};

/// How to open an engine.
#[derive(Debug, Clone)]
pub struct OpenOptions {
    /// The data directory; created if missing.
    pub directory: PathBuf,
    /// Memory for the block cache, memtables, indexes and filters together. The minimum is 32 MiB.
    pub memory_budget_bytes: u64,
    /// Disk space that is reserved in a file, and released when the disk is full. `0` reserves
    /// none. Half of the memory budget is a good size, because recovery must flush the memtables
    /// before it can delete the log, and they take up to a quarter of the budget.
    pub ballast_bytes: u64,
}

impl OpenOptions {
    /// A directory with the defaults: 512 MiB of memory, 256 MiB of ballast.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self {
            directory: directory.into(),
            memory_budget_bytes: 512 << 20,
            ballast_bytes: 256 << 20,
        }
    }
}

/// The [`Engine`] interface on RocksDB. See the crate's documentation.
///
/// Dropping it waits for the sync in progress. Views keep the database open and the directory
/// locked until they are dropped too.
pub struct RocksEngine {
    syncer: WalSyncer,
    _housekeeping: Housekeeping,
    pub(crate) steps: RunningCompactionSteps,
    pub(crate) staging_limits: StagingLimits,
    pub(crate) core: Arc<SharedDatabase>,
}

impl RocksEngine {
    /// Opens a data directory, initializing it if it is new. Blocks for as long as recovery takes.
    ///
    /// Fails with [`EngineError::Damaged`] if recovery found less of the log than had been synced,
    /// or if an earlier process found damage. The node must then be replaced by one with a new id.
    pub fn open(options: OpenOptions) -> Result<Self, EngineError> {
        require_crc32c_instructions()?;
        let layout = Layout::open(&options.directory)?;
        let kept = KeptViewDirectories::find(layout.root())?;
        let ballast = Ballast::new(layout.ballast_path(), options.ballast_bytes);
        adjust_ballast_at_start(&ballast, layout.root())?;
        let mark = SyncMark::open(&layout.sync_mark_path())?;
        let tuning = Tuning::new(options.memory_budget_bytes);
        let db = open_rocks(&layout, &tuning, mark.sequence())?;
        layout.empty_ingest_directory()?;

        let recovered = db.latest_sequence_number();
        if recovered < mark.sequence() {
            return Err(diagnosis::truncated_wal_error(
                &layout.db(),
                mark.sequence(),
                recovered,
            ));
        }
        let core = Arc::new(SharedDatabase {
            db: DbWithFamilies::of(db),
            tuning,
            failure_state: FailureState::new(layout.damage_record_path()),
            writers: RwLock::default(),
            readers: ReaderPool::new(),
            open_tables: TablesOpenFlag::default(),
            mark,
            wal_bytes: 0.into(),
            ballast,
            kept,
            layout,
        });
        // Readers treat all recovered data as durable. So flush it now, in case the previous
        // process died before it synced.
        bulk_operations::flush_unless_empty(&core)?;
        core.mark.sync()?;
        tracing::info!(directory = %options.directory.display(), sequence = recovered, "the storage engine is open");
        Ok(Self {
            syncer: WalSyncer::start(&core)?,
            _housekeeping: Housekeeping::start(&core)?,
            steps: RunningCompactionSteps::of(&core),
            staging_limits: staged_tables::limits_for_budget(options.memory_budget_bytes),
            core,
        })
    }

    /// Sets a memory limit for the whole process. To stay within it, the block cache shrinks by up
    /// to half of its size.
    pub fn limit_process_memory(&self, bytes: u64) {
        self.core.tuning.cache_size.lock().process_bytes_max = usize::try_from(bytes).ok();
    }

    /// For tests of fail-stop: the next sync fails as if the operating system had reported an
    /// error.
    pub fn fail_next_sync(&self) {
        self.syncer.fail_next_sync();
    }

    /// Runs blocking work outside the async runtime. The work is finished even if the caller is
    /// cancelled.
    pub(crate) async fn run_blocking_task<T: Send + 'static>(
        &self,
        operation: &'static str,
        work: impl FnOnce(&SharedDatabase) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, EngineError> {
        run_blocking_task(&self.core, operation, work).await
    }
}

/// Like [`RocksEngine::run_blocking_task`], for callers that have only the shared database.
pub(crate) async fn run_blocking_task<T: Send + 'static>(
    core: &Arc<SharedDatabase>,
    operation: &'static str,
    work: impl FnOnce(&SharedDatabase) -> Result<T, EngineError> + Send + 'static,
) -> Result<T, EngineError> {
    let shared = core.clone();
    match tokio::task::spawn_blocking(move || work(&shared)).await {
        Ok(result) => result,
        Err(error) => Err(core.failure_state.stop(EngineError::Io {
            operation,
            message: error.to_string(),
        })),
    }
}

/// RocksDB is compiled for processors with CRC-32C instructions (`.cargo/config.toml`). On other
/// processors it would crash with an illegal instruction.
fn require_crc32c_instructions() -> Result<(), EngineError> {
    #[cfg(target_arch = "x86_64")]
    if !std::is_x86_feature_detected!("sse4.2") || !std::is_x86_feature_detected!("pclmulqdq") {
        return Err(EngineError::Io {
            operation: "starting the store",
            message: "this processor lacks SSE4.2 or PCLMULQDQ, which this build of RocksDB needs; use a newer processor, or \
                      build without CXXFLAGS in .cargo/config.toml"
                .into(),
        });
    }
    Ok(())
}

/// A node must be able to start on a full disk. Otherwise an operator could not use it to free
/// space.
fn adjust_ballast_at_start(ballast: &Ballast, root: &Path) -> Result<(), EngineError> {
    let free_bytes = disk_space_at(root)?.free_bytes;
    match ballast.adjust(free_bytes) {
        Ok(change) => housekeeping::log_ballast_change(change, free_bytes),
        Err(error) => tracing::warn!(%error, "cannot create or delete the ballast"),
    }
    Ok(())
}

fn open_rocks(layout: &Layout, tuning: &Tuning, synced_through: u64) -> Result<Db, EngineError> {
    let path = layout.db();
    let exists = diagnosis::store_exists(&path, synced_through)?;
    if exists {
        let unknown = unknown_families(&path).map_err(|error| diagnosis::open_error(&path, &error))?;
        if !unknown.is_empty() {
            return Err(EngineError::Io {
                operation: "opening the store",
                message: format!(
                    "{} contains column families that this release does not know ({}); run the release that created them",
                    path.display(),
                    unknown.join(", ")
                ),
            });
        }
        // `wal_gap` needs some directory that has no write-ahead logs. The ingest directory never
        // has any.
        wal_gap::truncate_wal_if_gap(&path, &layout.ingest_directory(), synced_through)?;
    }
    let unfinished = match exists {
        true => unfinished_blobs::find(&path)?,
        false => Vec::new(),
    };
    let open = || {
        let db = tuning
            .database_options(!exists)
            .and_then(|options| Db::open_cf_descriptors(&options, &path, tuning.families()))
            .map_err(|error| diagnosis::OpenFailure::from_rocks_error(&path, &error))?;
        diagnosis::check_live_files(&path, &db)?;
        unfinished_blobs::delete(&unfinished, &db)?;
        Ok(db)
    };
    let refusal: diagnosis::OpenFailure = match open() {
        Ok(db) => return Ok(db),
        Err(refusal) => refusal,
    };
    if let Some(table) = &refusal.missing_table
        && bulk_operations::restore_table_of_failed_ingest(layout, table)?
    {
        match open() {
            Ok(db) => return Ok(db),
            Err(_) => bulk_operations::undo_table_restore(layout, table)?,
        }
    }
    Err(refusal.why)
}

#[async_trait]
impl Engine for RocksEngine {
    fn write(&self, batch: Batch) -> Result<Seq, EngineError> {
        write(&self.core, &batch)
    }

    async fn sync(&self) -> Result<Seq, EngineError> {
        self.syncer.sync(&self.core, None).await
    }

    async fn write_and_sync(&self, batch: Batch, written: Written) -> Result<Seq, EngineError> {
        self.syncer.sync(&self.core, Some((batch, written))).await
    }

    async fn flush(&self) -> Result<Seq, EngineError> {
        self.run_blocking_task("flush", bulk_operations::flush).await
    }

    fn view(&self) -> Box<dyn View> {
        Box::new(RocksView::new(self.core.clone()))
    }

    fn staging(&self) -> &dyn TableStaging {
        self
    }

    fn rewriting(&self) -> &dyn ErasureCompactor {
        self
    }

    fn kept_views(&self) -> &dyn KeptViews {
        self
    }

    async fn checkpoint(&self, directory: &Path) -> Result<(), EngineError> {
        let directory = directory.to_owned();
        self.run_blocking_task("checkpoint", move |core| {
            bulk_operations::checkpoint(core, &directory)
        })
        .await
    }

    async fn check_rows(
        &self,
        family: Family,
        from: Bytes,
        bytes_max: u64,
    ) -> Result<RowCheckResult, EngineError> {
        self.run_blocking_task("checking stored rows", move |core| {
            scrub::check_rows(core, family, &from, bytes_max)
        })
        .await
    }

    fn condemn(&self, message: String) -> EngineError {
        self.core.failure_state.stop(damage_on_read_error(&message))
    }

    fn usage(&self) -> Result<Usage, EngineError> {
        usage::measure_and_publish(&self.core)
    }

    fn stall(&self) -> WriteStallState {
        usage::write_stall_state(&self.core)
    }

    fn backlog(&self) -> f64 {
        usage::compaction_backlog_ratio(&self.core)
    }
}

impl fmt::Debug for RocksEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RocksEngine")
            .field("directory", &self.core.layout.root())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    fn one_row() -> Batch {
        let mut batch = Batch::default();
        batch.put(Family::Account, "key", "value");
        batch
    }

    #[test]
    fn other_tasks_run_while_writes_are_stopped() {
        let directory = tempfile::tempdir().unwrap();
        let options = OpenOptions {
            ballast_bytes: 0,
            ..OpenOptions::new(directory.path())
        };
        let engine = Arc::new(RocksEngine::open(options).unwrap());
        let core = &engine.core;
        let stop_at = |tables| {
            let option = ("level0_stop_writes_trigger", tables);
            core.db
                .set_options_cf(&core.handle(Family::Account), &[option])
                .unwrap();
        };
        engine.write(one_row()).unwrap();
        bulk_operations::flush(core).unwrap();
        stop_at("1");
        assert_eq!(engine.stall(), WriteStallState::Stopped);

        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).build().unwrap();
        let (sender, receiver) = mpsc::channel();
        let writer = engine.clone();
        let writing = runtime.spawn(async move {
            tokio::spawn(async move { sender.send("the other task has run") });
            writer.write(one_row())
        });
        let received = receiver.recv_timeout(Duration::from_secs(20));
        stop_at("36");
        runtime.block_on(writing).unwrap().unwrap();
        assert_eq!(received, Ok("the other task has run"));
    }
}
