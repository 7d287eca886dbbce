//! Completes or reverts a voter change that is stuck in joint consensus (*half done*).
//!
//! A change passes through a *joint* membership, in which every entry needs a majority of the
//! voters before the change and one of those after it. If one of these majorities is lost at that
//! moment, nothing can be committed any more, not even the end of the change. Raft would let the
//! leader end the change, but openraft appends nothing unless both majorities have answered
//! recently. So the leader *stands in* for the lost members: it answers openraft in their place
//! until the change has been completed or reverted.
//!
//! The *goal* is the set of voters that remains. No acknowledged entry is lost and no second leader
//! can be elected, because:
//!
//! - An entry counts as stored by a lost member only once a majority of the goal has really stored
//!   it.
//! - The change is *reverted* only if no other node can have completed it. That is certain if the
//!   joint membership is from this leader's term, or if this leader has committed an entry since
//!   its election. Then every later leader needs a majority of the voters before the change.
//! - The change is *completed* only if the joint membership is committed. Then every later leader
//!   needs a majority of the voters after the change.
//!
//! Only the leader that lost its quorum can do this, and only while it keeps running. A new leader
//! would need the votes of both majorities.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_markers::reached;
use holdfast_types::NodeId;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, Precondition};
use tokio::time::Instant;

use crate::apply::Raft;
use crate::error::MembershipError;
use crate::members::quorum::{format_nodes, is_majority, members_heard_since};
use crate::network::peers::Peers;
use crate::network::stand_ins::LostMemberStandIn;
use crate::runtime::{timeout, timeout_at};
use crate::status::format_membership_id;
use crate::type_config::LogId;

/// The pause before openraft is asked again to end the change.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// An operator's request to change the voters, while the group is stuck in joint consensus.
#[derive(Debug, Clone, Copy)]
pub(crate) enum VoterEdit {
    Promote(NodeId),
    Remove(NodeId),
    Replace { old: NodeId, new: NodeId },
}

/// The voters that remain after leaving a stuck joint consensus, and whether that reverts the
/// change.
#[derive(Debug, PartialEq, Eq)]
struct TargetVoters {
    voters: BTreeSet<NodeId>,
    is_back: bool,
}

impl VoterEdit {
    /// How this request ends the change from `before` to `after`. The request that began the change
    /// completes it, and the opposite request reverts it. `None`: the request is about another
    /// change.
    fn target_voters(self, before: &BTreeSet<NodeId>, after: &BTreeSet<NodeId>) -> Option<TargetVoters> {
        let leaves = |node| before.contains(&node) && !after.contains(&node);
        let joins = |node| after.contains(&node) && !before.contains(&node);
        let is_back = match self {
            VoterEdit::Promote(node) if joins(node) => false,
            VoterEdit::Promote(node) if leaves(node) => true,
            VoterEdit::Remove(node) if leaves(node) => false,
            VoterEdit::Remove(node) if joins(node) => true,
            VoterEdit::Replace { old, new } if leaves(old) && joins(new) => false,
            _ => return None,
        };
        let voters = if is_back { before } else { after };
        Some(TargetVoters {
            voters: voters.clone(),
            is_back,
        })
    }
}

/// Completes or reverts the change that is stuck in joint consensus, as `ask` requires, and returns
/// the new membership id. Works only on the leader of the change.
pub(crate) async fn end_joint_consensus(
    raft: &Raft,
    peers: &Peers,
    ask: VoterEdit,
    deadline: Instant,
) -> Result<String, MembershipError> {
    let metrics = raft.metrics().borrow_watched().clone();
    let (joint, term) = (metrics.membership_config.clone(), metrics.current_term);
    let [before, after] = &joint.get_joint_config()[..] else {
        return Err(MembershipError::Busy);
    };
    let goal = ask.target_voters(before, after).ok_or(MembershipError::Busy)?;
    let is_own = |id: &Option<LogId>| id.is_some_and(|id| id.leader_id.term == term);
    let is_committed = metrics.committed_membership_config.log_id() == joint.log_id();
    let is_possible = if goal.is_back {
        is_own(joint.log_id()) || is_own(&metrics.cluster_committed)
    } else {
        is_committed
    };
    if !is_possible || peers.stand_ins.is_active() {
        return Err(MembershipError::Busy);
    }

    let heard = responsive_voters(raft, peers, &goal.voters).await;
    if !is_majority(&goal.voters, &heard) {
        let silent: BTreeSet<_> = goal.voters.difference(&heard).copied().collect();
        let why = format!(
            "the voters would be {}, but {} of them do not answer, so there would be no majority",
            format_nodes(&goal.voters),
            silent.len()
        );
        return Err(MembershipError::QuorumAtRisk {
            silent: silent.into_iter().collect(),
            why,
        });
    }
    let lost: BTreeSet<_> = before
        .union(after)
        .copied()
        .filter(|node| !heard.contains(node))
        .collect();
    tracing::warn!(
        ?ask,
        taken_back = goal.is_back,
        without = ?lost,
        "ending a half-done membership change"
    );
    reached!("membership.half-done-change-ended");
    let standing = peers.stand_ins.start(LostMemberStandIn {
        term,
        lost: lost.clone(),
        goal: goal.voters.clone(),
    });
    drop(raft.trigger().reset_backoff(lost.iter().copied()).await);
    let ended = timeout_at(deadline, propose_target_voters(raft, &goal, joint.log_id())).await;
    drop(standing);
    ended.unwrap_or_else(|_| {
        Err(MembershipError::Unknown {
            why: "the half-done change did not end before the deadline".into(),
        })
    })
}

