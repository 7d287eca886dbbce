//! Members that answer heartbeats, but lack data, a vote or bandwidth, or cannot call the leader.

mod expiry;

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_proxy::Proxy;
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_wire::v1;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::common::json::Api;
use crate::common::{Cluster, eventually, fresh_address, http};
use crate::items::item;

const REALM: &str = "realms/default";
const ANN: &str = "realms/default/accounts/ann";
const REPLICA: u64 = 4;
/// Four Mbit/s, in bytes per second.
const FOUR_MBIT: u32 = 500_000;

/// Three voters with the account `ann`, and a read replica that has not started.
struct ProxiedCluster {
    cluster: Cluster,
    /// A proxy in front of each peer port. A node's outgoing connections do not pass its own proxy.
    links: BTreeMap<u64, Proxy>,
}

impl ProxiedCluster {
    async fn new() -> Self {
        let (mut cluster, mut links) = (Cluster::new(4), BTreeMap::new());
        for id in 1..=4 {
            let (config, votes) = (cluster.configs.get_mut(&id).unwrap(), id != REPLICA);
            let hidden = fresh_address();
            let known = config.listen.peer.replace(hidden).unwrap();
            links.insert(id, Proxy::between(known, hidden.to_string()).await);
            config.cluster.initial_members.truncate(if votes { 3 } else { 0 });
            config.node.read_replica = !votes;
            if votes {
                cluster.start(id).await;
            }
        }
        cluster.wait_ready().await;
        let api = Api::of(&cluster, 1);
        api.set_rule(REALM, "collections", json!({ "notes": {} })).await;
        api.account(REALM, "ann").await;
        ProxiedCluster { cluster, links }
    }

    async fn with_replica() -> Self {
        let mut world = ProxiedCluster::new().await;
        world.add_learner().await;
        world.wait_until_ready(REPLICA).await;
        world
    }

    fn leader(&self) -> u64 {
        self.cluster.leader().unwrap()
    }

    fn api(&self) -> Api {
        Api::of(&self.cluster, self.leader())
    }

    async fn add_learner(&mut self) {
        self.cluster.start(REPLICA).await;
        let (own, peer) = (self.cluster.addresses(REPLICA), self.links[&REPLICA].address);
        let addresses = json!({ "peer": peer.to_string(), "client": own.client, "admin": own.admin });
        self.api()
            .ok("AddLearner", json!({ "nodeId": REPLICA, "addresses": addresses }))
            .await;
    }

    /// Adds 60 kB to the log, this many times. Returns the last log index.
    async fn grow_log(&self, times: u32) -> u64 {
        // With debug assertions, an entry has each row twice.
        let value = json!("x".repeat(if cfg!(debug_assertions) { 30_000 } else { 60_000 }));
        let (api, put) = (
            self.api(),
            json!({ "name": item(ANN, "notes/large"), "json": value.to_string() }),
        );
        for _ in 0..times {
            api.ok("PutItem", put.clone()).await;
        }
        self.applied(self.leader())
    }

    fn applied(&self, id: u64) -> u64 {
        self.cluster.nodes[&id].group().applied_index()
    }

    async fn readiness(&self, id: u64) -> String {
        let connection = TcpStream::connect(self.cluster.configs[&id].listen_metrics()).await;
        let answer = http::send_request(connection.unwrap(), "GET /readyz", &[], &[]).await;
        String::from_utf8(answer.body).unwrap().trim().to_owned()
    }

    async fn wait_until_ready(&self, id: u64) {
        eventually("the node is ready", || async {
            self.readiness(id).await == "ready"
        })
        .await;
    }

    /// The messages of a node's alarms of one kind.
    async fn alarms(&self, id: u64, kind: v1::AlarmKind) -> String {
        let status = self
            .cluster
            .cluster(id)
            .get_status(v1::GetStatusRequest::default())
            .await;
        let alarms = status.unwrap().into_inner().node.unwrap().alarms.into_iter();
        alarms
            .filter(|alarm| alarm.kind() == kind)
            .map(|alarm| alarm.message)
            .collect()
    }

    async fn restart_empty(&mut self, id: u64) {
        self.cluster.stop(id).await;
        self.cluster.disks.insert(id, FaultyDisk::new(10 + id));
        self.cluster
            .configs
            .get_mut(&id)
            .unwrap()
            .automation
            .rebuild_empty = true;
        self.cluster.start(id).await;
    }

    fn is_voter(&self, id: u64) -> bool {
        let status = self.cluster.nodes[&id].group().status();
        matches!(&status.voter_sets[..], [voters] if voters.contains(&status.node_id))
    }

