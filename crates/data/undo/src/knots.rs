//! Groups tied changes into *knots*. A knot is reverted atomically by one request, or not at all.
//!
//! A tied field has one change for each step of the job, newest first. So a long chain of transfers
//! is reverted one transfer at a time, and the balances add up in every intermediate state.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use holdfast_client::v1;

use crate::blame::Plan;
use crate::field::is_same;
use crate::sets::Sets;
use crate::write::{find, identifiers, is_updated, only_in};
use crate::{Change, Conflict, Edit, Field, Outcome};

/// A set of changes that must be reverted atomically.
#[derive(Default)]
pub(crate) struct Knot {
    /// The log index of the knot's last change.
    pub(crate) index: u64,
    /// The indexes of the plans that have a change in this knot.
    pub(crate) plans: BTreeSet<usize>,
    /// Why the knot cannot be reverted, regardless of the current values of its fields.
    pub(crate) conflict: Option<Conflict>,
    /// The identifiers that reverting the knot removes from accounts.
    pub(crate) freed: Vec<v1::Identifier>,
}

/// The knots, keyed by [`Change::knot`].
pub(crate) type Knots = BTreeMap<u64, Knot>;

/// Builds the knots. `plans` must include every account that is tied to one of its accounts.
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
            // A knot without changes has been reverted completely already.
            let Some(knot) = knots.get_mut(&number) else {
                continue;
            };
            knot.index = knot.index.max(share.index);
            knot.conflict = knot.conflict.take().or(share.conflict);
            // These fields have their previous value again, but not because this knot was reverted.
            // That is a conflict.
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

/// Drops chains of knots that leave every field with its original value. Such chains occur if the
/// selected job includes an earlier undo.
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

/// Skips tied changes that could give someone unauthorized access. Restrictions and credentials
/// must be written in their own order. And a run may stop after any step, so no step may restore an
/// identifier or a secret that only the job had added.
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

/// Collapses the steps of a field into one change for the reverted steps and one for the skipped.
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
