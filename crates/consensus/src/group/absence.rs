//! How long the leader of a large store keeps its log for a member that is down.
//!
//! Under load, the configured number of changes may cover less time than a reboot takes. The member
//! would then need a snapshot, which takes hours for a terabyte. So the leader keeps all entries
//! that the member lacks, as long as they are far smaller than a snapshot and the disk has space.

use std::time::Duration;

use holdfast_markers::reached;
use holdfast_markers::sizes::LARGE_STATE_BYTES;
use holdfast_storage::engine::Usage;
use holdfast_types::Family;
use tokio::time::Instant;

use crate::config::ConsensusConfig;

/// For a member that is down, the log may grow to the size of the state divided by this number.
const STATE_TO_RETAINED_LOG_RATIO: u64 = 10;
/// A member that makes no progress for this long gets a snapshot instead of the log. The log must
/// not be kept for weeks, because it contains the data of accounts that were erased since.
const MEMBER_DOWNTIME_MAX: Duration = Duration::from_secs(3 * 86_400);
/// How often the sizes of the log, the state and the free disk space are checked.
const DISK_USAGE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Decides whether the log is worth keeping for a member that is down.
#[derive(Default)]
pub(super) struct DownMemberLogRetention {
    looked: Option<(Instant, bool)>,
    /// The log index at which the slowest member is stuck, and the time when it got stuck.
    stuck: Option<(u64, Instant)>,
}

impl DownMemberLogRetention {
    /// The index after which the log is kept for a member that is down, or `None` if it is not
    /// kept. `needed` is the last log index of the slowest member, if this node is the leader.
    pub(super) fn log_retention_index(
        &mut self,
        needed: Option<u64>,
        purged: u64,
        config: &ConsensusConfig,
        usage: impl FnOnce() -> Usage,
    ) -> Option<u64> {
        let needed = needed.filter(|needed| *needed >= purged)?;
        self.stuck.take_if(|(index, _)| *index != needed);
        if self.stuck.get_or_insert((needed, Instant::now())).1.elapsed() >= MEMBER_DOWNTIME_MAX {
            return None;
        }
        let (at, is_kept) = match self.looked {
            Some(looked @ (at, _)) if at.elapsed() < DISK_USAGE_CHECK_INTERVAL => looked,
            _ => (Instant::now(), is_log_worth_keeping(&usage(), config)),
        };
        self.looked = Some((at, is_kept));
        if is_kept {
            reached!("log.far-smaller-than-a-snapshot");
        }
        is_kept.then_some(needed)
    }
}

fn is_log_worth_keeping(usage: &Usage, config: &ConsensusConfig) -> bool {
    let size_of = |families: &[Family]| -> u64 {
        let sizes = usage
            .families
            .iter()
            .filter(|(family, _)| families.contains(family));
        sizes.map(|(_, bytes)| bytes).sum()
    };
    let (state, log) = (size_of(&Family::STATE), size_of(&[Family::RaftLog]));
    // The required free space grows with the state, like the free space below which the node
    // refuses new accounts.
    let free_min = config
        .log_disk_free_bytes_min
        .max(state / (2 * STATE_TO_RETAINED_LOG_RATIO));
    let has_space = usage.disk_free_bytes.is_none_or(|free| free >= free_min);
    state > LARGE_STATE_BYTES && log < state / STATE_TO_RETAINED_LOG_RATIO && has_space
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use holdfast_types::ClusterId;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_log_is_kept_while_it_is_far_smaller_than_a_snapshot() {
        let config = ConsensusConfig::new(ClusterId(Uuid::nil()), 1);
        let awaited = |needed, [state_gib, log_gib, free_gib]: [u64; 3]| {
            let usage = || Usage {
                families: vec![
                    (Family::Account, state_gib << 30),
                    (Family::RaftLog, log_gib << 30),
                ],
                disk_free_bytes: Some(free_gib << 30),
                ..Usage::default()
            };
            DownMemberLogRetention::default().log_retention_index(needed, 50, &config, usage)
        };
        assert_eq!(awaited(Some(50), [1_000, 99, 500]), Some(50));
        assert_eq!(
            awaited(Some(49), [1_000, 99, 500]),
            None,
            "it needs a snapshot anyway"
        );
        assert_eq!(awaited(None, [1_000, 99, 500]), None, "this node does not lead");
        assert_eq!(awaited(Some(50), [1_000, 100, 500]), None, "the log is too long");
        assert_eq!(awaited(Some(50), [1_000, 99, 49]), None, "the disk is too full");
        assert_eq!(awaited(Some(50), [1, 0, 500]), None, "a snapshot is cheap");
    }

    #[tokio::test(start_paused = true)]
    async fn the_log_is_not_kept_for_weeks() {
        let config = ConsensusConfig::new(ClusterId(Uuid::nil()), 1);
        let usage = || Usage {
            families: vec![(Family::Account, 1 << 40)],
            ..Usage::default()
        };
        let mut absence = DownMemberLogRetention::default();
        for (needed, awaited) in [(50, Some(50)), (60, Some(60)), (60, Some(60)), (60, None)] {
            assert_eq!(
                absence.log_retention_index(Some(needed), 50, &config, usage),
                awaited
            );
            tokio::time::sleep(MEMBER_DOWNTIME_MAX / 2).await;
        }
    }
}
