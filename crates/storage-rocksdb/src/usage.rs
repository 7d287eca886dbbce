//! Measures what the engine uses: for callers ([`Usage`]) and as gauges.

use std::ffi::CStr;
use std::fs;
use std::sync::atomic::Ordering;

use holdfast_storage::engine::{EngineError, Usage, WriteStallState};
use holdfast_types::Family;
use metrics::gauge;
use rocksdb::properties;

use crate::database::SharedDatabase;
use crate::errors::{io_error, rocks_error};
use crate::file_system::disk_space_at;
use crate::metric_definitions::{
    ROCKSDB_BACKGROUND_ERRORS, ROCKSDB_DISK_BYTES, ROCKSDB_DISK_FREE_BYTES, ROCKSDB_DISK_TOTAL_BYTES,
    ROCKSDB_FAMILY_BYTES, ROCKSDB_MEMORY_BYTES, ROCKSDB_PENDING_COMPACTION_BYTES,
    ROCKSDB_RUNNING_COMPACTIONS, ROCKSDB_RUNNING_FLUSHES, ROCKSDB_STALL, ROCKSDB_VIEWS, ROCKSDB_WAL_BYTES,
};
use crate::tuning::STALL_THRESHOLDS;

/// The size of the blob files in use.
const LIVE_BLOB_FILE_SIZE: &CStr = c"rocksdb.live-blob-file-size";

/// Measures the usage. Failures do not stop the engine, because the stored rows do not depend on
/// these numbers.
fn measure(core: &SharedDatabase) -> Result<Usage, EngineError> {
    let mut families = Vec::with_capacity(Family::ALL.len());
    let mut disk_bytes = 0;
    for family in Family::ALL {
        let files = family_property(core, family, properties::LIVE_SST_FILES_SIZE)?
            + family_property(core, family, LIVE_BLOB_FILE_SIZE)?;
        let memory = family_property(core, family, properties::CUR_SIZE_ALL_MEM_TABLES)?;
        disk_bytes += files;
        families.push((family, files + memory));
    }
    let disk = disk_space_at(core.layout.root())?;
    Ok(Usage {
        families,
        disk_bytes,
        wal_bytes: core.wal_bytes.load(Ordering::Relaxed),
        // Memtables, indexes and filters are charged to the cache.
        memory_bytes: core.tuning.cache.get_usage() as u64,
        disk_free_bytes: Some(disk.free_bytes),
        disk_total_bytes: Some(disk.total_bytes),
    })
}

/// Whether RocksDB slows down or blocks writers.
pub(crate) fn write_stall_state(core: &SharedDatabase) -> WriteStallState {
    if database_property(core, properties::IS_WRITE_STOPPED) > 0 {
        WriteStallState::Stopped
    } else if database_property(core, properties::ACTUAL_DELAYED_WRITE_RATE) > 0 {
        WriteStallState::Slow
    } else {
        WriteStallState::None
    }
}

/// How close the most backlogged family is to a write stall. See `Engine::backlog`.
pub(crate) fn compaction_backlog_ratio(core: &SharedDatabase) -> f64 {
    let mut most = f64::from(write_stall_state(core) != WriteStallState::None);
    for family in Family::ALL {
        for (property, usual, near_stall) in STALL_THRESHOLDS {
            // Ignore a property that cannot be read, because `measure_and_publish` reports that
            // error.
            let now = family_property(core, family, property).unwrap_or(0);
            most = most.max(now.saturating_sub(usual) as f64 / (near_stall - usual) as f64);
        }
    }
    most
}

/// How many flushes and compactions have failed since the engine was opened.
pub(crate) fn background_error_count(core: &SharedDatabase) -> u64 {
    database_property(core, properties::BACKGROUND_ERRORS)
}

