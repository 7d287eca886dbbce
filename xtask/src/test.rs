//! `cargo xtask test`: runs all checks of CI, ordered so that common mistakes are found early.
//!
//! It first installs the programs that the tests need. A few steps run only when they are named.
//!
//! The command stops at the first step that fails. The last line, `N passed, N failed, N skipped`,
//! adds up the results of all test runners. A test that cannot run on this machine, for example
//! without Python or user namespaces, writes the reason to the file named by `HOLDFAST_TEST_SKIPS`.
//! It is then listed and counted as skipped rather than passed. If the variable `CI` is set, its
//! step fails.

mod background;
mod circles;
mod columns;
mod ignored;
mod links;
mod modules;
mod releases;
mod tally;
pub(crate) mod tools;
mod tour;

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::{Failure, clients, package, pages, prerequisites, rocksdb, sim, version, workspace};
use background::Background;
use tally::Tally;

/// The steps in order, each with its name on the command line and a description.
const STEPS: [(&str, &str); 19] = [
    (
        "fmt",
        "formatting, files that are never compiled, ignored tests, circles of imports, and the version",
    ),
    ("pages", "links between pages, and pages made from the code"),
    ("scripts", "lints of the shell scripts and of the workflows"),
    ("clippy", "lints, warnings denied"),
    ("deny", "licences, bans, sources"),
    ("advisories", "known vulnerabilities of dependencies"),
    ("unit", "unit, property and contract tests"),
    ("sim-build", "the build of the simulation"),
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
    (
        "porcupine",
        "linearizability of real processes under kills and freezes",
    ),
    ("upgrade", "an upgrade from each release, and the way back"),
    (
        "image",
        "the container image, as its user and with a read-only root",
    ),
    ("pods", "the Helm chart on real kubelets"),
    ("tour", "the commands of the README and the pages in docs/"),
    ("doc-tests", "examples in the documentation"),
    ("docs", "documentation, warnings denied"),
];

/// The steps that run only when they are named, because they need the internet, old builds or a
/// container engine.
const ONLY_BY_NAME: [&str; 4] = ["advisories", "upgrade", "image", "pods"];

/// The steps that compile nothing, and so need no RocksDB.
const WITHOUT_BUILD: [&str; 4] = ["fmt", "scripts", "deny", "advisories"];

/// The packages with tests that exist only in the simulation. In each package, these tests are a
/// separate program called `simulated`.
const SIMULATED_PACKAGES: [&str; 3] = ["holdfast-sim", "holdfast-rpc", "holdfast-consensus"];

/// Selects the end-to-end tests. `--workspace` makes cargo choose the same features as for the unit
/// tests. With `--package holdfast-tests`, it would compile most dependencies again with other
/// features.
const STORIES: [&str; 3] = ["--workspace", "--test", "stories"];

/// What runs in the background if no step is named: the step with which it begins, its own steps,
/// and its niceness. The build and the seeds take only the CPU time that the other steps leave.
/// The step `sim` would then exceed its time limits, so it begins once the cores are free.
const IN_THE_BACKGROUND: [(&str, &[&str], u8); 2] =
    [("pages", &["sim-build", "seeds"], 19), ("tour", &["sim"], 5)];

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
    tools::enter_path()?;
    let is_strict = std::env::var("CI").is_ok_and(|value| !["", "0", "false"].contains(&value.as_str()));
    let steps: Vec<_> = STEPS
        .into_iter()
        .filter(|(name, _)| is_wanted(name, args))
        .collect();
    set_up(
        &steps.iter().map(|(name, _)| *name).collect::<Vec<_>>(),
        is_strict,
    )?;
    let target = workspace::target_dir()?;
    fs::create_dir_all(&target).map_err(|why| format!("cannot create {}: {why}", target.display()))?;
    let skips = target.join(format!("holdfast-test-skips-{}.txt", std::process::id()));
    fs::write(&skips, "").map_err(|why| format!("cannot write {}: {why}", skips.display()))?;

    let began = Instant::now();
    let mut results = Results {
        is_strict,
        ..Results::default()
    };
    let mut backgrounds = Vec::new();
    for (name, what) in steps {
        for (begins, steps, niceness) in IN_THE_BACKGROUND {
            if args.is_empty() && name == begins {
                backgrounds.push(Background::start(steps, niceness)?);
            }
        }
        results.run(name, what, |tally| {
            let end = step(name, &skips, tally)?;
            take_skips(&skips, tally)?;
            Ok(end)
        })?;
        if results.failure.is_some() {
            backgrounds.clear();
            break;
        }
    }
    for background in backgrounds {
        results.run("background", "the rest of its steps, and their output", |tally| {
            Ok(match background.finish(tally)? {
                true => StepEnd::Passed,
                false => StepEnd::Failed("one of its steps failed".to_owned()),
            })
        })?;
    }
    let _ = fs::remove_file(skips);
    close(&results.tally, &results.timings, began.elapsed());
    results.failure.map_or(Ok(()), Err)
}

