//! Results for the tests of reports.

use std::collections::BTreeMap;

use holdfast_bench::{Distribution, Generator, Latency, Load, Measurement, Workload};

use crate::outcome::{LoadOutcome, OutageOutcome, Outcome, RestOutcome};
use crate::processes::{Occupied, Used};

/// The results of a run without windows and errors.
pub(crate) fn measurement(
    store: &str,
    workload: Workload,
    clients: usize,
    throughput: f64,
    p99_us: u64,
) -> Measurement {
    Measurement {
        store: store.to_owned(),
        settings: BTreeMap::new(),
        workload,
        load: Load::Closed,
        clients,
        distribution: Distribution::Uniform,
        accounts: 20_000,
        record_bytes: 1_024,
        seed: 1,
        first_new: 1,
        warm_up_seconds: 1.0,
        seconds: 2.0,
        throughput,
        windows: Vec::new(),
        worst_window: Some((throughput / 2.0) as u64),
        minutes_p99_us: Vec::new(),
        all: Latency {
            p99_us,
            ..Latency::default()
        },
        operations: BTreeMap::new(),
        errors: 0,
        errors_by_class: BTreeMap::new(),
        conflicts: 0,
        never_begun: 0,
        longest_without_read_ms: None,
        longest_without_write_ms: None,
        generator: Generator {
            cpu_seconds: 1.0,
            cpu_us_per_operation: 10.0,
            threads: 1,
            late: None,
        },
    }
}

/// The result of a load on 20,000 accounts with uniform keys.
pub(crate) fn load(store: &str, workload: Workload, clients: usize, throughput: f64, p99_us: u64) -> Outcome {
    Outcome::Load(Box::new(LoadOutcome {
        round: 1,
        share: None,
        nodes: 3,
        used: Used {
            cpu_seconds: 2.0,
            busiest_cpu_seconds: 1.0,
            written_bytes: 6_144,
        },
        measurement: measurement(store, workload, clients, throughput, p99_us),
    }))
}

/// The result of an outage in which this was the longest time without a write.
pub(crate) fn outage(store: &str, silence_ms: u64) -> Outcome {
    let mut measurement = measurement(store, Workload::Create, 16, 100.0, 10);
    measurement.longest_without_write_ms = Some(silence_ms);
    Outcome::Outage(Box::new(OutageOutcome {
        round: 1,
        measurement,
    }))
}

/// Three nodes at rest, one of them slightly larger.
pub(crate) fn rest(store: &str, accounts: u64, memory_bytes: u64, disk_bytes: u64) -> Outcome {
    let node = |more| Occupied {
        memory_bytes: memory_bytes + more,
        anonymous_bytes: 0,
        disk_bytes: disk_bytes + more,
    };
    Outcome::Rest(RestOutcome {
        round: 1,
        store: store.to_owned(),
        accounts,
        nodes: vec![node(0), node(0), node(1)],
    })
}
