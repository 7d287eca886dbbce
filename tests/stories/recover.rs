//! Two of three machines are lost together with their disks. The third one becomes a new cluster
//! with everything that was acknowledged.

use holdfast_tests::cli;
use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::load::{self, Load};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_node_becomes_a_new_cluster() {
    let mut old = Cluster::start().await;
    let load = Load::start(&old, 4);
    load.progress(300).await;
    let counters = load.stop().await;
    old.converge().await;
    let last = old.follower().await;
    let lost: Vec<u64> = old.founders().into_iter().filter(|id| *id != last).collect();
    old.kill(last);

    let mut new = Cluster::lay_out(Options::one_node());
    let (from, config) = (old.data_dir(last), new.config_path(1));
    let (from, config) = (from.to_str().unwrap(), config.to_str().unwrap());
    let recover = ["recover", from, "--config", config, "--output", "json"];
    let all = format!("{},{}", lost[0], lost[1]);
    let confirmed = [&recover[..], &["--lost", &all]].concat();

    // The other nodes still run, so the command refuses.
    let refused = cli::run(&old, &confirmed).await;
    assert_eq!(refused.code, Some(4), "{}", refused.stderr);
    assert!(refused.stderr.contains("may still run"), "{}", refused.stderr);

    for id in &lost {
        old.kill(*id);
        old.wipe(*id);
    }
    let one = lost[0].to_string();
    // A report that was asked for is no error.
    let report = cli::run(&old, &recover).await.json();
    assert_eq!(
        (&report["created"], &report["other_node_ids"]),
        (&false.into(), &lost.clone().into())
    );
    let refused = cli::run(&old, &[&recover[..], &["--lost", &one]].concat()).await;
    assert_eq!(refused.code, Some(4), "{}", refused.stderr);
    assert!(
        refused.stderr.contains(&format!("--lost {all}")),
        "{}",
        refused.stderr
    );
    assert!(!new.data_dir(1).exists(), "nothing was changed");
    let recovered = cli::run(&old, &confirmed).await.json();
    assert!(recovered["missing_entries_min"].is_u64(), "{recovered}");
    new.spawn(1);
    new.leader().await;
    load::verify(&new, 1, &counters).await;
    let load = Load::start(&new, 2);
    load.progress(20).await;
    load::verify(&new, 1, &load.stop().await).await;

    // The old directory still belongs to the old cluster.
    old.spawn(last);
    old.applied(last, 1).await;
}
