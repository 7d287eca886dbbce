//! Client and admin addresses that lead to different clusters. That happens when an environment
//! variable still names the old cluster.

use std::fmt::Write as _;

use holdfast_tests::cli;
use holdfast_tests::cluster::{Cluster, Options};

async fn single(cluster_id: Option<uuid::Uuid>) -> Cluster {
    let options = Options {
        nodes: 1,
        cluster_id,
        ..Options::default()
    };
    Cluster::start_with(options).await
}

async fn set_region(cluster: &Cluster, region: &str) {
    let output = cli::run(cluster, &["realm", "update", "--default-phone-region", region]).await;
    assert_eq!(output.code, Some(0), "{}", output.stderr);
}

async fn region(cluster: &Cluster) -> String {
    let realm = cli::run(cluster, &["realm", "get", "--output", "json"])
        .await
        .json();
    let region = realm["realm"]["config"]["default_phone_region"].as_str();
    region.unwrap().to_owned()
}

/// The new cluster has an id of its own, or that of the old cluster because its configuration was
/// copied.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_does_not_touch_the_rules_of_another_cluster() {
    let old = single(None).await;
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let mut accounts = String::new();
    for number in 0..200 {
        writeln!(accounts, "{{\"account_id\":\"a{number}\"}}").unwrap();
    }
    std::fs::write(path("accounts.jsonl"), accounts).unwrap();
    let imported = cli::run(&old, &["import", &path("accounts.jsonl")]).await;
    assert_eq!(imported.code, Some(0), "{}", imported.stderr);
    set_region(&old, "CH").await;
    let backup = path("backup.jsonl");
    let exported = cli::run(&old, &["export", "--restorable", &backup]).await;
    assert_eq!(exported.code, Some(0), "{}", exported.stderr);

    let admin_of_old = old.admin_address(1);
    let restore = ["import", "--restore", &backup, "--timeout", "4s"];
    let wrong = [&restore[..], &["--admin-endpoints", admin_of_old.as_str()]].concat();
    // The first time, the old cluster still has the rules of the export.
    for (region_of_old, cluster_id, code) in
        [("CH", None, 2), ("AT", None, 2), ("AT", Some(old.cluster_id), 5)]
    {
        set_region(&old, region_of_old).await;
        let new = single(cluster_id).await;
        let refused = cli::run(&new, &wrong).await;
        assert_eq!(refused.code, Some(code), "{}", refused.stderr);
        assert!(
            refused.stderr.contains("must both name the cluster"),
            "{}",
            refused.stderr
        );
        assert_eq!(region(&old).await, region_of_old);
        let listed = cli::run(&new, &["account", "list"]).await;
        assert_eq!((listed.code, listed.stdout.as_str()), (Some(0), ""));

        let restored = cli::run(&new, &restore).await;
        assert_eq!(restored.code, Some(0), "{}", restored.stderr);
        assert_eq!(region(&new).await, "CH");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_for_another_cluster_is_refused_on_both_ports() {
    let cluster = single(None).await;
    let [own, other] = [cluster.cluster_id, uuid::Uuid::from_u128(7)].map(|id| id.to_string());
    for command in [
        ["account", "create", "--id", "ann"],
        ["realm", "update", "--default-phone-region", "CH"],
    ] {
        let refused = cli::run(&cluster, &[&command[..], &["--expect-cluster", &other]].concat()).await;
        assert_ne!(refused.code, Some(0));
        assert!(
            refused.stderr.contains(&own) && refused.stderr.contains(&other),
            "{}",
            refused.stderr
        );
        let done = cli::run(&cluster, &[&command[..], &["--expect-cluster", &own]].concat()).await;
        assert_eq!(done.code, Some(0), "{}", done.stderr);
    }
}
