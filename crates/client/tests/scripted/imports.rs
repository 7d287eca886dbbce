//! Imports: each item has one result, although streams break, and nodes fail or have limits.

use std::sync::Mutex;

use futures::{Stream, StreamExt};
use holdfast_client::{ImportEvent, ImportOptions};

use super::*;

/// The error of a node for a message above its limit.
pub(crate) fn too_large_status(bytes: usize, limit: usize) -> Status {
    let message =
        format!("Error, decoded message length too large: found {bytes} bytes, the limit is: {limit} bytes");
    Problem::from_transport(&Status::out_of_range(message)).to_status()
}

/// The result of an item. If the item is sent again, it gets the same result again.
pub(crate) fn result_of(
    index: u64,
    settled: &Mutex<std::collections::BTreeMap<u64, u64>>,
) -> v1::ImportAccountsResponse {
    let revision = *settled.lock().unwrap().entry(index).or_insert(index * 10);
    let result = v1::ImportItemResult {
        index,
        revision,
        ..Default::default()
    };
    let batch = v1::ImportResultBatch {
        results: vec![result],
    };
    v1::ImportAccountsResponse {
        payload: Some(v1::import_accounts_response::Payload::Batch(batch)),
        resume_after_index: index,
    }
}

fn options() -> ImportOptions {
    ImportOptions::new("realms/default", new_request_id(), v1::ImportMode::Create)
}

fn numbered_items(count: u64) -> impl Stream<Item = v1::ImportItem> + Send + 'static {
    futures::stream::iter((1..=count).map(|index| v1::ImportItem {
        index,
        ..Default::default()
    }))
}

async fn collect_results(mut import: holdfast_client::Import) -> (u64, Vec<u64>) {
    let mut after = None;
    let mut indexes = Vec::new();
    while let Some(event) = import.next().await {
        match event.unwrap() {
            ImportEvent::Resumed { after_index } => assert_eq!(after.replace(after_index), None),
            ImportEvent::Result(result) => {
                assert_eq!(result.revision, result.index * 10);
                indexes.push(result.index);
            }
        }
    }
    (after.unwrap(), indexes)
}

#[tokio::test]
async fn each_imported_item_has_one_result_despite_broken_streams() {
    let script = [
        Behavior::BreakAfter(3),
        Behavior::Fail(Status::unavailable("restarting")),
        Behavior::BreakAfter(0),
        Behavior::BreakAfter(70),
    ];
    let server = ScriptedServer::start(script).await;
    let mut options = ImportOptions::new("realms/default", new_request_id(), v1::ImportMode::Create);
    options.window = 16;
    let (after, indexes) =
        collect_results(client(&[&server.address]).import_accounts(options.clone(), numbered_items(200)))
            .await;
    assert_eq!((after, indexes), (0, (1..=200).collect()));
    assert_eq!(server.calls(), 5);

    // Another run of the same import skips the completed items.
    let (after, indexes) =
        collect_results(client(&[&server.address]).import_accounts(options, numbered_items(203))).await;
    assert_eq!((after, indexes), (200, vec![201, 202, 203]));
}

#[tokio::test]
async fn an_import_goes_to_the_leader() {
    let leader = ScriptedServer::start([]).await;
    let follower = ScriptedServer::start([Behavior::NameLeader(leader.address.clone())]).await;
    let options = ImportOptions::new("realms/default", new_request_id(), v1::ImportMode::Create);
    let import = client(&[&follower.address]).import_accounts(options, numbered_items(20));
    assert_eq!(collect_results(import).await, (0, (1..=20).collect()));
    assert_eq!(leader.settled.lock().unwrap().len(), 20);
    assert!(follower.settled.lock().unwrap().is_empty());
}

#[tokio::test]
async fn an_import_ends_with_a_permanent_error() {
    let server = ScriptedServer::start([fail_with(Reason::InvalidField)]).await;
    let options = ImportOptions::new("realms/default", new_request_id(), v1::ImportMode::Create);
    let mut import = client(&[&server.address]).import_accounts(options, numbered_items(1));
    let error = import.next().await.unwrap().unwrap_err();
    assert_eq!(error.code, Code::InvalidArgument);
    assert!(import.next().await.is_none());

    let mut options = ImportOptions::new("realms/default", new_request_id(), v1::ImportMode::Create);
    options.patience = Duration::from_millis(200);
    let mut import = client(&["127.0.0.1:1"]).import_accounts(options.clone(), numbered_items(1));
    let error = import.next().await.unwrap().unwrap_err();
    assert_eq!(error.code, Code::Unavailable, "{error:?}");

    // For a full disk, the server asks for a wait that exceeds the import's timeout (`patience`).
    let server = ScriptedServer::start([fail_with(Reason::DiskFull)]).await;
    let mut import = client(&[&server.address]).import_accounts(options, numbered_items(1));
    let error = tokio::time::timeout(Duration::from_secs(5), import.next()).await;
    let error = error
        .expect("the import must not wait for the disk")
        .unwrap()
        .unwrap_err();
    assert_eq!(error.reason, "DISK_FULL", "{error:?}");
}

