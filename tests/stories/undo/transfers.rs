//! A transaction goes back whole or not at all, so credits keep their sum.

use std::process::Stdio;

use holdfast_client::{Client, v1};
use holdfast_tests::{api, eventually};
use holdfast_types::SplitMix64;
use serde_json::{Value, json};

use super::{Stage, call, conflicts};

const UNDO: &str = "UNDO --by-actor job ROOT";

/// The part of a transaction that adds to a counter, such as `credit/balance`.
pub(super) fn add(account: &str, item: &str, delta: i64) -> Value {
    let (collection, key) = item.split_once('/').unwrap();
    let write = json!({ "collection": collection, "key": key, "increment": { "delta": delta } });
    json!({ "name": api::account_name(account), "writes": [write] })
}

pub(super) fn transfer(from: &str, to: &str, amount: i64) -> [Value; 2] {
    [
        add(from, "credit/balance", -amount),
        add(to, "credit/balance", amount),
    ]
}

pub(super) async fn transact(client: &Client, actor: &str, parts: &[Value]) {
    call!(client, transact, { "parent": api::REALM, "parts": parts, "context": { "actor": actor } }).unwrap();
}

/// The balances at one moment. An absent one is 0.
pub(super) async fn balances(client: &Client, accounts: &[impl AsRef<str>]) -> Vec<i64> {
    let name = |id: &str| format!("{}/collections/credit/items/balance", api::account_name(id));
    let names: Vec<_> = accounts.iter().map(|id| name(id.as_ref())).collect();
    let read = call!(client, batch_get_items, { "parent": api::REALM, "names": names }).unwrap();
    let number = |name: &String| match read.items.iter().find(|item| item.name == *name) {
        Some(v1::Item {
            value: Some(v1::item::Value::Json(text)),
            ..
        }) => text.parse().unwrap(),
        _ => 0,
    };
    names.iter().map(number).collect()
}

/// Each of these accounts has 100 credits in the backup.
async fn bank(rules: &str, accounts: &[impl AsRef<str>]) -> (Stage, Client) {
    let mut stage = Stage::start(1).await;
    stage
        .ok(&format!("collection set credit --feed true {rules}"))
        .await;
    let client = stage.cluster.client();
    for id in accounts.iter().map(AsRef::as_ref) {
        call!(client, create_account, { "parent": api::REALM, "account_id": id, "account": {} }).unwrap();
        transact(&client, "bank", &[add(id, "credit/balance", 100)]).await;
    }
    stage.back_up().await;
    (stage, client)
}

/// The dry run, the undo and its repetition list these conflicts, and the last changes nothing.
pub(super) async fn leaves(stage: &Stage, undo: &str, expected: &[[&str; 3]]) {
    let code = if expected.is_empty() { 0 } else { 7 };
    for (option, is_repeated) in [("", false), ("--apply", false), ("--apply", true)] {
        let output = stage.ends(code, &format!("{undo} {option}")).await;
        assert_eq!(conflicts(&output.stdout), expected, "{}", output.stdout);
        assert!(
            !is_repeated || output.json_with_code(code)["fields"] == 0,
            "{}",
            output.stdout
        );
    }
}

#[tokio::test]
async fn a_transfer_stays_whole_if_one_side_cannot_go_back() {
    let payers = ["p1", "p2", "p3", "p4", "p5", "p6"];
    let payees = ["calm", "changed", "deleted", "merged", "purged", "spent"];
    let (stage, client) = bank("", &[&payers[..], &payees, &["heir"]].concat()).await;
    for (payer, payee) in payers.into_iter().zip(payees) {
        transact(&client, "job", &transfer(payer, payee, 30)).await;
    }
    let since = "item add changed credit balance 1
        account delete deleted
        account merge heir merged --keep-survivor-values
        account purge purged --reason asked
        item put spent credit balance --json 100";
    stage.script("", since).await;
    let tied = |id| [id, "items.credit/balance", "TIED"];
    let left = [
        ["changed", "items.credit/balance", "CHANGED"],
        ["deleted", "items.credit/balance", "DELETED"],
        ["merged", "account", "MERGED"],
        tied("p2"),
        tied("p3"),
        tied("p4"),
        tied("p5"),
        tied("p6"),
        ["purged", "account", "PURGED"],
        ["spent", "items.credit", "CHANGED"],
    ];
    leaves(&stage, UNDO, &left).await;
    assert_eq!(balances(&client, &payers).await, [100, 70, 70, 70, 70, 70]);
    let living = ["calm", "changed", "deleted", "spent"];
    assert_eq!(balances(&client, &living).await, [100, 131, 130, 100]);
}

