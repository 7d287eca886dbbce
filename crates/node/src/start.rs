//! Starts a node, and stops it without errors for its clients.
//!
//! Start:
//! 1. Bind the ports, so that a port in use is reported before anything else happens.
//! 2. Start consensus on the engine. It checks which node the data directory belongs to, and
//!    completes what a crash interrupted.
//! 3. Serve requests.
//! 4. Start the background duties.
//! 5. Create the cluster, if it does not exist yet.
//!
//! Stop:
//! 1. Hand over leadership.
//! 2. Tell load balancers that this node is leaving, and tell clients to connect to another node
//!    (HTTP/2's GOAWAY). Answer requests that still arrive, for a limited time.
//! 3. Finish the work in progress.
//! 4. Stop consensus and close the other ports.
//! 5. Send the last traces.
//!
//! A node that has failed stops immediately instead, because nothing may be acknowledged after a
//! failed sync.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use holdfast_consensus::{ConsensusConfig, FailStop, FatalSink, Group, LogWriter};
use holdfast_markers::{crash_point, planted, reached};
use holdfast_storage::engine::Engine;
use holdfast_types::{Clock, NodeId};
use holdfast_wire::internal::forward_service_server::ForwardServiceServer;
use holdfast_wire::v1::access_service_server::AccessServiceServer;
use holdfast_wire::v1::account_service_server::AccountServiceServer;
use holdfast_wire::v1::change_service_server::ChangeServiceServer;
use holdfast_wire::v1::cluster_service_server::ClusterServiceServer;
use holdfast_wire::v1::credential_service_server::CredentialServiceServer;
use holdfast_wire::v1::identifier_service_server::IdentifierServiceServer;
use holdfast_wire::v1::lifecycle_service_server::LifecycleServiceServer;
use holdfast_wire::v1::realm_service_server::RealmServiceServer;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::base::admission::Admission;
use crate::base::alarms::Alarms;
use crate::base::clock::ClockGuard;
use crate::base::deadline::Deadline;
use crate::base::disk::DiskGuard;
use crate::base::lifecycle::{Lifecycle, Phase, Tasks};
use crate::base::metric_definitions::UP_INFO;
use crate::calls::access::AccessCache;
use crate::calls::audit::{self, Audit};
use crate::calls::load::Load;
use crate::calls::slow_requests::SlowRequests;
use crate::config::Config;
use crate::core::Core;
use crate::duties::background;
use crate::duties::backups::Backups;
use crate::duties::certificates;
use crate::members::joining;
use crate::members::leadership::hand_over;
use crate::members::rebuilding::{DamagedData, Rebuilding};
use crate::members::replicas::Differing;
use crate::observe::health::CoreProbe;
use crate::observe::log_level::LogLevel;
use crate::services::Service;
use crate::services::forward::Forward;
use crate::shard::realm_cache::RealmCache;
use crate::start_error::StartError;
use crate::streams::bulk_reads::BulkReads;
use crate::streams::watchers::Watchers;
use crate::transport::peers::Peers;
use crate::transport::{self, Health, Listener, SpanExporter, Tls, TransportError};
use crate::write::feature_level::Reported;
use crate::write::level1::latches::Latches;
use crate::write::queue::Queue;

/// How long a stop waits for another node to take over leadership.
const HAND_OVER: Duration = Duration::from_secs(5);
/// How long a stop waits for clients to leave. A client that watches this node's health, or has not
/// sent anything yet, uses all of this time.
const LEAVE: Duration = Duration::from_secs(2);
/// How long a stop waits for work in progress.
const DRAIN: Duration = Duration::from_secs(10);
/// How long a stop waits until the last records of the audit log are stored.
const LAST_RECORDS: Duration = Duration::from_secs(2);
/// How long a stop waits for the other nodes' connections to close.
const CLOSE: Duration = Duration::from_secs(2);
/// How long a stop waits until the collector has the last traces.
const LAST_TRACES: Duration = Duration::from_secs(2);

/// A running node.
///
/// Dropping the handle does not stop the node. Killing the process does, or killing the node in a
/// simulation, and both are always safe.
pub struct NodeHandle {
    core: Arc<Core>,
    addresses: Addresses,
    background: Mutex<Vec<JoinHandle<()>>>,
    /// The ports for clients and operators, which close when the node begins to stop.
    public: Mutex<Vec<JoinHandle<()>>>,
    /// The ports for other nodes and monitoring, which stay open until the node has stopped.
    internal: Mutex<Vec<JoinHandle<()>>>,
}

/// The addresses that a node listens on.
#[derive(Debug, Clone, Copy)]
struct Addresses {
    client: SocketAddr,
    admin: SocketAddr,
    peer: SocketAddr,
    metrics: SocketAddr,
}

