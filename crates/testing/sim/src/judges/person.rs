//! A model of one simulated user's accounts, and of how a restore may change them.
//!
//! A person has two accounts, and the second can be merged into the first. One client makes all
//! their requests, and retries each until it has an answer. So only a purge at the end of the grace
//! period happens without the model being told.
//!
//! Long-life runs (runs with restores) use [`Person::check_reads_and_update_model`]. The privacy
//! workload uses [`Person::check_erasure`].

use std::collections::BTreeSet;

use super::Violation;

/// The index of the account that survives a merge.
pub const FIRST_ACCOUNT: usize = 0;
/// The index of the account that a merge absorbs into the first one.
pub const SECOND_ACCOUNT: usize = 1;

/// A credential, item or purpose key of an account. No name is used twice.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum OwnedRecord {
    /// A credential, by its id.
    Credential(String),
    /// An item, by its key.
    Item(String),
    /// The id of a purpose key (an encryption key tied to a consent).
    Key(Vec<u8>),
}

impl OwnedRecord {
    fn is_purpose_key(&self) -> bool {
        matches!(self, OwnedRecord::Key(_))
    }
}

/// The account's stage of erasure: active, pending deletion, or gone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ErasureStage {
    /// The account is in use.
    Active,
    /// The account's deletion was requested.
    Pending,
    /// The account was purged, or was created after the restored point in time.
    #[default]
    Gone,
}

/// The expected state of one account. While the account is merged into another, the surviving
/// account's erasure stage and legal hold apply to it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Account {
    /// The account's stage of erasure.
    pub stage: ErasureStage,
    /// Whether the account has a legal hold.
    pub is_held: bool,
    /// The account's credentials, items and keys. They can be read only while the account is
    /// active.
    pub things: BTreeSet<OwnedRecord>,
}

/// The effect of a successful request on an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// The account was created, or its deletion was undone.
    Activated,
    /// The account got a credential, an item or a key.
    Added(OwnedRecord),
    /// An item was taken, or a credential was revoked.
    Removed(OwnedRecord),
    /// The person withdrew consent, which destroys the account's purpose keys.
    Withdrew,
    /// The deletion was requested.
    Deleted {
        /// The earliest simulated time at which the account may be purged.
        due_ms: u64,
    },
    /// The account was purged without a grace period.
    Purged,
    /// A legal hold was placed or lifted.
    Held(bool),
    /// The accounts were merged or separated.
    Merged(bool),
}

/// The expected state of a simulated user's two accounts.
#[derive(Debug, Clone, Default)]
pub struct Person {
    /// The ids of the accounts.
    pub ids: [String; 2],
    /// The accounts. Credentials, items and keys stay listed under their original account during a
    /// merge, because undoing the merge returns them to it.
    pub accounts: [Account; 2],
    /// Whether the second account is merged into the first.
    pub is_merged: bool,
    due_ms: [u64; 2],
    has_withdrawn: bool,
    destroyed_keys: BTreeSet<OwnedRecord>,
    /// Purpose keys (encryption keys tied to a consent) that an account merge may have destroyed. A
    /// restore need not bring them back.
    doubted_keys: BTreeSet<OwnedRecord>,
    /// Whether a restore has left it unknown if the accounts are merged. The model then adopts what
    /// the next read shows. `is_hold_open` does the same for each legal hold.
    is_merge_open: bool,
    is_hold_open: [bool; 2],
    /// How many restores went back to a time before a merge, or before a merge was undone.
    forks: u32,
    /// Whether the second account's erasure stage is unknown. This happens when a restore
    /// re-applies the erasures of two clusters that disagree on whether the second account was
    /// erased together with the first.
    is_second_open: bool,
    /// How many merges were undone.
    separations: u32,
    /// Whether the accounts must be unmerged after a restore. This is the case if the restored
    /// state contains a merge that was undone later, because the restore must repeat the undo.
    must_be_separate: bool,
}

impl Person {
    /// Creates a person whose accounts do not exist yet.
    pub fn new(name: &str) -> Self {
        Person {
            ids: ["a", "b"].map(|side| format!("{name}{side}")),
            ..Person::default()
        }
    }

