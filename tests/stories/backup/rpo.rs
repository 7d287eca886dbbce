//! The recovery point objective: a write survives the loss of all nodes once it is older than the
//! interval of the log archive, also while the members change.

use std::fs;
use std::time::{Duration, Instant};

use holdfast_client::{CallOptions, Client, v1};
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT};
use holdfast_tests::{api, eventually};
use holdfast_wire::json::to_message;
use serde_json::json;
use tokio::time::sleep;

use super::add_node;
use super::generations::{Site, start};
use super::stops::{STOP_LIMIT, request};

/// The default of `backup.log_interval_seconds`.
const INTERVAL: Duration = Duration::from_secs(60);

/// Restores the newest state, and starts it as one node with this interval.
async fn restored(site: &Site, old: &Cluster, interval: Duration) -> Cluster {
    let mut new = site.lay_out_with_interval("place", interval);
    let restore = "backup restore place --config new.toml --replace";
    site.ok(&new, &format!("{restore} --fence {}", old.cluster_id))
        .await;
    start(&mut new).await;
    new
}

/// A restored cluster of one node that has made its first full backup.
async fn second_generation(site: &Site, interval: Duration) -> Cluster {
    let mut first = site.production("place", &["ann"]).await;
    assert!(first.terminate(1, STOP_LIMIT).success());
    let second = restored(site, &first, interval).await;
    let (id, began) = (second.cluster_id.to_string(), Instant::now());
    loop {
        let listed = site.json(&second, "backup list place").await;
        let mut backups = listed["backups"].as_array().unwrap().iter();
        if backups.any(|one| one["backup"]["cluster_id"] == id) {
            return second;
        }
        assert!(began.elapsed() < 3 * INTERVAL, "there is no full backup");
        sleep(Duration::from_secs(1)).await;
    }
}

/// Creates and bans an account twice a second. Notes when each ban was acknowledged.
async fn keep_banning(client: Client, bans: &mut Vec<(String, Instant)>) {
    let call = CallOptions::deadline(LEADER_LIMIT);
    loop {
        let id = format!("p{}", bans.len());
        let create = api::create(&id, &format!("{id}@example.com"), &api::request_id());
        Box::pin(client.create_account(create, &call)).await.unwrap();
        let ban = to_message(&request(&id, json!({ "code": "fraud" }))).unwrap();
        Box::pin(client.add_restriction(ban, &call)).await.unwrap();
        bans.push((id, Instant::now()));
        sleep(Duration::from_millis(500)).await;
    }
}

async fn is_banned(client: &Client, id: &str) -> bool {
    let get = v1::GetAccountRequest {
        name: api::account_name(id),
        ..Default::default()
    };
    match Box::pin(client.get_account(get, &CallOptions::deadline(LEADER_LIMIT))).await {
        Ok(found) => !found.account.unwrap().restrictions.is_empty(),
        Err(error) if error.code == tonic::Code::NotFound => false,
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_is_lost_again_soon_after_its_restore_loses_at_most_one_interval() {
    let site = Site::new();
    let mut second = second_generation(&site, INTERVAL).await;
    let (client, mut bans) = (second.client(), Vec::new());
    let grow = async {
        for id in [2, 3] {
            add_node(&mut second, id).await;
        }
        sleep(Duration::from_secs(90)).await;
    };
    tokio::select! {
        () = Box::pin(grow) => {}
        () = Box::pin(keep_banning(client, &mut bans)) => {}
    }
    let lost_at = Instant::now();
    second.kill_all();

    // A restore waits for three silent intervals, unless it knows that the cluster has stopped. A
    // copy does not wait, and reads the same archive.
    let mut third = site.lay_out("copy");
    site.ok(&third, "backup restore place --config new.toml --copy")
        .await;
    start(&mut third).await;
    bans.retain(|(_, time)| lost_at - *time > INTERVAL);
    assert!(!bans.is_empty());
    let client = third.client();
    for (id, time) in bans {
        assert!(
            is_banned(&client, &id).await,
            "{id} was banned {:?} before the loss",
            lost_at - time
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_that_new_voters_lack_are_archived_before_the_old_voter_leaves() {
    let site = Site::new();
    // No regular turn comes during this story.
    let mut second = second_generation(&site, 60 * INTERVAL).await;
    site.ok(&second, "account restrict ann fraud").await;
    let ban = second.shard(1).await.unwrap().applied_index;
    add_node(&mut second, 2).await;
    let archive = site.path().join(format!("place/log-{}", second.cluster_id));
    eventually("the ban is archived", async || {
        let mut names = fs::read_dir(&archive)
            .unwrap()
            .map(|file| file.unwrap().file_name());
        names.any(|name| {
            let last = name.to_str().unwrap().split('-').nth(1).unwrap();
            last.parse::<u64>().unwrap() >= ban
        })
    })
    .await;
}
