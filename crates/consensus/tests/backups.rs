//! The state of a cluster is exported and restored as the first member of a new cluster, also as of
//! a later point in time.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_consensus::{
    AppliedLog, BackupRestore, ConsensusConfig, EncodedCommand, ExportVerifier, FatalSink, Group,
    LogPosition, LogWriter, NewCluster, PeerAddresses, PointInTime, Replay, ReplayError, ReplayOutcome,
    RestoreError, RowsSummary, StartError,
};
use holdfast_machine::{Body, Command, Mutation, SequencedWrites, State, add_row, envelope};
use holdfast_storage::command;
use holdfast_storage::engine::Engine;
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{ClusterId, Family, Millis, ShardEpoch, ShardId, Stamp};
use uuid::Uuid;

use crate::support::{CLUSTER, Cluster, account, put, soon};

const SHARD: ShardId = ShardId(0);

/// A copy of a cluster's state.
struct StateCopy {
    chunks: Vec<Bytes>,
    position: LogPosition,
    state: State,
    rows: RowsSummary,
}

async fn copy_state(cluster: &Cluster, node: u64) -> StateCopy {
    let group = cluster.group(node);
    group.read_barrier(soon()).await.unwrap();
    let mut export = group.export_state(group.view()).unwrap().unwrap();
    let mut checks = ExportVerifier::default();
    let mut chunks = Vec::new();
    while let Some(chunk) = export.next_chunk().unwrap() {
        checks.add(chunk.clone()).unwrap();
        chunks.push(chunk);
    }
    StateCopy {
        chunks,
        position: export.position(),
        state: export.state().clone(),
        rows: checks.finish().unwrap().0,
    }
}

fn new_cluster() -> NewCluster {
    NewCluster {
        cluster_id: ClusterId(Uuid::from_u128(0xc2)),
        node_id: 7,
        addresses: PeerAddresses {
            peer: "127.0.0.1:1".into(),
            client: "client".into(),
            admin: "admin".into(),
            directory: None,
        },
    }
}

async fn restore(disk: &FaultyDisk, copied: &StateCopy) -> Result<State, RestoreError> {
    let engine: Arc<dyn Engine> = Arc::new(disk.open()?);
    let mut restoration = BackupRestore::begin(engine, SHARD, "backup", 0).await?;
    for chunk in &copied.chunks {
        restoration.add(chunk.clone()).await?;
    }
    let restored = restoration.finish(&copied.rows).await?;
    let state = restored.state().clone();
    restored.bootstrap(&new_cluster(), copied.position).await?;
    Ok(state)
}

