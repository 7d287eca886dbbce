//! The engine interface, through which all data reaches the disk. RocksDB implements it in
//! production, and the fault-injecting engine in simulations. Both pass the contract suite in
//! `holdfast-storage-testing`.
//!
//! Requirements that the traits cannot express are documented on the methods. The suite has a test
//! for each.

use std::fmt;
use std::ops::Bound;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_markers::crash_point;
use holdfast_types::{Family, RowKind};

use crate::kept::KeptViews;
use crate::rewriting::ErasureCompactor;
use crate::staging::TableStaging;

/// An engine's write sequence number, which increases with each batch. A batch is durable once a
/// sync has returned its sequence or a higher one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Seq(pub u64);

/// The disk or its contents are no longer reliable. This is fatal for the node: it must not retry,
/// vote or acknowledge anything afterwards. The exceptions are [`EngineError::NotKept`] and
/// [`EngineError::Locked`].
#[derive(Debug, Clone, thiserror::Error)]
pub enum EngineError {
    /// The operating system reported an error. After a failed sync the page cache may claim that
    /// data is on disk although it is not (Rebello et al., *Can Applications Recover from fsync
    /// Failures?*, ATC'20). So a sync is never retried.
    #[error("{operation} failed: {message}")]
    Io {
        /// The operation.
        operation: &'static str,
        /// The system's message, with the file if known.
        message: String,
    },
    /// The stored data differs from what was written.
    #[error("the data directory is damaged: {message}")]
    Damaged {
        /// What damage was found, and what the operator should do.
        message: String,
    },
    /// An earlier failure already stopped this engine.
    #[error("the storage engine stopped after an earlier failure: {message}")]
    Stopped {
        /// The earlier failure.
        message: String,
    },
    /// A [kept view](crate::kept) was released, or could not be made or opened. The store itself
    /// is not affected.
    #[error("a view of the state is not kept: {message}")]
    NotKept {
        /// The reason.
        message: String,
    },
    /// A row is intact, but this node does not have the key to decrypt it yet. The store itself is
    /// not affected.
    #[error("a row is sealed with key {key_id}, which this node has not opened")]
    Locked {
        /// The ID of the encryption key that the row needs.
        key_id: u8,
    },
}

/// Whether this error message reports a full disk or an exceeded quota. The stored data is intact
/// then, so the node can be restarted once there is free space.
pub fn is_disk_full_message(message: &str) -> bool {
    // The first two are the system's texts for ENOSPC and EDQUOT, which RocksDB repeats.
    let texts = ["no space left on device", "quota exceeded", "the disk is full"];
    let message = message.to_ascii_lowercase();
    texts.iter().any(|text| message.contains(text))
}

/// Whether this error message reports that the process or the machine has too many open files.
pub fn is_too_many_files_message(message: &str) -> bool {
    message.contains("Too many open files")
}

/// One operation of a batch.
#[derive(Clone, PartialEq, Eq)]
pub enum Op {
    /// Store a value.
    Put(Family, Bytes, Bytes),
    /// Remove a row. It need not exist.
    Delete(Family, Bytes),
    /// Remove rows from the first key (inclusive) to the second (exclusive).
    DeleteRange(Family, Bytes, Bytes),
}

/// Omits the values, which may contain secrets and personal data. Also omits the keys of search
/// indexes, which contain personal data.
impl fmt::Debug for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |family: &Family, key: &Bytes| match RowKind::has_sensitive_keys(*family) {
            true => format!("{} bytes", key.len()),
            false => format!("{key:?}"),
        };
        match self {
            Op::Put(family, key, value) => {
                write!(
                    f,
                    "Put({family:?}, {}, {} bytes)",
                    shown(family, key),
                    value.len()
                )
            }
            Op::Delete(family, key) => write!(f, "Delete({family:?}, {})", shown(family, key)),
            Op::DeleteRange(family, from, to) => {
                let (from, to) = (shown(family, from), shown(family, to));
                write!(f, "DeleteRange({family:?}, {from}, {to})")
            }
        }
    }
}

/// Operations that become visible and durable together, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    /// The operations.
    pub ops: Vec<Op>,
}

impl Batch {
    /// Adds a put.
    pub fn put(&mut self, family: Family, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.ops.push(Op::Put(family, key.into(), value.into()));
    }

    /// Adds a delete.
    pub fn delete(&mut self, family: Family, key: impl Into<Bytes>) {
        self.ops.push(Op::Delete(family, key.into()));
    }

    /// Adds a range delete, end exclusive.
    pub fn delete_range(&mut self, family: Family, from: impl Into<Bytes>, to: impl Into<Bytes>) {
        self.ops.push(Op::DeleteRange(family, from.into(), to.into()));
    }

