//! Which restrictions an account would have without the steps that are spared.
//!
//! For each code, the last step that is not spared counts. A step on a survivor is also one on the
//! accounts that were merged into it then. Accounts that are merged in the end share their
//! restrictions. A merge that is spared has never happened.

use std::collections::BTreeMap;

use holdfast_storage::engine::EngineError;
use holdfast_types::{AccountId, Realm, Restriction};

use super::Sparing;
use super::trail::{Did, Step, Trail, lasts_as_long};

/// The steps of an account, and of all that later merges connect with it.
pub(super) struct Circle(BTreeMap<AccountId, Vec<Step>>);

impl Circle {
    pub(super) fn of(
        trail: &Trail,
        sparing: &Sparing,
        realm: &Realm,
        ids: &[AccountId],
    ) -> Result<Self, EngineError> {
        let (mut all, mut waiting) = (BTreeMap::new(), ids.to_vec());
        while let Some(id) = waiting.pop() {
            if all.contains_key(&id) {
                continue;
            }
            let steps = sparing.steps(trail, realm, &id)?;
            waiting.extend(steps.iter().filter_map(|step| match &step.did {
                Did::Merge(other) | Did::Unmerge(other) | Did::Absorb(other) => Some(other.clone()),
                _ => None,
            }));
            all.insert(id, steps);
        }
        Ok(Circle(all))
    }

    /// The steps of one account.
    pub(super) fn steps_of(&self, id: &AccountId) -> &[Step] {
        self.0.get(id).map_or(&[], Vec::as_slice)
    }

    /// All steps, in no order.
    pub(super) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.0.values().flatten()
    }

    /// The account, and those that it was merged into before the step with this number.
    fn holders<'c>(&'c self, id: &'c AccountId, number: u64) -> impl Iterator<Item = &'c AccountId> {
        let survivor = move |id: &&AccountId| {
            let steps = self.steps_of(id).iter();
            let merges = steps.filter(|step| matches!(step.did, Did::Merge(_) | Did::Unmerge(_)));
            match merges.clone().rfind(|step| step.number < number) {
                Some(last) => match &last.did {
                    Did::Merge(survivor) if !last.is_spared => Some(survivor),
                    _ => None,
                },
                // The restored state may have a merge.
                None => match &merges.clone().next()?.did {
                    Did::Unmerge(survivor) => Some(survivor),
                    _ => None,
                },
            }
        };
        // Only a gap in the log can make a ring of merges.
        std::iter::successors(Some(id), survivor).take(self.0.len())
    }

    /// The restrictions that `id` must have. `real` are those that it has in the end, and
    /// `restored` reads those of the restored state.
    pub(super) fn restrictions(
        &self,
        id: &AccountId,
        real: &[Restriction],
        restored: impl Fn(&AccountId) -> Result<Vec<Restriction>, EngineError>,
    ) -> Result<Vec<Restriction>, EngineError> {
        let spared = || self.steps().filter(|step| step.is_spared);
        let has_spared_merge = spared().any(|step| matches!(step.did, Did::Merge(_)));
        let is_mistake = |one: &Restriction| {
            let mut set = spared().filter_map(|step| step.sets(&one.code));
            has_spared_merge || set.any(|set| (set.expire_time, &set.actor) == (one.expire_time, &one.actor))
        };
        // The rows know more than the steps, as after a gap. So they count unless they are to
        // blame.
        let mut all = Vec::from_iter(real.iter().filter(|one| !is_mistake(one)).cloned());
        if spared().next().is_none() {
            return Ok(all);
        }
        let person = |id| self.holders(id, u64::MAX).last();
        for part in self.0.keys().filter(|part| person(part) == person(id)) {
            for one in self.replayed(part, restored(part)?) {
                let is_concerned = has_spared_merge || spared().any(|step| step.is_about(&one.code));
                if is_concerned && !lasts_as_long(&all, &one) {
                    all.retain(|other| other.code != one.code);
                    all.push(one);
                }
            }
        }
        Ok(all)
    }

    /// What the steps that are not spared make of the restrictions of one account.
    fn replayed(&self, id: &AccountId, mut restrictions: Vec<Restriction>) -> Vec<Restriction> {
        let mut steps = Vec::new();
        for (owner, own) in &self.0 {
            let counts =
                |step: &&Step| !step.is_spared && self.holders(id, step.number).any(|one| one == owner);
            steps.extend(own.iter().filter(counts));
        }
        steps.sort_by_key(|step| step.number);
        for step in steps {
            if let Did::Restrict { code, after, .. } = &step.did {
                restrictions.retain(|one| one.code != *code);
                restrictions.extend(after.clone());
            }
        }
        restrictions
    }
}
