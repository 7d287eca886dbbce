//! Wait times between attempts: exponential backoff with a maximum and full jitter.
//!
//! With full jitter, each wait is random between zero and the current maximum. This spreads clients
//! that failed at the same moment. Source: Brooker, *Exponential Backoff And Jitter*, AWS
//! Architecture Blog, 2015.

use std::time::Duration;

/// The limits of the backoff. The random number is a parameter, so that tests can choose it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// Maximum of the first wait, in milliseconds. It doubles with each retry.
    pub base_ms: u64,
    /// Maximum of all waits, in milliseconds.
    pub wait_ms_max: u64,
}

impl Default for Backoff {
    fn default() -> Self {
        Backoff {
            base_ms: 25,
            wait_ms_max: 1_000,
        }
    }
}

impl Backoff {
    /// The wait before retry number `retry`, counted from 0. `draw` is a random number in
    /// `0.0..1.0`.
    pub fn wait(&self, retry: u32, draw: f64) -> Duration {
        let cap_ms = self
            .base_ms
            .saturating_mul(1 << retry.min(20))
            .min(self.wait_ms_max);
        Duration::from_micros((cap_ms as f64 * 1_000.0 * draw.clamp(0.0, 1.0)) as u64)
    }
}

/// A random number in `0.0..1.0`, from the operating system or, in a simulation, from the
/// simulator. Returns `0.5` if the random source fails, because a wait without jitter is better
/// than a failed call.
pub(crate) fn random_fraction() -> f64 {
    let bits = getrandom::u32().unwrap_or(u32::MAX / 2);
    f64::from(bits) / (f64::from(u32::MAX) + 1.0)
}

/// A random number in `0..len`, or 0 if `len` is 0.
pub(crate) fn random_index(len: usize) -> usize {
    (random_fraction() * len as f64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caps_double_up_to_the_maximum() {
        let backoff = Backoff {
            base_ms: 25,
            wait_ms_max: 1_000,
        };
        let caps: Vec<u128> = (0..8).map(|retry| backoff.wait(retry, 1.0).as_millis()).collect();
        assert_eq!(caps, [25, 50, 100, 200, 400, 800, 1_000, 1_000]);
        assert_eq!(backoff.wait(u32::MAX, 1.0), Duration::from_secs(1), "no overflow");
    }

    #[test]
    fn the_draw_spreads_the_wait_over_the_whole_range() {
        let backoff = Backoff::default();
        assert_eq!(backoff.wait(3, 0.0), Duration::ZERO);
        assert_eq!(backoff.wait(3, 0.5), Duration::from_millis(100));
        for _ in 0..100 {
            assert!((0.0..1.0).contains(&random_fraction()));
        }
    }
}
