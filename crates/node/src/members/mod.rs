//! The members of the cluster.
//!
//! `joining` makes a node a member, and `roster` remembers the ids of all that ever were. Operators
//! make `changes` of the members, move the `leadership` and finish an `upgrade`. The leader makes
//! the same changes by itself for `spares`, and for nodes that began again because their data was
//! damaged (`rebuilding`). `comparison` asks the others about their clocks, disks and states, and
//! `replicas` judges the states.

mod changes;
pub(crate) mod comparison;
pub(crate) mod joining;
pub(crate) mod leadership;
pub(crate) mod messages;
pub(crate) mod overviews;
pub(crate) mod rebuilding;
pub(crate) mod refusals;
pub(crate) mod replicas;
pub(crate) mod roster;
pub(crate) mod spares;
mod upgrade;

use std::sync::Arc;

use self::rebuilding::Rebuilding;
use self::replicas::Differing;
use crate::calls::Calls;
use crate::node::Node;
use crate::shard::Shard;
use crate::write::Writer;

/// What this node has learned about the other members.
pub(crate) struct Members {
    pub(crate) node: Arc<Node>,
    pub(crate) shard: Arc<Shard>,
    /// The nodes that began again because their data was damaged.
    pub(crate) rebuilding: Rebuilding,
    writer: Arc<Writer>,
    calls: Arc<Calls>,
    /// The members whose state differs from this node's.
    differing: Differing,
}

impl Members {
    pub(crate) fn new(calls: &Arc<Calls>) -> Self {
        Members {
            node: calls.node.clone(),
            shard: calls.shard.clone(),
            rebuilding: Rebuilding::default(),
            writer: calls.writer.clone(),
            calls: calls.clone(),
            differing: Differing::default(),
        }
    }
}
