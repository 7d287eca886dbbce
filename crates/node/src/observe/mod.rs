//! What a node tells operators and load balancers.
//!
//! `measuring` keeps alarms and `gauges` up to date, also those about members that lag
//! (`stragglers`). `health` tells clients whether to use this node. `status` describes it, and
//! `overview` all members, for the console and `holdfast top`. `log_level` changes the log while
//! the node runs. The overview also has recent `events`, and what the `process` uses.

mod events;
mod gauges;
pub(crate) mod health;
pub(crate) mod log_level;
pub(crate) mod logs;
pub(crate) mod measuring;
pub(crate) mod overview;
mod process;
mod realms;
pub(crate) mod status;
mod stragglers;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use holdfast_wire::v1;
use parking_lot::Mutex;

use self::log_level::LogLevel;
use crate::base::alarms::Alarms;
use crate::calls::Calls;
use crate::duties::backups::Backups;
use crate::duties::privacy::Privacy;
use crate::duties::runner::Duties;
use crate::members::Members;
use crate::node::Node;
use crate::shard::Shard;
use crate::streams::Streams;
use crate::write::Writer;

/// All parts of a node, and what an operator should know about them.
pub(crate) struct Observer {
    pub(crate) node: Arc<Node>,
    pub(crate) shard: Arc<Shard>,
    pub(crate) writer: Arc<Writer>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) members: Arc<Members>,
    pub(crate) streams: Arc<Streams>,
    pub(crate) backups: Arc<Backups>,
    pub(crate) privacy: Arc<Privacy>,
    pub(crate) duties: Duties,
    /// How far back the logs reach, as [`logs`] has last measured it.
    pub(crate) logs: Mutex<Vec<v1::LogReach>>,
    pub(crate) alarms: Alarms,
    pub(crate) measured: Mutex<measuring::Measured>,
    pub(crate) log_level: LogLevel,
    /// Whether the state has been current at some time since the start.
    pub(crate) has_caught_up: AtomicBool,
}
