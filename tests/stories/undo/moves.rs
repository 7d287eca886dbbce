//! An identifier or a unique key that a job has moved goes back in one step, or stays where it is.

use holdfast_tests::api;
use serde_json::{Value, json};

use super::kinds::stage_with;
use super::transfers::{leaves, transact};
use super::{Stage, call, conflicts};

/// The names in each account's addresses. The primary one has a `*`, and a verified one a `!`.
pub(super) async fn addresses(stage: &Stage, accounts: &[&str]) -> Vec<String> {
    let (client, mut all) = (stage.cluster.client(), Vec::new());
    for id in accounts {
        let account = call!(client, get_account, { "name": api::account_name(id) })
            .unwrap()
            .account
            .unwrap();
        let names = account.identifiers.iter().map(|one| {
            let is_verified = one
                .verification
                .as_ref()
                .is_some_and(|proof| !proof.method.is_empty());
            let name = one.value.split('@').next().unwrap();
            format!(
                "{name}{}{}",
                "*".repeat(one.primary().into()),
                "!".repeat(is_verified.into())
            )
        });
        all.push(names.collect::<Vec<_>>().join(" "));
    }
    all
}

/// Runs these lines, in which `@` ends an address.
async fn run(stage: &Stage, options: &str, lines: &str) {
    stage.script(options, &lines.replace('@', "@example.com")).await;
}

#[tokio::test]
async fn moved_and_swapped_identifiers_go_back() {
    let accounts = ["a1", "a2", "b1", "b2", "c1", "c2", "d1", "e1", "e2"];
    let mut stage = stage_with(&accounts).await;
    let before = "realm update --quarantine 0s
        account identifiers a2 --verify email=a2@
        account identifiers a2 --add email=more@
        account identifiers a2 --add email=most@";
    run(&stage, "", before).await;
    stage.back_up().await;
    let earlier = addresses(&stage, &accounts).await;
    let job = "account identifiers a1 --move email=a2@ a2
        account identifiers b1 --move email=b2@ b2
        account identifiers b2 --move email=b1@ b1
        account identifiers c2 --remove email=c2@
        account identifiers c1 --add email=c2@
        account create --id new
        account identifiers new --move email=d1@ d1
        account delete d1
        account identifiers e1 --move email=e2@ e2
        account identifiers e1 --primary email=e2@ --verify email=e2@";
    run(&stage, "--actor job", job).await;
    leaves(&stage, "UNDO --by-actor job", &[]).await;
    assert_eq!(addresses(&stage, &accounts).await, earlier);
    assert_eq!(earlier[1], "a2*! more most");
    assert!(
        stage
            .ok("account get new")
            .await
            .stdout
            .contains("PENDING_DELETION")
    );
}

#[tokio::test]
async fn an_identifier_that_cannot_move_back_stays_with_its_account() {
    let accounts = [
        "a1", "a2", "b1", "b2", "c1", "c2", "e1", "e2", "f1", "g1", "g2", "g3",
    ];
    let mut stage = stage_with(&[&accounts[..], &["f2"]].concat()).await;
    stage
        .ok("realm update --quarantine 0s --displace-unverified true")
        .await;
    stage.back_up().await;
    let job = "account identifiers a1 --move email=a2@ a2
        account identifiers b1 --move email=b2@ b2 --remove email=b1@
        account identifiers c1 --add email=c2@ --verify email=c2@
        account identifiers e2 --remove email=e2@
        account identifiers e1 --add email=e2@
        account identifiers f1 --move email=f2@ f2
        account identifiers g2 --move email=g1@ g1
        account identifiers g3 --move email=g1@ g2";
    run(&stage, "--actor job", job).await;
    let since =
        "account identifiers a2 --add email=other@\naccount delete e2\naccount purge f2 --reason asked";
    run(&stage, "", since).await;
    let damaged = addresses(&stage, &accounts).await;
    let mut left = vec![["f2", "account", "PURGED"]];
    left.extend(accounts.map(|id| {
        let conflict = match id {
            "a2" => "CHANGED",
            "e2" => "DELETED",
            "a1" | "e1" | "f1" | "g1" | "g3" => "TIED",
            "g2" | "b1" | "b2" | "c1" | "c2" => "NOT_ATOMIC",
            _ => unreachable!(),
        };
        [id, "identifiers.email", conflict]
    }));
    left.sort_unstable();
    leaves(&stage, "UNDO --by-actor job", &left).await;
    assert_eq!(addresses(&stage, &accounts).await, damaged);
}

#[tokio::test]
async fn a_swap_that_no_move_can_take_back_stays() {
    let mut stage = stage_with(&["ada", "bob"]).await;
    stage.ok("realm update --quarantine 0s").await;
    stage.back_up().await;
    let job = "account identifiers ada --remove email=ada@
        account identifiers bob --remove email=bob@
        account identifiers ada --add email=bob@
        account identifiers bob --add email=ada@";
    run(&stage, "--actor job", job).await;
    let output = stage.ends(7, "UNDO --by-actor job --apply").await.stdout;
    let listed: Vec<_> = conflicts(&output).into_iter().map(|[id, ..]| id).collect();
    assert_eq!(listed, ["ada", "bob"]);
    assert!(output.contains("in a circle"), "{output}");
    assert_eq!(addresses(&stage, &["ada", "bob"]).await, ["bob*", "ada*"]);
}

/// The part of a transaction in which an account loses one seat, and gets another.
pub(super) fn seats(account: &str, lost: Option<&str>, got: Option<&str>) -> Value {
    let lost = lost.map(|key| json!({ "collection": "seats", "key": key, "delete": true }));
    let got = got.map(|key| json!({ "collection": "seats", "key": key, "json": "1" }));
    json!({ "name": api::account_name(account), "writes": Vec::from_iter(lost.into_iter().chain(got)) })
}

#[tokio::test]
async fn a_unique_key_always_has_an_owner() {
    let accounts = ["a1", "a2", "b1", "b2", "c1", "c2", "c3", "d1", "d2", "e1", "e2"];
    let mut stage = stage_with(&accounts).await;
    stage
        .ok("collection set seats --feed true --unique-keys true --secret false")
        .await;
    let client = stage.cluster.client();
    let keys = ["a1", "b1", "b2", "c1", "d1", "e1"];
    for id in keys {
        transact(&client, "owner", &[seats(id, None, Some(id))]).await;
    }
    stage.back_up().await;
    let hand = |key, from, to| [seats(from, Some(key), None), seats(to, None, Some(key))];
    let swap = [
        seats("b1", Some("b1"), Some("b2")),
        seats("b2", Some("b2"), Some("b1")),
    ];
    for parts in [
        hand("a1", "a1", "a2"),
        swap,
        hand("c1", "c1", "c2"),
        hand("c1", "c2", "c3"),
    ] {
        transact(&client, "job", &parts).await;
    }
    for part in [hand("d1", "d1", "d2"), hand("e1", "e1", "e2")].concat() {
        transact(&client, "job", &[part]).await;
    }
    stage.ok("account delete e1").await;

    let left = [
        ["e1", "items.seats/e1", "DELETED"],
        ["e2", "items.seats/e1", "TIED"],
    ];
    leaves(&stage, "UNDO --by-actor job ROOT", &left).await;
    for (key, owner) in keys.into_iter().zip(["a1", "b1", "b2", "c1", "d1", "e2"]) {
        stage.ok(&format!("item get {owner} seats {key}")).await;
    }
}
