//! NodeService: the addresses and zones of the members, so that clients can choose a near one.

use holdfast_node_base::failure::Failure;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::members::messages::location;
use holdfast_wire::v1;

use super::Service;
use super::handlers::handlers;
use crate::jobs::Local;

handlers! {
    local ListNodesRequest;
}

impl Local for v1::ListNodesRequest {
    type Response = v1::ListNodesResponse;

    async fn answer_here(self, service: &Service, _: &Call) -> Result<v1::ListNodesResponse, Failure> {
        let members = service.shard.group.status().members.into_iter();
        let nodes = members.map(|member| v1::NodeEndpoint {
            node_id: member.id,
            address: member.addresses.client,
            location: location(&member.location),
        });
        Ok(v1::ListNodesResponse {
            nodes: nodes.collect(),
        })
    }
}
