//! Two of three nodes are lost for good, and the third becomes the first member of a new cluster.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use holdfast_consensus::{
    ConsensusConfig, EncodedCommand, FatalSink, Group, LogWriter, NewCluster, PeerAddresses, Survivor,
    bootstrap_from_survivor,
};
use holdfast_machine::{Body, Command, ExpectedRowState, SequencedWrites, State, add_row, envelope};
use holdfast_storage::command;
use holdfast_storage::engine::Engine;
use holdfast_storage::schema::member::{self, Member};
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{ClusterId, Family, Millis, ShardId};
use tokio::time::Instant;
use uuid::Uuid;

use crate::support::{CLUSTER, Cluster, account, encode_mutation, put, soon};

const SHARD: ShardId = ShardId(0);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_node_becomes_a_new_cluster_with_its_whole_log() {
    let mut cluster = Cluster::bootstrap(|_| {}).await;
    for n in 0..50 {
        cluster.write(&format!("k{n}"), "value").await;
    }
    let (leader, term) = cluster.leader().await;
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.crash(id).await;
    }
    // These entries are in the leader's log, but no majority stores them. Each also records a node
    // id.
    let joined = Member {
        joined: true,
        ..Member::default()
    };
    let group = cluster.group(leader);
    let sequenced = sequenced(&group.state(), joined.clone());
    let mut entry = member::mutation(4, joined, ExpectedRowState::Absent);
    entry.writes.push(account("unacknowledged", "value"));
    let deadline = Instant::now() + Duration::from_secs(1);
    let (first, second) = futures::join!(
        group.propose(sequenced, term, deadline),
        group.propose(encode_mutation(entry), term, deadline),
    );
    assert!(first.is_err() && second.is_err());

    let disk = cluster.nodes[&leader].copy().await;
    cluster.crash(leader).await;
    let engine: Arc<dyn Engine> = Arc::new(disk.open().unwrap());
    let survivor = Survivor::read(&engine, SHARD).await.unwrap();
    assert_eq!((survivor.cluster_id, survivor.node_id), (CLUSTER, leader));
    assert!(survivor.last_log.index > 50);
    let others: Vec<u64> = survivor.others.iter().map(|member| member.id).collect();
    assert_eq!(others, (1..=3).filter(|id| *id != leader).collect::<Vec<_>>());
    assert!(
        survivor
            .others
            .iter()
            .all(|member| member.held <= Some(survivor.last_log.index))
    );

    let new = NewCluster {
        cluster_id: ClusterId(Uuid::from_u128(0xc3)),
        node_id: 9,
        addresses: PeerAddresses::default(),
    };
    bootstrap_from_survivor(&*engine, SHARD, &new).await.unwrap();
    drop(engine);

    for _restart in 0..2 {
        let engine: Arc<dyn Engine> = Arc::new(disk.open().unwrap());
        let fatal = FatalSink::new();
        let writer = LogWriter::start(engine.clone(), fatal.clone());
        let config = ConsensusConfig::new(new.cluster_id, new.node_id);
        let group = Group::start(config, engine, writer, fatal).await.unwrap();
        let mut leadership = group.leadership();
        let ready = leadership.wait_for(|now| now.ready);
        let term = tokio::time::timeout(Duration::from_secs(20), ready)
            .await
            .unwrap()
            .unwrap()
            .term;
        let members: Vec<u64> = group.members().into_keys().collect();
        assert_eq!(members, [new.node_id]);
        for key in ["k0", "k49", "sequenced", "unacknowledged"] {
            let row = group.view().get(Family::Account, key.as_bytes()).unwrap();
            assert!(row.is_some(), "{key} is missing");
        }
        for id in [4, 5] {
            let node = member::read(&*group.view(), id).unwrap();
            assert!(node.is_none(), "the ids of the old nodes are free");
        }
        group.propose(put("new", "value"), term, soon()).await.unwrap();
        group.shutdown().await;
    }
}

/// A command that was evaluated on this state. It stores an account, and records node 5.
fn sequenced(state: &State, joined: Member) -> EncodedCommand {
    let stamp = state.stamp.next(Millis(1_000));
    let value = |body: &[u8]| envelope::encode(0, stamp, body);
    let mut rows = BytesMut::new();
    add_row(&mut rows, Family::Account, b"sequenced", Some(&value(b"value")));
    let record = value(&member::encode(joined));
    add_row(&mut rows, Family::Meta, &member::key(5), Some(&record));
    EncodedCommand(command::encode(&Command {
        era: holdfast_types::Era::FIRST,
        epoch: state.epoch,
        wall: Millis(1_000),
        body: Body::Sequenced(SequencedWrites {
            base: state.digest,
            stamp,
            rows: rows.freeze(),
            ..SequencedWrites::default()
        }),
    }))
}

#[tokio::test]
async fn a_directory_without_a_cluster_is_refused() {
    let engine: Arc<dyn Engine> = Arc::new(FaultyDisk::new(1).open().unwrap());
    let refused = Survivor::read(&engine, SHARD).await.unwrap_err();
    assert!(
        refused.to_string().contains("does not belong to a node"),
        "{refused}"
    );
}