    /// The index of the surviving account if the two accounts are merged. Otherwise the given
    /// account index, `side`.
    pub fn surviving_account_index(&self, side: usize) -> usize {
        if self.is_merged { FIRST_ACCOUNT } else { side }
    }

    /// The erasure stage of an account, or that of the survivor if the account is merged.
    pub fn erasure_stage(&self, side: usize) -> ErasureStage {
        self.accounts[self.surviving_account_index(side)].stage
    }

    /// The credentials, items and keys of an account, including those of an account that was merged
    /// into it.
    pub fn owned_records(&self, side: usize) -> BTreeSet<OwnedRecord> {
        let parts = [FIRST_ACCOUNT, SECOND_ACCOUNT]
            .into_iter()
            .filter(|part| self.surviving_account_index(*part) == side);
        parts
            .flat_map(|part| self.accounts[part].things.clone())
            .collect()
    }

    /// Whether the cluster still has to purge one of the accounts by itself.
    pub fn has_pending_purge(&self) -> bool {
        let holders =
            [FIRST_ACCOUNT, SECOND_ACCOUNT].map(|side| &self.accounts[self.surviving_account_index(side)]);
        holders
            .iter()
            .any(|one| one.stage == ErasureStage::Pending && !one.is_held)
    }

    /// Applies the effect of a successful request to one of the accounts.
    pub fn apply(&mut self, side: usize, deed: Effect) {
        let account = &mut self.accounts[side];
        match deed {
            Effect::Activated => account.stage = ErasureStage::Active,
            Effect::Added(thing) => drop(account.things.insert(thing)),
            Effect::Removed(thing) => self.remove_owned_records(|one| *one == thing),
            Effect::Withdrew => {
                let keys: Vec<_> = self
                    .owned_records(side)
                    .into_iter()
                    .filter(OwnedRecord::is_purpose_key)
                    .collect();
                self.remove_owned_records(|one| keys.contains(one));
                self.destroyed_keys.extend(keys);
                self.has_withdrawn = true;
            }
            Effect::Deleted { due_ms } => {
                (account.stage, self.due_ms[side]) = (ErasureStage::Pending, due_ms)
            }
            Effect::Purged => *account = Account::default(),
            Effect::Held(is_held) => account.is_held = is_held,
            Effect::Merged(is_merged) => {
                self.is_merged = is_merged;
                self.separations += u32::from(!is_merged);
                self.accounts[SECOND_ACCOUNT].stage = ErasureStage::Active;
                self.accounts[SECOND_ACCOUNT].is_held = self.accounts[FIRST_ACCOUNT].is_held;
                self.mark_purpose_keys_maybe_destroyed();
            }
        }
    }

    fn remove_owned_records(&mut self, is_chosen: impl Fn(&OwnedRecord) -> bool) {
        for account in &mut self.accounts {
            account.things.retain(|thing| !is_chosen(thing));
        }
    }

    /// Makes all purpose keys (encryption keys tied to a consent) optional in the model, if consent
    /// was withdrawn. While the accounts are merged, a withdrawal for one account may destroy the
    /// other's key too.
    fn mark_purpose_keys_maybe_destroyed(&mut self) {
        if self.has_withdrawn {
            let all = self.accounts.iter().flat_map(|account| &account.things);
            self.doubted_keys
                .extend(all.filter(|one| one.is_purpose_key()).cloned());
            self.remove_owned_records(OwnedRecord::is_purpose_key);
        }
    }

    /// Models a restore to the earlier state `then`. Credentials, items and keys are reset to that
    /// state. Later erasures, deletions, undeletions, withdrawals of consent and undone merges stay
    /// in effect.
    pub fn restore(&mut self, then: &Person) {
        let end = self.clone();
        self.is_merged = then.is_merged;
        let was_separated = then.is_merged && then.separations != end.separations;
        self.is_merge_open = then.is_merged != end.is_merged || was_separated;
        self.is_second_open = then.forks != end.forks;
        self.forks += u32::from(self.is_merge_open);
        self.is_merge_open |= self.is_second_open;
        self.must_be_separate = was_separated && !self.is_second_open;
        for side in [FIRST_ACCOUNT, SECOND_ACCOUNT] {
            let (earlier, later) = (
                &then.accounts[then.surviving_account_index(side)],
                &end.accounts[end.surviving_account_index(side)],
            );
            self.accounts[side] = Account {
                stage: if earlier.stage == ErasureStage::Gone {
                    ErasureStage::Gone
                } else {
                    later.stage
                },
                is_held: later.is_held,
                things: &then.accounts[side].things - &(&end.destroyed_keys | &end.doubted_keys),
            };
            self.due_ms[side] = end.due_ms[end.surviving_account_index(side)];
            self.is_hold_open[side] = self.is_second_open || (self.is_merge_open && !later.is_held);
        }
        // When a restore re-applies a withdrawal of consent, it may destroy the second account's
        // key too, even if the accounts were merged only in another cluster.
        if then.is_merged || self.is_second_open {
            self.mark_purpose_keys_maybe_destroyed();
        }
    }

