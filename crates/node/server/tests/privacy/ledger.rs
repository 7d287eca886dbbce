//! The ledger outside the cluster: it is repaired, encrypted, and never given another history.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use holdfast_backup::{Key, Keys, LedgerProblem};
use serde_json::json;

use super::site::{LedgerCluster, RestoreChoices};
use super::{ANN, BOB, REALM, parse_u64};
use crate::common::eventually;

fn read_files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect()
}

impl LedgerCluster {
    pub(super) async fn wait_for_alarm(&self, text: &str) {
        eventually(text, async || self.api().has_alarm(text).await).await;
    }

    async fn recorded_number(&self) -> u64 {
        parse_u64(&self.api().privacy().await["erasures"]["recordedNumber"])
    }
}

#[tokio::test]
async fn lost_and_damaged_files_are_written_again() {
    let mut site = LedgerCluster::with_accounts(&["ann", "bob"]).await;
    let before = site.save_state().await;
    for name in [ANN, BOB] {
        site.api().erase(name).await;
        site.wait_for_ledger().await;
    }
    let harms: [fn(&Path); 3] = [
        |file| fs::remove_file(file).unwrap(),
        |file| fs::write(file, "garbage").unwrap(),
        |file| fs::remove_dir_all(file.parent().unwrap()).unwrap(),
    ];
    for (round, harm) in harms.iter().enumerate() {
        harm(read_files(&site.ledger()).keys().next().unwrap());
        assert!(
            matches!(before.distrust_reason(&[]).await, Some(LedgerProblem::Gaps(_))),
            "{round}"
        );
        // A new ledger entry triggers a copy at once, so the test need not wait for the next
        // interval.
        let api = site.api();
        api.erase(&api.account(REALM, &format!("other-{round}")).await)
            .await;
        site.wait_for_ledger().await;
        assert_eq!(before.distrust_reason(&[]).await, None, "{round}");
    }
    let (_, repeated) = before.restore(RestoreChoices::default()).await;
    assert_eq!(repeated.accounts, 2);
}

#[tokio::test]
async fn a_cluster_that_was_put_back_warns_and_can_be_recovered() {
    let mut site = LedgerCluster::with_accounts(&["ann", "bob"]).await;
    let before = site.save_state().await;
    site.api().erase(ANN).await;
    site.wait_for_ledger().await;
    site.cluster.stop(1).await;
    let ledger = read_files(&site.ledger());

    let mut back = site;
    back.cluster.disks.insert(1, before.disk());
    back.start_node().await;
    back.wait_for_alarm("erased people are back").await;
    // This purge gets the same number as the other purge in the ledger.
    back.api().erase(BOB).await;
    let forked = back.save_state().await;
    back.wait_for_alarm("erased people are back").await;
    assert_eq!(
        (back.recorded_number().await, read_files(&back.ledger())),
        (0, ledger)
    );
    let (recovered, _) = forked.restore(RestoreChoices::default()).await;
    assert_eq!(recovered.states(&["ann", "bob"]).await, ["gone", "gone"]);

    // No ledger has the second purge, so an older backup would bring Bob back.
    recovered.wait_for_ledger().await;
    assert!(matches!(
        before.distrust_reason(&[]).await,
        Some(LedgerProblem::Gaps(_))
    ));
    assert_eq!(before.distrust_reason(&[(recovered.id, false)]).await, None);
    assert_eq!(forked.distrust_reason(&[]).await, None);
}

#[tokio::test]
async fn a_second_founding_leaves_the_ledger_of_the_first_alone() {
    for has_entries in [false, true] {
        let mut first = LedgerCluster::with_accounts(&["ann"]).await;
        if has_entries {
            first.api().erase(ANN).await;
        }
        first.wait_for_ledger().await;
        first.cluster.stop(1).await;

        let mut second = LedgerCluster::with_accounts(&[]).await;
        // The ledger appears in the backup location after the bootstrap, as when a mount comes
        // back.
        second.cluster.stop(1).await;
        fs::remove_dir_all(second.ledger()).unwrap();
        fs::rename(first.ledger(), second.ledger()).unwrap();
        let mut ledger = read_files(&second.ledger());
        second.start_node().await;
        for id in ["cem", "dan"] {
            second.api().erase(&second.api().account(REALM, id).await).await;
        }
        second.wait_for_alarm("another cluster with the same id").await;
        if has_entries {
            let end = second.ledger().join("end.json");
            fs::remove_file(&end).unwrap();
            ledger.remove(&end);
            second.save_state().await;
            second.wait_for_alarm("that this cluster lacks").await;
        }
        assert_eq!(
            (second.recorded_number().await, read_files(&second.ledger())),
            (0, ledger)
        );
    }
}

