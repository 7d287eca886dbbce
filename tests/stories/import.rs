//! Imports of many accounts, with invalid lines among them, while nodes and clients are killed.
//!
//! `HOLDFAST_IMPORT_ACCOUNTS` is the number of accounts (default 100,000).

mod dry_run;
mod edits;
mod fail_closed;
mod hashes;
mod mapping;
mod odd;
mod round_trip;
pub(crate) mod secrets;
mod services;

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use futures::future::join_all;
use holdfast_client::{CallOptions, new_request_id};
use holdfast_tests::api;
use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::Cluster;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// A generated file, and what the generator reports about it.
struct Generated {
    path: PathBuf,
    /// Lines in the file.
    lines: usize,
    /// Lines with an identifier that an earlier line has too.
    taken: usize,
    /// Lines with a malformed identifier.
    malformed: usize,
}

fn accounts_wanted() -> usize {
    std::env::var("HOLDFAST_IMPORT_ACCOUNTS").map_or(100_000, |text| text.parse().unwrap())
}

fn generate(directory: &Path, lines: usize, flags: &[&str]) -> Generated {
    let path = directory.join("accounts.jsonl");
    let mut command = cli::xtask();
    command
        .args(["generate", &lines.to_string(), "--out", path.to_str().unwrap()])
        .args(flags);
    let output = command.output().unwrap();
    let report = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{report}");
    // The last line of the report is, for example: 1000 accounts: 17 with an identifier of an
    // earlier line, 9 malformed, seed 1
    let line = report.lines().last().unwrap();
    let number_before = |words: &str| -> usize {
        let before = line.split(words).next().unwrap();
        before.rsplit(' ').next().unwrap().parse().unwrap()
    };
    let (taken, malformed) = (number_before(" with an identifier"), number_before(" malformed"));
    Generated {
        path,
        lines,
        taken,
        malformed,
    }
}

fn start_import(cluster: &Cluster, generated: &Generated, import_id: &str, rejects: &Path) -> Child {
    let mut command = cli::command(cluster, &["import"]);
    command
        .arg(&generated.path)
        .args([
            "--import-id",
            import_id,
            "--mode",
            "create",
            "--output",
            "json",
            "--rejects",
        ])
        .arg(rejects)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command.spawn().unwrap()
}

