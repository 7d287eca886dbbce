//! `holdfast access list`

use clap::Args;
use holdfast_client::v1;

use super::show;
use crate::terminal::args::{Freshness, Global};
use crate::terminal::exit::Failure;

/// Show the access rules: the roles of each caller, the revoked certificates and the stopped
/// callers.
#[derive(Debug, Args)]
pub(crate) struct List {
    #[command(flatten)]
    freshness: Freshness,
}

/// Runs the command.
pub(super) async fn run(list: &List, global: &Global) -> Result<(), Failure> {
    let request = v1::GetAccessRequest {
        consistency: list.freshness.consistency()?,
    };
    let response = global
        .client()?
        .get_access(request, &global.call_options())
        .await?;
    show::print_rules(global, response.access, &response.consistency_token, false)
}
