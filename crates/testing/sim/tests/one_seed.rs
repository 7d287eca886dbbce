//! The simulated test that every change must pass. Its run has power cuts and a cut link during
//! writes, and the judges check it at the end. The same run must also produce the same trace twice,
//! in two new processes with different environments.

use std::path::Path;
use std::process::{Command, Output};

/// The oldest stored run.
const SCENARIO: &str = "power-cuts-under-writes";

fn run_scenario(directory: &Path, surroundings: &str) -> Output {
    Command::new(env!("CARGO_BIN_EXE_holdfast-sim"))
        .args(["run", "--scenario", SCENARIO, "--logs", "info"])
        .current_dir(directory)
        .env("HOLDFAST_SIM_SURROUNDINGS", surroundings)
        .output()
        .expect("the simulation's program starts")
}

#[test]
fn acknowledged_writes_survive_and_a_seed_always_gives_the_same_trace() {
    let first = run_scenario(&std::env::current_dir().unwrap(), "one");
    let text = String::from_utf8_lossy(&first.stdout);
    let tail: Vec<_> = text.lines().rev().take(30).collect();
    assert!(
        first.status.success(),
        "the run failed; replay it with `cargo xtask sim --scenario {SCENARIO}`\n{}\n{}",
        tail.into_iter().rev().collect::<Vec<_>>().join("\n"),
        String::from_utf8_lossy(&first.stderr)
    );
    let second = run_scenario(&std::env::temp_dir(), "another, much longer than the first");
    let second = String::from_utf8_lossy(&second.stdout);
    let parted = text.lines().zip(second.lines()).find(|(one, other)| one != other);
    assert!(
        parted.is_none() && text == second,
        "the run produced two different traces; the first difference is\n{parted:?}"
    );
    for fault in ["cut-power", "partition", "blackout"] {
        assert!(
            text.contains(&format!("kind={fault}")),
            "the run had no {fault}, so it did not test anything"
        );
    }
}
