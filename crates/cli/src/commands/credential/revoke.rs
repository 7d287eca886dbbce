//! `holdfast credential revoke`

use clap::Args;
use holdfast_client::v1;
use serde_json::json;

use crate::terminal::args::{ChangeArgs, Global, consistency_token_text};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Remove a credential permanently.
#[derive(Debug, Args)]
pub(crate) struct Revoke {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// ID of the credential, as `holdfast credential list` shows it.
    #[arg(value_name = "CREDENTIAL")]
    credential: String,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub(crate) async fn run(revoke: &Revoke, global: &Global) -> Result<(), Failure> {
    let request = v1::RevokeCredentialRequest {
        name: global.account_name(&revoke.account),
        credential_id: revoke.credential.clone(),
        request_id: revoke.change.request_id(),
        context: revoke.change.why.request_context(),
        account_etag: String::new(),
        kept_session: None,
    };
    let response = global
        .client()?
        .revoke_credential(request, &global.call_options())
        .await?;
    let document = json!({
        "revision": response.revision,
        "consistency_token": consistency_token_text(&response.consistency_token),
    });
    output::print_result(global.output, &document, || "revoked".to_owned())
        .map_err(|failure| failure.after_successful_change("the credential was revoked"))
}
