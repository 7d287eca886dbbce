//! What a group contributes to a [pass](holdfast_storage::rewriting).
//!
//! Log entries contain the rows that they write, so the log must be purged before a pass can remove
//! those rows. The owner of the group asks for that here, and `maintenance` does it. After the
//! pass, the owner stores how far this node is clean.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_storage::engine::{Batch, Engine, EngineError};
use holdfast_types::{Family, NodeId, ShardId};
use parking_lot::Mutex;

use super::Group;
use crate::disk::codec::{self, Cleaned};
use crate::disk::keys;
use crate::error::StartError;

/// Why the log is not purged yet. Its text is a clause for operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LogKept {
    /// Nothing keeps it, so it will be purged in a moment.
    #[error("the log is being purged")]
    Purging,
    /// The archive lacks some of the entries.
    #[error("the log is kept until it is archived")]
    ForArchive,
    /// This node leads, and that member lacks some of the entries.
    #[error("the log is kept until node {0} has caught up")]
    ForMember(NodeId),
    /// A voter may need the entries to judge this node's state.
    #[error("the log is kept until another member has confirmed this node's state")]
    Untrusted,
}

/// The purge that was asked for, and the stored mark.
pub(crate) struct Cleaning {
    engine: Arc<dyn Engine>,
    shard: ShardId,
    cleaned: AtomicU64,
    purge: Mutex<Purge>,
}

#[derive(Default)]
struct Purge {
    /// The highest index that was asked for.
    wanted: u64,
    /// What keeps the log: the index after which it is kept, and the reason.
    kept: Option<(u64, LogKept)>,
    /// How far the log is purged once the log writer has written the request with this ticket.
    queued: (u64, u64),
}

impl Cleaning {
    pub(super) fn open(engine: Arc<dyn Engine>, shard: ShardId) -> Result<Self, StartError> {
        let stored = engine.view().get(Family::RaftMeta, &keys::cleaned(shard))?;
        let stored = stored.map(|bytes| codec::decode::<Cleaned>(&bytes)).transpose();
        let stored = stored.map_err(|error| StartError::Damaged(error.to_string()))?;
        Ok(Cleaning {
            engine,
            shard,
            cleaned: stored.map_or(0, |Cleaned(number)| number).into(),
            purge: Mutex::default(),
        })
    }

    /// The index up to which the log is to be purged now, in spite of the reserve. `kept`: the
    /// index after which it must be kept, and why.
    pub(super) fn wanted(&self, kept: Option<(u64, LogKept)>) -> Option<u64> {
        let mut purge = self.purge.lock();
        purge.kept = kept;
        Some(purge.wanted).filter(|wanted| kept.is_none_or(|(after, _)| *wanted <= after))
    }
}

impl Group {
    /// Has the log purged up to `index`, which must be applied here, although the usual reserve
    /// would keep it. The snapshot that this needs is taken. The call returns at once, and is
    /// repeated until it succeeds. The entries are then deleted in the engine.
    pub fn purge_log_through(&self, index: u64) -> Result<(), LogKept> {
        let inner = &self.inner;
        let mut purge = inner.cleaning.purge.lock();
        purge.wanted = purge.wanted.max(index);
        if purge.queued.0 < index {
            let purged = inner.log.purged().map_or(0, |id| id.index);
            purge.queued = (purged, inner.writer.last_ticket());
        }
        match (purge.queued, purge.kept) {
            ((purged, ticket), _) if purged >= index => match inner.writer.written() >= ticket {
                true => Ok(()),
                false => Err(LogKept::Purging),
            },
            (_, Some((after, why))) if after < index => Err(why),
            _ => Err(LogKept::Purging),
        }
    }

    /// The number of the last erasure for which this node has made a pass; 0 if there is none.
    pub fn cleaned(&self) -> u64 {
        self.inner.cleaning.cleaned.load(Ordering::SeqCst)
    }

    /// Stores that number. It is durable before [`Group::cleaned`] returns it. Calls must not
    /// overlap.
    pub async fn set_cleaned(&self, number: u64) -> Result<(), EngineError> {
        let cleaning = &self.inner.cleaning;
        let mut batch = Batch::default();
        let key = keys::cleaned(cleaning.shard);
        batch.put(Family::RaftMeta, key, codec::encode(&Cleaned(number)));
        cleaning.engine.write(batch)?;
        cleaning.engine.sync().await?;
        cleaning.cleaned.store(number, Ordering::SeqCst);
        Ok(())
    }
}
