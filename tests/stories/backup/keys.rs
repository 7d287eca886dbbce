//! Keys: they can be replaced while nodes run, and nothing is written or read without one by
//! mistake.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::{cli, eventually, pause};

use super::moments::{LIMIT, archived, state};
use super::{backup, special_state};

/// Writes a key file as one replaces it: all at once.
fn write_key(path: &Path, digit: &str) -> String {
    let part = path.with_extension("part");
    fs::write(&part, digit.repeat(64)).unwrap();
    fs::rename(part, path).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Waits until `cluster status` shows the alarm about backups with these words.
async fn alarm(cluster: &Cluster, words: &str) {
    eventually(words, async || {
        let status = cli::run(cluster, &["cluster", "status", "--output", "json"]).await;
        status.stdout.contains("BACKUP_FAILS") && status.stdout.contains(words)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scheduled_backups_survive_a_killed_one_and_a_change_of_the_key() {
    let (folder, keys) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let place = folder.path().to_str().unwrap();
    // Two backups that nothing can read, and what a node leaves that was killed a moment ago.
    for (day, file) in [(1, "manifest.json"), (2, "manifest.json"), (3, "begun")] {
        let directory = folder.path().join(format!("scheduled-2020010{day}T000000Z"));
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join(file), "").unwrap();
    }
    let old = write_key(&keys.path().join("old"), "1");
    let present = write_key(&keys.path().join("present"), "1");
    let key_line = format!("key_file = \"{present}\"\n");
    let mut cluster = Cluster::start_with(Options {
        extra: format!("[backup]\nplace = \"{place}\"\nlog_interval_seconds = 1\n{key_line}"),
        ..Options::one_node()
    })
    .await;
    archived(&cluster, place, 0).await;
    alarm(&cluster, "scheduled-20200101T000000Z has expired").await;
    for day in [1, 2] {
        fs::remove_dir_all(folder.path().join(format!("scheduled-2020010{day}T000000Z"))).unwrap();
    }
    let listed = backup(&cluster, &["list", place]).await.json();
    let first = listed["backups"][1]["name"].as_str().unwrap();

    write_key(Path::new(&present), "2");
    special_state(&cluster).await;
    let (index, _) = state(&cluster).await;
    archived(&cluster, place, index).await;
    let end = Instant::now() + LIMIT;
    loop {
        let verified = backup(&cluster, &["verify", place, "--key-file", &present]).await;
        if verified.code == Some(0) && verified.json()["log_index"].as_u64() >= Some(index) {
            break;
        }
        assert!(Instant::now() < end, "{}{}", verified.stdout, verified.stderr);
        pause().await;
    }
    // The log across the change needs both keys.
    let index = index.to_string();
    let across = ["verify", place, first, "--to-index", &index, "--key-file", &old];
    let refused = backup(&cluster, &across).await;
    assert_eq!(refused.code, Some(2), "{}", refused.stderr);
    assert!(refused.stderr.contains("another key"), "{}", refused.stderr);
    let both = [&across[..], &["--key-file", &present]].concat();
    assert_eq!(backup(&cluster, &both).await.json()["proven"], true);

    // A node whose key was forgotten writes nothing.
    cluster.kill(1);
    let config = fs::read_to_string(cluster.config_path(1)).unwrap();
    fs::write(cluster.config_path(1), config.replace(&key_line, "")).unwrap();
    cluster.spawn(1);
    alarm(&cluster, "has no backup.key_file").await;
    backup(&cluster, &["verify", place, "--key-file", &present])
        .await
        .json();

    // A command without the key warns, and with the key, its backup is not trusted.
    let plain = backup(&cluster, &["create", place, "--name", "plain"]).await;
    assert!(plain.stderr.contains("is not encrypted"), "{}", plain.stderr);
    let verify = ["verify", place, "plain", "--key-file", &present];
    let refused = backup(&cluster, &verify).await;
    assert_eq!(refused.code, Some(2), "{}", refused.stderr);
    backup(&cluster, &[&verify[..], &["--allow-unencrypted"]].concat())
        .await
        .json();
    restore_with_a_warning(place, &key_line).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_different_keys_raise_an_alarm_until_they_have_the_same() {
    let (folder, keys) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (place, common) = (folder.path(), write_key(&keys.path().join("common"), "1"));
    let mut cluster = Cluster::start_with(Options {
        extra: format!("[backup]\nplace = {place:?}\nlog_interval_seconds = 1\nkey_file = {common:?}\n"),
        ..Options::default()
    })
    .await;
    let own = write_key(&keys.path().join("own"), "2");
    cluster.kill(3);
    let config = fs::read_to_string(cluster.config_path(3)).unwrap();
    fs::write(cluster.config_path(3), config.replace(&common, &own)).unwrap();
    cluster.spawn(3);

    let has_alarm = async || {
        cli::run(&cluster, &["account", "create"]).await;
        let status = cli::run(&cluster, &["cluster", "status", "--output", "json"]).await;
        assert!(status.stdout.contains("members"), "{}", status.stderr);
        status.stdout.contains("with another backup.key_file")
    };
    eventually("the alarm is raised", async || has_alarm().await).await;
    write_key(Path::new(&own), "1");
    eventually("the alarm ends", async || !has_alarm().await).await;
}

/// The key of a new node may be meant only for its own backups, so the restore only warns.
async fn restore_with_a_warning(place: &str, key_line: &str) {
    let new = Cluster::lay_out(Options {
        extra: format!("[backup]\nplace = \"{place}\"\n{key_line}"),
        ..Options::one_node()
    });
    let config = new.config_path(1);
    let restored = backup(
        &new,
        &["restore", place, "plain", "--config", config.to_str().unwrap()],
    )
    .await;
    assert_eq!(restored.code, Some(0), "{}", restored.stderr);
    assert!(
        restored.stderr.contains("does not prove where"),
        "{}",
        restored.stderr
    );
}

/// Each sample is a scheduled backup and the log after it. The keys are 64 times the digit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_backups_and_their_logs_are_restored() {
    for (sample, digits) in [("0.2.0", &["2", "1"]), ("fingerprints", &["1", "2"])] {
        let folder = tempfile::tempdir().unwrap();
        let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("stories/backup/samples");
        let mut unpack = Command::new("tar");
        unpack.arg("-xzf").arg(samples.join(format!("{sample}.tar.gz")));
        assert!(unpack.current_dir(&folder).status().unwrap().success());
        let mut cluster = Cluster::lay_out(Options::one_node());
        let (place, config) = (folder.path().join("backups"), cluster.config_path(1));
        let mut restore = vec![
            "restore",
            place.to_str().unwrap(),
            "--config",
            config.to_str().unwrap(),
        ];
        let keys = digits.map(|digit| write_key(&folder.path().join(digit), digit));
        restore.extend(keys.iter().flat_map(|key| ["--key-file", key.as_str()]));
        assert_eq!(backup(&cluster, &restore).await.json()["proven"], true);
        cluster.spawn(1);
        cluster.leader().await;
        for id in ["in-backup", "in-log"] {
            let found = cli::run(&cluster, &["account", "get", id]).await;
            assert_eq!(found.code, Some(0), "{sample}: {}", found.stderr);
        }
    }
}
