//! Tells a node of its removal when all members that it knows are gone.
//!
//! Usually a node learns of its removal by polling the members. But new nodes may have taken over
//! their addresses, and refuse calls meant for the old IDs. So the refusal also tells the caller
//! that it was removed.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::Shard;
use holdfast_wire::internal::{ForwardHeader, ReportReply, ReportRequest};
use holdfast_wire::status::ErrorView;
use tonic::Status;

use super::{joining, roster};

/// The error metadata key with the ID of the membership that removed the caller.
const REMOVED_BY_METADATA_KEY: &str = "sender_removed_by";
/// How often a node without a leader asks the nodes in `cluster.join` whether it was removed. Also
/// the timeout of each request.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);

/// If the caller was removed from this cluster, adds that fact to the error that refuses its call.
pub fn with_removal_notice(shard: &Shard, header: Option<ForwardHeader>, refusal: Failure) -> Failure {
    // Another cluster may use the caller's node ID for a different node. So verify that the caller
    // belongs to this cluster, with all header checks except the one of the receiver's ID.
    let to_node = shard.node.id();
    let sender = shard.check_sender(header.map(|header| ForwardHeader { to_node, ..header }).as_ref());
    match (
        sender.map(|sender| roster::membership_id_after_removal(shard, sender)),
        refusal,
    ) {
        (Ok(membership), Failure::Local(problem)) if !membership.is_empty() => {
            (*problem).fact(REMOVED_BY_METADATA_KEY, membership).into()
        }
        (_, refusal) => refusal,
    }
}

/// Stops this node if a refusal says that it was removed.
pub(super) fn stop_if_removed(shard: &Shard, refusal: &Status) {
    let membership =
        ErrorView::of(refusal).and_then(|view| view.metadata.get(REMOVED_BY_METADATA_KEY).cloned());
    if let Some(sender_removed_by) = membership {
        joining::stop_if_removed(
            shard,
            &ReportReply {
                sender_removed_by,
                ..ReportReply::default()
            },
        );
    }
}

/// Polls the addresses of `cluster.join` while this member has no leader, to learn of its removal.
/// Those addresses may lead to members that this node does not know, because they joined after it
/// lost contact.
pub async fn poll_while_isolated(shard: Arc<Shard>) {
    let ask = |address| probe_for_removal_notice(&shard, address);
    loop {
        tokio::time::sleep(POLL_TIMEOUT).await;
        if shard.is_member() && shard.group.confirmed_leader().is_none() {
            let calls: Vec<_> = shard
                .node
                .config
                .cluster
                .join
                .iter()
                .map(String::as_str)
                .map(ask)
                .collect();
            for refusal in join_all(calls).await.into_iter().flatten() {
                stop_if_removed(&shard, &refusal);
            }
        }
    }
}

/// Calls `address` with the receiver ID 0. No node has that ID, so the receiver refuses the call.
/// Returns that refusal.
async fn probe_for_removal_notice(shard: &Shard, address: &str) -> Option<Status> {
    let request = ReportRequest {
        header: Some(shard.header(0)),
        ..ReportRequest::default()
    };
    let mut client = shard.node.peers.client(address).ok()?;
    tokio::time::timeout(POLL_TIMEOUT, client.report(request))
        .await
        .ok()?
        .err()
}
