//! [Erasure compaction](holdfast_storage::rewriting) on RocksDB.
//!
//! A deleted row can be in four kinds of files. They are rewritten in this order:
//!
//! 1. **Tables** keep older versions, and the keys of deletions. They are compacted down to the
//!    last level (`tables.rs`).
//! 2. **Blob files** keep purged log entries as long as one entry in the file is live. Garbage
//!    collection copies the live ones to new files.
//! 3. **Write-ahead logs** keep old bytes, because they are recycled. Flushes clean them
//!    (`files.rs`).
//! 4. **The manifest** keeps the first and the last key of deleted tables. It is padded until
//!    RocksDB starts a new one.
//!
//! A manual compaction reports no error. So each stage verifies its result by inspecting the files,
//! and ends only when they show that nothing is left.
//!
//! All numbered files of a store share one counter, so a number also says when a file was created.
//! Erasure compaction only writes, flushes and compacts, so a crash leaves nothing unusual.

mod files;
mod tables;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use holdfast_storage::engine::{Batch, EngineError};
use holdfast_storage::rewriting::{CompactionBlocker, ErasureCompactor, Progress, Rewrite};
use holdfast_types::Family;
use parking_lot::Mutex;
use rocksdb::properties;

use self::files::CleanWalFiles;
use self::tables::Table;
use crate::database::SharedDatabase;
use crate::engine::{RocksEngine, run_blocking_task};
use crate::tuning::COMPACTION_BYTES_MAX;
use crate::write::write_to_rocksdb;
use crate::{bulk_operations, usage};

/// The name of this module's operation in error messages.
const OPERATION_NAME: &str = "rewriting files";
/// A dummy key that no row has. Deleting it gives RocksDB something to flush. The key is long, so
/// that a few such flushes fill the manifest.
static DUMMY_TOMBSTONE_KEY: [u8; 64 << 10] = [0xff; _];
/// The number of dummy writes, which force new write-ahead logs and a new manifest, that are made
/// without a pause. After that, the caller is told to wait between writes.
const DUMMY_WRITES_WITHOUT_PAUSE_MAX: u32 = 32;
/// The free disk space that every compaction step leaves for other writers.
const DISK_HEADROOM_BYTES: u64 = 16 << 20;

/// Tracks the running compaction steps. Dropping this value interrupts them, so that shutdown does
/// not wait for a compaction.
pub(crate) struct RunningCompactionSteps {
    core: Arc<SharedDatabase>,
    /// Set when the engine closes. Each running step holds a clone.
    is_closing: Arc<AtomicBool>,
}

impl RunningCompactionSteps {
    pub(crate) fn of(core: &Arc<SharedDatabase>) -> Self {
        RunningCompactionSteps {
            core: core.clone(),
            is_closing: Arc::default(),
        }
    }
}

impl Drop for RunningCompactionSteps {
    fn drop(&mut self) {
        if Arc::strong_count(&self.is_closing) > 1 {
            self.is_closing.store(true, Ordering::SeqCst);
            self.core.db.cancel_all_background_work(false);
        }
    }
}

struct RocksErasureCompaction {
    core: Arc<SharedDatabase>,
    /// The sequence number at which the erasure compaction began.
    began: u64,
    /// Shared with the step in flight, which continues if its caller is cancelled.
    work: Arc<Mutex<RewriteState>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Settling,
    Tables,
    Blobs,
    Logs,
    Manifest,
    Done,
}

struct RewriteState {
    stage: Stage,
    began: u64,
    /// Files with this number or higher were written after all views from before the erasure
    /// compaction were closed. So they retain no deleted rows for those views.
    first_settled: u64,
    /// Blob files from this number on were written after the deleted rows were removed from all
    /// tables.
    first_clean_blob: u64,
    /// A manifest with this number or higher was started after the deleted rows were removed from
    /// all other live files.
    first_clean_manifest: u64,
    logs: CleanWalFiles,
    rounds: u32,
    done_bytes: u64,
    total_bytes: u64,
    is_closing: Arc<AtomicBool>,
}

