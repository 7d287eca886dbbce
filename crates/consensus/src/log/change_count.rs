//! How many changes the log has up to an index.
//!
//! History is limited by the number of changes, because an entry may have one or many. The state
//! machine counts them ([`State::extra_changes`]), so all members have the same numbers. This
//! module remembers the numbers at some indexes, and estimates those in between. For entries that
//! were applied before the node started, it assumes one change each, so at first a node keeps a
//! little more than it should.
//!
//! The state machine counts only changes with an event. Logins and expiries have none, but they
//! fill the log too. So log retention uses a [`RetentionChangeCount`], which also counts the rows
//! written.
//!
//! [`State::extra_changes`]: holdfast_machine::State::extra_changes

use std::collections::VecDeque;

/// Number of changes between two samples.
const SAMPLE_STRIDE: u64 = 256;
/// Maximum number of samples. They cover four million changes.
const SAMPLES_MAX: usize = 16_384;

/// Maps a log index to the number of data changes up to it, and back. One entry may hold many
/// changes.
#[derive(Debug, Default)]
pub(crate) struct ChangeCountsByIndex {
    /// The samples, oldest first. The newest is that of the last applied entry.
    marks: VecDeque<CountSample>,
}

#[derive(Debug, Clone, Copy)]
struct CountSample {
    index: u64,
    changes: u64,
}

impl ChangeCountsByIndex {
    /// Notes the number of changes up to the last applied entry.
    pub(crate) fn advance(&mut self, index: u64, changes: u64) {
        // Log indexes and change counts only grow, so this loop is only a safeguard that keeps the
        // samples sorted.
        while let Some(last) = self.marks.back()
            && (last.index >= index || last.changes >= changes)
        {
            self.marks.pop_back();
        }
        let before = self.marks.len().checked_sub(2).map(|at| self.marks[at]);
        if before.is_some_and(|before| changes - before.changes < SAMPLE_STRIDE) {
            self.marks.pop_back();
        }
        if self.marks.len() == SAMPLES_MAX {
            self.marks.pop_front();
        }
        self.marks.push_back(CountSample { index, changes });
    }

    /// The number of changes up to a log index.
    pub(crate) fn changes_up_to(&self, index: u64) -> u64 {
        self.interpolate(index, |mark| (mark.index, mark.changes))
    }

    /// The log index just before the newest `changes` changes, counting back from `applied`.
    pub(crate) fn index_before_newest(&self, changes: u64, applied: u64) -> u64 {
        self.index_at_count(self.changes_up_to(applied).saturating_sub(changes))
    }

    /// The log index up to which there are this many changes.
    fn index_at_count(&self, changes: u64) -> u64 {
        self.interpolate(changes, |mark| (mark.changes, mark.index))
    }

    /// Converts an index to a change count, or the reverse. `pair` returns both numbers of a
    /// sample, the given kind first. Between two samples it interpolates linearly. Outside them it
    /// assumes one change per entry.
    fn interpolate(&self, given: u64, pair: fn(&CountSample) -> (u64, u64)) -> u64 {
        let after = self.marks.partition_point(|mark| pair(mark).0 <= given);
        let before = after.checked_sub(1).and_then(|at| self.marks.get(at)).map(pair);
        match (before, self.marks.get(after).map(pair)) {
            (Some(before), Some(after)) => {
                let part = u128::from(given - before.0) * u128::from(after.1 - before.1);
                let part = part / u128::from(after.0 - before.0);
                before.1 + u64::try_from(part).unwrap_or(u64::MAX)
            }
            (Some(before), None) => before.1.saturating_add(given - before.0),
            (None, Some(after)) => after.1.saturating_sub(after.0 - given),
            (None, None) => given,
        }
    }
}

/// For log retention, this many written rows count as one change. An ordinary change, which appears
/// in the change log, rarely writes more rows.
const ROWS_PER_CHANGE: u64 = 8;

/// Counts changes for log retention. It adds an estimate of the changes that have no change log
/// event, such as logins. The estimate starts at zero in each process, so the counts of different
/// members differ by a constant.
#[derive(Debug, Default)]
pub(crate) struct RetentionChangeCount {
    pub(crate) count: ChangeCountsByIndex,
    /// The state machine's change count at the last applied entry.
    counted: u64,
    /// The estimated number of changes that have no change log event, such as logins, up to the
    /// last applied entry.
    uncounted: u64,
    /// The number of rows written since the last applied entry.
    rows: u64,
}

impl RetentionChangeCount {
    pub(crate) fn add_rows(&mut self, rows: u64) {
        self.rows += rows;
    }

    /// Records the state machine's change count up to the last applied entry.
    pub(crate) fn advance(&mut self, index: u64, counted: u64) {
        let new = counted.saturating_sub(std::mem::replace(&mut self.counted, counted));
        self.uncounted += (std::mem::take(&mut self.rows) / ROWS_PER_CHANGE).saturating_sub(new);
        self.count.advance(index, counted + self.uncounted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_with_one_change_per_entry_is_counted_exactly() {
        let mut count = ChangeCountsByIndex::default();
        assert_eq!((count.changes_up_to(5), count.index_at_count(5)), (5, 5));
        for index in 100..5_000 {
            count.advance(index, index);
        }
        for index in [0, 99, 100, 777, 4_999, 6_000] {
            assert_eq!(
                (count.changes_up_to(index), count.index_at_count(index)),
                (index, index)
            );
        }
        assert!(count.marks.len() < 30, "{}", count.marks.len());
    }

    #[test]
    fn an_entry_with_many_changes_counts_as_many() {
        let mut count = ChangeCountsByIndex::default();
        // From index 1,000 on, each entry has 100 changes.
        for entries in 0..500 {
            count.advance(1_000 + entries, 1_000 + entries * 100);
        }
        assert_eq!(count.changes_up_to(1_499), 1_000 + 49_900);
        let kept = 1_499 - count.index_before_newest(10_000, 1_499);
        assert!((99..=101).contains(&kept), "{kept}");
        // Each entry that was applied before the node started counts as one change.
        assert_eq!(count.changes_up_to(900), 900);
        assert_eq!(count.index_at_count(900), 900);
    }

    #[test]
    fn the_log_counts_changes_without_an_event_by_their_rows() {
        let kept = |events_per_entry: u64| {
            let mut log = RetentionChangeCount::default();
            for index in 1..=2_000 {
                log.add_rows(50 * ROWS_PER_CHANGE);
                log.advance(index, index * events_per_entry.max(1));
            }
            2_000 - log.count.index_before_newest(10_000, 2_000)
        };
        assert_eq!([0, 50, 100].map(kept), [200, 200, 100]);
    }

    #[test]
    fn the_marks_are_limited_and_stay_in_order() {
        let mut count = ChangeCountsByIndex::default();
        for entry in 1..=2 * SAMPLES_MAX as u64 {
            count.advance(entry, entry * SAMPLE_STRIDE);
        }
        assert_eq!(count.marks.len(), SAMPLES_MAX);
        count.advance(10, 2_000);
        assert_eq!(count.changes_up_to(10), 2_000);
        assert_eq!(count.marks.len(), 1);
    }
}
