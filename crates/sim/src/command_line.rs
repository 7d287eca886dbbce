//! The command line of `holdfast-sim`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tracing::Level;

use crate::runner::campaign::Campaign;
use crate::runner::child::{self, How, What};
use crate::runner::regressions::{self, Stored};
use crate::runner::{Failure, Totals, coverage, pairs, planted, shrink, swarm};
use crate::{config, draw, faults, one_run};

/// The minimum number of operations per simulated second in the safety phases of a swarm. With
/// fewer, the runs test hardly anything.
const OPERATIONS_MIN: f64 = 30.0;
/// The maximum share of the judges' checks that may stay undecided in a swarm. A 200th of that is
/// usual.
const UNDECIDED_MAX: f64 = 0.001;
/// The number of operations is checked only if a swarm has at least this many runs. In a single
/// run, all clients may be waiting most of the time.
const RUNS_MIN: u64 = 20;

const USAGE: &str = "\
holdfast-sim [swarm] [--minutes M] [--count N] [--first SEED] [--lives] [--jobs J] [--reports DIR] [--ledger FILE --commit ID]
                                    many seeds, each in its own process; prints totals, and the marks that no run reached
holdfast-sim run --seed N           one seed, with its whole trace
holdfast-sim run --scenario NAME    a stored run: a file of regressions/, without `.toml`
holdfast-sim run --configuration FILE
                                    a stored run; with --seed, other timing and requests under the same faults
             [--logs LEVEL] [--quiet] [--reports DIR] [--planted BUG]
holdfast-sim show --seed N          the configuration of a seed, as it would be stored
holdfast-sim shrink --seed N|--configuration FILE [--planted BUG] --out FILE
                                    the smallest run found that still fails
holdfast-sim planted [BUG ...|--pick NUMBER] [--first SEED]
                                    plant each bug in turn, and print how many seeds it takes to catch it
holdfast-sim pairs --first SEED --count N
                                    run each seed twice in different environments and compare every byte
holdfast-sim regressions [--reports DIR]
                                    all stored runs; each must pass
holdfast-sim ledger FILE            the totals of a ledger";

/// Executes the command in the arguments.
pub fn main() -> ExitCode {
    let mut args: Vec<String> = std::env::args().skip(1).collect();
    let command = match args.first() {
        Some(first) if !first.starts_with("--") => args.remove(0),
        _ if args.iter().any(|arg| arg == "--seed" || arg == "--scenario") => "run".to_owned(),
        _ => "swarm".to_owned(),
    };
    let outcome = Options::parse(args).and_then(|options| match command.as_str() {
        "run" => run(&options),
        "show" => show(&options),
        "swarm" => run_swarm(&options),
        "shrink" => run_shrink(&options),
        "planted" => run_planted(&options),
        "pairs" => run_pairs(&options),
        "regressions" => run_regressions(&options),
        "ledger" => show_ledger(&options),
        "help" => {
            println!("{USAGE}");
            Ok(true)
        }
        other => Err(format!("unknown command `{other}`\n{USAGE}")),
    });
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::from(2)
        }
    }
}

#[derive(Debug, Default)]
struct Options {
    words: Vec<String>,
    seed: Option<u64>,
    configuration: Option<PathBuf>,
    logs: Option<Level>,
    quiet: bool,
    lives: bool,
    reports: Option<PathBuf>,
    planted: Option<String>,
    pick: Option<u64>,
    minutes: Option<f64>,
    count: Option<u64>,
    first: Option<u64>,
    jobs: Option<usize>,
    ledger: Option<PathBuf>,
    commit: Option<String>,
    out: Option<PathBuf>,
}

