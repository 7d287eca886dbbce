//! Finds the changes of a job that may only be reverted together.
//!
//! Changes are *tied* in two cases. First, one request changed several accounts, or an item and
//! anything else. The events of a request have the same log timestamp. Second, in a *handover*, the
//! job moved an identifier or a unique key from one account to another, perhaps in two requests.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use holdfast_accounts::{ChangeKind, ItemKey, ItemStepResults, Outcome};
use holdfast_machine::{SequencedRow, envelope};
use holdfast_storage::schema::{account, item, request};
use holdfast_types::{AccountId, Family, Millis, Realm, Stamp};

use crate::archive::Archive;
use crate::blame::{event_touches, is_job_event};
use crate::histories::{RowHistories, parse_item_suffix, split_account_key};
use crate::survey::{BackupRowsToRead, Event, JobScan};
use crate::timeline::Timeline;
use crate::write::identifiers_only_in;
use crate::{Change, Conflict, Error, Field, Job};

/// A *tie*: why changes must be reverted together. One request made them, or they moved an
/// identifier or a unique item key between accounts.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum RevertTogetherReason {
    Request(Stamp),
    Handover(usize),
}

/// An account's gain or loss of an identifier or a unique item key. Sorting puts each loss directly
/// before the next gain of the same identifier or key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct OwnershipChange {
    /// A hash of the identifier or key, to save memory. A collision only causes unrelated changes
    /// to be reverted together.
    claim: u64,
    index: u64,
    is_gain: bool,
}

/// The job's requests and ownership transfers whose changes must be reverted together.
#[derive(Default)]
pub(crate) struct RevertDependencies {
    /// Each request whose changes must be reverted together, by its log timestamp. The value is the
    /// conflict that prevents the revert, if one is known.
    requests: HashMap<Stamp, Option<Box<Conflict>>>,
    /// Accounts that the undo must not delete, because they may hold one side of a transaction that
    /// is not reverted, such as the credit of a transfer.
    undeletable_accounts: HashMap<AccountId, Conflict>,
    handovers: HashMap<OwnershipChange, usize>,
    hasher: RandomState,
    /// Whether an account may have lost an identifier.
    has_lost_identifier: bool,
    /// The collections in which an account has lost an item.
    collections_with_deletions: HashSet<String>,
}

impl RevertDependencies {
    /// Records which of the job's requests in one log entry must be reverted atomically. `events`
    /// holds all of the entry's events for this realm.
    pub(crate) fn record_atomic_requests(
        &mut self,
        (realm, job): (&Realm, &Job),
        events: &[Event],
        rows: &[SequencedRow],
        wanted: &mut BackupRowsToRead,
    ) -> Result<(), Error> {
        let silent = EventlessItemChanges::collect(realm, events, rows)?;
        for request in events.chunk_by(|one, next| one.stamp == next.stamp) {
            let (own, others): (Vec<_>, Vec<_>) = request.iter().partition(|event| is_job_event(job, event));
            for event in own.iter().map(|event| &event.value) {
                self.has_lost_identifier |=
                    event.kind != ChangeKind::Created && !event.identifier_kinds.is_empty();
                let lost = event.items.iter().filter(|item| item.deleted);
                self.collections_with_deletions
                    .extend(lost.map(|item| item.place.collection.clone()));
            }
            // Automatic expiries have no request ID. Items that expire together need not be
            // reverted together.
            let Some(first) = own.first().filter(|event| event.value.request_id.is_some()) else {
                continue;
            };
            let parts = silent
                .records
                .get(&first.stamp)
                .map_or(0, |done| done.parts.len());
            let created = request
                .iter()
                .find(|event| parts > 0 && event.value.kind == ChangeKind::Created);
            // The transaction only created an account with its items. Deleting the account reverts
            // all of it, so there is nothing to record.
            if created.is_some_and(|new| {
                parts == 1
                    && request
                        .iter()
                        .all(|event| event.value.account == new.value.account)
            }) {
                continue;
            }
            let unseen = silent.possibly_changed_collections(request);
            self.undeletable_accounts.extend(
                unseen
                    .iter()
                    .map(|(account, name)| (account.clone(), Conflict::NoFeed(name.clone()))),
            );
            self.undeletable_accounts
                .extend(created.map(|new| (new.value.account.clone(), Conflict::NotUndone)));
            let conflict = match others.first() {
                Some(other) => Some(Conflict::NotSelected(other.value.account.to_string())),
                // The transaction created an account and changed something else, such as an
                // invitation. No single request can both delete the account and revert the rest.
                None if created.is_some() => Some(Conflict::NotUndone),
                None => unseen.first().map(|item| Conflict::NoFeed(item.1.clone())),
            };
            if conflict.is_some() || request.len() > 1 || first.value.items.len() > 1 {
                self.requests.insert(first.stamp, conflict.map(Box::new));
                let keys: Vec<_> = own
                    .iter()
                    .map(|one| account::key(realm, &one.value.account))
                    .collect();
                for pair in keys.windows(2) {
                    wanted.revert_together(
                        wanted.hashed_account_key(&pair[0]),
                        wanted.hashed_account_key(&pair[1]),
                    );
                }
            }
        }
        Ok(())
    }

