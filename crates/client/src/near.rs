//! Chooses a nearby node for a read: one in the caller's zone, or else in its region.
//!
//! A batch or a single read goes to the node that has been given the least work. A node is excluded
//! for a while if it fails, stops answering, or is much slower than another nearby node. Without a
//! healthy nearby node, reads are routed as if no zone were set.
//!
//! A client that spreads its reads prefers no zone. Without a region, all voters count as nearby.
//! It also counts its changes as work for the leader, so that all nodes are equally busy.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_api::v1;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::transport::Channel;

use crate::endpoints::{AttemptTarget, Endpoints, canonical_address};
use crate::transport::Connector;

/// How often the list of nodes is refreshed.
const NODE_LIST_TTL: Duration = Duration::from_secs(30);
/// How often the list is refreshed while no nearby node is healthy, because one may have been added
/// or replaced.
const UNHEALTHY_NODE_LIST_TTL: Duration = Duration::from_secs(2);
/// How long a node that has failed or is slow gets no reads.
const NODE_EXCLUSION_PERIOD: Duration = Duration::from_secs(5);
/// A node counts as slow if its latency exceeds the fastest node's latency times this factor, plus
/// [`SLOW_NODE_MARGIN`].
const SLOW_NODE_FACTOR: u32 = 3;
const SLOW_NODE_MARGIN: Duration = Duration::from_millis(10);
/// The extra latency that a node is allowed before it is excluded, if the client balances its reads
/// over all nodes. A busy follower waits for commits, and excluding it would send its reads to the
/// leader, which is busier.
const SLOW_NODE_MARGIN_WHEN_SPREADING: Duration = Duration::from_millis(50);
/// A node counts as unresponsive once calls have waited this much longer than the slow threshold.
const UNRESPONSIVE_NODE_MARGIN: Duration = Duration::from_millis(500);

/// The extra load that one write puts on the leader compared with a follower, measured in reads.
const LEADER_WRITE_COST_IN_READS: usize = 5;
/// The cap on how far a node's load can exceed that of the least busy node, counted in reads. The
/// cap keeps a burst from affecting the routing for long.
const NODE_EXCESS_READS_MAX: usize = 1_000;
/// A node is chosen after being skipped this many times, to keep its latency measurement current.
const NODE_CONSECUTIVE_SKIPS_MAX: usize = 32;

/// The caller's location, named as in the settings `node.zone` and `node.region`. An empty name
/// means unset. Without a region, the region of the zone's nodes is used.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Near {
    /// The caller's zone.
    pub zone: String,
    /// The caller's region.
    pub region: String,
}

/// The nodes near the caller.
pub(crate) struct NearbyNodes {
    pub(crate) caller: Near,
    pub(crate) spreads: bool,
    connector: Connector,
    /// The number of this client's writes that have not yet been added to the leader's load.
    changes: AtomicUsize,
    state: Mutex<BalancerState>,
    /// Whether the first attempt to fetch the list of nodes has ended.
    pub(crate) has_asked: watch::Sender<bool>,
}

struct BalancerState {
    nodes: Vec<Node>,
    /// A rotating offset that breaks ties between equally busy nodes.
    turn: usize,
    /// When the list of nodes was last requested.
    asked: Option<Instant>,
}

struct Node {
    address: String,
    channel: Channel,
    is_in_zone: bool,
    health: NodeHealth,
    load: NodeLoad,
}

#[derive(Default)]
struct NodeLoad {
    /// How much more work this node has been given than the least busy one, in reads.
    lead: usize,
    /// How many times in a row this node was skipped in favor of another.
    passes: usize,
}

#[derive(Default)]
struct NodeHealth {
    /// The node's recent latencies, newest first. Concurrent calls count as one sample, because a
    /// single slow batch would otherwise fill the array.
    took: [Option<Duration>; 4],
    /// When the newest sample was taken.
    timed: Option<Instant>,
    /// The number of attempts in progress, and since when none of them has been answered.
    waiting: Option<(usize, Instant)>,
    /// How many attempts have begun since the last answer.
    unanswered: usize,
    rests_until: Option<Instant>,
}

