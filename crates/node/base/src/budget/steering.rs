//! Chooses the width of bulk work by what it does to requests.
//!
//! Bulk work can delay a request at a core, at the disk, in the log or at a follower. All of that
//! shows in the request's latency, so that is the signal. As in TCP's congestion control for
//! background transfers (LEDBAT), it is compared with the latency while there is little bulk work.
//! That latency changes with the load, so a period at the least width measures it again every few
//! seconds.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_api::methods;
use tokio::time::Instant;

use super::Budget;

/// How often the width is chosen.
pub const PERIOD: Duration = Duration::from_millis(200);
/// After this many periods without a request, the node is idle.
const IDLE_PERIODS: u32 = 5;
/// One of this many periods with bulk work has the least width.
const PROBE_PERIODS: u32 = 25;
/// The width with which bulk work begins beside requests.
const WIDTH_FIRST: f64 = 0.5;
/// The least width.
pub(super) const WIDTH_MIN: f64 = 0.05;
/// The width settles where requests take this many times as long as usual.
const SLOWDOWN_AIM: f64 = 1.7;
/// The most by which one period multiplies or divides the width. It rises as fast as it falls, so
/// that a flush or a slow sync does not hold bulk work back for seconds.
const CHANGE_MAX: f64 = 1.6;
/// What a client waits in any case. Without it, differences that no client notices would count.
const TRAVEL: Duration = Duration::from_micros(200);
/// The part of its cores that a follower gives to bulk work while it applies changes. The leader's
/// writes wait for it, and it cannot see their latency.
const FOLLOWER_SHARE: f64 = 0.25;

/// The latencies of this period: those of all changes, then those of each method's reads.
///
/// Each has a count in its low half, and the sum of cube roots in its high half. That average
/// notices a slow tenth of the requests, but not a single one.
pub(super) struct Latencies(Vec<AtomicU64>);

impl Latencies {
    pub(super) fn new() -> Self {
        Latencies((0..=methods::ALL.len()).map(|_| AtomicU64::new(0)).collect())
    }

    pub(super) fn add(&self, kind: usize, time: Duration) {
        let root = ((time + TRAVEL).as_nanos() as f64).cbrt().round() as u64;
        self.0[kind].fetch_add((root << 32) + 1, Ordering::Relaxed);
    }

    /// The count and the average root of each kind.
    fn take(&self) -> impl Iterator<Item = Option<(f64, f64)>> {
        self.0.iter().map(|kind| {
            let both = kind.swap(0, Ordering::Relaxed);
            let count = f64::from(both as u32);
            (both > 0).then(|| (count, (both >> 32) as f64 / count))
        })
    }
}

/// What limits the width besides requests.
#[derive(Debug, Clone, Copy, Default)]
pub struct Conditions {
    /// See [`Engine::backlog`](holdfast_storage::engine::Engine::backlog).
    pub backlog: f64,
    /// Whether this node applies the changes of another leader.
    pub follows_changes: bool,
}

/// What is remembered from one period to the next.
pub struct Steering {
    /// The usual average of each kind in [`Latencies`].
    usual: Vec<Option<f64>>,
    /// The width that requests allow.
    width: f64,
    /// Whether the last period had the least width.
    was_least: bool,
    busy_periods: u32,
    idle_periods: u32,
    since: Instant,
}

impl Default for Steering {
    fn default() -> Self {
        Steering {
            usual: vec![None; methods::ALL.len() + 1],
            width: WIDTH_FIRST,
            was_least: false,
            busy_periods: 0,
            idle_periods: IDLE_PERIODS,
            since: Instant::now(),
        }
    }
}

impl Steering {
    /// Ends a period, and sets the width for the next one.
    pub fn steer(&mut self, budget: &Budget, conditions: Conditions) {
        let period = std::mem::replace(&mut self.since, Instant::now())
            .elapsed()
            .max(PERIOD);
        let used = budget.used.lock().take() / period.as_secs_f64();
        let width = self.next(&budget.latencies, used, budget.cores as f64, conditions);
        budget.width.store(width.to_bits(), Ordering::Relaxed);
    }

    /// `used`: how many steps were in progress on average.
    fn next(&mut self, latencies: &Latencies, used: f64, cores: f64, conditions: Conditions) -> f64 {
        let is_unused = used < WIDTH_MIN && !self.was_least;
        // Lanes with a deadline use more than the minimum.
        let is_calm = is_unused || (self.was_least && used < WIDTH_FIRST);
        let slowdown = self.slowdown(latencies, is_calm);
        let was_probe = self.busy_periods == PROBE_PERIODS;
        self.busy_periods = if is_unused {
            0
        } else {
            self.busy_periods % PROBE_PERIODS + 1
        };
        self.idle_periods = slowdown.map_or(self.idle_periods.saturating_add(1), |_| 0);
        let is_idle = self.idle_periods >= IDLE_PERIODS;
        let width = match slowdown {
            _ if is_idle => WIDTH_FIRST,
            _ if is_unused => (self.width * 1.25).min(WIDTH_FIRST),
            Some(slowdown) if !was_probe => {
                let change = (SLOWDOWN_AIM / slowdown).clamp(CHANGE_MAX.recip(), CHANGE_MAX);
                // A width that was not used is not known to be harmless.
                self.width.min(used.max(WIDTH_MIN) * CHANGE_MAX) * change
            }
            _ => self.width,
        };
        self.width = width.clamp(WIDTH_MIN, cores);
        let limits = [
            (!is_idle).then_some(self.width),
            (!is_idle && self.busy_periods == PROBE_PERIODS).then_some(WIDTH_MIN),
            conditions.follows_changes.then_some(cores * FOLLOWER_SHARE),
            (conditions.backlog > 0.0).then(|| 2.0 * cores * (1.0 - conditions.backlog).max(0.0).powi(3)),
        ];
        let width = limits.into_iter().flatten().fold(f64::INFINITY, f64::min);
        self.was_least = width <= WIDTH_MIN;
        width.max(WIDTH_MIN)
    }

