//! Nodes of each role are killed with SIGKILL and restarted while clients write. A killed process
//! loses what it has not written yet, but never an acknowledged write.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::load::{self, Load};

/// The other two nodes keep working without the killed follower. After its restart, the follower
/// catches up from the leader's log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_dies_under_load_and_catches_up() {
    let mut cluster = Cluster::start().await;
    let load = Load::start(&cluster, 8);
    load.progress(100).await;

    let follower = cluster.follower().await;
    cluster.kill(follower);
    load.progress(200).await;
    cluster.spawn(follower);
    load.progress(100).await;

    let counters = load.stop().await;
    cluster.converge().await;
    load::verify_everywhere(&cluster, &counters).await;
}

/// A new leader is elected, and it has every write that the old one acknowledged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_dies_under_load_twice() {
    let mut cluster = Cluster::start().await;
    let load = Load::start(&cluster, 8);
    load.progress(100).await;

    for _ in 0..2 {
        let leader = cluster.leader().await;
        cluster.kill(leader);
        cluster.leader_other_than(leader).await;
        load.progress(100).await;
        cluster.spawn(leader);
        cluster.converge().await;
    }

    let counters = load.stop().await;
    cluster.converge().await;
    load::verify_everywhere(&cluster, &counters).await;
}

/// All three processes are killed, so only what is on their disks survives.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_die_at_once_under_load() {
    let mut cluster = Cluster::start().await;
    let load = Load::start(&cluster, 8);
    for _ in 0..2 {
        load.progress(150).await;
        cluster.kill_all();
        for id in cluster.founders() {
            cluster.spawn(id);
        }
        cluster.leader().await;
    }
    load.progress(50).await;

    let counters = load.stop().await;
    cluster.converge().await;
    load::verify_everywhere(&cluster, &counters).await;
}
