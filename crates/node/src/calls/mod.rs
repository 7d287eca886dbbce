//! What all calls have in common, whichever service they are for.
//!
//! A `call` has a caller, a trace and a deadline. `access` decides whether the caller may make it,
//! and `audit` records it. The `router` has the leader carry out a mutation, and waits during
//! elections. There, `mutations` hands those of accounts to the write path. Any node answers a
//! read, but one that lags asks the leader, too (`leader_reads`). `forwardable` says which requests
//! can go to the leader. `telemetry` observes each call, for metrics and traces, for the recent
//! `load` and for the log of `slow_requests`. `shares` limits the rate of realms and callers.
//! `writers` counts the writes of each caller.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod call;
mod cluster_id;
pub(crate) mod forwardable;
pub(crate) mod leader_reads;
mod load;
pub(crate) mod mutations;
pub(crate) mod router;
pub(crate) mod shares;
mod slow_requests;
pub(crate) mod telemetry;
mod writers;

use std::sync::Arc;

use self::audit::Audit;
use self::cluster_id::OwnCluster;
use self::load::Load;
use self::shares::Rates;
use self::slow_requests::SlowRequests;
use self::writers::Writers;
use crate::node::Node;
use crate::shard::Shard;
use crate::transport::SpanExporter;
use crate::write::Writer;

/// What a node needs to carry out a call and to keep a record of it.
pub(crate) struct Calls {
    pub(crate) node: Arc<Node>,
    pub(crate) shard: Arc<Shard>,
    pub(crate) writer: Arc<Writer>,
    pub(crate) cluster: OwnCluster,
    pub(crate) load: Load,
    pub(crate) writers: Writers,
    pub(crate) rates: Rates,
    pub(crate) slow_requests: SlowRequests,
    /// `None`: this node exports no traces.
    pub(crate) exporter: Option<SpanExporter>,
    audit: Audit,
}

impl Calls {
    pub(crate) fn new(writer: &Arc<Writer>, exporter: Option<SpanExporter>) -> Self {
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
    pub(crate) fn sampling_ratio(&self) -> Option<f64> {
        let exporter = self.exporter.as_ref();
        exporter.map(|_| self.node.config.traces.sampling_ratio)
    }
}
