//! Turns the sorted rows of a whole state into staged tables, and these into the state. Snapshots
//! and restores both load their rows this way ([`holdfast_storage::staging`]).
//!
//! Tables are numbered from 0 in the order of their rows, and several are written concurrently. The
//! note stored with each table has the *source* of the rows and the table's last row. After a
//! crash, the load resumes after the last table of the gapless sequence from 0.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_markers::{crash_point, reached};
use holdfast_storage::engine::{Engine, EngineError, Row};
use holdfast_storage::staging::StagedTable;
use holdfast_types::Family;
use tokio::task::JoinHandle;

use crate::disk::codec::{self, StagedTableMetadata};
use crate::snapshot::IncomingSnapshotProgress;

/// Number of tables that are ingested at a time. Each ingestion blocks writes.
const TABLES_PER_INGEST: usize = 8;

/// A bulk load of rows into staged tables. Its futures may be dropped at any point, and the load
/// can then continue.
pub(crate) struct Stager {
    engine: Arc<dyn Engine>,
    source: String,
    /// The number of tables that are written or being written.
    tables: u64,
    /// The tables that are being written, oldest first.
    writing: VecDeque<JoinHandle<Result<(), EngineError>>>,
    /// The rows of the next table, and the memory that they take.
    waiting: Vec<Row>,
    waiting_bytes: usize,
    rows: u64,
    last_row: Option<(Family, Bytes)>,
}

impl Stager {
    /// Resumes staging the rows of the snapshot or backup that `source` identifies, or starts from
    /// the first row. The same `source` must always yield the same rows. All other staged tables
    /// are deleted. No other `Stager` may be writing tables.
    pub(crate) async fn resume(engine: Arc<dyn Engine>, source: &str) -> Result<Self, EngineError> {
        let staged = engine.staging().staged().await?;
        let mut stager = Stager {
            engine,
            source: source.to_owned(),
            tables: 0,
            writing: VecDeque::new(),
            waiting: Vec::new(),
            waiting_bytes: 0,
            rows: 0,
            last_row: None,
        };
        for table in staged {
            let note = codec::decode::<StagedTableMetadata>(&table.note).ok();
            let Some(note) = note.filter(|note| note.source == source && table.number == stager.tables)
            else {
                break;
            };
            reached!("staging.table-kept");
            stager.tables += 1;
            stager.rows = note.rows;
            stager.last_row = Some((table.family, note.last_key.into()));
        }
        stager.engine.staging().discard(stager.tables).await?;
        Ok(stager)
    }

    pub(crate) fn source(&self) -> &str {
        &self.source
    }

    /// The number of rows so far.
    pub(crate) fn rows(&self) -> u64 {
        self.rows
    }

    /// The row after which the load continues.
    pub(crate) fn last_row(&self) -> Option<(Family, Bytes)> {
        self.last_row.clone()
    }

    /// Adds the next rows. Families and keys must ascend. Waits while too many tables are being
    /// written.
    pub(crate) async fn add(&mut self, family: Family, rows: Vec<Row>) -> Result<(), EngineError> {
        let Some((last_key, _)) = rows.last() else {
            return Ok(());
        };
        let is_full = self.waiting_bytes >= self.engine.staging().limits().table_bytes;
        if is_full || self.last_row.as_ref().is_some_and(|(last, _)| *last != family) {
            self.write_table().await?;
        }
        self.last_row = Some((family, Bytes::copy_from_slice(last_key)));
        self.rows += rows.len() as u64;
        let bytes = rows
            .iter()
            .map(|(key, value)| size_of::<Row>() + key.len() + value.len());
        self.waiting_bytes += bytes.sum::<usize>();
        self.waiting.extend(rows);
        Ok(())
    }

    /// Makes all rows durable, and returns the number of tables.
    pub(crate) async fn finish(&mut self) -> Result<u64, EngineError> {
        self.write_table().await?;
        self.limit_tables_in_flight(0).await?;
        Ok(self.tables)
    }

