//! The transport in production: servers, channels, reflection and HTTP. [`super::accept`] has the
//! sockets, [`super::tls`] the certificates, and [`super::handshake`] makes connections ready.
//! [`super::connect_protocol`] serves clients without gRPC, and [`super::tonic_errors`] adds
//! details to errors that tonic creates. [`super::buffers`] limits the memory of slow calls.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::config::LimitsSection;
use crate::lifecycle::{Lifecycle, Phase};
use crate::metric_definitions;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::server::Router;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Extensions, Request, Status};
use tower_layer::{Identity as Plain, Stack};

use super::accept::{Connections, IdleTimeouts};
use super::buffers::{AccountingLayer, CLIENT_HTTP2_WINDOW_BYTES, Pool};
use super::connect_protocol::ConnectLayer;
use super::handshake::{Handshakes, PortTls, shared_connection_stream};
use super::ready_connection::ClientInfo;
use super::tls::PortAudience;
use super::tonic_errors::TonicErrorsLayer;
use super::{Health, PeerCertificate, Probe, Tls, TransportError, http};

/// How often a silent connection is sent a ping, and how long the answer may take.
const PING_INTERVAL: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// The idle timeouts: `first` for the TLS handshake or the first byte, and `silence` for a
/// connection that answers no pings.
const IDLE_TIMEOUTS: IdleTimeouts = IdleTimeouts {
    first: Duration::from_secs(10),
    silence: Duration::from_secs(45),
};

/// The idle timeouts of the metrics port. It sends no pings, and Prometheus keeps its connection
/// open between two scrapes, for up to five minutes.
const METRICS_IDLE_TIMEOUTS: IdleTimeouts = IdleTimeouts {
    first: IDLE_TIMEOUTS.first,
    silence: Duration::from_secs(600),
};
/// How long a start waits for a listen address that this machine does not have yet. After a power
/// cut, switches and DHCP servers may need more time than the node.
const BIND_TIMEOUT: Duration = Duration::from_secs(60);
/// Approximate maximum age of a client's connection.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(1_800);
/// How often a draining node sends HTTP/2 `GOAWAY` to newly connected clients.
const GOAWAY_INTERVAL: Duration = Duration::from_secs(5);

/// The HTTP/2 stream window for other nodes. At a round trip of 150 ms, it allows 110 MB per
/// second.
const PEER_WINDOW_BYTES: u32 = 16 << 20;

/// The minimum pool size of a port: a few of the largest messages.
const POOL_BYTES_MIN: u64 = 16 << 20;

/// The layers around the services of a port.
type PortLayers = Stack<TonicErrorsLayer, Stack<ConnectLayer, Stack<AccountingLayer, Plain>>>;

/// A bound socket. It is bound before anything else starts, so that a port in use causes a clear
/// error.
pub struct Listener {
    connections: Connections,
    /// The port's TLS settings. `None`: plaintext.
    security: Option<PortTls>,
    address: SocketAddr,
}

impl Listener {
    /// Binds `address` for the port named `port`, which decides its pool size, timeouts and
    /// certificate checks. Waits up to a minute if the machine does not have the address yet.
    pub async fn bind(
        port: &'static str,
        address: SocketAddr,
        limits: &LimitsSection,
        tls: Option<&Tls>,
    ) -> Result<Self, TransportError> {
        let failed = |error: std::io::Error| TransportError::Listen {
            address,
            message: error.to_string(),
        };
        let socket = bind_when_available(port, address, BIND_TIMEOUT).await?;
        let address = socket.local_addr().map_err(failed)?;
        let timeout = if port == "metrics" {
            METRICS_IDLE_TIMEOUTS
        } else {
            IDLE_TIMEOUTS
        };
        let pool = Pool::new(port, pool_bytes(port, limits));
        Ok(Listener {
            connections: Connections::new(socket, port, limits.max_connections, timeout, pool),
            security: tls.map(|tls| PortTls {
                tls: tls.clone(),
                audience: match port {
                    "peer" => PortAudience::Peers,
                    "metrics" => PortAudience::Observers,
                    _ => PortAudience::Public,
                },
            }),
            address,
        })
    }

