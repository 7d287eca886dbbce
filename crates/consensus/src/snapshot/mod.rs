//! Snapshots of the state. They are never files.
//!
//! *Taking* a snapshot records the applied log id. After that, the log up to this id may be purged,
//! and a flush follows ([`crate::group::flushes`]). *Sending* a snapshot streams the rows of a view
//! in bounded chunks. *Installing* one takes these steps:
//!
//! 1. Rows arrive and are *staged*: stored beside the live rows. Then they are synced.
//! 2. A synced `installing` mark says that the staged rows are complete.
//! 3. The live rows are deleted and the staged ones are ingested. This is not atomic.
//! 4. One synced batch sets the applied log id and the membership, and removes the mark and the
//!    staged rows.
//!
//! A node that finds the mark at the start repeats steps 3 and 4 before anything else runs. Staged
//! rows without the mark are deleted. The sender's rows with the applied log id and the membership
//! are not sent, because the first message of a snapshot contains both.

pub(crate) mod deliveries;
pub(crate) mod stream;
pub(crate) mod turns;

use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use holdfast_markers::{crash_point, planted, reached};
use holdfast_storage::engine::{Batch, Direction, Engine, EngineError, Row, View};
use holdfast_types::{Family, ShardId};
use openraft::storage::{RaftSnapshotBuilder, Snapshot};
use tokio::sync::OwnedMutexGuard;

use crate::disk::codec::{self, Installing};
use crate::disk::keys;
use crate::log::writer::writes_flow;
use crate::type_config::{LeaderTerm, SnapshotMeta, TypeConfig};

/// Number of bytes read, sent and staged at a time. Ingests are larger.
pub(crate) const CHUNK_BYTES: usize = 512 << 10;
const INGEST_BYTES: usize = 8 << 20;

/// A snapshot's rows, on either side of the network.
pub(crate) enum SnapshotData {
    /// Rows to send.
    Outgoing(Box<dyn View>),
    /// Rows that are completely staged in the engine. No other snapshot can be staged while this is
    /// held.
    Incoming(OwnedMutexGuard<()>),
}

/// Progress of the snapshot that this node is receiving or installing. The leader asks for it.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    steps: AtomicU64,
    received_bytes: AtomicU64,
    installed_bytes: AtomicU64,
}

impl Progress {
    /// Resets the progress for a new snapshot.
    pub(crate) fn begin(&self) {
        self.received_bytes.store(0, Ordering::Relaxed);
        self.installed_bytes.store(0, Ordering::Relaxed);
        self.step();
    }

    pub(crate) fn received(&self, bytes: u64) {
        self.received_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.step();
    }

    fn installed(&self, bytes: u64) {
        self.installed_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.step();
    }

    fn step(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of steps, of bytes received, and of bytes installed.
    pub(crate) fn read(&self) -> (u64, u64, u64) {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        (
            read(&self.steps),
            read(&self.received_bytes),
            read(&self.installed_bytes),
        )
    }
}

/// Takes a snapshot. The state needs no file for that: it is in the same write-ahead log as the
/// entries that may be purged now.
pub(crate) struct SnapshotBuilder {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) view: Option<Box<dyn View>>,
    pub(crate) meta: SnapshotMeta,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(
        &mut self,
    ) -> Result<Snapshot<LeaderTerm, u64, crate::config::PeerAddresses, SnapshotData>, io::Error> {
        let view = self.view.take().unwrap_or_else(|| self.engine.view());
        Ok(Snapshot {
            meta: self.meta.clone(),
            snapshot: SnapshotData::Outgoing(view),
        })
    }
}

/// Reads a view's rows in chunks, family by family.
pub(crate) struct Walk {
    view: Arc<dyn View>,
    shard: ShardId,
    families: std::vec::IntoIter<Family>,
    current: Option<(Family, Bound<Bytes>)>,
    sizes: Sizes,
}

/// Approximate sizes, for estimating the progress.
#[derive(Default)]
struct Sizes {
    families: Vec<(Family, u64)>,
    /// The first and the last key of the current family.
    ends: Option<(Family, Bytes, Bytes)>,
}

