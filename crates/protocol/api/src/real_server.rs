//! The `AccountService` server for a real network. It sends pre-encoded accounts without encoding
//! them again.

pub use self::generated::account_service_server;
use crate::encoded::Encoded;

/// The `AccountService` server that `build/main.rs` generates. Its methods that get accounts return
/// [`HandlerResponse`].
#[allow(
    missing_docs,
    clippy::all,
    clippy::large_futures,
    clippy::too_many_lines,
    rustdoc::all
)]
mod generated {
    use super::Encoded;

    include!(concat!(env!("OUT_DIR"), "/encoded_server.rs"));
}

/// What a handler of [`account_service_server`] returns.
pub type HandlerResponse<R> = Encoded<R>;

pub(crate) fn to_handler_response<R>(response: Encoded<R>) -> HandlerResponse<R> {
    response
}
