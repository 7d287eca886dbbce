//! Backups: a restored cluster has the same state and a new identity, and a backup that was
//! interrupted or damaged is never restored.

mod bucket;
mod clouds;
mod continued;
mod founding;
pub(crate) mod generations;
mod keys;
mod last_archive;
mod left_out;
pub(crate) mod moments;
mod node;
mod proxy;
mod rpo;
mod s3;
mod sessions;
mod sparing;
mod stops;

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use holdfast_accounts::testing::fake_password_hash;
use holdfast_client::CallOptions;
use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT, Options, binary};
use holdfast_tests::load::{self, Load};
use holdfast_tests::{api, skip};
use holdfast_wire::v1;
use serde_json::Value;
use tonic::Code;

use self::bucket::Bucket;
use crate::disk_full::namespaces_refused;

/// Runs `holdfast backup ARGS`.
pub(crate) async fn backup(cluster: &Cluster, args: &[&str]) -> CommandOutput {
    let args = [&["backup"][..], args, &["--output", "json"]].concat();
    cli::run(cluster, &args).await
}

/// The same with the credentials of a bucket.
async fn backup_in(bucket: &Bucket, cluster: &Cluster, args: &[&str]) -> CommandOutput {
    let args = [&["backup"][..], args, &["--output", "json"]].concat();
    let mut command = cli::command(cluster, &args);
    command.envs(bucket.variables());
    cli::finish(command).await
}

/// Restores a backup as a new cluster of one node.
async fn restored(place: &str, name: &str) -> Cluster {
    let mut cluster = Cluster::lay_out(Options::one_node());
    let config = cluster.config_path(1);
    let restore = ["restore", place, name, "--config", config.to_str().unwrap()];
    let summary = backup(&cluster, &restore).await.json();
    assert_eq!(summary["cluster_id"], cluster.cluster_id.to_string(), "{summary}");
    cluster.spawn(1);
    cluster.leader().await;
    cluster
}

/// Starts another node and makes it a voter.
async fn add_node(cluster: &mut Cluster, id: u64) {
    cluster.write_config(id, false, &cluster.data_dir(id));
    cluster.spawn(id);
    let (peer, client, admin) = (
        cluster.peer_address(id),
        cluster.client_address(id),
        cluster.admin_address(id),
    );
    let node = id.to_string();
    let add = [
        "add-learner",
        &node,
        "--peer",
        &peer,
        "--client",
        &client,
        "--admin",
        &admin,
    ];
    for args in [&add[..], &["promote", &node]] {
        let args = [&["cluster"][..], args, &["--timeout", "60s"]].concat();
        let output = cli::run(cluster, &args).await;
        assert_eq!(output.code, Some(0), "{}{}", output.stdout, output.stderr);
    }
    cluster.converge().await;
}

async fn export(cluster: &Cluster) -> String {
    let output = cli::run(cluster, &["export", "--restorable"]).await;
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    output.stdout
}

/// Creates an account that is being deleted, and an identifier that stays reserved. Returns a
/// request that was carried out, and its answer.
async fn special_state(cluster: &Cluster) -> (v1::CreateAccountRequest, v1::CreateAccountResponse) {
    let mut accounts = api::accounts(&cluster.client_address(1)).await.unwrap();
    let mut answers = Vec::new();
    for id in ["gone", "mover", "kept"] {
        let create = api::create(id, &format!("{id}@example.com"), &api::request_id());
        let answer = accounts
            .create_account(api::request(create.clone(), api::CALL_LIMIT))
            .await;
        answers.push((create, answer.unwrap().into_inner()));
    }
    let delete = v1::DeleteAccountRequest {
        name: api::account_name("gone"),
        request_id: api::request_id(),
        ..Default::default()
    };
    accounts
        .delete_account(api::request(delete, api::CALL_LIMIT))
        .await
        .unwrap();
    let email = api::reference(v1::IdentifierKind::Email, "mover@example.com");
    let remove = v1::ChangeIdentifiersRequest {
        name: api::account_name("mover"),
        changes: vec![v1::IdentifierChange {
            change: Some(v1::identifier_change::Change::Remove(email)),
        }],
        request_id: api::request_id(),
        ..Default::default()
    };
    accounts
        .change_identifiers(api::request(remove, api::CALL_LIMIT))
        .await
        .unwrap();
    answers.pop().unwrap()
}

/// Creates an account with a password.
async fn member(cluster: &Cluster) {
    let client = cluster.client();
    let options = CallOptions::deadline(LEADER_LIMIT);
    let create = api::create("member", "member@example.com", &api::request_id());
    client.create_account(create, &options).await.unwrap();
    let password = v1::PasswordHash {
        hash: fake_password_hash("password"),
    };
    let add = v1::AddCredentialRequest {
        name: api::account_name("member"),
        credential: Some(v1::Credential {
            value: Some(v1::credential::Value::PasswordHash(password)),
            ..Default::default()
        }),
        ..Default::default()
    };
    client.add_credential(add, &options).await.unwrap();
}

