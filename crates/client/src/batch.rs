//! Many changes in one call. The call succeeds if each change has a result, which may be an error.

use holdfast_api::v1;
use holdfast_api::v1::batched_change::Change;
use holdfast_api::v1::item_service_client::ItemServiceClient;

use crate::call::CallEffect;
use crate::client::{Client, RESPONSE_BYTES_MAX};
use crate::config::CallOptions;
use crate::error::ClientError;
use crate::methods::account_service;
use crate::request_id::new_request_id;

/// The request id of a change.
fn request_id_of(change: &mut Change) -> &mut String {
    match change {
        Change::Create(request) => &mut request.request_id,
        Change::Update(request) => &mut request.request_id,
        Change::ChangeIdentifiers(request) => &mut request.request_id,
        Change::Delete(request) => &mut request.request_id,
        Change::Undelete(request) => &mut request.request_id,
    }
}

/// Fills in an empty request id. Returns whether it was empty.
fn ensure_request_id(id: &mut String) -> bool {
    let drawn = id.is_empty();
    if drawn {
        *id = new_request_id().to_string();
    }
    drawn
}

impl Client {
    /// Carries out up to 100 changes in one call. Some may fail while others succeed, so check the
    /// `error` of each result. A change without a request id gets a new one.
    pub async fn batch_change_accounts(
        &self,
        mut request: v1::BatchChangeAccountsRequest,
        options: &CallOptions,
    ) -> Result<v1::BatchChangeAccountsResponse, ClientError> {
        let mut drawn = true;
        for change in request.changes.iter_mut().filter_map(|one| one.change.as_mut()) {
            drawn &= ensure_request_id(request_id_of(change));
        }
        let effect = CallEffect::Once {
            request_id: None,
            drawn,
        };
        let call = self.new_call(options, effect);
        call.run(request, |channel, request| async move {
            account_service(channel).batch_change_accounts(request).await
        })
        .await
    }

    /// Carries out up to 100 independent transactions in one call. Some may fail while others
    /// succeed, so check the `error` of each result.
    pub async fn batch_transact(
        &self,
        mut request: v1::BatchTransactRequest,
        options: &CallOptions,
    ) -> Result<v1::BatchTransactResponse, ClientError> {
        let mut drawn = true;
        for transaction in &mut request.transactions {
            drawn &= ensure_request_id(&mut transaction.request_id);
        }
        let request_id = None;
        let call = self.new_call(options, CallEffect::Once { request_id, drawn });
        call.run(request, |channel, request| async move {
            let stub = ItemServiceClient::new(channel);
            stub.max_decoding_message_size(RESPONSE_BYTES_MAX)
                .batch_transact(request)
                .await
        })
        .await
    }
}
