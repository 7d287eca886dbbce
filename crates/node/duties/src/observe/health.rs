//! Whether clients should use this node. `/readyz`, `grpc.health.v1` and the gauge `holdfast_ready`
//! all get their answer here.
//!
//! An election is no reason to leave a node. The node keeps calls until there is a leader again,
//! and if all nodes turned clients away, they would have nowhere to go. What counts is whether a
//! quorum has recently confirmed a leader to this node. A leader that has lost its followers gets
//! no such confirmation, and neither does a follower that has lost its leader. A replica that is
//! suspected of divergence has no quorum either, because no majority confirms its state.
//!
//! No node is ready before it has caught up once. After that, a read replica stays ready when it is
//! partitioned or behind, because stale reads have no other node to go to in its region.
//!
//! Rolling restarts take "ready" as the permission to stop the next voter. So a node that is about
//! to get a vote is not ready until it has it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use holdfast_markers::reached;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_base::metric_definitions::{READY, STALENESS_SECONDS};
use holdfast_node_base::transport::{Health, Probe, Readiness};
use holdfast_node_calls::members::standbys;
use holdfast_node_shard::{Shard, realms};
use tokio::time::Instant;

use crate::observe::Observer;
use crate::observe::overview::OverviewCache;
use crate::observe::stragglers::LAG_TIME_MAX;

/// A quorum is asked to confirm the leader at least this often, even if there are no reads.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// How often the node checks whether a quorum still confirms the leader. Other changes take effect
/// immediately.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Whether clients should use this node now.
pub(crate) fn readiness(observer: &Observer) -> Readiness {
    let shard = &observer.shard;
    let has_caught_up = has_caught_up(observer);
    match shard.node.lifecycle.phase() {
        Phase::Starting => Readiness::Starting,
        Phase::Draining => Readiness::Draining,
        Phase::Stopping | Phase::Stopped => Readiness::Stopping,
        Phase::Serving if shard.unresolved_cluster_id_conflict().is_some() => Readiness::SecondCluster,
        // A cluster that a restore has replaced (fenced) still serves reads, but they miss all
        // writes to the restored cluster.
        Phase::Serving if shard.successor().is_some() => Readiness::Replaced,
        Phase::Serving if shard.group.is_suspect() => Readiness::NoQuorum,
        Phase::Serving if shard.awaits_raise() => Readiness::NeedsFullStop,
        Phase::Serving if shard.is_locked() => Readiness::NoKey,
        Phase::Serving if has_caught_up && shard.node.config.node.read_replica => Readiness::Ready,
        // A new node hears the leader's heartbeats before it gets any log entries, so knowing a
        // leader does not make it ready.
        Phase::Serving if !has_caught_up && !shard.is_member() => Readiness::CatchingUp,
        Phase::Serving if !has_recent_leader(shard) => match shard.leadership().leader {
            Some(_) => Readiness::NoQuorum,
            None => Readiness::NoLeader,
        },
        Phase::Serving if !has_caught_up || is_far_behind(shard) => Readiness::CatchingUp,
        Phase::Serving if !realms::is_bootstrapped(shard, &*shard.group.view()).unwrap_or(false) => {
            Readiness::Starting
        }
        Phase::Serving if standbys::awaits_promotion(&observer.members) => Readiness::NoVoteYet,
        Phase::Serving => Readiness::Ready,
    }
}

/// Whether this node's state has been current at some time since its start.
pub(super) fn has_caught_up(observer: &Observer) -> bool {
    let is_current = is_replica_fresh(&observer.shard);
    observer.has_caught_up.fetch_or(is_current, Ordering::Relaxed) || is_current
}

/// Whether this replica's staleness is at most [`PROBE_INTERVAL`] plus the time of an election.
fn is_replica_fresh(shard: &Shard) -> bool {
    let election = Duration::from_millis(shard.node.config.raft.election_timeout_ms_max * 4);
    shard
        .group
        .staleness()
        .is_some_and(|age| age <= PROBE_INTERVAL + election)
}

fn is_far_behind(shard: &Shard) -> bool {
    !is_replica_fresh(shard) && shard.group.staleness().is_none_or(|age| age > LAG_TIME_MAX)
}

/// Whether a quorum confirms a leader, or did so within the time that an election may take.
fn has_recent_leader(shard: &Shard) -> bool {
    shard.group.confirmed_leader().is_some() || is_replica_fresh(shard)
}

/// Keeps `health` up to date until the node stops.
pub(crate) async fn update_periodically(observer: Arc<Observer>, health: Health) {
    let shard = &observer.shard;
    let mut leadership = shard.group.leadership();
    let mut phases = shard.node.lifecycle.phases();
    let mut last = None;
    loop {
        let phase = *phases.borrow_and_update();
        leadership.mark_unchanged();
        let is_unsure = shard.group.confirmed_leader().is_none() || !has_caught_up(&observer);
        if phase == Phase::Serving && is_unsure {
            // The node has just started, or a quorum may be reachable again. Run a read barrier
            // now, instead of waiting for the periodic probe.
            drop(shard.group.read_barrier(Instant::now() + CHECK_INTERVAL).await);
        }
        let readiness = readiness(&observer);
        if last != Some(readiness) {
            last = Some(readiness);
            if readiness == Readiness::NoQuorum {
                reached!("health.quorum-lost");
            }
            tracing::info!(readiness = readiness.text(), "the node's readiness changed");
            health.set(readiness == Readiness::Ready);
        }
        let ready = f64::from(u8::from(readiness == Readiness::Ready));
        metrics::gauge!(READY).set(ready);
        let age = shard
            .group
            .staleness()
            .map_or(f64::INFINITY, |age| age.as_secs_f64());
        metrics::gauge!(STALENESS_SECONDS).set(age);
        if phase >= Phase::Stopping {
            health.end();
            return;
        }
        tokio::select! {
            biased;
            _ = phases.changed() => {}
            _ = leadership.changed() => {}
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
    }
}

/// The node's state for the HTTP endpoint.
#[derive(Clone)]
pub struct NodeProbe {
    observer: Arc<Observer>,
    newest: Arc<OverviewCache>,
}

impl NodeProbe {
    /// A probe that reports the state of this node.
    pub fn new(observer: &Arc<Observer>) -> Self {
        NodeProbe {
            observer: observer.clone(),
            newest: Arc::default(),
        }
    }
}

impl Probe for NodeProbe {
    fn fatal(&self) -> Option<String> {
        self.observer.node.fatal.reason()
    }

    fn readiness(&self) -> Readiness {
        readiness(&self.observer)
    }

    fn admit(&self, extensions: &tonic::Extensions) -> Result<(), tonic::Status> {
        holdfast_node_calls::access::authorize_monitoring_request(&self.observer.calls, extensions)
    }

    async fn overview(&self, with_history: bool) -> Result<Bytes, String> {
        self.newest.cached_json(&self.observer, with_history).await
    }
}
