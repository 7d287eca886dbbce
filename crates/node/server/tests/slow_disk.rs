//! Requests whose rows are not in memory, in simulated time.

use std::time::Duration;

use futures::future::join_all;
use holdfast_wire::v1;
use holdfast_wire::v1::batched_change::Change;
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::common::{Cluster, create, request_id, with_timeout};
use crate::credentials::{add_credential, login_record_for, password};

/// How long a read of a file takes. Everything else takes far less.
const READ_DELAY: Duration = Duration::from_secs(1);

/// A node with accounts that are not in memory, and their names.
async fn start_cold(accounts: usize) -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::started(1).await;
    let mut names = Vec::new();
    for number in 0..accounts {
        let request = create(&format!("user{number}@example.com"));
        let created = cluster.accounts(1).create_account(request).await.unwrap();
        names.push(created.into_inner().account.unwrap().name);
    }
    let password = add_credential(&names[0], password("secret"));
    cluster.credentials(1).add_credential(password).await.unwrap();
    cluster.stop(1).await;
    cluster.start(1).await;
    cluster.wait_ready().await;
    cluster.disks[&1].configure(|faults| (faults.cold_percent, faults.read_delay) = (100, READ_DELAY));
    (cluster, names)
}

fn rename_request(name: &str, display_name: &str) -> v1::UpdateAccountRequest {
    v1::UpdateAccountRequest {
        account: Some(v1::Account {
            name: name.into(),
            display_name: display_name.into(),
            ..v1::Account::default()
        }),
        update_mask: Some(prost_types::FieldMask {
            paths: vec!["display_name".into()],
        }),
        request_id: request_id(),
        ..v1::UpdateAccountRequest::default()
    }
}

fn get_request(name: &str) -> v1::GetAccountRequest {
    v1::GetAccountRequest {
        name: name.into(),
        ..v1::GetAccountRequest::default()
    }
}

/// The result of `work`, and how many sequential disk reads it has waited for.
async fn count_disk_waits<T>(work: impl Future<Output = T>) -> (T, u64) {
    let began = Instant::now();
    (work.await, began.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn many_requests_wait_for_the_disk_once() {
    let (cluster, names) = start_cold(60).await;
    let (updated, read) = names.split_at(30);
    let updates = updated.iter().map(|name| {
        let mut client = cluster.accounts(1);
        async move { client.update_account(rename_request(name, "Ben")).await.unwrap() }
    });
    assert_eq!(count_disk_waits(join_all(updates)).await.1, 1);

    let batch = v1::BatchGetAccountsRequest {
        parent: "realms/default".into(),
        names: read.to_vec(),
        ..v1::BatchGetAccountsRequest::default()
    };
    let (answer, waited) = count_disk_waits(cluster.accounts(1).batch_get_accounts(batch)).await;
    assert_eq!((answer.unwrap().into_inner().accounts.len(), waited), (30, 1));
}

#[tokio::test(start_paused = true)]
async fn a_login_waits_for_its_claim_and_then_for_all_other_rows() {
    let (cluster, _) = start_cold(1).await;
    for expected in [2, 0] {
        let mut client = cluster.credentials(1);
        let (record, waited) =
            count_disk_waits(client.get_login_record(login_record_for("user0@example.com"))).await;
        assert_eq!(
            (record.unwrap().into_inner().credentials.len(), waited),
            (1, expected)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn changes_of_a_batch_keep_their_order() {
    let (cluster, names) = start_cold(2).await;
    cluster
        .accounts(1)
        .get_account(get_request(&names[1]))
        .await
        .unwrap();
    let changes = [(0, "a"), (1, "b"), (0, "c"), (1, "d")].map(|(account, text)| v1::BatchedChange {
        change: Some(Change::Update(rename_request(&names[account], text))),
    });
    let batch = v1::BatchChangeAccountsRequest {
        parent: "realms/default".into(),
        changes: changes.to_vec(),
    };
    let (answer, waited) = count_disk_waits(cluster.accounts(1).batch_change_accounts(batch)).await;
    let results = answer.unwrap().into_inner().results;
    let revisions: Vec<_> = results.iter().map(|result| result.revision).collect();
    assert_eq!((revisions, waited), (vec![3, 2, 4, 3], 1));
}

#[tokio::test(start_paused = true)]
async fn a_stalled_disk_delays_only_the_requests_that_need_it() {
    let (cluster, names) = start_cold(3).await;
    let (hot, cold, given_up) = (&names[0], &names[1], &names[2]);
    let mut client = cluster.accounts(1);
    client.get_account(get_request(hot)).await.unwrap();
    cluster.disks[&1].configure(|faults| faults.reads_stalled = true);
    let waiting = tokio::spawn({
        let (mut client, request) = (
            client.clone(),
            with_timeout(READ_DELAY * 20, rename_request(cold, "Cid")),
        );
        async move { client.update_account(request).await }
    });
    let refused = client
        .update_account(with_timeout(READ_DELAY * 5, rename_request(given_up, "Dan")))
        .await;
    assert_eq!(refused.unwrap_err().code(), Code::DeadlineExceeded);
    for second in 0..5 {
        let others = async {
            client
                .update_account(rename_request(hot, &second.to_string()))
                .await
                .unwrap();
            client.get_account(get_request(hot)).await.unwrap();
            let new = create(&format!("new{second}@example.com"));
            client.create_account(new).await.unwrap();
        };
        assert_eq!(count_disk_waits(others).await.1, 0);
        sleep(Duration::from_secs(1)).await;
    }
    assert!(!waiting.is_finished());
    cluster.disks[&1].configure(|faults| faults.reads_stalled = false);
    assert_eq!(waiting.await.unwrap().unwrap().into_inner().revision, 2);
    let unchanged = client
        .get_account(get_request(given_up))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(unchanged.account.unwrap().revision, 1);
}
