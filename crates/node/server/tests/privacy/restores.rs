//! What a restore re-applies from the erasure ledgers, and what an operator can exclude.

use holdfast_backup::{Keys, LedgerProblem};
use holdfast_keys::Keyring;
use holdfast_machine::Body;
use holdfast_restore::losses;
use holdfast_storage::schema::{ledger, visit};
use holdfast_types::Millis;
use serde_json::json;

use super::site::{LedgerCluster, RestoreChoices};
use super::{ANN, BOB, REALM};
use crate::common::new_uuid;

/// The number of hours after which a grace period is over.
pub(super) const MONTH_HOURS: u64 = 31 * 24;

impl LedgerCluster {
    /// Creates a realm, and returns the name of its only account.
    pub(super) async fn create_realm(&self, id: &str) -> String {
        let name = format!("realms/{id}");
        self.api()
            .ok("CreateRealm", json!({ "realm": { "name": name } }))
            .await;
        self.api().account(&name, "ann").await
    }

    pub(super) async fn delete_realm(&self, id: &str) {
        let request = json!({ "name": format!("realms/{id}"), "confirm": id, "grace": "86400s" });
        self.api().ok("DeleteRealm", request).await;
    }
}

#[tokio::test]
async fn deletions_their_undoing_and_holds_are_repeated() {
    let all = ["ann", "bob", "cem", "dan", "eve"];
    let mut old = LedgerCluster::with_accounts(&all).await;
    let (closed, reopened) = (
        old.create_realm("closed").await,
        old.create_realm("reopened").await,
    );
    old.delete_realm("reopened").await;
    old.run_script("delete bob, delete cem, hold dan, delete dan")
        .await;
    let before = old.save_state().await;
    old.run_script("delete ann, undelete bob, hold cem, lift dan, delete eve, undelete eve")
        .await;
    old.delete_realm("closed").await;
    old.api()
        .ok("UndeleteRealm", json!({ "name": "realms/reopened" }))
        .await;
    old.wait_for_ledger().await;

    let (mut new, repeated) = before.restore(RestoreChoices::default()).await;
    assert_eq!(
        (repeated.deletions, repeated.undeletions, repeated.holds),
        (2, 2, 2)
    );
    assert_eq!(
        new.states(&all).await,
        ["pending", "active", "held", "pending", "active"]
    );
    assert_eq!(
        new.states(&[&closed, &reopened]).await,
        ["REALM_DELETED", "active"]
    );
    let deadline = old.get("ann").await["purgeTime"].take();
    assert!(deadline.is_string() && new.get("ann").await["purgeTime"] == deadline);

    new.restart_after(MONTH_HOURS).await;
    new.wait_for_state("ann", "gone").await;
    new.wait_for_state("dan", "gone").await;
    new.wait_for_state(&closed, "REALM_NOT_FOUND").await;
    assert_eq!(
        new.states(&["bob", "cem", &reopened]).await,
        ["active", "held", "active"]
    );
    let case = new.get("cem").await["legalHolds"][0]["caseReference"].take();
    assert!(
        case.as_str().unwrap().starts_with("restored-"),
        "the ledger has no text"
    );
    new.run_script("lift cem").await;
    new.wait_for_state("cem", "gone").await;
}

#[tokio::test]
async fn deletions_and_holds_follow_the_person_through_merges() {
    let all = ["a1", "a2", "b1", "b2", "c1", "c2", "d1", "d2", "e1", "e2"];
    let mut old = LedgerCluster::with_accounts(&all).await;
    old.run_script("merge b1 b2, merge c1 c2, hold c1, merge d1 d2, delete d1")
        .await;
    let before = old.save_state().await;
    old.run_script("merge a1 a2, delete a1, unmerge b2, delete b1, lift c1, unmerge c2, delete c2")
        .await;
    old.run_script("unmerge d2, merge e1 e2, hold e1").await;
    old.wait_for_ledger().await;
    let (new, _) = before.restore(RestoreChoices::default()).await;
    let expected = "pending pending pending active active pending pending active held held";
    assert_eq!(new.states(&all).await.join(" "), expected);
}

#[tokio::test]
async fn a_merge_that_was_undone_does_not_come_back() {
    let all = ["ann", "eve", "bob", "rob"];
    let mut old = LedgerCluster::with_accounts(&all).await;
    old.run_script("merge ann eve, merge bob rob").await;
    let before = old.save_state().await;
    old.run_script("unmerge eve, unmerge rob, merge bob rob").await;
    old.wait_for_ledger().await;
    let (new, repeated) = before.restore(RestoreChoices::default()).await;
    assert_eq!(new.states(&all).await, ["active"; 4]);
    assert_eq!(repeated.separated, 2);
}