    /// The bound address. If port 0 is configured, the system has chosen the port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// The pool size of a port, for arriving requests and unread responses.
fn pool_bytes(port: &str, limits: &LimitsSection) -> usize {
    let parts = match port {
        "client" => 1,
        "peer" => 2,
        _ => 4,
    };
    let bytes = (limits.in_flight_bytes_max() / parts).max(POOL_BYTES_MIN);
    usize::try_from(bytes).unwrap_or(usize::MAX / 2)
}

/// Binds an address. If this machine does not have the address yet, waits for it.
async fn bind_when_available(
    port: &'static str,
    address: SocketAddr,
    timeout: Duration,
) -> Result<TcpListener, TransportError> {
    let give_up = Instant::now() + timeout;
    let mut logged = false;
    loop {
        match TcpListener::bind(address).await {
            Ok(socket) => return Ok(socket),
            Err(error) if error.kind() != std::io::ErrorKind::AddrNotAvailable => {
                return Err(TransportError::Listen {
                    address,
                    message: error.to_string(),
                });
            }
            Err(_) if Instant::now() >= give_up => return Err(TransportError::NoSuchAddress { address }),
            Err(_) if !logged => {
                logged = true;
                tracing::warn!(port, %address, "this machine does not have the address to listen on yet; waiting for it");
            }
            Err(_) => {}
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

/// The server of the peer port.
pub fn peer_server() -> Server<PortLayers> {
    server_builder(None)
        .initial_stream_window_size(PEER_WINDOW_BYTES)
        .initial_connection_window_size(2 * PEER_WINDOW_BYTES)
}

/// A server for clients, which accepts gRPC and the Connect protocol. `message_bytes_max` limits
/// their messages.
pub fn public_server(message_bytes_max: usize) -> Server<PortLayers> {
    server_builder(Some(message_bytes_max)).initial_connection_window_size(CLIENT_HTTP2_WINDOW_BYTES)
}

fn server_builder(message_bytes_max: Option<usize>) -> Server<PortLayers> {
    let public = message_bytes_max.is_some();
    Server::builder()
        .accept_http1(public)
        .layer(AccountingLayer { message_bytes_max })
        .layer(ConnectLayer { message_bytes_max })
        .layer(TonicErrorsLayer { public })
        .http2_keepalive_interval(Some(PING_INTERVAL))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .max_concurrent_streams(4096)
}

/// Limits the age of connections, for a port to which clients stay connected. An old connection is
/// sent GOAWAY, so that clients find new nodes behind a load balancer or a name with several
/// addresses. Work in progress on the connection is finished, even a stream that takes a day.
pub fn with_max_connection_age(server: Server<PortLayers>) -> Server<PortLayers> {
    with_jittered_connection_age(server, CONNECTION_AGE_MAX)
}

fn with_jittered_connection_age(server: Server<PortLayers>, age: Duration) -> Server<PortLayers> {
    // Jitter keeps nodes that started together from losing their clients together.
    server.max_connection_age(age.mul_f64(rand::random_range(0.9..1.1)))
}

/// Serves until `stop`, then finishes calls in progress.
pub async fn serve_grpc(
    router: Router<PortLayers>,
    listener: Listener,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), String> {
    let handshakes = Handshakes::new(listener.connections, listener.security);
    router
        .serve_with_incoming_shutdown(handshakes.into_stream(), stop)
        .await
        .map_err(|error| error.to_string())
}

/// Serves the client port until the node stops, then finishes calls in progress.
///
/// When the node is drained, all connections are told to end (HTTP/2's GOAWAY). Calls in progress
/// are finished. The next calls need a new connection, which most clients open to another node. New
/// connections are still accepted, because not every client checks a node's health before it
/// connects, and a refusal would cost it a call. They too are told to end a little later.
pub async fn serve_clients(
    router: Router<PortLayers>,
    listener: Listener,
    lifecycle: Lifecycle,
) -> Result<(), String> {
    let handshakes = Handshakes::new(listener.connections, listener.security);
    let handshakes = Arc::new(Mutex::new(handshakes));
    let mut servers = JoinSet::new();
    while lifecycle.phase() < Phase::Stopping {
        let (accepts, no_more) = oneshot::channel::<()>();
        let until = {
            let lifecycle = lifecycle.clone();
            async move {
                lifecycle.wait_until_clients_should_leave(GOAWAY_INTERVAL).await;
                drop(accepts);
            }
        };
        let incoming = shared_connection_stream(handshakes.clone());
        servers.spawn(router.clone().serve_with_incoming_shutdown(incoming, until));
        // The next server starts as soon as this one stops accepting. This one continues to serve
        // its connections.
        drop(no_more.await);
        while servers.try_join_next().is_some() {}
    }
    // Close the listening socket now, before waiting for the last calls to end.
    drop(handshakes);
    while let Some(ended) = servers.join_next().await {
        match ended {
            Ok(served) => served.map_err(|error| error.to_string())?,
            Err(error) => return Err(error.to_string()),
        }
    }
    Ok(())
}

/// Adds health and reflection, so that load balancers and grpcurl work without `.proto` files.
pub fn with_health_and_reflection(router: Router<PortLayers>, health: &Health) -> Router<PortLayers> {
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(holdfast_wire::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    router
        .add_service(health.service())
        .add_service(
            reflection()
                .build_v1()
                .expect("the descriptors were compiled with this program"),
        )
        .add_service(
            reflection()
                .build_v1alpha()
                .expect("the descriptors were compiled with this program"),
        )
}

/// A channel to another node's port. It connects on first use, and again after the connection
/// broke.
pub fn connect(address: &str, tls: Option<&Tls>) -> Result<Channel, String> {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let mut endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))
        .map_err(|error| error.to_string())?
        .connect_timeout(Duration::from_millis(1_000))
        .tcp_nodelay(true)
        .http2_keep_alive_interval(Duration::from_secs(10))
        .keep_alive_timeout(Duration::from_secs(5));
    if let Some(tls) = tls {
        endpoint = tls.add_tls(endpoint)?;
    }
    Ok(tonic::connect_lazy(&endpoint))
}

/// Whether the certificate of the other end has this DNS name.
fn has_dns_name(extensions: &Extensions, name: &str) -> bool {
    let Some(shown) = ClientInfo::certificate(extensions) else {
        return false;
    };
    // The handshake has already checked signature and validity.
    match webpki::EndEntityCert::try_from(shown) {
        Ok(certificate) => certificate.valid_dns_names().any(|known| known == name),
        Err(_) => false,
    }
}

/// Whether this node authenticates its callers with certificates. Otherwise they declare their own
/// names.
pub fn authenticates_callers(tls: Option<&Tls>) -> bool {
    tls.is_some_and(Tls::requests_client_certificates)
}

/// The address that a request comes from.
pub fn caller_address(extensions: &Extensions) -> Option<IpAddr> {
    ClientInfo::address(extensions)
}

/// The certificate that the client of a request has presented.
pub fn caller_certificate(extensions: &Extensions) -> Option<Arc<PeerCertificate>> {
    ClientInfo::peer_certificate(extensions)
}

/// Allows only callers with a node's certificate to call `service`. Without TLS, the network itself
/// is trusted.
pub fn require_peer_certificate<S>(
    service: S,
    tls: Option<&Tls>,
) -> InterceptedService<S, PeerCertificateCheck> {
    InterceptedService::new(
        service,
        PeerCertificateCheck {
            peer_name: tls.map(|tls| tls.peer_name().to_owned()),
        },
    )
}

/// Checks that a caller on the peer port is a node.
#[derive(Clone)]
pub struct PeerCertificateCheck {
    peer_name: Option<String>,
}

impl Interceptor for PeerCertificateCheck {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        match &self.peer_name {
            Some(name) if !has_dns_name(request.extensions(), name) => Err(Status::permission_denied(
                "only nodes of this cluster may use the peer port",
            )),
            _ => Ok(request),
        }
    }
}

/// Serves metrics and probes until `stop`.
pub async fn serve_http(
    listener: Listener,
    probe: impl Probe,
    stop: impl Future<Output = ()> + Send + 'static,
) -> Result<(), String> {
    let metrics = recorder();
    let router = http::router(metrics.clone(), probe).into_make_service_with_connect_info::<ClientInfo>();
    let handshakes = Handshakes::new(listener.connections, listener.security);
    let upkeep = async {
        loop {
            tokio::time::sleep(Duration::from_secs(5)).await;
            metrics.run_upkeep();
        }
    };
    tokio::select! {
        biased;
        served = async { axum::serve(handshakes, router).with_graceful_shutdown(stop).await } => {
            served.map_err(|error| error.to_string())
        }
        () = upkeep => Ok(()),
    }
}

/// The process-wide Prometheus recorder, installed on first use.
fn recorder() -> &'static PrometheusHandle {
    static RECORDER: OnceLock<PrometheusHandle> = OnceLock::new();
    // The buckets range from a sync on a fast disk (0.1 ms) to a call during a failover (seconds).
    const SECONDS_BUCKETS: [f64; 16] = [
        0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0,
        10.0,
    ];
    const COUNT_BUCKETS: [f64; 11] = [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0, 1024.0];
    RECORDER.get_or_init(|| {
        let builder = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), &SECONDS_BUCKETS)
            .and_then(|builder| {
                builder.set_buckets_for_metric(Matcher::Suffix("_entries".into()), &COUNT_BUCKETS)
            })
            .and_then(|builder| {
                builder.set_buckets_for_metric(Matcher::Suffix("_round_readers".into()), &COUNT_BUCKETS)
            })
            .expect("the lists of buckets are not empty");
        let recorder = builder.build_recorder();
        let handle = recorder.handle();
        if metrics::set_global_recorder(recorder).is_err() {
            tracing::warn!("another metrics recorder is installed already; /metrics stays empty");
        }
        metric_definitions::describe_metrics();
        holdfast_consensus::describe_metrics();
        handle
    })
}

