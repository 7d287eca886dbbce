//! Disks that stall, fill up and fail, overload, and deadlines. All nodes run in one process.

use std::time::Duration;

use futures::future::join_all;
use holdfast_wire::status::{ErrorView, OutcomeView};
use holdfast_wire::v1;
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::common::{Cluster, create, eventually, lookup, reason, request_id, update_realm, with_timeout};

/// While the disk stalls, admitted requests are answered before their deadline with an unknown
/// outcome, and others are refused immediately. Afterwards, the same request ids have one effect
/// each.
#[tokio::test(start_paused = true)]
async fn no_request_hangs_on_a_stalled_disk() {
    let mut cluster = Cluster::new(1);
    cluster.configs.get_mut(&1).unwrap().limits.max_in_flight_writes = 2;
    cluster.start(1).await;
    cluster.wait_ready().await;
    cluster.disks[&1].configure(|faults| faults.sync_stalled = true);

    let requests: Vec<_> = (0..6).map(|n| create(&format!("user{n}@example.com"))).collect();
    let deadline = Duration::from_secs(2);
    let began = Instant::now();
    let errors = join_all(requests.iter().map(|request| {
        let (mut client, request) = (cluster.accounts(1), with_timeout(deadline, request.clone()));
        async move { (client.create_account(request).await.unwrap_err(), began.elapsed()) }
    }))
    .await;
    let mut refused = 0;
    let mut unknown = Vec::new();
    for (at, (error, took)) in errors.into_iter().enumerate() {
        let view = ErrorView::of(&error).unwrap_or_else(|| panic!("no details: {error:?}"));
        match error.code() {
            Code::ResourceExhausted => {
                assert_eq!(view.reason, "OVERLOADED");
                assert!(!view.this_call_may_have_applied());
                assert!(took < Duration::from_millis(20), "at once, not after {took:?}");
                refused += 1;
            }
            _ => {
                assert_eq!(
                    (error.code(), view.outcome),
                    (Code::Unavailable, OutcomeView::Unknown),
                    "{error:?}"
                );
                let early = deadline.saturating_sub(took);
                assert!(!early.is_zero() && early < Duration::from_millis(100), "{took:?}");
                unknown.push(at);
            }
        }
    }
    assert_eq!((refused, unknown.len()), (4, 2));

    cluster.disks[&1].configure(|faults| faults.sync_stalled = false);
    for at in unknown {
        eventually("the retry finds what the first attempt did", || async {
            let answer = cluster.accounts(1).create_account(requests[at].clone()).await;
            answer.is_ok_and(|answer| answer.into_inner().revision == 1)
        })
        .await;
    }
}

/// While disk space is low, requests that add data are refused, and requests that help to free
/// space still work. Once there is space again, all requests work.
#[tokio::test(start_paused = true)]
async fn a_nearly_full_disk_refuses_only_writes_that_add_data() {
    let mut cluster = Cluster::new(1);
    cluster.configs.get_mut(&1).unwrap().disk.reserve_mib = 8;
    cluster.start(1).await;
    cluster.wait_ready().await;
    let mut client = cluster.accounts(1);
    let done_before = create("ann@example.com");
    let account = client
        .create_account(done_before.clone())
        .await
        .unwrap()
        .into_inner()
        .account
        .unwrap();

    cluster.disks[&1].configure(|faults| faults.capacity_bytes = Some(6 << 20));
    eventually("creates are refused", || async {
        let refused = cluster
            .accounts(1)
            .create_account(create("bob@example.com"))
            .await;
        refused.is_err_and(|error| error.code() == Code::ResourceExhausted && reason(&error) == "DISK_FULL")
    })
    .await;
    let status = cluster
        .cluster(1)
        .get_status(v1::GetStatusRequest {})
        .await
        .unwrap()
        .into_inner();
    let alarms = status.node.unwrap().alarms;
    assert!(
        alarms.iter().any(|alarm| alarm.kind() == v1::AlarmKind::DiskFull),
        "{alarms:?}"
    );
    client.lookup_account(lookup("ann@example.com")).await.unwrap();
    // The outcome of a request from before the disk filled up is still returned. For another
    // request, the node says only that this call had no effect.
    let again = client.create_account(done_before).await.unwrap().into_inner();
    assert_eq!(again.account.unwrap().name, account.name);
    let refused = client
        .create_account(create("bob@example.com"))
        .await
        .unwrap_err();
    let view = ErrorView::of(&refused).unwrap();
    assert_eq!(view.outcome, OutcomeView::Unknown);
    assert!(!view.this_call_may_have_applied());
    let delete = v1::DeleteAccountRequest {
        name: account.name,
        request_id: request_id(),
        ..v1::DeleteAccountRequest::default()
    };
    client.delete_account(delete).await.unwrap();

    cluster.disks[&1].configure(|faults| faults.capacity_bytes = Some(1 << 30));
    eventually("creates are accepted again", || async {
        cluster
            .accounts(1)
            .create_account(create("eve@example.com"))
            .await
            .is_ok()
    })
    .await;
}

