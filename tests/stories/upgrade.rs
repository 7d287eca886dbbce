//! A rolling upgrade from the previous release and the way back, while clients write and the
//! cluster archives its log. A rolling upgrade from an older feature level does no harm.
//!
//! `cargo xtask test upgrade` builds the previous release, and runs these stories with its program
//! in `HOLDFAST_PREVIOUS_RELEASE`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use holdfast_client::v1;
use holdfast_tests::cluster::{Cluster, Options, binary};
use holdfast_tests::load::{self, Load};
use holdfast_tests::{api, cli, eventually};
use holdfast_types::{FEATURE_LEVEL, LEVEL_MIN};
use tonic::Code;

use crate::backup::backup;
use crate::backup::moments::archived;
use crate::released::{assert_is_whole, sample, stopped_cluster};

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

/// Starts a node that archives its log.
fn spawn(cluster: &mut Cluster, node: u64, program: &Path) {
    let mut command = serve(cluster, node, program);
    command.args(["--set", &format!("backup.place={}", place(cluster))]);
    command.args(["--set", "backup.log_interval_seconds=1"]);
    cluster.spawn_command(node, command);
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
async fn restart_all(cluster: &mut Cluster, load: &Load, program: &Path, options: &[&str]) {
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
        spawn(cluster, node, program);
        restarted.push(node);
        load.progress(70).await;
        all_is_archived(cluster).await;
    }
    restarted.sort_unstable();
    assert_eq!(restarted, cluster.founders(), "each node once");
}

/// Asserts that all nodes run this release, and that the cluster can go back to the previous one.
async fn assert_can_be_undone(cluster: &Cluster) {
    let done = cli::run(cluster, &["cluster", "upgrade", "--output", "json"]).await;
    let done = done.json();
    assert_eq!(done["done"], true, "{done}");
    assert_eq!(done["feature_level"], LEVEL_MIN, "{done}");
    assert_eq!(done["pending_feature_level"], FEATURE_LEVEL, "{done}");
}

/// Finalizes an upgrade, which must be unfinished.
pub(crate) async fn finalize(cluster: &Cluster) {
    assert_can_be_undone(cluster).await;
    let last = cli::run(cluster, &["cluster", "upgrade", "--finalize", "--output", "json"]).await;
    assert_eq!(last.json()["feature_level"], FEATURE_LEVEL);
}

/// Whether the node tells load balancers that it serves.
pub(crate) async fn is_ready(cluster: &Cluster, node: u64) -> bool {
    let metrics = api::http_get(&cluster.metrics_address(node), "/metrics").await;
    metrics.lines().any(|line| line == "holdfast_ready 1")
}

/// The node's advice for a cluster below the floor, if it has that alarm.
pub(crate) async fn full_stop_alarm(cluster: &Cluster, node: u64) -> Option<String> {
    let mut alarms = cluster.status(node).await?.node?.alarms.into_iter();
    let alarm = alarms.find(|alarm| alarm.kind() == v1::AlarmKind::UpgradeNeedsFullStop)?;
    Some(alarm.message)
}

/// Waits until a node below the floor says what to do. Asserts that it serves nothing.
async fn assert_asks_for_full_stop(cluster: &Cluster, node: u64) {
    eventually("the node has the alarm", async || {
        full_stop_alarm(cluster, node).await.is_some()
    })
    .await;
    let advice = full_stop_alarm(cluster, node).await.unwrap();
    assert!(advice.to_lowercase().contains("stop all nodes"), "{advice}");
    assert_serves_nothing(cluster, node).await;
}

/// Asserts that the node is not ready, and that it neither reads nor writes data.
pub(crate) async fn assert_serves_nothing(cluster: &Cluster, node: u64) {
    assert!(!is_ready(cluster, node).await);
    let mut accounts = api::accounts(&cluster.client_address(node)).await.unwrap();
    let stale = v1::GetAccountRequest {
        consistency: Some(v1::Consistency {
            mode: Some(v1::consistency::Mode::Stale(v1::StaleRead::default())),
            ..Default::default()
        }),
        ..api::get("ada1")
    };
    for read in [api::get("ada1"), stale] {
        let answer = accounts.get_account(api::request(read, api::CALL_LIMIT)).await;
        api::assert_status(answer, Code::Unavailable, "NODE_NOT_SERVING");
    }
    let create = api::create("refused", "refused@example.com", &api::request_id());
    let answer = accounts
        .create_account(api::request(create, api::CALL_LIMIT))
        .await;
    api::assert_status(answer, Code::Unavailable, "NODE_NOT_SERVING");
}

