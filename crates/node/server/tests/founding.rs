//! A cluster is bootstrapped once, and two bootstraps with one cluster ID never mix.

use std::time::Duration;

use holdfast_consensus::{NewCluster, PeerAddresses, bootstrap_from_survivor};
use holdfast_node::StartError;
use holdfast_node::config::{BackupSection, Found};
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{ClusterId, ShardId};
use holdfast_wire::v1::{self, AlarmKind};
use serde_json::json;
use tokio::time::sleep;
use tonic::Status;

use crate::common::json::Api;
use crate::common::{Cluster, create, eventually, lookup, new_uuid, reason, with_timeout};

async fn init_cluster(cluster: &Cluster, id: u64) -> Result<bool, Status> {
    let answer = cluster
        .cluster(id)
        .init_cluster(v1::InitClusterRequest::default())
        .await?;
    Ok(answer.into_inner().created)
}

async fn expect_alarm(cluster: &Cluster, id: u64, kind: AlarmKind, text: &str) {
    eventually(text, || async {
        cluster
            .alarm(id, kind)
            .await
            .is_some_and(|message| message.contains(text))
    })
    .await;
}

/// Stops a node, and gives it an empty disk. Returns the disk that it had.
async fn swap_in_empty_disk(cluster: &mut Cluster, id: u64) -> FaultyDisk {
    cluster.stop(id).await;
    cluster.disks.insert(id, FaultyDisk::new(id + 100)).unwrap()
}

/// Node 1 bootstraps a cluster alone, which then grows to three voters.
async fn grown_cluster() -> Cluster {
    let mut cluster = Cluster::new(3);
    let first = cluster.addresses(1).peer;
    for id in 1..=3 {
        let config = cluster.configs.get_mut(&id).unwrap();
        config.automation.voters = 3;
        config.cluster.initial_members.truncate(usize::from(id == 1));
        config.cluster.join.extend((id != 1).then(|| first.clone()));
        cluster.start(id).await;
    }
    expect_alarm(&cluster, 1, AlarmKind::MayFoundAgain, "only 1 of 3 voters").await;
    cluster
        .accounts(1)
        .create_account(create("ann@example.com"))
        .await
        .unwrap();
    cluster
}

