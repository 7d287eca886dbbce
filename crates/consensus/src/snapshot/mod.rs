//! Snapshots of the state.
//!
//! *Taking* a snapshot records the applied log id, and writes no file. After that, the log up to
//! this id may be purged, and a flush follows ([`crate::group::flushes`]). *Sending* a snapshot
//! streams the rows of a view in bounded chunks. The rows with the applied log id and the
//! membership are not sent, because the first message of a snapshot contains both.
//!
//! | module | what it does |
//! |---|---|
//! | `schedule` | decides when a snapshot is taken |
//! | `stream` | the chunks and their checks |
//! | `outgoing`, `deliveries` | read the chunks for a member, and track its progress |
//! | `incoming`, `staging` | write the chunks to staged tables, and resume after a crash |
//! | `install` | replaces the state with those tables |

pub(crate) mod deliveries;
pub(crate) mod incoming;
pub(crate) mod install;
pub(crate) mod outgoing;
pub(crate) mod schedule;
pub(crate) mod staging;
pub(crate) mod stream;

use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use holdfast_storage::engine::{Direction, Engine, EngineError, Row, View};
use holdfast_types::{Family, ShardId};
use openraft::storage::RaftSnapshotBuilder;
use parking_lot::Mutex;
use self_cell::self_cell;

use crate::disk::keys;
use crate::type_config::{Snapshot, SnapshotMeta, TypeConfig};

/// Number of bytes in a chunk.
pub(crate) const CHUNK_BYTES: usize = 512 << 10;
/// Number of chunks read per scan. Opening a scan reads a dozen files, but an open scan pins the
/// files that compaction has replaced.
const CHUNKS_PER_SCAN: usize = 16;
/// Number of rows between two calls of a row scan's `pause` callback.
const ROWS_BETWEEN_PAUSES: usize = 128;

/// A snapshot's rows, on either side of the network.
pub(crate) enum SnapshotData {
    /// Rows to send.
    Outgoing(Box<dyn View>),
    /// A received snapshot, whose rows are in `tables` staged table files. No other snapshot can be
    /// staged while this value exists.
    Incoming {
        turn: incoming::StagerGuard,
        tables: u64,
    },
}

/// Progress of the snapshot that this node is receiving or installing. The leader asks for it.
#[derive(Debug, Default)]
pub(crate) struct IncomingSnapshotProgress {
    steps: AtomicU64,
    received_bytes: AtomicU64,
    installed_bytes: AtomicU64,
}

impl IncomingSnapshotProgress {
    /// Resets the progress for a new snapshot.
    pub(crate) fn begin(&self) {
        self.received_bytes.store(0, Ordering::Relaxed);
        self.installed_bytes.store(0, Ordering::Relaxed);
        self.count_step();
    }

    pub(crate) fn add_received_bytes(&self, bytes: u64) {
        self.received_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.count_step();
    }

    /// Notes that this fraction of the snapshot is installed, from 0 to 1.
    fn set_installed_fraction(&self, share: f64) {
        let bytes = self.received_bytes.load(Ordering::Relaxed) as f64 * share;
        self.installed_bytes.store(bytes as u64, Ordering::Relaxed);
        self.count_step();
    }

    fn count_step(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }

    /// The progress so far: the number of completed steps, bytes received and bytes installed.
    pub(crate) fn steps_and_bytes(&self) -> (u64, u64, u64) {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        (
            read(&self.steps),
            read(&self.received_bytes),
            read(&self.installed_bytes),
        )
    }
}

/// Takes a snapshot. That writes no file, because the state is in the same write-ahead log as the
/// entries that may be purged now.
pub(crate) struct SnapshotBuilder {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) view: Option<Box<dyn View>>,
    pub(crate) meta: SnapshotMeta,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot<SnapshotData>, io::Error> {
        let view = self.view.take().unwrap_or_else(|| self.engine.view());
        Ok(Snapshot {
            meta: self.meta.clone(),
            snapshot: SnapshotData::Outgoing(view),
        })
    }
}

type Rows<'v> = Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v>;

self_cell! {
    struct OwnedRowScan {
        owner: Arc<dyn View>,
        #[covariant]
        dependent: Rows,
    }
}

/// Reads a view's rows in chunks, one column family after another. All chunks take about equally
/// long to read, so a caller can throttle by read time without causing CPU bursts.
pub(crate) struct ChunkedRowScan {
    view: Arc<dyn View>,
    shard: ShardId,
    families: std::vec::IntoIter<Family>,
    current: Option<(Family, Bound<Bytes>)>,
    /// The open scan of the family at `current`, and how many more chunks it may yield before it is
    /// reopened. The lock only makes `ChunkedRowScan` `Sync`.
    scan: Mutex<Option<(OwnedRowScan, usize)>>,
    sizes: FamilySizes,
}

