//! Decides which fields of an account can go back.
//!
//! The job's first change of a field *marks* it with the value before. Any other change of a marked
//! field is a conflict, because it may rest on the job's value. But if it brings the old value
//! back, the mark goes. That is how a repeated undo skips what is done.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_accounts::ChangeKind;
use holdfast_client::v1::{self, AccountState};
use holdfast_types::{Millis, Realm};

use crate::field::is_same;
use crate::survey::Event;
use crate::timeline::{Entry, Timeline};
use crate::{Change, Conflict, Edit, Error, Field, Job, Outcome, Value};

/// What an undo wants for an account, and what that rests on.
pub(crate) struct Plan {
    pub(crate) edit: Edit,
    /// The account at the end of the archive.
    pub(crate) account: v1::Account,
    /// The last archived event about its items.
    pub(crate) item_event: Option<Event>,
    /// Whether the job has created the account.
    pub(crate) is_new: bool,
    /// The time of its last archived event.
    pub(crate) last_event: Millis,
}

#[derive(Default)]
struct Mark {
    before: Option<Value>,
    conflict: Option<Conflict>,
}

struct Blame<'b> {
    job: &'b Job,
    realm: &'b Realm,
    now: Millis,
    marks: BTreeMap<Field, Mark>,
    is_new: bool,
    /// Whether anyone but the job has done something with the account.
    is_used: bool,
}

pub(crate) fn plan(mut timeline: Timeline<'_>, job: &Job, realm: &Realm, now: Millis) -> Result<Plan, Error> {
    let mut blame = Blame {
        job,
        realm,
        now,
        marks: BTreeMap::new(),
        is_new: false,
        is_used: false,
    };
    let (mut item_event, mut last_event) = (None, Millis(0));
    while let Some(entry) = timeline.next_entry()? {
        blame.entry(&entry);
        last_event = entry
            .events
            .last()
            .map_or(last_event, |event| event.stamp.millis());
        item_event = entry
            .events
            .into_iter()
            .rfind(|event| !event.value.items.is_empty())
            .or(item_event);
    }
    let account = timeline
        .account
        .ok_or_else(|| Error::damaged("an account has events, but no row"))?;
    let mut edit = Edit {
        account: timeline.id.to_string(),
        revision: account.revision,
        ..Edit::default()
    };
    let has_held = blame.marks.contains_key(&Field::Other("legal_holds".into()));
    if !blame.is_new {
        for (field, Mark { before, conflict }) in blame.marks {
            let from = timeline.fields.remove(&field).filter(|value| value.lasts(now));
            edit.changes.push(match conflict {
                // The values, and the key of an item, may be those of another person.
                Some(Conflict::Merged) => Change::left(field.group(), Conflict::Merged),
                _ => Change {
                    field,
                    from,
                    to: before,
                    outcome: conflict.map_or(Outcome::Planned, Outcome::Left),
                },
            });
        }
        edit.changes.dedup_by(|one, other| one.field == other.field);
    } else if account.delete_time.is_none() {
        edit.changes
            .push(Change::planned(Field::Deletion, None, Some(Value::Pending)));
        edit.leave(&Conflict::Used, |_| blame.is_used);
    }
    // A hold keeps the new account from being purged.
    if blame.is_new && has_held {
        edit.changes
            .push(Change::left("legal_holds", Conflict::NotUndone));
    }
    if account.state() == AccountState::PendingDeletion
        && !edit.planned().any(|one| one.field == Field::Deletion)
    {
        // Its owner may bring it back at any time, so its restrictions must be right.
        edit.leave(&Conflict::Deleted, |one| {
            !matches!(one.field, Field::Restriction(_))
        });
    }
    Ok(Plan {
        edit,
        account,
        item_event,
        is_new: blame.is_new,
        last_event,
    })
}

fn is_merge(event: &Event) -> bool {
    matches!(event.value.kind, ChangeKind::Merged | ChangeKind::MergeUndone)
}

/// Whether an event may have changed a field.
fn names(event: &Event, field: &Field) -> bool {
    match field {
        Field::Item(place, _) => event.value.items.iter().any(|item| {
            item.place.collection == place.collection
                && (item.place.key.is_empty() || item.place.key == place.key)
        }),
        _ => event.value.fields.contains(&field.group()),
    }
}

