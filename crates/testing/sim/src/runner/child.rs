//! Executes one run in its own process.

use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::ErrorMessage;
use crate::judges::Violation;
use crate::stopwatch::Stopwatch;
use crate::summary::Summary;

/// The real time after which a run is considered hung, and reports what it was doing. Normal runs
/// take seconds. Time spent waiting for a CPU core does not count.
pub const RUN_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a hung run may take to write its report.
const HANG_REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// The run to execute.
#[derive(Debug, Clone)]
pub enum RunSource<'a> {
    /// The random configuration that this seed generates.
    Seed(u64),
    /// A stored configuration.
    Stored(&'a Path),
    /// A stored configuration with another seed.
    Varied(&'a Path, u64),
}

impl<'a> RunSource<'a> {
    /// Selects the stored run `scenario` with this seed. Without a scenario, selects the random run
    /// that the seed generates.
    pub fn of_seed(scenario: Option<&'a Path>, seed: u64) -> Self {
        scenario.map_or(RunSource::Seed(seed), |path| RunSource::Varied(path, seed))
    }

    /// The command that replays the run.
    pub fn replay_command(&self, planted: Option<&str>) -> String {
        let mut replay = match self {
            RunSource::Seed(seed) => format!("cargo xtask sim --seed {seed}"),
            RunSource::Varied(path, seed) => {
                format!("{} --seed {seed}", RunSource::Stored(path).replay_command(None))
            }
            RunSource::Stored(path) => match super::regressions::stored_run_name(path) {
                Some(name) => format!("cargo xtask sim --scenario {name}"),
                None => format!("cargo xtask sim --configuration {}", path.display()),
            },
        };
        if let Some(bug) = planted {
            replay.push_str(" --planted ");
            replay.push_str(bug);
        }
        replay
    }
}

/// How to execute a run.
#[derive(Debug, Clone, Default)]
pub struct RunOptions<'a> {
    /// The bug to plant.
    pub planted: Option<&'a str>,
    /// The directory for the report of a failed run.
    pub reports: Option<&'a Path>,
}

/// The command that starts a process for a run.
///
/// # Errors
/// If the path of this program is unknown.
pub fn command(what: &RunSource<'_>, how: &RunOptions<'_>) -> Result<Command, ErrorMessage> {
    let program = std::env::current_exe().map_err(|why| format!("cannot find this program: {why}"))?;
    let mut command = Command::new(program);
    command.arg("run");
    match what {
        RunSource::Seed(seed) => command.args(["--seed", &seed.to_string()]),
        RunSource::Stored(path) => command.arg("--configuration").arg(path),
        RunSource::Varied(path, seed) => command
            .arg("--configuration")
            .arg(path)
            .args(["--seed", &seed.to_string()]),
    };
    if let Some(bug) = how.planted {
        command.args(["--planted", bug]);
    }
    if let Some(directory) = how.reports {
        command.arg("--reports").arg(directory);
    }
    Ok(command)
}

/// Executes a run without showing its output. A process that ends without a summary, or does not
/// end, counts as a violation.
///
/// # Errors
/// If the process cannot be started.
pub fn run(what: &RunSource<'_>, how: &RunOptions<'_>) -> Result<Summary, ErrorMessage> {
    let mut child = command(what, how)?
        .arg("--quiet")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|why| format!("cannot start a run: {why}"))?;
    let out = child.stdout.take().map(read_all);
    let err = child.stderr.take().map(read_all);
    let mut stopwatch = Stopwatch::start(child.id());
    let mut ended = None;
    let mut memory_mib = 0;
    while stopwatch.elapsed_without_cpu_wait() < RUN_TIMEOUT + HANG_REPORT_TIMEOUT && ended.is_none() {
        ended = child
            .try_wait()
            .map_err(|why| format!("cannot wait for a run: {why}"))?;
        if ended.is_none() {
            // The memory use is read during the run, because it is not available after the process
            // has ended.
            memory_mib = peak_memory_mib(&child.id().to_string()).unwrap_or(memory_mib);
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    if ended.is_none() {
        // The process may just have ended by itself. Then there is nothing to kill.
        let _ = child.kill();
        let _ = child.wait();
    }
    let text = |reader: Option<std::thread::JoinHandle<String>>| {
        reader.and_then(|reader| reader.join().ok()).unwrap_or_default()
    };
    let (out, err) = (text(out), text(err));
    let mut summary = Summary::parse_from_output(&out).unwrap_or_else(|| {
        let how_it_ended = ended.map_or_else(
            || {
                format!(
                    "did not end within {} s",
                    (RUN_TIMEOUT + HANG_REPORT_TIMEOUT).as_secs()
                )
            },
            |status| format!("ended with {status} and no result"),
        );
        let last_messages: Vec<&str> = err.lines().rev().take(12).collect();
        let last_messages: Vec<&str> = last_messages.into_iter().rev().collect();
        let seed = match what {
            RunSource::Seed(seed) | RunSource::Varied(_, seed) => *seed,
            RunSource::Stored(_) => 0,
        };
        Summary {
            seed,
            replay: what.replay_command(how.planted),
            violations: vec![Violation::new(
                "process",
                format!(
                    "the run {how_it_ended}; its last messages: {}",
                    last_messages.join(" | ")
                ),
            )],
            ..Summary::default()
        }
    });
    summary.most_memory_mib = memory_mib;
    Ok(summary)
}

/// The peak memory use of a process in MiB, or `None` if the system does not report it.
pub fn peak_memory_mib(process: &str) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib / 1024)
}

fn read_all(mut pipe: impl Read + Send + 'static) -> std::thread::JoinHandle<String> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        // If the pipe breaks, the output read so far is used.
        let _ = pipe.read_to_end(&mut bytes);
        String::from_utf8_lossy(&bytes).into_owned()
    })
}
