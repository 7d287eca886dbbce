//! Many changes in one call. The call succeeds if each change has a result, which may be an error.

use holdfast_api::v1;
use holdfast_api::v1::batched_change::Change;

use crate::call::Effect;
use crate::client::Client;
use crate::config::CallOptions;
use crate::error::ClientError;
use crate::methods::account_service;
use crate::request_id::new_request_id;

/// The request id of a change.
pub(crate) fn request_id_of(change: &mut Change) -> &mut String {
    match change {
        Change::Create(request) => &mut request.request_id,
        Change::Update(request) => &mut request.request_id,
        Change::ChangeIdentifiers(request) => &mut request.request_id,
        Change::Delete(request) => &mut request.request_id,
        Change::Undelete(request) => &mut request.request_id,
    }
}

/// Gives a change a new request id if it has none. Returns whether it had none.
pub(crate) fn draw_id(change: &mut Change) -> bool {
    let id = request_id_of(change);
    let drawn = id.is_empty();
    if drawn {
        *id = new_request_id().to_string();
    }
    drawn
}

impl Client {
    /// Carries out up to 100 changes in one call. Some may fail while others succeed, so check the
    /// `error` of each result. A change without a request id gets a new one.
    /// [`Gather`](crate::Gather) sends the changes of many tasks in this way.
    pub async fn batch_change_accounts(
        &self,
        mut request: v1::BatchChangeAccountsRequest,
        options: &CallOptions,
    ) -> Result<v1::BatchChangeAccountsResponse, ClientError> {
        let mut drawn = true;
        for change in request.changes.iter_mut().filter_map(|one| one.change.as_mut()) {
            drawn &= draw_id(change);
        }
        let effect = Effect::Once {
            request_id: None,
            drawn,
        };
        let call = self.call(options, effect);
        call.run(request, |channel, request| async move {
            account_service(channel).batch_change_accounts(request).await
        })
        .await
    }
}
