//! Views: RocksDB snapshots that own their database.
//!
//! A snapshot borrows its database, but a view must not borrow its engine. `self_cell` stores both
//! together, so the database stays open until the last view is dropped.
//!
//! A runtime thread first looks in memory, including the [page cache](crate::page_cache). It
//! involves another thread only if it needs the disk ([`crate::blocking`]). Other threads read
//! directly, which avoids a second lookup.

use std::ops::Bound;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_storage::engine::{Direction, EngineError, NonBlockingRead, Row, View};
use holdfast_types::Family;
use rocksdb::{ErrorKind, ReadOptions, ReadTier, SnapshotWithThreadMode};
use self_cell::self_cell;

use crate::blocking::{run_blocking, thread_may_block};
use crate::database::SharedDatabase;
use crate::families::{Db, FamilyHandles};
use crate::page_cache;
use crate::scan::Scan;

/// A snapshot and its read options, which are built once for all reads.
struct ReadSnapshot<'a> {
    snapshot: SnapshotWithThreadMode<'a, Db>,
    families: FamilyHandles<'a>,
    options: ReadOptions,
    /// Options for reads that use only memory, and fail instead of reading from disk.
    memory_only: ReadOptions,
}

impl<'a> ReadSnapshot<'a> {
    fn new(core: &'a SharedDatabase) -> Self {
        let snapshot = core.db.snapshot();
        let options = || {
            let mut options = ReadOptions::default();
            options.set_snapshot(&snapshot);
            options
        };
        let mut memory_only = options();
        memory_only.set_read_tier(ReadTier::BlockCache);
        ReadSnapshot {
            options: options(),
            memory_only,
            families: core.db.families(),
            snapshot,
        }
    }
}

self_cell! {
    struct OwnedSnapshot {
        owner: Arc<SharedDatabase>,
        #[covariant]
        dependent: ReadSnapshot,
    }
}

/// A consistent snapshot of the store.
#[derive(Clone)]
pub(crate) struct RocksView {
    pinned: Arc<OwnedSnapshot>,
}

impl RocksView {
    /// Takes a snapshot of the current state.
    pub(crate) fn new(core: Arc<SharedDatabase>) -> Self {
        Self {
            pinned: Arc::new(OwnedSnapshot::new(core, |core| ReadSnapshot::new(core))),
        }
    }

    fn database(&self) -> &SharedDatabase {
        self.pinned.borrow_owner()
    }

    fn snapshot(&self) -> &ReadSnapshot<'_> {
        self.pinned.borrow_dependent()
    }

    fn read(
        &self,
        family: Family,
        key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<Bytes>, rocksdb::Error> {
        let core = self.database();
        let value = core
            .db
            .get_pinned_cf_opt(self.snapshot().families.get(family), key, options);
        value.map(|value| value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn new_scan(
        &self,
        family: Family,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> Scan<'_> {
        let ReadSnapshot {
            snapshot, families, ..
        } = self.snapshot();
        Scan::new(
            self.database(),
            snapshot,
            families.get(family),
            from,
            to,
            direction,
        )
    }

    fn scan_unless_stopped<'v>(
        &self,
        scan: Scan<'v>,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        match self.database().failure_state.check() {
            Ok(()) => Box::new(scan),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    }

    /// Reads a row, blocking the thread if that needs disk I/O.
    fn read_blocking(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.database().failure_state.check()?;
        let found = self.read(family, key, &self.snapshot().options);
        found.map_err(|error| {
            self.database()
                .failure_state
                .stop_on_rocks_error("reading a row", &error)
        })
    }
}

/// With at least this many keys, a batched lookup is slow even from memory. So the cost of moving
/// the thread's other tasks to another thread hardly matters.
const MULTI_GET_ROWS_MIN: usize = 64;

#[async_trait]
impl View for RocksView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if thread_may_block() {
            return self.read_blocking(family, key);
        }
        match self.get_non_blocking(family, key)? {
            NonBlockingRead::Known(value) => Ok(value),
            NonBlockingRead::NeedsFile => run_blocking(|| self.read_blocking(family, key)),
        }
    }

    fn get_non_blocking(&self, family: Family, key: &[u8]) -> Result<NonBlockingRead, EngineError> {
        let core = self.database();
        core.failure_state.check()?;
        if core.open_tables.are_all_open(family)
            && let Some(read) =
                page_cache::without_disk_wait(|| self.read(family, key, &self.snapshot().options))
        {
            // Treat any error as a cache miss. A real failure recurs in the blocking read that
            // follows, which then stops the engine.
            return Ok(read.map_or(NonBlockingRead::NeedsFile, NonBlockingRead::Known));
        }
        match self.read(family, key, &self.snapshot().memory_only) {
            // In a memory-only read, RocksDB sometimes returns an empty value for a row that is
            // only on disk.
            Ok(Some(value)) if value.is_empty() => Ok(NonBlockingRead::NeedsFile),
            Ok(value) => Ok(NonBlockingRead::Known(value)),
            Err(error) if error.kind() == ErrorKind::Incomplete => Ok(NonBlockingRead::NeedsFile),
            Err(error) => Err(core.failure_state.stop_on_rocks_error("reading a row", &error)),
        }
    }

    async fn fetch(&self, rows: &[(Family, Bytes)]) -> Result<Vec<Option<Bytes>>, EngineError> {
        let core = self.database();
        core.failure_state.check()?;
        let view = self.clone();
        let read = move |(family, key): &(Family, Bytes)| view.read_blocking(*family, key);
        let values = core.readers.read_all(rows, read).await;
        let values = values.ok_or_else(|| EngineError::Stopped {
            message: "a thread that reads rows has ended".into(),
        })?;
        values.into_iter().collect()
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        let core = self.database();
        core.failure_state.check()?;
        // RocksDB's batched lookup has no memory-only mode, so small batches use single lookups.
        if keys.len() < MULTI_GET_ROWS_MIN {
            return keys.iter().map(|key| self.get(family, key)).collect();
        }
        let (handle, options) = (self.snapshot().families.get(family), &self.snapshot().options);
        let keys = keys.iter().copied();
        let found = run_blocking(|| core.db.batched_multi_get_cf_opt(handle, keys, false, options));
        found
            .into_iter()
            .map(|value| {
                value
                    .map(|value| value.map(|value| Bytes::copy_from_slice(&value)))
                    .map_err(|error| core.failure_state.stop_on_rocks_error("reading rows", &error))
            })
            .collect()
    }

    fn scan<'v>(
        &'v self,
        family: Family,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        self.scan_unless_stopped(self.new_scan(family, from, to, direction))
    }

    fn scan_once<'v>(
        &'v self,
        family: Family,
        from: Bound<&[u8]>,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        self.scan_unless_stopped(
            self.new_scan(family, from, Bound::Unbounded, Direction::Forward)
                .without_cache_fill(),
        )
    }
}
