//! The backups of a cluster that was lost before its ledger had the last erasure.

use std::fs;
use std::path::Path;

use holdfast_tests::cluster::Cluster;
use holdfast_tests::eventually;

use super::ledgers::assert_refused;
use super::{anew, exists, forget, holdfast, ok, options, started};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovered_cluster_completes_the_old_ledger_and_shows_an_outdated_copy_of_it() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display();
    let mut old = Cluster::start_with(options(1, folder.path(), true)).await;
    for id in ["ann", "bob"] {
        ok(&old, &format!("account create --id {id}")).await;
    }
    let paths = |of: &Path| fs::read_dir(of).unwrap().map(|entry| entry.unwrap().path());
    let ledgers = || paths(folder.path()).filter(|path| path.join("end.json").exists());
    eventually("the empty ledger is stored", async || ledgers().count() == 1).await;
    ok(&old, &format!("backup create {place}")).await;
    old.kill(1);
    let ledger = ledgers().next().unwrap();
    let files: Vec<_> = paths(&ledger)
        .map(|path| (fs::read(&path).unwrap(), path))
        .collect();
    let set_ledger_back = || {
        fs::remove_dir_all(&ledger).unwrap();
        fs::create_dir(&ledger).unwrap();
        for (content, path) in &files {
            fs::write(path, content).unwrap();
        }
    };
    // A file is in the ledger's way, so the purge is not recorded.
    fs::remove_dir_all(&ledger).unwrap();
    fs::write(&ledger, "").unwrap();
    old.spawn(1);
    old.leader().await;
    ok(&old, "account purge ann --reason asked").await;
    old.kill(1);
    fs::remove_file(&ledger).unwrap();
    fs::create_dir(&ledger).unwrap();
    set_ledger_back();

    let new = Cluster::lay_out(options(1, folder.path(), true));
    let recover = format!(
        "recover {} --config {}",
        old.data_dir(1).display(),
        new.config_path(1).display()
    );
    let output = holdfast(&new, &recover).await;
    let mut new = started((new, output)).await;
    forget(&new).await;
    eventually("the new ledger is stored", async || ledgers().count() == 2).await;
    new.kill(1);

    let restore = format!("backup restore {place}");
    let restored = started(anew(&restore, true).await).await;
    assert!(!exists(&restored, "ann").await && exists(&restored, "bob").await);

    set_ledger_back();
    assert_refused(&anew(&restore, true).await.1, "has taken over");
    // The purge was the old cluster's, even if the new one was a test.
    let restore = format!("{restore} --not-erasures-of {}", new.cluster_id);
    assert_refused(&anew(&restore, true).await.1, "has taken over");
}
