//! Chooses a near node for a read: one of the caller's zone, or else of its region.
//!
//! The nodes of a zone take turns. One that has failed is left out for a while. So is one that is
//! much slower than another near node, or has stopped answering. Without a near node that is well,
//! reads go where they would go without a zone.
//!
//! A client that spreads its reads prefers no zone. Without a region, all voters are near to it.

use std::time::Duration;

use holdfast_api::v1;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::transport::Channel;

use crate::endpoints::{Target, canonical_address};
use crate::transport::Connector;

/// How long the list of nodes is used.
const LIST_AGE_MAX: Duration = Duration::from_secs(30);
/// The same if no near node is well, because one may have been added or replaced.
const LIST_AGE_IN_NEED: Duration = Duration::from_secs(2);
/// How long a node that has failed or is slow gets no reads.
const REST: Duration = Duration::from_secs(5);
/// A node is slow if it takes this many times as long as the fastest one, and [`SLOW_MARGIN`] more.
const SLOW_FACTOR: u32 = 3;
const SLOW_MARGIN: Duration = Duration::from_millis(10);
/// A node has stopped answering if calls have waited this much longer than a slow one takes.
const SILENCE_MAX: Duration = Duration::from_millis(500);

/// How many reads in a row go to one node if they are spread, so that they can share a batch.
const RUN: usize = 32;
/// The leader also makes the changes. So it is spared this many spread reads for each, and at most
/// [`SPARED_MAX`] after a burst.
const SPARED_PER_CHANGE: usize = 16;
const SPARED_MAX: usize = 256;

/// Where the caller runs, with the names of the settings `node.zone` and `node.region`. An empty
/// name means none. Without a region, that of the zone's nodes is used.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Near {
    /// The caller's zone.
    pub zone: String,
    /// The caller's region.
    pub region: String,
}

/// The nodes near the caller.
pub(crate) struct Nearby {
    pub(crate) caller: Near,
    pub(crate) spreads: bool,
    connector: Connector,
    state: Mutex<State>,
    /// Whether the first attempt to get the list has ended.
    pub(crate) has_asked: watch::Sender<bool>,
}

struct State {
    nodes: Vec<Node>,
    /// Counts the choices, so that the nodes take turns.
    turn: usize,
    /// How many of the next reads avoid the leader.
    spared: usize,
    /// When the list was last asked for.
    asked: Option<Instant>,
}

struct Node {
    address: String,
    channel: Channel,
    is_in_zone: bool,
    health: Health,
}

#[derive(Default)]
struct Health {
    /// How long its last answers took, newest first. Calls that were under way together count once,
    /// or a single slow batch would fill this.
    took: [Option<Duration>; 4],
    /// When the newest of those answers came.
    timed: Option<Instant>,
    /// The attempts in progress, and since when none of them has been answered.
    waiting: Option<(usize, Instant)>,
    rests_until: Option<Instant>,
}

impl Health {
    /// The fastest of the last answers, because some reads are slow on any node.
    fn latency(&self) -> Option<Duration> {
        self.took.into_iter().min().flatten()
    }

    fn rest(&mut self) {
        (self.took, self.rests_until) = ([None; 4], Some(Instant::now() + REST));
    }
}

/// An attempt on a near node. It waits until this is dropped.
pub(crate) struct Attempt<'a> {
    nearby: &'a Nearby,
    address: String,
    began: Instant,
}

impl Nearby {
    /// `turn` selects the first node, so that not all clients begin with the same.
    pub(crate) fn new(caller: Near, spreads: bool, connector: Connector, turn: usize) -> Self {
        let state = State {
            nodes: Vec::new(),
            turn,
            spared: 0,
            asked: None,
        };
        Nearby {
            caller,
            spreads,
            connector,
            state: Mutex::new(state),
            has_asked: watch::channel(false).0,
        }
    }

