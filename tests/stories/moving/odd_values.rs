//! Values that PostgreSQL and Holdfast store differently, or that one of them cannot store.

use holdfast_tests::cluster::Cluster;

use super::site::Site;
use super::writers::connect;

const BCRYPT: &str = "$2y$05$tAt6lpxaoyGLveI8iX1a1uCHfOnOlHV5Jsfnwy.lBiC3G3XHaGZO2";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_bad_value_holds_back_one_user() {
    let Some(site) = Site::start("one_bad_value_holds_back_one_user", Cluster::single()).await else {
        return;
    };
    site.open_shop("");
    let view = site
        .sql("SELECT 'CREATE OR REPLACE VIEW holdfast_accounts AS ' || pg_get_viewdef('holdfast_accounts')");
    let spoil = |user: u32| format!(r#"UPDATE users SET prefs = '{{"nick": "\u0000"}}' WHERE id = {user}"#);
    site.sql(&format!("ALTER TABLE users ADD prefs json; {}", spoil(1)));
    let view = view
        .replace("users.name AS", "name AS")
        .replace("name AS display_name", "prefs->>'nick' AS display_name");
    site.sql(&view);
    site.expect("check", 7, "22P05, which PostgreSQL's log explains (such as 1)")
        .await;
    site.set_up().await;
    let run = site.spawn("run");
    site.expect("verify", 7, "22P05").await;

    site.sql(&format!(
        "{}; UPDATE users SET banned = true WHERE id = 501",
        spoil(500)
    ));
    site.until("SELECT array_agg(user_id ORDER BY user_id) = '{1,500}' FROM holdfast_move.problems")
        .await;
    site.holdfast("account get 500", 0, "source_unreadable").await;
    site.holdfast("account get 501", 0, "banned").await;
    site.sql("UPDATE users SET prefs = NULL WHERE id IN (1, 500)");
    site.expect("verify", 0, "").await;
    drop(run);

    // A view that fails for all users bars none of them.
    site.sql(&view.replace("prefs->>'nick'", "name::int::text"));
    site.sql("UPDATE users SET plan = 'gold' WHERE id = 7");
    site.expect("run", 2, "22P02").await;
    site.holdfast("account get 7", 0, "ACTIVE").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hash_comes_back_as_it_left_and_other_losses_are_named_by_part() {
    const TEST: &str = "a_hash_comes_back_as_it_left_and_other_losses_are_named_by_part";
    let Some(site) = Site::start(TEST, Cluster::single()).await else {
        return;
    };
    site.open_shop("pause_seconds_max = 120");
    site.sql(&format!(
        "DELETE FROM users WHERE id > 9;
         UPDATE users SET password_hash = '{{bcrypt}}{BCRYPT}' WHERE id = 1;
         UPDATE users SET password_hash = encode('{BCRYPT}', 'hex') WHERE id = 2"
    ));
    let hashes = || site.sql("SELECT password_hash FROM users ORDER BY id");
    let before = hashes();
    site.expect("check", 0, "").await;
    site.set_up().await;
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    let function = site.sql("SELECT pg_get_functiondef('holdfast_put_back'::regproc)");
    site.sql(
        &function
            .replace("password_hash = jsonb", "password_hash = '{bcrypt}' || (jsonb")
            .replace("->>'hash'", "->>'hash')"),
    );
    site.expect("switch", 4, "put_back changes the hash").await;
    site.sql(&function);
    site.expect("switch", 0, "").await;

    site.write("app.txt", "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP");
    for words in [
        "credential add 1 --kind totp --from app.txt",
        "credential add 2 --kind totp --from app.txt --display-name Phone",
        "account restrict 3 banned --for 30d",
        "account restrict 4 fraud",
        "purpose set newsletter",
        "consent grant 5 newsletter --text-version v2",
    ] {
        site.holdfast(words, 0, "").await;
    }
    // Another code of a ban is accepted without a setting.
    site.expect("back", 4, "open problems: 3").await;
    let parts = site.sql("SELECT detail FROM holdfast_move.problems ORDER BY user_id");
    let parts: Vec<&str> = parts.lines().collect();
    let expected = [
        "credentials.display_name",
        "restrictions.expire_time",
        "restrictions.code",
        "consents.text_version",
    ];
    assert_eq!(parts, expected);

    // The acceptance of a part hides no lost ban.
    drop(run);
    site.settings(&format!("pause_seconds_max = 120\naccept = {expected:?}"));
    site.sql("CREATE OR REPLACE FUNCTION holdfast_put_back(account jsonb, changed text[]) RETURNS void LANGUAGE sql AS ''");
    let _run = site.spawn("run");
    site.holdfast("account restrict 6 banned", 0, "").await;
    site.expect(
        "back",
        4,
        "open problems: 1, such as user \"6\" (differs: restrictions)",
    )
    .await;
    site.holdfast("account unrestrict 6 banned", 0, "").await;
    site.settings("pause_seconds_max = 120");
    site.expect("back", 4, "open problems: 3").await;
    site.settings(&format!("pause_seconds_max = 120\naccept = {expected:?}"));
    site.expect("back", 0, "").await;
    assert_eq!(hashes(), before);
    assert_eq!(
        site.sql("SELECT array_agg(id ORDER BY id) FROM users WHERE banned"),
        "{3,4}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_character_that_the_source_lacks_holds_up_no_change() {
    let Some(site) = Site::start(
        "a_character_that_the_source_lacks_holds_up_no_change",
        Cluster::single(),
    )
    .await
    else {
        return;
    };
    let admin = connect(site.postgres.address).await;
    let create = "CREATE DATABASE old ENCODING LATIN1 TEMPLATE template0";
    admin.batch_execute(create).await.unwrap();
    let url = format!("postgres://postgres@{}/old", site.postgres.address);
    let (db, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls)
        .await
        .unwrap();
    tokio::spawn(connection);
    let shop = concat!(
        include_str!("../../../examples/moving/shop.sql"),
        include_str!("../../../examples/moving/move.sql"),
        "DELETE FROM users WHERE id > 9; GRANT ALL ON ALL TABLES IN SCHEMA public TO mover"
    );
    db.batch_execute(shop).await.unwrap();
    let settings = include_str!("../../../examples/moving/move.toml").replace("/shop", "/old");
    site.write("move.toml", &format!("pause_seconds_max = 120\n{settings}"));
    site.expect("check", 0, "LATIN1").await;
    db.batch_execute(&site.expect("setup", 0, "").await)
        .await
        .unwrap();
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;

    site.holdfast("account update 1 --display-name Łukasz-Müller", 0, "")
        .await;
    site.holdfast("account restrict 2 banned", 0, "").await;
    site.expect(
        "back",
        4,
        "open problems: 1, such as user \"1\" (differs: display_name)",
    )
    .await;
    let sql = "SELECT (SELECT name FROM users WHERE id = 1), (SELECT banned FROM users WHERE id = 2)";
    let row = db.query_one(sql, &[]).await.unwrap();
    assert_eq!((row.get(0), row.get(1)), ("?ukasz-Müller", true));
}
