//! The steps that run the tests of the crates, and the simulation.

use std::process::Command;

use super::runner::{Runner, Stop};
use crate::{Failure, bench, sim, workspace};

/// The packages with tests that exist only in the simulation. In each package, these tests are a
/// separate program called `simulated`.
const SIMULATED_PACKAGES: [&str; 3] = ["holdfast-sim", "holdfast-network", "holdfast-consensus"];

/// The tests of crates that the short run leaves out, as a filter of nextest. They try many
/// crashes, damaged bytes or histories, and take as long as all others together. The short run
/// keeps the other tests of the same subjects.
const SWEEPS: &str = "
    package(holdfast-storage-rocksdb) & kind(test) & (
        test(/^(power_loss::damage_|wal_gaps::between_|differential::)/)
        | test(=damage::one_flipped_bit_in_a_table)
        | test(=failing_disk::nothing_succeeds_after_a_failed_call)
        | test(/^killed::/) - test(=killed::at_random_moments)
    )
    | package(holdfast-node) & test(/^privacy::(histories|ledger|relatives)::/)
";

fn unit_tests() -> Command {
    let mut command = workspace::cargo();
    // Without `--tests`, cargo also builds the examples.
    command.args([
        "nextest",
        "run",
        "--tests",
        "--workspace",
        "--exclude",
        "holdfast-tests",
        "--no-fail-fast",
    ]);
    command
}

pub(super) fn unit_without_sweeps(runner: &mut Runner) -> Result<(), Stop> {
    Ok(runner.run_part(&mut unit_tests(), &format!("not ({SWEEPS})"))?)
}

pub(super) fn unit(runner: &mut Runner) -> Result<(), Stop> {
    Ok(runner.run(unit_tests().args(runner.for_nextest.clone()))?)
}

pub(super) fn build_for_costs(runner: &mut Runner) -> Result<(), Stop> {
    Ok(runner.run(&mut bench::build_for_costs())?)
}

pub(super) fn costs(runner: &mut Runner) -> Result<(), Stop> {
    Ok(runner.run_as_one_test(&mut bench::costs(&[])?)?)
}

/// Cargo with these arguments, for the tests that exist only in the simulation.
fn for_simulated_tests(args: &[&str]) -> Result<Command, Failure> {
    let mut command = sim::cargo()?;
    command.args(args);
    for package in SIMULATED_PACKAGES {
        command.args(["--package", package]);
    }
    command.args(sim::FEATURES).args(["--test", "simulated"]);
    Ok(command)
}

pub(super) fn build_simulated(runner: &mut Runner) -> Result<(), Stop> {
    Ok(runner.run(&mut for_simulated_tests(&["build", "--bins"])?)?)
}

/// Two simulations must not run in one process at the same time. nextest starts a process for each
/// test.
pub(super) fn simulated(runner: &mut Runner) -> Result<(), Stop> {
    Ok(runner.run(for_simulated_tests(&["nextest", "run"])?.args(runner.for_nextest.clone()))?)
}

pub(super) fn some_seeds(runner: &mut Runner) -> Result<(), Stop> {
    runner.tally.passed += sim::check(&sim::SHORT)?;
    Ok(())
}

pub(super) fn seeds(runner: &mut Runner) -> Result<(), Stop> {
    runner.tally.passed += sim::check(&sim::LONG)?;
    Ok(())
}
