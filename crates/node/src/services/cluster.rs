//! ClusterService, on the admin port: the status for operators, changes of the cluster, and
//! backups.
//!
//! `status` has what a node reports, `changes` the changes of members, `leadership` the transfer of
//! leadership, and `upgrade` the end of an upgrade. `services::state_export` streams the content of
//! backups, and `backups` records them.

mod upgrade;

use std::time::Duration;

use holdfast_consensus::{FlushError, GroupStatus, MemberRole, MembershipError};
use holdfast_types::NodeId;
use holdfast_wire::convert::{members, reads};
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use holdfast_wire::v1;
use holdfast_wire::v1::cluster_service_server::ClusterService;
use tonic::{Request, Response, Status};

use super::Service;
use crate::base::failure::Failure;
use crate::base::lifecycle::Phase;
use crate::base::methods;
use crate::calls::call::Call;
use crate::core::Core;
use crate::observe::overview;
use crate::streams::state_export;

use crate::members::leadership::{not_the_last, step_down};
use crate::observe::status::{node_status, shard_status};

/// How long a drain waits for work in progress.
const LEAVE: Duration = Duration::from_secs(5);

#[tonic::async_trait]
impl ClusterService for Service {
    async fn get_status(
        &self,
        request: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::GetStatusResponse>, Status> {
        let core = &self.core;
        self.call(&methods::GET_STATUS, request, async |_message, _call, _permit| {
            Ok(v1::GetStatusResponse {
                cluster_id: core.cluster_id().to_string(),
                node: Some(node_status(core)),
                shards: vec![shard_status(core)],
            })
        })
        .await
    }

    async fn add_learner(
        &self,
        request: Request<v1::AddLearnerRequest>,
    ) -> Result<Response<v1::AddLearnerResponse>, Status> {
        self.mutate(&methods::ADD_LEARNER, request, members::add_learner)
            .await
    }

    async fn promote_member(
        &self,
        request: Request<v1::PromoteMemberRequest>,
    ) -> Result<Response<v1::PromoteMemberResponse>, Status> {
        self.mutate(&methods::PROMOTE_MEMBER, request, members::promote_member)
            .await
    }

    async fn remove_member(
        &self,
        request: Request<v1::RemoveMemberRequest>,
    ) -> Result<Response<v1::RemoveMemberResponse>, Status> {
        self.mutate(&methods::REMOVE_MEMBER, request, members::remove_member)
            .await
    }

    async fn replace_member(
        &self,
        request: Request<v1::ReplaceMemberRequest>,
    ) -> Result<Response<v1::ReplaceMemberResponse>, Status> {
        self.mutate(&methods::REPLACE_MEMBER, request, members::replace_member)
            .await
    }

    async fn set_member_addresses(
        &self,
        request: Request<v1::SetMemberAddressesRequest>,
    ) -> Result<Response<v1::SetMemberAddressesResponse>, Status> {
        self.mutate(
            &methods::SET_MEMBER_ADDRESSES,
            request,
            members::set_member_addresses,
        )
        .await
    }

    async fn transfer_leadership(
        &self,
        request: Request<v1::TransferLeadershipRequest>,
    ) -> Result<Response<v1::TransferLeadershipResponse>, Status> {
        self.mutate(
            &methods::TRANSFER_LEADERSHIP,
            request,
            members::transfer_leadership,
        )
        .await
    }

    async fn drain(&self, request: Request<v1::DrainRequest>) -> Result<Response<v1::DrainResponse>, Status> {
        let core = &self.core;
        self.call(&methods::DRAIN, request, async |message, call: Call, _permit| {
            let (undo, actor) = members::drain(message)?;
            tracing::info!(
                undo,
                actor = actor.actor,
                reason = actor.reason,
                "a drain, or its end, was requested"
            );
            if undo {
                core.lifecycle.resume();
            } else {
                // If no other voter can take over, the drain fails, because clients still need this
                // node. The only voter of a cluster cannot hand over, so it is drained all the
                // same.
                if has_other_voters(core) {
                    not_the_last(core, call.deadline.at()).await?;
                    let stepped_down = step_down(core, call.deadline.at()).await;
                    stepped_down.map_err(|error| refused_member(core, error, None))?;
                }
                core.lifecycle.advance(Phase::Draining);
                // Clients are leaving. Requests of those that stay are still answered.
                let left = core.tasks.idle(call.deadline.at_most(LEAVE)).await;
                tracing::info!(left, "the node is drained");
            }
            Ok(v1::DrainResponse {
                node: Some(node_status(core)),
            })
        })
        .await
    }

    async fn finalize_upgrade(
        &self,
        request: Request<v1::FinalizeUpgradeRequest>,
    ) -> Result<Response<v1::FinalizeUpgradeResponse>, Status> {
        self.mutate(&methods::FINALIZE_UPGRADE, request, members::finalize_upgrade)
            .await
    }

    async fn trigger_snapshot(
        &self,
        request: Request<v1::TriggerSnapshotRequest>,
    ) -> Result<Response<v1::TriggerSnapshotResponse>, Status> {
        let core = &self.core;
        self.call(
            &methods::TRIGGER_SNAPSHOT,
            request,
            async |message, call: Call, _permit| {
                let actor = members::trigger_snapshot(message)?;
                tracing::info!(
                    actor = actor.actor,
                    reason = actor.reason,
                    "a flush was requested"
                );
                let flushed = core.group.trigger_snapshot(call.deadline.at()).await;
                let snapshot_index = flushed.map_err(|error| {
                    let why = error.to_string();
                    match error {
                        FlushError::Timeout { .. } => {
                            Problem::new(Reason::DeadlineExceeded, why).outcome(OutcomeView::Unknown)
                        }
                        FlushError::Stopped { .. } => Problem::new(Reason::NodeNotServing, why),
                    }
                })?;
                Ok(v1::TriggerSnapshotResponse {
                    snapshot_index,
                    purged_index: core.group.status().purged.map_or(0, |position| position.index),
                })
            },
        )
        .await
    }

    async fn get_overview(
        &self,
        request: Request<v1::GetOverviewRequest>,
    ) -> Result<Response<v1::GetOverviewResponse>, Status> {
        let core = &self.core;
        self.call(
            &methods::GET_OVERVIEW,
            request,
            async |_message, call: Call, _permit| overview::of_cluster(core, call.deadline).await,
        )
        .await
    }

    async fn set_log_level(
        &self,
        request: Request<v1::SetLogLevelRequest>,
    ) -> Result<Response<v1::SetLogLevelResponse>, Status> {
        let core = &self.core;
        self.call(
            &methods::SET_LOG_LEVEL,
            request,
            async |message, _call, _permit| {
                let (level, actor) = members::set_log_level(message)?;
                let log_level = core.log_level.set(level)?;
                // At `warn`, so that most levels show it.
                tracing::warn!(
                    log_level,
                    actor = actor.actor,
                    reason = actor.reason,
                    "the log level was changed"
                );
                Ok(v1::SetLogLevelResponse { level: log_level })
            },
        )
        .await
    }

    async fn record_backup(
        &self,
        request: Request<v1::RecordBackupRequest>,
    ) -> Result<Response<v1::RecordBackupResponse>, Status> {
        self.mutate(&methods::RECORD_BACKUP, request, members::record_backup)
            .await
    }

    type ExportStateStream = state_export::Answers;

    async fn export_state(
        &self,
        request: Request<v1::ExportStateRequest>,
    ) -> Result<Response<state_export::Answers>, Status> {
        self.call(&methods::EXPORT_STATE, request, async |message, call, permit| {
            state_export::start(&self.core, reads::export_state(message)?, &call, permit).await
        })
        .await
    }
}

fn has_other_voters(core: &Core) -> bool {
    let status = core.group.status();
    let voters = status
        .members
        .iter()
        .filter(|member| member.role == MemberRole::Voter);
    voters.count() > 1
}

pub(crate) fn member(status: &GroupStatus, node: NodeId) -> Result<(), Failure> {
    if status.members.iter().any(|member| member.id == node) {
        return Ok(());
    }
    Err(Failure::new(
        Reason::MemberNotFound,
        format!("node {node} is not a member"),
    ))
}

/// The failure for a refused change. `otherwise`: the reason for a refusal that has no reason of
/// its own.
pub(crate) fn refused(core: &Core, error: MembershipError, otherwise: Reason) -> Failure {
    match error {
        MembershipError::NotLeader { .. } => core.not_leader(),
        MembershipError::Changed { found, .. } => changed(&found),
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

/// The failure for a refused change that gives `member` a vote or the leadership.
pub(crate) fn refused_member(core: &Core, error: MembershipError, member: Option<NodeId>) -> Failure {
    let MembershipError::Refused(why) = error else {
        return refused(core, error, Reason::MemberLags);
    };
    let status = core.group.status();
    let found = status.members.iter().find(|found| Some(found.id) == member);
    let problem = Problem::new(Reason::MemberLags, why);
    match found {
        Some(found) => problem
            .fact("lag_entries", status.lag_entries(found).to_string())
            .into(),
        None => problem.into(),
    }
}

pub(crate) fn changed(current: &str) -> Failure {
    Problem::new(
        Reason::MembershipChanged,
        "the membership is not the one that the request expects",
    )
    .fact("current_membership_id", current)
    .into()
}
