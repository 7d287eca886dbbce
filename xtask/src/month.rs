//! `cargo xtask month`: what operators do in a month, one task after the other, with the time of
//! each.
//!
//! `tests/month/story.sh` has the tasks. It types the commands of the program `holdfast`, as an
//! operator would. The table with the times goes to standard output, everything else to standard
//! error.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use clap::{ArgMatches, arg, value_parser};

use crate::{Failure, generate, prerequisites, workspace};

/// Programs that `story.sh` needs besides `holdfast`.
const TOOLS: [&str; 4] = ["bash", "cc", "jq", "unshare"];

pub(crate) fn command() -> clap::Command {
    let accounts = arg!(--accounts <N> "The number of accounts").default_value("100000");
    let programs = arg!(--programs <DIR> "Use the `holdfast` in this directory, and build none");
    clap::Command::new("month")
        .about("Do what operators do in a month, and print how long each task takes")
        .arg(accounts.value_parser(value_parser!(u64)))
        .arg(programs.value_parser(value_parser!(PathBuf)))
}

pub(crate) fn run(given: &ArgMatches) -> Result<(), Failure> {
    if let Some(missing) = TOOLS.iter().find(|tool| !workspace::installed(tool)) {
        return Err(format!("{missing} is not installed"));
    }
    let programs = match given.get_one::<PathBuf>("programs") {
        Some(programs) => fs::canonicalize(programs)
            .map_err(|why| format!("no programs in {}: {why}", programs.display()))?,
        None => {
            prerequisites::ensure()?;
            let mut binary = workspace::build("holdfast-cli", "holdfast", true)?;
            binary.pop();
            binary
        }
    };
    let file = workspace::target_dir()?.join("month.jsonl");
    let accounts = *given.get_one("accounts").expect("it has a default");
    generate::write(accounts, generate::SEED, true, Some(&file))?;
    let status = Command::new("bash")
        .arg(workspace::root().join("tests/month/story.sh"))
        .arg(&file)
        .env("PATH", workspace::path_with(&programs)?)
        .status()
        .map_err(|why| format!("cannot run bash: {why}"))?;
    if status.success() {
        Ok(())
    } else {
        Err("a task failed".to_owned())
    }
}
