//! Mistakes of the team that must not end in a success with lost data.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::eventually;

use super::site::{Site, small_shop};

pub(super) const PASSKEY: &str = r#"[{"passkey":{"raw_id":"AA10","public_key":"pAEBAycgBiFYIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"}}]"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_mistake_loses_data_silently() {
    let Some(site) = Site::start("no_mistake_loses_data_silently", Cluster::single()).await else {
        return;
    };
    site.open_shop("pause_seconds_max = 120");
    site.sql("DELETE FROM users WHERE id > 30; ALTER TABLE factors ADD number serial; GRANT USAGE ON factors_number_seq TO mover");
    let read = |file| std::fs::read_to_string(site.cluster.path().join(file)).unwrap();
    let view = site
        .sql("SELECT 'CREATE OR REPLACE VIEW holdfast_accounts AS ' || pg_get_viewdef('holdfast_accounts')");

    // `expect` fails if a hash is shown.
    site.sql(&view.replace("password_hash", "password_hash::int::text AS password_hash"));
    site.expect("check", 2, "22P02").await;
    site.sql(&view);

    let settings = read("move.toml");
    site.write(
        "move.toml",
        &settings.replace("factors = \"user_id\"", "factors = \"number\""),
    );
    site.expect("check", 7, "another column refers to the user").await;
    site.expect("setup", 4, "another column refers to the user").await;
    site.write("move.toml", &settings);
    let setup = site.expect("setup", 0, "").await;
    site.sql(&setup.replace("factors', 'user_id'", "factors', 'number'"));
    for step in ["run", "verify", "switch"] {
        site.expect(step, 4, "reads another column").await;
    }
    site.set_up().await;
    let _run = site.spawn("run");

    // Users may be copied while the view or the mapping is wrong.
    site.expect("verify", 0, "").await;
    site.sql(&view.replace("'banned'", "NULL"));
    site.sql(&view);
    site.expect("switch", 4, "the view changed").await;
    site.expect("verify", 0, "").await;
    let mapping = read("mapping.toml");
    let other = mapping.replace("= \"restrictions\"", "= \"ignore\"");
    site.write("other.toml", &other);
    site.write("elsewhere.toml", &settings.replace("mapping.toml", "other.toml"));
    site.expect("verify --settings elsewhere.toml", 4, "uses another mapping")
        .await;
    for (text, readings) in [(other, 2), (mapping, 3)] {
        // `run` must not see half a file.
        site.write("other.toml", &text);
        let folder = site.cluster.path();
        std::fs::rename(folder.join("other.toml"), folder.join("mapping.toml")).unwrap();
        site.until(&format!("SELECT readings = {readings} FROM holdfast_move.state"))
            .await;
    }
    site.expect("switch", 4, "the mapping or a rule of the realm changed")
        .await;

    there_and_back(&site).await;
}

