//! Groups of nodes in one process: elections, crashes, snapshots, membership.

use std::sync::Arc;
use std::time::Duration;

use holdfast_consensus::{
    BarrierError, ConsensusConfig, FatalSink, Group, LogWriter, MemberRole, MemberStatus, MembershipError,
    PeerAddresses, ProposeError, Role, StartError,
};
use holdfast_storage::engine::{Engine, WriteStallState};
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::ClusterId;
use tokio::time::Instant;
use uuid::Uuid;

use crate::support::{CLUSTER, Cluster, Node, put, soon};

fn default_config(_: &mut ConsensusConfig) {}

fn short_log(config: &mut ConsensusConfig) {
    config.log_entries_kept = 20;
    config.log_entries_kept_max = 40;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_crashes_of_a_follower_and_of_the_leader() {
    let mut cluster = Cluster::bootstrap(default_config).await;
    let (leader, term) = cluster.leader().await;
    let follower = leader % 3 + 1;

    // Concurrent writes share syncs.
    let group = cluster.group(leader).clone();
    let many: Vec<_> = (0..200)
        .map(|n| {
            let group = group.clone();
            tokio::spawn(async move { group.propose(put(&format!("k{n}"), "v"), term, soon()).await })
        })
        .collect();
    for one in many {
        one.await.unwrap().unwrap();
    }
    assert_eq!(
        cluster.read(follower, "k199").await.as_deref(),
        Some("v"),
        "a follower reads what was acknowledged"
    );

    cluster.crash(follower).await;
    cluster.write("while", "away").await;
    cluster.start(follower).await;
    assert_eq!(cluster.read(follower, "while").await.as_deref(), Some("away"));

    // The node serves reads again even if the writes never pause.
    let load: Vec<_> = (0..16)
        .map(|n| {
            let group = group.clone();
            tokio::spawn(async move {
                let until = Instant::now() + Duration::from_secs(60);
                while group
                    .propose(put(&format!("load{n}"), "v"), term, until)
                    .await
                    .is_ok()
                {}
            })
        })
        .collect();
    cluster.crash(follower).await;
    cluster.start(follower).await;
    assert_eq!(cluster.read(follower, "while").await.as_deref(), Some("away"));
    load.into_iter().for_each(|task| task.abort());

    cluster.crash(leader).await;
    cluster.write("after", "failover").await;
    cluster.start(leader).await;
    assert_eq!(cluster.read(leader, "after").await.as_deref(), Some("failover"));
    cluster.assert_states_equal().await;

    // All nodes lose power at once.
    for id in 1..=3 {
        cluster.crash(id).await;
    }
    for id in 1..=3 {
        cluster.start(id).await;
    }
    for id in 1..=3 {
        assert_eq!(cluster.read(id, "after").await.as_deref(), Some("failover"));
    }
    cluster.assert_states_equal().await;
    for node in cluster.nodes.values() {
        assert_eq!(node.fatal().reason(), None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposals_are_pinned_to_their_term() {
    let cluster = Cluster::bootstrap(default_config).await;
    let (leader, term) = cluster.leader().await;
    let stale = cluster
        .group(leader)
        .propose(put("k", "v"), term - 1, soon())
        .await;
    assert!(
        matches!(stale, Err(ProposeError::NotAppended { .. })),
        "{stale:?}"
    );
    let follower = leader % 3 + 1;
    // A follower names the leader only once it has the membership. A read waits for the log.
    assert_eq!(cluster.read(follower, "k").await, None);
    let elsewhere = cluster.group(follower).propose(put("k", "v"), term, soon()).await;
    assert_eq!(elsewhere, Err(ProposeError::NotAppended { leader: Some(leader) }));
    assert_eq!(cluster.read(follower, "k").await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_minority_neither_reads_nor_writes() {
    let mut cluster = Cluster::bootstrap(default_config).await;
    let (leader, term) = cluster.leader().await;
    cluster.write("k", "v").await;
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.crash(id).await;
    }
    let deadline = Instant::now() + Duration::from_secs(3);
    let read = cluster.group(leader).read_barrier(deadline).await;
    assert!(
        matches!(read, Err(BarrierError::NoLeader { .. } | BarrierError::Timeout)),
        "{read:?}"
    );
    let write = cluster
        .group(leader)
        .propose(put("k", "w"), term, Instant::now() + Duration::from_secs(1))
        .await;
    assert!(write.is_err(), "{write:?}");
    assert!(cluster.group(leader).staleness().unwrap() > Duration::from_secs(2));
}

/// The followers are a quorum, so they apply entries that the leader's disk has not taken yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_on_a_slow_leader_includes_what_a_follower_has_shown() {
    let cluster = Cluster::bootstrap(default_config).await;
    let (leader, _) = cluster.leader().await;
    cluster.nodes[&leader]
        .disk
        .configure(|faults| faults.sync_delay = Duration::from_millis(30));
    let write = async || {
        for _ in 0..20 {
            cluster.write("k", "v").await;
        }
    };
    let read = async {
        loop {
            let shown = cluster.group(leader % 3 + 1).applied_index();
            let point = cluster.group(leader).read_barrier(soon()).await.unwrap();
            assert!(point.index >= shown, "{point:?} is before {shown}");
        }
    };
    tokio::select! {
        _ = async { tokio::join!(write(), write()) } => {}
        () = read => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_added_and_removed() {
    let mut cluster = Cluster::bootstrap(short_log).await;
    for n in 0..100 {
        cluster.write(&format!("k{n}"), "v").await;
    }
    let (leader, _) = cluster.leader().await;
    let group = cluster.group(leader).clone();
    let before = group.status().membership_id;

    let node = Node::new(4);
    cluster.nodes.insert(4, node);
    cluster.start(4).await;
    let addresses = cluster.nodes[&4].joining_addresses();
    let with_learner = group
        .add_learner(4, addresses.clone(), Some(before.clone()), soon())
        .await
        .unwrap();
    assert_ne!(before, with_learner);
    assert_eq!(
        group.add_learner(4, addresses, None, soon()).await,
        Ok(with_learner.clone()),
        "again is fine"
    );
    let stale = group.promote(4, Some(before.clone()), soon()).await;
    assert_eq!(
        stale,
        Err(MembershipError::Changed {
            expected: before,
            found: with_learner.clone()
        })
    );
    group.promote(4, Some(with_learner), soon()).await.unwrap();
    let status = group.status();
    let promoted = status.members.iter().find(|member| member.id == 4).unwrap();
    assert_eq!(promoted.role, MemberRole::Voter);
    assert_eq!(promoted.addresses.client, "client-4");
    assert!(!status.membership_changing());

    // The new voter counts. One of the first three is removed for good, and the group still works
    // when another one fails.
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    group.remove(follower, None, soon()).await.unwrap();
    cluster.crash(follower).await;
    cluster.nodes.remove(&follower);
    let other = (1..=3).find(|id| *id != leader && *id != follower).unwrap();
    cluster.crash(other).await;
    cluster.write("with", "four").await;
    assert_eq!(cluster.read(4, "with").await.as_deref(), Some("four"));

    // Only the leader changes the membership.
    let elsewhere = cluster.group(4).remove(other, None, soon()).await;
    assert_eq!(
        elsewhere,
        Err(MembershipError::NotLeader { leader: Some(leader) })
    );
    cluster.start(other).await;

    // The leader removes itself, and the others continue.
    group.remove(leader, None, soon()).await.unwrap();
    // The old leader remains the leader for a moment, but must make no more changes: openraft would
    // panic.
    let late = group.remove(other, None, soon()).await;
    assert_eq!(late, Err(MembershipError::NotLeader { leader: None }));
    assert_eq!(group.status().fatal, None);
    cluster.crash(leader).await;
    cluster.nodes.remove(&leader);
    cluster.write("without", "it").await;
    assert_eq!(cluster.read(4, "without").await.as_deref(), Some("it"));
    cluster.assert_states_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_hands_over_on_request_and_when_its_disk_is_stuck() {
    let cluster = Cluster::bootstrap(default_config).await;
    let (leader, _) = cluster.leader().await;
    let to = leader % 3 + 1;
    cluster.write("k", "v").await;
    assert_eq!(
        cluster
            .group(leader)
            .transfer_leadership(Some(to), &[], soon())
            .await,
        Ok(to)
    );
    let refused = cluster.group(leader).transfer_leadership(None, &[], soon()).await;
    assert_eq!(refused, Err(MembershipError::NotLeader { leader: Some(to) }));
    // Raft on the old leader knows of the new leader a moment before `leadership` reports it.
    let until = soon();
    while cluster.leader().await.0 != to {
        assert!(
            Instant::now() < until,
            "the old leader still reports itself as leader"
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    cluster.nodes[&to]
        .disk
        .configure(|faults| faults.sync_stalled = true);
    let group = cluster.group(to).clone();
    let term = group.leadership().borrow().term;
    let hanging = tokio::spawn(async move { group.propose(put("k", "w"), term, soon()).await });
    let until = soon();
    // The node with the stuck disk cannot even store that another node leads, so the test asks the
    // others.
    let successor = loop {
        let others = cluster.nodes.keys().copied().filter(|id| *id != to);
        if let Some(id) = others
            .into_iter()
            .find(|id| cluster.group(*id).leadership().borrow().ready)
        {
            break cluster.group(id).clone();
        }
        assert!(
            Instant::now() < until,
            "no node took over from the leader with the stuck disk"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    let term = successor.leadership().borrow().term;
    successor.propose(put("k2", "v"), term, soon()).await.unwrap();
    cluster.nodes[&to]
        .disk
        .configure(|faults| faults.sync_stalled = false);
    // The others may have committed the write, so its outcome must be unknown and not a definite
    // failure.
    let result = hanging.await.unwrap();
    assert!(
        !matches!(result, Err(ProposeError::NotAppended { .. })),
        "{result:?}"
    );
    cluster.assert_states_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_sync_stops_the_node() {
    let cluster = Cluster::bootstrap(default_config).await;
    let (leader, term) = cluster.leader().await;
    cluster.nodes[&leader]
        .disk
        .configure(|faults| faults.fail_next_sync = true);
    // The result does not matter: the others may still commit the write.
    drop(
        cluster
            .group(leader)
            .propose(put("k", "v"), term, Instant::now() + Duration::from_secs(3))
            .await,
    );
    let reason = tokio::time::timeout(Duration::from_secs(10), cluster.nodes[&leader].fatal().wait())
        .await
        .unwrap();
    assert!(reason.contains("Raft log"), "{reason}");
    let until = soon();
    while cluster.group(leader).status().role != Role::Stopped {
        assert!(Instant::now() < until, "raft still runs on a failed disk");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
    let until = soon();
    while !others
        .iter()
        .any(|id| cluster.group(*id).leadership().borrow().ready)
    {
        assert!(Instant::now() < until, "no other node became leader");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_state_of_a_newer_release_is_not_called_damaged() {
    let engine: Arc<dyn Engine> = Arc::new(Node::new(1).disk.open().unwrap());
    let state = holdfast_machine::State {
        feature_level: holdfast_machine::FEATURE_LEVEL + 1,
        ..holdfast_machine::State::new(holdfast_types::ShardId(0))
    };
    let mut batch = holdfast_storage::engine::Batch::default();
    let key = holdfast_machine::layout::state_key(state.shard);
    batch.put(holdfast_types::Family::Meta, key, state.encode());
    engine.write(batch).unwrap();
    let fatal = FatalSink::new();
    let writer = LogWriter::start(engine.clone(), fatal.clone());
    let started = Group::start(ConsensusConfig::new(CLUSTER, 1), engine, writer, fatal).await;
    let error = started.unwrap_err().to_string();
    assert!(error.ends_with("keep this directory"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_and_peers_of_other_clusters_are_refused() {
    let mut node = Node::new(1);
    node.start(default_config).await;
    let start = |cluster_id, node_id| {
        let engine: Arc<dyn Engine> = Arc::new(node.disk.open().unwrap());
        let fatal = FatalSink::new();
        let writer = LogWriter::start(engine.clone(), fatal.clone());
        Group::start(ConsensusConfig::new(cluster_id, node_id), engine, writer, fatal)
    };
    let error = start(ClusterId(Uuid::from_u128(7)), 1).await.unwrap_err();
    assert!(matches!(error, StartError::OtherCluster { .. }), "{error}");
    let error = start(CLUSTER, 2).await.unwrap_err();
    assert!(
        matches!(
            error,
            StartError::OtherNode {
                found: 1,
                configured: 2
            }
        ),
        "{error}"
    );

    // A node of another cluster has a member's address. No node can be elected with its vote.
    let mut stranger = Node::new(2);
    stranger
        .start(|config| config.cluster_id = ClusterId(Uuid::from_u128(7)))
        .await;
    let mut node = Node::new(1);
    node.start(default_config).await;
    let members = [(1, node.addresses.clone()), (2, stranger.addresses.clone())].into();
    node.group().initialize(members).await.unwrap();
    let read = node
        .group()
        .read_barrier(Instant::now() + Duration::from_secs(3))
        .await;
    assert!(read.is_err(), "{read:?}");
}

/// A node without data may be new, or may have lost its votes. Every legitimate sender knows the
/// directory of a new node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_data_ignores_candidates_that_do_not_know_its_directory() {
    let (mut one, mut two) = (Node::new(1), Node::new(2));
    one.start(default_config).await;
    two.start(default_config).await;
    let unknown = PeerAddresses {
        directory: None,
        ..two.addresses.clone()
    };
    let members = [(1, one.addresses.clone()), (2, unknown)].into();
    one.group().initialize(members).await.unwrap();
    let read = one
        .group()
        .read_barrier(Instant::now() + Duration::from_secs(3))
        .await;
    assert!(read.is_err(), "{read:?}");
    assert!(one.group().voted_term() > 0, "it stood for election");
    assert_eq!(two.group().voted_term(), 0);
    assert_eq!(two.group().status().last_log, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_node_is_refused_under_its_old_id() {
    let mut cluster = Cluster::bootstrap(default_config).await;
    let (leader, _) = cluster.leader().await;
    let follower = leader % 3 + 1;
    cluster.write("k", "v").await;
    // The leader and the follower have exchanged messages, so the leader knows the follower's
    // directory.
    assert_eq!(cluster.read(follower, "k").await.as_deref(), Some("v"));
    cluster.crash(follower).await;
    cluster.nodes.get_mut(&follower).unwrap().disk = FaultyDisk::new(99);
    cluster.start(follower).await;
    let fatal = cluster.nodes[&follower].fatal().clone();
    let reason = tokio::time::timeout(Duration::from_secs(20), fatal.wait())
        .await
        .unwrap();
    assert!(reason.contains("a different data directory"), "{reason}");
    cluster.write("k2", "v").await;
    assert_eq!(cluster.group(leader).status().fatal, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_node_does_not_vote_for_a_candidate_it_never_contacted() {
    let mut cluster = Cluster::bootstrap(default_config).await;
    let (leader, _) = cluster.leader().await;
    let (follower, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.write("k", "v").await;
    assert_eq!(cluster.read(third, "k").await.as_deref(), Some("v"));
    // Only the leader and the follower get this entry. Then the follower loses its disk, and the
    // leader stays down.
    cluster.crash(third).await;
    cluster.write("acknowledged", "v").await;
    cluster.crash(leader).await;
    cluster.crash(follower).await;
    cluster.nodes.get_mut(&follower).unwrap().disk = FaultyDisk::new(99);
    cluster.start(third).await;
    cluster.start(follower).await;

    let fatal = cluster.nodes[&follower].fatal().clone();
    let reason = tokio::time::timeout(Duration::from_secs(20), fatal.wait())
        .await
        .unwrap();
    assert!(reason.contains("a different data directory"), "{reason}");
    cluster.start(leader).await;
    assert_eq!(cluster.read(third, "acknowledged").await.as_deref(), Some("v"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_removed_itself_makes_no_more_changes() {
    let mut cluster = Cluster::bootstrap(default_config).await;
    let (leader, _) = cluster.leader().await;
    let other = leader % 3 + 1;
    let group = cluster.group(leader).clone();
    group.remove(leader, None, soon()).await.unwrap();
    let refused = group.remove(other, None, soon()).await;
    assert!(
        matches!(refused, Err(MembershipError::NotLeader { .. })),
        "{refused:?}"
    );
    cluster.crash(leader).await;
    cluster.leader().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_read_fails_when_its_node_stops() {
    let mut cluster = Cluster::bootstrap(default_config).await;
    let (leader, _) = cluster.leader().await;
    let left = leader % 3 + 1;
    cluster.crash(leader).await;
    cluster.crash(left % 3 + 1).await;
    let group = cluster.group(left).clone();
    let reader = {
        let group = group.clone();
        // There is no leader, so the reader waits. The deadline is longer than the test may take.
        tokio::spawn(async move {
            group
                .read_barrier(Instant::now() + Duration::from_secs(600))
                .await
        })
    };
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(!reader.is_finished(), "it waits for a leader");
    group.shutdown().await;
    let result = tokio::time::timeout(Duration::from_secs(60), reader)
        .await
        .unwrap();
    assert_eq!(result.unwrap().unwrap_err(), BarrierError::Stopped);
}

/// Restores a node's directory from a copy taken now, after a few more writes.
async fn restore_older_copy(cluster: &mut Cluster, node: u64) {
    let copy = cluster.nodes[&node].copy().await;
    for n in 0..20 {
        cluster.write(&format!("after the copy {n}"), "v").await;
    }
    assert_eq!(
        cluster.read(node, "after the copy 19").await.as_deref(),
        Some("v"),
        "the node has them too"
    );
    cluster.crash(node).await;
    cluster.nodes.get_mut(&node).unwrap().disk = copy;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_restored_from_an_older_copy_stops_only_its_own_node() {
    let mut cluster = Cluster::bootstrap(default_config).await;
    let (leader, term) = cluster.leader().await;
    let follower = leader % 3 + 1;
    restore_older_copy(&mut cluster, follower).await;
    cluster.start(follower).await;
    let fatal = cluster.nodes[&follower].fatal().clone();
    let reason = tokio::time::timeout(Duration::from_secs(20), fatal.wait())
        .await
        .unwrap();
    assert!(reason.contains("older copy"), "{reason}");
    cluster.write("later", "v").await;
    assert_eq!(cluster.group(leader).status().fatal, None);
    assert_eq!(
        cluster.leader().await,
        (leader, term),
        "the leader must stay the same"
    );
    cluster.crash(follower).await;
    let refusal = cluster.nodes[&follower].disk.open().unwrap_err().to_string();
    assert!(refusal.contains("older copy"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_restored_from_an_older_copy_cannot_help_elect_a_leader() {
    let mut cluster = Cluster::bootstrap(default_config).await;
    let (leader, _) = cluster.leader().await;
    let (follower, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    restore_older_copy(&mut cluster, follower).await;
    // Gives the third node time to learn from the leader how much of the log each member holds, and
    // to store it, which it does every five seconds. Then the leader goes down, and the third node
    // is restarted. So it knows only from its disk that the other node's directory is too old.
    tokio::time::sleep(Duration::from_secs(8)).await;
    let index = cluster.write("syncs", "the row too").await;
    cluster.group(third).wait_applied(index, soon()).await.unwrap();
    cluster.crash(leader).await;
    cluster.crash(third).await;
    cluster.start(third).await;
    cluster.start(follower).await;
    let fatal = cluster.nodes[&follower].fatal().clone();
    let reason = tokio::time::timeout(Duration::from_secs(20), fatal.wait())
        .await
        .unwrap();
    assert!(reason.contains("older copy"), "{reason}");
    assert!(!cluster.group(third).leadership().borrow().is_me);
    // Two nodes with complete logs are enough.
    cluster.start(leader).await;
    assert_eq!(
        cluster.read(third, "after the copy 19").await.as_deref(),
        Some("v")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_hands_over_when_its_engine_stops_writes() {
    let cluster = Cluster::bootstrap(default_config).await;
    let (leader, term) = cluster.leader().await;
    cluster.write("k", "v").await;
    let stall = |stall| {
        cluster.nodes[&leader]
            .disk
            .configure(|faults| faults.stall = stall)
    };
    stall(WriteStallState::Stopped);
    let group = cluster.group(leader).clone();
    let held_up = tokio::spawn(async move { group.propose(put("k", "w"), term, soon()).await });
    let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
    let until = soon();
    while !others
        .iter()
        .any(|id| cluster.group(*id).leadership().borrow().ready)
    {
        assert!(Instant::now() < until, "no other node became leader");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(cluster.group(leader).status().sync_age_ms.is_some());
    stall(WriteStallState::None);
    let result = held_up.await.unwrap();
    assert!(
        !matches!(result, Err(ProposeError::NotAppended { .. })),
        "{result:?}"
    );
    cluster.assert_states_equal().await;
}

/// The voters that would remain must store an entry before the change begins. Answering heartbeats
/// is not enough.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_would_cost_the_quorum_is_refused() {
    let mut cluster = Cluster::bootstrap(default_config).await;
    let (leader, term) = cluster.leader().await;
    let (follower, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let index = cluster.write("k", "v").await;
    let group = cluster.group(leader).clone();
    // The write needed only one follower, so wait for the other. Otherwise the change could be
    // refused only because that follower lags.
    let has_it = |member: &MemberStatus| member.id == leader || member.matched >= Some(index);
    while !group.status().members.iter().all(has_it) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let at_risk = |refused: Result<String, MembershipError>| match refused {
        Err(MembershipError::QuorumAtRisk { silent, why }) => (silent, why),
        other => panic!("{other:?}"),
    };

    let stall = |stalled| {
        cluster.nodes[&third]
            .disk
            .configure(|faults| faults.sync_stalled = stalled)
    };
    // `third` may still answer heartbeats, but not those that follow an entry, because openraft
    // answers them only after the entry is synced.
    stall(true);
    let (_, why) = at_risk(group.remove(follower, None, soon()).await);
    assert!(why.contains(&format!("node {third} does not")), "{why}");
    stall(false);

    let newcomer = Node::new(4);
    cluster.nodes.insert(4, newcomer);
    cluster.start(4).await;
    let addresses = cluster.nodes[&4].joining_addresses();
    group.add_learner(4, addresses, None, soon()).await.unwrap();
    cluster.crash(third).await;
    let (silent, why) = at_risk(group.remove(follower, None, soon()).await);
    assert_eq!(silent, [third]);
    assert!(why.contains(&format!("node {third} does not answer")), "{why}");
    // A learner that is down does not become a voter, even if the others are enough.
    cluster.crash(4).await;
    assert!(at_risk(group.promote(4, None, soon()).await).0.contains(&4));
    assert!(
        at_risk(group.replace(third, 4, None, soon()).await)
            .0
            .contains(&4)
    );
    cluster.start(third).await;
    assert!(at_risk(group.promote(4, None, soon()).await).0.contains(&4));

    // Nothing has changed, and the node that is down may be removed.
    assert_eq!(cluster.leader().await, (leader, term));
    cluster.write("k2", "v").await;
    cluster.crash(third).await;
    group.remove(third, None, soon()).await.unwrap();
    cluster.write("k3", "v").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unfinished_membership_change_can_be_reverted_without_its_majority() {
    let mut cluster = Cluster::bootstrap(default_config).await;
    let (leader, term) = cluster.leader().await;
    let (follower, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.write("k", "v").await;
    let group = cluster.group(leader).clone();
    // A slow disk leaves time to lose the node after the quorum was checked and before the change
    // ends.
    cluster.nodes[&third]
        .disk
        .configure(|faults| faults.sync_delay = Duration::from_millis(300));
    let removing = tokio::spawn({
        let group = group.clone();
        async move { group.remove(follower, None, soon()).await }
    });
    let until = soon();
    while !group.status().membership_changing() {
        assert!(Instant::now() < until, "the change has not begun");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    cluster.crash(third).await;
    let patience = Instant::now() + Duration::from_secs(2);
    let write = group.propose(put("k", "w"), term, patience).await;
    assert!(
        write.is_err(),
        "the remaining voter and the lost one are not a quorum"
    );

    group.promote(follower, None, soon()).await.unwrap();
    assert!(removing.await.unwrap().is_err());
    let status = group.status();
    assert!(!status.membership_changing());
    assert_eq!(status.voter_sets, [vec![1, 2, 3]]);
    cluster.write("after", "it").await;
    assert_eq!(cluster.read(follower, "after").await.as_deref(), Some("it"));
    // The leader only answered openraft in place of the lost node, which still has to catch up.
    cluster.nodes[&third]
        .disk
        .configure(|faults| faults.sync_delay = Duration::ZERO);
    cluster.start(third).await;
    assert_eq!(cluster.read(third, "after").await.as_deref(), Some("it"));
    cluster.assert_states_equal().await;
    for node in cluster.nodes.values() {
        assert_eq!(node.fatal().reason(), None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_not_handed_to_a_node_that_does_not_answer() {
    let mut cluster = Cluster::bootstrap(default_config).await;
    let (leader, term) = cluster.leader().await;
    let (follower, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.write("k", "v").await;
    cluster.crash(third).await;
    let group = cluster.group(leader).clone();
    let refused = group.transfer_leadership(Some(third), &[], soon()).await;
    assert!(matches!(refused, Err(MembershipError::Refused(_))), "{refused:?}");
    // Waits for longer than it would take the others to elect another leader.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(cluster.leader().await, (leader, term));
    // If no node is named, the one that answers becomes the leader.
    assert_eq!(group.transfer_leadership(None, &[], soon()).await, Ok(follower));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_node_reports_a_leader_when_the_quorum_is_lost() {
    let mut cluster = Cluster::bootstrap(default_config).await;
    let (leader, _) = cluster.leader().await;
    let (follower, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.write("k", "v").await;
    assert_eq!(cluster.read(follower, "k").await.as_deref(), Some("v"));
    assert_eq!(cluster.group(leader).confirmed_leader(), Some(leader));
    assert_eq!(cluster.group(follower).confirmed_leader(), Some(leader));
    cluster.crash(third).await;
    // First the leader is the only running node, and then the follower is.
    for (left, gone) in [(leader, follower), (follower, leader)] {
        cluster.crash(gone).await;
        let until = soon();
        while cluster.group(left).confirmed_leader().is_some() {
            assert!(Instant::now() < until, "node {left} still reports a leader");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        cluster.start(gone).await;
        let until = soon();
        while cluster.group(left).confirmed_leader().is_none() {
            assert!(
                Instant::now() < until,
                "node {left} does not notice that there is a leader again"
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}
