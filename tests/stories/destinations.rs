//! `holdfast watch --to` under load, while its server, the command itself and nodes are killed.

mod logins;
mod nats;
mod postgres;

use std::collections::BTreeMap;
use std::fs;
use std::process::{Child, Stdio};
use std::time::Instant;

use holdfast_tests::cluster::{Cluster, LEADER_LIMIT};
use holdfast_tests::load::{Counters, Load, verify_everywhere};
use holdfast_tests::servers::Server;
use holdfast_tests::{cli, eventually, pause, skip};
use serde_json::Value;

use crate::tls::Authority;

/// A running `holdfast watch`. It is killed when this is dropped.
struct Follower(Child);

impl Follower {
    fn start(cluster: &Cluster, line: &[&str]) -> Self {
        let mut command = cli::command(cluster, line);
        // An election may be under way.
        command.args(["--timeout", "60s"]);
        Self(command.stdout(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        // Fails if the command has ended by itself, which the story then notices by the content.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn create(cluster: &Cluster, id: &str) {
    let output = cli::run(cluster, &["account", "create", "--id", id, "--timeout", "60s"]).await;
    assert_eq!(output.code, Some(0), "{}", output.stderr);
}

/// Writes accounts while everything is killed in turn. Returns the command, which still runs.
async fn kill_everything(cluster: &mut Cluster, server: &mut Server, line: &[&str]) -> (Follower, Counters) {
    let mut follower = Follower::start(cluster, line);
    let load = Load::start(cluster, 4);
    for _ in 0..2 {
        load.progress(150).await;
        server.kill();
        // Changes that are made while the server is down must wait.
        load.progress(50).await;
        server.start();
        load.progress(150).await;
        drop(follower);
        let leader = cluster.leader().await;
        cluster.kill(leader);
        follower = Follower::start(cluster, line);
        load.progress(50).await;
        cluster.spawn(leader);
    }
    let counters = load.stop().await;
    cluster.converge().await;
    verify_everywhere(cluster, &counters).await;
    (follower, counters)
}

/// The accounts in the cluster, by id.
async fn exported(cluster: &Cluster) -> BTreeMap<String, Value> {
    let output = cli::run(cluster, &["export"]).await;
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    by_id(output.stdout.lines())
}

fn by_id<'a>(lines: impl Iterator<Item = &'a str>) -> BTreeMap<String, Value> {
    let accounts = lines.map(|line| serde_json::from_str::<Value>(line).unwrap());
    accounts
        .map(|account| (account["account_id"].as_str().unwrap().to_owned(), account))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_equals_the_accounts_although_everything_is_killed() {
    let mut server = match Server::postgres() {
        Ok(server) => server,
        Err(why) => return skip("a_table_equals_the_accounts_although_everything_is_killed", &why),
    };
    let mut cluster = Cluster::start().await;
    let rules = ["realm", "update", "--deletion-grace", "0s"];
    assert_eq!(cli::run(&cluster, &rules).await.code, Some(0));
    let to = |table: &str| {
        format!(
            "postgres://postgres:secret@{}/postgres?table={table}",
            server.address
        )
    };
    let (url, other, new) = (to("accounts"), to("orders"), to("suspended"));
    let line = ["watch", "--to", &url, "--consumer", "table"];
    let (follower, counters) = kill_everything(&mut cluster, &mut server, &line).await;

    // A purged account has no row.
    let gone = counters.iter().find(|(_, entry)| entry.acknowledged.is_some());
    let gone = gone.unwrap().0;
    let delete = ["account", "delete", gone];
    assert_eq!(cli::run(&cluster, &delete).await.code, Some(0));
    let end = Instant::now() + 2 * LEADER_LIMIT;
    loop {
        let rows = server.sql("SELECT account FROM accounts").unwrap();
        let (copy, expected) = (by_id(rows.iter().map(String::as_str)), exported(&cluster).await);
        if copy == expected && !copy.contains_key(gone) {
            break;
        }
        let (copy, expected) = (copy.len(), expected.len());
        assert!(Instant::now() < end, "{copy} of {expected} accounts");
        pause().await;
    }
    drop(follower);
    let columns = "SELECT count(*) FROM accounts WHERE revision <> (account->>'revision')::bigint \
                   OR display_name <> account->>'display_name' OR identifiers <> account->'identifiers' \
                   OR update_time < create_time";
    assert_eq!(server.sql(columns).unwrap(), ["0"]);

    server
        .sql("CREATE TABLE orders (id bigint PRIMARY KEY, total numeric)")
        .unwrap();
    for (line, words) in [
        (
            ["watch", "--to", &url, "--state", "active"],
            "another cluster, realm or --state",
        ),
        (
            ["watch", "--to", &other, "--state", "active"],
            "no column account_id",
        ),
        (
            ["watch", "--to", &new, "--kind", "created"],
            "--kind cannot be used",
        ),
    ] {
        let output = cli::run(&cluster, &line).await;
        assert_eq!(output.code, Some(2), "{line:?}: {}", output.stderr);
        assert!(output.stderr.contains(words), "{line:?}: {}", output.stderr);
        assert!(!output.stderr.contains("secret"), "{}", output.stderr);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_can_need_tls_and_a_password() {
    let server = match Server::postgres() {
        Ok(server) => server,
        Err(why) => return skip("a_database_can_need_tls_and_a_password", &why),
    };
    let (authority, other) = (Authority::new(), Authority::new());
    let (certificate, key) = authority.sign(vec![server.address.ip().to_string()]);
    server.secure(&certificate, &key, "secret").unwrap();
    server.sql("CREATE SCHEMA crm AUTHORIZATION app").unwrap();
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let url = |authority: &str| {
        let address = server.address;
        format!("postgres://app@{address}/postgres?table=crm.accounts&sslrootcert={authority}")
    };
    let known = url(&file("ca.pem", &authority.ca_pem()));
    let unknown = url(&file("other.pem", &other.ca_pem()));
    let (right, wrong) = (file("right", "secret\n"), file("wrong", "guess\n"));

    let cluster = Cluster::single().await;
    let create = ["account", "create", "--id", "ada", "--email", "ada@example.com"];
    assert_eq!(cli::run(&cluster, &create).await.code, Some(0));
    for (to, password, code, words) in [
        (&unknown, &right, 2, "certificate"),
        (&known, &wrong, 8, "password authentication failed"),
    ] {
        let line = [
            "watch",
            "--to",
            to,
            "--password-file",
            password,
            "--timeout",
            "1s",
        ];
        let output = cli::run(&cluster, &line).await;
        assert_eq!(output.code, Some(code), "{}", output.stderr);
        assert!(output.stderr.contains(words), "{}", output.stderr);
    }
    let line = ["watch", "--to", &known, "--password-file", &right];
    // The second time, a user has emptied the table to get a new copy.
    for _ in 0..2 {
        let follower = Follower::start(&cluster, &line);
        eventually("the table has the account", async || {
            server.sql("SELECT account_id FROM crm.accounts") == Ok(vec!["ada".to_owned()])
        })
        .await;
        drop(follower);
        server.sql("TRUNCATE crm.accounts").unwrap();
    }
    // If the table is emptied while the command runs, new changes must not make it look complete.
    let (output, ()) = tokio::join!(cli::run(&cluster, &line), async {
        eventually("the table has the account", async || {
            server.sql("SELECT account_id FROM crm.accounts") == Ok(vec!["ada".to_owned()])
        })
        .await;
        server.sql("TRUNCATE crm.accounts").unwrap();
        let create = ["account", "create", "--id", "bob", "--email", "bob@example.com"];
        assert_eq!(cli::run(&cluster, &create).await.code, Some(0));
    });
    assert_eq!(output.code, Some(4), "{}", output.stderr);
    assert!(output.stderr.contains("was emptied"), "{}", output.stderr);
    assert_eq!(server.sql("SELECT account_id FROM crm.accounts"), Ok(Vec::new()));
}

/// Id and revision of the account in each message of a stream.
async fn published(server: &Server, stream: &str) -> Vec<(String, u64)> {
    let client = async_nats::connect(format!("nats://{}", server.address))
        .await
        .unwrap();
    let stream = async_nats::jetstream::new(client)
        .get_stream(stream)
        .await
        .unwrap();
    let mut changes = Vec::new();
    for sequence in 1..=stream.cached_info().state.last_sequence {
        let message = stream.get_raw_message(sequence).await.unwrap();
        let event: Value = serde_json::from_slice(&message.payload).unwrap();
        assert_eq!(event["specversion"], "1.0", "{event}");
        let id = event["subject"].as_str().unwrap().to_owned();
        changes.push((id, event["data"]["revision"].as_u64().unwrap()));
    }
    changes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_has_every_change_once_although_everything_is_killed() {
    let mut server = match Server::nats() {
        Ok(server) => server,
        Err(why) => {
            return skip(
                "a_stream_has_every_change_once_although_everything_is_killed",
                &why,
            );
        }
    };
    let mut cluster = Cluster::start().await;
    let directory = tempfile::tempdir().unwrap();
    let cursor = directory.path().join("cursor");
    let url = format!("nats://{}/accounts.changes", server.address);
    let line = ["watch", "--to", &url, "--cursor-file", cursor.to_str().unwrap()];

    // From the first cursor on, no change is missing.
    let first = Follower::start(&cluster, &line);
    eventually("the command writes a cursor", async || cursor.exists()).await;
    drop(first);
    let (follower, _) = kill_everything(&mut cluster, &mut server, &line).await;

    let revisions = |account: &Value| account["revision"].as_u64().unwrap();
    let expected: BTreeMap<String, u64> = exported(&cluster)
        .await
        .into_iter()
        .map(|(id, account)| (id, revisions(&account)))
        .collect();
    let total = expected.values().sum::<u64>() as usize;
    let end = Instant::now() + LEADER_LIMIT;
    let changes = loop {
        let changes = published(&server, "accounts-changes").await;
        if changes.len() >= total {
            break changes;
        }
        assert!(Instant::now() < end, "{} of {total} changes", changes.len());
        pause().await;
    };
    drop(follower);
    let mut last = BTreeMap::new();
    for (id, revision) in changes {
        let before = last.insert(id.clone(), revision).unwrap_or(0);
        assert_eq!(revision, before + 1, "{id}");
    }
    assert_eq!(last, expected);
}
