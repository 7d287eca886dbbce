//! Finds the restrictions that a log entry has changed. Its events name only the field, so this
//! compares the account's row before and after the entry. The earlier row is not always known:
//!
//! - A plan is made before the accounts are restored.
//! - A successor's log lacks what its restore has re-applied or spared. `stored_start` has that,
//!   and `guessed_start` estimates it if it was not stored.

use std::collections::BTreeSet;

use holdfast_storage::engine::EngineError;
use holdfast_types::{Account, Millis, Realm, Restriction};

use super::{AccountHistory, Action, Author, SharedRealm, has_restriction_at_least_as_long};

/// The restrictions of one account before and after one log entry.
pub(super) struct RestrictionDiff<'d> {
    history: &'d AccountHistory,
    realm: &'d Realm,
    /// The account after the entry.
    account: &'d Account,
    /// The restrictions before the log entry, except those that are gone only because they expired.
    pub(super) old: Vec<Restriction>,
    /// Whether the account's previous row is known. If it is not, `old` is empty but means nothing.
    is_old_known: bool,
    /// The callers that have changed restrictions in this entry.
    pub(super) authors: &'d [Author],
    time: Millis,
    /// Whether a merge in the same entry has moved restrictions.
    pub(super) has_merge: bool,
}

impl AccountHistory {
    /// Adds a step for each restriction that these authors have set or lifted.
    pub(super) fn diff_and_record_restrictions(
        &self,
        realm: &SharedRealm,
        (before, account): (Option<&Account>, &Account),
        authors: &[Author],
        has_merge: bool,
    ) -> Result<(), EngineError> {
        let Some(last) = authors.last() else { return Ok(()) };
        let mut diff = RestrictionDiff {
            history: self,
            realm: &realm.value,
            account,
            old: before.map_or(Vec::new(), |one| one.restrictions.clone()),
            is_old_known: before.is_some(),
            authors,
            time: last.time,
            has_merge,
        };
        let mut guessed = None;
        if !self.knows_all_initial_restrictions() {
            guessed = self.guess_initial_restrictions(realm, &account.id)?;
        } else if let Some(start) = self.initial_restrictions(&realm.value, &account.id)? {
            diff.diff_against_initial_restrictions(start)?;
        }
        let after = &account.restrictions;
        diff.old
            .retain(|one| one.is_in_force(last.time) || after.contains(one));
        match guessed {
            Some(guessed) => diff.record_steps_from_guessed_restrictions(&guessed),
            None => diff.record_restriction_changes(),
        }
    }
}

impl RestrictionDiff<'_> {
    /// Uses `start`, the restrictions that a successor cluster began with, as the previous
    /// restrictions. A restriction that the successor's restore re-applied is recorded as a step
    /// without an author.
    fn diff_against_initial_restrictions(&mut self, start: Vec<Restriction>) -> Result<(), EngineError> {
        for reapplied in self.changed_restrictions().filter(|one| start.contains(one)) {
            self.add_step(&reapplied.code, Some(reapplied), false, Vec::new())?;
        }
        (self.old, self.is_old_known) = (start, true);
        Ok(())
    }

    fn record_restriction_changes(&self) -> Result<(), EngineError> {
        for (new, own_authors) in self.newly_set_restrictions() {
            match own_authors.is_empty() {
                true => self.record_restriction_imposed(new, self.authors.to_vec())?,
                false => self.record_restriction_imposed(new, own_authors)?,
            }
        }
        match self.has_merge {
            true => Ok(()),
            false => self.record_restrictions_lifted(&self.lifted_restriction_codes(&self.old)),
        }
    }

    /// The restrictions that are new or different after the entry.
    pub(super) fn changed_restrictions(&self) -> impl Iterator<Item = &Restriction> {
        let after = self.account.restrictions.iter();
        after.filter(|new| !self.old.contains(new))
    }

    /// The restrictions that this log entry may have set, each with the entry's authors whose actor
    /// matches the restriction's. A restriction without a matching author is left out if it may
    /// come from a merge or from the restored state.
    pub(super) fn newly_set_restrictions(&self) -> impl Iterator<Item = (&Restriction, Vec<Author>)> {
        self.changed_restrictions().filter_map(|new| {
            let own = Vec::from_iter(self.authors.iter().filter(|by| by.actor == new.actor).cloned());
            let is_restored = !self.is_old_known && new.create_time < self.history.since;
            let is_inherited = own.is_empty() && (self.has_merge || is_restored);
            (!is_inherited).then_some((new, own))
        })
    }

    /// The codes of the restrictions in `earlier` that were still in force, and that the account
    /// lacks after the entry.
    pub(super) fn lifted_restriction_codes(&self, earlier: &[Restriction]) -> BTreeSet<String> {
        let in_force = earlier.iter().filter(|one| one.is_in_force(self.time));
        let is_gone = |code: &String| self.account.restrictions.iter().all(|one| one.code != *code);
        in_force.map(|one| one.code.clone()).filter(is_gone).collect()
    }

    pub(super) fn record_restriction_imposed(
        &self,
        new: &Restriction,
        authors: Vec<Author>,
    ) -> Result<(), EngineError> {
        let mut replaced = self.old.iter().filter(|one| one.code == new.code);
        let is_shorter =
            replaced.any(|one| !has_restriction_at_least_as_long(&self.account.restrictions, one));
        self.add_step(&new.code, Some(new), is_shorter, authors)
    }

    pub(super) fn record_restrictions_lifted(&self, codes: &BTreeSet<String>) -> Result<(), EngineError> {
        let mut codes = codes.iter();
        codes.try_for_each(|code| self.add_step(code, None, true, self.authors.to_vec()))
    }

    fn add_step(
        &self,
        code: &str,
        after: Option<&Restriction>,
        lifts: bool,
        authors: Vec<Author>,
    ) -> Result<(), EngineError> {
        let (code, after) = (code.to_owned(), after.cloned());
        let action = Action::Restrict { code, after, lifts };
        self.history
            .add_step(self.realm, &self.account.id, action, authors)
    }
}
