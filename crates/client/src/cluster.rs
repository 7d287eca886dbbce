//! The status of nodes, and the client for one node.
//!
//! Membership changes can be sent to any node, and the leader makes them. They are methods of
//! [`Client`]. Calls for a particular node, such as its status, draining or a snapshot, are methods
//! of [`NodeClient`], which never uses another node. Changes have no request id, so the cluster
//! could not recognize a retry. If the outcome of a change is unknown, the client reports that and
//! does not retry.

use holdfast_api::v1;
use holdfast_api::v1::cluster_service_client::ClusterServiceClient;
use tonic::Code;
use tonic::transport::Channel;

use crate::call::{Call, CallEffect};
use crate::client::{Client, RESPONSE_BYTES_MAX};
use crate::config::CallOptions;
use crate::endpoints::Endpoints;
use crate::error::{ClientError, Outcome};
use crate::transport::InvalidEndpoint;

pub(crate) fn cluster_service(channel: Channel) -> ClusterServiceClient<Channel> {
    ClusterServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

impl Client {
    /// The status of any one node that responds.
    pub async fn get_status(&self, options: &CallOptions) -> Result<v1::GetStatusResponse, ClientError> {
        self.new_admin_call(options, CallEffect::Read)?
            .run(v1::GetStatusRequest {}, |channel, request| async move {
                cluster_service(channel).get_status(request).await
            })
            .await
    }

    /// The status, load and slow requests of all members, as any one node sees them.
    pub async fn get_overview(&self, options: &CallOptions) -> Result<v1::GetOverviewResponse, ClientError> {
        self.new_admin_call(options, CallEffect::Read)?
            .run(v1::GetOverviewRequest {}, |channel, request| async move {
                cluster_service(channel).get_overview(request).await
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
        let endpoints = Endpoints::pinned_to_node(admin_address, self.shared.admin_connector.clone())?;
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
        self.new_call(options, CallEffect::Read)
            .run(v1::GetStatusRequest {}, |channel, request| async move {
                cluster_service(channel).get_status(request).await
            })
            .await
    }

    pub(crate) fn new_call<'a>(&'a self, options: &'a CallOptions, effect: CallEffect) -> Call<'a> {
        let call = self.client.new_call(options, effect);
        Call {
            endpoints: &self.endpoints,
            nearby: None,
            attempt_timeout: None,
            on_client_port: false,
            ..call
        }
    }
}
