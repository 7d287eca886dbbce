//! Makes expired items go as fast as new ones come.
//!
//! Bulk work gets only what requests can spare. That is too little for expiry on a busy node, whose
//! disk would fill up. So while clients write many items, each step removes twice as many as they
//! wrote during the step before. Such a step is urgent, and slows those clients down.

use super::{ENTRIES_MAX, TOGETHER};

/// How many items go for each one that comes. The surplus makes up for the pauses between rounds.
const SURPLUS: usize = 2;
/// The most passes in an urgent step. This bounds its memory.
const PASSES_MAX: usize = ENTRIES_MAX * TOGETHER;

/// The size of the next step.
pub(super) struct Pace {
    /// The count of written items when the last step began.
    written: u64,
    /// The passes in that step, and the items that they removed.
    passes: usize,
    items: usize,
}

impl Pace {
    pub(super) fn new(written: u64) -> Self {
        Pace {
            written,
            passes: TOGETHER,
            items: TOGETHER,
        }
    }

    /// Begins a step, and returns how many passes are urgent. `None`: a usual step keeps up.
    pub(super) fn begin(&mut self, written: u64) -> Option<usize> {
        let came = written - std::mem::replace(&mut self.written, written);
        let owed = usize::try_from(came).map_or(usize::MAX, |came| came.saturating_mul(SURPLUS));
        let passes = owed.saturating_mul(self.passes).div_ceil(self.items);
        // Steps grow gradually, or a long wait would be followed by one that holds up all writes.
        let most = (2 * self.passes).clamp(TOGETHER, PASSES_MAX);
        (owed >= TOGETHER).then_some(passes.min(most))
    }

    /// Notes what the step has done. A pass that removes nothing costs as much as one item.
    pub(super) fn end(&mut self, passes: usize, items: usize) {
        (self.passes, self.items) = (passes, items.max(passes));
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
    fn steps_follow_the_writes() {
        assert_eq!(steps(15, 1), [None; 6]);
        assert_eq!(steps(200, 1), [64, 128, 256, 400, 400, 400].map(Some));
        assert_eq!(steps(200, 100), [64, 4, 4, 4, 4, 4].map(Some));
        assert_eq!(steps(1 << 40, 0)[5], Some(PASSES_MAX));
    }
}
