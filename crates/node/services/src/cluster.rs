//! ClusterService, on the admin port: the status for operators, membership changes, and backups.
//! The work is done in `members`, `observe`, `streams` and `duties`.

use std::time::Duration;

use holdfast_consensus::FlushError;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::members::bootstrap;
use holdfast_node_calls::members::leadership::{require_other_serving_voter, step_down};
use holdfast_node_calls::members::refusals::promotion_error;
use holdfast_node_calls::members::zones::voters;
use holdfast_node_calls::streams::state_export;
use holdfast_node_duties::observe::overview;
use holdfast_node_duties::observe::status::{node_status, shard_status};
use holdfast_wire::convert::{members, reads};
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use holdfast_wire::v1;
use tonic::Request;

use super::Service;
use super::handlers::handlers;
use crate::call_group::CallFuture;
use crate::jobs::Local;

/// How long a drain waits for work in progress.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

handlers! {
    mutate AddLearnerRequest, members::add_learner;
    mutate PromoteMemberRequest, members::promote_member;
    mutate RemoveMemberRequest, members::remove_member;
    mutate ReplaceMemberRequest, members::replace_member;
    mutate SetMemberAddressesRequest, members::set_member_addresses;
    mutate TransferLeadershipRequest, members::transfer_leadership;
    mutate ConfirmTimeRequest, members::confirm_time;
    mutate FinalizeUpgradeRequest, members::finalize_upgrade;
    mutate RecordBackupRequest, members::record_backup;
    local GetStatusRequest;
    local InitClusterRequest;
    local DrainRequest;
    local TriggerSnapshotRequest;
    local GetOverviewRequest;
    local SetLogLevelRequest;
    stream ExportStateRequest, export_state;
    local ReleaseStateRequest;
}

impl Local for v1::GetStatusRequest {
    type Response = v1::GetStatusResponse;

    async fn answer_here(self, service: &Service, _: &Call) -> Result<v1::GetStatusResponse, Failure> {
        Ok(v1::GetStatusResponse {
            cluster_id: service.node.cluster_id().to_string(),
            node: Some(node_status(&service.observer)),
            shards: vec![shard_status(&service.calls.writer)],
        })
    }
}

impl Local for v1::InitClusterRequest {
    type Response = v1::InitClusterResponse;

    async fn answer_here(self, service: &Service, call: &Call) -> Result<v1::InitClusterResponse, Failure> {
        let (excused, actor) = members::init_cluster(self)?;
        tracing::info!(
            actor = actor.actor,
            reason = actor.reason,
            "the bootstrap was requested"
        );
        let founded = bootstrap::init_cluster(&service.shard, excused, call.deadline);
        Ok(v1::InitClusterResponse {
            created: Box::pin(founded).await?,
            cluster_id: service.node.cluster_id().to_string(),
        })
    }
}

impl Local for v1::DrainRequest {
    type Response = v1::DrainResponse;

    async fn answer_here(self, service: &Service, call: &Call) -> Result<v1::DrainResponse, Failure> {
        let (undo, actor) = members::drain(self)?;
        tracing::info!(
            undo,
            actor = actor.actor,
            reason = actor.reason,
            "a drain, or its end, was requested"
        );
        if undo {
            service.node.lifecycle.resume();
        } else {
            // If no other voter can take over, the drain fails, because clients still need this
            // node. The only voter of a cluster cannot transfer leadership, so it is drained
            // anyway.
            if voters(&service.shard.group.status()).count() > 1 {
                require_other_serving_voter(&service.shard, call.deadline.at()).await?;
                let stepped_down = step_down(&service.shard, call.deadline.at()).await;
                stepped_down.map_err(|error| promotion_error(&service.shard, error, None))?;
            }
            service.node.lifecycle.advance(Phase::Draining);
            // Clients are moving to other nodes. Requests that still arrive are answered.
            let left = service
                .node
                .tasks
                .idle(call.deadline.at_most(DRAIN_TIMEOUT))
                .await;
            tracing::info!(left, "the node is drained");
        }
        Ok(v1::DrainResponse {
            node: Some(node_status(&service.observer)),
        })
    }
}

impl Local for v1::TriggerSnapshotRequest {
    type Response = v1::TriggerSnapshotResponse;

    async fn answer_here(
        self,
        service: &Service,
        call: &Call,
    ) -> Result<v1::TriggerSnapshotResponse, Failure> {
        let actor = members::trigger_snapshot(self)?;
        tracing::info!(
            actor = actor.actor,
            reason = actor.reason,
            "a flush was requested"
        );
        let flushed = service.shard.group.trigger_snapshot(call.deadline.at()).await;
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
            purged_index: service
                .shard
                .group
                .status()
                .purged
                .map_or(0, |position| position.index),
        })
    }
}

impl Local for v1::GetOverviewRequest {
    type Response = v1::GetOverviewResponse;

    async fn answer_here(self, service: &Service, call: &Call) -> Result<v1::GetOverviewResponse, Failure> {
        overview::cluster_overview(&service.observer, call.deadline, false).await
    }
}

impl Local for v1::SetLogLevelRequest {
    type Response = v1::SetLogLevelResponse;

    async fn answer_here(self, service: &Service, _: &Call) -> Result<v1::SetLogLevelResponse, Failure> {
        let (level, actor) = members::set_log_level(self)?;
        let log_level = service.observer.log_level.set(level)?;
        // Logged at `warn`, so that the line appears unless only errors are logged.
        tracing::warn!(
            log_level,
            actor = actor.actor,
            reason = actor.reason,
            "the log level was changed"
        );
        Ok(v1::SetLogLevelResponse { level: log_level })
    }
}

fn export_state(
    service: &Service,
    request: Request<v1::ExportStateRequest>,
) -> CallFuture<'_, state_export::StateStream> {
    service.start_stream(request, async |message, call, permit| {
        state_export::start(&service.streams, reads::export_state(message)?, &call, permit).await
    })
}

impl Local for v1::ReleaseStateRequest {
    type Response = v1::ReleaseStateResponse;

    async fn answer_here(self, service: &Service, _: &Call) -> Result<v1::ReleaseStateResponse, Failure> {
        state_export::release_kept_snapshot(&service.shard, reads::release_state(self)?).await?;
        Ok(v1::ReleaseStateResponse {})
    }
}
