//! `holdfast account merge` and `holdfast account unmerge`

use clap::Args;
use holdfast_client::v1;

use super::show;
use crate::terminal::args::{ChangeArgs, Global};
use crate::terminal::exit::Failure;

/// Merge two accounts of one person.
///
/// The survivor takes over all identifiers of the other account, and the credentials, attributes
/// and restrictions that it lacks. The ID of the other account then resolves to the survivor.
/// `unmerge` undoes this during the realm's grace period for deletions.
///
/// The merge is refused if both accounts have a value for the same attribute or item.
#[derive(Debug, Args)]
pub(crate) struct Merge {
    /// ID of the surviving account.
    #[arg(value_name = "SURVIVOR")]
    survivor: String,
    /// ID of the account to merge into it.
    #[arg(value_name = "OTHER")]
    other: String,
    /// Where both accounts have an attribute or an item, keep the survivor's value.
    #[arg(long)]
    keep_survivor_values: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Undo the merge of an account into another one.
#[derive(Debug, Args)]
pub(crate) struct Unmerge {
    /// ID of the account that was merged away.
    #[arg(value_name = "OTHER")]
    other: String,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs `account merge`.
pub(crate) async fn merge(merge: &Merge, global: &Global) -> Result<(), Failure> {
    let request = v1::MergeAccountsRequest {
        name: global.account_name(&merge.survivor),
        merged_account: global.account_name(&merge.other),
        keep_survivor_values: merge.keep_survivor_values,
        request_id: merge.change.request_id(),
        context: merge.change.why.request_context(),
        read_mask: None,
    };
    let response = global
        .client()?
        .merge_accounts(request, &global.call_options())
        .await?;
    let change = format!("merged with {}", merge.other);
    show::print_changed_account(global, &change, response.account, &response.consistency_token)
}

/// Runs `account unmerge`.
pub(crate) async fn undo_merge(unmerge: &Unmerge, global: &Global) -> Result<(), Failure> {
    let request = v1::UndoMergeRequest {
        name: global.account_name(&unmerge.other),
        request_id: unmerge.change.request_id(),
        context: unmerge.change.why.request_context(),
        read_mask: None,
    };
    let response = global
        .client()?
        .undo_merge(request, &global.call_options())
        .await?;
    show::print_changed_account(global, "separated", response.account, &response.consistency_token)
}
