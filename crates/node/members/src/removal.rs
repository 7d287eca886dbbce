//! Tells a node of its removal when all members that it knows are gone.
//!
//! Usually a report says so. But other nodes may have those members' addresses by now, and they
//! refuse a call for another id. So the refusal says it, too.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::Shard;
use holdfast_wire::internal::{ForwardHeader, ReportReply, ReportRequest};
use holdfast_wire::status::ErrorView;
use tonic::Status;

use super::{joining, roster};

/// The fact in a refusal that names the membership which no longer has the caller.
const REMOVED_BY: &str = "sender_removed_by";
/// How often a node without a leader asks the addresses of `cluster.join`, and how long it waits.
const ASK: Duration = Duration::from_secs(5);

/// Adds to a refusal that its caller was removed from this cluster, if it was.
pub fn tell(shard: &Shard, header: Option<ForwardHeader>, refusal: Failure) -> Failure {
    // The same id may mean another node in another founding, so all other checks must pass.
    let to_node = shard.node.id();
    let sender = shard.check_sender(header.map(|header| ForwardHeader { to_node, ..header }).as_ref());
    match (sender.map(|sender| roster::removed_by(shard, sender)), refusal) {
        (Ok(membership), Failure::Here(problem)) if !membership.is_empty() => {
            (*problem).fact(REMOVED_BY, membership).into()
        }
        (_, refusal) => refusal,
    }
}

/// Stops this node if a refusal says that it was removed.
pub(super) fn heed(shard: &Shard, refusal: &Status) {
    let membership = ErrorView::of(refusal).and_then(|view| view.metadata.get(REMOVED_BY).cloned());
    if let Some(sender_removed_by) = membership {
        joining::heed(
            shard,
            &ReportReply {
                sender_removed_by,
                ..ReportReply::default()
            },
        );
    }
}

/// Asks the addresses of `cluster.join` while this member has no leader. They may lead to nodes
/// that it has never heard of.
pub async fn ask_while_cut_off(shard: Arc<Shard>) {
    let ask = |address| refusal_at(&shard, address);
    loop {
        tokio::time::sleep(ASK).await;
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
                heed(&shard, &refusal);
            }
        }
    }
}

/// The refusal of whichever node is at `address`. No node has the id 0.
async fn refusal_at(shard: &Shard, address: &str) -> Option<Status> {
    let request = ReportRequest {
        header: Some(shard.header(0)),
        ..ReportRequest::default()
    };
    let mut client = shard.node.peers.client(address).ok()?;
    tokio::time::timeout(ASK, client.report(request))
        .await
        .ok()?
        .err()
}
