//! A data directory that a bulk load fills directly, bypassing the Raft log.

use std::sync::Arc;

use holdfast_machine::{State, layout};
use holdfast_storage::engine::{Batch, Engine, EngineError};
use holdfast_storage::schema::bootstrap;
use holdfast_types::{Family, ShardId};
use prost::Message;

use crate::disk::keys;
use crate::restore::from_backup::{
    RestoreError, RestoreProgressRow, RestoredBackupState, check_directory_unused, mark_unfinished_batch,
};
use crate::restore::new_cluster::NewCluster;
use crate::status::LogPosition;

/// The log position of the loaded state. No log contains this entry, so new members get a snapshot.
const BULK_LOAD_LOG_POSITION: LogPosition = LogPosition {
    term: 1,
    index: bootstrap::BULK_LOAD_LOG_INDEX,
};

/// The data directory that a bulk load fills. It belongs to no cluster yet.
pub struct BulkLoadTarget {
    engine: Arc<dyn Engine>,
    shard: ShardId,
}

impl BulkLoadTarget {
    /// Opens the directory, and returns the progress that an interrupted load has
    /// [stored](Self::note).
    ///
    /// # Errors
    /// If the directory belongs to a node, or has an unfinished restore.
    pub fn open(engine: Arc<dyn Engine>, shard: ShardId) -> Result<(Self, Option<Vec<u8>>), RestoreError> {
        check_directory_unused(&*engine)?;
        let noted = RestoreProgressRow::read(&*engine, shard)?
            .map(|mark| mark.load)
            .filter(|load| !load.is_empty());
        if noted.is_none()
            && engine
                .view()
                .get(Family::RaftMeta, &keys::identity_key())?
                .is_some()
        {
            return Err(RestoreError::Unfinished("restore"));
        }
        Ok((BulkLoadTarget { engine, shard }, noted))
    }

    /// Makes the progress of the load durable, with all earlier writes. From then on, no node
    /// starts with the directory.
    pub async fn note(&self, progress: Vec<u8>) -> Result<(), EngineError> {
        let mut batch = mark_unfinished_batch();
        batch.put(
            Family::RaftMeta,
            RestoreProgressRow::key(self.shard),
            RestoreProgressRow::for_bulk_load(progress).encode_to_vec(),
        );
        self.engine.write(batch)?;
        self.engine.sync().await.map(drop)
    }

    /// Bootstraps a new single-member cluster in this directory.
    pub async fn bootstrap(&self, mut state: State, cluster: &NewCluster) -> Result<(), EngineError> {
        // Bulk-loaded rows have no change events. So the change log must start after them, or a
        // consumer would assume that it covers every account.
        state.change_floor = BULK_LOAD_LOG_POSITION.index + 1;
        let mut batch = Batch::default();
        batch.put(Family::Meta, layout::state_key(self.shard), state.encode());
        self.engine.write(batch)?;
        let loaded = RestoredBackupState {
            engine: self.engine.clone(),
            shard: self.shard,
            state,
            replayed: None,
        };
        loaded.bootstrap(cluster, BULK_LOAD_LOG_POSITION).await
    }
}