/// Waits until about `share` of an import's lines are imported: most accounts of the lines after
/// that exist.
async fn wait_until_imported(cluster: &Cluster, generated: &Generated, share: f64) {
    let text = fs::read_to_string(&generated.path).unwrap();
    let done = (generated.lines as f64 * share) as usize;
    let emails = text.lines().skip(done).take(20).map(|line| {
        let account: Value = serde_json::from_str(line).unwrap();
        email(&account).to_owned()
    });
    let emails: Vec<String> = emails.collect();
    let client = cluster.client();
    loop {
        let options = CallOptions::deadline(api::CALL_LIMIT);
        let lookups = emails
            .iter()
            .map(|email| client.lookup_account(api::lookup(email), &options));
        let found = join_all(lookups).await.into_iter().filter(Result::is_ok);
        if found.count() > emails.len() / 2 {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn finish(import: Child) -> CommandOutput {
    tokio::task::spawn_blocking(move || CommandOutput::from(import.wait_with_output().unwrap()))
        .await
        .unwrap()
}

/// Exports all accounts of the realm. The keys are the emails as they were imported.
async fn export(cluster: &Cluster, directory: &Path) -> HashMap<String, Value> {
    let path = directory.join("export.jsonl");
    let output = cli::run(cluster, &["export", "--out", path.to_str().unwrap()]).await;
    assert_eq!(output.code, Some(0), "{}{}", output.stdout, output.stderr);
    let mut accounts = HashMap::new();
    for line in fs::read_to_string(path).unwrap().lines() {
        let account: Value = serde_json::from_str(line).unwrap();
        let previous = accounts.insert(email(&account).to_owned(), account);
        assert!(previous.is_none(), "exported twice: {previous:?}");
    }
    accounts
}

fn identifiers(account: &Value) -> &Vec<Value> {
    account["identifiers"]
        .as_array()
        .unwrap_or_else(|| panic!("no identifiers in {account}"))
}

fn email(account: &Value) -> &str {
    identifiers(account)
        .iter()
        .find(|identifier| identifier["kind"] == "email")
        .unwrap()["value"]
        .as_str()
        .unwrap()
}

/// Asserts that an exported account equals the imported line.
fn assert_same(line: &Value, exported: &Value) {
    for field in ["display_name", "locale", "time_zone", "labels"] {
        assert_eq!(line[field], exported[field], "{field} of {exported}");
    }
    for (name, value) in line["attributes"].as_object().unwrap() {
        // An export may state the type of an attribute, which the imported line omits.
        let typed = match value {
            Value::String(_) => "string",
            Value::Bool(_) => "bool",
            Value::Number(_) => "int64",
            _ => "string_list",
        };
        let found = &exported["attributes"][name];
        assert!(
            value == found || *value == found[typed],
            "attribute {name} of {exported}"
        );
    }
    let values = |account: &Value| -> BTreeMap<String, String> {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        identifiers(account)
            .iter()
            .map(|one| (text(&one["kind"]), text(&one["value"])))
            .collect()
    };
    assert_eq!(values(line), values(exported));
}

/// Every accepted line becomes exactly one account with the same contents. Every other line is
/// reported with the reason.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_continues_after_two_leaders_were_killed() {
    let mut cluster = Cluster::start().await;
    let directory = tempfile::tempdir().unwrap();
    let generated = generate(directory.path(), accounts_wanted(), &[]);
    let rejects = directory.path().join("rejected.jsonl");
    let began = std::time::Instant::now();
    let mut import = start_import(&cluster, &generated, &uuid::Uuid::now_v7().to_string(), &rejects);

    for share in [0.2, 0.5] {
        wait_until_imported(&cluster, &generated, share).await;
        let leader = cluster.leader().await;
        assert!(
            import.try_wait().unwrap().is_none(),
            "the import ended before the leader could be killed"
        );
        cluster.kill(leader);
        cluster.leader_other_than(leader).await;
        cluster.spawn(leader);
    }
    let output = finish(import).await;
    println!("{} lines in {:?}", generated.lines, began.elapsed());
    // Exit code 7: the import is complete, but some lines were rejected.
    let summary = output.json_with_code(7);

    let mut rejected = BTreeMap::new();
    for line in fs::read_to_string(&rejects).unwrap().lines() {
        let reject: Value = serde_json::from_str(line).unwrap();
        assert!(!reject["message"].as_str().unwrap().is_empty(), "{reject}");
        rejected.insert(reject["line"].as_u64().unwrap() as usize, reject);
    }
    let with_code = |code: &str| rejected.values().filter(|reject| reject["code"] == code).count();
    let (malformed, taken) = (with_code("INVALID_ARGUMENT"), with_code("ALREADY_EXISTS"));
    assert_eq!(
        malformed + taken,
        rejected.len(),
        "other codes: {:?}",
        rejected.values().take(3).collect::<Vec<_>>()
    );
    assert_eq!(malformed, generated.malformed);
    // If two lines that are sent at the same time share an identifier, either may be accepted. The
    // rejected one may also share another identifier with a third line, which is then accepted. So
    // there can be slightly fewer rejections than collisions, but never more.
    assert!(
        taken <= generated.taken && taken + 5 >= generated.taken,
        "{taken} of {} collisions",
        generated.taken
    );
    let accepted = generated.lines - rejected.len();
    assert_eq!(summary["lines"], generated.lines, "{summary}");
    assert_eq!(summary["accepted"], accepted, "{summary}");
    assert_eq!(summary["rejected"], rejected.len(), "{summary}");

    let exported = export(&cluster, directory.path()).await;
    assert_eq!(exported.len(), accepted);
    for (at, text) in fs::read_to_string(&generated.path).unwrap().lines().enumerate() {
        if !rejected.contains_key(&(at + 1)) {
            let line: Value = serde_json::from_str(text).unwrap();
            let account = exported
                .get(email(&line))
                .unwrap_or_else(|| panic!("line {} is missing: {text}", at + 1));
            assert_same(&line, account);
        }
    }
}

/// The importing client is killed. The same command then resumes where the cluster recorded its
/// progress.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_resumes_after_its_client_was_killed() {
    let cluster = Cluster::start().await;
    let directory = tempfile::tempdir().unwrap();
    let generated = generate(directory.path(), accounts_wanted() / 5, &["--clean"]);
    let rejects = directory.path().join("rejected.jsonl");
    let import_id = uuid::Uuid::now_v7().to_string();

    let mut import = start_import(&cluster, &generated, &import_id, &rejects);
    wait_until_imported(&cluster, &generated, 0.3).await;
    assert!(
        import.try_wait().unwrap().is_none(),
        "the import ended before its client could be killed"
    );
    import.kill().unwrap();
    import.wait().unwrap();
    let before = export(&cluster, directory.path()).await.len();
    assert!(
        before > 0 && before < generated.lines,
        "{before} of {} accounts",
        generated.lines
    );

    let output = finish(start_import(&cluster, &generated, &import_id, &rejects)).await;
    let summary = output.json();
    println!("{before} accounts before, then {summary}");
    let exported = export(&cluster, directory.path()).await;
    assert_eq!(exported.len(), generated.lines, "{}", output.stderr);
    for text in fs::read_to_string(&generated.path).unwrap().lines() {
        let line: Value = serde_json::from_str(text).unwrap();
        let account = &exported[email(&line)];
        assert_same(&line, account);
        assert_eq!(account["revision"], 1, "imported twice: {account}");
    }
}

/// The id of an import is used for another file. The lines that are skipped are named, and an id
/// beside the file shows whether the file is the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_id_of_another_file_skips_no_line_silently() {
    let cluster = Cluster::single().await;
    let directory = tempfile::tempdir().unwrap();
    let (first, other) = (
        directory.path().join("first.jsonl"),
        directory.path().join("other.jsonl"),
    );
    fs::write(&first, "{\"id\":\"a1\"}\n{\"id\":\"a2\"}\n").unwrap();
    fs::write(&other, "{\"id\":\"b1\"}\n{\"id\":\"b2\"}\n{\"id\":\"b3\"}\n").unwrap();
    let id = new_request_id().to_string();
    let import = async |file: &Path| {
        let file = file.to_str().unwrap();
        cli::run(
            &cluster,
            &["import", file, "--import-id", &id, "--output", "json"],
        )
        .await
    };
    let begun = import(&first).await;
    assert_eq!(begun.json()["created"], 2);
    assert!(!begun.stderr.contains("warning"), "{}", begun.stderr);

    let reused = import(&other).await;
    let summary = reused.json();
    assert_eq!(
        (&summary["created"], &summary["resumed_after_line"]),
        (&Value::from(1), &Value::from(2))
    );
    let words = "warning: lines up to 2 are skipped";
    assert!(reused.stderr.contains(words), "{}", reused.stderr);

    // As after an import that was interrupted, before its file was replaced.
    let id_file = directory.path().join("other.jsonl.import-id");
    fs::write(&id_file, format!("{id} 12 0123\n")).unwrap();
    let changed = import(&other).await;
    assert_eq!(changed.code, Some(2), "{}", changed.stderr);
    assert!(changed.stderr.contains("has changed since"), "{}", changed.stderr);
}

