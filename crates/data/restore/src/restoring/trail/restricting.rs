//! Finds the restrictions that a log entry has changed. Its events name only the field, so this
//! compares rows. But the row before is not always known:
//!
//! - A plan lacks the restored account.
//! - A successor's log lacks what its restore has repeated or spared. That is stored as its
//!   [start](super::start). Those of release 0.5.0 lack it, so [`Trail::guess_start`] works out
//!   what it may have been.

use std::collections::BTreeSet;

use holdfast_storage::engine::EngineError;
use holdfast_types::{Account, AccountId, Restriction};

use super::{Author, Did, SharedRealm, Trail, lasts_as_long};
use crate::restoring::Sparing;
use crate::restoring::circle::Circle;
use crate::restoring::standings::Standings;

impl Trail {
    /// Adds the steps of these authors. `has_merge`: the same entry has also moved restrictions.
    pub(super) fn store_restrictions(
        &self,
        realm: &SharedRealm,
        (before, account): (Option<&Account>, &Account),
        authors: &[Author],
        has_merge: bool,
    ) -> Result<(), EngineError> {
        let Some(last) = authors.last() else { return Ok(()) };
        let (id, after) = (&account.id, &account.restrictions);
        let mut old = before.map_or(Vec::new(), |one| one.restrictions.clone());
        let add = |code: &str, after: Option<&Restriction>, lifts, authors| {
            let (code, after) = (code.to_owned(), after.cloned());
            self.add_step(&realm.value, id, Did::Restrict { code, after, lifts }, authors)
        };
        let (mut is_known, mut carried) = (before.is_some(), None);
        if !self.knows_starts() {
            carried = self.guess_start(realm, id)?;
        } else if let Some(start) = self.at_start(&realm.value, id)? {
            for repeated in after
                .iter()
                .filter(|one| start.contains(one) && !old.contains(one))
            {
                add(&repeated.code, Some(repeated), false, Vec::new())?;
            }
            (old, is_known) = (start, true);
        }
        old.retain(|one| one.stands_at(last.time) || after.contains(one));
        let gone = |all: &[Restriction]| -> BTreeSet<String> {
            let stood = all.iter().filter(|one| one.stands_at(last.time));
            let codes = stood.map(|one| one.code.clone());
            codes
                .filter(|code| after.iter().all(|one| one.code != *code))
                .collect()
        };
        let changed = Vec::from_iter(after.iter().filter(|new| !old.contains(new)));
        // The entry has changed something. If that can be only one thing, no restore did it.
        let is_clear = changed.len() == 1 && carried.as_ref().is_some_and(|all| gone(all).is_empty());
        let (mut has_set, mut named) = (false, 0);
        for new in changed {
            let mut by = Vec::from_iter(authors.iter().filter(|by| by.actor == new.actor).cloned());
            let is_of_other = by.is_empty() && !new.actor.is_empty();
            if by.is_empty() && (has_merge || (!is_known && new.create_time < self.since)) {
                continue;
            }
            if carried
                .as_ref()
                .is_some_and(|all| is_of_other || (!is_clear && all.contains(new)))
            {
                by.clear();
            } else if by.is_empty() {
                by = authors.to_vec();
            }
            has_set |= !by.is_empty();
            named += usize::from(!by.is_empty() && !new.actor.is_empty());
            let has_code = |one: &&Restriction| one.code == new.code;
            let lifts = old.iter().filter(has_code).any(|one| !lasts_as_long(after, one));
            add(&new.code, Some(new), lifts, by)?;
        }
        // A call that adds a restriction in its own name seldom lifts another. A restore may have.
        if has_merge || (carried.is_some() && named == authors.len()) {
            return Ok(());
        }
        let mut codes = gone(&old);
        if let Some(carried) = carried.filter(|_| codes.is_empty() && !has_set) {
            // The entry has lifted one that a restore had brought back. If that may have been one
            // of several, a sparing brings back too many rather than too few.
            codes = Some(gone(&carried))
                .filter(|all| all.len() == 1)
                .unwrap_or_default();
        }
        codes
            .iter()
            .try_for_each(|code| add(code, None, true, authors.to_vec()))
    }

    /// If this is a successor's first change of them: the restrictions that its restore may have
    /// given the account.
    fn guess_start(
        &self,
        realm: &SharedRealm,
        id: &AccountId,
    ) -> Result<Option<Vec<Restriction>>, EngineError> {
        let restored = |id: &AccountId| self.restrictions_in(&self.restored, realm, id);
        let mut all = restored(id)?;
        for step in self.steps(&realm.value, id)? {
            match step.did {
                Did::Restrict { .. } if step.log == self.log => return Ok(None),
                Did::Restrict { after, .. } => all.extend(after),
                _ => {}
            }
        }
        // It may also have those of an account that it was merged with.
        let circle = Circle::of(self, &Sparing::default(), &realm.value, std::slice::from_ref(id))?;
        let now = circle.last(
            &circle.first(restored)?,
            &self.starts[..self.log],
            Standings::follow_row,
        );
        all.extend(now.restrictions(id));
        Ok(Some(all))
    }
}
