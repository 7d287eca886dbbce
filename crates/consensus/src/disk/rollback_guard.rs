//! Detects a data directory that was restored from an older copy of itself, by remembering how much
//! of the log each member holds.
//!
//! Such a directory has the right ID, so [`identity`](crate::disk::identity) accepts it. But it
//! lacks entries that its node has acknowledged, and the node was counted in the quorums that
//! committed them. Two facts are remembered about each member:
//!
//! - What it *matched* while this node led a term. This part of its log cannot be truncated until
//!   the member sees a higher term.
//! - What it *holds*: the part of the matched log that a quorum has committed. This part can never
//!   be truncated. So this fact stays true under later leaders, and each node stores it every few
//!   seconds.
//!
//! Every message carries both facts, and the receiver compares them with its own log before Raft
//! sees the message. A node whose log is shorter stops. Raft must not see the message, because the
//! leader would resend the missing entries, and so hide the loss.
//!
//! Three cases are not detected:
//!
//! - The only node that knew of an entry failed before it could tell the others.
//! - The copy lacks a vote but no log entry, so the node can vote twice in one term. Messages could
//!   not prevent this: the second candidate may ask before it hears from the first one.
//! - A majority was restored together.
//!
//! The facts are stored without a sync, so a power failure may lose those of the last seconds. The
//! next leader sends them again. Removed members stay in the list, at a few bytes each.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use holdfast_storage::engine::{Batch, Direction, Engine, EngineError};
use holdfast_types::{Family, NodeId, ShardId};
use holdfast_wire::internal as wire;
use parking_lot::{Mutex, MutexGuard};

use crate::disk::keys;
use crate::error::StartError;

/// What this node knows about how much of the log each member has.
pub(crate) struct RollbackGuard {
    engine: Arc<dyn Engine>,
    shard: ShardId,
    known: Mutex<MemberLogPositions>,
}

#[derive(Default)]
struct MemberLogPositions {
    led: LeaderProgress,
    /// For each member, the last committed log index that it is known to have stored.
    held: BTreeMap<NodeId, u64>,
    /// The entries of `held` as they were last written to disk.
    stored: BTreeMap<NodeId, u64>,
    /// Whether a call is writing the members' log positions (`held`) to disk now.
    storing: bool,
}

/// The commit index and the members' matched indexes in the last term that this node led.
#[derive(Default)]
struct LeaderProgress {
    term: u64,
    committed: Option<u64>,
    matched: BTreeMap<NodeId, u64>,
}

impl MemberLogPositions {
    /// The replication progress that this node recorded as the leader of `term`. `None` if it has
    /// led a later term since.
    fn leader_progress(&mut self, term: u64) -> Option<&mut LeaderProgress> {
        if term > self.led.term {
            self.led = LeaderProgress {
                term,
                ..LeaderProgress::default()
            };
        }
        (term == self.led.term).then_some(&mut self.led)
    }

    fn note_stored_index(&mut self, node: NodeId, index: u64) {
        let held = self.held.entry(node).or_insert(index);
        *held = index.max(*held);
    }
}

impl RollbackGuard {
    /// Reads the stored log positions of the members.
    pub(crate) fn open(engine: Arc<dyn Engine>, shard: ShardId) -> Result<Self, StartError> {
        let mut held = BTreeMap::new();
        let (from, to) = (
            keys::member_log_position_key(shard, 0),
            keys::member_log_position_key(shard, NodeId::MAX),
        );
        let view = engine.view();
        let rows = view.scan(
            Family::RaftMeta,
            Bound::Included(&from[..]),
            Bound::Included(&to[..]),
            Direction::Forward,
        );
        for row in rows {
            let (key, value) = row?;
            match (keys::parse_node_id(&key), <[u8; 8]>::try_from(&value[..])) {
                (Some(node), Ok(index)) => drop(held.insert(node, u64::from_be_bytes(index))),
                _ => {
                    return Err(StartError::Damaged(
                        "the record of what a member holds is not readable".into(),
                    ));
                }
            }
        }
        drop(view);
        let known = MemberLogPositions {
            stored: held.clone(),
            held,
            ..MemberLogPositions::default()
        };
        Ok(RollbackGuard {
            engine,
            shard,
            known: Mutex::new(known),
        })
    }

    /// Notes that a quorum holds everything up to `index`, while this node leads `term`.
    pub(crate) fn note_committed(&self, term: u64, index: u64) {
        let mut known = self.lock();
        let Some(led) = known.leader_progress(term) else {
            return;
        };
        if led.committed >= Some(index) {
            return;
        }
        led.committed = Some(index);
        let held: Vec<_> = led
            .matched
            .iter()
            .map(|(node, at)| (*node, index.min(*at)))
            .collect();
        for (node, index) in held {
            known.note_stored_index(node, index);
        }
    }

