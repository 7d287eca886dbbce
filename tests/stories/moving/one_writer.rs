//! Neither a failover nor a forced return lets both sides take writes, even without `run`.

use std::time::Duration;

use holdfast_client::{CallOptions, v1};
use holdfast_tests::eventually;

use super::site::small_shop;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_sides_never_take_writes() {
    let Some(mut site) = small_shop("both_sides_never_take_writes").await else {
        return;
    };

    // This standby has missed no switch, but no realm can tell.
    let standby = site.postgres.standby();
    site.postgres.fail_over(standby).await;
    site.expect("run", 4, "cannot tell").await;
    assert!(!site.source_takes_writes());
    site.expect("back --force", 0, "").await;
    let run = site.spawn("run");
    eventually("the source takes writes", async || site.source_takes_writes()).await;
    site.expect("verify", 0, "").await;

    site.sql("SELECT pg_create_physical_replication_slot('far_away', true)");
    site.expect("switch", 4, "the slot far_away").await;
    site.sql("SELECT pg_drop_replication_slot('far_away')");

    // The source does not know of this one.
    let mut standby = site.postgres.standby();
    standby.stop();
    site.expect("switch", 0, "").await;
    drop(run);
    site.postgres.fail_over(standby).await;
    site.set_up().await;
    assert!(site.holdfast_takes_writes().await && !site.source_takes_writes());
    site.expect("status", 0, "the source refuses writes").await;

    // This cluster runs, but the command does not reach it.
    site.cluster.freeze(1);
    site.expect("back --force --timeout 500ms", 4, "both sides could take writes")
        .await;
    let id = site.cluster.cluster_id.to_string();
    site.expect("back --force --timeout 500ms --lost-cluster other", 4, &id)
        .await;
    site.cluster.thaw(1);
    assert!(site.holdfast_takes_writes().await && !site.source_takes_writes());

    // A cluster that answers is not lost.
    site.expect(&format!("back --force --lost-cluster {id}"), 0, "")
        .await;
    assert!(site.source_takes_writes() && !site.holdfast_takes_writes().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_does_not_repeat_a_forced_return() {
    let Some(mut site) = small_shop("a_standby_does_not_repeat_a_forced_return").await else {
        return;
    };
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    drop(run);
    site.expect("back --force", 0, "").await;
    let mut standby = site.postgres.standby();
    standby.stop();
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    drop(run);
    site.postgres.fail_over(standby).await;
    site.expect("run", 4, "may have missed a switch").await;
    // The standby may also have missed that the cluster was restored.
    site.sql("UPDATE holdfast_move.state SET target = 'realms/default of the cluster lost'");
    for step in ["run", "run --confirm default"] {
        site.expect(step, 4, "may have missed a switch").await;
    }
    assert!(site.holdfast_takes_writes().await && !site.source_takes_writes());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_that_missed_a_switch_and_the_return_lifts_no_ban() {
    const TEST: &str = "a_standby_that_missed_a_switch_and_the_return_lifts_no_ban";
    let Some(mut site) = small_shop(TEST).await else {
        return;
    };
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    let mut standby = site.postgres.standby();
    standby.stop();
    site.expect("switch", 0, "").await;
    site.holdfast("account restrict 3 banned", 0, "").await;
    site.expect("back", 0, "").await;
    drop(run);
    site.postgres.fail_over(standby).await;
    site.expect("finish --abandon", 4, "may have missed").await;
    let _run = site.spawn("run");
    site.until("SELECT phase = 'switched' FROM holdfast_move.state")
        .await;
    assert!(!site.source_takes_writes());
    site.expect("status", 0, "neither side takes writes").await;
    site.expect("back", 4, "lost its position").await;
    site.expect("verify --repair", 0, "").await;
    site.expect("back", 0, "").await;
    assert_eq!(site.sql("SELECT banned FROM users WHERE id = 3"), "t");

    // The next standby has missed nothing.
    let standby = site.postgres.standby();
    site.postgres.fail_over(standby).await;
    eventually("the source takes writes", async || site.source_takes_writes()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_may_be_newer() {
    let Some(site) = small_shop("a_restored_cluster_may_be_newer").await else {
        return;
    };
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    drop(run);
    site.sql("UPDATE holdfast_move.state SET target = 'realms/default of the cluster lost'");
    site.holdfast("account delete 4", 0, "").await;
    site.expect("run", 4, "--confirm").await;
    site.expect("run --confirm other", 2, "does not name").await;
    let _run = site.spawn("run --confirm default");
    site.until("SELECT target NOT LIKE '%lost' FROM holdfast_move.state")
        .await;
    site.expect("verify", 7, "").await;
    site.expect("verify --repair", 0, "").await;
    assert_eq!(site.sql("SELECT count(*) FROM users WHERE id = 4"), "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_that_missed_the_whole_move_lifts_no_ban() {
    let Some(mut site) = small_shop("a_standby_that_missed_the_whole_move_lifts_no_ban").await else {
        return;
    };
    let mut standby = site.postgres.standby();
    standby.stop();
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    site.holdfast("account restrict 3 banned", 0, "").await;
    drop(run);
    site.expect("finish", 0, "").await;
    site.postgres.fail_over(standby).await;
    let source = site.sql("SELECT move_id FROM holdfast_move.state");
    let hint = format!("realm mirror --source postgres-{source} --switched --confirm default");
    for step in [
        "finish",
        "finish --abandon",
        "run",
        "run --confirm default",
        "back --force",
    ] {
        site.expect(step, 4, &hint).await;
    }
    site.holdfast(&hint, 0, "").await;
    site.holdfast("realm create other", 0, "").await;
    for (step, why) in [
        ("finish --abandon", "may have missed"),
        ("run", "cannot tell"),
        ("back --force", "goes to realms/default"),
    ] {
        site.expect(&format!("{step} --realm other"), 4, why).await;
    }
    assert!(site.holdfast_takes_writes().await && !site.source_takes_writes());

    let run = site.spawn("run");
    site.until("SELECT phase = 'switched' FROM holdfast_move.state")
        .await;
    site.expect("verify --repair", 0, "").await;
    drop(run);
    site.expect("finish", 0, "").await;
    assert_eq!(site.sql("SELECT banned FROM users WHERE id = 3"), "t");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ban_that_only_the_realm_has_is_not_abandoned() {
    let Some(site) = small_shop("a_ban_that_only_the_realm_has_is_not_abandoned").await else {
        return;
    };
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    // `run` tries a collision again and again.
    site.sql("UPDATE users SET email = 'USER2@example.org' WHERE id = 3");
    site.expect("verify", 7, "collision").await;
    site.expect("switch --accept 3", 0, "").await;
    drop(run);
    site.holdfast("account restrict 3 banned", 0, "").await;
    site.expect("back --force", 0, "").await;
    site.expect("finish --abandon", 4, "the source lacks").await;
    let run = site.spawn("run");
    site.until("SELECT phase = 'mirroring' FROM holdfast_move.state")
        .await;
    drop(run);
    site.expect("finish --abandon", 4, "the source lacks").await;
    let run = site.spawn("run");
    site.expect("verify", 7, "").await;
    drop(run);
    site.expect("finish --abandon", 4, "user \"3\"").await;
    site.expect("finish --abandon --accept 3", 0, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_standby_overwrites_nothing_after_a_forced_return() {
    let Some(mut site) = small_shop("an_old_standby_overwrites_nothing_after_a_forced_return").await else {
        return;
    };
    // The standby has yet to copy all users, and has this one in its queue.
    site.sql("UPDATE users SET name = 'Queued' WHERE id = 3");
    let mut standby = site.postgres.standby();
    standby.stop();
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    site.holdfast("account restrict 3 banned", 0, "").await;
    drop(run);
    site.postgres.fail_over(standby).await;
    site.expect("back --force", 0, "").await;
    let _run = site.spawn("run");
    site.expect("verify", 7, "restrictions").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_keeps_the_password_of_a_row_that_was_unreadable() {
    let Some(mut site) = small_shop("a_repair_keeps_the_password_of_a_row_that_was_unreadable").await else {
        return;
    };
    let hash = "SELECT password_hash FROM users WHERE id = 3";
    let before = site.sql(hash);
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    let mut standby = site.postgres.standby();
    standby.stop();
    site.sql("UPDATE users SET email = 'no address' WHERE id = 3");
    site.expect("verify", 7, "unreadable").await;
    site.expect("switch --accept 3", 0, "").await;
    drop(run);
    site.postgres.fail_over(standby).await;
    let _run = site.spawn("run");
    site.until("SELECT phase = 'switched' FROM holdfast_move.state")
        .await;
    // A ban with an end could replace a longer one that the account never got.
    site.holdfast("account restrict 3 short --for 1h", 0, "").await;
    site.expect("verify --repair", 7, "credentials").await;
    assert_eq!(site.sql(hash), before);
    assert_eq!(site.sql("SELECT banned FROM users WHERE id = 3"), "f");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_who_keeps_changing_does_not_block_the_return() {
    let Some(site) = small_shop("a_user_who_keeps_changing_does_not_block_the_return").await else {
        return;
    };
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    // So the account has always changed again when its row is compared.
    site.sql(
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.5); RETURN NULL; END';
         CREATE TRIGGER slow AFTER UPDATE OF feed_cursor ON holdfast_move.state EXECUTE FUNCTION slow()",
    );
    let client = site.cluster.client();
    let writer = tokio::spawn(async move {
        for number in 0.. {
            let request = v1::UpdateAccountRequest {
                account: Some(v1::Account {
                    name: "realms/default/accounts/2".into(),
                    display_name: format!("Ada {number}"),
                    ..Default::default()
                }),
                update_mask: Some(prost_types::FieldMask {
                    paths: vec!["display_name".into()],
                }),
                ..Default::default()
            };
            if let Err(error) = client.update_account(request, &CallOptions::default()).await {
                assert_eq!(error.reason, "REALM_MIRRORED");
                return format!("Ada {}", number - 1);
            }
            // Any faster, and the slow source would never catch up.
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        unreachable!("the realm closes");
    });
    site.until("SELECT name LIKE 'Ada %' FROM users WHERE id = 2")
        .await;
    site.expect("verify", 0, "").await;
    site.expect("back", 0, "the source takes the writes").await;
    assert_eq!(
        site.sql("SELECT name FROM users WHERE id = 2"),
        writer.await.unwrap()
    );
}
