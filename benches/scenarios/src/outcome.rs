//! One line of a results file, which holds the results of one process.

use std::path::Path;

use holdfast_bench::{Measurement, Prepared, Workload};
use serde::{Deserialize, Serialize};

use crate::processes::{Occupied, Used};

/// The kinds of results.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    /// A load.
    Load(Box<LoadOutcome>),
    /// A load during which the leader was killed.
    Outage(Box<OutageOutcome>),
    /// Filling a store with accounts.
    Filled(FilledOutcome),
    /// Nodes at rest.
    Rest(RestOutcome),
}

/// The result of a load.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LoadOutcome {
    /// Number of the round, from 1.
    pub(crate) round: u32,
    /// For open loops: the rate as a percentage of what the closed loop reached.
    pub(crate) share: Option<u32>,
    /// Number of nodes whose resources were measured.
    pub(crate) nodes: usize,
    /// Resources that these nodes used together during the measurement.
    pub(crate) used: Used,
    /// Results of the clients.
    pub(crate) measurement: Measurement,
}

/// The result of a load during which the leader was killed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct OutageOutcome {
    /// Number of the round, from 1.
    pub(crate) round: u32,
    /// Results of the clients.
    pub(crate) measurement: Measurement,
}

/// The result of filling a store with accounts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct FilledOutcome {
    /// Number of the round, from 1.
    pub(crate) round: u32,
    /// Name of the store.
    pub(crate) store: String,
    /// Size of an account's payload in bytes.
    pub(crate) record_bytes: u32,
    /// Number of nodes whose resources were measured.
    pub(crate) nodes: usize,
    /// Resources that these nodes used together.
    pub(crate) used: Used,
    /// Number of accounts, and how long it took to create them.
    pub(crate) prepared: Prepared,
}

/// Memory and disk of nodes at rest.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct RestOutcome {
    /// Number of the round, from 1.
    pub(crate) round: u32,
    /// Name of the store.
    pub(crate) store: String,
    /// Approximate number of accounts in the store.
    pub(crate) accounts: u64,
    /// Each node's memory and disk.
    pub(crate) nodes: Vec<Occupied>,
}

impl LoadOutcome {
    /// Bytes written to one node's disk per byte of account data. `None` for workloads that also
    /// read, or if no nodes were measured.
    pub(crate) fn written_per_byte(&self) -> Option<f64> {
        let measurement = &self.measurement;
        let writes_only = matches!(
            measurement.workload,
            Workload::Create
                | Workload::Update
                | Workload::Overwrite
                | Workload::Import
                | Workload::GatheredCreate
        );
        let done = (measurement.throughput * measurement.seconds).max(1.0);
        let stored = done * measurement.record_bytes as f64;
        (writes_only && self.nodes > 0).then(|| self.used.written_bytes as f64 / self.nodes as f64 / stored)
    }
}

impl FilledOutcome {
    /// Bytes written to one node's disk per byte of account data.
    pub(crate) fn written_per_byte(&self) -> f64 {
        let stored = self.prepared.prepared as f64 * f64::from(self.record_bytes);
        self.used.written_bytes as f64 / self.nodes.max(1) as f64 / stored
    }
}

impl RestOutcome {
    /// The mean over the nodes.
    pub(crate) fn mean(&self, value: fn(&Occupied) -> u64) -> f64 {
        let sum: u64 = self.nodes.iter().map(value).sum();
        sum as f64 / self.nodes.len().max(1) as f64
    }
}

impl Outcome {
    /// The result as a line of JSON.
    pub(crate) fn line(&self) -> Result<String, String> {
        serde_json::to_string(self).map_err(|why| format!("cannot write the result as JSON: {why}"))
    }

    /// Reads all lines of a file.
    pub(crate) fn read(path: &Path) -> Result<Vec<Outcome>, String> {
        let text =
            std::fs::read_to_string(path).map_err(|why| format!("cannot read {}: {why}", path.display()))?;
        text.lines()
            .enumerate()
            .map(|(number, line)| {
                serde_json::from_str(line)
                    .map_err(|why| format!("{}, line {}: {why}", path.display(), number + 1))
            })
            .collect()
    }
}
