//! The leader is a node that can take writes.

use std::time::Duration;

use holdfast_wire::v1::AlarmKind;
use tokio::time::{Instant, sleep};

use crate::common::{Cluster, create, eventually};

/// Waits until an account can be created through this node, which must take under five seconds.
async fn wait_for_writes(cluster: &Cluster, through: u64) {
    let began = Instant::now();
    let email = format!("{}@example.com", crate::common::request_id());
    let request = create(&email);
    eventually("writes resume", async || {
        cluster
            .accounts(through)
            .create_account(request.clone())
            .await
            .is_ok()
    })
    .await;
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
}

async fn start_cluster(count: u64) -> (Cluster, u64, Vec<u64>) {
    let cluster = Cluster::started(count).await;
    sleep(Duration::from_secs(3)).await;
    let leader = cluster.leader().unwrap();
    (cluster, leader, (1..=count).filter(|id| *id != leader).collect())
}

#[tokio::test(start_paused = true)]
async fn two_wrong_clocks_of_five_do_not_hand_leadership_to_each_other() {
    let (mut cluster, leader, others) = start_cluster(5).await;
    for id in [leader, others[0]] {
        cluster.clocks[&id].set_error_ms(400 * 86_400_000);
    }
    wait_for_writes(&cluster, others[1]).await;
    sleep(Duration::from_secs(5)).await;
    let successor = cluster.leader().unwrap();
    assert!(others[1..].contains(&successor));
    let alarm = cluster.alarm(leader, AlarmKind::ClockSkew).await.unwrap();
    assert!(alarm.contains("400 days ahead of its peers"), "{alarm}");

    // Two clocks are wrong and two are right.
    let mut right = others[1..].iter().filter(|id| **id != successor);
    cluster.stop(*right.next().unwrap()).await;
    sleep(Duration::from_secs(10)).await;
    wait_for_writes(&cluster, successor).await;
}

#[tokio::test(start_paused = true)]
async fn the_voter_whose_clock_has_not_jumped_takes_over() {
    let (mut cluster, leader, others) = start_cluster(3).await;
    cluster.stop(others[0]).await;
    cluster.clocks[&leader].set_error_ms(3_000);
    wait_for_writes(&cluster, others[1]).await;
    assert_eq!(cluster.leader(), Some(others[1]));
    sleep(Duration::from_secs(2)).await;
    let alarm = cluster.alarm(leader, AlarmKind::ClockSkew).await.unwrap();
    assert!(alarm.contains("its clock has jumped"), "{alarm}");
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_behind_is_called_so() {
    let (cluster, _, others) = start_cluster(3).await;
    cluster.clocks[&others[0]].set_error_ms(-400 * 86_400_000);
    sleep(Duration::from_secs(4)).await;
    let alarm = cluster.alarm(others[0], AlarmKind::ClockSkew).await.unwrap();
    assert!(alarm.contains("400 days behind its peers"), "{alarm}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_room_hands_over_only_to_a_voter_with_room() {
    let (cluster, leader, others) = start_cluster(5).await;
    for id in [leader, others[0]] {
        cluster.disks[&id].configure(|faults| faults.capacity_bytes = Some(512 << 20));
    }
    eventually("it notices", async || {
        cluster.alarm(leader, AlarmKind::DiskFull).await.is_some()
    })
    .await;
    wait_for_writes(&cluster, others[1]).await;
    let successor = cluster.leader().unwrap();
    assert!(others[1..].contains(&successor));

    for disk in cluster.disks.values() {
        disk.configure(|faults| faults.capacity_bytes = Some(512 << 20));
    }
    sleep(Duration::from_secs(5)).await;
    let term = || cluster.nodes[&successor].group().status().term;
    let before = term();
    sleep(Duration::from_secs(20)).await;
    assert_eq!(term(), before, "no other node would do better");
}

#[tokio::test(start_paused = true)]
async fn a_former_leader_whose_disk_hangs_names_its_disk() {
    let (cluster, leader, others) = start_cluster(3).await;
    cluster.disks[&leader].configure(|faults| faults.sync_stalled = true);
    sleep(Duration::from_secs(20)).await;
    wait_for_writes(&cluster, others[0]).await;
    assert!(cluster.alarm(leader, AlarmKind::DiskSlow).await.is_some());
    let alarm = cluster.alarm(leader, AlarmKind::NoLeader).await.unwrap();
    assert!(alarm.contains("its own disk does not respond"), "{alarm}");
}
