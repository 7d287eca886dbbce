//! How much time reads with the lowest priority may take while the node writes.
//!
//! The kernel lets requests go before these reads. But what is read is also encoded and sent, and
//! it fills the CPUs' caches. So consumers that catch up on old changes would still delay writes.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The share of the node's cores that the reads may use while it writes.
const SHARE: f64 = 0.2;
/// The node counts as writing until this long after the last entry.
const WRITING: Duration = Duration::from_millis(100);

/// How long an unused part of the allowance can be used later. Timers are late by up to a
/// millisecond, and this makes up for it.
const SAVED: Duration = Duration::from_millis(5);
/// A read takes about a millisecond. A much longer one has waited, for example for a slow disk, and
/// counts only as this long. Otherwise all streams would then rest for several times as long.
const READ_MAX: Duration = Duration::from_millis(100);

/// Shared by all reads with the lowest priority.
pub(super) struct Allowance {
    /// The number of cores that the reads may use, which may be a fraction.
    cores: f64,
    /// Returns the log index of the last applied entry.
    applied: Box<dyn Fn() -> u64 + Send + Sync>,
    used: Mutex<Used>,
}

struct Used {
    applied: u64,
    /// When an entry was last seen.
    written: Instant,
    /// When the reads so far will have taken no more than they may.
    until: Instant,
}

impl Allowance {
    pub(super) fn new(cores: usize, applied: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        let now = Instant::now();
        Allowance {
            cores: cores as f64 * SHARE,
            used: Mutex::new(Used {
                applied: applied(),
                written: now,
                until: now,
            }),
            applied: Box::new(applied),
        }
    }

    /// How long a stream has to rest at `now`, after a read that took this long.
    pub(super) fn rest(&self, now: Instant, read: Duration) -> Duration {
        let applied = (self.applied)();
        let mut used = self.used.lock();
        if used.applied != applied {
            used.applied = applied;
            used.written = now;
        }
        if now.duration_since(used.written) > WRITING {
            return Duration::ZERO;
        }
        let read = read.min(READ_MAX);
        used.until = used.until.max(now - read - SAVED) + read.div_f64(self.cores);
        used.until.saturating_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn reads_rest_while_the_node_writes() {
        let index = Arc::new(AtomicU64::new(7));
        let applied = index.clone();
        let allowance = Allowance::new(1, move || applied.load(Ordering::Relaxed));
        let idle = Instant::now() + 10 * WRITING;
        assert_eq!(allowance.rest(idle, MS), Duration::ZERO);
        index.store(8, Ordering::Relaxed);
        // Ten milliseconds of fifty, less what was saved before.
        assert_eq!(allowance.rest(idle + MS, 10 * MS), 40 * MS - SAVED);
        // Another stream that read at the same time has to wait longer.
        assert_eq!(allowance.rest(idle + MS, 10 * MS), 90 * MS - SAVED);
        assert_eq!(allowance.rest(idle + MS + 2 * WRITING, MS), Duration::ZERO);
    }

    #[test]
    fn a_slow_disk_does_not_make_streams_rest_for_long() {
        let index = AtomicU64::new(0);
        let allowance = Allowance::new(1, move || index.fetch_add(1, Ordering::Relaxed));
        let stall = 100 * READ_MAX;
        let rest = allowance.rest(Instant::now() + stall, stall);
        assert_eq!(rest, 4 * READ_MAX - SAVED);
    }

    #[test]
    fn one_stream_does_not_rest_if_there_are_many_cores() {
        let index = AtomicU64::new(0);
        let allowance = Allowance::new(16, move || index.fetch_add(1, Ordering::Relaxed));
        let mut now = Instant::now();
        for _ in 0..100 {
            now += MS;
            assert_eq!(allowance.rest(now, MS), Duration::ZERO);
        }
    }
}
