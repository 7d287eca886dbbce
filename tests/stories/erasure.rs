//! An erased person leaves every file of every node, and no restore brings them back.

mod ledgers;
mod planted;
mod relatives;
mod root_keys;

use std::fs;
use std::path::{Path, PathBuf};

use holdfast_storage_rocksdb::search::find_texts_in_files;
use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, Options};
use serde_json::Value;

use self::planted::Planted;

fn options(nodes: u64, place: &Path, has_root_key: bool) -> Options {
    Options {
        nodes,
        has_root_key,
        extra: format!("[erasure]\nledger_place = {place:?}\n"),
        ..Options::default()
    }
}

/// Runs a command whose words have no spaces.
async fn holdfast(cluster: &Cluster, words: &str) -> CommandOutput {
    let words: Vec<&str> = words.split(' ').chain(["--output", "json"]).collect();
    cli::run(cluster, &words).await
}

async fn ok(cluster: &Cluster, words: &str) -> Value {
    holdfast(cluster, words).await.json()
}

/// Makes a pass, and waits until the ledger is in its place, too.
async fn forget(cluster: &Cluster) {
    ok(cluster, "cluster forget --timeout 120s").await;
    let (address, began) = (cluster.admin_address(1), std::time::Instant::now());
    loop {
        let status = holdfast_tests::api::http_call(&address, "PrivacyAdminService/GetPrivacyStatus", "{}");
        let erasures = &status.await.1["erasures"];
        if erasures["recordedNumber"] == erasures["lastNumber"] {
            return;
        }
        assert!(began.elapsed().as_secs() < 90, "{erasures}");
        holdfast_tests::pause().await;
    }
}

/// Runs `words` with the configuration of a new node. Returns the cluster, which does not run yet.
async fn anew(words: &str, has_root_key: bool) -> (Cluster, CommandOutput) {
    let new = Cluster::lay_out(Options {
        has_root_key,
        ..Options::one_node()
    });
    let output = holdfast(
        &new,
        &format!("{words} --config {}", new.config_path(1).display()),
    )
    .await;
    (new, output)
}

async fn started((mut new, output): (Cluster, CommandOutput)) -> Cluster {
    output.json();
    new.spawn(1);
    new.leader().await;
    new
}

/// What the texts are that a node's files have.
fn found<'p>(planted: &'p Planted, cluster: &Cluster, node: u64) -> Vec<(&'p str, PathBuf)> {
    let texts: Vec<&str> = planted.texts.iter().map(|(_, text)| text.as_str()).collect();
    let files = find_texts_in_files(&cluster.data_dir(node), &texts).unwrap();
    let all = planted.texts.iter();
    all.filter_map(|(what, text)| Some((*what, files.get(text)?[0].clone())))
        .collect()
}

