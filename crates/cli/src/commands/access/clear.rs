//! `holdfast access clear`

use clap::Args;
use holdfast_client::v1;

use super::show;
use crate::terminal::args::{AuditArgs, Global};
use crate::terminal::exit::Failure;

/// Remove all access rules, so that every caller may do everything again. Certificates stay
/// revoked.
#[derive(Debug, Args)]
pub(crate) struct Clear {
    /// Check the change and show the result, but do not apply it.
    #[arg(long)]
    validate_only: bool,
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(super) async fn run(clear: &Clear, global: &Global) -> Result<(), Failure> {
    let client = global.client()?;
    let found = client
        .get_access(v1::GetAccessRequest::default(), &global.call_options())
        .await?;
    let request = v1::UpdateAccessRequest {
        rules: Vec::new(),
        remove_all: true,
        etag: found.access.unwrap_or_default().etag,
        context: clear.why.request_context(),
        validate_only: clear.validate_only,
        realm_rules: Vec::new(),
    };
    let response = client.update_access(request, &global.call_options()).await?;
    show::print_rules(
        global,
        response.access,
        &response.consistency_token,
        clear.validate_only,
    )
    .map_err(|failure| match clear.validate_only {
        true => failure,
        false => failure.after_successful_change("all rules were removed"),
    })
}
