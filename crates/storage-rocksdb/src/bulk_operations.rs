//! Bulk operations: flush, ingest, clear and checkpoint. They block, so they run on blocking
//! threads.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use holdfast_storage::engine::{EngineError, Seq};
use holdfast_types::Family;
use parking_lot::RwLockWriteGuard;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{FlushOptions, IngestExternalFileOptions};

use crate::database::SharedDatabase;
use crate::errors::{io_error, rocks_error};
use crate::file_system::sync_directory;
use crate::layout::{self, Layout};
use crate::usage;

/// Writes the memtables of all families to disk, at one sequence number, and returns that number.
pub(crate) fn flush(core: &SharedDatabase) -> Result<Seq, EngineError> {
    // Hold the writers' lock to keep [`clear`] from running, because RocksDB fails a flush if one
    // of its column families is being cleared.
    let _among_writers = core.writers.read();
    flush_families(core)
}

fn flush_families(core: &SharedDatabase) -> Result<Seq, EngineError> {
    core.failure_state.check()?;
    let sequence = core.db.latest_sequence_number();
    let handles: Vec<_> = Family::ALL
        .into_iter()
        .map(|family| core.handle(family))
        .collect();
    let mut options = FlushOptions::default();
    options.set_wait(true);
    core.db
        .flush_cfs_opt(&handles.iter().collect::<Vec<_>>(), &options)
        .map_err(|error| core.failure_state.stop_on_rocks_error("flush", &error))?;
    core.mark
        .raise(sequence)
        .map_err(|error| core.failure_state.stop(error))?;
    Ok(Seq(sequence))
}

/// Flushes the memtables unless they are empty, as they normally are after recovery. An empty flush
/// is skipped because RocksDB would first wait until compaction has made space for one more table,
/// which never happens on a full disk.
pub(crate) fn flush_unless_empty(core: &SharedDatabase) -> Result<(), EngineError> {
    if usage::rows_in_memory(core)? > 0 {
        return flush_families(core).map(drop);
    }
    let raised = core.mark.raise(core.db.latest_sequence_number());
    raised.map_err(|error| core.failure_state.stop(error))
}

/// Blocks writers, and empties the write-ahead log by flushing. It also flushes once before it
/// blocks the writers, to keep their wait short.
fn block_writes_and_drain_wal(core: &SharedDatabase) -> Result<RwLockWriteGuard<'_, ()>, EngineError> {
    core.failure_state.check()?;
    flush_unless_empty(core)?;
    let alone = core.writers.write();
    core.failure_state.check()?;
    flush_unless_empty(core)?;
    Ok(alone)
}

/// Links tables into the store. RocksDB puts each into the lowest level in which it overlaps
/// nothing.
///
/// **No gap between two logs.** An ingest uses sequence numbers that appear in no log. If a log
/// from before the ingest and one from after it were both still needed, recovery would find a gap
/// between them. It would then drop the later log, synced or not ([`crate::wal_gap`]). So an ingest
/// may happen only when the current log is empty and all earlier ones are obsolete.
///
/// That also keeps the synced-through mark correct. Ingested tables have higher sequence numbers
/// than all earlier rows. If earlier rows were only in the log and the log was damaged, recovery
/// would still reach the mark's sequence number, and the loss would go unnoticed.
///
/// **One table at a time**, under a fixed name, so that the next start can find the table if this
/// ingest fails ([`restore_table_of_failed_ingest`]). RocksDB removes that name after the ingest.
pub(crate) fn ingest(
    core: &SharedDatabase,
    tables: impl Iterator<Item = (Family, PathBuf)>,
) -> Result<(), EngineError> {
    let _alone = block_writes_and_drain_wal(core)?;
    let mut options = IngestExternalFileOptions::default();
    options.set_move_files(true);
    let entering = core.layout.ingest_table_path();
    for (family, table) in tables {
        // While any snapshot exists, RocksDB would assign the table a sequence number, and later
        // rewrite the table to remove it. That is needed only if a view can read this family.
        options.set_snapshot_consistency(core.db.may_have_open_view(family));
        // A file system without hard links gets a copy.
        fs::hard_link(&table, &entering)
            .or_else(|error| match error.kind() {
                io::ErrorKind::Unsupported | io::ErrorKind::PermissionDenied => {
                    fs::copy(&table, &entering).and_then(|_| fs::File::open(&entering)?.sync_all())
                }
                _ => Err(error),
            })
            .map_err(|error| core.failure_state.stop(io_error("ingest", &table, &error)))?;
        core.db
            .ingest_external_file_cf_opts(&core.handle(family), &options, vec![&entering])
            .map_err(|error| core.failure_state.stop_on_rocks_error("ingest", &error))?;
    }
    // All rows, ingested or earlier, are in table files now. So this normally flushes nothing.
    flush_unless_empty(core)
}