impl NodeHealth {
    /// The minimum of the recent latencies, because some reads are slow on any node.
    fn latency(&self) -> Option<Duration> {
        self.took.into_iter().min().flatten()
    }

    /// How long attempts have waited without any answer.
    fn time_without_answer(&self, now: Instant) -> Duration {
        self.waiting.map_or(Duration::ZERO, |(_, since)| now - since)
    }

    /// Whether the node may be frozen. A single unanswered attempt may just be a slow read.
    fn may_be_frozen(&self, now: Instant, slow: Duration) -> bool {
        self.unanswered > 1 && self.time_without_answer(now) > slow
    }

    fn exclude(&mut self) {
        (self.took, self.rests_until) = ([None; 4], Some(Instant::now() + NODE_EXCLUSION_PERIOD));
    }
}

/// An attempt on a nearby node. It counts as in progress until this is dropped.
pub(crate) struct NearbyAttempt<'a> {
    nearby: &'a NearbyNodes,
    address: String,
    began: Instant,
}

impl NearbyNodes {
    /// Starts with an empty node list. `turn` selects the first node, so that not all clients begin
    /// with the same node.
    pub(crate) fn new(caller: Near, spreads: bool, connector: Connector, turn: usize) -> Self {
        let state = BalancerState {
            nodes: Vec::new(),
            turn,
            asked: None,
        };
        NearbyNodes {
            caller,
            spreads,
            connector,
            changes: AtomicUsize::new(0),
            state: Mutex::new(state),
            has_asked: watch::channel(false).0,
        }
    }

    /// Whether the list of nodes is due for a refresh. If so, records the time of the request.
    pub(crate) fn begin_refresh_if_due(&self) -> bool {
        let mut state = self.state.lock();
        let is_in_need = state.nodes.iter().all(|node| node.health.rests_until.is_some());
        let age_max = if is_in_need {
            UNHEALTHY_NODE_LIST_TTL
        } else {
            NODE_LIST_TTL
        };
        let is_due = state.asked.is_none_or(|asked| asked.elapsed() >= age_max);
        if is_due {
            state.asked = Some(Instant::now());
        }
        is_due
    }

    /// Updates the nearby nodes from this list of all nodes.
    pub(crate) fn update_nodes(&self, listed: &[v1::NodeEndpoint]) {
        let nowhere = v1::Location::default();
        let located = || {
            listed
                .iter()
                .map(|node| (node, node.location.as_ref().unwrap_or(&nowhere)))
        };
        let Near { zone, region } = &self.caller;
        let is_in_zone = |at: &v1::Location| {
            !zone.is_empty() && at.zone == *zone && (region.is_empty() || at.region == *region)
        };
        let region = located()
            .find(|(_, at)| is_in_zone(at))
            .map_or(region, |(_, at)| &at.region);
        let mut state = self.state.lock();
        let mut known = std::mem::take(&mut state.nodes);
        let is_near = |at: &v1::Location| match region.is_empty() {
            true => is_in_zone(at) || (self.spreads && !at.read_replica),
            false => is_in_zone(at) || at.region == *region,
        };
        for (node, at) in located().filter(|(_, at)| is_near(at)) {
            let address = canonical_address(&node.address);
            // For a while, a rebuilt node is listed under both its old and its new ID, with the
            // same address.
            if state.nodes.iter().any(|node| node.address == address) {
                continue;
            }
            let (channel, health, load) = match known.iter().position(|node| node.address == address) {
                Some(at) => {
                    let Node {
                        channel,
                        health,
                        load,
                        ..
                    } = known.swap_remove(at);
                    (Ok(channel), health, load)
                }
                None => (
                    self.connector.channel(&address),
                    NodeHealth::default(),
                    NodeLoad::default(),
                ),
            };
            let is_in_zone = is_in_zone(at) && !self.spreads;
            state.nodes.extend(channel.ok().map(|channel| Node {
                address,
                channel,
                is_in_zone,
                health,
                load,
            }));
        }
    }

