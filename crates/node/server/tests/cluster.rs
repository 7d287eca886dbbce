//! Three nodes in one process, over real sockets: any node answers any request, and no request
//! takes effect twice.

use std::time::Duration;

use futures::future::join_all;
use holdfast_wire::status::{ErrorView, OutcomeView};
use holdfast_wire::v1;
use tonic::Code;

use crate::common::{Cluster, create, eventually, lookup, reason, request_id, with_timeout};

/// The deadline of calls that cannot succeed. The node's own error must arrive before it.
const SHORT_DEADLINE: Duration = Duration::from_secs(2);

/// The leader executes a create that was sent to a follower. Then every node can read the account:
/// by name, by identifier, and with the consistency token even without asking another node.
#[tokio::test(flavor = "multi_thread")]
async fn any_node_answers_anything() {
    let cluster = Cluster::started(3).await;
    let follower = cluster.follower();
    let created = cluster
        .accounts(follower)
        .create_account(create("ann@example.com"))
        .await
        .unwrap();
    assert!(created.metadata().contains_key("traceparent"));
    let leader = cluster.leader().unwrap();
    let hint = created
        .metadata()
        .get("holdfast-leader")
        .unwrap()
        .to_str()
        .unwrap();
    assert_eq!(hint, cluster.configs[&leader].listen_client().to_string());
    let created = created.into_inner();
    let account = created.account.unwrap();
    assert_eq!(account.revision, 1);

    for id in 1..=3 {
        let mut client = cluster.accounts(id);
        let token = created.consistency_token.clone();
        let stale = v1::Consistency {
            mode: Some(v1::consistency::Mode::Stale(v1::StaleRead::default())),
            at_least_token: token,
        };
        for consistency in [None, Some(stale)] {
            let request = v1::GetAccountRequest {
                name: account.name.clone(),
                consistency,
                ..v1::GetAccountRequest::default()
            };
            let got = client.get_account(request).await.unwrap().into_inner();
            assert_eq!(got.account.as_ref(), Some(&account));
        }
        let found = client
            .lookup_account(lookup("ANN@Example.com"))
            .await
            .unwrap()
            .into_inner();
        assert_eq!(found.account.as_ref(), Some(&account));
        let error = client
            .lookup_account(lookup("bob@example.com"))
            .await
            .unwrap_err();
        assert_eq!(
            (error.code(), reason(&error).as_str()),
            (Code::NotFound, "IDENTIFIER_NOT_FOUND")
        );
    }
}

/// A follower whose disk hangs cannot apply what the others have committed. The leader answers the
/// reads that are sent to it.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_lags_passes_reads_to_the_leader() {
    let cluster = Cluster::started(3).await;
    let mut leader = cluster.accounts(cluster.leader().unwrap());
    let lags = cluster.follower();
    cluster.disks[&lags].configure(|faults| faults.sync_stalled = true);
    leader.create_account(create("ann@example.com")).await.unwrap();
    let created = leader.create_account(create("bob@example.com")).await;
    let created = created.unwrap().into_inner();
    let account = created.account.unwrap();

    let mut client = cluster.accounts(lags);
    let after_the_create = v1::Consistency {
        mode: Some(v1::consistency::Mode::Stale(v1::StaleRead::default())),
        at_least_token: created.consistency_token,
    };
    for consistency in [None, Some(after_the_create)] {
        let request = v1::GetAccountRequest {
            name: account.name.clone(),
            consistency,
            ..v1::GetAccountRequest::default()
        };
        let got = client.get_account(request).await.unwrap().into_inner();
        assert_eq!(got.account.as_ref(), Some(&account));
    }
    let found = client.lookup_account(lookup("bob@example.com")).await.unwrap();
    assert_eq!(found.into_inner().account.as_ref(), Some(&account));
    let error = client
        .lookup_account(lookup("cid@example.com"))
        .await
        .unwrap_err();
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::NotFound, "IDENTIFIER_NOT_FOUND")
    );
    cluster.disks[&lags].configure(|faults| faults.sync_stalled = false);
}

