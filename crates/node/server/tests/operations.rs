//! What operators do and see, on nodes in one process.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use holdfast_wire::status::{ErrorView, OutcomeView};
use holdfast_wire::v1;
use tonic::{Code, Request};

use crate::common::{Cluster, create, eventually, lookup, reason};

/// Three members, and node 4, which waits to be added.
async fn start_with_spare_node() -> Cluster {
    let mut cluster = Cluster::new(4);
    for config in cluster.configs.values_mut() {
        config.cluster.initial_members.truncate(3);
    }
    cluster
        .configs
        .get_mut(&4)
        .unwrap()
        .cluster
        .initial_members
        .clear();
    for id in 1..=4 {
        cluster.start(id).await;
    }
    cluster.wait_ready().await;
    cluster
}

/// Three members, and node 4 as their learner.
async fn start_with_learner() -> Cluster {
    let cluster = start_with_spare_node().await;
    let leader = cluster.leader().unwrap();
    let add = v1::AddLearnerRequest {
        node_id: 4,
        addresses: Some(cluster.addresses(4)),
        ..v1::AddLearnerRequest::default()
    };
    cluster.cluster(leader).add_learner(add).await.unwrap();
    cluster
}

/// A request to replace a member by node 4.
fn replace_request(cluster: &Cluster, old: u64) -> Request<v1::ReplaceMemberRequest> {
    let mut request = Request::new(v1::ReplaceMemberRequest {
        old_node_id: old,
        new_node_id: 4,
        addresses: Some(cluster.addresses(4)),
        ..v1::ReplaceMemberRequest::default()
    });
    request.set_timeout(Duration::from_secs(30));
    request
}

/// The ids of the voters after a replacement.
fn voters(replaced: v1::ReplaceMemberResponse) -> Vec<u64> {
    let members = replaced.membership.unwrap().members.into_iter();
    let voters = members.filter(|member| member.role() == v1::MemberRole::Voter);
    voters.map(|member| member.node_id).collect()
}

/// The initial members without `lost`, and node 4.
fn members_except(lost: u64) -> Vec<u64> {
    (1..=4).filter(|id| *id != lost).collect()
}

/// A fourth node replaces a lost one. The new node becomes a learner, gets a snapshot or the log,
/// and then the vote. The lost node is removed.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_node_is_replaced_by_a_new_one() {
    let mut cluster = start_with_spare_node().await;
    cluster
        .accounts(1)
        .create_account(create("ann@example.com"))
        .await
        .unwrap();
    let lost = cluster.leader().unwrap() % 3 + 1;
    cluster.stop(lost).await;

    let mut admin = cluster.cluster(lost % 3 + 1);
    let status = admin.get_status(v1::GetStatusRequest {}).await.unwrap();
    let membership = status.into_inner().shards[0].membership.clone().unwrap();
    let guarded = |expected: &str, validate_only| {
        let mut request = replace_request(&cluster, lost);
        request.get_mut().expected_membership_id = expected.to_owned();
        request.get_mut().validate_only = validate_only;
        request
    };
    let error = admin.replace_member(guarded("1-999", false)).await.unwrap_err();
    assert_eq!(reason(&error), "MEMBERSHIP_CHANGED");

    let checked = admin
        .replace_member(guarded(&membership.membership_id, true))
        .await;
    let expected = checked.unwrap().into_inner().membership.unwrap();
    let ids: Vec<_> = expected.members.iter().map(|member| member.node_id).collect();
    assert_eq!((ids, expected.membership_id.as_str()), (members_except(lost), ""));

    let replaced = admin
        .replace_member(guarded(&membership.membership_id, false))
        .await;
    assert_eq!(voters(replaced.unwrap().into_inner()), members_except(lost));
    eventually("the new node serves", || async {
        cluster
            .accounts(4)
            .lookup_account(lookup("ann@example.com"))
            .await
            .is_ok()
    })
    .await;

    // The same id cannot be added again.
    let add = v1::AddLearnerRequest {
        node_id: lost,
        addresses: Some(cluster.addresses(lost)),
        ..v1::AddLearnerRequest::default()
    };
    let error = admin.add_learner(add).await.unwrap_err();
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::AlreadyExists, "MEMBER_EXISTS")
    );
}