    /// If the changes of this event's request must be reverted together, returns the
    /// [`RevertTogetherReason`], and the conflict that prevents the revert, if any.
    pub(crate) fn atomic_request_of(
        &self,
        event: &Event,
    ) -> Option<(RevertTogetherReason, Option<&Conflict>)> {
        let conflict = self.requests.get(&event.stamp)?;
        Some((RevertTogetherReason::Request(event.stamp), conflict.as_deref()))
    }

    /// Why an account must not be deleted: it may hold one side of a transfer that is not reverted.
    pub(crate) fn deletion_conflict(&self, account: &AccountId) -> Option<Conflict> {
        self.undeletable_accounts.get(account).cloned()
    }

    /// One [`RevertTogetherReason`] for each move of an identifier or a unique item key between two
    /// accounts that this change is part of.
    pub(crate) fn ownership_transfer_ties(
        &self,
        realm: &Realm,
        index: u64,
        change: &Change,
        now: Millis,
    ) -> Vec<RevertTogetherReason> {
        let turns = self.ownership_changes(realm, index, change, now);
        let known = turns.iter().filter_map(|turn| self.handovers.get(turn));
        known.copied().map(RevertTogetherReason::Handover).collect()
    }

    fn ownership_changes(
        &self,
        realm: &Realm,
        index: u64,
        change: &Change,
        now: Millis,
    ) -> Vec<OwnershipChange> {
        let (from, to) = (&change.from, &change.to);
        let turn = |claim, is_gain| OwnershipChange {
            claim,
            index,
            is_gain,
        };
        if let Field::Item(place, _) = &change.field {
            let [had, has] = [from, to].map(|value| value.as_ref().is_some_and(|one| one.is_unexpired(now)));
            let is_turn = had != has && has_unique_keys(realm, &place.collection);
            return Vec::from_iter(is_turn.then(|| turn(self.hasher.hash_one(place), has)));
        }
        let mut turns = Vec::new();
        for (has, lacks, is_gain) in [(from, to, false), (to, from, true)] {
            for one in identifiers_only_in(has, lacks) {
                let claim = self
                    .hasher
                    .hash_one((one.kind, &one.issuer, &one.canonical_value));
                turns.push(turn(claim, is_gain));
            }
        }
        turns
    }
}

fn has_unique_keys(realm: &Realm, collection: &str) -> bool {
    let rules = realm.config.collections.get(collection);
    rules.is_some_and(|rules| rules.unique_keys)
}