/// Approximate sizes, for estimating the progress.
#[derive(Default)]
struct FamilySizes {
    families: Vec<(Family, u64)>,
    /// The first and the last key of the current family.
    ends: Option<(Family, Bytes, Bytes)>,
}

impl ChunkedRowScan {
    pub(crate) fn new(view: impl Into<Arc<dyn View>>, shard: ShardId) -> Self {
        let mut families = Family::STATE.to_vec().into_iter();
        let current = families.next().map(|family| (family, Bound::Unbounded));
        ChunkedRowScan {
            view: view.into(),
            shard,
            families,
            current,
            scan: Mutex::new(None),
            sizes: FamilySizes::default(),
        }
    }

    /// A scan that resumes after this row. If the row ended a chunk, the next chunks are the same
    /// as in an uninterrupted scan.
    pub(crate) fn resume_after(
        view: impl Into<Arc<dyn View>>,
        shard: ShardId,
        family: Family,
        key: Bytes,
    ) -> Self {
        let later = Family::STATE.into_iter().filter(|other| *other > family);
        ChunkedRowScan {
            families: later.collect::<Vec<_>>().into_iter(),
            current: Some((family, Bound::Excluded(key))),
            ..ChunkedRowScan::new(view, shard)
        }
    }

    /// Sets the sizes of the families, for [`ChunkedRowScan::fraction_done`].
    pub(crate) fn with_family_sizes(mut self, families: Vec<(Family, u64)>) -> Self {
        self.sizes.families = families;
        self
    }

    /// Approximate fraction of the rows that has been read, from 0 to 1. It is computed from the
    /// families' sizes and, within the current family, from the position of the last key between
    /// the family's first and last key. That works because most keys begin with a hash.
    pub(crate) fn fraction_done(&mut self) -> f64 {
        let Some((family, at)) = &self.current else {
            return 1.0;
        };
        let size = |of: &dyn Fn(Family) -> bool| -> f64 {
            let counted = self.sizes.families.iter().filter(|(family, _)| of(*family));
            counted.map(|(_, bytes)| *bytes as f64).sum()
        };
        let all = size(&|family| Family::STATE.contains(&family));
        if all == 0.0 {
            return 0.0;
        }
        let before = size(&|other| Family::STATE.contains(&other) && (other as u8) < *family as u8);
        let this = size(&|other| other == *family);
        let place = match at {
            Bound::Included(key) | Bound::Excluded(key) => {
                if self.sizes.ends.as_ref().is_none_or(|(of, ..)| of != family) {
                    let end = |direction| {
                        let (from, to) = (Bound::Unbounded, Bound::Unbounded);
                        let row = self.view.scan(*family, from, to, direction).next();
                        row.and_then(Result::ok).map_or_else(Bytes::new, |(key, _)| key)
                    };
                    self.sizes.ends = Some((*family, end(Direction::Forward), end(Direction::Backward)));
                }
                let ends = self.sizes.ends.as_ref();
                ends.map_or(0.0, |(_, first, last)| key_position_in_range(first, last, key))
            }
            Bound::Unbounded => 0.0,
        };
        (before + this * place) / all
    }

    /// The next rows, at least one and all of one family. `None` at the end.
    pub(crate) fn next_chunk(&mut self) -> Result<Option<(Family, Vec<Row>)>, EngineError> {
        self.next_chunk_with(&|| ())
    }

    /// Like [`Self::next_chunk`], but calls `pause` every few rows.
    fn next_chunk_with(&mut self, pause: &dyn Fn()) -> Result<Option<(Family, Vec<Row>)>, EngineError> {
        while let Some((family, from)) = self.current.clone() {
            let (mut scan, chunks) = self.scan.get_mut().take().unwrap_or_else(|| {
                let from = from.as_ref().map(|key| &key[..]);
                let scan = OwnedRowScan::new(self.view.clone(), |view| view.scan_once(family, from));
                (scan, CHUNKS_PER_SCAN)
            });
            let own = [
                keys::last_applied_key(self.shard),
                keys::membership_key(self.shard),
            ];
            let (mut rows, mut bytes) = (Vec::new(), 0);
            while let Some((key, value)) = scan.with_dependent_mut(|_, rows| rows.next()).transpose()? {
                if family == Family::Meta && own.contains(&key) {
                    continue;
                }
                bytes += key.len() + value.len();
                let last = (bytes >= CHUNK_BYTES).then(|| key.clone());
                rows.push((key, value));
                if rows.len().is_multiple_of(ROWS_BETWEEN_PAUSES) {
                    pause();
                }
                if let Some(last) = last {
                    self.current = Some((family, Bound::Excluded(last)));
                    *self.scan.get_mut() = (chunks > 1).then(|| (scan, chunks - 1));
                    return Ok(Some((family, rows)));
                }
            }
            self.current = self.families.next().map(|family| (family, Bound::Unbounded));
            if !rows.is_empty() {
                return Ok(Some((family, rows)));
            }
        }
        Ok(None)
    }
}

