//! ItemService and its writes, each of which is a transaction. `item_gets` and `item_reads` have
//! the reads, and `sessions` has RotateSession and EndSession.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_accounts::ItemKey;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::mutations::{execute, execute_all, prepare_requests};
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_shard::write::Done;
use holdfast_types::{Item, RealmId};
use holdfast_wire::convert::read_mask::ReadMask;
use holdfast_wire::convert::{accounts, items, mutations, time, transactions};
use holdfast_wire::v1;
use prost::Message;

use super::Service;
use super::account::RESPONSE_BYTES_MAX;
use super::batch::results_or_batch_failure;
use super::handlers::handlers;

handlers! {
    point_read GetItemRequest;
    point_read LookupItemRequest;
    read BatchGetItemsRequest;
    read ListItemsRequest;
    mutate PutItemRequest, transactions::put_item;
    mutate UpdateItemRequest, transactions::update_item;
    mutate DeleteItemRequest, transactions::delete_item;
    mutate TakeItemRequest, transactions::take_item;
    mutate IncrementItemRequest, transactions::increment_item;
    mutate DeleteCollectionRequest, transactions::delete_collection;
    mutate TransactRequest, transactions::transact;
    mutate BatchTransactRequest, transactions::batch_transact;
    mutate SlideSessionRequest, transactions::slide_session;
    mutate RotateSessionRequest, transactions::rotate_session;
    mutate EndSessionRequest, transactions::end_session;
    read GetCollectionRequest;
}

/// The parts of a transaction's request that are needed to build its response.
struct ResponseOptions {
    /// The mask of the account. `None`: the account does not change, and is not returned.
    mask: Option<ReadMask>,
    /// Whether the request has the wildcard `-` as its account ID, so that the account is found by
    /// the item's unique key.
    by_key: bool,
}

impl ResponseOptions {
    fn of(mutation: &mutations::WriteRequest) -> Self {
        let transaction = mutation.operation.transaction();
        ResponseOptions {
            mask: transaction
                .filter(|one| one.changes_account() || one.creates())
                .map(|_| mutation.mask.clone()),
            by_key: transaction.is_some_and(|one| one.by_key),
        }
    }
}

macro_rules! item_mutations {
    ($($request:ident => $convert:ident, $respond:expr;)*) => {
        $(
            impl ExecuteOnLeader<Service> for v1::$request {
                async fn run(
                    self,
                    calls: &Calls,
                    call: &Call,
                    permit: Option<Arc<Permit>>,
                ) -> Result<Self::Response, Failure> {
                    let mutation = transactions::$convert(self)?;
                    let shape = ResponseOptions::of(&mutation);
                    let (realm, done) = execute(calls, mutation, call, permit).await?;
                    let token = calls.shard.token(done.realm, done.index);
                    let respond: fn(&RealmId, ResponseOptions, Done, Bytes) -> Self::Response = $respond;
                    Ok(respond(&realm, shape, done, token))
                }
            }
        )*
    };
}

item_mutations! {
    PutItemRequest => put_item, put_item_response;
    UpdateItemRequest => update_item, update_item_response;
    DeleteItemRequest => delete_item, |_, _, _, consistency_token| v1::DeleteItemResponse { consistency_token };
    TakeItemRequest => take_item, take_item_response;
    IncrementItemRequest => increment_item, increment_item_response;
    DeleteCollectionRequest => delete_collection,
        |_, _, _, consistency_token| v1::DeleteCollectionResponse { consistency_token };
    TransactRequest => transact, transact_response;
    SlideSessionRequest => slide_session, slide_session_response;
}

fn slide_session_response(
    _: &RealmId,
    _: ResponseOptions,
    done: Done,
    consistency_token: Bytes,
) -> v1::SlideSessionResponse {
    v1::SlideSessionResponse {
        expire_time: done.items.expire_time.map(time::timestamp),
        consistency_token,
    }
}

fn put_item_response(
    _: &RealmId,
    _: ResponseOptions,
    done: Done,
    consistency_token: Bytes,
) -> v1::PutItemResponse {
    v1::PutItemResponse {
        etag: done.items.revision.to_string(),
        expire_time: done.items.expire_time.map(time::timestamp),
        consistency_token,
    }
}

