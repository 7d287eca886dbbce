//! `holdfast account end-sessions`

use clap::Args;
use holdfast_client::v1;
use serde_json::json;

use crate::commands::reach::SessionOwner;
use crate::terminal::args::{ChangeArgs, Global};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Log a user out everywhere.
///
/// This ends the account's sessions in all collections that are declared with --sessions, and its
/// one-time codes, apart from those that only verify. The output names the collections whose tokens
/// stay valid. For an account that was taken over, use `account secure`.
#[derive(Debug, Args)]
pub(crate) struct EndSessions {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub(crate) async fn run(command: &EndSessions, global: &Global) -> Result<(), Failure> {
    let name = global.account_name(&command.account);
    let request = v1::EndSessionsRequest {
        name: name.clone(),
        request_id: command.change.request_id(),
        context: command.change.why.request_context(),
        kept_session: None,
    };
    let response = global
        .client()?
        .end_sessions(request, &global.call_options())
        .await?;
    let (collections, text) = SessionOwner::Account(&name).end_sessions_report(response.reach)?;
    let document = json!({ "name": name, "revision": response.revision, "collections": collections });
    output::print_result(global.output, &document, || text)
}
