//! Leadership transfers, and the choice of their target.

use std::sync::Arc;
use std::time::Duration;

use crate::Calls;
use crate::call::Call;
use crate::router::ExecuteOnLeader;
use futures::future::join_all;
use holdfast_consensus::{GroupStatus, MembershipError};
use holdfast_markers::reached;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_shard::Shard;
use holdfast_types::NodeId;
use holdfast_wire::convert::members;
use holdfast_wire::internal::{ReportReply, ReportRequest};
use holdfast_wire::status::Reason;
use holdfast_wire::v1;
use tokio::time::Instant;

use super::changes::require_not_read_replica;
use super::refusals::{promotion_error, require_member};
use super::zones::voters;
use super::{fitness, roster};
use crate::members::Members;

/// How long another member may take to report its state. It is at most a quarter of the time until
/// the deadline, so that the call can still be answered.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Transfers leadership to another voter if this node leads. A failure is only logged.
pub async fn try_step_down(shard: &Shard, deadline: Instant) {
    if let Err(error) = step_down(shard, deadline).await {
        reached!("leadership.not-handed-over");
        tracing::warn!(%error, "leadership could not be handed over");
    }
}

/// Transfers leadership to another voter, if this node leads.
///
/// # Errors
/// If no other voter has taken over.
pub async fn step_down(shard: &Shard, deadline: Instant) -> Result<(), MembershipError> {
    if !shard.leadership().is_me {
        return Ok(());
    }
    match transfer(shard, None, deadline).await {
        Ok(leader) => tracing::info!(leader, "leadership was handed over"),
        // This node has just lost the leadership.
        Err(MembershipError::NotLeader { .. }) => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Transfers leadership to `to`, or else to any voter that answers and is fit to lead.
async fn transfer(shard: &Shard, to: Option<NodeId>, deadline: Instant) -> Result<NodeId, MembershipError> {
    let avoid = match to {
        Some(_) => Vec::new(),
        None => unfit_voters(shard, &shard.group.status(), deadline).await,
    };
    shard.group.transfer_leadership(to, &avoid, deadline).await
}

impl ExecuteOnLeader<Members> for v1::TransferLeadershipRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _permit: Option<Arc<Permit>>,
    ) -> Result<v1::TransferLeadershipResponse, Failure> {
        let (to, actor) = members::transfer_leadership(self)?;
        if !calls.shard.leadership().is_me {
            return Err(calls.shard.not_leader());
        }
        if let Some(to) = to {
            let status = calls.shard.group.status();
            require_member(&status, to)?;
            require_not_read_replica(&roster::location(&calls.shard, to)?, to, "node_id")?;
            require_not_draining(&calls.shard, &status, to, call.deadline.at()).await?;
        }
        let handed = transfer(&calls.shard, to, call.deadline.at()).await;
        let leader_node_id = handed.map_err(|error| promotion_error(&calls.shard, error, to))?;
        tracing::info!(
            leader = leader_node_id,
            actor = actor.actor,
            reason = actor.reason,
            "leadership was handed over"
        );
        Ok(v1::TransferLeadershipResponse {
            leader_node_id,
            term: calls.shard.leadership().term,
        })
    }
}

/// Refuses to transfer leadership to a draining node. If the node does not answer, consensus
/// refuses the transfer.
async fn require_not_draining(
    shard: &Shard,
    status: &GroupStatus,
    node: NodeId,
    deadline: Instant,
) -> Result<(), Failure> {
    let draining = if node == shard.node.id() {
        shard.node.lifecycle.phase() >= Phase::Draining
    } else {
        fetch_report(shard, status, node, deadline)
            .await
            .is_some_and(|report| report.draining)
    };
    if draining {
        return Err(Failure::new(
            Reason::MemberDraining,
            format!("node {node} is draining; undo the drain first, or choose another node"),
        ));
    }
    Ok(())
}

/// Refuses to drain this node if it is the last one that clients can use: all other voters that
/// answer are draining.
pub async fn require_other_serving_voter(shard: &Shard, deadline: Instant) -> Result<(), Failure> {
    let others = voter_reports(shard, &shard.group.status(), deadline).await;
    if others
        .iter()
        .any(|(_, report)| report.as_ref().is_some_and(|report| !report.draining))
    {
        return Ok(());
    }
    let draining: Vec<String> = others
        .iter()
        .filter(|(_, report)| report.is_some())
        .map(|(node, _)| node.to_string())
        .collect();
    if draining.is_empty() {
        return Ok(());
    }
    Err(Failure::new(
        Reason::MemberDraining,
        format!(
            "clients would have no node left, because all other voters that answer are draining or stopping: {}. Undo a \
             drain first, or wait until a stopped node is back",
            draining.join(", ")
        ),
    ))
}

/// The other voters that are not fit to lead, or do not answer.
async fn unfit_voters(shard: &Shard, status: &GroupStatus, deadline: Instant) -> Vec<NodeId> {
    let others = voter_reports(shard, status, deadline).await;
    others
        .into_iter()
        .filter(|(_, report)| !report.as_ref().is_some_and(fitness::can_lead))
        .map(|(node, _)| node)
        .collect()
}

/// The other voters and their reports. `None`: that voter did not answer.
pub(super) async fn voter_reports(
    shard: &Shard,
    status: &GroupStatus,
    deadline: Instant,
) -> Vec<(NodeId, Option<ReportReply>)> {
    let others = voters(status).filter(|member| member.id != shard.node.id());
    let asked =
        others.map(|member| async { (member.id, fetch_report(shard, status, member.id, deadline).await) });
    join_all(asked).await
}

/// The report of another member, if it answers in time.
pub(super) async fn fetch_report(
    shard: &Shard,
    status: &GroupStatus,
    node: NodeId,
    deadline: Instant,
) -> Option<ReportReply> {
    let member = status.members.iter().find(|member| member.id == node)?;
    let request = ReportRequest {
        header: Some(shard.header(node)),
        ..ReportRequest::default()
    };
    let mut client = shard.node.peers.client(&member.addresses.peer).ok()?;
    let limit = REPORT_TIMEOUT.min(deadline.saturating_duration_since(Instant::now()) / 4);
    let answer = tokio::time::timeout(limit, client.report(request)).await;
    Some(answer.ok()?.ok()?.into_inner())
}