    /// Starts the replica behind a slow link. It must apply `index` within `seconds`.
    async fn assert_catches_up(&mut self, index: u64, rate: u32, seconds: u64) {
        self.links[&REPLICA].limit(rate);
        self.cluster.start(REPLICA).await;
        let (began, group) = (Instant::now(), self.cluster.nodes[&REPLICA].group());
        let waited = group
            .wait_applied(index, began + Duration::from_secs(seconds))
            .await;
        println!(
            "entry {} of {index} after {:?}",
            group.applied_index(),
            began.elapsed()
        );
        waited.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_link_takes_at_most_twice_the_time_of_the_bytes() {
    let mut world = ProxiedCluster::with_replica().await;
    for (times, rate, seconds) in [(50, FOUR_MBIT, 12), (15, FOUR_MBIT / 4, 14)] {
        world.cluster.stop(REPLICA).await;
        let index = world.grow_log(times).await;
        world.assert_catches_up(index, rate, seconds).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_sends_only_the_entries_that_a_member_lacks() {
    let mut world = ProxiedCluster::with_replica().await;
    let held = world.grow_log(60).await;
    eventually("it is replicated", || async { world.applied(REPLICA) >= held }).await;
    world.cluster.stop(REPLICA).await;
    let index = world.grow_log(17).await;
    world.api().ok("TransferLeadership", json!({})).await;
    world.assert_catches_up(index, FOUR_MBIT, 4).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_replica_is_ready_only_with_its_data() {
    let mut world = ProxiedCluster::new().await;
    let index = world.grow_log(25).await;
    world.links[&REPLICA].limit(FOUR_MBIT);
    world.add_learner().await;
    world.wait_until_ready(REPLICA).await;
    assert!(world.applied(REPLICA) >= index);
}

#[tokio::test(start_paused = true)]
async fn a_rebuilt_voter_is_ready_only_with_its_vote() {
    let mut world = ProxiedCluster::new().await;
    for id in 1..=3 {
        world.restart_empty(id).await;
        world.wait_until_ready(id).await;
        assert!(world.is_voter(id), "node {id}");
    }
}

/// A rolling update that waited for this node would never bring the new setting to the leader.
#[tokio::test(start_paused = true)]
async fn a_spare_does_not_wait_for_a_vote_that_the_leader_will_not_give() {
    let mut world = ProxiedCluster::new().await;
    let config = world.cluster.configs.get_mut(&REPLICA).unwrap();
    (config.node.read_replica, config.automation.voters) = (false, 5);
    world.add_learner().await;
    world.wait_until_ready(REPLICA).await;
    assert!(!world.is_voter(REPLICA));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_no_voter_can_call_hands_over() {
    let world = ProxiedCluster::new().await;
    let (old, follower) = (world.leader(), world.cluster.follower());
    world.links[&old].block();
    sleep(Duration::from_secs(12)).await;
    // The old leader may not know of its successor.
    let new = world.cluster.nodes[&follower].group().confirmed_leader().unwrap();
    assert_ne!(new, old);
    Api::of(&world.cluster, follower).account(REALM, "bob").await;
    let (address, lags) = (world.links[&old].address.to_string(), v1::AlarmKind::MemberLags);
    eventually("the alarm names the address", || async {
        world.alarms(new, lags).await.contains(&address)
    })
    .await;
    eventually("clients leave the old leader", || async {
        world.readiness(old).await != "ready"
    })
    .await;
    assert_eq!(world.alarms(old, lags).await, "");
    world.links[&old].release();
    world.wait_until_ready(old).await;
}

#[tokio::test(start_paused = true)]
async fn such_a_leader_stays_if_no_other_voter_would_have_a_quorum() {
    let mut world = ProxiedCluster::new().await;
    let leader = world.leader();
    world.cluster.stop(world.cluster.follower()).await;
    world.links[&leader].block();
    sleep(Duration::from_secs(12)).await;
    Api::of(&world.cluster, leader).account(REALM, "bob").await;
    let alarm = world
        .alarms(world.cluster.follower(), v1::AlarmKind::NoLeader)
        .await;
    assert!(
        alarm.contains(&world.links[&leader].address.to_string()),
        "{alarm}"
    );
}

#[tokio::test(start_paused = true)]
async fn rebuilt_voters_tell_a_replica_of_its_removal() {
    let mut world = ProxiedCluster::with_replica().await;
    world.cluster.stop(REPLICA).await;
    world.api().ok("RemoveMember", json!({ "nodeId": REPLICA })).await;
    for id in 1..=3 {
        world.restart_empty(id).await;
        eventually("the node votes again", || async { world.is_voter(id) }).await;
    }
    world.cluster.start(REPLICA).await;
    let stopped = timeout(Duration::from_secs(5), world.cluster.nodes[&REPLICA].wait_fatal());
    assert!(stopped.await.unwrap().contains("removed"));
}
