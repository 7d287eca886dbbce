//! The full stop: today's program starts on the data directories of a sample. No command follows,
//! and the cluster serves all features of the previous release.

use std::path::Path;

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::load::{self, Load};
use holdfast_tests::{api, cli, eventually};
use holdfast_types::LEVEL_MIN;
use serde_json::Value;
use tonic::Code;

use super::{
    PREVIOUS_RELEASE, STORED_RUN, TODAYS_RUN, Then, assert_is_whole, assert_nothing_is_missing,
    configure_archiving, confirm_time, cursor, metrics, prove_archive, receipt, releases_with, repeat_create,
    sample, start_all, start_archiving, stopped_cluster, stored_options, story, unpack, use_features,
    wait_until_purged,
};
use crate::upgrade::{assert_serves_nothing, finalize, full_stop_alarm, is_ready};

/// Waits until the running nodes are ready. Asserts that they are at the floor, without its alarm.
async fn assert_ready_at_the_floor(cluster: &Cluster) {
    cluster.converge().await;
    for node in cluster.running() {
        eventually("the node is ready", async || is_ready(cluster, node).await).await;
        assert_eq!(cluster.shard(node).await.unwrap().feature_level, LEVEL_MIN);
        assert_eq!(full_stop_alarm(cluster, node).await, None);
    }
}

/// The ids and emails in the store stay reserved.
async fn assert_names_are_reserved(cluster: &Cluster) {
    let node = cluster.leader().await;
    let mut accounts = api::accounts(&cluster.client_address(node)).await.unwrap();
    for (id, email, reason) in [
        ("gone1", "new@example.com", "ACCOUNT_EXISTS"),
        ("new", "cleo1@example.com", "IDENTIFIER_UNAVAILABLE"),
        ("new", "dora1@example.com", "IDENTIFIER_UNAVAILABLE"),
    ] {
        let create = api::create(id, email, &api::request_id());
        let answer = accounts
            .create_account(api::request(create, api::CALL_LIMIT))
            .await;
        api::assert_status(answer, Code::AlreadyExists, reason);
    }
}

async fn open_and_use(release: &Path) {
    let mut cluster = stopped_cluster(release);
    // Otherwise a pass of erasure may delete entries that the archive lacks. The folder comes
    // later, because a new backup would change the answers.
    configure_archiving(&cluster);
    start_all(&mut cluster).await;
    assert_is_whole(&cluster, release).await;
    assert_ready_at_the_floor(&cluster).await;
    let then = Then::read(release);
    repeat_create(&cluster, then.request_id.as_str().unwrap()).await;
    if release.join(cursor::FILE).exists() {
        cursor::assert_continues_with(&cluster, release, "twice").await;
    }
    if release.join(receipt::FILE).exists() {
        receipt::assert_valid(&cluster, release);
    }
    assert_names_are_reserved(&cluster).await;

    // This release continues the archive of the earlier one.
    let archive = Some(release.join("backups.tar.gz")).filter(|file| file.exists());
    start_archiving(&mut cluster, archive.as_deref()).await;
    let later = release.join("later.txt");
    if later.exists() {
        story::run(&mut cluster, &later, STORED_RUN, then.last_answer).await;
    }
    // The story purges an account, and raises an absolute timeout. Both need the confirmed time.
    confirm_time(&cluster).await;
    let story = sample(PREVIOUS_RELEASE).join("story.txt");
    story::run(&mut cluster, &story, TODAYS_RUN, Value::Null).await;
    wait_until_purged(&cluster, "gone2").await;
    finalize(&cluster).await;
    prove_archive(&cluster).await;
    assert_nothing_is_missing("metrics.txt", &metrics(&cluster).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_store_opens_whole_and_takes_the_story_of_the_previous_release() {
    for release in releases_with("store.tar.gz") {
        println!("{}", release.display());
        Box::pin(open_and_use(&release)).await;
    }
}

/// One node starts alone, and serves nothing. With a second one, the cluster serves. Returns the
/// writers that use it.
async fn start_majority(cluster: &mut Cluster, release: &Path, first: u64, second: u64) -> Load {
    cluster.spawn(first);
    eventually("the node answers", async || cluster.shard(first).await.is_some()).await;
    assert_serves_nothing(cluster, first).await;

    cluster.spawn(second);
    assert_is_whole(cluster, release).await;
    assert_ready_at_the_floor(cluster).await;
    use_features(cluster).await;
    let load = Load::start(cluster, 8);
    load.progress(20).await;
    load
}

/// Starts the dead member with its old data. Another node then dies, so that each write needs it.
async fn assert_catches_up(cluster: &mut Cluster, dead: u64, load: Load) {
    let other = cluster.leader().await;
    cluster.spawn(dead);
    assert_ready_at_the_floor(cluster).await;
    cluster.kill(other);
    load.progress(20).await;
    let counters = load.stop().await;
    load::verify_everywhere(cluster, &counters).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_member_does_not_block_the_full_stop() {
    // Node 3 has the shortest log. The majority needs it in one run, and it is dead in the other.
    let release = sample("0.5.0-by-0.7.0");
    for [first, second, dead] in [[3, 2, 1], [1, 2, 3]] {
        let mut cluster = stopped_cluster(&release);
        let load = start_majority(&mut cluster, &release, first, second).await;
        assert_catches_up(&mut cluster, dead, load).await;
    }
}

/// The member never sees the entry that raised the level.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_the_first_release_catches_up_through_a_snapshot() {
    let release = sample("0.1.0");
    let mut cluster = Cluster::lay_out(Options {
        // That release had no root key, and its nodes need not get one.
        has_root_key: false,
        extra: "[history]\nlog_entries = 1000\n".to_owned(),
        ..stored_options()
    });
    unpack(&release.join("store.tar.gz"), &cluster);
    let load = start_majority(&mut cluster, &release, 1, 2).await;
    let raised = cluster.shard(1).await.unwrap().applied_index;
    load.progress(1_500).await;
    eventually("the leader's log begins after the raise", async || {
        let flush = cli::run(&cluster, &["cluster", "snapshot"]).await;
        assert_eq!(flush.code, Some(0), "{}", flush.stderr);
        cluster.shard(cluster.leader().await).await.unwrap().purged_index > raised
    })
    .await;
    assert_catches_up(&mut cluster, 3, load).await;
}
