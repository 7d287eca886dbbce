//! Latencies for each second, counted for all clients together. Clients add to atomic counters and
//! never wait.
//!
//! One histogram per client and second would take gigabytes. Here, a second takes 2 KB. Each bucket
//! covers a sixteenth of a power of two, so percentiles are accurate to 3 %.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use crate::pace::RunWindow;

/// Each power of two is divided into 2^`SUB_BUCKET_BITS` buckets.
const SUB_BUCKET_BITS: u32 = 4;
/// Latencies from 2^`LATENCY_US_MAX_LOG2` microseconds (19 hours) are all counted in the last
/// bucket.
const LATENCY_US_MAX_LOG2: u32 = 36;
const BUCKET_COUNT: usize = ((LATENCY_US_MAX_LOG2 - SUB_BUCKET_BITS + 1) << SUB_BUCKET_BITS) as usize;

/// Latencies for each second of the measurement.
pub(crate) struct LatencyTimeline {
    span: RunWindow,
    counts: Vec<[AtomicU32; BUCKET_COUNT]>,
}

impl LatencyTimeline {
    pub(crate) fn new(span: RunWindow) -> Self {
        let seconds = (span.end() - span.measured).as_secs_f64().ceil() as usize;
        LatencyTimeline {
            span,
            counts: (0..seconds)
                .map(|_| [const { AtomicU32::new(0) }; BUCKET_COUNT])
                .collect(),
        }
    }

    /// Records the latency of an operation in the second in which it ended.
    pub(crate) fn record(&self, due: Instant, ended: Instant) {
        if ended < self.span.measured || ended >= self.span.end() {
            return;
        }
        let second = (ended - self.span.measured).as_secs() as usize;
        if let Some(counts) = self.counts.get(second) {
            counts[bucket_index((ended - due).as_micros() as u64)].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The 99th percentile of operations that ended in this second, in microseconds. 0 if there
    /// were none.
    pub(crate) fn p99_us(&self, second: usize) -> u64 {
        p99_us(&self.counts[second..=second])
    }

    /// The 99th percentile of each full minute, in microseconds.
    pub(crate) fn minutes_p99_us(&self) -> Vec<u64> {
        let whole = (self.span.end() - self.span.measured).as_secs() as usize;
        let seconds = &self.counts[..whole.min(self.counts.len())];
        let (minutes, _) = seconds.as_chunks::<60>();
        minutes.iter().map(|minute| p99_us(minute)).collect()
    }
}

fn p99_us(seconds: &[[AtomicU32; BUCKET_COUNT]]) -> u64 {
    let count = |bucket: usize| -> u64 {
        let each = seconds
            .iter()
            .map(|counts| u64::from(counts[bucket].load(Ordering::Relaxed)));
        each.sum()
    };
    let all: u64 = (0..BUCKET_COUNT).map(count).sum();
    // The 99th percentile is the lowest value that at least 99 % of the latencies do not exceed.
    let wanted = (all * 99).div_ceil(100);
    let mut seen = 0;
    for bucket in 0..BUCKET_COUNT {
        seen += count(bucket);
        if wanted > 0 && seen >= wanted {
            return bucket_midpoint(bucket);
        }
    }
    0
}

/// The bucket of a latency. Small values have their own buckets. For larger values, the highest
/// bits select the bucket.
fn bucket_index(value_us: u64) -> usize {
    let value = value_us.clamp(1, (1 << LATENCY_US_MAX_LOG2) - 1);
    let power = value.ilog2();
    if power < SUB_BUCKET_BITS {
        return value as usize;
    }
    let fine = (value >> (power - SUB_BUCKET_BITS)) as usize & ((1 << SUB_BUCKET_BITS) - 1);
    ((power - SUB_BUCKET_BITS + 1) << SUB_BUCKET_BITS) as usize + fine
}

/// The middle of a bucket's range.
fn bucket_midpoint(bucket: usize) -> u64 {
    let (row, fine) = (
        (bucket >> SUB_BUCKET_BITS) as u32,
        bucket as u64 & ((1 << SUB_BUCKET_BITS) - 1),
    );
    if row == 0 {
        return fine;
    }
    let width = 1_u64 << (row - 1);
    ((1 << SUB_BUCKET_BITS) + fine) * width + width / 2
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn values_are_accurate_to_a_few_percent() {
        let mut last = 0;
        for value in (1..5_000).chain((1..400).map(|step| step * step * 977)) {
            let bucket = bucket_index(value);
            assert!(
                bucket < BUCKET_COUNT && (value < 5_000 || bucket >= last),
                "{value}"
            );
            last = last.max(bucket);
            let near = bucket_midpoint(bucket) as f64 / value as f64;
            assert!(
                (0.96..1.04).contains(&near),
                "{value}: {}",
                bucket_midpoint(bucket)
            );
        }
        assert_eq!(bucket_index(u64::MAX), BUCKET_COUNT - 1);
    }

    #[test]
    fn percentiles_are_calculated_per_second_and_per_minute() {
        let start = Instant::now();
        let span = RunWindow::new(
            start,
            start + Duration::from_secs(1),
            start + Duration::from_millis(62_500),
        );
        let seconds = LatencyTimeline::new(span);
        let at = |ms| start + Duration::from_millis(ms);
        for number in 0..200 {
            let latency = if number < 3 { 500 } else { 10 };
            seconds.record(at(1_600 - latency), at(1_600));
        }
        seconds.record(at(3_000), at(3_100));
        seconds.record(at(0), at(999));
        seconds.record(at(0), at(62_500));
        assert!(
            (480_000..520_000).contains(&seconds.p99_us(0)),
            "{}",
            seconds.p99_us(0)
        );
        assert_eq!(seconds.p99_us(1), 0);
        assert!((96_000..104_000).contains(&seconds.p99_us(2)));
        let minutes = seconds.minutes_p99_us();
        assert_eq!(minutes.len(), 1, "the last part is shorter than a minute");
        assert!((96_000..520_000).contains(&minutes[0]));
    }
}
