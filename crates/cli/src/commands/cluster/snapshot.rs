//! `holdfast cluster snapshot`

use clap::Args;
use holdfast_client::v1;
use serde_json::json;

use super::nodes;
use crate::terminal::args::{AuditArgs, Global};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Make nodes flush their state to disk, so that they can truncate the Raft log.
///
/// Nodes also do this periodically. The command waits until the state is written. The log entries
/// that it covers are deleted soon afterwards, unless a member still needs them.
#[derive(Debug, Args)]
pub(crate) struct Snapshot {
    /// ID or admin address of the node. Default: all nodes that respond.
    #[arg(value_name = "NODE")]
    node: Option<String>,
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(super) async fn run(snapshot: &Snapshot, global: &Global) -> Result<(), Failure> {
    let client = global.client()?;
    let mut failed = None;
    let mut addresses = Vec::new();
    if let Some(node) = &snapshot.node {
        addresses.push(nodes::resolve_address(&client, global, node).await?);
    } else {
        for found in nodes::query_all_statuses(&client, global).await? {
            match found.status {
                Ok(_) => addresses.push(found.address),
                Err(error) => note!("{} does not respond and is skipped: {error}", found.address),
            }
        }
    }
    if addresses.is_empty() {
        return Err(Failure::new(Exit::Unavailable, "no node responds"));
    }
    for address in addresses {
        let node = client.node(&address)?;
        let request = v1::TriggerSnapshotRequest {
            context: snapshot.why.request_context(),
        };
        match node.trigger_snapshot(request, &global.long_call_options()).await {
            Ok(response) => {
                let (snapshot_index, purged_index) = (response.snapshot_index, response.purged_index);
                let document = json!({
                    "node": address, "snapshot_index": snapshot_index, "purged_index": purged_index,
                });
                output::print_result(global.output, &document, || {
                    format!(
                        "{address}: state written up to {snapshot_index}, log deleted up to {purged_index}"
                    )
                })?;
            }
            Err(error) => {
                note!("{address}: {error}");
                failed = Some(nodes::node_call_error(error, &address));
            }
        }
    }
    failed.map_or(Ok(()), Err)
}
