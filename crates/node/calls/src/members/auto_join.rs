//! A node with `cluster.join` asks to be added as a learner, so that no operator has to.
//!
//! It asks on the peer port, so it needs the certificate of a node. The leader makes the same
//! checks as for an operator's request.

use std::sync::Arc;
use std::time::Duration;

use crate::Calls;
use crate::call::{Call, internal_context};
use crate::router::ExecuteOnLeader;
use holdfast_markers::reached;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::Shard;
use holdfast_node_shard::node::Node;
use holdfast_types::{NodeId, former_ids};
use holdfast_wire::internal::{JoinReply, JoinRequest};
use holdfast_wire::status::Reason;
use holdfast_wire::v1;
use tokio::time::Instant;
use tonic::Status;

use super::joining;

/// How long the leader may take to add a node as a learner.
const ADD_LEARNER_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two join requests.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often a node logs why it has not been added yet.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Sends a join request to each address in `cluster.join` in turn, until a leader has added this
/// node.
pub async fn join_via_seeds(shard: Arc<Shard>) {
    let mut told_at = Instant::now();
    for seed in shard.node.config.cluster.join.iter().cycle() {
        if joining::has_data(&shard) {
            return;
        }
        let answer = match request_join(&shard.node, seed).await {
            Ok(JoinReply { leader }) if !leader.is_empty() => request_join(&shard.node, &leader).await,
            answer => answer,
        };
        if let Err(status) = answer
            && told_at.elapsed() >= LOG_INTERVAL
        {
            told_at = Instant::now();
            tracing::warn!(
                asked = seed,
                why = status.message(),
                "this node has not been added to its cluster yet"
            );
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn request_join(node: &Node, address: &str) -> Result<JoinReply, Status> {
    let config = &node.config;
    let request = JoinRequest {
        header: Some(node.peers.header(0)),
        addresses: Some(v1::MemberAddresses {
            peer: config.advertised_address(config.listen_peer()),
            client: config.advertised_address(config.listen_client()),
            admin: config.advertised_address(config.listen_admin()),
        }),
    };
    let mut client = node.peers.client(address).map_err(Failure::into_peer_status)?;
    let reply = tokio::time::timeout(ADD_LEARNER_TIMEOUT, client.join(request)).await;
    let reply = reply.map_err(|_| Status::deadline_exceeded("there was no reply in time"))?;
    Ok(reply?.into_inner())
}

/// Adds the requesting node as a learner. A follower returns the leader's address instead.
pub async fn handle_join(
    calls: &Calls,
    node_id: NodeId,
    addresses: Option<v1::MemberAddresses>,
) -> Result<JoinReply, Failure> {
    let leadership = calls.shard.leadership();
    if !leadership.is_me {
        let peer = |leader| {
            calls
                .shard
                .group
                .with_member_addresses(leader, |member| member.peer.clone())
        };
        let leader = leadership.leader.and_then(peer);
        let leader = leader.ok_or_else(|| Failure::no_leader("no leader is known"))?;
        return Ok(JoinReply { leader });
    }
    // Refuse a rebuilt node whose former ID is still a member. If it runs at that member's
    // addresses, the module `rebuilding` adds it instead. If it runs elsewhere, it may have been
    // configured with that member's ID by mistake.
    let members = calls.shard.group.members();
    if let Some((former, at)) = former_ids(node_id)
        .iter()
        .find_map(|id| members.get_key_value(id))
    {
        let why = format!(
            "this node was node {former}, which is a member at {}. At that address, it takes that member's place \
             by itself. Any other machine needs a node.id of its own and an empty directory",
            at.peer
        );
        return Err(Failure::new(Reason::MemberExists, why));
    }
    let request = v1::AddLearnerRequest {
        node_id,
        addresses,
        context: Some(internal_context("it asked to join, because of its cluster.join")),
        ..v1::AddLearnerRequest::default()
    };
    Box::pin(request.run(calls, &Call::internal(ADD_LEARNER_TIMEOUT), None)).await?;
    reached!("membership.joined-by-itself");
    Ok(JoinReply::default())
}
