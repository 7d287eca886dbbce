//! Leadership transfers: on an operator's request, and before a graceful stop.

use std::time::{Duration, Instant};

use holdfast_tests::api;
use holdfast_tests::cli;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::load::{self, Load};
use holdfast_wire::v1;

/// Leadership moves to each node twice while clients write, and no write fails.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_to_every_node_under_load() {
    let cluster = Cluster::start().await;
    let load = Load::start(&cluster, 8);
    load.progress(50).await;

    for _ in 0..2 {
        for target in cluster.founders() {
            let leader = cluster.leader().await;
            if leader == target {
                continue;
            }
            let mut admin = api::cluster_service(&cluster.admin_address(leader))
                .await
                .unwrap();
            let transfer = v1::TransferLeadershipRequest {
                node_id: target,
                context: None,
            };
            let answer = admin
                .transfer_leadership(api::request(transfer, api::CALL_LIMIT))
                .await
                .unwrap()
                .into_inner();
            assert_eq!(answer.leader_node_id, target);
            assert_eq!(cluster.leader().await, target);
            load.progress(50).await;
        }
    }

    let counters = load.stop().await;
    assert!(
        counters.values().all(|entry| entry.acknowledged.is_some()),
        "a write was given up during a handover"
    );
    cluster.converge().await;
    load::verify_everywhere(&cluster, &counters).await;
}

/// On SIGTERM, the leader first transfers leadership, so that the others need not wait for an
/// election timeout. It then ends with exit code 0.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_hands_over_before_a_graceful_stop() {
    let mut cluster = Cluster::start().await;
    let load = Load::start(&cluster, 4);
    load.progress(50).await;

    let leader = cluster.leader().await;
    let began = Instant::now();
    let status = cluster.terminate(leader, Duration::from_secs(20));
    assert!(
        status.success(),
        "a graceful stop ends with {status}\n{}",
        cluster.log(leader)
    );
    let new = cluster.leader_other_than(leader).await;
    println!("stopped and replaced within {:?}", began.elapsed());
    load.progress(50).await;

    cluster.spawn(leader);
    cluster.converge().await;
    assert_eq!(
        cluster.leader().await,
        new,
        "the restarted node took leadership back"
    );
    let counters = load.stop().await;
    cluster.converge().await;
    load::verify_everywhere(&cluster, &counters).await;
}

/// A transfer makes the other nodes stop following the leader and elect another one. So the leader
/// starts it only after the target has answered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_not_handed_to_a_dead_node() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let term = cluster.shard(leader).await.unwrap().term;
    let dead = cluster.follower().await;
    cluster.kill(dead);
    let output = cli::run(&cluster, &["cluster", "transfer", &dead.to_string()]).await;
    assert_eq!(output.code, Some(4), "{}{}", output.stdout, output.stderr);
    assert!(
        output.stderr.contains(&format!("node {dead} does not answer")),
        "{}",
        output.stderr
    );
    tokio::time::sleep(Duration::from_secs(3)).await;
    let shard = cluster.shard(leader).await.unwrap();
    assert_eq!(
        (shard.leader_node_id, shard.term),
        (leader, term),
        "another node leads"
    );
}
