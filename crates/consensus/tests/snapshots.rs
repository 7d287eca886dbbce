//! Snapshots between nodes in one process: for members that need purged entries, and from a leader
//! that cannot read its state.

use std::time::Duration;

use holdfast_consensus::ConsensusConfig;
use holdfast_proxy::Proxy;
use holdfast_types::{Family, NodeId};
use tokio::time::Instant;

use crate::support::{Cluster, Node, put, soon};

fn short_log(config: &mut ConsensusConfig) {
    config.log_entries_kept = 20;
    config.log_entries_kept_max = 40;
    // Much shorter than a whole install on a slow disk, to show that only the time without progress
    // is limited.
    config.snapshot_install_ms_max = 100;
}

/// A cluster with one follower that is down and needs entries that the others have purged. Returns
/// the cluster, the leader and that follower.
async fn cluster_with_stale_follower() -> (Cluster, NodeId, NodeId) {
    let mut cluster = Cluster::bootstrap(short_log).await;
    let (leader, _) = cluster.leader().await;
    let follower = leader % 3 + 1;
    cluster.write("old", "value").await;
    cluster.crash(follower).await;
    for n in 0..200 {
        cluster.write(&format!("k{n}"), &"x".repeat(10_000)).await;
    }
    wait_for_purges(&cluster, (1..=3).filter(|id| *id != follower)).await;
    (cluster, leader, follower)
}