/// Starts a node on an engine. The node serves when this returns, but requests wait until it has
/// recovered and there is a leader.
///
/// # Errors
/// If the node must not run: see [`StartError`].
pub async fn start(
    config: Config,
    engine: Arc<dyn Engine>,
    clock: Arc<dyn Clock>,
) -> Result<NodeHandle, StartError> {
    config.validate().map_err(StartError::Config)?;
    transport::install_recorder();
    let tls = certificates::load(&config)?;
    let exporter = SpanExporter::start(&config)?;
    let listeners = Listeners::bind(&config, tls.as_ref()).await?;
    let addresses = listeners.addresses();

    let fatal = FatalSink::new();
    let engine: Arc<dyn Engine> = Arc::new(FailStop::new(engine, fatal.clone()));
    let group = start_consensus(&config, tls.as_ref(), &engine, &fatal).await?;
    let core = Arc::new(new_core(config, group, engine, clock, tls, exporter, fatal));

    let health = Health::new();
    let Servers { public, mut internal } = serve(&core, listeners, &health);
    internal.push(tokio::spawn(stop_when_fatal(core.clone())));
    let mut background = background::start(&core, &health);
    if let Err(error) = joining::found(&core).await {
        core.lifecycle.advance(Phase::Stopped);
        core.group.shutdown().await;
        return Err(error);
    }
    background.push(tokio::spawn(log_leaders(core.clone())));
    let node = core.node_id();
    metrics::gauge!(UP_INFO, "version" => env!("CARGO_PKG_VERSION"), "node" => node.to_string()).set(1);
    tracing::info!(
        node,
        cluster = %core.cluster_id(),
        client = %addresses.client,
        admin = %addresses.admin,
        peer = %addresses.peer,
        metrics = %addresses.metrics,
        "the node has started"
    );
    Ok(NodeHandle {
        core,
        addresses,
        background: Mutex::new(background),
        public: Mutex::new(public),
        internal: Mutex::new(internal),
    })
}

async fn start_consensus(
    config: &Config,
    tls: Option<&Tls>,
    engine: &Arc<dyn Engine>,
    fatal: &FatalSink,
) -> Result<Group, StartError> {
    let writer = LogWriter::start(engine.clone(), fatal.clone());
    let config = consensus_config(config, tls);
    Ok(Group::start(config, engine.clone(), writer, fatal.clone()).await?)
}

/// The state that all parts of the node share.
fn new_core(
    config: Config,
    group: Group,
    engine: Arc<dyn Engine>,
    clock: Arc<dyn Clock>,
    tls: Option<Tls>,
    exporter: Option<SpanExporter>,
    fatal: FatalSink,
) -> Core {
    let tasks = Tasks::new();
    Core {
        lifecycle: Lifecycle::new(),
        bulk_reads: BulkReads::start(config.limits.worker_threads, tasks.clone(), {
            let group = group.clone();
            move || group.applied_index()
        }),
        tasks,
        latches: Latches::new(),
        queue: Queue::new(),
        realms: RealmCache::default(),
        access: AccessCache::default(),
        audit: Audit::default(),
        admission: Admission::new(&config.limits),
        disk: DiskGuard::new(&config.disk),
        clock_guard: ClockGuard::new(config.limits.clock_offset_ms_max),
        alarms: Alarms::default(),
        watchers: Watchers::default(),
        load: Load::new(),
        slow_requests: SlowRequests::new(config.log.slow_request_ms),
        log_level: LogLevel::new(&config.log.level),
        exporter,
        backups: Backups::default(),
        reported_levels: Reported::default(),
        differing: Differing::default(),
        rebuilding: Rebuilding::default(),
        peers: Peers::new(
            config.cluster_id(),
            config.node.id,
            tls.clone(),
            config.limits.max_message_bytes + 64 * 1024,
        ),
        started: Instant::now(),
        started_wall: clock.now(),
        tls,
        read_certificates: Notify::new(),
        config,
        group,
        engine,
        clock,
        fatal,
    }
}

impl NodeHandle {
    /// The address of the services about accounts.
    pub fn client_addr(&self) -> SocketAddr {
        self.addresses.client
    }

    /// The address of ClusterService, RealmService and AccessService.
    pub fn admin_addr(&self) -> SocketAddr {
        self.addresses.admin
    }

    /// The address for other nodes.
    pub fn peer_addr(&self) -> SocketAddr {
        self.addresses.peer
    }

    /// The address of the metrics endpoint.
    pub fn metrics_addr(&self) -> SocketAddr {
        self.addresses.metrics
    }

