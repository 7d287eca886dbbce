//! Differences that no entry of the queue reports.

use std::process::Command;

use holdfast_tests::cluster::Cluster;

use super::site::{Site, small_shop};
use crate::clients::run;

const THROUGH_FUNCTIONS: &str = "
    DELETE FROM users WHERE id > 9; CREATE TYPE standing AS ENUM ('good', 'review');
    ALTER TABLE users ADD standing standing; CREATE UNLOGGED TABLE barred_plans (plan text);
    CREATE FUNCTION is_barred(text) RETURNS boolean STABLE LANGUAGE sql
        AS 'SELECT $1 IN (SELECT plan FROM public.barred_plans)';
    CREATE FUNCTION bars(u users) RETURNS text STABLE LANGUAGE plpgsql
        AS $$ BEGIN RETURN CASE WHEN is_barred(u.plan) OR u.standing::text = 'bad' THEN 'banned' END; END $$;
    DROP VIEW holdfast_accounts;
    CREATE VIEW holdfast_accounts AS SELECT id AS account_id, bars(u) AS restrictions FROM users u";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_that_the_view_rests_on_voids_the_verification() {
    let Some(site) = Site::start(
        "all_that_the_view_rests_on_voids_the_verification",
        Cluster::single(),
    )
    .await
    else {
        return;
    };
    site.open_shop("pause_seconds_max = 120");
    site.sql(THROUGH_FUNCTIONS);
    site.expect("check", 7, "the view reads barred_plans").await;
    let settings = std::fs::read_to_string(site.cluster.path().join("move.toml")).unwrap();
    site.write("move.toml", &format!("{settings}barred_plans = ''"));
    site.expect("check", 7, "a crash would empty barred_plans").await;
    site.sql("ALTER DATABASE postgres SET timezone = 'Asia/Tokyo'");
    site.expect("check", 7, "other sessions use Asia/Tokyo").await;
    site.sql("ALTER TABLE barred_plans SET LOGGED");
    site.expect("check", 0, "is_barred(text) is not immutable").await;
    site.set_up().await;
    let _run = site.spawn("run");
    for (migration, name) in [
        (
            "ALTER TYPE standing RENAME VALUE 'review' TO 'bad'",
            "the enum standing",
        ),
        ("ALTER FUNCTION is_barred STRICT", "the view"),
        (
            "ALTER TABLE users RENAME name TO nickname; ALTER TABLE users RENAME nickname TO name",
            "a column of users",
        ),
        (
            "INSERT INTO barred_plans VALUES ('stolen')",
            "the table barred_plans",
        ),
    ] {
        site.expect("verify", 0, "").await;
        site.sql(migration);
        site.expect("switch", 4, &format!("{name} changed")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_return_goes_to_rows_that_were_restored_past_the_triggers() {
    let Some(site) = Site::start(
        "no_return_goes_to_rows_that_were_restored_past_the_triggers",
        Cluster::single(),
    )
    .await
    else {
        return;
    };
    site.open_shop("pause_seconds_max = 120");
    site.sql("DELETE FROM users WHERE id > 9");
    site.expect("check", 0, "").await;
    site.set_up().await;
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    site.holdfast("account restrict 3 banned", 0, "").await;
    site.until("SELECT banned AND NOT EXISTS (SELECT FROM holdfast_move.queue) FROM users WHERE id = 3")
        .await;
    site.sql("ALTER TABLE users DISABLE TRIGGER ALL; UPDATE users SET banned = false WHERE id = 3");
    site.set_up().await;
    site.expect("back", 4, "open problems: 1").await;
    site.expect("verify --repair", 0, "").await;
    site.expect("back", 0, "").await;
    assert_eq!(site.sql("SELECT banned FROM users WHERE id = 3"), "t");
}

fn copy_disk(site: &Site) {
    site.cluster.freeze(1);
    run(Command::new("cp")
        .arg("-a")
        .args([site.cluster.data_dir(1), site.cluster.path().join("copy")]))
    .unwrap();
    site.cluster.thaw(1);
}

async fn start_from_copy(cluster: &mut Cluster) {
    cluster.kill(1);
    cluster.wipe(1);
    std::fs::rename(cluster.path().join("copy"), cluster.data_dir(1)).unwrap();
    cluster.spawn(1);
    cluster.leader().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_starts_from_a_copy_of_its_disk_is_noticed() {
    let Some(mut site) = Site::start(
        "a_node_that_starts_from_a_copy_of_its_disk_is_noticed",
        Cluster::single(),
    )
    .await
    else {
        return;
    };
    site.open_shop("pause_seconds_max = 120");
    site.sql("DELETE FROM users WHERE id > 9");
    site.expect("check", 0, "").await;
    site.set_up().await;
    let mut running = site.spawn("run");
    site.expect("verify", 0, "").await;
    copy_disk(&site);
    site.sql("UPDATE users SET banned = true WHERE id = 3");
    site.expect("verify", 0, "").await;
    drop(running);
    start_from_copy(&mut site.cluster).await;
    running = site.spawn("run");
    site.expect("switch", 4, "verif").await;
    site.expect("verify --repair", 0, "").await;
    site.holdfast("account get 3", 0, "banned").await;
    site.expect("switch", 0, "").await;

    // The copy lacks a change, or only entries without one. Its log then passes the cursor again.
    for (user, lost) in [
        (4, "account update 4 --display-name Lost"),
        (5, "purpose set lost"),
    ] {
        copy_disk(&site);
        for n in 0..15 {
            site.holdfast(&format!("{lost}{n}"), 0, "").await;
        }
        let now = site.sql("SELECT now()");
        site.holdfast(&format!("purpose set later{user}"), 0, "").await;
        site.until(&format!(
            "SELECT complete_time > '{now}' FROM holdfast_move.state"
        ))
        .await;
        let reached = site.cluster.shard(1).await.unwrap().applied_index;
        drop(running);
        start_from_copy(&mut site.cluster).await;
        site.holdfast(&format!("account restrict {user} banned"), 0, "")
            .await;
        while site.cluster.shard(1).await.unwrap().applied_index < reached + 20 {
            assert!(site.holdfast_takes_writes().await);
        }
        running = site.spawn("run");
        site.until("SELECT feed_cursor IS NULL AND verified_with IS NULL FROM holdfast_move.state")
            .await;
        site.expect("back", 4, "lost its position").await;
        site.expect("verify --repair", 0, "").await;
        assert_eq!(
            site.sql(&format!("SELECT banned FROM users WHERE id = {user}")),
            "t"
        );
    }
    drop(running);
    site.expect("finish", 0, "over").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_keeps_the_credentials_that_its_account_never_got() {
    let Some(site) = Site::start(
        "a_row_keeps_the_credentials_that_its_account_never_got",
        Cluster::single(),
    )
    .await
    else {
        return;
    };
    site.open_shop("pause_seconds_max = 120");
    site.sql("DELETE FROM users WHERE id > 9");
    site.expect("check", 0, "").await;
    site.set_up().await;
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.sql("UPDATE users SET email = 'bad', banned = true WHERE id = 6; UPDATE users SET password_hash = '$2y$05$cut' WHERE id = 7");
    site.expect("verify", 7, "incomplete").await;
    let hashes = || site.sql("SELECT password_hash FROM users ORDER BY id");
    let before = hashes();
    site.expect("switch --accept 6,7,8", 0, "\"8\", who has no problem")
        .await;
    site.write("app.txt", "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP");
    for user in [6, 7] {
        site.holdfast(
            &format!("credential add {user} --kind totp --from app.txt"),
            0,
            "",
        )
        .await;
    }
    site.holdfast("account unrestrict 6 source_unreadable", 0, "")
        .await;
    site.expect("back", 4, "open problems: 2").await;
    site.expect("verify --repair", 7, "unreadable").await;
    assert_eq!(hashes(), before);
    assert_eq!(site.sql("SELECT banned FROM users WHERE id = 6"), "t");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_verification_queues_doubts_while_it_reads_later_pages() {
    let Some(site) = small_shop("a_verification_queues_doubts_while_it_reads_later_pages").await else {
        return;
    };
    // The view is slower than the comparison, so a page is always on its way.
    let slow = "CASE WHEN id % 2000 = 0 THEN name || pg_sleep(2) ELSE name END AS display_name";
    let sql = include_str!("../../../examples/moving/move.sql").replace("CREATE ", "CREATE OR REPLACE ");
    site.sql("INSERT INTO users (name) SELECT md5(n::text) FROM generate_series(1, 6000) n");
    site.sql("UPDATE users SET email = 'bad' || id WHERE id % 1000 = 1; DELETE FROM holdfast_move.queue");
    let _run = site.spawn("run");
    site.until("SELECT is_copied FROM holdfast_move.state").await;
    site.sql(&sql.replace("name AS display_name", slow));
    site.sql(
        "ALTER USER mover SET idle_session_timeout = '1s'; ALTER USER mover SET statement_timeout = '1s'",
    );
    site.expect("verify", 7, "6001").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_generated_id_must_be_one_that_triggers_see() {
    let Some(site) = Site::start("a_generated_id_must_be_one_that_triggers_see", Cluster::single()).await
    else {
        return;
    };
    site.open_shop("");
    let settings = std::fs::read_to_string(site.cluster.path().join("move.toml")).unwrap();
    site.write("move.toml", &format!("{settings}bans = 'user_id'"));
    let generate = |kind: &str| {
        site.sql(&format!(
            "DELETE FROM users WHERE id > 5; DROP VIEW holdfast_accounts; DROP TABLE IF EXISTS bans;
             CREATE TABLE bans (doc jsonb, user_id bigint GENERATED ALWAYS AS ((doc->>'user')::bigint) {kind});
             CREATE VIEW holdfast_accounts AS SELECT id AS account_id, CASE WHEN EXISTS (
                 SELECT FROM bans WHERE bans.user_id = users.id) THEN 'banned' END AS restrictions FROM users"
        ))
    };
    if site.sql("SELECT current_setting('server_version_num')::int >= 180000") == "t" {
        generate("");
        site.expect("check", 7, "bans.user_id is a virtual column").await;
        site.expect("setup", 4, "declare it STORED").await;
    }
    generate("STORED");
    site.expect("check", 0, "").await;
    site.set_up().await;
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.sql(r#"INSERT INTO bans VALUES ('{"user": 3}')"#);
    site.until("SELECT NOT EXISTS (SELECT FROM holdfast_move.queue)")
        .await;
    site.holdfast("account get 3", 0, "banned").await;
}
