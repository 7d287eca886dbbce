//! ChangeService: the changes of accounts.

use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::streams::watch;
use holdfast_wire::convert::changes;
use holdfast_wire::v1;
use tonic::Request;

use super::handlers::handlers;
use super::{Service, history};
use crate::call_group::CallFuture;
use crate::leader_reads::Read;

handlers! {
    read ListAccountChangesRequest;
    stream WatchAccountsRequest, watch_accounts;
}

fn watch_accounts(
    service: &Service,
    request: Request<v1::WatchAccountsRequest>,
) -> CallFuture<'_, watch::ChangeStream> {
    service.start_stream(request, async |message, call, permit| {
        watch::start(&service.streams, changes::watch_accounts(message)?, &call, permit).await
    })
}

impl Read for v1::ListAccountChangesRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::ListAccountChangesResponse, Failure> {
        history::read_page(&calls.shard, changes::list_account_changes(self)?, call).await
    }
}