    /// Whether the list should be asked for now. If so, notes that it is.
    pub(crate) fn wants_list(&self) -> bool {
        let mut state = self.state.lock();
        let is_in_need = state.nodes.iter().all(|node| node.health.rests_until.is_some());
        let age_max = if is_in_need {
            LIST_AGE_IN_NEED
        } else {
            LIST_AGE_MAX
        };
        let is_due = state.asked.is_none_or(|asked| asked.elapsed() >= age_max);
        if is_due {
            state.asked = Some(Instant::now());
        }
        is_due
    }

    /// Keeps the near nodes of this list.
    pub(crate) fn learn(&self, listed: &[v1::NodeEndpoint]) {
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
            // A node that was rebuilt has the address of its former self for a while.
            if state.nodes.iter().any(|node| node.address == address) {
                continue;
            }
            let (channel, health) = match known.iter().position(|node| node.address == address) {
                Some(at) => {
                    let Node { channel, health, .. } = known.swap_remove(at);
                    (Ok(channel), health)
                }
                None => (self.connector.channel(&address), Health::default()),
            };
            let is_in_zone = is_in_zone(at) && !self.spreads;
            state.nodes.extend(channel.ok().map(|channel| Node {
                address,
                channel,
                is_in_zone,
                health,
            }));
        }
    }

    /// Notes that the leader gets a change.
    pub(crate) fn note_change(&self) {
        if self.spreads {
            let spared = &mut self.state.lock().spared;
            *spared = SPARED_MAX.min(*spared + SPARED_PER_CHANGE);
        }
    }

    /// Whether the next read should avoid the leader.
    pub(crate) fn spares_leader(&self) -> bool {
        let spared = &mut self.state.lock().spared;
        std::mem::replace(spared, spared.saturating_sub(1)) > 0
    }

    /// The near node for the next attempt, if one is well. `shunned` is used only if no other is.
    pub(crate) fn pick(&self, shunned: Option<&str>) -> Option<(Target, Attempt<'_>)> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.rest_slow_nodes(now);
        state.turn = state.turn.wrapping_add(1);
        let rank = |node: &Node| {
            let is_well = node.health.rests_until.is_none();
            is_well.then_some((Some(&*node.address) != shunned, node.is_in_zone))
        };
        let best = Some(state.nodes.iter().filter_map(rank).max()?);
        let turn = state.turn / if self.spreads { RUN } else { 1 };
        let turn = turn % state.nodes.iter().filter(|node| rank(node) == best).count();
        let node = state
            .nodes
            .iter_mut()
            .filter(|node| rank(node) == best)
            .nth(turn)?;
        node.health.waiting.get_or_insert((0, now)).0 += 1;
        let target = Target {
            address: node.address.clone(),
            channel: node.channel.clone(),
        };
        let attempt = Attempt {
            nearby: self,
            address: node.address.clone(),
            began: now,
        };
        Some((target, attempt))
    }
}

impl State {
    fn rest_slow_nodes(&mut self, now: Instant) {
        let fastest = self.nodes.iter().filter_map(|node| node.health.latency()).min();
        let slow = fastest.unwrap_or_default() * SLOW_FACTOR + SLOW_MARGIN;
        for health in self.nodes.iter_mut().map(|node| &mut node.health) {
            health.rests_until.take_if(|until| *until <= now);
            let is_silent = health
                .waiting
                .is_some_and(|(_, since)| now - since > slow + SILENCE_MAX);
            if health.rests_until.is_none() && (is_silent || health.latency() > Some(slow)) {
                health.rest();
            }
        }
    }
}