/// A caller may be killed before it has received the results of all completed items.
#[tokio::test]
async fn results_that_the_caller_has_not_recorded_are_returned_again() {
    let server = ScriptedServer::start([]).await;
    let client = client(&[&server.address]);
    assert_eq!(
        collect_results(client.import_accounts(options(), numbered_items(10)))
            .await
            .0,
        0
    );

    let import = client.import_accounts(options(), numbered_items(12));
    let (after, indexes) = collect_results(import.recorded_through([3, 7, 11])).await;
    assert_eq!((after, indexes), (7, (8..=12).collect()));
    let import = client.import_accounts(options(), numbered_items(12));
    let (after, indexes) = collect_results(import.recorded_through([])).await;
    assert_eq!((after, indexes), (0, (1..=12).collect()), "nothing was recorded");
}

/// After the request window, the service no longer knows the results of completed items.
#[tokio::test]
async fn items_with_expired_results_are_reported() {
    let server = ScriptedServer::start([]).await;
    let client = client(&[&server.address]);
    collect_results(client.import_accounts(options(), numbered_items(10))).await;

    server.script.lock().unwrap().push_back(Behavior::Expire);
    let mut import = client
        .import_accounts(options(), numbered_items(12))
        .recorded_through([8]);
    let mut received = Vec::new();
    while let Some(event) = import.next().await {
        if let ImportEvent::Result(result) = event.unwrap() {
            received.push((result.index, result.reason()));
        }
    }
    let forgotten = v1::Reason::RequestIdExpired;
    let fine = v1::Reason::Unspecified;
    assert_eq!(
        received,
        [(9, forgotten), (10, forgotten), (11, fine), (12, fine)]
    );
}

/// The import's timeout (`patience`) does not run while it only waits for its source.
#[tokio::test]
async fn a_slow_source_does_not_use_up_patience() {
    let pause = Duration::from_millis(300);
    let server = ScriptedServer::start([Behavior::BreakLater(3, pause)]).await;
    let mut options = options();
    options.patience = Duration::from_millis(100);
    let source = numbered_items(5).then(move |item| async move {
        if item.index == 4 {
            tokio::time::sleep(pause * 2).await;
        }
        item
    });
    let import = client(&[&server.address]).import_accounts(options, source);
    assert_eq!(collect_results(import).await, (0, (1..=5).collect()));
    assert_eq!(server.calls(), 2);
}

#[tokio::test]
async fn an_import_moves_away_from_a_node_with_a_full_disk() {
    let full = ScriptedServer::start(vec![fail_with(Reason::DiskFull); 100]).await;
    let roomy = ScriptedServer::start([]).await;
    for _ in 0..4 {
        let import = client(&[&full.address, &roomy.address]).import_accounts(options(), numbered_items(20));
        let (_, indexes) = collect_results(import).await;
        assert_eq!(indexes.last(), Some(&20));
        roomy.settled.lock().unwrap().clear();
    }
}

/// An item that is too large for a message is rejected, and the import continues.
#[tokio::test]
async fn an_item_above_the_message_limit_is_rejected_alone() {
    let limit = 512 * 1024;
    let server = ScriptedServer::start(vec![Behavior::RefuseAbove(limit); 5]).await;
    let source = numbered_items(20).map(move |mut item| {
        let bytes = if item.index == 7 { limit } else { 40_000 };
        item.account = Some(v1::Account {
            display_name: "x".repeat(bytes),
            ..Default::default()
        });
        item
    });
    let mut import = client(&[&server.address]).import_accounts(options(), source);
    let mut received = Vec::new();
    while let Some(event) = import.next().await {
        if let ImportEvent::Result(result) = event.unwrap() {
            received.push((result.index, result.code));
        }
    }
    let expected = (1..=20).map(|index| {
        (
            index,
            if index == 7 {
                Code::InvalidArgument as i32
            } else {
                0
            },
        )
    });
    assert_eq!(received, expected.collect::<Vec<_>>());
    assert_eq!(
        server.calls(),
        2,
        "the client must learn the limit from one error"
    );
}
