//! Observability: what a node reports to operators and load balancers.
//!
//! `measuring` keeps alarms and `gauges` up to date, also those about members that lag
//! (`stragglers`). `health` tells clients whether to use this node. `status` describes it, and
//! `overview` all members, for the console and `holdfast top`. `log_level` changes the log while
//! the node runs. The overview also has recent `events`, and what the `process` uses.

mod events;
mod gauges;
pub mod health;
pub mod log_level;
pub mod logs;
pub mod measuring;
pub mod overview;
mod process;
mod realms;
pub mod status;
mod stragglers;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::backups::Backups;
use crate::privacy::Privacy;
use crate::runner::Tasks;
use holdfast_node_base::alarms::Alarms;
use holdfast_node_calls::Calls;
use holdfast_node_calls::members::Members;
use holdfast_node_calls::streams::Streams;
use holdfast_node_shard::Shard;
use holdfast_node_shard::node::Node;
use holdfast_node_shard::write::Writer;
use holdfast_wire::v1;
use parking_lot::Mutex;

use self::log_level::LogLevel;

/// Handles to all layers of a node, and the state for observing them.
pub struct Observer {
    /// The process and its host.
    pub node: Arc<Node>,
    /// This node's replica.
    pub shard: Arc<Shard>,
    /// The write path.
    pub writer: Arc<Writer>,
    /// The load and the slow requests of recent calls.
    pub calls: Arc<Calls>,
    /// What this node knows about the other members.
    pub members: Arc<Members>,
    /// The running streams.
    pub streams: Arc<Streams>,
    /// The state of scheduled backups and of the log archive.
    pub backups: Arc<Backups>,
    /// The progress of erasures and key rotations.
    pub privacy: Arc<Privacy>,
    /// The background tasks.
    pub duties: Tasks,
    /// The age of the oldest records in the change log and the audit log, as [`logs`] last measured
    /// it.
    pub logs: Mutex<Vec<v1::LogReach>>,
    /// The active alarms.
    pub alarms: Alarms,
    /// The latest measurements for the overview.
    pub measured: Mutex<measuring::OverviewData>,
    /// The current log level, and the means to change it.
    pub log_level: LogLevel,
    /// Whether this replica has been up to date at some time since the start.
    pub has_caught_up: AtomicBool,
}
