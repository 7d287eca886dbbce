//! How a node joins its cluster, and how it finds out that it never can.
//!
//! An empty node waits until a leader adds it, unless it bootstraps the cluster (`bootstrap`). A
//! removed node that comes back is told so and stops.

use std::time::Duration;

use holdfast_consensus::{Directory, PeerAddresses};
use holdfast_markers::reached;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::transport::peers::{CLUSTER_ID_KEY, NODE_ID_KEY};
use holdfast_node_base::transport::start_error::StartError;
use holdfast_node_shard::Shard;
use holdfast_node_shard::bootstrap_id::bootstrap_from_refusal;
use holdfast_types::{FieldViolation, Location, NodeId, Rejection};
use holdfast_wire::internal::{ReportReply, ReportRequest};
use holdfast_wire::status::{ErrorView, Problem, Reason};

use super::messages;

/// How long another node may take to answer.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_millis(1_000);
/// The error metadata key that says whether the refusing node has joined its own cluster.
pub(super) const JOINED_METADATA_KEY: &str = "joined";

/// Whether this node has ever belonged to a working cluster: its log has an entry of an elected
/// leader. The first membership alone proves nothing, because each initial member writes it for
/// itself.
pub fn has_joined(shard: &Shard) -> bool {
    shard.group.status().last_log.is_some_and(|last| last.term > 0)
}

/// Whether this node has any part of a log, even if only the first membership.
pub fn has_data(shard: &Shard) -> bool {
    let status = shard.group.status();
    status.last_log.is_some() || !status.members.is_empty()
}

/// Adds to the error for a caller from another cluster whether this node has joined its own
/// cluster. If so, and the caller has not joined any, the caller stops.
pub fn with_joined_flag(shard: &Shard, refusal: Failure) -> Failure {
    match refusal {
        Failure::Local(problem) => (*problem).fact(JOINED_METADATA_KEY, has_joined(shard)).into(),
        there => there,
    }
}

/// Stops this node if a peer says that it was removed. Otherwise it would wait for a leader
/// indefinitely.
pub(crate) fn stop_if_removed(shard: &Shard, report: &ReportReply) {
    if !report.sender_removed_by.is_empty() {
        reached!("roster.told-that-removed");
        let error = StartError::Removed {
            node: shard.node.id(),
            membership: report.sender_removed_by.clone(),
        };
        shard.node.fatal.report(error.to_string());
    }
}

/// Verifies the node ID and the cluster of a future member, or of one with new addresses. Returns
/// its directory ID and location. If the address were wrong, the member would never catch up.
pub(crate) async fn verify_new_member(
    shard: &Shard,
    node: NodeId,
    addresses: &PeerAddresses,
) -> Result<(Directory, Location), Failure> {
    let peer = &addresses.peer;
    let request = ReportRequest {
        header: Some(shard.header(node)),
        ..ReportRequest::default()
    };
    let mut client = shard.node.peers.client(peer)?;
    let silent = |why: &str| {
        Failure::new(
            Reason::NodeNotServing,
            format!("node {node} does not answer at {peer}: {why}; start it first, with this cluster's id"),
        )
    };
    let status = match tokio::time::timeout(REPORT_TIMEOUT, client.report(request)).await {
        Ok(Ok(reply)) => {
            let reply = reply.into_inner();
            if reply.feature_level_max < shard.group.state().feature_level {
                return Err(old_release_error(node));
            }
            check_ports(&reply, addresses)?;
            let directory = directory_id_from_report(&reply)
                .ok_or_else(|| silent("its answer names no data directory"))?;
            return Ok((directory, messages::location_from_report(&reply)));
        }
        Ok(Err(status)) => status,
        Err(_) => return Err(silent("there was no reply in time")),
    };
    let Some(view) = ErrorView::of(&status) else {
        return Err(silent(status.message()));
    };
    let ours = shard.node.cluster_id();
    let other = |what: String| {
        Problem::new(
            Reason::OtherNodeAnswers,
            format!("{what}; check the address and the node's configuration"),
        )
        .fact("expected_node_id", node)
        .fact("expected_cluster_id", ours)
    };
    if let Some(cluster) = view.metadata.get(CLUSTER_ID_KEY) {
        reached!("roster.new-member-of-another-cluster");
        let what =
            format!("the node at {peer} belongs to another cluster, {cluster}; this cluster is {ours}");
        return Err(other(what).fact("found_cluster_id", cluster).into());
    }
    if let Some(founding) = bootstrap_from_refusal(&status) {
        let what = format!(
            "the node at {peer} has the data of another cluster with this id, from the bootstrap {founding}"
        );
        return Err(other(what).into());
    }
    if let Some(found) = view.metadata.get(NODE_ID_KEY) {
        reached!("roster.new-member-is-another-node");
        let what = format!("node {found} answers at {peer}, not node {node}");
        return Err(other(what).fact("found_node_id", found).into());
    }
    Err(silent(status.message()))
}

/// The failure for a new member whose release is too old to read the cluster's data.
fn old_release_error(node: NodeId) -> Failure {
    let message = format!(
        "node {node} runs a release that cannot read this cluster's data; install the release of the other members there"
    );
    let problem = Problem::new(Reason::UpgradeUnfinished, message);
    problem.fact("node_ids", node).into()
}

/// Refuses a client or admin address whose port belongs to a different service of the node, because
/// callers would reach the wrong service. Any other port is accepted, because a firewall may
/// translate it.
fn check_ports(reply: &ReportReply, addresses: &PeerAddresses) -> Result<(), Rejection> {
    let listens = [
        ("peer", reply.peer_port),
        ("client", reply.client_port),
        ("admin", reply.admin_port),
    ];
    let violation = |service: &'static str, address: &str| {
        let (_, port) = address.rsplit_once(':')?;
        let port: u32 = port.parse().ok()?;
        if listens.contains(&(service, port)) {
            return None;
        }
        let (other, _) = listens.iter().find(|(_, listens)| *listens == port)?;
        Some(FieldViolation::new(
            format!("addresses.{service}"),
            format!("has port {port}, which is the node's {other} port"),
        ))
    };
    let client = violation("client", &addresses.client);
    let admin = violation("admin", &addresses.admin);
    let violations: Vec<_> = client.into_iter().chain(admin).collect();
    match violations.is_empty() {
        true => Ok(()),
        false => Err(Rejection::Invalid(violations)),
    }
}

pub(super) fn directory_id_from_report(reply: &ReportReply) -> Option<Directory> {
    Directory::try_from(&reply.directory[..]).ok()
}
