//! Limits the rate at which a backup is copied.

use std::time::Duration;

use tokio::time::Instant;

/// How many bytes a backup that has fallen behind may copy at full speed: two files. The time to
/// upload a file then counts towards the pauses, but no long burst follows an outage.
const BURST_BYTES_MAX: f64 = (32 << 20) as f64;

/// The rate limit of one copy.
#[derive(Debug)]
pub struct RateLimiter {
    bytes_per_second: f64,
    started: Instant,
    /// The earliest time, relative to `started`, at which the rate limit allows the bytes copied so
    /// far.
    due: Duration,
}

impl RateLimiter {
    /// Begins a copy of at most this many MB per second.
    pub fn new(rate_mb_max: f64) -> Self {
        RateLimiter {
            bytes_per_second: rate_mb_max * 1e6,
            started: Instant::now(),
            due: Duration::ZERO,
        }
    }

    /// Counts copied bytes, and sleeps as long as the rate limit requires.
    pub async fn copied(&mut self, bytes: usize) {
        let pause = self.next_pause(bytes, self.started.elapsed());
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }

    fn next_pause(&mut self, bytes: usize, elapsed: Duration) -> Duration {
        let time_for = |bytes: f64| Duration::from_secs_f64(bytes / self.bytes_per_second);
        self.due = self.due.max(elapsed.saturating_sub(time_for(BURST_BYTES_MAX))) + time_for(bytes as f64);
        self.due.saturating_sub(elapsed)
    }
}

#[cfg(test)]
#[cfg(not(madsim))]
mod tests {
    use super::*;

    #[test]
    fn reading_and_uploading_count_towards_the_pause() {
        let mut pace = RateLimiter::new(2.0);
        let seconds = Duration::from_secs;
        assert_eq!(pace.next_pause(10_000_000, seconds(1)), seconds(4));
        assert_eq!(pace.next_pause(2_000_000, seconds(9)), Duration::ZERO);
        assert_eq!(pace.next_pause(10_000_000, seconds(9)), seconds(2));
    }

    #[test]
    fn an_outage_is_not_followed_by_a_burst() {
        let mut pace = RateLimiter::new(2.0);
        let pause = pace.next_pause(100_000_000, Duration::from_secs(600));
        assert!(pause > Duration::from_secs(30), "{pause:?}");
    }
}