#[tokio::test]
async fn a_transfer_stays_whole_if_one_side_is_not_seen() {
    let (stage, client) = bank("", &["ada", "bob", "mia", "noah"]).await;
    stage.script("--actor job", "account create --id new").await;
    stage.ok("collection set points").await;
    let parts = [add("ada", "credit/balance", -30), add("new", "points/all", 30)];
    transact(&client, "job", &parts).await;
    // Another request hides the first one's stamp, because they share a log entry.
    let hidden = [add("bob", "credit/balance", -30), add("noah", "points/all", 30)];
    let batch = [
        json!({ "parent": api::REALM, "parts": hidden, "context": { "actor": "job" } }),
        add("noah", "points/all", 1),
    ];
    call!(client, batch_transact, { "parent": api::REALM, "transactions": batch }).unwrap();
    transact(&client, "job", &transfer("mia", "noah", 30)).await;

    let undo = format!("{UNDO} --accept-no-feed points");
    leaves(
        &stage,
        &format!("{undo} --account mia"),
        &[["mia", "items.credit/balance", "TIED"]],
    )
    .await;
    let left = [
        ["ada", "items.credit/balance", "NO_FEED"],
        ["bob", "items.credit/balance", "NO_FEED"],
        ["new", "deletion", "USED"],
    ];
    leaves(&stage, &undo, &left).await;
    assert_eq!(
        balances(&client, &["ada", "bob", "mia", "noah"]).await,
        [70, 70, 100, 100]
    );
}

#[tokio::test]
async fn a_transfer_stays_whole_if_one_side_is_refused() {
    let (stage, client) = bank("--items-max 1", &["mia", "noah"]).await;
    let all = json!({ "collection": "credit", "key": "balance", "delete": true });
    let closed = json!({ "name": api::account_name("mia"), "writes": [all] });
    transact(&client, "job", &[closed, add("noah", "credit/balance", 100)]).await;
    stage.ok("item put mia credit other --json 0").await;
    let output = stage.ends(7, &format!("{UNDO} --apply")).await;
    let refused = |id| [id, "items.credit/balance", "REFUSED"];
    assert_eq!(conflicts(&output.stdout), [refused("mia"), refused("noah")]);
    assert_eq!(balances(&client, &["mia", "noah"]).await, [0, 200]);

    stage.ok("item delete mia credit other").await;
    leaves(&stage, UNDO, &[]).await;
    assert_eq!(balances(&client, &["mia", "noah"]).await, [100, 100]);
}

#[tokio::test]
async fn fields_and_deletions_go_with_their_transfers() {
    let (stage, client) = bank("", &["ada", "bob", "cem", "dan", "eve", "mia", "noah", "saver"]).await;
    let job = "account create --id new\naccount create --id rich\naccount update noah --label first=job";
    stage.script("--actor job", job).await;
    transact(&client, "job", &transfer("ada", "new", 30)).await;
    transact(&client, "job", &transfer("bob", "rich", 30)).await;
    let (mut paid, mut banned, mut saved) = (
        transfer("mia", "noah", 30),
        transfer("cem", "dan", 30),
        add("saver", "credit/balance", -30),
    );
    paid[1]["account"] = json!({ "labels": { "first": "job", "paid": "yes" }, "locale": "de" });
    paid[1]["update_mask"] = json!("labels,locale");
    banned[1]["account"] = json!({ "restrictions": [{ "code": "fraud" }] });
    banned[1]["update_mask"] = json!("restrictions");
    let savings = add("saver", "credit/savings", 30)["writes"][0].take();
    saved["writes"].as_array_mut().unwrap().push(savings);
    for parts in [&paid[..], &banned, &[saved], &transfer("eve", "mia", 100)] {
        transact(&client, "job", parts).await;
    }
    stage.ok("account delete eve --actor job").await;
    stage
        .script(
            "",
            "item add bob credit balance 1\nitem add saver credit savings 1",
        )
        .await;

    let left = [
        ["bob", "items.credit/balance", "CHANGED"],
        ["cem", "items.credit/balance", "TIED"],
        ["dan", "items.credit/balance", "TIED"],
        ["dan", "restrictions.fraud", "NOT_ATOMIC"],
        ["rich", "deletion", "TIED"],
        ["rich", "items.credit/balance", "TIED"],
        ["saver", "items.credit/balance", "TIED"],
        ["saver", "items.credit/savings", "CHANGED"],
    ];
    leaves(&stage, &format!("{UNDO} --lift-restrictions"), &left).await;
    assert_eq!(
        balances(&client, &["ada", "new", "eve", "mia", "noah"]).await,
        [100, 0, 100, 100, 100]
    );
    assert_eq!(
        balances(&client, &["bob", "rich", "cem", "dan", "saver"]).await,
        [71, 30, 70, 130, 70]
    );
    assert_eq!(
        stage
            .count("lacks:locale lacks:labels.first lacks:labels.paid")
            .await,
        9
    );
    assert!(
        stage
            .ok("account get new")
            .await
            .stdout
            .contains("PENDING_DELETION")
    );
}

