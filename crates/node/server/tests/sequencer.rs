//! Requests that share log entries, on nodes in one process.

use std::time::Duration;

use futures::future::join_all;
use futures::stream;
use holdfast_types::Clock;
use holdfast_wire::v1;
use holdfast_wire::v1::batched_change::Change;
use holdfast_wire::v1::import_accounts_request::Payload as Asked;
use holdfast_wire::v1::import_accounts_response::Payload as Answer;
use serde_json::json;
use tokio::time::sleep;

use crate::common::json::Api;
use crate::common::time::TestClock;
use crate::common::{Cluster, create, reason, request_id};

/// Number of items in an import.
const IMPORT_ITEMS: u64 = 1_000;
/// Number of accounts that these items replace in turn.
const ACCOUNTS: u64 = 40;

/// Each request is sent twice at once, through different nodes, and has one effect.
#[tokio::test(start_paused = true)]
async fn concurrent_requests_share_log_entries() {
    const REQUEST_COUNT: usize = 300;
    let cluster = Cluster::started(3).await;
    let leader = cluster.leader().unwrap();
    // Requests queue up while the previous entry is being synced.
    for disk in cluster.disks.values() {
        disk.configure(|faults| faults.sync_delay = Duration::from_millis(10));
    }
    let clients = [1, 2, 3].map(|id| cluster.accounts(id));
    let before = cluster.nodes[&leader].group().applied_index();
    let requests: Vec<_> = (0..REQUEST_COUNT)
        .map(|number| create(&format!("user{number}@example.com")))
        .collect();
    let calls = requests.iter().chain(&requests).enumerate();
    let answers = join_all(calls.map(|(number, request)| {
        let mut client = clients[(number + number / REQUEST_COUNT) % 3].clone();
        async move {
            let created = client.create_account(request.clone()).await;
            created.unwrap().into_inner()
        }
    }))
    .await;
    let (first, second) = answers.split_at(REQUEST_COUNT);
    for (first, second) in first.iter().zip(second) {
        assert_eq!((first.revision, second.revision), (1, 1));
        assert_eq!(first.account, second.account);
    }
    let entries = cluster.nodes[&leader].group().applied_index() - before;
    assert!(entries < REQUEST_COUNT as u64 / 2, "{entries} entries");
}

/// The expiry of request records is a log entry of its own, and changes the state.
#[tokio::test(start_paused = true)]
async fn the_expiry_of_request_records_makes_no_entry_fail() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let cluster = Cluster::started(1).await;
    let api = Api::of(&cluster, 1);
    api.set_rule("realms/default", "requestWindow", json!("60s"))
        .await;
    api.set_rule("realms/default", "collections", json!({ "notes": {} }))
        .await;
    cluster.disks[&1].configure(|faults| faults.sync_delay = Duration::from_millis(100));
    let (api, began) = (&api, tokio::time::Instant::now());
    let write = async |writer: usize| {
        let account = api.account("realms/default", &format!("user{writer}")).await;
        while began.elapsed() < Duration::from_secs(140) {
            api.put(&account, "notes/a", 1).await;
        }
    };
    join_all((0..4).map(write)).await;
    assert!(
        cluster.nodes[&1].group().state().request_floor.0 > 0,
        "nothing has expired"
    );
    let metrics = recorder.handle().render();
    assert!(
        metrics.contains("outcome=\"applied\"") && !metrics.contains("guard_failed"),
        "{metrics}"
    );
}

/// Requests of one log entry see each other: only one of them gets the email address.
#[tokio::test(flavor = "multi_thread")]
async fn one_of_many_requests_gets_an_identifier() {
    let cluster = Cluster::started(3).await;
    let leader = cluster.leader().unwrap();
    let client = cluster.accounts(leader);
    let calls = (0..50).map(|_| {
        let mut client = client.clone();
        async move { client.create_account(create("ann@example.com")).await }
    });
    let (created, refused): (Vec<_>, Vec<_>) = join_all(calls).await.into_iter().partition(Result::is_ok);
    assert_eq!(created.len(), 1);
    for refusal in refused {
        assert_eq!(reason(&refusal.unwrap_err()), "IDENTIFIER_UNAVAILABLE");
    }
}