    /// The node's Raft group, for comparing replicas.
    pub fn group(&self) -> &Group {
        &self.core.group
    }

    /// Waits until the node fails, and returns the reason. The caller should then end the process.
    pub async fn wait_fatal(&self) -> String {
        self.core.fatal.wait().await
    }

    /// Reads the certificate files again now, instead of within the next seconds. New connections
    /// use them. If they cannot be used, the node keeps the earlier ones and raises an alarm.
    pub fn read_certificates(&self) {
        self.core.read_certificates.notify_one();
    }

    /// Gives the node a function that changes which lines the process logs, so that operators can
    /// do it. The function gets a level as in the setting `log.level`, and returns why it cannot
    /// use one.
    pub fn change_log_level_with(&self, change: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static) {
        self.core.log_level.changes_with(Box::new(change));
    }

    /// Tells the node that it was rebuilt because its data was damaged, and which ids it had
    /// before, the last one at the end. The leader then gives it the vote of the node that it was.
    /// Only the first call has an effect.
    pub fn was_rebuilt(&self, former_ids: Vec<NodeId>) {
        drop(self.core.rebuilding.former_ids.set(former_ids));
    }

    /// Tells a node that was rebuilt how much damaged data it still keeps. `None`: none.
    pub fn keeps_damaged_data(&self, damaged: Option<DamagedData>) {
        self.core.rebuilding.keeps(damaged);
    }

    /// Stops the node gracefully. It is safe to call this more than once: a later call does what is
    /// left to do.
    pub async fn shutdown(&self) {
        let core = &self.core;
        if core.fatal.reason().is_none() {
            hand_over(core, Instant::now() + HAND_OVER).await;
            crash_point!("stop.handed-over").await;
        }
        core.lifecycle.advance(Phase::Stopping);
        if core.fatal.reason().is_none() {
            // Clients that do not leave (a stream that watches, a client that is gone) keep their
            // connections until the end.
            let staying = ended(take(&self.public), LEAVE).await;
            put(&self.public, staying);
            let left = core.tasks.idle(Deadline::after(DRAIN)).await;
            crash_point!("stop.drained").await;
            if left > 0 {
                reached!("stop.work-left");
                tracing::warn!(
                    left,
                    "some requests did not finish in time; their callers see an unknown outcome"
                );
            }
            drop(tokio::time::timeout(LAST_RECORDS, audit::flush(core)).await);
        }
        core.lifecycle.advance(Phase::Stopped);
        for task in take(&self.background) {
            task.abort();
        }
        core.group.shutdown().await;
        crash_point!("stop.left-the-group").await;
        let mut servers = take(&self.public);
        servers.extend(take(&self.internal));
        for server in ended(servers, CLOSE).await {
            server.abort();
        }
        if let Some(exporter) = &core.exporter {
            exporter.finish(LAST_TRACES).await;
        }
        tracing::info!(node = core.node_id(), "the node has stopped");
    }
}

fn take(tasks: &Mutex<Vec<JoinHandle<()>>>) -> Vec<JoinHandle<()>> {
    std::mem::take(&mut *tasks.lock().unwrap_or_else(PoisonError::into_inner))
}

fn put(tasks: &Mutex<Vec<JoinHandle<()>>>, more: Vec<JoinHandle<()>>) {
    tasks.lock().unwrap_or_else(PoisonError::into_inner).extend(more);
}

/// Waits at most `within` for the servers to end. Returns those that have not.
async fn ended(servers: Vec<JoinHandle<()>>, within: Duration) -> Vec<JoinHandle<()>> {
    let deadline = Deadline::after(within);
    let mut left = Vec::new();
    for mut server in servers {
        if tokio::time::timeout(deadline.left(), &mut server).await.is_err() {
            left.push(server);
        }
    }
    left
}

fn consensus_config(config: &Config, tls: Option<&Tls>) -> ConsensusConfig {
    let budget_bytes = usize::try_from(config.limits.memory_budget_mib * 1024 * 1024).unwrap_or(usize::MAX);
    ConsensusConfig {
        tls: tls.and_then(Tls::for_peers),
        heartbeat_interval_ms: config.raft.heartbeat_ms,
        election_timeout_ms_min: config.raft.election_timeout_ms_min,
        election_timeout_ms_max: config.raft.election_timeout_ms_max,
        log_entries_kept: config.history.log_entries / 20,
        log_entries_kept_max: config.history.log_entries,
        // The engine has half of the budget, and a quarter of that for memory tables. It flushes by
        // itself when seven eighths of them are full.
        flush_bytes: budget_bytes as u64 / 8 * 3 / 4,
        log_disk_free_bytes_min: config.disk.reserve_mib * 1024 * 1024 * 2,
        is_log_archived: config.backup.is_some(),
        log_cache_bytes: budget_bytes / 16,
        hot_rows_bytes: budget_bytes / 16,
        ..ConsensusConfig::new(config.cluster_id(), config.node.id)
    }
}

