//! `holdfast account get`

use clap::Args;
use holdfast_client::v1;

use super::show;
use crate::terminal::args::{Freshness, Global};
use crate::terminal::exit::Failure;
use crate::terminal::fields::Fields;

/// Show an account by its ID.
#[derive(Debug, Args)]
pub(crate) struct Get {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    #[command(flatten)]
    fields: Fields,
    #[command(flatten)]
    freshness: Freshness,
}

/// Runs the command.
pub(crate) async fn run(get: &Get, global: &Global) -> Result<(), Failure> {
    let request = v1::GetAccountRequest {
        name: global.account_name(&get.account),
        consistency: get.freshness.consistency()?,
        read_mask: get.fields.read_mask(),
    };
    let response = global
        .client()?
        .get_account(request, &global.call_options())
        .await?;
    show::print_account(global, response.account, &response.consistency_token)
}
