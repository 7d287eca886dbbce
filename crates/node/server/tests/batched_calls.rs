//! Calls of any method in one batch, and the client that batches them.

use std::time::Duration;

use futures::future::join_all;
use holdfast_api::methods::{ALL, Rpc};
use holdfast_client::{CallOptions, Client, ClientConfig};
use holdfast_wire::status::ErrorView;
use holdfast_wire::v1;
use holdfast_wire::v1::batch_service_client::BatchServiceClient;
use prost::Message;
use serde_json::json;
use tokio::time::Instant;
use tonic::Status;
use tonic::transport::Channel;

use crate::common::json::Api;
use crate::common::{Cluster, create, lookup, reason};
use crate::items::item;

const REALM: &str = "realms/default";

pub(crate) fn batched_call<M: Rpc>(request: &M) -> v1::BatchedCall {
    v1::BatchedCall {
        method: M::METHOD.name.into(),
        request: request.encode_to_vec().into(),
        ..Default::default()
    }
}

/// The answers in the order of the calls, each with the time until it arrived.
pub(crate) async fn send_batch(
    api: &Channel,
    calls: Vec<v1::BatchedCall>,
) -> Result<Vec<(v1::BatchedAnswer, Duration)>, Status> {
    send_then_read_late(api, calls, async {}).await
}

async fn send_then_read_late(
    api: &Channel,
    calls: Vec<v1::BatchedCall>,
    pause: impl Future<Output = ()>,
) -> Result<Vec<(v1::BatchedAnswer, Duration)>, Status> {
    let (began, count, mut all) = (Instant::now(), calls.len() as u32, Vec::new());
    let mut stream = BatchServiceClient::new(api.clone())
        .batch(v1::BatchRequest { calls })
        .await?
        .into_inner();
    pause.await;
    while let Some(response) = stream.message().await? {
        all.extend(
            response
                .answers
                .into_iter()
                .map(|answer| (answer, began.elapsed())),
        );
    }
    all.sort_by_key(|(answer, _)| answer.index);
    assert!(all.iter().map(|(answer, _)| answer.index).eq(0..count));
    Ok(all)
}

/// `OK`, or the reason of the error.
pub(crate) fn outcome((answer, _): &(v1::BatchedAnswer, Duration)) -> String {
    match answer.code {
        0 => "OK".into(),
        code => reason(&Status::with_details(
            code.into(),
            &answer.message,
            answer.details.clone(),
        )),
    }
}

fn batching_client(cluster: &Cluster, node: u64) -> Client {
    let endpoints = vec![cluster.addresses(node).client];
    Client::connect(ClientConfig {
        endpoints,
        ..Default::default()
    })
    .unwrap()
    .gathering()
}

#[tokio::test(start_paused = true)]
async fn a_wrong_batch_is_refused_before_any_call_begins() {
    let cluster = Cluster::started(1).await;
    let api = Api::of(&cluster, 1);
    let good = batched_call(&create("ann@example.com"));
    let refused = async |calls| {
        let status = send_batch(&api.client, calls).await.unwrap_err();
        ErrorView::of(&status).unwrap().violations[0].field.clone()
    };
    assert_eq!(refused(vec![]).await, "calls");
    assert_eq!(refused(vec![good.clone(); 101]).await, "calls");
    assert_eq!(refused(vec![v1::BatchedCall::default(); 20_000]).await, "calls");
    let others = ALL
        .iter()
        .filter(|method| !method.is_batchable)
        .map(|method| method.name);
    for method in others.chain(["", "holdfast.internal.v1.ForwardService/Forward"]) {
        let wrong = v1::BatchedCall {
            method: method.into(),
            ..good.clone()
        };
        assert_eq!(
            refused(vec![good.clone(), wrong]).await,
            "calls[1].method",
            "{method}"
        );
    }
    assert_eq!(
        reason(&send_batch(&api.admin, vec![good]).await.unwrap_err()),
        "UNIMPLEMENTED"
    );
    assert_eq!(api.usage(REALM).await[0], 0);
}

