//! Decides which fields of an account can be reverted.
//!
//! The job's first change of a field *marks* the field with its previous value. A later change by
//! anyone else is a conflict, because it may depend on the job's value. But a change that restores
//! the previous value clears the mark, so a rerun of an undo skips what is already reverted. If the
//! job's value then returns, as after the undo of an undo, that is a conflict.
//!
//! A change that is tied to other changes is a separate *step* in the mark, because it may only be
//! reverted together with them. A step is removed once the field has the value from before the
//! step.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_accounts::{ChangeEvent, ChangeKind, SESSIONS_FIELD, is_restriction_code_field};
use holdfast_client::v1::{self, AccountState};
use holdfast_types::{Millis, Realm};

use crate::field::{is_same_ignoring_login_updates, is_same_value};
use crate::sessions::AddedLoginMethods;
use crate::sets::DisjointSets;
use crate::survey::{Event, JobScan};
use crate::ties::{RevertDependencies, RevertTogetherReason};
use crate::timeline::{Entry, Timeline};
use crate::{Change, Conflict, Edit, Error, Field, Job, Outcome, Value};

const EXPIRED_ITEM_CONFLICT: Conflict =
    Conflict::NotAtomic("a transaction has used an expiry that has passed");

/// The changes that an undo plans for an account, and the archived state that they are based on.
pub(crate) struct Plan {
    pub(crate) edit: Edit,
    /// The account as of the last entry in the archived log.
    pub(crate) account: v1::Account,
    /// The last archived event about the account's items.
    pub(crate) last_item_event: Option<Event>,
    /// Whether the job has created the account.
    pub(crate) is_new: bool,
    /// The time of the account's last archived event.
    pub(crate) last_event: Millis,
    /// The sets of this account's changes that must be reverted together. Until the atomic groups
    /// are built, [`Change::atomic_group`] is an index into this list.
    pub(crate) tied_sets: Vec<ChangesRevertedTogether>,
}

/// The changes of one log entry to one account that must be reverted in a single request.
#[derive(Default)]
pub(crate) struct ChangesRevertedTogether {
    pub(crate) index: u64,
    pub(crate) ties: Vec<RevertTogetherReason>,
    pub(crate) conflict: Option<Conflict>,
    /// The changed fields. Once the [`Plan`] is built, this lists only the fields that already have
    /// their previous value again, and so need no revert.
    pub(crate) fields: Vec<Field>,
}

#[derive(Default)]
struct FieldRevertStep {
    before: Option<Value>,
    index: u64,
    /// The index of the [`ChangesRevertedTogether`] that this change must be reverted with. `None`:
    /// this step covers one or more consecutive changes that can be reverted on their own.
    tied_set: Option<usize>,
}

#[derive(Default)]
struct FieldHistory {
    /// The job's changes of the field, oldest first.
    steps: Vec<FieldRevertStep>,
    conflict: Option<Conflict>,
}

/// Tracks which of one account's fields the job has changed, and which of those have conflicts.
pub(crate) struct JobChangeTracker<'b> {
    job: &'b Job,
    realm: &'b Realm,
    ties: &'b RevertDependencies,
    account: String,
    now: Millis,
    marks: BTreeMap<Field, FieldHistory>,
    /// For each field that someone has already set back to its value before the job: the value that
    /// the job had set.
    reverted_job_values: BTreeMap<Field, Option<Value>>,
    pub(crate) tied_sets: Vec<ChangesRevertedTogether>,
    /// The fields with a change that must be reverted together with other changes (see
    /// [`ChangesRevertedTogether`]).
    tied: BTreeSet<Field>,
    /// Items that have expired, so that a transaction which changed them cannot be reverted. No
    /// other change of these items may be reverted either.
    expired_items: BTreeSet<Field>,
    is_new: bool,
    /// Whether anyone other than the job has changed the account, logged in to it or written its
    /// items.
    is_used: bool,
}