fn update_item_response(
    _: &RealmId,
    _: ResponseOptions,
    done: Done,
    consistency_token: Bytes,
) -> v1::UpdateItemResponse {
    v1::UpdateItemResponse {
        etag: done.items.revision.to_string(),
        expire_time: done.items.expire_time.map(time::timestamp),
        consistency_token,
    }
}

fn taken_item_message(realm: &RealmId, (key, item): (ItemKey, Item)) -> v1::Item {
    items::to_message(items::item_name(realm, &key.account, &key.place), item)
}

fn take_item_response(
    realm: &RealmId,
    _: ResponseOptions,
    mut done: Done,
    consistency_token: Bytes,
) -> v1::TakeItemResponse {
    let state = (!done.account.id.is_realm()).then(|| accounts::state(done.account.state()));
    v1::TakeItemResponse {
        item: done.taken.pop().map(|one| taken_item_message(realm, one)),
        account_id: done.account.id.to_string(),
        account_state: state.unwrap_or_default().into(),
        consistency_token,
    }
}

fn increment_item_response(
    realm: &RealmId,
    shape: ResponseOptions,
    done: Done,
    consistency_token: Bytes,
) -> v1::IncrementItemResponse {
    let found = Some(&done.account.id).filter(|id| shape.by_key && !id.is_realm());
    v1::IncrementItemResponse {
        account: found
            .map(|id| accounts::account_name(realm, id))
            .unwrap_or_default(),
        value: done.items.number,
        etag: done.items.revision.to_string(),
        expire_time: done.items.expire_time.map(time::timestamp),
        consistency_token,
    }
}

fn transact_response(
    realm: &RealmId,
    shape: ResponseOptions,
    done: Done,
    consistency_token: Bytes,
) -> v1::TransactResponse {
    let parts = done.items.parts.iter().map(|part| v1::TransactionPartResult {
        item_etag: part.item_revision.to_string(),
        revision: part.revision,
    });
    // Omit `etag` and `expire_time`. They are not in the result stored for retries, and a retry
    // must get the same response.
    let taken = done.taken.into_iter().map(|one| v1::Item {
        etag: String::new(),
        expire_time: None,
        ..taken_item_message(realm, one)
    });
    let mut response = v1::TransactResponse {
        taken: taken.collect(),
        account: shape
            .mask
            .map(|mask| mask.apply(accounts::to_message(realm, done.account))),
        parts: parts.collect(),
        counters: done.items.counters,
        consistency_token,
        ..Default::default()
    };
    if response.parts.is_empty() {
        response.item_etag = done.items.revision.to_string();
        response.revision = done.revision;
    }
    response
}

impl ExecuteOnLeader<Service> for v1::BatchTransactRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<Self::Response, Failure> {
        let all = transactions::batch_transact(self)?;
        let shape: Vec<Option<ResponseOptions>> = all
            .iter()
            .map(|one| one.as_ref().ok().map(ResponseOptions::of))
            .collect();
        let requests = prepare_requests(&calls.writer, all, call).await?;
        let answers =
            results_or_batch_failure(execute_all(calls, requests, call, permit, Box::pin(ready(()))).await?)?;
        let mut response = v1::BatchTransactResponse::default();
        let (mut bytes, mut newest) = (0, None);
        for (answer, shape) in answers.into_iter().zip(shape) {
            let mut result = v1::BatchTransactResult::default();
            match answer {
                Ok((realm, done)) => {
                    newest = newest.max(Some((done.index, done.realm)));
                    let one = shape.map(|shape| transact_response(&realm, shape, done, Bytes::new()));
                    bytes += one.as_ref().map_or(0, Message::encoded_len);
                    result.response = one.filter(|_| bytes <= RESPONSE_BYTES_MAX);
                }
                Err(failure) => result.error = Some(failure.into_batch_error()),
            }
            response.results.push(result);
        }
        if let Some((index, realm)) = newest {
            response.consistency_token = calls.shard.token(realm, index);
        }
        Ok(response)
    }
}
