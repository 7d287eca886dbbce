//! `holdfast cluster drain`

use clap::Args;
use holdfast_client::v1;
use serde_json::json;

use super::nodes;
use crate::terminal::args::{AuditArgs, Global};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Drain a node, so that it can be stopped without interrupting clients.
///
/// The node transfers leadership and tells clients to use other nodes.
#[derive(Debug, Args)]
pub(crate) struct Drain {
    /// ID or admin address of the node.
    #[arg(value_name = "NODE")]
    node: String,
    /// End draining: the node serves clients again.
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(super) async fn run(drain: &Drain, global: &Global) -> Result<(), Failure> {
    let client = global.client()?;
    let address = nodes::resolve_address(&client, global, &drain.node).await?;
    let node = client.node(&address)?;
    let request = v1::DrainRequest {
        undo: drain.undo,
        context: drain.why.request_context(),
    };
    let status = node
        .drain(request, &global.call_options())
        .await
        .map_err(|error| nodes::node_call_error(error, &address))?
        .node
        .unwrap_or_default();
    let serving = status
        .serving()
        .as_str_name()
        .trim_start_matches("SERVING_STATE_");
    let document = json!({ "node_id": status.node_id, "serving": serving });
    output::print_result(global.output, &document, || {
        format!("node {} is {}", status.node_id, serving.to_lowercase())
    })
    .map_err(|failure| failure.after_successful_change("the change was made"))
}
