//! The server of AccountService on a real network. It sends encoded accounts as they are.

pub use self::generated::account_service_server;
use crate::encoded::Encoded;

/// AccountService's server, with [`HandlerResponse`] responses for its gets. build/main.rs makes
/// it.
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

pub(crate) fn served<R>(response: Encoded<R>) -> HandlerResponse<R> {
    response
}