#[tokio::test]
async fn what_is_spared_stays() {
    let mut old = LedgerCluster::with_accounts(&["ann", "bob", "cem", "dan"]).await;
    let in_shop = old.create_realm("shop").await;
    old.delete_realm("shop").await;
    old.run_script("delete ann, delete bob").await;
    let before = old.save_state().await;
    old.restart_after(MONTH_HOURS).await;
    for (id, state) in [("ann", "gone"), ("bob", "gone"), (&in_shop, "REALM_NOT_FOUND")] {
        old.wait_for_state(id, state).await;
    }
    old.run_script("delete cem").await;
    old.wait_for_ledger().await;
    old.cluster.stop(1).await;
    let sparing = |spared| RestoreChoices {
        spared,
        hours: MONTH_HOURS,
        ..RestoreChoices::default()
    };
    for (name, why) in [
        (&["dan"], "is not deleted"),
        (&["nobody"], "does not exist"),
        (&["realms/shop/accounts/ann"], "spare the realm"),
    ] {
        let refusal = before.try_restore(sparing(name)).await.err().unwrap();
        assert!(refusal.contains(why), "{refusal}");
    }

    let (mut new, repeated) = before.restore(sparing(&["ann", "cem", "realms/shop"])).await;
    let (all, expected) = (
        ["ann", "bob", "cem", &in_shop],
        ["active", "gone", "active", "active"],
    );
    assert_eq!(new.states(&all).await, expected);
    assert_eq!(repeated.due, 0);
    new.wait_for_ledger().await;
    // The exclusion outlasts the next restore, whichever cluster's state that restore begins with.
    let relatives = &[(old.id, true), (new.id, true)];
    for state in [new.save_state().await, before] {
        let (mut next, _) = state
            .restore(RestoreChoices {
                relatives,
                hours: MONTH_HOURS,
                ..RestoreChoices::default()
            })
            .await;
        assert_eq!(next.states(&all).await, expected);
        next.cluster.stop(1).await;
    }
}

#[tokio::test]
async fn a_wrong_rule_does_not_delete_a_spared_account_again() {
    let mut old = LedgerCluster::with_accounts(&["ann", "bob"]).await;
    let rules = json!({ "inactiveAccounts": "172800s", "accountsPerDayMax": 10 });
    old.api().set_rule(REALM, "retention", rules).await;
    let before = old.save_state().await;
    old.run_script("delete bob").await;
    old.restart_after(72).await;
    old.wait_for_state("ann", "pending").await;
    old.wait_for_ledger().await;
    let (state, later) = (
        before.state().await,
        before.later_erasures(&[], &Keys::default()).await,
    );
    let listed = losses(&state.view(), &later).unwrap();
    assert_eq!(
        (listed.len(), listed[ANN].is_by_rule, listed[BOB].is_by_rule),
        (2, true, false)
    );

    let (new, _) = before
        .restore(RestoreChoices {
            spared: &["ann"],
            hours: 72,
            ..RestoreChoices::default()
        })
        .await;
    let due = new
        .api()
        .ok("ListRetentionEffects", json!({ "parent": REALM }))
        .await;
    assert!(due["effects"][0].is_null(), "{due}");
    assert_eq!(new.states(&["ann", "bob"]).await, ["active", "pending"]);
}

#[tokio::test]
async fn a_pause_leaves_time_to_undo_what_is_due() {
    let mut old = LedgerCluster::with_accounts(&["ann", "bob", "idle"]).await;
    let in_shop = old.create_realm("shop").await;
    let rules = json!({ "inactiveAccounts": "864000s", "accountsPerDayMax": 10 });
    old.api().set_rule(REALM, "retention", rules).await;
    old.delete_realm("shop").await;
    old.run_script("delete ann, delete bob").await;
    let choices = RestoreChoices {
        hours: MONTH_HOURS,
        pause_hours: 24,
        ..RestoreChoices::default()
    };
    let (mut new, repeated) = old.save_state().await.restore(choices).await;
    assert_eq!((repeated.postponed, repeated.due), (3, 0));
    new.run_script("undelete ann").await;
    // An erasure compaction takes several rounds of the leader's background tasks.
    new.api().compact_erasures().await;
    new.api()
        .ok("UndeleteRealm", json!({ "name": "realms/shop" }))
        .await;
    assert_eq!(new.states(&["bob", "idle"]).await, ["pending", "active"]);

    new.restart_after(25).await;
    new.wait_for_state("bob", "gone").await;
    new.wait_for_state("idle", "pending").await;
    assert_eq!(new.states(&["ann", &in_shop]).await, ["active", "active"]);
}