/// Installs what these steps need. The downloads go on while RocksDB is compiled.
fn set_up(steps: &[&str], is_strict: bool) -> Result<(), Failure> {
    let builds = steps.iter().any(|step| !WITHOUT_BUILD.contains(step));
    if builds {
        prerequisites::ensure_compilers()?;
    }
    std::thread::scope(|scope| {
        let compiling = scope.spawn(|| if builds { rocksdb::ensure() } else { Ok(()) });
        let installed = tools::install(steps);
        compiling.join().map_err(|_| "the build of RocksDB panicked")??;
        match installed {
            Err(why) if !is_strict => println!("Some tests will be skipped:\n{why}"),
            other => other?,
        }
        Ok(())
    })
}

/// Moves the skips that tests have reported in `file` to `tally`.
fn take_skips(file: &Path, tally: &mut Tally) -> Result<(), Failure> {
    let failed = |why| format!("cannot use {}: {why}", file.display());
    for line in fs::read_to_string(file).map_err(failed)?.lines() {
        // The test runner counted the skipped test as passed.
        tally.passed = tally.passed.saturating_sub(1);
        tally.skip(line);
    }
    fs::write(file, "").map_err(failed)
}

/// The results of the steps so far.
#[derive(Default)]
struct Results {
    /// Whether a step fails if a part of it could not run.
    is_strict: bool,
    tally: Tally,
    /// The name of each step, how long it took, and how it ended.
    timings: Vec<(&'static str, Duration, &'static str)>,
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
        let mut end = step(&mut self.tally)?;
        if let StepEnd::Skipped(why) = &end {
            self.tally.skip(&format!("{name}: {why}"));
        }
        if self.is_strict && !self.tally.not_run.is_empty() && !matches!(end, StepEnd::Failed(_)) {
            end = StepEnd::Failed(format!("CI allows no skip:\n{}", self.tally.not_run.join("\n")));
        }
        let word = match end {
            StepEnd::Passed => "ok",
            StepEnd::Skipped(_) => "skipped",
            StepEnd::Failed(why) => {
                // If the step counted no failed test, it runs none or ended early. Then count the
                // step itself.
                if self.tally.failed == failed_before {
                    self.tally.failed += 1;
                }
                self.failure = Some(format!("{name}: {why}"));
                "FAILED"
            }
        };
        self.timings.push((name, began.elapsed(), word));
        Ok(())
    }
}

/// Whether this process runs this step. `args` are the steps on the command line.
fn is_wanted(name: &str, args: &[String]) -> bool {
    if args.is_empty() {
        !ONLY_BY_NAME.contains(&name)
            && !IN_THE_BACKGROUND
                .iter()
                .any(|(_, steps, _)| steps.contains(&name))
    } else {
        args.iter().any(|arg| arg == name)
    }
}

/// Prints the duration of each step, the skipped tests and the last line.
fn close(tally: &Tally, timings: &[(&str, Duration, &str)], total: Duration) {
    println!("\n==> summary");
    for (name, took, word) in timings {
        println!("{name:>10} {:>8.1} s  {word}", took.as_secs_f64());
    }
    println!("{:>10} {:>8.1} s", "total", total.as_secs_f64());
    for line in &tally.not_run {
        println!("skipped: {line}");
    }
    println!("{tally}");
}

