//! Tests the judges: each planted bug must be caught within a limited number of seeds.

use std::fmt::Write as _;

use super::{Failure, child, regressions, swarm};
use crate::planted::{PLANTED, Planted};
use crate::summary::Summary;

/// Number of bugs that [`pick`] chooses, and the most seeds that each may need. A rarer bug can
/// take longer than all other checks together.
const PICKED: usize = 3;
const PICKED_WITHIN_MAX: u64 = 100;

/// The result for one planted bug.
#[derive(Debug, Clone)]
pub struct Catch {
    /// Its name.
    pub name: &'static str,
    /// The maximum number of seeds until it must be caught.
    pub within: u64,
    /// The number of seeds it took. `None` if the bug escaped.
    pub seeds: Option<u64>,
    /// The judges that noticed the bug in the first run that failed because of it.
    pub by: String,
}

/// The names of a few bugs that are caught soon. Different numbers choose different ones.
pub fn pick(number: u64) -> Vec<String> {
    let quick: Vec<_> = PLANTED
        .iter()
        .filter(|bug| bug.within <= PICKED_WITHIN_MAX)
        .collect();
    let first = (number % quick.len() as u64) as usize;
    let picked = quick.iter().cycle().skip(first).take(PICKED);
    picked.map(|bug| bug.name.to_owned()).collect()
}

/// Plants each bug in turn, or only those named, and runs seeds until one fails.
///
/// # Errors
/// If a name is unknown, or runs cannot be started.
pub fn hunt(names: &[String], first: u64) -> Result<Vec<Catch>, Failure> {
    if let Some(unknown) = names
        .iter()
        .find(|name| PLANTED.iter().all(|bug| bug.name != **name))
    {
        return Err(format!("there is no planted bug `{unknown}`"));
    }
    PLANTED
        .iter()
        .filter(|bug| names.is_empty() || names.iter().any(|name| name == bug.name))
        .map(|bug| hunt_one(bug, first))
        .collect()
}

fn hunt_one(bug: &Planted, first: u64) -> Result<Catch, Failure> {
    let end = first.saturating_add(bug.within);
    let scenario = bug.scenario.map(regressions::named);
    let mut from = first;
    let mut found = None;
    while found.is_none() && from < end {
        let swarm = swarm::run(&swarm::Plan {
            first: from,
            count: Some(end - from),
            scenario: scenario.clone(),
            planted: Some(bug.name.to_owned()),
            stop_at_failure: true,
            progress: false,
            ..swarm::Plan::default()
        })?;
        from = swarm.next;
        for run in swarm.failures {
            // A seed that also fails without the bug proves nothing.
            let what = child::What::of_seed(scenario.as_deref(), run.seed);
            let healthy = child::run(&what, &child::How::default())?;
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
    let catch = Catch {
        name: bug.name,
        within: bug.within,
        seeds: found.as_ref().map(|run| run.seed - first + 1),
        by: found.map_or_else(String::new, |run| judges(&run)),
    };
    println!("{}", catch.line());
    Ok(catch)
}

/// The judges that reported violations, each once, in the order of their reports.
fn judges(run: &Summary) -> String {
    let mut names: Vec<&str> = Vec::new();
    for violation in &run.violations {
        if !names.contains(&violation.judge.as_str()) {
            names.push(&violation.judge);
        }
    }
    names.join(", ")
}

impl Catch {
    /// A line of the table.
    pub fn line(&self) -> String {
        let seeds = self
            .seeds
            .map_or_else(|| "ESCAPED".to_owned(), |seeds| seeds.to_string());
        format!("| {} | {} | {seeds} | {} |", self.name, self.by, self.within)
    }
}

/// The table for the README of this crate.
pub fn table(catches: &[Catch]) -> String {
    let mut table = "| planted bug | noticed by | seeds to catch | limit |\n|---|---|---|---|\n".to_owned();
    for catch in catches {
        // Writing to a string does not fail.
        let _ = writeln!(table, "{}", catch.line());
    }
    table
}
