//! Compatibility with earlier releases: their stores open, their backups can be restored, and
//! commands and configurations written for them still work.
//!
//! The files of a release are in `tests/released/VERSION`. Its story, `story.txt`, is a list of
//! commands with their exit codes. They filled the release's store, and must still work on top of
//! it. The README in `tests/released` says how the files were made.

mod answers;
mod command_help;
mod cursor;
mod generations;
mod moving;
mod receipt;
mod story;

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use holdfast_tests::api::{self, http_get};
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT, Options, binary};
use holdfast_tests::{cli, pause};
use serde_json::Value;
use tonic::Code;

use self::answers::{answers, assert_complete, assert_has_all_of, forget_old_records};
use crate::backup::backup;
use crate::backup::moments::archived;
use crate::clients::run;
use crate::tls::Authority;
use crate::upgrade::finalize;

/// The address in the membership of the stored clusters. Other tests only use addresses from
/// 127.16.0.0.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 15, 84, 1);
const CLUSTER_ID: uuid::Uuid = uuid::uuid!("019b3263-5a00-7000-8000-848f7c800001");

/// Run numbers of the story, which make its ids and emails unique. The first run filled the store,
/// and the second one runs on top of it.
const STORED_RUN: u8 = 1;
const TODAYS_RUN: u8 = 2;

/// The settings of a cluster that archives its log. It deletes nothing, however old the sample is.
const ARCHIVING: &str = "[backup]\nplace = \"backups\"\nlog_interval_seconds = 1\nkeep_days = 0\n";

/// The folders of the releases that have this file. While a release is being added, some of its
/// files are missing.
fn releases_with(file: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("released");
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut releases: Vec<PathBuf> = entries.filter(|path| path.join(file).exists()).collect();
    assert!(!releases.is_empty(), "no release has {file}");
    releases.sort_unstable();
    releases
}

/// The folder of the release whose files are being made.
fn new_release() -> PathBuf {
    let name = std::env::var("HOLDFAST_RELEASE").unwrap();
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(name)
}

fn lay_out(release: &Path) -> Cluster {
    Cluster::lay_out(Options {
        cluster_id: Some(CLUSTER_ID),
        address: Some(ADDRESS),
        // Root keys came after these releases.
        has_root_key: !release.ends_with("0.1.0") && !release.ends_with("0.2.0"),
        ..Options::default()
    })
}

/// Packs these folders of the cluster's directory.
fn pack(cluster: &Cluster, folders: &[&str], file: &Path) {
    let mut tar = Command::new("tar");
    tar.args([
        "--create",
        "--gzip",
        "--exclude=ballast",
        "--exclude=LOG*",
        "--file",
    ]);
    run(tar.arg(file).args(folders).current_dir(cluster.path())).unwrap();
}

fn unpack(file: &Path, cluster: &Cluster) {
    let mut tar = Command::new("tar");
    run(tar
        .args(["--extract", "--file"])
        .arg(file)
        .current_dir(cluster.path()))
    .unwrap();
}

fn backups(cluster: &Cluster) -> String {
    cluster.path().join("backups").display().to_string()
}

/// From their next start on, the nodes keep their log until the folder [`backups`] has it.
fn configure_archiving(cluster: &Cluster) {
    for id in cluster.founders() {
        let config = fs::read_to_string(cluster.config_path(id)).unwrap();
        fs::write(cluster.config_path(id), config + ARCHIVING).unwrap();
    }
}

/// Starts all nodes anew with that folder, which begins with what is packed in `earlier`.
async fn start_archiving(cluster: &mut Cluster, earlier: Option<&Path>) {
    cluster.kill_all();
    fs::create_dir_all(backups(cluster)).unwrap();
    if let Some(earlier) = earlier {
        unpack(earlier, cluster);
    }
    for id in cluster.founders() {
        cluster.spawn(id);
    }
    cluster.leader().await;
}

