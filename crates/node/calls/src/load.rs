//! The recent load of this node: how many calls each method had, how many failed, and how long they
//! took.
//!
//! Prometheus gets the same numbers. This module keeps the last ten seconds of each method, and the
//! last hour in total, so that the console and `holdfast top` work without Prometheus.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_api::methods::{self, Method};
use holdfast_types::Millis;
use holdfast_wire::convert::time;
use holdfast_wire::v1;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Code;

/// The rates are averages over about this many seconds. A snapshot of the counters is taken once a
/// second.
pub(super) const RATE_WINDOW_SECONDS: usize = 10;
/// The number of samples in an hour. One is taken every [`RATE_WINDOW_SECONDS`].
const HISTORY_SAMPLES: usize = 3_600 / RATE_WINDOW_SECONDS;
/// The number of buckets in a latency histogram, which has four for each power of two. The first
/// bucket counts everything below 64 microseconds. The last begins above an hour, which is the
/// longest that a unary call may take.
const LATENCY_BUCKETS: usize = 1 + 4 * LATENCY_POWERS_OF_TWO;
const LATENCY_POWERS_OF_TWO: usize = 27;
/// The base-2 logarithm of the first latency bucket's upper bound, in microseconds.
const FIRST_BUCKET_LOG2: u32 = 6;

/// The call counters of all methods since the node started.
#[derive(Debug)]
pub struct CallCounters {
    methods: Vec<MethodCounters>,
    /// Snapshots of the counters, oldest first.
    snapshots: Mutex<VecDeque<CounterSnapshot>>,
    history: Mutex<LoadHistory>,
}

#[derive(Debug)]
struct LoadHistory {
    /// The load samples of the last hour, oldest first.
    samples: VecDeque<v1::LoadSample>,
    /// When the last sample ended, and the totals of reads and writes at that time.
    before: (Instant, [MethodCounts; 2]),
}

#[derive(Debug)]
struct MethodCounters {
    failures: AtomicU64,
    calls: [AtomicU64; LATENCY_BUCKETS],
}

#[derive(Debug)]
struct CounterSnapshot {
    at: Instant,
    methods: Vec<MethodCounts>,
}

/// The failure count and the latency histogram of one method.
#[derive(Debug, Clone)]
struct MethodCounts {
    failures: u64,
    calls: [u64; LATENCY_BUCKETS],
}

impl CallCounters {
    pub(crate) fn new() -> Self {
        let counters = || MethodCounters {
            failures: AtomicU64::new(0),
            calls: std::array::from_fn(|_| AtomicU64::new(0)),
        };
        let load = CallCounters {
            methods: methods::ALL.iter().map(|_| counters()).collect(),
            snapshots: Mutex::default(),
            history: Mutex::new(LoadHistory {
                samples: VecDeque::new(),
                before: (Instant::now(), [MethodCounts::NONE; 2]),
            }),
        };
        load.take_snapshot();
        load
    }