/// Waits until these nodes have purged the first hundred entries.
async fn wait_for_purges(cluster: &Cluster, nodes: impl Iterator<Item = NodeId>) {
    let until = soon();
    for id in nodes {
        while cluster
            .group(id)
            .status()
            .purged
            .is_none_or(|purged| purged.index < 100)
        {
            assert!(Instant::now() < until, "node {id} does not purge its log");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_behind_the_purged_log_gets_a_snapshot() {
    let (mut cluster, _, follower) = cluster_with_stale_follower().await;
    cluster.start(follower).await;
    assert_eq!(
        cluster.read(follower, "k199").await.map(|value| value.len()),
        Some(10_000)
    );
    // The status is updated a moment after the state.
    let until = soon();
    while cluster
        .group(follower)
        .status()
        .snapshot
        .is_none_or(|snapshot| snapshot.index < 100)
    {
        assert!(Instant::now() < until, "the status shows no snapshot");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.assert_states_equal().await;

    // The installed state survives, and so do later entries.
    cluster.write("later", "value").await;
    cluster.crash(follower).await;
    cluster.start(follower).await;
    assert_eq!(cluster.read(follower, "later").await.as_deref(), Some("value"));
    assert_eq!(
        cluster.read(follower, "k0").await.map(|value| value.len()),
        Some(10_000)
    );
    cluster.assert_states_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_cannot_read_its_state_is_replaced() {
    let (mut cluster, leader, follower) = cluster_with_stale_follower().await;
    assert!(cluster.nodes[&leader].disk.flip_bit_in(Family::Account));
    cluster.start(follower).await;
    let fatal = cluster.nodes[&leader].fatal().clone();
    let reason = tokio::time::timeout(Duration::from_secs(20), fatal.wait())
        .await
        .unwrap();
    assert!(
        reason.contains("cannot be read to send it to node") && reason.contains("damaged"),
        "{reason}"
    );
    assert_eq!(
        cluster.read(follower, "k199").await.map(|value| value.len()),
        Some(10_000)
    );
    assert_ne!(cluster.group(follower).leadership().borrow().leader, Some(leader));
}

/// The snapshot arrives, however long it takes and however much is written meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_installs_slowly_catches_up_under_load() {
    let (mut cluster, leader, follower) = cluster_with_stale_follower().await;
    let writing = tokio::spawn({
        let (group, term) = (cluster.group(leader).clone(), cluster.leader().await.1);
        async move {
            for n in 0.. {
                let key = format!("meanwhile {n}");
                if group.propose(put(&key, "v"), term, soon()).await.is_err() {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
    });
    // Each sync of the install takes longer than it takes to write more entries than the short log
    // keeps.
    cluster.nodes[&follower]
        .disk
        .configure(|faults| faults.sync_delay = Duration::from_millis(200));
    cluster.start(follower).await;
    let status = || cluster.group(leader).status();
    let until = soon();
    while !status().members.iter().any(|member| member.snapshot.is_some()) {
        assert!(
            Instant::now() < until,
            "the status shows no progress of the snapshot"
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(
        cluster.read(follower, "k199").await.map(|value| value.len()),
        Some(10_000)
    );
    assert!(!writing.is_finished());
    writing.abort();
}

/// The id of the node that joins.
const NEW_NODE: NodeId = 4;
/// The number of rows in the snapshot for the joining node. They fill all network buffers.
const ROWS: usize = 200;
const ROW_BYTES: usize = 60_000;
/// A connection is held up after this many bytes. Only a snapshot has so many.
const UNBLOCKED_BYTES: usize = 1 << 20;
/// How long the link is stalled: longer than the timeout after which other connections are closed
/// if they answer no pings.
const LINK_STALL: Duration = Duration::from_secs(5);

/// A cluster whose leader is in the middle of sending a snapshot to a new node, and the link to
/// that node, which holds the snapshot up.
async fn cluster_sending_snapshot(adjust: fn(&mut ConsensusConfig)) -> (Cluster, Proxy) {
    let mut cluster = Cluster::bootstrap(adjust).await;
    for n in 0..ROWS {
        cluster.write(&format!("k{n}"), &"x".repeat(ROW_BYTES)).await;
    }
    wait_for_purges(&cluster, 1..=3).await;
    cluster.nodes.insert(NEW_NODE, Node::new(NEW_NODE));
    cluster.start(NEW_NODE).await;
    let mut addresses = cluster.nodes[&NEW_NODE].joining_addresses();
    let link = Proxy::to(addresses.peer.clone()).await;
    link.allow(UNBLOCKED_BYTES);
    addresses.peer = link.address.to_string();
    let (leader, _) = cluster.leader().await;
    let added = cluster
        .group(leader)
        .add_learner(NEW_NODE, addresses, None, soon());
    added.await.unwrap();
    link.wait_for(UNBLOCKED_BYTES, soon()).await;
    (cluster, link)
}

/// Waits until the new node has all rows. Returns whether they were sent only once.
async fn catches_up_at_first_try(cluster: &Cluster, link: &Proxy) -> bool {
    let row = cluster.read(NEW_NODE, &format!("k{}", ROWS - 1)).await;
    assert_eq!(row.map(|value| value.len()), Some(ROW_BYTES));
    link.bytes() < ROWS * ROW_BYTES + UNBLOCKED_BYTES
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_continues_after_a_pause_of_the_network() {
    let (cluster, link) = cluster_sending_snapshot(short_log).await;
    tokio::time::sleep(LINK_STALL).await;
    link.release();
    assert!(catches_up_at_first_try(&cluster, &link).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_continues_after_the_disk_of_the_receiver_has_stalled() {
    let (cluster, link) = cluster_sending_snapshot(|config| {
        short_log(config);
        config.snapshot_silence_ms_max = 3_000;
        config.snapshot_install_ms_max = 60_000;
    })
    .await;
    let disk = &cluster.nodes[&NEW_NODE].disk;
    disk.configure(|faults| faults.sync_stalled = true);
    link.release();
    tokio::time::sleep(LINK_STALL).await;
    disk.configure(|faults| faults.sync_stalled = false);
    assert!(catches_up_at_first_try(&cluster, &link).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_is_given_up_if_the_disk_of_the_receiver_stalls_for_too_long() {
    let (cluster, link) = cluster_sending_snapshot(|config| {
        short_log(config);
        config.snapshot_silence_ms_max = 1_000;
        config.snapshot_install_ms_max = 1_500;
    })
    .await;
    let disk = &cluster.nodes[&NEW_NODE].disk;
    disk.configure(|faults| faults.sync_stalled = true);
    link.release();
    let (leader, _) = cluster.leader().await;
    let until = soon();
    while sent_bytes(&cluster, leader).is_some() {
        assert!(Instant::now() < until, "the leader does not give up");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    disk.configure(|faults| faults.sync_stalled = false);
    assert!(!catches_up_at_first_try(&cluster, &link).await);
}

/// The bytes of the snapshot that the leader has sent, while it is sending one.
fn sent_bytes(cluster: &Cluster, leader: NodeId) -> Option<u64> {
    let members = cluster.group(leader).status().members;
    members
        .iter()
        .find_map(|member| Some(member.snapshot?.sent_bytes))
}

/// The log is purged far beyond the snapshot, unless the leader keeps it for the member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_continues_after_a_power_cut_of_the_receiver_at_90_percent() {
    let (mut cluster, link) = cluster_sending_snapshot(|config| {
        short_log(config);
        config.snapshot_install_ms_max = 60_000;
    })
    .await;
    let all = ROWS * ROW_BYTES;
    link.allow(all / 10 * 9);
    let until = soon();
    while cluster.nodes[&NEW_NODE].disk.used_bytes() < all as u64 / 10 * 8 {
        assert!(Instant::now() < until, "too few tables are staged");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.crash(NEW_NODE).await;
    link.cut().await;
    for n in 0..200 {
        cluster.write(&format!("later {n}"), "value").await;
    }
    cluster.start(NEW_NODE).await;
    assert_eq!(
        cluster.read(NEW_NODE, "later 199").await.as_deref(),
        Some("value")
    );
    assert!(link.bytes() < all / 10 * 12, "{} bytes were sent", link.bytes());
    cluster.assert_states_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_is_too_small_is_refused_before_any_row_is_sent() {
    let (mut cluster, leader, _) = cluster_with_stale_follower().await;
    let node = Node::new(NEW_NODE);
    node.disk
        .configure(|faults| faults.capacity_bytes = Some(3 << 19));
    cluster.nodes.insert(NEW_NODE, node);
    cluster.start(NEW_NODE).await;
    let (group, addresses) = (
        cluster.group(leader),
        cluster.nodes[&NEW_NODE].joining_addresses(),
    );
    group
        .add_learner(NEW_NODE, addresses, None, soon())
        .await
        .unwrap();
    let refused = group
        .promote(NEW_NODE, None, soon())
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("needs 2 MiB") && refused.contains("only 1 MiB"),
        "{refused}"
    );
    let disk = &cluster.nodes[&NEW_NODE].disk;
    assert!(disk.used_bytes() < ROW_BYTES as u64);

    disk.configure(|faults| faults.capacity_bytes = None);
    assert!(cluster.read(NEW_NODE, "k199").await.is_some());
}
