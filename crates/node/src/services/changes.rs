//! ChangeService: the changes of accounts.

use holdfast_accounts::{ChangeEvent, ChangeKind};
use holdfast_storage::schema::change::ChangeRow;
use holdfast_types::{Account, AccountState, Millis, RealmId};
use holdfast_wire::convert::changes;
use holdfast_wire::v1;
use holdfast_wire::v1::change_service_server::ChangeService;
use tonic::{Request, Response, Status};

use super::{Service, history};
use crate::base::failure::Failure;
use crate::base::methods;
use crate::calls::call::Call;
use crate::calls::leader_reads::Read;
use crate::core::Core;
use crate::streams::watch;

#[tonic::async_trait]
impl ChangeService for Service {
    type WatchAccountsStream = watch::Answers;

    async fn watch_accounts(
        &self,
        request: Request<v1::WatchAccountsRequest>,
    ) -> Result<Response<watch::Answers>, Status> {
        self.call(
            &methods::WATCH_ACCOUNTS,
            request,
            async |message, call, permit| {
                watch::start(&self.core, changes::watch_accounts(message)?, &call, permit).await
            },
        )
        .await
    }

    async fn list_account_changes(
        &self,
        request: Request<v1::ListAccountChangesRequest>,
    ) -> Result<Response<v1::ListAccountChangesResponse>, Status> {
        self.read(&methods::LIST_ACCOUNT_CHANGES, request).await
    }
}

impl Read for v1::ListAccountChangesRequest {
    type Response = v1::ListAccountChangesResponse;

    async fn answer(self, core: &Core, call: &Call) -> Result<v1::ListAccountChangesResponse, Failure> {
        history::page(core, changes::list_account_changes(self)?, call.deadline).await
    }
}

/// A change for a response. `account`: the account as it is now. It is needed only if the change
/// has a reason.
pub(crate) fn to_message(realm: &RealmId, change: ChangeRow, account: Option<&Account>) -> v1::AccountChange {
    let time = change.event.stamp.millis();
    let mut change = change.event.value;
    if !account.is_some_and(|account| may_have_reason(account, &change, time)) {
        change.actor.reason.clear();
    }
    changes::to_message(realm, time, change)
}

/// Whether clients may still read the reason of this change.
///
/// The reason is free text, which may name the person although it should not. So once the account
/// is purged or merged, the reasons of earlier changes are left out. The purge or merge itself
/// keeps its reason, and so does a later release of an identifier. A merged account loses these,
/// too, when its survivor is gone ([`holdfast_accounts::note_survivor`]).
fn may_have_reason(account: &Account, change: &ChangeEvent, time: Millis) -> bool {
    match (account.state(), change.kind) {
        (AccountState::Deleted, ChangeKind::Purged) => true,
        (AccountState::Deleted, ChangeKind::IdentifierReleased) => {
            account.deletion.is_some_and(|purge| purge.purge_time <= time)
        }
        (AccountState::Deleted, _) => false,
        (AccountState::Merged, kind) => {
            let has_survivor = account
                .merge
                .as_ref()
                .is_some_and(|merge| merge.undo_time.is_some());
            has_survivor && matches!(kind, ChangeKind::Merged | ChangeKind::IdentifierReleased)
        }
        _ => true,
    }
}
