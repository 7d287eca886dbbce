//! What must be true of a person, and what a restore may change about that.
//!
//! A person has two accounts, and the second can be merged into the first. One client makes all
//! their requests, and repeats each until it has an answer. So only a purge at the end of the
//! grace period happens without the model being told.
//!
//! Long lives use [`Person::judge`]. The stories about privacy use [`Person::judge_erasure`].

use std::collections::BTreeSet;

use super::Violation;

/// The account that survives a merge.
pub const FIRST: usize = 0;
/// The account that is merged.
pub const SECOND: usize = 1;

/// Something that belongs to an account. No name is used twice.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Thing {
    /// A credential, by its id.
    Credential(String),
    /// An item, by its key.
    Item(String),
    /// A purpose key, by its id.
    Key(Vec<u8>),
}

impl Thing {
    fn is_key(&self) -> bool {
        matches!(self, Thing::Key(_))
    }
}

/// How far an account is on its way to erasure.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Stage {
    /// It is in use.
    Active,
    /// Its deletion was requested.
    Pending,
    /// It was purged, or it was created after the restored moment.
    #[default]
    Gone,
}

/// An account. While it is merged, the survivor's stage and hold count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Account {
    /// Its stage.
    pub stage: Stage,
    /// Whether it has a legal hold.
    pub is_held: bool,
    /// What it has. Only the things of an active account can be read.
    pub things: BTreeSet<Thing>,
}

/// A request that has succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Deed {
    /// The account was created, or its deletion was undone.
    Activated,
    /// It got something.
    Added(Thing),
    /// An item was taken, or a credential was revoked.
    Removed(Thing),
    /// The consent was withdrawn.
    Withdrew,
    /// The deletion was requested.
    Deleted {
        /// The purge must not come before this simulated time.
        due_ms: u64,
    },
    /// It was purged at once.
    Purged,
    /// A legal hold was placed or lifted.
    Held(bool),
    /// The accounts were merged or separated.
    Merged(bool),
}

/// What is known about a person.
#[derive(Debug, Clone, Default)]
pub struct Person {
    /// The ids of the accounts.
    pub ids: [String; 2],
    /// The accounts. Things stay with the account that got them, since an undo returns them.
    pub accounts: [Account; 2],
    /// Whether the second account is merged into the first.
    pub is_merged: bool,
    due_ms: [u64; 2],
    has_withdrawn: bool,
    destroyed_keys: BTreeSet<Thing>,
    /// Keys that a merge may have destroyed, so that a restore need not bring them back.
    doubted_keys: BTreeSet<Thing>,
    /// A restore has left open whether a merge or a hold is in effect. The next read decides.
    is_merge_open: bool,
    is_hold_open: [bool; 2],
    /// How many restores have crossed a merge or its undoing.
    forks: u32,
    /// Two clusters disagree on whether the second account shares the fate of the first, and the
    /// ledgers of both count.
    is_second_open: bool,
    /// How many merges were undone.
    separations: u32,
    /// A restore has gone back to before an undoing, and must have repeated it.
    must_be_separate: bool,
}

impl Person {
    /// A person without accounts so far.
    pub fn new(name: &str) -> Self {
        Person {
            ids: ["a", "b"].map(|side| format!("{name}{side}")),
            ..Person::default()
        }
    }

    /// The account that stands for this one.
    pub fn holder(&self, side: usize) -> usize {
        if self.is_merged { FIRST } else { side }
    }

    /// The stage of an account, or of its survivor.
    pub fn stage(&self, side: usize) -> Stage {
        self.accounts[self.holder(side)].stage
    }

    /// What an account has, including that of a merged one.
    pub fn things(&self, side: usize) -> BTreeSet<Thing> {
        let parts = [FIRST, SECOND]
            .into_iter()
            .filter(|part| self.holder(*part) == side);
        parts
            .flat_map(|part| self.accounts[part].things.clone())
            .collect()
    }

    /// Whether the cluster still has to purge one of the accounts by itself.
    pub fn awaits_purge(&self) -> bool {
        let holders = [FIRST, SECOND].map(|side| &self.accounts[self.holder(side)]);
        holders
            .iter()
            .any(|one| one.stage == Stage::Pending && !one.is_held)
    }

