//! The groups of one node share an engine and a log writer, and a failure stops all of them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_consensus::{
    ConsensusConfig, EncodedCommand, FatalSink, FlushError, Group, InitializeError, LogWriter, PeerAddresses,
};
use holdfast_machine::{Body, Command, Mutation, Write};
use holdfast_storage::command;
use holdfast_storage::engine::{Batch, Engine, EngineError, Seq, Usage, View, WriteStallState};
use holdfast_storage::kept::KeptViews;
use holdfast_storage::rewriting::ErasureCompactor;
use holdfast_storage::staging::TableStaging;
use holdfast_storage_testing::faulty::{FaultyDisk, FaultyEngine};
use holdfast_types::{ClusterId, Family, Millis, ShardEpoch, ShardId};
use tokio::time::Instant;
use uuid::Uuid;

/// An engine that counts syncs. On request, reading from it panics, which simulates a bug in one of
/// Raft's tasks.
#[derive(Debug)]
struct CountingEngine {
    engine: FaultyEngine,
    syncs: AtomicU64,
    panic: AtomicBool,
}

#[async_trait]
impl Engine for CountingEngine {
    fn write(&self, batch: Batch) -> Result<Seq, EngineError> {
        self.engine.write(batch)
    }

    async fn sync(&self) -> Result<Seq, EngineError> {
        self.syncs.fetch_add(1, Ordering::SeqCst);
        self.engine.sync().await
    }

    async fn flush(&self) -> Result<Seq, EngineError> {
        self.engine.flush().await
    }

    fn view(&self) -> Box<dyn View> {
        assert!(!self.panic.load(Ordering::SeqCst), "a defect");
        self.engine.view()
    }

    fn staging(&self) -> &dyn TableStaging {
        self.engine.staging()
    }

    fn rewriting(&self) -> &dyn ErasureCompactor {
        self.engine.rewriting()
    }

    fn kept_views(&self) -> &dyn KeptViews {
        self.engine.kept_views()
    }

    async fn checkpoint(&self, directory: &Path) -> Result<(), EngineError> {
        self.engine.checkpoint(directory).await
    }

    fn condemn(&self, message: String) -> EngineError {
        self.engine.condemn(message)
    }

    fn usage(&self) -> Result<Usage, EngineError> {
        self.engine.usage()
    }

    fn stall(&self) -> WriteStallState {
        self.engine.stall()
    }
}

/// A node with several Raft groups, one for each shard. The node is the only member of each group.
struct Node {
    disk: FaultyDisk,
    engine: Arc<CountingEngine>,
    fatal: FatalSink,
    groups: Vec<Group>,
}

impl Node {
    async fn start(shards: std::ops::Range<u32>) -> Self {
        let disk = FaultyDisk::new(1);
        let engine = Arc::new(CountingEngine {
            engine: disk.open().unwrap(),
            syncs: AtomicU64::new(0),
            panic: AtomicBool::new(false),
        });
        let fatal = FatalSink::new();
        let writer = LogWriter::start(engine.clone(), fatal.clone());
        let mut groups = Vec::new();
        for shard in shards {
            let config = ConsensusConfig {
                shard: ShardId(shard),
                ..ConsensusConfig::new(ClusterId(Uuid::from_u128(1)), 1)
            };
            let group = Group::start(config, engine.clone(), writer.clone(), fatal.clone())
                .await
                .unwrap();
            let addresses = PeerAddresses {
                peer: "127.0.0.1:1".into(),
                ..PeerAddresses::default()
            };
            group.initialize(BTreeMap::from([(1, addresses)])).await.unwrap();
            let mut leadership = group.leadership();
            leadership.wait_for(|now| now.ready).await.unwrap();
            groups.push(group);
        }
        Node {
            disk,
            engine,
            fatal,
            groups,
        }
    }

