//! Items and realms on the command line and through the Rust client, with real processes.

use std::fs;

use holdfast_client::{CallOptions, v1};
use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::Cluster;
use serde_json::{Value, json};

/// Runs a command whose arguments have no spaces. `$` stands for the cluster's folder.
async fn run(cluster: &Cluster, line: &str) -> CommandOutput {
    let line = format!("{line} --output json").replace('$', cluster.path().to_str().unwrap());
    cli::run(cluster, &line.split(' ').collect::<Vec<_>>()).await
}

async fn succeeds(cluster: &Cluster, lines: &[&str]) {
    for line in lines {
        let output = run(cluster, line).await;
        assert_eq!(output.code, Some(0), "{line}: {}", output.stderr);
    }
}

/// The items of a realm, without their etags.
async fn exported(cluster: &Cluster, realm: &str) -> Vec<Value> {
    let output = run(cluster, &format!("item export --realm {realm}")).await;
    let mut items: Vec<Value> = output
        .stdout
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    items.iter_mut().for_each(|item| item["etag"] = Value::Null);
    items.sort_by_key(Value::to_string);
    items
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_realm_is_copied_with_its_rules_accounts_and_items() {
    let cluster = Cluster::single().await;
    fs::write(cluster.path().join("bytes"), [0, 255, 10]).unwrap();
    let filling = [
        "collection set notes --feed true --read-roles support,application",
        "collection set tokens --default-ttl 30d --on-merge delete",
        "realm share --of * --stored-bytes-max 100000",
        "account create --id ann",
        "account create --id bob",
        "item put ann notes a/%2F. --json [1,null]",
        "item put ann notes b --data-from $/bytes",
        "item add bob tokens n -3",
        "account delete bob",
        "export $/accounts.jsonl --restorable",
        "item export $/items.jsonl",
        "realm create copy",
        "import --restore $/accounts.jsonl --realm copy",
    ];
    succeeds(&cluster, &filling).await;
    assert_eq!(
        run(&cluster, "item put ann notes b --json 1 --if-absent")
            .await
            .code,
        Some(4)
    );
    assert_eq!(run(&cluster, "item get ann notes c").await.code, Some(3));
    assert_eq!(
        run(&cluster, "item get ann notes a/%2F. --raw").await.stdout,
        "[1,null]"
    );

    // As an editor on Windows saves it, with a line that has expired and one that is wrong.
    let lines = fs::read_to_string(cluster.path().join("items.jsonl")).unwrap();
    let old = json!({ "account_id": "ann", "collection": "notes", "key": "old", "json": "1", "expire_time": "2001-01-01T00:00:00Z" });
    let saved = format!("\u{feff}{lines}\n{old}\n{{\"secret\": 1}}\n").replace('\n', "\r\n");
    fs::write(cluster.path().join("saved.jsonl"), saved).unwrap();
    let first = run(&cluster, "item import $/saved.jsonl --realm copy").await;
    assert_eq!(
        first.json_with_code(7),
        json!({ "imported": 3, "existing": 0, "expired": 1, "rejected": 1 })
    );
    assert!(
        first.stderr.contains("line 6") && !first.stderr.contains("secret"),
        "{}",
        first.stderr
    );
    assert_eq!(
        run(&cluster, "item import $/items.jsonl --realm copy")
            .await
            .json()["existing"],
        3
    );
    assert_eq!(
        exported(&cluster, "copy").await,
        exported(&cluster, "default").await
    );
    let (original, copy) = (
        run(&cluster, "realm get").await.json(),
        run(&cluster, "realm get --realm copy").await.json(),
    );
    for part in ["config", "usage"] {
        assert_eq!(original["realm"][part], copy["realm"][part]);
    }

    let history = run(&cluster, "account history ann --items --limit 1")
        .await
        .json();
    assert_eq!(
        history["items"],
        json!([{ "collection": "notes", "key": "b", "deleted": false }])
    );
    succeeds(&cluster, &["realm delete copy --confirm copy"]).await;
    assert_eq!(run(&cluster, "item list ann --realm copy").await.code, Some(3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gathered_items_survive_their_leader_and_only_streams_that_ask_get_their_changes() {
    let mut cluster = Cluster::start().await;
    succeeds(
        &cluster,
        &["collection set notes --feed true", "account create --id ann"],
    )
    .await;
    let (client, options) = (
        cluster.client(),
        CallOptions::deadline(std::time::Duration::from_secs(60)),
    );
    let gather = client.gather("realms/default", options.clone());
    let put = async |key: u32| {
        let write = v1::ItemWrite {
            collection: "notes".into(),
            key: key.to_string(),
            change: Some(v1::item_write::Change::Json(key.to_string())),
            ..Default::default()
        };
        let name = "realms/default/accounts/ann".into();
        gather
            .transact(v1::TransactRequest {
                name,
                writes: vec![write],
                ..Default::default()
            })
            .await
            .unwrap()
    };
    let start = put(0).await.consistency_token;
    futures::future::join_all((1..200).map(put)).await;
    cluster.kill(cluster.leader().await);
    let get = async |key: u32| gather.get_item("ann", "notes", &key.to_string()).await.unwrap();
    let found = futures::future::join_all((0..201).map(get)).await;
    for (key, item) in found.into_iter().enumerate() {
        let value = (key < 200).then(|| v1::item::Value::Json(key.to_string()));
        assert_eq!(item.and_then(|item| item.value), value);
    }

    succeeds(&cluster, &["account delete ann"]).await;
    for (include_items, expected) in [(false, 0), (true, 199)] {
        let request = v1::WatchAccountsRequest {
            parent: "realms/default".into(),
            start: Some(v1::watch_accounts_request::Start::ConsistencyToken(start.clone())),
            include_items,
            ..Default::default()
        };
        let mut watch = client.watch_accounts(request, &options).await.unwrap();
        let mut changes: Vec<v1::AccountChange> = Vec::new();
        while changes
            .last()
            .is_none_or(|last| last.kind() != v1::ChangeKind::DeletionRequested)
        {
            changes.extend(watch.next().await.unwrap().changes);
        }
        assert_eq!(
            changes.iter().map(|change| change.items.len()).sum::<usize>(),
            expected
        );
    }
}