/// Many changes of one account in one log entry are separate changes in its history.
#[tokio::test(flavor = "multi_thread")]
async fn changes_of_one_account_do_not_wait_for_each_other() {
    const CHANGE_COUNT: u64 = 60;
    let cluster = Cluster::started(3).await;
    let leader = cluster.leader().unwrap();
    let mut client = cluster.accounts(leader);
    let created = client.create_account(create("ann@example.com")).await;
    let name = created.unwrap().into_inner().account.unwrap().name;
    let before = cluster.nodes[&leader].group().applied_index();
    let calls = (0..CHANGE_COUNT).map(|number| {
        let mut client = client.clone();
        let update = v1::UpdateAccountRequest {
            account: Some(v1::Account {
                name: name.clone(),
                display_name: format!("Ann {number}"),
                ..v1::Account::default()
            }),
            update_mask: Some(prost_types::FieldMask {
                paths: vec!["display_name".into()],
            }),
            request_id: request_id(),
            ..v1::UpdateAccountRequest::default()
        };
        async move { client.update_account(update).await.unwrap().into_inner().revision }
    });
    let mut revisions = join_all(calls).await;
    revisions.sort_unstable();
    assert_eq!(revisions, Vec::from_iter(2..=CHANGE_COUNT + 1));
    let entries = cluster.nodes[&leader].group().applied_index() - before;
    assert!(entries < CHANGE_COUNT, "{entries} entries");

    let request = v1::ListAccountChangesRequest {
        name,
        page_size: 100,
        ..v1::ListAccountChangesRequest::default()
    };
    let history = cluster.changes(leader).list_account_changes(request).await;
    let history = history.unwrap().into_inner();
    let listed: Vec<u64> = history.changes.iter().map(|change| change.revision).collect();
    assert_eq!(listed, Vec::from_iter((1..=CHANGE_COUNT + 1).rev()));
    assert!(!history.earlier_changes_expired);
}

/// Logins write rows, but no changes of the account.
#[tokio::test(flavor = "multi_thread")]
async fn every_login_of_an_entry_counts() {
    let cluster = Cluster::started(3).await;
    let leader = cluster.leader().unwrap();
    let created = cluster
        .accounts(leader)
        .create_account(create("ann@example.com"))
        .await;
    let name = created.unwrap().into_inner().account.unwrap().name;
    let login = |result: v1::LoginResult| v1::RecordLoginRequest {
        name: name.clone(),
        result: result.into(),
        method: "password".into(),
        request_id: request_id(),
        ..v1::RecordLoginRequest::default()
    };
    let client = cluster.credentials(leader);
    let failures = (0..40).map(|_| {
        let (mut client, login) = (client.clone(), login(v1::LoginResult::Failure));
        async move { client.record_login(login).await.unwrap() }
    });
    join_all(failures).await;
    let request = v1::ListCredentialsRequest {
        name: name.clone(),
        ..v1::ListCredentialsRequest::default()
    };
    let listed = client.clone().list_credentials(request).await;
    let activity = listed.unwrap().into_inner().activity.unwrap();
    assert_eq!(activity.failures_since_success, 40);
}

/// A slow disk holds up one create. So the log entry with the next ones is under construction for a
/// while.
#[tokio::test(start_paused = true)]
async fn an_account_is_not_older_than_its_request() {
    let cluster = Cluster::started(1).await;
    let send = |email: &str| {
        let (mut client, request) = (cluster.accounts(1), create(email));
        tokio::spawn(async move { client.create_account(request).await.unwrap().into_inner() })
    };
    // The leader proposes nothing of its own within a second after a write.
    send("ann@example.com").await.unwrap();
    cluster.disks[&1].configure(|faults| faults.sync_stalled = true);
    let held_up = send("ben@example.com");
    sleep(Duration::from_millis(100)).await;
    let first = send("cid@example.com");
    sleep(Duration::from_millis(400)).await;
    let asked = TestClock.now();
    let last = send("dan@example.com");
    sleep(Duration::from_millis(100)).await;
    cluster.disks[&1].configure(|faults| faults.sync_stalled = false);
    held_up.await.unwrap();
    first.await.unwrap();
    let created = last.await.unwrap().account.unwrap().create_time.unwrap();
    let created = created.seconds * 1_000 + i64::from(created.nanos / 1_000_000);
    assert!(created >= asked.0 as i64, "{created}, {asked:?}");
}

