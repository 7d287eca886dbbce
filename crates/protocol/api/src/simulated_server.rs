//! The server of AccountService in a simulation. It sends plain responses.

use prost::Message;

use crate::encoded::Encoded;
pub use crate::v1::account_service_server;

/// The simulated network needs the client's type.
pub type Served<R> = R;

pub(crate) fn served<R: Message + Default>(response: Encoded<R>) -> Served<R> {
    response.decoded()
}
