//! Tests the judges: each planted bug must be caught within a limited number of seeds.

use std::fmt::Write as _;

use super::{ErrorMessage, child, regressions, swarm};
use crate::planted::{PLANTED_BUGS, PlantedBug};
use crate::summary::Summary;

/// The number of bugs that [`sample_quickly_caught_bugs`] chooses. It chooses only bugs that are
/// caught within [`SEEDS_TO_CATCH_SAMPLED_BUG_MAX`] seeds, because catching a rarer bug can take
/// longer than all other tests together.
const SAMPLED_BUG_COUNT: usize = 3;
const SEEDS_TO_CATCH_SAMPLED_BUG_MAX: u64 = 100;

/// The result for one planted bug.
#[derive(Debug, Clone)]
pub struct PlantedBugResult {
    /// The bug's name.
    pub name: &'static str,
    /// The maximum number of seeds until the bug must be caught.
    pub within: u64,
    /// The number of seeds until the bug was caught. `None` if it was not caught.
    pub seeds: Option<u64>,
    /// The judges that noticed the bug in the first run that failed because of it.
    pub by: String,
}

/// The names of a few bugs that are caught within few seeds. `number` selects which ones.
pub fn sample_quickly_caught_bugs(number: u64) -> Vec<String> {
    let quick: Vec<_> = PLANTED_BUGS
        .iter()
        .filter(|bug| bug.within <= SEEDS_TO_CATCH_SAMPLED_BUG_MAX)
        .collect();
    let first = (number % quick.len() as u64) as usize;
    let picked = quick.iter().cycle().skip(first).take(SAMPLED_BUG_COUNT);
    picked.map(|bug| bug.name.to_owned()).collect()
}

/// Plants each bug in turn, or only those named, and runs seeds until one fails.
///
/// # Errors
/// If a name is unknown, or runs cannot be started.
pub fn detect_bugs(names: &[String], first: u64) -> Result<Vec<PlantedBugResult>, ErrorMessage> {
    if let Some(unknown) = names
        .iter()
        .find(|name| PLANTED_BUGS.iter().all(|bug| bug.name != **name))
    {
        return Err(format!("there is no planted bug `{unknown}`"));
    }
    PLANTED_BUGS
        .iter()
        .filter(|bug| names.is_empty() || names.iter().any(|name| name == bug.name))
        .map(|bug| detect_bug(bug, first))
        .collect()
}

fn detect_bug(bug: &PlantedBug, first: u64) -> Result<PlantedBugResult, ErrorMessage> {
    let end = first.saturating_add(bug.within);
    let scenario = bug.scenario.map(regressions::stored_run_path);
    let mut from = first;
    let mut found = None;
    while found.is_none() && from < end {
        let swarm = swarm::run(&swarm::SwarmPlan {
            first: from,
            count: Some(end - from),
            scenario: scenario.clone(),
            planted: Some(bug.name.to_owned()),
            stop_at_failure: true,
            progress: false,
            ..swarm::SwarmPlan::default()
        })?;
        from = swarm.next;
        for run in swarm.failures {
            // Rerun the seed without the bug, because a seed that fails anyway proves nothing.
            let what = child::RunSource::of_seed(scenario.as_deref(), run.seed);
            let healthy = child::run(&what, &child::RunOptions::default())?;
            if healthy.violations.is_empty() {
                found = Some(run);
                break;
            }
            println!(
                "seed {} also fails without `{}`, so it does not count",
                run.seed, bug.name
            );
        }
    }
    let catch = PlantedBugResult {
        name: bug.name,
        within: bug.within,
        seeds: found.as_ref().map(|run| run.seed - first + 1),
        by: found.map_or_else(String::new, |run| judges_reporting_violations(&run)),
    };
    println!("{}", catch.table_row());
    Ok(catch)
}

/// The judges that reported violations, each once, in the order of their reports.
fn judges_reporting_violations(run: &Summary) -> String {
    let mut names: Vec<&str> = Vec::new();
    for violation in &run.violations {
        if !names.contains(&violation.judge.as_str()) {
            names.push(&violation.judge);
        }
    }
    names.join(", ")
}

impl PlantedBugResult {
    /// Formats this result as a row of the README's table of planted bugs.
    pub fn table_row(&self) -> String {
        let seeds = self
            .seeds
            .map_or_else(|| "ESCAPED".to_owned(), |seeds| seeds.to_string());
        format!("| {} | {} | {seeds} | {} |", self.name, self.by, self.within)
    }
}

/// The table for the README of this crate.
pub fn markdown_table(catches: &[PlantedBugResult]) -> String {
    let mut table = "| planted bug | noticed by | seeds to catch | limit |\n|---|---|---|---|\n".to_owned();
    for catch in catches {
        // Writing to a string does not fail.
        let _ = writeln!(table, "{}", catch.table_row());
    }
    table
}
