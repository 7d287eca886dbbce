//! Generates one function for each unary method of the protocol. The method's options say which
//! port serves it, and when it may be retried. Its comment becomes the function's documentation.

use holdfast_api::methods::{self, Rpc};
use holdfast_api::v1;
use tonic::transport::Channel;
use v1::account_service_client::AccountServiceClient;

use crate::batching::Batcher;
use crate::call::{Call, CallEffect};
use crate::client::{Client, RESPONSE_BYTES_MAX};
use crate::cluster::NodeClient;
use crate::config::CallOptions;
use crate::error::ClientError;
use crate::request_id::new_request_id;

macro_rules! method {
    // These methods are written by hand: the first two take no request argument, the third prefers
    // followers, and the batch methods have many request IDs.
    ($route:ident get_status $($rest:tt)*) => {};
    ($route:ident get_overview $($rest:tt)*) => {};
    ($route:ident list_account_changes $($rest:tt)*) => {};
    ($route:ident batch_change_accounts $($rest:tt)*) => {};
    ($route:ident batch_transact $($rest:tt)*) => {};

    (ChosenNode $($method:tt)*) => { function!(NodeClient $($method)*); };
    ($route:ident $($method:tt)*) => { function!(Client $($method)*); };
}

macro_rules! function {
    ($owner:ident $name:ident($request:ident) -> $response:ident, $module:ident::$stub:ident, $comment:literal) => {
        impl $owner {
            #[doc = $comment]
            pub async fn $name(
                &self,
                mut request: v1::$request,
                options: &CallOptions,
            ) -> Result<v1::$response, ClientError> {
                let (call, batcher) = self.prepare_call(&mut request, options)?;
                let (_running, batched) = batcher
                    .and_then(|batcher| batcher.register_call(&request))
                    .unzip();
                call.run_batchable(batched.flatten(), request, |channel, request| async move {
                    let stub = v1::$module::$stub::new(channel);
                    stub.max_decoding_message_size(RESPONSE_BYTES_MAX)
                        .$name(request)
                        .await
                })
                .await
            }
        }
    };
}

holdfast_api::for_each_unary_method!(method);

/// The stub for imports, exports and batches of changes.
pub(crate) fn account_service(channel: Channel) -> AccountServiceClient<Channel> {
    AccountServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

impl Client {
    /// Fills in a request's defaults, and prepares its call on the port that serves it.
    fn prepare_call<'a, R: Rpc>(
        &'a self,
        request: &mut R,
        options: &'a CallOptions,
    ) -> Result<(Call<'a>, Option<&'a Batcher>), ClientError> {
        let effect = fill_request_defaults(request, options);
        if R::METHOD.is_on_client_port() {
            if let Some(nearby) = self.nearby.as_ref().filter(|_| effect != CallEffect::Read) {
                nearby.record_write();
            }
            Ok((self.new_call(options, effect), self.batcher.as_ref()))
        } else {
            Ok((self.new_admin_call(options, effect)?, None))
        }
    }
}

impl NodeClient {
    /// Fills in a request's defaults, and prepares its call on this node.
    fn prepare_call<'a, R: Rpc>(
        &'a self,
        request: &mut R,
        options: &'a CallOptions,
    ) -> Result<(Call<'a>, Option<&'a Batcher>), ClientError> {
        Ok((
            self.new_call(options, fill_request_defaults(request, options)),
            None,
        ))
    }
}

/// Fills in a missing consistency and request ID. Returns the call's effect, which decides when it
/// may be retried.
fn fill_request_defaults<R: Rpc>(request: &mut R, options: &CallOptions) -> CallEffect {
    if let Some(consistency @ None) = request.consistency_mut() {
        consistency.clone_from(&options.consistency);
    }
    match (R::METHOD.effect, request.request_id_mut()) {
        (methods::Effect::Read, _) => CallEffect::Read,
        (methods::Effect::Once, Some(id)) => {
            let drawn = id.is_empty() && options.request_id.is_none();
            if id.is_empty() {
                *id = options.request_id.unwrap_or_else(new_request_id).to_string();
            }
            CallEffect::Once {
                request_id: Some(id.clone()),
                drawn,
            }
        }
        _ => CallEffect::Plain,
    }
}
