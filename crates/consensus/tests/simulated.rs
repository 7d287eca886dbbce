//! A Raft group in the simulator: elections, a killed leader, a power failure, and an exact
//! repetition of the run. Also measures, in simulated time, how long a member lags after an
//! absence.
#![cfg(madsim)]
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use holdfast_consensus::{ConsensusConfig, EncodedCommand, FatalSink, Group, LogWriter, PeerAddresses};
use holdfast_machine::{Body, Command, Mutation, State, Write};
use holdfast_storage::command;
use holdfast_storage::engine::Engine;
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{ClusterId, Family, Millis, NodeId, ShardEpoch};
use madsim::rand::{Rng, thread_rng};
use madsim::runtime::{Handle, NodeHandle, Runtime};
use tokio::time::Instant;
use uuid::Uuid;

struct Member {
    node: NodeHandle,
    disk: FaultyDisk,
    group: Arc<Mutex<Option<Group>>>,
}

fn address(id: NodeId) -> SocketAddr {
    format!("10.0.0.{id}:7000").parse().unwrap()
}

fn member(id: NodeId, members: BTreeMap<NodeId, PeerAddresses>) -> Member {
    let disk = FaultyDisk::new(id);
    let group: Arc<Mutex<Option<Group>>> = Arc::default();
    let (its_disk, its_group) = (disk.clone(), group.clone());
    let node = Handle::current()
        .create_node()
        .name(format!("node-{id}"))
        .ip(address(id).ip())
        .init(move || {
            let (disk, slot, members) = (its_disk.clone(), its_group.clone(), members.clone());
            async move {
                let engine: Arc<dyn Engine> = Arc::new(disk.open().unwrap());
                let fatal = FatalSink::new();
                let writer = LogWriter::start(engine.clone(), fatal.clone());
                let config = ConsensusConfig::new(ClusterId(Uuid::from_u128(1)), id);
                let group = Group::start(config, engine, writer, fatal).await.unwrap();
                *slot.lock().unwrap() = Some(group.clone());
                let founder = group.clone();
                tokio::spawn(async move { drop(founder.initialize(members).await) });
                let server = tonic::transport::Server::builder().add_service(group.peer_service());
                server.serve(address(id)).await.unwrap();
            }
        })
        .build();
    Member { node, disk, group }
}

fn put(n: u64) -> EncodedCommand {
    let write = Write::Put {
        family: Family::Account,
        key: Bytes::copy_from_slice(&n.to_be_bytes()),
        key_id: 0,
        body: Bytes::from_static(b"v"),
    };
    let body = Body::Mutate(Mutation {
        writes: vec![write],
        ..Mutation::default()
    });
    EncodedCommand(command::encode(&Command {
        era: holdfast_types::Era::FIRST,
        epoch: ShardEpoch(1),
        wall: Millis(1),
        body,
    }))
}

