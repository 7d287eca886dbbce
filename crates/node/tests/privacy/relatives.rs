//! Restores in a family of clusters that have run at the same time, and disagree.

use holdfast_backup::{Doubt, Keys, Place, Predecessors};
use holdfast_storage::schema::ledger;
use serde_json::json;
use uuid::Uuid;

use super::restores::MONTH;
use super::site::{Choices, Saved, Site, name};
use super::{ANN, BOB, REALM};

fn with(relatives: &[(Uuid, bool)]) -> Choices<'_> {
    Choices {
        relatives,
        ..Choices::default()
    }
}

impl Saved {
    /// Checks that a restore with the erasures of `other` refuses exactly these sorted names, and
    /// then spares them.
    async fn must_spare(&self, other: &Site, names: &[&str], why: &str) -> Site {
        other.record().await;
        let relatives = &[(other.id, true)];
        let sparing = |spared| Choices {
            spared,
            hours: MONTH,
            ..with(relatives)
        };
        let refusal = self.try_restore(sparing(&[])).await.err().unwrap();
        let refused = refusal.lines().map(|line| line.split(' ').next().unwrap());
        assert!(refused.eq(names.iter().map(|id| name(id))), "{refusal}");
        assert!(refusal.lines().all(|line| line.contains(why)), "{refusal}");
        self.restore(sparing(names)).await.0
    }
}

