//! The *steady time*: the cluster's wall-clock time with large jumps filtered out.
//!
//! Machines share a time server, so their clocks can all be wrong together, and agreement of a
//! quorum proves nothing. The monotonic clock is the independent check. The steady time follows the
//! wall clocks only in small steps, and otherwise continues as if they had not jumped. It is never
//! behind the log clock.
//!
//! A node that has just started has no monotonic history, so it adopts the steady time of a member
//! that kept running. If there is none, only the leader can advance the time, with a log entry that
//! records the jump as unconfirmed (`log_clock` in `holdfast-node-duties`).

use std::time::Duration;

use holdfast_markers::{planted, reached};
use holdfast_types::{Millis, Stamp};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The largest difference from the wall clocks that the steady time follows, in milliseconds.
pub const FOLLOWED_CLOCK_STEP_MS_MAX: u64 = 60_000;
/// After the wall clocks were set back, the steady time runs slower by
/// `1 / CLOCK_SLEW_RATE_DIVISOR` until they catch up. So a small step back extends a TTL by at most
/// that fraction. Forward steps may accumulate at the same rate.
const CLOCK_SLEW_RATE_DIVISOR: u64 = 100;

/// One reading of the steady time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SteadyTimeReading {
    /// The wall-clock time with large jumps filtered out.
    pub time: Millis,
    /// How far the wall clocks are ahead of `time`, because `time` has not followed their jump.
    /// Negative if they are behind.
    pub apart_ms: i64,
    /// Whether the monotonic clock of this node or of a peer confirms `time`. It does not after all
    /// nodes have restarted.
    pub is_witnessed: bool,
}

impl SteadyTimeReading {
    /// How far the wall clocks are ahead of `time`, after a forward jump that `time` did not
    /// follow.
    pub fn leap_ms(self) -> u64 {
        self.apart_ms.max(0).unsigned_abs()
    }

    /// How far the wall clocks are behind `time`, after a backward jump that `time` did not follow.
    pub fn backward_jump_ms(self) -> u64 {
        self.apart_ms.min(0).unsigned_abs()
    }

    /// Whether the cluster was down for an unknown time after its last log entry. If so, that
    /// entry's timestamp cannot be used to decide what has expired.
    pub fn is_after_outage(self) -> bool {
        !self.is_witnessed && self.apart_ms > 0
    }
}

/// Tracks the cluster's wall-clock time with large jumps filtered out. See the [module](self).
#[derive(Debug, Default)]
pub struct SteadyTime(Mutex<Option<TimeAnchor>>);

#[derive(Debug, Clone, Copy)]
struct TimeAnchor {
    /// The steady time at the instant `at`, as a log timestamp in the current era (the period since
    /// the log clock was last set back).
    stamp: Stamp,
    at: Instant,
    is_witnessed: bool,
    /// How far the steady time has recently stepped forward to follow the wall clocks, in
    /// milliseconds.
    stepped_ms: u64,
    /// When the steady time stopped following the wall clocks, by the monotonic clock and by the
    /// log clock.
    apart_since: Option<(Instant, Stamp)>,
}

impl TimeAnchor {
    /// Returns `known` if it is from the log clock's current era (the period since the clock was
    /// last set back), or else a new anchor at the log clock.
    fn reuse_or_new(known: Option<TimeAnchor>, log: Stamp) -> Self {
        let is_current = |anchor: &TimeAnchor| anchor.stamp.era() == log.era();
        known.filter(is_current).unwrap_or_else(|| TimeAnchor {
            stamp: log,
            at: Instant::now(),
            is_witnessed: false,
            stepped_ms: 0,
            apart_since: None,
        })
    }

    fn elapsed_ms(&self) -> u64 {
        self.at.elapsed().as_millis() as u64
    }

    fn extrapolate(&self, elapsed_ms: u64, log: Stamp) -> Millis {
        self.stamp.millis().plus(elapsed_ms).max(log.millis())
    }

    fn read(&self, elapsed_ms: u64, wall: Option<Millis>, log: Stamp) -> SteadyTimeReading {
        let steady = self.extrapolate(elapsed_ms, log);
        let near = steady.minus(FOLLOWED_CLOCK_STEP_MS_MAX)
            ..=steady.plus(FOLLOWED_CLOCK_STEP_MS_MAX.saturating_sub(self.stepped_ms));
        let follows_any_jump = planted!("leap-followed") || planted!("jumped-clock-believed");
        // With an empty log, always follow the wall clock: there is no data that a clock jump could
        // expire.
        let is_followed = |wall: &Millis| near.contains(wall) || log == Stamp(0) || follows_any_jump;
        let (time, apart_ms) = match wall {
            Some(wall) if is_followed(&wall) && wall <= Stamp::TIME_MAX => {
                let slowest = self
                    .stamp
                    .millis()
                    .plus(elapsed_ms * (CLOCK_SLEW_RATE_DIVISOR - 1) / CLOCK_SLEW_RATE_DIVISOR);
                (wall.max(slowest).max(log.millis()), 0)
            }
            Some(wall) => (steady, wall.0.cast_signed() - steady.0.cast_signed()),
            None => (steady, 0),
        };
        SteadyTimeReading {
            time,
            apart_ms,
            // A wall-clock time too large for a log timestamp is a clock error and not an outage,
            // so the steady time stays valid.
            is_witnessed: self.is_witnessed || wall > Some(Stamp::TIME_MAX),
        }
    }
}

