//! One voter is down, and the two others have different states.

use std::time::Duration;

use holdfast_wire::v1;
use holdfast_wire::v1::consistency::Mode;
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::common::json::Api;
use crate::common::stored::change_state;
use crate::common::{Cluster, create, eventually, lookup, reason};

const ANN: &str = "ann@example.com";

/// Stops a follower, and writes something that it lacks. Returns the leader, the other follower and
/// the stopped one.
async fn stop_one_follower(cluster: &mut Cluster) -> [u64; 3] {
    eventually("there is a leader", || async { cluster.leader().is_some() }).await;
    let absent = cluster.follower();
    cluster.stop(absent).await;
    eventually("Ann is created", || async {
        let mut accounts = cluster.accounts(absent % 3 + 1);
        let created = accounts.create_account(create(ANN)).await;
        created.is_ok() || accounts.lookup_account(lookup(ANN)).await.is_ok()
    })
    .await;
    let follower = cluster.follower();
    [6 - absent - follower, follower, absent]
}

async fn corrupt_digest(cluster: &mut Cluster, node: u64) {
    cluster.stop(node).await;
    change_state(&cluster.disks[&node], |state| state.digest[0] ^= 1);
    cluster.start(node).await;
}

async fn wait_for_suspects(cluster: &Cluster, nodes: [u64; 2]) {
    eventually("both know that they differ", || async {
        nodes.iter().all(|node| cluster.nodes[node].group().is_suspect())
    })
    .await;
}

async fn assert_not_serving(cluster: &Cluster, node: u64) {
    let mut accounts = cluster.accounts(node);
    let stale = v1::LookupAccountRequest {
        consistency: Some(v1::Consistency {
            mode: Some(Mode::Stale(v1::StaleRead::default())),
            ..v1::Consistency::default()
        }),
        ..lookup(ANN)
    };
    let watch = v1::WatchAccountsRequest {
        parent: "realms/default".into(),
        ..v1::WatchAccountsRequest::default()
    };
    for error in [
        accounts.lookup_account(stale).await.unwrap_err(),
        accounts.lookup_account(lookup(ANN)).await.unwrap_err(),
        accounts
            .create_account(create("bo@example.com"))
            .await
            .unwrap_err(),
        cluster.changes(node).watch_accounts(watch).await.unwrap_err(),
    ] {
        assert_eq!(reason(&error), "NODE_NOT_SERVING", "{error:?}");
    }
}

/// Waits until the damaged node has stopped permanently, and the two others serve.
async fn wait_for_verdict(cluster: &Cluster, damaged: u64) {
    let failure = timeout(Duration::from_secs(30), cluster.nodes[&damaged].wait_fatal());
    let failure = failure.await.unwrap();
    assert!(failure.contains("differs from that of a majority"), "{failure}");
    for sound in (1..=3).filter(|node| *node != damaged) {
        eventually("a sound node serves", || async {
            cluster.accounts(sound).lookup_account(lookup(ANN)).await.is_ok()
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_skips_entries_never_denies_an_acknowledged_write() {
    let mut cluster = Cluster::started(3).await;
    let [leader, damaged, absent] = stop_one_follower(&mut cluster).await;
    // The write waits for the follower, so it is committed before the first comparison.
    cluster.stop(damaged).await;
    let mut accounts = cluster.accounts(leader);
    let write = tokio::spawn(async move { accounts.create_account(create("cy@example.com")).await });
    corrupt_digest(&mut cluster, damaged).await;
    let is_acknowledged = write.await.unwrap().is_ok();
    let read = cluster
        .accounts(damaged)
        .lookup_account(lookup("cy@example.com"))
        .await;
    // A read that waits for the comparison is passed to the leader, which has the account.
    if let Err(refusal) = read {
        assert_eq!(reason(&refusal), "NODE_NOT_SERVING");
    }

    wait_for_suspects(&cluster, [leader, damaged]).await;
    assert_not_serving(&cluster, leader).await;
    cluster.start(absent).await;
    wait_for_verdict(&cluster, damaged).await;
    let read = cluster
        .accounts(absent)
        .lookup_account(lookup("cy@example.com"))
        .await;
    assert!(read.is_ok() || !is_acknowledged, "{read:?}");
}

#[tokio::test(start_paused = true)]
async fn a_suspect_accepts_no_leadership() {
    let mut cluster = Cluster::started(3).await;
    let [leader, damaged, _] = stop_one_follower(&mut cluster).await;
    corrupt_digest(&mut cluster, damaged).await;
    wait_for_suspects(&cluster, [leader, damaged]).await;
    let group = |node| cluster.nodes[&node].group();
    let term = group(damaged).voted_term();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(2);
    let transfer = group(leader).transfer_leadership(Some(damaged), &[], deadline);
    transfer.await.unwrap_err();
    assert_eq!(group(damaged).voted_term(), term);
}

/// Both nodes restart, so there is no leader that could bring the third up to date.
async fn check_leaderless_verdict(mut cluster: Cluster, [damaged, sound, absent]: [u64; 3]) {
    corrupt_digest(&mut cluster, damaged).await;
    wait_for_suspects(&cluster, [damaged, sound]).await;
    cluster.stop(sound).await;
    cluster.stop(damaged).await;
    cluster.start(damaged).await;
    assert_not_serving(&cluster, damaged).await;
    cluster.start(sound).await;
    let terms = || [damaged, sound].map(|node| cluster.nodes[&node].group().voted_term());
    let before = terms();
    // Sleep for longer than an election timeout.
    sleep(Duration::from_secs(2)).await;
    assert_eq!(terms(), before, "no one stands for election");
    assert_not_serving(&cluster, sound).await;

    cluster.start(absent).await;
    wait_for_verdict(&cluster, damaged).await;
    cluster.stop(sound).await;
    cluster.stop(absent).await;
    cluster.start(sound).await;
    assert!(
        !cluster.nodes[&sound].group().is_suspect(),
        "the verdict is stored"
    );
}

#[tokio::test(start_paused = true)]
async fn suspicion_survives_a_restart_until_the_absent_voter_has_judged() {
    let mut cluster = Cluster::started(3).await;
    let nodes = stop_one_follower(&mut cluster).await;
    check_leaderless_verdict(cluster, nodes).await;
}

#[tokio::test(start_paused = true)]
async fn entries_with_guards_are_judged_too() {
    let mut cluster = Cluster::started(3).await;
    let nodes @ [leader, ..] = stop_one_follower(&mut cluster).await;
    // A change of the access rules is not sequenced. Its entry has guards.
    let stop = json!({ "caller": "shop" });
    Api::of(&cluster, leader).ok("StopCaller", stop).await;
    check_leaderless_verdict(cluster, nodes).await;
}
