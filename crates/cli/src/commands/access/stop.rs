//! `holdfast access stop`

use clap::Args;
use holdfast_client::v1;
use serde_json::json;

use crate::terminal::args::{AuditArgs, Global, consistency_token_text, not_empty};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Block a caller's writes in all realms, and end its imports.
///
/// This takes effect immediately, with or without roles. The caller can still read, but cannot
/// record logins. `holdfast access list` shows the stopped callers.
#[derive(Debug, Args)]
pub(crate) struct Stop {
    /// The caller's name, as `holdfast top` and `holdfast watch` show it.
    #[arg(value_name = "CALLER", value_parser = not_empty)]
    name: String,
    /// Allow the caller to write again.
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(super) async fn run(stop: &Stop, global: &Global) -> Result<(), Failure> {
    let (client, name) = (global.client()?, &stop.name);
    let request = v1::StopCallerRequest {
        caller: name.clone(),
        undo: stop.undo,
        context: stop.why.request_context(),
    };
    let response = client.stop_caller(request, &global.call_options()).await?;
    // A mistyped caller name would look like a success, so print hints that reveal a typo.
    if stop.undo {
        for other in response.access.unwrap_or_default().stopped_callers {
            note!("{:?} is still stopped", other.caller);
        }
    } else {
        let overview = client.get_overview(&global.call_options()).await;
        let loads = overview.map(|overview| overview.nodes.into_iter().filter_map(|node| node.load));
        match loads.map(|loads| loads.flat_map(|load| load.callers).any(|one| one.caller == *name)) {
            Ok(true) => {}
            Ok(false) => {
                note!("warning: no recent write of {name:?} is known; check the name with `holdfast top`")
            }
            Err(error) => note!("warning: cannot check that {name:?} has written lately: {error}"),
        }
    }
    let document = json!({ "caller": name, "stopped": !stop.undo, "consistency_token": consistency_token_text(&response.consistency_token) });
    let done = match stop.undo {
        false => format!("the writes of {name:?} are stopped"),
        true => format!("the writes of {name:?} are not stopped"),
    };
    output::print_result(global.output, &document, || done.clone())
        .map_err(|failure| failure.after_successful_change(&done))
}
