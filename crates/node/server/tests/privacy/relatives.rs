//! Restores among clusters that descend from one another, have run at the same time, and disagree
//! about erasures.

use holdfast_backup::{Keys, LedgerProblem, Place, RelatedLedgerCursors};
use holdfast_storage::schema::ledger;
use serde_json::json;
use uuid::Uuid;

use super::restores::MONTH_HOURS;
use super::site::{LedgerCluster, RestoreChoices, SavedState, account_name};
use super::{ANN, BOB, REALM};

fn with_relatives(relatives: &[(Uuid, bool)]) -> RestoreChoices<'_> {
    RestoreChoices {
        relatives,
        ..RestoreChoices::default()
    }
}

impl SavedState {
    /// Checks that a restore with the erasures of `other` refuses exactly these sorted names, and
    /// then restores with them excluded.
    async fn restore_excluding(&self, other: &LedgerCluster, names: &[&str], why: &str) -> LedgerCluster {
        other.wait_for_ledger().await;
        let relatives = &[(other.id, true)];
        let sparing = |spared| RestoreChoices {
            spared,
            hours: MONTH_HOURS,
            ..with_relatives(relatives)
        };
        let refusal = self.try_restore(sparing(&[])).await.err().unwrap();
        let refused = refusal.lines().map(|line| line.split(' ').next().unwrap());
        assert!(refused.eq(names.iter().map(|id| account_name(id))), "{refusal}");
        assert!(refusal.lines().all(|line| line.contains(why)), "{refusal}");
        self.restore(sparing(names)).await.0
    }
}

#[tokio::test]
async fn a_purge_of_what_another_cluster_keeps_needs_a_decision() {
    for old_one_keeps in [false, true] {
        let all = ["ann", "bob", "cem", "dan", "eve", "fay", "gus"];
        let mut purging = LedgerCluster::with_accounts(&all).await;
        let (in_shop, in_bank) = (
            purging.create_realm("shop").await,
            purging.create_realm("bank").await,
        );
        purging.delete_realm("shop").await;
        purging.run_script("delete ann, delete bob, delete cem").await;
        let (mut keeping, _) = purging
            .save_state()
            .await
            .restore(RestoreChoices::default())
            .await;
        if old_one_keeps {
            std::mem::swap(&mut keeping, &mut purging);
        }
        purging
            .run_script("merge dan eve, purge dan, purge fay, delete gus, undelete gus, purge gus")
            .await;
        purging.delete_realm("bank").await;
        keeping
            .run_script("undelete ann, hold bob, hold cem, lift cem, hold eve, hold fay")
            .await;
        keeping.run_script(&format!("hold {in_bank}")).await;
        keeping
            .api()
            .ok("UndeleteRealm", json!({ "name": "realms/shop" }))
            .await;
        purging.restart_after(MONTH_HOURS).await;
        for id in &all[..3] {
            purging.wait_for_state(id, "gone").await;
        }
        for id in [&in_shop, &in_bank] {
            purging.wait_for_state(id, "REALM_NOT_FOUND").await;
        }
        let names = ["realms/bank", "ann", "bob", "dan", "fay", "realms/shop"];
        let next = keeping
            .save_state()
            .await
            .restore_excluding(&purging, &names, "purged by another")
            .await;
        assert_eq!(
            next.states(&all).await.join(" "),
            "active held gone active held held gone"
        );
        assert_eq!(next.states(&[&in_shop, &in_bank]).await, ["active", "held"]);
    }
}

#[tokio::test]
async fn a_successor_may_purge_what_was_undeleted_before_its_time() {
    let mut old = LedgerCluster::with_accounts(&["ann"]).await;
    old.run_script("delete ann, undelete ann").await;
    let before = old.save_state().await;
    let (new, _) = before.restore(RestoreChoices::default()).await;
    new.run_script("purge ann").await;
    new.wait_for_ledger().await;
    assert_eq!(
        before.restore(with_relatives(&[(new.id, true)])).await.1.accounts,
        1
    );
}

#[tokio::test]
async fn the_old_cluster_may_purge_what_it_has_undeleted_itself() {
    let all = ["ann", "bob", "cem"];
    let mut old = LedgerCluster::with_accounts(&all).await;
    old.run_script("delete ann, undelete ann, delete bob, delete cem")
        .await;
    let before = old.save_state().await;
    old.run_script("undelete bob").await;
    old.wait_for_ledger().await;
    let (mut new, _) = before.restore(RestoreChoices::default()).await;
    new.run_script("undelete cem").await;
    old.run_script("purge ann, purge bob, purge cem").await;
    let next = new
        .save_state()
        .await
        .restore_excluding(&old, &["cem"], "purged by another")
        .await;
    assert_eq!(next.states(&all).await, ["gone", "gone", "active"]);
}

