//! The transport in simulation, which has no TLS, health, reflection or HTTP.

use std::collections::BTreeSet;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use holdfast_consensus::PeerTls;
use holdfast_node_base::lifecycle::{Lifecycle, Phase};
use holdfast_node_base::spans::RequestSpans;
use holdfast_node_config::{Config, LimitsSection};
use holdfast_types::{Clock, Millis, SerialNumber};
use holdfast_wire::status::Problem;
use tonic::metadata::MetadataMap;
use tonic::transport::server::Router;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Extensions, Response};

use super::{Expiry, Presented, Probe, Reread, Shown, Token, TransportError};

/// How often a silent connection is sent a ping, and how long the answer may take, as in
/// production.
const PING: Duration = Duration::from_secs(20);
const PONG: Duration = Duration::from_secs(10);

/// An address to listen on.
pub struct Listener {
    address: SocketAddr,
}

impl Listener {
    pub async fn bind(
        _port: &'static str,
        address: SocketAddr,
        _limits: &LimitsSection,
        _tls: Option<&Tls>,
    ) -> Result<Self, TransportError> {
        Ok(Listener { address })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Simulated connections count no bytes, so each answer has room.
#[derive(Clone)]
pub struct Backlog;

/// The room of an answer.
pub struct Charge;

impl Backlog {
    pub fn of(_extensions: &Extensions) -> Self {
        Backlog
    }

    pub fn room_for(&self, _bytes: usize, _is_small: bool) -> Option<Charge> {
        Some(Charge)
    }

    pub fn attach<T>(self, response: Response<T>) -> Response<T> {
        response
    }
}

/// There is no TLS in simulation.
#[derive(Clone)]
pub struct Tls;

impl Tls {
    pub fn load(config: &Config) -> Result<Option<Self>, TransportError> {
        if config.tls.is_none() {
            return Ok(None);
        }
        Err(TransportError::Certificate {
            what: "[tls]".into(),
            message: "the simulation has none".into(),
        })
    }

    pub async fn read_again(&self, _at_once: bool) -> Reread {
        Reread::Unchanged
    }

    pub fn refused(&self) -> Option<String> {
        None
    }

    pub fn objections(&self) -> Vec<String> {
        Vec::new()
    }

    pub fn unnamed_hosts(&self) -> Vec<String> {
        Vec::new()
    }

    pub fn expiries(&self) -> Vec<Expiry> {
        Vec::new()
    }

    pub fn clients_locked_out(&self) -> Option<String> {
        None
    }

    pub fn for_peers(&self) -> Option<PeerTls> {
        None
    }

    pub fn shown(&self, _extensions: &Extensions) -> Shown {
        Shown::NotAsked
    }

    pub fn token(
        &self,
        _metadata: &MetadataMap,
        _extensions: &Extensions,
        _clock: &dyn Clock,
    ) -> Result<Option<Arc<Token>>, Problem> {
        Ok(None)
    }

    pub async fn follow_issuers(&self) {}

    pub fn unusable_issuer_files(&self) -> Vec<String> {
        Vec::new()
    }

    pub fn issuer_troubles(&self) -> Vec<String> {
        Vec::new()
    }

    pub fn serial_number(&self) -> Option<SerialNumber> {
        None
    }

    pub fn revoke(&self, _serials: BTreeSet<SerialNumber>) -> bool {
        false
    }

    pub fn own_is_revoked(&self) -> bool {
        false
    }

    pub fn note_use(&self, _name: &str, _certificate: &Presented, _now: Millis) {}

    pub fn expiring_clients(&self, _now: Millis) -> Vec<String> {
        Vec::new()
    }

    pub fn log_refusal(&self, _from: Option<IpAddr>, _why: &str) {}
}

/// Simulated nodes export no traces.
pub struct SpanExporter;

impl SpanExporter {
    pub fn check(config: &Config) -> Result<(), TransportError> {
        if config.traces.endpoint.is_none() {
            return Ok(());
        }
        Err(TransportError::Traces("the simulation has no collector".into()))
    }

    pub fn start(config: &Config) -> Result<Option<Self>, TransportError> {
        Self::check(config).map(|()| None)
    }

    pub fn send(&self, _request: RequestSpans) {}

    pub async fn finish(&self, _within: Duration) {}
}

pub fn peer_server() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(PING))
        .http2_keepalive_timeout(Some(PONG))
}

/// Simulated clients speak only gRPC.
pub fn public_server(_message_bytes_max: usize) -> Server {
    peer_server()
}

pub fn spreading(server: Server) -> Server {
    server
}

pub async fn serve_grpc(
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
pub async fn serve_clients(router: Router, listener: Listener, lifecycle: Lifecycle) -> Result<(), String> {
    let stop = async move { lifecycle.reached(Phase::Stopping).await };
    serve_grpc(router, listener, stop).await
}

/// Simulated clients do not check the health of nodes.
#[derive(Clone)]
pub struct Health;

impl Default for Health {
    fn default() -> Self {
        Health
    }
}

impl Health {
    pub fn set(&self, _serving: bool) {}

    pub fn end(&self) {}
}

pub fn with_standard(router: Router, _health: &Health) -> Router {
    router
}

pub fn connect(address: &str, _tls: Option<&Tls>) -> Result<Channel, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| error.to_string())?;
    Ok(endpoint
        .connect_timeout(Duration::from_millis(1_000))
        .http2_keep_alive_interval(Duration::from_secs(10))
        .keep_alive_timeout(Duration::from_secs(5))
        .connect_lazy())
}

/// In simulation, callers have the names that they give, and roles belong to these names.
pub fn knows_callers(_tls: Option<&Tls>) -> bool {
    true
}

/// Simulated requests do not say where they come from.
pub fn caller_address(_extensions: &Extensions) -> Option<IpAddr> {
    None
}

/// Simulated callers have no certificates.
pub fn caller_certificate(_extensions: &Extensions) -> Option<Arc<Presented>> {
    None
}

pub fn only_peers<S>(service: S, _tls: Option<&Tls>) -> S {
    service
}

pub async fn serve_http(
    _listener: Listener,
    _probe: impl Probe,
    stop: impl Future<Output = ()> + Send + 'static,
) -> Result<(), String> {
    stop.await;
    Ok(())
}

pub fn install_recorder() {}
