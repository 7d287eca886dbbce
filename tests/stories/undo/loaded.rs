//! A cluster that began with a load lives like any other.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::{api, eventually};

use super::{Stage, backups};
use crate::import::secrets::{HASH, fails};

/// Starts the loaded node, and makes a second one the leader.
async fn start_two(stage: &mut Stage) {
    let cluster = &mut stage.cluster;
    cluster.write_config(2, false, &cluster.data_dir(2));
    cluster.spawn(1);
    cluster.spawn(2);
    cluster.leader().await;
    eventually("node 2 answers", async || cluster.status(2).await.is_some()).await;
    let (peer, client, admin) = (
        cluster.peer_address(2),
        cluster.client_address(2),
        cluster.admin_address(2),
    );
    stage
        .ok(&format!(
            "cluster add-learner 2 --peer {peer} --client {client} --admin {admin}"
        ))
        .await;
    stage.cluster.converge().await;
    stage
        .script("", "cluster promote 2\ncluster transfer 2\nrealm create other")
        .await;
}

#[tokio::test]
async fn a_loaded_cluster_grows_and_is_searched_undone_erased_from_and_restored() {
    let (folder, extra) = backups();
    let cluster = Cluster::lay_out(Options {
        extra,
        ..Options::one_node()
    });
    let mut stage = Stage {
        cluster,
        folder,
        before: String::new(),
        caller: None,
    };
    let rows: String = (0..50)
        .map(|n| format!("u{n},u{n}@example.org,gold,{HASH}\n"))
        .collect();
    stage.write("users", &format!("id,email,plan,password_hash\n{rows}"));
    stage.write("rules", r#"{"search_indexes":["attributes.plan"]}"#);
    stage
        .ok(&format!(
            "load users --from csv --rules rules --config {}",
            stage.cluster.config_path(1).display()
        ))
        .await;

    start_two(&mut stage).await;
    stage.ends(4, "account create --email U7@example.org").await;

    stage.ends(2, "watch --since 1h --until 0s").await;
    let search = "account search attributes.plan gold";
    stage.back_up().await;
    stage
        .ok("account where has:attributes.plan --set attributes.plan=free --apply --actor job7")
        .await;
    assert_eq!(stage.ok(search).await.stdout.matches("account_id").count(), 0);
    assert_eq!(
        stage
            .ok("watch --since BEFORE --until 0s")
            .await
            .stdout
            .matches("job7")
            .count(),
        50
    );
    stage.ok("UNDO --by-actor job7 --apply").await;
    assert_eq!(stage.ok(search).await.stdout.matches("account_id").count(), 50);

    stage
        .script(
            "",
            "account purge u7 --reason request\nreceipt get u7\nbackup create place --name last",
        )
        .await;
    let mut copy = Cluster::lay_out(Options::one_node());
    stage
        .ok(&format!(
            "backup restore place last --copy --config {}",
            copy.config_path(1).display()
        ))
        .await;
    copy.spawn(1);
    copy.leader().await;
    assert_eq!(
        api::password_hashes(&copy.client(), "u8@example.org").await,
        [HASH]
    );
    fails(&copy, "account lookup email u7@example.org", 3, "NOT_FOUND").await;
}
