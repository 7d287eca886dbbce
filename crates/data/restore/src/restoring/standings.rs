//! The restrictions and merges of some accounts at one moment of one generation.
//!
//! A successor's log does not continue the log before it. It begins with the moment that it was
//! restored to, and with what that restore has repeated. No log has those repetitions, so
//! [`Standings::take_over`] works them out.

use std::collections::BTreeMap;

use holdfast_types::{AccountId, Restriction};

use super::trail::{Did, Step, add_longer};

#[derive(Clone, Default)]
pub(super) struct Standing {
    pub(super) restrictions: Vec<Restriction>,
    /// Its survivor, and the number of the step that has merged it.
    pub(super) merge: Option<(AccountId, u64)>,
    /// The restrictions that the merge has moved to the survivor's row.
    pub(super) brought: Vec<Restriction>,
}

#[derive(Clone, Default)]
pub(super) struct Standings(pub(super) BTreeMap<AccountId, Standing>);

impl Standings {
    fn of(&mut self, id: &AccountId) -> &mut Standing {
        self.0.entry(id.clone()).or_default()
    }

    /// The account, and those that it is merged into.
    fn holders<'s>(&'s self, id: &'s AccountId) -> impl Iterator<Item = &'s AccountId> {
        let survivor = |id: &&AccountId| Some(&self.0.get(*id)?.merge.as_ref()?.0);
        // Only a gap in the log can make a ring of merges.
        std::iter::successors(Some(id), survivor).take(self.0.len())
    }

    /// The last survivor of an account, or else itself.
    pub(super) fn person<'s>(&'s self, id: &'s AccountId) -> &'s AccountId {
        self.holders(id).last().unwrap_or(id)
    }

    /// Those of the account, and of all that are merged with it.
    pub(super) fn restrictions(&self, id: &AccountId) -> Vec<Restriction> {
        let mut all = Vec::new();
        for (_, part) in self
            .0
            .iter()
            .filter(|(part, _)| self.person(part) == self.person(id))
        {
            add_longer(&mut all, &part.restrictions);
        }
        all
    }

    pub(super) fn only_merges(&self) -> Self {
        let mut all = self.clone();
        all.0.values_mut().for_each(|one| one.restrictions.clear());
        all
    }

    /// Follows what has really happened.
    pub(super) fn follow_row(&mut self, owner: &AccountId, step: &Step) {
        if let Did::Write {
            restrictions,
            survivor,
        } = &step.did
        {
            let one = self.of(owner);
            one.brought = std::mem::replace(&mut one.restrictions, restrictions.clone());
            one.merge = survivor.clone().map(|survivor| (survivor, step.number));
        }
    }

    /// Follows the steps that are not spared. Each account keeps its own restrictions in a merge.
    pub(super) fn follow_decision(&mut self, owner: &AccountId, step: &Step) {
        match &step.did {
            Did::Merge(survivor) => {
                self.of(owner).merge = (!step.is_spared).then(|| (survivor.clone(), step.number));
            }
            Did::Unmerge(_) => self.of(owner).merge = None,
            Did::Restrict { code, after, .. } if !step.is_spared => {
                let parts = self
                    .0
                    .keys()
                    .filter(|id| self.holders(id).any(|one| one == owner));
                for part in Vec::from_iter(parts.cloned()) {
                    let all = &mut self.of(&part).restrictions;
                    all.retain(|one| one.code != *code);
                    all.extend(after.clone());
                }
            }
            _ => {}
        }
    }

    /// Undoes the merge of an account if it is older than the step with this number.
    pub(super) fn separate(&mut self, id: &AccountId, number: u64) {
        let Some((survivor, _)) = self.of(id).merge.take_if(|(_, made)| *made <= number) else {
            return;
        };
        let mut brought = std::mem::take(&mut self.of(id).brought);
        let theirs = &mut self.of(&survivor).restrictions;
        brought.retain(|one| theirs.iter().any(|other| other.code == one.code));
        theirs.retain(|one| !brought.contains(one));
        add_longer(&mut self.of(id).restrictions, &brought);
    }

    /// Adds the restrictions of the `replaced` cluster, as a restore of this moment does.
    pub(super) fn take_over(&mut self, replaced: &Standings) {
        for (owner, theirs) in replaced.0.iter().filter(|(_, one)| !one.restrictions.is_empty()) {
            // Even if it is merged here: the restore may have found that merge to be disputed.
            add_longer(&mut self.of(owner).restrictions, &theirs.restrictions);
            for part in replaced
                .0
                .keys()
                .filter(|part| replaced.person(part) == replaced.person(owner))
            {
                let holder = self.person(part).clone();
                if holder != *self.person(owner) {
                    add_longer(&mut self.of(&holder).restrictions, &theirs.restrictions);
                }
            }
        }
    }
}
