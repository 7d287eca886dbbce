//! Remembers when a quorum last confirmed a leader. Health, status and metrics ask for that all the
//! time, so every message that proves a quorum notes it here.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::ConsensusConfig;

/// When a quorum last confirmed a leader, as far as this node knows.
pub(crate) struct LastQuorumContact {
    at: Mutex<Option<Instant>>,
    /// How long a quorum's confirmation of the leader counts as recent.
    lasts: Duration,
}

impl LastQuorumContact {
    /// Creates the tracker. A quorum's confirmation counts as recent for longer than an ordinary
    /// election, and longer than the interval between staleness probes. Otherwise either would look
    /// like a lost quorum.
    pub(crate) fn new(config: &ConsensusConfig) -> Self {
        LastQuorumContact {
            at: Mutex::default(),
            lasts: Duration::from_millis(2 * (config.election_timeout_ms_max + config.staleness_probe_ms)),
        }
    }

    /// Records that a quorum confirmed a leader at or after `at`.
    pub(crate) fn record(&self, at: Instant) {
        let mut last = self.at.lock();
        *last = last.max(Some(at));
    }

    /// Whether a quorum has confirmed a leader recently enough to be presumed alive.
    pub(crate) fn is_recent(&self) -> bool {
        let last = *self.at.lock();
        last.is_some_and(|last| last.elapsed() < self.lasts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmation_does_not_last() {
        let mut config = ConsensusConfig::new(holdfast_types::ClusterId(uuid::Uuid::nil()), 1);
        let confirmed = LastQuorumContact::new(&config);
        assert!(!confirmed.is_recent(), "nothing was heard yet");
        let now = Instant::now();
        confirmed.record(now);
        confirmed.record(now - Duration::from_secs(1));
        assert!(confirmed.is_recent(), "the newest counts");
        config.election_timeout_ms_max = 0;
        config.staleness_probe_ms = 0;
        let brief = LastQuorumContact::new(&config);
        brief.record(now);
        assert!(!brief.is_recent());
    }
}
