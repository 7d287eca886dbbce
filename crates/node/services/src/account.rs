//! AccountService.

use holdfast_accounts::{self as accounts, LookupResult};
use holdfast_markers::planted;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::streams::{export, import};
use holdfast_node_shard::rows::fresh_rows;
use holdfast_types::{FieldViolation, Rejection};
use holdfast_wire::convert::reads::{Freshness, LOOKUP_VALUE_FIELD};
use holdfast_wire::convert::search::search_accounts;
use holdfast_wire::convert::{accounts as messages, batch as batches, mutations, reads};
use holdfast_wire::status::Reason;
use holdfast_wire::v1;
use tonic::{Request, Streaming};

use super::handlers::handlers;
use super::{Service, batch, list, search};
use crate::call_group::CallFuture;
use crate::leader_reads::Read;

/// Maximum size of a response, so that clients with gRPC's default limit of 4 MiB can receive it.
pub(super) const RESPONSE_BYTES_MAX: usize = 3 * 1024 * 1024;

handlers! {
    mutate CreateAccountRequest, mutations::create_account;
    mutate UpdateAccountRequest, mutations::update_account;
    mutate ChangeIdentifiersRequest, mutations::change_identifiers;
    mutate DeleteAccountRequest, mutations::delete_account;
    mutate UndeleteAccountRequest, mutations::undelete_account;
    mutate BatchChangeAccountsRequest, batches::changes;
    read LookupAccountRequest;
    read BatchLookupAccountsRequest;
    read ListAccountsRequest;
    read SearchAccountsRequest;
    point_read GetAccountRequest;
    read BatchGetAccountsRequest;
    duplex ImportAccountsRequest, import_accounts;
    stream ExportAccountsRequest, export_accounts;
}

fn import_accounts(
    service: &Service,
    request: Request<Streaming<v1::ImportAccountsRequest>>,
) -> CallFuture<'_, import::ImportStream> {
    Box::pin(import::start(&service.calls, request))
}

fn export_accounts(
    service: &Service,
    request: Request<v1::ExportAccountsRequest>,
) -> CallFuture<'_, export::ExportStream> {
    service.start_stream(request, async |message, call, permit| {
        export::start(&service.streams, reads::export_accounts(message)?, &call, permit).await
    })
}

impl Read for v1::LookupAccountRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::LookupAccountResponse, Failure> {
        let mut read = reads::lookup_account(self)?;
        let mut again = true;
        loop {
            let early = planted!("lookup-without-recheck").then(|| calls.shard.group.view());
            let fresh = fresh_rows(&calls.shard, &read.realm, &read.freshness, call.deadline)
                .await?
                .with_read_mask(Some(&read.mask));
            let (realm, typed) = (fresh.realm(), &read.identifier);
            let named = accounts::normalize::canonicalize_for_lookup(typed, &realm.config)
                .map_err(|wrong| Rejection::Invalid(vec![FieldViolation::new(LOOKUP_VALUE_FIELD, wrong)]))?;
            let early = early.map(|view| fresh.realm_rows_in(view));
            let looked_up = fresh.read(|rows| {
                let claims = early.as_ref().unwrap_or(rows);
                accounts::look_up(claims, rows, typed, &named, read.login_only, realm)
            });
            match looked_up.await? {
                LookupResult::Found(account, matched) => {
                    let account = messages::to_message(&realm.id, *account);
                    return Ok(v1::LookupAccountResponse {
                        account: Some(read.mask.apply(account)),
                        consistency_token: fresh.token(),
                        matched_identifier: Some(messages::identifier_to_message(matched)),
                    });
                }
                // The identifier's index row points to an account that does not have the
                // identifier. This is possible only if the two are read from different snapshots,
                // as with several shards. Retry the lookup as a linearizable read.
                LookupResult::Disagreement if again => {
                    again = false;
                    read.freshness = Freshness::default();
                }
                LookupResult::Nothing | LookupResult::Disagreement => {
                    return Err(Failure::new(
                        Reason::IdentifierNotFound,
                        "no account matches this identifier",
                    ));
                }
            }
        }
    }
}

impl Read for v1::BatchLookupAccountsRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::BatchLookupAccountsResponse, Failure> {
        batch::look_up_identifiers(&calls.shard, batches::parse_batch_lookup(self)?, call.deadline).await
    }
}

impl Read for v1::SearchAccountsRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::SearchAccountsResponse, Failure> {
        search::read_page(&calls.shard, search_accounts(self)?, call.deadline).await
    }
}

impl Read for v1::ListAccountsRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::ListAccountsResponse, Failure> {
        list::read_page(&calls.shard, reads::list_accounts(self)?, call.deadline).await
    }
}
