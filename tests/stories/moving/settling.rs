//! The list of protected rows, and `settle`.

use super::site::{Site, small_shop};
use super::unread::{marking_shop, shop_that_shows};

const PASSES_FENCE: &str = "SET SESSION AUTHORIZATION mover; SET holdfast_move.putting_back = on;";

async fn change(site: &Site, changes: &[&str]) {
    for change in changes {
        site.holdfast(change, 0, "").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cleared_mark_and_no_lifted_restriction_lets_a_change_reach_a_deleted_row() {
    let shown = "plan IS DISTINCT FROM 'hidden'";
    let Some(site) = shop_that_shows(shown, "no_cleared_mark_and_no_lifted_restriction").await else {
        return;
    };
    // No trigger reports this user, and the copy does not see it.
    site.sql("UPDATE users SET plan = 'hidden', banned = true WHERE id = 4; DELETE FROM holdfast_move.queue");
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.sql("UPDATE users SET plan = 'gone', banned = true WHERE id IN (2, 3)");
    site.expect("switch", 0, "").await;
    drop(run);
    site.sql(&format!("{PASSES_FENCE} UPDATE users SET plan = 'free'"));
    let rows = "SELECT array_agg((xmin, users)::text ORDER BY id) FROM users";
    let before = site.sql(rows);
    let changes = [
        "account undelete 2",
        "account unrestrict 2 source_deleted",
        "account create --id 4",
    ];
    change(&site, &changes).await;
    // Only a snapshot shows these changes.
    site.sql("UPDATE holdfast_move.state SET feed_cursor = NULL");
    let _run = site.spawn("run");
    site.expect("verify --repair", 7, "holdfast move settle").await;
    assert_eq!(site.sql(rows), before);
    for id in [2, 4] {
        site.holdfast(&format!("account get {id}"), 0, "source_unreadable")
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settling_takes_one_side_and_keeps_the_bans_and_withdrawals_of_both() {
    let Some(site) = marking_shop("settling_takes_one_side").await else {
        return;
    };
    site.settings(
        "pause_seconds_max = 120\naccept = ['consents.history', 'consents.time', 'credentials.times']",
    );
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.sql(
        "UPDATE users SET plan = 'gone', banned = true WHERE id IN (2, 3);
         UPDATE users SET email = '@' || email WHERE id = 4;
         UPDATE users SET created_at = '2999-01-01' WHERE id = 5;
         INSERT INTO factors SELECT id, sha224(int8send(id)) FROM generate_series(3::bigint, 4) id;
         INSERT INTO consents VALUES (4, 'newsletter', false), (3, 'newsletter', false)",
    );
    site.expect("verify", 7, "unreadable").await;
    site.expect("settle 2 --keep row", 4, "does not take the writes")
        .await;
    site.expect("switch --accept 4,5", 0, "").await;
    site.expect("settle 1 --keep row", 4, "is not protected").await;
    site.expect("settle 2 --keep row", 4, "marked as deleted").await;
    site.expect("settle 4 --keep account", 4, "fix the row").await;
    site.expect("settle 5 --keep account", 4, "fix the row").await;
    site.sql(&format!(
        "{PASSES_FENCE} UPDATE users SET plan = 'free', email = ltrim(email, '@')"
    ));
    site.expect("settle 2 --keep row", 4, "undelete or unmerge").await;
    let changes = [
        "account undelete 2",
        "account undelete 3",
        "account update 2 --display-name New",
        "account update 3 --display-name New",
        "account restrict 4 banned",
    ];
    change(&site, &changes).await;
    site.expect("settle 3 --keep account", 4, "no identifier").await;
    site.write("hash", &holdfast_accounts::testing::fake_password_hash("new"));
    let changes = [
        "account identifiers 3 --add email=new@example.org",
        "credential add 4 --kind password-hash --from hash",
    ];
    change(&site, &changes).await;
    site.expect("settle 3 --keep account", 4, "holdfast purpose set")
        .await;
    site.holdfast("purpose set newsletter", 0, "").await;
    site.expect("settle 3 --keep account", 4, "give it a password first")
        .await;
    change(&site, &["credential add 3 --kind password-hash --from hash"]).await;
    let hash = site.sql("SELECT password_hash FROM users WHERE id = 2");

    for words in ["2 --keep row", "3 --keep account", "4 --keep row"] {
        site.expect(&format!("settle {words}"), 0, "the row follows")
            .await;
    }
    assert_settled(&site, &hash).await;
    change(&site, &["account update 2 --display-name Later"]).await;
    site.expect("back --accept 5", 0, "").await;
    assert_eq!(site.sql("SELECT name FROM users WHERE id = 2"), "Later");
}

/// `hash` is that of row 2 before it was settled.
async fn assert_settled(site: &Site, hash: &str) {
    assert_eq!(
        site.sql("SELECT (name, email, banned) FROM users WHERE id IN (2, 3, 4) ORDER BY id"),
        "(\"User 2\",user2@example.org,t)\n(New,new@example.org,t)\n(\"User 4\",user4@example.org,t)"
    );
    assert_eq!(site.sql("SELECT password_hash FROM users WHERE id = 2"), hash);
    assert_eq!(site.sql("SELECT count(*) FROM factors"), "2");
    assert_eq!(
        site.sql("SELECT password_hash FROM users WHERE id = 4"),
        holdfast_accounts::testing::fake_password_hash("new")
    );
    for id in [3, 4] {
        let last =
            format!("SELECT granted FROM consents WHERE user_id = {id} ORDER BY decided_at DESC LIMIT 1");
        assert_eq!(site.sql(&last), "f");
    }
    site.holdfast("consent list 3", 0, "newsletter").await;
    for id in 2..=4 {
        let account = site.holdfast(&format!("account get {id}"), 0, "banned").await;
        assert!(!account.contains("source_"), "{account}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_its_problem_still_lets_a_repair_overwrite_a_row() {
    let Some(site) = small_shop("deleting_its_problem_still_lets_a_repair_overwrite_a_row").await else {
        return;
    };
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.sql("UPDATE users SET email = 'bad' WHERE id = 2");
    site.expect("verify", 7, "unreadable").await;
    site.expect("switch --accept 2", 0, "").await;
    change(&site, &["account unrestrict 2 source_unreadable"]).await;
    site.expect("verify --repair", 7, "unreadable").await;
    site.sql("DELETE FROM holdfast_move.problems");
    site.expect("verify --repair", 7, "credentials").await;
    assert_eq!(
        site.sql("SELECT email FROM users WHERE id = 2"),
        "user2@example.org"
    );
    site.expect("verify --repair", 0, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_survivor_nor_a_deleted_problem_escapes_the_ban_in_a_row() {
    let Some(site) = marking_shop("neither_a_survivor_nor_a_deleted_problem_escapes").await else {
        return;
    };
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.sql(
        "UPDATE users SET email = 'bad', banned = true WHERE id = 2;
         UPDATE users SET plan = 'gone', banned = true WHERE id = 4",
    );
    site.expect("verify", 7, "unreadable").await;
    site.expect("switch --accept 2", 0, "").await;
    change(
        &site,
        &["account merge 3 2 --keep-survivor-values", "account undelete 4"],
    )
    .await;
    site.expect("settle 3 --keep account", 4, "undo that merge").await;
    site.sql("DELETE FROM holdfast_move.problems WHERE user_id = '4'");
    change(&site, &["account update 4 --clear-restrictions"]).await;
    site.expect("verify --repair", 7, "never got this row").await;
    assert_eq!(site.sql("SELECT banned FROM users WHERE id = 4"), "t");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_names_the_columns_that_only_the_fence_touches() {
    let Some(site) = small_shop("check_names_the_columns_that_only_the_fence_touches").await else {
        return;
    };
    site.sql("ALTER TABLE users ADD last_seen_at timestamptz");
    let said = site
        .expect("check", 0, "which the view does not read: last_seen_at")
        .await;
    assert_eq!(said.matches("does not read").count(), 1, "{said}");
}
