//! Searches the change log. Stamps rise with the log index, and within an entry. So a change is
//! found by its stamp with a binary search over the keys, and needs no index of its own.

use std::ops::{Bound, Range};

use holdfast_accounts::ChangeKind;
use holdfast_machine::{EventLog, State, envelope, layout};
use holdfast_types::{AccountId, Family, Millis, PreviousChangeLocation, RealmNumber, ShardId, Stamp};

use super::{ChangeRow, FAMILY, events_from, read_row};
use crate::engine::{Direction, EngineError, Row, View};
use crate::schema::{Damaged, bootstrap};

/// Number of index ranges into which the change log is split to estimate its size.
const SIZE_ESTIMATE_RANGES: u64 = 64;
/// Minimum number of rows that are read to estimate the size of a range of the change log.
const SIZE_SAMPLE_ROWS_MIN: usize = 16;

/// A shard's change log in one view, or its log of login events.
pub struct ChangeLog<'v> {
    view: &'v dyn View,
    which: EventLog,
    /// The shard's state in this view, with its log clock and the oldest retained change index.
    pub state: State,
    /// Log index of the last entry that the view includes.
    pub applied: u64,
}

/// The position of a change in the change log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// Log index.
    pub index: u64,
    /// The position within the log entry, from 0.
    pub sequence: u32,
    /// The change's hybrid logical timestamp.
    pub stamp: Stamp,
}

/// The result of looking for an account's previous change.
#[derive(Debug, Clone, PartialEq)]
pub enum Found {
    /// The change was found. The second field is the position of the change before it, or `None` if
    /// this is the account's first change.
    Change(Box<ChangeRow>, Option<PreviousChangeLocation>),
    /// The search has reached its row limit. It can continue from this position.
    NotYet(PreviousChangeLocation),
    /// The change is no longer retained.
    Expired,
}

impl<'v> ChangeLog<'v> {
    /// The change log in `view`, which includes all entries up to `applied`.
    pub fn open(view: &'v dyn View, shard: ShardId, applied: u64) -> Result<Self, EngineError> {
        let state = match view.get(Family::Meta, &layout::state_key(shard))? {
            Some(bytes) => {
                State::decode(&bytes).map_err(|error| Damaged::new(Family::Meta, error.to_string()))?
            }
            None => State::new(shard),
        };
        Ok(ChangeLog {
            view,
            which: EventLog::Changes,
            state,
            applied,
        })
    }

    /// The given log in the same view. Its methods then speak of that log's events.
    pub fn select(&self, which: EventLog) -> Self {
        ChangeLog {
            view: self.view,
            which,
            state: self.state.clone(),
            applied: self.applied,
        }
    }

    /// The range of Raft log indexes whose changes are still retained.
    pub fn kept(&self) -> Range<u64> {
        let floor = match self.which {
            EventLog::Changes => self.state.change_floor,
            EventLog::Logins => self.state.login_floor,
        };
        floor..self.applied + 1
    }

    /// The part of [`Self::kept`] by which to measure the log. Login events may have been turned on
    /// long after the cluster began, so for them it begins at the first one.
    pub fn occupied(&self) -> Result<Range<u64>, EngineError> {
        let Range { start, end } = self.kept();
        Ok(match self.which {
            EventLog::Changes => start..end,
            EventLog::Logins => self.first_from(start)?.map_or(end, |first| first.index)..end,
        })
    }

    /// The earliest time since which all changes are retained.
    pub fn retained_since(&self) -> Result<Millis, EngineError> {
        let floor = self.kept().start;
        if floor == 0 {
            return Ok(Millis(0));
        }
        let oldest = match bootstrap::bootstrap_stamp(self.view)? {
            Some(loaded) if floor == bootstrap::BULK_LOAD_LOG_INDEX + 1 => loaded,
            _ => self
                .first_from(floor)?
                .map_or(self.state.stamp, |place| place.stamp),
        };
        // Add 1 ms, because an earlier change of the same millisecond may have been deleted.
        Ok(oldest.millis().plus(1))
    }