impl Walk {
    pub(crate) fn new(view: impl Into<Arc<dyn View>>, shard: ShardId) -> Self {
        let mut families = Family::STATE.to_vec().into_iter();
        let current = families.next().map(|family| (family, Bound::Unbounded));
        Walk {
            view: view.into(),
            shard,
            families,
            current,
            sizes: Sizes::default(),
        }
    }

    /// Sets the sizes of the families, for [`Walk::share`].
    pub(crate) fn with_sizes(mut self, families: Vec<(Family, u64)>) -> Self {
        self.sizes.families = families;
        self
    }

    /// Approximate share of the rows that has been read, from 0 to 1. It is computed from the
    /// families' sizes and, within the current family, from the position of the last key between
    /// the family's first and last key. That works because most keys begin with a hash.
    pub(crate) fn share(&mut self) -> f64 {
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
                ends.map_or(0.0, |(_, first, last)| place_between(first, last, key))
            }
            Bound::Unbounded => 0.0,
        };
        (before + this * place) / all
    }

    /// The next rows, at least one and all of one family. `None` at the end.
    pub(crate) fn next_chunk(&mut self) -> Result<Option<(Family, Vec<Row>)>, EngineError> {
        let own = [keys::applied(self.shard), keys::membership(self.shard)];
        while let Some((family, from)) = self.current.clone() {
            let mut rows = Vec::new();
            let mut bytes = 0;
            let start = match &from {
                Bound::Included(key) => Bound::Included(&key[..]),
                Bound::Excluded(key) => Bound::Excluded(&key[..]),
                Bound::Unbounded => Bound::Unbounded,
            };
            for row in self
                .view
                .scan(family, start, Bound::Unbounded, Direction::Forward)
            {
                let (key, value) = row?;
                if family == Family::Meta && own.contains(&key) {
                    continue;
                }
                bytes += key.len() + value.len();
                rows.push((key, value));
                if bytes >= CHUNK_BYTES {
                    break;
                }
            }
            match rows.last() {
                Some((last, _)) => {
                    self.current = Some((family, Bound::Excluded(last.clone())));
                    return Ok(Some((family, rows)));
                }
                None => self.current = self.families.next().map(|family| (family, Bound::Unbounded)),
            }
        }
        Ok(None)
    }
}

