//! A raised level does not mean migrated data. These stories check what the leader adds afterwards
//! to the rows of earlier releases.

use std::ops::Range;

use holdfast_tests::cluster::Cluster;
use holdfast_tests::{api, cli, eventually};
use serde_json::{Value, json};

use super::{assert_is_whole, sample, start_all, stopped_cluster};

/// The numbers of the accounts with a passkey in the story of level 2. A step of a migration takes
/// 256 accounts.
const PASSKEYS: Range<u16> = 1_000..1_300;

/// Runs a command that must succeed, among the files of the cluster.
async fn holdfast(cluster: &Cluster, words: &str) -> Value {
    let words: Vec<&str> = words.split(' ').chain(["--output", "json"]).collect();
    let mut command = cli::command(cluster, &words);
    command.current_dir(cluster.path());
    cli::finish(command).await.json()
}

/// Calls a method that must succeed.
async fn call(address: &str, method: &str, request: Value) -> Value {
    let (status, answer) = api::http_call(address, method, &request.to_string()).await;
    assert_eq!(status, 200, "{method} {request}\n{answer}");
    answer
}

/// The HTTP status of a login by the passkey with this id in Base64, and the account that it finds.
async fn find_by_passkey(address: &str, raw_id: &str) -> (u16, Value) {
    let request = json!({ "parent": api::REALM, "passkeyRawId": raw_id });
    let (status, mut record) =
        api::http_call(address, "CredentialService/GetLoginRecord", &request.to_string()).await;
    (status, record["name"].take())
}

async fn assert_passkeys_are_found(cluster: &Cluster) {
    let address = cluster.client_address(cluster.follower().await);
    // A passkey is called unknown only once all stored ones have their lookup rows.
    eventually("the migration is complete", async || {
        find_by_passkey(&address, "bm9uZQ==").await.0 == 404
    })
    .await;
    for number in PASSKEYS {
        let found = find_by_passkey(&address, &format!("a2V5{number}")).await;
        assert_eq!(found, (200, api::account_name(&format!("key{number}")).into()));
    }
    let (_, owner) = find_by_passkey(&address, "c2hhcmVk").await;
    let owners = ["sam3", "sue3"].map(|id| Value::from(api::account_name(id)));
    assert!(owners.contains(&owner), "{owner}");
}

/// Compares the counted usage with that of a new realm, which gets the same accounts.
async fn assert_usage_is_counted(cluster: &Cluster) {
    let address = cluster.admin_address(cluster.leader().await);
    let usage = async |name| {
        let mut answer = call(&address, "RealmService/GetRealm", json!({ "name": name })).await;
        answer["realm"]["usage"].take()
    };
    eventually("the accounts are counted", async || {
        usage(api::REALM).await.is_object()
    })
    .await;
    holdfast(cluster, "realm create copy --rules-of default").await;
    holdfast(cluster, "export --restorable all.jsonl").await;
    holdfast(cluster, "import all.jsonl --restore --realm copy").await;
    let counted = usage(api::REALM).await;
    assert_eq!(counted, usage("realms/copy").await);
    let accounts: usize = counted["accounts"].as_str().unwrap().parse().unwrap();
    assert!(accounts > PASSKEYS.len(), "{counted}");
}

/// At feature level 2, passkeys had no lookup rows, usage was not counted, secrets were not sealed,
/// and there was no ledger of erasures.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rows_of_level_2_are_indexed_counted_and_sealed() {
    let release = sample("0.2.0-by-0.7.0");
    let mut cluster = stopped_cluster(&release);
    start_all(&mut cluster).await;
    assert_passkeys_are_found(&cluster).await;
    eventually("the secrets are sealed", async || {
        holdfast(&cluster, "key status").await["state"] == "SEALED"
    })
    .await;
    assert_is_whole(&cluster, &release).await;
    for purged in ["gone1", "zoe1"] {
        let receipt = cli::run(&cluster, &["receipt", "get", purged]).await;
        assert!(receipt.stdout.contains(purged), "{}", receipt.stderr);
    }
    drop(cluster);

    // Accounts also change before the count is complete.
    let mut cluster = stopped_cluster(&release);
    start_all(&mut cluster).await;
    holdfast(&cluster, "account purge sam3 --reason asked").await;
    holdfast(&cluster, "account update sue3 --display-name Susanna").await;
    assert_usage_is_counted(&cluster).await;
}

/// At feature level 6, a session had no ID, start or deadline. Its last write counts as its start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_of_level_6_keeps_its_id_and_start_and_can_be_evicted() {
    let mut cluster = stopped_cluster(&sample("0.6.0"));
    start_all(&mut cluster).await;
    let address = cluster.client_address(cluster.leader().await);
    let check = async |key| {
        let request = json!({ "parent": api::REALM, "collection": "visits", "key": key });
        call(&address, "ItemService/LookupItem", request).await
    };
    holdfast(
        &cluster,
        "collection set visits --items-max 1 --evict-oldest true",
    )
    .await;
    let stored = check("v-vera1").await;
    let (item, session) = (&stored["item"], &stored["item"]["session"]);
    assert!(session["id"].is_string(), "{stored}");
    assert_eq!(session["startTime"], item["updateTime"]);

    let slide = json!({
        "name": item["name"], "etag": item["etag"], "checkTime": stored["checkTime"], "requestId": api::request_id(),
    });
    call(&address, "ItemService/SlideSession", slide).await;
    let slid = check("v-vera1").await["item"].take();
    assert!(
        slid["expireTime"].as_str() > item["expireTime"].as_str(),
        "{slid}"
    );
    for field in ["id", "startTime"] {
        assert_eq!(slid["session"][field], session[field]);
    }

    let vera = api::account_name("vera1");
    let record = call(
        &address,
        "CredentialService/GetLoginRecord",
        json!({ "name": vera }),
    )
    .await;
    let login = json!({
        "name": vera, "result": "LOGIN_RESULT_SUCCESS", "method": "password", "requestId": api::request_id(),
        "session": { "collection": "visits", "key": "new", "json": "1", "sessionStamp": record["sessionStamp"] },
    });
    call(&address, "CredentialService/CompleteLogin", login).await;
    let list = json!({ "parent": format!("{vera}/collections/visits") });
    let left = call(&address, "ItemService/ListItems", list).await["items"].take();
    assert_eq!(left, json!([check("new").await["item"]]));
}
