//! ClusterService, on the admin port: the status for operators, membership changes, and backups.
//! The work is done in `members`, `observe`, `streams` and `duties`.

use std::time::Duration;

use holdfast_consensus::FlushError;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_calls::call::Call;
use holdfast_node_members::bootstrap;
use holdfast_node_members::leadership::{require_other_serving_voter, step_down};
use holdfast_node_members::refusals::promotion_error;
use holdfast_node_members::zones::voters;
use holdfast_node_observe::overview;
use holdfast_node_observe::status::{node_status, shard_status};
use holdfast_node_streams::state_export;
use holdfast_wire::convert::{members, reads};
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use holdfast_wire::v1;
use holdfast_wire::v1::cluster_service_server::ClusterService;
use tonic::{Request, Response, Status};

use super::Service;
use super::handlers::handlers;

/// How long a drain waits for work in progress.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

#[tonic::async_trait]
impl ClusterService for Service {
    handlers! {
        mutate add_learner(AddLearnerRequest), members::add_learner;
        mutate promote_member(PromoteMemberRequest), members::promote_member;
        mutate remove_member(RemoveMemberRequest), members::remove_member;
        mutate replace_member(ReplaceMemberRequest), members::replace_member;
        mutate set_member_addresses(SetMemberAddressesRequest), members::set_member_addresses;
        mutate transfer_leadership(TransferLeadershipRequest), members::transfer_leadership;
        mutate confirm_time(ConfirmTimeRequest), members::confirm_time;
        mutate finalize_upgrade(FinalizeUpgradeRequest), members::finalize_upgrade;
        mutate record_backup(RecordBackupRequest), members::record_backup;
    }

    async fn get_status(
        &self,
        request: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::GetStatusResponse>, Status> {
        self.call(request, async |_message, _call, _permit| {
            Ok(v1::GetStatusResponse {
                cluster_id: self.node.cluster_id().to_string(),
                node: Some(node_status(&self.observer)),
                shards: vec![shard_status(&self.calls.writer)],
            })
        })
        .await
    }

    async fn init_cluster(
        &self,
        request: Request<v1::InitClusterRequest>,
    ) -> Result<Response<v1::InitClusterResponse>, Status> {
        self.call(request, async |message, call: Call, _permit| {
            let (excused, actor) = members::init_cluster(message)?;
            tracing::info!(
                actor = actor.actor,
                reason = actor.reason,
                "the bootstrap was requested"
            );
            let founded = bootstrap::init_cluster(&self.shard, excused, call.deadline);
            Ok(v1::InitClusterResponse {
                created: Box::pin(founded).await?,
                cluster_id: self.node.cluster_id().to_string(),
            })
        })
        .await
    }

    async fn drain(&self, request: Request<v1::DrainRequest>) -> Result<Response<v1::DrainResponse>, Status> {
        self.call(request, async |message, call: Call, _permit| {
            let (undo, actor) = members::drain(message)?;
            tracing::info!(
                undo,
                actor = actor.actor,
                reason = actor.reason,
                "a drain, or its end, was requested"
            );
            if undo {
                self.node.lifecycle.resume();
            } else {
                // If no other voter can take over, the drain fails, because clients still need this
                // node. The only voter of a cluster cannot transfer leadership, so it is drained
                // anyway.
                if voters(&self.shard.group.status()).count() > 1 {
                    require_other_serving_voter(&self.shard, call.deadline.at()).await?;
                    let stepped_down = step_down(&self.shard, call.deadline.at()).await;
                    stepped_down.map_err(|error| promotion_error(&self.shard, error, None))?;
                }
                self.node.lifecycle.advance(Phase::Draining);
                // Clients are moving to other nodes. Requests that still arrive are answered.
                let left = self.node.tasks.idle(call.deadline.at_most(DRAIN_TIMEOUT)).await;
                tracing::info!(left, "the node is drained");
            }
            Ok(v1::DrainResponse {
                node: Some(node_status(&self.observer)),
            })
        })
        .await
    }

    async fn trigger_snapshot(
        &self,
        request: Request<v1::TriggerSnapshotRequest>,
    ) -> Result<Response<v1::TriggerSnapshotResponse>, Status> {
        self.call(request, async |message, call: Call, _permit| {
            let actor = members::trigger_snapshot(message)?;
            tracing::info!(
                actor = actor.actor,
                reason = actor.reason,
                "a flush was requested"
            );
            let flushed = self.shard.group.trigger_snapshot(call.deadline.at()).await;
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
                purged_index: self
                    .shard
                    .group
                    .status()
                    .purged
                    .map_or(0, |position| position.index),
            })
        })
        .await
    }

    async fn get_overview(
        &self,
        request: Request<v1::GetOverviewRequest>,
    ) -> Result<Response<v1::GetOverviewResponse>, Status> {
        self.call(request, async |_message, call: Call, _permit| {
            overview::cluster_overview(&self.observer, call.deadline, false).await
        })
        .await
    }

    async fn set_log_level(
        &self,
        request: Request<v1::SetLogLevelRequest>,
    ) -> Result<Response<v1::SetLogLevelResponse>, Status> {
        self.call(request, async |message, _call, _permit| {
            let (level, actor) = members::set_log_level(message)?;
            let log_level = self.observer.log_level.set(level)?;
            // Logged at `warn`, so that the line appears unless only errors are logged.
            tracing::warn!(
                log_level,
                actor = actor.actor,
                reason = actor.reason,
                "the log level was changed"
            );
            Ok(v1::SetLogLevelResponse { level: log_level })
        })
        .await
    }

    type ExportStateStream = state_export::StateStream;

    async fn export_state(
        &self,
        request: Request<v1::ExportStateRequest>,
    ) -> Result<Response<state_export::StateStream>, Status> {
        self.call(request, async |message, call, permit| {
            state_export::start(&self.streams, reads::export_state(message)?, &call, permit).await
        })
        .await
    }

    async fn release_state(
        &self,
        request: Request<v1::ReleaseStateRequest>,
    ) -> Result<Response<v1::ReleaseStateResponse>, Status> {
        self.call(request, async |message, _call, _permit| {
            state_export::release_kept_snapshot(&self.shard, reads::release_state(message)?).await?;
            Ok(v1::ReleaseStateResponse {})
        })
        .await
    }
}