    /// Notes a request about one of the accounts.
    pub fn note(&mut self, side: usize, deed: Deed) {
        let account = &mut self.accounts[side];
        match deed {
            Deed::Activated => account.stage = Stage::Active,
            Deed::Added(thing) => drop(account.things.insert(thing)),
            Deed::Removed(thing) => self.remove(|one| *one == thing),
            Deed::Withdrew => {
                let keys: Vec<_> = self.things(side).into_iter().filter(Thing::is_key).collect();
                self.remove(|one| keys.contains(one));
                self.destroyed_keys.extend(keys);
                self.has_withdrawn = true;
            }
            Deed::Deleted { due_ms } => (account.stage, self.due_ms[side]) = (Stage::Pending, due_ms),
            Deed::Purged => *account = Account::default(),
            Deed::Held(is_held) => account.is_held = is_held,
            Deed::Merged(is_merged) => {
                self.is_merged = is_merged;
                self.separations += u32::from(!is_merged);
                self.accounts[SECOND].stage = Stage::Active;
                self.accounts[SECOND].is_held = self.accounts[FIRST].is_held;
                self.doubt_keys();
            }
        }
    }

    fn remove(&mut self, is_chosen: impl Fn(&Thing) -> bool) {
        for account in &mut self.accounts {
            account.things.retain(|thing| !is_chosen(thing));
        }
    }

    /// In a merge, a withdrawal of one account may also end the key of the other.
    fn doubt_keys(&mut self) {
        if self.has_withdrawn {
            let all = self.accounts.iter().flat_map(|account| &account.things);
            self.doubted_keys.extend(all.filter(|one| one.is_key()).cloned());
            self.remove(Thing::is_key);
        }
    }

    /// Goes back to a moment at which the person was `then`. Things are as they were. Erasures,
    /// requests for deletion, their undoing, withdrawals and undone merges stay.
    pub fn restore(&mut self, then: &Person) {
        let end = self.clone();
        self.is_merged = then.is_merged;
        let was_separated = then.is_merged && then.separations != end.separations;
        self.is_merge_open = then.is_merged != end.is_merged || was_separated;
        self.is_second_open = then.forks != end.forks;
        self.forks += u32::from(self.is_merge_open);
        self.is_merge_open |= self.is_second_open;
        self.must_be_separate = was_separated && !self.is_second_open;
        for side in [FIRST, SECOND] {
            let (earlier, later) = (&then.accounts[then.holder(side)], &end.accounts[end.holder(side)]);
            self.accounts[side] = Account {
                stage: if earlier.stage == Stage::Gone {
                    Stage::Gone
                } else {
                    later.stage
                },
                is_held: later.is_held,
                things: &then.accounts[side].things - &(&end.destroyed_keys | &end.doubted_keys),
            };
            self.due_ms[side] = end.due_ms[end.holder(side)];
            self.is_hold_open[side] = self.is_second_open || (self.is_merge_open && !later.is_held);
        }
        // A withdrawal also covers an account that only another cluster has merged in.
        if then.is_merged || self.is_second_open {
            self.doubt_keys();
        }
    }

    /// Compares the model with what was read until `now_ms`, and learns what it could not know.
    ///
    /// # Errors
    /// The first difference.
    pub fn judge(&mut self, read: &[Account; 2], is_merged: bool, now_ms: u64) -> Result<(), Violation> {
        let is_open = std::mem::take(&mut self.is_merge_open);
        if is_merged != self.is_merged && !is_open && read.iter().any(|one| one.stage != Stage::Gone) {
            let message = format!(
                "{} is merged: {is_merged}, against what was acknowledged",
                self.ids[SECOND]
            );
            return Err(Violation::new("nothing lost", message));
        }
        if std::mem::take(&mut self.must_be_separate) && is_merged {
            let message = format!("{} is merged again, although that was undone", self.ids[SECOND]);
            return Err(Violation::new("nothing forgotten", message));
        }
        // After a restore, each account must have its own fate, whether it is merged or not.
        let expected = [FIRST, SECOND].map(|side| if is_open { side } else { self.holder(side) });
        self.is_merged = is_merged;
        if std::mem::take(&mut self.is_second_open) && self.accounts[SECOND].stage != Stage::Gone {
            self.accounts[SECOND].stage = read[self.holder(SECOND)].stage;
            self.due_ms[SECOND] = 0;
        }
        for side in [FIRST, SECOND] {
            let found = &read[self.holder(side)];
            let judged = self.judge_stage(expected[side], found, now_ms);
            self.accounts[side].stage = found.stage;
            let judged = judged.and_then(|()| self.judge_things(side, &read[side]));
            judged.map_err(|(judge, what)| Violation::new(judge, format!("{} {what}", self.ids[side])))?;
        }
        Ok(())
    }

