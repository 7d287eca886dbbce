//! Restores the state of a backup into an empty data directory, as the first member of a new
//! cluster.
//!
//! 1. The directory is marked as unfinished, so that no node starts with it.
//! 2. The rows arrive in chunks, and are [staged](crate::snapshot::staging) as tables. These then
//!    replace all rows in the directory.
//! 3. All rows are read back. Their digest must be that of the backup.
//! 4. For point-in-time recovery, [`crate::restore::replay`] applies archived log entries.
//! 5. The caller [amends](crate::restore::amend) the state with later erasures.
//! 6. One synced batch removes the marker and assigns the directory to the new member
//!    ([`crate::restore::new_cluster`]).
//!
//! A retry with the same backup resumes where it was interrupted: at the last staged table, at the
//! [`RestoreProgressRow`] of step 3, or at the last applied entry. A retry with another backup
//! starts over.
//!
//! The new cluster's log continues after the last index of the state, because the keys of change
//! events contain log indexes.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_machine::{FEATURE_LEVEL, State};
use holdfast_markers::reached;
use holdfast_storage::engine::{Batch, Engine, EngineError, View};
use holdfast_storage::schema::{backup, member};
use holdfast_types::{ClusterId, Family, NodeId, RowKind, ShardId};
use prost::Message;
use uuid::Uuid;

use crate::apply::applied::StoredState;
use crate::disk::codec::{self, DirectoryIdentity};
use crate::disk::identity::FORMAT_UNFINISHED_RESTORE;
use crate::disk::keys;
use crate::restore::amend::{self, AmendableState};
use crate::restore::bookmark::{RowStreamBookmark, RowsSummary, full_row_key, parse_full_row_key};
use crate::restore::new_cluster::NewCluster;
use crate::restore::state_export::{ChunkContent, DamagedChunk, rows_from_wire};
use crate::snapshot::staging::{self, NotEnoughDiskSpace, Stager};
use crate::snapshot::stream::ChunkVerifier;
use crate::snapshot::{ChunkedRowScan, IncomingSnapshotProgress};
use crate::status::LogPosition;
use crate::type_config::{StoredMembership, log_id};

/// Verification saves its progress each time the number of verified bytes has grown by `1 /
/// PROGRESS_SAVE_GROWTH_DIVISOR`.
const PROGRESS_SAVE_GROWTH_DIVISOR: u64 = 100;

/// Why a state was not restored. The directory can be used for another attempt, except if it
/// belongs to a node.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The directory has the data of a node, which is unchanged.
    #[error("the directory already belongs to node {node} of cluster {cluster}; use an empty one")]
    InUse {
        /// The node that owns the directory.
        node: NodeId,
        /// That node's cluster.
        cluster: ClusterId,
    },
    /// The directory holds the unfinished work of another command, such as a load.
    #[error("the directory has an unfinished {0}; complete that, or use an empty directory")]
    Unfinished(&'static str),
    /// The disk is too small.
    #[error(transparent)]
    NoRoom(#[from] NotEnoughDiskSpace),
    /// The backup is damaged.
    #[error(transparent)]
    Damaged(#[from] DamagedChunk),
    /// The stored rows are not those of the backup.
    #[error(
        "the restored state differs from the backup: it has {found} rows instead of {expected}, or other ones"
    )]
    Differs {
        /// The number of rows in the backup.
        expected: u64,
        /// The number of restored rows.
        found: u64,
    },
    /// A newer release wrote the backup.
    #[error(
        "the state needs feature level {level}, and this release supports levels up to {FEATURE_LEVEL}; use a newer release"
    )]
    FeatureLevel {
        /// The feature level that the backup needs.
        level: u32,
    },
    /// The state cannot be read after it was restored.
    #[error("the restored state cannot be read: {0}")]
    Unreadable(io::Error),
    /// The disk failed or is full.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// The row that records that all rows of a backup are in the directory, and how far they are
