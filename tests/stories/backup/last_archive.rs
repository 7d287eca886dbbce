//! The last entries of a cluster: a shutdown with a bad bucket, and `backup archive` after a crash.

use std::fs;
use std::time::{Duration, Instant};

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::servers::Server;
use holdfast_tests::{cli, eventually, skip};

use super::generations::{Site, now, start};
use super::proxy::{Fate, Proxy};
use super::stops::{STOP_LIMIT, hint};

const ARCHIVED: &str = "has all that this node has acknowledged";

/// Starts the node, makes a write, and shuts the node down while the bucket follows this rule.
/// Returns what the node has logged during the shutdown.
async fn shut_down_with(
    cluster: &mut Cluster,
    proxy: &Proxy,
    rule: impl FnMut(&str) -> Fate + Send + 'static,
) -> String {
    proxy.decide(|_| Fate::Pass);
    let mut serve = cluster.serve_command(1);
    serve.envs(proxy.variables());
    cluster.spawn_command(1, serve);
    cluster.leader().await;
    eventually("the node has reached the bucket", async || {
        cluster
            .status(1)
            .await
            .is_some_and(|status| status.node.unwrap().log_archive_time.is_some())
    })
    .await;
    assert_eq!(cli::run(cluster, &["account", "create"]).await.code, Some(0));
    let before = cluster.log(1).len();
    proxy.decide(rule);
    // The proxy runs on the threads of this test.
    assert!(tokio::task::block_in_place(|| cluster.terminate(1, STOP_LIMIT)).success());
    cluster.log(1).split_off(before)
}

/// `None`: the test is skipped.
async fn with_bucket(test: &str) -> Option<(Server, Proxy, Cluster)> {
    let server = Server::s3().inspect_err(|why| skip(test, why)).ok()?;
    server.create_bucket("backups", false);
    let proxy = Proxy::start(server.address).await;
    let cluster = Cluster::lay_out(Options {
        extra: "[backup]\nplace = \"s3://backups/stops\"\nlog_interval_seconds = 20\n".into(),
        ..Options::one_node()
    });
    Some((server, proxy, cluster))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shutdown_outlasts_a_slow_bucket_an_outage_and_a_hanging_request() {
    let test = "a_shutdown_outlasts_a_slow_bucket_an_outage_and_a_hanging_request";
    let Some((_server, proxy, mut cluster)) = with_bucket(test).await else {
        return;
    };
    let slow = |_: &str| Fate::Delay(Duration::from_millis(800));
    let log = shut_down_with(&mut cluster, &proxy, slow).await;
    assert!(log.contains(ARCHIVED), "{log}");

    let mut began = None;
    let outage = move |_: &str| match began.get_or_insert_with(Instant::now).elapsed().as_secs() {
        ..15 => Fate::Refuse(503, "SlowDown"),
        _ => Fate::Pass,
    };
    let log = shut_down_with(&mut cluster, &proxy, outage).await;
    assert!(log.contains(ARCHIVED), "{log}");

    let mut has_hung = false;
    let hang_once = move |head: &str| match head.starts_with("PUT") && head.contains("/stops-") {
        true if !std::mem::replace(&mut has_hung, true) => Fate::Hang,
        _ => Fate::Pass,
    };
    let log = shut_down_with(&mut cluster, &proxy, hang_once).await;
    assert!(log.contains(ARCHIVED), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shutdown_without_its_bucket_names_the_remedy_and_ends_within_the_grace_period() {
    let test = "a_shutdown_without_its_bucket_names_the_remedy_and_ends_within_the_grace_period";
    let Some((_server, proxy, mut cluster)) = with_bucket(test).await else {
        return;
    };
    let log = shut_down_with(&mut cluster, &proxy, |_| Fate::Hang).await;
    // The first one is for a supervisor that kills the node earlier.
    assert_eq!(log.matches("run `holdfast backup archive").count(), 2, "{log}");
    assert!(!log.contains(ARCHIVED), "{log}");
}

/// A cluster that was killed before it could archive the accounts `late` and `last`, and a time
/// between their creations.
async fn crashed(site: &Site) -> (Cluster, String) {
    let mut old = site.production("place", &["ann"]).await;
    let (place, moved) = (site.path().join("place"), site.path().join("moved"));
    fs::rename(&place, &moved).unwrap();
    fs::write(&place, "").unwrap();
    site.ok(&old, "account create --id late").await;
    let time = now().await;
    site.ok(&old, "account create --id last").await;
    old.kill(1);
    fs::remove_file(&place).unwrap();
    fs::rename(&moved, &place).unwrap();
    (old, time)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_hint_for_a_time_after_the_archive_leads_to_that_time() {
    let site = Site::new();
    let (old, time) = crashed(&site).await;
    let mut new = site.lay_out("second");
    let restore = format!("backup restore place --config new.toml --replace --to-time {time}");
    let refusal = site.shell(&new, &format!("holdfast {restore}")).await.stderr;
    let archive = hint(&refusal, "backup archive").replace("DATA_DIR", old.data_dir(1).to_str().unwrap());
    site.ok(&new, &format!("{archive}\n{restore}")).await;
    start(&mut new).await;
    assert_eq!(site.fates(&new, &["late", "last"]).await, ["active -", "gone"]);
}

/// Loses the restored cluster before its first backup, and follows the hint of the next restore.
async fn the_hint_keeps_the_last_writes(site: &Site) {
    let mut new = site.lay_out("place");
    let restore = "holdfast backup restore place --config new.toml --replace";
    let refusal = site.shell(&new, restore).await.stderr;
    site.ok(
        &new,
        &hint(&refusal, "backup restore").replace("FILE", "new.toml"),
    )
    .await;
    start(&mut new).await;
    assert_eq!(site.fates(&new, &["late", "last"]).await, ["active -"; 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_generation_records_what_was_archived_while_it_waited_at_the_fence() {
    let site = Site::new();
    let (old, _) = crashed(&site).await;
    // With this interval in its ledger, the restore waits until the cluster is known to be stopped.
    let end = site
        .path()
        .join(format!("place/erasures-{}/end.json", old.cluster_id));
    let text = fs::read_to_string(&end).unwrap();
    assert!(text.contains(r#""interval_s":1"#), "{text}");
    fs::write(&end, text.replace(r#""interval_s":1"#, r#""interval_s":60"#)).unwrap();

    let lost = site.lay_out("second");
    let restore = format!(
        "backup restore place --config new.toml --replace --fence {}",
        old.cluster_id
    );
    let fence = site
        .path()
        .join(format!("place/generations-{}/1-ready", old.cluster_id));
    let archive = async {
        eventually("the fence stands", async || fence.exists()).await;
        site.ok(
            &lost,
            &format!("backup archive place {}", old.data_dir(1).display()),
        )
        .await;
    };
    tokio::join!(site.ok(&lost, &restore), archive);
    the_hint_keeps_the_last_writes(&site).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_generation_records_what_its_last_attempt_has_restored() {
    let site = Site::new();
    let (old, _) = crashed(&site).await;
    let lost = site.lay_out("place");
    let restore = format!(
        "backup restore place --config new.toml --replace --fence {}",
        old.cluster_id
    );
    site.ok(&lost, &restore).await;
    lost.wipe(1);
    site.ok(
        &lost,
        &format!("backup archive place {}\n{restore}", old.data_dir(1).display()),
    )
    .await;
    the_hint_keeps_the_last_writes(&site).await;
}
