//! The steps that run what is not written in Rust: libraries, integrations and Porcupine.

use std::fs;
use std::process::Command;
use std::time::Instant;

use super::runner::{Runner, Stop};
use crate::clients::{LANGUAGES, Language};
use crate::workspace;

pub(super) fn short(runner: &mut Runner) -> Result<(), Stop> {
    check_each(runner, |language| language.short)
}

pub(super) fn all(runner: &mut Runner) -> Result<(), Stop> {
    check_each(runner, |_| &[])
}

/// Runs the checks of each language in `clients/`, with the tests that `chosen` names.
fn check_each(runner: &mut Runner, chosen: fn(&Language) -> &[&str]) -> Result<(), Stop> {
    let holdfast = workspace::given_or_built_holdfast()?;
    let home = workspace::target_dir()?.join("clients");
    for language in &LANGUAGES {
        if let Some(why) = language.missing() {
            runner.tally.skip(&why);
            continue;
        }
        let (reports, began) = (home.join("reports"), Instant::now());
        let _ = fs::remove_dir_all(&reports);
        let failed = |why| format!("cannot use {}: {why}", reports.display());
        fs::create_dir_all(&reports).map_err(failed)?;
        let mut command = language.command(language.check, &reports);
        command
            .args(chosen(language))
            .env("CACHE", home.join(language.name));
        let end = runner.run(command.env("HOLDFAST_BIN", &holdfast));
        for report in fs::read_dir(&reports).map_err(failed)? {
            let report = fs::read_to_string(report.map_err(failed)?.path()).map_err(failed)?;
            runner.tally.read_junit(&report);
            runner.slowest.read_junit(&report);
        }
        end.map_err(|why| format!("{}: {why}", language.name))?;
        println!("{}: ok after {:.0?}", language.name, began.elapsed());
    }
    Ok(())
}

/// Lints and runs the Go tests in `tests/porcupine`.
pub(super) fn porcupine(runner: &mut Runner) -> Result<(), Stop> {
    let script = "gofmt -d . | (! grep .); go vet; go test -v";
    let mut command = Command::new("bash");
    command
        .args(["-euo", "pipefail", "-c", script])
        .current_dir(workspace::root().join("tests/porcupine"))
        .env("HOLDFAST_BIN", workspace::given_or_built_holdfast()?);
    Ok(runner.run(&mut command)?)
}
