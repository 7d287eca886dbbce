//! Sets the priority of a change stream, so that it keeps up with new changes.
//!
//! Streams are read with the CPU time that requests leave (see [`holdfast_node_base::budget`]). On
//! a busy machine, this may be too little even for the new changes. So a stream's lag may grow only
//! by a limited number of changes. Beyond that, it is read with the priority of requests until it
//! has recovered. An older backlog is worked off within the budget for bulk work.

use holdfast_node_base::budget::Priority;

/// How far a stream's lag, in changes, may grow for lack of CPU time before its priority is raised.
/// Under full load, a node applies this many changes in a fraction of a second.
const LAG_GROWTH_MAX: u64 = 1_000;

/// Tracks the lag of a change stream, in changes, to choose its priority.
#[derive(Debug)]
pub(crate) struct LagTracker {
    /// The smallest lag that the stream has had.
    closest: u64,
}

impl LagTracker {
    /// The tracker for a stream that has just begun.
    pub(crate) fn new() -> Self {
        LagTracker { closest: u64::MAX }
    }

    /// The priority of the next read, for a stream that is this many changes behind.
    pub(crate) fn priority(&mut self, behind: u64) -> Priority {
        self.closest = self.closest.min(behind);
        if behind - self.closest > LAG_GROWTH_MAX {
            Priority::Normal
        } else if self.closest > LAG_GROWTH_MAX {
            Priority::Lowest
        } else {
            Priority::Low
        }
    }

    /// Records that this many changes were applied while the stream waited for its consumer. That
    /// lag is not due to a lack of CPU time, so it does not raise the priority.
    pub(crate) fn ignore_lag_caused_by_consumer(&mut self, changes: u64) {
        self.closest = self.closest.saturating_add(changes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_does_not_fall_further_behind() {
        let mut pace = LagTracker::new();
        assert_eq!(pace.priority(50_000), Priority::Lowest);
        assert_eq!(pace.priority(50_000 + LAG_GROWTH_MAX), Priority::Lowest);
        assert_eq!(pace.priority(50_001 + LAG_GROWTH_MAX), Priority::Normal);
        assert_eq!(pace.priority(50_000), Priority::Lowest);
        // Progress is kept: the smallest lag is the new reference.
        assert_eq!(pace.priority(0), Priority::Low);
        assert_eq!(pace.priority(1 + LAG_GROWTH_MAX), Priority::Normal);
    }

    #[test]
    fn a_slow_consumer_does_not_raise_the_priority() {
        let mut pace = LagTracker::new();
        pace.ignore_lag_caused_by_consumer(5);
        assert_eq!(pace.priority(0), Priority::Low);
        pace.ignore_lag_caused_by_consumer(100_000);
        assert_eq!(pace.priority(100_000), Priority::Lowest);
        assert_eq!(pace.priority(100_001 + LAG_GROWTH_MAX), Priority::Normal);
    }
}
