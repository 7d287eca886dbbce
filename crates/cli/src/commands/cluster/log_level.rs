//! `holdfast cluster log-level`

use clap::Args;
use holdfast_client::v1;
use serde_json::json;

use super::nodes;
use crate::terminal::args::{AuditArgs, Global, not_empty};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Change a node's log level until it restarts.
#[derive(Debug, Args)]
pub(crate) struct LogLevel {
    /// ID or admin address of the node.
    #[arg(value_name = "NODE")]
    node: String,
    /// Level as in the setting `log.level`, such as `debug` or `info,holdfast_consensus=debug`.
    #[arg(value_name = "LEVEL", value_parser = not_empty, required_unless_present = "undo", conflicts_with = "undo")]
    level: Option<String>,
    /// Return to the level of the node's configuration.
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(super) async fn run(change: &LogLevel, global: &Global) -> Result<(), Failure> {
    let client = global.client()?;
    let address = nodes::resolve_address(&client, global, &change.node).await?;
    let node = client.node(&address)?;
    let request = v1::SetLogLevelRequest {
        level: change.level.clone().unwrap_or_default(),
        context: change.why.request_context(),
    };
    let level = node
        .set_log_level(request, &global.call_options())
        .await
        .map_err(|error| nodes::node_call_error(error, &address))?
        .level;
    let document = json!({ "node": address, "level": level });
    output::print_result(global.output, &document, || format!("{address} logs {level}"))
        .map_err(|failure| failure.after_successful_change("the change was made"))
}