/// If an operator removes a node while another operator replaces it, the new node still gets its
/// vote.
#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_becomes_a_voter_even_if_the_old_node_was_removed_meanwhile() {
    let cluster = start_with_learner().await;
    let leader = cluster.leader().unwrap();
    let old = leader % 3 + 1;
    let mut admin = cluster.cluster(leader);
    let error = admin
        .replace_member(replace_request(&cluster, 77))
        .await
        .unwrap_err();
    assert_eq!(reason(&error), "MEMBER_NOT_FOUND", "no node ever had this id");

    let remove = v1::RemoveMemberRequest {
        node_id: old,
        ..v1::RemoveMemberRequest::default()
    };
    admin.remove_member(remove).await.unwrap();
    // The second request has nothing left to do.
    for _ in 0..2 {
        let replaced = admin.replace_member(replace_request(&cluster, old)).await;
        assert_eq!(voters(replaced.unwrap().into_inner()), members_except(old));
    }
}

/// If a replacement fails after the new node has joined, its outcome is unknown. The same request
/// continues it.
#[tokio::test(start_paused = true)]
async fn a_replacement_that_has_begun_is_not_reported_as_without_effect() {
    let mut cluster = start_with_learner().await;
    let leader = cluster.leader().unwrap();
    let old = leader % 3 + 1;
    let mut admin = cluster.cluster(leader);
    cluster.stop(4).await;
    let error = admin
        .replace_member(replace_request(&cluster, old))
        .await
        .unwrap_err();
    let outcome = ErrorView::of(&error).unwrap().outcome;
    assert_eq!(
        (reason(&error).as_str(), outcome),
        ("QUORUM_AT_RISK", OutcomeView::Unknown),
        "{error:?}"
    );
    assert!(error.message().contains("node 4 has joined"), "{error:?}");

    cluster.start(4).await;
    eventually("the same request completes the replacement", || async {
        let request = replace_request(&cluster, old);
        let replaced = cluster.cluster(leader).replace_member(request).await;
        replaced.is_ok_and(|replaced| {
            let members = replaced.into_inner().membership.unwrap().members;
            members.iter().all(|member| member.node_id != old)
        })
    })
    .await;
}

/// An address of another node is a mistake, and waiting does not correct it. An address at which no
/// node answers yet may be correct.
#[tokio::test(start_paused = true)]
async fn the_address_of_a_new_member_is_checked() {
    let cluster = Cluster::started(3).await;
    let mut stranger = Cluster::new(1);
    let config = stranger.configs.get_mut(&1).unwrap();
    config.cluster.id = uuid::Uuid::from_u128(0x5e);
    stranger.start(1).await;
    let asked = cluster.follower();
    let ask = async |peer: String| {
        let mut addresses = cluster.addresses(1);
        addresses.peer = peer;
        let add = v1::AddLearnerRequest {
            node_id: 4,
            addresses: Some(addresses),
            ..v1::AddLearnerRequest::default()
        };
        cluster.cluster(asked).add_learner(add).await.unwrap_err()
    };

    let address = cluster.addresses(2).peer;
    let error = ask(address.clone()).await;
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::FailedPrecondition, "OTHER_NODE_ANSWERS")
    );
    let words = format!("node 2 answers at {address}, not node 4");
    assert!(error.message().contains(&words), "{error:?}");

    let error = ask(stranger.addresses(1).peer).await;
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::FailedPrecondition, "OTHER_NODE_ANSWERS")
    );
    for cluster in [&stranger, &cluster] {
        let id = cluster.configs[&1].cluster.id.to_string();
        assert!(error.message().contains(&id), "{error:?}");
    }

    let error = ask("127.0.0.1:1".into()).await;
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::Unavailable, "NODE_NOT_SERVING")
    );
    assert!(error.message().contains("127.0.0.1:1"), "{error:?}");
}

