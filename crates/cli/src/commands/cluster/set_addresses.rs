//! `holdfast cluster set-addresses`

use clap::Args;
use holdfast_client::v1;

use super::membership::{self, Addresses, MembershipArgs};
use crate::terminal::args::Global;
use crate::terminal::exit::Failure;

/// Change the addresses of a member that keeps its data.
///
/// The node must be running at the new peer address, with its old data directory. Give all three
/// addresses, also those that stay the same.
#[derive(Debug, Args)]
pub(crate) struct SetAddresses {
    /// ID of the member.
    #[arg(value_name = "NODE")]
    node: u64,
    #[command(flatten)]
    addresses: Addresses,
    #[command(flatten)]
    guarded: MembershipArgs,
}

/// Runs the command.
pub(super) async fn run(set: &SetAddresses, global: &Global) -> Result<(), Failure> {
    let request = v1::SetMemberAddressesRequest {
        node_id: set.node,
        addresses: set.addresses.to_proto(),
        expected_membership_id: set.guarded.expected_id(),
        validate_only: set.guarded.validate_only,
        context: set.guarded.why.request_context(),
    };
    let response = global
        .client()?
        .set_member_addresses(request, &global.add_node_call_options())
        .await?;
    membership::print_membership(global, response.membership, set.guarded.validate_only)
}