    /// Counts a write as load on the leader.
    pub(crate) fn record_write(&self) {
        if self.spreads {
            self.changes.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Excludes this node for a while, because a batched read has failed on it.
    pub(crate) fn mark_failed(&self, address: &str) {
        let mut state = self.state.lock();
        if let Some(node) = state
            .node(address)
            .filter(|node| node.health.rests_until.is_none())
        {
            node.health.exclude();
        }
    }

    /// Picks a healthy nearby node for this many reads. With `avoids_leader`, the leader is picked
    /// only if no other node is healthy.
    fn pick_target(
        &self,
        leader: Option<&str>,
        avoids_leader: bool,
        reads: usize,
    ) -> Option<(AttemptTarget, NearbyAttempt<'_>)> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let slow = state.exclude_slow_nodes(now, self.spreads);
        let changes = self.changes.swap(0, Ordering::Relaxed);
        if let Some(Node { load, .. }) = leader.and_then(|leader| state.node(leader)) {
            load.lead = load
                .lead
                .saturating_add(changes.saturating_mul(LEADER_WRITE_COST_IN_READS));
        }
        let shunned = leader.filter(|_| avoids_leader);
        let rank = |node: &Node| {
            let is_well = node.health.rests_until.is_none();
            is_well.then_some((Some(&*node.address) != shunned, node.is_in_zone))
        };
        let best = Some(state.nodes.iter().filter_map(rank).max()?);
        let turn = state.turn;
        let mut candidates = Vec::from_iter(state.nodes.iter_mut().filter(|node| rank(node) == best));
        let least = candidates.iter().map(|node| node.load.lead).min()?;
        for Node { load, .. } in &mut candidates {
            load.lead = NODE_EXCESS_READS_MAX.min(load.lead - least);
            load.passes += 1;
        }
        let first = turn % candidates.len();
        candidates.rotate_left(first);
        // Prefer nodes that do not seem frozen, because a frozen node would soon block the reads of
        // all callers.
        let node = candidates.into_iter().min_by_key(|node| {
            let is_late = node.health.may_be_frozen(now, slow);
            (
                is_late,
                node.load.passes <= NODE_CONSECUTIVE_SKIPS_MAX,
                node.load.lead,
            )
        })?;
        node.load.lead += reads;
        node.load.passes = 0;
        node.health.unanswered += 1;
        node.health.waiting.get_or_insert((0, now)).0 += 1;
        let target = AttemptTarget {
            address: node.address.clone(),
            channel: node.channel.clone(),
        };
        let attempt = NearbyAttempt {
            nearby: self,
            address: node.address.clone(),
            began: now,
        };
        Some((target, attempt))
    }
}

/// Chooses the node for a request with this many calls: a healthy nearby one, or else an endpoint.
pub(crate) fn choose_node<'a>(
    nearby: Option<&'a NearbyNodes>,
    endpoints: &Endpoints,
    calls: usize,
) -> (AttemptTarget, Option<NearbyAttempt<'a>>) {
    let pick = |nearby: &'a NearbyNodes| {
        nearby.pick_target(endpoints.leader().as_deref(), endpoints.avoids_leader, calls)
    };
    match nearby.and_then(pick) {
        Some((target, attempt)) => (target, Some(attempt)),
        None => (endpoints.pick_target(), None),
    }
}

impl BalancerState {
    fn node(&mut self, address: &str) -> Option<&mut Node> {
        self.nodes.iter_mut().find(|node| node.address == address)
    }

    /// Excludes slow nodes for a while, and returns the latency above which a node counts as slow.
    fn exclude_slow_nodes(&mut self, now: Instant, spreads: bool) -> Duration {
        let fastest = self.nodes.iter().filter_map(|node| node.health.latency()).min();
        let slow = fastest.unwrap_or_default() * SLOW_NODE_FACTOR + SLOW_NODE_MARGIN;
        let latency_max = if spreads {
            slow + SLOW_NODE_MARGIN_WHEN_SPREADING
        } else {
            slow
        };
        for health in self.nodes.iter_mut().map(|node| &mut node.health) {
            health.rests_until.take_if(|until| *until <= now);
            let is_silent = health.time_without_answer(now) > slow + UNRESPONSIVE_NODE_MARGIN;
            if health.rests_until.is_none() && (is_silent || health.latency() > Some(latency_max)) {
                health.exclude();
            }
        }
        slow
    }
}

