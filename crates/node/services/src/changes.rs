//! ChangeService: the changes of accounts.

use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_streams::watch;
use holdfast_wire::convert::changes;
use holdfast_wire::v1;
use holdfast_wire::v1::change_service_server::ChangeService;
use tonic::{Request, Response, Status};

use super::handlers::handlers;
use super::{Service, history};
use crate::leader_reads::Read;

#[tonic::async_trait]
impl ChangeService for Service {
    handlers! {
        read list_account_changes(ListAccountChangesRequest);
    }

    type WatchAccountsStream = watch::ChangeStream;

    async fn watch_accounts(
        &self,
        request: Request<v1::WatchAccountsRequest>,
    ) -> Result<Response<watch::ChangeStream>, Status> {
        self.call(request, async |message, call, permit| {
            watch::start(&self.streams, changes::watch_accounts(message)?, &call, permit).await
        })
        .await
    }
}

impl Read for v1::ListAccountChangesRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::ListAccountChangesResponse, Failure> {
        history::read_page(&calls.shard, changes::list_account_changes(self)?, call).await
    }
}
