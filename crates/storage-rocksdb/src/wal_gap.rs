//! Finds and closes gaps in the log, so that recovery yields a prefix of what was written.
//!
//! RocksDB's point-in-time recovery stops where it detects damage. But if a log ends between two
//! batches, RocksDB considers it complete, and it treats zeros between two batches as padding. In
//! both cases it continues with the next log or block, whatever that contains. A power failure can
//! leave unsynced data in this state, most likely at the beginning of a flush: for some
//! milliseconds there are two logs, and the end of the older one is not synced. If its last batches
//! are lost but those of the newer log are not, the node would continue from a state that never
//! existed. The newer batches record how far the Raft log has been applied, so the lost ones would
//! never be applied again.
//!
//! So this module reads the logs before RocksDB opens the store. **The rule**: sequence numbers
//! above those in tables are consecutive, from batch to batch and from log to log.
//!
//! - Tables contain everything up to one sequence number, because all families are flushed
//!   together. A flush keeps the newest row, so that number is in the manifest.
//! - Every sequence number is in a log or in a table. An ingest uses numbers that are in no log,
//!   but only while no log contains anything ([`crate::bulk_operations`]), and the manifest has
//!   them before the next batch is written.
//! - Logs that are obsolete according to the manifest are ignored, as RocksDB does.
//!
//! If a number is missing, **everything after it is dropped** durably before RocksDB sees it. None
//! of that had been reported as durable: a sync covers all logs from the oldest on. If a sync had
//! covered the data after the gap, it would have covered the missing part too. The exception is a
//! disk that has lost synced data. Then the gap is below the synced-through mark, **nothing is
//! changed, and the store does not open**.
//!
//! RocksDB's own options do not solve this. With `track_and_verify_wals`, each log records its
//! predecessor's size, but the file of a recycled log has a different size. Syncing the older log
//! before the newer one is used would require that all flushes are started here, RocksDB's own
//! included, and it would not detect a disk that loses synced data.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use holdfast_storage::engine::EngineError;
use rocksdb::{DB, InfoLogger, LogLevel, Options, properties};

use crate::diagnosis;
use crate::errors::io_error;
use crate::file_system::sync_directory;
use crate::wal::WalBatchReader;

/// A log file.
#[derive(Debug)]
struct WalFile {
    number: u64,
    path: PathBuf,
}

/// The first missing sequence number, and where it is missing.
#[derive(Debug)]
struct SequenceGap {
    missing: u64,
    /// The sequence number that was found instead of the missing one.
    found: u64,
    /// The index of the log file that contains the sequence number `found`, and the length of that
    /// file before the gap.
    log: usize,
    keep_bytes: u64,
}

/// Drops everything after a gap in the write-ahead log's sequence numbers. Fails if synced data is
/// missing. `no_logs` must be a directory that contains no log files.
pub(crate) fn truncate_wal_if_gap(db: &Path, no_logs: &Path, synced_through: u64) -> Result<(), EngineError> {
    let (in_tables, first_log) = last_flushed_sequence_and_first_wal(db, no_logs)
        .map_err(|error| diagnosis::open_error(db, &error))?;
    let logs = list_logs_from(db, first_log)?;
    let Some(gap) = find_gap(&logs, in_tables + 1)? else {
        return Ok(());
    };
    let kept_through = gap.missing - 1;
    if kept_through < synced_through {
        return Err(diagnosis::truncated_wal_error(db, synced_through, kept_through));
    }
    tracing::warn!(
        log = %logs[gap.log].path.display(),
        kept_through,
        synced_through,
        dropped_from = gap.found,
        "the log has a gap, probably from a power failure; dropped everything after it. None of that was acknowledged, because it was never synced"
    );
    truncate_at_gap(db, &logs, &gap)
}

/// Reads from RocksDB's manifest the highest sequence number in tables, and the number of the first
/// write-ahead log that is still needed. The store is opened as a secondary instance, which changes
/// nothing. It is opened with only the empty `default` family, and with a log directory that
/// contains no logs. Opening the store read-only without logs does not work: RocksDB crashes if the
/// manifest names synced logs.
fn last_flushed_sequence_and_first_wal(db: &Path, no_logs: &Path) -> Result<(u64, u64), rocksdb::Error> {
    let mut options = Options::default();
    options.set_wal_dir(no_logs);
    // Discard RocksDB's log messages here. It repeats them, in its own log file, when the store is
    // really opened.
    options.set_info_logger(InfoLogger::new_callback_logger(LogLevel::Fatal, |_, _| {}));
    let db = DB::open_as_secondary(&options, db, no_logs)?;
    let first_log = db.property_int_value(properties::MIN_LOG_NUMBER_TO_KEEP)?;
    Ok((db.latest_sequence_number(), first_log.unwrap_or(0)))
}

/// The logs from this number on, oldest first.
fn list_logs_from(db: &Path, first: u64) -> Result<Vec<WalFile>, EngineError> {
    let fail = |error: io::Error| io_error("reading", db, &error);
    let mut logs = Vec::new();
    for entry in fs::read_dir(db).map_err(fail)? {
        let path = entry.map_err(fail)?.path();
        let number = path
            .file_name()
            .and_then(|name| name.to_str()?.strip_suffix(".log")?.parse().ok());
        if let Some(number) = number.filter(|number| *number >= first) {
            logs.push(WalFile { number, path });
        }
    }
    logs.sort_by_key(|log| log.number);
    Ok(logs)
}

/// The first gap in the sequence numbers of these write-ahead logs. After damage in a log, the
/// search continues with the next log. So does RocksDB, but only if that log begins with exactly
/// the next number.
fn find_gap(logs: &[WalFile], mut next: u64) -> Result<Option<SequenceGap>, EngineError> {
    for (log, WalFile { number, path }) in logs.iter().enumerate() {
        let fail = |error: io::Error| io_error("reading", path, &error);
        let mut batches = WalBatchReader::open(path, *number).map_err(fail)?;
        let mut keep_bytes = 0;
        while let Some(batch) = batches.next().map_err(fail)? {
            if batch.first > next {
                return Ok(Some(SequenceGap {
                    missing: next,
                    found: batch.first,
                    log,
                    keep_bytes,
                }));
            }
            next = next.max(batch.first.saturating_add(batch.count.into()));
            keep_bytes = batch.end;
        }
    }
    Ok(None)
}

/// Deletes the logs after the gap, newest first, and then truncates the log that has the gap. After
/// a crash in between, the gap is still there, so the next start finishes the work.
fn truncate_at_gap(db: &Path, logs: &[WalFile], gap: &SequenceGap) -> Result<(), EngineError> {
    let operation = "dropping what is behind a gap in the log";
    for log in logs[gap.log + 1..].iter().rev() {
        fs::remove_file(&log.path).map_err(|error| io_error(operation, &log.path, &error))?;
    }
    let path = &logs[gap.log].path;
    let cut = || -> io::Result<()> {
        if gap.keep_bytes == 0 {
            return fs::remove_file(path);
        }
        let file = File::options().write(true).open(path)?;
        file.set_len(gap.keep_bytes)?;
        file.sync_all()
    };
    cut()
        .and_then(|()| sync_directory(db))
        .map_err(|error| io_error(operation, path, &error))
}
