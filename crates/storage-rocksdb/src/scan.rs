//! Scans that do not block other async tasks.
//!
//! A scan reads from memory until it needs a file. From then on it reads ahead in growing batches,
//! after moving the thread's other tasks to another thread. A thread outside the runtime reads
//! directly.

use std::collections::VecDeque;
use std::ops::Bound;

use bytes::Bytes;
use holdfast_storage::engine::{Direction, EngineError, Row};
use rocksdb::{DBRawIteratorWithThreadMode, ErrorKind, ReadOptions, ReadTier, SnapshotWithThreadMode};

use crate::blocking::{run_blocking, thread_may_block};
use crate::database::SharedDatabase;
use crate::families::{Db, FamilyHandle};

/// Maximum number and size of the rows that are read from files at a time.
const READ_AHEAD_ROWS_MAX: usize = 512;
const READ_AHEAD_BYTES_MAX: usize = 256 * 1024;

/// The readahead for full scans. Without it, RocksDB reads each block of a few KiB separately, and
/// relies on the page cache.
pub(crate) const FULL_SCAN_READAHEAD_BYTES: usize = 256 << 10;

/// The smallest key above this one.
pub(crate) fn successor_key(key: &[u8]) -> Vec<u8> {
    [key, b"\0"].concat()
}

/// The rows between two bounds.
pub(crate) struct Scan<'v> {
    core: &'v SharedDatabase,
    snapshot: &'v SnapshotWithThreadMode<'v, Db>,
    family: &'v FamilyHandle<'v>,
    /// The lower bound is inclusive, and the upper bound is exclusive.
    lower: Option<Vec<u8>>,
    upper: Option<Vec<u8>>,
    direction: Direction,
    /// RocksDB's iterator. `None` until the first row is read.
    rows: Option<DBRawIteratorWithThreadMode<'v, Db>>,
    /// The last key that was read from memory.
    last: Option<Bytes>,
    /// The number of rows to read in the next read-ahead batch. It is zero until the scan needs a
    /// disk read.
    stride: usize,
    ahead: VecDeque<Result<Row, EngineError>>,
    is_over: bool,
    fills_cache: bool,
}

impl<'v> Scan<'v> {
    pub(crate) fn new(
        core: &'v SharedDatabase,
        snapshot: &'v SnapshotWithThreadMode<'v, Db>,
        family: &'v FamilyHandle<'v>,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> Self {
        Scan {
            core,
            snapshot,
            family,
            lower: match from {
                Bound::Included(key) => Some(key.to_vec()),
                Bound::Excluded(key) => Some(successor_key(key)),
                Bound::Unbounded => None,
            },
            upper: match to {
                Bound::Included(key) => Some(successor_key(key)),
                Bound::Excluded(key) => Some(key.to_vec()),
                Bound::Unbounded => None,
            },
            direction,
            rows: None,
            last: None,
            stride: 0,
            ahead: VecDeque::new(),
            is_over: false,
            fills_cache: true,
        }
    }

    /// Configures the scan for a single read of all rows, without filling the block cache.
    pub(crate) fn without_cache_fill(self) -> Self {
        Scan {
            stride: READ_AHEAD_ROWS_MAX,
            fills_cache: false,
            ..self
        }
    }

    /// Opens RocksDB's iterator at the first row. `None`: no key can be between the bounds.
    fn open_iterator(&self) -> Option<DBRawIteratorWithThreadMode<'v, Db>> {
        if let (Some(lower), Some(upper)) = (&self.lower, &self.upper)
            && lower >= upper
        {
            return None;
        }
        let mut options = ReadOptions::default();
        options.fill_cache(self.fills_cache);
        if !self.fills_cache {
            options.set_readahead_size(FULL_SCAN_READAHEAD_BYTES);
        }
        if self.stride == 0 && !thread_may_block() {
            options.set_read_tier(ReadTier::BlockCache);
        }
        if let Some(lower) = &self.lower {
            options.set_iterate_lower_bound(lower.clone());
        }
        if let Some(upper) = &self.upper {
            options.set_iterate_upper_bound(upper.clone());
        }
        let mut rows = self.snapshot.raw_iterator_cf_opt(self.family, options);
        match self.direction {
            Direction::Forward => rows.seek_to_first(),
            Direction::Backward => rows.seek_to_last(),
        }
        Some(rows)
    }

    fn next_row(&mut self) -> Result<Option<Row>, rocksdb::Error> {
        match (&mut self.rows, self.direction) {
            (None, _) => self.rows = self.open_iterator(),
            (Some(rows), Direction::Forward) => rows.next(),
            (Some(rows), Direction::Backward) => rows.prev(),
        }
        let Some(rows) = &self.rows else {
            return Ok(None);
        };
        match rows.item() {
            Some((key, value)) => Ok(Some((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)))),
            // The iterator also ends after a failure, so check its status.
            None => rows.status().map(|()| None),
        }
    }

    /// Converts the result of an iterator step into the scan's next item. Anything but a row ends
    /// the scan.
    fn step_to_scan_item(
        &mut self,
        step: Result<Option<Row>, rocksdb::Error>,
    ) -> Option<Result<Row, EngineError>> {
        self.is_over = !matches!(step, Ok(Some(_)));
        let failed = |error| {
            self.core
                .failure_state
                .stop_on_rocks_error("scanning rows", &error)
        };
        step.map_err(failed).transpose()
    }

    /// Restarts the iterator after the last row, this time with disk reads allowed.
    fn allow_disk_reads(&mut self) {
        match (self.last.take(), self.direction) {
            (Some(last), Direction::Forward) => self.lower = Some(successor_key(&last)),
            (Some(last), Direction::Backward) => self.upper = Some(last.to_vec()),
            (None, _) => {}
        }
        self.rows = None;
        self.stride = 1;
    }

    fn read_ahead(&mut self) {
        let mut bytes = 0;
        while !self.is_over && self.ahead.len() < self.stride && bytes < READ_AHEAD_BYTES_MAX {
            let step = self.next_row();
            if let Ok(Some((key, value))) = &step {
                bytes += key.len() + value.len();
            }
            let item = self.step_to_scan_item(step);
            self.ahead.extend(item);
        }
        self.stride = (self.stride * 4).min(READ_AHEAD_ROWS_MAX);
    }
}

impl Iterator for Scan<'_> {
    type Item = Result<Row, EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.stride == 0 && !self.is_over {
            match self.next_row() {
                Err(error) if error.kind() == ErrorKind::Incomplete => self.allow_disk_reads(),
                step => {
                    if let Ok(Some((key, _))) = &step {
                        self.last = Some(key.clone());
                    }
                    return self.step_to_scan_item(step);
                }
            }
        }
        if self.ahead.is_empty() && !self.is_over {
            run_blocking(|| self.read_ahead());
        }
        self.ahead.pop_front()
    }
}