/// verified.
#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct RestoreProgressRow {
    /// Identifies the backup that is being restored.
    #[prost(string, tag = "1")]
    source: String,
    /// The row count from the end message of the backup's stream.
    #[prost(uint64, tag = "2")]
    rows: u64,
    /// The encoded [`RowStreamBookmark`] up to which the restored rows have been read back for
    /// verification.
    #[prost(bytes = "vec", tag = "3")]
    read_back: Vec<u8>,
    /// Whether the rows were verified to equal the backup. From then on, a replay may change them.
    #[prost(bool, tag = "4")]
    is_equal: bool,
    /// The progress of an unfinished [bulk load](super::from_tables). If it is set, all other
    /// fields are empty.
    #[prost(bytes = "vec", tag = "5")]
    pub(super) load: Vec<u8>,
}

impl RestoreProgressRow {
    pub(super) fn read(engine: &dyn Engine, shard: ShardId) -> Result<Option<Self>, EngineError> {
        let stored = engine
            .view()
            .get(Family::RaftMeta, &RestoreProgressRow::key(shard))?;
        Ok(stored.and_then(|stored| RestoreProgressRow::decode(stored).ok()))
    }

    pub(super) fn for_bulk_load(load: Vec<u8>) -> Self {
        RestoreProgressRow {
            load,
            ..RestoreProgressRow::default()
        }
    }

    pub(super) fn key(shard: ShardId) -> Bytes {
        Bytes::copy_from_slice(&RowKind::Restoring.prefix(shard))
    }

    /// Writes the row without a sync. That is safe, because a batch never survives a crash unless
    /// all earlier batches do.
    fn store(&self, engine: &dyn Engine, shard: ShardId) -> Result<(), EngineError> {
        let mut batch = Batch::default();
        batch.put(Family::RaftMeta, Self::key(shard), self.encode_to_vec());
        engine.write(batch).map(drop)
    }

    /// Deletes the progress row, so that the next restore attempt starts from the beginning.
    async fn remove(engine: &dyn Engine, shard: ShardId) -> Result<(), EngineError> {
        let mut batch = Batch::default();
        batch.delete(Family::RaftMeta, Self::key(shard));
        engine.write(batch)?;
        engine.sync().await.map(drop)
    }
}

/// Which chunks of a backup a restore still needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NeededChunks {
    /// All chunks are needed.
    All,
    /// The chunks with rows after this [full key](RowStreamBookmark::last_row), and the end chunk.
    /// Earlier chunks may be passed too.
    After(Bytes),
    /// No chunks are needed, because all rows are already loaded.
    Nothing,
}

/// A state that is being restored.
pub struct BackupRestore {
    engine: Arc<dyn Engine>,
    shard: ShardId,
    mark: RestoreProgressRow,
    /// Loads the backup's rows. `None`: an earlier attempt has already loaded all of them.
    loading: Option<Box<RowLoader>>,
}

struct RowLoader {
    stager: Stager,
    /// The last row that an earlier attempt has staged.
    after: Option<(Family, Bytes)>,
    checks: ChunkVerifier,
    has_ended: bool,
}

impl BackupRestore {
    /// Marks the directory as unfinished. Keeps the progress of an interrupted attempt with the
    /// same `source`, a string that identifies the backup and its rows. `disk_bytes` is the
    /// approximate size of the state on disk.
    ///
    /// # Errors
    /// If the directory belongs to a node, or its disk is too small.
    pub async fn begin(
        engine: Arc<dyn Engine>,
        shard: ShardId,
        source: &str,
        disk_bytes: u64,
    ) -> Result<Self, RestoreError> {
        check_directory_unused(&*engine)?;
        let mark = RestoreProgressRow::read(&*engine, shard)?;
        if mark.as_ref().is_some_and(|mark| !mark.load.is_empty()) {
            return Err(RestoreError::Unfinished("load"));
        }
        let (mark, loading) = match mark.filter(|mark| mark.source == source) {
            Some(mark) => {
                reached!("restore.rows-were-loaded");
                (mark, None)
            }
            None => {
                let mark = RestoreProgressRow {
                    source: source.to_owned(),
                    ..RestoreProgressRow::default()
                };
                let loading = RowLoader::begin(&engine, shard, source, disk_bytes).await?;
                (mark, Some(Box::new(loading)))
            }
        };
        Ok(BackupRestore {
            engine,
            shard,
            mark,
            loading,
        })
    }

    /// Which chunks of the backup the caller must still add.
    pub fn needed(&self) -> NeededChunks {
        match self.loading.as_ref().map(|loading| &loading.after) {
            Some(None) => NeededChunks::All,
            Some(Some((family, key))) => NeededChunks::After(full_row_key(*family, key)),
            None => NeededChunks::Nothing,
        }
    }