    /// The changes in log order, from this position on.
    pub fn changes_from(
        &self,
        index: u64,
        sequence: u32,
    ) -> impl Iterator<Item = Result<ChangeRow, EngineError>> + Send + use<'v> {
        events_from(self.view, self.which, self.state.shard, index, sequence)
    }

    /// The latest stamp (hybrid logical timestamp) that precedes all changes at or after this
    /// position.
    pub fn stamp_before(&self, index: u64, sequence: u32) -> Result<Stamp, EngineError> {
        let next = self.changes_from(index, sequence).next().transpose()?;
        Ok(next.map_or(self.state.stamp, |next| Stamp(next.event.stamp.0 - 1)))
    }

    /// The first change at or after a log index.
    pub fn first_from(&self, index: u64) -> Result<Option<Place>, EngineError> {
        let first = self.scan_rows(index..u64::MAX, Direction::Forward).next();
        first.map(position_of_row).transpose()
    }

    /// The last change before a log index.
    pub fn last_change_before_index(&self, index: u64) -> Result<Option<Place>, EngineError> {
        let last = self
            .scan_rows(self.kept().start..index, Direction::Backward)
            .next();
        last.map(position_of_row).transpose()
    }

    /// The first change with this stamp or a later one.
    pub fn first_change_since_stamp(&self, stamp: Stamp) -> Result<Option<Place>, EngineError> {
        let Range { mut start, mut end } = self.kept();
        let mut found = None;
        // Binary search over the first change of each log entry. Invariant: entries before `start`
        // begin with a change older than `stamp`, and `found` is the first change at or after
        // `end`.
        while start < end {
            let middle = start + (end - start) / 2;
            match self.first_from(middle)? {
                Some(place) if place.index < end && place.stamp < stamp => start = place.index + 1,
                Some(place) if place.index < end => {
                    found = Some(place);
                    end = middle;
                }
                _ => end = middle,
            }
        }
        // The search compared only the first change of each entry. A later change of the previous
        // entry may also be at or after `stamp`.
        match self.last_change_before_index(start)? {
            Some(last) if last.stamp >= stamp => {
                let mut places = self
                    .scan_rows(last.index..start, Direction::Forward)
                    .map(position_of_row);
                places
                    .find(|place| !matches!(place, Ok(place) if place.stamp < stamp))
                    .transpose()
            }
            _ => Ok(found),
        }
    }

    /// The oldest log index such that the changes from there on take at most about `bytes_max`
    /// bytes. The size is estimated from samples, because reading the whole change log would be
    /// slow.
    pub fn oldest_index_within_bytes(&self, bytes_max: u64) -> Result<u64, EngineError> {
        let kept = self.occupied()?;
        let width = (kept.end - kept.start) / SIZE_ESTIMATE_RANGES + 1;
        let mut bytes = 0;
        let mut end = kept.end;
        while end > kept.start {
            let start = end.saturating_sub(width).max(kept.start);
            bytes += self.estimate_range_bytes(start..end)?;
            if bytes > bytes_max {
                return Ok(end);
            }
            end = start;
        }
        Ok(kept.start)
    }

    /// Estimates the size of the changes at these log indexes, by extrapolating from the first
    /// ones.
    fn estimate_range_bytes(&self, indexes: Range<u64>) -> Result<u64, EngineError> {
        let (mut count, mut bytes, mut last) = (0, 0, indexes.start);
        for row in self.scan_rows(indexes.clone(), Direction::Forward) {
            let row = row?;
            let index = decode_position(&row)?.index;
            // End the sample only between log entries, because one entry may have many changes.
            if count >= SIZE_SAMPLE_ROWS_MIN && index != last {
                let sampled = last - indexes.start + 1;
                let all = u128::from(bytes) * u128::from(indexes.end - indexes.start) / u128::from(sampled);
                return Ok(u64::try_from(all).unwrap_or(u64::MAX));
            }
            count += 1;
            bytes += (row.0.len() + row.1.len()) as u64;
            last = index;
        }
        Ok(bytes)
    }

    /// Finds an account's previous change, or the previous change of its items if `of_items` is
    /// set. If `place` does not have the change's stamp, this scans up to `rows_max` rows.
    pub fn older(
        &self,
        realm: RealmNumber,
        account: &AccountId,
        of_items: bool,
        place: PreviousChangeLocation,
        rows_max: usize,
    ) -> Result<Found, EngineError> {
        let matches = |row: &ChangeRow| {
            let event = &row.event.value;
            row.realm == realm
                && event.account == *account
                && (event.kind == ChangeKind::ItemsChanged) == of_items
        };
        match place {
            PreviousChangeLocation::At(stamp) => {
                let Some(place) = self
                    .first_change_since_stamp(stamp)?
                    .filter(|place| place.stamp == stamp)
                else {
                    return Ok(Found::Expired);
                };
                for row in self.changes_from(place.index, place.sequence) {
                    let row = row?;
                    // The changes of one request share a stamp, so another stamp ends the search.
                    if row.event.stamp != stamp {
                        break;
                    }
                    if matches(&row) {
                        return Ok(found_change_with_previous(row));
                    }
                }
                Ok(Found::Expired)
            }
            PreviousChangeLocation::Before { index, sequence } => {
                let shard = self.state.shard;
                let from = self.which.key(shard, self.kept().start, 0);
                let to = self.which.key(shard, index, sequence);
                let (from, to) = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
                let rows = self.view.scan(FAMILY, from, to, Direction::Backward);
                let mut last = None;
                for (read, row) in (1..).zip(rows) {
                    let row = read_row(&row?)?;
                    if matches(&row) {
                        return Ok(found_change_with_previous(row));
                    }
                    if read >= rows_max {
                        last = Some(row);
                        break;
                    }
                }
                Ok(last.map_or(Found::Expired, |row| Found::NotYet(previous_change(&row))))
            }
        }
    }

    /// The rows of the changes at these log indexes.
    fn scan_rows(
        &self,
        indexes: Range<u64>,
        direction: Direction,
    ) -> impl Iterator<Item = Result<Row, EngineError>> + Send + use<'v> {
        let from = self.which.key(self.state.shard, indexes.start, 0);
        let to = self.which.key(self.state.shard, indexes.end, 0);
        let (from, to) = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
        self.view.scan(FAMILY, from, to, direction)
    }
}

