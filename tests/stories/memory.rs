//! A thousand callers stop in the middle of a large request, or do not read a large answer. The
//! node stays near its memory budget, and serves other callers, even those with large messages.
//!
//! The measure is the most resident memory that the kernel has ever seen the process have.

mod stalling;

use std::time::Duration;

use holdfast_tests::api::{self, CALL_LIMIT, REALM, http_call};
use holdfast_tests::cluster::Cluster;
use holdfast_tests::{cli, eventually};
use holdfast_wire::v1;
use holdfast_wire::v1::batch_service_client::BatchServiceClient;
use holdfast_wire::v1::item_service_client::ItemServiceClient;
use prost::Message;
use serde_json::json;
use tonic::Status;

use self::stalling::{
    stall_grpc_uploads, stall_heads, stall_json_uploads, unread_grpc_answers, unread_json_answers,
};

/// The limit for the budget of 256 MiB that the nodes of all stories have.
const RESIDENT_MIB_MAX: u64 = 384;
/// Twelve items of this size make an answer of 3 MB.
const ITEM_BYTES: usize = 250_000;
const ITEMS: usize = 12;
const BATCH: &str = "holdfast.v1.BatchService/Batch";
const GET_ITEMS: &str = "holdfast.v1.ItemService/BatchGetItems";

fn item_name(collection: &str, number: usize) -> String {
    format!(
        "{}/collections/{collection}/items/{number}",
        api::account_name("ann")
    )
}

fn large_names() -> Vec<String> {
    (0..ITEMS).map(|number| item_name("large", number)).collect()
}

fn large_get() -> v1::BatchGetItemsRequest {
    v1::BatchGetItemsRequest {
        parent: REALM.to_owned(),
        names: large_names(),
        ..Default::default()
    }
}

fn batched(method: &str, request: &impl Message) -> v1::BatchedCall {
    v1::BatchedCall {
        method: method.to_owned(),
        request: request.encode_to_vec().into(),
        ..Default::default()
    }
}

/// Whether a call has succeeded. The only error that it may have is one that asks for a retry.
fn is_served<T>(answer: Result<T, Status>) -> bool {
    let Err(status) = answer else { return true };
    let reason = api::reason(&status);
    // An overloaded machine can cause an election at any time.
    let passing = ["OVERLOADED", "NO_LEADER", "DEADLINE_EXCEEDED", "OUTCOME_UNKNOWN"];
    assert!(passing.contains(&reason.as_str()), "{status:?}");
    false
}

/// Stores items with one request.
async fn put(address: &str, names: &[String], bytes: usize) {
    let put = |name: &String| v1::PutItemRequest {
        name: name.clone(),
        value: Some(v1::put_item_request::Value::Data(vec![7; bytes].into())),
        request_id: api::request_id(),
        ..Default::default()
    };
    let calls = names
        .iter()
        .map(|name| batched("holdfast.v1.ItemService/PutItem", &put(name)));
    let batch = v1::BatchRequest {
        calls: calls.collect(),
    };
    eventually("a large request is served", async || {
        let mut client = BatchServiceClient::new(api::channel(address).await.unwrap());
        let mut answers = match client.batch(api::request(batch.clone(), CALL_LIMIT)).await {
            Ok(answers) => answers.into_inner(),
            refused => return is_served(refused),
        };
        let mut stored = 0;
        while let Some(message) = answers.message().await.unwrap() {
            stored += message.answers.iter().filter(|answer| answer.code == 0).count();
        }
        stored == names.len()
    })
    .await;
}

