//! The restrictions and merges of a merge group at one point in one generation.
//!
//! A successor's log does not continue the previous log. It begins at the restored point in time,
//! plus the changes that its restore re-applied. No log contains those, so
//! [`GroupState::take_over`] computes them.

use std::collections::BTreeMap;

use holdfast_types::{AccountId, Restriction};

use super::{Action, Step, add_stricter};

#[derive(Clone, Default)]
pub(crate) struct MemberState {
    pub(crate) restrictions: Vec<Restriction>,
    /// The account's survivor, and the number of the step that merged it.
    pub(crate) merge: Option<(AccountId, u64)>,
    /// The restrictions that the merge has moved to the survivor's row.
    pub(crate) brought: Vec<Restriction>,
}

#[derive(Clone, Default)]
pub(crate) struct GroupState(pub(crate) BTreeMap<AccountId, MemberState>);

impl GroupState {
    fn of(&mut self, id: &AccountId) -> &mut MemberState {
        self.0.entry(id.clone()).or_default()
    }

    /// The account, and those that it is merged into.
    fn holders<'s>(&'s self, id: &'s AccountId) -> impl Iterator<Item = &'s AccountId> {
        let survivor = |id: &&AccountId| Some(&self.0.get(*id)?.merge.as_ref()?.0);
        // Merges can form a cycle only if the log has a gap.
        std::iter::successors(Some(id), survivor).take(self.0.len())
    }

    /// The last survivor of an account, or else itself.
    pub(crate) fn person<'s>(&'s self, id: &'s AccountId) -> &'s AccountId {
        self.holders(id).last().unwrap_or(id)
    }

    /// The restrictions of the account, and of all accounts that are merged with it.
    pub(crate) fn restrictions(&self, id: &AccountId) -> Vec<Restriction> {
        let mut all = Vec::new();
        for (_, part) in self
            .0
            .iter()
            .filter(|(part, _)| self.person(part) == self.person(id))
        {
            add_stricter(&mut all, &part.restrictions);
        }
        all
    }

    pub(crate) fn only_merges(&self) -> Self {
        let mut all = self.clone();
        all.0.values_mut().for_each(|one| one.restrictions.clear());
        all
    }

    /// Applies a step as it really happened, spared or not.
    pub(crate) fn apply_actual(&mut self, owner: &AccountId, step: &Step) {
        if let Action::Write {
            restrictions,
            survivor,
        } = &step.action
        {
            let one = self.of(owner);
            one.brought = std::mem::replace(&mut one.restrictions, restrictions.clone());
            one.merge = survivor.clone().map(|survivor| (survivor, step.number));
        }
    }

    /// Applies a step unless it is spared. Each account keeps its own restrictions in a merge.
    pub(crate) fn apply_unspared(&mut self, owner: &AccountId, step: &Step) {
        match &step.action {
            Action::Merge(survivor) => {
                self.of(owner).merge = (!step.is_spared).then(|| (survivor.clone(), step.number));
            }
            Action::Unmerge(_) => self.of(owner).merge = None,
            Action::Restrict { code, after, .. } if !step.is_spared => {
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
    pub(crate) fn separate(&mut self, id: &AccountId, number: u64) {
        let Some((survivor, _)) = self.of(id).merge.take_if(|(_, made)| *made <= number) else {
            return;
        };
        let mut brought = std::mem::take(&mut self.of(id).brought);
        let theirs = &mut self.of(&survivor).restrictions;
        brought.retain(|one| theirs.iter().any(|other| other.code == one.code));
        theirs.retain(|one| !brought.contains(one));
        add_stricter(&mut self.of(id).restrictions, &brought);
    }

    /// Adds the final restrictions of the `replaced` cluster, as a restore of this state does.
    pub(crate) fn take_over(&mut self, replaced: &GroupState) {
        for (owner, theirs) in replaced.0.iter().filter(|(_, one)| !one.restrictions.is_empty()) {
            // The owner gets them even if it is merged here, because the restore may have undone
            // that merge as disputed.
            add_stricter(&mut self.of(owner).restrictions, &theirs.restrictions);
            for part in replaced
                .0
                .keys()
                .filter(|part| replaced.person(part) == replaced.person(owner))
            {
                let holder = self.person(part).clone();
                if holder != *self.person(owner) {
                    add_stricter(&mut self.of(&holder).restrictions, &theirs.restrictions);
                }
            }
        }
    }
}
