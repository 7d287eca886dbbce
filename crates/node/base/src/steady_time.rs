//! The cluster's time as this node has seen it pass.
//!
//! Machines share a time server, so their clocks are wrong together. A quorum that agrees is no
//! proof. The witness is the monotonic clock: the *steady time* follows the wall clocks only in
//! small steps, and otherwise goes on as if they had not leapt. It is never behind the log clock.
//!
//! A node that has just started has seen nothing pass. It takes the steady time of a member that
//! has. If there is none, only the leader can move the time on, with an entry that records the
//! doubt (`log_clock` in `holdfast-node-duties`).

use std::time::Duration;

use holdfast_markers::{planted, reached};
use holdfast_types::{Millis, Stamp};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The wall clocks are followed while they differ from the steady time by at most this much,
/// milliseconds.
pub const STEP_MS_MAX: u64 = 60_000;
/// The steady time may run slower by one part in this many, until wall clocks that were set back
/// have caught up. So a small step back lengthens no lifetime by more than that. Steps forward may
/// add up at the same rate.
const SLEW: u64 = 100;

/// The steady time at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    pub time: Millis,
    /// How far the wall clocks are ahead of it, if they are not followed. Negative: behind.
    pub apart_ms: i64,
    /// Whether this node knows that the wall clocks were right when they were last followed.
    pub is_witnessed: bool,
}

impl Reading {
    /// How far the wall clocks are ahead.
    pub fn leap_ms(self) -> u64 {
        self.apart_ms.max(0).unsigned_abs()
    }

    /// How far the wall clocks are behind.
    pub fn lead_ms(self) -> u64 {
        self.apart_ms.min(0).unsigned_abs()
    }

    /// Whether an unknown time has passed, so that the log clock says nothing about expiry.
    pub fn is_after_outage(self) -> bool {
        !self.is_witnessed && self.apart_ms > 0
    }
}

/// See the [module](self).
#[derive(Debug, Default)]
pub struct SteadyTime(Mutex<Option<Anchor>>);

#[derive(Debug, Clone, Copy)]
struct Anchor {
    /// The steady time at `at`, in the era of the log clock.
    stamp: Stamp,
    at: Instant,
    is_witnessed: bool,
    /// The sum of the recent steps forward.
    stepped_ms: u64,
    /// Since when the wall clocks are not followed, on the monotonic clock and the log clock.
    apart_since: Option<(Instant, Stamp)>,
}

