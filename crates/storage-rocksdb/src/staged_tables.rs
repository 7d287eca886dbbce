//! The files of staged tables ([`holdfast_storage::staging`]).
//!
//! Table 7 is `staged/7.sst`, built with the options of its family as for the last level. Its note
//! is `staged/7.note`: a CRC-32 of the rest, the family's number, and the writer's bytes. The note
//! is written once the table is durable, and deleted first. So a table counts only if it has a
//! valid note. Other files are what a crash has left, and are deleted by the next discard.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::thread::available_parallelism;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_storage::engine::{EngineError, Row};
use holdfast_storage::staging::{StagedTable, StagingLimits, TableStaging};
use holdfast_types::Family;
use rocksdb::SstFileWriter;

use crate::database::SharedDatabase;
use crate::errors::io_error;
use crate::file_system::sync_directory;
use crate::{RocksEngine, bulk_operations};

const TABLE_EXTENSION: &str = "sst";
const METADATA_EXTENSION: &str = "note";

/// The maximum size of a staged table. Larger tables would hardly reduce the number of files, and
/// an interrupted bulk load loses the tables that are still being built.
const TABLE_BYTES_MAX: u64 = 256 << 20;
/// The maximum number of tables that are built concurrently. Building a table takes only a few
/// times as long as reading its rows, so a single sender of rows cannot keep more threads busy.
const CONCURRENT_TABLE_BUILDS_MAX: usize = 8;

/// Computes the bulk load limits for a memory budget. Buffered rows may use the quarter of the
/// budget that is reserved for memtables, because those are idle during a bulk load.
pub(crate) fn limits_for_budget(memory_budget_bytes: u64) -> StagingLimits {
    let cpus = available_parallelism().map_or(2, usize::from);
    let tables_at_once = cpus.clamp(2, CONCURRENT_TABLE_BUILDS_MAX);
    // Leave room for one more table than are being built: the one whose rows are still being
    // buffered.
    let table_bytes = memory_budget_bytes / 4 / (tables_at_once as u64 + 1);
    StagingLimits {
        table_bytes: table_bytes.clamp(1 << 20, TABLE_BYTES_MAX) as usize,
        tables_at_once,
    }
}

#[async_trait]
impl TableStaging for RocksEngine {
    fn limits(&self) -> StagingLimits {
        self.staging_limits
    }

    async fn stage(
        &self,
        number: u64,
        family: Family,
        rows: Vec<Row>,
        note: Bytes,
    ) -> Result<(), EngineError> {
        self.run_blocking_task("staging a table", move |core| {
            build_table(
                core,
                &staged_file_path(core, number, TABLE_EXTENSION),
                family,
                rows,
            )?;
            in_staging_directory(core, "staging a table", |directory| {
                let content = [&[family as u8], &note[..]].concat();
                let mut file = File::create(staged_file_path(core, number, METADATA_EXTENSION))?;
                file.write_all(&[&crc32fast::hash(&content).to_be_bytes(), &content[..]].concat())?;
                file.sync_all()?;
                sync_directory(directory)
            })
        })
        .await
    }

    async fn staged(&self) -> Result<Vec<StagedTable>, EngineError> {
        let operation = "listing staged tables";
        self.run_blocking_task(operation, move |core| {
            in_staging_directory(core, operation, |directory| {
                let mut tables = Vec::new();
                for (number, note) in list_numbered_files(directory, METADATA_EXTENSION)? {
                    tables.extend(read_table_metadata(number, &note)?);
                }
                Ok(tables)
            })
        })
        .await
    }

    async fn discard(&self, from: u64) -> Result<(), EngineError> {
        let operation = "deleting staged tables";
        self.run_blocking_task(operation, move |core| {
            in_staging_directory(core, operation, |directory| {
                for extension in [METADATA_EXTENSION, TABLE_EXTENSION] {
                    let mut files = list_numbered_files(directory, extension)?;
                    files.retain(|(number, _)| *number >= from);
                    files.iter().try_for_each(|(_, path)| fs::remove_file(path))?;
                    if !files.is_empty() {
                        sync_directory(directory)?;
                    }
                }
                Ok(())
            })
        })
        .await
    }

    async fn clear(&self, family: Family) -> Result<(), EngineError> {
        self.run_blocking_task("clearing a family", move |core| {
            bulk_operations::clear(core, family)
        })
        .await
    }

    async fn ingest(&self, tables: &[StagedTable]) -> Result<(), EngineError> {
        let tables: Vec<_> = tables.iter().map(|table| (table.family, table.number)).collect();
        self.run_blocking_task("ingest", move |core| {
            let files = tables
                .iter()
                .map(|(family, number)| (*family, staged_file_path(core, *number, TABLE_EXTENSION)));
            bulk_operations::ingest(core, files)
        })
        .await
    }
}

fn staged_file_path(core: &SharedDatabase, number: u64, extension: &str) -> PathBuf {
    core.layout
        .staged_directory()
        .join(format!("{number}.{extension}"))
}

