//! A leader without a quorum stops its heartbeats from time to time. Otherwise the members that
//! still receive them could not elect another leader.
//!
//! openraft can do this too, but it begins as soon as its leader lease has expired, and then
//! ignores late answers. Under CPU starvation, each leader would give up in turn. So this module
//! waits twice as long, and counts the heartbeat intervals in which the process ran instead of
//! wall-clock time.

use holdfast_markers::reached;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::ConsensusConfig;

/// A leader pauses its heartbeats after this many lease periods without a quorum.
const LEASE_PERIODS_BEFORE_PAUSE: u64 = 2;
/// Without a quorum, the leader alternates between pausing and sending heartbeats, each for this
/// many leader lease periods. The followers' election timeouts expire within two such periods.
const LEASE_PERIODS_PER_PAUSE: u64 = 3;

/// The term in which this node leads, and when a quorum has last answered it.
pub(crate) type QuorumContact = (u64, Option<Instant>);

/// Whether this node holds back its heartbeats.
pub(crate) struct HeartbeatPause {
    /// The duration of openraft's leader lease, in heartbeat intervals.
    lease: u64,
    /// The newest [`QuorumContact`], and for how many heartbeat intervals it has not changed.
    unchanged: Mutex<(Option<QuorumContact>, u64)>,
}

impl HeartbeatPause {
    pub(crate) fn new(config: &ConsensusConfig) -> Self {
        let interval_ms = config.heartbeat_interval_ms.max(1);
        HeartbeatPause {
            lease: config.election_timeout_ms_max.div_ceil(interval_ms).max(1),
            unchanged: Mutex::default(),
        }
    }

    /// Notes that a heartbeat interval has passed. `standing` is `None` unless this node is the
    /// leader and there are other voters.
    pub(crate) fn tick(&self, standing: Option<QuorumContact>) {
        let mut unchanged = self.unchanged.lock();
        let intervals = if unchanged.0 == standing {
            unchanged.1 + 1
        } else {
            0
        };
        *unchanged = (standing, intervals);
    }

    /// Whether the leader of `term` must send no heartbeat now.
    pub(crate) fn is_paused(&self, term: u64) -> bool {
        let (standing, intervals) = *self.unchanged.lock();
        let overdue = (intervals / self.lease).checked_sub(LEASE_PERIODS_BEFORE_PAUSE);
        let is_quiet = standing.is_some_and(|(leads_in, _)| leads_in == term)
            && overdue.is_some_and(|leases| (leases / LEASE_PERIODS_PER_PAUSE).is_multiple_of(2));
        if is_quiet {
            reached!("network.leader-without-quorum-is-quiet");
        }
        is_quiet
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use holdfast_types::ClusterId;

    use super::*;

    #[test]
    fn a_leader_without_answers_alternates_between_silence_and_heartbeats() {
        let quiet = HeartbeatPause::new(&ConsensusConfig {
            election_timeout_ms_max: 200,
            ..ConsensusConfig::new(ClusterId(uuid::Uuid::nil()), 1)
        });
        let beats = |standing, intervals| -> String {
            let beat = |_| {
                quiet.tick(standing);
                if quiet.is_paused(7) { '.' } else { '|' }
            };
            (0..intervals).map(beat).collect()
        };
        assert_eq!(beats(Some((7, None)), 18), "||||......||||||..");
        assert!(!quiet.is_paused(8), "it has been elected again");
        assert_eq!(beats(Some((7, Some(Instant::now()))), 5), "||||.");
        assert_eq!(beats(None, 6), "||||||");
    }
}
