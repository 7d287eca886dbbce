//! Imports that change accounts which others change too, and an import that must be stopped.

use std::io::Write;
use std::process::Stdio;

use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::Cluster;
use holdfast_tests::eventually;
use serde_json::{Value, json};

/// Runs a command in the cluster's folder.
async fn run(cluster: &Cluster, line: &str) -> CommandOutput {
    let mut command = cli::command(cluster, &Vec::from_iter(line.split(' ')));
    command.args(["--output", "json"]).current_dir(cluster.path());
    cli::finish(command).await
}

/// 250 accounts and their exports. One account was banned afterwards.
async fn with_exports() -> Cluster {
    let cluster = Cluster::single().await;
    let table = |row: fn(u32) -> String| (0..250).map(row).collect::<String>();
    let write = |name, text: String| std::fs::write(cluster.path().join(name), text).unwrap();
    write(
        "new.csv",
        "account_id,email,attributes.plan\n".to_owned() + &table(|n| format!("u{n},u{n}@example.com,free\n")),
    );
    write(
        "bare.csv",
        "account_id,locale\nnew,de\n".to_owned() + &table(|n| format!("u{n},de\n")),
    );
    for line in [
        "import new.csv",
        "export all.jsonl",
        "export all.csv --format csv",
        "account restrict u7 fraud",
    ] {
        let output = run(&cluster, line).await;
        assert_eq!(output.code, Some(0), "{line}: {}", output.stderr);
    }
    cluster
}

