//! Handlers for the mutations whose response contains the changed account.

use std::sync::Arc;

use holdfast_accounts::{Lifecycle, Operation};
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::mutations::execute;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_duties::item_cleanup;
use holdfast_node_shard::write::Done;
use holdfast_types::{AccountId, Secret};
use holdfast_wire::convert::{accounts, lifecycle, mutations};
use holdfast_wire::v1;

use super::Service;

/// A merge of accounts or the undoing of one. It holds the merged account's ID if the request names
/// it.
struct Merge(Option<AccountId>);

impl Merge {
    fn of(operation: &Operation) -> Option<Self> {
        match operation {
            Operation::Lifecycle(Lifecycle::MergeAccount { merged, .. }) => Some(Merge(Some(merged.clone()))),
            Operation::Lifecycle(Lifecycle::UndoMerge) => Some(Merge(None)),
            _ => None,
        }
    }

    /// Moves the merged account's items before the call is answered, for up to half of the call's
    /// remaining time. A background task on the leader moves the rest.
    async fn move_items(self, calls: &Calls, done: &mut Done, call: &Call) {
        let merged = self.0.unwrap_or_else(|| done.account.id.clone());
        let deadline = call.deadline.at_most(call.deadline.remaining() / 2);
        if let Some(index) =
            item_cleanup::finish_moving_items(&calls.writer, done.realm, &merged, deadline).await
        {
            done.index = done.index.max(index);
        }
    }
}

/// Parses a MergeAccounts request, and generates the random seed for the merge's per-purpose
/// encryption keys.
fn merge_accounts(request: v1::MergeAccountsRequest) -> Result<mutations::WriteRequest, Failure> {
    let mut mutation = lifecycle::merge_accounts(request)?;
    if let Operation::Lifecycle(Lifecycle::MergeAccount { key_seed, .. }) = &mut mutation.operation {
        *key_seed = Some(Secret(holdfast_node_base::random::random()?));
    }
    Ok(mutation)
}

macro_rules! account_mutations {
    ($($request:ident => $convert:path;)*) => {
        $(
            impl ExecuteOnLeader<Service> for v1::$request {
                async fn run(
                    self,
                    calls: &Calls,
                    call: &Call,
                    permit: Option<Arc<Permit>>,
                ) -> Result<Self::Response, Failure> {
                    let mutation = $convert(self)?;
                    let (mask, merge) = (mutation.mask.clone(), Merge::of(&mutation.operation));
                    let (realm, mut done) = execute(calls, mutation, call, permit).await?;
                    if let Some(merge) = merge {
                        Box::pin(merge.move_items(calls, &mut done, call)).await;
                    }
                    Ok(Self::Response {
                        account: Some(mask.apply(accounts::to_message(&realm, done.account))),
                        revision: done.revision,
                        consistency_token: calls.shard.token(done.realm, done.index),
                    })
                }
            }
        )*
    };
}

account_mutations! {
    CreateAccountRequest => mutations::create_account;
    UpdateAccountRequest => mutations::update_account;
    ChangeIdentifiersRequest => mutations::change_identifiers;
    DeleteAccountRequest => mutations::delete_account;
    UndeleteAccountRequest => mutations::undelete_account;
    AddRestrictionRequest => lifecycle::add_restriction;
    RemoveRestrictionRequest => lifecycle::remove_restriction;
    PlaceLegalHoldRequest => lifecycle::place_legal_hold;
    LiftLegalHoldRequest => lifecycle::lift_legal_hold;
    PurgeAccountRequest => lifecycle::purge_account;
    MergeAccountsRequest => merge_accounts;
    UndoMergeRequest => lifecycle::undo_merge;
}
