//! Collects changes that depend on each other into *atomic groups*. An atomic group is reverted
//! atomically by one request, or not at all.
//!
//! A tied field has one change for each step of the job, newest first. So a long chain of transfers
//! is reverted one transfer at a time, and the balances add up in every intermediate state.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use holdfast_client::v1;

use crate::blame::Plan;
use crate::field::is_same_value;
use crate::sets::DisjointSets;
use crate::write::{find_identifier, identifiers, identifiers_only_in, is_profile_update};
use crate::{Change, Conflict, Edit, Field, Outcome};

/// A set of changes that must be reverted atomically.
#[derive(Default)]
pub(crate) struct AtomicGroup {
    /// The log index of the atomic group's last change.
    pub(crate) index: u64,
    /// The indexes of the plans that have a change in this atomic group.
    pub(crate) plans: BTreeSet<usize>,
    /// Why the atomic group cannot be reverted, regardless of the current values of its fields.
    pub(crate) conflict: Option<Conflict>,
    /// The identifiers that reverting the atomic group removes from accounts.
    pub(crate) freed_identifiers: Vec<v1::Identifier>,
}

/// The atomic groups, keyed by [`Change::atomic_group`].
pub(crate) type AtomicGroups = BTreeMap<u64, AtomicGroup>;

/// Builds the atomic groups. Accounts whose changes must be reverted together must all be in
/// `plans`.
pub(crate) fn build_atomic_groups(plans: &mut [Plan]) -> AtomicGroups {
    let (mut sets, mut first, mut count) = (DisjointSets::default(), HashMap::new(), 0);
    for plan in plans.iter_mut() {
        for change in &mut plan.edit.changes {
            change.atomic_group = change.atomic_group.map(|tied_set| count + tied_set);
        }
        for tied_set in &plan.tied_sets {
            for tie in &tied_set.ties {
                sets.join(*first.entry(*tie).or_insert(count), count);
            }
            count += 1;
        }
    }
    drop_groups_that_cancel_out(plans, sets.clone());
    let mut atomic_groups = AtomicGroups::new();
    for (at, plan) in plans.iter_mut().enumerate() {
        skip_changes_risking_unauthorized_access(&mut plan.edit);
        for change in &mut plan.edit.changes {
            let Some(number) = &mut change.atomic_group else {
                continue;
            };
            *number = sets.root(*number);
            let atomic_group = atomic_groups.entry(*number).or_default();
            atomic_group.plans.insert(at);
            atomic_group
                .freed_identifiers
                .extend(identifiers_only_in(&change.from, &change.to).cloned());
        }
    }
    let mut numbers = (0..).map(|tied_set| sets.root(tied_set));
    for (at, plan) in plans.iter_mut().enumerate() {
        for (tied_set, number) in std::mem::take(&mut plan.tied_sets).into_iter().zip(&mut numbers) {
            // Skip an atomic group without changes: it has already been reverted completely.
            let Some(atomic_group) = atomic_groups.get_mut(&number) else {
                continue;
            };
            atomic_group.index = atomic_group.index.max(tied_set.index);
            atomic_group.conflict = atomic_group.conflict.take().or(tied_set.conflict);
            // Someone else has set these fields back to their previous values, while the rest of
            // the atomic group is not reverted. That is a conflict.
            for field in tied_set.fields {
                atomic_group.plans.insert(at);
                plan.edit.changes.push(Change {
                    atomic_group: Some(number),
                    ..Change::skipped(field.name_in_change_events(), Conflict::Changed)
                });
            }
        }
    }
    atomic_groups
}

/// Whether two changes are for the same field, and both belong to atomic groups.
fn are_atomic_changes_of_same_field(one: &Change, next: &Change) -> bool {
    one.atomic_group.is_some() && next.atomic_group.is_some() && one.field == next.field
}

/// Drops each sequence of atomic groups whose combined effect leaves every field unchanged. Such
/// sequences occur if the selected job includes an earlier undo.
fn drop_groups_that_cancel_out(plans: &mut [Plan], mut chains: DisjointSets) {
    let mut needed = Vec::new();
    for steps in plans
        .iter()
        .flat_map(|plan| plan.edit.changes.chunk_by(are_atomic_changes_of_same_field))
    {
        let (newest, oldest) = (&steps[0], &steps[steps.len() - 1]);
        let Some(number) = newest.atomic_group else {
            continue;
        };
        for other in steps.iter().filter_map(|step| step.atomic_group) {
            chains.join(number, other);
        }
        if newest.outcome != Outcome::Planned || !is_same_value(newest.from.as_ref(), oldest.to.as_ref()) {
            needed.push(number);
        }
    }
    let needed: HashSet<_> = needed.into_iter().map(|number| chains.root(number)).collect();
    let is_needed = |change: &Change| {
        change
            .atomic_group
            .is_none_or(|number| needed.contains(&chains.root(number)))
    };
    plans
        .iter_mut()
        .for_each(|plan| plan.edit.changes.retain(is_needed));
}

/// Skips the changes of atomic groups that could give someone unauthorized access. Restrictions and
/// credentials need separate requests in a safe order. A run may stop after any request, so none
/// may restore, even temporarily, an identifier or a secret that only the job had added.
fn skip_changes_risking_unauthorized_access(edit: &mut Edit) {
    for steps in edit.changes.chunk_by_mut(are_atomic_changes_of_same_field) {
        let (newest, oldest) = (&steps[0], &steps[steps.len() - 1]);
        if newest.atomic_group.is_none() {
            continue;
        }
        let revives = |step: &Change| {
            let is_secret = step.field.is_secret() && step.to.is_some();
            let before = identifiers(oldest.to.as_ref());
            (is_secret && !is_same_value(step.to.as_ref(), oldest.to.as_ref()))
                || identifiers_only_in(&step.to, &step.from).any(|one| find_identifier(before, one).is_none())
        };
        let why = if !is_profile_update(newest)
            && !matches!(newest.field, Field::Item(..) | Field::Identifiers(_))
        {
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

/// Merges a field's consecutive changes for the report: at most one change for those that were
/// reverted, and one for those that were skipped.
pub(crate) fn merge_consecutive_changes(edit: &mut Edit) {
    let stays = |change: &Change| matches!(change.outcome, Outcome::Left(_));
    edit.changes.dedup_by(|older, newer| {
        let is_one = are_atomic_changes_of_same_field(newer, older) && stays(older) == stays(newer);
        if is_one {
            newer.to = older.to.take();
        }
        is_one
    });
}
