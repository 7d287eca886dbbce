//! What a support desk does on the command line: it restricts accounts for a while, keeps them for
//! a case, erases them, and merges them.

use std::time::{Duration, Instant};

use holdfast_client::{CallOptions, v1};
use holdfast_tests::api;
use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT};
use serde_json::Value;

/// How long a restriction may outlast its end: two sweeps for due work, on a slow machine.
const END_LIMIT: Duration = Duration::from_secs(30);

async fn cluster_with(ids: &[&str]) -> Cluster {
    let cluster = Cluster::single().await;
    for id in ids {
        let email = format!("{id}@example.com");
        run(&cluster, &["create", "--id", id, "--email", &email], 0).await;
    }
    cluster
}

/// Runs `holdfast account ARGS`, and expects this exit code.
async fn run(cluster: &Cluster, args: &[&str], code: i32) -> CommandOutput {
    let output = cli::run(cluster, &[&["account"][..], args, &["--output", "json"]].concat()).await;
    assert_eq!(
        output.code,
        Some(code),
        "{args:?}: {}{}",
        output.stdout,
        output.stderr
    );
    output
}

/// Runs `holdfast account ARGS`, and returns the account that it prints.
async fn account(cluster: &Cluster, args: &[&str]) -> Value {
    run(cluster, args, 0).await.json()["account"].clone()
}

/// Waits until the account is `ACTIVE`.
async fn wait_until_active(cluster: &Cluster, id: &str) {
    let end = Instant::now() + END_LIMIT;
    while account(cluster, &["get", id]).await["state"] != "ACTIVE" {
        assert!(Instant::now() < end, "the restriction has not ended");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restriction_ends_by_itself_and_another_when_it_is_removed() {
    let cluster = cluster_with(&["eve"]).await;
    let case = ["--case", "T-1", "--actor", "clerk"];
    let forever = account(&cluster, &[&["restrict", "eve", "fraud"][..], &case].concat()).await;
    let restriction = &forever["restrictions"][0];
    assert_eq!(forever["state"], "SUSPENDED");
    assert_eq!(restriction["case_reference"], "T-1");
    assert_eq!(restriction["actor"], "clerk");
    let both = account(&cluster, &["restrict", "eve", "chargeback", "--for", "1s"]).await;
    assert_eq!(both["restrictions"].as_array().map(Vec::len), Some(2), "{both}");

    let refused = run(&cluster, &["restrict", "eve", "fraud", "--for", "1d"], 4).await;
    assert!(refused.stderr.contains("--shorten"), "{}", refused.stderr);
    account(
        &cluster,
        &["restrict", "eve", "fraud", "--for", "1d", "--shorten"],
    )
    .await;
    let added = account(&cluster, &["update", "eve", "--restriction", "spam"]).await;
    assert!(added["restrictions"].to_string().contains("T-1"), "{added}");
    let history = cli::run(&cluster, &["account", "history", "eve"]).await;
    assert!(history.stdout.contains("restrictions.spam"), "{}", history.stdout);

    account(&cluster, &["unrestrict", "eve", "spam"]).await;
    account(&cluster, &["unrestrict", "eve", "fraud"]).await;
    wait_until_active(&cluster, "eve").await;
    run(&cluster, &["unrestrict", "eve", "fraud"], 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_legal_hold_blocks_a_purge_until_it_is_lifted() {
    let cluster = cluster_with(&["eve"]).await;
    let purge = ["purge", "eve", "--reason", "request 17"];
    run(&cluster, &["purge", "eve"], 2).await;
    let held = account(&cluster, &["hold", "eve", "--case", "4711"]).await;
    assert_eq!(held["legal_holds"][0]["case_reference"], "4711");
    let refused = run(&cluster, &purge, 4).await;
    assert!(refused.stderr.contains("LEGAL_HOLD"), "{}", refused.stderr);
    run(&cluster, &["lift-hold", "eve", "--case", "4712"], 3).await;

    account(&cluster, &["lift-hold", "eve", "--case", "4711"]).await;
    assert_eq!(account(&cluster, &purge).await["state"], "DELETED");
    run(&cluster, &["lookup", "email", "eve@example.com"], 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_account_is_locked_after_too_many_failed_logins() {
    let cluster = cluster_with(&["eve"]).await;
    let rule = [
        "realm",
        "update",
        "--login-failures-max",
        "3",
        "--login-lockout",
        "1s",
    ];
    let changed = cli::run(&cluster, &rule).await;
    assert_eq!(changed.code, Some(0), "{}", changed.stderr);
    let client = cluster.client();
    let mut states = Vec::new();
    for _ in 0..3 {
        let failure = v1::RecordLoginRequest {
            name: api::account_name("eve"),
            result: v1::LoginResult::Failure.into(),
            method: "password".into(),
            ..Default::default()
        };
        let options = CallOptions::deadline(LEADER_LIMIT);
        states.push(client.record_login(failure, &options).await.unwrap().state());
    }
    let (active, locked) = (v1::AccountState::Active, v1::AccountState::Suspended);
    assert_eq!(states, [active, active, locked]);
    wait_until_active(&cluster, "eve").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_accounts_are_merged_and_separated() {
    let cluster = cluster_with(&["eve", "eva"]).await;
    let itself = run(&cluster, &["merge", "eve", "eve"], 2).await;
    assert!(itself.stderr.contains("merged_account"), "{}", itself.stderr);
    account(&cluster, &["update", "eve", "--set", "credits=5"]).await;
    account(&cluster, &["update", "eva", "--set", "credits=100"]).await;
    let refused = run(&cluster, &["merge", "eve", "eva"], 4).await;
    assert!(
        refused.stderr.contains("--keep-survivor-values"),
        "{}",
        refused.stderr
    );
    let merge = [
        "merge",
        "eve",
        "eva",
        "--keep-survivor-values",
        "--reason",
        "one person",
    ];
    let merged = account(&cluster, &merge).await;
    assert_eq!(
        merged["identifiers"].as_array().map(Vec::len),
        Some(2),
        "{merged}"
    );
    let found = account(&cluster, &["lookup", "email", "eva@example.com"]).await;
    assert_eq!(found["account_id"], "eve");
    let other = account(&cluster, &["get", "eva"]).await;
    assert_eq!(other["merged_into"], "realms/default/accounts/eve");
    let history = cli::run(&cluster, &["account", "history", "eve"]).await;
    assert!(history.stdout.contains("MERGED eva"), "{}", history.stdout);

    let separated = account(&cluster, &["unmerge", "eva"]).await;
    assert_eq!(separated["identifiers"][0]["value"], "eva@example.com");
    run(&cluster, &["unmerge", "eva"], 4).await;
}