    /// Compares the model with the accounts in `read`, which were read no later than `now_ms`.
    /// Updates the model with the facts that it could not predict.
    ///
    /// # Errors
    /// The first difference.
    pub fn check_reads_and_update_model(
        &mut self,
        read: &[Account; 2],
        is_merged: bool,
        now_ms: u64,
    ) -> Result<(), Violation> {
        let is_open = std::mem::take(&mut self.is_merge_open);
        if is_merged != self.is_merged && !is_open && read.iter().any(|one| one.stage != ErasureStage::Gone) {
            let message = format!(
                "{} is merged: {is_merged}, against what was acknowledged",
                self.ids[SECOND_ACCOUNT]
            );
            return Err(Violation::new("nothing lost", message));
        }
        if std::mem::take(&mut self.must_be_separate) && is_merged {
            let message = format!(
                "{} is merged again, although that was undone",
                self.ids[SECOND_ACCOUNT]
            );
            return Err(Violation::new("nothing forgotten", message));
        }
        // If a restore left it unknown whether the accounts are merged, compare each account with
        // its own expected erasure stage, not with the survivor's.
        let expected = [FIRST_ACCOUNT, SECOND_ACCOUNT].map(|side| {
            if is_open {
                side
            } else {
                self.surviving_account_index(side)
            }
        });
        self.is_merged = is_merged;
        if std::mem::take(&mut self.is_second_open)
            && self.accounts[SECOND_ACCOUNT].stage != ErasureStage::Gone
        {
            self.accounts[SECOND_ACCOUNT].stage = read[self.surviving_account_index(SECOND_ACCOUNT)].stage;
            self.due_ms[SECOND_ACCOUNT] = 0;
        }
        for side in [FIRST_ACCOUNT, SECOND_ACCOUNT] {
            let found = &read[self.surviving_account_index(side)];
            let judged = self.check_erasure_stage(expected[side], found, now_ms);
            self.accounts[side].stage = found.stage;
            let judged = judged.and_then(|()| self.check_owned_records(side, &read[side]));
            judged.map_err(|(judge, what)| Violation::new(judge, format!("{} {what}", self.ids[side])))?;
        }
        Ok(())
    }