/// With swapped addresses, clients and operators would not find the node.
#[tokio::test(start_paused = true)]
async fn a_new_member_is_not_added_with_swapped_addresses() {
    let cluster = start_with_spare_node().await;
    let right = cluster.addresses(4);
    let swapped = v1::MemberAddresses {
        client: right.admin.clone(),
        admin: right.client.clone(),
        ..right.clone()
    };
    let add = async |addresses| {
        let add = v1::AddLearnerRequest {
            node_id: 4,
            addresses: Some(addresses),
            ..v1::AddLearnerRequest::default()
        };
        cluster.cluster(1).add_learner(add).await
    };
    let error = add(swapped).await.unwrap_err();
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::InvalidArgument, "INVALID_FIELD")
    );
    let violations = ErrorView::of(&error).unwrap().violations;
    let fields: Vec<&str> = violations
        .iter()
        .map(|violation| violation.field.as_str())
        .collect();
    assert_eq!(fields, ["addresses.client", "addresses.admin"]);
    add(right).await.unwrap();
}

/// Promoting a voter succeeds without a change.
#[tokio::test(flavor = "multi_thread")]
async fn a_voter_is_not_promoted_again() {
    let cluster = Cluster::started(3).await;
    let leader = cluster.leader().unwrap();
    let membership = async || {
        let status = cluster.cluster(leader).get_status(v1::GetStatusRequest {}).await;
        status.unwrap().into_inner().shards[0].membership.clone().unwrap()
    };
    let before = membership().await;
    for validate_only in [true, false] {
        let promote = v1::PromoteMemberRequest {
            node_id: cluster.follower(),
            validate_only,
            ..v1::PromoteMemberRequest::default()
        };
        let answer = cluster.cluster(leader).promote_member(promote).await.unwrap();
        assert_eq!(answer.into_inner().membership.as_ref(), Some(&before));
    }
    assert_eq!(membership().await, before);
}

/// The answer names the index that this flush covers, not that of an earlier one.
#[tokio::test(start_paused = true)]
async fn a_flush_returns_after_it_is_complete() {
    let cluster = Cluster::started(1).await;
    let mut admin = cluster.cluster(1);
    for n in 0..3 {
        let account = create(&format!("ann{n}@example.com"));
        cluster.accounts(1).create_account(account).await.unwrap();
        let status = admin.get_status(v1::GetStatusRequest {}).await.unwrap();
        let applied = status.into_inner().shards[0].applied_index;
        let flushed = admin
            .trigger_snapshot(v1::TriggerSnapshotRequest::default())
            .await;
        let flushed = flushed.unwrap().into_inner().snapshot_index;
        assert!(flushed >= applied, "{flushed} < {applied}");
    }
}

