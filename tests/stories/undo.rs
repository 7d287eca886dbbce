//! Looking back, undoing a job, and changing many accounts, with a node that archives its log.

mod as_if;
mod halfway;
mod kinds;
mod loaded;
mod markets;
mod moves;
mod order;
mod refusals;
mod roles;
mod sessions;
mod transfers;

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::eventually;
use serde_json::Value;

use crate::certificates::Authority;

/// Calls a method with a request that is written as JSON.
macro_rules! call {
    ($client:expr, $method:ident, $($request:tt)*) => {
        Box::pin($client.$method(
            holdfast_wire::json::to_message(&serde_json::json!($($request)*)).unwrap(),
            &holdfast_client::CallOptions::deadline(holdfast_tests::cluster::LEADER_LIMIT),
        ))
        .await
    };
}
use call;

/// A cluster with encrypted backups.
struct Stage {
    cluster: Cluster,
    folder: tempfile::TempDir,
    /// A moment before the job.
    before: String,
    /// With TLS: the certificates, and the caller who runs the commands.
    caller: Option<(Authority, &'static str)>,
}

/// A folder with a place and a key, and the settings that name them.
fn backups() -> (tempfile::TempDir, String) {
    let folder = tempfile::tempdir().unwrap();
    let (place, key) = (folder.path().join("place"), folder.path().join("key"));
    fs::create_dir(&place).unwrap();
    fs::write(&key, "ab".repeat(32)).unwrap();
    (
        folder,
        format!("[backup]\nplace = {place:?}\nkey_file = {key:?}\nlog_interval_seconds = 1\n"),
    )
}

impl Stage {
    async fn start(nodes: u64) -> Self {
        let (folder, extra) = backups();
        let cluster = Cluster::start_with(Options {
            nodes,
            extra,
            ..Options::default()
        })
        .await;
        let stage = Stage {
            cluster,
            folder,
            before: String::new(),
            caller: None,
        };
        eventually("the cluster has its data key", async || {
            let status = call!(stage.cluster.client(), get_privacy_status, {});
            status.is_ok_and(|status| !status.keys.unwrap_or_default().data_keys.is_empty())
        })
        .await;
        stage
    }

    /// `holdfast WORDS`, with JSON as its output.
    fn command(&self, words: &str) -> Command {
        let words = words
            .replace("\"$PLACE\"", "place")
            .replace("BEFORE", &self.before);
        let words = words.replace("UNDO", &format!("undo place --since {}", self.before));
        let words = words.replace(
            "ROOT",
            &format!("--root-key-file {}", self.cluster.root_key_path().display()),
        );
        let words: Vec<_> = words.split_whitespace().collect();
        let mut command = match &self.caller {
            Some((authority, name)) => authority.command(name, &self.cluster, &words),
            None => cli::command(&self.cluster, &words),
        };
        command.current_dir(&self.folder);
        command.envs([
            ("HOLDFAST_OUTPUT", "json"),
            ("HOLDFAST_BACKUP_KEY_FILE", "key"),
            ("HOLDFAST_TIMEOUT", "90s"),
        ]);
        command
    }

    async fn ends(&self, code: i32, words: &str) -> CommandOutput {
        let output = cli::finish(self.command(words)).await;
        assert_eq!(
            output.code,
            Some(code),
            "{words}: {}{}",
            output.stdout,
            output.stderr
        );
        output
    }

    async fn ok(&self, words: &str) -> CommandOutput {
        self.ends(0, words).await
    }

    /// Runs each line with these further options.
    async fn script(&self, options: &str, lines: &str) {
        for line in lines.lines() {
            self.ok(&format!("{line} {options}")).await;
        }
    }

    async fn count(&self, conditions: &str) -> u64 {
        self.ok(&format!("account where {conditions}")).await.json()["matched"]
            .as_u64()
            .unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.folder.path().join(name), text).unwrap();
    }

    async fn back_up(&mut self) {
        // The cluster keeps no log from before its own first backup.
        let began = Instant::now();
        while !self.ok("backup list place").await.stdout.contains("rows_digest") {
            assert!(
                began.elapsed() < Duration::from_secs(180),
                "there is no scheduled backup"
            );
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        self.ok("backup create place").await;
        self.before = now().await;
    }
}

/// A time in a millisecond in which the test changes nothing.
async fn now() -> String {
    tokio::time::sleep(Duration::from_millis(5)).await;
    let now = prost_types::Timestamp::from(SystemTime::now());
    tokio::time::sleep(Duration::from_millis(5)).await;
    now.to_string()
}

/// The account, the field and the name of each conflict, sorted.
fn conflicts(output: &str) -> Vec<[String; 3]> {
    let lines = output
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let parts =
        |line: Value| ["account_id", "field", "conflict"].map(|name| line[name].as_str().unwrap().to_owned());
    let mut all: Vec<_> = lines
        .filter(|line| line["outcome"] == "conflict")
        .map(parts)
        .collect();
    all.sort();
    all
}

#[tokio::test]
async fn the_commands_of_the_page_repair_a_job() {
    let mut stage = Stage::start(1).await;
    stage
        .script(
            "--attribute plan=gold",
            "account create --id ada\naccount create --id grace",
        )
        .await;
    stage.back_up().await;
    stage.ok("account where has:attributes.plan --set attributes.plan=free --apply --caller billing --actor job7").await;
    stage.ok("account restrict grace fraud").await;

    let (page, mut printed) = (include_str!("../../docs/bad-jobs.md"), String::new());
    for words in page
        .lines()
        .filter_map(|line| line.strip_prefix("holdfast ")?.split('#').next())
    {
        let words = words.replace("2026-01-31T14:00:00Z", "BEFORE");
        printed += &stage.ok(&format!("{words} --output human")).await.stdout;
    }
    let shown = page
        .split("```text\n")
        .nth(1)
        .unwrap()
        .split("```")
        .next()
        .unwrap();
    for line in shown
        .lines()
        .chain([r#"  attributes.plan: "gold" → "free""#, "2 accounts match"])
    {
        assert!(printed.lines().any(|one| one == line), "no `{line}` in {printed}");
    }
    assert_eq!(stage.count("has:restrictions.fraud").await, 1);
    assert_eq!(
        stage
            .count("attributes.plan=premium lacks:restrictions.fraud")
            .await,
        1
    );
    stage
        .ok("UNDO --by-actor rename-plan --actor second --apply")
        .await;
    assert_eq!(stage.count("attributes.plan=gold").await, 2);
    stage.ok("UNDO --by-actor second --account ada --apply").await;
    assert_eq!(stage.count("attributes.plan!=gold").await, 1);
    // The undo of the undo has brought the job's value back.
    let again = stage.ends(7, "UNDO --by-actor rename-plan --apply").await;
    assert_eq!(conflicts(&again.stdout), [["ada", "attributes.plan", "CHANGED"]]);
}
