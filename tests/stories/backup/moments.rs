//! Scheduled backups: any moment can be restored, also one at which nodes had failed.

use std::fs;
use std::time::{Duration, Instant, SystemTime};

use holdfast_client::CallOptions;
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT, Options};
use holdfast_tests::{api, pause};
use prost_types::Timestamp;
use serde_json::Value;

use super::{backup, newest_backup};

/// Time limit for the first full backup, and for another node to continue the archive.
pub(super) const LIMIT: Duration = Duration::from_secs(90);

async fn start(place: &str) -> Cluster {
    let options = Options {
        extra: format!("[backup]\nplace = \"{place}\"\nlog_interval_seconds = 1\n"),
        ..Options::default()
    };
    Cluster::start_with(options).await
}

/// Waits until the newest backup can be continued up to this log entry.
pub(crate) async fn archived(cluster: &Cluster, place: &str, index: u64) {
    let end = Instant::now() + LIMIT;
    loop {
        let listed = backup(cluster, &["list", place]).await.json();
        let backups = listed["backups"].as_array().unwrap();
        let until = backups
            .last()
            .and_then(|newest| newest["log_until"]["log_index"].as_u64());
        if until.is_some_and(|until| until >= index) {
            return;
        }
        assert!(Instant::now() < end, "entry {index} is not archived: {listed}");
        pause().await;
    }
}

/// Waits until the cluster knows of a backup that it has made.
async fn recorded(cluster: &Cluster) {
    let end = Instant::now() + LIMIT;
    while newest_backup(cluster)
        .await
        .is_none_or(|newest| !newest.name.starts_with("scheduled-"))
    {
        assert!(Instant::now() < end, "the backup is not recorded");
        pause().await;
    }
}

async fn set(cluster: &Cluster, value: i64) {
    let update = api::set_counter("a", value, &api::request_id());
    let options = CallOptions::deadline(LEADER_LIMIT);
    cluster.client().update_account(update, &options).await.unwrap();
}

async fn counter(cluster: &Cluster) -> i64 {
    let options = CallOptions::deadline(LEADER_LIMIT);
    let read = cluster.client().get_account(api::get("a"), &options).await;
    api::counter(&read.unwrap().account.unwrap())
}

/// The last applied entry of the leader, and the digest of its state.
pub(super) async fn state(cluster: &Cluster) -> (u64, String) {
    let shard = cluster.shard(cluster.leader().await).await.unwrap();
    (shard.applied_index, hex::encode(&shard.state_digest))
}

/// A time after everything that has happened so far, and before everything that happens next.
async fn between() -> String {
    tokio::time::sleep(Duration::from_millis(100)).await;
    let now = Timestamp::from(SystemTime::now());
    tokio::time::sleep(Duration::from_millis(100)).await;
    now.to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moment_between_two_changes_is_restored() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().to_str().unwrap();
    let mut cluster = start(place).await;
    let create = api::create("a", "a@example.com", &api::request_id());
    let options = CallOptions::deadline(LEADER_LIMIT);
    cluster.client().create_account(create, &options).await.unwrap();
    archived(&cluster, place, 0).await;
    recorded(&cluster).await;

    set(&cluster, 1).await;
    let (index, digest) = state(&cluster).await;
    let moment = between().await;
    // The follower with the lowest id archives the log. Once it is killed, the other one continues.
    let leader = cluster.leader().await;
    let archiver = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    cluster.kill(archiver);
    set(&cluster, 2).await;
    archived(&cluster, place, state(&cluster).await.0).await;

    let verify = ["verify", place, "--to-index", &index.to_string()];
    let verified = backup(&cluster, &verify).await.json();
    assert_eq!(verified["log_index"], index);
    assert_eq!(verified["state_digest"], digest);
    assert_eq!(verified["proven"], true);

    let mut new = Cluster::lay_out(Options::one_node());
    let config = new.config_path(1);
    let config = config.to_str().unwrap();
    let restore = ["restore", place, "--config", config, "--to-time", &moment];
    let restored = backup(&new, &restore).await.json();
    assert_eq!(restored["proven"], true);
    new.spawn(1);
    new.leader().await;
    assert_eq!(counter(&new).await, 1);

    // After all nodes were killed, the archive goes on where it had ended.
    cluster.kill_all();
    for id in cluster.founders() {
        cluster.spawn(id);
    }
    cluster.leader().await;
    set(&cluster, 3).await;
    let (index, _) = state(&cluster).await;
    archived(&cluster, place, index).await;
    let newest = backup(&cluster, &["verify", place]).await.json();
    assert!(newest["log_index"].as_u64() >= Some(index), "{newest}");
    assert_eq!(newest["proven"], true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gap_in_the_archived_log_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().to_str().unwrap();
    let cluster = start(place).await;
    archived(&cluster, place, 0).await;
    let (index, _) = state(&cluster).await;
    archived(&cluster, place, index + 5).await;

    let log = folder.path().join(format!("log-{}", cluster.cluster_id));
    let mut files: Vec<String> = fs::read_dir(&log)
        .unwrap()
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        // A file has another name until it is complete.
        .filter(|name| !name.contains('#'))
        .collect();
    files.sort_unstable();
    let first = |name: &String| name.split('-').next().unwrap().parse::<u64>().unwrap();
    let lost = files.iter().find(|name| first(name) > index).unwrap();
    fs::remove_file(log.join(lost)).unwrap();

    // The archive goes on behind the gap.
    let end = Instant::now() + LIMIT;
    let gap = loop {
        let listed = backup(&cluster, &["list", place]).await.json();
        let gap: Value = listed["backups"][0]["log_gap"].clone();
        if !gap.is_null() {
            break gap;
        }
        assert!(Instant::now() < end, "{listed}");
        pause().await;
    };
    assert_eq!(gap["first"], first(lost));
    let refused = backup(&cluster, &["verify", place]).await;
    assert_eq!(refused.code, Some(4), "{}", refused.stderr);
    let missing = format!("lacks the entries {}", first(lost));
    assert!(refused.stderr.contains(&missing), "{}", refused.stderr);
    // The moments before the gap are still there.
    let before = (first(lost) - 1).to_string();
    let verified = backup(&cluster, &["verify", place, "--to-index", &before]).await;
    assert_eq!(verified.json()["log_index"], first(lost) - 1);
}
