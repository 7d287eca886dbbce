//! The transport in simulation, which has no TLS, health, reflection or HTTP.

use std::collections::BTreeSet;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use holdfast_consensus::PeerTls;
use holdfast_types::{Clock, Millis, SerialNumber};
use holdfast_wire::status::Problem;
use tonic::metadata::MetadataMap;
use tonic::transport::server::Router;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Extensions, Response};

use super::{Expiry, Presented, Probe, Reread, Shown, Token, TransportError};
use crate::base::lifecycle::{Lifecycle, Phase};
use crate::base::spans::RequestSpans;
use crate::config::{Config, LimitsSection};

/// How often a silent connection is sent a ping, and how long the answer may take, as in
/// production.
const PING: Duration = Duration::from_secs(20);
const PONG: Duration = Duration::from_secs(10);

/// An address to listen on.
pub(crate) struct Listener {
    address: SocketAddr,
}

impl Listener {
    pub(crate) async fn bind(
        _port: &'static str,
        address: SocketAddr,
        _limits: &LimitsSection,
        _tls: Option<&Tls>,
    ) -> Result<Self, TransportError> {
        Ok(Listener { address })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Simulated connections count no bytes, so each answer has room.
#[derive(Clone)]
pub(crate) struct Backlog;

/// The room of an answer.
pub(crate) struct Charge;

impl Backlog {
    pub(crate) fn of(_extensions: &Extensions) -> Self {
        Backlog
    }

    pub(crate) fn room_for(&self, _bytes: usize, _is_small: bool) -> Option<Charge> {
        Some(Charge)
    }

    pub(crate) fn attach<T>(self, response: Response<T>) -> Response<T> {
        response
    }
}

/// There is no TLS in simulation.
#[derive(Clone)]
pub(crate) struct Tls;

impl Tls {
    pub(crate) fn load(config: &Config) -> Result<Option<Self>, TransportError> {
        if config.tls.is_none() {
            return Ok(None);
        }
        Err(TransportError::Certificate {
            what: "[tls]".into(),
            message: "the simulation has none".into(),
        })
    }

    pub(crate) async fn read_again(&self, _at_once: bool) -> Reread {
        Reread::Unchanged
    }

    pub(crate) fn refused(&self) -> Option<String> {
        None
    }

    pub(crate) fn objections(&self) -> Vec<String> {
        Vec::new()
    }

    pub(crate) fn unnamed_hosts(&self) -> Vec<String> {
        Vec::new()
    }

    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        Vec::new()
    }

    pub(crate) fn clients_locked_out(&self) -> Option<String> {
        None
    }

    pub(crate) fn for_peers(&self) -> Option<PeerTls> {
        None
    }

    pub(crate) fn shown(&self, _extensions: &Extensions) -> Shown {
        Shown::NotAsked
    }

    pub(crate) fn token(
        &self,
        _metadata: &MetadataMap,
        _extensions: &Extensions,
        _clock: &dyn Clock,
    ) -> Result<Option<Arc<Token>>, Problem> {
        Ok(None)
    }

    pub(crate) async fn follow_issuers(&self) {}

    pub(crate) fn issuer_troubles(&self) -> Vec<String> {
        Vec::new()
    }

    pub(crate) fn serial_number(&self) -> Option<SerialNumber> {
        None
    }

    pub(crate) fn revoke(&self, _serials: BTreeSet<SerialNumber>) -> bool {
        false
    }

    pub(crate) fn own_is_revoked(&self) -> bool {
        false
    }

    pub(crate) fn note_use(&self, _name: &str, _certificate: &Presented, _now: Millis) {}

    pub(crate) fn expiring_clients(&self, _now: Millis) -> Vec<String> {
        Vec::new()
    }

    pub(crate) fn log_refusal(&self, _from: Option<IpAddr>, _why: &str) {}
}

/// Simulated nodes export no traces.
pub(crate) struct SpanExporter;

impl SpanExporter {
    pub(crate) fn check(config: &Config) -> Result<(), TransportError> {
        if config.traces.endpoint.is_none() {
            return Ok(());
        }
        Err(TransportError::Traces("the simulation has no collector".into()))
    }

    pub(crate) fn start(config: &Config) -> Result<Option<Self>, TransportError> {
        Self::check(config).map(|()| None)
    }

    pub(crate) fn send(&self, _request: RequestSpans) {}

    pub(crate) async fn finish(&self, _within: Duration) {}
}

pub(crate) fn peer_server() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(PING))
        .http2_keepalive_timeout(Some(PONG))
}

/// Simulated clients speak only gRPC.
pub(crate) fn public_server(_message_bytes_max: usize) -> Server {
    peer_server()
}

pub(crate) fn spreading(server: Server) -> Server {
    server
}

pub(crate) async fn serve_grpc(
    router: Router,
    listener: Listener,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), String> {
    router
        .serve_with_shutdown(listener.address, stop)
        .await
        .map_err(|error| error.to_string())
}

/// Serves until the node stops. In simulation, a drain ends no connections.
pub(crate) async fn serve_clients(
    router: Router,
    listener: Listener,
    lifecycle: Lifecycle,
) -> Result<(), String> {
    let stop = async move { lifecycle.reached(Phase::Stopping).await };
    serve_grpc(router, listener, stop).await
}

/// Simulated clients do not check the health of nodes.
#[derive(Clone)]
pub(crate) struct Health;

impl Health {
    pub(crate) fn new() -> Self {
        Health
    }

    pub(crate) fn set(&self, _serving: bool) {}

    pub(crate) fn end(&self) {}
}

pub(crate) fn with_standard(router: Router, _health: &Health) -> Router {
    router
}

pub(crate) fn connect(address: &str, _tls: Option<&Tls>) -> Result<Channel, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| error.to_string())?;
    Ok(endpoint
        .connect_timeout(Duration::from_millis(1_000))
        .http2_keep_alive_interval(Duration::from_secs(10))
        .keep_alive_timeout(Duration::from_secs(5))
        .connect_lazy())
}

/// In simulation, callers have the names that they give, and roles belong to these names.
pub(crate) fn knows_callers(_tls: Option<&Tls>) -> bool {
    true
}

/// Simulated requests do not say where they come from.
pub(crate) fn caller_address(_extensions: &Extensions) -> Option<IpAddr> {
    None
}

/// Simulated callers have no certificates.
pub(crate) fn caller_certificate(_extensions: &Extensions) -> Option<Arc<Presented>> {
    None
}

pub(crate) fn only_peers<S>(service: S, _tls: Option<&Tls>) -> S {
    service
}

pub(crate) async fn serve_http(
    _listener: Listener,
    _probe: impl Probe,
    stop: impl Future<Output = ()> + Send + 'static,
) -> Result<(), String> {
    stop.await;
    Ok(())
}

pub(crate) fn install_recorder() {}
