//! `holdfast account delete`

use clap::Args;
use holdfast_client::v1;

use super::show;
use crate::terminal::args::{ChangeArgs, Global, not_empty};
use crate::terminal::exit::Failure;

/// Delete an account.
///
/// Until the account is purged, `undelete` restores it.
#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// Delete only if the account has this etag.
    #[arg(long, value_name = "ETAG", value_parser = not_empty)]
    etag: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub(crate) async fn run(delete: &Delete, global: &Global) -> Result<(), Failure> {
    let request = v1::DeleteAccountRequest {
        name: global.account_name(&delete.account),
        etag: delete.etag.clone().unwrap_or_default(),
        request_id: delete.change.request_id(),
        context: delete.change.why.request_context(),
        read_mask: None,
    };
    let response = global
        .client()?
        .delete_account(request, &global.call_options())
        .await?;
    show::print_changed_account(global, "deleted", response.account, &response.consistency_token)
}
