//! Restores the state of a backup into an empty data directory, as the first member of a new
//! cluster.
//!
//! 1. The directory is marked as unfinished, so that no node starts with it.
//! 2. The rows arrive in chunks and are loaded.
//! 3. All rows are read back. Their digest must be that of the backup.
//! 4. If a later moment is wanted, [`crate::restore::replay`] applies archived log entries.
//! 5. One synced batch removes the mark and makes the directory that of the new member
//!    ([`crate::restore::new_cluster`]).
//!
//! If this is interrupted, the same directory can be used for another attempt, which starts again.
//! The new cluster's log continues after the last index of the state, because the keys of change
//! events contain log indexes.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_machine::{FEATURE_LEVEL, State};
use holdfast_storage::engine::{Batch, Engine, EngineError};
use holdfast_storage::schema::{backup, member};
use holdfast_types::{ClusterId, Family, NodeId, ShardId};
use uuid::Uuid;

use crate::apply::applied::Stored;
use crate::disk::codec::{self, Identity};
use crate::disk::identity::UNFINISHED;
use crate::disk::keys;
use crate::restore::new_cluster::NewCluster;
use crate::restore::state_export::{DamagedChunk, RowsDigest, RowsSummary, StateChecks};
use crate::snapshot::staging::{Stager, replace_state};
use crate::snapshot::{Progress, Walk};
use crate::status::LogPosition;
use crate::type_config::{StoredMembership, log_id};

/// Why a state was not restored. The directory can be used for another attempt, except if it
/// belongs to a node.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The directory has the data of a node, which is unchanged.
    #[error("the directory already belongs to node {node} of cluster {cluster}; restore into an empty one")]
    InUse {
        /// The node.
        node: NodeId,
        /// Its cluster.
        cluster: ClusterId,
    },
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
        /// The level.
        level: u32,
    },
    /// The state cannot be read after it was restored.
    #[error("the restored state cannot be read: {0}")]
    Unreadable(io::Error),
    /// The disk failed or is full.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// A state that is being restored.
pub struct Restoration {
    engine: Arc<dyn Engine>,
    shard: ShardId,
    checks: StateChecks,
    stager: Stager,
}

impl Restoration {
    /// Marks the directory as unfinished, and deletes what an interrupted attempt has left.
    ///
    /// # Errors
    /// If the directory belongs to a node.
    pub async fn begin(engine: Arc<dyn Engine>, shard: ShardId) -> Result<Self, RestoreError> {
        let mut batch = Batch::default();
        if has_leftovers(&*engine)? {
            engine.staging().discard(0).await?;
            for family in [Family::RaftLog, Family::RaftMeta] {
                batch.delete_range(family, Bytes::new(), keys::above_all());
            }
        }
        let unfinished = Identity {
            cluster_id: [0; 16],
            node_id: 0,
            directory: [0; 16],
            format: UNFINISHED,
        };
        batch.put(Family::RaftMeta, keys::identity(), codec::encode(&unfinished));
        engine.write(batch)?;
        engine.sync().await?;
        Ok(Restoration {
            stager: Stager::resume(engine.clone(), "a backup").await?,
            engine,
            shard,
            checks: StateChecks::default(),
        })
    }

    /// Adds the next chunk of the backup.
    pub async fn add(&mut self, chunk: Bytes) -> Result<(), RestoreError> {
        let Some((family, rows)) = self.checks.add(chunk)? else {
            return Ok(());
        };
        Ok(self.stager.add(family, rows).await?)
    }

