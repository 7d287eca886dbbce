//! The streaming calls: `import`, `export`, `watch`, `state_export` and `personal_data`.
//!
//! Each is a task that fills an `outbox` as fast as its caller reads. They read within the budget
//! for bulk work, which gives requests priority. `watchers` tracks the consumers of change streams.

pub mod changes;
pub mod export;
pub mod import;
mod outbox;
pub mod personal_data;
mod priority;
mod secrets;
pub mod state_export;
pub mod watch;
mod watchers;

use std::sync::Arc;

use crate::Calls;
use holdfast_node_shard::Shard;
use holdfast_node_shard::node::Node;

use self::state_export::RunningBackups;
use self::watchers::Watchers;

/// What the streams of a node share.
pub struct Streams {
    /// The process that serves the streams.
    pub node: Arc<Node>,
    /// The replica that the streams read.
    pub shard: Arc<Shard>,
    /// The state for authorizing and recording calls.
    pub calls: Arc<Calls>,
    /// The named consumers that have a change stream from this node.
    pub watchers: Watchers,
    /// The backups to which this node is sending its state.
    pub running_backups: RunningBackups,
}

impl Streams {
    /// Creates the state of a node without any stream.
    pub fn new(calls: &Arc<Calls>) -> Self {
        Streams {
            node: calls.node.clone(),
            shard: calls.shard.clone(),
            calls: calls.clone(),
            watchers: Watchers::default(),
            running_backups: RunningBackups::default(),
        }
    }
}
