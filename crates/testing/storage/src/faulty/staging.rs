//! The staged tables of a simulated disk.
//!
//! Each step on one table takes as long as a sync, and can fail like one. Steps on several tables
//! come in random order, so a crash keeps any subset of them.

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_types::Family;

use super::FaultyEngine;
use super::remnants::row_contains;
use holdfast_storage::engine::{EngineError, Row};
use holdfast_storage::staging::{StagedTable, StagingLimits, TableStaging};

/// A staged table with its rows.
pub(super) struct StoredTable {
    table: StagedTable,
    rows: Vec<Row>,
    /// Whether the table was ingested. If so, it shares its disk space with the store.
    is_ingested: bool,
}

impl StoredTable {
    /// Whether a row or the table's metadata (`note`) contains these bytes.
    pub(super) fn contains(&self, bytes: &[u8]) -> bool {
        let mut rows = self.rows.iter();
        row_contains(&[], &self.table.note, bytes) || rows.any(|(key, value)| row_contains(key, value, bytes))
    }

    /// The disk space that the table takes in addition to the store's files.
    pub(super) fn extra_disk_bytes(&self) -> u64 {
        if self.is_ingested {
            0
        } else {
            self.table.disk_bytes
        }
    }
}

impl FaultyEngine {
    /// Picks a random table from `numbers`, removes its number, and waits as long as a sync takes.
    async fn take_random_table_after_delay(
        &self,
        numbers: &mut Vec<u64>,
    ) -> Result<Option<u64>, EngineError> {
        let count = numbers.len() as u64;
        if count == 0 {
            return self.disk().map(|_| None);
        }
        let next = self.disk()?.random_below(count);
        self.sync_non_wal_file().await?;
        Ok(Some(numbers.swap_remove(next as usize)))
    }
}

#[async_trait]
impl TableStaging for FaultyEngine {
    fn limits(&self) -> StagingLimits {
        // Small limits, so that even the small states of tests need several tables.
        StagingLimits {
            table_bytes: 256 << 10,
            tables_at_once: 3,
        }
    }

    async fn stage(
        &self,
        number: u64,
        family: Family,
        rows: Vec<Row>,
        note: Bytes,
    ) -> Result<(), EngineError> {
        assert!(!rows.is_empty() && rows.is_sorted_by(|one, next| one.0 < next.0));
        self.sync_non_wal_file().await?;
        let bytes = rows.iter().map(|(key, value)| key.len() + value.len());
        let table = StagedTable {
            number,
            family,
            disk_bytes: bytes.sum::<usize>() as u64,
            note,
        };
        let room = self.disk()?.check_free_space(table.disk_bytes);
        room.map_err(|error| self.stop_with_error(error))?;
        let stored = StoredTable {
            table,
            rows,
            is_ingested: false,
        };
        let replaced = self.disk()?.staged.insert(number, stored);
        assert!(replaced.is_none(), "table {number} was staged twice");
        Ok(())
    }

    async fn staged(&self) -> Result<Vec<StagedTable>, EngineError> {
        let disk = self.disk()?;
        Ok(disk.staged.values().map(|stored| stored.table.clone()).collect())
    }

    async fn discard(&self, from: u64) -> Result<(), EngineError> {
        let mut numbers = self.disk()?.staged.range(from..).map(|(n, _)| *n).collect();
        while let Some(number) = self.take_random_table_after_delay(&mut numbers).await? {
            self.disk()?.staged.remove(&number);
        }
        Ok(())
    }

    async fn clear(&self, family: Family) -> Result<(), EngineError> {
        if !self.disk()?.current.table(family).rows.is_empty() {
            self.sync_non_wal_file().await?;
        }
        self.disk()?.clear(family);
        Ok(())
    }

    async fn ingest(&self, tables: &[StagedTable]) -> Result<(), EngineError> {
        let mut numbers = tables.iter().map(|table| table.number).collect();
        while let Some(number) = self.take_random_table_after_delay(&mut numbers).await? {
            let mut disk = self.disk()?;
            let stored = disk
                .staged
                .get_mut(&number)
                .expect("only staged tables are ingested");
            stored.is_ingested = true;
            let (family, rows) = (stored.table.family, stored.rows.clone());
            disk.ingest(family, rows);
        }
        Ok(())
    }
}
