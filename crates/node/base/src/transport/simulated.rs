//! The transport in simulation, which has no TLS, health, reflection or HTTP. Each item stands in
//! for the production item of the same name.

use std::collections::BTreeSet;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crate::config::{Config, LimitsSection};
use crate::lifecycle::{Lifecycle, Phase};
use crate::spans::RequestSpans;
use holdfast_consensus::PeerTls;
use holdfast_types::{Clock, Millis, SerialNumber};
use holdfast_wire::status::Problem;
use tonic::metadata::MetadataMap;
use tonic::transport::server::Router;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Extensions, Response};

use super::{CertificateReload, ClientIdentity, Expiry, PeerCertificate, Probe, Token, TransportError};

/// How often a silent connection is sent a ping, and how long the answer may take, as in
/// production.
const PING_INTERVAL: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// An address to listen on.
pub struct Listener {
    address: SocketAddr,
}

impl Listener {
    /// Only stores the address. The simulated server binds it when it starts.
    pub async fn bind(
        _port: &'static str,
        address: SocketAddr,
        _limits: &LimitsSection,
        _tls: Option<&Tls>,
    ) -> Result<Self, TransportError> {
        Ok(Listener { address })
    }

    /// The address to listen on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Simulated connections have no memory pool, so every response fits.
#[derive(Clone)]
pub struct ResponseBacklog;

/// A memory charge that costs nothing.
pub struct MemoryCharge;

impl ResponseBacklog {
    /// Returns a backlog that charges nothing.
    pub fn of(_extensions: &Extensions) -> Self {
        ResponseBacklog
    }

    /// Always succeeds.
    pub fn try_charge(&self, _bytes: usize, _is_small: bool) -> Option<MemoryCharge> {
        Some(MemoryCharge)
    }

    /// Returns the response unchanged.
    pub fn attach<T>(self, response: Response<T>) -> Response<T> {
        response
    }
}

/// There is no TLS in simulation.
#[derive(Clone)]
pub struct Tls;

impl Tls {
    /// Returns `None`, or an error if `[tls]` is configured.
    pub fn load(config: &Config) -> Result<Option<Self>, TransportError> {
        if config.tls.is_none() {
            return Ok(None);
        }
        Err(TransportError::Certificate {
            what: "[tls]".into(),
            message: "the simulation has none".into(),
        })
    }

    /// Always `Unchanged`: there are no certificate files to reload.
    pub async fn reload(&self, _at_once: bool) -> CertificateReload {
        CertificateReload::Unchanged
    }

    /// Always `None`: there are no certificate files that could fail to load.
    pub fn reload_error(&self) -> Option<String> {
        None
    }

    /// Always empty: there is no certificate to check.
    pub fn certificate_errors(&self) -> Vec<String> {
        Vec::new()
    }

    /// Always empty: there is no certificate to check.
    pub fn missing_host_warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Always empty: there is no certificate that expires.
    pub fn expiries(&self) -> Vec<Expiry> {
        Vec::new()
    }

    /// Always `None`: there is no CA for clients.
    pub fn no_valid_client_ca_warning(&self) -> Option<String> {
        None
    }

    /// Always `None`: Raft's connections are not encrypted.
    pub fn for_peers(&self) -> Option<PeerTls> {
        None
    }

    /// Always `NotAsked`: clients present no certificates.
    pub fn identity(&self, _extensions: &Extensions) -> ClientIdentity {
        ClientIdentity::NotAsked
    }

    /// Always `None`: there are no token issuers.
    pub fn token(
        &self,
        _metadata: &MetadataMap,
        _extensions: &Extensions,
        _clock: &dyn Clock,
    ) -> Result<Option<Arc<Token>>, Problem> {
        Ok(None)
    }

    /// Returns at once: there are no token issuers.
    pub async fn refresh_issuers(&self) {}

    /// Always empty: there are no token issuers.
    pub fn unusable_issuer_files(&self) -> Vec<String> {
        Vec::new()
    }

