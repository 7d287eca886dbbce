//! Each thing that can go wrong in a move is named, and stops the next step.

use holdfast_tests::api::password_hashes;
use holdfast_tests::cluster::Cluster;
use rustix::process::{Pid, Signal, kill_process};

use super::site::Site;
use super::writers::connect;

/// A column, its value, another value, and the field that `verify` names. `#` is the user's ID.
#[rustfmt::skip]
const FIELDS: [(&str, &str, &str, &str); 19] = [
    ("email", "a#@example.org", "b#@example.org", "identifiers"),
    ("email_verified", "true", "false", "identifiers"),
    ("phone", "+414466818#", "+414466819#", "identifiers"),
    ("username", "ann#", "ben#", "identifiers"),
    ("external:sso", "a#", "b#", "identifiers"),
    ("display_name", "None", "'); DROP TABLE users; --", "display_name"),
    ("locale", "de-CH", "fr", "locale"),
    ("time_zone", "Europe/Zurich", "Asia/Tokyo", "time_zone"),
    ("attributes.plan", "NULL", "gold", "attributes.plan"),
    ("labels.tier", "a", "b", "labels"),
    ("restrictions", "spam", "fraud", "restrictions.code"),
    ("deleted", "false", "true", "the row is marked as deleted"),
    ("create_time", "2020-01-01T00:00:00Z", "2019-01-01T00:00:00Z", "create_time"),
    ("last_login_time", "2021-01-01T00:00:00Z", "2022-01-01T00:00:00Z", "activity"),
    ("password_hash", "$pbkdf2-sha256$i=1000$c2FsdA$c3RhbmQtaW4gZm9yIGEgaGFzaA", "", "credentials"),
    ("totp_secret", "JBSWY3DPEHPK3PXP", "KBSWY3DPEHPK3PXP", "credentials"),
    ("recovery_codes", "$pbkdf2-sha256$i=1000$c2FsdA$d3RhbmQtaW4gZm9yIGEgaGFzaA", "", "credentials.recovery_codes"),
    ("credentials", r#"[{"passkey":{"raw_id":"AA#","public_key":"pAEBAycgBiFYIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"}}]"#, "[]", "credentials.passkey"),
    ("consents", r#"[{"purpose":"ads","granted":true,"time":"2021-01-01T00:00:00Z"}]"#,
        r#"[{"purpose":"ads","granted":false,"time":"2021-01-01T00:00:00Z"}]"#, "consents"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_finds_a_difference_in_every_field() {
    const TABLE: &str = r#""Odd ""$$'; users""#;
    const ID: &str = r#""i'd $$ %s""#;
    let Some(site) = Site::start("verify_finds_a_difference_in_every_field", Cluster::single()).await else {
        return;
    };
    let value = |text: &str| format!("nullif(replace($v${text}$v$, '#', {ID}), '')");
    let columns = FIELDS.map(|(column, ..)| format!("\"{column}\" text")).join(", ");
    let values = FIELDS.map(|(_, first, ..)| value(first)).join(", ");
    site.sql(&format!(
        "CREATE TABLE {TABLE} ({ID} text PRIMARY KEY, {columns}) PARTITION BY LIST ({ID});
         CREATE TABLE part PARTITION OF {TABLE} DEFAULT;
         INSERT INTO part SELECT {ID}, {values} FROM (SELECT generate_series(10, 40)::text) n ({ID});
         CREATE VIEW \"All; users\" (account_id) AS TABLE {TABLE};
         CREATE FUNCTION \"Put back\"(jsonb, text[]) RETURNS void LANGUAGE sql AS ''"
    ));
    let names = "source = 'postgres:///postgres'\nview = '\"All; users\"'\nput_back = '\"Put back\"'";
    site.write(
        "move.toml",
        &format!("{names}\nmapping = 'mapping.toml'\n[tables]\n{TABLE:?} = {ID}"),
    );
    let meanings = FIELDS
        .map(|(column, ..)| format!("'{column}' = '{column}'"))
        .join("\n");
    site.write(
        "mapping.toml",
        &format!("[columns]\naccount_id = 'account_id'\n{meanings}"),
    );
    site.set_up().await;
    let _run = site.spawn("run");
    site.expect("verify", 0, "31").await;
    site.holdfast("account get 10", 0, "None").await;

    site.sql("ALTER TABLE part DISABLE TRIGGER holdfast_queue");
    let mut expected = Vec::new();
    for ((column, _, other, field), user) in FIELDS.into_iter().zip(10..) {
        site.sql(&format!(
            "UPDATE part SET \"{column}\" = {} WHERE {ID} = '{user}'",
            value(other)
        ));
        expected.push(format!("{user} {field}"));
    }
    site.sql(&format!(
        "DELETE FROM part WHERE {ID} = '40'; INSERT INTO part VALUES ('41')"
    ));
    expected.extend(["40 the source has no such user", "41 account"].map(str::to_owned));
    site.expect("switch", 4, "a trigger of part is missing or disabled")
        .await;
    site.set_up().await;
    site.expect("switch", 4, "a trigger changed").await;
    let report: serde_json::Value = site.expect("verify --output json", 7, "").await.parse().unwrap();
    let found = report["problems"].as_array().unwrap().iter();
    let found = found.map(|one| format!("{} {}", one["user_id"], one["detail"]).replace('"', ""));
    assert_eq!(found.collect::<Vec<_>>(), expected);
    site.expect("verify --repair", 0, "").await;
    site.expect("verify --output json", 0, "\"doubted\":0").await;

    nothing_passes_the_fence(&site).await;
}

/// The fence also holds for an older snapshot, a partition, and replication.
async fn nothing_passes_the_fence(site: &Site) {
    let old = connect(site.postgres.address).await;
    let begin = "SET session_replication_role = replica; BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE part";
    for statement in begin.split(';') {
        old.batch_execute(statement).await.unwrap();
    }
    site.expect("switch", 0, "").await;
    let refused = old
        .batch_execute("UPDATE part SET locale = 'it'")
        .await
        .unwrap_err();
    assert_eq!(refused.code().unwrap().code(), "HF001");
    assert!(
        site.postgres
            .sql("TRUNCATE part")
            .unwrap_err()
            .contains("use DELETE")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_bad_day_is_named() {
    let Some(mut site) = Site::start("each_bad_day_is_named", Cluster::single()).await else {
        return;
    };
    site.open_shop("");
    site.sql("DELETE FROM users WHERE id > 100");
    bad_rows(&site).await;
    bad_sources(&site).await;
    bad_switches(&site).await;
    Box::pin(bad_returns(&mut site)).await;
    Box::pin(restored_clusters(&mut site)).await;
}

async fn bad_rows(site: &Site) {
    site.sql("UPDATE users SET email = 'USER2@example.org' WHERE id = 3");
    site.expect("check", 7, "2 and 3").await;
    site.expect("run", 4, "holdfast move setup").await;
    site.set_up().await;
    site.holdfast("realm update --deletion-grace 1h", 0, "").await;
    site.expect("run", 4, "deletion_grace").await;
    site.holdfast("realm update --deletion-grace 48h", 0, "").await;
    let _run = site.spawn("run");
    site.expect("verify", 7, "user 2 has the same email").await;
    // Neither a hash that is none nor a row that the cluster rejects leaves the old password.
    site.sql("UPDATE users SET password_hash = 'hunter2' WHERE id = 4");
    site.sql("UPDATE users SET created_at = '2999-01-01' WHERE id = 5");
    tokio::join!(
        site.expect("switch", 4, "open problems: 3"),
        site.expect("run", 4, "is running")
    );
    for email in ["user4@example.org", "user5@example.org"] {
        assert!(password_hashes(&site.cluster.client(), email).await.is_empty());
    }
    site.holdfast("account get 5", 0, "source_unreadable").await;
    site.expect("status --metrics", 0, "holdfast_move_open_problems 3")
        .await;
    site.sql("UPDATE users SET email = 'two@example.org' WHERE id = 2; UPDATE users SET created_at = now() WHERE id = 5");
    site.until("SELECT array_agg(user_id) = '{4}' FROM holdfast_move.problems")
        .await;
}

async fn bad_sources(site: &Site) {
    site.sql("REVOKE SELECT ON holdfast_accounts FROM mover; UPDATE users SET name = 'Ann' WHERE id = 1");
    site.expect("run", 8, "permission denied").await;
    site.sql("ALTER VIEW holdfast_accounts OWNER TO mover; ALTER TABLE users ENABLE ROW LEVEL SECURITY");
    site.expect("run", 8, "row-level security").await;
    site.sql("ALTER TABLE users DISABLE ROW LEVEL SECURITY; ALTER VIEW holdfast_accounts RENAME display_name TO nick");
    site.expect("run", 2, "nick").await;
    site.sql("ALTER VIEW holdfast_accounts RENAME nick TO display_name; DELETE FROM users WHERE id > 80");
    site.settings("deletions_per_minute_max = 10");
    site.expect("run", 4, "20 users have vanished").await;
    // A restart refuses too, even if what is left of the batch is within the limit.
    site.sql("DELETE FROM holdfast_move.queue WHERE user_id::int > 85");
    site.expect("run", 4, "20 users have vanished").await;
    site.sql("INSERT INTO holdfast_move.queue (user_id) SELECT generate_series(86, 100)::text");
    site.holdfast("account get 81", 0, "ACTIVE").await;
    site.settings("pause_seconds_max = 1");
    site.sql("ALTER TABLE users RENAME name TO nick");
    site.expect("status", 0, "the view changed").await;
    site.sql("ALTER TABLE users RENAME nick TO name");
}

async fn bad_switches(site: &Site) {
    let _run = site.spawn("run");
    site.sql("REVOKE UPDATE ON users FROM mover");
    site.expect("switch --accept 4", 4, "put_back fails").await;
    site.sql("GRANT UPDATE ON users TO mover");
    let writer = connect(site.postgres.address).await;
    writer
        .batch_execute("BEGIN; LOCK factors IN ROW EXCLUSIVE MODE")
        .await
        .unwrap();
    site.expect("switch", 5, "a long transaction").await;
    writer.batch_execute("COMMIT").await.unwrap();

    struct Frozen(Pid);
    impl Drop for Frozen {
        fn drop(&mut self) {
            kill_process(self.0, Signal::CONT).unwrap();
        }
    }
    let standby = site.postgres.standby();
    site.until("SELECT count(replay_lsn) = 1 FROM pg_stat_replication")
        .await;
    holdfast_tests::eventually("the standby answers", async || standby.sql("SELECT").is_ok()).await;
    let receiver = standby.sql("SELECT pid FROM pg_stat_wal_receiver").unwrap();
    let frozen = Frozen(Pid::from_raw(receiver[0].parse().unwrap()).unwrap());
    kill_process(frozen.0, Signal::STOP).unwrap();
    site.expect("switch", 4, "pause_seconds_max").await;
    drop(frozen);
    assert!(site.source_takes_writes() && !site.holdfast_takes_writes().await);
    site.settings("pause_seconds_max = 120");
    site.expect("switch", 0, "").await;
}

async fn bad_returns(site: &mut Site) {
    // The shop has no column for a locale, and no such ID.
    let run = site.spawn("run");
    site.holdfast("account update 8 --locale fr", 0, "").await;
    site.holdfast("account create --id ada", 0, "").await;
    site.expect(
        "back",
        4,
        "open problems: 2, such as user \"8\" (differs: locale)",
    )
    .await;
    site.expect("back --accept 8,ada", 0, "").await;
    site.expect("switch", 0, "").await;

    drop(run);
    site.holdfast("account update 9 --display-name Late", 0, "").await;
    site.cluster.kill(1);
    site.expect("back --timeout 500ms", 5, "--force").await;
    let lost = format!("--lost-cluster {}", site.cluster.cluster_id);
    site.expect("back --force --timeout 500ms", 4, &lost).await;
    assert!(!site.source_takes_writes());
    site.expect(
        &format!("back --force --timeout 500ms {lost}"),
        0,
        "complete until",
    )
    .await;
    assert!(site.source_takes_writes());
    site.cluster.spawn(1);
    site.cluster.leader().await;
    let run = site.spawn("run");
    site.expect("verify", 7, "display_name").await;
    assert!(!site.holdfast_takes_writes().await);
    drop(run);
}

async fn restored_clusters(site: &mut Site) {
    let lost = format!("--lost-cluster {}", site.cluster.cluster_id);
    // Like a restored cluster, this one has another ID, and older accounts.
    let mapping = std::fs::read_to_string(site.cluster.path().join("mapping.toml")).unwrap();
    site.cluster = Cluster::single().await;
    site.write("mapping.toml", &mapping);
    site.settings("");
    site.holdfast("account create --id 1", 0, "").await;
    site.expect("run", 4, "if the cluster was restored").await;
    // The backup was made after a switch, so its realm is open.
    let source = site.sql("SELECT 'postgres-' || move_id FROM holdfast_move.state");
    site.holdfast(
        &format!("realm mirror --source {source} --switched --confirm default"),
        0,
        "",
    )
    .await;
    site.expect("run --confirm default", 4, "different phases").await;
    // The connection breaks before the source has noted the new cluster.
    site.sql(
        "CREATE FUNCTION cut() RETURNS trigger LANGUAGE plpgsql
         AS 'BEGIN PERFORM pg_terminate_backend(pg_backend_pid()); RETURN NEW; END';
         CREATE TRIGGER cut BEFORE UPDATE OF target ON holdfast_move.state
         FOR EACH ROW EXECUTE FUNCTION cut()",
    );
    site.expect(&format!("back --force {lost}"), 5, "").await;
    site.sql("DROP FUNCTION cut CASCADE");
    site.expect("back --force", 4, &lost).await;
    assert!(site.holdfast_takes_writes().await);
    site.expect(&format!("back --force {lost}"), 0, "").await;
    assert!(!site.holdfast_takes_writes().await);
    let run = site.spawn("run --confirm default");
    // The open realm may have had newer changes, so only a repair overwrites it.
    site.expect("verify", 7, "differs").await;
    // User 4 has differed too, so the acceptance of that bad hash is over.
    site.expect("verify --repair", 7, "incomplete").await;
    site.sql("UPDATE users SET password_hash = NULL WHERE id = 4");
    site.expect("verify", 0, "80").await;
    drop(run);

    // A realm that was not switched has nothing of its own, so it is copied again.
    site.cluster = Cluster::single().await;
    site.write("mapping.toml", &mapping);
    site.settings("");
    site.holdfast("account create --id 1", 0, "").await;
    let run = site.spawn("run --confirm default");
    site.until(&format!(
        "SELECT target LIKE '%{}' FROM holdfast_move.state",
        site.cluster.cluster_id
    ))
    .await;
    site.expect("verify", 0, "80").await;
    drop(run);
    site.expect("finish", 4, "--abandon").await;
    site.expect("finish --abandon", 0, "").await;
    assert!(site.source_takes_writes() && !site.holdfast_takes_writes().await);
    assert_eq!(site.sql("SELECT to_regnamespace('holdfast_move') IS NULL"), "t");
}
