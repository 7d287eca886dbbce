//! A node that seems to be the best one for a backup, but cannot send a complete one.

use std::pin::Pin;
use std::sync::Mutex;

use futures::{Stream, stream};
use holdfast_wire::v1;
use holdfast_wire::v1::cluster_service_server::{ClusterService, ClusterServiceServer};
use holdfast_wire::v1::export_state_response::Payload;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Code, Request, Response, Status};

struct Node {
    /// How many more exports it begins, and then breaks off.
    interruptions: Mutex<u32>,
    refusal: Code,
}

/// Starts a node that breaks off this many exports of its state. Then it refuses exports with the
/// code `refusal`. Returns its admin address.
pub(super) fn start(interruptions: u32, refusal: Code) -> String {
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = incoming.local_addr().unwrap().to_string();
    let node = Node {
        interruptions: Mutex::new(interruptions),
        refusal,
    };
    tokio::spawn(
        Server::builder()
            .add_service(ClusterServiceServer::new(node))
            .serve_with_incoming(incoming),
    );
    address
}

fn unknown<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented(""))
}

#[tonic::async_trait]
impl ClusterService for Node {
    type ExportStateStream = Pin<Box<dyn Stream<Item = Result<v1::ExportStateResponse, Status>> + Send>>;

    async fn get_status(
        &self,
        _request: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::GetStatusResponse>, Status> {
        Ok(Response::new(v1::GetStatusResponse {
            node: Some(v1::NodeStatus {
                node_id: 9,
                serving: v1::ServingState::Serving.into(),
                ..Default::default()
            }),
            shards: vec![v1::ShardStatus {
                role: v1::ReplicaRole::Follower.into(),
                applied_index: u64::MAX,
                ..Default::default()
            }],
            ..Default::default()
        }))
    }

    async fn export_state(
        &self,
        _request: Request<v1::ExportStateRequest>,
    ) -> Result<Response<Self::ExportStateStream>, Status> {
        let mut interruptions = self.interruptions.lock().unwrap();
        let Some(left) = interruptions.checked_sub(1) else {
            return Err(Status::new(self.refusal, ""));
        };
        *interruptions = left;
        let header = v1::StateHeader {
            node_id: 9,
            state_digest: vec![0_u8; 16].into(),
            ..Default::default()
        };
        let begin = v1::ExportStateResponse {
            payload: Some(Payload::Header(header)),
        };
        let messages = [Ok(begin), Err(Status::unavailable("the node has failed"))];
        let messages: Self::ExportStateStream = Box::pin(stream::iter(messages));
        Ok(Response::new(messages))
    }

    async fn release_state(
        &self,
        _request: Request<v1::ReleaseStateRequest>,
    ) -> Result<Response<v1::ReleaseStateResponse>, Status> {
        unknown()
    }

    async fn add_learner(
        &self,
        _request: Request<v1::AddLearnerRequest>,
    ) -> Result<Response<v1::AddLearnerResponse>, Status> {
        unknown()
    }

    async fn promote_member(
        &self,
        _request: Request<v1::PromoteMemberRequest>,
    ) -> Result<Response<v1::PromoteMemberResponse>, Status> {
        unknown()
    }

    async fn remove_member(
        &self,
        _request: Request<v1::RemoveMemberRequest>,
    ) -> Result<Response<v1::RemoveMemberResponse>, Status> {
        unknown()
    }

    async fn replace_member(
        &self,
        _request: Request<v1::ReplaceMemberRequest>,
    ) -> Result<Response<v1::ReplaceMemberResponse>, Status> {
        unknown()
    }

    async fn set_member_addresses(
        &self,
        _request: Request<v1::SetMemberAddressesRequest>,
    ) -> Result<Response<v1::SetMemberAddressesResponse>, Status> {
        unknown()
    }

    async fn transfer_leadership(
        &self,
        _request: Request<v1::TransferLeadershipRequest>,
    ) -> Result<Response<v1::TransferLeadershipResponse>, Status> {
        unknown()
    }

    async fn drain(
        &self,
        _request: Request<v1::DrainRequest>,
    ) -> Result<Response<v1::DrainResponse>, Status> {
        unknown()
    }

    async fn confirm_time(
        &self,
        _request: Request<v1::ConfirmTimeRequest>,
    ) -> Result<Response<v1::ConfirmTimeResponse>, Status> {
        unknown()
    }

    async fn finalize_upgrade(
        &self,
        _request: Request<v1::FinalizeUpgradeRequest>,
    ) -> Result<Response<v1::FinalizeUpgradeResponse>, Status> {
        unknown()
    }

    async fn trigger_snapshot(
        &self,
        _request: Request<v1::TriggerSnapshotRequest>,
    ) -> Result<Response<v1::TriggerSnapshotResponse>, Status> {
        unknown()
    }

    async fn get_overview(
        &self,
        _request: Request<v1::GetOverviewRequest>,
    ) -> Result<Response<v1::GetOverviewResponse>, Status> {
        unknown()
    }

    async fn init_cluster(
        &self,
        _request: Request<v1::InitClusterRequest>,
    ) -> Result<Response<v1::InitClusterResponse>, Status> {
        unknown()
    }

    async fn set_log_level(
        &self,
        _request: Request<v1::SetLogLevelRequest>,
    ) -> Result<Response<v1::SetLogLevelResponse>, Status> {
        unknown()
    }

    async fn record_backup(
        &self,
        _request: Request<v1::RecordBackupRequest>,
    ) -> Result<Response<v1::RecordBackupResponse>, Status> {
        unknown()
    }
}
