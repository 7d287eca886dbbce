//! Makes samples with the program of a release. The README in `tests/released` has the commands.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use holdfast_tests::api;
use holdfast_tests::cluster::Cluster;
use serde_json::Value;

use super::answers::{answers, assert_complete};
use super::{
    STORED_RUN, Then, UPGRADE_RUN, archived, backups, command_help, configure_archiving, confirm_time,
    cursor, metrics, new_release, pack, prove_archive, receipt, repeat_create, sample, start_archiving,
    stopped_cluster, stored_options, story, wait_until_purged,
};

fn lines(names: &BTreeSet<String>) -> String {
    names.iter().map(|name| format!("{name}\n")).collect()
}

/// Writes the answers, the store and the backups of a cluster that was killed.
fn write_sample(cluster: &Cluster, answers: &Value, folder: &Path) {
    let answers = serde_json::to_string_pretty(answers).unwrap();
    fs::write(folder.join("answers.json"), answers + "\n").unwrap();
    let store = ["node1", "node2", "node3", "root.key"];
    pack(cluster, &store, &folder.join("store.tar.gz"));
    pack(cluster, &["backups"], &folder.join("backups.tar.gz"));
}

/// Creates the files of `tests/released/VERSION` with the program of that release, except for those
/// that are written by hand and `proto.binpb`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run it for a new release only, with HOLDFAST_BIN and HOLDFAST_RELEASE=VERSION"]
async fn keep_a_release() {
    let release = new_release();
    fs::write(
        release.join("command.txt"),
        lines(&command_help::accepted_arguments()),
    )
    .unwrap();

    let mut cluster = Cluster::lay_out(stored_options());
    configure_archiving(&cluster);
    start_archiving(&mut cluster, None).await;
    // The first backup comes before the story, so that the archived log has every kind of entry.
    archived(&cluster, &backups(&cluster), 0).await;
    let story = release.join("story.txt");
    let last_answer = story::run(&mut cluster, &story, STORED_RUN, Value::Null).await;
    wait_until_purged(&cluster, "gone1").await;
    receipt::keep(&cluster, &release);
    cursor::keep(&cluster, &release).await;
    let request_id = api::request_id();
    repeat_create(&cluster, &request_id).await;
    fs::write(release.join("metrics.txt"), lines(&metrics(&cluster).await)).unwrap();
    let mut answers = answers(&cluster).await;
    assert_complete(&answers, &release.join("proto.binpb"));
    answers["request_id"] = request_id.into();
    answers["last_answer"] = last_answer;

    prove_archive(&cluster).await;
    // The nodes are killed, so that opening the store has to recover the log.
    cluster.converge().await;
    cluster.kill_all();
    write_sample(&cluster, &answers, &release);
}

/// Creates the files of `tests/released/OLD-by-VERSION`. The program of VERSION opens the store of
/// OLD, and runs the story there without finalizing the upgrade. Node 3 misses the story, so its
/// log ends earlier than the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run it for a new release only, with HOLDFAST_BIN and HOLDFAST_RELEASE=OLD-by-VERSION"]
async fn keep_an_unfinished_upgrade() {
    let folder = new_release();
    let name = folder.file_name().unwrap().to_str().unwrap();
    let old = sample(name.split_once("-by-").unwrap().0);
    let mut cluster = stopped_cluster(&old);
    configure_archiving(&cluster);
    start_archiving(&mut cluster, None).await;
    confirm_time(&cluster).await;
    archived(&cluster, &backups(&cluster), 0).await;
    cluster.converge().await;
    cluster.kill(3);
    cluster.leader().await;

    story::run(&mut cluster, &folder.join("story.txt"), UPGRADE_RUN, Value::Null).await;
    let mut answers = answers(&cluster).await;
    answers["request_id"] = Then::read(&old).request_id;
    prove_archive(&cluster).await;

    let last = cluster.shard(cluster.leader().await).await.unwrap();
    assert!(last.pending_feature_level > last.feature_level, "{last:?}");
    cluster.kill_all();
    write_sample(&cluster, &answers, &folder);
}
