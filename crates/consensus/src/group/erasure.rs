//! The group's part in [erasure compaction](holdfast_storage::rewriting).
//!
//! Log entries contain the rows that they write, so the log must be purged before erasure
//! compaction can remove those rows. The owner of the group requests the purge here, and
//! `maintenance` performs it. After the compaction, the owner stores the number of the last erasure
//! that it covered.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_storage::engine::{Batch, Engine, EngineError};
use holdfast_types::{Family, NodeId, ShardId};
use parking_lot::Mutex;

use super::Group;
use crate::disk::codec::{self, LastCompactedErasure};
use crate::disk::keys;
use crate::error::StartError;

/// Why the log is not purged yet. It is displayed as part of a message for operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LogPurgeBlocker {
    /// Nothing prevents the purge, and it will complete shortly.
    #[error("the log is being purged")]
    Purging,
    /// The log archive does not have all entries to be purged yet.
    #[error("the log is kept until it is archived")]
    ForArchive,
    /// This node is the leader, and the member with this ID lacks some of the entries.
    #[error("the log is kept until node {0} has caught up")]
    ForMember(NodeId),
    /// This node's state is unconfirmed or disputed, and another voter may need the entries to
    /// verify it.
    #[error("the log is kept until another member has confirmed this node's state")]
    Untrusted,
}

/// The log purge that erasure compaction has requested, and the number of the last erasure that a
/// compaction has covered.
pub(crate) struct ErasureState {
    engine: Arc<dyn Engine>,
    shard: ShardId,
    cleaned: AtomicU64,
    purge: Mutex<PurgeRequest>,
}

#[derive(Default)]
struct PurgeRequest {
    /// The highest index up to which a purge was requested.
    wanted: u64,
    /// The index after which the log must be retained, and the reason.
    kept: Option<(u64, LogPurgeBlocker)>,
    /// The index up to which the log is being purged, and the sequence number of a request in the
    /// log writer's queue. Once that request is written, the purge has reached the engine.
    queued: (u64, u64),
}

impl ErasureState {
    pub(super) fn open(engine: Arc<dyn Engine>, shard: ShardId) -> Result<Self, StartError> {
        let stored = engine
            .view()
            .get(Family::RaftMeta, &keys::compacted_erasure_key(shard))?;
        let stored = stored
            .map(|bytes| codec::decode::<LastCompactedErasure>(&bytes))
            .transpose();
        let stored = stored.map_err(|error| StartError::Damaged(error.to_string()))?;
        Ok(ErasureState {
            engine,
            shard,
            cleaned: stored.map_or(0, |LastCompactedErasure(number)| number).into(),
            purge: Mutex::default(),
        })
    }

    /// The requested purge index, or `None` while the purge would delete entries that must be
    /// retained. The usual retention limits are ignored. `kept` is the index after which the log
    /// must be retained, and the reason.
    pub(super) fn allowed_purge_index(&self, kept: Option<(u64, LogPurgeBlocker)>) -> Option<u64> {
        let mut purge = self.purge.lock();
        purge.kept = kept;
        Some(purge.wanted).filter(|wanted| kept.is_none_or(|(after, _)| *wanted <= after))
    }
}

impl Group {
    /// Requests a purge of the log up to `index`, ignoring the usual retention. `index` must be
    /// applied here. A snapshot is taken if one is needed. The call does not wait: retry until it
    /// returns `Ok`, which means that the entries are deleted in the engine.
    pub fn purge_log_through(&self, index: u64) -> Result<(), LogPurgeBlocker> {
        let inner = &self.inner;
        let mut purge = inner.cleaning.purge.lock();
        purge.wanted = purge.wanted.max(index);
        if purge.queued.0 < index {
            let purged = inner.log.last_purged().map_or(0, |id| id.index);
            purge.queued = (purged, inner.writer.last_enqueued_ticket());
        }
        match (purge.queued, purge.kept) {
            ((purged, ticket), _) if purged >= index => match inner.writer.last_written_ticket() >= ticket {
                true => Ok(()),
                false => Err(LogPurgeBlocker::Purging),
            },
            (_, Some((after, why))) if after < index => Err(why),
            _ => Err(LogPurgeBlocker::Purging),
        }
    }

    /// The number of the last erasure for which this node has completed an erasure compaction; 0 if
    /// there is none.
    pub fn last_compacted_erasure_number(&self) -> u64 {
        self.inner.cleaning.cleaned.load(Ordering::SeqCst)
    }

    /// Stores the number of the last erasure that an erasure compaction has covered. It is durable
    /// before [`Group::last_compacted_erasure_number`] returns it. Calls must not overlap.
    pub async fn set_last_compacted_erasure(&self, number: u64) -> Result<(), EngineError> {
        let cleaning = &self.inner.cleaning;
        let mut batch = Batch::default();
        let key = keys::compacted_erasure_key(cleaning.shard);
        batch.put(
            Family::RaftMeta,
            key,
            codec::encode(&LastCompactedErasure(number)),
        );
        cleaning.engine.write(batch)?;
        cleaning.engine.sync().await?;
        cleaning.cleaned.store(number, Ordering::SeqCst);
        Ok(())
    }
}
