//! Channels and servers on the simulated network, with the same names and settings as tonic's.
//! Settings that mean nothing in a simulation are accepted and ignored.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use madsim::task::NodeId as Place;
use parking_lot::Mutex;

use crate::Status;
use crate::codegen::StdError;
use crate::connection::{ClientHandle, Connection, KeepAlive};

pub use crate::codegen::http::Uri;
pub use madsim_tonic::transport::NamedService;
pub use server::Server;

pub mod server;

/// A transport error that does not belong to a call.
#[derive(Debug)]
pub struct Error {
    source: StdError,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("transport error")
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&*self.source)
    }
}

impl Error {
    pub(crate) fn new(source: impl Into<StdError>) -> Self {
        Error {
            source: source.into(),
        }
    }
}

/// An address and the settings for connecting to it.
#[derive(Debug, Clone)]
pub struct Endpoint {
    uri: Uri,
    timeout: Option<Duration>,
    connect_timeout: Option<Duration>,
    ping: Option<Duration>,
    pong: Duration,
}

impl Endpoint {
    /// An endpoint with this address.
    ///
    /// # Errors
    /// If the address is invalid.
    pub fn new<D>(address: D) -> Result<Self, Error>
    where
        D: TryInto<Self>,
        D::Error: Into<StdError>,
    {
        address.try_into().map_err(Error::new)
    }

    /// An endpoint with this address.
    ///
    /// # Errors
    /// If the address is invalid.
    pub fn from_shared(address: impl Into<prost::bytes::Bytes>) -> Result<Self, Error> {
        let uri = Uri::from_maybe_shared(address.into()).map_err(Error::new)?;
        Ok(Self::from(uri))
    }

    /// Time limit for calls that do not set one.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Endpoint {
            timeout: Some(timeout),
            ..self
        }
    }

    /// Time limit for opening a connection.
    #[must_use]
    pub fn connect_timeout(self, timeout: Duration) -> Self {
        Endpoint {
            connect_timeout: Some(timeout),
            ..self
        }
    }

    /// Interval between keep-alive pings.
    #[must_use]
    pub fn http2_keep_alive_interval(self, interval: Duration) -> Self {
        Endpoint {
            ping: Some(interval),
            ..self
        }
    }

    /// Time to wait for the response to a ping.
    #[must_use]
    pub fn keep_alive_timeout(self, timeout: Duration) -> Self {
        Endpoint {
            pong: timeout,
            ..self
        }
    }

    /// Ignored. Idle connections are always pinged.
    #[must_use]
    pub fn keep_alive_while_idle(self, _enabled: bool) -> Self {
        self
    }

    /// Ignored in a simulation.
    #[must_use]
    pub fn tcp_nodelay(self, _enabled: bool) -> Self {
        self
    }

    /// A channel that connects when it is first used.
    pub fn connect_lazy(&self) -> Channel {
        Channel {
            endpoint: self.clone(),
            connections: Arc::default(),
        }
    }

    /// A channel that is already connected.
    ///
    /// # Errors
    /// If the connection cannot be opened.
    pub async fn connect(&self) -> Result<Channel, Error> {
        let channel = self.connect_lazy();
        channel.connection().await.map_err(Error::new)?;
        Ok(channel)
    }

    fn address(&self) -> Result<SocketAddr, Status> {
        let (host, port) = (self.uri.host(), self.uri.port_u16());
        let ip = host.and_then(|host| host.parse::<IpAddr>().ok());
        match (ip, port) {
            (Some(ip), Some(port)) => Ok(SocketAddr::new(ip, port)),
            _ => Err(Status::unavailable(format!("invalid address {}", self.uri))),
        }
    }

    fn keep_alive(&self) -> Option<KeepAlive> {
        self.ping.map(|interval| KeepAlive {
            interval,
            timeout: self.pong,
        })
    }
}

impl From<Uri> for Endpoint {
    fn from(uri: Uri) -> Self {
        Endpoint {
            uri,
            timeout: None,
            connect_timeout: None,
            ping: None,
            pong: Duration::from_secs(20),
        }
    }
}

impl TryFrom<String> for Endpoint {
    type Error = Error;

    fn try_from(address: String) -> Result<Self, Error> {
        Endpoint::from_shared(address)
    }
}

impl TryFrom<&'static str> for Endpoint {
    type Error = Error;

    fn try_from(address: &'static str) -> Result<Self, Error> {
        Endpoint::from_shared(address)
    }
}

/// A channel that connects when it is first used.
pub fn connect_lazy(endpoint: &Endpoint) -> Channel {
    endpoint.connect_lazy()
}

/// Calls to one address. Each machine that uses the channel has one connection, shared by all its
/// calls and reopened after it breaks.
#[derive(Clone)]
pub struct Channel {
    endpoint: Endpoint,
    connections: Arc<Mutex<BTreeMap<Place, ConnectAttempt>>>,
}

/// The result of opening a connection, which may still be pending.
type ConnectAttempt = Shared<BoxFuture<'static, Result<Arc<ClientHandle>, Status>>>;

impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Channel")
            .field("uri", &self.endpoint.uri)
            .finish_non_exhaustive()
    }
}

impl Channel {
    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.endpoint.timeout
    }

    /// Returns the connection, and opens it if necessary. Concurrent callers wait for the same
    /// attempt. It runs in its own task, so it continues even if the caller that started it gives
    /// up or is not polled.
    pub(crate) async fn connection(&self) -> Result<Arc<ClientHandle>, Status> {
        let here = madsim::plugin::node();
        let opening = {
            let mut connections = self.connections.lock();
            match connections.get(&here) {
                Some(opening) if is_usable_or_pending(opening) => opening.clone(),
                _ => {
                    let opening = start_connecting(self.endpoint.clone());
                    connections.insert(here, opening.clone());
                    opening
                }
            }
        };
        opening.await
    }
}

/// Whether the connection is usable or still being opened. This polls the attempt to open it,
/// because all callers that waited for the attempt may have given up, and its result is known only
/// after a poll.
fn is_usable_or_pending(opening: &ConnectAttempt) -> bool {
    match opening.clone().now_or_never() {
        None => true,
        Some(Ok(connection)) => connection.0.is_usable(),
        Some(Err(_)) => false,
    }
}

fn start_connecting(endpoint: Endpoint) -> ConnectAttempt {
    let opening = madsim::task::spawn(async move {
        let keep_alive = endpoint.keep_alive();
        Connection::open(endpoint.address()?, endpoint.connect_timeout, keep_alive).await
    });
    let opened =
        opening.map(|opened| opened.unwrap_or_else(|_| Err(Status::unavailable("the process has ended"))));
    opened.boxed().shared()
}