struct Listeners {
    client: Listener,
    admin: Listener,
    peer: Listener,
    metrics: Listener,
}

impl Listeners {
    async fn bind(config: &Config, tls: Option<&Tls>) -> Result<Self, TransportError> {
        let most = config.limits.max_connections;
        let for_metrics = tls.filter(|_| config.tls.as_ref().is_some_and(|tls| tls.metrics));
        Ok(Listeners {
            client: Listener::bind("client", config.listen_client(), most, tls).await?,
            admin: Listener::bind("admin", config.listen_admin(), most, tls).await?,
            peer: Listener::bind("peer", config.listen_peer(), most, tls).await?,
            metrics: Listener::bind("metrics", config.listen_metrics(), most, for_metrics).await?,
        })
    }

    fn addresses(&self) -> Addresses {
        Addresses {
            client: self.client.address(),
            admin: self.admin.address(),
            peer: self.peer.address(),
            metrics: self.metrics.address(),
        }
    }
}

/// The tasks that serve a node's ports.
struct Servers {
    public: Vec<JoinHandle<()>>,
    internal: Vec<JoinHandle<()>>,
}

fn serve(core: &Arc<Core>, listeners: Listeners, health: &Health) -> Servers {
    let bytes = core.config.limits.max_message_bytes;
    let tls = core.tls.as_ref();
    let service = Service::new(core.clone());
    macro_rules! public {
        ($server:ident) => {
            $server::new(service.clone())
                .max_decoding_message_size(bytes)
                .max_encoding_message_size(usize::MAX)
        };
    }
    // A forwarded request contains a client's request and a header, so it may be larger.
    let forward =
        ForwardServiceServer::new(Forward(core.clone())).max_decoding_message_size(bytes + 64 * 1024);

    let client = transport::spreading(transport::public_server(bytes))
        .add_service(public!(AccountServiceServer))
        .add_service(public!(ChangeServiceServer))
        .add_service(public!(CredentialServiceServer))
        .add_service(public!(IdentifierServiceServer))
        .add_service(public!(LifecycleServiceServer));
    let client = transport::with_standard(client, health);
    let admin = transport::public_server(bytes)
        .add_service(public!(AccessServiceServer))
        .add_service(public!(ClusterServiceServer))
        .add_service(public!(RealmServiceServer));
    let admin = transport::with_standard(admin, health);
    let peer = transport::peer_server()
        .add_service(transport::only_peers(core.group.peer_service(), tls))
        .add_service(transport::only_peers(forward, tls));

    let past = |phase| {
        let lifecycle = core.lifecycle.clone();
        async move { lifecycle.reached(phase).await }
    };
    let grpc = |name, router, listener, until| {
        let (stop, fatal) = (past(until), core.fatal.clone());
        tokio::spawn(async move {
            if let Err(error) = transport::serve_grpc(router, listener, stop).await {
                fatal.report(format!("the {name} port can no longer be served: {error}"));
            }
        })
    };
    let http = {
        let (stop, probe) = (past(Phase::Stopped), CoreProbe::new(core));
        tokio::spawn(async move {
            if let Err(error) = transport::serve_http(listeners.metrics, probe, stop).await {
                tracing::error!(error, "the metrics port can no longer be served");
            }
        })
    };
    let clients = {
        let (lifecycle, fatal) = (core.lifecycle.clone(), core.fatal.clone());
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

/// Closes all ports as soon as the node fails, because no answer is better than a wrong one.
async fn stop_when_fatal(core: Arc<Core>) {
    tokio::select! {
        biased;
        () = core.lifecycle.reached(Phase::Stopped) => {}
        reason = core.fatal.wait() => {
            tracing::error!(reason, "the node has failed and stops serving");
            if !planted!("doors-left-open-after-failure") {
                core.lifecycle.advance(Phase::Stopped);
            }
        }
    }
}

/// Logs the leader and its term whenever they change.
async fn log_leaders(core: Arc<Core>) {
    let mut leadership = core.group.leadership();
    let mut known = None;
    loop {
        let now = *leadership.borrow_and_update();
        if known != Some((now.term, now.leader)) {
            known = Some((now.term, now.leader));
            tracing::info!(
                node = core.node_id(),
                term = now.term,
                leader = now.leader,
                "the leader or its term changed"
            );
        }
        if leadership.changed().await.is_err() {
            return;
        }
    }
}