/// This node and the voters that answer its heartbeats. A leader without a quorum sends heartbeats
/// only from time to time, so this may take a while.
async fn responsive_voters(raft: &Raft, peers: &Peers, goal: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let election = Duration::from_millis(peers.config.election_timeout_ms_max);
    let began = Instant::now();
    let mut receiver = raft.metrics();
    let majority = async {
        while !is_majority(goal, &members_heard_since(&receiver.borrow_and_update(), began)) {
            if receiver.changed().await.is_err() {
                return;
            }
        }
    };
    if timeout(election * 5, majority).await.is_ok() {
        // Gives the other voters time to answer too.
        tokio::time::sleep(election / 2).await;
    }
    members_heard_since(&raft.metrics().borrow_watched(), began)
}

/// Proposes the membership that remains after the change.
async fn propose_target_voters(
    raft: &Raft,
    goal: &TargetVoters,
    joint: &Option<LogId>,
) -> Result<String, MembershipError> {
    loop {
        let voters = ChangeMembers::ReplaceAllVoters(goal.voters.clone());
        let precondition = Precondition::LastMembershipLogId {
            last_membership_log_id: *joint,
        };
        // If the change is reverted, a member that was to become a voter stays a learner. If the
        // change is completed, a member that was to leave is removed.
        let changed = raft
            .change_membership_if(voters, goal.is_back, [precondition])
            .await;
        match changed {
            Ok(response) => return Ok(format_membership_id(Some(&response.log_id))),
            // openraft accepts the change only after a quorum has answered, the joint membership is
            // committed, and an entry of the current term is committed.
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
                ),
            )) => tokio::time::sleep(RETRY_INTERVAL).await,
            Err(error) => {
                return Err(MembershipError::Unknown {
                    why: error.to_string(),
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_opposite_takes_a_change_back() {
        let set = |nodes: &[NodeId]| -> BTreeSet<NodeId> { nodes.iter().copied().collect() };
        let ends = |ask: VoterEdit, before: &[NodeId], after: &[NodeId]| {
            let goal = ask.target_voters(&set(before), &set(after))?;
            assert_eq!(goal.voters, set(if goal.is_back { before } else { after }));
            Some(goal.is_back)
        };
        // Node 2 is being removed.
        assert_eq!(ends(VoterEdit::Remove(2), &[1, 2, 3], &[1, 3]), Some(false));
        assert_eq!(ends(VoterEdit::Promote(2), &[1, 2, 3], &[1, 3]), Some(true));
        assert_eq!(
            ends(VoterEdit::Promote(3), &[1, 2, 3], &[1, 3]),
            None,
            "the change is not about node 3"
        );
        // Node 4 is getting its vote.
        assert_eq!(
            ends(VoterEdit::Promote(4), &[1, 2, 3], &[1, 2, 3, 4]),
            Some(false)
        );
        assert_eq!(ends(VoterEdit::Remove(4), &[1, 2, 3], &[1, 2, 3, 4]), Some(true));
        // Node 4 takes the place of node 3.
        let replace = VoterEdit::Replace { old: 3, new: 4 };
        assert_eq!(ends(replace, &[1, 2, 3], &[1, 2, 4]), Some(false));
        assert_eq!(ends(VoterEdit::Remove(4), &[1, 2, 3], &[1, 2, 4]), Some(true));
        assert_eq!(ends(VoterEdit::Remove(3), &[1, 2, 3], &[1, 2, 4]), Some(false));
    }
}
