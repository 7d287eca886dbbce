//! Rows that were unreadable at the switch, and so have what their accounts never got.

use super::silent_losses::PASSKEY;
use super::site::{Site, small_shop};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_purge_changes_a_row_that_its_account_never_got() {
    let Some(site) = small_shop("only_a_purge_changes_a_row_that_its_account_never_got").await else {
        return;
    };
    site.settings("pause_seconds_max = 120\naccept = ['restrictions.code']");
    let view = |email: &str| {
        let sql = include_str!("../../../examples/moving/move.sql")
            .replace("CREATE ", "CREATE OR REPLACE ")
            .replace("account_id, email,", &format!("account_id, {email} AS email,"))
            .replace(
                "AS create_time,",
                &format!("AS create_time, CASE plan WHEN 'key' THEN '{PASSKEY}' ELSE"),
            )
            .replace("AS credentials", "END AS credentials");
        site.sql(&sql)
    };
    view("email");
    site.sql(
        "UPDATE users SET plan = 'key' WHERE id = 1; UPDATE users SET password_hash = NULL WHERE id = 2",
    );
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.sql(
        "UPDATE users SET email = '@' || email, banned = true WHERE id IN (2, 3, 4);
         UPDATE users SET plan = 'key', banned = true WHERE id = 5",
    );
    site.expect("verify", 7, "collision").await;
    site.expect("switch --accept 2,3,4,5", 0, "").await;
    let rows = || site.sql("SELECT array_agg(users ORDER BY id) FROM users WHERE id <> 4");
    let before = rows();

    // A mended view does not bring the ban to the account.
    view("ltrim(email, '@')");
    site.expect("verify", 7, "never got this row (differs: restrictions.code)")
        .await;
    for change in [
        "unrestrict 2 source_unreadable",
        "unrestrict 5 source_unreadable",
        "delete 3",
        "purge 4 --reason asked",
    ] {
        site.holdfast(&format!("account {change}"), 0, "").await;
    }
    site.until("SELECT count(*) <= 4 FROM users").await;
    site.holdfast("account undelete 3", 0, "").await;
    site.expect("verify --repair", 7, "re-apply them to the row")
        .await;
    site.expect("back", 4, "open problems: 3").await;
    assert_eq!(rows(), before);

    // An account that is equal to its row is like any other.
    site.holdfast("account restrict 2 banned", 0, "").await;
    site.until("SELECT count(*) = 2 FROM holdfast_move.problems")
        .await;
    site.holdfast("account update 2 --display-name Two", 0, "").await;
    site.expect("back --accept 3,5", 0, "re-apply them to the row")
        .await;
    assert_eq!(site.sql("SELECT name FROM users WHERE id = 2"), "Two");
    assert_eq!(
        site.sql("SELECT array_agg(id ORDER BY id) FROM users WHERE banned"),
        "{2,3,5}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_that_is_spoiled_after_the_switch_still_takes_changes() {
    let Some(site) = small_shop("a_row_that_is_spoiled_after_the_switch_still_takes_changes").await else {
        return;
    };
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    site.sql(
        "SET SESSION AUTHORIZATION mover; SET holdfast_move.putting_back = on;
         UPDATE users SET email = 'bad' WHERE id = 3",
    );
    site.expect("back", 4, "no longer makes an account").await;
    site.holdfast("account restrict 3 banned", 0, "").await;
    site.until("SELECT banned FROM users WHERE id = 3").await;
    site.expect("verify --repair", 0, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_row_of_a_merged_account_goes_with_the_purge_of_its_survivor() {
    let Some(site) = small_shop("the_row_of_a_merged_account_goes_with_the_purge_of_its_survivor").await
    else {
        return;
    };
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.sql("UPDATE users SET email = '@' || email WHERE id IN (2, 4)");
    site.expect("verify", 7, "unreadable").await;
    site.expect("switch --accept 2,4", 0, "").await;
    site.holdfast("account merge 1 2 --keep-survivor-values", 0, "")
        .await;
    site.holdfast("account merge 3 4 --keep-survivor-values", 0, "")
        .await;
    site.expect("verify", 7, "is merged into another").await;
    site.holdfast("account purge 1 --reason asked", 0, "").await;
    site.expect("back", 4, "open problems: 2").await;
    assert_eq!(site.sql("SELECT array_agg(id ORDER BY id) FROM users"), "{3,4,5}");

    site.expect("back --accept 3,4", 4, "is merged into another")
        .await;
    site.expect("back --force", 0, "").await;
    site.expect("verify --repair", 7, "is merged into another").await;
    site.expect("switch --accept 4", 4, "is merged into another")
        .await;
    site.sql("DELETE FROM users WHERE id = 4");
    site.expect("switch", 0, "").await;
}

/// A shop that marks deleted users with the plan `gone`. So does its `put_back`.
pub(super) async fn marking_shop(name: &str) -> Option<Site> {
    shop_that_shows("true", name).await
}

/// The same, with a view of only the users that meet a condition.
pub(super) async fn shop_that_shows(condition: &str, name: &str) -> Option<Site> {
    let site = small_shop(name).await?;
    let marking = "IF account->>'state' IN ('PENDING_DELETION', 'MERGED') THEN
                       UPDATE users SET plan = 'gone' WHERE id = who;
                       RETURN;
                   END IF;
                   IF account->>'state' NOT IN";
    site.sql(
        &include_str!("../../../examples/moving/move.sql")
            .replace("CREATE ", "CREATE OR REPLACE ")
            .replace("AS consents", "AS consents, plan = 'gone' AS deleted")
            .replace("FROM users;", &format!("FROM users WHERE {condition};"))
            .replace("IF account->>'state' NOT IN", marking)
            .replace(":= FOUND", ":= FOUND OR 'deletion' = ANY (changed)"),
    );
    std::fs::remove_file(site.cluster.path().join("mapping.toml")).unwrap();
    site.expect("check", 0, "").await;
    Some(site)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn put_back_clears_its_own_marks_until_the_source_takes_writes_again() {
    let Some(site) = marking_shop("put_back_clears_its_own_marks").await else {
        return;
    };
    site.sql("UPDATE users SET email = NULL, email_verified = false WHERE id = 3");
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    for id in [2, 3] {
        for (command, test) in [("delete", "="), ("undelete", "IS DISTINCT FROM")] {
            site.holdfast(&format!("account {command} {id}"), 0, "").await;
            site.until(&format!("SELECT plan {test} 'gone' FROM users WHERE id = {id}"))
                .await;
        }
    }
    site.expect("back", 0, "").await;

    site.sql("UPDATE users SET plan = 'gone', banned = true WHERE id = 2");
    let row = "SELECT users FROM users WHERE id = 2";
    let before = site.sql(row);
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    site.holdfast("account undelete 2", 0, "").await;
    site.until("SELECT count(*) = 1 FROM holdfast_move.problems WHERE kind = 'unreadable'")
        .await;
    assert_eq!(site.sql(row), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_that_is_marked_as_deleted_keeps_its_data_until_a_purge() {
    let Some(site) = marking_shop("a_row_that_is_marked_as_deleted_keeps_its_data_until_a_purge").await
    else {
        return;
    };
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.sql("UPDATE users SET plan = 'gone', banned = true WHERE id IN (2, 3, 4)");
    site.expect("verify", 0, "").await;
    site.holdfast("account purge 3 --reason asked", 0, "").await;
    site.expect("verify", 7, "its row remains").await;
    site.expect("switch --accept 3", 0, "").await;

    let rows = |ids: &str| {
        site.sql(&format!(
            "SELECT array_agg(users ORDER BY id) FROM users WHERE id IN ({ids})"
        ))
    };
    let before = rows("2, 4");
    drop(run);
    for change in [
        "account undelete 2",
        "account identifiers 2 --add email=new@example.com",
        "account hold 4 --case c",
        "account undelete 4",
        "account merge 4 5 --keep-survivor-values",
        "account unrestrict 4 source_deleted",
    ] {
        site.holdfast(change, 0, "").await;
    }
    let _run = site.spawn("run");
    site.until("SELECT count(*) = 2 FROM holdfast_move.problems WHERE kind = 'unreadable'")
        .await;
    site.expect("verify --repair", 7, "never got this row").await;
    site.holdfast("account get 2", 0, "source_unreadable").await;
    assert_eq!(rows("2, 3, 4"), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_that_the_source_has_deleted_comes_back_restricted() {
    let Some(site) = small_shop("a_user_that_the_source_has_deleted_comes_back_restricted").await else {
        return;
    };
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.sql("UPDATE users SET banned = true WHERE id = 2; DELETE FROM users WHERE id = 2");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    drop(run);
    site.holdfast("account undelete 2", 0, "").await;
    site.holdfast("account get 2", 0, "source_deleted").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_merge_and_no_unmerge_escapes_the_ban_in_a_marked_row() {
    let Some(site) = marking_shop("no_merge_and_no_unmerge_escapes_the_ban").await else {
        return;
    };
    // The survivor's row can hold only one address.
    site.sql("UPDATE users SET email = NULL, email_verified = false WHERE id = 2");
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    site.holdfast("account merge 1 2 --keep-survivor-values", 0, "")
        .await;
    site.expect("back", 0, "").await;
    site.sql("UPDATE users SET plan = 'gone', banned = true WHERE id IN (2, 4)");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    drop(run);
    for change in [
        "unmerge 2",
        "undelete 4",
        "unrestrict 4 source_deleted",
        "merge 3 4",
    ] {
        site.holdfast(&format!("account {change}"), 0, "").await;
    }
    let _run = site.spawn("run");
    site.until("SELECT count(*) = 3 FROM holdfast_move.problems WHERE kind = 'unreadable'")
        .await;
    site.holdfast("account get 2", 0, "source_unreadable").await;
    site.holdfast("account get 3", 0, "source_unreadable").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_marked_row_of_a_merged_account_is_named_once_its_survivor_is_purged() {
    let Some(site) = marking_shop("the_marked_row_of_a_merged_account_is_named").await else {
        return;
    };
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    site.holdfast("account merge 1 2 --keep-survivor-values", 0, "")
        .await;
    site.holdfast("account purge 1 --reason asked", 0, "").await;
    site.until("SELECT count(*) = 0 FROM users WHERE id = 1").await;
    site.expect("verify", 7, "its row remains").await;
    site.sql(
        "SET SESSION AUTHORIZATION mover; SET holdfast_move.putting_back = on;
         DELETE FROM users WHERE id = 2",
    );
    site.expect("verify", 0, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_whose_mark_is_cleared_before_the_undelete_keeps_its_data() {
    let Some(site) = marking_shop("a_row_whose_mark_is_cleared_before_the_undelete").await else {
        return;
    };
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.sql("UPDATE users SET plan = 'gone', banned = true WHERE id = 2");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    site.sql(
        "SET SESSION AUTHORIZATION mover; SET holdfast_move.putting_back = on;
         UPDATE users SET plan = 'free' WHERE id = 2",
    );
    let rows = "SELECT array_agg(users ORDER BY id) FROM users";
    let before = site.sql(rows);
    site.holdfast("account undelete 2", 0, "").await;
    site.until("SELECT count(*) = 1 FROM holdfast_move.problems WHERE kind = 'unreadable'")
        .await;
    site.expect("verify --repair", 7, "never got this row").await;
    site.holdfast("account get 2", 0, "source_unreadable").await;
    assert_eq!(site.sql(rows), before);
}
