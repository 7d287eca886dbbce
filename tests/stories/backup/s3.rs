//! Backups in a real S3 server, behind a proxy that makes trouble.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_backup::{Clock, Keys, Manifest, Place, Reader, RetryPolicy, Source, Writer};
use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::servers::Server;
use holdfast_tests::{eventually, skip};
use tokio::time::Instant;

use super::proxy::{Fate, Proxy};
use super::{backup, special_state};

const OUTAGE: Duration = Duration::from_secs(600);
/// How long a request hangs before the client gives it up, by default.
const TIMEOUT: Duration = Duration::from_secs(300);

/// A clock that stands still, and skips every pause.
struct Skipping(Mutex<Instant>);

impl Skipping {
    fn skip(&self, time: Duration) {
        *self.0.lock().unwrap() += time;
    }
}

impl Clock for Skipping {
    fn now(&self) -> Instant {
        *self.0.lock().unwrap()
    }

    fn sleep(&self, pause: Duration) -> BoxFuture<'static, ()> {
        self.skip(pause);
        Box::pin(async {})
    }
}

/// `holdfast backup ARGS` through the proxy, on a machine that trusts no authority.
fn command(proxy: &Proxy, cluster: &Cluster, args: &[&str]) -> Command {
    let mut command = cli::command(cluster, &[&["backup"], args].concat());
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("AWS_") {
            command.env_remove(name);
        }
    }
    command.envs(proxy.variables());
    command
        .env("SSL_CERT_FILE", "/dev/null")
        .env_remove("SSL_CERT_DIR");
    command
}

async fn run(proxy: &Proxy, cluster: &Cluster, args: &[&str]) -> CommandOutput {
    cli::finish(command(proxy, cluster, args)).await
}

#[track_caller]
fn expect(output: &CommandOutput, code: i32, words: &str) {
    let text = format!("{}{}", output.stdout, output.stderr);
    assert_eq!(output.code, Some(code), "{text}");
    assert!(text.contains(words), "{text}");
}