async fn no_trace_is_left(has_root_key: bool) {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display();
    let mut cluster = Cluster::start_with(options(3, folder.path(), has_root_key)).await;
    let (erased, kept) = (
        Planted::into(&cluster, "ann").await,
        Planted::into(&cluster, "bob").await,
    );
    ok(&cluster, &format!("backup create {place}")).await;
    // After a restart, rows are also in compressed tables.
    cluster.converge().await;
    cluster.kill(1);
    cluster.spawn(1);
    cluster.converge().await;
    let what = |planted: &Planted, cluster: &Cluster, node| -> Vec<String> {
        found(planted, cluster, node)
            .into_iter()
            .map(|(what, _)| what.to_owned())
            .collect()
    };
    let all = erased.texts.iter().map(|(what, _)| *what);
    let readable: Vec<&str> = all
        .filter(|what| !(has_root_key && what.starts_with("sealed")))
        .collect();
    for node in 1..=3 {
        assert_eq!(what(&erased, &cluster, node), readable, "before, on node {node}");
    }

    ok(&cluster, "account purge ann --reason asked").await;
    forget(&cluster).await;
    for node in 1..=3 {
        assert_eq!(found(&erased, &cluster, node), [], "on node {node}");
        assert!(what(&kept, &cluster, node).contains(&"attribute".to_owned()));
    }
    cluster.kill_all();

    let restored = started(anew(&format!("backup restore {place}"), has_root_key).await).await;
    assert_eq!(holdfast(&restored, "account get ann").await.code, Some(3));
    ok(&restored, "cluster forget --timeout 120s").await;
    assert_eq!(found(&erased, &restored, 1), []);
    assert!(what(&kept, &restored, 1).contains(&"attribute".to_owned()));
    kept.is_whole_in(&restored, "bob").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_file_has_a_text_of_an_erased_person() {
    no_trace_is_left(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_root_key_no_file_ever_has_a_secret() {
    no_trace_is_left(true).await;
}

async fn exists(cluster: &Cluster, id: &str) -> bool {
    let output = holdfast(cluster, &format!("account get {id}")).await;
    assert!(matches!(output.code, Some(0 | 3)), "{}", output.stderr);
    output.code == Some(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_audited_decision_brings_an_erased_person_back() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display();
    let mut old = Cluster::start_with(options(1, folder.path(), true)).await;
    for id in ["ann", "bob", "cem"] {
        ok(&old, &format!("account create --id {id}")).await;
    }
    ok(&old, "account hold ann --case 1").await;
    ok(&old, &format!("backup create {place}")).await;
    old.kill(1);
    let copy = old.path().join("copy");
    let copied = std::process::Command::new("cp")
        .arg("-a")
        .args([&old.data_dir(1), &copy])
        .status();
    assert!(copied.unwrap().success());
    old.spawn(1);
    old.leader().await;
    ok(&old, "account lift-hold ann --case 1").await;
    for id in ["ann", "bob"] {
        ok(&old, &format!("account purge {id} --reason asked")).await;
        forget(&old).await;
    }
    old.kill(1);

    let recover = format!("recover {} --ledger {place}", copy.display());
    let recovered = started(anew(&recover, true).await).await;
    assert!(!exists(&recovered, "ann").await && !exists(&recovered, "bob").await);
    assert!(exists(&recovered, "cem").await);

    let restore = format!("backup restore {place}");
    let refused = anew(&restore, false).await.1;
    assert!(
        refused.code == Some(2) && refused.stderr.contains("root_key"),
        "{}",
        refused.stderr
    );
    let spared = started(anew(&format!("{restore} --spare bob --reason mistake-17"), true).await).await;
    assert!(!exists(&spared, "ann").await && exists(&spared, "bob").await);
    assert!(
        holdfast(&spared, "access audit")
            .await
            .stdout
            .contains("mistake-17")
    );

    gaps_are_noticed(&mut old, folder.path()).await;
}

/// Deletes all entries but the fourth, which is the purge of `bob`. Those before are the hold of
/// `ann`, its end and her purge.
fn lose_first_entries(ledger: &Path) {
    for entry in fs::read_dir(ledger).unwrap().map(Result::unwrap) {
        if entry.file_name().to_str().unwrap() < format!("{:020}", 4).as_str() {
            fs::remove_file(entry.path()).unwrap();
        }
    }
}

async fn gaps_are_noticed(old: &mut Cluster, folder: &Path) {
    let place = folder.display();
    let restore = format!("backup restore {place}");
    let ledger = folder.join(format!("erasures-{}", old.cluster_id));
    lose_first_entries(&ledger);
    let (new, refused) = anew(&restore, true).await;
    assert!(
        refused.code != Some(0) && refused.stderr.contains("lacks the entries 2 to 3"),
        "{}",
        refused.stderr
    );
    assert!(
        !new.expect_refusal(1).0.success(),
        "no node starts with that state"
    );
    let accept = format!(
        "{restore} --accept-missing-erasures --reason lost --config {}",
        new.config_path(1).display()
    );
    let output = holdfast(&new, &accept).await;
    let accepted = started((new, output)).await;
    assert!(exists(&accepted, "ann").await && !exists(&accepted, "bob").await);

    old.spawn(1);
    old.leader().await;
    ok(old, &format!("backup create {place}")).await;
    old.kill(1);
    // The leader may have written them again.
    lose_first_entries(&ledger);
    let verified = holdfast(old, &format!("backup verify {place}")).await;
    assert!(
        verified.code == Some(0) && verified.stderr.contains("lacks entry 1,"),
        "{}",
        verified.stderr
    );
    fs::remove_file(ledger.join("end.json")).unwrap();
    let refused = anew(&restore, true).await.1;
    assert!(
        refused.code != Some(0) && refused.stderr.contains("lacks end.json"),
        "{}",
        refused.stderr
    );
}
