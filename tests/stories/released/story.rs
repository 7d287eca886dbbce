//! Runs the stories of releases. A story is a file with commands and calls, each with the result
//! that it must have.
//!
//! | line | meaning |
//! |---|---|
//! | `0 account get ada@` | a command of `holdfast`, after its exit code |
//! | `8 as shop@.internal export -` | the same, but the caller has a certificate with this name |
//! | `200 CredentialService/RecordLogin {…}` | a call with JSON over HTTP, after its status |
//! | `> hash@ $2b$…` | adds a line to the file `hash@` |
//! | `1000..1300 0 account create --id n^` | one line for each number, which replaces `^` |
//!
//! `@` stands for the number of the run, and `@@` for this number and an `@`, as in an email
//! address. `%ID` is a new request id, and `%/code` the text at this place in the last answer that
//! was JSON. The commands of callers with certificates come first, and have neither.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use holdfast_tests::cluster::{Cluster, LEADER_LIMIT};
use holdfast_tests::{api, cli, pause};
use serde_json::Value;

use crate::certificates::Authority;

/// How long nodes may take to store what they have refused. They do it once per second.
const RECORDED: Duration = Duration::from_secs(3);

/// Runs a story on a cluster without certificates. `answer` is the last answer before it. Returns
/// the last answer of the story.
pub(super) async fn run(cluster: &mut Cluster, story: &Path, run: u8, mut answer: Value) -> Value {
    write_accounts(cluster, run);
    let story = fs::read_to_string(story).unwrap();
    let lines = story
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let (certified, others): (Vec<String>, Vec<String>) = lines
        .flat_map(|line| repeated(numbered(line, run)))
        .partition(|line| line.split(' ').nth(1) == Some("as"));
    if !certified.is_empty() {
        run_with_certificates(cluster, &certified).await;
    }
    for line in others {
        let line = completed(&line, &answer);
        answer = run_line(cluster, &line).await.unwrap_or(answer);
    }
    answer
}

/// Writes the accounts that stories import.
fn write_accounts(cluster: &Cluster, run: u8) {
    let account = |number: u8| {
        let email = format!("{number}.{run}@import.example.com");
        let identifiers = serde_json::json!([{ "kind": "EMAIL", "value": email, "primary": true }]);
        let id = format!("imported-{run}-{number}");
        serde_json::json!({ "account_id": id, "identifiers": identifiers }).to_string()
    };
    let accounts: Vec<String> = (0..20).map(account).collect();
    let file = cluster.path().join(format!("accounts{run}.jsonl"));
    fs::write(file, accounts.join("\n")).unwrap();
}

/// A line with the number of the run.
fn numbered(line: &str, run: u8) -> String {
    line.replace("@@", &format!("{run}\0"))
        .replace('@', &run.to_string())
        .replace('\0', "@")
}

/// The lines that a line stands for.
fn repeated(line: String) -> Vec<String> {
    let (first, rest) = line.split_once(' ').unwrap();
    let Some((start, end)) = first.split_once("..") else {
        return vec![line];
    };
    let numbers = start.parse::<u32>().unwrap()..end.parse().unwrap();
    numbers
        .map(|number| rest.replace('^', &number.to_string()))
        .collect()
}

/// A line with its request id and the parts that come from the last answer.
fn completed(line: &str, answer: &Value) -> String {
    let mut parts = line.split('%');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_after = |c: char| !c.is_ascii_alphanumeric() && c != '/' && c != '_';
        let (place, rest) = part.split_at(part.find(is_after).unwrap_or(part.len()));
        if place == "ID" {
            text.push_str(&api::request_id());
        } else {
            let found = answer.pointer(place).and_then(Value::as_str);
            text.push_str(found.unwrap_or_else(|| panic!("there is no text at {place}: {answer}")));
        }
        text.push_str(rest);
    }
    text
}

/// Runs one line. Returns its answer, if that is JSON.
async fn run_line(cluster: &Cluster, line: &str) -> Option<Value> {
    let (expected, rest) = line.split_once(' ').unwrap();
    let (first, text) = rest.split_once(' ').unwrap_or((rest, ""));
    if expected == ">" {
        let file = cluster.path().join(first);
        let mut file = File::options().create(true).append(true).open(file).unwrap();
        writeln!(file, "{text}").unwrap();
        return None;
    }
    if first.contains('/') {
        return Some(call(cluster, expected, first, text).await);
    }
    let arguments: Vec<&str> = rest.split(' ').collect();
    run_command(cluster, cli::command(cluster, &arguments), expected, rest).await
}

/// Runs a command among the files of the cluster. Returns the last line of its output, if that is a
/// JSON object.
async fn run_command(cluster: &Cluster, mut command: Command, expected: &str, line: &str) -> Option<Value> {
    command.current_dir(cluster.path());
    let output = cli::finish(command).await;
    let expected: i32 = expected.parse().unwrap();
    assert_eq!(
        output.code,
        Some(expected),
        "holdfast {line}\n{}{}",
        output.stdout,
        output.stderr
    );
    let last: Value = serde_json::from_str(output.stdout.lines().last()?).ok()?;
    last.is_object().then_some(last)
}

/// Calls a method of the leader with JSON. Repeats the call during an election, as clients do.
async fn call(cluster: &Cluster, expected: &str, method: &str, request: &str) -> Value {
    let expected: u16 = expected.parse().unwrap();
    let end = Instant::now() + LEADER_LIMIT;
    loop {
        let leader = cluster.leader().await;
        let address = cluster.client_address(leader);
        let (status, answer) = api::http_call(&address, method, request).await;
        if status == 503 && Instant::now() < end {
            pause().await;
            continue;
        }
        assert_eq!(status, expected, "{method} {request}\n{answer}");
        return answer;
    }
}

/// Runs commands whose callers have certificates. Only such a caller can change the rules about who
/// may do what, so the nodes require certificates until the last command has run.
async fn run_with_certificates(cluster: &mut Cluster, lines: &[String]) {
    let authority = Authority::new(cluster.address, "365d");
    let files = [("cert", "node.pem"), ("key", "node.key"), ("ca", "ca.pem")];
    let mut settings = files
        .map(|(setting, file)| format!("tls.{setting}={}", authority.file(file)))
        .to_vec();
    settings.push("tls.require_client_cert=true".to_owned());
    restart(cluster, &settings);
    let mut callers = BTreeSet::new();
    for line in lines {
        let mut words = line.split(' ');
        let (expected, caller) = (words.next().unwrap(), words.nth(1).unwrap());
        if callers.insert(caller) {
            authority.create(&["create-client", caller]);
        }
        let arguments: Vec<&str> = words.collect();
        let command = authority.command(caller, cluster, &arguments);
        run_command(cluster, command, expected, line).await;
    }
    tokio::time::sleep(RECORDED).await;
    restart(cluster, &[]);
    cluster.leader().await;
}

/// Restarts all nodes at once, with these settings besides those in their files.
fn restart(cluster: &mut Cluster, settings: &[String]) {
    cluster.kill_all();
    for id in cluster.founders() {
        let mut command = cluster.serve_command(id);
        for setting in settings {
            command.args(["--set", setting]);
        }
        cluster.spawn_command(id, command);
    }
}