impl NearbyAttempt<'_> {
    /// Records the result of the attempt. `has_failed` means that the node was at fault.
    pub(crate) fn record_result(self, has_failed: bool) {
        self.update_health(|health| {
            if has_failed {
                return health.exclude();
            }
            let now = Instant::now();
            if health.timed <= Some(self.began) {
                health.took.rotate_right(1);
                (health.took[0], health.timed) = (Some(now - self.began), Some(now));
            }
            health.waiting = health.waiting.map(|(attempts, _)| (attempts, now));
            health.unanswered = 0;
        });
    }

    fn update_health(&self, change: impl FnOnce(&mut NodeHealth)) {
        if let Some(node) = self.nearby.state.lock().node(&self.address) {
            change(&mut node.health);
        }
    }
}

impl Drop for NearbyAttempt<'_> {
    fn drop(&mut self) {
        self.update_health(|health| {
            let others = health.waiting.filter(|(attempts, _)| *attempts > 1);
            health.waiting = others.map(|(attempts, since)| (attempts - 1, since));
        });
    }
}

// Clippy recognises a test module only by a plain `cfg(test)`, so `unwrap` must be allowed here.
#[allow(clippy::unwrap_used)]
#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use crate::config::ClientConfig;

    /// The nodes near a caller in zone `a`: two in that zone, and a third in the same region.
    fn sample_nearby_nodes() -> NearbyNodes {
        nearby_in("a", false)
    }

    fn nearby_in(zone: &str, spreads: bool) -> NearbyNodes {
        let node = |(address, region, zone): (&str, &str, &str)| v1::NodeEndpoint {
            address: address.into(),
            location: Some(v1::Location {
                zone: zone.into(),
                region: region.into(),
                read_replica: region == "us",
            }),
            ..Default::default()
        };
        let caller = Near {
            zone: zone.into(),
            ..Near::default()
        };
        let nearby = NearbyNodes::new(
            caller,
            spreads,
            Connector::new(&ClientConfig::default()).unwrap(),
            0,
        );
        nearby.update_nodes(
            &[
                ("a:1", "eu", "a"),
                ("a:2", "eu", "a"),
                ("b:1", "eu", "b"),
                ("c:1", "us", "c"),
            ]
            .map(node),
        );
        nearby
    }

    /// The nodes that ten reads go to. `takes_ms` returns `None` for a node that fails.
    async fn nodes_used(nearby: &NearbyNodes, takes_ms: fn(&str) -> Option<u64>) -> String {
        let mut used = std::collections::BTreeSet::new();
        for (target, attempt) in (0..10).filter_map(|_| nearby.pick_target(None, false, 1)) {
            let took = takes_ms(&target.address);
            tokio::time::sleep(Duration::from_millis(took.unwrap_or(0))).await;
            attempt.record_result(took.is_none());
            used.insert(target.address);
        }
        Vec::from_iter(used).join(" ")
    }

    #[tokio::test(start_paused = true)]
    async fn reads_leave_the_zone_only_while_its_nodes_fail() {
        let nearby = sample_nearby_nodes();
        assert_eq!(nodes_used(&nearby, |_| Some(1)).await, "a:1 a:2");
        assert_eq!(
            nodes_used(&nearby, |node| (node == "b:1").then_some(1)).await,
            "a:1 a:2 b:1"
        );
        assert_eq!(nodes_used(&nearby, |_| None).await, "b:1");
        assert!(
            nearby.pick_target(None, false, 1).is_none(),
            "another region is not near"
        );
        tokio::time::sleep(NODE_EXCLUSION_PERIOD).await;
        assert_eq!(nodes_used(&nearby, |_| Some(1)).await, "a:1 a:2");
    }

    #[tokio::test(start_paused = true)]
    async fn spread_reads_go_to_all_voters_or_to_the_whole_region() {
        for (zone, expected) in [("", "a:1 a:2 b:1"), ("a", "a:1 a:2 b:1"), ("c", "c:1")] {
            let nearby = nearby_in(zone, true);
            let picked = (0..3).map(|_| nearby.pick_target(None, false, 1).unwrap().0.address);
            let picked = std::collections::BTreeSet::from_iter(picked);
            assert_eq!(Vec::from_iter(picked).join(" "), expected);
        }
    }

    /// How many reads go to `a:1` (the leader), `a:2` and `b:1`. Batches alternate between 10 and
    /// 50 reads.
    fn reads_per_node(nearby: &NearbyNodes, batches: usize, changes_per_batch: usize) -> [usize; 3] {
        let mut picked = Vec::new();
        for reads in [10, 50].into_iter().cycle().take(batches) {
            (0..changes_per_batch).for_each(|_| nearby.record_write());
            picked.push((
                nearby.pick_target(Some("a:1"), false, reads).unwrap().0.address,
                reads,
            ));
        }
        ["a:1", "a:2", "b:1"].map(|node| picked.iter().filter(|to| to.0 == node).map(|to| to.1).sum())
    }

    #[tokio::test(start_paused = true)]
    async fn changes_count_as_work_of_the_leader_if_reads_are_spread() {
        for changes in [0, 1, 2] {
            let [leader, second, third] = reads_per_node(&nearby_in("a", true), 1_000, changes);
            let work = [
                leader + 1_000 * changes * LEADER_WRITE_COST_IN_READS,
                second,
                third,
            ];
            assert!(work.iter().all(|one| one.abs_diff(third) <= 60), "{work:?}");
        }
        let [leader, second, third] = reads_per_node(&nearby_in("a", false), 1_000, 2);
        assert!(
            leader.abs_diff(second) <= 50 && third == 0,
            "{leader} {second} {third}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_with_many_changes_is_still_measured_and_soon_has_its_share_again() {
        let nearby = nearby_in("a", true);
        let [leader, ..] = reads_per_node(&nearby, 10 * (NODE_CONSECUTIVE_SKIPS_MAX + 1), 100);
        assert!((100..=500).contains(&leader), "{leader}");
        let [leader, second, _] = reads_per_node(&nearby, 1_000, 0);
        assert!(
            second - leader <= NODE_EXCESS_READS_MAX + 100,
            "{leader} {second}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn one_slow_batch_does_not_make_a_node_slow() {
        let nearby = sample_nearby_nodes();
        nodes_used(&nearby, |_| Some(1)).await;
        let batch = Vec::from_iter((0..10).filter_map(|_| nearby.pick_target(Some("a:2"), true, 1)));
        tokio::time::sleep(Duration::from_millis(100)).await;
        batch
            .into_iter()
            .for_each(|(_, attempt)| attempt.record_result(false));
        assert_eq!(nodes_used(&nearby, |_| Some(1)).await, "a:1 a:2");
    }

    #[tokio::test(start_paused = true)]
    async fn spread_reads_stay_on_a_busy_node_but_leave_a_slow_one() {
        let nearby = nearby_in("a", true);
        let one_is_busy = |node: &str| Some(if node == "a:2" { 50 } else { 1 });
        for _ in 0..3 {
            assert_eq!(nodes_used(&nearby, one_is_busy).await, "a:1 a:2 b:1");
        }
        let one_is_slow = |node: &str| Some(if node == "a:2" { 100 } else { 1 });
        for _ in 0..2 {
            nodes_used(&nearby, one_is_slow).await;
        }
        assert_eq!(nodes_used(&nearby, one_is_slow).await, "a:1 b:1");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_or_silent_node_is_avoided() {
        let nearby = sample_nearby_nodes();
        let one_is_slow = |node: &str| Some(if node == "a:1" { 50 } else { 1 });
        nodes_used(&nearby, one_is_slow).await;
        assert_eq!(nodes_used(&nearby, one_is_slow).await, "a:2");
        let _unanswered = nearby.pick_target(None, false, 1);
        tokio::time::sleep(UNRESPONSIVE_NODE_MARGIN * 2).await;
        assert_eq!(nodes_used(&nearby, |_| Some(1)).await, "b:1");
    }
}