#[tokio::test]
async fn a_purge_does_not_cover_an_account_whose_merge_a_relative_has_undone() {
    let all = ["a1", "a2", "b1", "b2", "b3", "c1", "c2", "d1", "d2", "d3"];
    let mut a = LedgerCluster::with_accounts(&all).await;
    a.run_script("merge a1 a2, merge b1 b2, merge c1 c2, merge d1 d2")
        .await;
    let before = a.save_state().await;
    let (mut b, _) = before.restore(RestoreChoices::default()).await;
    b.run_script("unmerge a2, unmerge b2, merge b3 b2, unmerge c2, merge c1 c2, unmerge d2, merge d3 d2")
        .await;
    b.wait_for_ledger().await;
    // The legal hold conflicts with the second merge of the account `d2`.
    a.run_script("hold d3, purge a1, purge b1, purge c1, purge d1")
        .await;
    a.wait_for_ledger().await;
    // An account that is purged as a part of its survivor keeps only its pointer to that one.
    for (state, other, b2, c2) in [
        (&b.save_state().await, a.id, "merged", "merged"),
        (&before, b.id, "active", "gone"),
    ] {
        let (c, _) = state.restore(with_relatives(&[(other, true)])).await;
        assert_eq!(
            c.states(&all).await.join(" "),
            format!("gone active gone {b2} active gone {c2} gone active held")
        );
    }
}

#[tokio::test]
async fn a_state_from_before_a_deletion_remembers_its_undoing() {
    let mut a = LedgerCluster::with_accounts(&["ann"]).await;
    let early = a.save_state().await;
    a.run_script("delete ann").await;
    a.wait_for_ledger().await;
    let (b, _) = early.restore(RestoreChoices::default()).await;
    b.run_script("undelete ann").await;
    b.wait_for_ledger().await;
    let (mut c, _) = early.restore(with_relatives(&[(b.id, true)])).await;
    a.run_script("purge ann").await;
    c.save_state()
        .await
        .restore_excluding(&a, &["ann"], "purged by another")
        .await;
}

#[tokio::test]
async fn an_undoing_of_a_merge_that_cannot_be_repeated_needs_a_decision() {
    let mut a = LedgerCluster::with_accounts(&["ann", "bob"]).await;
    a.run_script("merge ann bob").await;
    let (mut b, _) = a.save_state().await.restore(RestoreChoices::default()).await;
    a.run_script("unmerge bob").await;
    b.restart_after(MONTH_HOURS).await;
    b.run_script("hold ann, lift ann").await;
    let next = b
        .save_state()
        .await
        .restore_excluding(&a, &["bob"], "merge is final")
        .await;
    assert_eq!(next.states(&["ann", "bob"]).await, ["active", "merged"]);
}

#[tokio::test]
async fn a_withdrawal_ends_every_earlier_consent_and_no_later_one() {
    let (mut a, cem) = (
        LedgerCluster::with_accounts(&["ann", "bob", "cem"]).await,
        account_name("cem"),
    );
    a.api().set_rule(REALM, "purposes", json!({ "ads": {} })).await;
    let (b, _) = a.save_state().await.restore(RestoreChoices::default()).await;
    for (site, account) in [(&a, ANN), (&a, BOB), (&b, BOB)] {
        site.api().record_consent(account, "ads", "GRANTED").await;
    }
    for account in [ANN, BOB, &cem] {
        b.api().record_consent(account, "ads", "WITHDRAWN").await;
    }
    b.wait_for_ledger().await;
    a.api().record_consent(&cem, "ads", "GRANTED").await;
    let (c, _) = a
        .save_state()
        .await
        .restore(with_relatives(&[(b.id, true)]))
        .await;
    for (account, keys) in [(ANN, 0), (BOB, 0), (&cem, 1)] {
        assert_eq!(c.api().keys(account, "ads").await.len(), keys, "{account}");
    }
}

