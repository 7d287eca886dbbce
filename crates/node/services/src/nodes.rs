//! NodeService: the addresses and zones of the members, so that clients can choose a near one.

use holdfast_node_members::messages::location;
use holdfast_wire::v1;
use holdfast_wire::v1::node_service_server::NodeService;
use tonic::{Request, Response, Status};

use super::Service;

#[tonic::async_trait]
impl NodeService for Service {
    async fn list_nodes(
        &self,
        request: Request<v1::ListNodesRequest>,
    ) -> Result<Response<v1::ListNodesResponse>, Status> {
        self.call(request, async |_, _, _permit| {
            let members = self.shard.group.status().members.into_iter();
            let nodes = members.map(|member| v1::NodeEndpoint {
                node_id: member.id,
                address: member.addresses.client,
                location: location(&member.location),
            });
            Ok(v1::ListNodesResponse {
                nodes: nodes.collect(),
            })
        })
        .await
    }
}
