//! Backups and ledgers in emulators of Google Cloud Storage and Azure Blob Storage.

use std::process::Command;

use holdfast_backup::{EnvironmentVariables, Place};
use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::servers::{AZURE_ACCOUNT, AZURE_KEY, Server};
use holdfast_tests::{eventually, skip};

use super::proxy::{Fate, Proxy};

/// Allows everything in the made-up account, and is signed with its key.
const SAS: &str = "sv=2019-12-12&ss=b&srt=sco&sp=rwdlac&se=2100-01-01T00:00:00Z&sig=ymcqMNJyi2JNRTO2zd7Ll1lmluYJardfiVAYovCFb9Y%3D";

/// The only variables of the clouds that a process gets.
#[derive(Clone, Default)]
struct Environment(EnvironmentVariables);

impl Environment {
    fn with(&self, name: &str, value: &str) -> Self {
        let mut more = self.clone();
        more.0.insert(name.into(), value.into());
        more
    }

    fn apply(&self, mut command: Command) -> Command {
        for (name, _) in std::env::vars_os() {
            if ["AZURE_", "GOOGLE_"]
                .iter()
                .any(|prefix| name.to_string_lossy().starts_with(prefix))
            {
                command.env_remove(name);
            }
        }
        command.envs(&self.0);
        command
    }

    async fn run(&self, cluster: &Cluster, words: &str) -> CommandOutput {
        let words: Vec<&str> = words.split(' ').chain(["--output", "json"]).collect();
        cli::finish(self.apply(cli::command(cluster, &words))).await
    }
}

