//! Cluster membership.
//!
//! `bootstrap` creates the cluster, after `initial_members` has polled the other initial members.
//!
//! `joining` makes a node a member, and `roster` remembers the IDs of all past and present members.
//! Operators make membership `changes`, transfer `leadership` and finalize an `upgrade`. The leader
//! makes the same changes automatically for `standbys`, and for nodes that restart empty after data
//! damage (`rebuilding`). `polling` asks the other members for their clocks, disks and state
//! digests, and `divergence` compares the digests. `node_id` gives a node with an empty disk a new
//! ID, and `auto_join` has it added without an operator. `zones` keeps the leader in a preferred
//! zone. `reachability` tracks which members can reach each other, and `removal` informs nodes that
//! have missed their own removal. `floor` raises a cluster of an old release after a full stop.

pub mod auto_join;
pub mod bootstrap;
mod changes;
pub mod divergence;
pub mod fitness;
pub mod floor;
mod initial_members;
pub mod joining;
pub mod leadership;
pub mod messages;
pub mod node_id;
pub mod overviews;
pub mod polling;
pub mod reachability;
pub mod rebuilding;
pub mod refusals;
pub mod removal;
pub mod roster;
pub mod standbys;
mod upgrade;
pub mod zones;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::Calls;
use holdfast_node_shard::Shard;
use holdfast_node_shard::node::Node;
use holdfast_node_shard::write::Writer;
use holdfast_types::{Location, NodeId};
use parking_lot::Mutex;

use self::divergence::Divergences;
use self::reachability::Reachability;
use self::rebuilding::RebuildState;
use self::zones::LeaderHistory;

/// What this node has learned about the other members.
pub struct Members {
    pub(crate) node: Arc<Node>,
    pub(crate) shard: Arc<Shard>,
    /// The nodes that restarted empty because their data was damaged.
    pub rebuilding: RebuildState,
    /// Which members can reach each other, as they last reported.
    pub contacts: Reachability,
    writer: Arc<Writer>,
    calls: Arc<Calls>,
    /// The members whose state differs from this node's.
    differing: Divergences,
    /// Why this node's last attempt to bootstrap the cluster did not proceed.
    bootstrap_error: Mutex<Option<String>>,
    /// The zone and region that each other member last reported.
    reported_locations: Mutex<BTreeMap<NodeId, Location>>,
    tenure: LeaderHistory,
}

impl Members {
    /// Creates the state of a node that has not heard from any member yet.
    pub fn new(calls: &Arc<Calls>) -> Self {
        Members {
            node: calls.node.clone(),
            shard: calls.shard.clone(),
            rebuilding: RebuildState::default(),
            contacts: Reachability::default(),
            writer: calls.writer.clone(),
            calls: calls.clone(),
            differing: Divergences::default(),
            bootstrap_error: Mutex::default(),
            reported_locations: Mutex::default(),
            tenure: LeaderHistory::default(),
        }
    }
}