/// A small change writes the whole account again. Members could not receive a log entry with many
/// large accounts.
#[tokio::test(flavor = "multi_thread")]
async fn a_batch_of_large_accounts_takes_several_log_entries() {
    const ACCOUNTS: usize = 50;
    const ENTRY_BYTES_MAX: usize = 10 << 20;
    let cluster = Cluster::started(1).await;
    let mut client = cluster.accounts(1);
    let large = v1::Attribute {
        value: Some(v1::attribute::Value::StringValue("x".repeat(250 * 1024))),
        ..v1::Attribute::default()
    };
    let mut changes = Vec::new();
    for number in 0..ACCOUNTS {
        let mut request = create(&format!("user{number}@example.com"));
        let account = request.account.as_mut().unwrap();
        account.attributes.insert("large".into(), large.clone());
        let created = client.create_account(request).await.unwrap().into_inner();
        let update = v1::UpdateAccountRequest {
            account: Some(v1::Account {
                name: created.account.unwrap().name,
                display_name: "Ben".into(),
                ..v1::Account::default()
            }),
            update_mask: Some(prost_types::FieldMask {
                paths: vec!["display_name".into()],
            }),
            request_id: request_id(),
            ..v1::UpdateAccountRequest::default()
        };
        changes.push(v1::BatchedChange {
            change: Some(Change::Update(update)),
        });
    }
    let group = cluster.nodes[&1].group();
    let before = group.applied_index();
    let batch = v1::BatchChangeAccountsRequest {
        parent: "realms/default".into(),
        changes,
    };
    let answer = client.batch_change_accounts(batch).await.unwrap().into_inner();
    let revisions: Vec<u64> = answer.results.iter().map(|result| result.revision).collect();
    assert_eq!(revisions, [2; ACCOUNTS]);

    let log = group.applied_log().read(before + 1, usize::MAX).await;
    let log = log.unwrap().unwrap();
    let largest = log.stored().map(|entry| entry.len()).max().unwrap();
    assert!(largest < ENTRY_BYTES_MAX, "{largest} bytes");
}

/// Sends an import to a node, and returns the results.
async fn import(
    cluster: &Cluster,
    node: u64,
    messages: Vec<v1::ImportAccountsRequest>,
) -> Vec<v1::ImportItemResult> {
    let answers = cluster
        .accounts(node)
        .import_accounts(stream::iter(messages))
        .await;
    let mut answers = answers.unwrap().into_inner();
    let mut results = Vec::new();
    while let Some(answer) = answers.message().await.unwrap() {
        if let Some(Answer::Batch(batch)) = answer.payload {
            results.extend(batch.results);
        }
    }
    results
}

/// Sends the same import twice, through different nodes. Its items replace the same accounts again
/// and again, in their order, and have no second effect when they are sent again.
async fn import_twice(cluster: &Cluster) {
    let item = |index: u64| v1::ImportItem {
        index,
        account_id: format!("user-{}", index % ACCOUNTS),
        account: Some(v1::Account {
            display_name: index.to_string(),
            ..v1::Account::default()
        }),
        ..v1::ImportItem::default()
    };
    let options = v1::ImportOptions {
        parent: "realms/default".into(),
        import_id: request_id(),
        mode: v1::ImportMode::Upsert.into(),
        ..v1::ImportOptions::default()
    };
    let batch = v1::ImportBatch {
        items: (1..=IMPORT_ITEMS).map(item).collect(),
    };
    let messages = [Asked::Options(options), Asked::Batch(batch)];
    let messages = messages.map(|payload| v1::ImportAccountsRequest {
        payload: Some(payload),
    });
    let follower = cluster.follower();
    let results = import(cluster, follower, messages.to_vec()).await;
    let revisions = results.iter().map(|result| (result.index, result.revision));
    let expected = (1..=IMPORT_ITEMS).map(|index| (index, (index - 1) / ACCOUNTS + 1));
    assert_eq!(Vec::from_iter(revisions), Vec::from_iter(expected));

    let again = import(cluster, follower % 3 + 1, messages.to_vec()).await;
    assert_eq!(again, results);
}

/// The items that wait become one message to the leader and share a log entry.
#[tokio::test(flavor = "multi_thread")]
async fn items_of_an_import_share_log_entries() {
    let cluster = Cluster::started(3).await;
    let leader = cluster.leader().unwrap();
    let before = cluster.nodes[&leader].group().applied_index();
    import_twice(&cluster).await;
    let entries = cluster.nodes[&leader].group().applied_index() - before;
    assert!(entries < IMPORT_ITEMS / 10, "{entries} entries");
}
