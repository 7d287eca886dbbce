//! The application's own work on its tables, beside a move.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use futures::future::join_all;
use holdfast_tests::cluster::Cluster;

use super::site::Site;
use super::writers::connect;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_sign_up_is_aborted_by_the_setup_or_the_fence() {
    let Some(site) = Site::start(
        "no_sign_up_is_aborted_by_the_setup_or_the_fence",
        Cluster::single(),
    )
    .await
    else {
        return;
    };
    site.open_shop("pause_seconds_max = 120");
    let is_over = AtomicBool::new(false);
    // These lock `users` first, which is the last table by its name.
    let sign_ups = async |_| {
        let db = connect(site.postgres.address).await;
        let sign_up = "DO $$ DECLARE who bigint; BEGIN
            INSERT INTO users (email) VALUES (gen_random_uuid() || '@example.org') RETURNING id INTO who;
            PERFORM pg_sleep(0.05);
            INSERT INTO consents VALUES (who, 'newsletter', true);
        END $$";
        while !is_over.load(SeqCst) {
            if let Err(error) = db.batch_execute(sign_up).await {
                return assert_eq!(error.code().unwrap().code(), "HF001", "{error:?}");
            }
        }
    };
    let moves = async {
        let (db, setup) = (
            connect(site.postgres.address).await,
            site.expect("setup", 0, "").await,
        );
        for _ in 0..3 {
            db.batch_execute(&setup).await.unwrap();
        }
        site.expect("check", 0, "").await;
        site.expect("finish --abandon", 0, "").await;
        db.batch_execute(&setup).await.unwrap();
        let _run = site.spawn("run");
        site.expect("verify", 0, "").await;
        site.expect("switch", 0, "").await;
        is_over.store(true, SeqCst);
    };
    tokio::join!(join_all((0..4).map(sign_ups)), moves);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_migration_breaks_is_mended_or_named() {
    let Some(site) = Site::start("what_a_migration_breaks_is_mended_or_named", Cluster::single()).await
    else {
        return;
    };
    site.open_shop("pause_seconds_max = 120");
    site.sql("DELETE FROM users WHERE id > 20; REVOKE ALL ON FUNCTION pg_current_wal_lsn FROM PUBLIC");
    site.expect("check", 7, "the server's WAL position").await;
    site.sql("GRANT ALL ON FUNCTION pg_current_wal_lsn TO PUBLIC");
    site.set_up().await;

    let bulk_load = "ALTER TABLE users DISABLE TRIGGER ALL; ALTER TABLE users ENABLE TRIGGER ALL";
    site.sql(bulk_load);
    site.expect("status", 0, "mirroring: neither side takes writes")
        .await;
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.sql(bulk_load);
    site.expect("back", 0, "the source takes the writes").await;
    assert!(site.source_takes_writes());
    site.set_up().await;
    drop(run);

    site.sql("ALTER TABLE consents RENAME user_id TO person");
    site.expect("status", 0, "each write to consents fails").await;
    site.sql("ALTER TABLE consents RENAME person TO user_id");

    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    let writer = connect(site.postgres.address).await;
    writer
        .batch_execute("BEGIN; SELECT FROM users FOR UPDATE")
        .await
        .unwrap();
    let process: i32 = writer
        .query_one("SELECT pg_backend_pid()", &[])
        .await
        .unwrap()
        .get(0);
    site.expect("switch", 5, &format!("process {process} of postgres"))
        .await;
    writer.batch_execute("COMMIT").await.unwrap();
    site.expect("switch", 0, "").await;

    let view = site.sql("SELECT pg_get_viewdef('holdfast_accounts')");
    site.sql(&format!(
        "CREATE TABLE newer (LIKE consents INCLUDING ALL); INSERT INTO newer TABLE consents;
         ALTER TABLE consents RENAME TO older; ALTER TABLE newer RENAME TO consents;
         CREATE OR REPLACE VIEW holdfast_accounts AS {view}"
    ));
    site.until("SELECT note LIKE 'both sides take writes%' FROM holdfast_move.state")
        .await;
    site.expect("status", 0, "switched: both sides take writes").await;
    drop(run);
    site.expect("finish", 4, "the fence of consents is gone").await;
    site.set_up().await;
    site.expect("finish", 4, "changed since the verification").await;
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    drop(run);
    site.expect("finish", 0, "over").await;
}