/// The second update has the etag that was valid before the first one, so it is refused.
#[tokio::test(flavor = "multi_thread")]
async fn an_update_with_a_stale_etag_is_refused() {
    let cluster = Cluster::started(3).await;
    let mut client = cluster.accounts(cluster.follower());
    let created = client.create_account(create("ann@example.com")).await.unwrap();
    let account = created.into_inner().account.unwrap();
    let update = |etag: &str, name: &str| v1::UpdateAccountRequest {
        account: Some(v1::Account {
            name: account.name.clone(),
            display_name: name.into(),
            ..v1::Account::default()
        }),
        update_mask: Some(prost_types::FieldMask {
            paths: vec!["display_name".into()],
        }),
        etag: etag.into(),
        request_id: request_id(),
        ..v1::UpdateAccountRequest::default()
    };
    let updated = client
        .update_account(update(&account.etag, "Ann B."))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(updated.account.unwrap().display_name, "Ann B.");
    let error = client
        .update_account(update(&account.etag, "Ann C."))
        .await
        .unwrap_err();
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::Aborted, "ETAG_MISMATCH")
    );
    assert_eq!(ErrorView::of(&error).unwrap().metadata["current_etag"], "2");
}

/// Many clients want the same email address. One gets it, and the others are refused, on every
/// retry too.
#[tokio::test(flavor = "multi_thread")]
async fn one_create_wins_a_race_and_the_others_stay_refused() {
    let cluster = Cluster::started(3).await;
    let requests: Vec<_> = (0..32).map(|_| create("one@example.com")).collect();
    let race = join_all(requests.iter().enumerate().map(|(at, request)| {
        let mut client = cluster.accounts(1 + at as u64 % 3);
        async move { client.create_account(request.clone()).await }
    }))
    .await;
    let winners: Vec<_> = race.iter().filter_map(|result| result.as_ref().ok()).collect();
    assert_eq!(winners.len(), 1);
    for error in race.iter().filter_map(|result| result.as_ref().err()) {
        assert_eq!(
            (error.code(), reason(error).as_str()),
            (Code::AlreadyExists, "IDENTIFIER_UNAVAILABLE")
        );
    }
    // Many concurrent retries of the winner's request have one effect.
    let at = race.iter().position(Result::is_ok).unwrap();
    let storm = join_all((0..32).map(|n| {
        let mut client = cluster.accounts(1 + n % 3);
        let request = requests[at].clone();
        async move { client.create_account(request).await.unwrap().into_inner() }
    }))
    .await;
    assert!(
        storm
            .iter()
            .all(|answer| answer.revision == 1 && answer.account == storm[0].account)
    );
    // A refused request stays refused.
    let loser = race.iter().position(Result::is_err).unwrap();
    let error = cluster
        .accounts(2)
        .create_account(requests[loser].clone())
        .await
        .unwrap_err();
    assert_eq!(reason(&error), "IDENTIFIER_UNAVAILABLE");
    // The same request id with other content is the caller's mistake.
    let mut other = requests[at].clone();
    other.account.as_mut().unwrap().display_name = "Someone else".into();
    let error = cluster.accounts(3).create_account(other).await.unwrap_err();
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::InvalidArgument, "REQUEST_ID_REUSED")
    );
}

/// The leader stops gracefully. The other nodes accept writes, and an earlier request that is sent
/// again has no second effect.
#[tokio::test(flavor = "multi_thread")]
async fn writes_continue_after_the_leader_stops() {
    let mut cluster = Cluster::started(3).await;
    let before = create("before@example.com");
    cluster
        .accounts(cluster.follower())
        .create_account(before.clone())
        .await
        .unwrap();
    let leader = cluster.leader().unwrap();
    cluster.stop(leader).await;
    // The old leader has handed leadership over, so this works at once.
    let other = *cluster.nodes.keys().next().unwrap();
    let again = cluster
        .accounts(other)
        .create_account(before)
        .await
        .unwrap()
        .into_inner();
    assert_eq!(again.revision, 1);
    cluster
        .accounts(other)
        .create_account(create("after@example.com"))
        .await
        .unwrap();
    cluster.start(leader).await;
    eventually("the restarted node serves", || async {
        cluster
            .accounts(leader)
            .lookup_account(lookup("after@example.com"))
            .await
            .is_ok()
    })
    .await;
}

