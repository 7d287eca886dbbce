//! `cargo xtask bench`: builds and starts the benchmarks. The program in `benches/scenarios`
//! measures whole clusters, the one in `benches/costs` counts what a call costs, and criterion
//! measures single parts.

use std::path::PathBuf;
use std::process::Command;

use crate::test::tools;
use crate::{Failure, prerequisites, workspace};

const USAGE: &str = "\
cargo xtask bench SCENARIO [OPTION ...]   measure clusters; `cargo xtask bench SCENARIO --help` builds the
                                          program, and lists its scenarios and options
  day               a day's mix of logins and checks of sessions, beside PostgreSQL
  large             realistic accounts that do not fit into memory, beside PostgreSQL
  peers             Holdfast beside etcd, PostgreSQL and MongoDB
  days              what clients see while a leader dies, nodes restart or a disk is slow
  growth            more clients and more accounts
  features          exports, backups, logins, searches and the change feed
  items             items beside PostgreSQL, an account with a million, and shares
  privacy           sealed secrets, purpose keys, and a pass over five million accounts
  regions           read replicas at 80 and 150 ms of round trip, in network namespaces
  load              `holdfast load` beside an import and PostgreSQL's COPY; 25 million accounts
  move              a move from a live PostgreSQL, and back
  restore           refusals, the plan for a million later bans, and their repetition
  undo              undoing a large job, and logins beside it
  ycsb              YCSB's workloads A, B, C and F, beside PostgreSQL; needs a JDK 25 and Maven
  training          the training run with which `release --tag` optimizes the program
  --debug-build     build like `cargo xtask up`, to try the command; the results are too slow
cargo xtask bench costs [OPTION ...]      count instructions, allocations and engine reads for each call, and
                                          compare them with the stored counts; --help lists the options
cargo xtask bench chart FILE ...          draw the chart of docs/performance.md from files of --samples
cargo xtask bench parts [FILTER]          measure writes, the storage engine and Raft alone; this takes
                                          criterion's options, such as --save-baseline and --baseline
";

pub(crate) fn command() -> clap::Command {
    crate::passing_on("bench")
        .about("Measure clusters, the costs of calls, or single parts")
        .override_help(USAGE)
}

pub(crate) fn run(args: &[String]) -> Result<(), Failure> {
    match args.first().map(String::as_str) {
        None | Some("-h" | "--help") => {
            print!("{USAGE}");
            Ok(())
        }
        Some("parts") => {
            prerequisites::ensure()?;
            let criterion = ["bench", "--package", "holdfast-benches", "--"];
            workspace::run(workspace::cargo().args(criterion).args(&args[1..]))
        }
        Some("costs") => {
            tools::install(&["costs"])?;
            prerequisites::ensure()?;
            workspace::run(&mut costs(&args[1..])?)
        }
        Some(_) => scenario(args),
    }
}

/// The command that builds the server, and the program that counts its costs.
pub(crate) fn build_for_costs() -> Command {
    let build = "build --profile costs --package holdfast-cli --package holdfast-costs";
    let mut cargo = workspace::cargo();
    // The environment overrides the profile, and the stored counts are from an incremental build.
    cargo.args(build.split(' ')).env("CARGO_INCREMENTAL", "1");
    cargo
}

/// Builds both programs, and returns the command that counts.
pub(crate) fn costs(args: &[String]) -> Result<Command, Failure> {
    workspace::run(&mut build_for_costs())?;
    let programs = workspace::target_dir()?.join("costs");
    let mut command = Command::new(programs.join("holdfast-costs"));
    command.args(args);
    for (option, usual) in [
        ("--holdfast", programs.join("holdfast")),
        ("--stored", workspace::root().join("benches/costs/counts.csv")),
    ] {
        if !has(args, option) {
            command.arg(option).arg(usual);
        }
    }
    Ok(command)
}

fn has(args: &[String], option: &str) -> bool {
    args.iter().any(|arg| arg.split('=').next() == Some(option))
}

fn scenario(args: &[String]) -> Result<(), Failure> {
    let has = |option: &str| has(args, option);
    let release = !has("--debug-build");
    prerequisites::ensure()?;
    let program = workspace::build_with(
        &["holdfast-scenarios/mongodb"],
        "holdfast-scenarios",
        "holdfast-scenarios",
        release,
    )?;
    let mut command = Command::new(program);
    command.args(args.iter().filter(|arg| *arg != "--debug-build"));
    if !["chart", "--holdfast", "--help", "-h"].into_iter().any(has) {
        let holdfast = workspace::build("holdfast-cli", "holdfast", release)?;
        command.arg("--holdfast").arg(holdfast);
    }
    if has("ycsb") && !has("--help") && !has("-h") {
        command.env("YCSB_JAR", build_ycsb()?);
    }
    workspace::run(&mut command)
}

/// Builds YCSB's binding and the Java library, and returns the jar that starts YCSB.
fn build_ycsb() -> Result<PathBuf, Failure> {
    let options = "--batch-mode --quiet --projects :ycsb --also-make -Dmaven.test.skip package";
    let mut maven = Command::new("mvn");
    maven
        .args(options.split(' '))
        .current_dir(workspace::root().join("clients/java"));
    // Standard output is for the tables.
    workspace::run(maven.stdout(std::io::stderr()))
        .map_err(|why| format!("cannot build benches/ycsb, which needs a JDK 25 and Maven: {why}"))?;
    Ok(workspace::root().join("benches/ycsb/target/ycsb.jar"))
}