    /// Begins to write the buffered rows to a table file, if there are any.
    async fn write_table(&mut self) -> Result<(), EngineError> {
        let Some((family, last_key)) = self.last_row().filter(|_| !self.waiting.is_empty()) else {
            return Ok(());
        };
        let at_once = self.engine.staging().limits().tables_at_once;
        self.limit_tables_in_flight(at_once - 1).await?;
        let note = codec::encode(&StagedTableMetadata {
            source: self.source.clone(),
            rows: self.rows,
            last_key: last_key.to_vec(),
        });
        let (engine, number) = (self.engine.clone(), self.tables);
        let rows = std::mem::take(&mut self.waiting);
        let writing = async move { engine.staging().stage(number, family, rows, note).await };
        self.writing.push_back(tokio::spawn(writing));
        self.waiting_bytes = 0;
        self.tables += 1;
        Ok(())
    }

    /// Waits until at most this many tables are being written.
    pub(crate) async fn limit_tables_in_flight(&mut self, tables: usize) -> Result<(), EngineError> {
        while self.writing.len() > tables {
            let written = (&mut self.writing[0]).await;
            self.writing.pop_front();
            written.map_err(|error| EngineError::Io {
                operation: "staging a table",
                message: error.to_string(),
            })??;
        }
        Ok(())
    }
}

/// The disk has too little free space for a snapshot or a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the state needs {} MiB of disk space, and only {} MiB are free; free some space, or use a larger disk",
    needed_bytes.div_ceil(1 << 20),
    free_bytes >> 20
)]
pub struct NotEnoughDiskSpace {
    /// The approximate disk space that the snapshot or backup needs.
    pub needed_bytes: u64,
    /// The free disk space, including the space that an earlier attempt's staged tables occupy.
    pub free_bytes: u64,
}

/// Checks that the disk has `needed_bytes` free for a snapshot or a backup. Staged tables count as
/// free space, because they are either reused or deleted first.
pub(crate) async fn check_disk_space(
    engine: &dyn Engine,
    needed_bytes: u64,
) -> Result<Result<(), NotEnoughDiskSpace>, EngineError> {
    let staged = engine.staging().staged().await?;
    let staged_bytes: u64 = staged.iter().map(|table| table.disk_bytes).sum();
    let free_bytes = engine.usage()?.disk_free_bytes;
    Ok(match free_bytes.map(|free| free.saturating_add(staged_bytes)) {
        Some(free_bytes) if free_bytes < needed_bytes => Err(NotEnoughDiskSpace {
            needed_bytes,
            free_bytes,
        }),
        _ => Ok(()),
    })
}

/// Replaces all rows of the state with those in the staged tables, of which there must be `tables`.
/// This is not atomic, so the caller must repeat it after a crash. The tables stay staged.
pub(crate) async fn replace_state(
    engine: &dyn Engine,
    tables: u64,
    progress: &IncomingSnapshotProgress,
) -> Result<(), EngineError> {
    let tables = clear_state(engine, tables, progress).await?;
    ingest(engine, &tables, progress).await
}

/// Clears the state's families, the first step of [`replace_state`]. Returns the staged tables.
/// Deletes nothing if one of them is missing.
pub(super) async fn clear_state(
    engine: &dyn Engine,
    tables: u64,
    progress: &IncomingSnapshotProgress,
) -> Result<Vec<StagedTable>, EngineError> {
    let staged = engine.staging().staged().await?;
    if !staged.iter().map(|table| table.number).eq(0..tables) {
        let found = staged.len();
        return Err(engine.condemn(format!(
            "a state of {tables} tables is being installed, but {found} tables are staged"
        )));
    }
    for family in Family::STATE {
        engine.staging().clear(family).await?;
        progress.count_step();
    }
    Ok(staged)
}

/// Ingests the staged tables, the second step of [`replace_state`].
pub(super) async fn ingest(
    engine: &dyn Engine,
    tables: &[StagedTable],
    progress: &IncomingSnapshotProgress,
) -> Result<(), EngineError> {
    // Even a small state is ingested in several steps, so that tests can crash between them.
    let at_a_time = tables.len().div_ceil(2).clamp(1, TABLES_PER_INGEST);
    let mut done = 0;
    for some in tables.chunks(at_a_time) {
        engine.staging().ingest(some).await?;
        done += some.len();
        progress.set_installed_fraction(done as f64 / tables.len() as f64);
        crash_point!("install.partly-ingested").await;
    }
    Ok(())
}

