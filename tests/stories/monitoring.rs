//! What operators watch: alerts and a dashboard that fit the metrics, slow requests with their
//! stages, and a log level that can be changed.

use std::collections::BTreeSet;
use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use holdfast_tests::api::http_get;
use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT, Options, fresh_address};
use holdfast_tests::{eventually, pause, skip};
use tokio::time::Instant;

use crate::certificates::{Authority, Secured};

/// A file that operators give to Prometheus or Grafana.
fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../cluster")
        .join(name)
}

/// The names of metrics in a text.
fn metrics_in(text: &str) -> BTreeSet<String> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .filter(|word| word.starts_with("holdfast_"))
        .map(str::to_owned)
        .collect()
}

/// The names of the series in a scrape.
fn series_in(scrape: &str) -> BTreeSet<String> {
    let samples = scrape.lines().filter(|line| line.starts_with("holdfast_"));
    samples
        .filter_map(|line| line.split(['{', ' ']).next())
        .map(str::to_owned)
        .collect()
}

/// A node with certificates, scheduled backups and a named consumer has all metrics but one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alerts_and_the_dashboard_use_only_metrics_that_nodes_have() {
    let address = fresh_address();
    let authority = Authority::new(address, "365d");
    let place = tempfile::tempdir().unwrap();
    let backups = format!("[backup]\nplace = \"{}\"\n", place.path().display());
    let secured = Secured::start_with(&authority, address, 1, &backups);
    let cluster = &secured.cluster;
    eventually("the cluster serves", async || {
        let create = ["account", "create", "--id", "measured"];
        authority.run(cluster, &create).await.code == Some(0)
    })
    .await;
    let mut watch = authority
        .command("shop.example", cluster, &["watch", "--consumer", "lake"])
        .stdout(Stdio::null())
        .spawn()
        .unwrap();

    let mut wanted = BTreeSet::new();
    for name in ["alerts.yml", "grafana-dashboard.json"] {
        let found = metrics_in(&fs::read_to_string(file(name)).unwrap());
        assert!(found.len() > 10, "{name}: {found:?}");
        wanted.extend(found);
    }
    // A node compares its clock with those of other nodes, and there are none.
    wanted.remove("holdfast_clock_offset_seconds");
    let end = Instant::now() + LEADER_LIMIT;
    let scrape = loop {
        let response = http_get(&cluster.metrics_address(1), "/metrics").await;
        let (_, scrape) = response.split_once("\r\n\r\n").unwrap();
        let existing = series_in(scrape);
        let missing: Vec<&String> = wanted.difference(&existing).collect();
        if missing.is_empty() {
            break scrape.to_owned();
        }
        assert!(Instant::now() < end, "no node has {missing:?}:\n{scrape}");
        pause().await;
    };
    watch.kill().unwrap();
    watch.wait().unwrap();

    match promtool(&["check", "rules", file("alerts.yml").to_str().unwrap()], "") {
        Some(checked) => {
            assert_eq!(checked.code, Some(0), "{}{}", checked.stdout, checked.stderr);
            // Exit code 3 means that names do not follow a convention.
            let checked = promtool(&["check", "metrics"], &scrape).unwrap();
            assert!(matches!(checked.code, Some(0 | 3)), "{}", checked.stderr);
        }
        None => skip(
            "promtool_accepts_the_alerts_and_the_metrics",
            "promtool is not installed (in Debian's package prometheus)",
        ),
    }
}

/// Runs promtool. `None`: it is not installed.
fn promtool(args: &[&str], input: &str) -> Option<CommandOutput> {
    let mut command = Command::new("promtool");
    command
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = match command.spawn() {
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        child => child.unwrap(),
    };
    let mut stdin = child.stdin.take().unwrap();
    // promtool may end without reading its input.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    Some(child.wait_with_output().unwrap().into())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_request_is_logged_with_its_stages_and_without_personal_data() {
    // Most disks need more than a millisecond to sync a write. On a faster disk, one of many writes
    // takes that long.
    let cluster = Cluster::start_with(Options {
        extra: "[log]\nslow_request_ms = 1\n".to_owned(),
        ..Options::one_node()
    })
    .await;
    let end = Instant::now() + LEADER_LIMIT;
    let slow = loop {
        let email = format!("private.{}@example.com", uuid::Uuid::now_v7());
        let created = cli::run(&cluster, &["account", "create", "--email", &email]).await;
        assert_eq!(created.code, Some(0), "{}", created.stderr);
        let top = cli::run(&cluster, &["top", "--output", "json"]).await.json();
        let requests = top["nodes"][0]["slow_requests"].as_array().unwrap().clone();
        let create = requests
            .into_iter()
            .find(|one| one["method"] == "holdfast.v1.AccountService/CreateAccount");
        if let Some(create) = create {
            break create;
        }
        assert!(Instant::now() < end, "no create took a millisecond");
    };
    let stages = slow["stages"].as_array().unwrap();
    let seconds = |value: &serde_json::Value| value["seconds"].as_f64().unwrap();
    let sum: f64 = stages.iter().map(seconds).sum();
    assert!((sum - seconds(&slow)).abs() < 0.001, "{slow}");
    assert!(stages.iter().any(|one| one["stage"] == "commit"), "{slow}");

    let log = cluster.log(1);
    let line = log.lines().find(|line| {
        line.contains("a request was slow") && line.contains(slow["trace_id"].as_str().unwrap())
    });
    assert!(line.is_some_and(|line| line.contains("duration_ms")), "{log}");
    assert!(!log.contains("private."), "{log}");
    let metrics = http_get(&cluster.metrics_address(1), "/metrics").await;
    assert!(!metrics.contains("holdfast_slow_requests_total 0\n"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_level_changes_while_the_node_runs() {
    let cluster = Cluster::single().await;
    let log_level = async |args: &[&str]| {
        let args = [&["cluster", "log-level", "1"][..], args, &["--output", "json"]].concat();
        cli::run(&cluster, &args).await
    };
    // The node logs at `debug` that a call was refused.
    let logs_refusals = async || {
        let logged = || cluster.log(1).matches("call refused").count();
        let before = logged();
        let get = cli::run(&cluster, &["account", "get", "missing"]).await;
        assert_eq!(get.code, Some(3), "{}", get.stderr);
        logged() > before
    };
    assert!(!logs_refusals().await);
    let level = "info,holdfast_node=debug";
    assert_eq!(log_level(&[level]).await.json()["level"], level);
    assert!(logs_refusals().await, "{}", cluster.log(1));
    let status = cluster.status(1).await.unwrap().node.unwrap();
    assert_eq!(status.log_level, level);

    let refused = log_level(&["loud"]).await;
    assert_eq!(refused.code, Some(2), "{}", refused.stderr);
    assert!(
        refused.stderr.contains("unknown level `loud`"),
        "{}",
        refused.stderr
    );

    log_level(&["--undo"]).await.json();
    assert!(!logs_refusals().await);
}