/// An import hangs, is killed, and is started again. The report lists every rejected line once, and
/// the exit code reflects the rejections of both runs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_import_loses_no_rejected_line() {
    const LINES: usize = 40_000;
    let cluster = Cluster::single().await;
    let directory = tempfile::tempdir().unwrap();
    let (file, rejects) = (
        directory.path().join("bad.jsonl"),
        directory.path().join("rejected.jsonl"),
    );
    let mut text = String::new();
    for line in 0..LINES {
        text.push_str(match line % 3 {
            0 => "{\"nonsense\":1}\n",
            _ => "{\"identifiers\":[{\"kind\":\"email\",\"value\":\"x\"}]}\n",
        });
    }
    fs::write(&file, text).unwrap();
    let command = || {
        let mut command = cli::command(&cluster, &["import", "--output", "json", "--rejects"]);
        command
            .arg(&rejects)
            .arg(&file)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    };
    let mut first = command().spawn().unwrap();
    while fs::metadata(&rejects).map_or(0, |metadata| metadata.len()) < 1_000_000 {
        assert!(first.try_wait().unwrap().is_none(), "the import ended too early");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    kill_process(Pid::from_child(&first), Signal::STOP).unwrap();
    // Meanwhile, the cluster completes the lines that it has received, and records the import's
    // progress.
    tokio::time::sleep(Duration::from_secs(3)).await;
    first.kill().unwrap();
    first.wait().unwrap();

    let output = finish(command().spawn().unwrap()).await;
    let summary = output.json_with_code(7);
    let listed: Vec<u64> = fs::read_to_string(&rejects)
        .unwrap()
        .lines()
        .map(|entry| {
            serde_json::from_str::<Value>(entry).unwrap()["line"]
                .as_u64()
                .unwrap()
        })
        .collect();
    assert_eq!(listed.len(), LINES, "{summary}");
    assert!(listed.iter().zip(1..).all(|(listed, line)| *listed == line));
    let count = |field: &str| summary[field].as_u64().unwrap();
    assert_eq!(
        count("rejected") + count("rejected_earlier"),
        LINES as u64,
        "{summary}"
    );
    let left: Vec<_> = fs::read_dir(directory.path()).unwrap().collect();
    assert_eq!(left.len(), 2, "{left:?}");
}
