//! The single operations of an open loop, from which any period can be judged afterwards.

use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::mpsc::Receiver;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use holdfast_bench::Ended;

use crate::sample::Figure;
use crate::steps::job::Done;
use crate::task::{POLL, Task};

/// A running open loop.
pub(super) struct Trace {
    load: Option<Task<Done>>,
    receiver: Receiver<Ended>,
    interval: Duration,
    /// Sorted by when they were due.
    ended: Vec<Ended>,
}

impl Trace {
    pub(super) fn new(load: Task<Done>, receiver: Receiver<Ended>, rate: NonZeroU32) -> Self {
        Trace {
            load: Some(load),
            receiver,
            interval: Duration::from_secs(1) / rate.get(),
            ended: Vec::new(),
        }
    }

    /// The operations that were due in a period. This waits for all of them, because those that
    /// end last are the slowest.
    pub(super) fn due_in(&mut self, period: &Range<Instant>) -> Result<Vec<Ended>> {
        while !is_complete(&self.ended, period.end, self.interval) {
            if let Some(load) = self.load.take_if(|load| load.has_ended()) {
                load.finish()?;
                bail!("the load ended before the work beside it");
            }
            sleep(POLL);
            self.ended.extend(self.receiver.try_iter());
            self.ended.sort_by_key(|operation| operation.due);
        }
        let all = self.ended.iter().copied();
        Ok(all.filter(|operation| period.contains(&operation.due)).collect())
    }

    pub(super) fn stop(self) -> Result<()> {
        self.load.map(Task::stop).transpose().map(drop)
    }
}

/// Whether the operations reach `end` without a gap.
fn is_complete(sorted: &[Ended], end: Instant, interval: Duration) -> bool {
    let mut unbroken = sorted
        .windows(2)
        .take_while(|pair| pair[1].due - pair[0].due < interval * 3 / 2);
    unbroken.any(|pair| pair[1].due >= end)
}

/// Empty if there is no operation.
pub(super) fn latencies(operations: &[Ended]) -> Vec<(Figure, f64)> {
    let mut sorted: Vec<Duration> = operations.iter().map(|operation| operation.latency).collect();
    sorted.sort_unstable();
    let percentile = |(figure, percent): (Figure, usize)| {
        let place = (sorted.len() * percent).div_ceil(100).checked_sub(1)?;
        Some((figure, sorted[place].as_secs_f64() * 1e3))
    };
    let wanted = [(Figure::P50, 50), (Figure::P99, 99), (Figure::Slowest, 100)];
    wanted.into_iter().filter_map(percentile).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn operations(start: Instant, numbers: impl IntoIterator<Item = u32>) -> Vec<Ended> {
        let one = |number| Ended {
            due: start + SECOND * number,
            latency: SECOND * number,
            failed: false,
        };
        numbers.into_iter().map(one).collect()
    }

    #[test]
    fn a_period_is_incomplete_while_one_of_its_operations_runs() {
        let start = Instant::now();
        let complete =
            |numbers: &[u32]| is_complete(&operations(start, numbers.to_vec()), start + SECOND * 3, SECOND);
        assert!(complete(&[0, 1, 2, 3, 7]));
        assert!(!complete(&[0, 1, 3, 4]));
        assert!(!complete(&[0, 1]));
    }

    #[test]
    fn percentiles_are_latencies_that_occurred() {
        let expected = [
            (Figure::P50, 100e3),
            (Figure::P99, 198e3),
            (Figure::Slowest, 200e3),
        ];
        assert_eq!(latencies(&operations(Instant::now(), (1..=200).rev())), expected);
        assert_eq!(latencies(&[]), []);
    }
}
