//! Schemas that others have designed move in and out through PgBouncer, while their users write and
//! Holdfast's leader dies.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::skip;

use super::site::Site;
use super::writers::{Schema, Writers, assert_all_written};

const SUPABASE: Schema = Schema {
    id: |user| uuid::Uuid::from_u128(user as u128).to_string(),
    hash: |user, version| format!("$2a$10${user:051}{version}e"),
    has_usernames: false,
    sign_up: "INSERT INTO auth.users (id, email) VALUES ('{id}', 'new{n}@example.org')",
    set_password: "UPDATE auth.users SET encrypted_password = '{hash}' WHERE id = '{id}'",
    ban: "UPDATE auth.users SET banned_until = 'infinity' WHERE id = '{id}'",
    leave: "UPDATE auth.users SET deleted_at = now() WHERE id = '{id}'",
    stir: "UPDATE auth.identities SET provider_id = md5(random()::text) WHERE random() < 0.02",
    users: "SELECT id::text, email, encrypted_password, banned_until IS NOT NULL FROM auth.users
            WHERE deleted_at IS NULL",
};

const DJANGO: Schema = Schema {
    id: |user| user.to_string(),
    hash: |user, version| format!("pbkdf2_sha256$1000$salt${user:041}{version}A="),
    has_usernames: true,
    sign_up: "INSERT INTO auth_user (id, username, email) VALUES ({id}, 'user{n}', 'new{n}@example.org')",
    set_password: "UPDATE auth_user SET password = '{hash}' WHERE id = {id}",
    ban: "UPDATE auth_user SET is_active = false WHERE id = {id}",
    leave: "WITH groups AS (DELETE FROM auth_user_groups WHERE user_id = {id}) DELETE FROM auth_user WHERE id = {id}",
    stir: "UPDATE auth_user_groups SET group_id = 3 - group_id WHERE random() < 0.02",
    users: "SELECT id::text, email, password, NOT is_active FROM auth_user",
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn supabase_loses_no_write() {
    // A new account has no such attribute, but its row gets the column's default.
    let settings = "accept = ['attributes.is_anonymous']\n\
                    tables = { 'auth.users' = 'id', 'auth.identities' = 'user_id' }";
    let sql = include_str!("schemas/supabase.sql");
    moves("supabase_loses_no_write", &SUPABASE, sql, settings).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn django_loses_no_write() {
    let settings = "tables = { auth_user = 'id', auth_user_groups = 'user_id', auth_group = '' }";
    moves(
        "django_loses_no_write",
        &DJANGO,
        include_str!("schemas/django.sql"),
        settings,
    )
    .await;
}

async fn moves(test: &str, schema: &'static Schema, sql: &str, settings: &str) {
    let Some(mut site) = Site::start(test, Cluster::start()).await else {
        return;
    };
    let pooler = match site.postgres.pgbouncer("mover", "") {
        Ok(pooler) => pooler,
        Err(why) => return skip(test, &why),
    };
    site.sql(sql);
    let names = "view = 'holdfast_accounts'\nput_back = 'holdfast_put_back'\nmapping = 'mapping.toml'";
    let source = format!("source = 'postgres://{}/postgres'", pooler.address);
    site.write(
        "move.toml",
        &format!("{source}\n{names}\npause_seconds_max = 120\n{settings}"),
    );
    let writers = Writers::start(&site, schema);
    site.expect("check", 0, "").await;
    site.set_up().await;
    let run = site.spawn("run");
    for step in ["switch", "back", "switch"] {
        let leader = site.cluster.leader().await;
        site.cluster.kill(leader);
        writers.go_on().await;
        site.cluster.spawn(leader);
        site.cluster.leader().await;
        site.expect("verify", 0, "").await;
        site.expect(step, 0, "").await;
        writers.go_on().await;
    }
    let written = writers.stop().await;
    drop(run);
    site.expect("finish", 0, "over").await;
    assert_all_written(&site, schema, written).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pooler_that_shares_sessions_is_refused_before_it_is_changed() {
    const TEST: &str = "a_pooler_that_shares_sessions_is_refused_before_it_is_changed";
    let Some(site) = Site::start(TEST, Cluster::single()).await else {
        return;
    };
    site.open_shop("");
    let settings = std::fs::read_to_string(site.cluster.path().join("move.toml")).unwrap();
    for order in ["", "server_round_robin = 1\nmin_pool_size = 2"] {
        let pooler = match site.postgres.pgbouncer("mover", order) {
            Ok(pooler) => pooler,
            Err(why) => return skip(TEST, &why),
        };
        let url = format!("postgres://mover@{}/shared", pooler.address);
        site.write("move.toml", &settings.replace("postgres:///postgres", &url));
        for step in ["check", "setup", "run", "status", "verify"] {
            site.expect(step, 2, "transaction mode").await;
        }
        let (other, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls)
            .await
            .unwrap();
        tokio::spawn(connection);
        let unchanged = "DO $$ BEGIN ASSERT current_setting('row_security') = 'on'; END $$";
        for _ in 0..4 {
            other.batch_execute(unchanged).await.unwrap();
        }
    }
}
