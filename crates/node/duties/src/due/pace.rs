//! Makes expired items go as fast as new ones come.
//!
//! Bulk work gets only what requests can spare. That is too little for expiry on a busy node, whose
//! disk would fill up. So each item that clients write owes the removal of two. While usual steps
//! do not pay that debt, steps are urgent, and slow those clients down.

use holdfast_markers::sizes::STEP_ITEMS_MAX;

use super::{ENTRIES_MAX, TOGETHER};

/// How many items go for each one that comes. The surplus makes up for the pauses between rounds.
const SURPLUS: usize = 2;
/// The most passes in an urgent step. This bounds its memory.
const PASSES_MAX: usize = ENTRIES_MAX * TOGETHER;
/// The most debt. It bounds the time for which clients are slowed down after a long wait.
const OWED_MAX: usize = 100_000;

/// The size of the next step.
pub(super) struct Pace {
    /// The count of written items when the last step began.
    written: u64,
    /// The items that are still to be removed for them.
    owed: usize,
    /// The passes in that step, and the items that they removed.
    passes: usize,
    items: usize,
    /// The most log entries that a deadline gets in the next step. This follows the writes
    /// during the last step. If the whole debt were paid at once, logins would wait.
    pub(super) entries: usize,
}

impl Pace {
    pub(super) fn new(written: u64) -> Self {
        Pace {
            written,
            owed: 0,
            passes: TOGETHER,
            items: TOGETHER,
            entries: 1,
        }
    }

    /// Begins a step, and returns how many passes are urgent. `None`: a usual step keeps up.
    pub(super) fn begin(&mut self, written: u64) -> Option<usize> {
        let came = written - std::mem::replace(&mut self.written, written);
        let more = usize::try_from(came).map_or(usize::MAX, |came| came.saturating_mul(SURPLUS));
        self.owed = self.owed.saturating_add(more).min(OWED_MAX);
        self.entries = more
            .div_ceil(STEP_ITEMS_MAX)
            .min(2 * self.entries)
            .clamp(1, ENTRIES_MAX);
        let passes = (self.owed * self.passes).div_ceil(self.items);
        // Steps grow gradually, or a long wait would be followed by one that holds up all writes.
        let most = (2 * self.passes).clamp(TOGETHER, PASSES_MAX);
        (self.owed >= TOGETHER).then_some(passes.min(most))
    }

    /// Notes what the step has done. A pass that removes nothing costs as much as one item.
    pub(super) fn end(&mut self, passes: usize, items: usize) {
        (self.passes, self.items) = (passes, items.max(passes));
        self.owed = self.owed.saturating_sub(self.items);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The passes of six steps, if `came` items are written during each.
    fn steps(came: u64, items_per_pass: usize) -> [Option<usize>; 6] {
        let mut pace = Pace::new(0);
        [1, 2, 3, 4, 5, 6].map(|step| {
            let urgent = pace.begin(step * came);
            let passes = urgent.unwrap_or(TOGETHER);
            pace.end(passes, passes * items_per_pass);
            urgent
        })
    }

    #[test]
    fn one_deadline_gets_many_entries_only_under_a_lasting_load() {
        let entries = |written: [u64; 5]| {
            let mut pace = Pace::new(0);
            written.map(|written| pace.begin(written).map(|_| pace.entries).unwrap())
        };
        assert_eq!(entries([5_000, 5_020, 5_040, 5_060, 5_080]), [2, 1, 1, 1, 1]);
        assert_eq!(entries([640, 1_280, 1_920, 2_560, 3_200]), [2, 4, 8, 10, 10]);
    }

    #[test]
    fn steps_follow_the_writes() {
        assert_eq!(steps(15, 1), [None; 6]);
        // What the first steps leave undone is not forgotten.
        assert_eq!(steps(200, 1), [64, 128, 256, 512, 1_024, 416].map(Some));
        assert_eq!(steps(200, 100), [64, 4, 4, 4, 4, 4].map(Some));
        assert_eq!(steps(1 << 40, 0)[5], Some(PASSES_MAX));
    }
}
