//! The methods of LifecycleService. A mutation without a request id gets a new one.

use holdfast_api::v1;
use holdfast_api::v1::lifecycle_service_client::LifecycleServiceClient;
use tonic::transport::Channel;

use crate::client::{ANSWER_BYTES_MAX, Client};
use crate::config::CallOptions;
use crate::error::ClientError;

fn service(channel: Channel) -> LifecycleServiceClient<Channel> {
    LifecycleServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

impl Client {
    /// Reads an account as it was when it was held for a case.
    pub async fn get_held_account(
        &self,
        mut request: v1::GetHeldAccountRequest,
        options: &CallOptions,
    ) -> Result<v1::GetHeldAccountResponse, ClientError> {
        request.consistency = request.consistency.or_else(|| options.consistency.clone());
        self.read(request, options, |channel, request| async move {
            service(channel).get_held_account(request).await
        })
        .await
    }
}

macro_rules! mutations {
    ($($(#[$documentation:meta])* $method:ident: $request:ident => $response:ident;)*) => {
        impl Client {
            $(
                $(#[$documentation])*
                pub async fn $method(
                    &self,
                    request: v1::$request,
                    options: &CallOptions,
                ) -> Result<v1::$response, ClientError> {
                    self.mutate(
                        request,
                        |m| &mut m.request_id,
                        options,
                        |channel, request| async move { service(channel).$method(request).await },
                    )
                    .await
                }
            )*
        }
    };
}

mutations! {
    /// Adds one restriction to an account, for a while or until it is removed.
    add_restriction: AddRestrictionRequest => AddRestrictionResponse;
    /// Removes one restriction.
    remove_restriction: RemoveRestrictionRequest => RemoveRestrictionResponse;
    /// Keeps an account from being purged until the hold is lifted.
    place_legal_hold: PlaceLegalHoldRequest => PlaceLegalHoldResponse;
    /// Lifts the legal hold for one case.
    lift_legal_hold: LiftLegalHoldRequest => LiftLegalHoldResponse;
    /// Purges an account at once. This cannot be undone, and the request must have a reason.
    purge_account: PurgeAccountRequest => PurgeAccountResponse;
    /// Merges another account into this one, which takes over its identifiers.
    merge_accounts: MergeAccountsRequest => MergeAccountsResponse;
    /// Separates two merged accounts again, if that is still possible.
    undo_merge: UndoMergeRequest => UndoMergeResponse;
}
