//! `holdfast cluster replace`

use clap::Args;
use holdfast_client::v1;

use super::membership::{self, Addresses, MembershipArgs};
use crate::terminal::args::Global;
use crate::terminal::exit::Failure;

/// Replace a member with a new node.
///
/// The new node must be running, with this cluster's ID and an empty data directory. It is added as
/// a learner, catches up, and then takes over the vote of the old member in one step. If the
/// command times out first, run it again.
#[derive(Debug, Args)]
pub(crate) struct Replace {
    /// ID of the member to remove.
    #[arg(value_name = "OLD")]
    old: u64,
    /// ID of the new node. Must never have been used in this cluster.
    #[arg(value_name = "NEW")]
    new: u64,
    #[command(flatten)]
    addresses: Addresses,
    #[command(flatten)]
    guarded: MembershipArgs,
}

/// Runs the command.
pub(super) async fn run(replace: &Replace, global: &Global) -> Result<(), Failure> {
    let request = v1::ReplaceMemberRequest {
        old_node_id: replace.old,
        new_node_id: replace.new,
        addresses: replace.addresses.to_proto(),
        expected_membership_id: replace.guarded.expected_id(),
        validate_only: replace.guarded.validate_only,
        context: replace.guarded.why.request_context(),
    };
    let response = global
        .client()?
        .replace_member(request, &global.add_node_call_options())
        .await?;
    membership::print_membership(global, response.membership, replace.guarded.validate_only)
}