#[tokio::test]
async fn the_ledgers_that_a_relative_has_repeated_are_needed_too() {
    let before = LedgerCluster::with_accounts(&["bob"]).await.save_state().await;
    let (mut d, _) = before.restore(RestoreChoices::default()).await;
    d.run_script("purge bob").await;
    d.wait_for_ledger().await;
    d.cluster.stop(1).await;
    let (e, _) = before.restore(with_relatives(&[(d.id, true)])).await;
    e.wait_for_ledger().await;
    // The backup location now looks as if `d` had used another one.
    for entry in std::fs::read_dir(d.place.path()).unwrap() {
        let path = entry.unwrap().path();
        if path.to_str().unwrap().ends_with(&d.id.to_string()) {
            std::fs::remove_dir_all(path).unwrap();
        }
    }
    assert_eq!(
        before.distrust_reason(&[]).await,
        Some(LedgerProblem::Undecided(e.id.to_string()))
    );
    let doubt = before.distrust_reason(&[(e.id, true)]).await;
    assert!(
        matches!(&doubt, Some(LedgerProblem::Gaps(why)) if why.contains(&d.id.to_string())),
        "{doubt:?}"
    );
    assert_eq!(before.distrust_reason(&[(e.id, true), (d.id, false)]).await, None);
}

#[tokio::test]
async fn the_first_erasure_of_a_sibling_raises_an_alarm_until_it_is_left_out() {
    let before = LedgerCluster::with_accounts(&["ann"]).await.save_state().await;
    let (b, _) = before.restore(RestoreChoices::default()).await;
    b.wait_for_ledger().await;
    let (mut c, _) = before.restore(RestoreChoices::default()).await;
    b.run_script("purge ann").await;
    b.wait_for_ledger().await;
    let of_c = c.save_state().await;
    c.wait_for_alarm(&format!("--erasures-of {}", b.id)).await;

    let (mut d, _) = of_c.restore(with_relatives(&[(b.id, false)])).await;
    let of_d = d.save_state().await;
    let stages = ledger::stages(&*of_d.state().await.view()).unwrap().value;
    let place = Place::open(d.place.path().to_str().unwrap()).unwrap();
    let news = RelatedLedgerCursors::default()
        .find_cluster_with_missed_erasures(&place, &stages, &Keys::default())
        .await;
    assert_eq!(news.unwrap(), None);
    // The next restore can still correct that decision.
    assert_eq!(of_d.restore(with_relatives(&[(b.id, true)])).await.1.accounts, 1);
}

/// A cluster that has merged each pair, and one that was restored from before that. Also the first
/// one's states before and after the merges.
async fn clusters_around_merges(pairs: &[&str]) -> (LedgerCluster, LedgerCluster, [SavedState; 2]) {
    let mut a = LedgerCluster::with_accounts(pairs).await;
    let early = a.save_state().await;
    for pair in pairs.chunks(2) {
        a.run_script(&format!("merge {} {}", pair[0], pair[1])).await;
    }
    let late = a.save_state().await;
    a.wait_for_ledger().await;
    let (b, _) = early.restore(RestoreChoices::default()).await;
    (a, b, [early, late])
}

#[tokio::test]
async fn an_entry_covers_the_accounts_that_were_merged_where_it_was_written() {
    let all = ["a1", "a2", "b1", "b2", "c1", "c2", "d1", "d2", "e1", "e2"];
    let (a, mut b, states) = clusters_around_merges(&all).await;
    b.run_script("purge a1, delete b1, delete c2, undelete c2, hold d1")
        .await;
    a.run_script("delete c1, hold e1").await;
    a.wait_for_ledger().await;
    b.run_script("delete e2, undelete e2").await;
    b.wait_for_ledger().await;
    let of_b = b.save_state().await;
    for (state, other) in [(&states[0], b.id), (&states[1], b.id), (&of_b, a.id)] {
        let (c, _) = state.restore(with_relatives(&[(other, true)])).await;
        assert_eq!(
            c.states(&all).await.join(" "),
            "gone active pending active pending pending held active held held"
        );
    }
}

#[tokio::test]
async fn the_purge_of_a_merged_account_that_a_relative_keeps_needs_a_decision() {
    let (a, b, [early, _]) = clusters_around_merges(&["ann", "bob"]).await;
    a.run_script("purge ann").await;
    a.wait_for_ledger().await;
    b.run_script("delete bob, undelete bob").await;
    let next = early.restore_excluding(&b, &["bob"], "purged by another").await;
    assert_eq!(next.states(&["ann", "bob"]).await, ["gone", "active"]);
}

