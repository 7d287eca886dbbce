//! Frozen processes (SIGSTOP), as on a stalled virtual machine or a swapping host. A frozen node is
//! worse than a dead one: its connections stay open, and after it is thawed, it does not know that
//! time has passed.

use std::time::Duration;

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::load::{self, Load};
use holdfast_tests::{api, eventually};

/// Longer than an election takes with the default timeouts.
const FROZEN: Duration = Duration::from_secs(5);

/// The thawed old leader must not serve stale data. Until it learns of the new term, a linearizable
/// read through it must return the newest write or fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_leader_is_replaced_and_serves_no_stale_reads() {
    let cluster = Cluster::start().await;
    let load = Load::start(&cluster, 4);
    load.progress(50).await;

    let old = cluster.leader().await;
    let mut at_old = api::accounts(&cluster.client_address(old)).await.unwrap();
    let create = api::create("frozen", "frozen@example.com", &api::request_id());
    at_old
        .create_account(api::request(create, api::CALL_LIMIT))
        .await
        .unwrap();

    cluster.freeze(old);
    let new = cluster.leader_other_than(old).await;
    let mut at_new = api::accounts(&cluster.client_address(new)).await.unwrap();
    let update = api::set_counter("frozen", 7, &api::request_id());
    at_new
        .update_account(api::request(update, api::CALL_LIMIT))
        .await
        .unwrap();
    tokio::time::sleep(FROZEN).await;
    load.progress(50).await;

    cluster.thaw(old);
    for _ in 0..20 {
        let answer = at_old
            .get_account(api::request(api::get("frozen"), Duration::from_secs(1)))
            .await;
        if let Ok(answer) = answer {
            let account = answer.into_inner().account.unwrap();
            assert_eq!(api::counter(&account), 7, "the thawed node returned stale data");
        }
    }
    load.progress(50).await;

    let counters = load.stop().await;
    cluster.converge().await;
    load::verify_everywhere(&cluster, &counters).await;
}

/// No client waits for a frozen follower. When it is thawed, it catches up without disturbing the
/// leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_follower_delays_no_client_and_catches_up() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let load = Load::start(&cluster, 4);
    load.progress(50).await;

    cluster.freeze(follower);
    tokio::time::sleep(FROZEN).await;
    load.progress(100).await;
    let term = cluster.shard(leader).await.unwrap().term;

    cluster.thaw(follower);
    load.progress(100).await;
    // The thawed node's election timeout has long passed. Pre-vote prevents an election, so the
    // term stays the same.
    assert_eq!(
        cluster.shard(leader).await.unwrap().term,
        term,
        "the thawed follower forced an election"
    );

    let counters = load.stop().await;
    cluster.converge().await;
    load::verify_everywhere(&cluster, &counters).await;
}

/// On starved cores, each leader stalls now and then. If it gave up as soon as its lease has ended,
/// elections would never stop.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_stalls_for_longer_than_its_lease_stays() {
    // The lease lasts 4 s, and followers stand after 7.5 s to 8 s.
    let cluster = Cluster::start_with(Options {
        nodes: 5,
        extra: "[raft]\nelection_timeout_ms_min = 3500\nelection_timeout_ms_max = 4000\n".to_owned(),
        ..Options::default()
    })
    .await;
    let leader = cluster.leader().await;
    let term = cluster.shard(leader).await.unwrap().term;

    cluster.freeze(leader);
    tokio::time::sleep(Duration::from_millis(4_500)).await;
    cluster.thaw(leader);
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(cluster.leader().await, leader);
    assert_eq!(cluster.shard(leader).await.unwrap().term, term);
}

/// The warnings in the logs of `nodes`. Each node's ID is followed by the number of lines to skip.
fn warnings(cluster: &Cluster, nodes: &[(u64, usize)]) -> Vec<String> {
    let mut found = Vec::new();
    for (id, before) in nodes {
        let log = cluster.log(*id);
        let warnings = log.lines().skip(*before).filter(|line| line.contains(" WARN "));
        found.extend(warnings.map(str::to_owned));
    }
    found
}

/// Raft tries again and again to reach a silent member. Holdfast logs one alarm and no attempt.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_member_does_not_fill_the_log() {
    let cluster = Cluster::start_with(Options::default()).await;
    let silent = cluster.follower().await;
    let others = cluster.founders().into_iter().filter(|id| *id != silent);
    let others: Vec<(u64, usize)> = others.map(|id| (id, cluster.log(id).lines().count())).collect();

    cluster.freeze(silent);
    eventually("an alarm is logged", async || {
        let logged = warnings(&cluster, &others);
        logged.iter().any(|line| line.contains("MEMBER_LAGS"))
    })
    .await;
    tokio::time::sleep(FROZEN).await;
    let logged = warnings(&cluster, &others);
    // The attempts would add about two per second. A busy machine may cause a few other warnings.
    assert!(logged.len() < 5, "{logged:#?}");
}