    /// Checks an observed account against the model, without updating the model. `is_gone` says
    /// whether the account is purged, and `keys` are the IDs of its keys, or those of the account
    /// that it was merged into. Only the account's own keys are required, so the observation may be
    /// from before a merge.
    ///
    /// # Errors
    /// A description of the mismatch.
    pub fn check_erasure(&self, side: usize, is_gone: bool, keys: &[&[u8]]) -> Result<(), &'static str> {
        let found: BTreeSet<_> = keys.iter().map(|id| OwnedRecord::Key(id.to_vec())).collect();
        let has_lost_key = self.accounts[side]
            .things
            .difference(&found)
            .any(OwnedRecord::is_purpose_key);
        match (self.erasure_stage(side) == ErasureStage::Gone, is_gone) {
            (true, false) => Err("is back"),
            (false, true) => Err("is purged"),
            // A purge destroys all keys, but does not list them in `destroyed_keys`.
            (true, true) if !found.is_empty() => Err("has a key after its purge"),
            _ if !found.is_disjoint(&self.destroyed_keys) => Err("has a key that was destroyed"),
            (false, false) if has_lost_key => Err("has lost its key"),
            _ => Ok(()),
        }
    }

    fn check_erasure_stage(&mut self, side: usize, found: &Account, now_ms: u64) -> Result<(), JudgeFinding> {
        let account = &mut self.accounts[side];
        if std::mem::take(&mut self.is_hold_open[side]) {
            account.is_held = found.is_held;
        }
        let judge = match (account.stage, found.stage) {
            (ErasureStage::Gone, ErasureStage::Gone) => return Ok(()),
            (ErasureStage::Pending, ErasureStage::Gone)
                if !account.is_held && now_ms >= self.due_ms[side] =>
            {
                return Ok(());
            }
            (one, other) if one == other && account.is_held == found.is_held => return Ok(()),
            (ErasureStage::Gone, _) | (ErasureStage::Pending, ErasureStage::Active) => "nothing forgotten",
            _ => "nothing lost",
        };
        let text = |one: &Account| format!("{:?}{}", one.stage, if one.is_held { " and held" } else { "" });
        Err((
            judge,
            format!("must be {}, but is {}", text(account), text(found)),
        ))
    }

    fn check_owned_records(&mut self, side: usize, found: &Account) -> Result<(), JudgeFinding> {
        if let Some(key) = found.things.intersection(&self.destroyed_keys).next() {
            return Err(("nothing forgotten", format!("has {key:?}, which was withdrawn")));
        }
        if found.stage != ErasureStage::Active {
            return Ok(());
        }
        let expected = self.owned_records(side);
        if let Some(thing) = expected.difference(&found.things).next() {
            return Err(("nothing lost", format!("lacks {thing:?}")));
        }
        for thing in &found.things - &expected {
            if !thing.is_purpose_key() {
                return Err((
                    "one history",
                    format!("has {thing:?}, which is not part of this history"),
                ));
            }
            // The cluster chooses the ids of keys, so the model learns a new key from the read.
            self.accounts[side].things.insert(thing);
        }
        Ok(())
    }
}