#[tokio::test]
async fn keeping_a_survivor_takes_back_no_erasure_that_the_other_account_has_had_by_itself() {
    let all = ["a1", "a2", "b1", "b2"];
    let (a, b, states) = clusters_around_merges(&all).await;
    b.run_script("purge a2, delete b2").await;
    b.wait_for_ledger().await;
    a.run_script("delete a1, delete b1, undelete b1").await;
    a.wait_for_ledger().await;
    for state in states {
        let relatives = [(b.id, true)];
        let (c, _) = state
            .restore(RestoreChoices {
                spared: &["a1"],
                ..with_relatives(&relatives)
            })
            .await;
        assert_eq!(c.states(&all).await.join(" "), "active gone active pending");
    }
}

#[tokio::test]
async fn a_cluster_that_has_separated_a_disputed_merge_purges_only_one_account() {
    let (_a, b, [_, late]) = clusters_around_merges(&["ann", "bob"]).await;
    b.run_script("delete bob, undelete bob").await;
    b.wait_for_ledger().await;
    let (c, _) = late.restore(with_relatives(&[(b.id, true)])).await;
    c.run_script("purge ann").await;
    c.wait_for_ledger().await;
    let (d, _) = late.restore(with_relatives(&[(b.id, true), (c.id, true)])).await;
    for site in [c, d] {
        assert_eq!(site.states(&["ann", "bob"]).await, ["gone", "active"]);
    }
}

#[tokio::test]
async fn an_undeletion_reaches_the_account_that_an_earlier_restore_has_deleted_with_its_survivor() {
    let mut a = LedgerCluster::with_accounts(&["ann", "bob"]).await;
    let early = a.save_state().await;
    a.run_script("merge ann bob, delete ann").await;
    a.wait_for_ledger().await;
    let (mut b, _) = early.restore(RestoreChoices::default()).await;
    a.run_script("undelete ann").await;
    a.wait_for_ledger().await;
    let (c, _) = b
        .save_state()
        .await
        .restore(with_relatives(&[(a.id, true)]))
        .await;
    assert_eq!(c.states(&["ann", "bob"]).await, ["active"; 2]);
}

#[tokio::test]
async fn a_withdrawal_in_a_cluster_without_the_merge_ends_only_that_accounts_key() {
    let mut a = LedgerCluster::with_accounts(&["ann", "bob"]).await;
    a.api().set_rule(REALM, "purposes", json!({ "ads": {} })).await;
    let (b, _) = a.save_state().await.restore(RestoreChoices::default()).await;
    for account in [ANN, BOB] {
        a.api().record_consent(account, "ads", "GRANTED").await;
    }
    a.run_script("merge ann bob").await;
    let late = a.save_state().await;
    b.api().record_consent(BOB, "ads", "WITHDRAWN").await;
    b.wait_for_ledger().await;
    let (c, _) = late.restore(with_relatives(&[(b.id, true)])).await;
    for (account, keys) in [(ANN, 1), (BOB, 0)] {
        assert_eq!(c.api().keys(account, "ads").await.len(), keys, "{account}");
    }
}

#[tokio::test]
async fn a_withdrawal_between_two_merges_ends_what_the_second_merge_has_ended() {
    for grants_again in [true, false] {
        let mut a = LedgerCluster::with_accounts(&["ann", "bob"]).await;
        a.api().set_rule(REALM, "purposes", json!({ "ads": {} })).await;
        a.api().record_consent(ANN, "ads", "GRANTED").await;
        a.api().record_consent(BOB, "ads", "GRANTED").await;
        a.run_script("merge ann bob").await;
        let before = a.save_state().await;
        a.run_script("unmerge bob").await;
        a.api().record_consent(BOB, "ads", "WITHDRAWN").await;
        if grants_again {
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
            let grant = json!({ "name": ANN, "purpose": "ads", "decision": "CONSENT_DECISION_GRANTED", "textVersion": "newer" });
            a.api().ok("RecordConsent", grant).await;
        }
        a.run_script("merge ann bob").await;
        a.wait_for_ledger().await;
        let keys = a.api().keys(ANN, "ads").await;
        assert_eq!(keys.len(), usize::from(grants_again));
        let (b, _) = before.restore(RestoreChoices::default()).await;
        assert_eq!(b.api().keys(ANN, "ads").await, keys);
    }
}
