//! What releases have stored. Their stores open, and their backups can be restored. Commands and
//! configurations that were written for the previous release still work.
//!
//! A *sample* is a folder in `tests/released`. Its story, `story.txt`, is a list of commands with
//! their exit codes, which filled its store. The README there says how the files were made.

mod answers;
mod command_help;
mod cursor;
mod generations;
mod keep;
mod migrations;
mod moving;
mod receipt;
mod stores;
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

use self::answers::{answers, assert_has_all_of, forget_old_records, forget_text_about_purged};
use crate::backup::backup;
use crate::backup::moments::archived;
use crate::clients::run;
use crate::tls::Authority;
use crate::upgrade::finalize;

/// The address in the membership of the stored clusters. Other tests only use addresses from
/// 127.16.0.0.
pub(crate) const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 15, 84, 1);
pub(crate) const CLUSTER_ID: uuid::Uuid = uuid::uuid!("019b3263-5a00-7000-8000-848f7c800001");

/// Run numbers of stories, which make their ids and emails unique. A release filled its store in
/// the first run. The tests use the second, and unfinished upgrades the third.
const STORED_RUN: u8 = 1;
const TODAYS_RUN: u8 = 2;
const UPGRADE_RUN: u8 = 3;

/// The release that today's program can be upgraded from without a full stop.
const PREVIOUS_RELEASE: &str = "0.7.0";

/// The settings of a cluster that archives its log. It deletes nothing, however old the sample is.
const ARCHIVING: &str = "[backup]\nplace = \"backups\"\nlog_interval_seconds = 1\nkeep_days = 0\n";

/// The folder of the sample with this name.
pub(crate) fn sample(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(name)
}

/// The folders of the samples that have this file.
fn releases_with(file: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(sample(""))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut releases: Vec<PathBuf> = entries.filter(|path| path.join(file).exists()).collect();
    assert!(!releases.is_empty(), "no release has {file}");
    releases.sort_unstable();
    releases
}

/// The folder of the release whose files are being made.
fn new_release() -> PathBuf {
    sample(&std::env::var("HOLDFAST_RELEASE").unwrap())
}

/// The settings of the stored clusters. All have one address, so only one of them can run at a
/// time. `.config/nextest.toml` sees to that.
fn stored_options() -> Options {
    Options {
        cluster_id: Some(CLUSTER_ID),
        address: Some(ADDRESS),
        ..Options::default()
    }
}

/// The three stopped nodes of a sample.
pub(crate) fn stopped_cluster(sample: &Path) -> Cluster {
    let cluster = Cluster::lay_out(stored_options());
    unpack(&sample.join("store.tar.gz"), &cluster);
    cluster
}

/// Starts all nodes, and waits until the cluster serves.
async fn start_all(cluster: &mut Cluster) {
    for id in cluster.founders() {
        cluster.spawn(id);
    }
    cluster.leader().await;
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
    start_all(cluster).await;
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
        forget_text_about_purged(&mut answers);
        let mut take = |key| answers.as_object_mut().unwrap().remove(key).unwrap_or_default();
        Self {
            request_id: take("request_id"),
            last_answer: take("last_answer"),
            answers,
        }
    }
}

/// Asserts that the cluster answers as it did when the sample was made.
pub(crate) async fn assert_is_whole(cluster: &Cluster, sample: &Path) {
    assert_has_all_of(&Then::read(sample).answers, &answers(cluster).await, "");
}

/// Uses sessions and other features that the oldest stored clusters lacked.
async fn use_features(cluster: &mut Cluster) {
    let story = Path::new(env!("CARGO_MANIFEST_DIR")).join("stories/released/features.txt");
    story::run(cluster, &story, TODAYS_RUN, Value::Null).await;
}

/// No node has run since a store was made, so its purges wait until an operator confirms the time.
async fn confirm_time(cluster: &Cluster) {
    let confirm = ["cluster", "confirm-time", "--output", "json"];
    cli::run(cluster, &confirm).await.json();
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

/// Asserts that `today` has each line of this file of the previous release.
fn assert_nothing_is_missing(file: &str, today: &BTreeSet<String>) {
    let then = fs::read_to_string(sample(PREVIOUS_RELEASE).join(file)).unwrap();
    let missing: Vec<&str> = then.lines().filter(|name| !today.contains(*name)).collect();
    assert!(missing.is_empty(), "missing from {file}: {missing:#?}");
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
async fn a_backup_of_a_release_and_its_log_become_a_cluster_with_the_same_state() {
    for release in releases_with("backups.tar.gz") {
        println!("{}", release.display());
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
        for (name, _) in then.answers["sessions"].take().as_object().into_iter().flatten() {
            assert_eq!(today["sessions"][name], Value::Null, "{name}");
        }
        then.answers.as_object_mut().unwrap().remove("sessions");
        for (name, login) in then.answers["logins"].as_object_mut().unwrap() {
            if let Some(stamp) = login.as_object_mut().unwrap().remove("sessionStamp") {
                let new = today["logins"][name]["sessionStamp"].as_str().unwrap();
                assert_ne!(stamp, new, "{name}");
            }
        }
        assert_has_all_of(&then.answers, &today, "");
        repeat_create(&cluster, then.request_id.as_str().unwrap()).await;
        use_features(&mut cluster).await;
        finalize(&cluster).await;
    }
}

#[test]
fn the_command_line_accepts_everything_that_releases_accepted() {
    assert_nothing_is_missing("command.txt", &command_help::accepted_arguments());
}

#[test]
fn configurations_of_a_release_are_valid() {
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
        .arg(sample(PREVIOUS_RELEASE).join("node.toml"))
        .current_dir(folder.path());
    run(&mut command).unwrap();
}
