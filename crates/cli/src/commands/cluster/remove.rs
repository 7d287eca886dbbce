//! `holdfast cluster remove`

use clap::Args;
use holdfast_client::v1;

use super::membership::{self, MembershipArgs};
use crate::terminal::args::Global;
use crate::terminal::exit::Failure;

/// Remove a member permanently.
///
/// Its node ID cannot be used again. Refused unless a majority of the remaining voters responds
/// now. If a replacement or promotion has not finished, removing the new node undoes it.
#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// ID of the member.
    #[arg(value_name = "NODE")]
    node: u64,
    #[command(flatten)]
    guarded: MembershipArgs,
}

/// Runs the command.
pub(super) async fn run(remove: &Remove, global: &Global) -> Result<(), Failure> {
    let request = v1::RemoveMemberRequest {
        node_id: remove.node,
        expected_membership_id: remove.guarded.expected_id(),
        validate_only: remove.guarded.validate_only,
        context: remove.guarded.why.request_context(),
    };
    let response = global
        .client()?
        .remove_member(request, &global.long_call_options())
        .await?;
    membership::print_membership(global, response.membership, remove.guarded.validate_only)
}
