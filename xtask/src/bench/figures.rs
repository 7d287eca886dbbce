//! `cargo xtask bench figures`: repeats all measurements whose tables and plots are in the
//! repository, with a single build.

use std::path::Path;

use super::results::{Results, copy_pages};
use super::{days, growth, peers, profile};
use crate::{Failure, workspace};

const USAGE: &str = "\
cargo xtask bench figures                run all measurements but the soak and `features`, and update
                                         benches/scenarios/figures. Takes two and a half hours on two
                                         cores and 25 GB of disk. Nothing else should be running
cargo xtask bench figures --soak         run only the soak, which takes an hour
cargo xtask bench figures DIRECTORY ...  copy the results of earlier `bench peers`, `days`, `growth`,
                                         `features` or `profile` commands from these directories
";

/// The directory of the tables and plots.
const FIGURES: &str = "benches/scenarios/figures";

/// A command whose results are in the repository.
struct Part {
    name: &'static str,
    measure: fn(&[String]) -> Result<Option<Results>, Failure>,
    options: &'static str,
}

/// All commands, in the order in which they run. Those that leave gigabytes to delete come last,
/// because the disk is slow for some seconds afterwards.
const PARTS: [Part; 5] = [
    Part {
        name: "days",
        measure: days::run,
        options: "",
    },
    Part {
        name: "days",
        measure: days::run,
        options: "--client plain",
    },
    Part {
        name: "profile",
        measure: profile::run,
        options: "",
    },
    Part {
        name: "peers",
        measure: peers::run,
        options: "--rounds 2 --seconds 3",
    },
    Part {
        name: "growth",
        measure: growth::run,
        options: "",
    },
];

/// The soak takes an hour, so it runs only with `--soak`.
const SOAK: Part = Part {
    name: "days",
    measure: days::run,
    options: "--only soak",
};

pub(super) fn run(args: &[String]) -> Result<(), Failure> {
    let into = workspace::root().join(FIGURES);
    match args {
        [] => PARTS.iter().try_for_each(|part| part.show(&into)),
        [soak] if soak == "--soak" => SOAK.show(&into),
        [help] if help == "--help" || help == "-h" => {
            print!("{USAGE}");
            Ok(())
        }
        _ => match args.iter().find(|arg| arg.starts_with('-')) {
            Some(option) => Err(format!("unknown option `{option}`\n\n{USAGE}")),
            None => args
                .iter()
                .try_for_each(|from| copy_pages(Path::new(from), &into)),
        },
    }
}

impl Part {
    /// Runs the command and copies its results right away, so that they are not lost if a later
    /// part fails.
    fn show(&self, into: &Path) -> Result<(), Failure> {
        println!("\n==> bench {} {}", self.name, self.options);
        let options: Vec<String> = self.options.split_whitespace().map(str::to_owned).collect();
        let problem = |why| format!("bench {} {}: {why}", self.name, self.options);
        match (self.measure)(&options).map_err(problem)? {
            Some(results) => copy_pages(results.directory(), into),
            None => Ok(()),
        }
    }
}