impl ErasureCompactor for RocksEngine {
    fn begin(&self) -> Result<Box<dyn Rewrite>, EngineError> {
        self.core.failure_state.check()?;
        let began = self.core.db.latest_sequence_number();
        let work = RewriteState {
            stage: Stage::Settling,
            began,
            first_settled: u64::MAX,
            first_clean_blob: u64::MAX,
            first_clean_manifest: u64::MAX,
            logs: CleanWalFiles::default(),
            rounds: 0,
            done_bytes: 0,
            total_bytes: 0,
            is_closing: self.steps.is_closing.clone(),
        };
        Ok(Box::new(RocksErasureCompaction {
            core: self.core.clone(),
            began,
            work: Arc::new(Mutex::new(work)),
        }))
    }
}

impl RocksErasureCompaction {
    async fn with_state<T: Send + 'static>(
        &self,
        act: fn(&mut RewriteState, &SharedDatabase) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let work = self.work.clone();
        run_blocking_task(&self.core, OPERATION_NAME, move |core| {
            core.failure_state.check()?;
            act(&mut work.lock(), core).map_err(|error| match error {
                EngineError::Stopped { .. } => error,
                _ => core.failure_state.stop(error),
            })
        })
        .await
    }
}

#[async_trait]
impl Rewrite for RocksErasureCompaction {
    fn has_earlier_view(&self) -> Result<bool, EngineError> {
        let core = &self.core;
        core.failure_state.check()?;
        // Take a snapshot first, because RocksDB reports 0 as the oldest snapshot's sequence number
        // if there is no snapshot.
        let _newest = core.db.snapshot();
        let oldest = core.db.property_int_value(c"rocksdb.oldest-snapshot-sequence");
        let oldest =
            oldest.map_err(|error| core.failure_state.stop_on_rocks_error(OPERATION_NAME, &error))?;
        Ok(oldest.unwrap_or(0) < self.began)
    }

    async fn rewrite_some(&mut self) -> Result<Option<Progress>, EngineError> {
        self.with_state(RewriteState::run_next_stage).await
    }

    async fn earlier_kept_view(&self) -> Result<Option<String>, EngineError> {
        self.with_state(|work, core| files::kept_view_older_than(core, work.first_clean_manifest))
            .await
    }

    async fn leftover(&self) -> Result<Option<CompactionBlocker>, EngineError> {
        self.with_state(|work, core| files::delete_stale_files(core, work.first_clean_manifest))
            .await
    }
}

impl RewriteState {
    /// Runs one step of the first unfinished stage of the erasure compaction.
    fn run_next_stage(&mut self, core: &SharedDatabase) -> Result<Option<Progress>, EngineError> {
        loop {
            self.stage = match self.stage {
                Stage::Settling => return self.await_compactions(core).map(Some),
                Stage::Tables => {
                    let (began, first_settled) = (self.began, self.first_settled);
                    let is_stale = |table: &Table| table.may_have_dead_rows(began, first_settled);
                    if let Some(progress) = self.compact_next_table(core, is_stale)? {
                        return Ok(Some(progress));
                    }
                    self.first_clean_blob = files::next_file_number(core)?;
                    Stage::Blobs
                }
                Stage::Blobs => {
                    let first_clean = self.first_clean_blob;
                    let is_stale = |table: &Table| table.oldest_blob.is_some_and(|blob| blob < first_clean);
                    if let Some(progress) = self.compact_next_table(core, is_stale)? {
                        return Ok(Some(progress));
                    }
                    self.done_bytes = self.total_bytes;
                    Stage::Logs
                }
                Stage::Logs if self.logs.are_all_clean(core, self.first_settled)? => {
                    self.first_clean_manifest = files::newest_manifest_number(&core.layout.db())? + 1;
                    Stage::Manifest
                }
                Stage::Manifest
                    if files::newest_manifest_number(&core.layout.db())? >= self.first_clean_manifest =>
                {
                    Stage::Done
                }
                Stage::Logs | Stage::Manifest => return self.rotate_logs(core).map(Some),
                Stage::Done => return Ok(None),
            };
        }
    }