#[tokio::test]
async fn a_purge_of_what_another_cluster_keeps_needs_a_decision() {
    for old_one_keeps in [false, true] {
        let all = ["ann", "bob", "cem", "dan", "eve", "fay", "gus"];
        let mut purging = Site::with(&all).await;
        let (in_shop, in_bank) = (purging.realm("shop").await, purging.realm("bank").await);
        purging.delete_realm("shop").await;
        purging.act("delete ann, delete bob, delete cem").await;
        let (mut keeping, _) = purging.copy().await.restore(Choices::default()).await;
        if old_one_keeps {
            std::mem::swap(&mut keeping, &mut purging);
        }
        purging
            .act("merge dan eve, purge dan, purge fay, delete gus, undelete gus, purge gus")
            .await;
        purging.delete_realm("bank").await;
        keeping
            .act("undelete ann, hold bob, hold cem, lift cem, hold eve, hold fay")
            .await;
        keeping.act(&format!("hold {in_bank}")).await;
        keeping
            .api()
            .ok("UndeleteRealm", json!({ "name": "realms/shop" }))
            .await;
        purging.restart_after(MONTH).await;
        for id in &all[..3] {
            purging.becomes(id, "gone").await;
        }
        for id in [&in_shop, &in_bank] {
            purging.becomes(id, "REALM_NOT_FOUND").await;
        }
        let names = ["realms/bank", "ann", "bob", "dan", "fay", "realms/shop"];
        let next = keeping
            .copy()
            .await
            .must_spare(&purging, &names, "purged by another")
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
    let mut old = Site::with(&["ann"]).await;
    old.act("delete ann, undelete ann").await;
    let before = old.copy().await;
    let (new, _) = before.restore(Choices::default()).await;
    new.act("purge ann").await;
    new.record().await;
    assert_eq!(before.restore(with(&[(new.id, true)])).await.1.accounts, 1);
}

#[tokio::test]
async fn a_state_from_before_a_deletion_remembers_its_undoing() {
    let mut a = Site::with(&["ann"]).await;
    let early = a.copy().await;
    a.act("delete ann").await;
    a.record().await;
    let (b, _) = early.restore(Choices::default()).await;
    b.act("undelete ann").await;
    b.record().await;
    let (mut c, _) = early.restore(with(&[(b.id, true)])).await;
    a.act("purge ann").await;
    c.copy().await.must_spare(&a, &["ann"], "purged by another").await;
}

#[tokio::test]
async fn an_undoing_of_a_merge_that_cannot_be_repeated_needs_a_decision() {
    let mut a = Site::with(&["ann", "bob"]).await;
    a.act("merge ann bob").await;
    let (mut b, _) = a.copy().await.restore(Choices::default()).await;
    a.act("unmerge bob").await;
    b.restart_after(MONTH).await;
    b.act("hold ann, lift ann").await;
    let next = b.copy().await.must_spare(&a, &["bob"], "merge is final").await;
    assert_eq!(next.states(&["ann", "bob"]).await, ["active", "merged"]);
}

#[tokio::test]
async fn a_withdrawal_ends_every_earlier_consent_and_no_later_one() {
    let (mut a, cem) = (Site::with(&["ann", "bob", "cem"]).await, name("cem"));
    a.api().set_rule(REALM, "purposes", json!({ "ads": {} })).await;
    let (b, _) = a.copy().await.restore(Choices::default()).await;
    for (site, account) in [(&a, ANN), (&a, BOB), (&b, BOB)] {
        site.api().decide(account, "ads", "GRANTED").await;
    }
    for account in [ANN, BOB, &cem] {
        b.api().decide(account, "ads", "WITHDRAWN").await;
    }
    b.record().await;
    a.api().decide(&cem, "ads", "GRANTED").await;
    let (c, _) = a.copy().await.restore(with(&[(b.id, true)])).await;
    for (account, keys) in [(ANN, 0), (BOB, 0), (&cem, 1)] {
        assert_eq!(c.api().keys(account, "ads").await.len(), keys, "{account}");
    }
}

#[tokio::test]
async fn the_ledgers_that_a_relative_has_repeated_are_needed_too() {
    let before = Site::with(&["bob"]).await.copy().await;
    let (mut d, _) = before.restore(Choices::default()).await;
    d.act("purge bob").await;
    d.record().await;
    d.cluster.stop(1).await;
    let (e, _) = before.restore(with(&[(d.id, true)])).await;
    e.record().await;
    // The place now looks as if `d` had used another one.
    for entry in std::fs::read_dir(d.place.path()).unwrap() {
        let path = entry.unwrap().path();
        if path.to_str().unwrap().ends_with(&d.id.to_string()) {
            std::fs::remove_dir_all(path).unwrap();
        }
    }
    assert_eq!(before.doubt(&[]).await, Some(Doubt::Undecided(e.id.to_string())));
    let doubt = before.doubt(&[(e.id, true)]).await;
    assert!(
        matches!(&doubt, Some(Doubt::Gaps(why)) if why.contains(&d.id.to_string())),
        "{doubt:?}"
    );
    assert_eq!(before.doubt(&[(e.id, true), (d.id, false)]).await, None);
}

#[tokio::test]
async fn the_first_erasure_of_a_sibling_raises_an_alarm_until_it_is_left_out() {
    let before = Site::with(&["ann"]).await.copy().await;
    let (b, _) = before.restore(Choices::default()).await;
    b.record().await;
    let (mut c, _) = before.restore(Choices::default()).await;
    b.act("purge ann").await;
    b.record().await;
    let of_c = c.copy().await;
    c.warns(&format!("--erasures-of {}", b.id)).await;

    let (mut d, _) = of_c.restore(with(&[(b.id, false)])).await;
    let of_d = d.copy().await;
    let stages = ledger::stages(&*of_d.state().await.view()).unwrap().value;
    let place = Place::open(d.place.path().to_str().unwrap()).unwrap();
    let news = Predecessors::default()
        .with_news(&place, &stages, &Keys::default())
        .await;
    assert_eq!(news.unwrap(), None);
    // The next restore can still correct that decision.
    assert_eq!(of_d.restore(with(&[(b.id, true)])).await.1.accounts, 1);
}

#[tokio::test]
async fn an_undeletion_in_a_relative_takes_no_merged_account_out_of_its_persons_deletion() {
    let mut a = Site::with(&["ann", "bob"]).await;
    let early = a.copy().await;
    a.act("merge ann bob").await;
    let late = a.copy().await;
    let (b, _) = early.restore(Choices::default()).await;
    b.act("delete bob, undelete bob").await;
    b.record().await;
    let (mut c, _) = late.restore(with(&[(b.id, true)])).await;
    let before = c.copy().await;
    c.act("delete ann").await;
    c.record().await;
    let (d, _) = before.restore(Choices::default()).await;
    assert_eq!(d.states(&["bob"]).await, ["merged"]);
}

#[tokio::test]
async fn a_withdrawal_between_two_merges_ends_what_the_second_merge_has_ended() {
    for grants_again in [true, false] {
        let mut a = Site::with(&["ann", "bob"]).await;
        a.api().set_rule(REALM, "purposes", json!({ "ads": {} })).await;
        a.api().decide(ANN, "ads", "GRANTED").await;
        a.act("merge ann bob").await;
        let before = a.copy().await;
        a.act("unmerge bob").await;
        a.api().decide(BOB, "ads", "WITHDRAWN").await;
        if grants_again {
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
            let grant = json!({ "name": ANN, "purpose": "ads", "decision": "CONSENT_DECISION_GRANTED", "textVersion": "newer" });
            a.api().ok("RecordConsent", grant).await;
        }
        a.act("merge ann bob").await;
        a.record().await;
        let keys = a.api().keys(ANN, "ads").await;
        assert_eq!(keys.len(), usize::from(grants_again));
        let (b, _) = before.restore(Choices::default()).await;
        assert_eq!(b.api().keys(ANN, "ads").await, keys);
    }
}