    /// Adds the next chunk of the backup.
    pub async fn add(&mut self, chunk: Bytes) -> Result<(), RestoreError> {
        let Some(loading) = &mut self.loading else {
            return Ok(());
        };
        if loading.has_ended {
            return Err(DamagedChunk::chunk_after_end().into());
        }
        match ChunkContent::of(chunk)? {
            ChunkContent::Rows(chunk) => {
                let family = loading.checks.verify_rows(&chunk).map_err(DamagedChunk::from)?;
                let mut rows = rows_from_wire(chunk);
                if let Some((last_family, last_key)) = &loading.after {
                    rows.retain(|(key, _)| (family, key) > (*last_family, last_key));
                }
                loading.stager.add(family, rows).await?;
            }
            ChunkContent::End(end) => {
                // The end message has a digest of all chunks. A resumed restore skips some chunks,
                // so it can compare only the row count, which `finish` does.
                if loading.after.is_none() {
                    loading.checks.verify_end(&end).map_err(DamagedChunk::from)?;
                }
                (self.mark.rows, loading.has_ended) = (end.rows, true);
            }
        }
        Ok(())
    }

    /// Loads the last rows, reads everything back and compares it with what the backup should
    /// contain.
    pub async fn finish(mut self, expected: &RowsSummary) -> Result<RestoredBackupState, RestoreError> {
        let (engine, shard) = (self.engine.clone(), self.shard);
        if let Some(loading) = &mut self.loading {
            if !loading.has_ended {
                return Err(DamagedChunk::missing_end_chunk().into());
            }
            let tables = loading.stager.finish().await?;
            staging::replace_state(&*engine, tables, &IncomingSnapshotProgress::default()).await?;
            self.mark.store(&*engine, shard)?;
            engine.sync().await?;
        }
        engine.staging().discard(0).await?;
        if !self.mark.is_equal {
            let found = self.summarize_stored_rows().await?;
            if found.rows != self.mark.rows || found != *expected {
                RestoreProgressRow::remove(&*engine, shard).await?;
                return Err(RestoreError::Differs {
                    expected: expected.rows,
                    found: found.rows,
                });
            }
            (self.mark.is_equal, self.mark.read_back) = (true, Vec::new());
            self.mark.store(&*engine, shard)?;
        }
        let view = engine.view();
        let state = StoredState::state(&*view, shard).map_err(RestoreError::Unreadable)?;
        if state.feature_level > FEATURE_LEVEL {
            return Err(RestoreError::FeatureLevel {
                level: state.feature_level,
            });
        }
        let stored = StoredState::load(&*view, shard).map_err(RestoreError::Unreadable)?;
        Ok(RestoredBackupState {
            engine,
            shard,
            state,
            replayed: stored.last.as_ref().map(LogPosition::of),
        })
    }

    /// The summary of all rows that are stored.
    async fn summarize_stored_rows(&mut self) -> Result<RowsSummary, EngineError> {
        let mut bookmark = RowStreamBookmark::from_stored(&self.mark.read_back).unwrap_or_default();
        let mut walk = match parse_full_row_key(bookmark.last_row()) {
            Some((family, key)) => ChunkedRowScan::resume_after(self.engine.view(), self.shard, family, key),
            None => ChunkedRowScan::new(self.engine.view(), self.shard),
        };
        let mut marked_bytes = bookmark.bytes();
        while let Some((family, rows)) = walk.next_chunk()? {
            bookmark.add(family, &rows);
            if bookmark.bytes() - marked_bytes > marked_bytes / PROGRESS_SAVE_GROWTH_DIVISOR {
                marked_bytes = bookmark.bytes();
                self.mark.read_back = bookmark.stored();
                self.mark.store(&*self.engine, self.shard)?;
            }
            // Yield, because reading takes long and the caller may want to cancel.
            tokio::task::yield_now().await;
        }
        Ok(bookmark.summary())
    }
}

