//! Faults of zones, regions and read replicas, and the multi-step faults of multi-region runs.

use std::time::Duration;

use holdfast_consensus::MemberRole;
use holdfast_types::{NodeId, REBUILD_ID_INCREMENT};
use tokio::time::{Instant, sleep};

use super::{FaultContext, network, process};
use crate::cluster::{Cluster, machine_id_of_member, zone_of};
use crate::config::Target;
use crate::trace;

/// How long it may take to replace a killed leader. This is below Raft's election timeout of at
/// least 900 ms.
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(700);
/// How long a node that lost its disk may take to rejoin in its old role.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a node with a wiped disk stays isolated, so that it cannot learn that its ID is already
/// in use. The node stops asking the others about its ID before this time is over.
const WIPED_NODE_ISOLATION_DURATION: Duration = Duration::from_secs(7);
/// How often a multi-step fault polls the condition that it waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A read replica starts in a remote region.
pub(super) fn add_replica(run: &FaultContext, region: usize) -> bool {
    run.cluster.add_replica(region);
    true
}

/// All machines of a zone lose power.
pub(super) async fn lose_zone(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let is_beside = |other| !run.cluster.is_read_replica(other) && zone_of(other) == zone_of(id);
    process::power_off(run, is_beside, duration).await
}

/// All nodes of a remote region lose power.
pub(super) async fn lose_region(run: &FaultContext, region: usize, duration: Duration) -> bool {
    let is_there = |id| run.cluster.is_in_region(run.cluster.machine_id(id), region);
    process::power_off(run, is_there, duration).await
}

/// The nodes and clients of a remote region reach only each other.
pub(super) async fn isolate_region(run: &FaultContext, region: usize, duration: Duration) -> bool {
    let cluster = &run.cluster;
    let nodes = cluster
        .all_node_ids()
        .into_iter()
        .map(|id| cluster.machine_id(id));
    let places = nodes.chain(cluster.client_machines());
    let (inside, outside): (Vec<_>, Vec<_>) = places.partition(|host| cluster.is_in_region(*host, region));
    let both_ways = |one| {
        outside
            .iter()
            .flat_map(move |other| [(one, *other), (*other, one)])
    };
    network::cut_links_for(run, inside.into_iter().flat_map(both_ways).collect(), duration).await
}

/// Kills the leader, and checks that a new one is elected before the election timeout. This
/// requires a network without message loss.
pub(super) async fn kill_leader_and_check_failover(run: &FaultContext, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(Target::Leader) else {
        return false;
    };
    let judge = async {
        let began = Instant::now();
        if !poll_until(FAILOVER_TIMEOUT, || {
            run.cluster.leader().is_some_and(|new| new != id)
        })
        .await
        {
            let what = format!("node {id} was killed, and no other one led within {FAILOVER_TIMEOUT:?}");
            run.report_violation("failover", what);
        }
        trace::event("failover", &format!("ms={}", began.elapsed().as_millis()));
    };
    futures::join!(process::kill(run, Target::Node(id), duration), judge).0
}

/// Wipes a node's disk `times` times. After each wipe, the node must rejoin in its old role under a
/// new node ID.
pub(super) async fn wipe_disk_and_rejoin(run: &FaultContext, target: Target, told: bool, times: u64) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let cluster = &run.cluster;
    // Look up the node's current id, which has changed if the node has lost a disk before.
    let mut members = cluster
        .newest_membership_status()
        .into_iter()
        .flat_map(|status| status.members);
    let Some((id_now, role)) = members
        .find(|one| machine_id_of_member(one.id) == id)
        .map(|one| (one.id, one.role))
    else {
        return false;
    };
    for old in (0..times).map(|time| id_now + time * REBUILD_ID_INCREMENT) {
        restart_on_empty_disks(run, &[id], told).await;
        if cluster
            .node(id)
            .is_some_and(|node| node.group().status().voter_sets.iter().flatten().eq([&id]))
        {
            run.report_violation(
                "one history",
                format!("node {old} lost its disk, and has bootstrapped a second cluster"),
            );
            break;
        }
        let new = old + REBUILD_ID_INCREMENT;
        let is_back = || {
            cluster.is_membership_stable()
                && (member_role(cluster, old), member_role(cluster, new)) == (None, Some(role))
        };
        if !poll_until(REJOIN_TIMEOUT, is_back).await {
            let what = format!("node {old} lost its disk, and has not returned as node {new}");
            run.report_violation("empty disks", what);
            break;
        }
    }
    true
}

/// A majority of the voters lose their disks. They must neither bootstrap a cluster nor join one.
/// When the fault ends, they get their disks back.
pub(super) async fn wipe_disks_of_majority(run: &FaultContext, told: bool, duration: Duration) -> bool {
    let cluster = &run.cluster;
    let mut emptied = cluster.voters();
    emptied.truncate(emptied.len() / 2 + 1);
    let disks: Vec<_> = emptied.iter().map(|id| cluster.disk(*id)).collect();
    let has_data = |id: &NodeId| cluster.node(*id).is_some_and(|node| node.has_data());
    let watch = poll_until(duration, || emptied.iter().any(has_data));
    if futures::join!(restart_on_empty_disks(run, &emptied, told), watch).1 {
        let what = format!("the voters {emptied:?} lost their disks, but one of them has a log again");
        run.report_violation("empty disks", what);
    }
    for (id, disk) in emptied.iter().zip(disks) {
        cluster.cut_power(*id);
        cluster.replace_disk(*id, disk);
        cluster.force_restart(*id);
    }
    !emptied.is_empty()
}

/// Restarts nodes on empty disks. Unless `told` is set, they are at first isolated from all other
/// nodes, and reach only each other.
async fn restart_on_empty_disks(run: &FaultContext, ids: &[NodeId], told: bool) {
    for id in ids {
        run.cluster.cut_power(*id);
        run.cluster.wipe_disk(*id);
        run.cluster.restart(*id);
    }
    if !told {
        network::partition(run, ids, false, WIPED_NODE_ISOLATION_DURATION).await;
    }
}

fn member_role(cluster: &Cluster, id: NodeId) -> Option<MemberRole> {
    let members = cluster.newest_membership_status()?.members;
    Some(members.iter().find(|member| member.id == id)?.role)
}

/// Whether `condition` becomes true in time.
async fn poll_until(time: Duration, condition: impl Fn() -> bool) -> bool {
    let give_up = Instant::now() + time;
    while !condition() {
        if Instant::now() >= give_up {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
    true
}
