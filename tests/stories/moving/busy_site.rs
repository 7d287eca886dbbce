//! Lockouts, bans and users who keep changing block neither the return nor the end of a move.

use holdfast_client::{CallOptions, ClientError, v1};
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT, Options};
use holdfast_tests::{api, eventually, pause};
use tokio::task::JoinHandle;

use super::site::{Site, small_shop};

/// Delays each transaction of `put_back`, so that a busy account is always ahead of its row.
const SLOW_SOURCE: &str = "
    CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.3); RETURN NULL; END';
    CREATE TRIGGER slow AFTER UPDATE OF complete_time ON holdfast_move.state EXECUTE FUNCTION slow()";

/// Sends wrong passwords for some users, and keeps renaming another, whenever the realm is open.
struct Traffic(JoinHandle<()>);

impl Traffic {
    fn start(site: &Site, attacked: &'static [&str], renamed: &'static str) -> Self {
        let (client, call) = (site.cluster.client(), CallOptions::deadline(LEADER_LIMIT));
        let check = |error: Option<ClientError>| {
            assert!(
                error
                    .as_ref()
                    .is_none_or(|error| error.reason == "REALM_MIRRORED"),
                "{error:?}"
            );
        };
        Traffic(tokio::spawn(async move {
            for number in 0..u64::MAX {
                let failure = v1::RecordLoginRequest {
                    name: api::account_name(attacked[number as usize % attacked.len()]),
                    result: v1::LoginResult::Failure.into(),
                    method: "password".into(),
                    ..Default::default()
                };
                check(client.record_login(failure, &call).await.err());
                let rename = v1::UpdateAccountRequest {
                    account: Some(v1::Account {
                        name: api::account_name(renamed),
                        display_name: format!("Ada {number}"),
                        ..Default::default()
                    }),
                    update_mask: Some(prost_types::FieldMask {
                        paths: vec!["display_name".into()],
                    }),
                    ..Default::default()
                };
                if number % 3 == 0 {
                    check(client.update_account(rename, &call).await.err());
                }
                pause().await;
            }
        }))
    }

    fn stop(self) {
        assert!(!self.0.is_finished(), "a call has failed");
        self.0.abort();
    }
}