#[tokio::test]
async fn a_key_also_encrypts_the_files_from_before() {
    let mut site = LedgerCluster::with_accounts(&["ann"]).await;
    let before = site.save_state().await;
    site.api().erase(ANN).await;
    site.wait_for_ledger().await;
    let (file, text) = (site.place.path().join("ledger.key"), "ab".repeat(32));
    let keys = Keys::from(Key::parse(&text).unwrap());
    assert_eq!(
        before.later_erasures(&[], &keys).await.distrust_reason(true),
        Some(LedgerProblem::Unencrypted)
    );

    fs::write(&file, text).unwrap();
    site.cluster.configs.get_mut(&1).unwrap().erasure.ledger_key_file = Some(file.clone());
    site.save_state().await;
    eventually("it is encrypted", async || {
        before.later_erasures(&[], &keys).await.entries.len() == 1
    })
    .await;
    assert!(
        matches!(before.distrust_reason(&[]).await, Some(LedgerProblem::Gaps(why)) if why.contains("name its key file"))
    );

    fs::remove_file(file).unwrap();
    site.save_state().await;
    site.wait_for_alarm("cannot be checked").await;
}

#[tokio::test]
async fn entries_that_the_place_has_lost_do_not_count_as_recorded() {
    let site = LedgerCluster::with_accounts(&["ann", "bob"]).await;
    site.api().erase(ANN).await;
    site.wait_for_ledger().await;
    let other =
        json!({ "ancestors": [], "inherited": 0, "last": 0, "last_stamp": 0, "time_ms": 1, "origin": "00" });
    fs::remove_dir_all(site.ledger()).unwrap();
    fs::create_dir(site.ledger()).unwrap();
    fs::write(site.ledger().join("end.json"), other.to_string()).unwrap();
    site.api().erase(BOB).await;
    site.api().ok("Forget", json!({})).await;
    site.wait_for_alarm("another cluster with the same id").await;
    assert_eq!(site.recorded_number().await, 0);
}

#[tokio::test]
async fn erasures_of_the_old_cluster_after_a_restore_raise_an_alarm() {
    let mut old = LedgerCluster::with_accounts(&["ann", "bob", "cem"]).await;
    let before = old.save_state().await;
    old.run_script("purge bob").await;
    old.wait_for_ledger().await;
    let (mut new, _) = before.restore(RestoreChoices::default()).await;
    new.wait_for_ledger().await;
    assert!(!new.api().has_alarm("ERASURE_LATE").await);

    old.run_script("purge ann").await;
    old.wait_for_ledger().await;
    let saved = new.save_state().await;
    new.wait_for_alarm(&format!("--erasures-of {}", old.id)).await;
    let choices = RestoreChoices {
        relatives: &[(old.id, true)],
        ..RestoreChoices::default()
    };
    let (mut mended, _) = saved.restore(choices).await;
    mended.wait_for_ledger().await;
    assert_eq!(mended.states(&["ann"]).await, ["gone"]);
    assert!(!mended.api().has_alarm("ERASURE_LATE").await);

    // A restore needs the ledgers of all earlier clusters, not only that of the last one.
    old.run_script("purge cem").await;
    old.wait_for_ledger().await;
    mended.restart_after(0).await;
    mended.wait_for_alarm(&format!("--erasures-of {}", old.id)).await;
}

#[tokio::test]
async fn the_lost_ledger_of_a_successor_is_a_gap() {
    let before = LedgerCluster::with_accounts(&["ann"]).await.save_state().await;
    let (mut new, _) = before.restore(RestoreChoices::default()).await;
    new.run_script("purge ann").await;
    new.wait_for_ledger().await;
    let reserved = new.place.path().join(format!("founding-{}", new.id));
    eventually("the place is reserved", async || reserved.exists()).await;
    new.cluster.stop(1).await;
    let harms: [fn(&Path); 2] = [
        |ledger| {
            read_files(ledger)
                .keys()
                .for_each(|file| fs::remove_file(file).unwrap())
        },
        |ledger| fs::remove_dir_all(ledger).unwrap(),
    ];
    for harm in harms {
        harm(&new.ledger());
        for relatives in [&[][..], &[(new.id, true)]] {
            assert!(matches!(
                before.distrust_reason(relatives).await,
                Some(LedgerProblem::Gaps(_))
            ));
        }
        assert_eq!(before.distrust_reason(&[(new.id, false)]).await, None);
    }
}

#[tokio::test]
async fn backups_of_each_generation_miss_the_erasures_of_a_cluster_that_was_put_back() {
    // The cluster's own history becomes as long as the ledger, or longer.
    for purged in [&["bob"][..], &["bob", "cem"]] {
        let mut first = LedgerCluster::with_accounts(&["ann", "bob", "cem"]).await;
        let oldest = first.save_state().await;
        let (mut site, _) = oldest.restore(RestoreChoices::default()).await;
        site.wait_for_ledger().await;
        let before = site.save_state().await;
        site.api().erase(ANN).await;
        site.wait_for_ledger().await;
        site.cluster.stop(1).await;
        site.cluster.disks.insert(1, before.disk());
        site.start_node().await;
        for id in purged {
            site.api().erase(&format!("{REALM}/accounts/{id}")).await;
        }
        let forked = site.save_state().await;
        let (mut recovered, _) = forked.restore(RestoreChoices::default()).await;
        recovered.wait_for_ledger().await;
        for doubt in [
            before.distrust_reason(&[]).await,
            oldest.distrust_reason(&[(site.id, true)]).await,
        ] {
            assert!(
                matches!(doubt, Some(LedgerProblem::Gaps(_))),
                "{purged:?}: {doubt:?}"
            );
        }
        assert_eq!(recovered.save_state().await.distrust_reason(&[]).await, None);
    }
}
