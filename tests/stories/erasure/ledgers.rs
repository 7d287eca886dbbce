//! How the commands find and open the ledger, and what `backup verify` leaves behind.

use std::fs;
use std::time::{Duration, Instant};

use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::Cluster;
use rustix::process::{Pid, Signal, kill_process};

use super::{anew, exists, forget, holdfast, ok, options, started};

pub(super) fn assert_refused(output: &CommandOutput, why: &str) {
    assert!(
        output.code != Some(0) && output.stderr.contains(why),
        "{why}: {}",
        output.stderr
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_in_another_folder_is_not_restored_without_its_ledger() {
    let (usual, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (key, list) = (other.path().join("key"), other.path().join("list"));
    fs::write(&key, "ab".repeat(32)).unwrap();
    let backup = format!("{} --key-file {}", other.path().display(), key.display());
    let mut old = Cluster::start_with(options(1, usual.path(), true)).await;
    for id in ["ann", "bob", "cem", "dan"] {
        ok(&old, &format!("account create --id {id}")).await;
    }
    ok(&old, "account delete dan").await;
    forget(&old).await;
    ok(&old, &format!("backup create {backup}")).await;
    for change in [
        "purge ann --reason asked",
        "delete bob",
        "purge cem --reason asked",
    ] {
        ok(&old, &format!("account {change}")).await;
    }
    forget(&old).await;
    old.kill(1);

    let (restore, verify) = (
        format!("backup restore {backup}"),
        format!("backup verify {backup}"),
    );
    assert_refused(&anew(&restore, true).await.1, "kept a ledger");
    assert_refused(
        &anew(&format!("recover {}", old.data_dir(1).display()), true)
            .await
            .1,
        "kept a ledger",
    );
    assert_refused(&holdfast(&old, &verify).await, "kept a ledger");
    let verify = format!("{verify} --ledger {}", usual.path().display());
    assert_refused(&holdfast(&old, &verify).await, "--allow-unencrypted");
    ok(
        &old,
        &format!("{verify} --allow-unencrypted --list-erased {}", list.display()),
    )
    .await;
    let listed = fs::read_to_string(&list).unwrap();
    let lines: Vec<&str> = listed.lines().collect();
    let kinds: Vec<_> = lines.iter().map(|line| line.split(' ').nth(1).unwrap()).collect();
    assert_eq!(kinds, ["purged", "deleted", "purged", "deleted"], "{listed}");
    fs::write(&list, lines[2..].join("\n")).unwrap();

    let new = Cluster::lay_out(options(1, usual.path(), true));
    let restore = format!(
        "{restore} --allow-unencrypted --spare-file {} --pause-purges 30d --reason mistake --config {}",
        list.display(),
        new.config_path(1).display()
    );
    let output = holdfast(&new, &restore).await;
    assert_eq!(output.json()["erasures"]["postponed_purges"], 1);
    let new = started((new, output)).await;
    assert!(!exists(&new, "ann").await);
    for (id, state) in [("bob", "PENDING_DELETION"), ("cem", "ACTIVE"), ("dan", "ACTIVE")] {
        let account = ok(&new, &format!("account get {id}")).await.to_string();
        assert!(account.to_uppercase().contains(state), "{account}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_verify_that_is_ended_leaves_no_copy() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [place, temporary] = [0, 1].map(|at| folders[at].path().to_str().unwrap());
    let mut cluster = Cluster::start_with(options(1, folders[0].path(), true)).await;
    ok(&cluster, "account create --id ann").await;
    ok(&cluster, &format!("backup create {place} --name first")).await;
    cluster.kill(1);
    // Reading a pipe blocks, so the command is still at work when the signal comes.
    let rows = folders[0].path().join("first/rows-00000");
    fs::remove_file(&rows).unwrap();
    assert!(
        std::process::Command::new("mkfifo")
            .arg(&rows)
            .status()
            .unwrap()
            .success()
    );
    let copies = || -> Vec<_> {
        fs::read_dir(temporary)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .collect()
    };
    for (signal, left) in [(Signal::TERM, 0), (Signal::KILL, 1), (Signal::INT, 0)] {
        let (before, began) = (copies(), Instant::now());
        let mut command = cli::command(&cluster, &["backup", "verify", place, "--temp-dir", temporary]);
        let mut child = command.spawn().unwrap();
        let has_begun = || {
            copies()
                .iter()
                .any(|copy| !before.contains(copy) && copy.join("data/FORMAT").exists())
        };
        while !has_begun() && began.elapsed() < Duration::from_secs(60) {
            holdfast_tests::pause().await;
        }
        let had_copy = has_begun();
        kill_process(Pid::from_child(&child), signal).unwrap();
        assert!(!child.wait().unwrap().success() && had_copy);
        assert_eq!(copies().len(), left, "{signal:?}");
    }
}