/// A drained node does not lead, and it ends its clients' connections until the drain is undone. It
/// still serves clients that connect again, because generic gRPC clients do not know that it is
/// draining.
#[tokio::test(flavor = "multi_thread")]
async fn clients_leave_a_drained_node_but_are_still_answered() {
    let cluster = Cluster::started(3).await;
    let drained = cluster.leader().unwrap();
    // All clients share one connection, which is told to end while they call.
    let accounts = cluster.accounts(drained);
    let over = Arc::new(AtomicBool::new(false));
    let callers: Vec<_> = (0..16)
        .map(|caller| {
            let (mut accounts, over) = (accounts.clone(), over.clone());
            tokio::spawn(async move {
                for number in 0.. {
                    if over.load(Ordering::Relaxed) {
                        break;
                    }
                    let request = create(&format!("{caller}.{number}@example.com"));
                    while let Err(status) = accounts.create_account(request.clone()).await {
                        // The connection ended before the node had seen the call. Other libraries
                        // than tonic retry this without an error.
                        assert!(
                            status.details().is_empty(),
                            "the node refused the call: {status:?}"
                        );
                    }
                }
            })
        })
        .collect();
    let drain = |undo| v1::DrainRequest { undo, context: None };
    let answer = cluster
        .cluster(drained)
        .drain(drain(false))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(answer.node.unwrap().serving(), v1::ServingState::Draining);
    assert_eq!(http_get(&cluster, drained, "/readyz").1, "draining\n");
    cluster
        .accounts(drained)
        .create_account(create("a@example.com"))
        .await
        .unwrap();
    over.store(true, Ordering::Relaxed);
    for caller in callers {
        caller.await.expect("no call is lost");
    }
    let other = drained % 3 + 1;
    cluster
        .accounts(other)
        .create_account(create("b@example.com"))
        .await
        .unwrap();
    assert_ne!(cluster.leader(), Some(drained));
    // An operator cannot make the drained node the leader by mistake.
    let request = v1::TransferLeadershipRequest {
        node_id: drained,
        context: None,
    };
    let error = cluster
        .cluster(other)
        .transfer_leadership(request)
        .await
        .unwrap_err();
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::FailedPrecondition, "MEMBER_DRAINING")
    );
    cluster.cluster(drained).drain(drain(true)).await.unwrap();
    cluster
        .accounts(drained)
        .create_account(create("c@example.com"))
        .await
        .unwrap();
}

/// A stopping node still answers clients that have not noticed that it stops. The others go to
/// another node.
#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_refuses_no_client() {
    let mut cluster = Cluster::started(3).await;
    let stopped = cluster.leader().unwrap();
    let accounts = cluster.accounts(stopped);
    let served = Arc::new(AtomicUsize::new(0));
    let callers: Vec<_> = (0..16)
        .map(|caller| {
            let (mut accounts, served) = (accounts.clone(), served.clone());
            tokio::spawn(async move {
                for number in 0.. {
                    let email = format!("{caller}.{number}@example.com");
                    if let Err(status) = accounts.create_account(create(&email)).await {
                        return Some(status);
                    }
                    if number == 0 {
                        served.fetch_add(1, Ordering::Relaxed);
                    }
                }
                None
            })
        })
        .collect();
    eventually("every client has an answer", || async {
        served.load(Ordering::Relaxed) == callers.len()
    })
    .await;
    cluster.stop(stopped).await;
    for caller in callers {
        let status = caller.await.unwrap().expect("a client calls until it fails");
        assert!(
            status.details().is_empty(),
            "the node refused the call instead of closing the connection: {status:?}"
        );
    }
}

/// If the leader is drained while another node is already draining, the third node becomes the
/// leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_drained_node_does_not_become_leader() {
    let cluster = Cluster::started(3).await;
    let leader = cluster.leader().unwrap();
    // Among equal nodes, the one with the lowest id is chosen.
    let first = (1..=3).find(|node| *node != leader).unwrap();
    let last = 6 - leader - first;
    for drained in [first, leader] {
        let request = v1::DrainRequest {
            undo: false,
            context: None,
        };
        cluster.cluster(drained).drain(request).await.unwrap();
    }
    eventually("the only node that is not drained leads", || async {
        cluster.leader() == Some(last)
    })
    .await;
}

/// If the last serving node could be drained, no node would be left for clients.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_node_that_is_not_draining_cannot_be_drained() {
    let cluster = Cluster::started(3).await;
    let drain = async |id, undo| {
        let request = v1::DrainRequest { undo, context: None };
        cluster.cluster(id).drain(request).await
    };
    let first = cluster.leader().unwrap();
    let (second, last) = (first % 3 + 1, (first + 1) % 3 + 1);
    drain(first, false).await.unwrap();
    drain(second, false).await.unwrap();
    let error = drain(last, false).await.unwrap_err();
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::FailedPrecondition, "MEMBER_DRAINING")
    );
    assert_ne!(http_get(&cluster, last, "/readyz").1, "draining\n");
    drain(first, true).await.unwrap();
    drain(last, false).await.unwrap();
}