/// Installs the Prometheus recorder. Call this before any metric is recorded.
pub fn install_recorder() {
    recorder();
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::transport::start_error::StartError;

    #[tokio::test]
    async fn a_start_waits_for_an_address_but_not_for_a_port_in_use() {
        // This address is reserved for documentation (RFC 5737), so no machine has it.
        let missing = "192.0.2.1:7101".parse().unwrap();
        let (began, timeout) = (Instant::now(), Duration::from_millis(300));
        let error = bind_when_available("client", missing, timeout).await.unwrap_err();
        assert!(began.elapsed() >= timeout);
        // A missing address has another exit code than a wrong setting.
        assert!(matches!(StartError::from(error), StartError::NoSuchAddress(_)));

        let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let taken = other.local_addr().unwrap();
        let error = bind_when_available("client", taken, BIND_TIMEOUT)
            .await
            .unwrap_err();
        assert!(matches!(StartError::from(error), StartError::Transport(_)));
    }

    #[tokio::test]
    async fn a_pause_between_two_scrapes_is_not_silence() {
        let any_port = "127.0.0.1:0".parse().unwrap();
        let mut listener = Listener::bind("metrics", any_port, &LimitsSection::default(), None)
            .await
            .unwrap();
        let mut prometheus = tokio::net::TcpStream::connect(listener.address()).await.unwrap();
        let (mut connection, _) = listener.connections.next().await;
        prometheus.write_u8(7).await.unwrap();
        assert_eq!(connection.read_u8().await.unwrap(), 7);
        // Prometheus keeps an unused connection for up to five minutes.
        assert!(connection.due > Instant::now() + Duration::from_secs(300));
    }

    #[tokio::test]
    async fn an_old_connection_is_told_to_end() {
        let any_port = "127.0.0.1:0".parse().unwrap();
        let listener = Listener::bind("client", any_port, &LimitsSection::default(), None)
            .await
            .unwrap();
        let address = listener.address();
        let mut router = with_jittered_connection_age(public_server(4_096), Duration::from_millis(100));
        let router = router.add_service(Health::default().service());
        tokio::spawn(serve_grpc(router, listener, std::future::pending()));
        let socket = tokio::net::TcpStream::connect(address).await.unwrap();
        // The connection would also end if `client` were dropped, so `client` is kept until the
        // end.
        let (client, connection) = h2::client::handshake(socket).await.unwrap();
        let ended = tokio::time::timeout(Duration::from_secs(10), connection).await;
        assert!(ended.is_ok(), "the server keeps the connection");
        drop(client);
    }
}
