//! The text above the tables: command, date, versions and machine.

use std::fs;
use std::process::Command;

use anyhow::Result;

use crate::scenario::Scenario;
use crate::steps::{Step, Way};
use crate::stores::postgres::copy;
use crate::stores::{Programs, output_of};
use crate::tables::distinct;

/// The title and the first paragraph. Fails if a store is not installed.
pub(crate) fn of(scenario: &Scenario, programs: &Programs) -> Result<String> {
    let mut versions = Vec::new();
    let stores = scenario.parts.iter().flat_map(|part| &part.stores).copied();
    // This step starts a store that its part does not name.
    let is_copy = |step: &Step| {
        matches!(
            step,
            Step::FromFile {
                way: Way::Copy(_),
                ..
            }
        )
    };
    let has_copy = scenario.parts.iter().flat_map(|part| &part.steps).any(is_copy);
    for store in distinct(stores.chain(has_copy.then_some(copy::STORE))) {
        let version = output_of(Command::new(store.program(programs.of(store))?).arg("--version"))?;
        versions.extend(version.lines().next().map(str::to_owned));
    }
    let commit = output_of(Command::new("git").args(["describe", "--always", "--dirty"]));
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    Ok(format!(
        "# {}\n\n`cargo xtask bench {}` on {}, at commit {}, with {}. The nodes and the load share one machine: \
         {} cores ({}), {} of memory, Linux {}. A cell has the median of its samples, and their range in brackets.\n",
        scenario.title,
        std::env::args().skip(1).collect::<Vec<_>>().join(" "),
        jiff::Timestamp::now().strftime("%Y-%m-%d"),
        commit.as_deref().map_or("unknown", str::trim),
        distinct(versions.into_iter()).join(", "),
        std::thread::available_parallelism()?,
        field(&read("/proc/cpuinfo"), "model name"),
        field(&read("/proc/meminfo"), "MemTotal"),
        read("/proc/sys/kernel/osrelease").trim(),
    ))
}

/// The first value with this name, in a text with lines like `name: value`.
fn field<'a>(text: &'a str, name: &str) -> &'a str {
    let mut fields = text.lines().filter_map(|line| line.split_once(':'));
    let found = fields.find(|(other, _)| other.trim() == name);
    found.map_or("unknown", |(_, value)| value.trim())
}
