//! Root keys that expire or are lost, and the receipt keys of restored clusters.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::servers::Server;
use holdfast_tests::{eventually, skip};

use super::planted::Planted;
use super::{anew, exists, forget, holdfast, ok, options, started};

#[track_caller]
fn expect(output: CommandOutput, code: i32, words: &str) {
    let text = output.stdout + &output.stderr;
    assert!(
        output.code == Some(code) && text.contains(words),
        "{:?}: {text}",
        output.code
    );
}

async fn shows(cluster: &Cluster, command: &str, words: &str) {
    eventually(words, async || {
        holdfast(cluster, command).await.stdout.contains(words)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accounts_outlive_their_root_key() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display();
    let mut old = Cluster::start_with(options(1, folder.path(), true)).await;
    for id in ["ann", "bob"] {
        Planted::into(&old, id).await;
    }
    ok(&old, &format!("backup create {place}")).await;
    ok(&old, "account purge ann --reason asked").await;
    ok(&old, "account unmerge bob-2019").await;
    forget(&old).await;
    let status = ok(&old, "key status").await;
    let lost = status["data_keys"][0]["root_key"].as_str().unwrap();
    expect(
        cli::run(&old, &["backup", "list", &place.to_string()]).await,
        0,
        lost,
    );
    expect(
        cli::run(&old, &["backup", "verify", &place.to_string()]).await,
        0,
        "was not tried",
    );
    let verify = format!(
        "backup verify {place} --root-key-of {}",
        old.config_path(1).display()
    );
    assert_eq!(ok(&old, &verify).await["root_key"]["tried"], true);

    let new = Cluster::lay_out(Options {
        has_root_key: true,
        ..Options::one_node()
    });
    let restore = format!("backup restore {place} --config {}", new.config_path(1).display());
    let give_up = format!("{restore} --give-up-secrets --reason case-4");
    expect(holdfast(&new, &give_up).await, 2, "not lost");
    for cluster in [&old, &new] {
        fs::write(cluster.root_key_path(), "ab".repeat(32)).unwrap();
    }
    expect(holdfast(&old, &verify).await, 2, lost);
    expect(holdfast(&new, &restore).await, 2, "--give-up-secrets");
    let output = holdfast(&new, &give_up).await;
    assert!(output.stderr.contains("bob-2019 was undone"), "{}", output.stderr);
    let new = started((new, output)).await;

    old.kill(1);
    old.spawn(1);
    old.leader().await;
    let give_up = [
        "key",
        "give-up-secrets",
        "--lost-root-key",
        lost,
        "--reason",
        "case-4",
    ];
    expect(cli::run(&old, &give_up).await, 0, "all secrets are sealed");
    for cluster in [&new, &old] {
        assert!(!exists(cluster, "ann").await);
        shows(cluster, "account get bob", "secrets_lost").await;
        shows(cluster, "account history bob", "the root key was lost").await;
        shows(cluster, "access audit", "case-4").await;
        shows(cluster, "key status", "SEALED").await;
        Planted::into(cluster, "cem")
            .await
            .is_whole_in(cluster, "cem")
            .await;
        ok(cluster, "account purge bob --reason asked").await;
        ok(cluster, "receipt get bob").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_root_key_that_is_found_again_brings_back_no_withdrawn_consent() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display();
    let mut old = Cluster::start_with(options(1, folder.path(), true)).await;
    ok(&old, "purpose set ads").await;
    for id in ["ann", "bob", "cem", "dan"] {
        ok(&old, &format!("account create --id {id}")).await;
        ok(&old, &format!("consent grant {id} ads --text-version 1")).await;
    }
    ok(&old, &format!("backup create {place}")).await;
    let status = ok(&old, "key status").await;
    let (lost, found) = (
        status["data_keys"][0]["root_key"].as_str().unwrap(),
        fs::read(old.root_key_path()).unwrap(),
    );
    ok(&old, "account merge bob cem --reason same").await;
    fs::write(old.root_key_path(), "ab".repeat(32)).unwrap();
    old.kill(1);
    old.spawn(1);
    old.leader().await;
    let give_up = [
        "key",
        "give-up-secrets",
        "--reason",
        "lost",
        "--lost-root-key",
        lost,
    ];
    expect(cli::run(&old, &give_up).await, 0, "all secrets are sealed");
    ok(&old, "consent grant ann ads --text-version 2").await;
    for id in ["ann", "bob"] {
        ok(&old, &format!("consent withdraw {id} ads")).await;
    }
    forget(&old).await;

    let new = Cluster::lay_out(Options {
        has_root_key: true,
        ..Options::one_node()
    });
    fs::write(new.root_key_path(), found).unwrap();
    let restore = format!("backup restore {place} --config {}", new.config_path(1).display());
    let output = holdfast(&new, &restore).await;
    let new = started((new, output)).await;
    for (id, code) in [("dan", 0), ("ann", 3), ("bob", 3), ("cem", 3)] {
        let keys = holdfast(&new, &format!("consent key {id} ads")).await;
        assert_eq!(keys.code, Some(code), "{id}: {}", keys.stderr);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_receipt_of_a_copy_is_not_valid_for_the_original() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display();
    let original = Cluster::start_with(options(1, folder.path(), true)).await;
    ok(&original, "account create --id ann").await;
    ok(&original, &format!("backup create {place}")).await;
    let copy = started(anew(&format!("backup restore {place}"), true).await).await;
    ok(&copy, "account purge ann --reason test").await;
    let receipt = copy.path().join("receipt");
    fs::write(&receipt, cli::run(&copy, &["receipt", "get", "ann"]).await.stdout).unwrap();
    let verify = async |cluster: &Cluster, more: &[&str]| {
        let keys = cli::run(cluster, &[&["receipt", "key"], more].concat())
            .await
            .stdout;
        cli::run(
            cluster,
            &["receipt", "verify", receipt.to_str().unwrap(), "--key", &keys],
        )
        .await
    };
    expect(verify(&original, &["--all"]).await, 2, "not valid for this key");
    expect(verify(&copy, &[]).await, 0, "is valid");
    ok(&copy, "key rotate --root-only --receipt-key").await;
    expect(verify(&copy, &[]).await, 2, "receipt key --all");
    expect(verify(&copy, &["--all"]).await, 0, "is valid");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_is_renewed_and_its_end_stops_restarts() {
    let vault = match Server::vault() {
        Ok(server) => server,
        Err(why) => return skip("a_token_is_renewed_and_its_end_stops_restarts", &why),
    };
    vault.ask_vault("sys/mounts/transit", r#"{"type": "transit"}"#);
    vault.ask_vault("transit/keys/holdfast", "{}");
    vault.ask_vault(
        "sys/policies/acl/node",
        r#"{"policy": "path \"transit/+/holdfast\" { capabilities = [\"update\"] }"}"#,
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    let new_token = |terms: &str| {
        let made = vault.ask_vault(
            "auth/token/create",
            &format!(r#"{{"policies": ["node"], {terms}}}"#),
        );
        made["auth"]["client_token"].as_str().unwrap().to_owned()
    };
    fs::write(&file, new_token(r#""period": "12s""#)).unwrap();
    let extra = format!(
        "[root_key]\ntransit_url = \"http://{}/v1/transit/keys/holdfast\"\ntransit_token_file = {:?}\ncheck_every_s = 1\n",
        vault.address,
        file.path()
    );
    let cluster = Cluster::start_with(Options {
        extra,
        ..Options::one_node()
    })
    .await;
    tokio::time::sleep(Duration::from_secs(13)).await;
    ok(&cluster, "key rotate --root-only").await;
    let endless = "cluster upgrade --started-before 2100-01-01T00:00:00Z";
    expect(holdfast(&cluster, endless).await, 2, "is in the future");
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let upgrade = &format!("cluster upgrade --started-before {now}s --timeout 1s");
    assert_eq!(ok(&cluster, upgrade).await["node_id"], 1);

    // The lower limit leaves this token less than a tenth of its life.
    let token = new_token(r#""ttl": "1h""#);
    vault.ask_vault(
        "sys/auth/token/tune",
        r#"{"default_lease_ttl": "5m", "max_lease_ttl": "5m"}"#,
    );
    fs::write(&file, &token).unwrap();
    shows(&cluster, "key status", "cannot be renewed").await;
    vault.ask_vault("auth/token/revoke", &format!(r#"{{"token": "{token}"}}"#));
    shows(&cluster, "cluster status", "the token was refused").await;
    expect(holdfast(&cluster, upgrade).await, 5, "do not restart");
    fs::write(&file, new_token(r#""period": "5m""#)).unwrap();
    eventually("a restart is safe again", async || {
        holdfast(&cluster, upgrade).await.code == Some(0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_merge_that_cannot_be_undone_without_secrets_erases_no_other_person() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display();
    let old = Cluster::start_with(options(1, folder.path(), true)).await;
    Planted::into(&old, "ann").await;
    ok(&old, &format!("backup create {place}")).await;
    ok(&old, "account unmerge ann-2019").await;
    ok(&old, "account purge ann --reason asked").await;
    forget(&old).await;
    let new = Cluster::lay_out(Options {
        has_root_key: true,
        ..Options::one_node()
    });
    fs::write(new.root_key_path(), "ab".repeat(32)).unwrap();
    let restore = format!(
        "backup restore {place} --config {} --give-up-secrets --reason lost",
        new.config_path(1).display()
    );
    let refused = holdfast(&new, &restore).await;
    assert!(
        refused.code != Some(0) && refused.stderr.contains("spare ann,"),
        "{}",
        refused.stderr
    );
    let output = holdfast(&new, &format!("{restore} --spare ann")).await;
    shows(&started((new, output)).await, "account get ann", "secrets_lost").await;
}
