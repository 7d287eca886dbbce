//! The system clock, and the guard against clock skew, which keeps a node with a wrong clock from
//! timestamping log entries.
//!
//! Each change gets a *stamp* from the leader's clock, and the time in the newest stamp is the *log
//! clock*. A leader whose clock is ahead would move the log clock ahead, too. So a node compares
//! its clock with its peers' clocks, and does not lead while it is far from their median.
//!
//! Between two comparisons, the node checks its wall clock against its monotonic clock. If the wall
//! clock has jumped since a quorum agreed with it, the node stamps nothing until a quorum agrees
//! again.
//!
//! Until a quorum has agreed once since the start, the node moves the log clock by at most
//! [`FOLLOWED_CLOCK_STEP_MS_MAX`]: after a power cut, a machine's clock may be years ahead.
//! [`steady_time`](super::steady_time) handles the case that all clocks are wrong together.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use holdfast_markers::{planted, reached};
use holdfast_types::{Clock, Millis, approximate_duration_text};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::steady_time::FOLLOWED_CLOCK_STEP_MS_MAX;
use crate::metric_definitions::{CLOCK_OFFSET_MILLISECONDS, CLOCK_OFFSET_SECONDS};

/// How long an item or a one-time code may still be served after its expiry, in milliseconds. This
/// allows for the interval between two updates of the cluster's replicated clock, and for the usual
/// clock skew between nodes.
pub const EXPIRY_GRACE_MS_MAX: u64 = 1_000;

/// The operating system's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Millis {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Millis(since_epoch.as_millis() as u64)
    }
}

/// Whether this node's clock can be trusted, as last measured.
#[derive(Debug)]
pub struct ClockGuard {
    offset_ms: AtomicI64,
    offset_ms_max: i64,
    /// The last time at which a quorum's clocks agreed with this one, on this node's wall clock and
    /// monotonic clock.
    confirmed: Mutex<Option<(Millis, Instant)>>,
}

impl ClockGuard {
    /// A guard that tolerates an offset of up to `offset_ms_max` from the peers' median.
    pub fn new(offset_ms_max: u64) -> Self {
        ClockGuard {
            offset_ms: AtomicI64::new(0),
            offset_ms_max: i64::try_from(offset_ms_max).unwrap_or(i64::MAX),
            confirmed: Mutex::new(None),
        }
    }

    /// Records one round of clock comparisons in a cluster of `voters`. `ahead_ms` has the offset
    /// of each other voter that answered. `began` has this node's wall clock and monotonic clock at
    /// the start of the round.
    ///
    /// If as many clocks agree with this one as disagree, it is unclear which are wrong. Then the
    /// last result stays.
    ///
    /// A quorum confirms the clock as it was at the beginning of the round. If the clock jumps
    /// during the round, the peers that answered before the jump have not agreed with its new time.
    pub fn record_clock_comparison(&self, began: (Millis, Instant), mut ahead_ms: Vec<i64>, voters: usize) {
        let near = |ahead: &&i64| ahead.abs() <= self.offset_ms_max;
        let agreeing = 1 + ahead_ms.iter().filter(near).count();
        if agreeing > voters / 2 {
            *self.confirmed.lock() = Some(began);
        }
        let offset = match ahead_ms[..] {
            [] => return,
            _ if 2 * agreeing == 1 + ahead_ms.len() => return,
            _ => {
                ahead_ms.sort_unstable();
                // With an even number of peers there are two middle offsets. Use the one nearer to
                // zero as the median, so that one peer's wrong clock cannot make a correct node
                // give up leadership.
                let upper = ahead_ms[ahead_ms.len() / 2];
                let lower = ahead_ms[(ahead_ms.len() - 1) / 2];
                -(if upper.abs() < lower.abs() { upper } else { lower })
            }
        };
        self.offset_ms.store(offset, Ordering::Relaxed);
        metrics::gauge!(CLOCK_OFFSET_MILLISECONDS).set(offset as f64);
        metrics::gauge!(CLOCK_OFFSET_SECONDS).set(offset as f64 / 1_000.0);
    }