impl SteadyTime {
    /// The steady time now. `wall` is this node's clock if it is trusted, and `log` is the log
    /// clock.
    pub fn read(&self, wall: Option<Millis>, log: Stamp) -> SteadyTimeReading {
        let anchor = TimeAnchor::reuse_or_new(*self.0.lock(), log);
        anchor.read(anchor.elapsed_ms(), wall, log)
    }

    /// Advances the steady time. `wall` is the time on which a quorum has just agreed, if any.
    pub fn advance(&self, wall: Option<Millis>, log: Stamp) {
        let mut known = self.0.lock();
        let mut anchor = TimeAnchor::reuse_or_new(*known, log);
        let elapsed_ms = anchor.elapsed_ms();
        let reading = anchor.read(elapsed_ms, wall, log);
        if wall.is_some() && reading.apart_ms == 0 {
            let step_ms = reading
                .time
                .0
                .saturating_sub(anchor.extrapolate(elapsed_ms, log).0);
            let stepped_ms = anchor.stepped_ms + if anchor.is_witnessed { step_ms } else { 0 };
            anchor.stepped_ms = stepped_ms.saturating_sub(elapsed_ms / CLOCK_SLEW_RATE_DIVISOR);
            // The time does not count as confirmed before the first log entry, because this node
            // may not even know its cluster yet.
            (anchor.is_witnessed, anchor.apart_since) = (log != Stamp(0), None);
        } else if wall.is_some() {
            reached!("clock.leap-not-followed");
            anchor.stepped_ms = anchor
                .stepped_ms
                .saturating_sub(elapsed_ms / CLOCK_SLEW_RATE_DIVISOR);
            anchor.apart_since.get_or_insert((Instant::now(), log));
        }
        anchor.stamp = log.era().at(reading.time);
        // Fractions of a millisecond carry over to the next call.
        anchor.at += Duration::from_millis(elapsed_ms);
        *known = (log != Stamp(0)).then_some(anchor);
    }

    /// Advances the steady time to `passed`, a timestamp that is known not to be in the future.
    /// `is_now` is `true` if `passed` is another member's current time. After such a call, later
    /// calls are ignored.
    pub fn record_lower_bound(&self, passed: Stamp, is_now: bool, log: Stamp) {
        let mut known = self.0.lock();
        let mut anchor = TimeAnchor::reuse_or_new(*known, log);
        if anchor.is_witnessed || passed.era() != log.era() || log == Stamp(0) {
            return;
        }
        if passed.millis() > anchor.extrapolate(anchor.elapsed_ms(), log) {
            (anchor.stamp, anchor.at) = (passed, Instant::now());
        }
        anchor.is_witnessed = is_now;
        *known = Some(anchor);
    }

    /// For how long the steady time has differed from the wall clocks, and the log timestamp at
    /// which the difference began.
    pub fn drift_duration_and_start(&self, log: Stamp) -> (Duration, Stamp) {
        let since = TimeAnchor::reuse_or_new(*self.0.lock(), log).apart_since;
        since.map_or((Duration::ZERO, log), |(at, stamp)| (at.elapsed(), stamp))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Millis = Millis(1_800_000_000_000);
    const DAY_MS: i64 = 86_400_000;

    /// Advances the steady time every two seconds, with these errors of the wall clocks. Returns
    /// the error of the steady time, and its distance from the wall clocks.
    async fn simulate_skew(errors_ms: impl IntoIterator<Item = i64>) -> (i64, i64) {
        let (steady, log, mut now) = (SteadyTime::default(), Stamp::earliest_in_first_era(START), START);
        steady.advance(Some(now), log);
        let mut wall = now;
        for error_ms in errors_ms {
            tokio::time::sleep(Duration::from_secs(2)).await;
            now = now.plus(2_000);
            wall = Millis(now.0.saturating_add_signed(error_ms));
            steady.advance(Some(wall), log);
        }
        let reading = steady.read(Some(wall), log);
        (
            reading.time.0.cast_signed() - now.0.cast_signed(),
            reading.apart_ms,
        )
    }

    #[tokio::test(start_paused = true)]
    async fn only_small_steps_are_followed() {
        assert_eq!(simulate_skew([5_000]).await, (5_000, 0));
        assert_eq!(simulate_skew([40 * DAY_MS; 4]).await, (0, 40 * DAY_MS));
        assert_eq!(simulate_skew([40 * DAY_MS, 0]).await, (0, 0));
        assert_eq!(simulate_skew([-40 * DAY_MS; 4]).await, (0, -40 * DAY_MS));
        assert_eq!(simulate_skew([50_000, 100_000, 150_000]).await, (50_000, 100_000));
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_step_back_is_made_up_slowly() {
        assert_eq!(simulate_skew([-10_000; 5]).await, (-100, 0));
        assert_eq!(simulate_skew([-10_000; 600]).await, (-10_000, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_starts_believes_a_member_that_has_run() {
        let (steady, log) = (SteadyTime::default(), Stamp::earliest_in_first_era(START));
        let (now, wall) = (START.plus(3_600_000), Some(START.plus(40 * DAY_MS as u64)));
        steady.advance(wall, log);
        assert!(steady.read(wall, log).is_after_outage());
        steady.record_lower_bound(Stamp::earliest_in_first_era(now), true, log);
        let reading = steady.read(wall, log);
        assert_eq!((reading.time, reading.is_after_outage()), (now, false));
    }
}
