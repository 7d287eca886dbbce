//! Checks that a seed determines the whole run: two processes with different environments must
//! print the same bytes.

use std::path::Path;
use std::process::Output;

use super::{ErrorMessage, child};

/// Runs a seed twice and compares the traces byte by byte.
///
/// # Errors
/// If the traces differ, with the first difference, or if a run cannot be started.
pub fn check_determinism(seed: u64) -> Result<(), ErrorMessage> {
    let here = std::env::current_dir().map_err(|why| why.to_string())?;
    let first = run_seed(seed, &here, "one")?;
    let second = run_seed(seed, &std::env::temp_dir(), "another, much longer than the first")?;
    if first.stdout == second.stdout {
        return Ok(());
    }
    let lines = |output: &Output| -> Vec<String> {
        String::from_utf8_lossy(&output.stdout)
            .lines()
            .map(str::to_owned)
            .collect()
    };
    let (first, second) = (lines(&first), lines(&second));
    let at = first.iter().zip(&second).take_while(|(a, b)| a == b).count();
    let end = "the end".to_owned();
    Err(format!(
        "seed {seed} gave two different traces; the first difference is in line {}:\n  {}\n  {}",
        at + 1,
        first.get(at).unwrap_or(&end),
        second.get(at).unwrap_or(&end)
    ))
}

fn run_seed(seed: u64, directory: &Path, surroundings: &str) -> Result<Output, ErrorMessage> {
    child::command(&child::RunSource::Seed(seed), &child::RunOptions::default())?
        .args(["--logs", "info"])
        .current_dir(directory)
        .env("HOLDFAST_SIM_SURROUNDINGS", surroundings)
        .output()
        .map_err(|why| format!("cannot start a run: {why}"))
}