/// The name of a judge, and the violation that it has found.
type JudgeFinding = (&'static str, String);

#[cfg(test)]
mod tests {
    use super::*;

    fn item(key: &str) -> OwnedRecord {
        OwnedRecord::Item(key.into())
    }

    /// A person with two active accounts, after these requests about the first.
    fn person_after(deeds: &[Effect]) -> Person {
        let mut person = Person::new("p");
        person.apply(FIRST_ACCOUNT, Effect::Activated);
        person.apply(SECOND_ACCOUNT, Effect::Activated);
        deeds
            .iter()
            .for_each(|deed| person.apply(FIRST_ACCOUNT, deed.clone()));
        person
    }

    /// The judge that reports a violation if the first account is read like this at time 10, and
    /// the second is active.
    fn objecting_judge(person: &Person, stage: ErasureStage, things: &[OwnedRecord]) -> String {
        let mut read = person_after(&[]).accounts;
        read[FIRST_ACCOUNT].stage = stage;
        read[FIRST_ACCOUNT].things.extend(things.iter().cloned());
        let judged = person.clone().check_reads_and_update_model(&read, false, 10);
        judged.err().map(|wrong| wrong.judge).unwrap_or_default()
    }

    #[test]
    fn a_restore_loses_exactly_the_later_things() {
        let deeds = [Effect::Added(item("early")), Effect::Added(item("late"))];
        let mut person = person_after(&deeds);
        assert_eq!(
            objecting_judge(&person, ErasureStage::Active, &[item("early")]),
            "nothing lost"
        );
        person.restore(&person_after(&deeds[..1]));
        assert_eq!(
            objecting_judge(&person, ErasureStage::Active, &[item("early")]),
            ""
        );
        assert_eq!(
            objecting_judge(&person, ErasureStage::Active, &[]),
            "nothing lost"
        );
        assert_eq!(
            objecting_judge(&person, ErasureStage::Active, &[item("early"), item("late")]),
            "one history"
        );
    }

    #[test]
    fn a_restore_keeps_purges_deletions_and_withdrawals() {
        let key = [OwnedRecord::Key(vec![1])];
        let then = person_after(&[Effect::Added(key[0].clone())]);
        for (deed, stage) in [
            (Effect::Purged, ErasureStage::Gone),
            (Effect::Deleted { due_ms: 20 }, ErasureStage::Pending),
            (Effect::Withdrew, ErasureStage::Active),
        ] {
            let mut person = then.clone();
            person.apply(FIRST_ACCOUNT, deed);
            person.restore(&then);
            assert_eq!(
                objecting_judge(&person, ErasureStage::Active, &key),
                "nothing forgotten"
            );
            assert_eq!(objecting_judge(&person, stage, &[]), "");
        }
    }

    #[test]
    fn a_purge_covers_an_account_that_was_merged_after_the_restored_moment() {
        let mut person = person_after(&[Effect::Merged(true), Effect::Purged]);
        person.restore(&person_after(&[]));
        assert_eq!(
            objecting_judge(&person, ErasureStage::Gone, &[]),
            "nothing forgotten"
        );
    }

    #[test]
    fn a_restore_brings_back_no_merge_that_was_undone() {
        let mut person = person_after(&[Effect::Merged(true), Effect::Merged(false)]);
        person.restore(&person_after(&[Effect::Merged(true)]));
        let read = person_after(&[]).accounts;
        assert!(
            person
                .clone()
                .check_reads_and_update_model(&read, false, 10)
                .is_ok()
        );
        assert_eq!(
            person
                .check_reads_and_update_model(&read, true, 10)
                .unwrap_err()
                .judge,
            "nothing forgotten"
        );
    }

    const KEYS: [&[u8]; 2] = [b"first", b"second"];

    /// Like `person_after`, but each account begins with its key.
    fn person_with_keys(deeds: &[Effect]) -> Person {
        let mut person = person_after(&[]);
        for side in [FIRST_ACCOUNT, SECOND_ACCOUNT] {
            person.apply(side, Effect::Added(OwnedRecord::Key(KEYS[side].to_vec())));
        }
        for deed in deeds {
            person.apply(FIRST_ACCOUNT, deed.clone());
        }
        person
    }

    #[test]
    fn a_merged_account_must_keep_its_own_key() {
        let person = person_with_keys(&[Effect::Merged(true)]);
        for (side, other) in [(FIRST_ACCOUNT, SECOND_ACCOUNT), (SECOND_ACCOUNT, FIRST_ACCOUNT)] {
            assert_eq!(person.check_erasure(side, false, &KEYS), Ok(()));
            assert_eq!(person.check_erasure(side, false, &[KEYS[side]]), Ok(()));
            assert_eq!(
                person.check_erasure(side, false, &[KEYS[other]]),
                Err("has lost its key")
            );
            assert_eq!(person.check_erasure(side, true, &[]), Err("is purged"));
        }
    }

    #[test]
    fn a_purged_account_stays_gone_and_has_no_key() {
        let person = person_with_keys(&[Effect::Merged(true), Effect::Purged]);
        for side in [FIRST_ACCOUNT, SECOND_ACCOUNT] {
            assert_eq!(person.check_erasure(side, true, &[]), Ok(()));
            assert_eq!(person.check_erasure(side, false, &[]), Err("is back"));
            assert_eq!(
                person.check_erasure(side, true, &[KEYS[side]]),
                Err("has a key after its purge")
            );
        }
    }

    #[test]
    fn a_withdrawal_destroys_the_second_key_only_during_a_merge() {
        let apart = person_with_keys(&[Effect::Withdrew]);
        assert_eq!(
            apart.check_erasure(SECOND_ACCOUNT, false, &[]),
            Err("has lost its key")
        );
        let person = person_with_keys(&[Effect::Merged(true), Effect::Withdrew, Effect::Merged(false)]);
        for side in [FIRST_ACCOUNT, SECOND_ACCOUNT] {
            assert_eq!(person.check_erasure(side, false, &[]), Ok(()));
            assert_eq!(
                person.check_erasure(side, false, &[KEYS[side]]),
                Err("has a key that was destroyed")
            );
        }
    }

    #[test]
    fn a_purge_waits_for_the_grace_period_and_for_holds() {
        let purged = |deeds: &[Effect]| objecting_judge(&person_after(deeds), ErasureStage::Gone, &[]);
        assert_eq!(purged(&[Effect::Deleted { due_ms: 10 }]), "");
        assert_eq!(purged(&[Effect::Deleted { due_ms: 11 }]), "nothing lost");
        assert_eq!(
            purged(&[Effect::Deleted { due_ms: 10 }, Effect::Held(true)]),
            "nothing lost"
        );
    }
}
