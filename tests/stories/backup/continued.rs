//! A backup continues where it was, after its command and its node were killed.

use std::fs;
use std::process::Stdio;
use std::time::Instant;

use holdfast_client::CallOptions;
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT};
use holdfast_tests::{api, cli, pause};
use holdfast_types::SplitMix64;
use holdfast_wire::v1;
use holdfast_wire::v1::export_state_response::Payload;
use tonic::Code;

use super::backup;
use super::moments::{LIMIT, state};

/// Creates an account with 16 KiB that cannot be compressed.
async fn create_large(cluster: &Cluster, number: u64) {
    let mut random = SplitMix64::new(number);
    let bytes: Vec<u8> = (0..2_048).flat_map(|_| random.next_u64().to_be_bytes()).collect();
    let attribute = v1::Attribute {
        value: Some(v1::attribute::Value::BytesValue(bytes.into())),
        ..Default::default()
    };
    let id = format!("large-{number}");
    let mut create = api::create(&id, &format!("{id}@example.com"), &api::request_id());
    create.account.as_mut().unwrap().attributes = [("picture".to_owned(), attribute)].into();
    let options = CallOptions::deadline(LEADER_LIMIT);
    cluster.client().create_account(create, &options).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_backup_is_continued_from_a_node_that_was_restarted() {
    let mut cluster = Cluster::single().await;
    futures::future::join_all((0..150).map(|number| create_large(&cluster, number))).await;
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().to_str().unwrap();
    let create = ["backup", "create", place, "--name", "monday", "--max-rate", "0.4"];
    let mut command = cli::command(&cluster, &create);
    let mut process = command.stdout(Stdio::null()).spawn().unwrap();
    let end = Instant::now() + LIMIT;
    while !folder.path().join("monday/rows-progress").exists() && Instant::now() < end {
        pause().await;
    }
    process.kill().unwrap();
    process.wait().unwrap();
    create_large(&cluster, 150).await;
    let (later, _) = state(&cluster).await;
    cluster.kill(1);
    cluster.spawn(1);
    cluster.leader().await;

    let refused = backup(&cluster, &["create", place, "--name", "monday"]).await;
    assert_eq!(refused.code, Some(4), "{}", refused.stderr);
    let made = backup(&cluster, &["create", place, "--resume"]).await.json();
    let shard = &made["backup"]["shards"][0];
    assert_eq!(made["backup"]["name"], "monday");
    assert!(shard["log_index"].as_u64().unwrap() < later, "{made}");
    assert_eq!(shard["files"][0]["name"], "rows-00000", "it is not written again");
    backup(&cluster, &["verify", place]).await.json();

    // With nothing to continue, the same command makes a new backup.
    let next = backup(&cluster, &["create", place, "--resume"]).await.json();
    assert!(next["backup"]["shards"][0]["log_index"].as_u64().unwrap() >= later);
    let kept = fs::read_dir(cluster.data_dir(1).join("kept")).unwrap();
    assert_eq!(kept.count(), 0, "each command has released its state");

    // The header says whether an export is continued, and only rows of the state can be asked for.
    let mut node = api::cluster_service(&cluster.admin_address(1)).await.unwrap();
    let mut export = async |keep, kept_state: &str, after_row: &'static [u8]| {
        let request = v1::ExportStateRequest {
            keep,
            kept_state: kept_state.into(),
            after_row: after_row.into(),
            ..Default::default()
        };
        let opened = node.export_state(api::request(request, LEADER_LIMIT)).await;
        let first = opened
            .map_err(|status| status.code())?
            .into_inner()
            .message()
            .await;
        match first.unwrap().unwrap().payload {
            Some(Payload::Header(header)) => Ok(header.kept_state),
            _ => panic!("the header is missing"),
        }
    };
    let name = export(true, "", b"").await.unwrap();
    assert_eq!(export(false, &name, b"\x01z").await, Ok(name.clone()));
    assert_eq!(
        export(false, &api::request_id(), b"\x01z").await,
        Ok(String::new())
    );
    for (name, row) in [(name.as_str(), &b"\xff"[..]), ("../db", b""), ("", b"\x01z")] {
        assert_eq!(export(false, name, row).await, Err(Code::InvalidArgument));
    }
}
