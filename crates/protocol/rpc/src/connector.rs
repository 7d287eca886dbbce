//! How clients connect outside the simulation.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use madsim_tonic::codegen::http::Uri;
use madsim_tonic::codegen::{Service, StdError};
use madsim_tonic::transport::{Channel, Endpoint};
use tokio::net::TcpStream;

use crate::write_coalescing::WriteCoalescingIo;

/// A channel that connects when it is first used, and reconnects after its connection breaks.
/// Requests made at the same time are sent together (see
/// [`write_coalescing`](crate::write_coalescing)).
pub fn connect_lazy(endpoint: &Endpoint) -> Channel {
    let mut tcp = HttpConnector::new();
    // Also accepts `https` addresses. The endpoint adds TLS to the connection.
    tcp.enforce_http(false);
    tcp.set_nodelay(endpoint.get_tcp_nodelay());
    tcp.set_connect_timeout(endpoint.get_connect_timeout());
    endpoint.connect_with_connector_lazy(Connector(tcp))
}

/// Connects over TCP.
struct Connector(HttpConnector);

impl Service<Uri> for Connector {
    type Response = TokioIo<WriteCoalescingIo<TcpStream>>;
    type Error = StdError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, StdError>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        self.0.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = self.0.call(uri);
        Box::pin(async move {
            Ok(TokioIo::new(WriteCoalescingIo::new(
                connecting.await?.into_inner(),
            )))
        })
    }
}
