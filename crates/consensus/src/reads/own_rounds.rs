//! The leader's quorum rounds for its own readers.
//!
//! Passing work to another task may wake a thread, which adds latency for a lone reader. So the
//! barrier's task runs these rounds itself, and most rounds reuse the last [`LeaderState`] instead
//! of asking Raft's task. It is still valid if this node has neither voted in a later term nor
//! appended a membership. Only the commit index may have advanced. But a client can have seen an
//! entry only if this node has applied it or announced its commit to another member, and both
//! indexes are tracked here before any client can see the entry.
//!
//! This is not a lease: a quorum still confirms each round.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_markers::{planted, reached};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::group_parts::GroupParts;
use crate::log::store::LogStore;
use crate::network::peers::Peers;
use crate::reads::leader_rounds::{CONCURRENT_READ_ROUNDS, QuorumRounds};
use crate::reads::leader_state::{LeaderError, LeaderState, RaftAccess};
use crate::status::ReadPoint;

/// The cached leader state is refreshed from Raft's task after this long, so that a node whose Raft
/// has stopped does not seem to lead. The correctness of reads does not depend on this time.
const STATE_CACHE_TTL: Duration = Duration::from_millis(50);

pub(super) struct LocalReadRounds {
    core: RaftAccess,
    log: LogStore,
    peers: Arc<Peers>,
    /// The idle quorum round runners. A cancelled round drops its runner, so that a later round
    /// cannot mistake late answers for its own.
    idle: Mutex<Vec<QuorumRounds>>,
    last: Mutex<Option<CachedState>>,
}

/// The leader's Raft state as last read from Raft's task, cached between ReadIndex rounds.
struct CachedState {
    standing: LeaderState,
    /// The number of membership entries in the log ([`LogStore::membership_entry_count`]) before
    /// this state was read. A different number invalidates the cache.
    memberships: u64,
    asked: Instant,
}

impl LocalReadRounds {
    pub(super) fn new(parts: &GroupParts) -> Self {
        LocalReadRounds {
            core: RaftAccess::of(parts),
            log: parts.log.clone(),
            peers: parts.peers.clone(),
            idle: Mutex::default(),
            last: Mutex::default(),
        }
    }

    /// Runs one quorum round. Local reads that began before this call may proceed once the returned
    /// read point is applied.
    pub(super) async fn run(&self) -> Result<ReadPoint, LeaderError> {
        let standing = self.leader_state().await?;
        let announced = match planted!("announced-commit-overlooked") {
            true => 0,
            false => self.peers.announced.load(Ordering::SeqCst),
        };
        let applied = self.peers.applied.next_index().saturating_sub(1);
        let idle = self.idle.lock().pop();
        let mut rounds = idle.unwrap_or_else(|| QuorumRounds::new(self.core.clone(), self.peers.clone()));
        let confirmed = rounds.confirm_leadership(&standing).await;
        let mut idle = self.idle.lock();
        idle.truncate(CONCURRENT_READ_ROUNDS - 1);
        idle.push(rounds);
        confirmed.map(|()| ReadPoint {
            index: standing.read.index.max(announced).max(applied),
            term: Some(standing.read.leader_id.term),
        })
    }

    /// This leader's Raft state. Its term and voters were current at some time during this call,
    /// but its commit index may be older.
    async fn leader_state(&self) -> Result<LeaderState, LeaderError> {
        let (term, memberships, asked) = (
            self.log.voted_term(),
            self.log.membership_entry_count(),
            Instant::now(),
        );
        let holds = |known: &&CachedState| {
            known.standing.is_settled
                && (known.standing.term, known.memberships) == (term, memberships)
                && asked < known.asked + STATE_CACHE_TTL
        };
        if let Some(known) = self.last.lock().as_ref().filter(holds) {
            reached!("barrier.standing-known");
            return Ok(known.standing.clone());
        }
        let standing = self.core.leader_state().await?;
        *self.last.lock() = Some(CachedState {
            standing: standing.clone(),
            memberships,
            asked,
        });
        Ok(standing)
    }
}
