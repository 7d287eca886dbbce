//! Estimates the restrictions that accounts had when a successor cluster was restored.
//!
//! Restores of release 0.5.0 did not store them. Later restores do (`stored_start`), and need these
//! guesses only if that record is damaged or incomplete. The first change of an account in the
//! successor's log then mixes the caller's change with what the restore had re-applied. In doubt,
//! a restriction gets no author, so that sparing an actor cannot lift it.

use holdfast_storage::engine::EngineError;
use holdfast_types::{AccountId, Restriction};

use super::restrictions::RestrictionDiff;
use super::{AccountHistory, Action, MergeGroup, MergeGroupState, SharedRealm};

impl AccountHistory {
    /// The restrictions that the account may have had right after the successor cluster was
    /// restored. `None` if the successor's log has already changed them.
    pub(super) fn guess_initial_restrictions(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
    ) -> Result<Option<Vec<Restriction>>, EngineError> {
        let restored = |id: &AccountId| self.restrictions_in_view(&self.restored, realm, id);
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
            MergeGroupState::apply_step,
        );
        all.extend(now.restrictions(id));
        Ok(Some(all))
    }
}

impl RestrictionDiff<'_> {
    /// Records the restriction changes of a log entry when the account's previous restrictions are
    /// uncertain: a restore may have re-applied any of those in `guessed`.
    pub(super) fn record_steps_from_guessed_restrictions(
        &self,
        guessed: &[Restriction],
    ) -> Result<(), EngineError> {
        let maybe_lifted = self.lifted_restriction_codes(guessed);
        // The log entry is known to have changed a restriction. If only one restriction may have
        // changed, the entry made that change, not the restore.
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
            self.record_restriction_imposed(new, authors)?;
        }
        // A request that adds a restriction in its own actor's name seldom removes another one too.
        // So assume that the earlier restore removed any missing restriction.
        if self.has_merge || named == self.authors.len() {
            return Ok(());
        }
        let lifted = self.lifted_restriction_codes(&self.old);
        // If no difference is visible, the log entry must have removed a restriction that a restore
        // had re-applied. With several candidates, record no removal. Excluding (sparing) this
        // entry then brings back too many restrictions rather than too few.
        match lifted.is_empty() && !has_set && maybe_lifted.len() == 1 {
            true => self.record_restrictions_lifted(&maybe_lifted),
            false => self.record_restrictions_lifted(&lifted),
        }
    }
}
