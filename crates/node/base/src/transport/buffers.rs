//! Limits the memory of requests that are still arriving, and of responses that are not yet read.
//!
//! Callers decide how long these bytes stay in memory, so each port accounts for them in a
//! [`Pool`]. A request is charged until its handler has it ([`request_body`]). A response is
//! charged until HTTP has passed it to the connection ([`response_body`]). This is the outermost
//! layer, so it sees the bytes on the wire, whatever the method and the protocol. While the pool
//! has room, a caller may be as slow as it likes. [`pool`] decides what is evicted when it is full.
//!
//! Each port has its own pool, so clients cannot take the memory of operators or of Raft.

mod header_limit;
mod holder;
mod pool;
mod request_body;
mod response_body;

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use tonic::Extensions;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};
use tower_layer::Layer;

pub use self::holder::MemoryCharge;
use self::holder::{MemoryHolder, SizeClass};
pub(super) use self::pool::{ConnectionBuffers, Pool};
pub(super) use self::request_body::CLIENT_HTTP2_WINDOW_BYTES;
use self::request_body::RequestBody;
pub(super) use self::response_body::charge_response;
use super::connect_protocol::is_served_as_grpc;
use super::ready_connection::ClientInfo;

/// The protocol of a call, which decides how errors are reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Grpc,
    Http,
}

/// Wraps all services of a port in [`BufferAccounting`].
#[derive(Debug, Clone, Copy)]
pub struct AccountingLayer {
    /// The largest message of a client, bytes. `None` on the peer port, which serves only gRPC.
    pub(super) message_bytes_max: Option<usize>,
}

impl<S> Layer<S> for AccountingLayer {
    type Service = BufferAccounting<S>;

    fn layer(&self, inner: S) -> BufferAccounting<S> {
        BufferAccounting {
            inner,
            message_bytes_max: self.message_bytes_max,
        }
    }
}

/// A service whose requests and responses are charged to the pool of its port.
#[derive(Debug, Clone)]
pub struct BufferAccounting<S> {
    inner: S,
    message_bytes_max: Option<usize>,
}

impl<S> Service<Request<Body>> for BufferAccounting<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let buffers = connection_buffers(request.extensions()).clone();
        buffers.heads.reset();
        let bytes_max = self.message_bytes_max;
        let protocol = if bytes_max.is_none() || is_served_as_grpc(&request) {
            Protocol::Grpc
        } else {
            Protocol::Http
        };
        let request = request.map(|body| Body::new(RequestBody::new(body, &buffers, protocol, bytes_max)));
        let answer = self.inner.call(request);
        answer
            .map_ok(move |response| charge_response(response, &buffers, protocol))
            .boxed()
    }
}

fn connection_buffers(extensions: &Extensions) -> &Arc<ConnectionBuffers> {
    let client = extensions.get::<ClientInfo>();
    &client.expect("each request comes over a connection").buffers
}

/// The responses that a stream produces ahead of its caller. They are charged to the pool when they
/// are produced, and are dropped with the stream if it is evicted.
#[derive(Clone)]
pub struct ResponseBacklog(Arc<MemoryHolder>);

impl ResponseBacklog {
    /// Creates the backlog for the call with these extensions.
    pub fn of(extensions: &Extensions) -> Self {
        ResponseBacklog(MemoryHolder::new(connection_buffers(extensions)))
    }

    /// Charges a response to the memory pool until the returned guard is dropped. `None`: the pool
    /// is full. A small response may use the pool's reserve, however large the others in the stream
    /// are.
    pub fn try_charge(&self, bytes: usize, is_small: bool) -> Option<MemoryCharge> {
        let size = if is_small {
            SizeClass::Small
        } else {
            SizeClass::Large
        };
        let mut charge = MemoryCharge::new(&self.0);
        if charge.grow_to(bytes, size) {
            return Some(charge);
        }
        self.0.buffers.pool.count_refusal();
        None
    }

    /// Attaches this backlog to `response`, so that both are charged and evicted together.
    pub fn attach<T>(self, mut response: tonic::Response<T>) -> tonic::Response<T> {
        response.extensions_mut().insert(self);
        response
    }
}

#[cfg(test)]
mod tests;
