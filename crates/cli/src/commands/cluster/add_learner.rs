//! `holdfast cluster add-learner`

use clap::Args;
use holdfast_client::v1;

use super::membership::{self, Addresses, MembershipArgs};
use crate::terminal::args::Global;
use crate::terminal::exit::Failure;

/// Add a node as a learner, which receives the log but does not vote.
///
/// The new node must be running, with this cluster's ID and an empty data directory.
#[derive(Debug, Args)]
pub(crate) struct AddLearner {
    /// ID of the new node. Must never have been used in this cluster.
    #[arg(value_name = "NODE")]
    node: u64,
    #[command(flatten)]
    addresses: Addresses,
    #[command(flatten)]
    guarded: MembershipArgs,
}

/// Runs the command.
pub(super) async fn run(add: &AddLearner, global: &Global) -> Result<(), Failure> {
    let request = v1::AddLearnerRequest {
        node_id: add.node,
        addresses: add.addresses.to_proto(),
        expected_membership_id: add.guarded.expected_id(),
        validate_only: add.guarded.validate_only,
        context: add.guarded.why.request_context(),
    };
    let response = global
        .client()?
        .add_learner(request, &global.add_node_call_options())
        .await?;
    membership::print_membership(global, response.membership, add.guarded.validate_only)
}
