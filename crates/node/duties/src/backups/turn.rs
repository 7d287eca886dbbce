//! Decides when a node continues the log archive.
//!
//! All turns lie in the last fifth of the interval, one after another. So the archive keeps its
//! interval even if only the last voter can write it: the others may be down, or may have joined
//! through a snapshot and lack the next entry. A node whose turn has not come sees the new file of
//! an earlier node, and waits for the next round.

use std::time::Duration;

use holdfast_types::NodeId;

/// The shortest time between two nodes' turns to archive the log. It lets the earlier node store a
/// file.
const ARCHIVE_TURN_SPACING_MIN: Duration = Duration::from_secs(2);

/// When this node may archive new log entries. The voters take turns in a fixed order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ArchiveTurn {
    /// A node without a vote never writes the log archive. It only checks it, after all voters have
    /// had their turn.
    is_voter: bool,
    /// How long this node waits, so that the nodes before it can archive the log first.
    delay: Duration,
    /// This node's turn to archive the log begins when the newest archived entry is this old.
    due_age: Duration,
}

impl ArchiveTurn {
    /// Computes this node's turn to archive the log. Followers come in the order of their IDs. The
    /// leader is last, because it has other work.
    pub(super) fn new(me: NodeId, leader: Option<NodeId>, voters: &[NodeId], interval: Duration) -> Self {
        let is_voter = voters.contains(&me);
        let order = |id: NodeId| (leader == Some(id), id);
        let earlier = voters.iter().filter(|id| !is_voter || order(**id) < order(me));
        let step = ARCHIVE_TURN_SPACING_MIN.max(interval / 5 / voters.len().max(1) as u32);
        let delay = step * earlier.count() as u32;
        ArchiveTurn {
            is_voter,
            delay,
            due_age: interval - interval / 5 + delay,
        }
    }

    /// Whether it is this node's turn to archive the log. `age` is the age of the newest archived
    /// entry, and `stalled` is how long this node has seen no new archive file. After an outage,
    /// `age` alone would make all nodes archive at once, although the first is already catching up.
    pub(super) fn has_begun(&self, age: Duration, stalled: Duration) -> bool {
        age >= self.due_age && stalled >= self.delay
    }

    /// Whether this node may write to the log archive, which it has just checked. The node whose
    /// turn is first always may.
    pub(super) fn allows_writing(&self, age: Duration, stalled: Duration) -> bool {
        self.is_voter && (self.delay.is_zero() || self.has_begun(age, stalled))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn followers_archive_the_log_before_the_leader() {
        let due =
            |leader| [1, 2, 3].map(|me| ArchiveTurn::new(me, leader, &[1, 2, 3], MINUTE).due_age.as_secs());
        assert_eq!(due(Some(1)), [56, 48, 52]);
        assert_eq!(due(Some(3)), [48, 52, 56]);
        assert_eq!(due(None), [48, 52, 56]);
    }

    #[test]
    fn every_voter_has_its_turn_within_the_interval() {
        for (count, interval) in [(1, MINUTE), (2, MINUTE), (5, MINUTE), (7, 60 * MINUTE)] {
            let voters = Vec::from_iter(1..=count);
            let age = interval - ARCHIVE_TURN_SPACING_MIN;
            for me in &voters {
                let turn = ArchiveTurn::new(*me, Some(1), &voters, interval);
                assert!(turn.allows_writing(age, age), "{me} of {count}");
            }
        }
    }

    #[test]
    fn a_late_archive_that_grows_is_left_to_its_writer() {
        let writes = |me, stalled| {
            let turn = ArchiveTurn::new(me, Some(1), &[1, 2, 3], MINUTE);
            turn.allows_writing(60 * MINUTE, Duration::from_secs(stalled))
        };
        let writers = |stalled| [1, 2, 3, 4].map(|me| writes(me, stalled));
        assert_eq!(writers(0), [false, true, false, false]);
        assert_eq!(writers(4), [false, true, true, false]);
        assert_eq!(writers(3_600), [true, true, true, false], "node 4 has no vote");
    }
}
