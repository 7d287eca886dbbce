//! The data of a node is damaged. If its operator allows it, the node begins again without data and
//! gets the state from the others. Otherwise it stays down until it is replaced.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use holdfast_tests::cli;
use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::load::{self, Load};
use holdfast_tests::pause;
use holdfast_wire::v1;

use crate::failures::{damage_tables, only_error};

/// This is added to the id of a node that begins again.
const STEP: u64 = 1_000_000;
/// The nodes may begin again, and find damage within seconds.
const ALLOWED: &str = "[automation]\nrebuild_damaged = true\nscrub_interval_s = 5\n";

/// Damage that is found when the node starts.
fn damage(data: &Path) {
    fs::remove_file(data.join("db/CURRENT")).unwrap();
}

async fn voters(cluster: &Cluster) -> Vec<u64> {
    let leader = cluster.leader().await;
    let members = cluster.shard(leader).await.and_then(|shard| shard.membership);
    let members = members.unwrap_or_default().members;
    members
        .iter()
        .filter(|member| member.role() == v1::MemberRole::Voter)
        .map(|member| member.node_id)
        .collect()
}

/// Waits until the node at the addresses of node `node` votes under the id `id`, in place of the
/// node that it was. Restarts it after exit code 5, as systemd does.
async fn votes_again(cluster: &mut Cluster, node: u64, id: u64) {
    let end = Instant::now() + Duration::from_secs(90);
    loop {
        let voters = voters(cluster).await;
        if voters.contains(&id) && voters.len() == 3 {
            return;
        }
        assert!(Instant::now() < end, "{voters:?}\n{}", cluster.log(node));
        if let Some(status) = cluster.wait_stopped(node, Duration::from_millis(200)) {
            assert_eq!(status.code(), Some(5), "{}", cluster.log(node));
            cluster.spawn(node);
        }
    }
}

/// Waits until two nodes have applied the same log, and compares their states.
async fn have_equal_states(cluster: &Cluster, one: u64, other: u64) {
    let end = Instant::now() + Duration::from_secs(30);
    loop {
        let (one, other) = (cluster.shard(one).await, cluster.shard(other).await);
        if let (Some(one), Some(other)) = (one, other)
            && one.applied_index == other.applied_index
        {
            assert_eq!(one.state_digest, other.state_digest);
            return;
        }
        assert!(Instant::now() < end, "the nodes were never at the same log entry");
        pause().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_damaged_data_is_rebuilt_under_load() {
    let options = Options {
        extra: ALLOWED.to_owned(),
        ..Options::default()
    };
    let mut cluster = Cluster::start_with(options).await;
    let load = Load::start(&cluster, 8);
    load.progress(300).await;
    let node = cluster.follower().await;
    let data = cluster.data_dir(node);
    // At start, RocksDB writes the contents of its write-ahead log to SST files.
    cluster.kill(node);
    cluster.spawn(node);
    cluster.applied(node, 1).await;
    cluster.kill(node);
    damage_tables(&data);
    cluster.spawn(node);
    votes_again(&mut cluster, node, node + STEP).await;
    load.progress(100).await;
    let counters = load.stop().await;
    cluster.converge().await;
    load::verify_everywhere(&cluster, &counters).await;
    have_equal_states(&cluster, node, node % 3 + 1).await;
    let output = cli::run(&cluster, &["cluster", "status"]).await;
    let alarm = format!("ALARM node {}: NODE_REBUILT", node + STEP);
    assert!(output.stdout.contains(&alarm), "{}", output.stdout);

    // If the data is damaged again, an operator must look for the cause.
    cluster.kill(node);
    damage(&data);
    let (status, output) = cluster.expect_refusal(node);
    only_error(status, &output);
    assert!(output.contains("damaged again"), "{output}");
    fs::remove_dir_all(data.join("damaged")).unwrap();
    cluster.spawn(node);
    votes_again(&mut cluster, node, node + 2 * STEP).await;
    cluster.converge().await;
    load::verify(&cluster, node, &counters).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_may_not_begin_again_keeps_its_damaged_data() {
    let mut cluster = Cluster::start().await;
    let node = cluster.follower().await;
    let data = cluster.data_dir(node);
    cluster.kill(node);
    damage(&data);
    let (status, output) = cluster.expect_refusal(node);
    assert!(only_error(status, &output).contains("`holdfast cluster replace`"));
    assert!(data.join("FORMAT").exists() && !data.join("damaged").exists());
    assert!(voters(&cluster).await.contains(&node));
}
