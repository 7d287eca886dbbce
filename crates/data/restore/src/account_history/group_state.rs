//! The restrictions and merges of a group of accounts that merges connect, at one point in the log
//! of one cluster.
//!
//! A successor's log does not continue the previous log. It begins at the restored point in time,
//! plus the changes that its restore re-applied. No log contains those, so
//! [`MergeGroupState::inherit_restrictions`] computes them.

use std::collections::BTreeMap;

use holdfast_types::{AccountId, Restriction};

use super::{Action, Step, add_stricter_restrictions};

#[derive(Clone, Default)]
pub(crate) struct MergeMemberState {
    pub(crate) restrictions: Vec<Restriction>,
    /// The account's survivor, and the number of the step that merged it.
    pub(crate) merge: Option<(AccountId, u64)>,
    /// The restrictions that the merge has moved to the survivor's row.
    pub(crate) brought: Vec<Restriction>,
}

#[derive(Clone, Default)]
pub(crate) struct MergeGroupState(pub(crate) BTreeMap<AccountId, MergeMemberState>);

impl MergeGroupState {
    fn member(&mut self, id: &AccountId) -> &mut MergeMemberState {
        self.0.entry(id.clone()).or_default()
    }

    /// The account, followed by the chain of survivors that it is merged into.
    fn merge_chain<'s>(&'s self, id: &'s AccountId) -> impl Iterator<Item = &'s AccountId> {
        let survivor = |id: &&AccountId| Some(&self.0.get(*id)?.merge.as_ref()?.0);
        // Merges can form a cycle only if the log has a gap.
        std::iter::successors(Some(id), survivor).take(self.0.len())
    }

    /// The last survivor of an account, or else itself.
    pub(crate) fn final_merge_survivor<'s>(&'s self, id: &'s AccountId) -> &'s AccountId {
        self.merge_chain(id).last().unwrap_or(id)
    }

    /// The restrictions of the account, and of all accounts that are merged with it.
    pub(crate) fn restrictions(&self, id: &AccountId) -> Vec<Restriction> {
        let mut all = Vec::new();
        for (_, part) in self
            .0
            .iter()
            .filter(|(part, _)| self.final_merge_survivor(part) == self.final_merge_survivor(id))
        {
            add_stricter_restrictions(&mut all, &part.restrictions);
        }
        all
    }

    pub(crate) fn without_restrictions(&self) -> Self {
        let mut all = self.clone();
        all.0.values_mut().for_each(|one| one.restrictions.clear());
        all
    }

    /// Applies a step as it really happened, even if the operator has excluded (spared) it.
    pub(crate) fn apply_step(&mut self, owner: &AccountId, step: &Step) {
        if let Action::Write {
            restrictions,
            survivor,
        } = &step.action
        {
            let one = self.member(owner);
            one.brought = std::mem::replace(&mut one.restrictions, restrictions.clone());
            one.merge = survivor.clone().map(|survivor| (survivor, step.number));
        }
    }

    /// Applies a step unless it is spared. Each account keeps its own restrictions in a merge.
    pub(crate) fn apply_unless_spared(&mut self, owner: &AccountId, step: &Step) {
        match &step.action {
            Action::Merge(survivor) => {
                self.member(owner).merge = (!step.is_spared).then(|| (survivor.clone(), step.number));
            }
            Action::Unmerge(_) => self.member(owner).merge = None,
            Action::Restrict { code, after, .. } if !step.is_spared => {
                let parts = self
                    .0
                    .keys()
                    .filter(|id| self.merge_chain(id).any(|one| one == owner));
                for part in Vec::from_iter(parts.cloned()) {
                    let all = &mut self.member(&part).restrictions;
                    all.retain(|one| one.code != *code);
                    all.extend(after.clone());
                }
            }
            _ => {}
        }
    }

    /// Undoes an account's merge, unless the merge happened after the step `number`.
    pub(crate) fn undo_merge_unless_after_step(&mut self, id: &AccountId, number: u64) {
        let Some((survivor, _)) = self.member(id).merge.take_if(|(_, made)| *made <= number) else {
            return;
        };
        let mut brought = std::mem::take(&mut self.member(id).brought);
        let theirs = &mut self.member(&survivor).restrictions;
        brought.retain(|one| theirs.iter().any(|other| other.code == one.code));
        theirs.retain(|one| !brought.contains(one));
        add_stricter_restrictions(&mut self.member(id).restrictions, &brought);
    }

    /// Adds the final restrictions of the `replaced` cluster, as a restore does when it re-applies
    /// later bans.
    pub(crate) fn inherit_restrictions(&mut self, replaced: &MergeGroupState) {
        for (owner, theirs) in replaced.0.iter().filter(|(_, one)| !one.restrictions.is_empty()) {
            // Give `owner` the restrictions even if it is merged in this state. The restore may
            // have undone that merge, because related clusters disagreed about it.
            add_stricter_restrictions(&mut self.member(owner).restrictions, &theirs.restrictions);
            for part in replaced
                .0
                .keys()
                .filter(|part| replaced.final_merge_survivor(part) == replaced.final_merge_survivor(owner))
            {
                let holder = self.final_merge_survivor(part).clone();
                if holder != *self.final_merge_survivor(owner) {
                    add_stricter_restrictions(&mut self.member(&holder).restrictions, &theirs.restrictions);
                }
            }
        }
    }
}