    /// How many times as long as usual the requests took. `None`: there were none.
    fn slowdown(&mut self, latencies: &Latencies, is_calm: bool) -> Option<f64> {
        let (mut requests, mut sum) = (0.0, 0.0);
        // Beside bulk work, calm periods are rare, so a quick one counts for more. A slow one
        // counts for less, because the last steps or their compaction may have caused it. So a
        // lasting rise takes up to two minutes to become usual.
        let (down, up) = if self.busy_periods > 0 {
            (0.5, 0.125)
        } else {
            (0.25, 0.25)
        };
        for (seen, usual) in latencies.take().zip(&mut self.usual) {
            let Some((count, average)) = seen else { continue };
            if is_calm {
                let usual = usual.get_or_insert(average);
                *usual += (average - *usual) * if average < *usual { down } else { up };
            }
            requests += count;
            // Unknown requests count as slow, until they are seen at the least width.
            sum += count * usual.map_or(2.0, |usual| average / usual);
        }
        (requests > 0.0).then(|| (sum / requests).powi(3))
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    /// The widths of 20 periods, after 600 others. Requests take `alone_ms`, and `harm` times that
    /// longer for each step in progress.
    fn widths(steering: &mut Steering, alone_ms: f64, harm: f64) -> Vec<f64> {
        let (latencies, mut width) = (Latencies::new(), 2.0_f64);
        let period = |_| {
            latencies.add(0, Duration::from_secs_f64(alone_ms / 1e3 * (1.0 + harm * width)));
            width = steering.next(&latencies, width, 2.0, Conditions::default());
            width
        };
        (0..620).map(period).collect::<Vec<_>>().split_off(600)
    }

    #[test]
    fn bulk_work_gets_what_requests_can_spare() {
        let mut steering = Steering::default();
        // The work began before the requests, which then become slower and faster by themselves.
        for alone_ms in [5.0, 50.0, 5.0] {
            let widths = widths(&mut steering, alone_ms, 2.0);
            let most = widths.iter().copied().fold(0.0, f64::max);
            assert!((0.4..0.7).contains(&most), "{alone_ms}: {widths:?}");
        }
        let harmless = widths(&mut steering, 5.0, 0.0);
        assert!(harmless.iter().sum::<f64>() >= 19.0 * 2.0, "{harmless:?}");
    }

    /// The width after some periods in which requests take `ms`. Bulk work uses `share` of it.
    fn after(steering: &mut Steering, periods: usize, ms: u64, share: f64) -> f64 {
        let latencies = Latencies::new();
        (0..periods).fold(steering.width, |width, _| {
            latencies.add(0, Duration::from_millis(ms));
            steering.next(&latencies, width * share, 2.0, Conditions::default())
        })
    }

    #[test]
    fn the_width_comes_back_soon_after_a_disturbance() {
        // A pass uses nothing while it rests after a long step.
        for (share, periods) in [(1.0, 6), (0.0, 12)] {
            let mut steering = Steering::default();
            after(&mut steering, 5, 5, 0.0);
            assert_eq!(after(&mut steering, 5, 100, 1.0), WIDTH_MIN);
            let width = after(&mut steering, periods, 5, share);
            assert!(width >= WIDTH_FIRST, "{share}: {width}");
        }
    }

    #[test]
    fn one_slow_probe_does_not_make_slow_requests_usual() {
        let mut steering = Steering::default();
        after(&mut steering, 5, 5, 0.0);
        assert_eq!(after(&mut steering, PROBE_PERIODS as usize, 5, 1.0), WIDTH_MIN);
        let before = after(&mut steering, 1, 20, WIDTH_MIN / 2.0);
        assert!(after(&mut steering, 3, 20, 1.0) < before / 2.0);
    }

    #[test]
    fn without_requests_only_the_engine_and_the_leader_set_limits() {
        let width = |backlog, follows_changes| {
            Steering::default().next(
                &Latencies::new(),
                2.0,
                2.0,
                Conditions {
                    backlog,
                    follows_changes,
                },
            )
        };
        assert_eq!(width(0.0, false), f64::INFINITY);
        assert_eq!(width(0.5, false), 0.5);
        assert_eq!(width(1.0, false), WIDTH_MIN);
        assert_eq!(width(0.0, true), 0.5);
    }

    #[test]
    fn an_unused_width_does_not_grow() {
        let (mut steering, latencies) = (Steering::default(), Latencies::new());
        for _ in 0..100 {
            latencies.add(0, Duration::from_millis(1));
            assert_eq!(
                steering.next(&latencies, 0.0, 8.0, Conditions::default()),
                WIDTH_FIRST
            );
        }
    }
}