/// A failed sync stops its node immediately and with one message. The other nodes continue with the
/// same request ids.
#[tokio::test(start_paused = true)]
async fn a_failed_sync_stops_only_its_node() {
    let cluster = Cluster::started(3).await;
    cluster
        .accounts(1)
        .create_account(create("ann@example.com"))
        .await
        .unwrap();
    let leader = cluster.leader().unwrap();
    cluster.disks[&leader].configure(|faults| faults.fail_next_sync = true);
    let request = create("bob@example.com");
    let other = leader % 3 + 1;
    let (created, fatal) = tokio::join!(
        async { cluster.accounts(other).create_account(request.clone()).await },
        cluster.nodes[&leader].wait_fatal(),
    );
    assert!(fatal.contains("sync"), "{fatal}");
    if let Err(error) = created {
        assert_eq!(error.code(), Code::Unavailable);
    }
    let again = cluster
        .accounts(other)
        .create_account(request)
        .await
        .unwrap()
        .into_inner();
    assert_eq!(again.revision, 1);
    let error = cluster
        .accounts(leader)
        .create_account(create("eve@example.com"))
        .await
        .unwrap_err();
    assert_eq!(error.code(), Code::Unavailable);
}

/// A leader that has lost its followers cannot complete the change in progress. It refuses the
/// changes after it, and says that they had no effect.
#[tokio::test(start_paused = true)]
async fn changes_after_one_without_a_quorum_are_refused() {
    let cluster = Cluster::started(3).await;
    let leader = cluster.leader().unwrap();
    for (_, disk) in cluster.disks.iter().filter(|(id, _)| **id != leader) {
        disk.configure(|faults| faults.fail_next_sync = true);
    }
    let create_within = async |seconds, email| {
        let request = with_timeout(Duration::from_secs(seconds), create(email));
        cluster
            .accounts(leader)
            .create_account(request)
            .await
            .unwrap_err()
    };
    let first = create_within(5, "ann@example.com");
    let second = async {
        // After this sleep, the first change has been proposed.
        sleep(Duration::from_millis(300)).await;
        let began = Instant::now();
        let error = create_within(20, "ben@example.com").await;
        (error, began.elapsed())
    };
    let (first, (second, took)) = tokio::join!(first, second);
    assert!(ErrorView::of(&first).unwrap().this_call_may_have_applied());
    assert_eq!(reason(&second), "NO_LEADER", "{second:?}");
    assert!(!ErrorView::of(&second).unwrap().this_call_may_have_applied());
    assert!(took < Duration::from_secs(12), "{took:?}");
}

/// All concurrent updates of one account take effect, through every node.
#[tokio::test(flavor = "multi_thread")]
async fn updates_of_one_account_do_not_starve_each_other() {
    let cluster = Cluster::started(3).await;
    let account = cluster
        .accounts(1)
        .create_account(create("ann@example.com"))
        .await
        .unwrap()
        .into_inner();
    let name = account.account.unwrap().name;
    let updates = join_all((0..60_u64).map(|n| {
        let mut client = cluster.accounts(1 + n % 3);
        let request = v1::UpdateAccountRequest {
            account: Some(v1::Account {
                name: name.clone(),
                display_name: format!("Ann {n}"),
                ..v1::Account::default()
            }),
            update_mask: Some(prost_types::FieldMask {
                paths: vec!["display_name".into()],
            }),
            request_id: request_id(),
            ..v1::UpdateAccountRequest::default()
        };
        async move {
            client
                .update_account(request)
                .await
                .unwrap()
                .into_inner()
                .revision
        }
    }))
    .await;
    let mut revisions = updates;
    revisions.sort_unstable();
    assert_eq!(revisions, (2..=61).collect::<Vec<_>>());
}

/// A deletion's grace period passes on the log clock, so the purge needs no other requests.
#[tokio::test(start_paused = true)]
async fn a_purge_needs_no_other_requests() {
    let cluster = Cluster::started(1).await;
    let config = v1::RealmConfig {
        deletion_grace: Some(prost_types::Duration { seconds: 1, nanos: 0 }),
        ..v1::RealmConfig::default()
    };
    update_realm(&cluster, "deletion_grace", config).await;
    let mut client = cluster.accounts(1);
    let account = client
        .create_account(create("ann@example.com"))
        .await
        .unwrap()
        .into_inner()
        .account
        .unwrap();
    let delete = v1::DeleteAccountRequest {
        name: account.name.clone(),
        request_id: request_id(),
        ..v1::DeleteAccountRequest::default()
    };
    let deleted = client
        .delete_account(delete)
        .await
        .unwrap()
        .into_inner()
        .account
        .unwrap();
    assert_eq!(deleted.state(), v1::AccountState::PendingDeletion);
    eventually("the account is purged", || async {
        let request = v1::GetAccountRequest {
            name: account.name.clone(),
            ..v1::GetAccountRequest::default()
        };
        let got = cluster.accounts(1).get_account(request).await;
        got.is_err_and(|error| error.code() == Code::NotFound && reason(&error) == "ACCOUNT_PURGED")
    })
    .await;
}
