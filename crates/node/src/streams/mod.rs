//! Calls that last as long as their callers want: `import`, `export`, `watch`, `state_export` and
//! `personal_data`.
//!
//! Each is a task that fills an `outbox` as fast as its caller reads. They read within the
//! budget, which lets requests go first. `watchers` knows who follows the changes.

pub(crate) mod changes;
pub(crate) mod export;
pub(crate) mod import;
mod outbox;
mod pace;
pub(crate) mod personal_data;
mod secrets;
pub(crate) mod state_export;
pub(crate) mod watch;
mod watchers;

use std::sync::Arc;

use self::state_export::RunningBackups;
use self::watchers::Watchers;
use crate::calls::Calls;
use crate::node::Node;
use crate::shard::Shard;

/// What the streams of a node share.
pub(crate) struct Streams {
    pub(crate) node: Arc<Node>,
    pub(crate) shard: Arc<Shard>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) watchers: Watchers,
    pub(crate) running_backups: RunningBackups,
}

impl Streams {
    pub(crate) fn new(calls: &Arc<Calls>) -> Self {
        Streams {
            node: calls.node.clone(),
            shard: calls.shard.clone(),
            calls: calls.clone(),
            watchers: Watchers::default(),
            running_backups: RunningBackups::default(),
        }
    }
}
