//! LifecycleService: restrictions one by one, legal holds, purges at once, and merges. `mutations`
//! carries the changes out.

use holdfast_accounts::find_account;
use holdfast_storage::schema::{self, RowView};
use holdfast_wire::convert::{accounts, lifecycle as messages};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;
use holdfast_wire::v1::lifecycle_service_server::LifecycleService;
use tonic::{Request, Response, Status};

use super::Service;
use crate::base::failure::Failure;
use crate::calls::Calls;
use crate::calls::call::Call;
use crate::calls::leader_reads::Read;
use crate::shard::rows::fresh_rows;

#[tonic::async_trait]
impl LifecycleService for Service {
    async fn add_restriction(
        &self,
        request: Request<v1::AddRestrictionRequest>,
    ) -> Result<Response<v1::AddRestrictionResponse>, Status> {
        self.mutate(request, messages::add_restriction).await
    }

    async fn remove_restriction(
        &self,
        request: Request<v1::RemoveRestrictionRequest>,
    ) -> Result<Response<v1::RemoveRestrictionResponse>, Status> {
        self.mutate(request, messages::remove_restriction).await
    }

    async fn place_legal_hold(
        &self,
        request: Request<v1::PlaceLegalHoldRequest>,
    ) -> Result<Response<v1::PlaceLegalHoldResponse>, Status> {
        self.mutate(request, messages::place_legal_hold).await
    }

    async fn get_held_account(
        &self,
        request: Request<v1::GetHeldAccountRequest>,
    ) -> Result<Response<v1::GetHeldAccountResponse>, Status> {
        self.read(request).await
    }

    async fn lift_legal_hold(
        &self,
        request: Request<v1::LiftLegalHoldRequest>,
    ) -> Result<Response<v1::LiftLegalHoldResponse>, Status> {
        self.mutate(request, messages::lift_legal_hold).await
    }

    async fn purge_account(
        &self,
        request: Request<v1::PurgeAccountRequest>,
    ) -> Result<Response<v1::PurgeAccountResponse>, Status> {
        self.mutate(request, messages::purge_account).await
    }

    async fn merge_accounts(
        &self,
        request: Request<v1::MergeAccountsRequest>,
    ) -> Result<Response<v1::MergeAccountsResponse>, Status> {
        self.mutate(request, messages::merge_accounts).await
    }

    async fn undo_merge(
        &self,
        request: Request<v1::UndoMergeRequest>,
    ) -> Result<Response<v1::UndoMergeResponse>, Status> {
        self.mutate(request, messages::undo_merge).await
    }
}

impl Read for v1::GetHeldAccountRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::GetHeldAccountResponse, Failure> {
        let read = messages::get_held_account(self)?;
        let fresh = fresh_rows(&calls.shard, &read.realm, &read.freshness, call.deadline).await?;
        let found = fresh.read(|rows| find_account(rows, &read.account)).await?;
        let account = found.ok_or_else(|| Problem::not_readable(None))?.value;
        let find = |rows: &RowView| {
            let mut holds = account.legal_holds.iter();
            Ok(holds
                .find(|hold| hold.is_for(rows.realm(), &read.case_reference))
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