/// Calls `work` with the directory of the staged tables. A failure stops the engine.
fn in_staging_directory<T>(
    core: &SharedDatabase,
    operation: &'static str,
    work: impl FnOnce(&Path) -> io::Result<T>,
) -> Result<T, EngineError> {
    core.failure_state.check()?;
    let directory = core.layout.staged_directory();
    work(&directory).map_err(|error| core.failure_state.stop(io_error(operation, &directory, &error)))
}

/// The files with this extension, in the order of their numbers.
fn list_numbered_files(directory: &Path, extension: &str) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        if let Some(number) = number.filter(|_| path.extension().is_some_and(|is| is == extension)) {
            files.push((number, path));
        }
    }
    files.sort();
    Ok(files)
}

/// Reads the metadata file (`.note`) of a staged table. `None`: the file is incomplete, or the
/// table is missing.
fn read_table_metadata(number: u64, path: &Path) -> io::Result<Option<StagedTable>> {
    let stored = Bytes::from(fs::read(path)?);
    let family = stored
        .split_first_chunk()
        .filter(|(checksum, content)| crc32fast::hash(content).to_be_bytes() == **checksum)
        .and_then(|(_, content)| Family::from_u8(*content.first()?));
    let disk_bytes = match fs::metadata(path.with_extension(TABLE_EXTENSION)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        table => table?.len(),
    };
    Ok(family.map(|family| StagedTable {
        number,
        family,
        disk_bytes,
        note: stored.slice(5..),
    }))
}

fn build_table(
    core: &SharedDatabase,
    path: &Path,
    family: Family,
    rows: Vec<Row>,
) -> Result<(), EngineError> {
    core.failure_state.check()?;
    // Create a new file: an existing one may be a hard link to a table in the store, which must not
    // be overwritten.
    let created = File::create_new(path);
    created.map_err(|error| core.failure_state.stop(io_error("staging a table", path, &error)))?;
    let options = core.tuning.family_options(family);
    let mut writer = SstFileWriter::create(&options);
    let mut build = || {
        writer.open(path)?;
        for (key, value) in &rows {
            writer.put(key, value)?;
        }
        // `finish` also syncs the file.
        writer.finish()
    };
    build().map_err(|error| {
        core.failure_state
            .stop_on_rocks_error("building a table to ingest", &error)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_counts_only_with_a_whole_note() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("7.note");
        // The stored form must never change.
        let stored = b"\xdd\x5b\x74\xd5\x04note";
        fs::write(&path, stored).unwrap();
        assert_eq!(
            read_table_metadata(7, &path).unwrap(),
            None,
            "the table is missing"
        );
        fs::write(path.with_extension(TABLE_EXTENSION), "rows").unwrap();
        let table = StagedTable {
            number: 7,
            family: Family::Claim,
            disk_bytes: 4,
            note: "note".into(),
        };
        assert_eq!(read_table_metadata(7, &path).unwrap(), Some(table));
        for length in 0..stored.len() {
            fs::write(&path, &stored[..length]).unwrap();
            assert_eq!(read_table_metadata(7, &path).unwrap(), None, "{length} bytes");
        }
    }

    /// Ingested tables must land in the last level without a sequence number. Otherwise compaction
    /// would write all rows again.
    #[tokio::test]
    async fn an_install_links_its_tables_into_the_last_level() {
        use std::os::unix::fs::MetadataExt;

        use holdfast_storage::engine::{Batch, Engine};

        let directory = tempfile::tempdir().unwrap();
        let options = crate::OpenOptions {
            ballast_bytes: 0,
            ..crate::OpenOptions::new(directory.path())
        };
        let engine = RocksEngine::open(options).unwrap();
        let mut old = Batch::default();
        old.put(Family::Account, "a", "old");
        old.put(Family::Account, "z", "old");
        engine.write(old).unwrap();
        let _of_a_reader = engine.view();
        for (number, key) in [(0, "b"), (1, "c")] {
            let rows = vec![(key.into(), "new".into())];
            engine
                .stage(number, Family::Account, rows, Bytes::new())
                .await
                .unwrap();
        }
        engine.clear(Family::Account).await.unwrap();
        let sequence = engine.core.db.latest_sequence_number();
        engine.ingest(&engine.staged().await.unwrap()).await.unwrap();
        assert_eq!(engine.core.db.latest_sequence_number(), sequence);

        let core = &engine.core;
        let levels: Vec<_> = core
            .db
            .live_files()
            .unwrap()
            .iter()
            .map(|table| table.level)
            .collect();
        assert_eq!(levels, [6, 6]);
        assert_eq!(
            fs::metadata(staged_file_path(core, 0, TABLE_EXTENSION))
                .unwrap()
                .nlink(),
            2
        );
    }

    #[test]
    fn the_rows_in_memory_stay_within_the_budget() {
        for budget in [64 << 20, 512 << 20, 100 << 30] {
            let limits = limits_for_budget(budget);
            assert!((limits.table_bytes * (limits.tables_at_once + 1)) as u64 <= budget / 4);
        }
    }
}