/// If the node that serves fails, a drained node has to lead. It then executes what the others
/// forward.
#[tokio::test(start_paused = true)]
async fn a_drained_node_that_has_to_lead_serves_all_clients() {
    let mut cluster = Cluster::started(3).await;
    let leader = cluster.leader().unwrap();
    let drained: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    for id in &drained {
        let request = v1::DrainRequest {
            undo: false,
            context: None,
        };
        cluster.cluster(*id).drain(request).await.unwrap();
    }
    cluster.stop(leader).await;
    for id in drained {
        let account = create(&format!("{id}@example.com"));
        cluster.accounts(id).create_account(account).await.unwrap();
    }
}

/// A leader is not drained while no other voter can lead. But the only voter of a cluster can be
/// drained.
#[tokio::test(start_paused = true)]
async fn a_leader_that_no_node_can_replace_is_not_drained() {
    let mut cluster = Cluster::new(3);
    for config in cluster.configs.values_mut() {
        config.raft.election_timeout_ms_max = 2_500;
    }
    for id in 1..=3 {
        cluster.start(id).await;
    }
    cluster.wait_ready().await;
    let leader = cluster.leader().unwrap();
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.stop(id).await;
    }
    // Less time than this leader usually gives the other voters to answer, which is five seconds.
    let deadline = Duration::from_secs(4);
    let request = v1::DrainRequest {
        undo: false,
        context: None,
    };
    let mut admin = cluster.cluster(leader);
    let mut drain = Request::new(request.clone());
    drain.set_timeout(deadline);
    let drained = admin.drain(drain).await;
    let mut transfer = Request::new(v1::TransferLeadershipRequest::default());
    transfer.set_timeout(deadline);
    let transferred = admin.transfer_leadership(transfer).await;
    for error in [drained.unwrap_err(), transferred.unwrap_err()] {
        assert_eq!(
            (error.code(), reason(&error).as_str()),
            (Code::FailedPrecondition, "MEMBER_LAGS")
        );
        assert!(error.message().contains("do not answer"), "{error:?}");
    }
    let status = admin.get_status(v1::GetStatusRequest {}).await.unwrap();
    let serving = status.into_inner().node.unwrap().serving();
    assert_ne!(serving, v1::ServingState::Draining);

    let alone = Cluster::started(1).await;
    let drained = alone.cluster(1).drain(request).await.unwrap().into_inner();
    assert_eq!(drained.node.unwrap().serving(), v1::ServingState::Draining);
}