/// Waits until the whole log is archived. Then applies all of it to the oldest backup, and compares
/// the result with the digests that the cluster had.
async fn prove_archive(cluster: &Cluster) {
    let place = backups(cluster);
    let index = cluster.shard(cluster.leader().await).await.unwrap().applied_index;
    archived(cluster, &place, index).await;
    let listed = backup(cluster, &["list", &place]).await.json();
    let oldest = listed["backups"][0]["name"].as_str().unwrap();
    let verify = ["verify", &place, oldest, "--to-index", &index.to_string()];
    assert_eq!(backup(cluster, &verify).await.json()["proven"], true);
}

/// What the release said about its store.
struct Then {
    answers: Value,
    /// The request that created the account `twice`.
    request_id: Value,
    /// The last answer of the story.
    last_answer: Value,
}

impl Then {
    fn read(release: &Path) -> Self {
        let text = fs::read_to_string(release.join("answers.json")).unwrap();
        let mut answers: Value = serde_json::from_str(&text).unwrap();
        forget_old_records(&mut answers);
        let mut take = |key| answers.as_object_mut().unwrap().remove(key).unwrap_or_default();
        Self {
            request_id: take("request_id"),
            last_answer: take("last_answer"),
            answers,
        }
    }
}

/// The names of all metrics of the running nodes.
async fn metrics(cluster: &Cluster) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for node in cluster.running() {
        let text = http_get(&cluster.metrics_address(node), "/metrics").await;
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        names.extend(types.filter_map(|name| name.split(' ').next()).map(str::to_owned));
    }
    names
}

fn lines(names: &BTreeSet<String>) -> String {
    names.iter().map(|name| format!("{name}\n")).collect()
}

/// Lines of `file` that are not in `today`.
fn missing(file: &Path, today: &BTreeSet<String>) -> Vec<String> {
    let then = fs::read_to_string(file).unwrap();
    then.lines()
        .filter(|name| !today.contains(*name))
        .map(str::to_owned)
        .collect()
}

/// Repeats the request that created an account when the store was filled. It must not take effect
/// again. Within the request window, the answer is the original one. Later, the request is refused
/// as expired.
async fn repeat_create(cluster: &Cluster, request_id: &str) {
    let node = cluster.leader().await;
    let mut accounts = api::accounts(&cluster.client_address(node)).await.unwrap();
    let create = api::create("twice", "twice@example.com", request_id);
    match accounts
        .create_account(api::request(create, api::CALL_LIMIT))
        .await
    {
        Ok(created) => assert_eq!(created.into_inner().revision, 1),
        Err(status) => assert_eq!(api::reason(&status), "REQUEST_ID_EXPIRED", "{status:?}"),
    }
}

