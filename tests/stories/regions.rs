//! Voters in three zones, and read replicas in another region. Zones and disks are lost under load.

use std::fs;
use std::time::{Duration, Instant};

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::load::{self, Load};
use holdfast_tests::{api, cli, pause};
use holdfast_types::REBUILD_ID_INCREMENT;
use holdfast_wire::v1;

/// The zones of the nodes 1 to 5.
const ZONES: [&str; 5] = ["a", "b", "c", "a", "b"];

/// Starts voters in the region `eu`, with these further settings.
pub(crate) async fn in_zones(nodes: u64, extra: &str) -> Cluster {
    let mut cluster = Cluster::lay_out(Options {
        nodes,
        extra: extra.to_owned(),
        ..Options::default()
    });
    for (id, zone) in cluster.founders().into_iter().zip(ZONES) {
        configure(&cluster, id, "[node]", &format!("region = 'eu'\nzone = '{zone}'"));
        cluster.spawn(id);
    }
    cluster.leader().await;
    cluster
}

/// Adds settings to a section of a node's configuration.
fn configure(cluster: &Cluster, id: u64, section: &str, settings: &str) {
    let text = fs::read_to_string(cluster.config_path(id)).unwrap();
    let text = text.replacen(section, &format!("{section}\n{settings}"), 1);
    fs::write(cluster.config_path(id), text).unwrap();
}

/// Starts a read replica in the region `us`, and waits until it has joined by itself.
pub(crate) async fn add_replica(cluster: &mut Cluster, id: u64) {
    cluster.write_config(id, false, &cluster.data_dir(id));
    configure(
        cluster,
        id,
        "[node]",
        "region = 'us'\nzone = 'd'\nread_replica = true",
    );
    let seed = cluster.peer_address(cluster.follower().await);
    configure(cluster, id, "[cluster]", &format!("join = ['{seed}']"));
    cluster.spawn(id);
    cluster.converge().await;
}

async fn eventually(what: &str, check: impl AsyncFn() -> bool) {
    let end = Instant::now() + Duration::from_secs(90);
    while !check().await {
        assert!(Instant::now() < end, "never came true: {what}");
        pause().await;
    }
}

/// The ids of the members, those with a vote first.
async fn members(cluster: &Cluster) -> [Vec<u64>; 2] {
    let shard = cluster.shard(cluster.leader().await).await.unwrap_or_default();
    let members = shard.membership.unwrap_or_default().members;
    [v1::MemberRole::Voter, v1::MemberRole::Learner].map(|role| {
        let members = members.iter().filter(|member| member.role() == role);
        members.map(|member| member.node_id).collect()
    })
}