/// Rules that determine the owner of an address are fixed once the realm has its first account.
#[tokio::test(start_paused = true)]
async fn the_rule_for_emails_is_fixed_after_the_first_account() {
    let cluster = Cluster::started(1).await;
    let update = async |insensitive| {
        let mut realms = cluster.realms(1);
        let request = v1::GetRealmRequest {
            name: "realms/default".into(),
            consistency: None,
        };
        let mut realm = realms.get_realm(request).await?.into_inner().realm.unwrap();
        let config = realm.config.as_mut().unwrap();
        config.email_local_part_case_insensitive = insensitive;
        let etag = realm.etag.clone();
        let request = v1::UpdateRealmRequest {
            realm: Some(realm),
            update_mask: Some(prost_types::FieldMask {
                paths: vec!["config.email_local_part_case_insensitive".into()],
            }),
            etag,
            ..v1::UpdateRealmRequest::default()
        };
        realms.update_realm(request).await
    };
    update(false).await.unwrap();
    update(true).await.unwrap();
    let first = create("Ann@example.com");
    cluster.accounts(1).create_account(first).await.unwrap();
    let error = update(false).await.unwrap_err();
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::InvalidArgument, "INVALID_FIELD")
    );
    update(true).await.expect("the rule stays the same");
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_can_be_transferred_through_any_node() {
    let cluster = Cluster::started(3).await;
    let target = cluster.follower();
    let request = v1::TransferLeadershipRequest {
        node_id: target,
        context: None,
    };
    let handed = cluster
        .cluster(target)
        .transfer_leadership(request)
        .await
        .unwrap()
        .into_inner();
    assert_eq!(handed.leader_node_id, target);
    eventually("the new leader is ready", || async {
        cluster.leader() == Some(target)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_change_by_compare_and_set() {
    let cluster = Cluster::started(3).await;
    let leader = cluster.leader().unwrap();
    let mut realms = cluster.realms(leader % 3 + 1);
    let request = v1::GetRealmRequest {
        name: "realms/default".into(),
        consistency: None,
    };
    let realm = realms
        .get_realm(request)
        .await
        .unwrap()
        .into_inner()
        .realm
        .unwrap();
    let update = |etag: &str| v1::UpdateRealmRequest {
        realm: Some(v1::Realm {
            name: realm.name.clone(),
            config: Some(v1::RealmConfig {
                max_record_bytes: 4_096,
                ..v1::RealmConfig::default()
            }),
            ..v1::Realm::default()
        }),
        update_mask: Some(prost_types::FieldMask {
            paths: vec!["config.max_record_bytes".into()],
        }),
        etag: etag.into(),
        ..v1::UpdateRealmRequest::default()
    };
    let updated = realms
        .update_realm(update(&realm.etag))
        .await
        .unwrap()
        .into_inner()
        .realm
        .unwrap();
    assert_eq!(
        (updated.revision, updated.config.unwrap().max_record_bytes),
        (2, 4_096)
    );
    let error = realms.update_realm(update(&realm.etag)).await.unwrap_err();
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::Aborted, "ETAG_MISMATCH")
    );
    let mut large = create("large@example.com");
    let attributes = &mut large.account.as_mut().unwrap().attributes;
    for name in ["a", "b", "c"] {
        let value = v1::attribute::Value::StringValue("x".repeat(2_000));
        attributes.insert(
            name.into(),
            v1::Attribute {
                value: Some(value),
                ..v1::Attribute::default()
            },
        );
    }
    let error = cluster.accounts(leader).create_account(large).await.unwrap_err();
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::InvalidArgument, "LIMIT_EXCEEDED")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn readiness_and_metrics_are_served_over_http() {
    let cluster = Cluster::started(3).await;
    let leader = cluster.leader().unwrap();
    cluster
        .accounts(leader)
        .create_account(create("ann@example.com"))
        .await
        .unwrap();
    eventually("the leader is ready", || async {
        let (status, body) = http_get(&cluster, leader, "/readyz");
        (status.as_str(), body.as_str()) == ("200", "ready\n")
    })
    .await;
    let (status, metrics) = http_get(&cluster, leader, "/metrics");
    assert_eq!(status, "200");
    for series in [
        "holdfast_rpc_requests_total",
        "holdfast_rpc_duration_seconds_bucket",
        "holdfast_proposals_total",
    ] {
        assert!(metrics.contains(series), "{series} is missing");
    }
    for line in metrics.lines() {
        if let Some(name) = line
            .strip_prefix("# TYPE ")
            .and_then(|rest| rest.split(' ').next())
        {
            let help = format!("# HELP {name} ");
            assert!(metrics.contains(&help), "{name} has no help text");
        }
    }
    // This help text spans two lines in the source, and must be joined into one.
    let help = "applied on this node. A node with a lower value than the others lags behind\n";
    assert!(metrics.contains(help));
    assert!(!metrics.contains("example.com"), "no personal data");
}

/// Dashboards rely on the types and units of the metrics.
#[tokio::test(flavor = "multi_thread")]
async fn durations_are_histograms_in_seconds() {
    let cluster = Cluster::started(1).await;
    let account = create("ann@example.com");
    cluster.accounts(1).create_account(account).await.unwrap();
    // Another test in this process may have called the method before.
    let total = || {
        let (_, metrics) = http_get(&cluster, 1, "/metrics");
        let sum = "holdfast_rpc_duration_seconds_sum{method=\"holdfast.v1.ClusterService/GetOverview\"} ";
        let sum = metrics.lines().find_map(|line| line.strip_prefix(sum));
        sum.map_or(0.0, |sum| sum.parse::<f64>().unwrap())
    };
    let before = total();
    let began = Instant::now();
    let request = v1::GetOverviewRequest {};
    cluster.cluster(1).get_overview(request).await.unwrap();
    let took = began.elapsed().as_secs_f64();
    let sum = total() - before;
    assert!(0.0 < sum && sum <= took, "{sum} of {took} s");

    let (_, metrics) = http_get(&cluster, 1, "/metrics");
    for name in [
        "holdfast_apply_seconds",
        "holdfast_barrier_round_readers",
        "holdfast_barrier_seconds",
        "holdfast_commit_seconds",
        "holdfast_latch_wait_seconds",
        "holdfast_log_batch_entries",
        "holdfast_log_sync_seconds",
        "holdfast_rpc_duration_seconds",
    ] {
        let line = format!("# TYPE {name} histogram\n");
        assert!(metrics.contains(&line), "{name} is not a histogram");
    }
    // Summaries cannot be added up over nodes. This one remains for existing dashboards.
    let types = metrics.lines().filter(|line| line.starts_with("# TYPE "));
    let summaries: Vec<&str> = types.filter(|line| line.ends_with(" summary")).collect();
    assert_eq!(summaries, ["# TYPE holdfast_barrier_batch_readers summary"]);
}

/// A node keeps a twentieth of `history.log_entries` for members that were briefly unreachable.
#[tokio::test(start_paused = true)]
async fn the_log_is_trimmed_to_its_configured_length() {
    let mut cluster = Cluster::new(1);
    cluster.configs.get_mut(&1).unwrap().history.log_entries = 1_000;
    cluster.start(1).await;
    cluster.wait_ready().await;
    let mut accounts = cluster.accounts(1);
    for number in 0..300 {
        let account = create(&format!("user{number}@example.com"));
        accounts.create_account(account).await.unwrap();
    }
    eventually("the start of the log is deleted", || async {
        let status = cluster.nodes[&1].group().status();
        let purged = status.purged.map_or(0, |position| position.index);
        let kept = status.last_log.unwrap().index - purged;
        assert!(kept >= 50, "only {kept} entries are left");
        kept <= 150
    })
    .await;
}

/// A GET request without a client library.
fn http_get(cluster: &Cluster, id: u64, path: &str) -> (String, String) {
    let mut socket = TcpStream::connect(cluster.configs[&id].listen_metrics()).unwrap();
    write!(
        socket,
        "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
    )
    .unwrap();
    let mut answer = String::new();
    socket.read_to_string(&mut answer).unwrap();
    let status = answer.split_whitespace().nth(1).unwrap().to_owned();
    let body = answer.split_once("\r\n\r\n").unwrap().1.to_owned();
    (status, body)
}

/// An initial member that restarts without its data is told to use another id. The others continue.
#[tokio::test(start_paused = true)]
async fn a_wiped_node_cannot_restart_with_its_old_id() {
    let mut cluster = Cluster::started(3).await;
    let wiped = cluster.follower();
    // The leader's next round records the members.
    eventually("all nodes have applied the row of the member", || async {
        cluster.nodes.values().all(|node| {
            let view = node.group().view();
            let row = holdfast_storage::schema::member::read(&*view, wiped).unwrap();
            row.is_some_and(|row| row.value.joined)
        })
    })
    .await;
    cluster.stop(wiped).await;
    cluster
        .disks
        .insert(wiped, holdfast_storage_testing::faulty::FaultyDisk::new(99));
    let error = cluster.try_start(wiped).await.unwrap_err();
    assert!(error.to_string().contains("new node id"), "{error}");
    cluster
        .accounts(wiped % 3 + 1)
        .create_account(create("ann@example.com"))
        .await
        .unwrap();
}
