//! Cluster membership.
//!
//! `founding` bootstraps the cluster, after `founders` has asked the other initial members.
//!
//! `joining` makes a node a member, and `roster` remembers the IDs of all past and present members.
//! Operators make membership `changes`, transfer `leadership` and finalize an `upgrade`. The leader
//! makes the same changes automatically for standby nodes (`spares`), and for nodes that restart
//! empty after data damage (`rebuilding`). `comparison` polls the other members for their clocks,
//! disks and state digests, and `replicas` detects divergence from the digests. `numbering` gives a
//! node with an empty disk a new ID, and `applying` has it added without an operator. `zones`
//! keeps the leader in a preferred zone. `contacts` tracks which members can reach each other, and
//! `removal` informs nodes that have missed their own removal.
#![forbid(unsafe_code)]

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
use self::replicas::Divergences;
use self::zones::Tenure;

/// What this node has learned about the other members.
pub struct Members {
    pub(crate) node: Arc<Node>,
    pub(crate) shard: Arc<Shard>,
    /// The nodes that restarted empty because their data was damaged.
    pub rebuilding: Rebuilding,
    /// Which members can reach each other, as they last reported.
    pub contacts: Contacts,
    writer: Arc<Writer>,
    calls: Arc<Calls>,
    /// The members whose state differs from this node's.
    differing: Divergences,
    /// Why this node's last attempt to bootstrap the cluster did not proceed.
    founding_obstacle: Mutex<Option<String>>,
    /// The zone and region that each other member last reported.
    reported_locations: Mutex<BTreeMap<NodeId, Location>>,
    tenure: Tenure,
}

impl Members {
    /// Creates the state of a node that has not heard from any member yet.
    pub fn new(calls: &Arc<Calls>) -> Self {
        Members {
            node: calls.node.clone(),
            shard: calls.shard.clone(),
            rebuilding: Rebuilding::default(),
            contacts: Contacts::default(),
            writer: calls.writer.clone(),
            calls: calls.clone(),
            differing: Divergences::default(),
            founding_obstacle: Mutex::default(),
            reported_locations: Mutex::default(),
            tenure: Tenure::default(),
        }
    }
}