/// Reads an account at a node. Returns the age that the node names, in milliseconds.
async fn read_stale(cluster: &Cluster, node: u64, bound: Option<Duration>) -> Result<u64, tonic::Status> {
    let stale = v1::StaleRead {
        max_staleness: bound.map(|bound| bound.try_into().unwrap()),
    };
    let get = v1::GetAccountRequest {
        consistency: Some(v1::Consistency {
            mode: Some(v1::consistency::Mode::Stale(stale)),
            ..Default::default()
        }),
        ..api::get("ada")
    };
    let mut client = api::accounts(&cluster.client_address(node)).await.unwrap();
    let answer = client
        .get_account(api::request(get, Duration::from_secs(2)))
        .await?;
    let age = answer.metadata().get("holdfast-staleness-ms").unwrap();
    Ok(age.to_str().unwrap().parse().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_zone_of_the_leader_is_lost_under_load() {
    let mut cluster = in_zones(5, "[automation]\nleader_zones = ['a']\n").await;
    add_replica(&mut cluster, 6).await;
    let leads_in_a = async |cluster: &Cluster| [1, 4].contains(&cluster.leader().await);
    eventually("zone a has the leader", async || leads_in_a(&cluster).await).await;
    let load = Load::start(&cluster, 4);
    load.progress(200).await;
    cluster.kill(1);
    cluster.kill(4);
    load.progress(200).await;
    let counters = load.stop().await;
    load::verify_everywhere(&cluster, &counters).await;

    cluster.spawn(1);
    cluster.spawn(4);
    eventually("the leader is back in zone a", async || {
        leads_in_a(&cluster).await
    })
    .await;
    load::verify(&cluster, 4, &counters).await;
    let status = cli::run(&cluster, &["cluster", "status"]).await.stdout;
    for line in [
        "region eu, zone a: voter 1, voter 4\n",
        "region us, zone d: read replica 6",
    ] {
        assert!(status.contains(line), "{status}");
    }
    assert!(!status.contains("ZONES_AT_RISK"), "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_without_waiting_for_the_timeout() {
    let slow = "[raft]\nelection_timeout_ms_min = 3000\nelection_timeout_ms_max = 6000\n";
    let mut cluster = in_zones(3, slow).await;
    let load = Load::start(&cluster, 2);
    load.progress(50).await;
    let leader = cluster.leader().await;
    cluster.converge().await;
    cluster.kill(leader);
    let successor = cluster.leader_other_than(leader).await;
    let log = cluster.log(successor);
    assert!(log.contains("the leader's process has ended"), "{log}");
    load::verify_everywhere(&cluster, &load.stop().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_gets_its_state_from_a_near_one_and_never_a_vote() {
    let mut cluster = in_zones(3, "[automation]\nvoters = 5\n[history]\nlog_entries = 1000\n").await;
    add_replica(&mut cluster, 4).await;
    let load = Load::start(&cluster, 16);
    load.progress(200).await;
    eventually("the leader has purged its log", async || {
        let admin = cluster.admin_address(cluster.leader().await);
        let mut admin = api::cluster_service(&admin).await.unwrap();
        let flushed = admin
            .trigger_snapshot(v1::TriggerSnapshotRequest::default())
            .await;
        flushed.is_ok() && cluster.shard(cluster.leader().await).await.unwrap().purged_index > 0
    })
    .await;
    add_replica(&mut cluster, 5).await;
    load::verify(&cluster, 5, &load.stop().await).await;
    let log = cluster.log(4);
    assert!(log.contains("sending a snapshot to a member"), "{log}");

    for command in ["promote", "transfer"] {
        let refused = cli::run(&cluster, &["cluster", command, "5"]).await;
        assert!(refused.stderr.contains("is a read replica"), "{}", refused.stderr);
    }
    assert_eq!(members(&cluster).await, [vec![1, 2, 3], vec![4, 5]]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_is_cut_off_serves_old_data_and_says_how_old() {
    let mut cluster = in_zones(3, "").await;
    add_replica(&mut cluster, 4).await;
    let mut replica = api::accounts(&cluster.client_address(4)).await.unwrap();
    let create = api::create("ada", "ada@example.com", &api::request_id());
    replica.create_account(create).await.unwrap();
    replica.get_account(api::get("ada")).await.unwrap();
    (1..=3).for_each(|voter| cluster.freeze(voter));
    let is_old = async || read_stale(&cluster, 4, None).await.unwrap() > 6_000;
    eventually("its state is six seconds old", is_old).await;
    read_stale(&cluster, 4, Some(Duration::from_secs(600)))
        .await
        .unwrap();
    let refused = read_stale(&cluster, 4, Some(Duration::from_secs(1))).await;
    api::assert_status(refused, tonic::Code::Unavailable, "TOO_STALE");
    let ready = api::http_get(&cluster.metrics_address(4), "/readyz").await;
    assert!(ready.ends_with("ready\n"), "{ready}");
    (1..=3).for_each(|voter| cluster.thaw(voter));
    let is_fresh = async || {
        read_stale(&cluster, 4, Some(Duration::from_secs(1)))
            .await
            .is_ok()
    };
    eventually("it follows again", is_fresh).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_empty_disks_return_while_a_majority_answers() {
    let mut cluster = in_zones(3, "[automation]\nrebuild_empty = true\n").await;
    add_replica(&mut cluster, 4).await;
    let load = Load::start(&cluster, 2);
    for round in 1..=2 {
        load.progress(50).await;
        for node in [3, 4] {
            cluster.kill(node);
            cluster.wipe(node);
            cluster.spawn(node);
        }
        let back = [
            vec![1, 2, 3 + round * REBUILD_ID_INCREMENT],
            vec![4 + round * REBUILD_ID_INCREMENT],
        ];
        eventually("both are back", async || members(&cluster).await == back).await;
    }
    let counters = load.stop().await;
    cluster.kill(3);
    cluster.spawn(3);
    cluster.converge().await;
    load::verify_everywhere(&cluster, &counters).await;

    // A second machine with the number of a running node.
    cluster.write_config(5, false, &cluster.data_dir(5));
    let text = fs::read_to_string(cluster.config_path(5)).unwrap();
    fs::write(cluster.config_path(5), text.replacen("id = 5", "id = 3", 1)).unwrap();
    configure(
        &cluster,
        5,
        "[cluster]",
        &format!("join = ['{}']", cluster.peer_address(1)),
    );
    let (status, output) = cluster.expect_refusal(5);
    assert!(
        status.code() == Some(9) && output.contains("another node with this number"),
        "{output}"
    );

    // Two of three voters. The operator finds the volume of one again.
    let kept = cluster.path().join("kept");
    [2, 3].into_iter().for_each(|node| cluster.kill(node));
    fs::rename(cluster.data_dir(2), &kept).unwrap();
    cluster.wipe(3);
    cluster.spawn(3);
    let (status, output) = cluster.expect_refusal(2);
    assert!(
        status.code() == Some(5) && output.contains("only while a majority"),
        "{output}"
    );
    assert_eq!(
        cluster.wait_stopped(3, Duration::from_secs(30)).unwrap().code(),
        Some(5)
    );
    cluster.wipe(2);
    fs::rename(&kept, cluster.data_dir(2)).unwrap();
    [2, 3].into_iter().for_each(|node| cluster.spawn(node));
    eventually("node 3 is back", async || {
        members(&cluster).await[0] == [1, 2, 3 + 3 * REBUILD_ID_INCREMENT]
    })
    .await;
    load::verify_everywhere(&cluster, &counters).await;
}