/// The position of `key` between two other keys, from 0 to 1, computed from the first bytes in
/// which these two differ.
fn place_between(first: &[u8], last: &[u8], key: &[u8]) -> f64 {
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

/// Deletes rows that were staged earlier.
pub(crate) fn clear_staged(engine: &dyn Engine, shard: ShardId) -> Result<(), EngineError> {
    let (from, to) = keys::staged_range(shard);
    let mut batch = Batch::default();
    batch.delete_range(Family::RaftMeta, from, to);
    engine.write(batch).map(drop)
}

/// Stages a chunk: stores its rows beside the live ones.
pub(crate) fn stage(
    engine: &dyn Engine,
    shard: ShardId,
    family: Family,
    rows: impl IntoIterator<Item = Row>,
) -> Result<(), EngineError> {
    let mut batch = Batch::default();
    for (key, value) in rows {
        batch.put(Family::RaftMeta, keys::staged(shard, family, &key), value);
    }
    engine.write(batch).map(drop)
}

/// Records durably that the staged rows are a complete snapshot.
pub(crate) async fn mark_installing(
    engine: &dyn Engine,
    shard: ShardId,
    mark: &Installing,
    progress: &Progress,
) -> Result<(), EngineError> {
    engine.sync().await?;
    progress.step();
    crash_point!("install.staged").await;
    let mut batch = Batch::default();
    batch.put(Family::RaftMeta, keys::installing(shard), codec::encode(mark));
    writes_flow(engine).await;
    engine.write(batch)?;
    crash_point!("install.mark-not-synced").await;
    engine.sync().await?;
    progress.step();
    crash_point!("install.marked").await;
    Ok(())
}

/// Completes an install if there is an `installing` mark, and otherwise deletes staged rows.
/// Returns whether there was a mark. When a node starts, this must run before Raft, which would
/// otherwise find half a state.
pub(crate) async fn finish_install(
    engine: &dyn Engine,
    shard: ShardId,
    progress: &Progress,
) -> io::Result<bool> {
    let view = engine.view();
    let mark = view
        .get(Family::RaftMeta, &keys::installing(shard))
        .map_err(io::Error::other)?;
    let Some(mark) = mark else {
        let (from, to) = keys::staged_range(shard);
        let leftover = view
            .scan(
                Family::RaftMeta,
                Bound::Included(&from[..]),
                Bound::Excluded(&to[..]),
                Direction::Forward,
            )
            .next();
        return match leftover {
            Some(_) => {
                reached!("snapshot.staged-thrown-away");
                clear_staged(engine, shard)
                    .map(|()| false)
                    .map_err(io::Error::other)
            }
            None => Ok(false),
        };
    };
    let mark: Installing = codec::decode(&mark).map_err(io::Error::other)?;

    let mut done = Batch::default();
    if let Some(last) = &mark.last_log_id {
        done.put(Family::Meta, keys::applied(shard), codec::encode(last));
    }
    if !planted!("membership-lost-on-snapshot-install") {
        done.put(
            Family::Meta,
            keys::membership(shard),
            codec::encode(&mark.membership),
        );
    }
    done.delete(Family::RaftMeta, keys::installing(shard));
    let (from, to) = keys::staged_range(shard);
    done.delete_range(Family::RaftMeta, from, to);

    let mut clear = Batch::default();
    for family in Family::STATE {
        clear.delete_range(family, Bytes::new(), keys::above_all());
    }
    if planted!("half-an-install-accepted") {
        clear.ops.extend(done.ops.iter().cloned());
    }
    writes_flow(engine).await;
    engine.write(clear).map_err(io::Error::other)?;
    progress.step();
    crash_point!("install.cleared").await;
    ingest_staged(engine, &*view, shard, progress).await?;
    crash_point!("install.ingested").await;

    writes_flow(engine).await;
    engine.write(done).map_err(io::Error::other)?;
    crash_point!("install.done-not-synced").await;
    engine.sync().await.map_err(io::Error::other)?;
    progress.step();
    tracing::info!(last_log_id = ?mark.last_log_id, "installed a snapshot");
    Ok(true)
}

/// Copies staged rows to their families, a bounded amount at a time.
async fn ingest_staged(
    engine: &dyn Engine,
    view: &dyn View,
    shard: ShardId,
    progress: &Progress,
) -> io::Result<()> {
    let (mut from, to) = keys::staged_range(shard);
    loop {
        let mut families: Vec<(Family, Vec<Row>)> = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        let rows = view.scan(
            Family::RaftMeta,
            Bound::Excluded(&from[..]),
            Bound::Excluded(&to[..]),
            Direction::Forward,
        );
        for row in rows {
            let (staged, value) = row.map_err(io::Error::other)?;
            let (family, key) = keys::unstage(&staged)
                .ok_or_else(|| io::Error::other("a staged snapshot row has an invalid key"))?;
            bytes += key.len() + value.len();
            match families.last_mut() {
                Some((current, rows)) if *current == family => rows.push((key, value)),
                _ => families.push((family, vec![(key, value)])),
            }
            last = Some(staged);
            if bytes >= INGEST_BYTES {
                break;
            }
        }
        let Some(last) = last else { return Ok(()) };
        engine.ingest(families).await.map_err(io::Error::other)?;
        progress.installed(bytes as u64);
        crash_point!("install.partly-ingested").await;
        from = last;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_storage::faulty::FaultyDisk;

    use super::*;
    use crate::type_config::{StoredMembership, log_id};

    const SHARD: ShardId = ShardId(0);

    fn rows(engine: &dyn Engine) -> Vec<(Family, Row)> {
        let view = engine.view();
        let mut all = Vec::new();
        for family in Family::STATE.into_iter().chain([Family::RaftMeta]) {
            for row in view.scan(family, Bound::Unbounded, Bound::Unbounded, Direction::Forward) {
                all.push((family, row.unwrap()));
            }
        }
        all
    }

    /// Stages a snapshot of 3 families over a state that has other rows, and marks it.
    async fn staged(engine: &dyn Engine) {
        let mut old = Batch::default();
        for n in 0..20_u8 {
            old.put(Family::Account, vec![n], vec![0]);
            old.put(Family::Due, vec![n], vec![0]);
        }
        engine.write(old).unwrap();
        for family in [Family::Account, Family::Claim, Family::Meta] {
            let rows = (10..30_u8).map(|n| (Bytes::from(vec![n]), Bytes::from(vec![1])));
            stage(engine, SHARD, family, rows).unwrap();
        }
        let mark = Installing {
            last_log_id: Some(log_id(2, 7)),
            membership: StoredMembership::default(),
        };
        mark_installing(engine, SHARD, &mark, &Progress::default())
            .await
            .unwrap();
    }

    async fn finish(engine: &dyn Engine) -> io::Result<bool> {
        finish_install(engine, SHARD, &Progress::default()).await
    }

    #[tokio::test]
    async fn an_install_interrupted_anywhere_is_finished_at_the_next_start() {
        let expected = {
            let disk = FaultyDisk::new(0);
            let engine = disk.open().unwrap();
            staged(&engine).await;
            finish(&engine).await.unwrap();
            rows(&engine)
        };
        assert_eq!(
            expected.len(),
            3 * 20 + 2,
            "the snapshot, the applied id and the membership, nothing else"
        );

        for seed in 0..60 {
            let disk = FaultyDisk::new(seed);
            let engine = Arc::new(disk.open().unwrap());
            staged(&*engine).await;
            disk.configure(|faults| faults.sync_delay = Duration::from_micros(500));
            let running = tokio::spawn({
                let engine = engine.clone();
                async move { finish(&*engine).await }
            });
            tokio::time::sleep(Duration::from_micros(60 * seed)).await;
            disk.crash();
            // The install may have ended before the crash, so it may have succeeded or failed.
            drop(running.await.unwrap());
            disk.configure(|faults| faults.sync_delay = Duration::ZERO);
            let engine = disk.open().unwrap();
            finish(&engine).await.unwrap();
            assert_eq!(rows(&engine), expected, "seed {seed}");
        }
    }

    #[tokio::test]
    async fn staged_rows_without_a_mark_are_thrown_away() {
        let disk = FaultyDisk::new(0);
        let engine = disk.open().unwrap();
        stage(
            &engine,
            SHARD,
            Family::Account,
            [(Bytes::from_static(b"k"), Bytes::from_static(b"v"))],
        )
        .unwrap();
        finish(&engine).await.unwrap();
        assert_eq!(rows(&engine), []);
    }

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
        batch.put(Family::Meta, keys::applied(SHARD), vec![1]);
        batch.put(Family::Meta, keys::membership(SHARD), vec![1]);
        engine.write(batch).unwrap();

        let mut walk = Walk::new(engine.view(), SHARD).with_sizes(engine.usage().unwrap().families);
        let mut seen = Vec::new();
        let mut share = walk.share();
        assert_eq!(share, 0.0);
        while let Some((family, rows)) = walk.next_chunk().unwrap() {
            assert!(rows.len() <= 10);
            let now = walk.share();
            assert!((share..=1.0).contains(&now), "{now} after {share}");
            share = now;
            seen.extend(rows.into_iter().map(|(key, _)| (family, key)));
        }
        let expected: Vec<_> = [Family::Account, Family::Meta]
            .into_iter()
            .flat_map(|family| (0..10_u8).map(move |n| (family, Bytes::from(vec![n]))))
            .collect();
        assert_eq!(seen, expected);
        assert_eq!(walk.share(), 1.0);
    }

    #[test]
    fn a_key_has_a_place_between_others() {
        let place = |key: &[u8]| place_between(&[0, 0, 0, 1], &[0, 0, 200, 1], key);
        assert_eq!(place(&[0, 0, 0, 1]), 0.0);
        assert!((place(&[0, 0, 100, 9, 9]) - 0.5).abs() < 0.01);
        assert_eq!(place(&[0, 0, 200, 1]), 1.0);
        assert_eq!(place_between(b"only", b"only", b"only"), 1.0);
    }
}
