//! Bulk operations: flush, ingest and checkpoint. They block, so they run on blocking threads.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use holdfast_storage::engine::{Batch, EngineError, Row, Seq};
use holdfast_types::Family;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{FlushOptions, IngestExternalFileOptions, SstFileWriter};

use crate::database::Core;
use crate::errors::{io_error, rocks_error};
use crate::file_system::sync_directory;
use crate::layout::{self, Layout};
use crate::usage;
use crate::write::write_through;

/// Gives concurrent ingests distinct file names.
static TABLES: AtomicU64 = AtomicU64::new(0);

/// Writes the memory tables of all families to disk, at one sequence number, and returns that
/// number.
pub(crate) fn flush(core: &Core) -> Result<Seq, EngineError> {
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
        .map_err(|error| core.failure_state.stop_rocks("flush", &error))?;
    core.mark
        .raise(sequence)
        .map_err(|error| core.failure_state.stop(error))?;
    Ok(Seq(sequence))
}

/// Flushes what is in the memory tables after recovery. Normally they are empty, because RocksDB
/// flushes what it recovers. In that case no flush is requested: RocksDB would first wait until
/// compaction has made space for one more table, which never happens on a full disk.
pub(crate) fn flush_what_recovery_left(core: &Core) -> Result<(), EngineError> {
    if usage::rows_in_memory(core)? > 0 {
        return flush(core).map(drop);
    }
    core.mark.raise(core.db.latest_sequence_number())
}

/// Loads rows by building tables outside RocksDB and linking them into the store, one family after
/// the other.
///
/// **No gap between two logs.** An ingest uses sequence numbers that appear in no log. If a log
/// from before the ingest and one from after it were both still needed, recovery would find a gap
/// between them. It would then drop the later log, synced or not ([`crate::wal_gap`]). So an ingest
/// may happen only when the current log is empty and all earlier ones are obsolete.
///
/// RocksDB ensures this by a flush during the ingest, while it blocks writers, but only if the
/// memory tables hold a key in the ingested range. So [`touch`] puts one there. No batch may come
/// between the touch and the ingest of the last family, so writers wait. To keep that wait short,
/// everything else is flushed beforehand.
///
/// The flush during the ingest also keeps the synced-through mark correct. Ingested tables have
/// higher sequence numbers than all earlier rows. If earlier rows were only in the log and the log
/// was damaged, recovery would still reach the mark's sequence number, and the loss would go
/// unnoticed.
///
/// **One table at a time**, under a fixed name, so that the next start can find the table if this
/// ingest fails ([`put_back`]).
pub(crate) fn ingest(core: &Core, rows: Vec<(Family, Vec<Row>)>) -> Result<(), EngineError> {
    core.failure_state.check()?;
    let mut tables = Vec::new();
    for (family, rows) in &rows {
        if let Some((key, _)) = rows.first() {
            tables.push((*family, key, build_table(core, *family, rows)?));
        }
    }
    let Some((first_family, first_key, _)) = tables.first() else {
        return Ok(());
    };
    flush(core)?;

    let _alone = core.writers.write();
    touch(core, *first_family, first_key)?;
    let mut options = IngestExternalFileOptions::default();
    options.set_move_files(true);
    let entering = core.layout.entering_table();
    for (family, _, table) in &tables {
        fs::rename(table, &entering)
            .map_err(|error| core.failure_state.stop(io_error("ingest", table, &error)))?;
        core.db
            .ingest_external_file_cf_opts(core.handle(*family), &options, vec![&entering])
            .map_err(|error| core.failure_state.stop_rocks("ingest", &error))?;
    }
    // All earlier rows are in tables now, and so are the ingested ones.
    let sequence = core.db.latest_sequence_number();
    core.mark
        .raise(sequence)
        .map_err(|error| core.failure_state.stop(error))
}

/// Rewrites a row with its present value, or deletes one that does not exist. That changes nothing,
/// but puts the key into a memory table. If another flush removes it from there before the ingest,
/// that flush has emptied the log just as well, because nothing has been written since.
fn touch(core: &Core, family: Family, key: &Bytes) -> Result<(), EngineError> {
    let value = core
        .db
        .get_cf(core.handle(family), key)
        .map_err(|error| core.failure_state.stop_rocks("read", &error))?;
    let mut batch = Batch::default();
    match value {
        Some(value) => batch.put(family, key.clone(), value),
        None => batch.delete(family, key.clone()),
    }
    write_through(core, &batch)
}

/// Builds one table from the caller's rows. The rows are in memory, which limits the size of the
/// table.
fn build_table(core: &Core, family: Family, rows: &[Row]) -> Result<PathBuf, EngineError> {
    let fail = |error: rocksdb::Error| {
        core.failure_state
            .stop_rocks("building a table to ingest", &error)
    };
    let options = core.tuning.family(family);
    let number = TABLES.fetch_add(1, Ordering::Relaxed);
    let path = core
        .layout
        .ingest()
        .join(format!("{}-{number}.sst", family.name()));
    let mut writer = SstFileWriter::create(&options);
    writer.open(&path).map_err(fail)?;
    for (key, value) in rows {
        writer.put(key, value).map_err(fail)?;
    }
    // `finish` also syncs the file.
    writer.finish().map_err(fail)?;
    Ok(path)
}

/// Puts the table of a failed ingest in the place of a missing table. Returns whether there was
/// such a table.
///
/// RocksDB links a table into the store, records it in the manifest and syncs the manifest. If the
/// sync fails, RocksDB removes the table from the store again, although the manifest may already
/// name it, and then the store does not open. The ingest directory still has the table, because
/// RocksDB removes it there only after a successful ingest. If that table has a second hard link,
/// it is also in the store, so it is not the missing one. If it is another table, RocksDB refuses
/// it, because the manifest records each table's identity.
pub(crate) fn put_back(layout: &Layout, missing: &Path) -> Result<bool, EngineError> {
    let entering = layout.entering_table();
    match fs::metadata(&entering) {
        Ok(table) if table.nlink() == 1 => {}
        Ok(_) => return Ok(false),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(io_error("putting back a table", &entering, &error)),
    }
    move_table(&entering, missing)?;
    tracing::warn!(table = %missing.display(), "restored a table that RocksDB removed after a failed ingest");
    Ok(true)
}

/// Undoes [`put_back`].
pub(crate) fn take_away(layout: &Layout, table: &Path) -> Result<(), EngineError> {
    move_table(table, &layout.entering_table())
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
pub(crate) fn checkpoint(core: &Core, target: &Path) -> Result<(), EngineError> {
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
    Checkpoint::new(&core.db)
        .and_then(|checkpoint| checkpoint.create_checkpoint(layout::db_directory(target)))
        .map_err(|error| {
            // RocksDB has removed its own files. The empty directory that is left would open as a
            // new store.
            let _ = fs::remove_dir(target);
            rocks_error(operation, &error)
        })?;
    layout::lay_out(target, sequence)
}
