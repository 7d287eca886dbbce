//! `cargo xtask test`: runs all checks of CI, ordered so that common mistakes are found early.
//!
//! `cargo xtask test upgrade` builds the earlier releases, so it runs only when it is named.
//!
//! The command stops at the first step that fails. The last line, `N passed, N failed, N skipped`,
//! adds up the results of all test runners. A test that cannot run on this machine, for example
//! without Python or user namespaces, writes the reason to the file named by `HOLDFAST_TEST_SKIPS`.
//! It is then listed and counted as skipped rather than passed.

mod background;
mod circles;
mod columns;
mod links;
mod modules;
mod releases;
mod tally;
mod tour;

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::{Failure, clients, pages, prerequisites, sim, workspace};
use background::Background;
use tally::Tally;

/// The steps in order, each with its name on the command line and a description.
const STEPS: [(&str, &str); 13] = [
    (
        "fmt",
        "formatting, files that are never compiled, and circles of imports",
    ),
    ("pages", "links between pages, and pages made from the code"),
    ("clippy", "lints, warnings denied"),
    ("deny", "licences, bans, sources"),
    ("unit", "unit, property and contract tests"),
    ("sim", "the simulated cluster"),
    (
        "seeds",
        "simulated clusters: stored runs, repeated runs, seeds derived from the commit, planted bugs",
    ),
    (
        "clients",
        "the client libraries and integrations: linters, type checkers and tests",
    ),
    ("e2e", "end-to-end tests with real processes"),
    ("upgrade", "an upgrade from each release, and the way back"),
    ("tour", "the commands of the README and the pages in docs/"),
    ("doc-tests", "examples in the documentation"),
    ("docs", "documentation, warnings denied"),
];

/// The steps that run only when they are named, because they take long.
const ONLY_BY_NAME: [&str; 1] = ["upgrade"];

/// The packages with tests that exist only in the simulation. In each package, these tests are a
/// separate program called `simulated`.
const SIMULATED_PACKAGES: [&str; 3] = ["holdfast-sim", "holdfast-rpc", "holdfast-consensus"];

/// Selects the end-to-end tests. `--workspace` makes cargo choose the same features as for the unit
/// tests. With `--package holdfast-tests`, it would compile most dependencies again with other
/// features.
const STORIES: [&str; 3] = ["--workspace", "--test", "stories"];

/// The steps that run in the background if none is named, and the step with which they begin.
/// Beside the tests before it, which keep the cores busy, they would exceed their time limits.
const IN_THE_BACKGROUND: [&str; 2] = ["sim", "seeds"];
const BACKGROUND_BEGINS: &str = "tour";

/// The result of a step.
enum StepEnd {
    Passed,
    Skipped(String),
    Failed(String),
}

/// Runs the command.
pub(crate) fn run(args: &[String]) -> Result<(), Failure> {
    if let Some(unknown) = args.iter().find(|arg| STEPS.iter().all(|(name, _)| name != arg)) {
        let names: Vec<&str> = STEPS.iter().map(|(name, _)| *name).collect();
        return Err(format!(
            "unknown step `{unknown}`; the steps are {}",
            names.join(", ")
        ));
    }
    prerequisites::ensure()?;
    let target = workspace::target_dir()?;
    fs::create_dir_all(&target).map_err(|why| format!("cannot create {}: {why}", target.display()))?;
    let skips = target.join(format!("holdfast-test-skips-{}.txt", std::process::id()));
    fs::write(&skips, "").map_err(|why| format!("cannot write {}: {why}", skips.display()))?;

    let began = Instant::now();
    let mut results = Results::default();
    let mut background = None;
    for (name, what) in STEPS.into_iter().filter(|(name, _)| is_wanted(name, args)) {
        if args.is_empty() && name == BACKGROUND_BEGINS {
            background = Some(Background::start(&IN_THE_BACKGROUND)?);
        }
        results.run(name, what, |tally| step(name, &skips, tally))?;
        if results.failure.is_some() {
            background = None;
            break;
        }
    }
    if let Some(background) = background {
        results.run("background", "the rest of its steps, and their output", |tally| {
            Ok(match background.finish(tally)? {
                true => StepEnd::Passed,
                false => StepEnd::Failed("one of its steps failed".to_owned()),
            })
        })?;
    }
    close(&skips, results.tally, &results.timings, began.elapsed());
    results.failure.map_or(Ok(()), Err)
}

