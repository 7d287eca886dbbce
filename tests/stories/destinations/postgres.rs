//! What PostgreSQL's users expect from `psql`: its certificates and variables, and a standby that
//! takes over.

use std::fs;
use std::process::Command;

use holdfast_tests::cluster::{Cluster, binary};
use holdfast_tests::servers::Server;
use holdfast_tests::{cli, eventually, skip};

use super::{Follower, create};

/// The commands of PostgreSQL's manual, "Creating Certificates". With OpenSSL 3.0, `x509 -req`
/// makes certificates of version 1.
const CERTIFICATES: &str = r#"
request() { openssl req -new -nodes -keyout "$1.key" -subj "/CN=$2" -out "$1.csr"; }
sign() { openssl x509 -req -in "$1.csr" -days 2 -CA "$2.crt" -CAkey "$2.key" -CAcreateserial -out "$1.crt" $3; }
self_sign() { openssl req -new -x509 -days 2 -nodes -keyout "$1.key" -subj "/CN=$2" -out "$1.crt"; }
echo 'basicConstraints = CA:FALSE' > leaf.cnf
self_sign root root
self_sign namesake root
self_sign own "$HOST"
request first "$HOST" && sign first root
request elsewhere db.example && sign elsewhere root '-extfile leaf.cnf'
request client app && sign client root '-extfile leaf.cnf'
"#;

/// The password is wrong, so this shows that the command has accepted the server.
const ACCEPTED: (i32, &str) = (8, "password authentication failed");
const REFUSED: (i32, &str) = (2, "invalid peer certificate");

/// The server's certificate, the options of the URL, a variable, and how the command ends.
type Case<'t> = (&'t str, &'t str, (&'t str, &'t str), (i32, &'t str));

#[rustfmt::skip]
const CASES: [Case<'_>; 13] = [
    ("own", "sslmode=verify-full&sslrootcert=own.crt", ("X", ""), ACCEPTED),
    ("own", "sslmode=verify-full&sslrootcert=root.crt", ("X", ""), REFUSED),
    ("own", "", ("PGSSLROOTCERT", "root.crt"), REFUSED),
    ("first", "", ("X", ""), ACCEPTED),
    ("first", "sslmode=require", ("X", ""), ACCEPTED),
    ("first", "sslmode=verify-full", ("PGSSLROOTCERT", "root.crt"), ACCEPTED),
    ("first", "sslmode=verify-ca&sslrootcert=namesake.crt", ("X", ""), REFUSED),
    ("elsewhere", "sslrootcert=root.crt", ("PGSSLMODE", "verify-ca"), ACCEPTED),
    ("elsewhere", "sslrootcert=root.crt", ("PGSSLMODE", "verify-full"), REFUSED),
    ("elsewhere", "sslrootcert=root.crt&sslmode=require", ("X", ""), REFUSED),
    ("elsewhere", "sslmode=verify-ca&sslrootcert=namesake.crt", ("X", ""), REFUSED),
    ("elsewhere", "dbname=template1", ("X", ""), (8, "client certificate")),
    ("elsewhere", "dbname=template1&sslcert=client.crt", ("PGSSLKEY", "client.key"), ACCEPTED),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_certificates_and_variables_of_psql_work() {
    const TEST: &str = "the_certificates_and_variables_of_psql_work";
    if Command::new("openssl").arg("version").output().is_err() {
        return skip(TEST, "openssl is not installed");
    }
    let mut server = match Server::postgres() {
        Ok(server) => server,
        Err(why) => return skip(TEST, &why),
    };
    let (directory, address) = (tempfile::tempdir().unwrap(), server.address);
    let mut make = Command::new("sh");
    make.args(["-ec", CERTIFICATES])
        .env("HOST", address.ip().to_string());
    make.current_dir(&directory);
    let made = cli::finish(make).await;
    assert_eq!(made.code, Some(0), "{}", made.stderr);
    let text = |name: &str| fs::read_to_string(directory.path().join(name)).unwrap();
    let expect = async |options: &str, (name, value): (&str, &str), (code, words): (i32, &str)| {
        let url = format!("postgres://app:wrong@{address}/postgres?{options}");
        let mut command = Command::new(binary());
        command.args(["watch", "--to", &url, "--timeout", "60s"]);
        command.current_dir(&directory).env_clear().env(name, value);
        let output = cli::finish(command).await;
        assert_eq!(output.code, Some(code), "{options} {name}: {}", output.stderr);
        assert!(
            output.stderr.contains(words),
            "{options} {name}: {}",
            output.stderr
        );
    };

    expect("", ("PGSSLMODE", "require"), (2, "does not support TLS")).await;
    let login =
        "hostssl template1 app all scram-sha-256 clientcert=verify-ca\nhostssl all app all scram-sha-256\n";
    let mut present = "";
    for (certificate, options, variable, end) in CASES {
        if std::mem::replace(&mut present, certificate) != certificate {
            // The signature of the handshake is checked differently in each version.
            let version = if certificate == "first" {
                "TLSv1.2"
            } else {
                "TLSv1.3"
            };
            let settings =
                format!("ssl = on\nssl_ca_file = 'root.crt'\nssl_max_protocol_version = '{version}'\n");
            let files = [
                ("server.crt", &*text(&format!("{certificate}.crt"))),
                ("server.key", &text(&format!("{certificate}.key"))),
                ("root.crt", &text("root.crt")),
                ("pg_hba.conf", login),
                ("postgresql.auto.conf", &settings),
            ];
            server.restart_with(&files).unwrap();
        }
        expect(options, variable, end).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_that_has_lost_its_last_changes_gets_them_again() {
    let server = match Server::postgres() {
        Ok(server) => server,
        Err(why) => return skip("a_table_that_has_lost_its_last_changes_gets_them_again", &why),
    };
    let cluster = Cluster::single().await;
    let url = format!("postgres://postgres@{}/postgres", server.address);
    let mut follower = Follower::start(&cluster, &["watch", "--to", &url]);
    let add = async |id: &str, all: &str| {
        create(&cluster, id).await;
        let ids = "SELECT string_agg(account_id, ' ' ORDER BY account_id) FROM accounts";
        eventually(all, async || server.sql(ids) == Ok(vec![all.to_owned()])).await;
    };
    add("ada", "ada").await;
    server
        .sql("CREATE TABLE standby AS TABLE holdfast_cursors")
        .unwrap();
    add("bob", "ada bob").await;
    let take_over = "UPDATE holdfast_cursors SET cursor = (SELECT cursor FROM standby); \
                     DELETE FROM accounts WHERE account_id = 'bob'";
    server.sql(take_over).unwrap();
    add("cy", "ada bob cy").await;

    // A later cursor still comes from another process, and one of the two ends.
    let mut second = Follower::start(&cluster, &["watch", "--to", &url]);
    let end = std::time::Instant::now() + holdfast_tests::cluster::LEADER_LIMIT;
    for number in 0.. {
        if let Some(status) = [&mut follower, &mut second]
            .iter_mut()
            .find_map(|one| one.0.try_wait().unwrap())
        {
            return assert_eq!(status.code(), Some(4));
        }
        assert!(std::time::Instant::now() < end, "both commands still run");
        create(&cluster, &format!("later-{number}")).await;
    }
}
