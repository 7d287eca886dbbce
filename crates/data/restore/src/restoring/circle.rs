//! Which restrictions an account would have without the steps that are spared.
//!
//! For each code, the last step that is not spared counts. A step on a survivor is also one on the
//! accounts that were merged into it then. Accounts that are merged in the end share their
//! restrictions. A merge that is spared has never happened. A merge counts only in the
//! generations that have it, and each generation begins with the restrictions of its moment.

use std::collections::BTreeMap;

use holdfast_storage::engine::EngineError;
use holdfast_types::{AccountId, Realm, Restriction};

use super::Sparing;
use super::standings::{Standing, Standings};
use super::trail::{Claim, Did, Start, Step, Trail, add_longer};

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

    /// The step that has taken an identifier from one of these accounts, unless one of the
    /// `holders` has got it back. One that is not spared comes first.
    pub(super) fn removal(&self, claim: &Claim, holders: &[AccountId]) -> Option<&Step> {
        let last = |with_spared: bool| {
            let all = self
                .0
                .iter()
                .flat_map(|(id, own)| own.iter().map(move |step| (id, step)));
            let changes = all.filter_map(|(id, step)| {
                let adds = step.adds(claim).filter(|adds| !adds || holders.contains(id))?;
                (with_spared || !step.is_spared).then_some((step, adds))
            });
            // Within one entry, the identifier has only moved.
            let (step, adds) = changes.max_by_key(|(step, adds)| (step.log, step.index, *adds))?;
            (!adds).then_some(step)
        };
        last(false).or_else(|| last(true))
    }

    /// The accounts in the restored state. `restored` reads their restrictions.
    pub(super) fn first(
        &self,
        restored: impl Fn(&AccountId) -> Result<Vec<Restriction>, EngineError>,
    ) -> Result<Standings, EngineError> {
        let mut first = Standings::default();
        for (id, steps) in &self.0 {
            // The restored state has a merge if the first step about one undoes it.
            let merge = steps.iter().find_map(|step| match &step.did {
                Did::Merge(_) => Some(None),
                Did::Unmerge(survivor) => Some(Some((survivor.clone(), 0))),
                _ => None,
            });
            let restrictions = restored(id)?;
            let one = Standing {
                brought: restrictions.clone(),
                restrictions,
                merge: merge.flatten(),
            };
            first.0.insert(id.clone(), one);
        }
        Ok(first)
    }

    /// The accounts at the end of the first log and of the successors with these `starts`.
    pub(super) fn last(
        &self,
        first: &Standings,
        starts: &[Option<Start>],
        follow: fn(&mut Standings, &AccountId, &Step),
    ) -> Standings {
        let all = self
            .0
            .iter()
            .flat_map(|(id, own)| own.iter().map(move |step| (id, step)));
        let mut steps = Vec::from_iter(all);
        steps.sort_by_key(|(_, step)| step.number);
        let at = |beginnings: &[Standings], log: usize, index: u64| {
            let mut state = beginnings[log].clone();
            for (id, step) in steps
                .iter()
                .filter(|(_, step)| step.log == log && step.index <= index)
            {
                follow(&mut state, id, step);
            }
            state
        };
        let mut beginnings = vec![first.clone()];
        for (replaced, start) in starts.iter().enumerate() {
            let mut next = match start {
                Some(start) => at(&beginnings, start.log, start.index),
                None => first.only_merges(),
            };
            for (id, step) in &steps {
                if step.log <= replaced && matches!(step.did, Did::Unmerge(_)) {
                    next.separate(id, step.number);
                }
            }
            next.take_over(&at(&beginnings, replaced, u64::MAX));
            beginnings.push(next);
        }
        at(&beginnings, starts.len(), u64::MAX)
    }

    /// The restrictions that `id` must have. `real` are those that it has in the end.
    pub(super) fn restrictions(
        &self,
        id: &AccountId,
        real: &[Restriction],
        first: &Standings,
        starts: &[Option<Start>],
    ) -> Vec<Restriction> {
        let spared = || self.steps().filter(|step| step.is_spared);
        let has_spared_merge = spared().any(|step| matches!(step.did, Did::Merge(_)));
        let is_mistake = |one: &Restriction| {
            let mut set = spared().filter_map(|step| step.sets(&one.code));
            has_spared_merge || set.any(|set| (set.expire_time, &set.actor) == (one.expire_time, &one.actor))
        };
        // The rows know more than the steps, as after a gap. So they count unless they are to
        // blame.
        let mut all = Vec::from_iter(real.iter().filter(|one| !is_mistake(one)).cloned());
        if spared().next().is_some() {
            let mut replayed = self
                .last(first, starts, Standings::follow_decision)
                .restrictions(id);
            replayed.retain(|one| has_spared_merge || spared().any(|step| step.is_about(&one.code)));
            add_longer(&mut all, &replayed);
        }
        all
    }
}
