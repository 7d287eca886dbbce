//! Starts a node, and shuts it down without errors for its clients.
//!
//! Start:
//! 1. Find out the node's ID, and bind the ports, so that a port in use is reported early.
//! 2. Start consensus on the engine. It checks which node the data directory belongs to, and
//!    completes what a crash interrupted.
//! 3. Serve requests.
//! 4. Start the background tasks.
//! 5. Bootstrap the cluster, if it does not exist yet.
//!
//! Shutdown:
//! 1. Transfer leadership.
//! 2. Tell load balancers that this node is leaving, and tell clients to connect to another node
//!    (HTTP/2's GOAWAY). Answer requests that still arrive, for a limited time.
//! 3. Finish the work in progress.
//! 4. Stop consensus and close the other ports.
//! 5. Archive the rest of the ledger and the log.
//! 6. Send the last traces.
//!
//! A node that has failed stops immediately instead, because nothing may be acknowledged after a
//! failed sync.

mod ports;

use std::sync::Arc;
use std::time::Duration;

use holdfast_consensus::{ConsensusConfig, FailStop, FatalSink, Group, LogWriter};
use holdfast_markers::{crash_point, planted, reached};
use holdfast_node_base::alarms::Alarms;
use holdfast_node_base::config::Config;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_base::metric_definitions::UP_INFO;
use holdfast_node_base::transport::start_error::StartError;
use holdfast_node_base::transport::{self, Health, Probe, Readiness, SpanExporter, Tls};
use holdfast_node_calls::members::leadership::try_step_down;
use holdfast_node_calls::members::rebuilding::DamagedData;
use holdfast_node_calls::members::{Members, bootstrap, joining, node_id};
use holdfast_node_calls::streams::Streams;
use holdfast_node_calls::{Calls, audit};
use holdfast_node_duties::backups::Backups;
use holdfast_node_duties::observe::Observer;
use holdfast_node_duties::observe::health::NodeProbe;
use holdfast_node_duties::observe::log_level::LogLevel;
use holdfast_node_duties::privacy::Privacy;
use holdfast_node_duties::runner::Tasks;
use holdfast_node_duties::{certificates, stopping};
use holdfast_node_shard::Shard;
use holdfast_node_shard::node::Node;
use holdfast_node_shard::write::Writer;
use holdfast_storage::engine::Engine;
use holdfast_types::{Clock, NodeId, former_ids};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::ports::{Listeners, Servers, serve};

/// How long a shutdown waits for another node to take over leadership.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a shutdown waits for clients to disconnect. A client that watches this node's health,
/// or has not sent anything yet, uses all of this time.
const CLIENT_DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a shutdown waits for work in progress.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a shutdown waits until the last records of the audit log are stored.
const AUDIT_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a shutdown waits for the other nodes' connections to close.
const PEER_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The final log archiving ends at the latest this long after the shutdown began. The earlier
/// shutdown steps take at most 23 s, and the later ones 4 s. The systemd unit and the Helm chart
/// allow 60 s in all.
const ARCHIVE_DEADLINE: Duration = Duration::from_secs(50);
/// How long a shutdown waits for the last traces to be sent to the collector.
const TRACE_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a read replica measures its staleness, in milliseconds. A read that tolerates one
/// second of staleness then needs no round trip to the leader, however far away that is.
const STALENESS_PROBE_INTERVAL_MS: u64 = 250;

/// A running node.
///
/// Dropping the handle does not stop the node. Killing the process does, or killing the node in a
/// simulation, and both are always safe.
pub struct NodeHandle {
    observer: Arc<Observer>,
    background: Mutex<Vec<JoinHandle<()>>>,
    /// The ports for clients and operators, which close when the node begins to stop.
    public: Mutex<Vec<JoinHandle<()>>>,
    /// The ports for other nodes and monitoring, which stay open until the node has stopped.
    internal: Mutex<Vec<JoinHandle<()>>>,
}