/// The position of `key` between two other keys, from 0 to 1, computed from the first bytes in
/// which these two differ.
fn key_position_in_range(first: &[u8], last: &[u8], key: &[u8]) -> f64 {
    let common = first.iter().zip(last).take_while(|(a, b)| a == b).count();
    let number = |key: &[u8]| {
        let bytes = (common..common + 6).map(|at| f64::from(key.get(at).copied().unwrap_or(0)));
        bytes.fold(0.0, |number, byte| number * 256.0 + byte)
    };
    let width = number(last) - number(first);
    if width <= 0.0 {
        return 1.0;
    }
    ((number(key) - number(first)) / width).clamp(0.0, 1.0)
}

#[cfg(test)]
mod tests {
    use holdfast_storage::engine::Batch;
    use holdfast_storage_testing::faulty::FaultyDisk;

    use super::*;

    const SHARD: ShardId = ShardId(0);

    #[test]
    fn a_walk_sees_every_row_once_and_not_the_logs_own() {
        let disk = FaultyDisk::new(0);
        let engine = disk.open().unwrap();
        let mut batch = Batch::default();
        for n in 0..10_u8 {
            batch.put(Family::Account, vec![n], vec![n; CHUNK_BYTES / 3]);
            batch.put(Family::Meta, vec![n], vec![n]);
            batch.put(Family::RaftLog, vec![n], vec![n]);
        }
        batch.put(Family::Meta, keys::last_applied_key(SHARD), vec![1]);
        batch.put(Family::Meta, keys::membership_key(SHARD), vec![1]);
        engine.write(batch).unwrap();

        let mut walk =
            ChunkedRowScan::new(engine.view(), SHARD).with_family_sizes(engine.usage().unwrap().families);
        let mut seen = Vec::new();
        let mut share = walk.fraction_done();
        assert_eq!(share, 0.0);
        while let Some((family, rows)) = walk.next_chunk().unwrap() {
            assert!(rows.len() <= 10);
            let now = walk.fraction_done();
            assert!((share..=1.0).contains(&now), "{now} after {share}");
            share = now;
            seen.extend(rows.into_iter().map(|(key, _)| (family, key)));
        }
        let expected: Vec<_> = [Family::Account, Family::Meta]
            .into_iter()
            .flat_map(|family| (0..10_u8).map(move |n| (family, Bytes::from(vec![n]))))
            .collect();
        assert_eq!(seen, expected);
        assert_eq!(walk.fraction_done(), 1.0);
    }

    #[test]
    fn a_walk_pauses_within_a_chunk() {
        let (engine, mut batch) = (FaultyDisk::new(0).open().unwrap(), Batch::default());
        for n in 0..3 * ROWS_BETWEEN_PAUSES {
            batch.put(Family::Account, n.to_string(), "a value");
        }
        engine.write(batch).unwrap();

        let pauses = std::cell::Cell::new(0);
        let chunk =
            ChunkedRowScan::new(engine.view(), SHARD).next_chunk_with(&|| pauses.set(pauses.get() + 1));
        assert_eq!(
            (chunk.unwrap().unwrap().1.len(), pauses.get()),
            (3 * ROWS_BETWEEN_PAUSES, 3)
        );
    }

    #[test]
    fn a_walk_reads_no_further_than_the_chunk_that_it_returns() {
        let engine = FaultyDisk::new(0).open().unwrap();
        let (mut batch, value) = (Batch::default(), Bytes::from(vec![0; CHUNK_BYTES]));
        let keys = (0..=2 * CHUNKS_PER_SCAN as u8).map(|n| Bytes::from(vec![n]));
        for key in keys.clone() {
            batch.put(Family::Account, key, value.clone());
        }
        engine.write(batch).unwrap();

        let mut walk = ChunkedRowScan::new(engine.view(), SHARD);
        for key in keys {
            let (family, rows) = walk.next_chunk().unwrap().unwrap();
            assert_eq!((rows.len(), &rows[0].0), (1, &key));
            assert_eq!(walk.current, Some((family, Bound::Excluded(key))));
        }
        assert!(walk.next_chunk().unwrap().is_none());
    }

    #[test]
    fn a_key_has_a_place_between_others() {
        let place = |key: &[u8]| key_position_in_range(&[0, 0, 0, 1], &[0, 0, 200, 1], key);
        assert_eq!(place(&[0, 0, 0, 1]), 0.0);
        assert!((place(&[0, 0, 100, 9, 9]) - 0.5).abs() < 0.01);
        assert_eq!(place(&[0, 0, 200, 1]), 1.0);
        assert_eq!(key_position_in_range(b"only", b"only", b"only"), 1.0);
    }
}
