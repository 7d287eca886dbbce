//! The ports of a node, and the services on each.

use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_api::methods::Port;
use holdfast_node_base::config::Config;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_base::transport::{self, Health, Listener, Tls, TransportError};
use holdfast_node_duties::observe::Observer;
use holdfast_node_duties::observe::health::NodeProbe;
use holdfast_node_services::{Service, routes};
use holdfast_wire::internal::forward_service_server::ForwardServiceServer;
use tokio::task::JoinHandle;

/// The addresses that a node listens on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Addresses {
    pub(super) client: SocketAddr,
    pub(super) admin: SocketAddr,
    pub(super) peer: SocketAddr,
    pub(super) metrics: SocketAddr,
}

pub(super) struct Listeners {
    client: Listener,
    admin: Listener,
    peer: Listener,
    metrics: Listener,
}

impl Listeners {
    pub(super) async fn bind(config: &Config, tls: Option<&Tls>) -> Result<Self, TransportError> {
        let limits = &config.limits;
        let for_metrics = tls.filter(|_| config.tls.as_ref().is_some_and(|tls| tls.metrics));
        Ok(Listeners {
            client: Listener::bind("client", config.listen_client(), limits, tls).await?,
            admin: Listener::bind("admin", config.listen_admin(), limits, tls).await?,
            peer: Listener::bind("peer", config.listen_peer(), limits, tls).await?,
            metrics: Listener::bind("metrics", config.listen_metrics(), limits, for_metrics).await?,
        })
    }

    pub(super) fn addresses(&self) -> Addresses {
        Addresses {
            client: self.client.address(),
            admin: self.admin.address(),
            peer: self.peer.address(),
            metrics: self.metrics.address(),
        }
    }
}

/// The tasks that serve a node's ports.
pub(super) struct Servers {
    pub(super) public: Vec<JoinHandle<()>>,
    pub(super) internal: Vec<JoinHandle<()>>,
}

pub(super) fn serve(observer: &Arc<Observer>, listeners: Listeners, health: &Health) -> Servers {
    let bytes = observer.node.config.limits.max_message_bytes;
    let tls = observer.node.tls.as_ref();
    let service = Service::new(observer);
    // A forwarded request contains a client's request and a header, so it may be larger.
    let forward = ForwardServiceServer::new(service.clone()).max_decoding_message_size(bytes + 64 * 1024);

    let client = transport::with_max_connection_age(transport::public_server(bytes)).add_routes(routes(
        &service,
        Port::Client,
        bytes,
    ));
    let client = transport::with_health_and_reflection(client, health);
    let admin = transport::public_server(bytes).add_routes(routes(&service, Port::Admin, bytes));
    let admin = transport::with_health_and_reflection(admin, health);
    let peer = transport::peer_server()
        .add_service(transport::require_peer_certificate(
            observer.shard.group.peer_service(),
            tls,
        ))
        .add_service(transport::require_peer_certificate(forward, tls));

    let past = |phase| {
        let lifecycle = observer.node.lifecycle.clone();
        async move { lifecycle.reached(phase).await }
    };
    let grpc = |name, router, listener, until| {
        let (stop, fatal) = (past(until), observer.node.fatal.clone());
        tokio::spawn(async move {
            if let Err(error) = transport::serve_grpc(router, listener, stop).await {
                fatal.report(format!("the {name} port can no longer be served: {error}"));
            }
        })
    };
    let http = {
        let (stop, probe) = (past(Phase::Stopped), NodeProbe::new(observer));
        tokio::spawn(async move {
            if let Err(error) = transport::serve_http(listeners.metrics, probe, stop).await {
                tracing::error!(error, "the metrics port can no longer be served");
            }
        })
    };
    let clients = {
        let (lifecycle, fatal) = (observer.node.lifecycle.clone(), observer.node.fatal.clone());
        tokio::spawn(async move {
            if let Err(error) = transport::serve_clients(client, listeners.client, lifecycle).await {
                fatal.report(format!("the client port can no longer be served: {error}"));
            }
        })
    };
    Servers {
        public: vec![clients, grpc("admin", admin, listeners.admin, Phase::Stopping)],
        internal: vec![grpc("peer", peer, listeners.peer, Phase::Stopped), http],
    }
}