pub(crate) fn plan_account_undo(
    mut timeline: Timeline<'_>,
    job: &Job,
    survey: &JobScan,
    now: Millis,
) -> Result<Plan, Error> {
    let mut blame = JobChangeTracker::new(
        job,
        &survey.realm.value,
        &survey.ties,
        timeline.id.to_string(),
        now,
    );
    let (mut last_item_event, mut last_event) = (None, Millis(0));
    let mut given = AddedLoginMethods::default();
    while let Some(entry) = timeline.next_entry()? {
        blame.add_entry(&entry);
        given.add_entry(job, &entry);
        last_event = entry
            .events
            .last()
            .map_or(last_event, |event| job.corrections.time_of(event.stamp));
        last_item_event = entry
            .events
            .into_iter()
            .rfind(|event| !event.value.items.is_empty())
            .or(last_item_event);
    }
    let account = timeline
        .account
        .ok_or_else(|| Error::damaged("an account has events, but no row"))?;
    let mut edit = Edit {
        account: timeline.id.to_string(),
        revision: account.revision,
        ends_sessions: given.must_end_sessions,
        has_later_login_method: given.has_login_method_added_after_job(&timeline.fields),
        ..Edit::default()
    };
    let has_held = blame.marks.contains_key(&Field::Other("legal_holds".into()));
    edit.changes = blame.build_reverting_changes(timeline.fields);
    if blame.is_new && account.delete_time.is_none() {
        edit.changes
            .push(Change::planned(Field::Deletion, None, Some(Value::Pending)));
        edit.skip_changes(&Conflict::Used, |_| blame.is_used);
    }
    if let Some(conflict) = survey.ties.deletion_conflict(&timeline.id) {
        edit.skip_changes(&conflict, |one| one.to == Some(Value::Pending));
    }
    // The job created this account and placed a legal hold on it. The hold prevents its purge, so
    // report a conflict.
    if blame.is_new && has_held {
        edit.changes
            .push(Change::skipped("legal_holds", Conflict::NotUndone));
    }
    if account.state() == AccountState::PendingDeletion
        && !edit.planned_changes_mut().any(|one| one.field == Field::Deletion)
    {
        // The owner may undelete the account at any time, so its restrictions are still reverted.
        edit.skip_changes(&Conflict::Deleted, |one| {
            !matches!(one.field, Field::Restriction(_))
        });
    }
    Ok(Plan {
        edit,
        account,
        last_item_event,
        is_new: blame.is_new,
        last_event,
        tied_sets: blame.tied_sets,
    })
}

/// Whether an event belongs to the job and can be reverted. A merge or an unmerge cannot be
/// reverted.
pub(crate) fn is_job_event(job: &Job, event: &Event) -> bool {
    job.matches(event) && !is_merge(event)
}

fn is_merge(event: &Event) -> bool {
    matches!(event.value.kind, ChangeKind::Merged | ChangeKind::MergeUndone)
}

/// Whether an event may have changed a field.
pub(crate) fn event_touches(event: &Event, field: &Field) -> bool {
    match field {
        Field::Item(place, _) => event.value.items.iter().any(|item| {
            item.place.collection == place.collection
                && (item.place.key.is_empty() || item.place.key == place.key)
        }),
        _ => event.value.fields.contains(&field.name_in_change_events()),
    }
}

/// The fields that an event reports as changed: single items if it lists them, else field groups.
fn changed_fields(realm: &Realm, event: &ChangeEvent) -> BTreeSet<Field> {
    if event.items.is_empty() || event.items.iter().any(|item| item.place.key.is_empty()) {
        // An undo never restores sessions, so an event that ends sessions causes no conflict.
        let fields = event.fields.iter().filter(|field| *field != SESSIONS_FIELD);
        let fields = fields.filter(|field| !is_restriction_code_field(field));
        return fields.cloned().map(Field::Other).collect();
    }
    event
        .items
        .iter()
        .map(|item| Field::for_item(realm, &item.place))
        .collect()
}

