//! Finds the nodes: those given by `--admin-endpoints`, and the members that they list.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_client::{CallOptions, Client, ClientError, Outcome, v1};
use tonic::Code;

use crate::terminal::args::Global;
use crate::terminal::exit::{Exit, Failure};

/// A node's address and ID, with its status or the error of the status call.
pub(in crate::commands) struct NodeReport {
    /// The node's admin address.
    pub(in crate::commands) address: String,
    /// The node's ID, as reported by the node or by the membership.
    pub(in crate::commands) node_id: Option<u64>,
    /// The node's status.
    pub(in crate::commands) status: Result<v1::GetStatusResponse, ClientError>,
}

/// Requests the status of every node: first the given addresses, then members that were not among
/// them.
///
/// # Errors
/// If no node has returned its status, and one has refused the call: the caller has no role, or
/// this is not an admin port. A retry would be refused too, so this must not look like an outage.
pub(in crate::commands) async fn query_all_statuses(
    client: &Client,
    global: &Global,
) -> Result<Vec<NodeReport>, Failure> {
    let mut found = query_statuses(client, global, &global.admin_endpoints).await?;
    if found.iter().all(|found| found.status.is_err())
        && let Some(at) = found.iter().position(is_status_call_refused)
        && let Err(refusal) = found.swap_remove(at).status
    {
        return Err(refusal.into());
    }
    let mut known: BTreeMap<u64, String> = BTreeMap::new();
    for status in found.iter().filter_map(|found| found.status.as_ref().ok()) {
        for member in status
            .shards
            .iter()
            .filter_map(|shard| shard.membership.as_ref())
            .flat_map(|m| &m.members)
        {
            if let Some(addresses) = &member.addresses {
                known.insert(member.node_id, addresses.admin.clone());
            }
        }
    }
    for (node_id, address) in &known {
        for silent in found
            .iter_mut()
            .filter(|found| found.node_id.is_none() && found.address == *address)
        {
            silent.node_id = Some(*node_id);
        }
    }
    let others: Vec<String> = known
        .iter()
        .filter(|(node_id, _)| !found.iter().any(|found| found.node_id == Some(**node_id)))
        .map(|(_, address)| address.clone())
        .collect();
    for mut other in query_statuses(client, global, &others).await? {
        let named = known
            .iter()
            .find(|(_, address)| **address == other.address)
            .map(|(node_id, _)| *node_id);
        other.node_id = other.node_id.or(named);
        found.push(other);
    }
    for (node_id, address) in known {
        if !found.iter().any(|found| found.node_id == Some(node_id)) {
            found.push(report_for_reassigned_address(node_id, address));
        }
    }
    found.sort_by_key(|found| (found.node_id.is_none(), found.node_id));
    // Two addresses may belong to the same node, which is then listed once.
    found.dedup_by(|a, b| {
        a.node_id.is_some() && a.node_id == b.node_id && a.status.is_ok() && b.status.is_ok()
    });
    Ok(found)
}

/// The report for a member whose address now belongs to another node, for example because the
/// member was rebuilt under a new ID.
fn report_for_reassigned_address(node_id: u64, address: String) -> NodeReport {
    let why = "another node has its address";
    NodeReport {
        address,
        node_id: Some(node_id),
        status: Err(ClientError::local(Code::Unavailable, why, Outcome::NotApplied)),
    }
}

fn is_status_call_refused(found: &NodeReport) -> bool {
    let refusals = [Code::PermissionDenied, Code::Unauthenticated, Code::Unimplemented];
    matches!(&found.status, Err(error) if refusals.contains(&error.code))
}

/// The admin address of a node. `node` is its ID or already the address.
pub(in crate::commands) async fn resolve_address(
    client: &Client,
    global: &Global,
    node: &str,
) -> Result<String, Failure> {
    let Ok(node_id) = node.parse::<u64>() else {
        return validate_address(node).map(str::to_owned);
    };
    let found = query_all_statuses(client, global).await?;
    found
        .iter()
        .find(|found| found.node_id == Some(node_id))
        .map(|found| found.address.clone())
        .ok_or_else(|| {
            Failure::new(Exit::NotFound, format!("node {node_id} was not found"))
                .hint("use its admin address (HOST:PORT) instead of its id")
        })
}

/// Checks that a node argument that is not an ID has the form `HOST:PORT`.
fn validate_address(node: &str) -> Result<&str, Failure> {
    let port = node.trim_end_matches('/').rsplit_once(':').map(|(_, port)| port);
    if port.is_some_and(|port| port.parse::<u16>().is_ok()) {
        return Ok(node);
    }
    Err(
        Failure::usage(format!("{node:?} is neither a node id nor an address")).hint(
            "use the node's id, as shown by `holdfast cluster status`, or its admin address (HOST:PORT)",
        ),
    )
}

/// Converts the error of a call to a node that was named on the command line. Adds a hint if the
/// node is unreachable.
pub(in crate::commands) fn node_call_error(error: ClientError, address: &str) -> Failure {
    let silent = error.reason.is_empty();
    let mut failure = Failure::from(error);
    if silent && failure.exit == Exit::Unavailable {
        failure.hint = Some(format!(
            "check that the node is running and that {address} is its admin address; `holdfast cluster \
             status` lists the nodes"
        ));
    }
    failure
}

async fn query_statuses(
    client: &Client,
    global: &Global,
    addresses: &[String],
) -> Result<Vec<NodeReport>, Failure> {
    // A dead or frozen node must not delay the output for long.
    let limit = global.timeout.unwrap_or(Duration::from_secs(2));
    let options = CallOptions {
        attempts_max: Some(1),
        ..CallOptions::deadline(limit)
    };
    let asking = addresses.iter().map(|address| {
        let options = options.clone();
        async move {
            let node = client.node(address)?;
            let status = node.get_status(&options).await;
            let node_id = status
                .as_ref()
                .ok()
                .and_then(|status| status.node.as_ref())
                .map(|node| node.node_id);
            Ok(NodeReport {
                address: address.clone(),
                node_id,
                status,
            })
        }
    });
    futures::future::join_all(asking).await.into_iter().collect()
}
