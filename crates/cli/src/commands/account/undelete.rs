//! `holdfast account undelete`

use clap::Args;
use holdfast_client::v1;

use super::show;
use crate::terminal::args::{ChangeArgs, Global, not_empty};
use crate::terminal::exit::Failure;

/// Restore a deleted account that has not been purged yet.
#[derive(Debug, Args)]
pub(crate) struct Undelete {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// Restore only if the account has this etag.
    #[arg(long, value_name = "ETAG", value_parser = not_empty)]
    etag: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub(crate) async fn run(undelete: &Undelete, global: &Global) -> Result<(), Failure> {
    let request = v1::UndeleteAccountRequest {
        name: global.account_name(&undelete.account),
        etag: undelete.etag.clone().unwrap_or_default(),
        request_id: undelete.change.request_id(),
        context: undelete.change.why.request_context(),
        read_mask: None,
    };
    let response = global
        .client()?
        .undelete_account(request, &global.call_options())
        .await?;
    show::print_changed_account(global, "restored", response.account, &response.consistency_token)
}