/// Waits until an account is purged, so that only its id is left.
async fn wait_until_purged(cluster: &Cluster, id: &str) {
    let node = cluster.leader().await;
    let mut accounts = api::accounts(&cluster.client_address(node)).await.unwrap();
    let end = Instant::now() + LEADER_LIMIT;
    loop {
        let answer = accounts
            .get_account(api::request(api::get(id), api::CALL_LIMIT))
            .await;
        match answer {
            Err(status) if api::reason(&status) == "ACCOUNT_PURGED" => return,
            other => assert!(Instant::now() < end, "{id} is still there: {other:?}"),
        }
        pause().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_of_a_release_opens_and_its_commands_still_work() {
    for release in releases_with("store.tar.gz") {
        let mut cluster = lay_out(&release);
        unpack(&release.join("store.tar.gz"), &cluster);
        let archive = release.join("backups.tar.gz");
        if archive.exists() {
            // Otherwise a pass of erasure may delete entries that the archive lacks. The folder
            // comes later, because a new backup would change the answers.
            configure_archiving(&cluster);
        }
        for id in cluster.founders() {
            cluster.spawn(id);
        }
        let then = Then::read(&release);
        assert_has_all_of(&then.answers, &answers(&cluster).await, "");
        repeat_create(&cluster, then.request_id.as_str().unwrap()).await;
        if release.join(cursor::FILE).exists() {
            cursor::assert_continues_with(&cluster, &release, "twice").await;
        }
        if release.join(receipt::FILE).exists() {
            receipt::assert_valid(&cluster, &release);
        }

        // The ids and emails in the store stay reserved. The story asserts that for those of its
        // own run, and this loop for the stored ones.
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

        // This release continues the archive of the earlier one.
        if archive.exists() {
            start_archiving(&mut cluster, Some(&archive)).await;
        }
        let later = release.join("later.txt");
        if later.exists() {
            story::run(&mut cluster, &later, STORED_RUN, then.last_answer).await;
        }
        let story = release.join("story.txt");
        story::run(&mut cluster, &story, TODAYS_RUN, Value::Null).await;
        // No node has run since the store was made, so its purges wait for an operator.
        let confirm = ["cluster", "confirm-time", "--output", "json"];
        cli::run(&cluster, &confirm).await.json();
        wait_until_purged(&cluster, "gone2").await;
        finalize(&cluster, "ada1").await;
        if archive.exists() {
            prove_archive(&cluster).await;
        }
        let missing = missing(&release.join("metrics.txt"), &metrics(&cluster).await);
        assert!(
            missing.is_empty(),
            "metrics missing since {}: {missing:#?}",
            release.display()
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_a_release_and_its_log_become_a_cluster_with_the_same_state() {
    for release in releases_with("backups.tar.gz") {
        let mut cluster = Cluster::lay_out(Options::one_node());
        unpack(&release.join("backups.tar.gz"), &cluster);
        let (place, config) = (backups(&cluster), cluster.config_path(1));
        // For the oldest state, this reads all of the ledger of erasures.
        let listed = backup(&cluster, &["list", &place]).await.json();
        let oldest = listed["backups"][0]["name"].as_str().unwrap();
        backup(&cluster, &["verify", &place, oldest]).await.json();
        let restore = ["restore", &place, "--config", config.to_str().unwrap()];
        assert_eq!(backup(&cluster, &restore).await.json()["proven"], true);
        cluster.spawn(1);

        let mut then = Then::read(&release);
        // The backups are the old cluster's.
        then.answers["backup"] = Value::Null;
        let today = answers(&cluster).await;
        // A restore ends all sessions.
        for (name, login) in then.answers["logins"].as_object_mut().unwrap() {
            if let Some(stamp) = login.as_object_mut().unwrap().remove("sessionStamp") {
                let new = today["logins"][name]["sessionStamp"].as_str().unwrap();
                assert_ne!(stamp, new, "{name}");
            }
        }
        assert_has_all_of(&then.answers, &today, "");
        repeat_create(&cluster, then.request_id.as_str().unwrap()).await;
        finalize(&cluster, "ada1").await;
    }
}

#[test]
fn the_command_line_accepts_everything_that_releases_accepted() {
    let today = command_help::accepted_arguments();
    for release in releases_with("command.txt") {
        let missing = missing(&release.join("command.txt"), &today);
        assert!(
            missing.is_empty(),
            "missing since {}: {missing:#?}",
            release.display()
        );
    }
}

#[test]
fn configurations_of_a_release_are_valid() {
    for release in releases_with("node.toml") {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new();
        let (cert, key) = authority.sign(vec!["127.0.0.1".to_owned(), "node.holdfast.internal".to_owned()]);
        for (name, pem) in [
            ("ca.pem", authority.ca_pem()),
            ("clients.pem", Authority::new().ca_pem()),
            ("node.pem", cert),
            ("node.key", key),
        ] {
            fs::write(folder.path().join(name), pem).unwrap();
        }
        let mut command = Command::new(binary());
        command
            .args(["serve", "--check-config", "--config"])
            .arg(release.join("node.toml"))
            .current_dir(folder.path());
        run(&mut command).unwrap();
    }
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

    let mut cluster = lay_out(&release);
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
    let answers = serde_json::to_string_pretty(&answers).unwrap();
    fs::write(release.join("answers.json"), answers + "\n").unwrap();

    prove_archive(&cluster).await;
    // The nodes are killed, so that opening the store has to recover the log.
    cluster.converge().await;
    cluster.kill_all();
    pack(
        &cluster,
        &["node1", "node2", "node3", "root.key"],
        &release.join("store.tar.gz"),
    );
    pack(&cluster, &["backups"], &release.join("backups.tar.gz"));
}