    /// Judges whether an account is gone, and the ids of the keys that it or its survivor has. Only
    /// its own keys are required, so the state may be from before a merge. Nothing is learned.
    ///
    /// # Errors
    /// What is wrong with the account.
    pub fn judge_erasure(&self, side: usize, is_gone: bool, keys: &[&[u8]]) -> Result<(), &'static str> {
        let found: BTreeSet<_> = keys.iter().map(|id| Thing::Key(id.to_vec())).collect();
        let has_lost_key = self.accounts[side].things.difference(&found).any(Thing::is_key);
        match (self.stage(side) == Stage::Gone, is_gone) {
            (true, false) => Err("is back"),
            (false, true) => Err("is purged"),
            // A purge destroys all keys, but does not list them in `destroyed_keys`.
            (true, true) if !found.is_empty() => Err("has a key after its purge"),
            _ if !found.is_disjoint(&self.destroyed_keys) => Err("has a key that was destroyed"),
            (false, false) if has_lost_key => Err("has lost its key"),
            _ => Ok(()),
        }
    }

    fn judge_stage(&mut self, side: usize, found: &Account, now_ms: u64) -> Result<(), Wrong> {
        let account = &mut self.accounts[side];
        if std::mem::take(&mut self.is_hold_open[side]) {
            account.is_held = found.is_held;
        }
        let judge = match (account.stage, found.stage) {
            (Stage::Gone, Stage::Gone) => return Ok(()),
            (Stage::Pending, Stage::Gone) if !account.is_held && now_ms >= self.due_ms[side] => return Ok(()),
            (one, other) if one == other && account.is_held == found.is_held => return Ok(()),
            (Stage::Gone, _) | (Stage::Pending, Stage::Active) => "nothing forgotten",
            _ => "nothing lost",
        };
        let text = |one: &Account| format!("{:?}{}", one.stage, if one.is_held { " and held" } else { "" });
        Err((
            judge,
            format!("must be {}, but is {}", text(account), text(found)),
        ))
    }

    fn judge_things(&mut self, side: usize, found: &Account) -> Result<(), Wrong> {
        if let Some(key) = found.things.intersection(&self.destroyed_keys).next() {
            return Err(("nothing forgotten", format!("has {key:?}, which was withdrawn")));
        }
        if found.stage != Stage::Active {
            return Ok(());
        }
        let expected = self.things(side);
        if let Some(thing) = expected.difference(&found.things).next() {
            return Err(("nothing lost", format!("lacks {thing:?}")));
        }
        for thing in &found.things - &expected {
            if !thing.is_key() {
                return Err((
                    "one history",
                    format!("has {thing:?}, which is not part of this history"),
                ));
            }
            // The cluster chooses the ids of keys.
            self.accounts[side].things.insert(thing);
        }
        Ok(())
    }
}