impl Options {
    fn parse(args: Vec<String>) -> Result<Self, Failure> {
        let mut options = Options::default();
        let mut args = args.into_iter();
        while let Some(arg) = args.next() {
            if arg == "--quiet" {
                options.quiet = true;
                continue;
            }
            if arg == "--lives" {
                options.lives = true;
                continue;
            }
            if !arg.starts_with("--") {
                options.words.push(arg);
                continue;
            }
            let value = args
                .next()
                .ok_or_else(|| format!("{arg} needs a value\n{USAGE}"))?;
            let bad = || format!("{value} is not a valid value for {arg}\n{USAGE}");
            match arg.as_str() {
                "--seed" => options.seed = Some(value.parse().map_err(|_| bad())?),
                "--scenario" => options.configuration = Some(regressions::named(&value)),
                "--configuration" => options.configuration = Some(value.into()),
                "--logs" => options.logs = Some(value.parse().map_err(|_| bad())?),
                "--reports" => options.reports = Some(value.into()),
                "--planted" => options.planted = Some(value),
                "--pick" => options.pick = Some(value.parse().map_err(|_| bad())?),
                "--minutes" => options.minutes = Some(value.parse().map_err(|_| bad())?),
                "--count" => options.count = Some(value.parse().map_err(|_| bad())?),
                "--first" => options.first = Some(value.parse().map_err(|_| bad())?),
                "--jobs" => options.jobs = Some(value.parse().map_err(|_| bad())?),
                "--ledger" => options.ledger = Some(value.into()),
                "--commit" => options.commit = Some(value),
                "--out" => options.out = Some(value.into()),
                other => return Err(format!("unknown option {other}\n{USAGE}")),
            }
        }
        Ok(options)
    }

    /// The configuration that the options name. It is read in its own thread, so that a panic while
    /// reading becomes an error message.
    fn stored(&self) -> Result<config::Configuration, Failure> {
        std::thread::scope(|scope| {
            let reading = scope.spawn(|| self.read());
            reading
                .join()
                .unwrap_or_else(|_| Err("the configuration cannot be read".to_owned()))
        })
    }

    fn read(&self) -> Result<config::Configuration, Failure> {
        let mut configuration = match (&self.configuration, self.seed) {
            (Some(path), seed) => {
                let stored = Stored::read(path)?.configuration;
                let seed = seed.unwrap_or(stored.seed);
                config::Configuration { seed, ..stored }
            }
            (None, Some(seed)) => draw::draw(seed),
            (None, None) => {
                return Err(format!(
                    "--seed, --scenario or --configuration is missing\n{USAGE}"
                ));
            }
        };
        if self.planted.is_some() {
            configuration.planted.clone_from(&self.planted);
        }
        Ok(configuration)
    }
}

fn run(options: &Options) -> Result<bool, Failure> {
    create(options.reports.as_deref())?;
    let configuration = options.stored()?;
    let what = match (&options.configuration, options.seed) {
        (Some(path), None) => What::Stored(path),
        (Some(path), Some(seed)) => What::Varied(path, seed),
        (None, seed) => What::Seed(seed.unwrap_or(configuration.seed)),
    };
    let replay = what.replay(configuration.planted.as_deref());
    one_run::main(
        configuration,
        replay,
        options.logs.unwrap_or(Level::WARN),
        options.quiet,
        options.reports.as_deref(),
    )
}

/// Creates the directory for reports before a run needs it.
fn create(reports: Option<&Path>) -> Result<(), Failure> {
    reports.map_or(Ok(()), |directory| {
        std::fs::create_dir_all(directory)
            .map_err(|why| format!("cannot create {}: {why}", directory.display()))
    })
}

fn show(options: &Options) -> Result<bool, Failure> {
    let stored = Stored {
        story: "Not described yet.".to_owned(),
        configuration: options.stored()?,
    };
    println!(
        "{}",
        toml::to_string_pretty(&stored).map_err(|why| why.to_string())?
    );
    Ok(true)
}