/// The first leader gets calls before it has stored the cluster's feature level.
#[tokio::test(start_paused = true)]
async fn a_cluster_that_is_being_set_up_is_not_taken_for_an_upgraded_one() {
    for (count, asked) in [(1, 1), (3, 1), (3, 2)] {
        let mut cluster = Cluster::new(count);
        for id in 1..=count {
            cluster.start(id).await;
        }
        let api = Api::of(&cluster, asked);
        eventually("the caller is stopped", || async {
            let answer = api.call("StopCaller", json!({ "caller": "shop" })).await;
            answer
                .inspect_err(|refused| assert!(refused.retry_after.is_some(), "{refused:?}"))
                .is_ok()
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_that_wait_for_the_command_found_nothing_without_their_volumes() {
    let mut cluster = Cluster::new(3);
    for config in cluster.configs.values_mut() {
        config.cluster.found = Found::OnCommand;
    }
    cluster.start(1).await;
    cluster.start(2).await;
    let early = init_cluster(&cluster, 1).await.unwrap_err();
    assert!(early.message().contains("Node 3 does not answer"), "{early}");
    cluster.start(3).await;
    expect_alarm(&cluster, 2, AlarmKind::NotFounded, "holdfast cluster init").await;
    assert!(init_cluster(&cluster, 2).await.unwrap());
    cluster.wait_ready().await;
    for id in 1..=3 {
        assert!(!init_cluster(&cluster, id).await.unwrap(), "it exists");
    }
    cluster
        .accounts(1)
        .create_account(create("ann@example.com"))
        .await
        .unwrap();

    let mut volumes = Vec::new();
    for id in 1..=3 {
        volumes.push((id, swap_in_empty_disk(&mut cluster, id).await));
    }
    for id in 1..=3 {
        cluster.start(id).await;
    }
    sleep(Duration::from_secs(15)).await;
    assert!(cluster.nodes.values().all(|node| !node.has_data()));
    for (id, volume) in volumes {
        cluster.stop(id).await;
        cluster.disks.insert(id, volume);
        cluster.start(id).await;
    }
    cluster.wait_ready().await;
    cluster
        .accounts(3)
        .lookup_account(lookup("ann@example.com"))
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn volumes_come_back_one_by_one_beside_a_second_founding() {
    let mut cluster = Cluster::started(3).await;
    cluster
        .accounts(1)
        .create_account(create("ann@example.com"))
        .await
        .unwrap();
    let mut volumes = Vec::new();
    for id in 1..=3 {
        volumes.push((id, swap_in_empty_disk(&mut cluster, id).await));
    }
    // No process has ended, so the stopped leader still finishes its last round of calls.
    sleep(Duration::from_secs(3)).await;
    for id in 1..=3 {
        cluster.start(id).await;
    }
    cluster.wait_ready().await;
    for (id, volume) in volumes {
        cluster.stop(id).await;
        cluster.disks.insert(id, volume);
        cluster.start(id).await;
        if id < 3 {
            for side in [id, 3] {
                expect_alarm(&cluster, side, AlarmKind::TwoClusters, "Delete no data directory").await;
            }
            let taken = cluster
                .accounts(3)
                .create_account(create("ann@example.com"))
                .await;
            assert_eq!(reason(&taken.unwrap_err()), "NODE_NOT_SERVING");
        }
    }
    cluster.wait_ready().await;
    sleep(Duration::from_secs(35)).await;
    for id in 1..=3 {
        cluster
            .accounts(id)
            .lookup_account(lookup("ann@example.com"))
            .await
            .unwrap();
        assert_eq!(cluster.alarm(id, AlarmKind::TwoClusters).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn empty_voters_do_not_outvote_the_last_copy() {
    let mut cluster = Cluster::new(2);
    let voter = cluster.addresses(1).peer;
    cluster
        .configs
        .get_mut(&1)
        .unwrap()
        .cluster
        .initial_members
        .truncate(1);
    let replica = cluster.configs.get_mut(&2).unwrap();
    (replica.cluster.initial_members, replica.cluster.join) = (Vec::new(), vec![voter]);
    replica.node.read_replica = true;
    cluster.start(1).await;
    cluster.wait_ready().await;
    cluster.start(2).await;
    cluster
        .accounts(1)
        .create_account(create("ann@example.com"))
        .await
        .unwrap();
    eventually("the replica has the account", || async {
        cluster
            .accounts(2)
            .lookup_account(lookup("ann@example.com"))
            .await
            .is_ok()
    })
    .await;
    cluster.stop(2).await;
    swap_in_empty_disk(&mut cluster, 1).await;
    cluster.start(1).await;
    cluster.wait_ready().await;
    sleep(Duration::from_secs(10)).await;

    cluster.start(2).await;
    let write = with_timeout(Duration::from_secs(5), create("bob@example.com"));
    cluster.accounts(2).create_account(write).await.unwrap_err();
    for id in 1..=2 {
        expect_alarm(
            &cluster,
            id,
            AlarmKind::TwoClusters,
            "two clusters have the same id",
        )
        .await;
        assert!(!cluster.nodes[&id].group().is_suspect());
    }

    // The empty cluster refuses clients even without the replica, until an operator chooses to keep
    // it.
    let name = cluster.nodes[&1].group().bootstrap_id().unwrap().name;
    cluster.stop(2).await;
    for kept in [None, Some(name ^ 1), Some(name)] {
        cluster.stop(1).await;
        cluster.configs.get_mut(&1).unwrap().cluster.keep_founding = kept.map(|name| format!("{name:016x}"));
        cluster.start(1).await;
        sleep(Duration::from_secs(5)).await;
        let created = cluster
            .accounts(1)
            .create_account(create("ann@example.com"))
            .await;
        assert_eq!(created.is_ok(), kept == Some(name), "{created:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_emptied_founder_waits_for_the_nodes_that_it_would_join() {
    let mut cluster = grown_cluster().await;
    cluster.stop(2).await;
    cluster.stop(3).await;
    swap_in_empty_disk(&mut cluster, 1).await;
    cluster.configs.get_mut(&1).unwrap().cluster.join = vec![cluster.addresses(2).peer];
    cluster.start(1).await;
    expect_alarm(&cluster, 1, AlarmKind::NotFounded, "in cluster.join").await;
    let refused = init_cluster(&cluster, 1).await.unwrap_err();
    assert!(
        refused.message().contains(&cluster.addresses(2).peer),
        "{refused}"
    );
    assert!(!cluster.nodes[&1].has_data());

    let insisting = v1::InitClusterRequest {
        without_silent_nodes: true,
        ..Default::default()
    };
    let answer = cluster.cluster(1).init_cluster(insisting).await.unwrap();
    assert!(answer.into_inner().created);
}

#[tokio::test(start_paused = true)]
async fn an_emptied_founder_that_knows_no_other_node_says_what_it_needs() {
    let mut cluster = grown_cluster().await;
    swap_in_empty_disk(&mut cluster, 1).await;
    cluster.configs.get_mut(&1).unwrap().automation.rebuild_empty = true;
    let refused = cluster.try_start(1).await.unwrap_err();
    assert!(
        matches!(&refused, StartError::Config(problems) if problems[0].field == "cluster.join"),
        "{refused}"
    );
    sleep(Duration::from_secs(3)).await;
    cluster.configs.get_mut(&1).unwrap().cluster.join = vec![cluster.addresses(2).peer];
    cluster.start(1).await;
    eventually("it has returned", || async {
        cluster
            .accounts(1)
            .lookup_account(lookup("ann@example.com"))
            .await
            .is_ok()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_ids_of_lost_nodes_are_free_from_the_first_moment_of_a_recovered_cluster() {
    let mut cluster = Cluster::started(3).await;
    sleep(Duration::from_secs(5)).await;
    for id in [1, 3] {
        swap_in_empty_disk(&mut cluster, id).await;
    }
    cluster.stop(2).await;
    let (id, at) = (new_uuid(), cluster.addresses(2));
    for config in cluster.configs.values_mut() {
        (config.cluster.id, config.cluster.join) = (id, vec![at.peer.clone()]);
    }
    let new = NewCluster {
        cluster_id: ClusterId(id),
        node_id: 2,
        addresses: PeerAddresses {
            peer: at.peer,
            client: at.client,
            admin: at.admin,
            directory: None,
        },
    };
    let disk = cluster.disks[&2].clone();
    bootstrap_from_survivor(&disk.open().unwrap(), ShardId(0), &new)
        .await
        .unwrap();

    // A slow disk makes the surviving node answer before it has elected itself.
    disk.configure(|faults| faults.sync_delay = Duration::from_secs(3));
    cluster.start(2).await;
    assert!(!cluster.nodes[&2].group().status().recovered);
    cluster.start(1).await;
    disk.configure(|faults| faults.sync_delay = Duration::ZERO);
    eventually("node 1 has joined", || async { cluster.nodes[&1].has_data() }).await;
}

#[tokio::test]
async fn a_folder_is_no_guard_against_a_second_founding() {
    let (mut cluster, folder) = (grown_cluster().await, tempfile::tempdir().unwrap());
    cluster.stop(1).await;
    cluster.configs.get_mut(&1).unwrap().erasure.ledger_place = Some(folder.path().display().to_string());
    cluster.start(1).await;
    expect_alarm(&cluster, 1, AlarmKind::MayFoundAgain, "only 1 of 3 voters").await;
}

#[tokio::test(start_paused = true)]
async fn an_empty_node_that_nobody_adds_asks_for_its_volume() {
    let mut cluster = Cluster::new(1);
    cluster
        .configs
        .get_mut(&1)
        .unwrap()
        .cluster
        .initial_members
        .clear();
    cluster.start(1).await;
    sleep(Duration::from_secs(300)).await;
    assert_eq!(cluster.alarm(1, AlarmKind::NotFounded).await, None);
    sleep(Duration::from_secs(310)).await;
    expect_alarm(&cluster, 1, AlarmKind::NotFounded, "check its volume").await;
}

#[tokio::test]
async fn a_place_that_was_reserved_during_the_wait_for_the_ledger_is_left_alone() {
    let (mut cluster, folder) = (Cluster::started(1).await, tempfile::tempdir().unwrap());
    cluster.stop(1).await;
    let config = cluster.configs.get_mut(&1).unwrap();
    config.backup = Some(BackupSection {
        place: folder.path().display().to_string(),
        log_interval_seconds: 1,
        ..BackupSection::default()
    });
    let [ledger, reserved] =
        ["erasures", "founding"].map(|kind| folder.path().join(format!("{kind}-{}", config.cluster.id)));
    // No erasure ledger can be written, so the archiver waits for five seconds.
    std::fs::write(ledger, "").unwrap();
    cluster.start(1).await;
    sleep(Duration::from_secs(2)).await;
    std::fs::create_dir(&reserved).unwrap();
    std::fs::write(reserved.join("1-0000000000000001"), "").unwrap();
    expect_alarm(&cluster, 1, AlarmKind::TwoClusters, "same id").await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(std::fs::read_dir(reserved).unwrap().count(), 1);
}
