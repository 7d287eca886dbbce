//! The logs that a stream reads: the change log, and the log of login events if it asks for them.
//! One position orders both.

use holdfast_machine::EventLog;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::{SHARD, Shard};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::change::{ChangeLog, ChangeRow, Place};
use holdfast_types::{Millis, Stamp, StreamPosition};
use holdfast_wire::convert::changes::Filter;
use holdfast_wire::status::{Problem, Reason};

/// The logs of one stream, in one view.
pub(super) struct StreamLogs<'v> {
    pub(super) changes: ChangeLog<'v>,
    logins: Option<ChangeLog<'v>>,
}

impl<'v> StreamLogs<'v> {
    /// The logs in `view`, which includes all entries up to `applied`.
    pub(super) fn open(view: &'v dyn View, applied: u64, filter: &Filter) -> Result<Self, EngineError> {
        let changes = ChangeLog::open(view, SHARD, applied)?;
        let logins = filter.logins.then(|| changes.select(EventLog::Logins));
        Ok(StreamLogs { changes, logins })
    }

    fn all(&self) -> impl Iterator<Item = &ChangeLog<'v>> {
        std::iter::once(&self.changes).chain(&self.logins)
    }

    /// Whether events at or after this log index may have been trimmed.
    pub(super) fn have_lost(&self, index: u64) -> bool {
        self.all().any(|log| index < log.kept().start)
    }

    /// The earliest time since which all events are retained.
    pub(super) fn retained_since(&self) -> Result<Millis, EngineError> {
        self.all()
            .try_fold(Millis(0), |since, log| Ok(since.max(log.retained_since()?)))
    }

    /// The first event with this stamp or a later one.
    pub(super) fn first_since(&self, stamp: Stamp) -> Result<Option<Place>, EngineError> {
        let mut places = Vec::new();
        for log in self.all() {
            places.extend(log.first_change_since_stamp(stamp)?);
        }
        Ok(places
            .into_iter()
            .min_by_key(|place| (place.index, place.sequence)))
    }

    /// The next `count` events in order, or fewer if there are no more.
    pub(super) fn next(&self, from: &StreamPosition, count: usize) -> Result<Vec<ChangeRow>, EngineError> {
        let mut rows = Vec::new();
        for log in self.all() {
            for row in log.changes_from(from.index, from.sequence).take(count) {
                rows.push(row?);
            }
        }
        if self.logins.is_some() {
            rows.sort_by_key(|row| (row.index, row.sequence));
            rows.truncate(count);
        }
        Ok(rows)
    }

    /// The failure of a stream whose next events may have been deleted. `index` is its position, if
    /// it has one.
    pub(super) fn expired(&self, shard: &Shard, index: Option<u64>) -> Failure {
        let oldest = match self.retained_since() {
            Ok(oldest) => oldest,
            Err(error) => return shard.stop_on_unreadable_row(&error),
        };
        let problem = if index.is_some_and(|index| index >= self.changes.kept().start) {
            let why = "the next login events of this stream are no longer kept, but its changes are; continue \
                       without login events until it has caught up, or begin a new stream";
            Problem::new(Reason::CursorExpired, why).fact("log", "logins")
        } else {
            let why = "the next changes of this stream are no longer kept; begin a new one with a snapshot";
            Problem::new(Reason::CursorExpired, why)
        };
        problem.fact("oldest_time_ms", oldest.0).into()
    }
}