    /// Loads the last rows, reads everything back and compares it with what the backup should
    /// contain.
    pub async fn finish(mut self, expected: &RowsSummary) -> Result<Restored, RestoreError> {
        let tables = self.stager.finish().await?;
        replace_state(&*self.engine, tables, &Progress::default()).await?;
        self.engine.staging().discard(0).await?;
        let received = self.checks.finish()?;
        let found = read_back(&*self.engine, self.shard).await?;
        if found != received || found != *expected {
            return Err(RestoreError::Differs {
                expected: expected.rows,
                found: found.rows,
            });
        }
        let state = Stored::state(&*self.engine.view(), self.shard).map_err(RestoreError::Unreadable)?;
        if state.feature_level > FEATURE_LEVEL {
            return Err(RestoreError::FeatureLevel {
                level: state.feature_level,
            });
        }
        Ok(Restored {
            engine: self.engine,
            shard: self.shard,
            state,
        })
    }
}

/// A restored state that equals the backup. No node can start with it yet.
pub struct Restored {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) shard: ShardId,
    pub(crate) state: State,
}

impl Restored {
    /// The shard's own state. Its digest is the one that the replicas had at the backup's position.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Makes the directory that of the only member of a new cluster. `position` is the last log
    /// entry that the state includes.
    pub async fn found(self, cluster: &NewCluster, position: LogPosition) -> Result<(), EngineError> {
        let last = log_id(position.term, position.index);
        let membership = StoredMembership::new(Some(last), cluster.membership());
        let mut batch = Batch::default();
        cluster.take_over(&mut batch, self.shard, position.term + 1);
        // The ids of the old cluster's nodes are free in the new one.
        let (from, to) = member::range();
        batch.delete_range(Family::Meta, from, to);
        // The new cluster has no backup yet.
        batch.delete(Family::Meta, backup::key());
        batch.put(Family::Meta, keys::applied(self.shard), codec::encode(&last));
        batch.put(
            Family::Meta,
            keys::membership(self.shard),
            codec::encode(&membership),
        );
        batch.put(Family::RaftMeta, keys::purged(self.shard), codec::encode(&last));
        self.engine.write(batch)?;
        self.engine.sync().await.map(drop)
    }
}

/// Whether an interrupted attempt has left rows.
///
/// # Errors
/// If the directory belongs to a node.
fn has_leftovers(engine: &dyn Engine) -> Result<bool, RestoreError> {
    let Some(stored) = engine.view().get(Family::RaftMeta, &keys::identity())? else {
        return Ok(false);
    };
    let identity: Identity =
        codec::decode(&stored).map_err(|error| RestoreError::Unreadable(io::Error::other(error)))?;
    if identity.format == UNFINISHED {
        return Ok(true);
    }
    Err(RestoreError::InUse {
        node: identity.node_id,
        cluster: ClusterId(Uuid::from_bytes(identity.cluster_id)),
    })
}

/// The summary of all rows that are stored.
async fn read_back(engine: &dyn Engine, shard: ShardId) -> Result<RowsSummary, EngineError> {
    let mut walk = Walk::new(engine.view(), shard);
    let mut digest = RowsDigest::default();
    while let Some((family, rows)) = walk.next_chunk()? {
        digest.add(family, &rows);
        // Reading takes long, and the caller may want to stop.
        tokio::task::yield_now().await;
    }
    Ok(digest.summary())
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use holdfast_machine::layout;
    use holdfast_storage::faulty::FaultyDisk;
    use holdfast_wire::internal as wire;
    use prost::Message;

    use super::*;
    use crate::snapshot::stream::Chunks;

    const SHARD: ShardId = ShardId(0);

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
        let mut restoration = Restoration::begin(engine, SHARD).await.unwrap();
        let mut chunks = Chunks::without_start(Walk::new(newer.view(), SHARD));
        let mut checks = StateChecks::default();
        while let Some(part) = chunks.next_chunk().unwrap() {
            let chunk = wire::SnapshotChunk { part: Some(part) }.encode_to_vec();
            checks.add(chunk.clone().into()).unwrap();
            restoration.add(chunk.into()).await.unwrap();
        }
        let expected = checks.finish().unwrap();
        let error = restoration.finish(&expected).await.err().unwrap();
        assert!(matches!(error, RestoreError::FeatureLevel { .. }), "{error}");
    }
}