#[tokio::test(start_paused = true)]
async fn a_bad_or_slow_call_harms_no_other() {
    let cluster = Cluster::started(1).await;
    let api = Api::of(&cluster, 1);
    let ann = api.account(REALM, "ann").await;
    cluster.disks[&1].configure(|faults| faults.sync_delay = Duration::from_millis(200));
    let (read, write) = (
        batched_call(&lookup("ann@example.com")),
        batched_call(&create("ben@example.com")),
    );
    let calls = vec![
        write.clone(),
        v1::BatchedCall {
            timeout_ms: 50,
            ..batched_call(&create("cy@example.com"))
        },
        v1::BatchedCall {
            request: vec![0xff; 9].into(),
            ..read.clone()
        },
        batched_call(&lookup("zoe@example.com")),
        v1::BatchedCall {
            traceparent: "no\ntrace".into(),
            ..read
        },
        write,
    ];
    let answers = send_batch(&api.client, calls).await.unwrap();
    let outcomes: Vec<_> = answers.iter().map(outcome).collect();
    assert_eq!(
        outcomes,
        [
            "OK",
            "OUTCOME_UNKNOWN",
            "INVALID_FIELD",
            "IDENTIFIER_NOT_FOUND",
            "OK",
            "OK"
        ]
    );
    let are_slow: Vec<_> = answers
        .iter()
        .map(|(_, after)| after.as_millis() >= 200)
        .collect();
    assert_eq!(are_slow, [true, false, false, false, false, true]);
    let found = v1::LookupAccountResponse::decode(&answers[4].0.response[..]).unwrap();
    assert_eq!(found.account.unwrap().name, ann);
    // Two calls with the same request ID have one effect.
    let [first, second] =
        [0, 5].map(|at| v1::CreateAccountResponse::decode(&answers[at].0.response[..]).unwrap());
    assert_eq!(first.account, second.account);
}

