//! The methods of ClusterService.
//!
//! Membership changes can be sent to any node, and the leader makes them. They are methods of
//! [`Client`]. Calls for a particular node, such as its status, draining or a snapshot, are methods
//! of [`NodeClient`], which never uses another node. Changes have no request id, so the cluster
//! could not recognize a repeated one. If the outcome of a change is unknown, the client reports
//! that and does not retry.

use holdfast_api::v1;
use holdfast_api::v1::cluster_service_client::ClusterServiceClient;
use tonic::Code;
use tonic::transport::Channel;

use crate::call::{Call, Effect};
use crate::client::{ANSWER_BYTES_MAX, Client};
use crate::config::CallOptions;
use crate::endpoints::Endpoints;
use crate::error::{ClientError, Outcome};
use crate::transport::InvalidEndpoint;

pub(crate) fn service(channel: Channel) -> ClusterServiceClient<Channel> {
    ClusterServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

impl Client {
    /// Adds a node that receives the log but does not vote.
    pub async fn add_learner(
        &self,
        request: v1::AddLearnerRequest,
        options: &CallOptions,
    ) -> Result<v1::AddLearnerResponse, ClientError> {
        self.admin_call(options, Effect::Plain)?
            .run(request, |channel, request| async move {
                service(channel).add_learner(request).await
            })
            .await
    }

    /// Turns a learner into a voter.
    pub async fn promote_member(
        &self,
        request: v1::PromoteMemberRequest,
        options: &CallOptions,
    ) -> Result<v1::PromoteMemberResponse, ClientError> {
        self.admin_call(options, Effect::Plain)?
            .run(request, |channel, request| async move {
                service(channel).promote_member(request).await
            })
            .await
    }

    /// Removes a member permanently.
    pub async fn remove_member(
        &self,
        request: v1::RemoveMemberRequest,
        options: &CallOptions,
    ) -> Result<v1::RemoveMemberResponse, ClientError> {
        self.admin_call(options, Effect::Plain)?
            .run(request, |channel, request| async move {
                service(channel).remove_member(request).await
            })
            .await
    }

    /// Replaces a member with a new node. The deadline must be long enough to copy the data.
    pub async fn replace_member(
        &self,
        request: v1::ReplaceMemberRequest,
        options: &CallOptions,
    ) -> Result<v1::ReplaceMemberResponse, ClientError> {
        self.admin_call(options, Effect::Plain)?
            .run(request, |channel, request| async move {
                service(channel).replace_member(request).await
            })
            .await
    }

    /// Changes the addresses of a member that keeps its data.
    pub async fn set_member_addresses(
        &self,
        request: v1::SetMemberAddressesRequest,
        options: &CallOptions,
    ) -> Result<v1::SetMemberAddressesResponse, ClientError> {
        self.admin_call(options, Effect::Plain)?
            .run(request, |channel, request| async move {
                service(channel).set_member_addresses(request).await
            })
            .await
    }

    /// Makes an upgrade final. Afterwards, no member can go back to the earlier release.
    pub async fn finalize_upgrade(
        &self,
        request: v1::FinalizeUpgradeRequest,
        options: &CallOptions,
    ) -> Result<v1::FinalizeUpgradeResponse, ClientError> {
        self.admin_call(options, Effect::Plain)?
            .run(request, |channel, request| async move {
                service(channel).finalize_upgrade(request).await
            })
            .await
    }

    /// Transfers leadership to another voter.
    pub async fn transfer_leadership(
        &self,
        request: v1::TransferLeadershipRequest,
        options: &CallOptions,
    ) -> Result<v1::TransferLeadershipResponse, ClientError> {
        self.admin_call(options, Effect::Plain)?
            .run(request, |channel, request| async move {
                service(channel).transfer_leadership(request).await
            })
            .await
    }

    /// The status of any one node that responds.
    pub async fn get_status(&self, options: &CallOptions) -> Result<v1::GetStatusResponse, ClientError> {
        self.admin_call(options, Effect::Read)?
            .run(v1::GetStatusRequest {}, |channel, request| async move {
                service(channel).get_status(request).await
            })
            .await
    }

    /// The status, load and slow requests of all members, as any one node sees them.
    pub async fn get_overview(&self, options: &CallOptions) -> Result<v1::GetOverviewResponse, ClientError> {
        self.admin_call(options, Effect::Read)?
            .run(v1::GetOverviewRequest {}, |channel, request| async move {
                service(channel).get_overview(request).await
            })
            .await
    }

    /// Records that a backup is complete, so that the cluster knows the age of its newest one.
    /// Repeating the call has no further effect.
    pub async fn record_backup(
        &self,
        request: v1::RecordBackupRequest,
        options: &CallOptions,
    ) -> Result<v1::RecordBackupResponse, ClientError> {
        self.admin_call(options, Effect::Plain)?
            .run(request, |channel, request| async move {
                service(channel).record_backup(request).await
            })
            .await
    }

    /// The status of the node with this admin address.
    pub async fn get_status_of(
        &self,
        admin_address: &str,
        options: &CallOptions,
    ) -> Result<v1::GetStatusResponse, ClientError> {
        let node = self.node(admin_address).map_err(|error| {
            ClientError::local(Code::InvalidArgument, error.to_string(), Outcome::NotApplied)
        })?;
        node.get_status(options).await
    }

    /// A client for only the node with this admin address.
    pub fn node(&self, admin_address: &str) -> Result<NodeClient, InvalidEndpoint> {
        let endpoints = Endpoints::pinned(admin_address, self.shared.connector.clone())?;
        Ok(NodeClient {
            client: self.clone(),
            endpoints,
        })
    }
}

/// One node's admin port.
pub struct NodeClient {
    client: Client,
    endpoints: Endpoints,
}

impl NodeClient {
    /// The node's status, that of its shards and, where it is the leader, the progress of the other
    /// members.
    pub async fn get_status(&self, options: &CallOptions) -> Result<v1::GetStatusResponse, ClientError> {
        self.call(options, Effect::Read)
            .run(v1::GetStatusRequest {}, |channel, request| async move {
                service(channel).get_status(request).await
            })
            .await
    }

    /// Drains the node: it hands over leadership and tells clients to use other nodes. `undo` ends
    /// this. Repeating the call has no further effect.
    pub async fn drain(
        &self,
        request: v1::DrainRequest,
        options: &CallOptions,
    ) -> Result<v1::DrainResponse, ClientError> {
        self.call(options, Effect::Plain)
            .run(request, |channel, request| async move {
                service(channel).drain(request).await
            })
            .await
    }

    /// Makes the node write its state to disk and delete the log entries that the state covers.
    pub async fn trigger_snapshot(
        &self,
        request: v1::TriggerSnapshotRequest,
        options: &CallOptions,
    ) -> Result<v1::TriggerSnapshotResponse, ClientError> {
        self.call(options, Effect::Plain)
            .run(request, |channel, request| async move {
                service(channel).trigger_snapshot(request).await
            })
            .await
    }

    /// Changes which lines the node logs, until it restarts.
    pub async fn set_log_level(
        &self,
        request: v1::SetLogLevelRequest,
        options: &CallOptions,
    ) -> Result<v1::SetLogLevelResponse, ClientError> {
        self.call(options, Effect::Plain)
            .run(request, |channel, request| async move {
                service(channel).set_log_level(request).await
            })
            .await
    }

    pub(crate) fn call<'a>(&'a self, options: &'a CallOptions, effect: Effect) -> Call<'a> {
        let call = self.client.call(options, effect);
        Call {
            endpoints: &self.endpoints,
            attempt_timeout: None,
            on_client_port: false,
            ..call
        }
    }
}
