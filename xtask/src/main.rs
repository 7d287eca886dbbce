//! `cargo xtask`: commands for developers and CI.
//!
//! * `up` and `down` start and stop a cluster of three nodes on this machine;
//! * `test` runs the checks of CI or all tests, `sim` the simulation, and `bench` the benchmarks;
//! * `lines` counts the lines of code;
//! * `month` does what operators do in a month;
//! * `generate` generates accounts for imports;
//! * `pages` updates the pages and the OpenAPI document that are generated from the code;
//! * `package` makes the packages, and `release` all files of a release.
//!
//! This crate has no dependencies from the registry, so that a new developer's first command
//! compiles in a second or two. It talks to running nodes only through the `holdfast` command, as a
//! user would.

mod arch;
mod bench;
mod clients;
mod commands;
mod down;
mod generate;
mod lines;
mod local;
mod metrics;
mod month;
// The load generator has the same people. See `random` for why this is no dependency.
#[path = "../../crates/testing/bench/src/names.rs"]
mod names;
mod openapi;
mod package;
mod pages;
mod pgo;
mod prerequisites;
mod random;
mod release;
mod rocksdb;
mod settings;
mod sim;
mod test;
mod up;
mod version;
mod workspace;

use std::process::ExitCode;

/// An error message for the terminal.
pub(crate) type Failure = String;

const USAGE: &str = "\
cargo xtask COMMAND

  up                 build Holdfast and start three nodes on this machine, except those already running
  down [--wipe]      stop the nodes; --wipe also deletes their data
  test               the short run, which CI runs: lints, unit tests, the simulation, and a story of each area
  test all           every test, and an upgrade from each release
  test STEP ...      only these steps, which are listed below
  test STEP -- FILTER ...
                     some tests of unit…, e2e… or sim; nextest gets the arguments after --
  lines              count the lines of code in each crate
  sim [--minutes M] [--ledger FILE]
                     run simulated clusters with different seeds on all cores, by default for a minute
  sim --seed N | --scenario NAME
                     repeat one run and print its whole trace
  sim --shrink --seed N
                     find a smaller run that still fails
  sim --planted [BUG ...]
                     plant bugs on purpose and count the seeds until a check finds them
  sim help           list all commands of the simulation: also show, pairs, regressions and ledger
  bench large | peers | days | growth | features | items | privacy
                     compare with other stores, or measure bad days, growth and single features
  bench costs        count what each call costs, with Callgrind
  bench parts        benchmark writes, the storage engine and Raft alone (criterion)
  bench --help       list the benchmarks and their options
  month [--accounts N] [--programs DIR]
                     do what operators do in a month, and print how long each task takes
  generate N [--seed N] [--out FILE] [--clean]
                     generate N accounts as JSON Lines, with deliberate errors unless --clean is given
  pages              update the pages and the OpenAPI document that are generated from the code
  package [--binary FILE] [--out DIR] [--only program | libraries]
                     make a tarball and a Debian package in target/dist, from an optimized build or the given program,
                     and the jars, the wheel and the npm tarball of the client libraries
  release [--only program,image,libraries,chart] [--arch amd64 | arm64] [--binary FILE] [--out DIR] [--tag TAG]
                     make all files of a release in target/dist, with checksums and bills of materials;
                     --tag also checks the tag's name, and that the changelog is finished
  release --install-tools [OPTION ...]
                     only install the tools that a release with these options needs
  release --set-version VERSION
                     write the version to Cargo.toml, and to all files that repeat it
";

fn main() -> ExitCode {
    let mut args: Vec<String> = std::env::args().skip(1).collect();
    let command = if args.is_empty() {
        "help".to_owned()
    } else {
        args.remove(0)
    };
    let result = match command.as_str() {
        "up" => up::run(&args),
        "down" => down::run(&args),
        "test" => test::run(&args),
        "sim" => sim::run(&args),
        "bench" => bench::run(&args),
        "month" => month::run(&args),
        "generate" => generate::run(&args),
        "lines" => lines::run(&args),
        "pages" => pages::write(),
        "package" => package::run(&args),
        "release" => release::run(&args),
        "help" | "-h" | "--help" => {
            print!("{USAGE}{}", test::steps::help());
            return ExitCode::SUCCESS;
        }
        other => Err(format!("unknown command `{other}`\n\n{USAGE}")),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("cargo xtask {command}: {why}");
            ExitCode::FAILURE
        }
    }
}
