//! `cargo xtask sim`: runs simulated clusters, built with `--cfg madsim` in a separate target
//! directory.
//!
//! The program `holdfast-sim` does the work (`crates/testing/sim/src/command_line.rs`). This
//! module builds it, and passes options that depend on the checkout: the commit, seeds derived from
//! it, and the directory for reports of failed runs.

use std::path::PathBuf;
use std::process::Command;

use crate::{Failure, workspace};

/// What a check runs besides the stored runs.
pub(crate) struct Size {
    /// Number of new seeds.
    seeds: u64,
    /// Number of seeds that run twice, to check that both runs are identical.
    pairs: u64,
    /// Whether the judges must find some planted bugs.
    plants_bugs: bool,
}

pub(crate) const SHORT: Size = Size {
    seeds: 10,
    pairs: 1,
    plants_bugs: false,
};
pub(crate) const LONG: Size = Size {
    seeds: 60,
    pairs: 4,
    plants_bugs: true,
};

/// The features of all simulated builds. A bug is planted only in runs that select it. A second
/// build without bugs would compile nearly all crates of the workspace again.
pub(crate) const FEATURES: [&str; 2] = ["--features", "holdfast-sim/planted"];

/// Cargo with the settings for simulated builds. They have their own target directory, because a
/// change of `RUSTFLAGS` rebuilds everything.
pub(crate) fn cargo() -> Result<Command, Failure> {
    let mut command = workspace::cargo();
    let flags = std::env::var("RUSTFLAGS").unwrap_or_default();
    command
        .env("CARGO_TARGET_DIR", workspace::target_dir()?.join("sim"))
        .env("RUSTFLAGS", format!("{flags} --cfg madsim").trim_start());
    Ok(command)
}

const EXAMPLES: &str = "Usual arguments:
  [--minutes M] [--ledger FILE]   run different seeds on all cores, by default for a minute
  --seed N | --scenario NAME      repeat one run and print its whole trace
  --shrink --seed N               find a smaller run that still fails
  --planted [BUG ...]             plant bugs, and count the seeds until a check finds them
  help                            build the simulation, and list all its commands";

pub(crate) fn command() -> clap::Command {
    crate::passing_on("sim")
        .about("Run simulated clusters")
        .after_help(EXAMPLES)
}

/// Runs the command: `[SUBCOMMAND] [options]`. Without a subcommand, the options determine it.
pub(crate) fn run(args: &[String]) -> Result<(), Failure> {
    let (named, rest) = match args.first() {
        Some(first) if !first.starts_with("--") => (Some(first.as_str()), &args[1..]),
        _ => (None, args),
    };
    let has = |flag: &str| rest.iter().any(|arg| arg == flag);
    let without = |flag: &str| {
        let others = rest.iter().filter(|arg| *arg != flag);
        others.cloned().collect::<Vec<_>>()
    };
    let one_run = ["--seed", "--scenario", "--configuration"].into_iter().any(has);
    // `--planted [BUG ...]` tests that planted bugs are found. `--seed N --planted BUG` is one run
    // with a bug.
    let (command, mut passed_on) = match named {
        Some(named) => (named, rest.to_vec()),
        None if has("--help") => ("help", Vec::new()),
        None if has("--shrink") => ("shrink", without("--shrink")),
        None if one_run => ("run", rest.to_vec()),
        None if has("--planted") => ("planted", without("--planted")),
        None => ("swarm", rest.to_vec()),
    };
    if has("--ledger") {
        passed_on.extend(["--commit".to_owned(), clean_commit()?]);
    }
    if ["run", "swarm", "regressions"].contains(&command) && !has("--reports") {
        passed_on.extend(["--reports".to_owned(), reports()?.display().to_string()]);
    }
    if command == "swarm" && !has("--first") {
        passed_on.extend(["--first".to_owned(), first_fresh_seed()?.to_string()]);
    }
    program()?.call(command, &passed_on)
}

/// Runs stored runs that once failed, pairs of identical runs, new seeds, and perhaps some planted
/// bugs. Returns how many of these four parts have passed.
pub(crate) fn check(size: &Size) -> Result<u64, Failure> {
    let first = first_fresh_seed()?;
    let program = program()?;
    let reports = ["--reports".to_owned(), reports()?.display().to_string()];
    program.call("regressions", &reports)?;
    let seeds = |count: u64| -> Vec<String> {
        ["--first", &first.to_string(), "--count", &count.to_string()]
            .map(str::to_owned)
            .into()
    };
    program.call("pairs", &seeds(size.pairs))?;
    program.call("swarm", &[seeds(size.seeds), reports.into()].concat())?;
    if size.plants_bugs {
        program.call("planted", &["--pick".to_owned(), first.to_string()])?;
    }
    Ok(3 + u64::from(size.plants_bugs))
}

/// The first of the new seeds that CI runs. It is the first 12 hexadecimal digits of the commit, so
/// anyone with the commit can repeat a failed run.
fn first_fresh_seed() -> Result<u64, Failure> {
    let commit = commit()?;
    commit
        .get(..12)
        .and_then(|digits| u64::from_str_radix(digits, 16).ok())
        .ok_or_else(|| "cannot derive seeds from the commit, because git reports none".to_owned())
}

fn commit() -> Result<String, Failure> {
    Ok(workspace::git(&["rev-parse", "HEAD"])?.trim_end().to_owned())
}

/// The commit, if the working tree has no changes. Otherwise the ledger would record the runs under
/// the wrong commit.
fn clean_commit() -> Result<String, Failure> {
    let changed = workspace::git(&[
        "status",
        "--porcelain",
        "--",
        "crates",
        "proto",
        "Cargo.toml",
        "Cargo.lock",
    ])?;
    if changed.is_empty() {
        return commit();
    }
    Err(format!(
        "a ledger can only record runs of a clean commit; commit or stash your changes first:\n{changed}"
    ))
}

fn reports() -> Result<PathBuf, Failure> {
    Ok(workspace::target_dir()?.join("sim-reports"))
}

struct Program(PathBuf);

/// Builds the program.
fn program() -> Result<Program, Failure> {
    let mut command = cargo()?;
    command.args(["build", "--package", "holdfast-sim", "--bin", "holdfast-sim"]);
    let built = command
        .args(FEATURES)
        .status()
        .map_err(|why| format!("cannot run cargo: {why}"))?;
    if !built.success() {
        return Err("the build failed; see cargo's messages above".to_owned());
    }
    let built = workspace::target_dir()?.join("sim/debug/holdfast-sim");
    // The program starts itself again during runs. A later build would replace it in the meantime,
    // so this runs a copy.
    let kept = built.with_file_name("holdfast-sim-copy");
    std::fs::copy(&built, &kept).map_err(|why| format!("cannot copy {}: {why}", built.display()))?;
    Ok(Program(kept))
}

impl Program {
    fn call(&self, command: &str, args: &[String]) -> Result<(), Failure> {
        let status = Command::new(&self.0)
            .arg(command)
            .args(args)
            .status()
            .map_err(|why| format!("cannot run {}: {why}", self.0.display()))?;
        if status.success() {
            Ok(())
        } else {
            Err(format!("the simulation's `{command}` failed: {status}"))
        }
    }
}
