//! The command line of `holdfast-sim`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use clap::{CommandFactory, Parser, ValueEnum};
use tracing::Level;

use crate::runner::campaign::Campaign;
use crate::runner::child::{self, RunOptions, RunSource};
use crate::runner::regressions::{self, StoredRun};
use crate::runner::{ErrorMessage, Totals, coverage, pairs, planted, shrink, swarm};
use crate::{config, draw, faults, one_run};

/// The minimum number of operations per simulated second while faults are injected, averaged over a
/// swarm (a batch of random runs). With fewer operations, the runs test hardly anything.
const OPERATIONS_PER_SECOND_MIN: f64 = 30.0;
/// The maximum fraction of correctness checks that may reach their search limit without a result,
/// in a swarm (a batch of random runs). The usual fraction is 200 times smaller.
const INCONCLUSIVE_CHECK_FRACTION_MAX: f64 = 0.001;
/// The rate of operations is checked only if at least this many seeds were run. In a single run,
/// all clients may be waiting most of the time.
const RUNS_TO_CHECK_OPERATION_RATE_MIN: u64 = 20;

/// Executes the command in the arguments.
pub fn main() -> ExitCode {
    let mut options = Options::parse();
    if let Some(name) = &options.scenario {
        options.configuration = Some(regressions::stored_run_path(name));
    }
    let is_one_run = options.seed.is_some() || options.scenario.is_some();
    let implied = if is_one_run { Action::Run } else { Action::Swarm };
    let outcome = match options.action.unwrap_or(implied) {
        Action::Swarm => run_swarm(&options),
        Action::Run => run(&options),
        Action::Show => show_configuration(&options),
        Action::Shrink => run_shrink(&options),
        Action::Planted => run_planted_bugs(&options),
        Action::Pairs => run_determinism_check(&options),
        Action::Regressions => run_regressions(&options),
        Action::Ledger => show_campaign_totals(&options),
        Action::Help => {
            print!("{}", Options::command().render_long_help());
            Ok(true)
        }
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::from(2)
        }
    }
}

/// The commands. They share one set of options.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Action {
    /// Many seeds, each in its own process. Prints totals, and the marks that no run reached.
    Swarm,
    /// One seed or stored run, with its whole trace.
    Run,
    /// The configuration of a seed, as it would be stored.
    Show,
    /// The smallest run found that still fails.
    Shrink,
    /// Plants each bug in turn, and prints how many seeds it takes to catch it.
    Planted,
    /// Runs each seed twice in different environments, and compares every byte.
    Pairs,
    /// All stored runs. Each must pass.
    Regressions,
    /// The totals of a file that --ledger has written.
    Ledger,
    /// Prints this text.
    Help,
}

/// Runs simulated clusters, and judges them.
#[derive(Debug, Parser)]
#[command(name = "holdfast-sim", args_override_self = true)]
struct Options {
    /// Default: `run` with --seed or --scenario, otherwise `swarm`.
    #[arg(value_enum, value_name = "COMMAND")]
    action: Option<Action>,
    /// The bugs for `planted`, or the file for `ledger`.
    #[arg(value_name = "ARGUMENT")]
    words: Vec<String>,
    /// The seed of one run. A stored run gets other timing and requests under the same faults.
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// A stored run: a file of regressions/, without `.toml`.
    #[arg(long, value_name = "NAME", overrides_with = "configuration")]
    scenario: Option<String>,
    /// A stored run in any file.
    #[arg(long, value_name = "FILE")]
    configuration: Option<PathBuf>,
    /// The level of the messages that `run` prints. Default: warn.
    #[arg(long, value_name = "LEVEL")]
    logs: Option<Level>,
    /// Makes `run` leave out the trace.
    #[arg(long)]
    quiet: bool,
    /// Limits a swarm to the seeds that draw a long life.
    #[arg(long)]
    lives: bool,
    /// The directory for the reports of failed runs.
    #[arg(long, value_name = "DIR")]
    reports: Option<PathBuf>,
    /// The bug to plant in each run.
    #[arg(long, value_name = "BUG")]
    planted: Option<String>,
    /// Makes `planted` choose some bugs by this number.
    #[arg(long, value_name = "NUMBER")]
    pick: Option<u64>,
    /// How long a swarm runs. Default: 1, unless --count is given.
    #[arg(long, value_name = "M")]
    minutes: Option<f64>,
    /// The number of seeds for `swarm` and `pairs`.
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// The first seed for `swarm`, `pairs` and `planted`.
    #[arg(long, value_name = "SEED")]
    first: Option<u64>,
    /// How many runs a swarm executes at a time.
    #[arg(long, value_name = "J")]
    jobs: Option<usize>,
    /// A file that adds up the swarms of one commit.
    #[arg(long, value_name = "FILE")]
    ledger: Option<PathBuf>,
    /// The commit for --ledger.
    #[arg(long, value_name = "ID")]
    commit: Option<String>,
    /// Where `shrink` writes its result. Default: smallest.toml.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

impl Options {
    /// The configuration that the options name. It is read in its own thread, so that a panic while
    /// reading becomes an error message.
    fn load_configuration(&self) -> Result<config::Configuration, ErrorMessage> {
        std::thread::scope(|scope| {
            let reading = scope.spawn(|| self.read_configuration());
            reading
                .join()
                .unwrap_or_else(|_| Err("the configuration cannot be read".to_owned()))
        })
    }