fn position_of_row(row: Result<Row, EngineError>) -> Result<Place, EngineError> {
    Ok(decode_position(&row?)?)
}

fn decode_position((key, value): &Row) -> Result<Place, Damaged> {
    let damaged = |what: String| Damaged::new(FAMILY, what);
    let (_, index, sequence) =
        layout::decode_event_key(key).ok_or_else(|| damaged("its key has the wrong format".into()))?;
    let envelope = envelope::decode(value).map_err(|error| damaged(error.to_string()))?;
    Ok(Place {
        index,
        sequence,
        stamp: envelope.stamp,
    })
}

fn found_change_with_previous(row: ChangeRow) -> Found {
    let event = &row.event.value;
    let older = match event.previous {
        Some(stamp) => Some(PreviousChangeLocation::At(stamp)),
        // Login events are not linked, because a login would then have to write one more row.
        None if event.login.is_some() => Some(previous_change(&row)),
        None if event.revision <= 1 || event.kind == ChangeKind::ItemsChanged => None,
        None => Some(previous_change(&row)),
    };
    Found::Change(Box::new(row), older)
}

fn previous_change(row: &ChangeRow) -> PreviousChangeLocation {
    PreviousChangeLocation::Before {
        index: row.index,
        sequence: row.sequence,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_accounts::{ChangeEvent, ChangeKind};
    use holdfast_types::Actor;
    use proptest::prelude::*;

    use super::*;
    use crate::engine::Batch;
    use crate::memory_store::MemoryStore;
    use crate::schema::change::encode;

    const SHARD: ShardId = ShardId(0);
    const REALM: RealmNumber = RealmNumber(1);

    fn id(name: &str) -> AccountId {
        AccountId::new(name).unwrap()
    }

    /// A log with a change of an account at each of these indexes. The stamp is ten times the
    /// index.
    fn log(floor: u64, changes: &[(u64, &str, u64, Option<u64>)]) -> MemoryStore {
        let changes = changes.iter().map(|(index, account, revision, previous)| {
            let previous = previous.map(|index| index * 10);
            (index * 10, *account, *revision, previous)
        });
        log_of_entries(floor, &changes.collect::<Vec<_>>())
    }

    /// A log with these changes: the stamp, the account, its revision, and its previous stamp. The
    /// last digit of the stamp is the position within the entry, and the others are the index.
    fn log_of_entries(floor: u64, changes: &[(u64, &str, u64, Option<u64>)]) -> MemoryStore {
        let engine = MemoryStore::default();
        let mut batch = Batch::default();
        for (stamp, account, revision, previous) in changes {
            let event = ChangeEvent {
                kind: ChangeKind::Updated,
                account: id(account),
                revision: *revision,
                fields: Vec::new(),
                identifier_kinds: Vec::new(),
                actor: Actor::default(),
                request_id: None,
                previous: previous.map(Stamp),
                other_account: None,
                caller: None,
                items: Vec::new(),
                login: None,
            };
            let value = envelope::encode(0, Stamp(*stamp), &encode(REALM, &event));
            let key = layout::change_key(SHARD, stamp / 10, (stamp % 10) as u32);
            batch.put(FAMILY, key, value);
        }
        let state = State {
            change_floor: floor,
            ..State::new(SHARD)
        };
        batch.put(Family::Meta, layout::state_key(SHARD), state.encode());
        engine.write(batch);
        engine
    }

    proptest! {
        #[test]
        fn a_change_is_found_by_its_stamp(
            mut indexes in proptest::collection::btree_set(1..200_u64, 0..40),
            floor in 0..100_u64,
            stamp in 0..2_100_u64,
        ) {
            indexes.retain(|index| *index >= floor);
            let changes: Vec<_> = indexes.iter().map(|index| (*index, "ann", 1, None)).collect();
            let engine = log(floor, &changes);
            let view = engine.view();
            let log = ChangeLog::open(&*view, SHARD, 200).unwrap();
            let expected = indexes.iter().copied().find(|index| index * 10 >= stamp);
            let found = log.first_change_since_stamp(Stamp(stamp)).unwrap();
            prop_assert_eq!(found.map(|place| place.index), expected);
            let before = indexes.iter().copied().rfind(|index| *index < stamp / 10);
            let found = log.last_change_before_index(stamp / 10).unwrap();
            prop_assert_eq!(found.map(|place| place.index), before);
        }
    }

    fn history(log: &ChangeLog<'_>, account: &str, newest: u64) -> (Vec<u64>, bool) {
        history_from(log, account, Stamp(newest * 10))
    }

    /// Follows an account from its newest change back, and returns the revisions, and whether older
    /// ones are no longer kept.
    fn history_from(log: &ChangeLog<'_>, account: &str, newest: Stamp) -> (Vec<u64>, bool) {
        let mut revisions = Vec::new();
        let mut next = Some(PreviousChangeLocation::At(newest));
        while let Some(place) = next {
            match log.older(REALM, &id(account), false, place, 2).unwrap() {
                Found::Change(row, older) => {
                    revisions.push(row.event.value.revision);
                    next = older;
                }
                Found::NotYet(older) => next = Some(older),
                Found::Expired => return (revisions, true),
            }
        }
        (revisions, false)
    }

    #[test]
    fn the_changes_of_an_account_are_found_from_the_last_to_the_first() {
        let changes = [
            (3, "ann", 1, None),
            (4, "bob", 1, None),
            (5, "bob", 2, None),
            (6, "bob", 3, None),
            // Release 0.1.0 did not say where the previous change is.
            (7, "ann", 2, None),
            (9, "ann", 3, Some(7)),
            (12, "bob", 4, Some(6)),
        ];
        let engine = log(0, &changes);
        let view = engine.view();
        let whole = ChangeLog::open(&*view, SHARD, 12).unwrap();
        assert_eq!(history(&whole, "ann", 9), (vec![3, 2, 1], false));
        assert_eq!(history(&whole, "bob", 12), (vec![4, 3, 2, 1], false));

        let engine = log(6, &changes[3..]);
        let view = engine.view();
        let trimmed = ChangeLog::open(&*view, SHARD, 12).unwrap();
        assert_eq!(history(&trimmed, "ann", 9), (vec![3, 2], true));
        assert_eq!(history(&trimmed, "bob", 12), (vec![4, 3], true));
    }

    #[test]
    fn changes_are_found_within_an_entry() {
        let changes = [
            (30, "ann", 1, None),
            (31, "bob", 1, None),
            (32, "ann", 2, Some(30)),
            (50, "ann", 3, Some(32)),
            (51, "ann", 4, Some(50)),
            (52, "bob", 2, Some(31)),
        ];
        let engine = log_of_entries(0, &changes);
        let view = engine.view();
        let log = ChangeLog::open(&*view, SHARD, 7).unwrap();
        for stamp in 0..60 {
            let expected = changes
                .iter()
                .map(|change| change.0)
                .find(|found| *found >= stamp);
            let found = log.first_change_since_stamp(Stamp(stamp)).unwrap();
            let place = found.map(|place| place.index * 10 + u64::from(place.sequence));
            assert_eq!(place, expected, "{stamp}");
        }
        for (account, newest, revisions) in [("ann", 51, vec![4, 3, 2, 1]), ("bob", 52, vec![2, 1])] {
            assert_eq!(history_from(&log, account, Stamp(newest)), (revisions, false));
        }
    }

    #[test]
    fn the_newest_changes_are_chosen_by_their_size() {
        let changes: Vec<_> = (1..=6_400).map(|index| (index, "ann", 1, None)).collect();
        let engine = log(1, &changes);
        let view = engine.view();
        let log = ChangeLog::open(&*view, SHARD, 6_400).unwrap();
        let row = log.scan_rows(1..2, Direction::Forward).next().unwrap().unwrap();
        let bytes = (row.0.len() + row.1.len()) as u64;
        let kept = 6_401 - log.oldest_index_within_bytes(bytes * 1_000).unwrap();
        assert!((850..=1_000).contains(&kept), "{kept}");
        assert_eq!(log.oldest_index_within_bytes(u64::MAX).unwrap(), 1);
        assert_eq!(log.oldest_index_within_bytes(0).unwrap(), 6_401);
    }

    #[test]
    fn login_events_that_began_late_are_measured_from_the_first_one() {
        const FIRST: u64 = 1_000_000_000;
        let (engine, mut batch) = (MemoryStore::default(), Batch::default());
        let value = envelope::encode(0, Stamp(1), &bytes::Bytes::from_static(&[0; 100]));
        let bytes = (EventLog::Logins.key(SHARD, 0, 0).len() + value.len()) as u64;
        for index in FIRST..FIRST + 6_400 {
            batch.put(FAMILY, EventLog::Logins.key(SHARD, index, 0), value.clone());
        }
        engine.write(batch);
        let view = engine.view();
        let log = ChangeLog::open(&*view, SHARD, FIRST + 6_399).unwrap();
        assert_eq!(log.first_from(0).unwrap(), None);
        let oldest = log
            .select(EventLog::Logins)
            .oldest_index_within_bytes(bytes * 1_000);
        let kept = FIRST + 6_400 - oldest.unwrap();
        assert!((850..=1_000).contains(&kept), "{kept}");
    }
}
