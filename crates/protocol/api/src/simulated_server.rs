//! The `AccountService` server for a simulation. It sends ordinary response messages, without
//! pre-encoded accounts.

use prost::Message;

use crate::encoded::Encoded;
pub use crate::v1::account_service_server;

/// The response type of a handler. The simulated network needs the same type as the client.
pub type HandlerResponse<R> = R;

pub(crate) fn to_handler_response<R: Message + Default>(response: Encoded<R>) -> HandlerResponse<R> {
    response.decoded()
}