/// A node keeps its backups, log and ledger in the place. Returns a cluster that is restored from
/// them. `prefix` is that of the service's variables.
async fn round_trip(place: &str, prefix: &str, environment: &Environment) -> Cluster {
    let mut old = Cluster::lay_out(Options {
        has_root_key: true,
        extra: format!("[backup]\nplace = \"{place}\"\nlog_interval_seconds = 1\n"),
        ..Options::one_node()
    });
    old.spawn_command(1, environment.apply(old.serve_command(1)));
    old.leader().await;
    let ok = async |words: &str| environment.run(&old, words).await.json();
    ok("account create --id ann").await;
    ok("account create --id bob").await;
    let create = format!("backup create {place} --name early");
    ok(&create).await;
    assert_eq!(environment.run(&old, &create).await.code, Some(4));
    ok("account purge ann --reason asked").await;
    let index = old.shard(1).await.unwrap().applied_index;
    eventually("the ledger has the purge", async || {
        ok("receipt get ann").await["recorded"] == true
    })
    .await;
    let verify = format!("backup verify {place} --to-index {index}");
    eventually("the log is archived", async || {
        environment.run(&old, &verify).await.code == Some(0)
    })
    .await;
    let list = format!("backup list {place}");
    assert_eq!(ok(&list).await["keeps_versions"], true);
    let declared = environment.with(&format!("{prefix}DELETES_ARE_FINAL"), "true");
    assert_eq!(declared.run(&old, &list).await.json()["keeps_versions"], false);
    old.kill(1);

    let mut new = Cluster::lay_out(Options {
        has_root_key: true,
        ..Options::one_node()
    });
    let restore = format!(
        "backup restore {place} early --config {}",
        new.config_path(1).display()
    );
    environment.run(&new, &restore).await.json();
    new.spawn(1);
    new.leader().await;
    assert_eq!(environment.run(&new, "account get ann").await.code, Some(3));
    environment.run(&new, "account get bob").await.json();
    let opened = Place::open_with(place, &environment.0).unwrap();
    opened.delete("early").await.unwrap();
    assert!(
        opened
            .list()
            .await
            .unwrap()
            .iter()
            .all(|backup| backup.name != "early")
    );
    new
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_restored_from_azure() {
    let server = match Server::azure() {
        Ok(server) => server,
        Err(why) => return skip("a_cluster_is_restored_from_azure", &why),
    };
    server.request(
        "PUT",
        &format!("{AZURE_ACCOUNT}/backups?restype=container&{SAS}"),
        &[],
        "",
    );
    let proxy = Proxy::start(server.address).await;
    let account = Environment::default()
        .with(
            "AZURE_STORAGE_ENDPOINT",
            &format!("http://{}/{AZURE_ACCOUNT}", proxy.address),
        )
        .with("AZURE_ALLOW_HTTP", "true")
        .with("AZURE_STORAGE_ACCOUNT_NAME", AZURE_ACCOUNT);
    let with_key = account.with("AZURE_STORAGE_ACCOUNT_KEY", AZURE_KEY);
    let cluster = round_trip("az://backups/holdfast", "AZURE_", &with_key).await;
    let wrong_key = account.with("AZURE_STORAGE_ACCOUNT_KEY", "d3Jvbmc=");
    assert_eq!(
        wrong_key.run(&cluster, "backup list az://backups").await.code,
        Some(8)
    );

    // The token is a part of each URL, and messages quote URLs.
    let with_token = account.with("AZURE_STORAGE_SAS_TOKEN", SAS);
    let mut fates = vec![Fate::Refuse(503, "ServerBusy"), Fate::Break];
    proxy.decide(move |_| fates.pop().unwrap_or(Fate::Pass));
    for (words, code, said) in [
        ("backup create az://backups/other", 0, "trying again"),
        ("backup list az://absent", 2, "ContainerNotFound"),
    ] {
        let output = with_token.run(&cluster, words).await;
        let text = output.stdout + &output.stderr;
        assert!(
            output.code == Some(code) && text.contains(said) && !text.contains("sig="),
            "{text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_restored_from_google_cloud_storage() {
    let server = match Server::google() {
        Ok(server) => server,
        Err(why) => return skip("a_cluster_is_restored_from_google_cloud_storage", &why),
    };
    server.request("POST", "storage/v1/b", &[], r#"{"name": "backups"}"#);
    let proxy = Proxy::start(server.address).await;
    proxy.decide(
        |head| match (head.contains("Bearer made-up\r\n"), head.starts_with("PUT ")) {
            (false, _) => Fate::Refuse(401, "AuthenticationRequired"),
            (true, true) => Fate::GoogleUpload,
            (true, false) => Fate::Pass,
        },
    );
    let environment = Environment::default()
        .with("GOOGLE_BASE_URL", &format!("http://{}", proxy.address))
        .with("GOOGLE_ALLOW_HTTP", "true")
        .with("GOOGLE_BEARER_TOKEN", "made-up\n");
    let cluster = round_trip("gs://backups/holdfast", "GOOGLE_", &environment).await;
    let wrong = environment.with("GOOGLE_BEARER_TOKEN", "wrong");
    assert_eq!(
        wrong.run(&cluster, "backup list gs://backups").await.code,
        Some(8)
    );
}

/// Opening a place makes no request, so this would reach no server even if it failed.
#[test]
fn missing_credentials_are_not_replaced_by_those_of_the_machine() {
    let azure = Environment::default().with("AZURE_STORAGE_ACCOUNT_NAME", AZURE_ACCOUNT);
    for (place, environment, words) in [
        (
            "gs://b",
            azure.with("GOOGLE_SERVICE_ACCOUNT_KEY", ""),
            "no credentials",
        ),
        (
            "gs://b",
            azure.with("GOOGLE_APPLICATION_CREDENTIALS", "/no/file"),
            "/no/file",
        ),
        ("az://b", Environment::default(), "AZURE_STORAGE_ACCOUNT_NAME"),
        (
            "az://b",
            azure.with("AZURE_CREDENTIAL_TYPE", "auto"),
            "no credentials",
        ),
        (
            "az://b",
            azure.with("AZURE_CLIENT_SECRET", "made-up"),
            "client_secret",
        ),
        ("ftp://b", azure.clone(), "neither a folder nor a bucket"),
    ] {
        let refusal = Place::open_with(place, &environment.0).unwrap_err().to_string();
        assert!(refusal.contains(words), "{refusal}");
    }
}
