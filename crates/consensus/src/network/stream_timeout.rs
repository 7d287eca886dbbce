//! The timeout for requests on the replication stream.
//!
//! A member answers only once it has received a whole request, and one entry can be megabytes long.
//! So the timeout includes a transfer time proportional to the request's size. The transfer time
//! doubles after each timeout, so that a slow link does not cause endless resends.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use holdfast_markers::planted;
use tokio::time::Instant;

/// The assumed link speed. On a slower link, the first attempt may time out.
const ASSUMED_LINK_BYTES_PER_SECOND: u32 = 50_000;
/// The maximum factor by which timeouts can raise the allowed transfer time. A link that needs more
/// would be saturated by heartbeats alone.
const TRANSFER_TIME_FACTOR_MAX: u32 = 16;
/// Only requests of at least this size adjust the timeout, because smaller ones say nothing about
/// the speed of a link.
const SPEED_SAMPLE_BYTES_MIN: usize = 16 << 10;

/// The factor by which the allowed transfer time to one member is multiplied. It outlives each
/// replication stream.
#[derive(Clone)]
pub(super) struct TimeoutMultiplier(Arc<AtomicU32>);

impl Default for TimeoutMultiplier {
    fn default() -> Self {
        TimeoutMultiplier(Arc::new(AtomicU32::new(1)))
    }
}

/// The unanswered requests of one stream.
pub(super) struct PendingRequests {
    /// The sizes of the requests, oldest first.
    bytes: VecDeque<usize>,
    /// When the current wait began: when the oldest pending request was sent, or when the last
    /// answer arrived, whichever is later.
    since: Instant,
    /// The base timeout, without transfer time.
    ttl: Duration,
    slowness: TimeoutMultiplier,
}

impl PendingRequests {
    pub(super) fn new(ttl: Duration, slowness: TimeoutMultiplier) -> Self {
        PendingRequests {
            bytes: VecDeque::new(),
            since: Instant::now(),
            ttl,
            slowness,
        }
    }

    pub(super) fn note_sent(&mut self, bytes: usize) {
        if self.bytes.is_empty() {
            self.since = Instant::now();
        }
        self.bytes.push_back(bytes);
    }

    pub(super) fn note_answer(&mut self) {
        let bytes = self.bytes.pop_front().unwrap_or(0);
        if bytes >= SPEED_SAMPLE_BYTES_MIN && self.since.elapsed() < transfer_time(bytes) {
            self.slowness.0.store(1, Ordering::Relaxed);
        }
        self.since = Instant::now();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// If the stream has timed out, returns the timeout that was exceeded. If a large request was
    /// pending, this also allows more transfer time for later requests.
    pub(super) fn exceeded_timeout(&self) -> Option<Duration> {
        let bytes = self.bytes.iter().copied().max().unwrap_or(0);
        let slowness = self.slowness.0.load(Ordering::Relaxed);
        let limit = self.ttl + transfer_time(bytes) * slowness;
        if self.since.elapsed() < limit {
            return None;
        }
        if bytes >= SPEED_SAMPLE_BYTES_MIN {
            self.slowness
                .0
                .store(TRANSFER_TIME_FACTOR_MAX.min(2 * slowness), Ordering::Relaxed);
        }
        Some(limit)
    }
}

fn transfer_time(bytes: usize) -> Duration {
    if bytes < SPEED_SAMPLE_BYTES_MIN || planted!("append-times-out-on-slow-link") {
        return Duration::ZERO;
    }
    Duration::from_secs(bytes as u64) / ASSUMED_LINK_BYTES_PER_SECOND
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_time_for_bytes_grows_until_it_is_enough() {
        let slowness = TimeoutMultiplier::default();
        let table = [
            (100, 1, Some(1)),
            (1_000_000, 60, Some(21)),
            (1_000_000, 60, Some(41)),
            (1_000_000, 60, None),
            (1_000_000, 60, None),
            (100, 1, Some(1)),
            // The link is fast again.
            (1_000_000, 2, None),
            (1_000_000, 60, Some(21)),
        ];
        for (bytes, takes_s, limit_s) in table {
            let mut stream = PendingRequests::new(Duration::from_secs(1), slowness.clone());
            stream.note_sent(bytes);
            tokio::time::sleep(Duration::from_secs(takes_s)).await;
            assert_eq!(stream.exceeded_timeout(), limit_s.map(Duration::from_secs));
            if limit_s.is_none() {
                stream.note_answer();
            }
        }
    }
}
