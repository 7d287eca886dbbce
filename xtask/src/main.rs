//! `cargo xtask`: commands for developers and CI.
//!
//! Each command's module declares its options. `clap` is the only dependency from the registry, so
//! that a new developer's first command starts soon. This crate talks to running nodes only through
//! the `holdfast` command, as a user would.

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
#[path = "../../crates/bench/src/names.rs"]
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

use clap::{Arg, ArgMatches, Command};

/// An error message for the terminal.
pub(crate) type Failure = String;

/// What a command does with its options.
type Run = fn(&ArgMatches) -> Result<(), Failure>;

fn all_commands() -> [(Command, Run); 11] {
    let up = "Build Holdfast and start three nodes on this machine, except those already running";
    let lines = "Count the lines of code in each crate";
    let pages = "Update the pages and the OpenAPI document that are generated from the code";
    [
        (Command::new("up").about(up), |_| up::run()),
        (down::command(), down::run),
        (test::command(), test::run),
        (sim::command(), |given| sim::run(&texts(given, PASSED_ON))),
        (bench::command(), |given| bench::run(&texts(given, PASSED_ON))),
        (month::command(), month::run),
        (generate::command(), generate::run),
        (Command::new("lines").about(lines), |_| lines::run()),
        (Command::new("pages").about(pages), |_| pages::write()),
        (package::command(), package::run),
        (release::command(), release::run),
    ]
}

fn command_line() -> Command {
    Command::new("xtask")
        .bin_name("cargo xtask")
        .about("Commands for developers and CI")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(all_commands().map(|(command, _)| command))
}

const PASSED_ON: &str = "ARGUMENT";

/// A command whose arguments, `--help` among them, are for another program.
fn passing_on(name: &'static str) -> Command {
    let all = Arg::new(PASSED_ON).num_args(0..).allow_hyphen_values(true);
    Command::new(name)
        .disable_help_flag(true)
        .arg(all.trailing_var_arg(true))
}

/// All values of an argument.
fn texts(given: &ArgMatches, id: &str) -> Vec<String> {
    given.get_many(id).into_iter().flatten().cloned().collect()
}

fn main() -> ExitCode {
    let given = command_line().get_matches();
    let (name, options) = given.subcommand().expect("clap requires a command");
    let mut commands = all_commands().into_iter();
    let found = commands.find(|(command, _)| command.get_name() == name);
    let (_, run) = found.expect("clap accepts only these commands");
    match run(options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("cargo xtask {name}: {why}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command_line().debug_assert();
    }

    #[test]
    fn sim_and_bench_pass_all_arguments_on() {
        for line in [
            "sim --help",
            "sim --seed 1 --planted a",
            "bench day --holdfast a -- b",
        ] {
            let words: Vec<&str> = line.split(' ').collect();
            let given = command_line().get_matches_from([&["xtask"], &words[..]].concat());
            assert_eq!(texts(given.subcommand().unwrap().1, PASSED_ON), words[1..]);
        }
    }
}
