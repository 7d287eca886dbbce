//! The command and the leader are killed, and others write, while an undo is halfway. A command
//! waits while nobody reads its output, so it is halfway on a machine of any speed.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStdout, Stdio};

use holdfast_tests::api;
use serde_json::json;

use super::{Stage, call, conflicts};

const ACCOUNTS: u64 = 300;

/// Imports all accounts with a note, of which a pipe holds only a few.
async fn import(stage: &Stage, plan: &str, options: &str) {
    let attributes = json!({ "plan": plan, "note": plan.repeat(1_000) });
    let line = |n: u64| json!({ "account_id": format!("a{n}"), "attributes": attributes, "labels": { "half": (n % 2).to_string() } });
    stage.write(
        &format!("{plan}.jsonl"),
        &(0..ACCOUNTS)
            .map(|n| line(n).to_string() + "\n")
            .collect::<String>(),
    );
    stage.ok(&format!("import {plan}.jsonl {options}")).await;
}

/// A command that has made its first changes.
struct Halfway(Child, BufReader<ChildStdout>);

impl Halfway {
    fn of(stage: &Stage, words: &str) -> Self {
        let mut child = stage.command(words).stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let mut halfway = Halfway(child, output);
        assert!(!halfway.1.fill_buf().unwrap().is_empty());
        halfway
    }

    fn finish(mut self, code: i32) -> String {
        let mut output = String::new();
        self.1.read_to_string(&mut output).unwrap();
        assert_eq!(self.0.wait().unwrap().code(), Some(code));
        output
    }
}

impl Drop for Halfway {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[tokio::test]
async fn an_undo_outlasts_its_own_death_and_that_of_the_leader() {
    let mut stage = Stage::start(3).await;
    import(&stage, "gold", "").await;
    stage.back_up().await;
    let id = api::request_id();
    import(&stage, "free", &format!("--mode upsert --import-id {id}")).await;
    let undo = format!("UNDO --by-import {id} --apply");

    drop(Halfway::of(&stage, &undo));
    assert!((1..ACCOUNTS).contains(&stage.count("attributes.plan=gold").await));

    let second = Halfway::of(&stage, &undo);
    stage
        .ok("account where has:attributes.plan --set locale=de --apply")
        .await;
    stage
        .ok("account where attributes.plan=free labels.half=0 --set attributes.plan=own --apply")
        .await;
    let own = stage.count("attributes.plan=own").await;
    assert!(own > 0);
    stage.cluster.kill(stage.cluster.leader().await);
    let left = conflicts(&second.finish(7));
    assert!(
        left.iter()
            .all(|one| one[1..] == ["attributes.plan", "CHANGED_MEANWHILE"]),
        "{left:?}"
    );
    assert_eq!(left.len() as u64, own);
    assert_eq!(stage.count("attributes.plan=gold").await, ACCOUNTS - own);
    assert_eq!(
        stage
            .count(&format!("locale=de attributes.note={}", "gold".repeat(1_000)))
            .await,
        ACCOUNTS
    );
    let last = stage.ends(7, &undo).await.json_with_code(7);
    assert_eq!((&last["fields"], &last["conflicts"]), (&json!(0), &json!(own)));
}

#[tokio::test]
async fn a_change_by_condition_spares_accounts_that_no_longer_match() {
    let stage = Stage::start(1).await;
    import(&stage, "gold", "").await;
    let change = Halfway::of(
        &stage,
        "account where attributes.plan=gold --unset attributes.note --set labels.seen=yes --apply",
    );
    stage
        .ok("account where has:attributes.plan --set labels.other=yes --apply")
        .await;
    stage
        .ok("account where has:attributes.note labels.half=0 --set attributes.plan=own --apply")
        .await;
    change.finish(0);
    let spared = stage.count("attributes.plan=own has:attributes.note").await;
    assert!(spared > 0);
    assert_eq!(
        stage
            .count("attributes.plan=gold lacks:attributes.note has:labels.seen has:labels.other")
            .await,
        ACCOUNTS - spared
    );
}

#[tokio::test]
async fn a_new_account_that_is_used_during_the_undo_stays() {
    let mut stage = Stage::start(1).await;
    stage.ok("collection set cart").await;
    stage.back_up().await;
    let line = |n: u64| json!({ "account_id": format!("a{n:060}") }).to_string() + "\n";
    stage.write("new.jsonl", &(0..700).map(line).collect::<String>());
    stage.ok("import new.jsonl --actor job").await;
    // An export has the order of the undo.
    let all = stage.ok("export").await.stdout;
    let mut last = all.lines().rev().filter_map(|line| {
        Some(
            line.parse::<serde_json::Value>().unwrap()["account_id"]
                .as_str()?
                .to_owned(),
        )
    });
    let (buyer, visitor) = (last.next().unwrap(), last.next().unwrap());

    let undo = Halfway::of(&stage, "UNDO --by-actor job --apply --accept-no-feed cart");
    stage.ok(&format!("item put {buyer} cart book --json 1")).await;
    let (client, name) = (stage.cluster.client(), api::account_name(&visitor));
    call!(client, record_login, { "name": name, "result": 1, "method": "link" }).unwrap();
    let mut used = [[&*buyer, "deletion", "USED"], [&*visitor, "deletion", "USED"]];
    used.sort_unstable();
    assert_eq!(conflicts(&undo.finish(7)), used);
    assert_eq!(stage.count("lacks:locale").await, 2);
}
