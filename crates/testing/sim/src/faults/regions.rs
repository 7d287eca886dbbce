//! Faults of zones, regions and read replicas, and the stories of runs with regions.

use std::time::Duration;

use holdfast_consensus::MemberRole;
use holdfast_types::{NodeId, REBUILD_STEP};
use tokio::time::{Instant, sleep};

use super::{Run, network, process};
use crate::cluster::{Cluster, machine_of, zone_of};
use crate::config::Target;
use crate::trace;

/// How long it may take to replace a killed leader. Raft's own timeout takes at least 900 ms.
const FAILOVER: Duration = Duration::from_millis(700);
/// How long an emptied node may take to have its place again.
const RETURN: Duration = Duration::from_secs(60);
/// How long an emptied node reaches no other, if it is not told. It gives up asking before that.
const UNREACHABLE: Duration = Duration::from_secs(7);
/// How often a story checks the condition that it waits for.
const LOOK: Duration = Duration::from_millis(20);

/// A read replica starts in a far region.
pub(super) fn add_replica(run: &Run, region: usize) -> bool {
    run.cluster.add_replica(region);
    true
}

/// All machines of a zone lose power.
pub(super) async fn lose_zone(run: &Run, target: Target, lasting: Duration) -> bool {
    let Some(id) = run.find(target) else { return false };
    let is_beside = |other| !run.cluster.is_replica(other) && zone_of(other) == zone_of(id);
    process::power_off(run, is_beside, lasting).await
}

/// All nodes of a far region lose power.
pub(super) async fn lose_region(run: &Run, region: usize, lasting: Duration) -> bool {
    let is_there = |id| run.cluster.is_in(run.cluster.place(id), region);
    process::power_off(run, is_there, lasting).await
}

/// The nodes and clients of a far region reach only each other.
pub(super) async fn isolate_region(run: &Run, region: usize, lasting: Duration) -> bool {
    let cluster = &run.cluster;
    let nodes = cluster.ids().into_iter().map(|id| cluster.place(id));
    let places = nodes.chain(cluster.outsiders());
    let (inside, outside): (Vec<_>, Vec<_>) = places.partition(|place| cluster.is_in(*place, region));
    let both_ways = |one| {
        outside
            .iter()
            .flat_map(move |other| [(one, *other), (*other, one)])
    };
    network::cut_for(run, inside.into_iter().flat_map(both_ways).collect(), lasting).await
}

/// The leader is killed, and another one must be elected without waiting for a timeout. The network
/// must lose no messages.
pub(super) async fn failover(run: &Run, lasting: Duration) -> bool {
    let Some(id) = run.find(Target::Leader) else {
        return false;
    };
    let judge = async {
        let began = Instant::now();
        if !within(FAILOVER, || run.cluster.leader().is_some_and(|new| new != id)).await {
            let what = format!("node {id} was killed, and no other one led within {FAILOVER:?}");
            run.violation("failover", what);
        }
        trace::event("failover", &format!("ms={}", began.elapsed().as_millis()));
    };
    futures::join!(process::kill(run, Target::Node(id), lasting), judge).0
}

/// A node loses its disk `times` times. Each time, it must take its own place under the next id.
pub(super) async fn empty_disk(run: &Run, target: Target, told: bool, times: u64) -> bool {
    let Some(id) = run.find(target) else { return false };
    let cluster = &run.cluster;
    // The node may have lost a disk before.
    let mut members = cluster.foremost().into_iter().flat_map(|status| status.members);
    let Some((id_now, role)) = members
        .find(|one| machine_of(one.id) == id)
        .map(|one| (one.id, one.role))
    else {
        return false;
    };
    for old in (0..times).map(|time| id_now + time * REBUILD_STEP) {
        empty(run, &[id], told).await;
        if cluster
            .node(id)
            .is_some_and(|node| node.group().status().voter_sets.iter().flatten().eq([&id]))
        {
            run.violation(
                "one history",
                format!("node {old} lost its disk, and has founded a second cluster"),
            );
            break;
        }
        let new = old + REBUILD_STEP;
        let is_back =
            || cluster.settled() && (role_of(cluster, old), role_of(cluster, new)) == (None, Some(role));
        if !within(RETURN, is_back).await {
            let what = format!("node {old} lost its disk, and has not returned as node {new}");
            run.violation("empty disks", what);
            break;
        }
    }
    true
}

/// A majority of the voters lose their disks. They must neither found a cluster nor join one. When
/// the fault ends, they get their disks back.
pub(super) async fn empty_majority(run: &Run, told: bool, lasting: Duration) -> bool {
    let cluster = &run.cluster;
    let mut emptied = cluster.voters();
    emptied.truncate(emptied.len() / 2 + 1);
    let disks: Vec<_> = emptied.iter().map(|id| cluster.disk(*id)).collect();
    let has_data = |id: &NodeId| cluster.node(*id).is_some_and(|node| node.has_data());
    let watch = within(lasting, || emptied.iter().any(has_data));
    if futures::join!(empty(run, &emptied, told), watch).1 {
        let what = format!("the voters {emptied:?} lost their disks, but one of them has a log again");
        run.violation("empty disks", what);
    }
    for (id, disk) in emptied.iter().zip(disks) {
        cluster.cut_power(*id);
        cluster.insert_disk(*id, disk);
        cluster.try_again(*id);
    }
    !emptied.is_empty()
}

/// Restarts nodes on empty disks. Unless they are `told`, they reach only each other at first.
async fn empty(run: &Run, ids: &[NodeId], told: bool) {
    for id in ids {
        run.cluster.cut_power(*id);
        run.cluster.wipe(*id);
        run.cluster.restart(*id);
    }
    if !told {
        network::partition(run, ids, false, UNREACHABLE).await;
    }
}

fn role_of(cluster: &Cluster, id: NodeId) -> Option<MemberRole> {
    let members = cluster.foremost()?.members;
    Some(members.iter().find(|member| member.id == id)?.role)
}

/// Whether `condition` becomes true in time.
async fn within(time: Duration, condition: impl Fn() -> bool) -> bool {
    let give_up = Instant::now() + time;
    while !condition() {
        if Instant::now() >= give_up {
            return false;
        }
        sleep(LOOK).await;
    }
    true
}