    fn progress(&self) -> Progress {
        Progress::Rewriting {
            done_bytes: self.done_bytes,
            total_bytes: self.total_bytes,
        }
    }

    /// Flushes, and waits for the running compactions to end. A compaction keeps deleted rows for
    /// every view that was open when it began, even if the view has been closed since.
    fn await_compactions(&mut self, core: &SharedDatabase) -> Result<Progress, EngineError> {
        if let Some(obstacle) = check_disk_space(core, 0)? {
            return Ok(Progress::Waiting(obstacle));
        }
        // This snapshot makes RocksDB keep the tombstone of `DUMMY_TOMBSTONE_KEY` in a table.
        // Without the snapshot there would be nothing to compact, and RocksDB would skip the
        // compaction.
        let _before_padding = core.db.snapshot();
        force_flush(core)?;
        tables::compact(
            core,
            Family::RaftMeta,
            &DUMMY_TOMBSTONE_KEY,
            &DUMMY_TOMBSTONE_KEY,
            true,
        );
        self.first_settled = files::next_file_number(core)?;
        for family in Family::ALL {
            self.total_bytes += tables::table_bytes_from_key(&tables::list_tables(core, family)?, &[]);
        }
        self.stage = Stage::Tables;
        Ok(self.progress())
    }

    /// Compacts one table that may hold deleted rows. It picks the first family that has such
    /// tables, and there the table with the smallest key.
    fn compact_next_table(
        &mut self,
        core: &SharedDatabase,
        is_stale: impl Fn(&Table) -> bool,
    ) -> Result<Option<Progress>, EngineError> {
        let first_stale = |family| {
            let stale = tables::list_tables(core, family)?.into_iter().filter(&is_stale);
            Ok::<_, EngineError>(stale.min_by(|one, other| one.first_key.cmp(&other.first_key)))
        };
        for family in Family::ALL {
            let Some(table) = first_stale(family)? else {
                continue;
            };
            if let Some(obstacle) = check_disk_space(core, self.step_bytes_max(core, family)?)? {
                return Ok(Some(Progress::Waiting(obstacle)));
            }
            // Try a single-key range first: it compacts about one table per level, and needs no
            // flush. Fall back to the table's whole range.
            for last_key in [&table.first_key, &table.last_key] {
                let compact = || tables::compact(core, family, &table.first_key, last_key, false);
                match (self.stage, family) {
                    (Stage::Blobs, Family::RaftLog) => tables::with_blob_gc(core, family, compact)?,
                    _ => compact(),
                }
                if self.is_closing.load(Ordering::SeqCst) {
                    let message = "the engine was closed".into();
                    return Err(EngineError::Stopped { message });
                }
                let next = first_stale(family)?;
                if next.as_ref().is_none_or(|next| next.first_key != table.first_key) {
                    self.set_progress(core, family, next)?;
                    return Ok(Some(self.progress()));
                }
            }
            // The compaction has failed without reporting why. A dummy write reveals the cause:
            // unless the disk was full, RocksDB now refuses writes with that error.
            write_dummy_tombstone(core)?;
            return Ok(Some(Progress::Waiting(CompactionBlocker::NoRoom)));
        }
        Ok(None)
    }

    /// The maximum disk space that one step needs before it frees any.
    fn step_bytes_max(&self, core: &SharedDatabase, family: Family) -> Result<u64, EngineError> {
        let tables =
            tables::table_bytes_from_key(&tables::list_tables(core, family)?, &[]).min(COMPACTION_BYTES_MAX);
        Ok(match self.stage {
            Stage::Blobs => tables + usage::referenced_blob_bytes(core, family)?,
            _ => tables,
        })
    }