/// A judge, and what it has found.
type Wrong = (&'static str, String);

#[cfg(test)]
mod tests {
    use super::*;

    fn item(key: &str) -> Thing {
        Thing::Item(key.into())
    }

    /// A person with two active accounts, after these requests about the first.
    fn after(deeds: &[Deed]) -> Person {
        let mut person = Person::new("p");
        person.note(FIRST, Deed::Activated);
        person.note(SECOND, Deed::Activated);
        deeds.iter().for_each(|deed| person.note(FIRST, deed.clone()));
        person
    }

    /// The judge that objects if the first account is read like this at time 10, and the second is
    /// active.
    fn objector(person: &Person, stage: Stage, things: &[Thing]) -> String {
        let mut read = after(&[]).accounts;
        read[FIRST].stage = stage;
        read[FIRST].things.extend(things.iter().cloned());
        let judged = person.clone().judge(&read, false, 10);
        judged.err().map(|wrong| wrong.judge).unwrap_or_default()
    }

    #[test]
    fn a_restore_loses_exactly_the_later_things() {
        let deeds = [Deed::Added(item("early")), Deed::Added(item("late"))];
        let mut person = after(&deeds);
        assert_eq!(objector(&person, Stage::Active, &[item("early")]), "nothing lost");
        person.restore(&after(&deeds[..1]));
        assert_eq!(objector(&person, Stage::Active, &[item("early")]), "");
        assert_eq!(objector(&person, Stage::Active, &[]), "nothing lost");
        assert_eq!(
            objector(&person, Stage::Active, &[item("early"), item("late")]),
            "one history"
        );
    }

    #[test]
    fn a_restore_keeps_purges_deletions_and_withdrawals() {
        let key = [Thing::Key(vec![1])];
        let then = after(&[Deed::Added(key[0].clone())]);
        for (deed, stage) in [
            (Deed::Purged, Stage::Gone),
            (Deed::Deleted { due_ms: 20 }, Stage::Pending),
            (Deed::Withdrew, Stage::Active),
        ] {
            let mut person = then.clone();
            person.note(FIRST, deed);
            person.restore(&then);
            assert_eq!(objector(&person, Stage::Active, &key), "nothing forgotten");
            assert_eq!(objector(&person, stage, &[]), "");
        }
    }

    #[test]
    fn a_purge_covers_an_account_that_was_merged_after_the_restored_moment() {
        let mut person = after(&[Deed::Merged(true), Deed::Purged]);
        person.restore(&after(&[]));
        assert_eq!(objector(&person, Stage::Gone, &[]), "nothing forgotten");
    }

    #[test]
    fn a_restore_brings_back_no_merge_that_was_undone() {
        let mut person = after(&[Deed::Merged(true), Deed::Merged(false)]);
        person.restore(&after(&[Deed::Merged(true)]));
        let read = after(&[]).accounts;
        assert!(person.clone().judge(&read, false, 10).is_ok());
        assert_eq!(
            person.judge(&read, true, 10).unwrap_err().judge,
            "nothing forgotten"
        );
    }

    const KEYS: [&[u8]; 2] = [b"first", b"second"];

    /// Like `after`, but each account begins with its key.
    fn with_keys(deeds: &[Deed]) -> Person {
        let mut person = after(&[]);
        for side in [FIRST, SECOND] {
            person.note(side, Deed::Added(Thing::Key(KEYS[side].to_vec())));
        }
        for deed in deeds {
            person.note(FIRST, deed.clone());
        }
        person
    }

    #[test]
    fn a_merged_account_must_keep_its_own_key() {
        let person = with_keys(&[Deed::Merged(true)]);
        for (side, other) in [(FIRST, SECOND), (SECOND, FIRST)] {
            assert_eq!(person.judge_erasure(side, false, &KEYS), Ok(()));
            assert_eq!(person.judge_erasure(side, false, &[KEYS[side]]), Ok(()));
            assert_eq!(
                person.judge_erasure(side, false, &[KEYS[other]]),
                Err("has lost its key")
            );
            assert_eq!(person.judge_erasure(side, true, &[]), Err("is purged"));
        }
    }

    #[test]
    fn a_purged_account_stays_gone_and_has_no_key() {
        let person = with_keys(&[Deed::Merged(true), Deed::Purged]);
        for side in [FIRST, SECOND] {
            assert_eq!(person.judge_erasure(side, true, &[]), Ok(()));
            assert_eq!(person.judge_erasure(side, false, &[]), Err("is back"));
            assert_eq!(
                person.judge_erasure(side, true, &[KEYS[side]]),
                Err("has a key after its purge")
            );
        }
    }

    #[test]
    fn a_withdrawal_destroys_the_second_key_only_during_a_merge() {
        let apart = with_keys(&[Deed::Withdrew]);
        assert_eq!(apart.judge_erasure(SECOND, false, &[]), Err("has lost its key"));
        let person = with_keys(&[Deed::Merged(true), Deed::Withdrew, Deed::Merged(false)]);
        for side in [FIRST, SECOND] {
            assert_eq!(person.judge_erasure(side, false, &[]), Ok(()));
            assert_eq!(
                person.judge_erasure(side, false, &[KEYS[side]]),
                Err("has a key that was destroyed")
            );
        }
    }

    #[test]
    fn a_purge_waits_for_the_grace_period_and_for_holds() {
        let purged = |deeds: &[Deed]| objector(&after(deeds), Stage::Gone, &[]);
        assert_eq!(purged(&[Deed::Deleted { due_ms: 10 }]), "");
        assert_eq!(purged(&[Deed::Deleted { due_ms: 11 }]), "nothing lost");
        assert_eq!(
            purged(&[Deed::Deleted { due_ms: 10 }, Deed::Held(true)]),
            "nothing lost"
        );
    }
}
