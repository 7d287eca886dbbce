//! `holdfast watch` keeps a copy of all accounts, while it and the nodes are killed.

use std::collections::BTreeMap;
use std::process::{Child, Stdio};
use std::time::Instant;

use holdfast_client::CallOptions;
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT};
use holdfast_tests::{api, cli, eventually, pause};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// The accounts in a file of changes, as they were last.
fn copied(text: &str) -> BTreeMap<String, Value> {
    let mut copy: BTreeMap<String, Value> = BTreeMap::new();
    // The last line may be incomplete while the command writes.
    let whole = &text[..text.rfind('\n').map_or(0, |end| end + 1)];
    for line in whole.lines() {
        let mut change: Value = serde_json::from_str(line).unwrap_or_else(|why| panic!("{why} in {line}"));
        let account = change["account"].take();
        let id = change["account_id"].as_str().unwrap().to_owned();
        let revision = account["revision"].as_u64();
        if let Some(before) = copy.insert(id, account) {
            assert!(before["revision"].as_u64() <= revision, "{line}");
        }
    }
    copy
}

/// The accounts in the cluster.
async fn exported(cluster: &Cluster) -> BTreeMap<String, Value> {
    let output = cli::run(cluster, &["export"]).await;
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    let accounts = output.stdout.lines().map(|line| {
        let account: Value = serde_json::from_str(line).unwrap();
        (account["account_id"].as_str().unwrap().to_owned(), account)
    });
    accounts.collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_is_complete_although_both_sides_are_killed() {
    let mut cluster = Cluster::start().await;
    let client = cluster.client();
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let (file, cursor) = (path("changes.jsonl"), path("cursor"));
    let watch = |cluster: &Cluster| -> Child {
        let line = [
            "watch",
            &file,
            "--cursor-file",
            &cursor,
            "--snapshot",
            "--accounts",
            "--consumer",
            "copy",
        ];
        let mut command = cli::command(cluster, &line);
        command.stdout(Stdio::null()).spawn().unwrap()
    };
    let options = CallOptions::deadline(LEADER_LIMIT);
    for round in 0..4_i64 {
        let mut running = watch(&cluster);
        let killed = if round == 2 {
            let leader = cluster.leader().await;
            cluster.kill(leader);
            Some(leader)
        } else {
            None
        };
        for number in 0..40 {
            let id = format!("{round}-{number}");
            let create = api::create(&id, &format!("{id}@example.com"), &api::request_id());
            client.create_account(create, &options).await.unwrap();
            let first = format!("0-{number}");
            let update = api::set_counter(&first, round, &api::request_id());
            client.update_account(update, &options).await.unwrap();
        }
        running.kill().unwrap();
        running.wait().unwrap();
        if let Some(leader) = killed {
            cluster.spawn(leader);
        }
    }

    let mut running = watch(&cluster);
    let expected = exported(&cluster).await;
    assert_eq!(expected.len(), 160);
    let end = Instant::now() + LEADER_LIMIT;
    loop {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let copy = copied(&text);
        if copy == expected {
            break;
        }
        assert!(
            Instant::now() < end,
            "{} of {} accounts",
            copy.len(),
            expected.len()
        );
        pause().await;
    }
    running.kill().unwrap();
    running.wait().unwrap();

    // Other filters would leave gaps, so they cannot use the same cursor.
    let other = ["watch", "--cursor-file", &cursor, "--field", "labels"];
    let output = cli::run(&cluster, &other).await;
    assert_eq!(output.code, Some(2), "{}", output.stderr);
    assert!(output.stderr.contains("set of filters"), "{}", output.stderr);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_rotation_loses_no_change() {
    let cluster = Cluster::single().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("changes.jsonl");
    let line = ["watch", file.to_str().unwrap(), "--snapshot", "--timeout", "60s"];
    let mut running = cli::command(&cluster, &line)
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    for id in ["before", "after"] {
        let created = cli::run(&cluster, &["account", "create", "--id", id]).await;
        assert_eq!(created.code, Some(0), "{}", created.stderr);
        eventually(id, async || {
            std::fs::read_to_string(&file).is_ok_and(|text| text.contains(&format!("\"{id}\"")))
        })
        .await;
        std::fs::remove_file(&file).unwrap();
        kill_process(Pid::from_child(&running), Signal::HUP).unwrap();
    }
    running.kill().unwrap();
    running.wait().unwrap();
}
