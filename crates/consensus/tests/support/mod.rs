//! Nodes in one process, connected over loopback. Each node's simulated disk outlives the node.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_consensus::{
    ConsensusConfig, EncodedCommand, FatalSink, Group, LogWriter, PeerAddresses, ProposeError,
};
use holdfast_machine::{Body, Command, Mutation, Write};
use holdfast_storage::command;
use holdfast_storage::engine::Engine;
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{ClusterId, Family, Millis, NodeId, ShardEpoch};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::transport::server::TcpIncoming;
use uuid::Uuid;

pub(crate) const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(0xc1));

/// A deadline that is sufficient for anything that should succeed.
pub(crate) fn soon() -> Instant {
    Instant::now() + Duration::from_secs(20)
}

/// An address that no other program takes, even while its node is down. The address contains the
/// process id, and outgoing connections do not use addresses of this range.
fn fresh_address() -> SocketAddr {
    static COUNTER: AtomicU16 = AtomicU16::new(0);
    let pid = std::process::id();
    let host = Ipv4Addr::new(127, 216, (pid >> 8) as u8, pid as u8);
    SocketAddr::from((host, 7000 + COUNTER.fetch_add(1, Ordering::Relaxed)))
}

/// A command that stores one account row.
pub(crate) fn put(key: &str, value: &str) -> EncodedCommand {
    encode_mutation(Mutation {
        writes: vec![account(key, value)],
        ..Mutation::default()
    })
}

/// One account row.
pub(crate) fn account(key: &str, value: &str) -> Write {
    Write::Put {
        family: Family::Account,
        key: Bytes::copy_from_slice(key.as_bytes()),
        key_id: 0,
        body: Bytes::copy_from_slice(value.as_bytes()),
    }
}

pub(crate) fn encode_mutation(mutation: Mutation) -> EncodedCommand {
    EncodedCommand(command::encode(&Command {
        era: holdfast_types::Era::FIRST,
        epoch: ShardEpoch(1),
        wall: Millis(1_000),
        body: Body::Mutate(mutation),
    }))
}

pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) disk: FaultyDisk,
    pub(crate) addresses: PeerAddresses,
    address: SocketAddr,
    running: Option<RunningNode>,
}

struct RunningNode {
    group: Group,
    fatal: FatalSink,
    engine: Arc<dyn Engine>,
    stop: oneshot::Sender<()>,
}

