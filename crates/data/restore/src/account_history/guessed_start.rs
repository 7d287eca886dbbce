//! All guesses about the restrictions that a successor began with.
//!
//! Restores of release 0.5.0 did not store them. Later restores do (`stored_start`), and need these
//! guesses only if that record is damaged or incomplete. The first change of an account in the
//! successor's log then mixes the caller's change with what the restore had re-applied. In doubt,
//! a restriction gets no author, so that sparing an actor cannot lift it.

use holdfast_storage::engine::EngineError;
use holdfast_types::{AccountId, Restriction};

use super::restrictions::RestrictionDiff;
use super::{AccountHistory, Action, GroupState, MergeGroup, SharedRealm};

impl AccountHistory {
    /// The restrictions that a successor's restore may have given the account. `None` if the
    /// successor's log has already changed them.
    pub(super) fn guess_initial_restrictions(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
    ) -> Result<Option<Vec<Restriction>>, EngineError> {
        let restored = |id: &AccountId| self.restrictions_in(&self.restored, realm, id);
        let mut all = restored(id)?;
        for step in self.steps(&realm.value, id)? {
            match step.action {
                Action::Restrict { .. } if step.log == self.log => return Ok(None),
                Action::Restrict { after, .. } => all.extend(after),
                _ => {}
            }
        }
        // The account may also have the restrictions of an account that it was merged with.
        let group = MergeGroup::from_accounts(std::slice::from_ref(id), |id| self.steps(&realm.value, id))?;
        let now = group.final_state(
            &group.initial_state(restored)?,
            &self.starts[..self.log],
            GroupState::apply_step,
        );
        all.extend(now.restrictions(id));
        Ok(Some(all))
    }
}

impl RestrictionDiff<'_> {
    /// Records the steps of a log entry, given that a restore may have re-applied any of the
    /// `guessed` restrictions before it.
    pub(super) fn store_steps_with_guessed_start(&self, guessed: &[Restriction]) -> Result<(), EngineError> {
        let maybe_lifted = self.lifted_codes(guessed);
        // The entry has changed some restriction. If there is only one candidate, the entry made
        // that change, not the restore.
        let is_unambiguous = self.changed_restrictions().count() == 1 && maybe_lifted.is_empty();
        let (mut has_set, mut named) = (false, 0);
        for (new, mut authors) in self.newly_set_restrictions() {
            let names_other_actor = authors.is_empty() && !new.actor.is_empty();
            if names_other_actor || (!is_unambiguous && guessed.contains(new)) {
                authors.clear();
            } else if authors.is_empty() {
                authors = self.authors.to_vec();
            }
            has_set |= !authors.is_empty();
            named += usize::from(!authors.is_empty() && !new.actor.is_empty());
            self.store_set_step(new, authors)?;
        }
        // A request that adds a restriction under its own actor seldom lifts another one, so
        // attribute the lifting to the restore.
        if self.has_merge || named == self.authors.len() {
            return Ok(());
        }
        let lifted = self.lifted_codes(&self.old);
        // The log entry changed restrictions, but no difference is visible. So it lifted a
        // restriction that a restore had re-applied. With several candidates, no lifting is
        // recorded: sparing then brings back too many restrictions, not too few.
        match lifted.is_empty() && !has_set && maybe_lifted.len() == 1 {
            true => self.store_lift_steps(&maybe_lifted),
            false => self.store_lift_steps(&lifted),
        }
    }
}