    /// Counts a call that has ended.
    pub(crate) fn record_call(&self, method: &Method, code: Code, took: Duration) {
        let counters = &self.methods[method.number];
        counters.calls[latency_bucket_of(took)].fetch_add(1, Ordering::Relaxed);
        if is_cluster_failure(code) {
            counters.failures.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Takes a snapshot of the counters. To be called once a second.
    pub fn take_snapshot(&self) {
        let snapshot = CounterSnapshot {
            at: Instant::now(),
            methods: self.methods.iter().map(MethodCounters::counts).collect(),
        };
        let mut snapshots = self.snapshots.lock();
        snapshots.push_back(snapshot);
        if snapshots.len() > RATE_WINDOW_SECONDS {
            snapshots.pop_front();
        }
    }

    /// Takes a sample for the history, if one is due. To be called once a second.
    pub fn sample(&self, now: Millis, staleness: Option<Duration>) {
        let mut history = self.history.lock();
        let seconds = history.before.0.elapsed().as_secs_f64();
        if seconds < RATE_WINDOW_SECONDS as f64 {
            return;
        }
        let mut totals = [MethodCounts::NONE; 2];
        for (method, counters) in methods::ALL.iter().zip(&self.methods) {
            if method.is_on_client_port() {
                totals[usize::from(!method.reads())].add(&counters.counts());
            }
        }
        let [reads, writes] = [0, 1].map(|kind| totals[kind].since(&history.before.1[kind]));
        if history.samples.len() == HISTORY_SAMPLES {
            history.samples.pop_front();
        }
        history.samples.push_back(v1::LoadSample {
            end_time: Some(time::timestamp(now)),
            reads_per_second: reads.total() as f64 / seconds,
            writes_per_second: writes.total() as f64 / seconds,
            failures_per_second: (reads.failures + writes.failures) as f64 / seconds,
            read_p99_duration: reads.p99().map(time::duration),
            write_p99_duration: writes.p99().map(time::duration),
            staleness: staleness.map(time::duration),
        });
        history.before = (Instant::now(), totals);
    }

    /// The samples of the last hour, oldest first.
    pub fn history(&self) -> Vec<v1::LoadSample> {
        self.history.lock().samples.iter().copied().collect()
    }

    /// The time since the oldest snapshot, and the load of each method that was called since.
    pub fn recent(&self) -> (Duration, Vec<v1::MethodLoad>) {
        let snapshots = self.snapshots.lock();
        let Some(oldest) = snapshots.front() else {
            return (Duration::ZERO, Vec::new());
        };
        let window = oldest.at.elapsed();
        let counted = methods::ALL.iter().zip(&self.methods).zip(&oldest.methods);
        let mut recent: Vec<v1::MethodLoad> = counted
            .filter_map(|((method, now), before)| now.counts().since(before).to_message(method.name, window))
            .collect();
        recent.sort_by(|a, b| a.method.cmp(&b.method));
        (window, recent)
    }
}

impl MethodCounters {
    fn counts(&self) -> MethodCounts {
        MethodCounts {
            failures: self.failures.load(Ordering::Relaxed),
            calls: std::array::from_fn(|bucket| self.calls[bucket].load(Ordering::Relaxed)),
        }
    }
}

impl MethodCounts {
    const NONE: MethodCounts = MethodCounts {
        failures: 0,
        calls: [0; LATENCY_BUCKETS],
    };

    fn add(&mut self, other: &MethodCounts) {
        self.failures += other.failures;
        self.calls
            .iter_mut()
            .zip(other.calls)
            .for_each(|(sum, calls)| *sum += calls);
    }

    fn total(&self) -> u64 {
        self.calls.iter().sum()
    }

    /// The 99th percentile of the latency. `None`: there were no calls.
    fn p99(&self) -> Option<Duration> {
        let calls = self.total();
        (calls > 0).then(|| self.latency_at_rank(calls - calls / 100))
    }

    fn since(&self, before: &MethodCounts) -> MethodCounts {
        MethodCounts {
            failures: self.failures - before.failures,
            calls: std::array::from_fn(|bucket| self.calls[bucket] - before.calls[bucket]),
        }
    }

    /// The rates and latencies over `window`. `None`: there were no calls.
    fn to_message(&self, method: &str, window: Duration) -> Option<v1::MethodLoad> {
        let calls = self.total();
        let seconds = window.as_secs_f64();
        if calls == 0 || seconds == 0.0 {
            return None;
        }
        Some(v1::MethodLoad {
            method: method.to_owned(),
            calls_per_second: calls as f64 / seconds,
            failures_per_second: self.failures as f64 / seconds,
            median_duration: Some(time::duration(self.latency_at_rank(calls.div_ceil(2)))),
            p99_duration: self.p99().map(time::duration),
        })
    }

    /// The latency within which the fastest `calls` calls finished, rounded up to the upper bound
    /// of a histogram bucket.
    fn latency_at_rank(&self, calls: u64) -> Duration {
        let mut counted = 0;
        let found = self.calls.iter().position(|in_bucket| {
            counted += in_bucket;
            counted >= calls
        });
        bucket_upper_bound(found.unwrap_or(LATENCY_BUCKETS - 1))
    }
}

/// Whether a call failed because of the cluster, not because of the request or the data.
fn is_cluster_failure(code: Code) -> bool {
    matches!(
        code,
        Code::Unavailable
            | Code::ResourceExhausted
            | Code::DeadlineExceeded
            | Code::Internal
            | Code::Unknown
            | Code::DataLoss
    )
}

/// The bucket that counts calls of this duration.
fn latency_bucket_of(took: Duration) -> usize {
    let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
    if micros < 1 << FIRST_BUCKET_LOG2 {
        return 0;
    }
    let octave = micros.ilog2();
    let quarter = (micros >> (octave - 2)) & 3;
    let bucket = 1 + (octave - FIRST_BUCKET_LOG2) as usize * 4 + quarter as usize;
    bucket.min(LATENCY_BUCKETS - 1)
}

/// The upper bound of a bucket.
fn bucket_upper_bound(bucket: usize) -> Duration {
    let Some(bucket) = bucket.checked_sub(1) else {
        return Duration::from_micros(1 << FIRST_BUCKET_LOG2);
    };
    let (octave, quarter) = (bucket / 4, bucket % 4);
    Duration::from_micros((5 + quarter as u64) << (octave + FIRST_BUCKET_LOG2 as usize - 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_in_the_bucket_that_ends_after_it() {
        for micros in [0, 63, 64, 79, 80, 1_000, 1_500_000, 3_600_000_000] {
            let took = Duration::from_micros(micros);
            let bucket = latency_bucket_of(took);
            assert!(bucket_upper_bound(bucket) > took, "{micros}");
            assert!(bucket == 0 || bucket_upper_bound(bucket - 1) <= took, "{micros}");
        }
        assert_eq!(latency_bucket_of(Duration::MAX), LATENCY_BUCKETS - 1);
    }

    #[tokio::test]
    async fn rates_and_durations_are_those_of_the_last_seconds() {
        let load = CallCounters::new();
        let took = Duration::from_millis(1);
        load.record_call(&methods::GET_ACCOUNT, Code::Ok, Duration::from_secs(5));
        load.take_snapshot();
        for _ in 1..RATE_WINDOW_SECONDS {
            load.take_snapshot();
        }
        for _ in 0..98 {
            load.record_call(&methods::GET_ACCOUNT, Code::NotFound, took);
        }
        for _ in 0..2 {
            load.record_call(&methods::GET_ACCOUNT, Code::Unavailable, took * 100);
        }
        tokio::time::sleep(took).await;
        let (window, recent) = load.recent();
        let [method] = &recent[..] else {
            panic!("one method was called: {recent:?}")
        };
        assert_eq!(method.method, "holdfast.v1.AccountService/GetAccount");
        let per_second = 1.0 / window.as_secs_f64();
        assert!((method.calls_per_second / per_second - 100.0).abs() < 1e-6);
        assert!((method.failures_per_second / per_second - 2.0).abs() < 1e-6);
        let millis = |duration: Option<prost_types::Duration>| {
            let duration = duration.unwrap();
            duration.seconds * 1_000 + i64::from(duration.nanos) / 1_000_000
        };
        assert_eq!(millis(method.median_duration), 1);
        assert!((100..130).contains(&millis(method.p99_duration)));
    }
}
