//! A rolling upgrade from an earlier release, and the way back, while clients write and the cluster
//! archives its log.
//!
//! `cargo xtask test upgrade` builds each release, and runs this story with its program in
//! `HOLDFAST_PREVIOUS_RELEASE`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use holdfast_client::{CallOptions, v1};
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT, Options, binary};
use holdfast_tests::load::{self, Load};
use holdfast_tests::{api, cli};

use crate::backup::backup;
use crate::backup::moments::archived;

/// How long a node may take to stop.
const STOP: Duration = Duration::from_secs(30);

/// The program of the release that the cluster is upgraded from.
pub(crate) fn previous_release() -> PathBuf {
    let program = std::env::var_os("HOLDFAST_PREVIOUS_RELEASE");
    program.expect("HOLDFAST_PREVIOUS_RELEASE names a program").into()
}

/// The command that runs a node with this program.
pub(crate) fn serve(cluster: &Cluster, node: u64, program: &Path) -> Command {
    let mut command = Command::new(program);
    command.args(["serve", "--config"]).arg(cluster.config_path(node));
    cluster.log_output(node, &mut command);
    command
}

/// A program that nodes run.
struct Program {
    path: PathBuf,
    /// Whether it can archive the log. Release 0.1.0 refuses the settings for that.
    has_backups: bool,
    /// Whether it takes a root key, as releases from 0.3.0 on do.
    has_keys: bool,
}

impl Program {
    fn at(path: PathBuf) -> Self {
        let has = |command| {
            let help = Command::new(&path).args([command, "--help"]).output();
            help.unwrap().status.success()
        };
        Self {
            has_backups: has("backup"),
            has_keys: has("key"),
            path,
        }
    }

    fn spawn(&self, cluster: &mut Cluster, node: u64) {
        let mut command = serve(cluster, node, &self.path);
        if self.has_backups {
            command.args(["--set", &format!("backup.place={}", place(cluster))]);
            command.args(["--set", "backup.log_interval_seconds=1"]);
        }
        cluster.spawn_command(node, command);
    }
}

fn place(cluster: &Cluster) -> String {
    cluster.path().join("backups").display().to_string()
}

/// Waits until everything that the cluster has done so far is archived.
async fn all_is_archived(cluster: &Cluster) {
    let leader = cluster.shard(cluster.leader().await).await.unwrap();
    archived(cluster, &place(cluster), leader.applied_index).await;
}

/// Restarts one node after the other with this program, in the order that `holdfast cluster
/// upgrade` gives. Writes and their archiving must go on with every mix of releases.
async fn restart_all(cluster: &mut Cluster, load: &Load, program: &Program, options: &[&str]) {
    let arguments = [&["cluster", "upgrade", "--output", "json"][..], options].concat();
    let mut restarted = Vec::new();
    loop {
        let step = cli::run(cluster, &arguments).await.json();
        let Some(node) = step["node_id"].as_u64() else {
            assert_eq!(step["done"], true, "{step}");
            break;
        };
        let status = cluster.terminate(node, STOP);
        assert!(status.success(), "node {node} ended with {status}");
        program.spawn(cluster, node);
        restarted.push(node);
        load.progress(70).await;
        if program.has_backups {
            all_is_archived(cluster).await;
        }
    }
    restarted.sort_unstable();
    assert_eq!(restarted, cluster.founders(), "each node once");
}

/// No request needs this level while the clocks are right. `crates/node/server/tests/clocks.rs`
/// uses it before and after an upgrade is final.
const CLOCK_LEVEL: u32 = 5;

/// Makes a change that needs this feature level. An error has the reason of the refusal.
async fn use_level(cluster: &Cluster, level: u32, account: &str) -> Result<(), String> {
    let value = match level {
        2 => v1::credential::Value::PasswordHash(v1::PasswordHash {
            hash: holdfast_accounts::testing::fake_password_hash("password"),
        }),
        3 => v1::credential::Value::Passkey(v1::Passkey {
            raw_id: b"after the upgrade".to_vec().into(),
            // The beginning of a COSE key.
            public_key: vec![0xa5, 0x01, 0x02, 0x03, 0x26].into(),
            rp_id: "example.com".to_owned(),
            ..Default::default()
        }),
        4 | 6 | 7 => {
            let rules = match level {
                4 => "upgraded --secret false",
                6 => "upgraded_sessions --sessions --default-ttl 30m",
                _ => "limited_sessions --sessions --idle-timeout 30m --absolute-timeout 8h",
            };
            let set = format!("collection set {rules} --output json");
            let set: Vec<&str> = set.split(' ').collect();
            let output = cli::run(cluster, &set).await;
            return if output.code == Some(0) {
                Ok(())
            } else {
                Err(output.stdout + &output.stderr)
            };
        }
        _ => panic!("add a request that needs feature level {level}"),
    };
    let add = v1::AddCredentialRequest {
        name: api::account_name(account),
        credential: Some(v1::Credential {
            value: Some(value),
            ..Default::default()
        }),
        request_id: api::request_id(),
        context: None,
        account_etag: String::new(),
        kept_session: None,
        end_sessions: false,
    };
    let options = CallOptions::deadline(LEADER_LIMIT);
    let added = cluster.client().add_credential(add, &options).await;
    added.map(drop).map_err(|error| format!("{error:?}"))
}

