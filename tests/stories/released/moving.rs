//! A move from PostgreSQL that a release has begun. Later releases take it over.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use holdfast_tests::cluster::{Cluster, Options};

use super::{CLUSTER_ID, pack, releases_with, unpack};
use crate::clients::run;
use crate::moving::site::Site;

/// The name of the file, in the folder of a release.
const FILE: &str = "move.tar.gz";
/// The source's database, as SQL.
const DUMP: &str = "source.sql";
/// The address in the membership of the stored node.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 15, 84, 2);

/// A node without data, or with the files of `sample`.
async fn start(sample: Option<&Path>) -> Cluster {
    let mut cluster = Cluster::lay_out(Options {
        cluster_id: Some(CLUSTER_ID),
        address: Some(ADDRESS),
        ..Options::one_node()
    });
    if let Some(sample) = sample {
        unpack(sample, &cluster);
    }
    cluster.spawn(1);
    cluster.leader().await;
    cluster
}

/// Runs a program of PostgreSQL that writes or reads [`DUMP`].
fn run_with_dump(site: &Site, program: &str, options: &[&str]) {
    let address = site.postgres.address;
    let mut command = Command::new(site.postgres.programs.join(program));
    command
        .args(["--username=postgres", "--dbname=postgres", "--file", DUMP])
        .arg(format!("--host={}", address.ip()))
        .arg(format!("--port={}", address.port()));
    run(command.args(options).current_dir(site.cluster.path())).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_of_a_release_returns_and_switches_again() {
    const TEST: &str = "a_move_of_a_release_returns_and_switches_again";
    for release in releases_with(FILE) {
        let Some(site) = Site::start(TEST, start(Some(&release.join(FILE)))).await else {
            return;
        };
        run_with_dump(&site, "psql", &["--no-psqlrc", "--set=ON_ERROR_STOP=1"]);
        assert!(!site.source_takes_writes());
        let name = || site.sql("SELECT name FROM users WHERE id = 2");
        assert_eq!(name(), "User 2");
        if has_old_setup(&release) {
            no_command_changes_anything_before_the_new_setup(&site).await;
            site.set_up().await;
        }

        let running = site.spawn("run");
        site.expect("back", 0, "the source takes the writes").await;
        assert_eq!(name(), "Grace");
        assert!(!site.holdfast_takes_writes().await);

        // The triggers fill the queue, and the release's mapping file still means the same.
        site.sql("UPDATE users SET name = 'Ada' WHERE id = 3");
        site.expect("verify", 0, "").await;
        site.holdfast("account get 3", 0, "Ada").await;
        site.expect("switch", 0, "Holdfast takes the writes").await;
        drop(running);
        site.expect("finish", 0, "over").await;
    }
    Box::pin(a_new_setup_protects_the_rows_of_a_switched_move()).await;
}

/// Whether the release's setup lacks the list of protected rows, and the paths of problems.
fn has_old_setup(release: &Path) -> bool {
    release.ends_with("0.4.0") || release.ends_with("0.5.0")
}

async fn no_command_changes_anything_before_the_new_setup(site: &Site) {
    let state = || site.sql("SELECT s::text FROM holdfast_move.state s");
    let before = state();
    for command in [
        "run",
        "status",
        "verify",
        "switch",
        "back",
        "back --force",
        "finish",
    ] {
        site.expect(command, 4, "run the SQL that `holdfast move setup` prints again")
            .await;
    }
    assert_eq!(state(), before);
    assert!(site.holdfast_takes_writes().await && !site.source_takes_writes());
}

/// It is no test of its own, because the stored nodes all have one address.
async fn a_new_setup_protects_the_rows_of_a_switched_move() {
    for release in releases_with(FILE)
        .into_iter()
        .filter(|release| has_old_setup(release))
    {
        let Some(site) = Site::start("a_new_setup_protects", start(Some(&release.join(FILE)))).await else {
            return;
        };
        run_with_dump(&site, "psql", &["--no-psqlrc", "--set=ON_ERROR_STOP=1"]);
        // The release would have left these: a ban without a user, and a difference.
        site.sql(
            "ALTER TABLE consents DROP CONSTRAINT consents_user_id_fkey;
             SET SESSION AUTHORIZATION mover; SET holdfast_move.putting_back = on;
             INSERT INTO consents VALUES (99, 'newsletter', false); UPDATE users SET name = 'Old' WHERE id = 5;
             DELETE FROM holdfast_move.queue;
             INSERT INTO holdfast_move.problems (user_id, kind, detail, try_time)
             VALUES ('5', 'differs', 'display_name', 'infinity')",
        );
        site.settings("pause_seconds_max = 120\naccept = ['display_name']");
        site.set_up().await;
        let _running = site.spawn("run");
        site.until("SELECT is_listed FROM holdfast_move.state").await;
        assert_eq!(site.sql("SELECT user_id FROM holdfast_move.protected"), "99");
        assert_eq!(
            site.sql("SELECT paths FROM holdfast_move.problems"),
            "{display_name}"
        );
        let is_accepted = "holdfast_move_open_problems 0";
        site.expect("status --metrics", 0, is_accepted).await;
        site.expect("back", 0, "the source takes the writes").await;
        assert_eq!(site.sql("SELECT name FROM users WHERE id = 2"), "Grace");
    }
}

/// Stores a move after its switch, with a change that the source lacks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run it for a new release only, with HOLDFAST_BIN and HOLDFAST_RELEASE=VERSION"]
async fn keep_a_release() {
    let mut site = Site::start("keep_a_release", start(None)).await.unwrap();
    site.open_shop("pause_seconds_max = 120");
    site.sql("DELETE FROM users WHERE id > 20");
    site.holdfast("realm update --change-retention 3650d", 0, "")
        .await;
    site.expect("check", 0, "").await;
    site.set_up().await;
    let running = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    site.until("SELECT complete_time IS NOT NULL FROM holdfast_move.state")
        .await;
    drop(running);
    site.holdfast("account update 2 --display-name Grace", 0, "")
        .await;

    run_with_dump(&site, "pg_dump", &[]);
    // Earlier versions of PostgreSQL know neither these commands nor this setting.
    let dump = site.cluster.path().join(DUMP);
    let text = fs::read_to_string(&dump).unwrap();
    let newer = ["\\restrict", "\\unrestrict", "SET transaction_timeout"];
    let lines = text.split_inclusive('\n');
    let lines = lines.filter(|line| !newer.iter().any(|start| line.starts_with(start)));
    fs::write(dump, lines.collect::<String>()).unwrap();

    site.cluster.kill_all();
    let files = ["node1", "root.key", DUMP, "move.toml", "mapping.toml"];
    pack(&site.cluster, &files, &super::new_release().join(FILE));
}