    /// Whether this node may give a log entry the timestamp `now`. `log_clock` is the timestamp of
    /// the newest entry.
    pub fn may_timestamp_entry(&self, now: Millis, log_clock: Millis) -> bool {
        let believed = match self.last_confirmation() {
            None => now <= log_clock.plus(FOLLOWED_CLOCK_STEP_MS_MAX),
            Some((then, at)) => {
                let elapsed = u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
                let jumped = now.0.abs_diff(then.plus(elapsed).0);
                planted!("jumped-clock-believed")
                    || i64::try_from(jumped).is_ok_and(|jumped| jumped <= self.offset_ms_max)
            }
        };
        if !believed {
            reached!("clock.jumped");
        }
        believed && self.is_offset_tolerable()
    }

    /// Estimates the cluster's time from the local time `now`, without the log. The estimate does
    /// not go back if the local clock was set back after a quorum agreed with it.
    pub fn estimate(&self, now: Millis) -> Millis {
        if !self.is_offset_tolerable() {
            return Millis(now.0.saturating_add_signed(-self.offset_ms()));
        }
        let steady = self
            .last_confirmation()
            .map(|(then, at)| then.plus(at.elapsed().as_millis() as u64));
        now.max(steady.unwrap_or(now))
    }

    /// Why this node may not timestamp log entries. `None`: it may.
    pub fn reason_not_to_timestamp(&self, now: Millis, log_clock: Millis) -> Option<String> {
        let offset_ms = self.offset_ms();
        if self.may_timestamp_entry(now, log_clock) {
            None
        } else if !self.is_offset_tolerable() {
            let side = if offset_ms > 0 { "ahead of" } else { "behind" };
            Some(format!(
                "its clock is {} {side} its peers' clocks",
                approximate_duration_text(offset_ms.unsigned_abs())
            ))
        } else if self.is_confirmed_by_quorum() {
            Some("its clock has jumped, and no majority agrees with the new time".to_owned())
        } else {
            Some("no majority has agreed with its clock yet".to_owned())
        }
    }

    /// Whether a quorum has agreed with this clock since the start.
    pub fn is_confirmed_by_quorum(&self) -> bool {
        self.last_confirmation().is_some()
    }

    fn last_confirmation(&self) -> Option<(Millis, Instant)> {
        *self.confirmed.lock()
    }

    /// How far this clock is ahead of the median of its peers' clocks, milliseconds. Negative: it
    /// is behind.
    pub(crate) fn offset_ms(&self) -> i64 {
        self.offset_ms.load(Ordering::Relaxed)
    }