/// The newest feature level that the leader's release supports.
async fn supported_level(cluster: &Cluster) -> u32 {
    let status = cluster.status(cluster.leader().await).await.unwrap();
    status.node.unwrap().supported_feature_level
}

/// The feature levels that the nodes support, and that the cluster does not have yet.
async fn missing_levels(cluster: &Cluster) -> Vec<u32> {
    let status = cluster.status(cluster.leader().await).await.unwrap();
    let supported = status.node.unwrap().supported_feature_level;
    (status.shards[0].feature_level + 1..=supported).collect()
}

/// Asserts that the cluster refuses what the earlier release could not read.
async fn assert_can_be_undone(cluster: &Cluster, account: &str) {
    let levels = missing_levels(cluster).await;
    assert!(!levels.is_empty(), "the upgrade is already final");
    for level in levels.into_iter().filter(|level| *level != CLOCK_LEVEL) {
        let refused = use_level(cluster, level, account).await.unwrap_err();
        assert!(refused.contains("UPGRADE_UNFINISHED"), "{refused}");
    }
}

/// Makes the upgrade final, if it is not yet. The new feature levels are refused until then, and
/// work afterwards. The account must exist.
pub(crate) async fn finalize(cluster: &Cluster, account: &str) {
    let done = cli::run(cluster, &["cluster", "upgrade", "--output", "json"]).await;
    let done = done.json();
    assert_eq!(done["done"], true, "{done}");
    let levels = missing_levels(cluster).await;
    assert_eq!(done["pending_feature_level"], *levels.last().unwrap_or(&0));
    if levels.is_empty() {
        return;
    }
    assert_can_be_undone(cluster, account).await;
    let last = cli::run(cluster, &["cluster", "upgrade", "--finalize", "--output", "json"]).await;
    assert_eq!(last.json()["feature_level"], done["pending_feature_level"]);
    for level in levels.into_iter().filter(|level| *level != CLOCK_LEVEL) {
        use_level(cluster, level, account).await.unwrap();
    }
}

/// The nodes are upgraded, go back, and are upgraded again. No acknowledged write is lost, and no
/// client sees an error. Only then, the upgrade becomes final.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an earlier release; `cargo xtask test upgrade` builds it"]
async fn an_upgrade_can_be_undone_under_load() {
    let (old, new) = (Program::at(previous_release()), Program::at(binary()));
    let mut cluster = Cluster::lay_out(Options {
        has_root_key: old.has_keys,
        ..Options::default()
    });
    fs::create_dir(place(&cluster)).unwrap();
    for node in cluster.founders() {
        old.spawn(&mut cluster, node);
    }
    cluster.leader().await;
    let create = api::create("ann", "ann@example.com", &api::request_id());
    let options = CallOptions::deadline(api::CALL_LIMIT);
    cluster.client().create_account(create, &options).await.unwrap();
    let load = Load::start(&cluster, 8);
    load.progress(200).await;

    let old_level = supported_level(&cluster).await;
    restart_all(&mut cluster, &load, &new, &[]).await;
    // An upgrade to a release without a new level has nothing to make final.
    let has_new_level = supported_level(&cluster).await > old_level;
    if has_new_level {
        assert_can_be_undone(&cluster, "ann").await;
    }

    // The time below is in whole seconds. The pause makes it later than the starts of all nodes.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let now = format!("{}s", now.as_secs());
    restart_all(&mut cluster, &load, &old, &["--started-before", &now]).await;

    restart_all(&mut cluster, &load, &new, &[]).await;
    finalize(&cluster, "ann").await;

    let counters = load.stop().await;
    cluster.converge().await;
    load::verify_everywhere(&cluster, &counters).await;
    all_is_archived(&cluster).await;
    let verified = backup(&cluster, &["verify", &place(&cluster)]).await.json();
    assert_eq!(verified["proven"], true, "{verified}");

    // Release 0.1.0, which has level 1, does not check the level of its data.
    if has_new_level && old_level > 1 {
        let node = cluster.follower().await;
        cluster.terminate(node, STOP);
        let logged = cluster.log(node).len();
        old.spawn(&mut cluster, node);
        let ended = cluster.wait_stopped(node, STOP);
        assert!(!ended.expect("the earlier release does not start").success());
        let log = &cluster.log(node)[logged..];
        assert!(log.contains("newer release"), "{log}");
    }
}