    /// Proposes a row. The returned task waits for the result, and returns whether the row was
    /// committed.
    fn put(&self, group: usize, key: &str) -> tokio::task::JoinHandle<bool> {
        let write = Write::Put {
            family: Family::Account,
            key: Bytes::copy_from_slice(key.as_bytes()),
            key_id: 0,
            body: Bytes::from_static(b"v"),
        };
        let body = Body::Mutate(Mutation {
            writes: vec![write],
            ..Mutation::default()
        });
        let command = EncodedCommand(command::encode(&Command {
            era: holdfast_types::Era::FIRST,
            epoch: ShardEpoch(1),
            wall: Millis(1),
            body,
        }));
        let group = self.groups[group].clone();
        let term = group.leadership().borrow().term;
        let deadline = Instant::now() + Duration::from_secs(20);
        tokio::spawn(async move { group.propose(command, term, deadline).await.is_ok() })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_groups_share_a_writer_and_its_syncs() {
    let node = Node::start(0..2).await;
    node.disk.configure(|faults| faults.sync_stalled = true);
    let before = node.engine.syncs.load(Ordering::SeqCst);
    let mut proposals = vec![node.put(0, "first")];
    while node.engine.syncs.load(Ordering::SeqCst) == before {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for n in 0..10 {
        for group in 0..2 {
            proposals.push(node.put(group, &format!("row {n} of group {group}")));
        }
    }
    // After this sleep, all proposals wait for the log writer, even if the machine pauses for half
    // a second.
    tokio::time::sleep(Duration::from_millis(800)).await;
    assert!(
        node.groups
            .iter()
            .all(|group| group.status().sync_age_ms.is_some()),
        "both groups must report the sync that hangs"
    );
    node.disk.configure(|faults| faults.sync_stalled = false);
    for proposal in proposals {
        assert!(proposal.await.unwrap());
    }
    assert_eq!(
        node.engine.syncs.load(Ordering::SeqCst) - before,
        2,
        "one for the first entry, one for all that waited behind it"
    );
    let rows = node.groups[0].view();
    for group in 0..2 {
        let key = format!("row 9 of group {group}");
        assert!(
            rows.get(Family::Account, key.as_bytes()).unwrap().is_some(),
            "{key}"
        );
    }
    // A failed sync stops both groups.
    node.disk.configure(|faults| faults.fail_next_sync = true);
    assert!(!node.put(0, "lost").await.unwrap());
    assert!(node.fatal.wait().await.contains("Raft log"));
    assert!(node.groups.iter().all(|group| group.status().fatal.is_some()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_is_initialized_only_once() {
    let node = Node::start(0..1).await;
    let address = PeerAddresses {
        peer: "127.0.0.1:2".into(),
        ..PeerAddresses::default()
    };
    let again = node.groups[0].initialize(BTreeMap::from([(7, address)])).await;
    assert!(
        matches!(again, Err(InitializeError::AlreadyInitialized)),
        "{again:?}"
    );
    assert_eq!(node.groups[0].members().keys().collect::<Vec<_>>(), [&1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_in_raft_is_fatal() {
    let node = Node::start(0..1).await;
    assert_eq!(node.fatal.reason(), None);
    node.engine.panic.store(true, Ordering::SeqCst);
    drop(node.put(0, "row"));
    let reason = tokio::time::timeout(Duration::from_secs(10), node.fatal.wait())
        .await
        .unwrap();
    assert!(reason.contains("raft panicked (a defect)"), "{reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_requested_flush_covers_everything_applied_before_it() {
    let node = Node::start(0..1).await;
    let group = &node.groups[0];
    // Each flush must return its own result, not that of the flush before.
    for n in 0..20 {
        assert!(node.put(0, &format!("row {n}")).await.unwrap());
        let applied = group.applied_index();
        let deadline = Instant::now() + Duration::from_secs(20);
        let flushed = group.trigger_snapshot(deadline).await.unwrap();
        assert!(flushed >= applied, "{flushed} < {applied}");
        assert_eq!(group.status().snapshot.map(|at| at.index), Some(flushed));
    }

    assert!(node.put(0, "one more").await.unwrap());
    let flushed = group.applied_index() - 1;
    node.disk.configure(|faults| faults.sync_stalled = true);
    let deadline = Instant::now() + Duration::from_millis(300);
    let late = group.trigger_snapshot(deadline).await;
    let wanted = flushed + 1;
    assert_eq!(late, Err(FlushError::Timeout { wanted, flushed }));
    node.disk.configure(|faults| faults.sync_stalled = false);
    let deadline = Instant::now() + Duration::from_secs(20);
    assert!(group.trigger_snapshot(deadline).await.unwrap() >= wanted);
}