/// Copies a backup as `backup create` writes it, and as `backup restore` reads it.
async fn copy(from: &Place, to: &Place, name: &str, new_name: &str) -> Manifest {
    let manifest = from.manifest(name).await.unwrap();
    let shard = manifest.shard().unwrap();
    let source = Source {
        create_time: manifest.create_time.clone(),
        cluster_id: manifest.cluster_id.clone(),
        node_id: manifest.node_id,
        release: manifest.release.clone(),
        shard: shard.shard,
        log_index: shard.log_index,
        log_term: shard.log_term,
        log_time: shard.log_time.clone(),
        feature_level: shard.feature_level,
        state_digest: u128::from_str_radix(&shard.state_digest, 16)
            .unwrap()
            .to_be_bytes(),
        disk_bytes: shard.disk_bytes.unwrap(),
        root_key: shard.root_key.clone(),
        kept_state: None,
    };
    let reserved = to.reserve(new_name).await.unwrap();
    let mut writer = Writer::begin(&reserved, source, None);
    let reader = Reader::new(from, &manifest, &Keys::default()).unwrap();
    let chunks = futures::TryStreamExt::map_ok(reader.chunks(0), |(chunk, _)| chunk);
    writer.write(chunks).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_request_of_a_backup_survives_ten_minutes_of_a_bad_bucket() {
    let server = match Server::s3() {
        Ok(server) => server,
        Err(why) => {
            return skip(
                "every_request_of_a_backup_survives_ten_minutes_of_a_bad_bucket",
                &why,
            );
        }
    };
    server.create_bucket("backups", false);
    let proxy = Proxy::start(server.address).await;
    let cluster = Cluster::single().await;
    special_state(&cluster).await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    backup(&cluster, &["create", path, "--name", "original"])
        .await
        .json();
    let folder = Place::open(path).unwrap();
    let original = folder.manifest("original").await.unwrap();

    let fates = [
        Fate::Refuse(503, "SlowDown"),
        Fate::Refuse(400, "RequestTimeout"),
        Fate::Refuse(502, ""),
        Fate::Break,
        Fate::LoseAnswer,
        Fate::CutAnswer,
        Fate::Hang,
    ];
    for (number, fate) in fates.into_iter().enumerate() {
        let clock = Arc::new(Skipping(Mutex::new(Instant::now())));
        let (start, time, mut outages) = (clock.now(), clock.clone(), BTreeMap::new());
        // Each request has an outage of its own. Hanging takes real time, so only the rows hang.
        proxy.decide(move |head| {
            let request = head.lines().next().unwrap().to_owned();
            let is_spared = fate == Fate::Hang && !request.contains("/rows-");
            if is_spared || time.now() >= *outages.entry(request).or_insert(time.now() + OUTAGE) {
                return Fate::Pass;
            }
            match fate {
                Fate::Hang => time.skip(TIMEOUT),
                // Slow failures keep the number of requests to the server small.
                Fate::LoseAnswer | Fate::CutAnswer => time.skip(TIMEOUT / 2),
                _ => {}
            }
            fate
        });
        let mut variables = proxy.variables();
        if fate == Fate::Hang {
            variables.insert("AWS_TIMEOUT".into(), "1s".into());
        }
        let bucket = Place::open_with("s3://backups/holdfast", &variables).unwrap();
        let bucket = bucket.with_retries(RetryPolicy::default().with_clock(clock.clone()));
        let name = format!("copy-{number}");
        copy(&folder, &bucket, "original", &name).await;
        let returned = copy(&bucket, &folder, &name, &name).await;
        assert_eq!(returned.shards, original.shards, "{fate:?}");
        assert!(clock.now() - start >= 2 * OUTAGE, "{fate:?}");
    }

    // The commands have this patience, and say why they wait.
    for command in ["create", "verify"] {
        let mut fates = vec![Fate::Refuse(400, "RequestTimeout"), Fate::LoseAnswer];
        proxy.decide(move |head| match head.contains("/rows-") {
            true => fates.pop().unwrap_or(Fate::Pass),
            false => Fate::Pass,
        });
        let output = run(&proxy, &cluster, &[command, "s3://backups/commands"]).await;
        expect(&output, 0, "trying again");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn buckets_may_be_locked_cold_basic_or_forbidden() {
    let server = match Server::s3() {
        Ok(server) => server,
        Err(why) => return skip("buckets_may_be_locked_cold_basic_or_forbidden", &why),
    };
    server.create_bucket("plain", false);
    server.create_bucket("locked", true);
    let proxy = Proxy::start(server.address).await;
    let cluster = Cluster::single().await;
    let run = async |args: &[&str]| run(&proxy, &cluster, args).await;
    let refuse = |is_refused: fn(&str) -> bool, status, code| {
        proxy.decide(move |head| match is_refused(head) {
            true => Fate::Refuse(status, code),
            false => Fate::Pass,
        });
    };

    // With Object Lock, Amazon's S3 demands a checksum. Such a bucket has versions.
    let lacks_checksum = |head: &str| head.starts_with("PUT") && !head.contains("x-amz-checksum-sha256:");
    refuse(lacks_checksum, 400, "InvalidRequest");
    expect(&run(&["create", "s3://locked"]).await, 0, "are in s3://locked/");
    expect(&run(&["list", "s3://locked"]).await, 0, "lifecycle rule");

    // Other services know neither checksums nor bulk deletes.
    refuse(
        |head| head.contains("x-amz-checksum-sha256:"),
        501,
        "NotImplemented",
    );
    for name in ["old", "unwanted"] {
        expect(&run(&["create", "s3://plain", "--name", name]).await, 0, name);
    }
    let open = || Place::open_with("s3://plain", &proxy.variables()).unwrap();
    open().delete("unwanted").await.unwrap();
    let listed = run(&["list", "s3://plain"]).await;
    expect(&listed, 0, "not encrypted");
    assert!(!listed.stdout.contains("unwanted"), "{}", listed.stdout);
    assert_eq!(listed.stderr, "");

    // A deletion counts only if the files are gone.
    refuse(|head| head.starts_with("POST"), 404, "NotFound");
    let kept = open().delete("old").await.unwrap_err();
    assert!(kept.to_string().contains("is still there"), "{kept}");

    // An old backup in Glacier hides no other. The newest one is not passed over.
    tokio::time::sleep(Duration::from_secs(2)).await;
    expect(&run(&["create", "s3://plain", "--name", "new"]).await, 0, "new");
    refuse(
        |head| head.starts_with("GET /plain/old/"),
        403,
        "InvalidObjectState",
    );
    expect(&run(&["list", "s3://plain"]).await, 0, "not readable");
    expect(&run(&["verify", "s3://plain"]).await, 0, "plain/new is good");
    expect(&run(&["verify", "s3://plain", "old"]).await, 4, "cold storage");
    refuse(
        |head| head.starts_with("GET /plain/new/"),
        403,
        "InvalidObjectState",
    );
    expect(&run(&["verify", "s3://plain"]).await, 2, "may be the newest");

    a_claim_outlasts_a_conflict(&proxy, &cluster).await;

    refuse(|_| true, 403, "");
    for command in ["list", "create", "verify"] {
        expect(&run(&[command, "s3://plain"]).await, 8, "403");
    }
    refuse(|_| true, 404, "NoSuchBucket");
    expect(&run(&["create", "s3://absent"]).await, 2, "NoSuchBucket");

    let mut command = command(&proxy, &cluster, &["list", "s3://plain"]);
    command.env("AWS_ENDPOINT_URL", format!("https://{}", server.address));
    expect(
        &cli::finish(command).await,
        2,
        "install the package ca-certificates",
    );
}

/// S3 refuses a conditional write beside another one, which may then fail.
async fn a_claim_outlasts_a_conflict(proxy: &Proxy, cluster: &Cluster) {
    let mut conflicts = 1;
    proxy.decide(
        move |head| match head.starts_with("PUT") && head.contains("/1-claim") && conflicts > 0 {
            true => {
                conflicts -= 1;
                Fate::Refuse(409, "ConditionalRequestConflict")
            }
            false => Fate::Pass,
        },
    );
    let new = Cluster::lay_out(Options::one_node());
    let config = new.config_path(1);
    let restore = [
        "restore",
        "s3://plain",
        "--replace",
        "--config",
        config.to_str().unwrap(),
    ];
    expect(&run(proxy, cluster, &restore).await, 0, "this is generation 2");
}

/// Lets each file be written once, and none be deleted, as a retention policy does. The first
/// upload of each file fails, which must not count as its writing.
fn lock(proxy: &Proxy, has_conditions: bool) {
    let mut tried = BTreeSet::new();
    proxy.decide(move |head| {
        let mut words = head.split(' ');
        let (method, path) = (words.next().unwrap(), words.next().unwrap());
        let is_conditional = head.to_lowercase().contains("if-none-match");
        match method {
            "PUT" if is_conditional && !has_conditions => Fate::Refuse(501, "NotImplemented"),
            "PUT" if is_conditional => Fate::Pass,
            "PUT" if tried.insert(path.to_owned()) => Fate::Refuse(500, "InternalError"),
            "PUT" => Fate::Retain,
            "GET" | "HEAD" => Fate::Pass,
            _ => Fate::Refuse(403, "RetentionPolicyNotMet"),
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_lives_and_is_replaced_in_a_bucket_that_writes_each_file_once() {
    let server = match Server::s3() {
        Ok(server) => server,
        Err(why) => {
            return skip(
                "a_cluster_lives_and_is_replaced_in_a_bucket_that_writes_each_file_once",
                &why,
            );
        }
    };
    server.create_bucket("backups", false);
    let (proxy, plain) = (
        Proxy::start(server.address).await,
        Proxy::start(server.address).await,
    );
    lock(&proxy, true);
    lock(&plain, false);
    let lay_out = || {
        Cluster::lay_out(Options {
            extra: "[backup]\nplace = \"s3://backups/locked\"\nlog_interval_seconds = 1\n".into(),
            ..Options::one_node()
        })
    };
    let start = async |cluster: &mut Cluster| {
        let mut serve = cluster.serve_command(1);
        serve.envs(proxy.variables());
        cluster.spawn_command(1, serve);
        cluster.leader().await;
    };
    let (mut old, mut new) = (lay_out(), lay_out());
    start(&mut old).await;
    back_up_and_purge(&proxy, &old).await;

    let (config, id) = (
        new.config_path(1).display().to_string(),
        old.cluster_id.to_string(),
    );
    let restore = [
        "restore",
        "s3://backups/locked",
        "early",
        "--config",
        &config,
        "--replace",
        "--fence",
        &id,
    ];
    expect(&run(&plain, &new, &restore).await, 4, "only if it is absent");
    expect(&run(&proxy, &new, &restore[..6]).await, 4, "may still run");
    expect(&run(&proxy, &new, &restore).await, 0, "erased again: 2 accounts");
    expect(
        &holdfast(&old, "account create --id cy").await,
        4,
        "CLUSTER_REPLACED",
    );
    start(&mut new).await;
    assert_eq!(holdfast(&new, "account get bob").await.code, Some(3));
}

async fn holdfast(cluster: &Cluster, words: &str) -> CommandOutput {
    cli::run(
        cluster,
        &Vec::from_iter(words.split(' ').chain(["--output", "json"])),
    )
    .await
}

async fn back_up_and_purge(proxy: &Proxy, old: &Cluster) {
    for id in ["ann", "bob"] {
        holdfast(old, &format!("account create --id {id}")).await.json();
    }
    expect(
        &run(proxy, old, &["create", "s3://backups/locked", "--name", "early"]).await,
        0,
        "",
    );
    for id in ["ann", "bob"] {
        holdfast(old, &format!("account purge {id} --reason asked"))
            .await
            .json();
        eventually("the purge is recorded", async || {
            holdfast(old, &format!("receipt get {id}")).await.json()["recorded"] == true
        })
        .await;
    }
    assert!(!format!("{:?}", old.status(1).await).contains("ErasureLate"));
}
