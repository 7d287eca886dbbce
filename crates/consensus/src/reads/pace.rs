//! How many read rounds a member has in progress, by its distance from the leader.
//!
//! A reader must wait for a round that begins after it. With two rounds at a time, a reader on
//! another continent would wait for up to two round trips. So a distant member starts a round every
//! few milliseconds. The fixed rate keeps the load on the leader independent of the number of
//! readers.

use std::time::Duration;

use crate::reads::leader_rounds::CONCURRENT_READ_ROUNDS;

/// The interval between two ReadIndex rounds on a member that is far from the leader.
const ROUND_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of rounds in progress. It is enough for any distance on Earth.
const ROUNDS_IN_FLIGHT_MAX: usize = 48;

/// Paces a member's read rounds by its measured round-trip time to the leader.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct RoundPacer {
    /// The round-trip times of the last rounds, newest first.
    round_trips: [Duration; 3],
}

impl RoundPacer {
    /// Records the round-trip time of a ReadIndex round. It is zero if this node is the leader.
    pub(super) fn record(&mut self, round_trip: Duration) {
        self.round_trips.rotate_right(1);
        self.round_trips[0] = round_trip;
    }

    /// The shortest recent round trip to the leader. With an average, one slow answer could make a
    /// nearby leader seem far away.
    pub(super) fn round_trip(&self) -> Duration {
        self.round_trips.into_iter().min().unwrap_or_default()
    }

    /// The maximum number of ReadIndex rounds that may be in flight now.
    pub(super) fn concurrent_rounds_max(&self) -> usize {
        match self.round_interval() {
            Some(spacing) => {
                (self.round_trip().div_duration_f64(spacing) as usize + 2).min(ROUNDS_IN_FLIGHT_MAX)
            }
            None => CONCURRENT_READ_ROUNDS,
        }
    }

    /// The minimum interval between the starts of two rounds. `None`: the leader is near.
    pub(super) fn round_interval(&self) -> Option<Duration> {
        (self.round_trip() > ROUND_INTERVAL * CONCURRENT_READ_ROUNDS as u32).then_some(ROUND_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_far_member_has_many_rounds() {
        let after = |round_trips_ms: [u64; 3]| {
            let mut pace = RoundPacer::default();
            round_trips_ms
                .map(Duration::from_millis)
                .into_iter()
                .for_each(|took| pace.record(took));
            (pace.concurrent_rounds_max(), pace.round_interval())
        };
        assert_eq!(after([1, 900, 900]), (2, None));
        assert_eq!(after([155, 170, 400]), (17, Some(ROUND_INTERVAL)));
        assert_eq!(after([5_000; 3]), (ROUNDS_IN_FLIGHT_MAX, Some(ROUND_INTERVAL)));
    }
}