/// Whether a log entry may have consumed (read and deleted) this item. Unrelated users share
/// realm-owned items, so such an item counts only if the consuming request's event names it.
fn may_have_consumed_item(entry: &Entry, field: &Field) -> bool {
    let naming = || entry.events.iter().filter(|event| event_touches(event, field));
    let is_shared = naming().any(|event| event.value.account.is_realm());
    entry
        .takes
        .iter()
        .any(|take| !is_shared || take.is_none_or(|stamp| naming().any(|event| event.stamp == stamp)))
}

/// Splits the events of one entry into groups that can be reverted independently. Only events on
/// the realm's own items are split: they belong together only if they touch the same item.
fn split_independent_events<'e>(events: &[&'e Event]) -> Vec<Vec<&'e Event>> {
    let places = |event: &'e Event| event.value.items.iter().map(|item| &item.place);
    if events
        .iter()
        .any(|event| !event.value.account.is_realm() || places(event).any(|place| place.key.is_empty()))
    {
        return vec![events.to_vec()];
    }
    let (mut sets, mut first) = (DisjointSets::default(), BTreeMap::new());
    for (at, event) in (0..).zip(events) {
        places(event).for_each(|place| sets.join(*first.entry(place).or_insert(at), at));
    }
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (at, event) in (0..).zip(events) {
        groups.entry(sets.root(at)).or_default().push(*event);
    }
    groups.into_values().collect()
}

fn any_event_touches(events: &[&Event], field: &Field) -> bool {
    events.iter().any(|event| event_touches(event, field))
}

impl<'b> JobChangeTracker<'b> {
    pub(crate) fn new(
        job: &'b Job,
        realm: &'b Realm,
        ties: &'b RevertDependencies,
        account: String,
        now: Millis,
    ) -> Self {
        JobChangeTracker {
            job,
            realm,
            ties,
            account,
            now,
            marks: BTreeMap::new(),
            reverted_job_values: BTreeMap::new(),
            tied_sets: Vec::new(),
            tied: BTreeSet::new(),
            expired_items: BTreeSet::new(),
            is_new: false,
            is_used: false,
        }
    }

    /// Returns the changes that revert the job, newest first. `fields` holds the current values.
    pub(crate) fn build_reverting_changes(&mut self, mut fields: BTreeMap<Field, Value>) -> Vec<Change> {
        let mut changes = Vec::new();
        for (field, FieldHistory { steps, conflict }) in std::mem::take(&mut self.marks) {
            let conflict = conflict.or(self
                .expired_items
                .contains(&field)
                .then_some(EXPIRED_ITEM_CONFLICT));
            let has_ties = steps.iter().any(|step| step.tied_set.is_some());
            // The undo deletes an account that the job created, so its fields need no revert,
            // except those that must be reverted together with other changes.
            if self.is_new && !has_ties {
                continue;
            }
            let mut from = fields.remove(&field).filter(|value| value.is_unexpired(self.now));
            for FieldRevertStep {
                before,
                index,
                tied_set,
            } in steps.into_iter().rev()
            {
                if let Some(tied_set) = tied_set {
                    self.tied_sets[tied_set].fields.retain(|other| *other != field);
                } else if has_ties {
                    self.tied_sets.push(ChangesRevertedTogether {
                        index,
                        ..ChangesRevertedTogether::default()
                    });
                }
                let from = std::mem::replace(&mut from, before.clone());
                let change = match conflict.clone() {
                    // After a merge, the values and item keys may be another person's, so hide
                    // them.
                    Some(Conflict::Merged) => {
                        Change::skipped(field.name_in_change_events(), Conflict::Merged)
                    }
                    conflict => Change {
                        outcome: conflict.map_or(Outcome::Planned, Outcome::Left),
                        ..Change::planned(field.clone(), from, before)
                    },
                };
                let atomic_group = has_ties.then(|| tied_set.unwrap_or(self.tied_sets.len() - 1) as u64);
                changes.push(Change {
                    atomic_group,
                    ..change
                });
            }
        }
        changes.dedup_by(|one, other| {
            one.field == other.field && one.atomic_group.or(other.atomic_group).is_none()
        });
        changes
    }

