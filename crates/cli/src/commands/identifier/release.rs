//! `holdfast identifier release`

use clap::Args;
use holdfast_client::v1;
use serde_json::json;

use crate::commands::account::reference::parse_reference;
use crate::terminal::args::{ChangeArgs, Global, consistency_token_text};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// End the quarantine of an identifier early, so that any account can take it.
///
/// Needs --reason, which is stored in the change log.
#[derive(Debug, Args)]
pub(crate) struct Release {
    /// ID of the account that had the identifier, as `holdfast identifier check` shows it.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// The identifier, such as email=ada@example.com.
    #[arg(value_name = "KIND=VALUE", value_parser = parse_reference)]
    identifier: v1::IdentifierReference,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub(super) async fn run(release: &Release, global: &Global) -> Result<(), Failure> {
    let reason = release.change.why.reason.as_deref().unwrap_or_default();
    if reason.trim().is_empty() {
        return Err(Failure::usage(
            "--reason is required: why the identifier is released early",
        ));
    }
    let request = v1::ReleaseIdentifierRequest {
        name: global.account_name(&release.account),
        identifier: Some(release.identifier.clone()),
        request_id: release.change.request_id(),
        context: release.change.why.request_context(),
    };
    let response = global
        .client()?
        .release_identifier(request, &global.call_options())
        .await?;
    let document = json!({
        "revision": response.revision,
        "consistency_token": consistency_token_text(&response.consistency_token),
    });
    output::print_result(global.output, &document, || "released".to_owned())
        .map_err(|failure| failure.after_successful_change("the identifier was released"))
}
