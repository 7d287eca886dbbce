//! `holdfast load`: its refusals, and a kill. `undo::loaded` has the later life of such a cluster.

mod like_an_import;

use std::fs;
use std::io::Write;
use std::process::Stdio;
use std::time::{Duration, Instant};

use holdfast_storage_rocksdb::search::find_texts_in_files;
use holdfast_tests::cluster::{Cluster, Options, ROOT_KEY};
use holdfast_tests::{api, cli};

use crate::import::secrets::{HASH, fails, run, write};

const FROM_STREAM: &str = "load - --from csv --config node1.toml";

/// Feeds a load until it has a checkpoint, and kills it. Returns what it was given.
async fn kill_a_load(cluster: &Cluster) -> String {
    for seconds in [3, 10, 60] {
        let mut command = cli::command(cluster, &FROM_STREAM.split(' ').collect::<Vec<_>>());
        let mut load = command
            .current_dir(cluster.path())
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        let (mut given, mut users, began) = ("id,email,password_hash\n".to_owned(), 0.., Instant::now());
        let (mut pipe, mut sent) = (load.stdin.take().unwrap(), 0);
        while began.elapsed().as_secs() < seconds {
            given.extend(
                users
                    .by_ref()
                    .take(100)
                    .map(|n| format!("u{n},u{n}@example.org,{HASH}\n")),
            );
            pipe.write_all(&given.as_bytes()[sent..]).unwrap();
            sent = given.len();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        load.kill().unwrap();
        load.wait().unwrap();
        // Without a checkpoint, this is a new load, which finds no account.
        let other = run(cluster, &format!("{FROM_STREAM} --realm other"), 2).await;
        if other.stderr.contains("the realm's name has changed") {
            return given;
        }
    }
    panic!("the load has stored no checkpoint");
}

#[tokio::test]
async fn a_killed_load_never_serves_and_resumes_only_with_the_same_input_and_key() {
    let mut cluster = Cluster::lay_out(Options::one_node());
    let given = kill_a_load(&cluster).await;
    assert!(cluster.expect_refusal(1).1.contains("was not completed"));
    let found = find_texts_in_files(&cluster.data_dir(1), &[HASH, "u1@example.org"]).unwrap();
    assert!(found.values().all(Vec::is_empty), "{found:?}");

    let resume = format!("{FROM_STREAM} < users");
    write(&cluster, "users", &given.replace("u1@", "v1@"));
    fails(&cluster, &resume, 2, "the input has changed").await;
    fails(&cluster, &resume, 2, "to begin anew").await;
    write(&cluster, "users", &format!("{given}late,U1@example.org,HASH\n"));
    write(&cluster, "root.key", &ROOT_KEY.replace("7e", "8f"));
    fails(&cluster, &resume, 2, "root key").await;
    write(&cluster, "root.key", ROOT_KEY);
    let summary = run(&cluster, &resume, 7).await.json_with_code(7);
    assert_eq!(summary["created"], given.lines().count() - 1);
    assert_eq!(summary["rejected_by_reason"]["IDENTIFIER_UNAVAILABLE"], 1);

    assert!(!cluster.data_dir(1).join("load").exists());
    assert_eq!(
        fs::read_dir(cluster.data_dir(1).join("staged")).unwrap().count(),
        0
    );
    assert!(
        find_texts_in_files(&cluster.data_dir(1), &[HASH])
            .unwrap()
            .values()
            .all(Vec::is_empty)
    );
    fails(&cluster, &resume, 4, "already belongs to node 1").await;
    cluster.spawn(1);
    cluster.leader().await;
    assert_eq!(
        api::password_hashes(&cluster.client(), "u1@example.org").await,
        [HASH]
    );
}

#[tokio::test]
async fn a_refused_load_makes_no_cluster_and_does_not_bind_the_next() {
    let cluster = Cluster::lay_out(Options::one_node());
    write(
        &cluster,
        "users",
        "{\"user_id\":\"auth0|1\",\"email\":\"ann@example.org\"}\n",
    );
    write(&cluster, "misspelt", r#"{"default_phone_regoin":"DE"}"#);
    write(&cluster, "invalid", r#"{"default_phone_region":"Germany"}"#);
    for (words, cause) in [
        ("users --rules misspelt", "`default_phone_regoin` is no rule"),
        ("users --rules invalid", "default_phone_region"),
        ("absent", "No such file"),
        ("-", "no account"),
        ("users --rejects left", "are in left"),
        ("users", "add --from auth0"),
        (
            "- --from auth0 --map restrictions.banned=baned < users",
            "no user has the field baned",
        ),
    ] {
        fails(&cluster, &format!("load --config node1.toml {words}"), 2, cause).await;
    }
    assert!(cluster.expect_refusal(1).1.contains("was not completed"));
    let load = "load --config node1.toml users --from auth0";
    fs::remove_file(cluster.root_key_path()).unwrap();
    fails(&cluster, load, 2, "the root key is not available").await;
    write(&cluster, "root.key", ROOT_KEY);
    assert_eq!(run(&cluster, load, 0).await.json()["created"], 1);
}

#[tokio::test]
async fn further_rules_keep_those_of_an_export() {
    let mut cluster = Cluster::lay_out(Options::one_node());
    write(&cluster, "users", r#"{"account_id":"ann"}"#);
    write(
        &cluster,
        "users.position.json",
        r#"{"realm":{"config":{"login_failures_max":5,"default_phone_region":"DE"}}}"#,
    );
    write(&cluster, "rules", r#"{"default_phone_region":"CH"}"#);
    run(
        &cluster,
        "load users --restore --rules rules --config node1.toml",
        0,
    )
    .await;
    cluster.spawn(1);
    cluster.leader().await;
    let rules = &run(&cluster, "realm get", 0).await.json()["realm"]["config"];
    assert_eq!(rules["login_failures_max"], 5);
    assert_eq!(rules["default_phone_region"], "CH");
}
