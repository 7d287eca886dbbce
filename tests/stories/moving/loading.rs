//! A move that begins with a load, while the source's users write.

use holdfast_tests::cluster::{Cluster, Options};

use super::site::Site;
use super::writers::{SHOP, Writers, assert_all_written};

/// The step that loads the first node of this cluster.
fn load_of(cluster: &Cluster) -> String {
    format!("load --config {}", cluster.config_path(1).display())
}

/// Kills a load once it has read the whole view.
async fn interrupt(site: &Site, load: &str) {
    site.sql("CREATE TRIGGER stall BEFORE UPDATE ON holdfast_move.state FOR EACH ROW WHEN (NEW.is_copied) EXECUTE FUNCTION stall()");
    let (running, stalled) = (
        site.spawn(load),
        "FROM pg_stat_activity WHERE wait_event = 'PgSleep'",
    );
    site.until(&format!("SELECT count(*) = 1 {stalled}")).await;
    drop(running);
    site.sql(&format!("SELECT pg_terminate_backend(pid, 30000) {stalled}"));
    site.sql("DROP TRIGGER stall ON holdfast_move.state");
}

/// The shop, with a mapping from a cluster for rehearsals.
async fn shop(test: &str) -> Option<Site> {
    let site = Site::start(test, Cluster::single()).await?;
    site.open_shop("pause_seconds_max = 120");
    site.sql(
        "CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(600); END'",
    );
    site.expect("check", 0, "").await;
    Some(site)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_during_a_load_is_lost() {
    let Some(mut site) = shop("no_write_during_a_load_is_lost").await else {
        return;
    };
    let writers = Writers::start(&site, &SHOP);
    site.cluster.kill(1);
    site.cluster.wipe(1);
    let load = load_of(&site.cluster);
    site.expect(&load, 4, "this database has no move").await;
    site.set_up().await;
    site.settings("users_per_second_max = 400");
    interrupt(&site, &load).await;
    site.settings("pause_seconds_max = 120");
    writers.go_on().await;
    site.expect(&load, 0, "resuming").await;
    assert_eq!(site.sql("SELECT min(entry) FROM holdfast_move.queue"), "1");
    site.cluster.spawn(1);
    site.cluster.leader().await;
    assert!(!site.holdfast_takes_writes().await);

    let copied = site.sql("SELECT copied FROM holdfast_move.state");
    let run = site.spawn("run");
    site.expect("switch", 4, "not verified").await;
    site.expect("verify", 0, "").await;
    assert_eq!(site.sql("SELECT copied FROM holdfast_move.state"), copied);
    site.expect("switch", 0, "").await;
    writers.go_on().await;
    let written = writers.stop().await;
    drop(run);
    site.expect(
        &load_of(&Cluster::lay_out(Options::one_node())),
        4,
        "phase is switched",
    )
    .await;
    site.expect("finish", 0, "over").await;
    assert_all_written(&site, &SHOP, written).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_load_needs_the_whole_queue_and_adds_its_problems() {
    let Some(site) = shop("a_load_needs_the_whole_queue_and_adds_its_problems").await else {
        return;
    };
    site.sql("UPDATE users SET email = 'USER1@example.org' WHERE id = 900");
    site.sql("UPDATE users SET password_hash = '$2y$05$cut' WHERE id = 901");
    site.set_up().await;
    let new = Cluster::lay_out(Options::one_node());
    let load = load_of(&new);
    site.sql("ALTER TABLE users DISABLE TRIGGER holdfast_queue");
    site.expect(&load, 4, "trigger").await;
    site.set_up().await;
    interrupt(&site, &load).await;
    assert_eq!(
        site.sql("SELECT user_id FROM holdfast_move.queue ORDER BY 1"),
        "900\n901"
    );

    // Another cluster takes a ban out of the queue.
    site.sql("UPDATE users SET banned = true WHERE id = 5");
    site.expect("run", 4, "this move goes to").await;
    let run = site.spawn("run --confirm default");
    site.expect("verify", 7, "collision").await;
    drop(run);
    site.expect(&load, 4, "taken this move over").await;
    new.wipe(1);
    site.expect(&load, 4, "--confirm").await;
    site.expect(&format!("{load} --confirm default"), 0, "users: 1,000")
        .await;
    new.wipe(1);
    site.expect(&load, 4, "filled already").await;
}