    /// Whether the batch has no operations.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Total size of keys and values, bytes.
    pub fn byte_len(&self) -> usize {
        self.ops
            .iter()
            .map(|op| match op {
                Op::Put(_, key, value) => key.len() + value.len(),
                Op::Delete(_, key) => key.len(),
                Op::DeleteRange(_, from, to) => from.len() + to.len(),
            })
            .sum()
    }
}

/// A callback that runs when a batch is visible to readers but not yet durable. It must not block.
pub type Written = Box<dyn FnOnce() + Send>;

/// A row, as returned by a scan.
pub type Row = (Bytes, Bytes);

/// The direction of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// Ascending keys.
    Forward,
    /// Descending keys.
    Backward,
}

/// Disk and memory in use, bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Usage {
    /// Approximate bytes per family, in files and memory tables.
    pub families: Vec<(Family, u64)>,
    /// Bytes of live files.
    pub disk_bytes: u64,
    /// Bytes of write-ahead log.
    pub wal_bytes: u64,
    /// Bytes of memory tables, block cache and indexes.
    pub memory_bytes: u64,
    /// Free bytes on the file system. `None`: the engine does not use one.
    pub disk_free_bytes: Option<u64>,
    /// Size of that file system.
    pub disk_total_bytes: Option<u64>,
}

/// The result of [`Engine::check_rows`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowCheckResult {
    /// The size of the rows that were read, bytes.
    pub bytes: u64,
    /// The key at which the next check continues. `None`: the family has no more rows.
    pub next: Option<Bytes>,
}

/// Whether the engine is limiting writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteStallState {
    /// Writes are not limited.
    None,
    /// Writes are being delayed.
    Slow,
    /// Writes are stopped until compaction catches up.
    Stopped,
}

/// An ordered, transactional key-value store. Its rows are divided into families, each with its own
/// keys. All families share one write-ahead log.
///
/// Blocking threads, if any, are hidden behind this interface. Async tasks may call every method. A
/// read from disk blocks only its own task, and so does a write while writes are limited
/// ([`WriteStallState`]) or the disk stalls.
#[async_trait]
pub trait Engine: Send + Sync + fmt::Debug + 'static {
    /// Applies a batch atomically, in the order of the calls. Views taken after it returns include
    /// the batch.
    ///
    /// The batch is not durable yet. A crash keeps *some prefix* of all batches in call order,
    /// which includes at least everything up to the last completed [`sync`](Engine::sync). A crash
    /// never keeps part of a batch.
    fn write(&self, batch: Batch) -> Result<Seq, EngineError>;

    /// Makes everything written before the call durable, and returns the last durable sequence.
    ///
    /// A failure is final: every later call fails with [`EngineError::Stopped`].
    async fn sync(&self) -> Result<Seq, EngineError>;

    /// [Writes](Engine::write) a batch, calls `written`, and [syncs](Engine::sync). An engine with
    /// a thread for syncs does all three there, which saves a thread switch. Other writes and reads
    /// do not wait for that thread. If the write fails, `written` is not called.
    async fn write_and_sync(&self, batch: Batch, written: Written) -> Result<Seq, EngineError> {
        self.write(batch)?;
        written();
        crash_point!("log.written-not-synced").await;
        self.sync().await
    }

    /// Writes memory tables to files, so that the write-ahead log before them can be deleted. The
    /// data is durable when this returns.
    async fn flush(&self) -> Result<Seq, EngineError>;

    /// A frozen view of everything written so far. Cheap to create. Dropping it releases the data
    /// that it keeps alive.
    fn view(&self) -> Box<dyn View>;

    /// The engine's interface for bulk loading.
    fn staging(&self) -> &dyn TableStaging;

    /// The engine's interface for kept views: named views that stay on disk across restarts.
    fn kept_views(&self) -> &dyn KeptViews;

    /// Erasure compaction, which removes deleted rows from the files.
    /// [`ErasureCompactionPass`](crate::rewriting::ErasureCompactionPass) uses it.
    fn rewriting(&self) -> &dyn ErasureCompactor;

    /// Writes a consistent copy of the whole store to a directory, which must be empty or absent.
    async fn checkpoint(&self, directory: &std::path::Path) -> Result<(), EngineError>;

    /// Scrubs a family: reads about `bytes_max` bytes of rows, starting at the key `from`, only to
    /// detect damage. Damage stops the engine, as in any other read. The engine's cache is not
    /// affected.
    async fn check_rows(
        &self,
        family: Family,
        from: Bytes,
        bytes_max: u64,
    ) -> Result<RowCheckResult, EngineError> {
        let view = self.view();
        let from = Bound::Included(&from[..]);
        let mut bytes = 0;
        for row in view.scan(family, from, Bound::Unbounded, Direction::Forward) {
            let (key, value) = row?;
            bytes += (key.len() + value.len()) as u64;
            if bytes >= bytes_max {
                // The smallest key after this one.
                let next = [&key[..], b"\0"].concat();
                return Ok(RowCheckResult {
                    bytes,
                    next: Some(next.into()),
                });
            }
        }
        Ok(RowCheckResult { bytes, next: None })
    }

    /// Reports damage that a reader has found with its own checksum. The effect is the same as if
    /// the engine had found it: the damage is remembered, and every later call fails with
    /// [`EngineError::Stopped`]. Returns the error for this damage.
    fn condemn(&self, message: String) -> EngineError;

    /// Disk and memory in use.
    fn usage(&self) -> Result<Usage, EngineError>;

    /// Whether writes are being limited.
    fn stall(&self) -> WriteStallState;

    /// How close the engine is to throttling writes. The value is 0 while the engine keeps up, and
    /// 1 or more from shortly before a write stall ([`WriteStallState`]).
    fn backlog(&self) -> f64 {
        f64::from(self.stall() != WriteStallState::None)
    }
}