/// The results of the steps so far.
#[derive(Default)]
struct Results {
    tally: Tally,
    /// The name of each step, how long it took, and how it ended.
    timings: Vec<(&'static str, Duration, String)>,
    failure: Option<Failure>,
}

impl Results {
    /// Runs a step, and adds its result.
    fn run(
        &mut self,
        name: &'static str,
        what: &str,
        step: impl FnOnce(&mut Tally) -> Result<StepEnd, Failure>,
    ) -> Result<(), Failure> {
        println!("\n==> {name}: {what}");
        let (began, failed_before) = (Instant::now(), self.tally.failed);
        let word = match step(&mut self.tally)? {
            StepEnd::Passed => "ok".to_owned(),
            StepEnd::Skipped(why) => {
                println!("skipped: {why}");
                self.tally.skipped += 1;
                format!("skipped: {why}")
            }
            StepEnd::Failed(why) => {
                // If the step counted no failed test, it runs none or ended early. Then count the
                // step itself.
                if self.tally.failed == failed_before {
                    self.tally.failed += 1;
                }
                self.failure = Some(format!("{name}: {why}"));
                "FAILED".to_owned()
            }
        };
        self.timings.push((name, began.elapsed(), word));
        Ok(())
    }
}

/// Whether this process runs this step. `args` are the steps on the command line.
fn is_wanted(name: &str, args: &[String]) -> bool {
    if args.is_empty() {
        !ONLY_BY_NAME.contains(&name) && !IN_THE_BACKGROUND.contains(&name)
    } else {
        args.iter().any(|arg| arg == name)
    }
}

/// Prints the duration of each step, the skipped tests and the last line.
fn close(skips: &Path, mut tally: Tally, timings: &[(&str, Duration, String)], total: Duration) {
    println!("\n==> summary");
    for (name, took, word) in timings {
        println!("{name:>10} {:>8.1} s  {word}", took.as_secs_f64());
    }
    println!("{:>10} {:>8.1} s", "total", total.as_secs_f64());
    for line in fs::read_to_string(skips).unwrap_or_default().lines() {
        println!("skipped: {line}");
        // The test runner counted the skipped test as passed.
        tally.passed = tally.passed.saturating_sub(1);
        tally.skipped += 1;
    }
    let _ = fs::remove_file(skips);
    println!("{tally}");
}

fn step(name: &str, skips: &Path, tally: &mut Tally) -> Result<StepEnd, Failure> {
    let mut command = match name {
        "fmt" => {
            if let Err(why) = columns::check()
                .and_then(|()| modules::check())
                .and_then(|()| circles::check())
            {
                return Ok(StepEnd::Failed(why));
            }
            cargo(&["fmt", "--all", "--check"])
        }
        "pages" => {
            return Ok(match links::check().and_then(|()| pages::check()) {
                Ok(()) => StepEnd::Passed,
                Err(why) => StepEnd::Failed(why),
            });
        }
        "clippy" => cargo(&["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"]),
        "deny" => {
            if !workspace::installed("cargo-deny") {
                return Ok(StepEnd::Skipped(
                    "cargo-deny is not installed (cargo install cargo-deny)".to_owned(),
                ));
            }
            // Advisories are checked by a separate command, because they need a database from the
            // network.
            cargo(&["deny", "--workspace", "check", "bans", "licenses", "sources"])
        }
        "unit" => unit_tests(),
        "doc-tests" => cargo(&["test", "--workspace", "--doc"]),
        "sim" => simulated_tests()?,
        "seeds" => {
            return Ok(match sim::continuous_integration() {
                Ok(parts) => {
                    tally.passed += parts;
                    StepEnd::Passed
                }
                Err(why) => StepEnd::Failed(why),
            });
        }
        "clients" => return check_clients(tally),
        "e2e" => end_to_end_tests()?,
        "upgrade" => return test_upgrades(tally),
        "tour" => return take_tour(tally),
        "docs" => {
            let mut command = cargo(&["doc", "--workspace", "--no-deps"]);
            // Documentation of modules may link to private items, for readers of the source.
            let flags = "-D warnings -A rustdoc::private_intra_doc_links";
            command.env("RUSTDOCFLAGS", flags);
            command
        }
        _ => return Ok(StepEnd::Failed("unknown step".to_owned())),
    };
    stream(command.env("HOLDFAST_TEST_SKIPS", skips), tally)
}

fn cargo(args: &[&str]) -> Command {
    let mut command = workspace::cargo();
    command.args(args);
    command
}

fn has_nextest() -> bool {
    workspace::installed("cargo-nextest")
}

fn unit_tests() -> Command {
    let mut command = if has_nextest() {
        cargo(&["nextest", "run", "--no-tests", "pass"])
    } else {
        cargo(&["test"])
    };
    // Without `--tests`, cargo also builds the examples.
    command.args(["--tests", "--workspace", "--exclude", "holdfast-tests"]);
    command.arg("--no-fail-fast");
    command
}

fn simulated_tests() -> Result<Command, Failure> {
    let mut command = sim::cargo()?;
    // Two simulations must not run in one process at the same time. nextest starts a process for
    // each test. `cargo test` does not, so it gets `--test-threads=1`.
    let nextest = has_nextest();
    command.args(if nextest {
        ["nextest", "run"].as_slice()
    } else {
        ["test"].as_slice()
    });
    for package in SIMULATED_PACKAGES {
        command.args(["--package", package]);
    }
    command.args(sim::FEATURES).args(["--test", "simulated"]);
    if !nextest {
        command.args(["--", "--test-threads=1"]);
    }
    Ok(command)
}

fn end_to_end_tests() -> Result<Command, Failure> {
    let nextest = has_nextest();
    let mut command = cargo(if nextest { &["nextest", "run"] } else { &["test"] });
    command.args(STORIES).arg("--no-fail-fast");
    if !nextest {
        command.args(["--", "--test-threads=1"]);
    }
    command.env("HOLDFAST_BIN", workspace::build_holdfast()?);
    Ok(command)
}

/// Runs the checks of each language in `clients/`.
fn check_clients(tally: &mut Tally) -> Result<StepEnd, Failure> {
    let holdfast = match std::env::var_os("HOLDFAST_BIN") {
        Some(given) => given.into(),
        None => workspace::build_holdfast()?,
    };
    let home = workspace::target_dir()?.join("clients");
    for language in &clients::LANGUAGES {
        if let Some(why) = language.missing() {
            println!("skipped: {why}");
            tally.skipped += 1;
            continue;
        }
        let (reports, began) = (home.join("reports"), Instant::now());
        let _ = fs::remove_dir_all(&reports);
        let failed = |why| format!("cannot use {}: {why}", reports.display());
        fs::create_dir_all(&reports).map_err(failed)?;
        let mut command = language.command(language.check, &reports);
        command.env("CACHE", home.join(language.name));
        let end = stream(command.env("HOLDFAST_BIN", &holdfast), tally)?;
        for report in fs::read_dir(&reports).map_err(failed)? {
            tally.read_junit(&fs::read_to_string(report.map_err(failed)?.path()).map_err(failed)?);
        }
        if let StepEnd::Failed(why) = end {
            return Ok(StepEnd::Failed(format!("{}: {why}", language.name)));
        }
        println!("{}: ok after {:.0?}", language.name, began.elapsed());
    }
    Ok(StepEnd::Passed)
}

/// Runs the stories that need the program of an earlier release, once for each release.
fn test_upgrades(tally: &mut Tally) -> Result<StepEnd, Failure> {
    let holdfast = workspace::build_holdfast()?;
    for release in releases::RELEASES {
        let version = release.version;
        let Some(program) = release.program()? else {
            return Ok(StepEnd::Skipped(format!(
                "the history of this clone lacks release {version} (git fetch --unshallow)"
            )));
        };
        println!("Upgrading from release {version}.");
        let mut command = cargo(&["test"]);
        command
            .args(STORIES)
            .args(["--", "--ignored"])
            .args(release.stories)
            .env("HOLDFAST_BIN", &holdfast)
            .env("HOLDFAST_PREVIOUS_RELEASE", program);
        if let StepEnd::Failed(why) = stream(&mut command, tally)? {
            return Ok(StepEnd::Failed(format!("from release {version}: {why}")));
        }
    }
    Ok(StepEnd::Passed)
}

/// Runs the commands of the README and the pages in `docs/`.
fn take_tour(tally: &mut Tally) -> Result<StepEnd, Failure> {
    if let Some(why) = tour::reason_to_skip() {
        return Ok(StepEnd::Skipped(why));
    }
    let end = stream(&mut tour::command(&tour::script()?), tally);
    tour::clean_up();
    tally.passed += u64::from(matches!(end, Ok(StepEnd::Passed)));
    end
}

/// Runs `command`, prints its output, and adds up the test results in it.
fn stream(command: &mut Command, tally: &mut Tally) -> Result<StepEnd, Failure> {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|why| format!("cannot start the command: {why}"))?;
    let (lines, received) = mpsc::channel();
    let out = child.stdout.take().map(|pipe| read_lines(pipe, lines.clone()));
    let err = child.stderr.take().map(|pipe| read_lines(pipe, lines));
    for line in received {
        let mut stdout = std::io::stdout().lock();
        let _ = stdout.write_all(&line).and_then(|()| stdout.flush());
        tally.read(&String::from_utf8_lossy(&line));
    }
    for reader in [out, err].into_iter().flatten() {
        let _ = reader.join();
    }
    let status = child
        .wait()
        .map_err(|why| format!("cannot wait for the command: {why}"))?;
    Ok(if status.success() {
        StepEnd::Passed
    } else {
        StepEnd::Failed(format!("the command ended with {status}"))
    })
}

fn read_lines(pipe: impl Read + Send + 'static, lines: mpsc::Sender<Vec<u8>>) -> std::thread::JoinHandle<()> {
    std::thread::spawn(move || {
        let mut reader = BufReader::new(pipe);
        let mut line = Vec::new();
        while reader.read_until(b'\n', &mut line).is_ok_and(|read| read > 0) {
            if lines.send(std::mem::take(&mut line)).is_err() {
                return;
            }
        }
    })
}
