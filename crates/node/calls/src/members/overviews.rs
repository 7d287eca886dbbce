//! Collects the other members' overviews, for the console and `holdfast top`.

use std::time::Duration;

use holdfast_consensus::PeerAddresses;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::Shard;
use holdfast_types::NodeId;
use holdfast_wire::internal::ObserveRequest;
use holdfast_wire::v1;

/// How long another member may take to respond.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The overviews of the other members. For a member that does not respond, it has only an error.
pub async fn fetch_from_other_members(
    shard: &Shard,
    deadline: Deadline,
    with_history: bool,
) -> Vec<v1::NodeOverview> {
    let timeout = deadline.forward_timeout().min(RESPONSE_TIMEOUT);
    let me = shard.node.id();
    let others = shard.group.members().into_iter().filter(|(id, _)| *id != me);
    let asking = others.map(|(id, addresses)| fetch_overview(shard, id, addresses, timeout, with_history));
    futures::future::join_all(asking).await
}

async fn fetch_overview(
    shard: &Shard,
    node_id: NodeId,
    addresses: PeerAddresses,
    timeout: Duration,
    with_history: bool,
) -> v1::NodeOverview {
    let answer = async {
        let client = shard.node.peers.client(&addresses.peer);
        let mut client = client.map_err(Failure::into_peer_status)?;
        let mut request = tonic::Request::new(ObserveRequest {
            header: Some(shard.header(node_id)),
            with_history,
        });
        request.set_timeout(timeout);
        client.observe(request).await
    };
    let error = match tokio::time::timeout(timeout, answer).await {
        Ok(Ok(reply)) => match reply.into_inner().overview {
            Some(overview) => return overview,
            None => "it sent an empty response".to_owned(),
        },
        Ok(Err(status)) => format!("it does not respond: {}", status.message()),
        Err(_) => format!("it did not respond within {} ms", timeout.as_millis()),
    };
    v1::NodeOverview {
        node_id,
        error,
        ..v1::NodeOverview::default()
    }
}
