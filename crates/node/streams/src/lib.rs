//! Calls that last as long as their callers want: `import`, `export`, `watch`, `state_export` and
//! `personal_data`.
//!
//! Each is a task that fills an `outbox` as fast as its caller reads. They read within the
//! budget, which lets requests go first. `watchers` knows who follows the changes.
#![forbid(unsafe_code)]
#![allow(missing_docs, reason = "only the other layers of a node use this crate")]

pub mod changes;
pub mod export;
pub mod import;
mod outbox;
mod pace;
pub mod personal_data;
mod secrets;
pub mod state_export;
pub mod watch;
mod watchers;

use std::sync::Arc;

use holdfast_node_calls::Calls;
use holdfast_node_shard::Shard;
use holdfast_node_shard::node::Node;

use self::state_export::RunningBackups;
use self::watchers::Watchers;

/// What the streams of a node share.
pub struct Streams {
    pub node: Arc<Node>,
    pub shard: Arc<Shard>,
    pub calls: Arc<Calls>,
    pub watchers: Watchers,
    pub running_backups: RunningBackups,
}

impl Streams {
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
