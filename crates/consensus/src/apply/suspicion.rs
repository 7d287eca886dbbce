//! Records that this replica's state differs from that of other voters, until a majority has
//! decided which state is correct.
//!
//! Such a replica is a *suspect*: it may be the damaged one. It still stores entries, and it votes
//! for candidates that it has no dispute with, because its log is not in question. But it does not
//! stand for election, accept leadership, confirm reads or send its state to anyone. The disputes
//! are stored, so a restart does not end them.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_markers::planted;
use holdfast_storage::engine::{Batch, Direction, Engine, EngineError};
use holdfast_types::{Family, NodeId, ShardId};
use parking_lot::Mutex;

use crate::disk::keys;
use crate::log::writer::wait_for_stall_end;

/// Voters whose state differs from this node's, each with a log index after which it did.
pub type DivergentVoters = BTreeMap<NodeId, u64>;

/// The error with which a node refuses requests while its state differs from another voter's.
pub(crate) const SUSPECT_MESSAGE: &str =
    "the state of this node differs from that of another voter, and no majority has judged yet";

/// The mismatches between this node's state and other voters' that no majority has resolved yet.
pub(crate) struct StateDisputes {
    engine: Arc<dyn Engine>,
    shard: ShardId,
    disputes: Mutex<DivergentVoters>,
    /// Whether any state mismatch with another voter is unresolved. It is atomic, because every
    /// request checks it.
    is_disputed: AtomicBool,
}

impl StateDisputes {
    /// Reads the stored state mismatches with other voters.
    pub(crate) fn open(engine: Arc<dyn Engine>, shard: ShardId) -> io::Result<Self> {
        let mut disputes = DivergentVoters::new();
        let (from, to) = keys::dispute_range(shard);
        let view = engine.view();
        let (from, to) = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
        for row in view.scan(Family::RaftMeta, from, to, Direction::Forward) {
            let (key, value) = row.map_err(io::Error::other)?;
            let (Some(node), Ok(index)) = (keys::parse_node_id(&key), <[u8; 8]>::try_from(&value[..])) else {
                let what = "the record of a member whose state differs is not readable";
                return Err(io::Error::other(what));
            };
            disputes.insert(node, u64::from_be_bytes(index));
        }
        drop(view);
        if planted!("suspicion-forgotten-at-restart") {
            disputes.clear();
        }
        Ok(StateDisputes {
            engine,
            shard,
            is_disputed: AtomicBool::new(!disputes.is_empty()),
            disputes: Mutex::new(disputes),
        })
    }

    pub(crate) fn is_disputed(&self) -> bool {
        self.is_disputed.load(Ordering::Acquire)
    }

    pub(crate) fn disputes(&self) -> DivergentVoters {
        self.disputes.lock().clone()
    }

    /// Replaces the unresolved state mismatches in memory. Returns whether they have changed, and
    /// so must be stored.
    pub(crate) fn replace(&self, disputes: DivergentVoters) -> bool {
        let mut known = self.disputes.lock();
        self.is_disputed.store(!disputes.is_empty(), Ordering::Release);
        std::mem::replace(&mut *known, disputes) != *known
    }

    /// Stores the unresolved state mismatches. They are durable when this returns.
    pub(crate) async fn store(&self) -> Result<(), EngineError> {
        wait_for_stall_end(&*self.engine).await;
        let mut batch = Batch::default();
        let (from, to) = keys::dispute_range(self.shard);
        batch.delete_range(Family::RaftMeta, from, to);
        for (node, index) in self.disputes() {
            let key = keys::dispute_key(self.shard, node);
            batch.put(Family::RaftMeta, key, index.to_be_bytes().to_vec());
        }
        self.engine.write(batch)?;
        self.engine.sync().await.map(drop)
    }
}

#[cfg(test)]
#[cfg(not(madsim))]
mod tests {
    use holdfast_storage_testing::faulty::FaultyDisk;

    use super::*;

    fn open(disk: &FaultyDisk) -> StateDisputes {
        StateDisputes::open(Arc::new(disk.open().unwrap()), ShardId(0)).unwrap()
    }

    #[tokio::test]
    async fn disputes_and_their_end_survive_a_power_cut() {
        let disk = FaultyDisk::new(1);
        let suspicion = open(&disk);
        assert!(suspicion.replace([(2, 300)].into()));
        assert!(!suspicion.replace([(2, 300)].into()));
        suspicion.store().await.unwrap();
        let key = b"\0\0\0\0x\0\0\0\0\0\0\0\x02";
        let stored = disk.durable().get(Family::RaftMeta, key).unwrap();
        assert_eq!(stored.as_deref(), Some(&[0, 0, 0, 0, 0, 0, 1, 44][..]));
        disk.crash();

        let suspicion = open(&disk);
        assert!(suspicion.is_disputed());
        assert_eq!(suspicion.disputes(), [(2, 300)].into());
        suspicion.replace(DivergentVoters::new());
        suspicion.store().await.unwrap();
        disk.crash();
        assert!(!open(&disk).is_disputed());
    }
}
