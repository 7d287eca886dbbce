//! The state of the process and its host, independent of the data that it serves.

use std::sync::Arc;

use holdfast_consensus::FatalSink;
use holdfast_markers::{planted, reached};
use holdfast_node_base::admission::Admission;
use holdfast_node_base::budget::Budget;
use holdfast_node_base::clock::ClockGuard;
use holdfast_node_base::config::Config;
use holdfast_node_base::disk::DiskGuard;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::lifecycle::{Lifecycle, Phase, TaskTracker};
use holdfast_node_base::steady_time::SteadyTime;
use holdfast_node_base::transport::Tls;
use holdfast_node_base::transport::peers::Peers;
use holdfast_types::{Clock, ClusterId, Millis, NodeId};
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use tokio::sync::Notify;
use tokio::time::Instant;

/// The settings of a node, its guards and its connections.
pub struct Node {
    /// The validated settings.
    pub config: Config,
    /// The local wall clock.
    pub clock: Arc<dyn Clock>,
    /// Tracks whether the local clock agrees with the peers' clocks.
    pub clock_guard: ClockGuard,
    /// The wall-clock time with large jumps filtered out.
    pub steady_time: SteadyTime,
    /// Tracks whether the disks have space for more data.
    pub disk: DiskGuard,
    /// The permits that limit concurrent calls and their memory.
    pub admission: Admission,
    /// Throttles background work in favour of requests.
    pub budget: Arc<Budget>,
    /// Receives the errors after which the node must stop.
    pub fatal: FatalSink,
    /// The node's phase, from starting to stopped.
    pub lifecycle: Lifecycle,
    /// The running tasks that a shutdown waits for.
    pub tasks: TaskTracker,
    /// The connections to other nodes.
    pub peers: Peers,
    /// The certificates. `None`: the node runs without TLS.
    pub tls: Option<Tls>,
    /// Notified to reload the certificate files immediately.
    pub read_certificates: Notify,
    /// When the node started, on the monotonic clock.
    pub started: Instant,
    /// When the node started, on the wall clock.
    pub started_wall: Millis,
}

impl Node {
    /// Creates the state of a starting node, and starts its threads for bulk work.
    pub fn new(config: Config, clock: Arc<dyn Clock>, tls: Option<Tls>, fatal: FatalSink) -> Self {
        let message_bytes_max = config.limits.max_message_bytes + 64 * 1024;
        let tasks = TaskTracker::default();
        Node {
            budget: Arc::new(Budget::start(config.limits.worker_threads, tasks.clone())),
            clock_guard: ClockGuard::new(config.limits.clock_offset_ms_max),
            steady_time: SteadyTime::default(),
            disk: DiskGuard::new(&config.disk),
            admission: Admission::new(&config.limits),
            fatal,
            lifecycle: Lifecycle::default(),
            tasks,
            peers: Peers::new(
                config.cluster_id(),
                config.node.id,
                tls.clone(),
                message_bytes_max,
            ),
            tls,
            read_certificates: Notify::new(),
            started: Instant::now(),
            started_wall: clock.now(),
            clock,
            config,
        }
    }

    /// This node's ID.
    pub fn id(&self) -> NodeId {
        self.config.node.id
    }

    /// The ID of this node's cluster.
    pub fn cluster_id(&self) -> ClusterId {
        self.config.cluster_id()
    }

    /// Returns `result`, unless the node has failed: then no result can be trusted.
    pub fn unless_failed<T>(&self, result: Result<T, Failure>) -> Result<T, Failure> {
        match self.failure() {
            Some(health_failure) => Err(health_failure),
            None => result,
        }
    }

    /// The failure of every call after a fatal error. `None` until then.
    pub(crate) fn failure(&self) -> Option<Failure> {
        if !self.fatal.has_failed() || planted!("doors-left-open-after-failure") {
            return None;
        }
        reached!("core.silent-after-failure");
        let why = "this node has failed and is shutting down. The outcome of this call is unknown; retry on another node";
        let health_failure = Problem::new(Reason::NodeNotServing, why).outcome(OutcomeView::Unknown);
        Some(health_failure.into())
    }

    /// Rejects requests that add data while this node's disk is nearly full, or the disks of too
    /// many other members are.
    pub fn require_disk_space(&self) -> Result<(), Failure> {
        if self.disk.nearly_full() || self.disk.quorum_nearly_full() {
            reached!("disk.growth-refused");
            return Err(Failure::new(
                Reason::DiskFull,
                "the disk of the leader, or of too many other nodes, is nearly full: new accounts and new items are refused until \
                 there is space again; reads, updates and deletes still work",
            ));
        }
        Ok(())
    }

    /// Rejects forwarded requests once this node is stopping, so that the sender waits for the next
    /// leader. A draining node accepts them: if it still leads after trying to transfer leadership,
    /// there may be no other node that can.
    pub fn require_not_stopping(&self) -> Result<(), Failure> {
        if self.lifecycle.phase() >= Phase::Stopping {
            return Err(stopping_error());
        }
        Ok(())
    }

    /// The first 8 bytes of the cluster ID, which identify the cluster in consistency tokens.
    pub fn cluster_id_prefix(&self) -> [u8; 8] {
        let mut cluster = [0; 8];
        cluster.copy_from_slice(&self.cluster_id().0.as_bytes()[..8]);
        cluster
    }
}

/// The failure of a call that arrives while the node stops.
pub(crate) fn stopping_error() -> Failure {
    reached!("core.turned-away");
    Failure::new(Reason::NodeNotServing, "this node is stopping; use another node")
}
