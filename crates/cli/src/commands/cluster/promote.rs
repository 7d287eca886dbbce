//! `holdfast cluster promote`

use clap::Args;
use holdfast_client::v1;

use super::membership::{self, MembershipArgs};
use crate::terminal::args::Global;
use crate::terminal::exit::Failure;

/// Turn a learner into a voter, once it has caught up.
///
/// Refused unless the learner and a majority of the voters respond now. If a removal has not
/// finished, promoting the member that was being removed undoes it.
#[derive(Debug, Args)]
pub(crate) struct Promote {
    /// ID of the learner.
    #[arg(value_name = "NODE")]
    node: u64,
    #[command(flatten)]
    guarded: MembershipArgs,
}

/// Runs the command.
pub(super) async fn run(promote: &Promote, global: &Global) -> Result<(), Failure> {
    let request = v1::PromoteMemberRequest {
        node_id: promote.node,
        expected_membership_id: promote.guarded.expected_id(),
        validate_only: promote.guarded.validate_only,
        context: promote.guarded.why.request_context(),
    };
    let response = global
        .client()?
        .promote_member(request, &global.long_call_options())
        .await?;
    membership::print_membership(global, response.membership, promote.guarded.validate_only)
}
