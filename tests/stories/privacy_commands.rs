//! The commands for keys, consent, retention, access and receipts, in the order in which a team
//! needs them. One person consents, asks for her data, and is erased.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, wait_exit};
use holdfast_tests::eventually;
use serde_json::{Value, json};

const HASH: &str = "$pbkdf2-sha256$i=1000$c2FsdA$c3RhbmQtaW4gZm9yIGEgaGFzaA";

/// A command whose arguments have no spaces. It runs in the cluster's folder.
fn command(cluster: &Cluster, line: &str) -> Command {
    let mut command = cli::command(cluster, &line.split(' ').collect::<Vec<_>>());
    command.current_dir(cluster.path()).env("HOLDFAST_TIMEOUT", "90s");
    command
}

async fn run(cluster: &Cluster, line: &str) -> CommandOutput {
    cli::finish(command(cluster, line)).await
}

async fn json(cluster: &Cluster, line: &str) -> Value {
    run(cluster, &format!("{line} --output json")).await.json()
}

/// Expects this exit code, and these words in the output or the error.
async fn says(cluster: &Cluster, line: &str, code: i32, words: &str) {
    let output = run(cluster, line).await;
    let said = output.stdout + &output.stderr;
    assert!(
        output.code == Some(code) && said.contains(words),
        "{line}: {:?}: {said}",
        output.code
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_person_consents_gets_her_data_and_is_erased_with_a_receipt() {
    let mut cluster = Cluster::start().await;
    fs::write(cluster.path().join("hash"), HASH).unwrap();
    for line in [
        "collection set notes --feed true",
        // Her receipt names only a consumer that has had the merge, too.
        "consumer register lake",
        "account create --id ada --email ada@example.com --display-name <Ada>",
        "account create --id old --email old@example.com",
        "account create --id bob --attribute ip=192.0.2.1",
        "credential add ada --kind password-hash --from hash",
        "account merge ada old --reason same",
        "item put ada notes first --json [\"<script>\"]",
    ] {
        json(&cluster, line).await;
    }
    keys_are_rotated(&cluster).await;
    consent_has_a_key_until_it_is_withdrawn(&cluster).await;
    her_data_is_exported(&cluster).await;
    retention_is_tried_first(&cluster).await;
    consumers_acknowledge_her_purge(&cluster).await;
    all_members_forget(&mut cluster).await;
    the_receipt_is_checked_offline(&mut cluster).await;
}

async fn keys_are_rotated(cluster: &Cluster) {
    says(cluster, "key create root.key", 2, "never overwritten").await;
    let version = json(cluster, "key create root.key --add-version").await["root_key"].clone();
    let wrapped = json(cluster, "key rotate --root-only").await;
    assert_eq!(wrapped["data_keys"][0]["root_key"], version, "{wrapped}");
    let rotated = json(cluster, "key rotate").await;
    let newest = |status: &Value| status["data_keys"].as_array().unwrap().last().unwrap()["id"].clone();
    assert_ne!(newest(&rotated), newest(&wrapped));
    assert_eq!(rotated["state"], "SEALED");
    says(cluster, "key status", 0, "node 3 has opened generation").await;
}

async fn consent_has_a_key_until_it_is_withdrawn(cluster: &Cluster) {
    json(cluster, "purpose set ads --callers mailer").await;
    json(cluster, "purpose set research").await;
    let kept = json(cluster, "purpose set ads").await;
    assert_eq!(kept["purposes"]["ads"]["callers"], json!(["mailer"]));
    says(cluster, "consent grant ada ads", 2, "--text-version").await;
    json(cluster, "consent grant ada ads --text-version v1 --source form").await;
    let key = async || json(cluster, "consent key ada ads --caller mailer").await["keys"][0]["key"].clone();
    let first = key().await;
    assert_eq!(first.as_str().unwrap().len(), 44);
    says(
        cluster,
        "consent key ada bob ads --caller mailer",
        7,
        "no key for ads: bob",
    )
    .await;
    json(cluster, "consent withdraw ada ads").await;
    says(
        cluster,
        "consent key ada ads --caller mailer",
        3,
        "no key for ads: ada",
    )
    .await;
    json(cluster, "consent grant ada ads --text-version v2").await;
    assert_ne!(key().await, first);
    let list = json(cluster, "consent list ada").await;
    assert_eq!(
        (&list["records"][1]["decision"], &list["granted_purposes"]),
        (&json!("WITHDRAWN"), &json!(["ads"]))
    );
    json(cluster, "purpose remove research").await;
    says(cluster, "purpose remove research", 3, "no purpose research").await;
    says(cluster, "purpose list", 0, "mailer").await;
}

async fn her_data_is_exported(cluster: &Cluster) {
    let printed = run(cluster, "account export old").await;
    let all: Value = serde_json::from_str(&printed.stdout).expect(&printed.stderr);
    let own = &all["accounts"][0];
    assert_eq!(
        (&all["account_id"], &own["credentials"][0]["kind"]),
        (&json!("ada"), &json!("password-hash"))
    );
    assert_eq!(own["consents"].as_array().unwrap().len(), 3);
    assert_eq!(all["items"][0]["json"], "[\"<script>\"]");
    assert!(
        all["changes"]
            .as_array()
            .unwrap()
            .iter()
            .any(|one| one["account_id"] == "old")
    );
    assert_eq!(
        json(cluster, "account export ada --file ada.html").await["items"],
        1
    );
    let page = fs::read_to_string(cluster.path().join("ada.html")).unwrap();
    for text in ["&lt;Ada&gt;", "&lt;script&gt;", "old@example.com", "Withdrawn"] {
        assert!(page.contains(text), "{text}: {page}");
    }
    assert!(!page.contains("<script") && !(page + &printed.stdout).contains("c3RhbmQ"));
    says(
        cluster,
        "account export nobody --file nobody.html",
        3,
        "ACCOUNT_NOT_FOUND",
    )
    .await;
    assert!(!cluster.path().join("nobody.html").exists());
}

async fn retention_is_tried_first(cluster: &Cluster) {
    says(cluster, "retention check", 2, "no rule to try").await;
    eventually("the attribute is a second old", async || {
        run(cluster, "retention check --attribute ip=1s")
            .await
            .stdout
            .contains("bob would lose ip")
    })
    .await;
    let counts = json(
        cluster,
        "retention check --inactive-accounts 1d --attribute ip=1s",
    )
    .await;
    assert_eq!(
        (&counts["deleted_accounts"], &counts["accounts_losing_attributes"]),
        (&json!(0), &json!(1))
    );
    says(cluster, "retention show", 0, "no retention rules").await;
    says(cluster, "account get bob", 0, "192.0.2.1").await;
    says(
        cluster,
        "retention set --attribute ip=1s",
        2,
        "--accounts-per-day-max",
    )
    .await;
    json(
        cluster,
        "retention set --attribute ip=1s --accounts-per-day-max 10",
    )
    .await;
    eventually("the attribute is removed", async || {
        json(cluster, "account get bob").await["account"]["attributes"].is_null()
    })
    .await;
    says(cluster, "retention set --attribute ip=", 0, "no retention rules").await;
}

/// A running `holdfast watch`. It is killed when this is dropped.
struct Watching(Child);

impl Drop for Watching {
    fn drop(&mut self) {
        // Fails if the command has ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn consumers_acknowledge_her_purge(cluster: &Cluster) {
    let watch = |line: &str| Watching(command(cluster, line).stdout(Stdio::null()).spawn().unwrap());
    for (options, words) in [
        ("lake.jsonl", "needs --cursor-file"),
        ("--cursor-file lake.cursor", "a pipe may lose changes"),
        (
            "lake.jsonl --cursor-file lake.cursor --kind created",
            "needs all purges",
        ),
    ] {
        says(
            cluster,
            &format!("watch --consumer lake --acknowledge {options}"),
            2,
            words,
        )
        .await;
    }
    let _unregistered = watch("watch plain.jsonl --cursor-file plain.cursor --consumer plain");
    let mut lake = watch(
        "watch lake.jsonl --cursor-file lake.cursor --consumer lake --acknowledge --kind purged --kind merged",
    );
    json(cluster, "consumer register crm").await;
    eventually("the idle consumer acknowledges", async || {
        json(cluster, "consumer list").await["consumers"][1]["acknowledged_time"].is_string()
    })
    .await;
    says(cluster, "receipt get ada", 4, "STATE_FORBIDS").await;
    json(cluster, "account purge ada --reason request").await;

    // The command is stopped before its next regular acknowledgement is due.
    let read = |name: &str| fs::read_to_string(cluster.path().join(name)).unwrap();
    eventually("the purge is in the file", async || {
        read("lake.jsonl").contains("PURGED")
    })
    .await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let pid = rustix::process::Pid::from_child(&lake.0);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    assert!(wait_exit(&mut lake.0, Duration::from_secs(30)).unwrap().success());
    let receipt = json(cluster, "receipt get ada").await;
    assert_eq!(receipt["acknowledged_consumers"], json!(["lake"]), "{receipt}");
    assert_eq!(
        (&receipt["pending_consumers"], &receipt["clean"]),
        (&json!(["crm"]), &json!(false))
    );

    let anew = "watch lake.jsonl --cursor-file new.cursor --consumer lake --acknowledge";
    says(cluster, anew, 4, "would miss later ones").await;
    json(cluster, "consumer remove crm").await;
    says(cluster, "consumer remove crm", 3, "no consumer crm").await;
}

async fn all_members_forget(cluster: &mut Cluster) {
    says(cluster, "cluster status", 0, "erasure compaction is pending").await;
    let absent = cluster.follower().await;
    cluster.kill(absent);
    says(
        cluster,
        "cluster forget --timeout 8s",
        5,
        &format!("node {absent} does not report"),
    )
    .await;
    cluster.spawn(absent);
    let done = json(cluster, "cluster forget").await;
    assert!(
        done["erasures"]["clean_number"].as_u64() >= done["number"].as_u64(),
        "{done}"
    );
    cluster.converge().await;
    assert!(
        !run(cluster, "cluster status")
            .await
            .stdout
            .contains("erasure compaction is pending")
    );
    assert_eq!(json(cluster, "receipt get ada").await["clean"], true);
}

async fn the_receipt_is_checked_offline(cluster: &mut Cluster) {
    let (receipt, key) = (
        run(cluster, "receipt get ada").await.stdout,
        run(cluster, "receipt key").await.stdout,
    );
    let as_json = json(cluster, "receipt get ada").await.to_string();
    cluster.kill_all();
    fs::write(cluster.path().join("receipts.key"), &key).unwrap();
    let other = "holdfast/test+28917a0f+AepKbGPinFIKvvVQexMuxfmVR3auvr57kkIe6mkURtIs";
    for (content, key, code, words) in [
        (receipt.clone(), key.trim(), 0, "signature is valid"),
        (receipt.clone(), "receipts.key", 0, "lake"),
        (receipt.replace("lake", "fake"), "receipts.key", 2, "was changed"),
        (receipt.replace('\n', "\r\n"), "receipts.key", 2, "CRLF"),
        (as_json, "receipts.key", 2, "its field `note`"),
        (receipt.clone(), other, 2, "not by holdfast/test"),
        (receipt.clone(), "root.key", 2, "--key: the key is not valid"),
    ] {
        fs::write(cluster.path().join("receipt.txt"), content).unwrap();
        says(
            cluster,
            &format!("receipt verify receipt.txt --key {key}"),
            code,
            words,
        )
        .await;
    }
}
