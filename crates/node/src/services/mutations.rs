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
    ($($request:ident => $convert:path;)*) => {
        $(
            impl Mutation for v1::$request {
                async fn run(
                    self,
                    calls: &Calls,
                    call: &Call,
                    permit: Option<Arc<Permit>>,
                ) -> Result<Self::Response, Failure> {
                    let mutation = $convert(self)?;
                    let (realm, done) = carry_out(calls, mutation, call, permit).await?;
                    Ok(Self::Response {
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
    MergeAccountsRequest => lifecycle::merge_accounts;
    UndoMergeRequest => lifecycle::undo_merge;
}