async fn start(disk: &FaultyDisk, cluster: ClusterId, node: u64) -> Result<Group, StartError> {
    let engine: Arc<dyn Engine> = Arc::new(disk.open().unwrap());
    let fatal = FatalSink::new();
    let writer = LogWriter::start(engine.clone(), fatal.clone());
    Group::start(ConsensusConfig::new(cluster, node), engine, writer, fatal).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_state_is_the_same_and_belongs_to_a_new_cluster() {
    let cluster = Cluster::bootstrap(|_| {}).await;
    for n in 0..20 {
        cluster.write(&format!("k{n}"), &"x".repeat(60_000)).await;
    }
    let (leader, _) = cluster.leader().await;
    let copied = copy_state(&cluster, leader % 3 + 1).await;
    cluster.write("later", "is not part of the copy").await;

    let disk = FaultyDisk::new(9);
    assert_eq!(restore(&disk, &copied).await.unwrap(), copied.state);
    let refused = start(&disk, CLUSTER, 7).await.unwrap_err();
    assert!(matches!(refused, StartError::OtherCluster { .. }), "{refused}");

    let new = new_cluster();
    let group = start(&disk, new.cluster_id, new.node_id).await.unwrap();
    let mut leadership = group.leadership();
    let ready = leadership.wait_for(|now| now.ready);
    let term = tokio::time::timeout(Duration::from_secs(20), ready)
        .await
        .unwrap()
        .unwrap()
        .term;
    assert!(term > copied.position.term);
    let members: Vec<u64> = group.members().into_keys().collect();
    assert_eq!(members, [new.node_id]);
    assert_eq!(group.applied().1.digest, copied.state.digest);
    let has = |key: &str| {
        group
            .view()
            .get(Family::Account, key.as_bytes())
            .unwrap()
            .is_some()
    };
    assert!(has("k0") && has("k19") && !has("later"));

    // Indexes continue, because the keys of changes contain them.
    let committed = group.propose(put("new", "value"), term, soon()).await.unwrap();
    assert!(committed.index > copied.position.index);
    assert!(has("new"));
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_restore_is_no_node_and_can_be_repeated() {
    let cluster = Cluster::bootstrap(|_| {}).await;
    for n in 0..10 {
        cluster.write(&format!("k{n}"), "value").await;
    }
    let copied = copy_state(&cluster, cluster.leader().await.0).await;
    let new = new_cluster();
    for seed in 0..30 {
        let disk = FaultyDisk::new(seed);
        disk.configure(|faults| faults.sync_delay = Duration::from_micros(500));
        let limit = Duration::from_micros(100 * seed);
        // The restore may be complete before the limit.
        drop(tokio::time::timeout(limit, restore(&disk, &copied)).await);
        disk.crash();
        disk.configure(|faults| faults.sync_delay = Duration::ZERO);
        match restore(&disk, &copied).await {
            Ok(state) => assert_eq!(state, copied.state, "seed {seed}"),
            Err(RestoreError::InUse { node, .. }) => assert_eq!(node, new.node_id, "seed {seed}"),
            Err(error) => panic!("seed {seed}: {error}"),
        }
        let group = start(&disk, new.cluster_id, new.node_id).await.unwrap();
        assert_eq!(group.applied().1, copied.state, "seed {seed}");
        group.shutdown().await;
    }

    let disk = FaultyDisk::new(1);
    let engine: Arc<dyn Engine> = Arc::new(disk.open().unwrap());
    let mut restoration = BackupRestore::begin(engine, SHARD, "backup", 0).await.unwrap();
    restoration.add(copied.chunks[0].clone()).await.unwrap();
    drop(restoration);
    let refused = start(&disk, new.cluster_id, new.node_id).await.unwrap_err();
    assert!(matches!(refused, StartError::NotRestored), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_with_other_rows_is_not_accepted() {
    let cluster = Cluster::bootstrap(|_| {}).await;
    cluster.write("k", "value").await;
    let (node, _) = cluster.leader().await;
    let before = copy_state(&cluster, node).await;
    cluster.write("k", "other").await;
    let mut after = copy_state(&cluster, node).await;
    after.rows = before.rows;
    let error = restore(&FaultyDisk::new(1), &after).await.unwrap_err();
    assert!(matches!(error, RestoreError::Differs { .. }), "{error}");

    after.chunks.pop();
    let error = restore(&FaultyDisk::new(1), &after).await.unwrap_err();
    assert!(matches!(error, RestoreError::Damaged(_)), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_directory_of_a_node_is_left_alone() {
    let cluster = Cluster::bootstrap(|_| {}).await;
    cluster.write("k", "value").await;
    let copied = copy_state(&cluster, 1).await;
    // Node 2 may apply the write later than the other two.
    assert!(cluster.read(2, "k").await.is_some());
    let disk = cluster.nodes[&2].copy().await;
    let error = restore(&disk, &copied).await.unwrap_err();
    assert!(
        matches!(error, RestoreError::InUse { node: 2, cluster } if cluster == CLUSTER),
        "{error}"
    );
    assert!(disk.written().get(Family::Account, b"k").unwrap().is_some());
}

/// Writes a row at this time of the leader's clock.
async fn write_at(cluster: &Cluster, wall_ms: u64, key: &str) -> (u64, State) {
    let mutation = Mutation {
        writes: vec![account(key, "value")],
        ..Mutation::default()
    };
    propose_at(cluster, wall_ms, Body::Mutate(mutation)).await
}

/// Proposes a command at this time of the leader's clock.
async fn propose_at(cluster: &Cluster, wall_ms: u64, body: Body) -> (u64, State) {
    let (leader, term) = cluster.leader().await;
    let command = Command {
        epoch: ShardEpoch(1),
        wall: Millis(wall_ms),
        era: holdfast_types::Era::FIRST,
        body,
    };
    let command = EncodedCommand(command::encode(&command));
    let group = cluster.group(leader);
    let index = group.propose(command, term, soon()).await.unwrap().index;
    (index, group.state())
}

/// Restores the copy, and applies the entries of a member's log up to `until`. `ends` divides
/// the log into parts, as in an archive: the last index of each, and the digest after it if there
/// is one.
async fn replay(
    copied: &StateCopy,
    log: &AppliedLog,
    ends: &[(u64, Option<[u8; 16]>)],
    until: PointInTime,
) -> Result<ReplayOutcome, ReplayError> {
    let engine: Arc<dyn Engine> = Arc::new(FaultyDisk::new(9).open().unwrap());
    let mut restoration = BackupRestore::begin(engine, SHARD, "backup", 0).await.unwrap();
    for chunk in &copied.chunks {
        restoration.add(chunk.clone()).await.unwrap();
    }
    let restored = restoration.finish(&copied.rows).await.unwrap();
    let mut replay = Replay::begin(restored, copied.position, until)?;
    // The first part begins with entries that the copy includes. The replay must skip them.
    let mut first = copied.position.index - 1;
    for (end, digest) in ends {
        let mut part = log.read(first, usize::MAX).await.unwrap().unwrap();
        part.end_at(*end);
        first = end + 1;
        if replay.is_done() {
            break;
        }
        replay
            .add(part.previous_term(), part.stored().collect(), *digest)
            .await?;
    }
    Ok(replay.finish())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn archived_entries_lead_to_the_state_of_any_moment() {
    let cluster = Cluster::bootstrap(|_| {}).await;
    write_at(&cluster, 1_000, "a").await;
    let copied = copy_state(&cluster, cluster.leader().await.0).await;
    let (b, after_b) = write_at(&cluster, 2_000, "b").await;
    let (c, after_c) = write_at(&cluster, 3_000, "c").await;
    let (d, after_d) = write_at(&cluster, 4_000, "d").await;
    let log = cluster.group(cluster.leader().await.0).applied_log();

    // The digests are at `b` and `d`. The one at `d` also proves the state at `c`.
    let digests = [(b, Some(after_b.digest)), (d, Some(after_d.digest))];
    for (until, index, state) in [
        (
            PointInTime::Index(copied.position.index),
            copied.position.index,
            &copied.state,
        ),
        (PointInTime::Time(Millis(1_999)), b - 1, &copied.state),
        (PointInTime::Time(Millis(2_000)), b, &after_b),
        (PointInTime::Index(b), b, &after_b),
        (PointInTime::Index(c), c, &after_c),
        (PointInTime::Time(Millis(3_999)), c, &after_c),
        (PointInTime::Index(d), d, &after_d),
        (PointInTime::Newest, d, &after_d),
    ] {
        let replayed = replay(&copied, &log, &digests, until).await.unwrap();
        assert_eq!(replayed.position.index, index, "{until:?}");
        assert_eq!(replayed.restored.state(), state, "{until:?}");
        assert!(replayed.is_complete && replayed.is_proven, "{until:?}");
    }

    // No archived entry is later than this point in time, so the archive may end before it.
    let replayed = replay(&copied, &log, &digests, PointInTime::Time(Millis(4_000))).await;
    assert!(!replayed.unwrap().is_complete);
    let without = [(b, Some(after_b.digest)), (d, None)];
    let replayed = replay(&copied, &log, &without, PointInTime::Index(c))
        .await
        .unwrap();
    assert!(replayed.is_complete && !replayed.is_proven);

    let wrong = [(b, None), (d, Some(after_c.digest))];
    let refused = replay(&copied, &log, &wrong, PointInTime::Index(c)).await;
    assert!(matches!(refused, Err(ReplayError::Differs { index }) if index == d));
}

/// A command with a row that was evaluated on the state with this digest.
fn sequenced(base: [u8; 16], time: Millis) -> Body {
    let stamp = Stamp::earliest_in_first_era(time);
    let value = envelope::encode(0, stamp, b"value");
    let mut rows = BytesMut::new();
    add_row(&mut rows, Family::Account, b"sequenced", Some(&value));
    Body::Sequenced(SequencedWrites {
        base,
        stamp,
        rows: rows.freeze(),
        ..SequencedWrites::default()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_time_of_an_entry_without_effect_does_not_count() {
    let cluster = Cluster::bootstrap(|_| {}).await;
    write_at(&cluster, 1_000, "a").await;
    let copied = copy_state(&cluster, cluster.leader().await.0).await;
    let on_another_state = sequenced([7; 16], Millis(9_000));
    let (without_effect, unchanged) = propose_at(&cluster, 1_000, on_another_state).await;
    assert_eq!(unchanged, copied.state);
    let (b, after_b) = write_at(&cluster, 2_000, "b").await;
    let (c, after_c) = propose_at(&cluster, 3_000, sequenced(after_b.digest, Millis(3_000))).await;
    let (d, after_d) = write_at(&cluster, 4_000, "d").await;
    let log = cluster.group(cluster.leader().await.0).applied_log();
    for (time, index, state) in [
        (1_999, without_effect, &copied.state),
        (2_000, b, &after_b),
        (2_999, b, &after_b),
        (3_000, c, &after_c),
        (3_999, c, &after_c),
    ] {
        let until = PointInTime::Time(Millis(time));
        let replayed = replay(&copied, &log, &[(d, Some(after_d.digest))], until).await;
        let replayed = replayed.unwrap();
        assert_eq!(replayed.position.index, index, "{until:?}");
        assert_eq!(replayed.restored.state(), state, "{until:?}");
        assert!(replayed.is_complete && replayed.is_proven, "{until:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_notices_missing_entries_and_another_history() {
    let cluster = Cluster::bootstrap(|_| {}).await;
    write_at(&cluster, 1_000, "a").await;
    let mut copied = copy_state(&cluster, cluster.leader().await.0).await;
    let (b, _) = write_at(&cluster, 2_000, "b").await;
    let log = cluster.group(cluster.leader().await.0).applied_log();
    copied.position.term += 1;
    let refused = replay(&copied, &log, &[(b, None)], PointInTime::Newest).await;
    assert!(matches!(refused, Err(ReplayError::OtherHistory { .. })));
    copied.position.term -= 1;
    copied.position.index -= 2;
    let part = log.read(b, usize::MAX).await.unwrap().unwrap();
    let engine: Arc<dyn Engine> = Arc::new(FaultyDisk::new(9).open().unwrap());
    let mut restoration = BackupRestore::begin(engine, SHARD, "backup", 0).await.unwrap();
    for chunk in &copied.chunks {
        restoration.add(chunk.clone()).await.unwrap();
    }
    let restored = restoration.finish(&copied.rows).await.unwrap();
    let mut replay = Replay::begin(restored, copied.position, PointInTime::Newest).unwrap();
    let refused = replay
        .add(part.previous_term(), part.stored().collect(), None)
        .await;
    assert!(matches!(refused, Err(ReplayError::Damaged(_))));
}