/// Empties a column family by dropping and recreating it. Existing views keep seeing its old rows.
/// See [`crate::families`].
pub(crate) fn clear(core: &SharedDatabase, family: Family) -> Result<(), EngineError> {
    let _alone = block_writes_and_drain_wal(core)?;
    let files = core
        .db
        .get_column_family_metadata_cf(&core.handle(family))
        .file_count;
    if files == 0 && !core.db.may_have_open_view(family) {
        return Ok(());
    }
    core.db
        .recreate(family, &core.tuning.family_options(family))
        .map_err(|error| {
            core.failure_state
                .stop_on_rocks_error("clearing a family", &error)
        })
}

/// Restores a missing table from the copy that a failed ingest left behind. Returns whether there
/// was such a copy.
///
/// RocksDB links a table into the store, records it in the manifest and syncs the manifest. If the
/// sync fails, RocksDB removes the table from the store again, although the manifest may already
/// name it, and then the store does not open. The ingest directory still has the table, because
/// RocksDB removes it there only after a successful ingest. The table's second hard link is in the
/// staging directory. A third link means that the table is still in the store, so it is not the
/// missing one. If the wrong table is restored, RocksDB refuses it, because the manifest records
/// each table's identity.
pub(crate) fn restore_table_of_failed_ingest(layout: &Layout, missing: &Path) -> Result<bool, EngineError> {
    let entering = layout.ingest_table_path();
    match fs::metadata(&entering) {
        Ok(table) if table.nlink() <= 2 => {}
        Ok(_) => return Ok(false),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(io_error("putting back a table", &entering, &error)),
    }
    move_table(&entering, missing)?;
    tracing::warn!(table = %missing.display(), "restored a table that RocksDB removed after a failed ingest");
    Ok(true)
}

/// Undoes [`restore_table_of_failed_ingest`].
pub(crate) fn undo_table_restore(layout: &Layout, table: &Path) -> Result<(), EngineError> {
    move_table(table, &layout.ingest_table_path())
}

fn move_table(from: &Path, to: &Path) -> Result<(), EngineError> {
    let moved = fs::rename(from, to).and_then(|()| to.parent().map_or(Ok(()), sync_directory));
    moved.map_err(|error| io_error("putting back a table", to, &error))
}

/// Copies the current state into a new data directory. Tables are hard-linked where the file system
/// allows it.
///
/// If the checkpoint fails, this engine is unaffected, and the target is missing or incomplete. No
/// engine opens an incomplete target.
pub(crate) fn checkpoint(core: &SharedDatabase, target: &Path) -> Result<(), EngineError> {
    core.failure_state.check()?;
    let operation = "checkpoint";
    let fail = |error: io::Error| io_error(operation, target, &error);
    fs::create_dir_all(target).map_err(fail)?;
    if fs::read_dir(target).map_err(fail)?.next().is_some() {
        return Err(EngineError::Io {
            operation,
            message: format!("{} is not empty", target.display()),
        });
    }
    let sequence = core.db.latest_sequence_number();
    Checkpoint::new(&*core.db)
        .and_then(|checkpoint| checkpoint.create_checkpoint(layout::db_directory(target)))
        .map_err(|error| {
            // RocksDB has removed its files of the failed checkpoint. Remove the empty directory
            // too, or it could be opened as a new store.
            let _ = fs::remove_dir(target);
            rocks_error(operation, &error)
        })?;
    layout::init_directory(target, sequence)
}