    /// Updates the progress estimate. All tables before `next`, in this family and in earlier ones,
    /// count as compacted.
    fn set_progress(
        &mut self,
        core: &SharedDatabase,
        family: Family,
        next: Option<Table>,
    ) -> Result<(), EngineError> {
        let mut left = match next {
            Some(next) => tables::table_bytes_from_key(&tables::list_tables(core, family)?, &next.first_key),
            None => 0,
        };
        for later in Family::ALL
            .into_iter()
            .skip_while(|other| *other != family)
            .skip(1)
        {
            left += tables::table_bytes_from_key(&tables::list_tables(core, later)?, &[]);
        }
        self.done_bytes = self.done_bytes.max(self.total_bytes.saturating_sub(left));
        Ok(())
    }

    /// Makes RocksDB start a new write-ahead log, and grows the manifest with a dummy key until
    /// RocksDB starts a new manifest too.
    fn rotate_logs(&mut self, core: &SharedDatabase) -> Result<Progress, EngineError> {
        // During a checkpoint, RocksDB neither recycles nor deletes logs.
        if usage::database_property(core, properties::IS_FILE_DELETIONS_ENABLED) == 0 {
            return Ok(Progress::Waiting(CompactionBlocker::ObsoleteFiles));
        }
        if let Some(obstacle) = check_disk_space(core, 0)? {
            return Ok(Progress::Waiting(obstacle));
        }
        force_flush(core)?;
        // Compact away the tombstones of `DUMMY_TOMBSTONE_KEY`. Otherwise the new manifest would
        // begin by listing every table that the dummy writes created.
        tables::compact(
            core,
            Family::RaftMeta,
            &DUMMY_TOMBSTONE_KEY,
            &DUMMY_TOMBSTONE_KEY,
            false,
        );
        self.rounds += 1;
        Ok(match self.rounds {
            ..DUMMY_WRITES_WITHOUT_PAUSE_MAX => self.progress(),
            _ => Progress::Waiting(CompactionBlocker::ObsoleteFiles),
        })
    }
}

fn write_dummy_tombstone(core: &SharedDatabase) -> Result<(), EngineError> {
    let mut batch = Batch::default();
    batch.delete(Family::RaftMeta, &DUMMY_TOMBSTONE_KEY[..]);
    let _among_writers = core.writers.read();
    write_to_rocksdb(core, &batch)
}

/// Flushes all families, after a dummy write that forces a flush even if they were empty.
fn force_flush(core: &SharedDatabase) -> Result<(), EngineError> {
    write_dummy_tombstone(core)?;
    bulk_operations::flush(core).map(drop)
}

/// Checks that the disk has room for a flush plus `bytes`. Returns `None` if it has, and otherwise
/// the reason why the erasure compaction must wait.
fn check_disk_space(core: &SharedDatabase, bytes: u64) -> Result<Option<CompactionBlocker>, EngineError> {
    let usage = usage::measure_and_publish(core)?;
    let stored: u64 = usage.families.iter().map(|(_, bytes)| bytes).sum();
    let needed = bytes + stored.saturating_sub(usage.disk_bytes) + DISK_HEADROOM_BYTES;
    let Some(left) = usage.disk_free_bytes.unwrap_or(u64::MAX).checked_sub(needed) else {
        return Ok(Some(CompactionBlocker::NoRoom));
    };
    // A kept view (a checkpoint that a backup reads) pins every table that compaction replaces.
    // With less than a sixth of the disk free, the view would be released, and the backup would
    // have to start over.
    if bytes > 0 && left < usage.disk_total_bytes.unwrap_or(0) / 5 {
        return Ok(files::kept_view_older_than(core, u64::MAX)?.map(CompactionBlocker::KeptView));
    }
    Ok(None)
}