    /// Whether the offset from the peers is small enough to timestamp entries and to lead.
    pub fn is_offset_tolerable(&self) -> bool {
        self.offset_ms().abs() <= self.offset_ms_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A wall-clock reading of `wall`, paired with the current monotonic time.
    fn clock_reading(wall: Millis) -> (Millis, Instant) {
        (wall, Instant::now())
    }

    #[test]
    fn a_clock_is_trusted_unless_most_peers_disagree() {
        let guard = ClockGuard::new(500);
        let table: [(&[i64], i64, bool); 11] = [
            (&[], 0, true),
            (&[9_000], 0, true),
            (&[10, -20], -10, true),
            // One peer is wrong, but the other agrees with this node.
            (&[9_000, 5], -5, true),
            // Both peers agree that this node's clock is behind.
            (&[9_000, 8_000], -8_000, false),
            // The previous offset stays until a peer agrees with this clock.
            (&[], -8_000, false),
            (&[7_000], -8_000, false),
            (&[9_000, 9_000, 2], -8_000, false),
            (&[40], -40, true),
            // Two clocks agree and two disagree, so the previous offset stays.
            (&[9_000, 9_000, 2], -40, true),
            (&[-700, -900, -600, 4], 600, false),
        ];
        for (ahead, offset, trusted) in table {
            guard.record_clock_comparison(clock_reading(Millis(0)), ahead.to_vec(), 3);
            assert_eq!(
                (guard.offset_ms(), guard.is_offset_tolerable()),
                (offset, trusted),
                "{ahead:?}"
            );
        }
    }

    #[test]
    fn the_estimate_corrects_a_wrong_clock() {
        let (guard, now) = (ClockGuard::new(500), Millis(1_000_000));
        assert_eq!(guard.estimate(now), now);
        guard.record_clock_comparison(clock_reading(now), vec![20, -3], 3);
        assert!(guard.estimate(now.minus(60_000)) >= now, "it was set back");
        guard.record_clock_comparison(clock_reading(now), vec![9_000, 9_000], 3);
        assert_eq!(guard.estimate(now), now.plus(9_000));
        guard.record_clock_comparison(clock_reading(now), vec![-9_000, -9_000], 3);
        assert_eq!(guard.estimate(now), now.minus(9_000));
    }

    /// Prometheus expects seconds. The gauge in milliseconds remains for existing dashboards.
    #[cfg(not(madsim))]
    #[test]
    fn the_offset_is_measured_in_seconds() {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || {
            // This clock is a quarter of a second ahead of the others.
            ClockGuard::new(500).record_clock_comparison(clock_reading(Millis(0)), vec![-250, -250], 3);
        });
        let metrics = recorder.handle().render();
        for line in [
            "\nholdfast_clock_offset_seconds 0.25\n",
            "\nholdfast_clock_offset_milliseconds 250\n",
        ] {
            assert!(metrics.contains(line), "{metrics}");
        }
    }

    #[test]
    fn the_log_clock_does_not_leap_before_a_quorum_agrees() {
        let guard = ClockGuard::new(500);
        let (log_clock, years_later) = (Millis(1_000_000), Millis(100_000_000_000));
        assert!(guard.may_timestamp_entry(log_clock.plus(1_000), log_clock));
        assert!(!guard.may_timestamp_entry(years_later, log_clock));
        guard.record_clock_comparison(clock_reading(years_later), vec![9_000], 3);
        assert!(
            !guard.may_timestamp_entry(years_later, log_clock),
            "the one peer that answered does not agree"
        );
        guard.record_clock_comparison(clock_reading(years_later), vec![20], 3);
        assert!(guard.may_timestamp_entry(years_later, log_clock));
        let alone = ClockGuard::new(500);
        alone.record_clock_comparison(clock_reading(years_later), vec![], 1);
        assert!(
            alone.may_timestamp_entry(years_later, log_clock),
            "a cluster of one has no peers to ask"
        );
    }

    #[test]
    fn a_clock_that_jumped_is_not_trusted_until_a_quorum_agrees_again() {
        let guard = ClockGuard::new(500);
        let (log_clock, now) = (Millis(1_000_000), Millis(1_000_100));
        guard.record_clock_comparison(clock_reading(now), vec![20, -3], 3);
        assert!(guard.may_timestamp_entry(now.plus(200), log_clock));
        assert!(!guard.may_timestamp_entry(now.plus(15 * 60_000), log_clock));
        assert!(!guard.may_timestamp_entry(now.plus(2_000), log_clock));
        assert!(!guard.may_timestamp_entry(now.minus(2_000), log_clock));
        // The clock was corrected, and the peers agree with it.
        guard.record_clock_comparison(clock_reading(now.plus(2_000)), vec![20, -3], 3);
        assert!(guard.may_timestamp_entry(now.plus(2_100), log_clock));
    }

    #[test]
    fn a_clock_that_jumps_during_a_comparison_is_not_trusted() {
        let guard = ClockGuard::new(500);
        let (log_clock, now) = (Millis(1_000_000), Millis(1_000_100));
        let began = clock_reading(now);
        // All peers were asked before the jump, but the round ends after it.
        let jumped = now.plus(18 * 60_000);
        guard.record_clock_comparison(began, vec![20, -3, 5, 1], 5);
        assert!(!guard.may_timestamp_entry(jumped, log_clock));
        assert!(guard.may_timestamp_entry(now.plus(100), log_clock));
    }
}