#[tokio::test]
async fn the_ledgers_of_siblings_and_ancestors_need_a_decision() {
    let all = ["ann", "bob", "cem", "dan"];
    let mut a = LedgerCluster::with_accounts(&all).await;
    let of_a = a.save_state().await;
    a.run_script("purge dan").await;
    a.wait_for_ledger().await;
    let (mut b, _) = of_a.restore(RestoreChoices::default()).await;
    let (c, _) = of_a.restore(RestoreChoices::default()).await;
    c.wait_for_ledger().await;
    assert_eq!(b.save_state().await.distrust_reason(&[]).await, None);
    c.run_script("purge ann, delete cem, undelete cem").await;
    c.wait_for_ledger().await;
    b.run_script("delete cem").await;
    let of_b = b.save_state().await;
    let undecided = |site: &LedgerCluster| Some(LedgerProblem::Undecided(site.id.to_string()));
    assert_eq!(of_b.distrust_reason(&[]).await, undecided(&c));
    assert_eq!(of_b.distrust_reason(&[(c.id, false)]).await, None);
    let stranger = new_uuid();
    assert_eq!(
        of_b.distrust_reason(&[(stranger, true)]).await,
        Some(LedgerProblem::Unrelated(stranger.to_string()))
    );
    a.run_script("purge bob").await;
    a.wait_for_ledger().await;
    assert_eq!(of_b.distrust_reason(&[(c.id, true)]).await, undecided(&a));

    let relatives = &[(a.id, true), (c.id, true)];
    let (mut d, _) = of_b
        .restore(RestoreChoices {
            relatives,
            ..RestoreChoices::default()
        })
        .await;
    assert_eq!(d.states(&all).await, ["gone", "gone", "pending", "gone"]);
    assert_eq!(d.save_state().await.distrust_reason(&[]).await, None);
    std::fs::remove_file(c.ledger().join("end.json")).unwrap();
    assert_eq!(of_b.distrust_reason(&[(a.id, true)]).await, undecided(&c));
}

#[tokio::test]
async fn requests_from_before_the_upgrade_enter_the_ledger_once() {
    let mut site = LedgerCluster::with_accounts(&["ann", "bob", "cem"]).await;
    site.create_realm("shop").await;
    site.delete_realm("shop").await;
    site.run_script("delete ann, hold bob").await;
    let mut state = site.save_state().await.state().await;
    let mut progress = visit::read(&*state.view()).unwrap();
    progress.value.has_requests = false;
    state
        .apply(Body::Mutate(progress.mutation()), Millis(0))
        .await
        .unwrap();
    assert_eq!(ledger::last(&*state.view()).unwrap(), 3);
    // The second visit adds nothing.
    for _ in 0..2 {
        while let Some((step, _)) = visit::step(&*state.view(), &Keyring::default(), Millis(0), None).unwrap()
        {
            state.apply(Body::Mutate(step), Millis(0)).await.unwrap();
        }
        assert_eq!(ledger::last(&*state.view()).unwrap(), 6);
    }
    let erasure = |number| ledger::entry(&*state.view(), number).unwrap().unwrap().erasure;
    assert!((1..=3).all(|original| (4..=6).any(|added| erasure(added) == erasure(original))));
}

#[tokio::test]
async fn an_earlier_hold_covers_an_account_that_was_merged_in_later() {
    let mut old = LedgerCluster::with_accounts(&["ann", "bob"]).await;
    old.run_script("hold ann").await;
    let before = old.save_state().await;
    old.run_script("merge ann bob, delete ann").await;
    old.wait_for_ledger().await;
    let (new, repeated) = before
        .restore(RestoreChoices {
            hours: MONTH_HOURS,
            ..RestoreChoices::default()
        })
        .await;
    assert_eq!((repeated.due, repeated.unmerged[BOB].as_str()), (0, ANN));
    assert_eq!(new.states(&["ann", "bob"]).await, ["held", "held"]);
}

