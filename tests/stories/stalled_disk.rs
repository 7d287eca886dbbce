//! A disk whose syncs hang, under the real engine. The thread that syncs also writes Raft's log, so
//! nothing else may depend on it.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::process::Command;
use std::time::Duration;

use holdfast_client::v1;
use holdfast_tests::api;
use holdfast_tests::cluster::{Cluster, Options};

/// The library with which the benchmarks slow a disk down. Its file begins with the delay of syncs.
const SLOW_DISK: &str = include_str!("../../benches/scenarios/slow_disk.c");
const HANGING_US: u64 = 600_000_000;
/// Longer than an election takes with the default timeouts.
const STALL: Duration = Duration::from_secs(4);

/// Starts a cluster, and returns the file that controls the disk of each node.
fn start() -> (Cluster, Vec<File>) {
    let mut cluster = Cluster::lay_out(Options::default());
    fs::write(cluster.path().join("slow.c"), SLOW_DISK).unwrap();
    let mut compiler = Command::new("gcc");
    compiler.args(["-std=c23", "-shared", "-fPIC", "-o", "slow.so", "slow.c", "-ldl"]);
    assert!(compiler.current_dir(cluster.path()).status().unwrap().success());
    let mut disks = Vec::new();
    for id in cluster.founders() {
        let path = cluster.path().join(format!("disk{id}"));
        disks.push(File::create(&path).unwrap());
        disks[disks.len() - 1].set_len(4_096).unwrap();
        let mut command = cluster.serve_command(id);
        command.env("LD_PRELOAD", cluster.path().join("slow.so"));
        command.env("HOLDFAST_SLOW_DISK", path);
        cluster.spawn_command(id, command);
    }
    (cluster, disks)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hanging_sync_stops_neither_heartbeats_nor_applies_nor_cached_reads() {
    let (cluster, disks) = start();
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let delay_syncs = |us: u64| {
        disks[follower as usize - 1]
            .write_all_at(&us.to_ne_bytes(), 0)
            .unwrap()
    };
    let mut at_leader = api::accounts(&cluster.client_address(leader)).await.unwrap();
    let mut at_follower = api::accounts(&cluster.client_address(follower)).await.unwrap();
    let create = api::create("ann", "ann@example.com", &api::request_id());
    at_leader
        .create_account(api::request(create, api::CALL_LIMIT))
        .await
        .unwrap();
    let mut set = async |value| {
        let update = api::set_counter("ann", value, &api::request_id());
        at_leader
            .update_account(api::request(update, api::CALL_LIMIT))
            .await
            .unwrap();
    };
    let mut read = async |consistency| {
        let get = v1::GetAccountRequest {
            consistency,
            ..api::get("ann")
        };
        let answer = at_follower.get_account(api::request(get, api::CALL_LIMIT)).await;
        api::counter(&answer.unwrap().into_inner().account.unwrap())
    };
    // Such a read is never passed to the leader.
    let own = Some(v1::Consistency {
        mode: Some(v1::consistency::Mode::Stale(v1::StaleRead::default())),
        ..Default::default()
    });
    let term = cluster.shard(leader).await.unwrap().term;

    // Only the first entry of a stall is written. A tick of the log clock may be that one.
    let mut value = 0;
    loop {
        value += 2;
        assert!(value < 40, "the entry whose sync hangs is never applied");
        delay_syncs(0);
        set(value - 1).await;
        assert_eq!(read(None).await, value - 1);
        tokio::time::sleep(Duration::from_millis(200)).await;
        delay_syncs(HANGING_US);
        set(value).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        if read(own.clone()).await == value {
            break;
        }
    }
    tokio::time::sleep(STALL).await;
    set(100).await;
    assert_eq!(read(own).await, value, "the sync does not hang");
    assert_eq!(read(None).await, 100);
    let status = cluster.shard(follower).await.unwrap();
    assert_eq!((status.term, status.role()), (term, v1::ReplicaRole::Follower));

    delay_syncs(0);
    cluster.converge().await;
}