/// The result of a non-blocking read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NonBlockingRead {
    /// The value, or `None` if there is no such row.
    Known(Option<Bytes>),
    /// The answer requires a disk read.
    NeedsFile,
}

/// A compact token for some rows that were read from a view. It lets a later view check cheaply
/// whether any of the rows was written since. It is valid only for views of the same store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadFootprint {
    /// The generation number of the newest write that the view included.
    pub generation: u64,
    /// For each row: its family, and the index of the row cache slot that tracks writes to its key.
    pub marks: Vec<(Family, u32)>,
}

/// A frozen view of the store.
#[async_trait]
pub trait View: Send + Sync {
    /// The value of a key. The task waits if that needs a disk read. Requests use
    /// [`Reading`](crate::reading::Reading) instead, which is cheaper and batches disk reads.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// The value of a key, if it is in memory, which may be the kernel's page cache. This never
    /// waits for the disk.
    fn get_non_blocking(&self, family: Family, key: &[u8]) -> Result<NonBlockingRead, EngineError> {
        self.get(family, key).map(NonBlockingRead::Known)
    }

    /// Like [`get_non_blocking`](Self::get_non_blocking), for a reader that will
    /// [fetch](Self::fetch) other rows from disk anyway. The view may then check only its row
    /// cache, and skip a search of the engine's memory that would probably fail.
    fn get_if_cached(&self, family: Family, key: &[u8]) -> Result<NonBlockingRead, EngineError> {
        self.get_non_blocking(family, key)
    }

    /// Reads rows from disk, and returns their values in order. The reads run concurrently, and do
    /// not block the calling thread.
    async fn fetch(&self, rows: &[(Family, Bytes)]) -> Result<Vec<Option<Bytes>>, EngineError> {
        rows.iter().map(|(family, key)| self.get(*family, key)).collect()
    }

    /// A row's version, which is cheaper to get than its value. Equal versions in two views of a
    /// store imply equal values. `None`: unknown.
    fn version(&self, _family: Family, _key: &[u8]) -> Option<u64> {
        None
    }

    /// A token with which a later view can check cheaply that these rows are unchanged. `None`:
    /// this view does not track writes.
    fn footprint(&self, _rows: &mut dyn Iterator<Item = (Family, &[u8])>) -> Option<ReadFootprint> {
        None
    }

    /// Whether these rows are certainly unchanged since the view in which the footprint was taken.
    fn is_unchanged(&self, _rows: &ReadFootprint) -> bool {
        false
    }

    /// The derived data that was cached with this version of a row by [`attach`](Self::attach),
    /// unless it has been evicted.
    fn attached(&self, _family: Family, _key: &[u8]) -> Option<Bytes> {
        None
    }

    /// Lets the view cache data that was derived from this row alone. The data is dropped when the
    /// row is evicted or changes.
    fn attach(&self, _family: Family, _key: &[u8], _made: Bytes) {}

    /// The values of many keys, in the order of the keys.
    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        keys.iter().map(|key| self.get(family, key)).collect()
    }

    /// The rows between two bounds, in either direction. Nothing outside the bounds is read.
    fn scan<'v>(
        &'v self,
        family: Family,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v>;

    /// The rows from a bound to the end of the family, for a one-time scan that should not fill the
    /// cache.
    fn scan_once<'v>(
        &'v self,
        family: Family,
        from: Bound<&[u8]>,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        self.scan(family, from, Bound::Unbounded, Direction::Forward)
    }
}
