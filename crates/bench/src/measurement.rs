//! The result of a run, as JSON for programs and as a table for people.

use std::collections::BTreeMap;
use std::fmt::Write;

use holdfast_types::counted;
use serde::{Deserialize, Serialize};

use crate::plan::Load;
use crate::target::Class;
use crate::workload::{Distribution, Workload};

/// The result of one run. `--output json` prints it as JSON, which the comparison with other stores
/// reads.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Measurement {
    /// Name of the store.
    pub store: String,
    /// How the driver reached the store, as the driver describes it.
    pub settings: BTreeMap<String, String>,
    /// The workload that the clients ran.
    pub workload: Workload,
    /// Whether the load was a closed or an open loop.
    pub load: Load,
    /// Number of clients.
    pub clients: usize,
    /// The distribution of requests over the accounts.
    pub distribution: Distribution,
    /// Number of accounts that clients worked on.
    pub accounts: u64,
    /// Size of a payload in bytes.
    pub record_bytes: usize,
    /// Seed of the accounts.
    pub seed: u32,
    /// Number of the first account that the run created, if it created any.
    pub first_new: u64,
    /// How long the load ran before the measurement.
    pub warm_up_seconds: f64,
    /// Length of the measurement.
    pub seconds: f64,
    /// Successful operations per second, counting those that ended during the measurement. For
    /// imports these are accounts, and for sign-up storms complete sign-ups.
    pub throughput: f64,
    /// Results for each second.
    pub windows: Vec<Window>,
    /// The lowest throughput in a full second. `None` if the measurement was shorter than a second.
    pub worst_window: Option<u64>,
    /// The 99th percentile latency of each full minute, in microseconds, accurate to 3 %.
    #[serde(default)]
    pub minutes_p99_us: Vec<u64>,
    /// Latencies of all operations, including failed ones. A sign-up counts as one operation.
    pub all: Latency,
    /// Latencies by operation. The parts of a sign-up are listed separately too.
    pub operations: BTreeMap<String, Latency>,
    /// Failed operations.
    pub errors: u64,
    /// Failed operations by class.
    pub errors_by_class: BTreeMap<Class, Errors>,
    /// Conflicts: updates that found a newer version and were tried again within the same
    /// operation.
    pub conflicts: u64,
    /// Operations of an open loop that were due, but still waited for a free client at the end.
    pub never_begun: u64,
    /// How many of the login sessions that the run created still exist at its end. `None`: they all
    /// outlast the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub live_sessions: Option<u64>,
    /// The longest time without a successful read, in milliseconds. `None` if there was no read.
    pub longest_without_read_ms: Option<u64>,
    /// The longest time without a successful write, in milliseconds. `None` if there was no write.
    pub longest_without_write_ms: Option<u64>,
    /// The load generator's own CPU use and start delays.
    pub generator: Generator,
}

/// Results for one second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// Successful operations that ended in this second. For imports these are accounts.
    pub done: u64,
    /// Failed operations that ended in this second.
    pub errors: u64,
    /// The highest latency of the operations that ended in this second, in microseconds.
    pub slowest_us: u64,
    /// The 99th percentile latency in this second, in microseconds, accurate to 3 %.
    #[serde(default)]
    pub p99_us: u64,
}

/// A distribution of latencies, accurate to 0.1 %.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Latency {
    /// Number of operations.
    pub count: u64,
    /// Mean, in microseconds.
    pub mean_us: f64,
    /// Median, in microseconds.
    pub p50_us: u64,
    /// 95th percentile, in microseconds.
    pub p95_us: u64,
    /// 99th percentile, in microseconds.
    pub p99_us: u64,
    /// 99.9th percentile, in microseconds.
    pub p999_us: u64,
    /// Maximum, in microseconds.
    pub max_us: u64,
}

/// Failures of one class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Errors {
    /// Number of failures.
    pub count: u64,
    /// Message of the first failure.
    pub first: String,
}