#[tokio::test]
async fn the_old_clusters_purge_of_a_spared_account_needs_a_decision() {
    let mut old = LedgerCluster::with_accounts(&["ann", "bob"]).await;
    old.run_script("delete ann, delete bob").await;
    let (mut new, _) = old
        .save_state()
        .await
        .restore(RestoreChoices {
            spared: &["ann", "bob"],
            ..RestoreChoices::default()
        })
        .await;
    let state = new.save_state().await;
    new.run_script("purge bob").await;
    new.wait_for_ledger().await;
    old.restart_after(MONTH_HOURS).await;
    old.wait_for_state("ann", "gone").await;
    old.wait_for_ledger().await;
    let relatives = &[(old.id, true)];
    let sparing = |spared| RestoreChoices {
        relatives,
        spared,
        hours: MONTH_HOURS,
        pause_hours: 0,
    };
    let refusal = state.try_restore(sparing(&[])).await.err().unwrap();
    assert!(refusal.contains("purged by another"), "{refusal}");
    let (next, _) = state.restore(sparing(&["ann"])).await;
    assert_eq!(next.states(&["ann", "bob"]).await, ["active", "gone"]);
}

#[tokio::test]
async fn a_sparing_in_a_relative_outlasts_the_restore_that_has_read_it() {
    let mut old = LedgerCluster::with_accounts(&["ann"]).await;
    old.run_script("delete ann").await;
    let before = old.save_state().await;
    let (sparing, _) = before
        .restore(RestoreChoices {
            spared: &["ann"],
            ..RestoreChoices::default()
        })
        .await;
    sparing.wait_for_ledger().await;
    let (mut next, _) = before
        .restore(RestoreChoices {
            relatives: &[(sparing.id, true)],
            ..RestoreChoices::default()
        })
        .await;
    let state = next.save_state().await;
    old.restart_after(MONTH_HOURS).await;
    old.wait_for_state("ann", "gone").await;
    old.wait_for_ledger().await;
    let choices = RestoreChoices {
        relatives: &[(old.id, true)],
        hours: MONTH_HOURS,
        ..RestoreChoices::default()
    };
    let refusal = state.try_restore(choices).await.err().unwrap();
    assert!(refusal.contains("purged by another"), "{refusal}");
}

#[tokio::test]
async fn nobody_is_purged_with_another_person_from_whom_they_cannot_be_separated() {
    let mut old = LedgerCluster::with_accounts(&["ann", "bob"]).await;
    old.run_script("merge ann bob").await;
    let (other, _) = old.save_state().await.restore(RestoreChoices::default()).await;
    other.run_script("unmerge bob, purge ann").await;
    other.wait_for_ledger().await;
    old.restart_after(MONTH_HOURS).await;
    old.run_script("hold ann, lift ann").await;
    let (state, relatives) = (old.save_state().await, &[(other.id, true)]);
    let sparing = |spared| RestoreChoices {
        relatives,
        spared,
        hours: MONTH_HOURS,
        pause_hours: 0,
    };
    let refusal = state.try_restore(sparing(&["bob"])).await.err().unwrap();
    assert!(refusal.contains("spare ann"), "{refusal}");
    let (next, _) = state.restore(sparing(&["ann", "bob"])).await;
    assert_eq!(next.states(&["ann"]).await, ["active"]);
}

#[tokio::test]
async fn unique_keys_follow_the_purges_and_separations_that_a_restore_repeats() {
    let mut old = LedgerCluster::with_accounts(&["ann", "bob"]).await;
    old.api()
        .set_rule(REALM, "collections", json!({ "keys": { "uniqueKeys": true } }))
        .await;
    old.api().put(ANN, "keys/a", 1).await;
    old.api().put(BOB, "keys/b", 2).await;
    old.api()
        .ok("MergeAccounts", json!({ "name": ANN, "mergedAccount": BOB }))
        .await;
    let before = old.save_state().await;
    old.api().ok("UndoMerge", json!({ "name": BOB })).await;
    old.run_script("purge ann").await;
    old.wait_for_ledger().await;

    let (new, _) = before.restore(RestoreChoices::default()).await;
    assert_eq!(new.api().look_up(REALM, "keys/b").await, "bob=2");
    assert_eq!(new.api().look_up(REALM, "keys/a").await, "ITEM_NOT_FOUND");
    new.api().put(BOB, "keys/a", 3).await;
}
