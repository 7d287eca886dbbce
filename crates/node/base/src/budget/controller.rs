//! The controller that sets the concurrency of bulk work from its effect on request latency.
//!
//! Bulk work can delay a request at a core, at the disk, in the log or at a follower. Every such
//! delay shows in the request's latency, so that is the signal. As in TCP's congestion control for
//! background transfers (LEDBAT), it is compared with the latency while there is little bulk work.
//! This baseline changes with the load, so every few seconds a *probe* period at the minimum
//! concurrency measures it again.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_api::methods;
use tokio::time::Instant;

use super::Budget;

/// How often the allowed concurrency of bulk work is adjusted.
pub const CONTROL_PERIOD: Duration = Duration::from_millis(200);
/// After this many periods without a request, the node is idle.
const PERIODS_UNTIL_IDLE: u32 = 5;
/// Once every this many control periods, bulk work is throttled to the minimum, to measure the
/// baseline latency of requests.
const PERIODS_PER_BASELINE_PROBE: u32 = 25;
/// The initial concurrency of bulk steps on a node that serves requests.
const CONCURRENCY_INITIAL: f64 = 0.5;
/// The minimum concurrency: bulk work always gets this fraction of the time.
pub(super) const CONCURRENCY_MIN: f64 = 0.05;
/// The target ratio of request latency to its baseline.
const SLOWDOWN_TARGET: f64 = 1.7;
/// The largest factor by which the concurrency of bulk work changes in one period. It rises as fast
/// as it falls, so that a flush or a slow sync does not throttle bulk work for seconds.
const CONCURRENCY_CHANGE_FACTOR_MAX: f64 = 1.6;
/// The assumed network round trip, added to each latency. Without it, the controller would react to
/// differences that no client notices.
const ASSUMED_ROUND_TRIP: Duration = Duration::from_micros(200);
/// The fraction of its cores that a follower gives to bulk work while it applies writes. The
/// leader's writes wait for the follower, which cannot see their latency.
const FOLLOWER_BULK_CPU_FRACTION: f64 = 0.25;

/// A cube root that is accurate to 0.2 %. Every call needs one, and `cbrt` costs ten times as much.
fn cube_root(number: f32) -> f32 {
    // A third of the exponent is a first guess, which one step of Newton's method improves.
    let guess = f32::from_bits(number.to_bits() / 3 + 1_f32.to_bits() / 3 * 2 - (1 << 18));
    (2.0 * guess + number / (guess * guess)) / 3.0
}

/// The latencies of the current period: one counter for all writes, then one per read method.
///
/// Each counter has the request count in its low 32 bits, and the sum of the cube roots of the
/// latencies in its high 32 bits. The mean of cube roots rises if a tenth of the requests are slow,
/// but hardly for a single outlier.
pub(super) struct Latencies(Vec<AtomicU64>);

impl Latencies {
    pub(super) fn new() -> Self {
        Latencies((0..=methods::ALL.len()).map(|_| AtomicU64::new(0)).collect())
    }

    pub(super) fn add(&self, kind: usize, time: Duration) {
        let root = cube_root((time + ASSUMED_ROUND_TRIP).as_secs_f32() * 1e9) as u64;
        self.0[kind].fetch_add((root << 32) + 1, Ordering::Relaxed);
    }

    /// Takes the request count and the mean cube root of each counter. `None`: no requests.
    fn take_counts_and_means(&self) -> impl Iterator<Item = Option<(f64, f64)>> {
        self.0.iter().map(|kind| {
            let both = kind.swap(0, Ordering::Relaxed);
            let count = f64::from(both as u32);
            (both > 0).then(|| (count, (both >> 32) as f64 / count))
        })
    }
}

/// The inputs besides request latency that limit the concurrency of bulk work.
#[derive(Debug, Clone, Copy, Default)]
pub struct ControllerInputs {
    /// How close the storage engine is to a write stall: 0 while it keeps up, 1 shortly before.
    pub backlog: f64,
    /// Whether this node is a follower that is applying writes.
    pub follows_changes: bool,
}

/// The state of the controller that throttles bulk work, between two periods.
pub struct Controller {
    /// The baseline latency for each counter in [`Latencies`].
    baseline: Vec<Option<f64>>,
    /// The concurrency of bulk work that request latency allows, before other limits apply.
    concurrency: f64,
    /// Whether bulk work was throttled to the minimum in the last period.
    was_minimum: bool,
    busy_periods: u32,
    idle_periods: u32,
    since: Instant,
}