#[tokio::test(start_paused = true)]
async fn each_call_takes_its_own_permit_and_share() {
    let mut cluster = Cluster::new(1);
    cluster.configs.get_mut(&1).unwrap().limits.max_in_flight_writes = 3;
    cluster.start(1).await;
    cluster.wait_ready().await;
    let api = Api::of(&cluster, 1);
    let count = async |calls, wanted: &str| {
        let answers = send_batch(&api.client, calls).await.unwrap();
        answers.iter().filter(|answer| outcome(answer) == wanted).count()
    };
    cluster.disks[&1].configure(|faults| faults.sync_delay = Duration::from_millis(10));
    let creates = (0..10).map(|number| batched_call(&create(&format!("user{number}@example.com"))));
    assert_eq!(count(creates.collect(), "OVERLOADED").await, 7);
    api.set_rule(REALM, "share", json!({ "requestsPerSecondMax": 10 }))
        .await;
    let refused = count(
        vec![batched_call(&lookup("user0@example.com")); 100],
        "RATE_SHARE_USED",
    )
    .await;
    assert!((80..100).contains(&refused), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn large_responses_are_limited_and_the_client_fetches_the_rest_alone() {
    let mut cluster = Cluster::new(1);
    cluster.configs.get_mut(&1).unwrap().limits.memory_budget_mib = 64;
    cluster.start(1).await;
    cluster.wait_ready().await;
    let api = Api::of(&cluster, 1);
    api.set_rule(
        REALM,
        "collections",
        json!({ "notes": { "valueBytesMax": 262_144 } }),
    )
    .await;
    let name = item(&api.account(REALM, "ann").await, "notes/a");
    api.ok(
        "PutItem",
        json!({ "name": name, "json": format!("\"{}\"", "x".repeat(250_000)) }),
    )
    .await;
    let get = v1::GetItemRequest {
        name,
        ..Default::default()
    };
    let mut calls = vec![batched_call(&get); 99];
    calls.push(batched_call(&lookup("ann@example.com")));
    let pause = tokio::time::sleep(Duration::from_millis(500));
    let outcomes: Vec<_> = send_then_read_late(&api.client, calls, pause)
        .await
        .unwrap()
        .iter()
        .map(outcome)
        .collect();
    // The buffer memory holds 66 responses, and more only once the first are read.
    let refused = outcomes.iter().filter(|outcome| *outcome == "OVERLOADED").count();
    assert!((1..=83).contains(&refused), "{refused}");
    assert_eq!(outcomes[99], "OK");

    let (client, options) = (batching_client(&cluster, 1), CallOptions::default());
    for got in join_all((0..100).map(|_| client.get_item(get.clone(), &options))).await {
        assert!(got.unwrap().encoded_len() > 250_000);
    }
}

#[tokio::test(start_paused = true)]
async fn each_gathered_call_gets_its_own_answer() {
    let cluster = Cluster::started(3).await;
    let (client, options) = (
        batching_client(&cluster, cluster.follower()),
        CallOptions::default(),
    );
    let email = |number: usize| format!("user{}@example.com", number / 2);
    let answers =
        join_all((0..250).map(|number| client.create_account(create(&email(number)), &options))).await;
    let mut created = 0;
    for (number, answer) in answers.into_iter().enumerate() {
        match answer {
            Ok(answer) => {
                assert_eq!(answer.account.unwrap().identifiers[0].value, email(number));
                created += 1;
            }
            Err(error) => assert!(
                error.reason == "IDENTIFIER_UNAVAILABLE" && error.had_no_effect(),
                "{error:?}"
            ),
        }
    }
    assert_eq!(created, 125);
}

/// `gather` finds nothing without an error, ignores the request ID of its options, and keeps the
/// errors of its calls apart.
#[tokio::test(start_paused = true)]
async fn gather_is_a_short_form_for_one_realm() {
    let cluster = Cluster::started(1).await;
    let (api, client) = (Api::of(&cluster, 1), batching_client(&cluster, 1));
    api.set_rule(REALM, "collections", json!({ "notes": {} })).await;
    let uuid = "019cb1f4-6a0e-7c31-9d52-3f1b8a7e2c10";
    for id in ["ann", "merged", "purged", uuid] {
        api.account(REALM, id).await;
    }
    let name = |id: &str| format!("{REALM}/accounts/{id}");
    api.ok(
        "MergeAccounts",
        json!({ "name": name("ann"), "mergedAccount": name("merged") }),
    )
    .await;
    api.purge(&name("purged")).await;
    let options = CallOptions {
        request_id: Some(holdfast_client::new_request_id()),
        ..CallOptions::default()
    };
    let gather = client.gather(REALM, options.clone());
    let add = v1::TransactRequest {
        name: name("ann"),
        writes: vec![v1::ItemWrite {
            collection: "notes".into(),
            key: "n".into(),
            change: Some(v1::item_write::Change::Increment(v1::ItemIncrement {
                delta: 1,
                ..Default::default()
            })),
            ..Default::default()
        }],
        ..Default::default()
    };
    let sums = join_all((0..150).map(|_| gather.transact(add.clone()))).await;
    assert_eq!(
        sums.into_iter().map(|done| done.unwrap().counters[0]).max(),
        Some(150)
    );

    let upper = uuid.to_uppercase();
    let ids = ["ann", "nobody", "purged", "a b", &upper];
    let found = join_all(ids.map(|id| gather.get_account(id))).await.into_iter();
    let found = found.map(|found| {
        found
            .map(|one| one.map(|one| one.name))
            .map_err(|error| error.code)
    });
    let invalid = Err(tonic::Code::InvalidArgument);
    let expected = [
        Ok(Some(name("ann"))),
        Ok(None),
        Ok(None),
        invalid,
        Ok(Some(name(&upper))),
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected);
    for id in ["ann", "nobody", "merged", "purged", uuid] {
        let item = gather.get_item(id, "notes", "n").await.unwrap();
        assert_eq!(item.is_some(), id == "ann", "{id}");
    }
    let elsewhere = client.gather("realms/other", options).get_account("ann").await;
    assert_eq!(elsewhere.unwrap_err().reason, "REALM_NOT_FOUND");
}

#[tokio::test(start_paused = true)]
async fn the_reads_of_a_batch_wait_with_one_permit_and_each_for_its_own_time() {
    let mut cluster = Cluster::new(3);
    for id in 1..=3 {
        cluster.configs.get_mut(&id).unwrap().limits.max_in_flight_reads = 2;
        cluster.start(id).await;
    }
    cluster.wait_ready().await;
    let follower = cluster.follower();
    let api = Api::of(&cluster, follower);
    api.account(REALM, "ann").await;
    let read = batched_call(&lookup("ann@example.com"));
    let answers = send_batch(&api.client, vec![read.clone(); 100]).await.unwrap();
    assert!(answers.iter().all(|answer| outcome(answer) == "OK"));

    for id in (1..=3).filter(|id| *id != follower) {
        cluster.stop(id).await;
    }
    let stale = batched_call(&v1::LookupAccountRequest {
        consistency: Some(v1::Consistency {
            mode: Some(v1::consistency::Mode::Stale(Default::default())),
            ..Default::default()
        }),
        ..lookup("ann@example.com")
    });
    let within = |timeout_ms| v1::BatchedCall {
        timeout_ms,
        ..read.clone()
    };
    let answers = send_batch(&api.client, vec![stale, within(1_050), within(3_050)])
        .await
        .unwrap();
    let ends: Vec<_> = answers
        .iter()
        .map(|one| (outcome(one), one.1.as_secs()))
        .collect();
    assert_eq!(
        ends,
        [("OK".into(), 0), ("NO_LEADER".into(), 1), ("NO_LEADER".into(), 3)]
    );
}
