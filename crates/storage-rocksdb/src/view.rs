//! Views: RocksDB snapshots that own their database.
//!
//! A snapshot borrows its database, but a view must not borrow its engine. `self_cell` stores both
//! together, so the database stays open until the last view is dropped.
//!
//! While reads go to the disk, a single row is first looked up in memory. Only if it needs a file
//! does the thread hand its other tasks to another thread ([`crate::blocking`]).

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_storage::engine::{Direction, EngineError, Row, View};
use holdfast_types::Family;
use rocksdb::{DBRawIteratorWithThreadMode, ErrorKind, ReadOptions, ReadTier, SnapshotWithThreadMode};
use self_cell::self_cell;

use crate::blocking::beside_other_tasks;
use crate::database::{Core, Db};
use crate::failure_state::FailureState;

/// A snapshot and its read options, which are built once for all reads.
struct Frozen<'a> {
    snapshot: SnapshotWithThreadMode<'a, Db>,
    options: ReadOptions,
    /// For reads that fail if they need a file.
    memory_only: ReadOptions,
}

impl<'a> Frozen<'a> {
    fn new(core: &'a Core) -> Self {
        let snapshot = core.db.snapshot();
        let options = || {
            let mut options = ReadOptions::default();
            options.set_snapshot(&snapshot);
            options
        };
        let mut memory_only = options();
        memory_only.set_read_tier(ReadTier::BlockCache);
        Frozen {
            options: options(),
            memory_only,
            snapshot,
        }
    }
}

self_cell! {
    struct Pinned {
        owner: Arc<Core>,
        #[covariant]
        dependent: Frozen,
    }
}

/// A consistent snapshot of the store.
pub(crate) struct RocksView {
    pinned: Pinned,
}

impl RocksView {
    /// Takes a snapshot of the current state.
    pub(crate) fn new(core: Arc<Core>) -> Self {
        Self {
            pinned: Pinned::new(core, |core| Frozen::new(core)),
        }
    }

    fn core(&self) -> &Core {
        self.pinned.borrow_owner()
    }

    fn frozen(&self) -> &Frozen<'_> {
        self.pinned.borrow_dependent()
    }

    fn read(
        &self,
        family: Family,
        key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<Bytes>, rocksdb::Error> {
        let core = self.core();
        let value = core.db.get_pinned_cf_opt(core.handle(family), key, options);
        value.map(|value| value.map(|value| Bytes::copy_from_slice(&value)))
    }
}

/// Reading this many rows takes so long, even from memory, that it hardly matters what it costs to
/// hand other tasks to another thread.
const MANY_ROWS: usize = 64;

impl View for RocksView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let core = self.core();
        core.failure_state.check()?;
        let read = || self.read(family, key, &self.frozen().options);
        let found = if core.disk_reads.are_likely() {
            match self.read(family, key, &self.frozen().memory_only) {
                Err(error) if error.kind() == ErrorKind::Incomplete => {
                    core.disk_reads.beside_other_tasks(read)
                }
                found => found,
            }
        } else {
            core.disk_reads.in_place(read)
        };
        found.map_err(|error| core.failure_state.stop_rocks("reading a row", &error))
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        let core = self.core();
        core.failure_state.check()?;
        let read = || {
            core.db.batched_multi_get_cf_opt(
                core.handle(family),
                keys.iter().copied(),
                false,
                &self.frozen().options,
            )
        };
        // RocksDB cannot look up many keys in memory only: it returns an empty value, and no error,
        // for a row that needs a file.
        let found = if keys.len() < MANY_ROWS {
            read()
        } else {
            beside_other_tasks(read)
        };
        found
            .into_iter()
            .map(|value| {
                value
                    .map(|value| value.map(|value| Bytes::copy_from_slice(&value)))
                    .map_err(|error| core.failure_state.stop_rocks("reading rows", &error))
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
        let core = self.core();
        if let Err(error) = core.failure_state.check() {
            return Box::new(std::iter::once(Err(error)));
        }
        let lower = match from {
            Bound::Included(key) => Some(key.to_vec()),
            Bound::Excluded(key) => Some(successor(key)),
            Bound::Unbounded => None,
        };
        let upper = match to {
            Bound::Included(key) => Some(successor(key)),
            Bound::Excluded(key) => Some(key.to_vec()),
            Bound::Unbounded => None,
        };
        if let (Some(lower), Some(upper)) = (&lower, &upper)
            && lower >= upper
        {
            return Box::new(std::iter::empty());
        }
        let mut options = ReadOptions::default();
        if let Some(lower) = lower {
            options.set_iterate_lower_bound(lower);
        }
        if let Some(upper) = upper {
            options.set_iterate_upper_bound(upper);
        }
        Box::new(Scan {
            rows: self
                .frozen()
                .snapshot
                .raw_iterator_cf_opt(core.handle(family), options),
            direction,
            progress: Progress::Fresh,
            failure_state: &core.failure_state,
        })
    }
}

/// The smallest key above this one.
pub(crate) fn successor(key: &[u8]) -> Vec<u8> {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next
}

enum Progress {
    Fresh,
    Within,
    Done,
}

struct Scan<'v> {
    rows: DBRawIteratorWithThreadMode<'v, Db>,
    direction: Direction,
    progress: Progress,
    failure_state: &'v FailureState,
}

impl Iterator for Scan<'_> {
    type Item = Result<Row, EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        match (&self.progress, self.direction) {
            (Progress::Done, _) => return None,
            (Progress::Fresh, Direction::Forward) => self.rows.seek_to_first(),
            (Progress::Fresh, Direction::Backward) => self.rows.seek_to_last(),
            (Progress::Within, Direction::Forward) => self.rows.next(),
            (Progress::Within, Direction::Backward) => self.rows.prev(),
        }
        if let Some((key, value)) = self.rows.item() {
            self.progress = Progress::Within;
            return Some(Ok((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))));
        }
        self.progress = Progress::Done;
        // An iterator ends both after the last row and after a failure; only `status` tells them
        // apart.
        let error = self.rows.status().err()?;
        Some(Err(self.failure_state.stop_rocks("scanning rows", &error)))
    }
}