/// The newest backup that the cluster knows of.
async fn newest_backup(cluster: &Cluster) -> Option<v1::Backup> {
    let overview = cluster
        .client()
        .get_overview(&CallOptions::deadline(LEADER_LIMIT))
        .await;
    overview.unwrap().last_backup
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_becomes_a_new_cluster_with_the_same_state() {
    let cluster = Cluster::start().await;
    let (create, created) = special_state(&cluster).await;
    member(&cluster).await;
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().to_str().unwrap();

    let load = Load::start(&cluster, 4);
    load.progress(200).await;
    let busy = backup(&cluster, &["create", place, "--name", "busy"])
        .await
        .json();
    let leader = cluster.leader().await;
    load.progress(50).await;
    let counters = load.stop().await;
    assert_ne!(
        busy["backup"]["node_id"], leader,
        "a follower has the time for it"
    );
    let verified = backup(&cluster, &["verify", place, "busy"]).await.json();
    assert_eq!(verified["backup"], busy["backup"]);

    cluster.converge().await;
    let quiet = backup(&cluster, &["create", place, "--name", "quiet"])
        .await
        .json();
    let listed = backup(&cluster, &["list", place]).await.json();
    let names: Vec<&Value> = listed["backups"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| &one["name"])
        .collect();
    assert_eq!(names, ["busy", "quiet"]);

    assert_eq!(newest_backup(&cluster).await.unwrap().name, "quiet");

    let mut new = restored(place, "quiet").await;
    assert_eq!(
        newest_backup(&new).await,
        None,
        "the backups are the old cluster's"
    );
    assert_eq!(export(&new).await, export(&cluster).await);
    let hashes = api::password_hashes(&new.client(), "member@example.com").await;
    assert_eq!(hashes, [fake_password_hash("password")]);
    load::verify(&new, 1, &counters).await;
    let index = quiet["backup"]["shards"][0]["log_index"].as_u64().unwrap();
    assert!(new.shard(1).await.unwrap().applied_index > index);

    // The request id and the reserved identifier are remembered.
    let mut accounts = api::accounts(&new.client_address(1)).await.unwrap();
    let again = accounts
        .create_account(api::request(create, api::CALL_LIMIT))
        .await
        .unwrap();
    assert_eq!(again.into_inner().account, created.account);
    let thief = api::create("thief", "mover@example.com", &api::request_id());
    let taken = accounts
        .create_account(api::request(thief, api::CALL_LIMIT))
        .await;
    assert_eq!(taken.unwrap_err().code(), Code::AlreadyExists);

    // Tokens of the old cluster do not count in the new one.
    let read = v1::GetAccountRequest {
        name: api::account_name("kept"),
        consistency: Some(v1::Consistency {
            at_least_token: created.consistency_token,
            ..Default::default()
        }),
        ..v1::GetAccountRequest::default()
    };
    let refused = accounts.get_account(api::request(read, api::CALL_LIMIT)).await;
    assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);

    // The node ids of the old cluster are free again.
    add_node(&mut new, 2).await;
    load::verify(&new, 2, &counters).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_is_killed_does_not_count() {
    let cluster = Cluster::single().await;
    let load = Load::start(&cluster, 4);
    load.progress(2_000).await;
    load.stop().await;
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().to_str().unwrap();
    for delay_ms in [0, 30, 100, 300, 900] {
        let name = format!("killed-after-{delay_ms}");
        let create = ["backup", "create", place, "--name", &name, "--max-rate", "0.1"];
        let mut command = cli::command(&cluster, &create);
        let mut process = command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        process.kill().unwrap();
        process.wait().unwrap();
        let config = cluster.config_path(1);
        let restore = ["restore", place, &name, "--config", config.to_str().unwrap()];
        let refused = backup(&cluster, &restore).await;
        assert!(
            [Some(3), Some(4)].contains(&refused.code),
            "{name}: {}",
            refused.stderr
        );
    }
    backup(&cluster, &["create", place, "--name", "complete"])
        .await
        .json();
    backup(&cluster, &["verify", place]).await.json();
}

/// Changes a byte in the middle of a file.
fn damage(file: &Path) {
    let mut content = fs::read(file).unwrap();
    let middle = content.len() / 2;
    content[middle] ^= 1;
    fs::write(file, content).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_backup_and_a_wrong_directory_are_refused() {
    let mut cluster = Cluster::single().await;
    special_state(&cluster).await;
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().to_str().unwrap();
    for name in ["good", "bad", "wrong"] {
        backup(&cluster, &["create", place, "--name", name]).await.json();
    }
    damage(&folder.path().join("bad/rows-00000"));
    // Only the whole copy shows this damage.
    let path = folder.path().join("wrong/manifest.json");
    let mut manifest: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    manifest["shards"][0]["rows_digest"] = "a".repeat(64).into();
    fs::write(path, manifest.to_string()).unwrap();
    let refused = backup(&cluster, &["verify", place, "bad"]).await;
    assert_eq!(refused.code, Some(1), "{}", refused.stderr);
    assert!(refused.stderr.contains("rows-00000"), "{}", refused.stderr);

    // A node does not start with a directory that was not restored completely.
    let mut new = Cluster::lay_out(Options::one_node());
    let config = new.config_path(1);
    let restore = |name| ["restore", place, name, "--config", config.to_str().unwrap()];
    for name in ["bad", "wrong"] {
        assert_eq!(backup(&new, &restore(name)).await.code, Some(1));
    }
    let (status, output) = new.expect_refusal(1);
    assert_eq!(status.code(), Some(9), "{output}");
    assert!(output.contains("was not completed"), "{output}");
    backup(&new, &restore("good")).await.json();
    new.spawn(1);
    new.leader().await;

    // The directory of a node is left alone, whether the node runs or not.
    for running in [true, false] {
        if !running {
            new.kill(1);
        }
        let refused = backup(&new, &restore("good")).await;
        assert_eq!(refused.code, Some(4), "{}", refused.stderr);
        let why = if running {
            "in use"
        } else {
            "already belongs to node 1"
        };
        assert!(refused.stderr.contains(why), "{}", refused.stderr);
    }
    new.spawn(1);
    new.leader().await;

    // The restored cluster must not have the id of the old one.
    cluster.kill(1);
    cluster.wipe(1);
    let config = cluster.config_path(1);
    let same = ["restore", place, "good", "--config", config.to_str().unwrap()];
    let refused = backup(&cluster, &same).await;
    assert_eq!(refused.code, Some(2), "{}", refused.stderr);
    assert!(refused.stderr.contains("cluster.id"), "{}", refused.stderr);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_is_reported() {
    if let Some(why) = namespaces_refused() {
        return skip(
            "a_full_disk_is_reported",
            &format!("no mount namespace here: {why}"),
        );
    }
    let cluster = Cluster::single().await;
    let load = Load::start(&cluster, 4);
    load.progress(300).await;
    load.stop().await;
    let folder = tempfile::tempdir().unwrap();
    let small = folder.path().join("small");
    fs::create_dir(&small).unwrap();
    let script = format!(
        "mount -t tmpfs -o size=16k tmpfs '{0}' && exec '{1}' backup create '{0}'",
        small.display(),
        binary().display()
    );
    let mut command = Command::new("unshare");
    command
        .args(["-rm", "sh", "-c", &script])
        .env("HOLDFAST_ADMIN_ENDPOINTS", cluster.admin_address(1));
    let output = cli::finish(command).await;
    assert_eq!(output.code, Some(5), "{}", output.stderr);
    assert!(
        output.stderr.contains("free some disk space"),
        "{}",
        output.stderr
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_encrypted_backup_in_a_bucket_is_restored() {
    let cluster = Cluster::single().await;
    special_state(&cluster).await;
    let bucket = Bucket::start().await;
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key");
    fs::write(&key, "0123456789abcdef".repeat(4)).unwrap();
    let run = async |args: &[&str]| backup_in(&bucket, &cluster, args).await;
    let place = "s3://backups/holdfast";
    let key = ["--key-file", key.to_str().unwrap()];
    let created = run(&[&["create", place][..], &key].concat()).await.json();
    assert_eq!(created["backup"]["encryption"]["cipher"], "AES-256-GCM");
    assert!(!bucket.contains("kept@example.com"));
    assert_eq!(
        run(&["list", place]).await.json()["backups"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    run(&[&["verify", place][..], &key].concat()).await.json();
    assert_eq!(run(&["verify", place]).await.code, Some(2), "without its key");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unavailable_node_is_skipped_and_an_old_server_is_named() {
    let cluster = Cluster::single().await;
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().to_str().unwrap();
    let create = async |refusal| {
        let nodes = format!("{},{}", node::start(0, refusal), cluster.admin_address(1));
        backup(&cluster, &["create", place, "--admin-endpoints", &nodes]).await
    };
    let refused = create(tonic::Code::Unimplemented).await;
    assert_ne!(refused.code, Some(0));
    assert!(
        refused.stderr.contains("upgrade the servers first"),
        "{}",
        refused.stderr
    );
    let created = create(tonic::Code::Unavailable).await;
    assert_eq!(created.json()["backup"]["node_id"], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_backup_is_repeated_without_permission_to_delete() {
    let cluster = Cluster::single().await;
    let bucket = Bucket::start().await;
    let failing = node::start(1, tonic::Code::Unavailable);
    let nodes = format!("{failing},{}", cluster.admin_address(1));
    let create = ["create", "s3://backups", "--admin-endpoints", &nodes];
    let created = backup_in(&bucket, &cluster, &create).await;
    assert_eq!(created.json()["backup"]["node_id"], 1);
    assert!(created.stderr.contains("starting again"), "{}", created.stderr);
    backup_in(&bucket, &cluster, &["verify", "s3://backups"])
        .await
        .json();
}