#[cfg(all(test, not(madsim)))]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::time::Duration;

    use holdfast_storage_testing::faulty::FaultyDisk;
    use holdfast_types::ShardId;

    use super::*;
    use crate::snapshot::ChunkedRowScan;

    /// Enough rows for a dozen tables.
    fn state() -> Vec<(Family, Row)> {
        let value = Bytes::from(vec![7; 100_000]);
        let rows = (0..18_u8).map(|n| (Bytes::from(vec![n]), value.clone()));
        let of = |family| rows.clone().map(move |row| (family, row));
        of(Family::Account).chain(of(Family::Claim)).collect()
    }

    /// Loads the state. Returns the number of rows that were there already.
    async fn load(engine: Arc<dyn Engine>, source: &str) -> Result<usize, EngineError> {
        let mut stager = Stager::resume(engine.clone(), source).await?;
        let (kept, after) = (stager.rows(), stager.last_row());
        for (family, row) in state() {
            if Some((family, row.0.clone())) > after {
                stager.add(family, vec![row]).await?;
            }
        }
        assert_eq!(stager.rows(), 36);
        replace_state(
            &*engine,
            stager.finish().await?,
            &IncomingSnapshotProgress::default(),
        )
        .await?;
        Ok(kept as usize)
    }

    #[tokio::test(start_paused = true)]
    async fn a_load_continues_after_a_crash_at_any_moment() {
        let mut kept = std::collections::BTreeSet::new();
        for seed in 0..80 {
            let disk = FaultyDisk::new(seed);
            // With random sync delays, tables are completed out of order.
            disk.configure(|faults| faults.sync_jitter = Duration::from_millis(20));
            let loading = load(Arc::new(disk.open().unwrap()), "one");
            drop(tokio::time::timeout(Duration::from_millis(2 * seed), loading).await);
            disk.crash();
            kept.insert(load(Arc::new(disk.open().unwrap()), "one").await.unwrap());

            let mut walk = ChunkedRowScan::new(disk.written(), ShardId(0));
            let chunks = std::iter::from_fn(|| walk.next_chunk().unwrap());
            let rows = chunks.flat_map(|(family, rows)| rows.into_iter().map(move |row| (family, row)));
            assert!(rows.eq(state()), "seed {seed}");
        }
        assert!(kept.len() > 6 && kept.contains(&36), "{kept:?}");
    }

    #[tokio::test]
    async fn tables_of_another_source_are_not_used() {
        let engine = Arc::new(FaultyDisk::new(1).open().unwrap());
        load(engine.clone(), "one").await.unwrap();
        assert_eq!(load(engine, "another").await.unwrap(), 0);
    }

    #[tokio::test]
    async fn a_missing_table_is_damage_and_no_row_is_deleted() {
        let disk = FaultyDisk::new(1);
        let engine = Arc::new(disk.open().unwrap());
        load(engine.clone(), "one").await.unwrap();
        engine.staging().discard(11).await.unwrap();
        let replaced = replace_state(&*engine, 12, &IncomingSnapshotProgress::default()).await;
        assert!(matches!(replaced, Err(EngineError::Damaged { .. })));
        assert!(disk.written().get(Family::Claim, &[17]).unwrap().is_some());
    }

    #[tokio::test]
    async fn staged_tables_count_as_room() {
        let disk = FaultyDisk::new(1);
        disk.configure(|faults| faults.capacity_bytes = Some(3 << 20));
        let engine = Arc::new(disk.open().unwrap());
        let mut stager = Stager::resume(engine.clone(), "one").await.unwrap();
        let row = (Bytes::from("key"), Bytes::from(vec![0; 2 << 20]));
        stager.add(Family::Account, vec![row]).await.unwrap();
        stager.finish().await.unwrap();
        assert_eq!(check_disk_space(&*engine, 3 << 20).await.unwrap(), Ok(()));
        let refused = check_disk_space(&*engine, 5 << 20).await.unwrap().unwrap_err();
        let told = refused.to_string();
        assert!(
            told.contains("needs 5 MiB") && told.contains("only 3 MiB"),
            "{told}"
        );
    }
}
