//! Bulk loading, for snapshots and restores.
//!
//! Sorted rows are first written to *staged tables*: files outside the store, which no view shows.
//! They survive a crash, each with a note from its writer, so an interrupted load can continue.
//! When all tables are there, the caller clears the families and ingests the tables. That links
//! files and copies no row, so each row is written to the disk once.

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_types::Family;

use crate::engine::{EngineError, Row};

/// A table that is complete and durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StagedTable {
    /// The number that the writer gave the table.
    pub number: u64,
    /// The family of the table's rows.
    pub family: Family,
    /// The table's size on disk.
    pub disk_bytes: u64,
    /// The metadata that the writer stored with the table.
    pub note: Bytes,
}

/// The memory limits of a bulk load. Callers buffer a table's rows until the table is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StagingLimits {
    /// The memory that the rows of one table should take.
    pub table_bytes: usize,
    /// How many tables should be written concurrently.
    pub tables_at_once: usize,
}

/// The staged tables of an engine. No method blocks its caller's thread. Every failure stops the
/// engine.
#[async_trait]
pub trait TableStaging: Send + Sync {
    /// The bulk load limits that suit this engine's memory budget and CPU cores.
    fn limits(&self) -> StagingLimits;

    /// Writes a staged table. `number` must differ from those of all other staged tables. There
    /// must be at least one row, and the keys must ascend. The table is durable when this returns.
    /// A crash before that keeps either the whole table with its metadata (`note`), or nothing.
    async fn stage(
        &self,
        number: u64,
        family: Family,
        rows: Vec<Row>,
        note: Bytes,
    ) -> Result<(), EngineError>;

    /// All staged tables, in the order of their numbers.
    async fn staged(&self) -> Result<Vec<StagedTable>, EngineError>;

    /// Deletes the staged tables numbered `from` and higher. The deletion is durable when this
    /// returns. A crash before that may keep any of them. Rows that were ingested stay in the
    /// store.
    async fn discard(&self, from: u64) -> Result<(), EngineError>;

    /// Deletes all rows of a family, in a time that does not depend on their number. Earlier views
    /// still see the rows. The deletion is durable when this returns. The family must not be
    /// written during the call.
    async fn clear(&self, family: Family) -> Result<(), EngineError>;

    /// Adds the rows of staged tables to the store, where they replace rows with the same key. The
    /// tables stay staged, so this can be repeated. Tables that overlap no stored row are not
    /// rewritten later, so [`clear`](TableStaging::clear) their family first.
    ///
    /// The rows are durable when this returns. An earlier crash may keep the rows of any subset of
    /// the tables. Writers are blocked during the call, so pass only a few tables at a time. A view
    /// that is taken during the call may see more of the rows later.
    async fn ingest(&self, tables: &[StagedTable]) -> Result<(), EngineError>;
}
