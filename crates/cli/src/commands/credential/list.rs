//! `holdfast credential list`

use clap::Args;
use holdfast_client::v1;
use serde_json::{Value, json};

use super::show;
use crate::terminal::args::{Freshness, Global, consistency_token_text};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// List the credentials of an account, without their secrets, and its last logins.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    #[command(flatten)]
    freshness: Freshness,
}

/// Runs the command.
pub(crate) async fn run(list: &List, global: &Global) -> Result<(), Failure> {
    let request = v1::ListCredentialsRequest {
        name: global.account_name(&list.account),
        consistency: list.freshness.consistency()?,
    };
    let found = global
        .client()?
        .list_credentials(request, &global.call_options())
        .await?;
    let activity = found.activity.clone().unwrap_or_default();
    let credentials: Vec<Value> = found.credentials.iter().map(show::credential_json).collect();
    let document = json!({
        "credentials": credentials,
        "activity": show::activity_json(&activity),
        "consistency_token": consistency_token_text(&found.consistency_token),
    });
    output::print_result(global.output, &document, || {
        let table = match found.credentials.is_empty() {
            true => "no credentials".to_owned(),
            false => output::format_table(
                &show::TABLE_HEADER,
                found.credentials.iter().map(show::table_row).collect(),
            ),
        };
        format!("{table}\n\n{}", show::activity_text(&activity))
    })
}
