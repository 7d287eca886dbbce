//! Reverts atomic groups, newest first, in topological order (Kahn's algorithm). An atomic group
//! waits until newer changes of its fields are reverted, and is skipped if one of those is skipped.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use futures::future::try_join_all;
use holdfast_types::Realm;

use crate::atomic_groups::AtomicGroups;
use crate::blame::Plan;
use crate::reversal::{AccountChanges, RevertTransaction};
use crate::{Conflict, Error, Outcome, Value, Writer};

/// The indexes of an atomic group's changes, keyed by the index of their plan.
type ChangesByPlan = BTreeMap<usize, Vec<usize>>;

struct RevertScheduler<'u> {
    plans: &'u mut [Plan],
    atomic_groups: &'u AtomicGroups,
    /// The atomic groups that are not yet reverted or skipped, each with the number of newer
    /// changes to its fields that must be reverted first.
    open: BTreeMap<u64, (ChangesByPlan, usize)>,
    /// The log index and number of each atomic group that can be reverted now.
    ready: BinaryHeap<(u64, u64)>,
}

/// Reverts the atomic groups and records each change's outcome. In a dry run, revertible changes
/// stay planned.
pub(crate) async fn revert_atomic_groups(
    writer: &mut Writer,
    realm: &Realm,
    plans: &mut [Plan],
    atomic_groups: &AtomicGroups,
) -> Result<(), Error> {
    let mut run = RevertScheduler::new(plans, atomic_groups);
    while !run.ready.is_empty() {
        let (round, accounts) = run.next_request_batch(writer, realm);
        writer.throttle(accounts).await;
        let (numbers, reversals): (Vec<_>, Vec<_>) = round.into_iter().unzip();
        let sent = reversals
            .into_iter()
            .map(|reversal| Box::pin(reversal.send(writer)));
        for (number, (outcome, etags)) in numbers.into_iter().zip(try_join_all(sent).await?) {
            run.record_outcome(number, &outcome, &etags);
        }
    }
    let circle = Conflict::NotAtomic("the job's requests depend on each other in a circle");
    while let Some(number) = run.open.keys().next().copied() {
        let conflict = run.find_conflict(number).unwrap_or_else(|| circle.clone());
        run.record_outcome(number, &Outcome::Left(conflict), &BTreeMap::new());
    }
    Ok(())
}

/// Whether the change at `at` must wait for the previous one, a newer change of the same field.
fn waits_for_newer_change(plan: &Plan, at: usize) -> bool {
    let (newer, older) = (
        at.checked_sub(1).map(|at| &plan.edit.changes[at]),
        plan.edit.changes.get(at),
    );
    newer.zip(older).is_some_and(|(newer, older)| {
        older.outcome == Outcome::Planned && older.atomic_group.is_some() && older.field == newer.field
    })
}

impl<'u> RevertScheduler<'u> {
    fn new(plans: &'u mut [Plan], atomic_groups: &'u AtomicGroups) -> Self {
        let mut open = BTreeMap::<u64, (ChangesByPlan, usize)>::new();
        for (position, plan) in plans.iter().enumerate() {
            for (at, change) in plan.edit.changes.iter().enumerate() {
                if let Some(number) = change.atomic_group {
                    let (members, waits) = open.entry(number).or_default();
                    members.entry(position).or_default().push(at);
                    *waits += usize::from(waits_for_newer_change(plan, at));
                }
            }
        }
        let ready = open.iter().filter(|(_, (_, waits))| *waits == 0);
        RevertScheduler {
            ready: ready
                .map(|(number, _)| (atomic_groups[number].index, *number))
                .collect(),
            plans,
            atomic_groups,
            open,
        }
    }

    /// The next batch of requests, and how many accounts they change. No two requests share an
    /// account, because the second would need the etag that results from the first.
    fn next_request_batch(
        &mut self,
        writer: &Writer,
        realm: &Realm,
    ) -> (Vec<(u64, RevertTransaction)>, usize) {
        let (mut round, mut busy) = (Vec::new(), BTreeSet::new());
        while let Some((_, number)) = self.ready.peek().copied()
            && busy.len() < writer.batch_size()
            && self.atomic_groups[&number].plans.is_disjoint(&busy)
        {
            self.ready.pop();
            match self.build_revert_transaction(number, writer, realm) {
                Ok(reversal) => {
                    busy.extend(&self.atomic_groups[&number].plans);
                    round.push((number, reversal));
                }
                Err(conflict) => self.record_outcome(number, &Outcome::Left(conflict), &BTreeMap::new()),
            }
        }
        (round, busy.len())
    }

    fn build_revert_transaction(
        &self,
        number: u64,
        writer: &Writer,
        realm: &Realm,
    ) -> Result<RevertTransaction, Conflict> {
        if let Some(conflict) = self.find_conflict(number) {
            return Err(conflict);
        }
        let mut parties = Vec::new();
        for (plan, positions) in &self.open[&number].0 {
            let edit = &self.plans[*plan].edit;
            let changes = positions.iter().map(|at| &edit.changes[*at]).collect();
            parties.push(AccountChanges { edit, changes });
        }
        RevertTransaction::new(&writer.cluster, realm, &parties).map_err(Conflict::NotAtomic)
    }

    /// Why an atomic group cannot be reverted, if there is a reason.
    fn find_conflict(&self, number: u64) -> Option<Conflict> {
        let (atomic_group, members) = (&self.atomic_groups[&number], &self.open[&number].0);
        let in_plan = |plan: &usize| {
            let (account, changes) = (&self.plans[*plan].edit.account, &self.plans[*plan].edit.changes);
            // If an account was purged or merged, its changes were dropped from its plan. The
            // atomic group is then incomplete, and cannot be reverted.
            let Some(positions) = members.get(plan) else {
                return Some(Conflict::Tied(account.clone()));
            };
            positions.iter().find_map(|at| {
                let newer = waits_for_newer_change(&self.plans[*plan], *at).then(|| &changes[at - 1]);
                match &newer.unwrap_or(&changes[*at]).outcome {
                    Outcome::Left(first @ Conflict::Tied(_)) => Some(first.clone()),
                    Outcome::Left(_) => Some(Conflict::Tied(account.clone())),
                    Outcome::Planned | Outcome::Done => None,
                }
            })
        };
        atomic_group
            .conflict
            .clone()
            .or_else(|| atomic_group.plans.iter().find_map(in_plan))
    }

    /// Records the outcome of an atomic group. `etags` has the etag of the written items, by
    /// account.
    fn record_outcome(&mut self, number: u64, outcome: &Outcome, etags: &BTreeMap<String, u64>) {
        let (members, _) = self.open.remove(&number).unwrap_or_default();
        for (plan, positions) in members {
            let plan = &mut self.plans[plan];
            let etag = etags.get(&plan.edit.account);
            if *outcome == Outcome::Done {
                plan.edit.update_expected_state(&positions);
            }
            for at in positions {
                if plan.edit.changes[at].outcome == Outcome::Planned {
                    plan.edit.changes[at].outcome = outcome.clone();
                }
                if !waits_for_newer_change(plan, at + 1) {
                    continue;
                }
                let older = &mut plan.edit.changes[at + 1];
                if let (Some(Value::Item(item)), Some(etag)) = (&mut older.from, etag) {
                    item.revision = *etag;
                }
                if let Some(next) = older.atomic_group
                    && let Some((_, waits)) = self.open.get_mut(&next)
                {
                    *waits -= 1;
                    self.ready
                        .extend((*waits == 0).then(|| (self.atomic_groups[&next].index, next)));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
