//! Handlers for the mutations whose response contains the changed account.

use std::sync::Arc;

use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::mutations::execute;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_wire::convert::{accounts, lifecycle, mutations};
use holdfast_wire::v1;

use super::Service;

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
                    let mask = mutation.mask.clone();
                    let (realm, done) = execute(calls, mutation, call, permit).await?;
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
    SecureAccountRequest => lifecycle::secure_account;
}
