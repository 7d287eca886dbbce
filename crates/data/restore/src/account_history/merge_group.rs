//! Computes the restrictions that an account would have without the changes (steps) that the
//! operator has excluded (spared).
//!
//! For each code, the last step that is not spared counts. A step on a survivor also applies to the
//! accounts that were merged into it at that time. Accounts that end up merged share their
//! restrictions. A spared merge is ignored. A merge counts only in the generations that have it,
//! and each generation begins with the restrictions of its restored point in time.

use std::collections::BTreeMap;

use holdfast_storage::engine::EngineError;
use holdfast_types::{AccountId, Restriction};

use super::group_state::{MergeGroupState, MergeMemberState};
use super::{Action, ClaimRowKey, RestorePoint, Step, add_stricter_restrictions};

/// The recorded changes of an account, and of all accounts that later merges connect with it.
pub(crate) struct MergeGroup(BTreeMap<AccountId, Vec<Step>>);

impl MergeGroup {
    /// Follows the merges from these accounts. `steps_of` reads the steps of one account.
    pub(crate) fn from_accounts(
        ids: &[AccountId],
        steps_of: impl Fn(&AccountId) -> Result<Vec<Step>, EngineError>,
    ) -> Result<Self, EngineError> {
        let (mut all, mut waiting) = (BTreeMap::new(), ids.to_vec());
        while let Some(id) = waiting.pop() {
            if all.contains_key(&id) {
                continue;
            }
            let steps = steps_of(&id)?;
            waiting.extend(steps.iter().filter_map(|step| match &step.action {
                Action::Merge(other) | Action::Unmerge(other) | Action::Absorb(other) => Some(other.clone()),
                _ => None,
            }));
            all.insert(id, steps);
        }
        Ok(MergeGroup(all))
    }

    /// The steps of one account.
    pub(crate) fn steps_of(&self, id: &AccountId) -> &[Step] {
        self.0.get(id).map_or(&[], Vec::as_slice)
    }

    /// All steps, in no order.
    pub(crate) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.0.values().flatten()
    }

    /// The step that removed an identifier from an account of this group, unless one of the
    /// `holders` got the identifier back. Steps that the operator has not spared take precedence.
    pub(crate) fn identifier_removal_step(
        &self,
        claim: &ClaimRowKey,
        holders: &[AccountId],
    ) -> Option<&Step> {
        let last = |with_spared: bool| {
            let all = self
                .0
                .iter()
                .flat_map(|(id, own)| own.iter().map(move |step| (id, step)));
            let changes = all.filter_map(|(id, step)| {
                let adds = step
                    .adds_identifier(claim)
                    .filter(|adds| !adds || holders.contains(id))?;
                (with_spared || !step.is_spared).then_some((step, adds))
            });
            // If one entry removes and adds the identifier, it has only moved, so the addition
            // wins.
            let (step, adds) = changes.max_by_key(|(step, adds)| (step.log, step.index, *adds))?;
            (!adds).then_some(step)
        };
        last(false).or_else(|| last(true))
    }

    /// The group's restrictions and merges in the restored state. `restored` reads an account's
    /// restrictions from that state.
    pub(crate) fn initial_state(
        &self,
        restored: impl Fn(&AccountId) -> Result<Vec<Restriction>, EngineError>,
    ) -> Result<MergeGroupState, EngineError> {
        let mut first = MergeGroupState::default();
        for (id, steps) in &self.0 {
            // If the account's first merge or unmerge is an unmerge, the account was already merged
            // in the restored state.
            let merge = steps.iter().find_map(|step| match &step.action {
                Action::Merge(_) => Some(None),
                Action::Unmerge(survivor) => Some(Some((survivor.clone(), 0))),
                _ => None,
            });
            let restrictions = restored(id)?;
            let one = MergeMemberState {
                brought: restrictions.clone(),
                restrictions,
                merge: merge.flatten(),
            };
            first.0.insert(id.clone(), one);
        }
        Ok(first)
    }

    /// The group's state after replaying the old cluster's log, and then each successor's log.
    /// `starts` has the log entry that each successor was restored to. `follow` applies one step.
    pub(crate) fn final_state(
        &self,
        first: &MergeGroupState,
        starts: &[Option<RestorePoint>],
        follow: fn(&mut MergeGroupState, &AccountId, &Step),
    ) -> MergeGroupState {
        let all = self
            .0
            .iter()
            .flat_map(|(id, own)| own.iter().map(move |step| (id, step)));
        let mut steps = Vec::from_iter(all);
        steps.sort_by_key(|(_, step)| step.number);
        let at = |starts_by_log: &[MergeGroupState], log: usize, index: u64| {
            let mut state = starts_by_log[log].clone();
            for (id, step) in steps
                .iter()
                .filter(|(_, step)| step.log == log && step.index <= index)
            {
                follow(&mut state, id, step);
            }
            state
        };
        let mut starts_by_log = vec![first.clone()];
        for (replaced, start) in starts.iter().enumerate() {
            let mut next = match start {
                Some(start) => at(&starts_by_log, start.log, start.index),
                None => first.without_restrictions(),
            };
            for (id, step) in &steps {
                if step.log <= replaced && matches!(step.action, Action::Unmerge(_)) {
                    next.undo_merge_unless_after_step(id, step.number);
                }
            }
            next.inherit_restrictions(&at(&starts_by_log, replaced, u64::MAX));
            starts_by_log.push(next);
        }
        at(&starts_by_log, starts.len(), u64::MAX)
    }

    /// The restrictions that the restore must give the account `id`. `real` holds its actual final
    /// restrictions, including those set by changes that the operator has spared.
    pub(crate) fn restrictions(
        &self,
        id: &AccountId,
        real: &[Restriction],
        first: &MergeGroupState,
        starts: &[Option<RestorePoint>],
    ) -> Vec<Restriction> {
        let spared = || self.steps().filter(|step| step.is_spared);
        let has_spared_merge = spared().any(|step| matches!(step.action, Action::Merge(_)));
        let is_mistake = |one: &Restriction| {
            let mut set = spared().filter_map(|step| step.imposed_restriction(&one.code));
            has_spared_merge || set.any(|set| (set.expire_time, &set.actor) == (one.expire_time, &one.actor))
        };
        // The recorded steps may be incomplete, for example after a gap in the log. So keep each
        // restriction in the account's last row, unless a spared step has set it.
        let mut all = Vec::from_iter(real.iter().filter(|one| !is_mistake(one)).cloned());
        if spared().next().is_some() {
            let mut replayed = self
                .final_state(first, starts, MergeGroupState::apply_unless_spared)
                .restrictions(id);
            replayed
                .retain(|one| has_spared_merge || spared().any(|step| step.changes_restriction(&one.code)));
            add_stricter_restrictions(&mut all, &replayed);
        }
        all
    }
}