async fn leader(members: &BTreeMap<NodeId, Member>, except: Option<NodeId>) -> (NodeId, Group, u64) {
    loop {
        for (id, member) in members {
            let group = member.group.lock().unwrap().clone();
            if let Some(group) = group
                && Some(*id) != except
            {
                let leadership = *group.leadership().borrow();
                if leadership.ready {
                    return (*id, group, leadership.term);
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Proposes `range` one by one, and retries each until it is committed. Returns the log indexes.
async fn commit_rows(
    members: &BTreeMap<NodeId, Member>,
    except: Option<NodeId>,
    range: std::ops::Range<u64>,
) -> Vec<u64> {
    let mut indexes = Vec::new();
    for n in range {
        loop {
            let (_, group, term) = leader(members, except).await;
            let deadline = Instant::now() + Duration::from_secs(1);
            if let Ok(committed) = group.propose(put(n), term, deadline).await {
                indexes.push(committed.index);
                break;
            }
            // A leader without a quorum refuses at once, and simulated time must pass.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    indexes
}

fn start_members(count: u64) -> BTreeMap<NodeId, Member> {
    let addresses: BTreeMap<_, _> = (1..=count)
        .map(|id| {
            (
                id,
                PeerAddresses {
                    peer: address(id).to_string(),
                    ..PeerAddresses::default()
                },
            )
        })
        .collect();
    (1..=count)
        .map(|id| (id, member(id, addresses.clone())))
        .collect()
}

/// Cuts the power of a member.
fn crash(member: &Member) {
    Handle::current().kill(member.node.id());
    *member.group.lock().unwrap() = None;
    member.disk.crash();
}

/// Waits until a restarted member runs.
async fn wait_running(member: &Member) -> Group {
    loop {
        if let Some(group) = member.group.lock().unwrap().clone() {
            return group;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn run_failures() -> (Vec<u64>, State) {
    let members = start_members(3);
    let mut indexes = commit_rows(&members, None, 0..30).await;

    let (first, _, _) = leader(&members, None).await;
    crash(&members[&first]);
    indexes.extend(commit_rows(&members, Some(first), 30..60).await);
    Handle::current().restart(members[&first].node.id());
    indexes.extend(commit_rows(&members, None, 60..90).await);

    let (_, group, _) = leader(&members, None).await;
    let deadline = Instant::now() + Duration::from_secs(30);
    let point = group.read_barrier(deadline).await.unwrap();
    let mut states = Vec::new();
    for member in members.values() {
        let group = wait_running(member).await;
        group.wait_applied(point.index, deadline).await.unwrap();
        group.read_barrier(deadline).await.unwrap();
        let (state, view) = (group.state(), group.view());
        for n in 0..90_u64 {
            assert!(
                view.get(Family::Account, &n.to_be_bytes()).unwrap().is_some(),
                "{n} was acknowledged"
            );
        }
        states.push(state);
    }
    assert_eq!(states[0], states[1]);
    assert_eq!(states[0], states[2]);
    (indexes, states.remove(0))
}

/// How long a follower lags after an absence, for absences of many lengths.
async fn measure_absence_lags() -> Vec<Duration> {
    let members = start_members(3);
    commit_rows(&members, None, 0..10).await;
    let (leading, ..) = leader(&members, None).await;
    let follower = &members[&(leading % 3 + 1)];
    let mut lags = Vec::new();
    for away in (1..=12).map(|n| Duration::from_millis(270) * n) {
        crash(follower);
        let since = Instant::now();
        while since.elapsed() < away {
            commit_rows(&members, None, 10..11).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Handle::current().restart(follower.node.id());
        let group = wait_running(follower).await;
        let back = Instant::now();
        let index = commit_rows(&members, None, 11..12).await[0];
        let deadline = back + Duration::from_secs(30);
        group.wait_applied(index, deadline).await.unwrap();
        lags.push(back.elapsed());
    }
    assert_eq!(
        leader(&members, None).await.0,
        leading,
        "another node was elected"
    );
    lags
}

/// Hands over leadership several times while clients read, and returns the longest time that a read
/// took.
async fn measure_handovers() -> Duration {
    let members = start_members(3);
    commit_rows(&members, None, 0..10).await;
    let longest = Arc::new(Mutex::new(Duration::ZERO));
    for _ in 0..20 {
        let (_, group, _) = leader(&members, None).await;
        let until = Instant::now() + Duration::from_secs(2);
        let readers: Vec<_> = (0..8)
            .map(|_| {
                let (group, longest) = (group.clone(), longest.clone());
                tokio::spawn(async move {
                    while Instant::now() < until {
                        let began = Instant::now();
                        group.read_barrier(until + Duration::from_secs(30)).await.unwrap();
                        let mut longest = longest.lock().unwrap();
                        *longest = longest.max(began.elapsed());
                    }
                })
            })
            .collect();
        tokio::time::sleep(Duration::from_millis(200)).await;
        group.transfer_leadership(None, &[], until).await.unwrap();
        for reader in readers {
            reader.await.unwrap();
        }
    }
    *longest.lock().unwrap()
}

/// Lets each of five voters run only in short bursts, as a limit on its CPU time does. Returns by
/// how much the term rises in a minute.
async fn count_starved_terms() -> u64 {
    let members = start_members(5);
    commit_rows(&members, None, 0..10).await;
    let (_, _, first_term) = leader(&members, None).await;
    let until = Instant::now() + Duration::from_secs(60);
    let throttle = |member: &Member| {
        let node = member.node.id();
        tokio::spawn(async move {
            while Instant::now() < until {
                let stall = Duration::from_millis(thread_rng().gen_range(300..600));
                Handle::current().pause(node);
                tokio::time::sleep(stall).await;
                Handle::current().resume(node);
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        })
    };
    for throttled in members.values().map(throttle).collect::<Vec<_>>() {
        throttled.await.unwrap();
    }
    commit_rows(&members, None, 10..11).await;
    leader(&members, None).await.2 - first_term
}

/// A process can run only one simulation. The environment variable `MADSIM_TEST_SEED` may choose
/// its seed.
fn simulation() -> (u64, Runtime) {
    let seed = std::env::var("MADSIM_TEST_SEED")
        .ok()
        .and_then(|seed| seed.parse().ok())
        .unwrap_or(1);
    let mut runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
    runtime.set_time_limit(Duration::from_secs(600));
    (seed, runtime)
}

#[test]
fn a_simulated_cluster_survives_its_leader() {
    let (seed, runtime) = simulation();
    let (indexes, state) = runtime.block_on(run_failures());
    println!("seed {seed}: {indexes:?} {:?}", state.digest);
}

#[test]
fn readers_do_not_wait_for_a_leader_that_hands_over() {
    let (seed, runtime) = simulation();
    let longest = runtime.block_on(measure_handovers());
    println!("seed {seed}: {longest:?}");
    assert!(longest < Duration::from_millis(300), "{longest:?}");
}

#[test]
fn a_returning_member_does_not_wait_for_the_end_of_a_pause() {
    let (seed, runtime) = simulation();
    let lags = runtime.block_on(measure_absence_lags());
    println!("seed {seed}: {lags:?}");
    // Two heartbeats, plus the time for the messages.
    let most = Duration::from_millis(250);
    assert!(lags.iter().all(|lag| *lag < most), "{lags:?}");
}

#[test]
fn voters_that_are_short_of_cpu_time_keep_their_leader() {
    let (seed, runtime) = simulation();
    let elections = runtime.block_on(count_starved_terms());
    assert_eq!(elections, 0, "seed {seed}");
}
