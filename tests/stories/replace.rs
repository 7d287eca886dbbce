//! A machine is lost together with its disk. A node with a wiped log must not return under the old
//! id, so a new node replaces it. It joins as a learner, receives a snapshot and is promoted. The
//! old id can never be used again.

use std::time::{Duration, Instant};

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::load::{self, Load};
use holdfast_tests::{cli, eventually};
use holdfast_wire::v1;

use crate::failures::metric;

/// Keeps so few log entries that the new node needs a snapshot.
const SHORT_HISTORY: &str = "[history]\nlog_entries = 1000\n";

/// Number of snapshots that the running nodes have sent.
async fn snapshots_sent(cluster: &Cluster) -> u64 {
    let mut total = 0;
    for id in cluster.running() {
        let sent = metric(cluster, id, "holdfast_raft_snapshots_sent_total").await;
        // A node has this metric from its first snapshot on.
        total += sent.map_or(0, |sent| sent.parse::<u64>().unwrap());
    }
    total
}

/// A node that is down needs a snapshot. The leader tries to send one again and again, but it logs
/// only the first failure and counts none of the attempts.
async fn a_dead_node_is_sent_no_snapshot(cluster: &Cluster, dead: u64) {
    let member = format!("node={dead} ");
    let attempts_of = |id| -> Vec<String> {
        let log = cluster.log(id);
        let lines = log.lines().filter(|line| line.contains(&member));
        lines
            .filter(|line| line.contains("sending a snapshot to a member"))
            .map(str::to_owned)
            .collect()
    };
    let end = Instant::now() + Duration::from_secs(30);
    let attempts = loop {
        let mut all = cluster.running().into_iter().map(attempts_of);
        let failed = |attempts: &Vec<String>| attempts.iter().any(|line| line.contains("failed"));
        if let Some(attempts) = all.find(failed) {
            break attempts;
        }
        assert!(Instant::now() < end, "no node tried to send a snapshot");
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    assert_eq!(attempts.len(), 1, "{attempts:#?}");
    assert_eq!(snapshots_sent(cluster).await, 0);
}

/// Replaces the lost node by a running one, which gets its vote.
async fn replace(cluster: &Cluster, lost: u64, new: u64) {
    let output = cli::run(
        cluster,
        &[
            "cluster",
            "replace",
            &lost.to_string(),
            &new.to_string(),
            "--peer",
            &cluster.peer_address(new),
            "--client",
            &cluster.client_address(new),
            "--admin",
            &cluster.admin_address(new),
            "--timeout",
            "60s",
        ],
    )
    .await;
    assert_eq!(output.code, Some(0), "{}{}", output.stdout, output.stderr);

    let leader = cluster.leader().await;
    let members = cluster.shard(leader).await.unwrap().membership.unwrap().members;
    let voters: Vec<u64> = members
        .iter()
        .filter(|member| member.role() == v1::MemberRole::Voter)
        .map(|member| member.node_id)
        .collect();
    assert!(voters.contains(&new) && !voters.contains(&lost), "{members:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_machine_is_replaced_through_a_snapshot_under_load() {
    let options = Options {
        extra: SHORT_HISTORY.to_owned(),
        ..Options::default()
    };
    let mut cluster = Cluster::start_with(options).await;
    let load = Load::start(&cluster, 8);
    load.progress(1500).await;

    let lost = cluster.follower().await;
    cluster.kill(lost);
    cluster.wipe(lost);
    load.progress(1500).await;
    let output = cli::run(&cluster, &["cluster", "snapshot"]).await;
    assert_eq!(output.code, Some(0), "{}{}", output.stdout, output.stderr);
    // Otherwise, the new node would not need a snapshot.
    eventually("the leader purged log entries", async || {
        let leader = cluster.leader().await;
        cluster
            .shard(leader)
            .await
            .is_some_and(|shard| shard.purged_index > 0)
    })
    .await;
    a_dead_node_is_sent_no_snapshot(&cluster, lost).await;

    let new = 4;
    cluster.write_config(new, false, &cluster.data_dir(new));
    cluster.spawn(new);
    replace(&cluster, lost, new).await;
    assert!(
        snapshots_sent(&cluster).await > 0,
        "the new node needed a snapshot"
    );
    load.progress(100).await;
    let counters = load.stop().await;
    cluster.converge().await;
    load::verify_everywhere(&cluster, &counters).await;

    // With another node down, the quorum needs the new node.
    let leader = cluster.leader().await;
    let other = cluster
        .running()
        .into_iter()
        .find(|id| *id != leader && *id != new)
        .unwrap();
    cluster.kill(other);
    let load = Load::start_on(&cluster.client(), 4);
    load.progress(100).await;
    let more = load.stop().await;
    cluster.converge().await;
    load::verify(&cluster, new, &more).await;
    load::verify(&cluster, new, &counters).await;

    // The new node has stored the snapshot, so it still has the data after a restart.
    cluster.kill(new);
    cluster.spawn(new);
    cluster.leader().await;
    cluster.converge().await;
    load::verify(&cluster, new, &counters).await;
}

/// One of three nodes is dead. Removing another would leave two voters, one of them dead, and so no
/// quorum. If the dead node is lost, the quorum would be lost permanently.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_that_would_cost_the_quorum_is_refused() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let dead = cluster.follower().await;
    let other = cluster
        .founders()
        .into_iter()
        .find(|id| ![leader, dead].contains(id))
        .unwrap();
    cluster.kill(dead);
    for check in [&["--validate-only"][..], &[]] {
        let remove = ["cluster", "remove", &other.to_string()];
        let output = cli::run(&cluster, &[&remove[..], check].concat()).await;
        assert_eq!(output.code, Some(4), "{}{}", output.stdout, output.stderr);
        assert!(
            output.stderr.contains("QUORUM_AT_RISK")
                && output.stderr.contains(&format!("node {dead} does not answer")),
            "{}",
            output.stderr
        );
    }
    let load = Load::start(&cluster, 2);
    load.progress(20).await;

    // The dead node may be removed. The answer warns that only two voters are left.
    let output = cli::run(
        &cluster,
        &[
            "cluster",
            "remove",
            &dead.to_string(),
            "--reason",
            "its disk died",
        ],
    )
    .await;
    assert_eq!(output.code, Some(0), "{}{}", output.stdout, output.stderr);
    assert!(
        output.stdout.contains("warning: there are only two voters"),
        "{}",
        output.stdout
    );
    assert!(
        cluster.log(leader).contains("its disk died"),
        "the reason for the removal is not in the log"
    );
    load.progress(20).await;
    load.stop().await;
}
