//! The results and the costs of the steps so far, and the summary that ends a run.

use super::costs::{Cost, Slowest, Stopwatch};
use super::runner::{Runner, Stop};
use super::tally::Tally;
use crate::Failure;

/// The name of the installation in the summary.
pub(super) const SET_UP: &str = "set-up";
/// How the summary says that a step has failed.
pub(super) const FAILED: &str = "FAILED";

#[derive(Default)]
pub(super) struct Results {
    /// Whether a step fails if a part of it could not run.
    is_strict: bool,
    pub(super) tally: Tally,
    pub(super) slowest: Slowest,
    pub(super) costs: Vec<Cost>,
    pub(super) failure: Option<Failure>,
}

impl Results {
    pub(super) fn new(is_strict: bool) -> Self {
        Results {
            is_strict,
            ..Results::default()
        }
    }

    /// Runs the installation, and adds its cost.
    pub(super) fn set_up(&mut self, set_up: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
        let watch = Stopwatch::start()?;
        set_up()?;
        self.costs.push(watch.cost(SET_UP, "ok")?);
        Ok(())
    }

    /// Runs a step, and adds its result.
    pub(super) fn step(
        &mut self,
        name: &str,
        what: &str,
        mut runner: Runner,
        step: impl FnOnce(&mut Runner) -> Result<(), Stop>,
    ) -> Result<(), Failure> {
        println!("\n==> {name}: {what}");
        let watch = Stopwatch::start()?;
        let mut end = step(&mut runner);
        runner.count_skips()?;
        let mut tally = runner.tally;
        if let Err(Stop::Skipped(why)) = &end {
            tally.skip(&format!("{name}: {why}"));
        }
        if self.is_strict && !tally.not_run.is_empty() && !matches!(end, Err(Stop::Failed(_))) {
            end = Err(Stop::Failed(format!(
                "CI allows no skip:\n{}",
                tally.not_run.join("\n")
            )));
        }
        let word = match end {
            Ok(()) => "ok",
            Err(Stop::Skipped(_)) => "skipped",
            Err(Stop::Failed(why)) => {
                // If the step counted no failed test, it runs none or ended early. Then count the
                // step itself.
                tally.failed = tally.failed.max(1);
                self.fail(name, &runner.for_nextest, &why);
                FAILED
            }
        };
        self.tally.add(tally);
        self.slowest.add(runner.slowest);
        self.costs.push(watch.cost(name, word)?);
        Ok(())
    }

    /// Records that a step has failed, with the command that repeats it.
    pub(super) fn fail(&mut self, name: &str, for_nextest: &[String], why: &str) {
        let quoted = for_nextest
            .iter()
            .map(|arg| format!(" '{}'", arg.replace('\'', r"'\''")));
        let filters = match quoted.collect::<String>() {
            none if none.is_empty() => none,
            some => format!(" --{some}"),
        };
        let failure = format!("{name}: {why}\nTo repeat only this step: cargo xtask test {name}{filters}");
        self.failure.get_or_insert(failure);
    }

    /// Prints the costs, the tests that did not run, and the last line.
    pub(super) fn print(&self, total: &Cost, left_out: &str) {
        print!("{}", self.slowest);
        println!("\n==> summary\n{}", Cost::HEAD);
        for cost in self.costs.iter().chain([total]) {
            println!("{cost}");
        }
        print!("{left_out}");
        for line in &self.tally.not_run {
            println!("skipped: {line}");
        }
        println!("{}", self.tally);
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    type Step = fn(&mut Runner) -> Result<(), Stop>;

    fn results_of(name: &str, is_strict: bool, filters: &[String], step: Step) -> Results {
        let skips = std::env::temp_dir().join(format!("holdfast-skips-{name}-{}", std::process::id()));
        let mut results = Results::new(is_strict);
        results
            .step(name, "", Runner::new(&skips, filters).unwrap(), step)
            .unwrap();
        std::fs::remove_file(skips).unwrap();
        results
    }

    #[test]
    fn each_kind_of_skip_fails_its_step_only_in_ci() {
        let steps: [Step; 3] = [
            |_| Err(Stop::Skipped("no browser".to_owned())),
            |runner| {
                runner
                    .tally
                    .read_junit(r#"<testcase name="no browser"><skipped/></testcase>"#);
                Ok(())
            },
            |runner| {
                let script = "echo 'console: no browser' >>$HOLDFAST_TEST_SKIPS";
                Ok(runner.run(Command::new("sh").args(["-c", script]))?)
            },
        ];
        for (step, is_strict) in steps.into_iter().flat_map(|step| [(step, false), (step, true)]) {
            let results = results_of("e2e", is_strict, &[], step);
            assert_eq!(
                (results.tally.skipped, results.tally.failed),
                (1, u64::from(is_strict))
            );
            assert_eq!(
                results.failure.is_some_and(|why| why.contains("no browser")),
                is_strict
            );
        }
    }

    #[test]
    fn a_failed_step_names_the_command_that_repeats_it() {
        let fails: Step = |runner| Ok(runner.run(&mut Command::new("false"))?);
        let said = |filters: &[String]| results_of("unit", false, filters, fails).failure.unwrap();
        assert!(said(&[]).ends_with(": cargo xtask test unit"));
        assert!(
            said(&["-E".into(), "test(a)".into()]).ends_with(": cargo xtask test unit -- '-E' 'test(a)'")
        );
    }
}