fn step(name: &str, skips: &Path, tally: &mut Tally) -> Result<StepEnd, Failure> {
    let mut command = match name {
        "fmt" => {
            if let Err(why) = columns::check()
                .and_then(|()| modules::check())
                .and_then(|()| ignored::check())
                .and_then(|()| circles::check())
                .and_then(|()| version::check())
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
        "deny" | "advisories" if !workspace::installed("cargo-deny") => {
            return Ok(StepEnd::Skipped(
                "cargo-deny is not installed (cargo install cargo-deny)".to_owned(),
            ));
        }
        "deny" => cargo(&["deny", "--workspace", "check", "bans", "licenses", "sources"]),
        "advisories" => cargo(&["deny", "--workspace", "check", "advisories"]),
        "unit" => unit_tests(),
        "doc-tests" => cargo(&["test", "--workspace", "--doc"]),
        "sim-build" => simulated(&["build", "--bins"])?,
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
        "porcupine" if !workspace::installed("go") => {
            return Ok(StepEnd::Skipped("tests/porcupine needs Go 1.26".to_owned()));
        }
        "porcupine" => porcupine_tests()?,
        "upgrade" => return test_upgrades(tally),
        "image" => image_test()?,
        "scripts" => return check_scripts(tally),
        "pods" => return test_pods(tally),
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

/// Cargo with these arguments, for the tests that exist only in the simulation.
fn simulated(args: &[&str]) -> Result<Command, Failure> {
    let mut command = sim::cargo()?;
    command.args(args);
    for package in SIMULATED_PACKAGES {
        command.args(["--package", package]);
    }
    command.args(sim::FEATURES).args(["--test", "simulated"]);
    Ok(command)
}

fn simulated_tests() -> Result<Command, Failure> {
    // Two simulations must not run in one process at the same time. nextest starts a process for
    // each test. `cargo test` does not, so it gets `--test-threads=1`.
    if has_nextest() {
        return simulated(&["nextest", "run"]);
    }
    let mut command = simulated(&["test"])?;
    command.args(["--", "--test-threads=1"]);
    Ok(command)
}

/// Makes the Debian package, and returns the command that tests an image with it.
fn image_test() -> Result<Command, Failure> {
    if !prerequisites::is_root() {
        return Err("only root can run the step `image`".to_owned());
    }
    let out = workspace::target_dir()?.join(concat!("image-", env!("CARGO_PKG_VERSION")));
    make_package(&workspace::build_holdfast()?, &out)?;
    let mut command = Command::new(workspace::root().join("tests/stories/package/image.sh"));
    command.arg(out);
    Ok(command)
}

fn make_package(binary: &Path, out: &Path) -> Result<(), Failure> {
    let [binary, out] = [binary, out].map(|path| path.display().to_string());
    package::run(&["--only", "program", "--binary", &binary, "--out", &out].map(str::to_owned))
}

fn check_scripts(tally: &mut Tally) -> Result<StepEnd, Failure> {
    if let Some(tool) = tools::missing(&["scripts"]).first() {
        return Ok(StepEnd::Skipped(format!("{tool} is not installed")));
    }
    let mut command = Command::new("sh");
    command.args([
        "-c",
        "shellcheck tests/pods/*.sh xtask/src/release/*.sh && actionlint",
    ]);
    stream(command.current_dir(workspace::root()), tally)
}

/// Makes the Debian packages of release 0.4.0 and of this one, and runs the chart with them.
fn test_pods(tally: &mut Tally) -> Result<StepEnd, Failure> {
    if !prerequisites::is_root() {
        return Err("only root can run the step `pods`".to_owned());
    }
    let release = releases::RELEASES
        .into_iter()
        .find(|release| release.version == "0.4.0");
    let Some(old) = release.ok_or("release 0.4.0 is unknown")?.program()? else {
        let why = "the history of this clone lacks release 0.4.0 (git fetch --unshallow)";
        return Ok(StepEnd::Skipped(why.to_owned()));
    };
    let out = workspace::target_dir()?.join("pods");
    let _ = fs::remove_dir_all(&out);
    make_package(&old, &out)?;
    make_package(&given_or_built_holdfast()?, &out)?;
    let end = stream(
        Command::new(workspace::root().join("tests/pods/run.sh")).arg(out),
        tally,
    )?;
    tally.passed += u64::from(matches!(end, StepEnd::Passed));
    Ok(end)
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

fn given_or_built_holdfast() -> Result<PathBuf, Failure> {
    match std::env::var_os("HOLDFAST_BIN") {
        Some(given) => Ok(given.into()),
        None => workspace::build_holdfast(),
    }
}

/// Lints and runs the Go tests in `tests/porcupine`.
fn porcupine_tests() -> Result<Command, Failure> {
    let script = "gofmt -d . | (! grep .); go vet; go test -v";
    let mut command = Command::new("bash");
    command
        .args(["-euo", "pipefail", "-c", script])
        .current_dir(workspace::root().join("tests/porcupine"))
        .env("HOLDFAST_BIN", given_or_built_holdfast()?);
    Ok(command)
}

/// Runs the checks of each language in `clients/`.
fn check_clients(tally: &mut Tally) -> Result<StepEnd, Failure> {
    let holdfast = given_or_built_holdfast()?;
    let home = workspace::target_dir()?.join("clients");
    for language in &clients::LANGUAGES {
        if let Some(why) = language.missing() {
            tally.skip(&why);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_workflow_runs_each_step_but_pods() {
        let workflow = workspace::read(".github/workflows/test.yml").unwrap();
        let jobs = workflow
            .lines()
            .filter_map(|line| line.strip_prefix("          - "));
        let mut found: Vec<&str> = jobs.flat_map(|job| job.split(' ')).chain(["pods"]).collect();
        let mut steps = STEPS.map(|(name, _)| name);
        found.sort_unstable();
        steps.sort_unstable();
        assert_eq!(found, steps);
    }

    #[test]
    fn each_kind_of_skip_fails_its_step_only_in_ci() {
        type Step = fn(&mut Tally) -> Result<StepEnd, Failure>;
        let steps: [Step; 3] = [
            |_| Ok(StepEnd::Skipped("no browser".to_owned())),
            |tally| {
                tally.read_junit(r#"<testcase name="no browser"><skipped/></testcase>"#);
                Ok(StepEnd::Passed)
            },
            |tally| {
                let file = std::env::temp_dir().join(format!("holdfast-skips-{}", std::process::id()));
                fs::write(&file, "console: no browser\n").unwrap();
                take_skips(&file, tally)?;
                fs::remove_file(file).unwrap();
                Ok(StepEnd::Passed)
            },
        ];
        for (step, is_strict) in steps.into_iter().flat_map(|step| [(step, false), (step, true)]) {
            let mut results = Results {
                is_strict,
                ..Results::default()
            };
            results.run("e2e", "", step).unwrap();
            assert_eq!(
                (results.tally.skipped, results.tally.failed),
                (1, u64::from(is_strict))
            );
            assert_eq!(
                results.failure.is_some_and(|why| why.contains("no browser")),
                is_strict
            );
        }
    }
}
