//! Network faults: links that are cut, slow or lossy, and broken connections.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_types::SplitMix64;
use madsim::task::NodeId as MachineId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tonic::network;

use super::FaultContext;
use crate::config::{Network, Node, Target};
use crate::trace;

/// The directed network links that are cut, each with the number of active faults that cut it.
#[derive(Default)]
pub(crate) struct Links {
    cuts: Mutex<BTreeMap<(MachineId, MachineId), u32>>,
}

impl Links {
    /// Blocks messages from one machine to another until [`uncut`](Self::uncut) has been called as
    /// often as `cut`.
    pub(crate) fn cut(&self, from: MachineId, to: MachineId) {
        let mut cuts = self.cuts.lock();
        let count = cuts.entry((from, to)).or_default();
        *count += 1;
        if *count == 1 {
            network::cut(from, to);
        }
    }

    /// Undoes one [`cut`](Self::cut).
    pub(crate) fn uncut(&self, from: MachineId, to: MachineId) {
        let mut cuts = self.cuts.lock();
        if let Some(count) = cuts.get_mut(&(from, to)) {
            *count -= 1;
            if *count == 0 {
                cuts.remove(&(from, to));
                network::restore_link(from, to);
            }
        }
    }

    /// Restores all links.
    pub(crate) fn uncut_all(&self) {
        let cuts = std::mem::take(&mut *self.cuts.lock());
        for (from, to) in cuts.into_keys() {
            network::restore_link(from, to);
        }
    }
}

/// The latency of all links. If several faults slow the network, the largest factor applies, not
/// their product. With the product, some messages would take longer than the whole run.
pub(crate) struct NetworkSlowdowns {
    healthy: Network,
    factors: Mutex<Vec<u32>>,
}

impl NetworkSlowdowns {
    /// Starts without slow links: sets the latencies of the run's configuration.
    pub(crate) fn without_faults(healthy: &Network) -> Self {
        let slowdowns = NetworkSlowdowns {
            healthy: healthy.clone(),
            factors: Mutex::default(),
        };
        slowdowns.reset();
        tonic::bandwidth::set_default_bandwidth(healthy.kbit_per_s);
        slowdowns
    }

    /// Ends all faults that affect the whole network.
    pub(crate) fn reset(&self) {
        let mut factors = self.factors.lock();
        factors.clear();
        self.apply_latency_factors(&factors);
        network::change_link_conditions(|weather| {
            weather.loss = self.healthy.loss;
            weather.silent = self.healthy.silent;
            weather.duplicates = 0.0;
        });
    }

    fn add_latency_factor(&self, factor: u32) {
        let mut factors = self.factors.lock();
        factors.push(factor);
        self.apply_latency_factors(&factors);
    }

    /// Undoes one [`add_latency_factor`](Self::add_latency_factor).
    fn remove_latency_factor(&self, factor: u32) {
        let mut factors = self.factors.lock();
        if let Some(at) = factors.iter().position(|other| *other == factor) {
            factors.swap_remove(at);
        }
        self.apply_latency_factors(&factors);
    }

    fn apply_latency_factors(&self, factors: &[u32]) {
        let slowest = factors.iter().copied().max().unwrap_or(1);
        let (least, most) = (self.healthy.latency_min_us, self.healthy.latency_max_us);
        network::change_link_conditions(|weather| {
            weather.latency_min = Duration::from_micros(least) * slowest;
            weather.latency_max = Duration::from_micros(most.max(least)) * slowest;
        });
    }
}

/// Two groups cannot reach each other, or only one direction works.
pub(super) async fn partition(run: &FaultContext, side: &[Node], one_way: bool, duration: Duration) -> bool {
    let ids = run.cluster.all_node_ids();
    let links = select_links(run, &ids, |from, to| {
        side.contains(&from) && !side.contains(&to) || !one_way && !side.contains(&from) && side.contains(&to)
    });
    cut_links_for(run, links, duration).await
}

/// A node and the other nodes cannot reach each other, or only one direction works. Clients reach
/// all nodes.
pub(super) async fn isolate(
    run: &FaultContext,
    target: Target,
    heard: bool,
    hears: bool,
    duration: Duration,
) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let links = select_links(run, &run.cluster.all_node_ids(), |from, to| {
        from == id && !heard || to == id && !hears
    });
    cut_links_for(run, links, duration).await
}

/// Two groups can reach each other only through one node.
pub(super) async fn partition_with_bridge(
    run: &FaultContext,
    over: Node,
    side: &[Node],
    duration: Duration,
) -> bool {
    let ids = run.cluster.all_node_ids();
    let links = select_links(run, &ids, |from, to| {
        from != over && to != over && side.contains(&from) != side.contains(&to)
    });
    cut_links_for(run, links, duration).await
}

