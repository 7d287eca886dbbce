//! `holdfast account purge`

use clap::Args;
use holdfast_client::v1;

use super::show;
use crate::terminal::args::{ChangeArgs, Global, not_empty};
use crate::terminal::exit::Failure;

/// Erase the data of an account permanently, without a grace period.
///
/// This cannot be undone, and needs a --reason. `delete` can be undone during the grace period.
#[derive(Debug, Args)]
pub(crate) struct Purge {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// Purge only if the account has this etag.
    #[arg(long, value_name = "ETAG", value_parser = not_empty)]
    etag: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub(crate) async fn run(purge: &Purge, global: &Global) -> Result<(), Failure> {
    let reason = purge.change.why.reason.as_deref().unwrap_or_default();
    if reason.trim().is_empty() {
        let problem = "a purge cannot be undone; say why the data is deleted now, with --reason TEXT";
        return Err(Failure::usage(problem));
    }
    let request = v1::PurgeAccountRequest {
        name: global.account_name(&purge.account),
        etag: purge.etag.clone().unwrap_or_default(),
        request_id: purge.change.request_id(),
        context: purge.change.why.request_context(),
        read_mask: None,
    };
    let response = global
        .client()?
        .purge_account(request, &global.call_options())
        .await?;
    show::print_changed_account(global, "purged", response.account, &response.consistency_token)
}
