//! LifecycleService: single restrictions, legal holds, immediate purges, and merges. `mutations`
//! executes the writes.

use holdfast_accounts::find_account;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_shard::rows::fresh_rows;
use holdfast_storage::schema::{self, RowView};
use holdfast_wire::convert::{accounts, lifecycle as messages};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;

use super::handlers::handlers;
use crate::leader_reads::Read;

handlers! {
    mutate AddRestrictionRequest, messages::add_restriction;
    mutate RemoveRestrictionRequest, messages::remove_restriction;
    mutate PlaceLegalHoldRequest, messages::place_legal_hold;
    read GetHeldAccountRequest;
    mutate LiftLegalHoldRequest, messages::lift_legal_hold;
    mutate PurgeAccountRequest, messages::purge_account;
    mutate EndSessionsRequest, messages::end_sessions;
    mutate SecureAccountRequest, messages::secure_account;
    mutate MergeAccountsRequest, messages::merge_accounts;
    mutate UndoMergeRequest, messages::undo_merge;
}

impl Read for v1::GetHeldAccountRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::GetHeldAccountResponse, Failure> {
        let read = messages::get_held_account(self)?;
        let fresh = fresh_rows(&calls.shard, &read.realm, &read.freshness, call.deadline).await?;
        let found = fresh.read(|rows| find_account(rows, &read.account)).await?;
        let account = found.ok_or_else(|| Problem::account_not_readable(None))?.value;
        let find = |rows: &RowView| {
            let mut holds = account.legal_holds.iter();
            Ok(holds
                .find(|hold| hold.is_for_case(rows.realm(), &read.case_reference))
                .cloned())
        };
        let hold = fresh.read(find).await?;
        let hold = hold.ok_or_else(|| {
            Failure::new(
                Reason::LegalHoldNotFound,
                "the account does not have a legal hold for this case",
            )
        })?;
        let kept = match hold.kept_revision {
            Some(revision) => {
                let held =
                    |rows: &RowView| schema::held::read(rows.stored(), rows.realm(), &account.id, revision);
                fresh.read(held).await?
            }
            None => Some(account),
        };
        let kept = kept.ok_or_else(|| {
            Failure::new(
                Reason::Internal,
                "the values that this hold keeps are missing; this is a bug in Holdfast, please report it",
            )
        })?;
        Ok(v1::GetHeldAccountResponse {
            account: Some(accounts::to_message(&fresh.realm().id, kept)),
            consistency_token: fresh.token(),
        })
    }
}