    /// Notes that the log of `node` is durable and equal to this node's up to `index`, while this
    /// node leads `term`.
    pub(crate) fn note_matched(&self, term: u64, node: NodeId, index: u64) {
        let mut known = self.lock();
        let Some(led) = known.leader_progress(term) else {
            return;
        };
        let matched = led.matched.entry(node).or_insert(index);
        *matched = index.max(*matched);
        if let Some(committed) = led.committed {
            let index = committed.min(*matched);
            known.note_stored_index(node, index);
        }
    }

    /// Whether a majority of these voters has confirmed to this node, as the leader of `term`, that
    /// its log is durable up to `index`.
    pub(crate) fn majority_has_matched(&self, term: u64, voters: &BTreeSet<NodeId>, index: u64) -> bool {
        let known = self.lock();
        let matched = |node: &&NodeId| known.led.matched.get(*node).is_some_and(|at| *at >= index);
        known.led.term == term && voters.iter().filter(matched).count() * 2 > voters.len()
    }

    /// Merges the members' log positions from a peer's message into those that this node knows.
    pub(crate) fn merge_positions_from(&self, header: &wire::PeerHeader) {
        let mut known = self.lock();
        for held in &header.held {
            known.note_stored_index(held.node, held.index);
        }
    }

    /// Marks this data directory as damaged, so that the node cannot restart with it. A restart
    /// might not detect the rollback again, because the peer that revealed it may be down.
    pub(crate) fn mark_damaged(&self, why: &str) {
        // An error is ignored, because the caller stops the node in any case.
        drop(self.engine.condemn(why.to_owned()));
    }

    /// The last committed index that `node` certainly has.
    pub(crate) fn last_index_stored_by(&self, node: NodeId) -> Option<u64> {
        self.lock().held.get(&node).copied()
    }

    /// Adds the known log positions of the members to a message for `to`.
    pub(crate) fn add_positions_to(&self, to: NodeId, header: &mut wire::PeerHeader) {
        let known = self.lock();
        header.held = known
            .held
            .iter()
            .map(|(node, index)| wire::Held {
                node: *node,
                index: *index,
            })
            .collect();
        header.acknowledged = known.led.matched.get(&to).map(|index| wire::LogId {
            term: known.led.term,
            index: *index,
        });
    }

    /// Stores the members' log positions that have changed, unless another call is already doing
    /// so.
    ///
    /// Nothing is locked while it writes, because every message needs these positions and the
    /// engine may block a write for seconds.
    pub(crate) fn store(&self) -> Result<(), EngineError> {
        let mut batch = Batch::default();
        let changed: Vec<(NodeId, u64)> = {
            let mut known = self.lock();
            let new = |(node, index): &(&NodeId, &u64)| known.stored.get(node) != Some(index);
            let changed: Vec<_> = known.held.iter().filter(new).map(|(n, i)| (*n, *i)).collect();
            if known.storing || changed.is_empty() {
                return Ok(());
            }
            known.storing = true;
            changed
        };
        for (node, index) in &changed {
            let key = keys::member_log_position_key(self.shard, *node);
            batch.put(Family::RaftMeta, key, index.to_be_bytes().to_vec());
        }
        let written = self.engine.write(batch);
        let mut known = self.lock();
        known.storing = false;
        written?;
        known.stored.extend(changed);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, MemberLogPositions> {
        self.known.lock()
    }
}

/// Finds out whether the receiver of a message lacks entries that it has acknowledged. If so,
/// returns the index that its log should reach. The receiver's log reaches `last`, and its vote has
/// the term `term`.
pub(crate) fn missing_acknowledged_index(
    header: &wire::PeerHeader,
    last: Option<u64>,
    term: u64,
) -> Option<u64> {
    let held = header
        .held
        .iter()
        .find(|held| held.node == header.to_node)
        .map(|held| held.index);
    // If the receiver has voted in a higher term, the leader of that term may have truncated
    // entries that the receiver had acknowledged to the sender.
    let matched = header
        .acknowledged
        .filter(|matched| term <= matched.term)
        .map(|matched| matched.index);
    held.max(matched).filter(|index| last < Some(*index))
}

/// The error message, with instructions, for a data directory that was restored from an older copy.
pub(crate) fn rollback_message(node: NodeId, has: Option<u64>, had: u64) -> String {
    let has = has.map_or("nothing of the log".into(), |index| {
        format!("the log up to entry {index}")
    });
    format!(
        "the data directory of node {node} holds {has}, but node {node} had acknowledged entry {had}. The directory \
         was restored from an older copy, so acknowledged data is missing. Start the machine with a new node id and an empty \
         directory, and replace node {node} with it: `holdfast cluster replace`"
    )
}

#[cfg(test)]
mod tests {
    use holdfast_storage_testing::faulty::FaultyDisk;

