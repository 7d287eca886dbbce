//! What a node tells operators and load balancers.
//!
//! `measuring` keeps alarms and `gauges` up to date, also those about members that lag
//! (`stragglers`). `health` tells clients whether to use this node. `status` describes it, and
//! `overview` all members, for the console and `holdfast top`. `log_level` changes the log while
//! the node runs. The overview also has recent `events`, and what the `process` uses.
#![forbid(unsafe_code)]
#![allow(missing_docs, reason = "only the other layers of a node use this crate")]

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

use holdfast_node_base::alarms::Alarms;
use holdfast_node_calls::Calls;
use holdfast_node_duties::backups::Backups;
use holdfast_node_duties::privacy::Privacy;
use holdfast_node_duties::runner::Duties;
use holdfast_node_members::Members;
use holdfast_node_shard::Shard;
use holdfast_node_shard::node::Node;
use holdfast_node_streams::Streams;
use holdfast_node_write::Writer;
use holdfast_wire::v1;
use parking_lot::Mutex;

use self::log_level::LogLevel;

/// All parts of a node, and what an operator should know about them.
pub struct Observer {
    pub node: Arc<Node>,
    pub shard: Arc<Shard>,
    pub writer: Arc<Writer>,
    pub calls: Arc<Calls>,
    pub members: Arc<Members>,
    pub streams: Arc<Streams>,
    pub backups: Arc<Backups>,
    pub privacy: Arc<Privacy>,
    pub duties: Duties,
    /// How far back the logs reach, as [`logs`] has last measured it.
    pub logs: Mutex<Vec<v1::LogReach>>,
    pub alarms: Alarms,
    pub measured: Mutex<measuring::Measured>,
    pub log_level: LogLevel,
    /// Whether the state has been current at some time since the start.
    pub has_caught_up: AtomicBool,
}