/// Listens on `address` as soon as the node that had it before has closed all its connections.
async fn listen(address: SocketAddr) -> TcpIncoming {
    let until = soon();
    loop {
        match TcpIncoming::bind(address) {
            Ok(incoming) => return incoming.with_nodelay(Some(true)),
            Err(error) => assert!(Instant::now() < until, "cannot listen on {address}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

impl Node {
    pub(crate) fn new(id: NodeId) -> Self {
        let address = fresh_address();
        let addresses = PeerAddresses {
            peer: address.to_string(),
            client: format!("client-{id}"),
            admin: format!("admin-{id}"),
            directory: None,
        };
        Node {
            id,
            disk: FaultyDisk::new(id),
            addresses,
            address,
            running: None,
        }
    }

    /// Starts or restarts the node with the data on its disk.
    pub(crate) async fn start(&mut self, adjust: impl FnOnce(&mut ConsensusConfig)) {
        let mut config = ConsensusConfig::new(CLUSTER, self.id);
        adjust(&mut config);
        let fatal = FatalSink::new();
        let engine: Arc<dyn Engine> = Arc::new(self.disk.open().unwrap());
        let writer = LogWriter::start(engine.clone(), fatal.clone());
        let group = Group::start(config, engine.clone(), writer, fatal.clone())
            .await
            .unwrap();
        let (stop, stopped) = oneshot::channel();
        let server = tonic::transport::Server::builder().add_service(group.peer_service());
        let incoming = listen(self.address).await;
        tokio::spawn(async move {
            server
                .serve_with_incoming_shutdown(incoming, async {
                    drop(stopped.await);
                })
                .await
                .unwrap();
        });
        self.running = Some(RunningNode {
            group,
            fatal,
            engine,
            stop,
        });
    }

    pub(crate) fn group(&self) -> &Group {
        &self.running.as_ref().expect("the node runs").group
    }

    /// The addresses and the directory with which this running node joins.
    pub(crate) fn joining_addresses(&self) -> PeerAddresses {
        PeerAddresses {
            directory: Some(self.group().directory()),
            ..self.addresses.clone()
        }
    }

    pub(crate) fn engine(&self) -> Arc<dyn Engine> {
        self.running.as_ref().expect("the node runs").engine.clone()
    }

    pub(crate) fn fatal(&self) -> &FatalSink {
        &self.running.as_ref().expect("the node runs").fatal
    }

    /// Copies the directory as it is now.
    pub(crate) async fn copy(&self) -> FaultyDisk {
        let engine = &self.running.as_ref().expect("the node runs").engine;
        let directory = std::path::Path::new("copy");
        engine.checkpoint(directory).await.unwrap();
        self.disk.restore_checkpoint(directory, self.id + 100).unwrap()
    }

    /// Cuts the power. Unsynced data may be lost.
    pub(crate) async fn crash(&mut self) {
        if let Some(running) = self.running.take() {
            self.disk.crash();
            drop(running.stop);
            running.group.shutdown().await;
        }
    }
}

pub(crate) struct Cluster {
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    adjust: fn(&mut ConsensusConfig),
}

impl Cluster {
    /// Bootstraps a cluster of three nodes.
    pub(crate) async fn bootstrap(adjust: fn(&mut ConsensusConfig)) -> Self {
        let mut cluster = Cluster {
            nodes: (1..=3).map(|id| (id, Node::new(id))).collect(),
            adjust,
        };
        for id in 1..=3 {
            cluster.start(id).await;
        }
        let members: BTreeMap<_, _> = cluster
            .nodes
            .iter()
            .map(|(id, node)| (*id, node.joining_addresses()))
            .collect();
        for node in cluster.nodes.values() {
            // All nodes may bootstrap the cluster with the same members. Nodes that are late get an
            // error, which does not matter.
            drop(node.group().initialize(members.clone()).await);
        }
        cluster
    }

    pub(crate) async fn start(&mut self, id: NodeId) {
        let adjust = self.adjust;
        self.nodes.get_mut(&id).unwrap().start(adjust).await;
    }

    pub(crate) async fn crash(&mut self, id: NodeId) {
        self.nodes.get_mut(&id).unwrap().crash().await;
    }

    pub(crate) fn group(&self, id: NodeId) -> &Group {
        self.nodes[&id].group()
    }

    /// Waits for a leader that is ready to propose.
    pub(crate) async fn leader(&self) -> (NodeId, u64) {
        let until = soon();
        loop {
            for (id, node) in &self.nodes {
                if let Some(running) = &node.running {
                    let leadership = *running.group.leadership().borrow();
                    if leadership.ready {
                        return (*id, leadership.term);
                    }
                }
            }
            assert!(Instant::now() < until, "no leader");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Writes a row, and retries until it is committed. So the write may be applied twice.
    pub(crate) async fn write(&self, key: &str, value: &str) -> u64 {
        let until = soon();
        loop {
            let (leader, term) = self.leader().await;
            let deadline = Instant::now() + Duration::from_secs(2);
            match self.group(leader).propose(put(key, value), term, deadline).await {
                Ok(committed) => return committed.index,
                Err(ProposeError::NotAppended { .. } | ProposeError::Unknown { .. }) => {
                    assert!(Instant::now() < until, "no progress");
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        }
    }

    /// The row, read with a linearizable read on this node.
    pub(crate) async fn read(&self, id: NodeId, key: &str) -> Option<String> {
        let group = self.group(id);
        group.read_barrier(soon()).await.unwrap();
        let row = group.view().get(Family::Account, key.as_bytes()).unwrap()?;
        let body = holdfast_machine::envelope::decode(&row).unwrap().body;
        Some(String::from_utf8(body.to_vec()).unwrap())
    }

    /// Waits until all running nodes have applied the same index, and checks that their states are
    /// equal.
    pub(crate) async fn assert_states_equal(&self) {
        let index = {
            let (leader, _) = self.leader().await;
            self.group(leader).read_barrier(soon()).await.unwrap().index
        };
        let mut states = Vec::new();
        for (id, node) in &self.nodes {
            if let Some(running) = &node.running {
                running.group.wait_applied(index, soon()).await.unwrap();
                states.push((*id, running.group.state()));
            }
        }
        for (id, state) in &states {
            assert_eq!(state, &states[0].1, "node {id} differs from node {}", states[0].0);
        }
    }
}