/// Finds the identifiers and unique item keys that the job moved between accounts. Events do not
/// contain identifiers, so this reads the rows of all accounts that the job changed.
pub(crate) async fn find_ownership_transfers(
    archive: &mut Archive,
    survey: &mut JobScan,
    (job, now): (&Job, Millis),
    memory_bytes: usize,
) -> Result<(), Error> {
    let (realm, ties) = (&survey.realm.value, &survey.ties);
    let has_lost = ties.has_lost_identifier
        || ties
            .collections_with_deletions
            .iter()
            .any(|name| has_unique_keys(realm, name));
    let (mut turns, mut from) = (
        Vec::new(),
        (has_lost && survey.wanted.account_count() > 1).then(Vec::new),
    );
    while let Some(first) = from {
        let mut histories = RowHistories::read(archive, survey, first, memory_bytes).await?;
        while let Some(history) = histories.pop() {
            let (member, mut timeline) = (
                survey.wanted.hashed_account_key(&history.0),
                Timeline::new(survey, history)?,
            );
            while let Some(entry) = timeline.next_entry()? {
                let own: Vec<_> = entry
                    .events
                    .iter()
                    .filter(|event| is_job_event(job, event))
                    .collect();
                for change in &entry.changes {
                    if own.iter().any(|event| event_touches(event, &change.field)) {
                        let found = ties.ownership_changes(realm, entry.index, change, now);
                        turns.extend(found.into_iter().map(|turn| (turn, member)));
                    }
                }
            }
            // Yield, so that open connections can answer keepalive pings.
            tokio::task::yield_now().await;
        }
        from = histories.next_scan_start;
    }
    turns.sort_unstable();
    for (number, pair) in turns.windows(2).enumerate() {
        let ((loss, loser), (gain, gainer)) = (pair[0], pair[1]);
        if loss.claim == gain.claim && !loss.is_gain && gain.is_gain && loser != gainer {
            survey.ties.handovers.extend([(loss, number), (gain, number)]);
            survey.wanted.revert_together(loser, gainer);
        }
    }
    Ok(())
}

/// The item changes of a log entry that have no event, because their collection had no change feed.
#[derive(Default)]
struct EventlessItemChanges {
    /// The account, the collection and the write timestamp of each item that changed without an
    /// event. A deleted item has no timestamp.
    items: Vec<(AccountId, String, Option<Stamp>)>,
    /// The results of the log entry's transactions. Filled only if the entry changes items without
    /// an event, or creates an account.
    records: HashMap<Stamp, ItemStepResults>,
}

impl EventlessItemChanges {
    fn collect(realm: &Realm, events: &[Event], rows: &[SequencedRow]) -> Result<Self, Error> {
        let (mut silent, mut named) = (EventlessItemChanges::default(), HashSet::new());
        for event in events.iter().map(|event| &event.value) {
            let keys = event
                .items
                .iter()
                .map(|one| ItemKey::new(&event.account, &one.place));
            named.extend(keys.map(|key| item::key(realm, &key)));
        }
        let open = |value| envelope::decode(value).map_err(Error::damaged);
        for (_, key, value) in rows.iter().filter(|row| row.0 == Family::Activity) {
            let Some((owner, suffix)) = split_account_key(key) else {
                continue;
            };
            let Some(place) = parse_item_suffix(suffix).filter(|place| !place.is_internal()) else {
                continue;
            };
            let owner = account::decode_key(owner)?;
            if owner.realm == realm.number && !named.contains(key) {
                let stamp = value.as_ref().map(open).transpose()?.map(|row| row.stamp);
                silent.items.push((owner.id, place.collection, stamp));
            }
        }
        let creates = events.iter().any(|event| event.value.kind == ChangeKind::Created);
        let records = rows
            .iter()
            .filter(|row| row.0 == Family::Request && (creates || !silent.items.is_empty()));
        for value in records.filter_map(|row| row.2.as_ref()) {
            let row = open(value)?;
            if let Outcome::Transacted { items, .. } = request::decode(row.body)?.outcome {
                silent.records.insert(row.stamp, items);
            }
        }
        Ok(silent)
    }

    /// The accounts and collections that the request behind `events` may have changed without an
    /// event. A log entry keeps only each row's last version, so rows that a later request
    /// overwrote count too.
    fn possibly_changed_collections(&self, events: &[Event]) -> Vec<(AccountId, String)> {
        let stamp = events[0].stamp;
        let Some(done) = self.records.get(&stamp).filter(|done| !done.is_all_announced) else {
            return Vec::new();
        };
        let known: HashSet<_> = events.iter().map(|event| &event.value.account).collect();
        let found = self.items.iter().filter(|(account, _, written)| {
            written.is_none_or(|written| written >= stamp)
                && (done.parts.len() > known.len() || known.contains(account))
        });
        found
            .map(|(account, collection, _)| (account.clone(), collection.clone()))
            .collect()
    }
}
