//! Converts refused membership changes and leadership transfers into errors for the caller.

use holdfast_consensus::{GroupStatus, MembershipError};
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::Shard;
use holdfast_types::NodeId;
use holdfast_wire::status::{OutcomeView, Problem, Reason};

pub(crate) fn require_member(status: &GroupStatus, node: NodeId) -> Result<(), Failure> {
    if status.members.iter().any(|member| member.id == node) {
        return Ok(());
    }
    Err(Failure::new(
        Reason::MemberNotFound,
        format!("node {node} is not a member"),
    ))
}

/// The error for a refused membership change. `otherwise` is the error reason to use if no more
/// specific one applies.
pub(crate) fn membership_change_error(shard: &Shard, error: MembershipError, otherwise: Reason) -> Failure {
    match error {
        MembershipError::NotLeader { .. } => shard.not_leader(),
        MembershipError::Changed { found, .. } => stale_membership_error(&found),
        MembershipError::Busy => Failure::new(
            Reason::MembershipChangeInProgress,
            "another membership change is in progress, and the leader normally finishes it soon. If it cannot, repeat the \
             request for that change to complete it, or send the opposite request to undo it",
        ),
        MembershipError::QuorumAtRisk { silent, why } => {
            let silent: Vec<String> = silent.iter().map(ToString::to_string).collect();
            Problem::new(Reason::QuorumAtRisk, why)
                .fact("silent_node_ids", silent.join(","))
                .into()
        }
        MembershipError::Refused(why) => Failure::new(otherwise, why),
        MembershipError::Unknown { why } => Problem::new(
            Reason::OutcomeUnknown,
            format!("{why}; check the cluster status before you retry"),
        )
        .outcome(OutcomeView::Unknown)
        .into(),
    }
}

/// The error for a refused promotion or leadership transfer.
pub fn promotion_error(shard: &Shard, error: MembershipError, member: Option<NodeId>) -> Failure {
    let MembershipError::Refused(why) = error else {
        return membership_change_error(shard, error, Reason::MemberLags);
    };
    let status = shard.group.status();
    let found = status.members.iter().find(|found| Some(found.id) == member);
    let problem = Problem::new(Reason::MemberLags, why);
    match found {
        Some(found) => problem
            .fact("lag_entries", status.lag_entries(found).to_string())
            .into(),
        None => problem.into(),
    }
}

pub(crate) fn stale_membership_error(current: &str) -> Failure {
    Problem::new(
        Reason::MembershipChanged,
        "the membership is not the one that the request expects",
    )
    .fact("current_membership_id", current)
    .into()
}
