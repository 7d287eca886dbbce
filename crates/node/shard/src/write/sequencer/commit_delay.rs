//! Adaptive group commit.
//!
//! A log entry costs the members about as much as ten requests, whatever its size. A sequencer that
//! proposes as early as possible therefore turns all spare CPU time into more entries. So it
//! briefly delays the next entry while commits are slower than their recent minimum, which shows
//! that the nodes are busy. A lone write never waits, and the delay ends as soon as all active
//! writers have sent their next request.

use std::time::Duration;

use tokio::time::Instant;

/// The longest time that an entry is delayed.
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(5);
/// The shortest delay of an entry. Timers cannot wait for a shorter time.
const COMMIT_DELAY_MIN: Duration = Duration::from_millis(1);
/// An entry with this many calls is never delayed.
const CALLS_TO_SKIP_COMMIT_DELAY: usize = 32;
/// The window of the moving average of commit latency, in commits.
const MEAN_LATENCY_WINDOW: u32 = 16;
/// The number of commits over which the lowest commit latency is tracked. An old minimum fades
/// after a few such windows, because the network or the members may have changed.
const LOWEST_LATENCY_WINDOW: u32 = 512;

/// The latency of recent commits, from which the delay of the next entry follows.
#[derive(Debug, Default)]
pub(super) struct CommitDelay {
    shortest: Option<Duration>,
    mean: Duration,
    /// When the next entry may be proposed. `None`: at any time.
    due: Option<Instant>,
    /// How many write calls were in progress when the last log entry was applied.
    writers: usize,
}

impl CommitDelay {
    /// Records the commit latency `took` of an entry that was just applied. `calls` is the number
    /// of client calls in the entry, and `waiting` the number that wait for the next entry.
    pub(super) fn record_commit(&mut self, calls: usize, waiting: usize, took: Duration) {
        self.writers = calls + waiting;
        let shortest = self
            .shortest
            .map_or(took, |old| took.min(old + old / LOWEST_LATENCY_WINDOW));
        self.shortest = Some(shortest);
        self.mean = self.mean - self.mean / MEAN_LATENCY_WINDOW + took / MEAN_LATENCY_WINDOW;
        let hold = (2 * self.mean.saturating_sub(shortest)).min(COMMIT_DELAY_MAX);
        // Do not delay after an entry with a single call. There is probably only one writer, so
        // waiting would collect no other request.
        self.due = (calls > 1 && hold >= COMMIT_DELAY_MIN).then(|| Instant::now() + hold);
    }

    /// Until when an entry with this many calls is delayed. `None`: it is proposed at once.
    pub(super) fn delayed_until(&self, calls: usize) -> Option<Instant> {
        let expects_more = calls < self.writers.min(CALLS_TO_SKIP_COMMIT_DELAY);
        self.due.filter(|due| expects_more && Instant::now() < *due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The delay after 100 commits with each of these latencies, and with this many calls.
    fn delay_after(times: &[Duration], calls: usize) -> Duration {
        let mut pace = CommitDelay::default();
        for took in times {
            (0..100).for_each(|_| pace.record_commit(calls, 0, *took));
        }
        pace.delayed_until(0)
            .map_or(Duration::ZERO, |due| due - Instant::now())
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_busy_cluster_with_many_writers_holds_entries() {
        assert_eq!(delay_after(&[MS, 20 * MS], 8), COMMIT_DELAY_MAX);
        assert!((MS..2 * MS).contains(&delay_after(&[MS, 2 * MS], 8)));
        assert_eq!(delay_after(&[MS, 20 * MS], 1), Duration::ZERO);
        assert_eq!(delay_after(&[MS, 20 * MS, MS], 8), Duration::ZERO);
        // A commit latency that is high but constant does not mean that the members are busy.
        assert_eq!(delay_after(&[80 * MS], 8), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn the_hold_ends_when_all_writers_are_back() {
        let mut pace = CommitDelay::default();
        pace.record_commit(3, 2, MS);
        pace.record_commit(3, 2, 100 * MS);
        assert!(pace.delayed_until(4).is_some());
        assert_eq!(pace.delayed_until(5), None);
        pace.record_commit(500, 0, 100 * MS);
        assert_eq!(pace.delayed_until(CALLS_TO_SKIP_COMMIT_DELAY), None);
    }
}
