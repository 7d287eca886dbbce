//! Joins tied changes into *knots*. One request takes a knot back, or all its changes stay.
//!
//! A field with a tie has one change for each step of the job, newest first. So a long chain of
//! transfers goes back one transfer at a time, and every state on the way has the right sum.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use holdfast_client::v1;

use crate::blame::Plan;
use crate::field::is_same;
use crate::sets::Sets;
use crate::write::{find, identifiers, is_updated, only_in};
use crate::{Change, Conflict, Edit, Field, Outcome};

/// Changes that go back together.
#[derive(Default)]
pub(crate) struct Knot {
    /// The log index of its last change.
    pub(crate) index: u64,
    /// The positions of its plans.
    pub(crate) plans: BTreeSet<usize>,
    /// Why it cannot go back, whatever its fields are now.
    pub(crate) conflict: Option<Conflict>,
    /// The identifiers that it takes from accounts.
    pub(crate) freed: Vec<v1::Identifier>,
}

/// The knots, by the numbers in their changes.
pub(crate) type Knots = BTreeMap<u64, Knot>;

/// Makes the knots. `plans` must have all accounts that are tied to any of them.
pub(crate) fn tie(plans: &mut [Plan]) -> Knots {
    let (mut sets, mut first, mut count) = (Sets::default(), HashMap::new(), 0);
    for plan in plans.iter_mut() {
        for change in &mut plan.edit.changes {
            change.knot = change.knot.map(|share| count + share);
        }
        for share in &plan.shares {
            for tie in &share.ties {
                sets.join(*first.entry(*tie).or_insert(count), count);
            }
            count += 1;
        }
    }
    drop_cancelled(plans, sets.clone());
    let mut knots = Knots::new();
    for (at, plan) in plans.iter_mut().enumerate() {
        leave_unsafe(&mut plan.edit);
        for change in &mut plan.edit.changes {
            let Some(number) = &mut change.knot else { continue };
            *number = sets.root(*number);
            let knot = knots.entry(*number).or_default();
            knot.plans.insert(at);
            knot.freed.extend(only_in(&change.from, &change.to).cloned());
        }
    }
    let mut numbers = (0..).map(|share| sets.root(share));
    for (at, plan) in plans.iter_mut().enumerate() {
        for (share, number) in std::mem::take(&mut plan.shares).into_iter().zip(&mut numbers) {
            // Without any change, all of it is back already.
            let Some(knot) = knots.get_mut(&number) else {
                continue;
            };
            knot.index = knot.index.max(share.index);
            knot.conflict = knot.conflict.take().or(share.conflict);
            // These have their earlier value, but not through the reversal of this knot.
            for field in share.fields {
                knot.plans.insert(at);
                plan.edit.changes.push(Change {
                    knot: Some(number),
                    ..Change::left(field.group(), Conflict::Changed)
                });
            }
        }
    }
    knots
}

/// Whether two changes are steps of one field.
fn is_next_step(one: &Change, next: &Change) -> bool {
    one.knot.is_some() && next.knot.is_some() && one.field == next.field
}

/// Drops the chains of knots after which each field is as before. That is so if the job's selection
/// includes an earlier undo.
fn drop_cancelled(plans: &mut [Plan], mut chains: Sets) {
    let mut needed = Vec::new();
    for steps in plans
        .iter()
        .flat_map(|plan| plan.edit.changes.chunk_by(is_next_step))
    {
        let (newest, oldest) = (&steps[0], &steps[steps.len() - 1]);
        let Some(number) = newest.knot else { continue };
        for other in steps.iter().filter_map(|step| step.knot) {
            chains.join(number, other);
        }
        if newest.outcome != Outcome::Planned || !is_same(newest.from.as_ref(), oldest.to.as_ref()) {
            needed.push(number);
        }
    }
    let needed: HashSet<_> = needed.into_iter().map(|number| chains.root(number)).collect();
    let is_needed = |change: &Change| {
        change
            .knot
            .is_none_or(|number| needed.contains(&chains.root(number)))
    };
    plans
        .iter_mut()
        .for_each(|plan| plan.edit.changes.retain(is_needed));
}

/// Gives up the tied fields that could let someone in. Restrictions and credentials have an order
/// of their own. And a run may end after any step, so none may revive what only the job had given.
fn leave_unsafe(edit: &mut Edit) {
    for steps in edit.changes.chunk_by_mut(is_next_step) {
        let (newest, oldest) = (&steps[0], &steps[steps.len() - 1]);
        if newest.knot.is_none() {
            continue;
        }
        let revives = |step: &Change| {
            let is_secret = step.field.is_secret() && step.to.is_some();
            let before = identifiers(oldest.to.as_ref());
            (is_secret && !is_same(step.to.as_ref(), oldest.to.as_ref()))
                || only_in(&step.to, &step.from).any(|one| find(before, one).is_none())
        };
        let why = if !is_updated(newest) && !matches!(newest.field, Field::Item(..) | Field::Identifiers(_)) {
            "restrictions, credentials and deletions need requests of their own"
        } else if steps.iter().any(revives) {
            "the account would for a while get an identifier or a secret that only the job gave it"
        } else {
            continue;
        };
        for step in steps.iter_mut().filter(|step| step.outcome == Outcome::Planned) {
            step.outcome = Outcome::Left(Conflict::NotAtomic(why));
        }
    }
}

/// Makes one change of the steps of a field that went back, and one of those that stay.
pub(crate) fn sum_up(edit: &mut Edit) {
    let stays = |change: &Change| matches!(change.outcome, Outcome::Left(_));
    edit.changes.dedup_by(|older, newer| {
        let is_one = is_next_step(newer, older) && stays(older) == stays(newer);
        if is_one {
            newer.to = older.to.take();
        }
        is_one
    });
}