    /// Records which changes of `own`, the job's events in `entry`, must be reverted together.
    /// Returns the index of the new [`ChangesRevertedTogether`], or `None` if each can be reverted
    /// on its own.
    fn record_changes_reverted_together(
        &mut self,
        entry: &Entry,
        own: &[&Event],
        others: &[&Event],
    ) -> Option<usize> {
        let (mut tied_set, mut tying, mut is_mixed) = (ChangesRevertedTogether::default(), Vec::new(), false);
        for event in own {
            let Some((tie, conflict)) = self.ties.atomic_request_of(event) else {
                continue;
            };
            tied_set.ties.push(tie);
            tied_set.conflict = tied_set.conflict.or(conflict.cloned());
            is_mixed |= changed_fields(self.realm, &event.value)
                .iter()
                .any(|field| any_event_touches(others, field));
            tying.push(*event);
        }
        for change in entry
            .changes
            .iter()
            .filter(|change| any_event_touches(own, &change.field))
        {
            let handovers = self
                .ties
                .ownership_transfer_ties(self.realm, entry.index, change, self.now);
            let [from, to] = self.unexpired_values(change);
            if (any_event_touches(&tying, &change.field) || !handovers.is_empty()) && !is_same_value(from, to)
            {
                match any_event_touches(others, &change.field) {
                    true => is_mixed = true,
                    false => tied_set.fields.push(change.field.clone()),
                }
            }
            // An expired item cannot be restored. It may also have been consumed before it expired
            // (as when a gift card is redeemed), so the transaction cannot be reverted.
            let mut values = change.from.iter().chain(&change.to);
            if any_event_touches(&tying, &change.field)
                && values.any(|one| matches!(one, Value::Item(_)) && !one.is_unexpired(self.now))
            {
                self.expired_items.insert(change.field.clone());
                tied_set.conflict.get_or_insert(EXPIRED_ITEM_CONFLICT);
            }
            tied_set.ties.extend(handovers);
        }
        if tied_set.ties.is_empty() {
            return None;
        }
        tied_set.index = entry.index;
        tied_set.conflict = tied_set
            .conflict
            .or(is_mixed.then(|| Conflict::Tied(self.account.clone())));
        self.tied.extend(tied_set.fields.iter().cloned());
        self.tied_sets.push(tied_set);
        Some(self.tied_sets.len() - 1)
    }