impl Default for Controller {
    fn default() -> Self {
        Controller {
            baseline: vec![None; methods::ALL.len() + 1],
            concurrency: CONCURRENCY_INITIAL,
            was_minimum: false,
            busy_periods: 0,
            idle_periods: PERIODS_UNTIL_IDLE,
            since: Instant::now(),
        }
    }
}

impl Controller {
    /// Ends a measurement period, and sets the allowed concurrency of bulk work for the next one.
    pub fn adjust_concurrency(&mut self, budget: &Budget, conditions: ControllerInputs) {
        let period = std::mem::replace(&mut self.since, Instant::now())
            .elapsed()
            .max(CONTROL_PERIOD);
        let used = budget.used.lock().take_seconds() / period.as_secs_f64();
        let concurrency = self.next_concurrency(&budget.latencies, used, budget.cores as f64, conditions);
        budget.concurrency.store(concurrency.to_bits(), Ordering::Relaxed);
    }

    /// Computes the concurrency for the next period. `used` is the average number of steps that
    /// were running.
    fn next_concurrency(
        &mut self,
        latencies: &Latencies,
        used: f64,
        cores: f64,
        conditions: ControllerInputs,
    ) -> f64 {
        let is_unused = used < CONCURRENCY_MIN && !self.was_minimum;
        // Work with a deadline runs above the minimum concurrency. So a period measures the
        // baseline latency only if little bulk work actually ran in it.
        let is_baseline_period = is_unused || (self.was_minimum && used < CONCURRENCY_INITIAL);
        let slowdown = self.slowdown(latencies, is_baseline_period);
        let was_probe = self.busy_periods == PERIODS_PER_BASELINE_PROBE;
        self.busy_periods = if is_unused {
            0
        } else {
            self.busy_periods % PERIODS_PER_BASELINE_PROBE + 1
        };
        self.idle_periods = slowdown.map_or(self.idle_periods.saturating_add(1), |_| 0);
        let is_idle = self.idle_periods >= PERIODS_UNTIL_IDLE;
        let concurrency = match slowdown {
            _ if is_idle => CONCURRENCY_INITIAL,
            _ if is_unused => (self.concurrency * 1.25).min(CONCURRENCY_INITIAL),
            Some(slowdown) if !was_probe => {
                let change = (SLOWDOWN_TARGET / slowdown).clamp(
                    CONCURRENCY_CHANGE_FACTOR_MAX.recip(),
                    CONCURRENCY_CHANGE_FACTOR_MAX,
                );
                // Increase the limit from the concurrency that bulk work actually used, and not
                // from the previous limit. The latency at any higher concurrency has not been
                // measured.
                self.concurrency
                    .min(used.max(CONCURRENCY_MIN) * CONCURRENCY_CHANGE_FACTOR_MAX)
                    * change
            }
            _ => self.concurrency,
        };
        self.concurrency = concurrency.clamp(CONCURRENCY_MIN, cores);
        let limits = [
            (!is_idle).then_some(self.concurrency),
            (!is_idle && self.busy_periods == PERIODS_PER_BASELINE_PROBE).then_some(CONCURRENCY_MIN),
            conditions
                .follows_changes
                .then_some(cores * FOLLOWER_BULK_CPU_FRACTION),
            (conditions.backlog > 0.0).then(|| 2.0 * cores * (1.0 - conditions.backlog).max(0.0).powi(3)),
        ];
        let concurrency = limits.into_iter().flatten().fold(f64::INFINITY, f64::min);
        self.was_minimum = concurrency <= CONCURRENCY_MIN;
        concurrency.max(CONCURRENCY_MIN)
    }