#[tokio::test]
async fn transfers_in_one_log_entry_go_back_together_if_they_fit() {
    let accounts: Vec<_> = (0..30).map(|n| format!("a{n:02}")).collect();
    let (stage, client) = bank("", &accounts).await;
    let pay = async |actor: &str, payees: &[String]| {
        let one = |to: &String| json!({ "parent": api::REALM, "parts": transfer("a00", to, 1), "context": { "actor": actor } });
        let all: Vec<_> = payees.iter().map(one).collect();
        call!(client, batch_transact, { "parent": api::REALM, "transactions": all }).unwrap();
    };
    pay("job", &accounts[1..25]).await;
    // This selection includes the undo's own changes when it is repeated.
    let named: String = accounts.iter().map(|id| format!(" --account {id}")).collect();
    leaves(&stage, &format!("UNDO ROOT{named}"), &[]).await;
    assert_eq!(balances(&client, &accounts).await, [100; 30]);

    pay("large", &accounts[1..]).await;
    let before = balances(&client, &accounts).await;
    let left: Vec<_> = accounts
        .iter()
        .map(|id| [id, "items.credit/balance", "NOT_ATOMIC"])
        .collect();
    leaves(&stage, "UNDO ROOT --by-actor large", &left).await;
    assert_eq!(balances(&client, &accounts).await, before);
}

#[tokio::test]
async fn chains_of_transfers_keep_their_sum_when_the_undo_is_killed() {
    let accounts: Vec<_> = (0..90).map(|n| format!("a{n}")).collect();
    let (stage, client) = bank("", &accounts).await;
    // Three circles of customers, each larger than a transaction. They need more than 1 MiB.
    let mut random = SplitMix64::new(1);
    for circle in accounts.chunks(30) {
        for _ in 0..400 {
            let from = random.below(30) as usize;
            let to = (from + 1 + random.below(29) as usize) % 30;
            let amount = 1 + random.below(3) as i64;
            transact(&client, "job", &transfer(&circle[from], &circle[to], amount)).await;
        }
    }
    let undo = format!("{UNDO} --memory-mib 1 --apply");
    let damaged = balances(&client, &accounts).await;
    let mut slow = stage
        .command(&format!("{undo} --rate 2"))
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    eventually("the undo has begun", async || {
        balances(&client, &accounts).await != damaged
    })
    .await;
    slow.kill().unwrap();
    slow.wait().unwrap();
    let halfway = balances(&client, &accounts).await;
    assert_ne!(halfway, [100; 90]);
    assert_eq!(halfway.iter().sum::<i64>(), 9_000);

    stage.ok("item add a0 credit balance 1000").await;
    let left = conflicts(&stage.ends(7, &undo).await.stdout);
    let repaired = balances(&client, &accounts).await;
    assert_eq!(repaired.iter().sum::<i64>(), 10_000);
    assert_eq!(repaired[30..], [100; 60]);
    for (id, balance) in accounts.iter().zip(&repaired) {
        assert!(
            *balance == 100 || left.iter().any(|one| one[0] == *id),
            "{id} is not listed"
        );
    }
    assert_eq!(stage.ends(7, &undo).await.json_with_code(7)["fields"], 0);
}

