//! Adaptive group commit.
//!
//! A log entry costs the members about as much as ten requests, whatever its size. A sequencer that
//! proposes as early as possible therefore turns all spare CPU time into more entries. So it
//! briefly delays the next entry while commits are slower than their recent minimum, which shows
//! that the nodes are busy. A lone write never waits, and the delay ends as soon as all active
//! writers have sent their next request.

use std::time::Duration;

use tokio::time::Instant;

/// The longest delay.
const HOLD_MAX: Duration = Duration::from_millis(5);
/// Timers cannot wait for a shorter time.
const HOLD_MIN: Duration = Duration::from_millis(1);
/// An entry with this many calls is never delayed.
const HELD_CALLS_MAX: usize = 32;
/// The window of the moving average of commit latency, in commits.
const MEAN_OF: u32 = 16;
/// The minimum commit latency decays over a few times this many commits, because the network or the
/// members may have changed.
const SHORTEST_OF: u32 = 512;

/// How long recent commits took.
#[derive(Debug, Default)]
pub(super) struct Pace {
    shortest: Option<Duration>,
    mean: Duration,
    /// When the next entry may be proposed. `None`: at any time.
    due: Option<Instant>,
    /// How many callers were writing when the last entry was applied.
    writers: usize,
}

impl Pace {
    /// Records that an entry with the requests of this many calls was applied just now, `took`
    /// after its proposal, and that `waiting` other calls wait for the next entry.
    pub(super) fn applied(&mut self, calls: usize, waiting: usize, took: Duration) {
        self.writers = calls + waiting;
        let shortest = self
            .shortest
            .map_or(took, |old| took.min(old + old / SHORTEST_OF));
        self.shortest = Some(shortest);
        self.mean = self.mean - self.mean / MEAN_OF + took / MEAN_OF;
        let hold = (2 * self.mean.saturating_sub(shortest)).min(HOLD_MAX);
        // After a lone write, the next one is probably from the same caller, and no other follows.
        self.due = (calls > 1 && hold >= HOLD_MIN).then(|| Instant::now() + hold);
    }

    /// Until when an entry with this many calls is delayed. `None`: it is proposed at once.
    pub(super) fn held_until(&self, calls: usize) -> Option<Instant> {
        let expects_more = calls < self.writers.min(HELD_CALLS_MAX);
        self.due.filter(|due| expects_more && Instant::now() < *due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The hold after 100 commits of each of these times, with this many calls.
    fn hold_after(times: &[Duration], calls: usize) -> Duration {
        let mut pace = Pace::default();
        for took in times {
            (0..100).for_each(|_| pace.applied(calls, 0, *took));
        }
        pace.held_until(0)
            .map_or(Duration::ZERO, |due| due - Instant::now())
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_busy_cluster_with_many_writers_holds_entries() {
        assert_eq!(hold_after(&[MS, 20 * MS], 8), HOLD_MAX);
        assert!((MS..2 * MS).contains(&hold_after(&[MS, 2 * MS], 8)));
        assert_eq!(hold_after(&[MS, 20 * MS], 1), Duration::ZERO);
        assert_eq!(hold_after(&[MS, 20 * MS, MS], 8), Duration::ZERO);
        // Members that are far apart are not busy.
        assert_eq!(hold_after(&[80 * MS], 8), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn the_hold_ends_when_all_writers_are_back() {
        let mut pace = Pace::default();
        pace.applied(3, 2, MS);
        pace.applied(3, 2, 100 * MS);
        assert!(pace.held_until(4).is_some());
        assert_eq!(pace.held_until(5), None);
        pace.applied(500, 0, 100 * MS);
        assert_eq!(pace.held_until(HELD_CALLS_MAX), None);
    }
}