    /// The ratio of this period's latency to the baseline. `None`: there were no requests.
    fn slowdown(&mut self, latencies: &Latencies, is_baseline_period: bool) -> Option<f64> {
        let (mut requests, mut sum) = (0.0, 0.0);
        // While bulk work runs, the baseline latency is rarely sampled, so lower samples get more
        // weight. Higher samples get less, because recent bulk work or its compaction may have
        // caused them. As a result, the baseline takes up to two minutes to follow a lasting rise.
        let (down, up) = if self.busy_periods > 0 {
            (0.5, 0.125)
        } else {
            (0.25, 0.25)
        };
        for (seen, baseline) in latencies.take_counts_and_means().zip(&mut self.baseline) {
            let Some((count, average)) = seen else { continue };
            if is_baseline_period {
                let baseline = baseline.get_or_insert(average);
                *baseline += (average - *baseline) * if average < *baseline { down } else { up };
            }
            requests += count;
            // An RPC method without a baseline latency counts as twice as slow, until its baseline
            // is measured in a period with minimal bulk work.
            sum += count * baseline.map_or(2.0, |baseline| average / baseline);
        }
        (requests > 0.0).then(|| (sum / requests).powi(3))
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[test]
    fn cube_roots_are_accurate_for_all_latencies() {
        for nanos in (0..2_000).map(|step| 2e5 * 1.01_f32.powi(step)) {
            assert!((cube_root(nanos) / nanos.cbrt() - 1.0).abs() < 0.002, "{nanos}");
        }
    }

    /// The concurrency in each of 20 periods, after 600 periods of warm-up. A request takes
    /// `alone_ms`, plus `harm` times that for each step in progress.
    fn steady_concurrencies(controller: &mut Controller, alone_ms: f64, harm: f64) -> Vec<f64> {
        let (latencies, mut concurrency) = (Latencies::new(), 2.0_f64);
        let period = |_| {
            latencies.add(
                0,
                Duration::from_secs_f64(alone_ms / 1e3 * (1.0 + harm * concurrency)),
            );
            concurrency =
                controller.next_concurrency(&latencies, concurrency, 2.0, ControllerInputs::default());
            concurrency
        };
        (0..620).map(period).collect::<Vec<_>>().split_off(600)
    }

    #[test]
    fn bulk_work_gets_what_requests_can_spare() {
        let mut controller = Controller::default();
        // Bulk work starts before the requests. Their latency then changes for unrelated reasons.
        for alone_ms in [5.0, 50.0, 5.0] {
            let concurrencies = steady_concurrencies(&mut controller, alone_ms, 2.0);
            let most = concurrencies.iter().copied().fold(0.0, f64::max);
            assert!((0.4..0.7).contains(&most), "{alone_ms}: {concurrencies:?}");
        }
        let harmless = steady_concurrencies(&mut controller, 5.0, 0.0);
        assert!(harmless.iter().sum::<f64>() >= 19.0 * 2.0, "{harmless:?}");
    }

    /// The allowed concurrency after some periods in which requests take `ms`. Bulk work uses the
    /// fraction `share` of it.
    fn concurrency_after_periods(controller: &mut Controller, periods: usize, ms: u64, share: f64) -> f64 {
        let latencies = Latencies::new();
        (0..periods).fold(controller.concurrency, |concurrency, _| {
            latencies.add(0, Duration::from_millis(ms));
            controller.next_concurrency(&latencies, concurrency * share, 2.0, ControllerInputs::default())
        })
    }

    #[test]
    fn concurrency_recovers_soon_after_a_disturbance() {
        // An erasure compaction uses none of its budget while it pauses after a long step.
        for (share, periods) in [(1.0, 6), (0.0, 12)] {
            let mut controller = Controller::default();
            concurrency_after_periods(&mut controller, 5, 5, 0.0);
            assert_eq!(
                concurrency_after_periods(&mut controller, 5, 100, 1.0),
                CONCURRENCY_MIN
            );
            let concurrency = concurrency_after_periods(&mut controller, periods, 5, share);
            assert!(concurrency >= CONCURRENCY_INITIAL, "{share}: {concurrency}");
        }
    }

    #[test]
    fn one_slow_probe_does_not_make_slow_requests_usual() {
        let mut controller = Controller::default();
        concurrency_after_periods(&mut controller, 5, 5, 0.0);
        assert_eq!(
            concurrency_after_periods(&mut controller, PERIODS_PER_BASELINE_PROBE as usize, 5, 1.0),
            CONCURRENCY_MIN
        );
        let before = concurrency_after_periods(&mut controller, 1, 20, CONCURRENCY_MIN / 2.0);
        assert!(concurrency_after_periods(&mut controller, 3, 20, 1.0) < before / 2.0);
    }

    #[test]
    fn without_requests_only_the_engine_and_the_leader_set_limits() {
        let concurrency = |backlog, follows_changes| {
            Controller::default().next_concurrency(
                &Latencies::new(),
                2.0,
                2.0,
                ControllerInputs {
                    backlog,
                    follows_changes,
                },
            )
        };
        assert_eq!(concurrency(0.0, false), f64::INFINITY);
        assert_eq!(concurrency(0.5, false), 0.5);
        assert_eq!(concurrency(1.0, false), CONCURRENCY_MIN);
        assert_eq!(concurrency(0.0, true), 0.5);
    }

    #[test]
    fn unused_concurrency_does_not_grow() {
        let (mut controller, latencies) = (Controller::default(), Latencies::new());
        for _ in 0..100 {
            latencies.add(0, Duration::from_millis(1));
            assert_eq!(
                controller.next_concurrency(&latencies, 0.0, 8.0, ControllerInputs::default()),
                CONCURRENCY_INITIAL
            );
        }
    }
}