    /// Always empty: there are no token issuers.
    pub fn issuer_errors(&self) -> Vec<String> {
        Vec::new()
    }

    /// Always `None`: the node has no certificate.
    pub fn serial_number(&self) -> Option<SerialNumber> {
        None
    }

    /// Ignores the revocations, and reports no change.
    pub fn revoke(&self, _serials: BTreeSet<SerialNumber>) -> bool {
        false
    }

    /// Always `false`: the node has no certificate.
    pub fn is_own_certificate_revoked(&self) -> bool {
        false
    }

    /// Does nothing: client certificates are not tracked.
    pub fn record_client_certificate_use(&self, _name: &str, _certificate: &PeerCertificate, _now: Millis) {}

    /// Always empty: client certificates are not tracked.
    pub fn expiring_client_warnings(&self, _now: Millis) -> Vec<String> {
        Vec::new()
    }

    /// Does nothing: no certificate is ever refused in a handshake.
    pub fn log_refusal(&self, _from: Option<IpAddr>, _why: &str) {}
}

/// Simulated nodes export no traces.
pub struct SpanExporter;

impl SpanExporter {
    /// Fails if a collector is configured.
    pub fn check(config: &Config) -> Result<(), TransportError> {
        if config.traces.endpoint.is_none() {
            return Ok(());
        }
        Err(TransportError::Traces("the simulation has no collector".into()))
    }

    /// Returns `None`, or an error if a collector is configured.
    pub fn start(config: &Config) -> Result<Option<Self>, TransportError> {
        Self::check(config).map(|()| None)
    }

    /// Discards the spans.
    pub fn send(&self, _request: RequestSpans) {}

    /// Returns at once: nothing is queued.
    pub async fn finish(&self, _within: Duration) {}
}

/// The server of the peer port, with the same keepalive pings as in production.
pub fn peer_server() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(PING_INTERVAL))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
}

/// Simulated clients speak only gRPC.
pub fn public_server(_message_bytes_max: usize) -> Server {
    peer_server()
}

/// Returns the server unchanged: simulated connections have no maximum age.
pub fn with_max_connection_age(server: Server) -> Server {
    server
}

/// Serves gRPC on the simulated network until `stop`.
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
    /// Does nothing: the simulation has no health service.
    pub fn set(&self, _serving: bool) {}

    /// Does nothing: there are no health watches.
    pub fn end(&self) {}
}

/// Returns the router unchanged, without health and reflection.
pub fn with_health_and_reflection(router: Router, _health: &Health) -> Router {
    router
}

/// A channel to another node over the simulated network. It connects on first use.
pub fn connect(address: &str, _tls: Option<&Tls>) -> Result<Channel, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| error.to_string())?;
    Ok(endpoint
        .connect_timeout(Duration::from_millis(1_000))
        .http2_keep_alive_interval(Duration::from_secs(10))
        .keep_alive_timeout(Duration::from_secs(5))
        .connect_lazy())
}

/// In simulation, callers have the names that they give, and roles belong to these names.
pub fn authenticates_callers(_tls: Option<&Tls>) -> bool {
    true
}

/// Simulated requests do not say where they come from.
pub fn caller_address(_extensions: &Extensions) -> Option<IpAddr> {
    None
}

/// Simulated callers have no certificates.
pub fn caller_certificate(_extensions: &Extensions) -> Option<Arc<PeerCertificate>> {
    None
}

/// Returns the service unchanged: the simulated network is trusted.
pub fn require_peer_certificate<S>(service: S, _tls: Option<&Tls>) -> S {
    service
}

/// Serves nothing, and waits for `stop`.
pub async fn serve_http(
    _listener: Listener,
    _probe: impl Probe,
    stop: impl Future<Output = ()> + Send + 'static,
) -> Result<(), String> {
    stop.await;
    Ok(())
}

/// Does nothing: simulated nodes serve no metrics.
pub fn install_recorder() {}
