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
use crate::reads::leader_rounds::{QuorumRounds, ROUNDS_AT_ONCE};
use crate::reads::leader_state::{LeaderError, LeaderState, RaftAccess};
use crate::status::ReadPoint;

/// Raft's task is asked again after this long, so that a node whose Raft has stopped does not seem
/// to lead. No read relies on this time.
const STATE_CACHE_TTL: Duration = Duration::from_millis(50);

pub(super) struct LocalReadRounds {
    core: RaftAccess,
    log: LogStore,
    peers: Arc<Peers>,
    /// The idle round runners. If a round is cancelled, its runner is dropped too, so no later
    /// round receives its answers.
    idle: Mutex<Vec<QuorumRounds>>,
    last: Mutex<Option<CachedState>>,
}

/// The leader's Raft state as last read from Raft's task, cached between ReadIndex rounds.
struct CachedState {
    standing: LeaderState,
    /// The number of membership entries in the log ([`LogStore::memberships`]) before this state
    /// was read. A different number invalidates the cache.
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

    /// Runs one round. Returns the point that local reads which began before this call must wait
    /// for.
    pub(super) async fn run(&self) -> Result<ReadPoint, LeaderError> {
        let standing = self.leader_state().await?;
        let announced = match planted!("announced-commit-overlooked") {
            true => 0,
            false => self.peers.announced.load(Ordering::SeqCst),
        };
        let applied = self.peers.applied.next_index().saturating_sub(1);
        let idle = self.idle.lock().pop();
        let mut rounds = idle.unwrap_or_else(|| QuorumRounds::new(self.core.clone(), self.peers.clone()));
        let confirmed = rounds.confirm(&standing).await;
        let mut idle = self.idle.lock();
        idle.truncate(ROUNDS_AT_ONCE - 1);
        idle.push(rounds);
        confirmed.map(|()| ReadPoint {
            index: standing.read.index.max(announced).max(applied),
            term: Some(standing.read.leader_id.term),
        })
    }

    /// The term and the voters as of some time after this call began. The commit index may be
    /// older.
    async fn leader_state(&self) -> Result<LeaderState, LeaderError> {
        let (term, memberships, asked) = (self.log.voted_term(), self.log.memberships(), Instant::now());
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
