//! The result of one run. Each run is a process that prints its result as the last line. The runner
//! adds up the results.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::judges::Violation;

/// The start of the line with the result.
pub const RESULT_PREFIX: &str = "RESULT ";

/// The figures of one run, and its violations.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// The seed.
    pub seed: u64,
    /// Where the run's configuration came from: `swarm` if it was generated at random, or else the
    /// name of a stored scenario.
    pub scenario: String,
    /// A hash of the configuration. It shows whether two runs had the same configuration.
    pub configuration: String,
    /// The command that replays the run.
    #[serde(default)]
    pub replay: String,
    /// Simulated time, in milliseconds.
    pub simulated_ms: u64,
    /// How long clients worked while faults happened, in simulated milliseconds.
    #[serde(default)]
    pub safety_ms: u64,
    /// Operations that clients began while faults happened.
    #[serde(default)]
    pub safety_operations: u64,
    /// Operations of clients, by outcome: `ok`, `not`, `unknown`.
    pub operations: BTreeMap<String, u64>,
    /// Faults that happened, by kind.
    pub faults: BTreeMap<String, u64>,
    /// How many terms had a leader.
    pub elections: u64,
    /// The number of correctness checks that reached a result.
    pub checked: u64,
    /// The number of correctness checks that reached their search limit without a result.
    pub undecided: u64,
    /// How often each coverage mark (such as `reached!`) and crash point was passed.
    pub reached: BTreeMap<String, u64>,
    /// The highest number of tasks alive at once.
    pub most_tasks: u64,
    /// The highest number of requests that waited in one queue of a node.
    #[serde(default)]
    pub longest_queue: u64,
    /// The highest memory use of the process in MiB, as measured by the runner. It may differ
    /// between runs of the same seed.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub most_memory_mib: u64,
    /// The violations found. If there are none, the run passed.
    pub violations: Vec<Violation>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Summary {
    /// Formats the summary as a line that starts with [`RESULT_PREFIX`], without the line break.
    ///
    /// # Errors
    /// None are expected, because every field can be represented in JSON.
    pub fn to_line(&self) -> Result<String, serde_json::Error> {
        Ok(format!("{RESULT_PREFIX}{}", serde_json::to_string(self)?))
    }

    /// Finds and parses the line of [`to_line`](Self::to_line) in the output of a run. `None` if
    /// the run ended without one.
    pub fn parse_from_output(output: &str) -> Option<Summary> {
        let line = output
            .lines()
            .rev()
            .find_map(|line| line.strip_prefix(RESULT_PREFIX))?;
        serde_json::from_str(line).ok()
    }

    /// The number of all operations.
    pub fn operation_count(&self) -> u64 {
        self.operations.values().sum()
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "seed {}: {} operations, {} faults, {} elections in {} simulated s; {} checks, {} undecided, {} violations",
            self.seed,
            self.operation_count(),
            self.faults.values().sum::<u64>(),
            self.elections,
            self.simulated_ms / 1000,
            self.checked,
            self.undecided,
            self.violations.len()
        )
    }
}