    use super::*;

    const SHARD: ShardId = ShardId(0);

    fn header(known: &RollbackGuard, to: NodeId) -> wire::PeerHeader {
        let mut header = wire::PeerHeader {
            to_node: to,
            ..wire::PeerHeader::default()
        };
        known.add_positions_to(to, &mut header);
        header
    }

    #[test]
    fn what_is_held_is_committed_and_outlives_terms_and_restarts() {
        let disk = FaultyDisk::new(1);
        let engine: Arc<dyn Engine> = Arc::new(disk.open().unwrap());
        let known = RollbackGuard::open(engine.clone(), SHARD).unwrap();
        known.note_matched(3, 2, 10);
        assert_eq!(known.last_index_stored_by(2), None, "not committed");
        assert_eq!(
            missing_acknowledged_index(&header(&known, 2), Some(9), 3),
            Some(10)
        );
        assert_eq!(missing_acknowledged_index(&header(&known, 2), Some(10), 3), None);
        assert_eq!(
            missing_acknowledged_index(&header(&known, 2), Some(4), 4),
            None,
            "the leader of term 4 may have cut it off"
        );

        assert!(known.majority_has_matched(3, &[2].into(), 10));
        assert!(
            !known.majority_has_matched(3, &[2, 3].into(), 10),
            "one of two is no majority"
        );
        assert!(
            !known.majority_has_matched(2, &[2].into(), 10)
                && !known.majority_has_matched(3, &[2].into(), 11)
        );

        known.note_committed(3, 7);
        assert_eq!(known.last_index_stored_by(2), Some(7));
        assert_eq!(
            missing_acknowledged_index(&header(&known, 2), Some(6), 4),
            Some(7)
        );
        assert_eq!(missing_acknowledged_index(&header(&known, 2), None, 4), Some(7));

        // Matched indexes do not carry over to the next term, and late answers from an old term are
        // ignored.
        known.note_matched(5, 3, 20);
        known.note_matched(3, 2, 20);
        known.note_committed(3, 30);
        assert_eq!(
            (known.last_index_stored_by(2), known.last_index_stored_by(3)),
            (Some(7), None)
        );
        assert_eq!(header(&known, 2).acknowledged, None);

        known.store().unwrap();
        let later = RollbackGuard::open(engine, SHARD).unwrap();
        assert_eq!(later.last_index_stored_by(2), Some(7));
        // A third node learns from a message how much of the log node 2 holds.
        let other: Arc<dyn Engine> = Arc::new(FaultyDisk::new(2).open().unwrap());
        let third = RollbackGuard::open(other, SHARD).unwrap();
        third.merge_positions_from(&header(&later, 3));
        assert_eq!(
            missing_acknowledged_index(&header(&third, 2), Some(6), 9),
            Some(7)
        );
        assert_eq!(missing_acknowledged_index(&header(&third, 3), Some(0), 9), None);
    }

    #[cfg(not(madsim))]
    #[test]
    fn messages_do_not_wait_for_an_engine_that_has_stopped_writes() {
        use std::sync::mpsc;
        use std::time::Duration;

        use holdfast_storage::engine::WriteStallState;

        let disk = FaultyDisk::new(1);
        let engine: Arc<dyn Engine> = Arc::new(disk.open().unwrap());
        let known = Arc::new(RollbackGuard::open(engine.clone(), SHARD).unwrap());
        known.note_matched(3, 2, 10);
        known.note_committed(3, 7);
        disk.configure(|faults| faults.stall = WriteStallState::Stopped);
        let storing = std::thread::spawn({
            let known = known.clone();
            move || known.store()
        });
        while disk.blocked_write_count() == 0 {
            std::thread::yield_now();
        }
        let (answer, answered) = mpsc::channel();
        std::thread::spawn(move || {
            let told = header(&known, 2);
            known.merge_positions_from(&told);
            known.store().unwrap();
            answer.send(told.held.len()).unwrap();
        });
        let told = answered.recv_timeout(Duration::from_secs(10));
        disk.configure(|faults| faults.stall = WriteStallState::None);
        assert_eq!(told, Ok(1), "a message waits for the engine");
        storing.join().unwrap().unwrap();
        assert_eq!(
            RollbackGuard::open(engine, SHARD)
                .unwrap()
                .last_index_stored_by(2),
            Some(7)
        );
    }
}
