//! Decides when this member takes its next snapshot.
//!
//! A flush follows each snapshot, and the compaction that may follow makes a member slow. If
//! all members flushed at the same entry, every quorum would have a slow member. So each member has
//! its own points at which a snapshot is due, evenly spread between those of the others.
//!
//! These points are counted in changes, like all limits of the log (see
//! [`change_count`](crate::log::change_count)). The interval between two snapshots is the number of
//! changes that nearly fills the memtables. A shorter interval would produce small tables, and more
//! compaction. With a longer one, the engine would flush by itself, at the same entry on all
//! members.

use openraft::RaftMetrics;

use crate::config::ConsensusConfig;
use crate::log::change_count::ChangeCountsByIndex;
use crate::type_config::{LogId, TypeConfig};

/// The memtable bytes that a change uses beyond its two copies (the log entry and the written
/// rows). Most of them are the keys of the rows.
const CHANGE_OVERHEAD_BYTES: u64 = 400;

/// When snapshots are due.
#[derive(Debug, Default)]
pub(crate) struct SnapshotSchedule {
    /// The last snapshot's log index, and the number of changes between that snapshot and the next.
    current: Option<(u64, u64)>,
}

impl SnapshotSchedule {
    /// Whether a snapshot is due. `change_bytes` returns the average size of recent changes, if it
    /// is known.
    pub(crate) fn is_due(
        &mut self,
        metrics: &RaftMetrics<TypeConfig>,
        config: &ConsensusConfig,
        changes: &ChangeCountsByIndex,
        change_bytes: impl FnOnce() -> Option<u64>,
    ) -> bool {
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        let (applied, snapshot) = (index(metrics.last_applied), index(metrics.snapshot));
        let every = match self.current {
            Some((last, every)) if last == snapshot => every,
            _ => changes_between_snapshots(config, change_bytes()),
        };
        self.current = Some((snapshot, every));
        let (applied, snapshot) = (changes.changes_up_to(applied), changes.changes_up_to(snapshot));
        is_due(applied, snapshot, every, MemberRank::of(metrics))
    }
}

/// The number of changes between two snapshots. It is rounded down to its three highest bits, so
/// that members with slightly different `change_bytes` compute the same interval and their
/// snapshots stay staggered.
fn changes_between_snapshots(config: &ConsensusConfig, change_bytes: Option<u64>) -> u64 {
    let Some(change_bytes) = change_bytes else {
        return config.log_entries_kept;
    };
    let changes = config.flush_bytes / (2 * change_bytes + CHANGE_OVERHEAD_BYTES);
    // Clamp the interval. A longer one would let the log grow far beyond its retention limit. A
    // shorter one is useless, because the retained entries cannot be purged anyway.
    let changes = changes
        .min(config.log_entries_kept_max / 4)
        .max(config.log_entries_kept / 10)
        .max(1);
    let low_bits = changes.ilog2().saturating_sub(2);
    changes >> low_bits << low_bits
}

/// How many members have a lower id than this one, and how many members there are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct MemberRank {
    before: u64,
    members: u64,
}

impl MemberRank {
    fn of(metrics: &RaftMetrics<TypeConfig>) -> Self {
        let (mut before, mut members) = (0, 0);
        for (node, _) in metrics.membership_config.nodes() {
            before += u64::from(*node < metrics.id);
            members += 1;
        }
        MemberRank { before, members }
    }
}

/// Whether a snapshot is due. `applied` and `snapshot` count the changes up to the last applied
/// entry and the last snapshot. One is due every `every` changes, offset by the member's rank, so
/// that members take turns.
fn is_due(applied: u64, snapshot: u64, every: u64, place: MemberRank) -> bool {
    let every = every.max(1);
    let shift = every * place.before / place.members.max(1);
    (applied + shift) / every > (snapshot + shift) / every
}

#[cfg(test)]
mod tests {
    use holdfast_types::ClusterId;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn members_take_their_snapshots_one_after_the_other() {
        let due_at = |before| {
            let place = MemberRank { before, members: 3 };
            let mut snapshot = 0;
            let mut taken = Vec::new();
            for applied in 0..600 {
                if is_due(applied, snapshot, 300, place) {
                    snapshot = applied;
                    taken.push(applied);
                }
            }
            taken
        };
        assert_eq!(due_at(0), [300]);
        assert_eq!(due_at(1), [200, 500]);
        assert_eq!(due_at(2), [100, 400]);
    }

    #[test]
    fn a_snapshot_is_due_after_as_many_changes_whatever_was_passed_at_once() {
        let place = MemberRank {
            before: 1,
            members: 2,
        };
        assert!(is_due(1_000, 0, 10, place));
        assert!(!is_due(1_004, 1_000, 10, place));
        assert!(is_due(1_005, 1_000, 10, place));
        // There are no members yet, and the interval is 0.
        let alone = MemberRank {
            before: 0,
            members: 0,
        };
        assert!(is_due(1, 0, 0, alone));
    }

    #[test]
    fn snapshots_are_rarer_if_changes_are_small() {
        let config = ConsensusConfig {
            log_entries_kept: 10_000,
            log_entries_kept_max: 200_000,
            flush_bytes: 48 << 20,
            ..ConsensusConfig::new(ClusterId(Uuid::nil()), 1)
        };
        let intervals = [
            (None, 10_000),
            (Some(50), 49_152),
            (Some(600), 28_672),
            (Some(2_000), 10_240),
            // Slightly different averages have the same result.
            (Some(2_100), 10_240),
            (Some(20_000), 1_024),
            (Some(1 << 20), 896),
        ];
        for (change_bytes, every) in intervals {
            assert_eq!(
                changes_between_snapshots(&config, change_bytes),
                every,
                "{change_bytes:?}"
            );
        }
        let short = ConsensusConfig {
            log_entries_kept: 1,
            log_entries_kept_max: 2,
            ..config
        };
        assert_eq!(changes_between_snapshots(&short, Some(1)), 1);
    }
}
