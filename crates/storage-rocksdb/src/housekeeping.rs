//! Periodic work: sizes the cache, opens tables, updates gauges, manages the ballast and the kept
//! views, reports background errors, and triggers the compaction of old files.

use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use holdfast_storage::engine::EngineError;

use crate::ballast::BallastChange;
use crate::database::SharedDatabase;
use crate::open_tables::TableOpener;
use crate::{erasure, open_files, syncer, usage};

/// How often the size of the cache is adjusted.
const TICK_INTERVAL: Duration = Duration::from_millis(250);
/// The number of ticks between two runs of the periodic tasks, which query the file system and
/// RocksDB.
const TICKS_PER_PERIODIC_RUN: u32 = 20;
/// The number of runs of the periodic tasks per hour. Old files are checked, and warnings are
/// repeated, once an hour.
const PERIODIC_RUNS_PER_HOUR: u64 = 720;

/// The housekeeping thread. Dropping this value stops it.
pub(crate) struct Housekeeping {
    /// Nothing is ever sent: closing the channel stops the thread. `None` only while dropping.
    stop: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Housekeeping {
    /// Starts the thread.
    pub(crate) fn start(core: &Arc<SharedDatabase>) -> Result<Self, EngineError> {
        let (stop, stopped) = mpsc::channel();
        let mut last_files = usage::measure_and_count_files(core)?;
        let core = core.clone();
        let thread = syncer::spawn("holdfast-housekeeping", move || {
            let mut errors = 0;
            let mut round: u64 = 0;
            let mut opener = TableOpener::default();
            let mut tick = |files| {
                core.tuning.cache_size.lock().adjust(&core.tuning.cache);
                opener.step(&core, files);
                stopped.recv_timeout(TICK_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout)
            };
            while (0..TICKS_PER_PERIODIC_RUN).all(|_| tick(last_files)) {
                let files = usage::measure_and_count_files(&core);
                last_files = *files.as_ref().unwrap_or(&last_files);
                run_periodic_tasks(&core);
                report_background_errors(&core, &mut errors);
                if round.is_multiple_of(PERIODIC_RUNS_PER_HOUR) {
                    warn_of_open_file_limit(files);
                    compact_old_tables(&core);
                }
                round += 1;
            }
        })?;
        Ok(Self {
            stop: Some(stop),
            thread: Some(thread),
        })
    }
}

impl Drop for Housekeeping {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // Ignore a panic in the housekeeping thread, because no stored data depends on that
            // thread.
            let _ = thread.join();
        }
    }
}

/// Failures are logged and do not stop the engine, because the stored rows do not depend on metrics
/// or the ballast.
fn run_periodic_tasks(core: &SharedDatabase) {
    match usage::measure_and_publish(core) {
        Ok(usage) => {
            core.kept.release_costly_views(&usage, SystemTime::now());
            adjust_ballast(core, usage.disk_free_bytes.unwrap_or(u64::MAX));
        }
        Err(error) => tracing::warn!(%error, "cannot measure the storage engine's usage"),
    }
}

/// Reports compactions that failed because the disk was full. RocksDB then stops compacting but
/// continues to serve. This node continues, too, because its peers' disks are probably just as
/// full, but an operator must be told. Other background errors (a failed flush, or damage found by
/// a compaction) make the next write fail, which stops the engine.
fn report_background_errors(core: &SharedDatabase, before: &mut u64) {
    let now = usage::background_error_count(core);
    if now > *before {
        tracing::error!(
            count = now - *before,
            "RocksDB's background work failed; compaction may have stopped until this node is restarted (see db/LOG)"
        );
        *before = now;
    }
}

fn warn_of_open_file_limit(listed: Result<u64, EngineError>) {
    match listed.map(open_files::low_limit_warning) {
        Ok(None) => {}
        Ok(Some(shortage)) => tracing::warn!("{shortage}"),
        Err(error) => tracing::warn!(%error, "cannot count the storage engine's files"),
    }
}

fn compact_old_tables(core: &SharedDatabase) {
    if let Err(error) = erasure::compact_level_0(&core.db, &core.layout.db(), SystemTime::now()) {
        tracing::warn!(%error, "cannot have old tables merged, so they may keep erased data for longer");
    }
}

fn adjust_ballast(core: &SharedDatabase, disk_free_bytes: u64) {
    match core.ballast.adjust(disk_free_bytes) {
        Ok(change) => log_ballast_change(change, disk_free_bytes),
        Err(error) => tracing::warn!(%error, "cannot create or delete the ballast"),
    }
}

/// Logs a change of the ballast.
pub(crate) fn log_ballast_change(change: BallastChange, disk_free_bytes: u64) {
    match change {
        BallastChange::Unchanged => {}
        BallastChange::Created => tracing::info!(disk_free_bytes, "created the ballast"),
        BallastChange::Released(bytes) => tracing::warn!(
            disk_free_bytes,
            released_bytes = bytes,
            "the disk is nearly full: deleted the ballast to keep this node running; free some space now"
        ),
    }
}
