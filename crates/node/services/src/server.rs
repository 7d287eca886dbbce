//! The gRPC server of all public methods, for a real network and for the simulated one.
//!
//! tonic's generated servers would compile the framing of a call again for each method. This server
//! passes all calls without streams on as bytes, so the framing is compiled once.

#[cfg(not(madsim))]
mod real;
#[cfg(madsim)]
mod simulated;

use futures::Stream;
use holdfast_api::methods::{self, Port};
use prost::Message;
use tonic::{Request, Status};

pub use self::network::routes;
pub(crate) use self::network::{Incoming, Outgoing};
#[cfg(not(madsim))]
use self::real as network;
#[cfg(madsim)]
use self::simulated as network;
use crate::Service;
use crate::call_group::CallFuture;
use crate::handlers::Handler;

/// Starts the stream `S` of responses to a request, or to a stream of requests.
type StartStreamFn<M, S> = fn(&Service, Request<M>) -> CallFuture<'_, S>;

/// A stream of responses.
pub(crate) trait ResponseStream:
    Stream<Item = Result<Self::Message, Status>> + Send + 'static
{
    type Message: Message + 'static;
}

impl<R: Message + 'static, S: Stream<Item = Result<R, Status>> + Send + 'static> ResponseStream for S {
    type Message = R;
}

/// The full names of the services on a port.
fn services_of(port: Port) -> Vec<&'static str> {
    let methods = methods::ALL.iter().filter(|method| method.port == port);
    let mut names: Vec<_> = methods.map(|method| method.service_and_verb().0).collect();
    names.dedup();
    names
}

fn dispatch(call: Incoming) -> Outgoing {
    match Handler::of(call.method) {
        Handler::Stream(serve) => serve(call),
        Handler::Job(_) | Handler::PointRead { .. } => call.unary(),
    }
}