/// Measures the usage and sets the gauges.
pub(crate) fn measure_and_publish(core: &SharedDatabase) -> Result<Usage, EngineError> {
    let usage = measure(core)?;
    for (family, bytes) in &usage.families {
        gauge!(ROCKSDB_FAMILY_BYTES, "family" => family.name()).set(*bytes as f64);
    }
    gauge!(ROCKSDB_DISK_BYTES).set(usage.disk_bytes as f64);
    gauge!(ROCKSDB_WAL_BYTES).set(usage.wal_bytes as f64);
    gauge!(ROCKSDB_MEMORY_BYTES).set(usage.memory_bytes as f64);
    if let (Some(free), Some(total)) = (usage.disk_free_bytes, usage.disk_total_bytes) {
        gauge!(ROCKSDB_DISK_FREE_BYTES).set(free as f64);
        gauge!(ROCKSDB_DISK_TOTAL_BYTES).set(total as f64);
    }
    gauge!(ROCKSDB_STALL).set(match write_stall_state(core) {
        WriteStallState::None => 0.0,
        WriteStallState::Slow => 1.0,
        WriteStallState::Stopped => 2.0,
    });

    let mut pending_bytes = 0;
    for family in Family::ALL {
        pending_bytes += family_property(core, family, properties::ESTIMATE_PENDING_COMPACTION_BYTES)?;
    }
    gauge!(ROCKSDB_PENDING_COMPACTION_BYTES).set(pending_bytes as f64);
    for (name, property) in [
        (ROCKSDB_VIEWS, properties::NUM_SNAPSHOTS),
        (ROCKSDB_BACKGROUND_ERRORS, properties::BACKGROUND_ERRORS),
        (ROCKSDB_RUNNING_FLUSHES, properties::NUM_RUNNING_FLUSHES),
        (ROCKSDB_RUNNING_COMPACTIONS, properties::NUM_RUNNING_COMPACTIONS),
    ] {
        gauge!(name).set(database_property(core, property) as f64);
    }
    Ok(usage)
}

/// How many rows and deletions are in memtables.
pub(crate) fn rows_in_memory(core: &SharedDatabase) -> Result<u64, EngineError> {
    let mut rows = 0;
    for family in Family::ALL {
        for property in [
            properties::NUM_ENTRIES_ACTIVE_MEM_TABLE,
            properties::NUM_ENTRIES_IMM_MEM_TABLES,
        ] {
            rows += family_property(core, family, property)?;
        }
    }
    Ok(rows)
}

/// The size of the values in a family's blob files that tables still refer to.
pub(crate) fn referenced_blob_bytes(core: &SharedDatabase, family: Family) -> Result<u64, EngineError> {
    let garbage = family_property(core, family, c"rocksdb.live-blob-file-garbage-size")?;
    Ok(family_property(core, family, LIVE_BLOB_FILE_SIZE)?.saturating_sub(garbage))
}

/// Reads a property; a missing one counts as 0.
pub(crate) fn database_property(core: &SharedDatabase, property: &CStr) -> u64 {
    core.db.property_int_value(property).ok().flatten().unwrap_or(0)
}

fn family_property(core: &SharedDatabase, family: Family, property: &CStr) -> Result<u64, EngineError> {
    core.db
        .property_int_value_cf(&core.handle(family), property)
        .map(|value| value.unwrap_or(0))
        .map_err(|error| rocks_error("reading RocksDB's properties", &error))
}

/// Lists the store's files, and returns the number of tables and blob files. It also updates
/// `wal_bytes` with the size of all write-ahead logs, including those kept for recycling. The
/// listing takes longer with more data, so it is not part of [`measure_and_publish`].
pub(crate) fn measure_and_count_files(core: &SharedDatabase) -> Result<u64, EngineError> {
    let directory = core.layout.db();
    let entries = fs::read_dir(&directory).map_err(|error| io_error("listing", &directory, &error))?;
    let (mut wal_bytes, mut tables) = (0, 0);
    for entry in entries.filter_map(Result::ok) {
        match entry.path().extension().and_then(|is| is.to_str()) {
            // A file may have been deleted since it was listed.
            Some("log") => wal_bytes += entry.metadata().map_or(0, |metadata| metadata.len()),
            Some("sst" | "blob") => tables += 1,
            _ => {}
        }
    }
    core.wal_bytes.store(wal_bytes, Ordering::Relaxed);
    Ok(tables)
}
