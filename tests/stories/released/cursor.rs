//! The cursor file of `holdfast watch`. A later release continues where the earlier one stopped.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use holdfast_client::CallOptions;
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT};
use holdfast_tests::{api, cli, pause};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// The name of the file, in the folder of a release.
pub(super) const FILE: &str = "watch.cursor";

/// Stores a cursor that is behind all changes so far.
pub(super) async fn keep(cluster: &Cluster, release: &Path) {
    let create = api::create("watched", "watched@example.com", &api::request_id());
    let options = CallOptions::deadline(LEADER_LIMIT);
    cluster.client().create_account(create, &options).await.unwrap();
    watch_until(cluster, "watched").await;
    fs::copy(cluster.path().join(FILE), release.join(FILE)).unwrap();
}

/// Asserts that the first change after the stored cursor is the creation of this account.
pub(super) async fn assert_continues_with(cluster: &Cluster, release: &Path, account: &str) {
    fs::copy(release.join(FILE), cluster.path().join(FILE)).unwrap();
    let changes = watch_until(cluster, account).await;
    let first: Value = serde_json::from_str(changes.lines().next().unwrap()).unwrap();
    assert_eq!(first["account_id"], account, "{first}");
    assert_eq!(first["kind"], "CREATED", "{first}");
}

/// Follows the changes until the cursor is behind one of this account, and returns them. Without a
/// cursor file, they begin an hour ago.
async fn watch_until(cluster: &Cluster, account: &str) -> String {
    let arguments = ["watch", "changes.jsonl", "--cursor-file", FILE, "--since", "1h"];
    let mut command = cli::command(cluster, &arguments);
    command.current_dir(cluster.path()).stderr(Stdio::piped());
    let watch = command.spawn().unwrap();
    let changes = || fs::read_to_string(cluster.path().join("changes.jsonl")).unwrap_or_default();
    let has_come = || changes().contains(&format!("\"account_id\":\"{account}\""));
    // The command saves its cursor some time after the changes.
    let written = |file| {
        fs::metadata(cluster.path().join(file))
            .and_then(|file| file.modified())
            .ok()
    };
    let is_saved = || has_come() && written(FILE) >= written("changes.jsonl");
    let end = Instant::now() + LEADER_LIMIT;
    while !is_saved() && Instant::now() < end {
        pause().await;
    }
    kill_process(Pid::from_child(&watch), Signal::TERM).unwrap();
    let output = cli::CommandOutput::from(watch.wait_with_output().unwrap());
    assert!(is_saved(), "{}", output.stderr);
    changes()
}
