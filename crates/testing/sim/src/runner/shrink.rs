//! Makes a failing run smaller. It removes faults, kinds of actions, clients, calls and time, as
//! long as the same judge still reports a violation. This is delta debugging (Zeller and
//! Hildebrandt, *Simplifying and Isolating Failure-Inducing Input*, 2002), without the exhaustive
//! final search for a minimal result.

use std::path::{Path, PathBuf};

use super::regressions::StoredRun;
use super::{ErrorMessage, child};
use crate::config::{Configuration, PermanentFault};

/// An upper bound for the number of calls that clients make in any run.
const CALLS_MAX: u64 = 16_384;

/// Shrinks a configuration. Whenever it gets smaller, the result is written to `path`; the
/// candidate being tried is stored beside it. Returns the smallest configuration.
///
/// # Errors
/// If the run does not fail in the first place, or a run cannot be started.
pub fn shrink(configuration: Configuration, path: &Path) -> Result<Configuration, ErrorMessage> {
    let mut work = Shrinker {
        path,
        trial: path.with_extension("trial"),
        judge: String::new(),
        runs: 0,
    };
    let Some(judge) = work.first_failing_judge(&configuration)? else {
        return Err("the run does not fail, so there is nothing to shrink".to_owned());
    };
    println!("the judge `{judge}` reports a violation; removing parts as long as it still does");
    work.judge = judge;
    let mut smallest = configuration;
    loop {
        let before = smallest.clone();
        smallest = work.shrink_faults(smallest)?;
        smallest = match smallest.life {
            Some(_) => work.shrink_chapters(smallest)?,
            None => work.shrink_workload(smallest)?,
        };
        if smallest == before {
            work.save_configuration(&smallest, path)?;
            // A leftover file does no harm, so a failure to delete it is ignored.
            let _ = std::fs::remove_file(&work.trial);
            println!(
                "{} faults, {} kinds of operation, {} clients, at most {} calls, {} s after {} runs",
                smallest.faults.len(),
                smallest.workload.weights.len(),
                smallest.workload.clients,
                smallest.workload.calls_max.unwrap_or(CALLS_MAX),
                smallest.safety_ms / 1000,
                work.runs
            );
            return Ok(smallest);
        }
    }
}

struct Shrinker<'a> {
    path: &'a Path,
    /// The file that holds the candidate configuration while it is being tried.
    trial: PathBuf,
    judge: String,
    runs: u32,
}

impl Shrinker<'_> {
    /// Removes half of the faults at a time, then a quarter, down to single ones.
    fn shrink_faults(&mut self, mut smallest: Configuration) -> Result<Configuration, ErrorMessage> {
        let mut chunk = smallest.faults.len().div_ceil(2);
        while chunk > 0 && !smallest.faults.is_empty() {
            let mut from = 0;
            while from < smallest.faults.len() {
                let mut smaller = smallest.clone();
                smaller
                    .faults
                    .drain(from..(from + chunk).min(smallest.faults.len()));
                if self.still_fails(&smaller)? {
                    smallest = smaller;
                } else {
                    from += chunk;
                }
            }
            chunk /= 2;
        }
        Ok(smallest)
    }

    /// Removes the test steps (chapters) of a run with restores one by one, starting with the last.
    fn shrink_chapters(&mut self, mut smallest: Configuration) -> Result<Configuration, ErrorMessage> {
        for at in (0..smallest.life.as_ref().map_or(0, |life| life.chapters.len())).rev() {
            let mut smaller = smallest.clone();
            if let Some(life) = &mut smaller.life {
                life.chapters.remove(at);
            }
            if self.still_fails(&smaller)? {
                smallest = smaller;
            }
        }
        Ok(smallest)
    }

    fn shrink_workload(&mut self, mut smallest: Configuration) -> Result<Configuration, ErrorMessage> {
        for action in smallest.workload.weights.keys().copied().collect::<Vec<_>>() {
            let mut smaller = smallest.clone();
            smaller.workload.weights.remove(&action);
            if !smaller.workload.weights.is_empty() && self.still_fails(&smaller)? {
                smallest = smaller;
            }
        }
        let simpler: [fn(&mut Configuration); 14] = [
            |smaller| smaller.founding = None,
            |smaller| smaller.upgrade_final_after_s = None,
            |smaller| smaller.ending = PermanentFault::Healed,
            |smaller| smaller.workload.clients = (smaller.workload.clients / 2).max(1),
            |smaller| smaller.workload.consumers /= 2,
            |smaller| smaller.workload.roles = false,
            |smaller| smaller.workload.items = false,
            |smaller| smaller.workload.sessions = false,
            |smaller| smaller.workload.takeovers = false,
            |smaller| smaller.safety_ms = (smaller.safety_ms / 2).max(1_000),
            |smaller| smaller.workload.hot_accounts = (smaller.workload.hot_accounts / 2).max(1),
            |smaller| smaller.workload.tail_accounts = (smaller.workload.tail_accounts / 2).max(1),
            |smaller| smaller.network.loss = 0.0,
            |smaller| smaller.network.silent = 0.0,
        ];
        for simplify in simpler {
            let mut smaller = smallest.clone();
            simplify(&mut smaller);
            if smaller != smallest && self.still_fails(&smaller)? {
                smallest = smaller;
            }
        }
        self.shrink_calls(smallest)
    }

    /// Finds the smallest number of calls with which the run still fails, by binary search.
    fn shrink_calls(&mut self, mut smallest: Configuration) -> Result<Configuration, ErrorMessage> {
        let (mut least, mut most) = (0, smallest.workload.calls_max.unwrap_or(CALLS_MAX));
        while most - least > 1 + most / 16 {
            let middle = least + (most - least) / 2;
            let mut smaller = smallest.clone();
            smaller.workload.calls_max = Some(middle);
            if self.still_fails(&smaller)? {
                (smallest, most) = (smaller, middle);
            } else {
                least = middle;
            }
        }
        Ok(smallest)
    }

    fn still_fails(&mut self, configuration: &Configuration) -> Result<bool, ErrorMessage> {
        let fails = self
            .first_failing_judge(configuration)?
            .is_some_and(|judge| judge == self.judge);
        if fails {
            self.save_configuration(configuration, self.path)?;
        }
        Ok(fails)
    }

    /// The first judge that reports a violation.
    fn first_failing_judge(&mut self, configuration: &Configuration) -> Result<Option<String>, ErrorMessage> {
        self.runs += 1;
        self.save_configuration(configuration, &self.trial)?;
        let summary = child::run(
            &child::RunSource::Stored(&self.trial),
            &child::RunOptions::default(),
        )?;
        Ok(summary
            .violations
            .into_iter()
            .next()
            .map(|violation| violation.judge))
    }

    fn save_configuration(&self, configuration: &Configuration, path: &Path) -> Result<(), ErrorMessage> {
        StoredRun {
            story: "Not described yet.".to_owned(),
            configuration: configuration.clone(),
        }
        .write(path)
    }
}
