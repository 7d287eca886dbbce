//! `cargo xtask test`: runs the checks of CI, ordered so that common mistakes are found early.
//!
//! Without arguments it is the short run, which has a part of every area. `all` has every test, and
//! `steps` says what belongs to each. The command first installs the programs that the tests need.
//!
//! It stops at the first step that fails, and then prints what each step has cost. The last line,
//! `N passed, N failed, N skipped`, adds up the results of all test runners. A test that cannot run
//! on this machine, for example without user namespaces, writes the reason to the file named by
//! `HOLDFAST_TEST_SKIPS`. It is then listed and counted as skipped rather than passed. If the
//! variable `CI` is set, its step fails.

mod background;
mod circles;
mod columns;
mod costs;
mod ignored;
mod languages;
mod lints;
mod messages;
mod modules;
mod packages;
mod plan;
mod previous_release;
mod results;
mod runner;
mod rust;
mod steps;
mod stories;
mod tally;
pub(crate) mod tools;
mod tour;

use std::fs;

use clap::ArgMatches;

use crate::{Failure, prerequisites, rocksdb, workspace};
use background::Background;
use costs::Stopwatch;
use plan::Plan;
pub(crate) use plan::command;
use results::Results;
use runner::Runner;

/// Runs the command.
pub(crate) fn run(given: &ArgMatches) -> Result<(), Failure> {
    let plan = Plan::of(given)?;
    tools::enter_path()?;
    let whole = Stopwatch::start()?;
    let is_strict = std::env::var("CI").is_ok_and(|value| !["", "0", "false"].contains(&value.as_str()));
    let mut results = Results::new(is_strict);
    results.set_up(|| set_up(&plan))?;
    let target = workspace::target_dir()?;
    fs::create_dir_all(&target).map_err(|why| format!("cannot create {}: {why}", target.display()))?;
    let skips = target.join(format!("holdfast-test-skips-{}.txt", std::process::id()));

    let mut backgrounds = Vec::new();
    for step in plan.in_front() {
        for beside in plan.beside.iter().filter(|beside| beside.begins == step.name) {
            backgrounds.push(Background::start(beside.steps, beside.niceness)?);
        }
        let runner = Runner::new(&skips, &plan.for_nextest)?;
        results.step(step.name, step.what, runner, step.run)?;
        for ended in backgrounds.extract_if(.., Background::has_ended) {
            ended.finish(&mut results)?;
        }
        if results.failure.is_some() {
            backgrounds.clear();
            break;
        }
    }
    for background in backgrounds {
        background.finish(&mut results)?;
    }
    let _ = fs::remove_file(skips);
    results.print(&whole.cost("total", "")?, &plan.left_out());
    results.failure.map_or(Ok(()), Err)
}

/// Installs what the steps need. The downloads go on while RocksDB is compiled.
fn set_up(plan: &Plan) -> Result<(), Failure> {
    let needs: Vec<&str> = plan.steps.iter().map(|step| step.tools).collect();
    tools::check_installers(&needs)?;
    if !plan.steps.iter().any(|step| step.needs_rocksdb()) {
        return tools::install(&needs);
    }
    prerequisites::ensure_compilers()?;
    std::thread::scope(|scope| {
        let compiling = scope.spawn(rocksdb::ensure);
        // The command ends only when the compiler has, so it says at once what is missing.
        let installed = tools::install(&needs).inspect_err(|why| eprintln!("{why}"));
        compiling.join().map_err(|_| "the build of RocksDB panicked")??;
        installed
    })
}