impl RowLoader {
    async fn begin(
        engine: &Arc<dyn Engine>,
        shard: ShardId,
        source: &str,
        disk_bytes: u64,
    ) -> Result<Self, RestoreError> {
        engine.write(mark_unfinished_batch())?;
        RestoreProgressRow::remove(&**engine, shard).await?;
        // Clear the state first: rows from an attempt with another backup may occupy the disk space
        // that this restore needs.
        for family in Family::STATE {
            engine.staging().clear(family).await?;
        }
        staging::check_disk_space(&**engine, disk_bytes).await??;
        let stager = Stager::resume(engine.clone(), source).await?;
        Ok(RowLoader {
            after: stager.last_row(),
            stager,
            checks: ChunkVerifier::default(),
            has_ended: false,
        })
    }
}

/// A state restored from a backup, possibly with archived log entries replayed on it. No node can
/// start with it yet.
pub struct RestoredBackupState {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) shard: ShardId,
    pub(crate) state: State,
    pub(crate) replayed: Option<LogPosition>,
}

impl RestoredBackupState {
    /// The shard's metadata. Its digest is the one that the replicas had at the same position.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The last archived log entry that an earlier restore attempt has replayed. `None`: the state
    /// is still that of the backup.
    pub fn replayed(&self) -> Option<LogPosition> {
        self.replayed
    }

    /// Discards this state, so that the next attempt loads the backup again.
    pub async fn forget(self) -> Result<(), RestoreError> {
        Ok(RestoreProgressRow::remove(&*self.engine, self.shard).await?)
    }

    /// Allows further changes to the state, whose last entry is at `position`. If the restore is
    /// interrupted after this call, a retry starts over, because it may need different changes.
    pub async fn amend(&self, position: LogPosition) -> Result<AmendableState, RestoreError> {
        RestoreProgressRow::remove(&*self.engine, self.shard).await?;
        let machine = amend::open_machine(self.engine.clone(), self.shard, Some(position));
        Ok(AmendableState {
            engine: self.engine.clone(),
            machine: machine.map_err(RestoreError::Unreadable)?,
        })
    }

    /// A view of the restored rows.
    pub fn view(&self) -> Arc<dyn View> {
        self.engine.view().into()
    }

    /// Bootstraps a new single-member cluster in this directory. `position` is the last log entry
    /// that the state includes.
    pub async fn bootstrap(self, cluster: &NewCluster, position: LogPosition) -> Result<(), EngineError> {
        let last = log_id(position.term, position.index);
        let membership = StoredMembership::new(Some(last), cluster.membership());
        let mut batch = Batch::default();
        cluster.assign_directory(&mut batch, self.shard, position.term + 1);
        batch.delete(Family::RaftMeta, RestoreProgressRow::key(self.shard));
        // Delete the rows about the old cluster's node IDs, so that the new cluster may reuse those
        // IDs.
        let (from, to) = member::range();
        batch.delete_range(Family::Meta, from, to);
        // Delete the old cluster's backup record, because the new cluster has no backup yet.
        batch.delete(Family::Meta, backup::key());
        batch.put(
            Family::Meta,
            keys::last_applied_key(self.shard),
            codec::encode(&last),
        );
        batch.put(
            Family::Meta,
            keys::membership_key(self.shard),
            codec::encode(&membership),
        );
        batch.put(
            Family::RaftMeta,
            keys::last_purged_key(self.shard),
            codec::encode(&last),
        );
        self.engine.write(batch)?;
        self.engine.sync().await.map(drop)
    }
}

/// The batch that marks the directory as unfinished, so that no node starts with it.
pub(super) fn mark_unfinished_batch() -> Batch {
    let unfinished = DirectoryIdentity {
        cluster_id: [0; 16],
        node_id: 0,
        directory: [0; 16],
        format: FORMAT_UNFINISHED_RESTORE,
    };
    let mut batch = Batch::default();
    batch.put(Family::RaftMeta, keys::identity_key(), codec::encode(&unfinished));
    batch
}

/// Returns an error if the directory belongs to a node.
pub(super) fn check_directory_unused(engine: &dyn Engine) -> Result<(), RestoreError> {
    let Some(stored) = engine.view().get(Family::RaftMeta, &keys::identity_key())? else {
        return Ok(());
    };
    let identity: DirectoryIdentity =
        codec::decode(&stored).map_err(|error| RestoreError::Unreadable(io::Error::other(error)))?;
    if identity.format == FORMAT_UNFINISHED_RESTORE {
        return Ok(());
    }
    Err(RestoreError::InUse {
        node: identity.node_id,
        cluster: ClusterId(Uuid::from_bytes(identity.cluster_id)),
    })
}