#[tokio::test]
async fn the_realms_items_go_back_with_their_transfers_but_a_used_invitation_stays_used() {
    let (stage, client) = bank("", &["mia"]).await;
    let before = "collection set pool --owner realm --no-personal-data true --feed true --secret false
        item add - pool all 500
        item add - pool seats 3
        item put - pool motto --json 1";
    stage.script("", before).await;
    transact(
        &client,
        "job",
        &[add("-", "pool/all", -30), add("mia", "credit/balance", 30)],
    )
    .await;
    stage.script("--actor job", "item delete - pool motto").await;
    leaves(&stage, UNDO, &[]).await;
    let new = json!({ "newAccount": { "accountId": "zoe" } });
    transact(&client, "job", &[add("-", "pool/seats", -1), new]).await;
    stage
        .script("--actor job", "item put - pool card --json 25")
        .await;
    stage.ok("item take - pool card").await;
    let left = [
        ["-", "items.pool/card", "ITEM_TAKEN"],
        ["-", "items.pool/seats", "NOT_UNDONE"],
        ["zoe", "deletion", "NOT_UNDONE"],
    ];
    leaves(&stage, UNDO, &left).await;

    let parent = format!("{}/collections/pool", api::account_name("-"));
    let items = call!(client, list_items, { "parent": parent }).unwrap().items;
    let values: Vec<_> = items.into_iter().filter_map(|item| item.value).collect();
    assert_eq!(
        values,
        ["500", "1", "2"].map(|text| v1::item::Value::Json(text.into()))
    );
    assert_eq!(balances(&client, &["mia"]).await, [100]);
    let zoe = call!(client, get_account, { "name": api::account_name("zoe") }).unwrap();
    assert_eq!(zoe.account.unwrap().state(), v1::AccountState::Active);
}

#[tokio::test]
async fn a_transaction_stays_whole_once_its_item_has_expired_but_its_neighbour_goes_back() {
    let (stage, client) = bank("", &["ada", "mia", "noah"]).await;
    let before = "collection set cards --owner realm --no-personal-data true --feed true --secret false
        item add - cards noah 10";
    stage.script("", before).await;
    let [lasting, mut brief] = ["ada", "mia"].map(|id| {
        let parts = [
            add(id, "credit/balance", -10),
            add("-", &format!("cards/{id}"), 10),
        ];
        json!({ "parent": api::REALM, "parts": parts, "context": { "actor": "job" } })
    });
    brief["parts"][1]["writes"][0]["ttl"] = "8s".into();
    call!(client, batch_transact, { "parent": api::REALM, "transactions": [lasting, brief] }).unwrap();
    stage
        .script(
            "--actor job",
            "item update - cards noah --ttl 8s\nitem update - cards mia --remove-expiry",
        )
        .await;
    transact(
        &client,
        "job",
        &[add("-", "cards/noah", -10), add("noah", "credit/balance", 10)],
    )
    .await;
    tokio::time::sleep(std::time::Duration::from_secs(9)).await;
    let left = [
        ["-", "items.cards/mia", "NOT_ATOMIC"],
        ["-", "items.cards/noah", "NOT_ATOMIC"],
        ["mia", "items.credit/balance", "NOT_ATOMIC"],
        ["noah", "items.credit/balance", "NOT_ATOMIC"],
    ];
    leaves(&stage, UNDO, &left).await;
    assert_eq!(balances(&client, &["ada", "mia", "noah"]).await, [100, 90, 110]);
}

#[tokio::test]
async fn the_transfer_of_the_recipe_can_be_undone() {
    let mut stage = Stage::start(1).await;
    let mut recipe = crate::items::recipe("A transfer").lines();
    let declared = recipe.find_map(|line| line.strip_prefix("holdfast ")).unwrap();
    let lines = format!(
        "{declared}\ncollection set points\naccount create --id mia\naccount create --id noah
         item add mia credit balance 100"
    );
    stage.script("", &lines).await;
    stage.back_up().await;
    let client = stage.cluster.client();
    transact(&client, "job", &transfer("mia", "noah", 30)).await;
    transact(&client, "other", &[add("mia", "points/balance", 1)]).await;
    leaves(&stage, &format!("{UNDO} --accept-no-feed points"), &[]).await;
    assert_eq!(balances(&client, &["mia", "noah"]).await, [100, 0]);

    let unseen = stage.ends(3, "UNDO --by-actor other ROOT").await.stderr;
    assert!(
        unseen.contains("without a feed are not found: points"),
        "{unseen}"
    );
}