/// Stores the large items.
async fn fill(cluster: &Cluster) {
    for line in [
        "collection set large --value-bytes-max 262144",
        "collection set small",
        "account create --id ann",
    ] {
        let output = cli::run(cluster, &line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(output.code, Some(0), "{line}: {}", output.stderr);
    }
    put(&cluster.client_address(1), &large_names(), ITEM_BYTES).await;
}

/// Makes small calls and large ones, in gRPC and JSON, and then checks the node's memory.
async fn assert_serves_within_budget(cluster: &Cluster, node: u64, during: &str) {
    let address = cluster.client_address(node);
    let channel = api::channel(&address).await.unwrap();
    eventually("a small read is served", async || {
        let get = api::request(api::get("ann"), CALL_LIMIT);
        is_served(api::Accounts::new(channel.clone()).get_account(get).await)
    })
    .await;
    put(&address, &large_names(), ITEM_BYTES).await;
    eventually("a large answer is served", async || {
        let mut client = ItemServiceClient::new(channel.clone());
        let answer = client
            .batch_get_items(api::request(large_get(), CALL_LIMIT))
            .await;
        is_served(answer.map(|answer| assert_eq!(answer.get_ref().items.len(), ITEMS)))
    })
    .await;
    eventually("a large request and answer are served in JSON", async || {
        let padded = format!(
            "{}{}",
            json!({ "parent": REALM, "names": large_names() }),
            " ".repeat(3_900_000)
        );
        let (status, answer) = http_call(&address, "ItemService/BatchGetItems", &padded).await;
        assert!([200, 429, 503, 504].contains(&status), "{answer}");
        status == 200 && answer["items"].as_array().unwrap().len() == ITEMS
    })
    .await;

    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.pid(node))).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap();
    let peak_mib = line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() / 1024;
    println!("{during}: at most {peak_mib} MiB resident");
    assert!(
        peak_mib < RESIDENT_MIB_MAX,
        "{during}: the node took {peak_mib} MiB"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_uploads_in_grpc() {
    let cluster = Cluster::single().await;
    fill(&cluster).await;
    for connections in [4, 1_000] {
        let stalled = stall_grpc_uploads(&cluster.client_address(1), BATCH, connections).await;
        assert_serves_within_budget(&cluster, 1, &format!("uploads on {connections} connections")).await;
        stalled.assert_some_were_told_to_retry().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_uploads_in_json() {
    let cluster = Cluster::single().await;
    fill(&cluster).await;
    let _stalled = stall_json_uploads(&cluster.client_address(1), GET_ITEMS).await;
    assert_serves_within_budget(&cluster, 1, "uploads in JSON").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_heads() {
    let cluster = Cluster::single().await;
    fill(&cluster).await;
    let _of_clients = stall_heads(&cluster.client_address(1)).await;
    let _of_observers = stall_heads(&cluster.metrics_address(1)).await;
    assert_serves_within_budget(&cluster, 1, "heads in HTTP/1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_uploads_on_all_ports_of_the_leader_do_not_stop_replication() {
    let cluster = Cluster::start().await;
    fill(&cluster).await;
    let leader = cluster.leader().await;
    let mut stalled = Vec::new();
    for (address, method) in [
        (cluster.client_address(leader), BATCH),
        (
            cluster.admin_address(leader),
            "holdfast.v1.RealmService/UpdateRealm",
        ),
        (
            cluster.peer_address(leader),
            "holdfast.internal.v1.ForwardService/Forward",
        ),
    ] {
        stalled.push(stall_grpc_uploads(&address, method, 4).await);
    }
    // A follower forwards these writes to the peer port.
    let follower = cluster.client_address(cluster.follower().await);
    put(&follower, &large_names(), ITEM_BYTES).await;
    assert_serves_within_budget(&cluster, leader, "uploads on all ports").await;
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_answers_in_grpc() {
    let mut cluster = Cluster::single().await;
    fill(&cluster).await;
    // The first reads then wait for files, so their answers are computed at the same time.
    cluster.terminate(1, Duration::from_secs(60));
    cluster.spawn(1);
    cluster.leader().await;
    for connections in [16, 1_000] {
        let unread =
            unread_grpc_answers(&cluster.client_address(1), GET_ITEMS, &large_get(), connections).await;
        assert_serves_within_budget(&cluster, 1, &format!("answers on {connections} connections")).await;
        unread.assert_some_were_told_to_retry().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_answers_in_json() {
    let cluster = Cluster::single().await;
    fill(&cluster).await;
    let get = json!({ "parent": REALM, "names": large_names() }).to_string();
    let _unread = unread_json_answers(&cluster.client_address(1), GET_ITEMS, &get).await;
    assert_serves_within_budget(&cluster, 1, "answers in JSON").await;
}

/// A scan lets other calls run, so many pages are computed at the same time. A batch goes on while
/// its caller does not read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_pages_and_streams() {
    let cluster = Cluster::single().await;
    fill(&cluster).await;
    let address = cluster.client_address(1);
    let names: Vec<_> = (0..300).map(|number| item_name("small", number)).collect();
    for names in names.chunks(100) {
        put(&address, names, 10_000).await;
    }
    let list = v1::ListItemsRequest {
        parent: format!("{}/collections/small", api::account_name("ann")),
        page_size: 300,
        ..Default::default()
    };
    let pages = unread_grpc_answers(&address, "holdfast.v1.ItemService/ListItems", &list, 16).await;
    assert_serves_within_budget(&cluster, 1, "pages").await;
    pages.assert_some_were_told_to_retry().await;

    let get = |name| v1::GetItemRequest {
        name,
        ..Default::default()
    };
    let calls = large_names()
        .into_iter()
        .map(|name| batched("holdfast.v1.ItemService/GetItem", &get(name)));
    let batch = v1::BatchRequest {
        calls: calls.collect(),
    };
    let _streams = unread_grpc_answers(&address, BATCH, &batch, 16).await;
    assert_serves_within_budget(&cluster, 1, "streams").await;
}