#[cfg(all(test, not(madsim)))]
#[allow(clippy::unwrap_used, reason = "helpers of tests panic, too")]
mod tests {
    use holdfast_machine::layout;
    use holdfast_storage_testing::faulty::FaultyDisk;
    use holdfast_wire::internal as wire;

    use super::*;
    use crate::ExportVerifier;
    use crate::snapshot::CHUNK_BYTES;
    use crate::snapshot::stream::SnapshotChunks;

    const SHARD: ShardId = ShardId(0);

    #[test]
    fn the_stored_form_of_the_mark_stays_the_same() {
        let mark = RestoreProgressRow {
            source: "s".into(),
            rows: 7,
            read_back: vec![8],
            is_equal: true,
            load: Vec::new(),
        };
        assert_eq!(mark.encode_to_vec(), b"\x0a\x01s\x10\x07\x1a\x01\x08\x20\x01");
    }

    #[tokio::test]
    async fn the_check_of_the_rows_continues_where_it_was() {
        let original = FaultyDisk::new(1).open().unwrap();
        let mut batch = Batch::default();
        for n in 0..12_u8 {
            batch.put(Family::Account, vec![n], vec![n; CHUNK_BYTES]);
        }
        original.write(batch).unwrap();
        let disk = FaultyDisk::new(2);
        let begin = async || BackupRestore::begin(Arc::new(disk.open().unwrap()), SHARD, "one", 0).await;
        let mut restoration = begin().await.unwrap();
        let expected = add_all_chunks(&original, &mut restoration).await;

        // The verification yields to other tasks after each chunk. Each attempt is cancelled after
        // five chunks.
        let checked = || {
            let mark = disk
                .written()
                .get(Family::RaftMeta, &RestoreProgressRow::key(SHARD))
                .unwrap()?;
            let bookmark =
                RowStreamBookmark::from_stored(&RestoreProgressRow::decode(mark).unwrap().read_back)?;
            Some(bookmark.summary().rows)
        };
        for rows in [5, 10] {
            let mut finishing = Box::pin(restoration.finish(&expected));
            while checked() < Some(rows) {
                assert!(futures::poll!(&mut finishing).is_pending());
                assert!(rows == 5 || checked() > Some(5), "the check has begun again");
                tokio::task::yield_now().await;
            }
            drop(finishing);
            restoration = begin().await.unwrap();
            assert_eq!(restoration.needed(), NeededChunks::Nothing);
        }
        restoration.finish(&expected).await.unwrap();
    }

    /// Adds the state in this engine, and returns its summary.
    async fn add_all_chunks(from: &dyn Engine, restoration: &mut BackupRestore) -> RowsSummary {
        let mut chunks = SnapshotChunks::without_start_message(ChunkedRowScan::new(from.view(), SHARD));
        let mut checks = ExportVerifier::default();
        while let Some(part) = chunks.next_chunk().unwrap() {
            let chunk = wire::SnapshotChunk {
                part: Some(part),
                ..Default::default()
            }
            .encode_to_vec();
            checks.add(chunk.clone().into()).unwrap();
            restoration.add(chunk.into()).await.unwrap();
        }
        checks.finish().unwrap().0
    }

    #[tokio::test]
    async fn the_state_of_a_newer_release_is_refused() {
        let state = State {
            feature_level: FEATURE_LEVEL + 1,
            ..State::new(SHARD)
        };
        let newer = FaultyDisk::new(1).open().unwrap();
        let mut batch = Batch::default();
        batch.put(Family::Meta, layout::state_key(SHARD), state.encode());
        newer.write(batch).unwrap();

        let engine: Arc<dyn Engine> = Arc::new(FaultyDisk::new(2).open().unwrap());
        let mut restoration = BackupRestore::begin(engine, SHARD, "newer", 0).await.unwrap();
        let expected = add_all_chunks(&newer, &mut restoration).await;
        let error = restoration.finish(&expected).await.err().unwrap();
        assert!(matches!(error, RestoreError::FeatureLevel { .. }), "{error}");
    }
}
