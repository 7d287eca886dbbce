//! `holdfast cluster transfer`

use clap::Args;
use holdfast_client::v1;
use serde_json::json;

use crate::terminal::args::{AuditArgs, Global};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Transfer leadership to another voter.
#[derive(Debug, Args)]
pub(crate) struct Transfer {
    /// ID of the new leader. Default: the most up-to-date voter that responds and is not draining.
    #[arg(value_name = "NODE")]
    node: Option<u64>,
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(super) async fn run(transfer: &Transfer, global: &Global) -> Result<(), Failure> {
    let request = v1::TransferLeadershipRequest {
        node_id: transfer.node.unwrap_or_default(),
        context: transfer.why.request_context(),
    };
    let response = global
        .client()?
        .transfer_leadership(request, &global.call_options())
        .await?;
    let document = json!({ "leader_node_id": response.leader_node_id, "term": response.term });
    output::print_result(global.output, &document, || {
        format!(
            "node {} is the leader in term {}",
            response.leader_node_id, response.term
        )
    })
    .map_err(|failure| failure.after_successful_change("leadership was transferred"))
}
