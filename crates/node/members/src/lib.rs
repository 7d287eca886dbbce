//! The members of the cluster.
//!
//! `founding` creates the cluster, after `founders` has asked the other nodes.
//!
//! `joining` makes a node a member, and `roster` remembers the ids of all that ever were. Operators
//! make `changes` of the members, move the `leadership` and finish an `upgrade`. The leader makes
//! the same changes by itself for `spares`, and for nodes that began again because their data was
//! damaged (`rebuilding`). `comparison` asks the others about their clocks, disks and states, and
//! `replicas` judges the states. `numbering` gives a node with an empty disk a new id, `applying`
//! has it added without an operator, and `zones` keeps the leader in a preferred zone.
//! `contacts` knows who can call whom, and `removal` reaches nodes that have missed theirs.
#![forbid(unsafe_code)]
#![allow(missing_docs, reason = "only the other layers of a node use this crate")]

pub mod applying;
mod changes;
pub mod comparison;
pub mod contacts;
pub mod fitness;
mod founders;
pub mod founding;
pub mod joining;
pub mod leadership;
pub mod messages;
pub mod numbering;
pub mod overviews;
pub mod rebuilding;
pub mod refusals;
pub mod removal;
pub mod replicas;
pub mod roster;
pub mod spares;
mod upgrade;
pub mod zones;

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_node_calls::Calls;
use holdfast_node_shard::Shard;
use holdfast_node_shard::node::Node;
use holdfast_node_write::Writer;
use holdfast_types::{Location, NodeId};
use parking_lot::Mutex;

use self::contacts::Contacts;
use self::rebuilding::Rebuilding;
use self::replicas::Differing;
use self::zones::Tenure;

/// What this node has learned about the other members.
pub struct Members {
    pub(crate) node: Arc<Node>,
    pub(crate) shard: Arc<Shard>,
    /// The nodes that began again because their data was damaged.
    pub rebuilding: Rebuilding,
    pub contacts: Contacts,
    writer: Arc<Writer>,
    calls: Arc<Calls>,
    /// The members whose state differs from this node's.
    differing: Differing,
    /// Why this node did not create the cluster when it last tried.
    founding_obstacle: Mutex<Option<String>>,
    /// Where the other members have last said that they run.
    reported_locations: Mutex<BTreeMap<NodeId, Location>>,
    tenure: Tenure,
}

impl Members {
    pub fn new(calls: &Arc<Calls>) -> Self {
        Members {
            node: calls.node.clone(),
            shard: calls.shard.clone(),
            rebuilding: Rebuilding::default(),
            contacts: Contacts::default(),
            writer: calls.writer.clone(),
            calls: calls.clone(),
            differing: Differing::default(),
            founding_obstacle: Mutex::default(),
            reported_locations: Mutex::default(),
            tenure: Tenure::default(),
        }
    }
}