impl Attempt<'_> {
    /// Notes how the attempt has ended. `has_failed`: another node may do better.
    pub(crate) fn end(self, has_failed: bool) {
        self.change(|health| {
            if has_failed {
                return health.rest();
            }
            let now = Instant::now();
            if health.timed <= Some(self.began) {
                health.took.rotate_right(1);
                (health.took[0], health.timed) = (Some(now - self.began), Some(now));
            }
            health.waiting = health.waiting.map(|(attempts, _)| (attempts, now));
        });
    }

    fn change(&self, change: impl FnOnce(&mut Health)) {
        let mut state = self.nearby.state.lock();
        if let Some(node) = state.nodes.iter_mut().find(|node| node.address == self.address) {
            change(&mut node.health);
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.change(|health| {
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

    /// A caller in zone `a`, which has two nodes. Its region has a third.
    fn nearby() -> Nearby {
        nearby_in("a", false)
    }

    fn nearby_in(zone: &str, spreads: bool) -> Nearby {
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
        let nearby = Nearby::new(
            caller,
            spreads,
            Connector::new(&ClientConfig::default()).unwrap(),
            0,
        );
        nearby.learn(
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
    async fn used(nearby: &Nearby, takes_ms: fn(&str) -> Option<u64>) -> String {
        let mut used = std::collections::BTreeSet::new();
        for (target, attempt) in (0..10).filter_map(|_| nearby.pick(None)) {
            let took = takes_ms(&target.address);
            tokio::time::sleep(Duration::from_millis(took.unwrap_or(0))).await;
            attempt.end(took.is_none());
            used.insert(target.address);
        }
        Vec::from_iter(used).join(" ")
    }

    #[tokio::test(start_paused = true)]
    async fn reads_leave_the_zone_only_while_its_nodes_fail() {
        let nearby = nearby();
        assert_eq!(used(&nearby, |_| Some(1)).await, "a:1 a:2");
        assert_eq!(
            used(&nearby, |node| (node == "b:1").then_some(1)).await,
            "a:1 a:2 b:1"
        );
        assert_eq!(used(&nearby, |_| None).await, "b:1");
        assert!(nearby.pick(None).is_none(), "another region is not near");
        tokio::time::sleep(REST).await;
        assert_eq!(used(&nearby, |_| Some(1)).await, "a:1 a:2");
    }

    #[tokio::test(start_paused = true)]
    async fn spread_reads_go_to_all_voters_or_to_the_whole_region() {
        for (zone, expected) in [("", "a:1 a:2 b:1"), ("a", "a:1 a:2 b:1"), ("c", "c:1")] {
            let nearby = nearby_in(zone, true);
            let picked = (0..3 * RUN).map(|_| nearby.pick(None).unwrap().0.address);
            let picked = std::collections::BTreeSet::from_iter(picked);
            assert_eq!(Vec::from_iter(picked).join(" "), expected);
        }
    }

    #[tokio::test]
    async fn changes_spare_the_leader_some_spread_reads() {
        let spared = |spreads, changes| {
            let nearby = nearby_in("a", spreads);
            (0..changes).for_each(|_| nearby.note_change());
            (0..1_000).filter(|_| nearby.spares_leader()).count()
        };
        assert_eq!(
            [0, 2, 100].map(|changes| spared(true, changes)),
            [0, 32, SPARED_MAX]
        );
        assert_eq!(spared(false, 2), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn one_slow_batch_does_not_make_a_node_slow() {
        let nearby = nearby();
        used(&nearby, |_| Some(1)).await;
        let batch = Vec::from_iter((0..10).filter_map(|_| nearby.pick(Some("a:2"))));
        tokio::time::sleep(Duration::from_millis(100)).await;
        batch.into_iter().for_each(|(_, attempt)| attempt.end(false));
        assert_eq!(used(&nearby, |_| Some(1)).await, "a:1 a:2");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_or_silent_node_is_avoided() {
        let nearby = nearby();
        let one_is_slow = |node: &str| Some(if node == "a:1" { 50 } else { 1 });
        used(&nearby, one_is_slow).await;
        assert_eq!(used(&nearby, one_is_slow).await, "a:2");
        let _unanswered = nearby.pick(None);
        tokio::time::sleep(SILENCE_MAX * 2).await;
        assert_eq!(used(&nearby, |_| Some(1)).await, "b:1");
    }
}