/// Random links fail and recover, each in one direction.
pub(super) async fn cut_random_links(
    run: &FaultContext,
    every_ms: u64,
    duration: Duration,
    choices: &mut SplitMix64,
) -> bool {
    let until = Instant::now() + duration;
    let mut cut = Vec::new();
    let mut happened = false;
    while Instant::now() < until {
        let ids = run.cluster.all_node_ids();
        let mut links = select_links(run, &ids, |_, _| true);
        for outsider in run.cluster.client_machines() {
            for id in &ids {
                let host = run.cluster.machine_id(*id);
                links.extend([(outsider, host), (host, outsider)]);
            }
        }
        if !links.is_empty() {
            let (from, to) = links[choices.below(links.len() as u64) as usize];
            match cut.iter().position(|link| *link == (from, to)) {
                Some(at) => {
                    cut.remove(at);
                    run.cluster.links().uncut(from, to);
                }
                None => {
                    happened = true;
                    cut.push((from, to));
                    run.cluster.links().cut(from, to);
                }
            }
        }
        sleep(Duration::from_millis(1 + choices.below(2 * every_ms.max(1)))).await;
    }
    for (from, to) in cut {
        run.cluster.links().uncut(from, to);
    }
    happened
}

/// A node's answers do not reach clients.
pub(super) async fn drop_responses_to_clients(
    run: &FaultContext,
    target: Target,
    duration: Duration,
) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let from = run.cluster.machine_id(id);
    let links = run
        .cluster
        .client_machines()
        .into_iter()
        .map(|to| (from, to))
        .collect();
    cut_links_for(run, links, duration).await
}

/// Clients' requests do not reach a node. It can still answer earlier ones.
pub(super) async fn lose_requests(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let to = run.cluster.machine_id(id);
    let links = run
        .cluster
        .client_machines()
        .into_iter()
        .map(|from| (from, to))
        .collect();
    cut_links_for(run, links, duration).await
}

/// Messages from one node to another take longer and are lost more often than on other links.
pub(super) async fn degrade_link(
    run: &FaultContext,
    from: Node,
    to: Node,
    latency: Duration,
    loss: f64,
    duration: Duration,
) -> bool {
    let ids = run.cluster.all_node_ids();
    if from == to || !ids.contains(&from) || !ids.contains(&to) {
        return false;
    }
    let (from, to) = (run.cluster.machine_id(from), run.cluster.machine_id(to));
    network::set_link_faults(from, to, Some(network::LinkFaults { latency, loss }));
    sleep(duration).await;
    network::set_link_faults(from, to, None);
    true
}

/// All streams of a node break at once, and again at regular intervals.
pub(super) async fn reset_streams(
    run: &FaultContext,
    target: Target,
    every_ms: u64,
    duration: Duration,
) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let until = Instant::now() + duration;
    while Instant::now() < until {
        trace::event("reset", &format!("node={id}"));
        network::reset(run.cluster.machine_id(id));
        sleep(Duration::from_millis(every_ms.max(1))).await;
    }
    true
}

/// All links are slow.
pub(super) async fn slow_down_links(run: &FaultContext, factor: u64, duration: Duration) -> bool {
    let factor = u32::try_from(factor).unwrap_or(u32::MAX).max(1);
    let slowdowns = run.cluster.network_slowdowns();
    slowdowns.add_latency_factor(factor);
    sleep(duration).await;
    slowdowns.remove_latency_factor(factor);
    true
}

/// All links lose messages.
pub(super) async fn make_links_lossy(loss: f64, duration: Duration) -> bool {
    network::change_link_conditions(|weather| weather.loss += loss);
    sleep(duration).await;
    network::change_link_conditions(|weather| weather.loss = (weather.loss - loss).max(0.0));
    true
}

/// Some requests arrive twice, the second time much later.
pub(super) async fn duplicate_requests(share: f64, duration: Duration) -> bool {
    network::change_link_conditions(|weather| weather.duplicates += share);
    sleep(duration).await;
    network::change_link_conditions(|weather| weather.duplicates = (weather.duplicates - share).max(0.0));
    true
}

/// The directed links between the nodes `ids` for which `chosen(from, to)` returns `true`.
fn select_links(
    run: &FaultContext,
    ids: &[Node],
    chosen: impl Fn(Node, Node) -> bool,
) -> Vec<(MachineId, MachineId)> {
    let mut links = Vec::new();
    for from in ids {
        for to in ids {
            if from != to && chosen(*from, *to) {
                links.push((run.cluster.machine_id(*from), run.cluster.machine_id(*to)));
            }
        }
    }
    links
}

/// Cuts all links between a machine and the nodes for a while.
pub(super) async fn isolate_machine(run: &FaultContext, host: MachineId, duration: Duration) {
    let others = run
        .cluster
        .all_node_ids()
        .into_iter()
        .map(|id| run.cluster.machine_id(id));
    let links = others
        .filter(|other| *other != host)
        .flat_map(|other| [(host, other), (other, host)])
        .collect();
    cut_links_for(run, links, duration).await;
}

/// Cuts these links for a while.
pub(super) async fn cut_links_for(
    run: &FaultContext,
    links: Vec<(MachineId, MachineId)>,
    duration: Duration,
) -> bool {
    for (from, to) in &links {
        run.cluster.links().cut(*from, *to);
    }
    trace::event("cut", &format!("links={}", links.len()));
    sleep(duration).await;
    for (from, to) in &links {
        run.cluster.links().uncut(*from, *to);
    }
    trace::event("mended", &format!("links={}", links.len()));
    !links.is_empty()
}