/// A leader that has lost its followers may have been deposed, and its state may be out of date. So
/// it does not replay a recorded answer, and it does not claim that the request had no effect.
#[tokio::test(start_paused = true)]
async fn a_recorded_answer_is_returned_only_with_a_quorum() {
    let mut cluster = Cluster::started(3).await;
    let leader = cluster.leader().unwrap();
    let request = create("ann@example.com");
    let soon = |message| with_timeout(SHORT_DEADLINE, message);
    let mut client = cluster.accounts(leader);
    client.create_account(soon(request.clone())).await.unwrap();
    let again = client.create_account(soon(request.clone())).await.unwrap();
    assert_eq!(again.into_inner().revision, 1);
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.stop(id).await;
    }
    let error = client.create_account(soon(request.clone())).await.unwrap_err();
    let view = ErrorView::of(&error).unwrap();
    assert_eq!(view.outcome, OutcomeView::Unknown, "{error:?}");
    // A node that restarts alone does not replay the recorded answer either.
    cluster.stop(leader).await;
    cluster.start(leader).await;
    let mut client = cluster.accounts(leader);
    let error = client.create_account(soon(request.clone())).await.unwrap_err();
    let view = ErrorView::of(&error).unwrap();
    assert_eq!(view.outcome, OutcomeView::Unknown, "{error:?}");
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.start(id).await;
    }
    eventually("the answer comes again", || async {
        let again = cluster
            .accounts(leader)
            .create_account(soon(request.clone()))
            .await;
        again.is_ok_and(|again| again.into_inner().revision == 1)
    })
    .await;
}

/// A request id from before the request window may have been used and forgotten, or may come from a
/// machine whose clock is slow.
#[tokio::test(start_paused = true)]
async fn the_outcome_of_an_expired_request_id_is_unknown() {
    let cluster = Cluster::started(1).await;
    let request = v1::CreateAccountRequest {
        // Created in 2023, long before the request window.
        request_id: "018bcfe5-6800-7000-8000-000000000001".into(),
        ..create("ann@example.com")
    };
    let error = cluster.accounts(1).create_account(request).await.unwrap_err();
    let view = ErrorView::of(&error).unwrap();
    assert_eq!(
        (view.reason.as_str(), view.outcome),
        ("REQUEST_ID_EXPIRED", OutcomeView::Unknown)
    );
    assert_eq!(view.metadata["birth_ms"], "1700000000000");
    assert!(
        view.metadata.contains_key("now_ms") && error.message().contains("clock"),
        "{error:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_follower_without_a_quorum_refuses_calls_by_their_deadline() {
    let cluster = Cluster::started(3).await;
    let follower = cluster.follower();
    refuses_calls_when_alone(cluster, follower).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_refuses_calls_by_their_deadline() {
    let cluster = Cluster::started(3).await;
    let leader = cluster.leader().unwrap();
    refuses_calls_when_alone(cluster, leader).await;
}

/// Stops all nodes but `last`. Then no call hangs: it is answered before its deadline, with the
/// true outcome.
async fn refuses_calls_when_alone(mut cluster: Cluster, last: u64) {
    for id in (1..=3).filter(|id| *id != last) {
        cluster.stop(id).await;
    }
    // Even a follower may lead now, because a leader hands over before it stops. A leader appends
    // changes until it notices the loss of its quorum, and their outcome is unknown.
    let group = cluster.nodes[&last].group();
    eventually("the node notices that it is alone", || async {
        group.confirmed_leader().is_none()
    })
    .await;
    let mut client = cluster.accounts(last);
    let request = with_timeout(SHORT_DEADLINE, create("lost@example.com"));
    let error = client.create_account(request).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error:?}");
    let view = ErrorView::of(&error).unwrap();
    assert!(view.retry_after.is_some() && !view.this_call_may_have_applied());

    let request = with_timeout(SHORT_DEADLINE, lookup("lost@example.com"));
    let error = client.lookup_account(request).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error:?}");
    assert_eq!(ErrorView::of(&error).unwrap().outcome, OutcomeView::NotApplied);
    // Malformed requests are refused even without a quorum.
    let error = cluster
        .accounts(last)
        .create_account(v1::CreateAccountRequest::default())
        .await
        .unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
}