fn run_swarm(options: &Options) -> Result<bool, Failure> {
    let ledger = match (&options.ledger, &options.commit) {
        (Some(path), Some(commit)) => Some((path, Campaign::open(path, commit, options.first.unwrap_or(1))?)),
        (Some(_), None) => return Err("a ledger belongs to one commit; pass it with --commit".to_owned()),
        (None, _) => None,
    };
    create(options.reports.as_deref())?;
    let defaults = swarm::Plan::default();
    let first = ledger.as_ref().map(|(_, ledger)| ledger.next_seed);
    let plan = swarm::Plan {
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
    let swarm = swarm::run_and_keep(&plan, |so_far| match &ledger {
        Some((path, ledger)) => ledger.with(so_far).save(path),
        None => Ok(()),
    })?;
    println!("\nseeds {} to {}", plan.first, swarm.next - 1);
    print!("{}", swarm.totals);
    let mut all: Totals = swarm.totals.clone();
    if let Some((path, ledger)) = &ledger {
        let ledger = ledger.with(&swarm);
        ledger.save(path)?;
        all = ledger.totals();
        println!("\ntotals of the ledger, {} sessions:", ledger.sittings.len());
        print!("{all}");
    }
    println!();
    for line in coverage::missing(&all, &faults::varieties())? {
        println!("{line}");
    }
    for run in &swarm.failures {
        swarm::announce(run);
    }
    // A life has no safety phase.
    let too_few = !options.lives && swarm.totals.operations_per_second() < OPERATIONS_MIN;
    let busy = !(too_few && swarm.totals.runs >= RUNS_MIN);
    if !busy {
        println!("FAILED: clients began fewer than {OPERATIONS_MIN} operations per simulated second");
    }
    let decided = swarm.totals.undecided_share() <= UNDECIDED_MAX;
    if !decided {
        println!(
            "FAILED: the judges left more than {} % of their questions undecided",
            UNDECIDED_MAX * 100.0
        );
    }
    Ok(swarm.failures.is_empty() && busy && decided)
}

fn run_shrink(options: &Options) -> Result<bool, Failure> {
    let out = options
        .out
        .clone()
        .unwrap_or_else(|| Path::new("smallest.toml").to_path_buf());
    shrink::shrink(options.stored()?, &out)?;
    println!("the smallest failing run is in {}", out.display());
    Ok(true)
}

fn run_planted(options: &Options) -> Result<bool, Failure> {
    if cfg!(not(feature = "planted")) {
        return Err("this build contains no planted bugs: use `cargo xtask sim --planted`".to_owned());
    }
    let names = options.pick.map_or_else(|| options.words.clone(), planted::pick);
    let catches = planted::hunt(&names, options.first.unwrap_or(1))?;
    println!("\n{}", planted::table(&catches));
    Ok(catches.iter().all(|catch| catch.seeds.is_some()))
}

fn run_pairs(options: &Options) -> Result<bool, Failure> {
    let first = options.first.unwrap_or(1);
    let count = options.count.unwrap_or(2);
    let seeds: Vec<u64> = (first..first.saturating_add(count)).collect();
    on_all_cores(&seeds, |seed| pairs::check(*seed))?;
    println!("{count} seeds, each run twice, with identical output");
    Ok(true)
}

fn run_regressions(options: &Options) -> Result<bool, Failure> {
    create(options.reports.as_deref())?;
    let how = How {
        reports: options.reports.as_deref(),
        ..How::default()
    };
    let passed = on_all_cores(&regressions::all()?, |path| {
        let summary = child::run(&What::Stored(path), &how)?;
        println!("{}: {summary}", regressions::name_of(path).unwrap_or_default());
        if !summary.violations.is_empty() {
            swarm::announce(&summary);
        }
        Ok(summary.violations.is_empty())
    })?;
    Ok(passed.into_iter().all(|passed| passed))
}

/// Calls `run` for each item, on one thread per core. The results are in no particular order.
fn on_all_cores<I: Sync, T: Send>(
    items: &[I],
    run: impl Fn(&I) -> Result<T, Failure> + Sync,
) -> Result<Vec<T>, Failure> {
    let next = AtomicUsize::new(0);
    let work = || -> Vec<_> {
        let taken = std::iter::from_fn(|| items.get(next.fetch_add(1, Ordering::Relaxed)));
        taken.map(&run).collect()
    };
    std::thread::scope(|scope| {
        let cores = swarm::Plan::default().jobs;
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        let panicked = |_| vec![Err("a thread has panicked".to_owned())];
        let results = threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap_or_else(panicked));
        results.collect()
    })
}

fn show_ledger(options: &Options) -> Result<bool, Failure> {
    let path = options
        .words
        .first()
        .ok_or_else(|| format!("the path of the ledger is missing\n{USAGE}"))?;
    let text = std::fs::read_to_string(path).map_err(|why| format!("cannot read {path}: {why}"))?;
    let ledger: Campaign =
        serde_json::from_str(&text).map_err(|why| format!("{path} is not a ledger: {why}"))?;
    let totals = ledger.totals();
    println!("commit {}, {} sessions", ledger.commit, ledger.sittings.len());
    print!("{totals}");
    for line in coverage::missing(&totals, &faults::varieties())? {
        println!("{line}");
    }
    Ok(true)
}
