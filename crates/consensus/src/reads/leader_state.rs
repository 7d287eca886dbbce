//! What Raft knows of this node as a leader: its term, its commit index and its voters.

use std::sync::Arc;

use holdfast_markers::{planted, reached};
use holdfast_types::NodeId;
use openraft::async_runtime::WatchReceiver;
use openraft::{RaftState, ServerState};
use tokio::sync::oneshot;

use crate::apply::Raft;
use crate::fatal::FatalSink;
use crate::group_parts::GroupParts;
use crate::type_config::{LogId, StoredMembership, TypeConfig};

/// Why a quorum round did not confirm this node as the leader.
#[derive(Debug, Clone)]
pub(crate) enum LeaderError {
    /// This node is not the leader; the given node may be.
    NotLeader(Option<NodeId>),
    /// This node leads, but no quorum confirmed it or it is stopping.
    Failed(String),
}

/// Access to Raft's state, to ask whether this node leads.
#[derive(Clone)]
pub(super) struct RaftAccess {
    raft: Raft,
    pub(super) node: NodeId,
    fatal: FatalSink,
}

impl RaftAccess {
    pub(super) fn of(parts: &GroupParts) -> Self {
        RaftAccess {
            raft: parts.raft.clone(),
            node: parts.peers.config.node_id,
            fatal: parts.peers.fatal.clone(),
        }
    }

    /// Whether this node still leads according to Raft's metrics, which may lag slightly.
    pub(super) fn seems_to_lead(&self, term: u64) -> bool {
        let receiver = self.raft.metrics();
        let metrics = receiver.borrow_watched();
        metrics.current_term == term && metrics.current_leader == Some(self.node)
    }

    /// This node's leader state as of some time after this call began. Fails if it does not lead.
    pub(super) async fn leader_state(&self) -> Result<LeaderState, LeaderError> {
        let node = self.node;
        // This avoids openraft's `with_raft_state`, which logs an error for each caller that has
        // given up.
        let (answer, answered) = oneshot::channel();
        let asked = async {
            let ask = move |state: &RaftState<TypeConfig>| drop(answer.send(LeaderState::of(state, node)));
            self.raft
                .external_request(ask)
                .await
                .map_err(|error| error.to_string())?;
            answered.await.map_err(|_| "Raft has stopped".to_owned())
        };
        match self.fatal.unless_failed(asked).await {
            Some(Ok(Some(standing))) => Ok(standing),
            Some(Ok(None)) => {
                reached!("barrier.deposed");
                let leader = self.raft.metrics().borrow_watched().current_leader;
                Err(LeaderError::NotLeader(leader.filter(|leader| *leader != node)))
            }
            Some(Err(error)) => Err(LeaderError::Failed(error)),
            None => Err(LeaderError::Failed("this node has failed".into())),
        }
    }
}

/// A consistent reading of a leader's Raft state.
#[derive(Clone)]
pub(super) struct LeaderState {
    pub(super) term: u64,
    /// The read index. When this state was captured, no node had applied or acknowledged a later
    /// entry. So a replica that has applied this entry is up to date.
    pub(super) read: LogId,
    /// Whether the entry `read` is committed and belongs to this leader's term.
    pub(super) is_settled: bool,
    pub(super) membership: Arc<StoredMembership>,
}

impl LeaderState {
    /// The state of `node` as a leader, or `None` if it does not lead.
    fn of(state: &RaftState<TypeConfig>, node: NodeId) -> Option<Self> {
        let vote = state.vote_ref();
        let leads = state.server_state == ServerState::Leader && vote.committed;
        if !leads || vote.leader_id.voted_for != node {
            return None;
        }
        let term = vote.leader_id.term;
        // A leader's commit index covers the commits of earlier leaders only once an entry of its
        // own term is committed. Until then, its last log entry serves as the read index.
        let committed = state
            .cluster_committed()
            .filter(|id| id.leader_id.term == term || planted!("read-before-own-entry-committed"));
        Some(LeaderState {
            term,
            read: *committed.or(state.log_ids.last())?,
            is_settled: committed.is_some(),
            membership: state.membership_state.effective().clone(),
        })
    }

    /// Whether a voter that last voted in `voted_term` confirms this leader. It does unless it has
    /// voted in a later term, and so may have helped to elect a successor.
    pub(super) fn is_confirmed_by(&self, voted_term: u64) -> bool {
        voted_term <= self.term || planted!("later-vote-overlooked")
    }

    pub(super) fn is_quorum(&self, nodes: &[NodeId]) -> bool {
        self.is_quorum_where(|id| nodes.contains(id))
    }

    /// Whether the voters other than `nodes` are enough for a quorum.
    pub(super) fn has_quorum_without(&self, nodes: &[NodeId]) -> bool {
        self.is_quorum_where(|id| !nodes.contains(id))
    }

    fn is_quorum_where(&self, counts: impl Fn(&NodeId) -> bool) -> bool {
        let configs = self.membership.get_joint_config();
        configs.iter().all(|config| {
            let counted = config.iter().filter(|id| counts(id)).count();
            counted * 2 > config.len()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::config::PeerAddresses;
    use crate::type_config::{Membership, log_id};

    fn state_as_leader(term: u64, configs: &[&[NodeId]]) -> LeaderState {
        let sets: Vec<BTreeSet<NodeId>> = configs
            .iter()
            .map(|config| config.iter().copied().collect())
            .collect();
        let nodes: BTreeMap<NodeId, PeerAddresses> =
            (1..=9).map(|id| (id, PeerAddresses::default())).collect();
        let membership = Membership::new(sets, nodes).unwrap();
        LeaderState {
            term,
            read: log_id(term, 5),
            is_settled: true,
            membership: Arc::new(StoredMembership::new(Some(log_id(1, 1)), membership)),
        }
    }

    #[test]
    fn a_quorum_is_a_majority_of_each_config_and_learners_do_not_count() {
        let three = state_as_leader(2, &[&[1, 2, 3]]);
        assert!(three.is_quorum(&[1, 3]) && !three.is_quorum(&[1]));
        assert!(!three.is_quorum(&[1, 8, 9]), "learners");
        assert!(!three.is_quorum(&[1, 1]), "twice the same");
        let joint = state_as_leader(2, &[&[1, 2, 3], &[3, 4, 5]]);
        assert!(!joint.is_quorum(&[1, 2]) && !joint.is_quorum(&[3, 4]));
        assert!(joint.is_quorum(&[1, 3, 4]));
        assert!(state_as_leader(2, &[&[1]]).is_quorum(&[1]), "alone");
        assert!(
            !state_as_leader(2, &[&[2, 3]]).is_quorum(&[1]),
            "a leader that is being removed"
        );
    }

    #[test]
    fn when_a_quorum_has_voted_later_the_others_cannot_confirm() {
        let three = state_as_leader(2, &[&[1, 2, 3]]);
        assert!(three.has_quorum_without(&[2]), "it may have been cut off");
        assert!(!three.has_quorum_without(&[2, 3]));
        let joint = state_as_leader(2, &[&[1, 2, 3], &[3, 4, 5]]);
        assert!(joint.has_quorum_without(&[3]));
        assert!(!joint.has_quorum_without(&[4, 5]));
    }

    #[test]
    fn a_node_that_has_voted_in_a_later_term_does_not_confirm() {
        let leader = state_as_leader(7, &[&[1, 2, 3]]);
        assert!(leader.is_confirmed_by(7) && leader.is_confirmed_by(6));
        assert!(!leader.is_confirmed_by(8));
    }
}