/// The load generator's own CPU use and start delays, which show whether it was the bottleneck.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Generator {
    /// CPU time of this process during the measurement, in seconds. This includes the generator,
    /// the client library and their share of the network stack.
    pub cpu_seconds: f64,
    /// The CPU time per successful operation (for imports: per account), in microseconds.
    pub cpu_us_per_operation: f64,
    /// Threads that ran the clients. If the CPU time is close to this number times the length of
    /// the measurement, the generator was the bottleneck rather than the store.
    pub threads: usize,
    /// How late the generator started operations of an open loop although a client was free.
    /// Latencies include this delay, because they count from when the operation was due.
    pub late: Option<Latency>,
}

/// The result of `--prepare`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Prepared {
    /// Accounts that exist now.
    pub prepared: u64,
    /// How long the preparation took.
    pub seconds: f64,
}

/// The generator counts as the bottleneck if it is busy for more than this fraction of its threads'
/// time.
const GENERATOR_CPU_RATIO_MAX: f64 = 0.9;

impl Measurement {
    /// The result as a table for people.
    pub fn table(&self) -> String {
        let mut text = String::new();
        let load = match self.load {
            Load::Closed => "closed loop".to_owned(),
            Load::Open { per_second } => format!("open loop at {per_second} per second"),
        };
        let which = match self.distribution {
            Distribution::Uniform => "uniform",
            Distribution::Zipf => "Zipf 0.99",
            Distribution::Skewed => "skewed",
        };
        let mut line = |entry: std::fmt::Arguments<'_>| {
            // Writing to a string cannot fail.
            let _ = text.write_fmt(entry);
            text.push('\n');
        };
        line(format_args!(
            "{}: {}, {}, {load}; {} of {}, {which}; measured {} s after {} s of warm-up",
            self.store,
            self.workload.name(),
            counted(self.clients, "client", "clients"),
            counted(self.accounts, "account", "accounts"),
            counted(self.record_bytes, "byte", "bytes"),
            self.seconds,
            self.warm_up_seconds,
        ));
        let worst = self
            .worst_window
            .map_or_else(String::new, |worst| format!(" (worst second: {worst})"));
        line(format_args!(
            "{:.0} per second{worst}, {}, {}, {} never started",
            self.throughput,
            counted(self.errors, "error", "errors"),
            counted(self.conflicts, "conflict", "conflicts"),
            self.never_begun
        ));
        line(format_args!("{}", self.generator.describe(self.seconds)));
        for (what, silence) in [
            ("read", self.longest_without_read_ms),
            ("write", self.longest_without_write_ms),
        ] {
            if let Some(silence) = silence {
                line(format_args!("longest time without a {what}: {silence} ms"));
            }
        }
        line(format_args!(""));
        line(format_args!(
            "{:<14}{:>10}{:>10}{:>10}{:>10}{:>10}{:>10}{:>10}",
            "us", "count", "mean", "p50", "p95", "p99", "p99.9", "max"
        ));
        let late = self.generator.late.map(|late| ("start delay".to_owned(), late));
        let operations = self
            .operations
            .iter()
            .map(|(name, latency)| (name.clone(), *latency));
        for (name, latency) in operations.chain([("all".to_owned(), self.all)]).chain(late) {
            line(format_args!("{name:<14}{}", latency.table_columns()));
        }
        for (class, errors) in &self.errors_by_class {
            line(format_args!(
                "error: {} x {class}, for example: {}",
                errors.count, errors.first
            ));
        }
        text
    }
}

impl Latency {
    fn table_columns(&self) -> String {
        format!(
            "{:>10}{:>10.0}{:>10}{:>10}{:>10}{:>10}{:>10}",
            self.count, self.mean_us, self.p50_us, self.p95_us, self.p99_us, self.p999_us, self.max_us
        )
    }
}

impl Generator {
    /// Describes the generator's CPU use during a measurement of this length.
    fn describe(&self, seconds: f64) -> String {
        let busy = self.cpu_seconds / (seconds * self.threads as f64);
        let warning = if busy > GENERATOR_CPU_RATIO_MAX {
            ": this limited the result, so run it on more cores"
        } else {
            ""
        };
        format!(
            "generator: {:.1} us of CPU time per operation, {:.0} % of its {}{warning}",
            self.cpu_us_per_operation,
            100.0 * busy,
            counted(self.threads, "thread", "threads")
        )
    }
}