/// Starts a node on an engine. The node serves when this returns, but requests wait until it has
/// recovered and there is a leader.
///
/// # Errors
/// If the node must not run: see [`StartError`].
pub async fn start(
    mut config: Config,
    engine: Arc<dyn Engine>,
    clock: Arc<dyn Clock>,
) -> Result<NodeHandle, StartError> {
    config.validate().map_err(StartError::Config)?;
    transport::install_recorder();
    let tls = certificates::load(&config)?;
    let configured_id = config.node.id;
    Box::pin(node_id::choose_node_id(&mut config, &*engine, tls.as_ref())).await?;
    let exporter = SpanExporter::start(&config)?;
    let listeners = Listeners::bind(&config, tls.as_ref()).await?;
    let addresses = listeners.addresses();

    let fatal = FatalSink::new();
    let engine: Arc<dyn Engine> = Arc::new(FailStop::new(engine, fatal.clone()));
    let group = start_consensus(&config, tls.as_ref(), &engine, &fatal).await?;
    let node = Arc::new(Node::new(config, clock, tls, fatal));
    let observer = build_layers(Shard::new(node, group, engine), exporter);
    if observer.node.id() != configured_id {
        let former = former_ids(observer.node.id());
        observer.members.rebuilding.set_former_ids(former);
    }

    let health = Health::default();
    let Servers { public, mut internal } = serve(&observer, listeners, &health);
    internal.push(tokio::spawn(stop_when_fatal(observer.node.clone())));
    Box::pin(stopping::withdraw_stop_record_at_start(&observer.shard)).await;
    Box::pin(holdfast_node_duties::fence::check_at_start(&observer.shard)).await;
    let mut background = holdfast_node_duties::background::start(&observer, &health);
    if let Err(error) = Box::pin(bootstrap::try_bootstrap_at_start(&observer.shard)).await {
        observer.node.lifecycle.advance(Phase::Stopped);
        observer.shard.group.shutdown().await;
        return Err(error);
    }
    let joined = Box::pin(bootstrap::wait_until_joined(observer.members.clone()));
    background.push(tokio::spawn(observer.node.fatal.clone().guard("joining", joined)));
    background.push(tokio::spawn(log_leader_changes(observer.shard.clone())));
    let node = observer.node.id();
    metrics::gauge!(UP_INFO, "version" => env!("CARGO_PKG_VERSION"), "node" => node.to_string()).set(1);
    tracing::info!(
        node,
        cluster = %observer.node.cluster_id(),
        client = %addresses.client,
        admin = %addresses.admin,
        peer = %addresses.peer,
        metrics = %addresses.metrics,
        "the node has started"
    );
    Ok(NodeHandle {
        observer,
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

/// Builds the layers of a node from the bottom up.
fn build_layers(shard: Shard, exporter: Option<SpanExporter>) -> Arc<Observer> {
    let shard = Arc::new(shard);
    let writer = Arc::new(Writer::new(&shard));
    let calls = Arc::new(Calls::new(&writer, exporter));
    let streams = Arc::new(Streams::new(&calls));
    Arc::new(Observer {
        node: shard.node.clone(),
        members: Arc::new(Members::new(&calls)),
        backups: Arc::new(Backups::new(&streams)),
        privacy: Arc::new(Privacy::new(&writer)),
        duties: Tasks::default(),
        logs: Default::default(),
        alarms: Alarms::default(),
        measured: Default::default(),
        has_caught_up: false.into(),
        log_level: LogLevel::new(&shard.node.config.log.level),
        shard,
        writer,
        calls,
        streams,
    })
}

impl NodeHandle {
    /// The node's Raft group. Tests use it to compare replicas.
    pub fn group(&self) -> &Group {
        &self.observer.shard.group
    }

    /// For tests: makes the next rounds of all background tasks fail, or lets them succeed again.
    #[doc(hidden)]
    pub fn inject_background_task_failure(&self, is_planted: bool) {
        self.observer.duties.inject_failure(is_planted);
    }

    /// Waits until the node fails, and returns the reason. The caller should then end the process.
    pub async fn wait_fatal(&self) -> String {
        self.observer.node.fatal.wait().await
    }

    /// Whether clients should use this node now, as `/readyz` says.
    pub fn is_ready(&self) -> bool {
        NodeProbe::new(&self.observer).readiness() == Readiness::Ready
    }

    /// Whether the node has stored any part of a Raft log.
    pub fn has_data(&self) -> bool {
        joining::has_data(&self.observer.shard)
    }

    /// Reads the certificate files again now, instead of within the next seconds. New connections
    /// use them. If they cannot be used, the node keeps the earlier ones and raises an alarm.
    pub fn read_certificates(&self) {
        self.observer.node.read_certificates.notify_one();
    }

    /// Installs the function with which operators change the log level of the process. The function
    /// gets a level as in the setting `log.level`, and returns an error if it cannot use it.
    pub fn install_log_level_setter(
        &self,
        change: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static,
    ) {
        self.observer.log_level.install_setter(Box::new(change));
    }

    /// Tells the node that it was rebuilt because its data was damaged, and which IDs it had
    /// before, oldest first. The leader then gives it the vote of its former ID. Only the first
    /// call has an effect.
    pub fn mark_as_rebuilt(&self, former_ids: Vec<NodeId>) {
        self.observer.members.rebuilding.set_former_ids(former_ids);
    }

    /// Tells a rebuilt node about the damaged data that is still on its disk. `None` means that
    /// there is none.
    pub fn report_damaged_data(&self, damaged: Option<DamagedData>) {
        self.observer.members.rebuilding.set_damaged_data(damaged);
    }

    /// Shuts the node down cleanly. It is safe to call this more than once: a later call does what
    /// is left to do.
    pub async fn shutdown(&self) {
        let (observer, began) = (&self.observer, Instant::now());
        if observer.node.fatal.reason().is_none() {
            try_step_down(&observer.shard, began + LEADER_TRANSFER_TIMEOUT).await;
            crash_point!("stop.handed-over").await;
        }
        observer.node.lifecycle.advance(Phase::Stopping);
        if observer.node.fatal.reason().is_none() {
            // Clients that do not disconnect (a watch stream, a dead client) keep their connections
            // until the end of the shutdown.
            let staying = wait_for_servers(take_tasks(&self.public), CLIENT_DISCONNECT_TIMEOUT).await;
            add_tasks(&self.public, staying);
            let left = observer.node.tasks.idle(Deadline::after(DRAIN_TIMEOUT)).await;
            crash_point!("stop.drained").await;
            if left > 0 {
                reached!("stop.work-left");
                tracing::warn!(
                    left,
                    "some requests did not finish in time; their callers see an unknown outcome"
                );
            }
            drop(tokio::time::timeout(AUDIT_FLUSH_TIMEOUT, audit::flush(&observer.calls)).await);
            stopping::wait_for_confirmed_state(&observer.shard).await;
        }
        observer.node.lifecycle.advance(Phase::Stopped);
        for task in take_tasks(&self.background) {
            task.abort();
        }
        observer.shard.group.shutdown().await;
        crash_point!("stop.left-the-group").await;
        let mut servers = take_tasks(&self.public);
        servers.extend(take_tasks(&self.internal));
        for server in wait_for_servers(servers, PEER_CLOSE_TIMEOUT).await {
            server.abort();
        }
        if observer.node.fatal.reason().is_none() {
            let deadline = began + ARCHIVE_DEADLINE;
            Box::pin(stopping::archive_remaining_log(
                &observer.shard,
                &observer.backups,
                deadline,
            ))
            .await;
        }
        if let Some(exporter) = &observer.calls.exporter {
            exporter.finish(TRACE_FLUSH_TIMEOUT).await;
        }
        tracing::info!(node = observer.node.id(), "the node has stopped");
    }
}

fn take_tasks(tasks: &Mutex<Vec<JoinHandle<()>>>) -> Vec<JoinHandle<()>> {
    std::mem::take(&mut *tasks.lock())
}

fn add_tasks(tasks: &Mutex<Vec<JoinHandle<()>>>, more: Vec<JoinHandle<()>>) {
    tasks.lock().extend(more);
}

/// Waits at most `within` for the servers to end. Returns those that have not.
async fn wait_for_servers(servers: Vec<JoinHandle<()>>, within: Duration) -> Vec<JoinHandle<()>> {
    let deadline = Deadline::after(within);
    let mut left = Vec::new();
    for mut server in servers {
        if tokio::time::timeout(deadline.remaining(), &mut server)
            .await
            .is_err()
        {
            left.push(server);
        }
    }
    left
}

fn consensus_config(config: &Config, tls: Option<&Tls>) -> ConsensusConfig {
    let usual = ConsensusConfig::new(config.cluster_id(), config.node.id);
    ConsensusConfig {
        location: config.location(),
        compresses_between_regions: config.cluster.compress_between_regions,
        staleness_probe_ms: match config.node.read_replica {
            true => STALENESS_PROBE_INTERVAL_MS,
            false => usual.staleness_probe_ms,
        },
        tls: tls.and_then(Tls::for_peers),
        heartbeat_interval_ms: config.raft.heartbeat_ms,
        election_timeout_ms_min: config.raft.election_timeout_ms_min,
        election_timeout_ms_max: config.raft.election_timeout_ms_max,
        log_entries_kept: config.history.log_entries / 20,
        log_entries_kept_max: config.history.log_entries,
        // The storage engine gets half of the memory budget, and uses a quarter of that for
        // memtables. This threshold is below the engine's own, which is 7/8 of the memtable space.
        flush_bytes: (config.limits.memory_budget_mib << 20) / 8 * 3 / 4,
        log_disk_free_bytes_min: config.disk.reserve_mib * 1024 * 1024 * 2,
        is_log_archived: config.backup.is_some(),
        log_cache_bytes: config.limits.free_bytes() / 16,
        hot_rows_bytes: config.limits.row_cache_bytes(),
        ..usual
    }
}

/// Closes all ports as soon as the node fails, because no answer is better than a wrong one.
async fn stop_when_fatal(node: Arc<Node>) {
    tokio::select! {
        biased;
        () = node.lifecycle.reached(Phase::Stopped) => {}
        reason = node.fatal.wait() => {
            tracing::error!(reason, "the node has failed and stops serving");
            if !planted!("doors-left-open-after-failure") {
                node.lifecycle.advance(Phase::Stopped);
            }
        }
    }
}

/// Logs the leader and its term whenever they change.
async fn log_leader_changes(shard: Arc<Shard>) {
    let mut leadership = shard.group.leadership();
    let mut known = None;
    loop {
        let now = *leadership.borrow_and_update();
        if known != Some((now.term, now.leader)) {
            known = Some((now.term, now.leader));
            tracing::info!(
                node = shard.node.id(),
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