    /// The values before and after a change. A value that has expired counts as absent.
    fn unexpired_values<'c>(&self, change: &'c Change) -> [Option<&'c Value>; 2] {
        [&change.from, &change.to].map(|value| value.as_ref().filter(|one| one.is_unexpired(self.now)))
    }

    pub(crate) fn add_entry(&mut self, entry: &Entry) {
        let (own, others): (Vec<_>, Vec<_>) = entry
            .events
            .iter()
            .partition(|event| is_job_event(self.job, event));
        self.is_new |= own.iter().any(|event| event.value.kind == ChangeKind::Created);
        let tied_sets: Vec<usize> = split_independent_events(&own)
            .iter()
            .filter_map(|own| self.record_changes_reverted_together(entry, own, &others))
            .collect();
        // An event without a request ID is an automatic expiry. It is a consequence of the job's
        // own change, so it is not a conflict.
        let asked: Vec<_> = others
            .iter()
            .copied()
            .filter(|event| event.value.request_id.is_some())
            .collect();
        // If someone deletes a whole collection, no row changes for an item that the job had
        // already removed. That item must still not be restored, so record a conflict.
        if asked
            .iter()
            .flat_map(|event| &event.value.items)
            .any(|item| item.deleted)
        {
            let changed: BTreeSet<_> = entry.changes.iter().map(|change| &change.field).collect();
            self.mark_conflicts(&Conflict::Changed, |field| {
                matches!(field, Field::Item(..))
                    && any_event_touches(&asked, field)
                    && !changed.contains(field)
            });
        }
        for event in entry.events.iter().filter(|event| is_merge(event)) {
            self.add_merge(event);
        }
        // Count the changes in this entry that revert part of an atomic group. They come from an
        // earlier, interrupted undo, so they are no sign that someone is using an account that the
        // job created.
        let mut unwound = 0;
        for change in &entry.changes {
            let has_expired = change.to.is_none()
                && change
                    .from
                    .as_ref()
                    .is_some_and(|one| !one.is_unexpired(self.now));
            let is_by_job = any_event_touches(&own, &change.field);
            match (is_by_job, any_event_touches(&others, &change.field)) {
                (true, false) => {
                    let tied_set = tied_sets
                        .iter()
                        .copied()
                        .find(|at| self.tied_sets[*at].fields.contains(&change.field));
                    self.add_job_change(change, entry, tied_set);
                }
                (true, true) => self.mark_field_conflict(change.field.clone(), Conflict::SameEntry),
                (false, _)
                    if has_expired
                        && !may_have_consumed_item(entry, &change.field)
                        && !any_event_touches(&asked, &change.field) => {}
                // The job created this item, and someone else consumed it (as when a gift card is
                // redeemed). The item is absent again, but it has had an effect, so this is a
                // conflict.
                (false, _)
                    if change.to.is_none()
                        && self.job_created_item(&change.field)
                        && may_have_consumed_item(entry, &change.field) =>
                {
                    self.mark_field_conflict(change.field.clone(), Conflict::Taken)
                }
                (false, _) => {
                    unwound +=
                        usize::from(self.add_non_job_change(change) && self.tied.contains(&change.field))
                }
            }
        }
        let is_unwinding = unwound > 0 && unwound == entry.changes.len();
        self.is_used |= (!others.is_empty() && !is_unwinding) || (entry.has_use && own.is_empty());
        self.mark_conflicts_seen_only_in_events(&own, &others);
        if entry.events.iter().any(is_merge) {
            self.mark_conflicts(&Conflict::Merged, can_account_merge_move_field);
        }
    }

    /// Records conflicts for changes that the job's events report, but that comparing row versions
    /// does not reveal.
    fn mark_conflicts_seen_only_in_events(&mut self, own: &[&Event], others: &[&Event]) {
        for event in own.iter().map(|event| &event.value) {
            // The job and someone else may have made opposite changes in one log entry. The stored
            // row then shows neither.
            for field in changed_fields(self.realm, event) {
                if any_event_touches(others, &field) {
                    let name = field.to_string();
                    self.mark_conflicts(&Conflict::SameEntry, |marked| {
                        marked.name_in_change_events() == name
                    });
                    self.marks.retain(|marked, _| marked.to_string() != name);
                    self.mark_field_conflict(field, Conflict::SameEntry);
                } else if matches!(&*field.name_in_change_events(), "consents" | "legal_holds") {
                    self.mark_field_conflict(field, Conflict::NotUndone);
                }
            }
            let name = match event.kind {
                ChangeKind::Purged => "account",
                ChangeKind::IdentifierReleased => "quarantine",
                ChangeKind::VerificationRequested => "verification_codes",
                _ => continue,
            };
            self.mark_field_conflict(Field::Other(name.into()), Conflict::NotUndone);
        }
    }

    /// Whether the job has created this item.
    fn job_created_item(&self, field: &Field) -> bool {
        let mark = self.marks.get(field).filter(|_| matches!(field, Field::Item(..)));
        mark.is_some_and(|mark| mark.steps.iter().any(|step| step.before.is_none()))
    }

    fn add_job_change(&mut self, change: &Change, entry: &Entry, tied_set: Option<usize>) {
        let [from, to] = self.unexpired_values(change);
        // Do not revert this item. Its previous value has expired, so a revert would delete it. But
        // the item is part of an earlier transaction, which may not be revertible.
        if matches!(change.from, Some(Value::Item(_))) && from.is_none() && self.tied.contains(&change.field)
        {
            self.expired_items.insert(change.field.clone());
        }
        let conflict = self
            .marks
            .get(&Field::Other(change.field.name_in_change_events()))
            .and_then(|mark| mark.conflict.clone());
        let mark = self.marks.entry(change.field.clone());
        let mark = mark.or_insert_with(|| FieldHistory {
            steps: Vec::new(),
            conflict,
        });
        if tied_set.is_some() || mark.steps.last().is_none_or(|last| last.tied_set.is_some()) {
            mark.steps.push(FieldRevertStep {
                before: from.cloned(),
                index: entry.index,
                tied_set,
            });
        }
        let is_back =
            |last: &mut FieldRevertStep| mark.conflict.is_none() && is_same_value(last.before.as_ref(), to);
        if mark.steps.pop_if(is_back).is_some() {
            if mark.steps.is_empty() {
                self.marks.remove(&change.field);
            }
        } else if may_have_consumed_item(entry, &change.field) && matches!(change.field, Field::Item(..)) {
            mark.conflict.get_or_insert(Conflict::Taken);
        }
    }

    /// Records a change that the job did not make. Returns whether it reverted any of the job's
    /// changes.
    fn add_non_job_change(&mut self, change: &Change) -> bool {
        let [from, to] = self.unexpired_values(change);
        let Some(mark) = self.marks.get_mut(&change.field) else {
            let taken_back = self.reverted_job_values.get(&change.field);
            if taken_back.is_some_and(|value| is_same_value(value.as_ref(), to)) && !is_same_value(from, to) {
                let step = FieldRevertStep {
                    before: from.cloned(),
                    ..FieldRevertStep::default()
                };
                let mark = FieldHistory {
                    steps: vec![step],
                    conflict: Some(Conflict::Changed),
                };
                self.marks.insert(change.field.clone(), mark);
            }
            return false;
        };
        let is_login = is_same_ignoring_login_updates(change.from.as_ref(), to);
        let is_back = |step: &FieldRevertStep| is_same_value(step.before.as_ref(), to);
        let kept = match mark.conflict {
            None => mark.steps.iter().rposition(is_back),
            Some(Conflict::Changed) => mark.steps.first().is_some_and(is_back).then_some(0),
            Some(_) => None,
        };
        match kept {
            Some(0) => {
                if mark.conflict.is_none() {
                    self.reverted_job_values
                        .insert(change.field.clone(), from.cloned());
                }
                self.marks.remove(&change.field);
            }
            Some(kept) => mark.steps.truncate(kept),
            None if is_login => {}
            None => mark.conflict = mark.conflict.take().or(Some(Conflict::Changed)),
        }
        kept.is_some()
    }

    fn add_merge(&mut self, event: &Event) {
        let is_emptied = event.value.fields.iter().any(|name| name == "merged_into");
        self.mark_conflicts(&Conflict::Merged, |field| {
            can_account_merge_move_field(field) || (is_emptied && !matches!(field, Field::Other(_)))
        });
        let other = event.value.other_account.as_ref().map_or("", |id| id.as_str());
        let field = Field::Other(format!("merge.{other}"));
        // If an earlier merge with the same account is recorded, this event undoes it, and no
        // conflict remains.
        if self.marks.remove(&field).is_none() && self.job.matches(event) {
            self.mark_field_conflict(field, Conflict::NotUndone);
        }
    }

    fn mark_conflicts(&mut self, conflict: &Conflict, is_hit: impl Fn(&Field) -> bool) {
        for (_, mark) in self.marks.iter_mut().filter(|(field, _)| is_hit(field)) {
            if mark.conflict.is_none() || *conflict == Conflict::Merged {
                mark.conflict = Some(conflict.clone());
            }
        }
    }

    fn mark_field_conflict(&mut self, field: Field, conflict: Conflict) {
        let mark = self.marks.entry(field).or_default();
        if mark.steps.is_empty() {
            mark.steps.push(FieldRevertStep::default());
        }
        if mark.conflict != Some(Conflict::Merged) {
            mark.conflict = Some(conflict);
        }
    }
}

/// Whether a merge can move a value of this field into the surviving account. What it moves depends
/// on the value that the survivor already has.
fn can_account_merge_move_field(field: &Field) -> bool {
    !matches!(field, Field::Text(_) | Field::Label(_) | Field::Other(_))
}
