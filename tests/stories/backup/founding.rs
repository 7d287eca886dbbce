//! The backup place keeps a cluster from being founded twice, and never gets a second history.

use std::fs;
use std::path::Path;
use std::time::Instant;

use holdfast_tests::cluster::{Cluster, LEADER_LIMIT, Options};
use holdfast_tests::load::{self, Load};
use holdfast_tests::{cli, pause};

use super::{add_node, backup};

fn one_node_with(place: &Path) -> Options {
    Options {
        extra: format!(
            "[backup]\nplace = \"{}\"\nlog_interval_seconds = 1\n",
            place.display()
        ),
        ..Options::one_node()
    }
}

async fn expect_alarm(cluster: &Cluster, text: &str) {
    let end = Instant::now() + LEADER_LIMIT;
    loop {
        let node = cluster.status(1).await.and_then(|status| status.node);
        let alarms = node.unwrap_or_default().alarms;
        if alarms.iter().any(|alarm| alarm.message.contains(text)) {
            return;
        }
        assert!(Instant::now() < end, "no alarm says {text:?}: {alarms:?}");
        pause().await;
    }
}

/// Waits until the log is archived, and returns the number of its files.
async fn archived(cluster: &Cluster, place: &Path) -> usize {
    let end = Instant::now() + LEADER_LIMIT;
    loop {
        match fs::read_dir(place.join(format!("log-{}", cluster.cluster_id))).map(Iterator::count) {
            Ok(files @ 3..) => return files,
            _ => assert!(Instant::now() < end, "the log is not archived"),
        }
        pause().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_grows_and_loses_nothing_with_its_first_disk() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().to_str().unwrap();
    let old = Cluster::single().await;
    backup(&old, &["create", place, "--name", "first"]).await.json();
    drop(old);

    let mut cluster = Cluster::lay_out(one_node_with(folder.path()));
    let (config, data) = (cluster.config_path(1), cluster.data_dir(1));
    cluster.write_config(1, false, &data);
    let restore = ["restore", place, "first", "--config", config.to_str().unwrap()];
    backup(&cluster, &restore).await.json();
    cluster.spawn(1);
    cluster.leader().await;
    add_node(&mut cluster, 2).await;
    add_node(&mut cluster, 3).await;
    let load = Load::start(&cluster, 2);
    load.progress(50).await;
    let acknowledged = load.stop().await;
    archived(&cluster, folder.path()).await;

    cluster.kill_all();
    cluster.wipe(1);
    let again = backup(&cluster, &restore).await;
    assert!(again.stderr.contains("has run already"), "{}", again.stderr);
    // The manual of 0.3.0 had the restored node list itself as the only founder.
    cluster.write_config(1, true, &data);
    cluster.spawn(1);
    expect_alarm(&cluster, "is not created again").await;
    let refused = cli::run(&cluster, &["cluster", "init", "--without-asking-backups"]).await;
    assert_eq!(refused.code, Some(4), "{}", refused.stderr);
    let write = cli::run(&cluster, &["account", "create", "--timeout", "1s"]).await;
    assert_eq!(write.code, Some(5), "{}", write.stderr);

    cluster.spawn(2);
    cluster.spawn(3);
    assert_eq!(cluster.wait_stopped(1, LEADER_LIMIT).unwrap().code(), Some(9));
    load::verify(&cluster, cluster.leader().await, &acknowledged).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_founding_never_continues_the_archive() {
    let folder = tempfile::tempdir().unwrap();
    let (place, away) = (folder.path().join("place"), folder.path().join("away"));
    fs::create_dir(&place).unwrap();
    let mut cluster = Cluster::start_with(one_node_with(&place)).await;
    archived(&cluster, &place).await;
    cluster.kill(1);
    cluster.wipe(1);
    let files = archived(&cluster, &place).await;

    fs::rename(&place, &away).unwrap();
    cluster.spawn(1);
    expect_alarm(&cluster, "the backup location cannot be asked").await;
    let hint = cli::run(&cluster, &["cluster", "status"]).await.stderr;
    assert!(hint.contains("no node that responds has data"), "{hint}");
    let init = ["cluster", "init", "--without-asking-backups", "--output", "json"];
    assert_eq!(cli::run(&cluster, &init).await.json()["created"], true);
    assert_eq!(cli::run(&cluster, &init).await.json()["created"], false);
    // Its log becomes longer than the archive, in the same term.
    let load = Load::start(&cluster, 1);
    load.progress(100).await;
    load.stop().await;

    fs::rename(&away, &place).unwrap();
    expect_alarm(&cluster, "two clusters have the same id").await;
    // An archive of release 0.3.0 does not name its founding.
    fs::remove_dir_all(place.join(format!("founding-{}", cluster.cluster_id))).unwrap();
    expect_alarm(&cluster, "the archive has another history").await;
    assert_eq!(archived(&cluster, &place).await, files);
}
