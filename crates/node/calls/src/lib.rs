//! The handling that all calls share, whichever service they are for.
//!
//! A `call` has a caller, a trace and a deadline. `access` authorizes it, and `audit` records it.
//! The `router` sends a mutation to the leader, and waits during elections. On the leader,
//! `mutations` passes account mutations to the write path. `forwardable` lists the requests that
//! can be forwarded. `telemetry` observes each call, for metrics, traces, the recent `load` and the
//! log of `slow_requests`. `rate_limits` limits the request rate of realms and callers. `writers`
//! counts the writes of each caller.
//!
//! `members` and `streams` build on all that: the cluster's membership, and the streaming calls.
#![forbid(unsafe_code)]

pub mod access;
pub mod audit;
pub mod call;
mod cluster_id;
pub mod forwardable;
mod load;
pub mod members;
pub mod mutations;
pub(crate) mod rate_limits;
pub mod router;
pub mod session_scans;
mod slow_requests;
pub mod streams;
pub mod telemetry;
mod writers;

use std::sync::Arc;

use holdfast_node_base::transport::SpanExporter;
use holdfast_node_shard::Shard;
use holdfast_node_shard::node::Node;
use holdfast_node_shard::write::Writer;

use self::audit::Audit;
use self::cluster_id::OwnClusterId;
use self::load::CallCounters;
use self::rate_limits::RateLimiter;
use self::slow_requests::SlowRequests;
use self::writers::WriteCountsByCaller;

/// The state that a node needs to execute and record calls.
pub struct Calls {
    /// The process that serves the calls.
    pub node: Arc<Node>,
    /// The replica that the calls read.
    pub shard: Arc<Shard>,
    /// The write path, used while this node leads.
    pub writer: Arc<Writer>,
    /// Checks the cluster ID that a client expects.
    pub cluster: OwnClusterId,
    /// The rates and latencies of recent calls.
    pub load: CallCounters,
    /// The recent writes of each caller.
    pub writers: WriteCountsByCaller,
    /// The rate limiters of realms and callers.
    pub rates: RateLimiter,
    /// The most recent slow requests.
    pub slow_requests: SlowRequests,
    /// The exporter of spans. `None`: this node exports no traces.
    pub exporter: Option<SpanExporter>,
    audit: Audit,
}

impl Calls {
    /// Creates the state for a node with this write path.
    pub fn new(writer: &Arc<Writer>, exporter: Option<SpanExporter>) -> Self {
        Calls {
            node: writer.node.clone(),
            shard: writer.shard.clone(),
            writer: writer.clone(),
            cluster: OwnClusterId::new(writer.node.config.cluster.id),
            load: CallCounters::new(),
            writers: WriteCountsByCaller::new(writer.node.started_wall),
            rates: RateLimiter::default(),
            slow_requests: SlowRequests::new(writer.node.config.log.slow_request_ms),
            exporter,
            audit: Audit::default(),
        }
    }

    /// The fraction of requests that this node exports as traces, unless their callers have
    /// decided. `None`: it exports none.
    pub fn sampling_ratio(&self) -> Option<f64> {
        let exporter = self.exporter.as_ref();
        exporter.map(|_| self.node.config.traces.sampling_ratio)
    }
}
