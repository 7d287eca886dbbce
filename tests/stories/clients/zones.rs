//! The part of the suite in which callers have a zone, or spread their reads. Each node is a zone
//! of the same region.

use std::cell::Cell;
use std::fs;
use std::time::Duration;

use futures::future::{join, join_all};
use holdfast_tests::api::http_get;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::eventually;

use super::driver::{Driver, Library, Settings};
use super::suite::{PATIENT, World};

/// The concurrent reads of one round. So many share batches.
const READS: usize = 12;

/// The ends of the names of the methods that `get` uses, alone and in a batch.
const GETS: [&str; 2] = ["/GetAccount", "/BatchGetAccounts"];
const WATCHES: [&str; 1] = ["/WatchAccounts"];

/// Writes the zone and the region into the configuration of a node.
pub(super) fn locate(cluster: &Cluster, node: u64) {
    let text = fs::read_to_string(cluster.config_path(node)).unwrap();
    let located = format!("[node]\nzone = \"zone{node}\"\nregion = \"eu\"\n");
    fs::write(cluster.config_path(node), text.replacen("[node]\n", &located, 1)).unwrap();
}

/// The callers are in the zone of a follower that is none of their endpoints.
pub(super) async fn reads_stay_near(libraries: &[Library], world: &mut World) {
    let leader = world.leader().await;
    let (near, next) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let settings = Settings {
        endpoints: [leader, next].map(|id| world.cluster.client_address(id)).into(),
        zone: format!("zone{near}"),
        ..world.settings_in("default")
    };
    let start = |library| (library, Driver::start(library, &settings));
    let drivers: Vec<_> = libraries.iter().map(start).collect();
    let (cluster, mut watches) = (&world.cluster, Vec::new());
    drivers[0].1.ask("create ada ada@example.com").await.unwrap();
    for (library, driver) in &drivers {
        // A busy machine can make the near node seem slow for a while.
        let what = format!("{} reads and watches only in its zone", library.name);
        let watch = Cell::new(None);
        eventually(&what, async || {
            let open = async {
                let mut answers = driver.send("watch");
                answers.next().await.unwrap();
                watch.set(Some(answers));
            };
            served(cluster, &GETS, read(driver, "0")).await == [near]
                && served(cluster, &WATCHES, open).await == [near]
        })
        .await;
        watches.extend(watch.take());
    }

    let killed = Cell::new(false);
    let reading = join_all(drivers.iter().map(async |(_, driver)| {
        while !killed.get() {
            read(driver, "0").await;
        }
    }));
    join(reading, async {
        holdfast_tests::pause().await;
        world.cluster.kill(near);
        killed.set(true);
    })
    .await;
    // Without a region, all reads would now go to the leader.
    for (library, driver) in &drivers {
        let what = format!("{} reads from both other nodes of its region", library.name);
        let both = async || served(&world.cluster, &GETS, read(driver, "0")).await.len() == 2;
        eventually(&what, both).await;
    }
    drivers[0].1.ask("bump ada").await.unwrap();
    for mut watch in watches {
        let change = async { while watch.next().await.unwrap() != "ada:2" {} };
        let arrived = tokio::time::timeout(PATIENT, change).await;
        arrived.expect("a watch has missed the change");
    }
    world.cluster.spawn(near);
    world.leader().await;
}

/// The callers know only the leader. A follower freezes, and then dies.
pub(super) async fn spread_reads_outlast_a_voter(libraries: &[Library], world: &mut World) {
    let leader = world.leader().await;
    let settings = Settings {
        endpoints: vec![world.cluster.client_address(leader)],
        spreads_reads: true,
        // As long as a usual attempt, so one on a frozen node would use it up.
        timeout: Duration::from_secs(3),
        ..world.settings_in("default")
    };
    let drivers = Vec::from_iter(libraries.iter().map(|library| Driver::start(library, &settings)));
    // Enough for a turn of each node, even if a library sends some reads in a row to one.
    let read_often = async |driver: &Driver| {
        for _ in 0..8 {
            read(driver, "1").await;
        }
    };
    for (library, driver) in libraries.iter().zip(&drivers) {
        // A program that has just started may need longer than the timeout.
        let warm_up = async || {
            for _ in 0..10 {
                join_all((0..READS).map(|_| driver.ask("get ada"))).await;
            }
        };
        let all = async || served(&world.cluster, &GETS, warm_up()).await.len() == 3;
        eventually(&format!("{} reads from all voters", library.name), all).await;
    }
    let follower = leader % 3 + 1;
    world.cluster.freeze(follower);
    join_all(drivers.iter().map(read_often)).await;
    world.cluster.kill(follower);
    join_all(drivers.iter().map(read_often)).await;
    world.cluster.spawn(follower);
    world.leader().await;
}

/// Reads alone and then concurrently. No read may fail.
async fn read(driver: &Driver, expected: &str) {
    for count in [1, 1, READS] {
        for answer in join_all((0..count).map(|_| driver.ask("get ada"))).await {
            assert_eq!(answer.as_deref(), Ok(expected));
        }
    }
}

/// The nodes whose metrics count calls of these methods during `work`.
async fn served(cluster: &Cluster, methods: &[&str], work: impl Future<Output = ()>) -> Vec<u64> {
    let count = async |node: u64| -> u64 {
        let metrics = http_get(&cluster.metrics_address(node), "/metrics").await;
        (metrics.lines())
            .filter(|line| line.starts_with("holdfast_rpc_requests_total{"))
            .filter(|line| methods.iter().any(|method| line.contains(&format!("{method}\""))))
            .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
            .sum()
    };
    let nodes = cluster.running();
    let before = join_all(nodes.iter().map(|node| count(*node))).await;
    work.await;
    let after = join_all(nodes.iter().map(|node| count(*node))).await;
    (0..nodes.len())
        .filter(|at| after[*at] > before[*at])
        .map(|at| nodes[at])
        .collect()
}
