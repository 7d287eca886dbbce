//! The mutations that return the account.

use std::sync::Arc;

use holdfast_wire::convert::{accounts, lifecycle, mutations};
use holdfast_wire::v1;

use crate::base::admission::Permit;
use crate::base::failure::Failure;
use crate::calls::Calls;
use crate::calls::call::Call;
use crate::calls::mutations::carry_out;
use crate::calls::router::Mutation;

macro_rules! account_mutations {
    ($($request:ident => $response:ident, $convert:path;)*) => {
        $(
            impl Mutation for v1::$request {
                type Response = v1::$response;
                const REPEATABLE: bool = true;

                async fn run(
                    self,
                    calls: &Calls,
                    call: &Call,
                    permit: Option<Arc<Permit>>,
                ) -> Result<v1::$response, Failure> {
                    let mutation = $convert(self)?;
                    let (realm, done) = carry_out(calls, mutation, call, permit).await?;
                    Ok(v1::$response {
                        account: Some(accounts::to_message(&realm, done.account)),
                        revision: done.revision,
                        consistency_token: calls.shard.token(done.realm, done.index),
                    })
                }
            }
        )*
    };
}

account_mutations! {
    CreateAccountRequest => CreateAccountResponse, mutations::create_account;
    UpdateAccountRequest => UpdateAccountResponse, mutations::update_account;
    ChangeIdentifiersRequest => ChangeIdentifiersResponse, mutations::change_identifiers;
    DeleteAccountRequest => DeleteAccountResponse, mutations::delete_account;
    UndeleteAccountRequest => UndeleteAccountResponse, mutations::undelete_account;
    AddRestrictionRequest => AddRestrictionResponse, lifecycle::add_restriction;
    RemoveRestrictionRequest => RemoveRestrictionResponse, lifecycle::remove_restriction;
    PlaceLegalHoldRequest => PlaceLegalHoldResponse, lifecycle::place_legal_hold;
    LiftLegalHoldRequest => LiftLegalHoldResponse, lifecycle::lift_legal_hold;
    PurgeAccountRequest => PurgeAccountResponse, lifecycle::purge_account;
    MergeAccountsRequest => MergeAccountsResponse, lifecycle::merge_accounts;
    UndoMergeRequest => UndoMergeResponse, lifecycle::undo_merge;
}
