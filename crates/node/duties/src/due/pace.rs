//! Paces item cleanup, so that expired items are removed as fast as new ones are written.
//!
//! Bulk work gets only the capacity that requests leave. That is too little for expiry on a busy
//! node, whose disk would fill up. So each item that clients write adds a debt of two removals.
//! While normal steps do not pay off that debt, steps become urgent, which slows those clients
//! down.

use holdfast_markers::sizes::ITEMS_PER_BACKGROUND_STEP_MAX;

use super::{CHANGES_PER_ENTRY, UNTHROTTLED_ENTRIES_IN_FLIGHT_MAX};

/// For each item that clients write, cleanup must remove up to this many expired items. The value
/// is above 1 to make up for the pauses between cleanup rounds.
const REMOVALS_PER_ITEM_WRITTEN: usize = 2;
/// The most item cleanups in an urgent (unthrottled) step. This bounds the step's memory.
const CLEANUPS_PER_STEP_MAX: usize = UNTHROTTLED_ENTRIES_IN_FLIGHT_MAX * CHANGES_PER_ENTRY;
/// The cap on the number of items that cleanup must catch up on. It bounds how long clients are
/// slowed down after cleanup has not run for a long time.
const CLEANUP_BACKLOG_MAX: usize = 100_000;

/// Computes the size of the next cleanup step.
pub(super) struct CleanupPacer {
    /// How many items clients had written when the last cleanup step began.
    written: u64,
    /// The debt: how many items must still be removed to keep up with the writes.
    owed: usize,
    /// The number of cleanups in the last step, and the number of items that they removed.
    cleanups: usize,
    items: usize,
    /// The most log entries that one item cleanup may use in the next step. It depends on how many
    /// items were written during the last step. If the whole backlog were removed at once, logins
    /// would have to wait.
    pub(super) entries: usize,
}

impl CleanupPacer {
    pub(super) fn new(written: u64) -> Self {
        CleanupPacer {
            written,
            owed: 0,
            cleanups: CHANGES_PER_ENTRY,
            items: CHANGES_PER_ENTRY,
            entries: 1,
        }
    }

    /// Begins a cleanup step, and returns how many item cleanups must run unthrottled to keep up
    /// with clients' writes. `None`: a throttled step is enough.
    pub(super) fn begin_step(&mut self, written: u64) -> Option<usize> {
        let came = written - std::mem::replace(&mut self.written, written);
        let more =
            usize::try_from(came).map_or(usize::MAX, |came| came.saturating_mul(REMOVALS_PER_ITEM_WRITTEN));
        self.owed = self.owed.saturating_add(more).min(CLEANUP_BACKLOG_MAX);
        self.entries = more
            .div_ceil(ITEMS_PER_BACKGROUND_STEP_MAX)
            .min(2 * self.entries)
            .clamp(1, UNTHROTTLED_ENTRIES_IN_FLIGHT_MAX);
        let cleanups = (self.owed * self.cleanups).div_ceil(self.items);
        // Each step is at most twice as large as the last. Otherwise, after cleanup has not run for
        // a long time, one huge step would block all writes.
        let most = (2 * self.cleanups).clamp(CHANGES_PER_ENTRY, CLEANUPS_PER_STEP_MAX);
        (self.owed >= CHANGES_PER_ENTRY).then_some(cleanups.min(most))
    }

    /// Records what the step has done. A cleanup that removes nothing counts as one item.
    pub(super) fn end_step(&mut self, cleanups: usize, items: usize) {
        (self.cleanups, self.items) = (cleanups, items.max(cleanups));
        self.owed = self.owed.saturating_sub(self.items);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cleanups of six steps, if `came` items are written during each.
    fn step_sizes(came: u64, items_per_cleanup: usize) -> [Option<usize>; 6] {
        let mut pace = CleanupPacer::new(0);
        [1, 2, 3, 4, 5, 6].map(|step| {
            let urgent = pace.begin_step(step * came);
            let cleanups = urgent.unwrap_or(CHANGES_PER_ENTRY);
            pace.end_step(cleanups, cleanups * items_per_cleanup);
            urgent
        })
    }

    #[test]
    fn one_deadline_gets_many_entries_only_under_a_lasting_load() {
        let entries = |written: [u64; 5]| {
            let mut pace = CleanupPacer::new(0);
            written.map(|written| pace.begin_step(written).map(|_| pace.entries).unwrap())
        };
        assert_eq!(entries([5_000, 5_020, 5_040, 5_060, 5_080]), [2, 1, 1, 1, 1]);
        assert_eq!(entries([640, 1_280, 1_920, 2_560, 3_200]), [2, 4, 8, 10, 10]);
    }

    #[test]
    fn steps_follow_the_writes() {
        assert_eq!(step_sizes(15, 1), [None; 6]);
        // Later steps catch up on the removals that the first steps left undone.
        assert_eq!(step_sizes(200, 1), [64, 128, 256, 512, 1_024, 416].map(Some));
        assert_eq!(step_sizes(200, 100), [64, 4, 4, 4, 4, 4].map(Some));
        assert_eq!(step_sizes(1 << 40, 0)[5], Some(CLEANUPS_PER_STEP_MAX));
    }
}