impl Blame<'_> {
    fn entry(&mut self, entry: &Entry) {
        let (own, others): (Vec<_>, Vec<_>) = entry
            .events
            .iter()
            .partition(|event| self.job.has(event) && !is_merge(event));
        self.is_new |= own.iter().any(|event| event.value.kind == ChangeKind::Created);
        self.is_used |= !others.is_empty() || (entry.has_use && own.is_empty());
        let any = |events: &[&Event], field: &Field| events.iter().any(|event| names(event, field));
        // Holdfast removes what has expired without a request id. That only completes the job's
        // change.
        let asked: Vec<_> = others
            .iter()
            .copied()
            .filter(|event| event.value.request_id.is_some())
            .collect();
        // Someone may delete a collection from which the job has removed an item already.
        if asked
            .iter()
            .flat_map(|event| &event.value.items)
            .any(|item| item.deleted)
        {
            self.contest(&Conflict::Changed, |field| {
                matches!(field, Field::Item(..)) && any(&asked, field)
            });
        }
        for event in entry.events.iter().filter(|event| is_merge(event)) {
            self.merge(event);
        }
        for change in &entry.changes {
            let has_expired =
                change.to.is_none() && change.from.as_ref().is_some_and(|one| !one.lasts(self.now));
            match (any(&own, &change.field), any(&others, &change.field)) {
                (true, false) => self.by_job(change, entry.has_take),
                (true, true) => self.give_up(change.field.clone(), Conflict::SameEntry),
                (false, _) if has_expired && !entry.has_take && !any(&asked, &change.field) => {}
                (false, _) => self.by_other(change),
            }
        }
        for event in own.iter().map(|event| &event.value) {
            // Two changes may have cancelled each other, so that no row shows them.
            let items = event
                .items
                .iter()
                .map(|item| Field::of_item(self.realm, &item.place));
            let mut named: BTreeSet<Field> = items.collect();
            if named.is_empty() || event.items.iter().any(|item| item.place.key.is_empty()) {
                named = event.fields.iter().cloned().map(Field::Other).collect();
            }
            for field in named {
                if any(&others, &field) {
                    let name = field.to_string();
                    self.contest(&Conflict::SameEntry, |marked| marked.group() == name);
                    self.marks.retain(|marked, _| marked.to_string() != name);
                    self.give_up(field, Conflict::SameEntry);
                } else if matches!(&*field.group(), "consents" | "legal_holds") {
                    self.give_up(field, Conflict::NotUndone);
                }
            }
            let name = match event.kind {
                ChangeKind::Purged => "account",
                ChangeKind::IdentifierReleased => "quarantine",
                ChangeKind::VerificationRequested => "verification_codes",
                _ => continue,
            };
            self.give_up(Field::Other(name.into()), Conflict::NotUndone);
        }
        if entry.events.iter().any(is_merge) {
            self.contest(&Conflict::Merged, may_move);
        }
    }

    fn by_job(&mut self, change: &Change, has_take: bool) {
        let [from, to] =
            [&change.from, &change.to].map(|value| value.as_ref().filter(|one| one.lasts(self.now)));
        let conflict = self
            .marks
            .get(&Field::Other(change.field.group()))
            .and_then(|mark| mark.conflict.clone());
        let mark = self.marks.entry(change.field.clone());
        let mark = mark.or_insert_with(|| Mark {
            before: from.cloned(),
            conflict,
        });
        if mark.conflict.is_none() && is_same(mark.before.as_ref(), to) {
            self.marks.remove(&change.field);
        } else if has_take && matches!(change.field, Field::Item(..)) {
            mark.conflict.get_or_insert(Conflict::Taken);
        }
    }

    fn by_other(&mut self, change: &Change) {
        let Some(mark) = self.marks.get_mut(&change.field) else {
            return;
        };
        let to = change.to.as_ref().filter(|one| one.lasts(self.now));
        let is_login = matches!(change.field, Field::Credential(_)) && is_same(change.from.as_ref(), to);
        if matches!(mark.conflict, None | Some(Conflict::Changed)) && is_same(mark.before.as_ref(), to) {
            self.marks.remove(&change.field);
        } else if !is_login {
            mark.conflict.get_or_insert(Conflict::Changed);
        }
    }

    fn merge(&mut self, event: &Event) {
        let is_emptied = event.value.fields.iter().any(|name| name == "merged_into");
        self.contest(&Conflict::Merged, |field| {
            may_move(field) || (is_emptied && !matches!(field, Field::Other(_)))
        });
        let other = event.value.other_account.as_ref().map_or("", |id| id.as_str());
        let field = Field::Other(format!("merge.{other}"));
        // A merge and its undoing cancel each other.
        if self.marks.remove(&field).is_none() && self.job.has(event) {
            self.give_up(field, Conflict::NotUndone);
        }
    }

    fn contest(&mut self, conflict: &Conflict, is_hit: impl Fn(&Field) -> bool) {
        for (_, mark) in self.marks.iter_mut().filter(|(field, _)| is_hit(field)) {
            if mark.conflict.is_none() || *conflict == Conflict::Merged {
                mark.conflict = Some(conflict.clone());
            }
        }
    }

    fn give_up(&mut self, field: Field, conflict: Conflict) {
        let mark = self.marks.entry(field).or_default();
        if mark.conflict != Some(Conflict::Merged) {
            mark.conflict = Some(conflict);
        }
    }
}

/// Whether a survivor's field decides what a merge moves.
fn may_move(field: &Field) -> bool {
    !matches!(field, Field::Text(_) | Field::Label(_) | Field::Other(_))
}