    fn read_configuration(&self) -> Result<config::Configuration, ErrorMessage> {
        let mut configuration = match (&self.configuration, self.seed) {
            (Some(path), seed) => {
                let stored = StoredRun::read(path)?.configuration;
                let seed = seed.unwrap_or(stored.seed);
                config::Configuration { seed, ..stored }
            }
            (None, Some(seed)) => draw::draw(seed),
            (None, None) => {
                return Err("--seed, --scenario or --configuration is missing".to_owned());
            }
        };
        if self.planted.is_some() {
            configuration.planted.clone_from(&self.planted);
        }
        Ok(configuration)
    }
}

fn run(options: &Options) -> Result<bool, ErrorMessage> {
    create_report_dir(options.reports.as_deref())?;
    let configuration = options.load_configuration()?;
    let what = match (&options.configuration, options.seed) {
        (Some(path), None) => RunSource::Stored(path),
        (Some(path), Some(seed)) => RunSource::Varied(path, seed),
        (None, seed) => RunSource::Seed(seed.unwrap_or(configuration.seed)),
    };
    let replay = what.replay_command(configuration.planted.as_deref());
    one_run::main(
        configuration,
        replay,
        options.logs.unwrap_or(Level::WARN),
        options.quiet,
        options.reports.as_deref(),
    )
}

/// Creates the directory for reports before a run needs it.
fn create_report_dir(reports: Option<&Path>) -> Result<(), ErrorMessage> {
    reports.map_or(Ok(()), |directory| {
        std::fs::create_dir_all(directory)
            .map_err(|why| format!("cannot create {}: {why}", directory.display()))
    })
}

fn show_configuration(options: &Options) -> Result<bool, ErrorMessage> {
    let stored = StoredRun {
        story: "Not described yet.".to_owned(),
        configuration: options.load_configuration()?,
    };
    println!(
        "{}",
        toml::to_string_pretty(&stored).map_err(|why| why.to_string())?
    );
    Ok(true)
}

fn run_swarm(options: &Options) -> Result<bool, ErrorMessage> {
    let ledger = match (&options.ledger, &options.commit) {
        (Some(path), Some(commit)) => Some((path, Campaign::open(path, commit, options.first.unwrap_or(1))?)),
        (Some(_), None) => return Err("a ledger belongs to one commit; pass it with --commit".to_owned()),
        (None, _) => None,
    };
    create_report_dir(options.reports.as_deref())?;
    let defaults = swarm::SwarmPlan::default();
    let first = ledger.as_ref().map(|(_, ledger)| ledger.next_seed);
    let plan = swarm::SwarmPlan {
        first: first.or(options.first).unwrap_or(1),
        done: ledger
            .as_ref()
            .map_or_else(Default::default, |(_, ledger)| ledger.done.clone()),
        lives_only: options.lives,
        count: options.count,
        time: match (options.minutes, options.count) {
            (Some(minutes), _) => Some(Duration::from_secs_f64(minutes * 60.0)),
            (None, Some(_)) => None,
            (None, None) => Some(Duration::from_secs(60)),
        },
        jobs: options.jobs.unwrap_or(defaults.jobs),
        planted: options.planted.clone(),
        reports: options.reports.clone(),
        ..defaults
    };
    let swarm = swarm::run_and_save(&plan, |so_far| match &ledger {
        Some((path, ledger)) => ledger.with_batch_results(so_far).save(path),
        None => Ok(()),
    })?;
    println!("\nseeds {} to {}", plan.first, swarm.next - 1);
    print!("{}", swarm.totals);
    let mut all: Totals = swarm.totals.clone();
    if let Some((path, ledger)) = &ledger {
        let ledger = ledger.with_batch_results(&swarm);
        ledger.save(path)?;
        all = ledger.totals();
        println!("\ntotals of the ledger, {} sessions:", ledger.sittings.len());
        print!("{all}");
    }
    println!();
    for line in coverage::coverage_gaps(&all, &faults::fault_report_labels())? {
        println!("{line}");
    }
    for run in &swarm.failures {
        swarm::print_failure(run);
    }
    // Do not check the operation rate of runs that restore lost clusters (`--lives`). The rate is
    // measured in the phase in which clients work under faults, and those runs have no such phase.
    let too_few = !options.lives && swarm.totals.operations_per_second() < OPERATIONS_PER_SECOND_MIN;
    let busy = !(too_few && swarm.totals.runs >= RUNS_TO_CHECK_OPERATION_RATE_MIN);
    if !busy {
        println!(
            "FAILED: clients began fewer than {OPERATIONS_PER_SECOND_MIN} operations per simulated second"
        );
    }
    let decided = swarm.totals.inconclusive_check_fraction() <= INCONCLUSIVE_CHECK_FRACTION_MAX;
    if !decided {
        println!(
            "FAILED: the judges left more than {} % of their questions undecided",
            INCONCLUSIVE_CHECK_FRACTION_MAX * 100.0
        );
    }
    Ok(swarm.failures.is_empty() && busy && decided)
}

fn run_shrink(options: &Options) -> Result<bool, ErrorMessage> {
    let out = options
        .out
        .clone()
        .unwrap_or_else(|| Path::new("smallest.toml").to_path_buf());
    shrink::shrink(options.load_configuration()?, &out)?;
    println!("the smallest failing run is in {}", out.display());
    Ok(true)
}

fn run_planted_bugs(options: &Options) -> Result<bool, ErrorMessage> {
    if cfg!(not(feature = "planted")) {
        return Err("this build contains no planted bugs: use `cargo xtask sim --planted`".to_owned());
    }
    let names = options
        .pick
        .map_or_else(|| options.words.clone(), planted::sample_quickly_caught_bugs);
    let catches = planted::detect_bugs(&names, options.first.unwrap_or(1))?;
    println!("\n{}", planted::markdown_table(&catches));
    Ok(catches.iter().all(|catch| catch.seeds.is_some()))
}

fn run_determinism_check(options: &Options) -> Result<bool, ErrorMessage> {
    let first = options.first.unwrap_or(1);
    let count = options.count.unwrap_or(2);
    let seeds: Vec<u64> = (first..first.saturating_add(count)).collect();
    parallel_map(&seeds, |seed| pairs::check_determinism(*seed))?;
    println!("{count} seeds, each run twice, with identical output");
    Ok(true)
}

fn run_regressions(options: &Options) -> Result<bool, ErrorMessage> {
    create_report_dir(options.reports.as_deref())?;
    let how = RunOptions {
        reports: options.reports.as_deref(),
        ..RunOptions::default()
    };
    let passed = parallel_map(&regressions::stored_run_paths()?, |path| {
        let summary = child::run(&RunSource::Stored(path), &how)?;
        println!(
            "{}: {summary}",
            regressions::stored_run_name(path).unwrap_or_default()
        );
        if !summary.violations.is_empty() {
            swarm::print_failure(&summary);
        }
        Ok(summary.violations.is_empty())
    })?;
    Ok(passed.into_iter().all(|passed| passed))
}

/// Calls `run` for each item, on one thread per core. The results are in no particular order.
fn parallel_map<I: Sync, T: Send>(
    items: &[I],
    run: impl Fn(&I) -> Result<T, ErrorMessage> + Sync,
) -> Result<Vec<T>, ErrorMessage> {
    let next = AtomicUsize::new(0);
    let work = || -> Vec<_> {
        let taken = std::iter::from_fn(|| items.get(next.fetch_add(1, Ordering::Relaxed)));
        taken.map(&run).collect()
    };
    std::thread::scope(|scope| {
        let cores = swarm::SwarmPlan::default().jobs;
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        let panicked = |_| vec![Err("a thread has panicked".to_owned())];
        let results = threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap_or_else(panicked));
        results.collect()
    })
}

fn show_campaign_totals(options: &Options) -> Result<bool, ErrorMessage> {
    let path = options
        .words
        .first()
        .ok_or_else(|| "the path of the ledger is missing".to_owned())?;
    let text = std::fs::read_to_string(path).map_err(|why| format!("cannot read {path}: {why}"))?;
    let ledger: Campaign =
        serde_json::from_str(&text).map_err(|why| format!("{path} is not a ledger: {why}"))?;
    let totals = ledger.totals();
    println!("commit {}, {} sessions", ledger.commit, ledger.sittings.len());
    print!("{totals}");
    for line in coverage::coverage_gaps(&totals, &faults::fault_report_labels())? {
        println!("{line}");
    }
    Ok(true)
}