async fn until_locked_out(site: &Site, ids: &[&str]) {
    let client = site.cluster.client();
    for id in ids {
        eventually("the user is locked out", async || {
            let found = client
                .get_account(api::get(id), &CallOptions::deadline(LEADER_LIMIT))
                .await;
            let restrictions = found.unwrap().account.unwrap().restrictions;
            restrictions.iter().any(|one| one.code == "login_failures")
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn django_switches_returns_and_finishes_under_wrong_passwords() {
    const TEST: &str = "django_switches_returns_and_finishes_under_wrong_passwords";
    const ATTACKED: [&str; 3] = ["1", "2", "97"];
    let Some(site) = Site::start(TEST, Cluster::single()).await else {
        return;
    };
    site.sql(include_str!("schemas/django.sql"));
    site.sql("DELETE FROM auth_user_groups WHERE user_id > 100; DELETE FROM auth_user WHERE id > 100");
    site.write(
        "move.toml",
        "source = 'postgres:///postgres'\nview = 'holdfast_accounts'\nput_back = 'holdfast_put_back'
         mapping = 'mapping.toml'\npause_seconds_max = 120
         tables = { auth_user = 'id', auth_user_groups = 'user_id', auth_group = '' }",
    );
    site.holdfast("realm update --login-failures-max 3 --login-lockout 1h", 0, "")
        .await;
    site.expect("check", 0, "").await;
    site.set_up().await;
    site.sql(SLOW_SOURCE);
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    let traffic = Traffic::start(&site, &ATTACKED, "6");
    let inactive = || site.sql("SELECT array_agg(id ORDER BY id) FROM auth_user WHERE NOT is_active");

    site.expect("switch", 0, "Holdfast takes the writes").await;
    until_locked_out(&site, &ATTACKED).await;
    for ban in [
        "2 fraud",
        "3 fraud",
        "3 spam --for 30d",
        "4 banned",
        "4 spam",
        "97 fraud",
    ] {
        site.holdfast(&format!("account restrict {ban}"), 0, "").await;
    }
    site.expect("verify", 0, "").await;
    site.expect(
        "back",
        0,
        "the user \"4\" (banned, spam) with those of the row (banned)",
    )
    .await;
    assert_eq!(inactive(), "{2,3,4,97}");
    let name = site.sql("SELECT first_name FROM auth_user WHERE id = 6");
    assert!(name.starts_with("Ada "), "{name}");
    site.holdfast("account get 6 --output json", 0, &format!("\"{name}\""))
        .await;
    site.expect("verify", 0, "").await;

    site.expect("switch", 0, "Holdfast takes the writes").await;
    until_locked_out(&site, &ATTACKED).await;
    site.holdfast("account restrict 5 spam --for 30d", 0, "").await;
    drop(run);
    site.expect("finish", 0, "over").await;
    traffic.stop();
    assert_eq!(inactive(), "{2,3,4,5,97}");
    for id in [2, 3, 4, 97] {
        site.holdfast(&format!("account get {id}"), 0, "banned").await;
    }
    assert!(!site.holdfast("account get 1", 0, "").await.contains("banned"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unconfirmed_address_does_not_stand_for_a_ban() {
    let Some(site) = small_shop("an_unconfirmed_address_does_not_stand_for_a_ban").await else {
        return;
    };
    let sql = include_str!("../../../examples/moving/move.sql").replace("CREATE ", "CREATE OR REPLACE ");
    let sql = sql.replace(
        "'banned' END",
        "'banned' WHEN id IN (2, 3) THEN 'unconfirmed' END",
    );
    site.sql(&sql.replace(
        "SET banned = account->>'state' = 'SUSPENDED'",
        "SET banned = banned",
    ));
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    site.holdfast("account restrict 2 fraud", 0, "").await;
    site.expect("verify", 7, "one side lacks a ban").await;
    site.expect("back", 4, "such as user \"2\"").await;
    site.holdfast("account unrestrict 2 unconfirmed", 0, "").await;
    site.expect("verify", 7, "one side lacks a ban").await;

    // A function that would store the ban is not enough: the row must have it.
    site.sql(&sql[sql.find("CREATE OR REPLACE FUNCTION").unwrap()..]);
    site.expect("verify", 7, "one side lacks a ban").await;
    site.expect("verify --repair", 0, "").await;
    // This function would ban an unconfirmed user, so a lockout must not reach it.
    site.holdfast("realm update --login-failures-max 1 --login-lockout 1h", 0, "")
        .await;
    let traffic = Traffic::start(&site, &["3"], "4");
    until_locked_out(&site, &["3"]).await;
    site.expect("verify", 0, "").await;
    site.expect("back", 0, "the source takes the writes").await;
    traffic.stop();
    assert_eq!(site.sql("SELECT array_agg(id) FROM users WHERE banned"), "{2}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn traffic_neither_hides_a_problem_nor_undoes_its_acceptance() {
    let Some(site) = small_shop("traffic_neither_hides_a_problem_nor_undoes_its_acceptance").await else {
        return;
    };
    site.holdfast("realm update --login-failures-max 1 --login-lockout 1h", 0, "")
        .await;
    site.sql(SLOW_SOURCE);
    let _run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.sql("UPDATE users SET email = 'USER1@example.org' WHERE id = 2; UPDATE users SET email = 'bad' WHERE id = 3");
    site.expect("verify", 7, "collision").await;
    site.expect("switch --accept 2,3", 0, "").await;
    let traffic = Traffic::start(&site, &["2", "3", "4"], "4");
    until_locked_out(&site, &["2", "3", "4"]).await;
    // A ban reopens the problem of the unreadable row, but further lockouts do not.
    site.holdfast("account restrict 3 fraud", 0, "").await;
    site.expect("verify", 7, "unreadable").await;
    site.sql("UPDATE holdfast_move.problems SET accepted = true WHERE user_id = '3'");
    site.holdfast("account update 4 --locale fr", 0, "").await;
    site.expect(
        "back",
        4,
        "open problems: 1, such as user \"4\" (differs: locale)",
    )
    .await;
    site.expect("verify", 7, "`accept = [\"locale\"]`").await;

    // The pause must not include work for each accepted problem.
    site.sql(
        "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             ASSERT (SELECT phase <> 'closing' FROM holdfast_move.state); RETURN NULL; END $$;
         CREATE TRIGGER refuse AFTER INSERT ON holdfast_move.queue FOR EACH ROW
         WHEN (NEW.user_id = '3' AND NOT NEW.compare_only) EXECUTE FUNCTION refuse()",
    );
    site.expect("back --accept 4", 0, "the source takes the writes")
        .await;
    traffic.stop();
    assert_eq!(site.sql("SELECT count(*) FROM users WHERE banned"), "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_hint_for_a_temporary_ban_keeps_its_end() {
    let Some(site) = small_shop("the_hint_for_a_temporary_ban_keeps_its_end").await else {
        return;
    };
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    site.holdfast("account restrict 2 spam --for 30d", 0, "").await;
    site.expect("back", 4, "restriction_ends.CODE").await;
    let report = site.expect("verify", 7, "would stay banned").await;
    assert!(!report.contains("accept"), "{report}");

    // The team follows the hint, and also stores lockouts.
    drop(run);
    let end = |condition: &str| {
        format!(
            "(jsonb_path_query_first(account, '$.restrictions[*] ? ({condition})')->>'expire_time')::timestamptz"
        )
    };
    let (ban, lockout) = (
        end("@.code != \"login_failures\""),
        end("@.code == \"login_failures\""),
    );
    let sql = include_str!("../../../examples/moving/move.sql")
        .replace("CREATE ", "CREATE OR REPLACE ")
        .replace("WHEN banned THEN", "WHEN banned AND banned_until IS NULL THEN")
        .replace("AS consents", "AS consents, banned_until, locked_until")
        .replace(
            "SET banned =",
            &format!("SET banned_until = {ban}, locked_until = {lockout}, banned ="),
        );
    site.sql(&format!(
        "ALTER TABLE users ADD banned_until timestamptz, ADD locked_until timestamptz; {sql}"
    ));
    let mapping = std::fs::read_to_string(site.cluster.path().join("mapping.toml")).unwrap();
    let columns = "[columns]\nbanned_until = 'restriction_ends.banned'\nlocked_until = 'restriction_ends.login_failures'";
    site.write("mapping.toml", &mapping.replace("[columns]", columns));
    let _run = site.spawn("run");
    site.expect("verify --repair", 0, "").await;
    site.holdfast("account restrict 3 login_failures --for 1h", 0, "")
        .await;
    site.expect("back", 0, "(banned until ").await;
    let rows = "SELECT (id, banned, banned_until > now() + '29 days', locked_until > now())
                FROM users WHERE id IN (2, 3) ORDER BY id";
    assert_eq!(site.sql(rows), "(2,t,t,)\n(3,f,,t)");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_hints_for_a_row_without_an_account_and_for_a_restore_work() {
    let Some(site) = small_shop("the_hints_for_a_row_without_an_account_and_for_a_restore_work").await else {
        return;
    };
    let run = site.spawn("run");
    site.expect("verify", 0, "").await;
    site.expect("switch", 0, "").await;
    let as_mover = "SET SESSION AUTHORIZATION mover; SET holdfast_move.putting_back = on";
    site.sql(&format!("{as_mover}; INSERT INTO users (id) VALUES (77)"));
    let report = site.expect("verify --repair", 7, "delete the row").await;
    assert!(!report.contains("--repair"), "{report}");
    site.sql(&format!("{as_mover}; DELETE FROM users WHERE id = 77"));
    site.expect("verify", 0, "").await;

    // A cluster with another ID takes over the address while `run` is connected.
    drop(run);
    site.sql("UPDATE holdfast_move.state SET reading = NULL");
    let mut restored = Cluster::lay_out(Options {
        address: Some(site.cluster.address),
        ..Options::one_node()
    });
    let replace = async {
        site.until("SELECT reading IS NOT NULL FROM holdfast_move.state")
            .await;
        let old = rustix::process::Pid::from_raw(site.cluster.pid(1).cast_signed()).unwrap();
        rustix::process::kill_process(old, rustix::process::Signal::KILL).unwrap();
        let is_free = async || std::net::TcpStream::connect(site.cluster.client_address(1)).is_err();
        eventually("the old node has ended", is_free).await;
        restored.spawn(1);
    };
    tokio::join!(
        site.expect("run", 8, "`holdfast move run --confirm default`"),
        replace
    );
}
