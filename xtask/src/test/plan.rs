//! Reads the arguments of `cargo xtask test`: which steps run, and which of them in the background.

use clap::builder::PossibleValuesParser;
use clap::{ArgMatches, Command, arg};

use super::steps::{self, Runs, STEPS, Step};
use crate::{Failure, texts};

/// Steps that run in the background.
pub(super) struct Beside {
    /// The step with which they begin.
    pub(super) begins: &'static str,
    pub(super) steps: &'static [&'static str],
    pub(super) niceness: u8,
}

/// The simulation's build and seeds take only the CPU time that the other steps leave.
const BESIDE_SHORT: &[Beside] = &[Beside {
    begins: "pages",
    steps: &["seeds-short"],
    niceness: 19,
}];
/// So does the optimized build for `costs`. The step `sim` would then exceed its time limits, so it
/// begins once the cores are free.
const BESIDE_ALL: &[Beside] = &[
    Beside {
        begins: "pages",
        steps: &["sim-build", "seeds", "costs-build"],
        niceness: 19,
    },
    Beside {
        begins: "tour",
        steps: &["sim"],
        niceness: 5,
    },
];

/// What a command runs.
pub(super) struct Plan {
    /// In the order of [`STEPS`], with those in the background.
    pub(super) steps: Vec<&'static Step>,
    pub(super) beside: &'static [Beside],
    /// The arguments after `--`.
    pub(super) for_nextest: Vec<String>,
    is_short: bool,
}

pub(crate) fn command() -> Command {
    let names = PossibleValuesParser::new(STEPS.iter().map(|step| step.name).chain(["all"]));
    let chosen = arg!([STEP] ... "`all` for every test, or some of the steps below");
    Command::new("test")
        .about("Run tests: by default the short run, which CI runs")
        .arg(chosen.value_parser(names).hide_possible_values(true))
        .arg(arg!([FILTER] ... "Arguments for nextest, in the steps unit…, e2e… and sim").last(true))
        .after_help(steps::help())
}

impl Plan {
    pub(super) fn of(given: &ArgMatches) -> Result<Self, Failure> {
        let names = texts(given, "STEP");
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let (size, beside) = match (names.is_empty(), names.contains(&"all")) {
            (true, _) => (Some(Runs::Short), BESIDE_SHORT),
            (_, true) => (Some(Runs::All), BESIDE_ALL),
            _ => (None, &[][..]),
        };
        let is_wanted = |step: &&Step| {
            names.contains(&step.name) || size.is_some_and(|size| [size, Runs::Both].contains(&step.runs))
        };
        let plan = Plan {
            steps: STEPS.iter().filter(is_wanted).collect(),
            beside,
            for_nextest: texts(given, "FILTER"),
            is_short: names.is_empty(),
        };
        if !plan.for_nextest.is_empty() && !plan.steps.iter().all(|step| step.takes_filters()) {
            return Err("only the steps unit…, e2e… and sim take arguments after `--`".to_owned());
        }
        Ok(plan)
    }

    /// The steps that this process runs itself.
    pub(super) fn in_front(&self) -> impl Iterator<Item = &'static Step> {
        let is_beside = |step: &Step| self.beside.iter().any(|beside| beside.steps.contains(&step.name));
        self.steps.iter().copied().filter(move |step| !is_beside(step))
    }

    /// What the short run says about the steps that it lacks. Other runs say nothing.
    pub(super) fn left_out(&self) -> String {
        if !self.is_short {
            return String::new();
        }
        let names = |runs: Runs| {
            let lacking = STEPS
                .iter()
                .filter(|step| step.runs == runs && step.name != "e2e");
            lacking.map(|step| step.name).collect::<Vec<_>>().join(" ")
        };
        format!(
            "\n==> left out\n`cargo xtask test all` also runs: {}\nThese run only by name: {}\n",
            names(Runs::All),
            names(Runs::ByName)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(line: &str) -> Result<Plan, Failure> {
        let given = command()
            .no_binary_name(true)
            .try_get_matches_from(line.split_whitespace());
        Plan::of(&given.map_err(|why| why.to_string())?)
    }

    fn names(line: &str) -> Vec<&'static str> {
        plan(line).unwrap().steps.iter().map(|step| step.name).collect()
    }

    #[test]
    fn all_has_the_whole_of_each_step_of_the_short_run() {
        let all = names("all");
        for step in names("") {
            let whole = step.trim_end_matches("-short");
            assert!(
                all.iter().any(|name| name.split('-').next() == Some(whole)),
                "{step}"
            );
        }
        assert!(all.iter().all(|name| !name.ends_with("-short")));
    }

    #[test]
    fn each_step_in_the_background_is_started() {
        for size in ["", "all"] {
            let plan = plan(size).unwrap();
            let mut run: Vec<&str> = plan.in_front().map(|step| step.name).collect();
            for beside in plan.beside {
                assert!(run.contains(&beside.begins));
                run.extend(beside.steps);
            }
            let mut wanted = names(size);
            run.sort_unstable();
            wanted.sort_unstable();
            assert_eq!(run, wanted);
        }
    }

    #[test]
    fn the_short_run_names_each_step_that_it_lacks() {
        let (short, said) = (names(""), plan("").unwrap().left_out());
        for name in names("all advisories image pods") {
            assert_ne!(
                short.contains(&name),
                said.split_whitespace().any(|word| word == name),
                "{name}"
            );
        }
    }

    #[test]
    fn filters_go_only_to_steps_that_use_them() {
        assert_eq!(plan("unit -- tls::").unwrap().for_nextest, ["tls::"]);
        assert_eq!(plan("e2e-moves -- django").unwrap().for_nextest, ["django"]);
        for line in ["unit tls::", "-- tls::", "all -- tls::", "clippy unit -- tls::"] {
            assert!(plan(line).is_err(), "{line}");
        }
    }
}