/// The nodes are upgraded, go back, and are upgraded again. No acknowledged write is lost, and no
/// client sees an error. Only then, the upgrade becomes final.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release; `cargo xtask test upgrade` builds it"]
async fn an_upgrade_can_be_undone_under_load() {
    let (old, new) = (previous_release(), binary());
    let mut cluster = Cluster::lay_out(Options::default());
    fs::create_dir(place(&cluster)).unwrap();
    for node in cluster.founders() {
        spawn(&mut cluster, node, &old);
    }
    cluster.leader().await;
    let load = Load::start(&cluster, 8);
    load.progress(200).await;

    restart_all(&mut cluster, &load, &new, &[]).await;
    assert_can_be_undone(&cluster).await;

    // The time below is in whole seconds. The pause makes it later than the starts of all nodes.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let now = format!("{}s", now.as_secs());
    restart_all(&mut cluster, &load, &old, &["--started-before", &now]).await;

    restart_all(&mut cluster, &load, &new, &[]).await;
    finalize(&cluster).await;

    let counters = load.stop().await;
    cluster.converge().await;
    load::verify_everywhere(&cluster, &counters).await;
    all_is_archived(&cluster).await;
    let verified = backup(&cluster, &["verify", &place(&cluster)]).await.json();
    assert_eq!(verified["proven"], true, "{verified}");

    let node = cluster.follower().await;
    cluster.terminate(node, STOP);
    let logged = cluster.log(node).len();
    spawn(&mut cluster, node, &old);
    let ended = cluster.wait_stopped(node, STOP);
    assert!(!ended.expect("the previous release does not start").success());
    let log = &cluster.log(node)[logged..];
    assert!(log.contains("newer release"), "{log}");
}

/// The previous release serves a cluster that is below today's floor, and one follower gets today's
/// program. That node is not ready, the others keep serving, and the node can go back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release; `cargo xtask test upgrade` builds it"]
async fn a_node_that_is_rolled_below_the_floor_can_go_back() {
    let (old, sample) = (previous_release(), sample("0.5.0-by-0.7.0"));
    let mut cluster = stopped_cluster(&sample);
    for node in cluster.founders() {
        cluster.spawn_command(node, serve(&cluster, node, &old));
    }
    assert_is_whole(&cluster, &sample).await;
    let load = Load::start(&cluster, 2);
    let node = cluster.follower().await;
    cluster.terminate(node, STOP);
    cluster.spawn(node);
    assert_asks_for_full_stop(&cluster, node).await;
    load.progress(70).await;
    // It follows the log all the same.
    cluster.converge().await;
    assert_asks_for_full_stop(&cluster, node).await;

    assert!(cluster.terminate(node, STOP).success());
    cluster.spawn_command(node, serve(&cluster, node, &old));
    load.progress(70).await;
    let counters = load.stop().await;
    cluster.converge().await;
    load::verify_everywhere(&cluster, &counters).await;
    assert_eq!(cluster.shard(node).await.unwrap().feature_level, 5);

    // Today's command names no node until the previous release has finalized its own upgrade.
    let next = ["cluster", "upgrade", "--output", "json"];
    let refused = cli::run(&cluster, &next).await;
    assert_eq!(refused.code, Some(4), "{}", refused.stdout);
    assert!((refused.stdout + &refused.stderr).contains("--finalize"));
    let last = cli::run(&cluster, &[&next[..], &["--finalize"]].concat()).await;
    assert_eq!(last.json()["feature_level"], LEVEL_MIN);
    assert!(cli::run(&cluster, &next).await.json()["node_id"].is_u64());
}
