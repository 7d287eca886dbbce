//! Commands that need no cluster, or fail without one.
// Test helpers may panic like tests.
#![allow(clippy::unwrap_used)]

mod certificates;
mod exit_codes;
mod import_export;
mod serve;

use std::process::{Command, Output, Stdio};

fn holdfast(args: &[&str]) -> Output {
    holdfast_with_input(args, Stdio::null())
}

fn holdfast_with_input(args: &[&str], input: Stdio) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    // The environment of the test run must not matter.
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("HOLDFAST_")) {
        command.env_remove(name);
    }
    command.args(args).stdin(input).output().unwrap()
}

fn exit_code(output: &Output) -> i32 {
    output.status.code().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Runs a command that reaches no node. On a busy machine, the deadline may pass during its last
/// attempt, and then the outcome of a change is unknown (exit code 6). In that case, the command is
/// retried.
fn run_without_cluster(line: &[&str]) -> Output {
    let line = [line, &DEAD_ENDPOINTS].concat();
    let mut output = holdfast(&line);
    for _ in 0..4 {
        if exit_code(&output) == 6 {
            output = holdfast(&line);
        }
    }
    output
}

/// Endpoints where nothing listens.
const DEAD_ENDPOINTS: [&str; 4] = [
    "--endpoints",
    "127.0.0.1:1,127.0.0.1:2",
    "--admin-endpoints",
    "127.0.0.1:1",
];