impl Anchor {
    /// `known`, or the log clock if that was set back since.
    fn of(known: Option<Anchor>, log: Stamp) -> Self {
        let is_current = |anchor: &Anchor| anchor.stamp.era() == log.era();
        known.filter(is_current).unwrap_or_else(|| Anchor {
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

    fn unadjusted(&self, log: Stamp) -> Millis {
        self.stamp.millis().plus(self.elapsed_ms()).max(log.millis())
    }

    fn read(&self, wall: Option<Millis>, log: Stamp) -> Reading {
        let steady = self.unadjusted(log);
        let near = steady.minus(STEP_MS_MAX)..=steady.plus(STEP_MS_MAX.saturating_sub(self.stepped_ms));
        let is_credulous = planted!("leap-followed") || planted!("jumped-clock-believed");
        // A new cluster has nothing to lose.
        let is_followed = |wall: &Millis| near.contains(wall) || log == Stamp(0) || is_credulous;
        let (time, apart_ms) = match wall {
            Some(wall) if is_followed(&wall) && wall <= Stamp::TIME_MAX => {
                let slowest = self.stamp.millis().plus(self.elapsed_ms() * (SLEW - 1) / SLEW);
                (wall.max(slowest).max(log.millis()), 0)
            }
            Some(wall) => (steady, wall.0.cast_signed() - steady.0.cast_signed()),
            None => (steady, 0),
        };
        Reading {
            time,
            apart_ms,
            // No outage lasts until the end of stamps.
            is_witnessed: self.is_witnessed || wall > Some(Stamp::TIME_MAX),
        }
    }
}

impl SteadyTime {
    /// The time now. `wall` is this node's clock if it is believed, and `log` is the log clock.
    pub fn read(&self, wall: Option<Millis>, log: Stamp) -> Reading {
        Anchor::of(*self.0.lock(), log).read(wall, log)
    }

    /// Takes the time on which a quorum has just agreed, if one has.
    pub fn advance(&self, wall: Option<Millis>, log: Stamp) {
        let mut known = self.0.lock();
        let mut anchor = Anchor::of(*known, log);
        let (reading, elapsed_ms) = (anchor.read(wall, log), anchor.elapsed_ms());
        if wall.is_some() && reading.apart_ms == 0 {
            let step_ms = reading.time.0.saturating_sub(anchor.unadjusted(log).0);
            let stepped_ms = anchor.stepped_ms + if anchor.is_witnessed { step_ms } else { 0 };
            anchor.stepped_ms = stepped_ms.saturating_sub(elapsed_ms / SLEW);
            // Before the first entry, this node may not even know the cluster.
            (anchor.is_witnessed, anchor.apart_since) = (log != Stamp(0), None);
        } else if wall.is_some() {
            reached!("clock.leap-not-followed");
            anchor.stepped_ms = anchor.stepped_ms.saturating_sub(elapsed_ms / SLEW);
            anchor.apart_since.get_or_insert((Instant::now(), log));
        }
        anchor.stamp = log.era().at(reading.time);
        // Parts of a millisecond stay for the next time.
        anchor.at += Duration::from_millis(elapsed_ms);
        *known = (log != Stamp(0)).then_some(anchor);
    }

    /// Learns that this time has passed. `is_now`: a member sees it pass at this moment.
    pub fn learn(&self, passed: Stamp, is_now: bool, log: Stamp) {
        let mut known = self.0.lock();
        let mut anchor = Anchor::of(*known, log);
        if anchor.is_witnessed || passed.era() != log.era() || log == Stamp(0) {
            return;
        }
        if passed.millis() > anchor.unadjusted(log) {
            (anchor.stamp, anchor.at) = (passed, Instant::now());
        }
        anchor.is_witnessed = is_now;
        *known = Some(anchor);
    }

    /// For how long the wall clocks have not been followed, and the log clock at the beginning.
    pub fn apart_since(&self, log: Stamp) -> (Duration, Stamp) {
        let since = Anchor::of(*self.0.lock(), log).apart_since;
        since.map_or((Duration::ZERO, log), |(at, stamp)| (at.elapsed(), stamp))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Millis = Millis(1_800_000_000_000);
    const DAY: i64 = 86_400_000;

    /// What a node reads after a round every two seconds, with these errors of the wall clocks.
    /// Returns the error of the steady time, and how far apart the wall clocks are.
    async fn after(errors_ms: impl IntoIterator<Item = i64>) -> (i64, i64) {
        let (steady, log, mut now) = (SteadyTime::default(), Stamp::first_of(START), START);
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
        assert_eq!(after([5_000]).await, (5_000, 0));
        assert_eq!(after([40 * DAY; 4]).await, (0, 40 * DAY));
        assert_eq!(after([40 * DAY, 0]).await, (0, 0));
        assert_eq!(after([-40 * DAY; 4]).await, (0, -40 * DAY));
        assert_eq!(after([50_000, 100_000, 150_000]).await, (50_000, 100_000));
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_step_back_is_made_up_slowly() {
        assert_eq!(after([-10_000; 5]).await, (-100, 0));
        assert_eq!(after([-10_000; 600]).await, (-10_000, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_starts_believes_a_member_that_has_run() {
        let (steady, log) = (SteadyTime::default(), Stamp::first_of(START));
        let (now, wall) = (START.plus(3_600_000), Some(START.plus(40 * DAY as u64)));
        steady.advance(wall, log);
        assert!(steady.read(wall, log).is_after_outage());
        steady.learn(Stamp::first_of(now), true, log);
        let reading = steady.read(wall, log);
        assert_eq!((reading.time, reading.is_after_outage()), (now, false));
    }
}
