//! What all calls have in common, whichever service they are for.
//!
//! A `call` has a caller, a trace and a deadline. `access` decides whether the caller may make it,
//! and `audit` records it. The `router` has the leader carry out a mutation, and waits during
//! elections. There, `mutations` hands those of accounts to the write path. `forwardable` says
//! which requests can go to the leader. `telemetry` observes each call, for metrics and traces, for
//! the recent `load` and for the log of `slow_requests`. `shares` limits the rate of realms and
//! callers. `writers` counts the writes of each caller.
#![forbid(unsafe_code)]
#![allow(missing_docs, reason = "only the other layers of a node use this crate")]

pub mod access;
pub mod audit;
pub mod call;
mod cluster_id;
pub mod forwardable;
mod load;
pub mod mutations;
pub mod router;
pub(crate) mod shares;
mod slow_requests;
pub mod telemetry;
mod writers;

use std::sync::Arc;

use holdfast_node_shard::Shard;
use holdfast_node_shard::node::Node;
use holdfast_node_transport::SpanExporter;
use holdfast_node_write::Writer;

use self::audit::Audit;
use self::cluster_id::OwnCluster;
use self::load::Load;
use self::shares::Rates;
use self::slow_requests::SlowRequests;
use self::writers::Writers;

/// What a node needs to carry out a call and to keep a record of it.
pub struct Calls {
    pub node: Arc<Node>,
    pub shard: Arc<Shard>,
    pub writer: Arc<Writer>,
    pub cluster: OwnCluster,
    pub load: Load,
    pub writers: Writers,
    pub rates: Rates,
    pub slow_requests: SlowRequests,
    /// `None`: this node exports no traces.
    pub exporter: Option<SpanExporter>,
    audit: Audit,
}

impl Calls {
    pub fn new(writer: &Arc<Writer>, exporter: Option<SpanExporter>) -> Self {
        Calls {
            node: writer.node.clone(),
            shard: writer.shard.clone(),
            writer: writer.clone(),
            cluster: OwnCluster::new(writer.node.config.cluster.id),
            load: Load::new(),
            writers: Writers::new(writer.node.started_wall),
            rates: Rates::default(),
            slow_requests: SlowRequests::new(writer.node.config.log.slow_request_ms),
            exporter,
            audit: Audit::default(),
        }
    }

    /// The share of requests that this node exports as traces, unless their callers have decided.
    /// `None`: it exports none.
    pub fn sampling_ratio(&self) -> Option<f64> {
        let exporter = self.exporter.as_ref();
        exporter.map(|_| self.node.config.traces.sampling_ratio)
    }
}
