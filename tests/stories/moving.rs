//! `holdfast move`, with a real PostgreSQL: a shop moves in and out again while its users write.

mod bad_days;
mod busy_site;
mod hidden;
mod ids;
mod loading;
mod migrations;
mod model;
mod odd_values;
mod one_writer;
mod other_schemas;
mod secured;
mod settling;
mod silent_losses;
pub(crate) mod site;
mod unqueued;
mod unread;
mod writers;

use std::process::Command;

use holdfast_tests::cli;
use holdfast_tests::cluster::{Cluster, binary};

use self::site::{ROOT, Site};
use self::writers::{SHOP, Writers};

/// Holds up the beginning of a phase while the test has that phase's lock.
const GATES: &str = "
    CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS
    'BEGIN PERFORM pg_advisory_xact_lock(7, hashtext(NEW.phase)); RETURN NEW; END';
    CREATE TRIGGER gate BEFORE UPDATE OF phase ON holdfast_move.state FOR EACH ROW EXECUTE FUNCTION gate()";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rehearsal_of_the_page_works() {
    let Some(site) = Site::start("the_rehearsal_of_the_page_works", Cluster::single()).await else {
        return;
    };
    let blocks = include_str!("../../docs/moving.md").split("\n```sh\n").skip(1);
    let script: Vec<&str> = blocks.map(|block| block.split_once("\n```").unwrap().0).collect();
    let script = format!(
        "trap 'kill $(jobs -p) 2> /dev/null || true' EXIT\n{}",
        script.join("\n")
    );
    let mut shell = Command::new("bash");
    shell.args(["-euxo", "pipefail", "-c", &script]).current_dir(ROOT);
    shell.envs(
        site.command("")
            .get_envs()
            .map(|(name, value)| (name, value.unwrap())),
    );
    let (holdfast, postgres) = (binary().with_file_name(""), site.postgres.programs.display());
    shell.env(
        "PATH",
        format!(
            "{}:{postgres}:{}",
            holdfast.display(),
            std::env::var("PATH").unwrap()
        ),
    );
    shell.env("PGUSER", "postgres").env("TMPDIR", site.cluster.path());
    let output = cli::finish(shell).await;
    assert_eq!(output.code, Some(0), "{}{}", output.stdout, output.stderr);
    for shown in ["Ada Lovelace", "put back: Grace Hopper", "the move is over"] {
        assert!(output.stdout.contains(shown), "{shown}: {}", output.stdout);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_in_either_direction() {
    const TEST: &str = "no_acknowledged_write_is_lost_in_either_direction";
    let Some(mut site) = Site::start(TEST, Cluster::start()).await else {
        return;
    };
    site.open_shop("users_per_second_max = 400\npause_seconds_max = 120");
    let writers = Writers::start(&site, &SHOP);
    site.expect("check", 0, "pbkdf2-sha256").await;
    site.set_up().await;
    site.sql(GATES);

    // The copy goes on after a kill, and after the loss of Holdfast's leader.
    let run = site.spawn("run");
    site.until("SELECT copied > 0 FROM holdfast_move.state").await;
    drop(run);
    site.settings("pause_seconds_max = 120");
    let run = site.spawn("run");
    let leader = site.cluster.leader().await;
    site.cluster.kill(leader);
    site.cluster.spawn(leader);
    site.cluster.leader().await;
    site.expect("verify", 0, "").await;
    drop(run);

    for is_committed in [false, true] {
        interrupt(&site, "switch", &["fenced", "opening", "switched"], is_committed).await;
        writers.go_on().await;
        interrupt(&site, "back", &["closing", "mirroring"], is_committed).await;
        writers.go_on().await;
    }

    // A standby lacks rows that were put back. They are written again.
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "Holdfast takes the writes").await;
    let mut standby = site.postgres.standby();
    standby.stop();
    writers.go_on().await;
    site.expect("verify", 0, "").await;
    site.postgres.fail_over(standby).await;
    site.expect("back", 0, "the source takes the writes").await;
    site.expect("switch", 4, "timeline").await;

    // Another lacks the fence, and the last writes before it. Holdfast has these.
    let mut standby = site.postgres.standby();
    standby.stop();
    writers.go_on().await;
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    writers.go_on().await;
    site.postgres.fail_over(standby).await;
    assert!(!site.source_takes_writes());
    site.until("SELECT phase = 'switched' FROM holdfast_move.state")
        .await;
    site.expect("back", 4, "lost its position").await;
    site.expect("verify --repair", 0, "").await;
    site.expect("back", 0, "").await;
    writers.go_on().await;

    let written = writers.stop().await;
    site.expect("verify", 0, "").await;
    writers::assert_all_written(&site, &SHOP, written).await;
    site.expect("switch", 0, "").await;
    drop(run);
    site.expect("finish", 0, "over").await;
    assert!(site.holdfast_takes_writes().await && !site.source_takes_writes());
    assert_eq!(
        site.sql("SELECT DISTINCT tgname FROM pg_trigger WHERE NOT tgisinternal"),
        "holdfast_fence"
    );
}

/// Kills `run` and the step just before each phase begins, or just after. Then completes the step.
async fn interrupt(site: &Site, step: &str, phases: &[&str], is_committed: bool) {
    let gates = writers::connect(site.postgres.address).await;
    for phase in phases {
        gates
            .execute("SELECT pg_advisory_lock(7, hashtext($1))", &[phase])
            .await
            .unwrap();
    }
    for phase in phases {
        let commands = [site.spawn("run"), site.spawn(step)];
        let waiting =
            format!("FROM pg_locks WHERE classid = 7 AND objid = hashtext('{phase}')::oid AND NOT granted");
        site.until(&format!("SELECT count(*) = 1 {waiting}")).await;
        drop(commands);
        if !is_committed {
            site.sql(&format!("SELECT pg_terminate_backend(pid, 30000) {waiting}"));
        }
        gates
            .execute("SELECT pg_advisory_unlock(7, hashtext($1))", &[phase])
            .await
            .unwrap();
        site.until("SELECT count(*) = 0 FROM pg_stat_activity WHERE usename = 'mover'")
            .await;
        assert!(
            !(site.source_takes_writes() && site.holdfast_takes_writes().await),
            "{phase}"
        );
    }
    let _run = site.spawn("run");
    site.expect(step, 0, "").await;
    assert_eq!(site.source_takes_writes(), step == "back");
    assert_eq!(site.holdfast_takes_writes().await, step == "switch");
}