async fn there_and_back(site: &Site) {
    site.sql("UPDATE users SET email = 'USER2@example.org' WHERE id = 25");
    site.expect("verify", 7, "user 2 has the same email").await;
    // An accepted collision does not hide a later loss.
    site.sql("UPDATE holdfast_move.problems SET accepted = true");
    site.sql("UPDATE users SET password_hash = 'hunter2' WHERE id = 25");
    site.expect("switch", 4, "user 2 has the same email; ").await;
    site.expect("switch --accept 25", 0, "after a pause").await;
    site.expect("switch", 0, "takes the writes already").await;
    site.expect("verify", 0, "").await;
    site.expect("verify --repair", 0, "").await;
    assert_eq!(
        site.sql("SELECT email FROM users WHERE id = 25"),
        "USER2@example.org"
    );

    site.expect("back --force --realm other", 4, "check --realm")
        .await;
    assert!(!site.source_takes_writes());

    site.holdfast("account update 4 --set plan=gold", 0, "").await;
    site.holdfast("account delete 5", 0, "").await;
    site.expect("back", 0, "").await;
    assert_eq!(site.sql("SELECT plan FROM users WHERE id = 4"), "gold");
    site.sql("UPDATE users SET email = 'user5@example.org' WHERE id = 6");
    site.expect("verify", 0, "").await;
    site.holdfast("account get 6", 0, "user5@example.org").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_user_leaves_nothing_behind() {
    let Some(site) = Site::start("a_removed_user_leaves_nothing_behind", Cluster::single()).await else {
        return;
    };
    site.open_shop("pause_seconds_max = 120");
    site.sql(&format!(
        "DELETE FROM users WHERE id > 5; ALTER TABLE users ADD passkeys json;
         UPDATE users SET passkeys = '{PASSKEY}' WHERE id = 2;
         DROP VIEW holdfast_accounts;
         CREATE VIEW holdfast_accounts AS SELECT id AS account_id, passkeys AS credentials FROM users;
         CREATE OR REPLACE FUNCTION holdfast_put_back(account jsonb, changed text[]) RETURNS void LANGUAGE sql
         AS $$ DELETE FROM users WHERE id::text = account->>'account_id' AND account->>'state' <> 'ACTIVE' $$"
    ));
    let settings = std::fs::read_to_string(site.cluster.path().join("move.toml")).unwrap();
    site.write(
        "move.toml",
        &settings.replace("factors =", "#").replace("consents =", "#"),
    );
    site.write(
        "mapping.toml",
        "[columns]\naccount_id = 'account_id'\ncredentials = 'credentials'",
    );
    site.set_up().await;
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    site.holdfast("account delete 2", 0, "").await;
    site.expect("back", 0, "").await;
    site.sql(&format!("UPDATE users SET passkeys = '{PASSKEY}' WHERE id = 3"));
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;

    drop(run);
    site.holdfast("account update 4 --locale fr", 0, "").await;
    site.expect("finish", 4, "differs: locale").await;
    site.holdfast("account purge 5 --reason asked", 0, "").await;
    site.expect("finish --accept 4", 0, "over").await;
    assert_eq!(site.sql("SELECT array_agg(id ORDER BY id) FROM users"), "{1,3,4}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_step_overlooks_a_purge() {
    const REMAINS: &str = "its row remains";
    let Some(site) = small_shop("no_step_overlooks_a_purge").await else {
        return;
    };
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    // The second purge lies in a part of the feed that the registered consumer does not follow.
    for user in [1, 2] {
        site.expect("back", 0, "").await;
        site.holdfast(&format!("account purge {user} --reason asked"), 0, "")
            .await;
        site.expect("switch", 4, REMAINS).await;
        site.sql(&format!("DELETE FROM users WHERE id = {user}"));
        site.expect("switch", 0, "").await;
    }
    site.expect("verify --repair", 0, "").await;
    eventually("the source acknowledges the purge", async || {
        let receipt = site.holdfast("receipt get 2", 0, "").await;
        receipt.contains("\nacknowledged by: moved-from-postgres")
    })
    .await;

    drop(run);
    site.holdfast("account purge 3 --reason asked", 0, "").await;
    site.expect("back --force", 0, "").await;
    site.sql("UPDATE users SET email = 'bad' WHERE id = 4");
    let run = site.spawn("run");
    site.expect("verify --repair", 7, "delete the row").await;
    drop(run);
    site.expect("finish --abandon", 4, REMAINS).await;
    site.sql("DELETE FROM users WHERE id = 3");

    // The first acceptance is that of the unreadable row.
    site.holdfast("account purge 4 --reason asked", 0, "").await;
    site.expect("finish --abandon --accept 4", 4, REMAINS).await;
    site.expect("finish --abandon --accept 4", 0, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_line_that_a_mirror_rejects_bars_its_account() {
    let Some(site) = Site::start("a_line_that_a_mirror_rejects_bars_its_account", Cluster::single()).await
    else {
        return;
    };
    site.holdfast("realm mirror --source shop", 0, "").await;
    let line = |(id, all): (&str, &str)| format!("{{\"account_id\":\"{id}\",\"credentials\":{all}}}\n");
    site.write(
        "first.jsonl",
        &[("ada", PASSKEY), ("bob", "[]"), ("cy", "[]")].map(line).concat(),
    );
    site.holdfast("import first.jsonl --mode mirror", 0, "").await;
    site.write(
        "next.jsonl",
        &[("bob", PASSKEY), ("cy", PASSKEY), ("cy", "[]")]
            .map(line)
            .concat(),
    );
    site.holdfast("import next.jsonl --mode mirror", 7, "it is restricted")
        .await;
    site.holdfast("account get bob", 0, "source_unreadable").await;
    site.holdfast("account get cy", 0, "ACTIVE").await;
    site.write("none.jsonl", "");
    site.holdfast("import none.jsonl --mode compare", 0, "nothing was compared")
        .await;
}