async fn only_the_option_lifts_the_ban(cluster: &Cluster) {
    for line in [
        "import all.jsonl --mode upsert --dry-run",
        "import all.jsonl --mode upsert",
    ] {
        let output = run(cluster, line).await;
        let summary = output.json_with_code(7);
        assert_eq!(summary["stale"], 249);
        assert_eq!(
            summary["rejected_by_reason"],
            json!({ "RESTRICTION_WEAKENED": 1 })
        );
        assert!(output.stderr.contains("--if-unchanged"), "{}", output.stderr);
    }
    let state = async || run(cluster, "account get u7").await.json()["account"]["state"].take();
    assert_eq!(state().await, "SUSPENDED");
    run(cluster, "import all.jsonl --mode upsert --lift-restrictions")
        .await
        .json();
    assert_eq!(state().await, "ACTIVE");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_export_lifts_no_later_ban_unnoticed() {
    let mut cluster = with_exports().await;
    let bare = run(
        &cluster,
        "import bare.csv --mode upsert --replace --lift-restrictions --dry-run",
    )
    .await
    .json();
    assert_eq!([&bare["created"], &bare["updated"]], [1, 250]);
    assert_eq!(
        bare["removed"],
        json!({ "attributes": 250, "identifiers": 250, "restrictions": 1 })
    );
    assert_eq!(
        run(&cluster, "import bare.csv --mode patch --if-unchanged")
            .await
            .json_with_code(7)["rejected"],
        251
    );
    for wrong in [
        "--if-unchanged",
        "--lift-restrictions",
        "--mode upsert --remove-attribute plan",
        "--mode patch --remove-attribute attributes.plan",
    ] {
        assert_eq!(
            run(&cluster, &format!("import all.jsonl {wrong}")).await.code,
            Some(2)
        );
    }
    for input in ["all.csv --dry-run", "all.jsonl --dry-run", "all.jsonl"] {
        let line = format!("import {input} --mode patch --remove-attribute plan --if-unchanged");
        let summary = run(&cluster, &line).await.json_with_code(7);
        assert_eq!(
            summary["rejected_by_reason"],
            json!({ "ETAG_MISMATCH": 1 }),
            "{input}"
        );
        assert!(
            summary["updated"] == 249 && summary["stale"].is_null(),
            "{summary}"
        );
    }
    for (id, has_plan) in [("u7", true), ("u8", false)] {
        assert_eq!(
            run(&cluster, &format!("account get {id}"))
                .await
                .json()
                .to_string()
                .contains("\"plan\""),
            has_plan
        );
    }
    only_the_option_lifts_the_ban(&cluster).await;
    cluster.kill(1);
    let blind = run(&cluster, "import all.jsonl --mode patch --if-unchanged --dry-run")
        .await
        .json();
    assert!(
        blind["cluster_checked"] == false && blind["accepted"] == 250,
        "{blind}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_names_a_shorter_ban_a_lost_proof_and_a_missing_realm() {
    let cluster = Cluster::single().await;
    let proof = json!({ "state": "VERIFIED", "method": "link" });
    for (file, proof, end) in [
        ("now.jsonl", proof, None),
        (
            "old.jsonl",
            json!({ "state": "UNVERIFIED" }),
            Some("2099-01-01T00:00:00Z"),
        ),
    ] {
        let email = json!({ "kind": "email", "value": "ann@example.com", "verification": proof });
        let ban = json!({ "code": "fraud", "expire_time": end });
        let line = json!({ "account_id": "ann", "identifiers": [email], "restrictions": [ban] });
        std::fs::write(cluster.path().join(file), line.to_string()).unwrap();
    }
    run(&cluster, "import now.jsonl").await.json();
    let planned = run(
        &cluster,
        "import old.jsonl --mode upsert --lift-restrictions --dry-run",
    )
    .await
    .json();
    assert_eq!(
        planned["removed"],
        json!({ "restrictions_shortened": 1, "verifications": 1 })
    );
    let elsewhere = run(&cluster, "import old.jsonl --dry-run --realm nope").await;
    assert_eq!(elsewhere.code, Some(3), "{}", elsewhere.stderr);
    assert!(elsewhere.stderr.contains("no realm nope"), "{}", elsewhere.stderr);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_import_is_seen_and_stopped_and_its_changes_are_listed() {
    let cluster = Cluster::single().await;
    let id = holdfast_client::new_request_id().to_string();
    let mut job = cli::command(
        &cluster,
        &[
            "import",
            "-",
            "--caller",
            "job",
            "--actor",
            "run-7",
            "--import-id",
            &id,
        ],
    );
    let mut job = job.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut input = job.stdin.take().unwrap();
    for n in 0..3 {
        writeln!(input, "{}", json!({ "account_id": format!("u{n}") })).unwrap();
    }
    eventually("its writes are counted", async || {
        let top = run(&cluster, "top").await.json();
        let first = &top["nodes"][0]["callers"][0];
        first["caller"] == "job" && first["writes"].as_u64() >= Some(3)
    })
    .await;
    let stopped = run(&cluster, "access stop job").await;
    assert!(
        stopped.json()["stopped"] == true && stopped.stderr.is_empty(),
        "{}",
        stopped.stderr
    );
    writeln!(input, "{}", json!({ "account_id": "late" })).unwrap();
    drop(input);
    let ended = CommandOutput::from(job.wait_with_output().unwrap());
    assert!(
        ended.code != Some(0) && ended.stderr.contains("stopped the writes"),
        "{}",
        ended.stderr
    );
    assert_eq!(
        run(&cluster, "access list").await.json()["stopped_callers"][0]["caller"],
        "job"
    );
    assert!(
        run(&cluster, "access stop jbo")
            .await
            .stderr
            .contains("check the name")
    );
    for line in [
        "account create --id other",
        "access stop job --undo",
        "account create --id late --caller job",
    ] {
        run(&cluster, line).await.json();
    }
    assert_listed(&cluster, &id).await;
}

/// The import `id` has made the first three of five changes, and its caller also the last.
async fn assert_listed(cluster: &Cluster, id: &str) {
    let changes = async |options: &str| {
        let output = run(cluster, &format!("watch --since 1h --until {options}")).await;
        assert_eq!(output.code, Some(0), "{}", output.stderr);
        Vec::from_iter(output.stdout.lines().map(|line| line.parse::<Value>().unwrap()))
    };
    let by_import = format!("0s --by-import {id}");
    let (all, of_caller, of_actor, of_import) = tokio::join!(
        changes("0s"),
        changes("0s --by-caller job"),
        changes("0s --by-actor run-7"),
        changes(&by_import)
    );
    assert_eq!([all.len(), of_caller.len()], [5, 4]);
    assert_eq!([of_actor, of_import], [&all[..3]; 2]);
    assert!(all[0]["import_id"] == id && all[4]["import_id"].is_null());
    assert_eq!(changes(all[4]["change_time"].as_str().unwrap()).await, all[..4]);
    for wrong in ["watch --until 1h", "watch --by-caller job --cursor-file c"] {
        assert_eq!(run(cluster, wrong).await.code, Some(2));
    }
}
