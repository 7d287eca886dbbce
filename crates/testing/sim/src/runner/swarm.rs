//! Runs many seeds in parallel.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{ErrorMessage, Totals, child};
use crate::config::Life;
use crate::summary::Summary;

/// How often the results so far are saved while seeds are running.
const SAVE_INTERVAL: Duration = Duration::from_secs(30);
/// How often progress is reported.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Which seeds to run, and for how long.
#[derive(Debug, Clone)]
pub struct SwarmPlan {
    /// The first seed. The others follow in order.
    pub first: u64,
    /// Seeds to skip, because they have already been run.
    pub done: BTreeSet<u64>,
    /// Whether to run only the seeds in whose runs the cluster is lost and restored.
    pub lives_only: bool,
    /// The maximum number of seeds.
    pub count: Option<u64>,
    /// The time limit, after which no new run is started.
    pub time: Option<Duration>,
    /// The number of concurrent runs.
    pub jobs: usize,
    /// The file of a stored run to repeat with each seed. `None`: each seed generates its own
    /// configuration.
    pub scenario: Option<PathBuf>,
    /// A bug to plant in each run.
    pub planted: Option<String>,
    /// The directory for reports of failed runs.
    pub reports: Option<PathBuf>,
    /// Whether to start no more runs after the first failure.
    pub stop_at_failure: bool,
    /// Whether to report progress.
    pub progress: bool,
}

impl Default for SwarmPlan {
    fn default() -> Self {
        SwarmPlan {
            first: 1,
            done: BTreeSet::new(),
            lives_only: false,
            count: None,
            time: None,
            jobs: std::thread::available_parallelism().map_or(1, usize::from),
            scenario: None,
            planted: None,
            reports: None,
            stop_at_failure: false,
            progress: true,
        }
    }
}

/// The results of a swarm (a batch of runs with different seeds).
#[derive(Debug, Default)]
pub struct SwarmResults {
    /// The totals of all runs.
    pub totals: Totals,
    /// The failed runs.
    pub failures: Vec<Summary>,
    /// The first seed that was not run.
    pub next: u64,
    /// Seeds above `next` that were run, because runs do not end in the order of their seeds.
    pub done: BTreeSet<u64>,
}

/// Runs seeds until the plan is complete.
///
/// # Errors
/// If runs cannot be started. A failed run is not an error here.
pub fn run(plan: &SwarmPlan) -> Result<SwarmResults, ErrorMessage> {
    run_and_save(plan, |_| Ok(()))
}

/// Like [`run`], but also passes the results so far to `keep` twice a minute. If the process is
/// killed, only the runs since then are lost.
///
/// # Errors
/// The errors of [`run`], and the first error of `keep`, which ends the swarm.
pub fn run_and_save(
    plan: &SwarmPlan,
    mut keep: impl FnMut(&SwarmResults) -> Result<(), ErrorMessage>,
) -> Result<SwarmResults, ErrorMessage> {
    let next = AtomicU64::new(plan.first);
    let began = Instant::now();
    let shared = Mutex::new(SharedState::default());
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..plan.jobs.max(1))
            .map(|_| scope.spawn(|| run_worker(plan, &next, began, &shared)))
            .collect();
        let mut saved = Instant::now();
        while workers.iter().any(|worker| !worker.is_finished()) {
            std::thread::sleep(Duration::from_millis(20));
            if saved.elapsed() < SAVE_INTERVAL {
                continue;
            }
            saved = Instant::now();
            let mut shared = lock(&shared);
            shared.swarm.totals.wall_ms = milliseconds(began.elapsed());
            let running = shared.running.first().copied();
            shared.set_next_seed(running.unwrap_or_else(|| next.load(Ordering::SeqCst)));
            if let Err(why) = keep(&shared.swarm) {
                shared.failure.get_or_insert(why);
            }
        }
    });
    let mut shared = shared.into_inner();
    shared.set_next_seed(next.load(Ordering::SeqCst));
    let SharedState {
        mut swarm, failure, ..
    } = shared;
    swarm.totals.wall_ms = milliseconds(began.elapsed());
    swarm.totals.failed.sort_unstable();
    swarm.failures.sort_by_key(|run| run.seed);
    failure.map_or(Ok(swarm), Err)
}

/// State shared by the worker threads.
#[derive(Default)]
struct SharedState {
    swarm: SwarmResults,
    /// Why runs cannot be started, or results cannot be saved.
    failure: Option<ErrorMessage>,
    /// When progress was last reported.
    progress_reported: Option<Instant>,
    /// Seeds whose runs are in progress.
    running: BTreeSet<u64>,
}

impl SharedState {
    /// Records that all seeds below `next` have been run.
    fn set_next_seed(&mut self, next: u64) {
        self.swarm.next = next;
        self.swarm.done.retain(|seed| *seed > next);
    }
}

/// Runs one seed after another.
fn run_worker(plan: &SwarmPlan, next: &AtomicU64, began: Instant, shared: &Mutex<SharedState>) {
    loop {
        let seed = {
            let mut shared = lock(shared);
            let failed = plan.stop_at_failure && !shared.swarm.failures.is_empty();
            let late = plan.time.is_some_and(|time| began.elapsed() >= time);
            let mut seed = next.load(Ordering::SeqCst);
            while plan.done.contains(&seed) || (plan.lives_only && !Life::is_long_life_seed(seed)) {
                seed += 1;
            }
            let all = plan.count.is_some_and(|count| seed - plan.first >= count);
            if failed || late || all || shared.failure.is_some() {
                return;
            }
            next.store(seed + 1, Ordering::SeqCst);
            shared.running.insert(seed);
            seed
        };
        let how = child::RunOptions {
            planted: plan.planted.as_deref(),
            reports: plan.reports.as_deref(),
        };
        let result = child::run(&child::RunSource::of_seed(plan.scenario.as_deref(), seed), &how);
        let mut shared = lock(shared);
        shared.running.remove(&seed);
        shared.swarm.done.insert(seed);
        match result {
            Err(why) => {
                shared.failure.get_or_insert(why);
                return;
            }
            Ok(run) => {
                shared.swarm.totals.add(&run);
                if !run.violations.is_empty() {
                    if plan.planted.is_none() {
                        print_failure(&run);
                    }
                    shared.swarm.failures.push(run);
                }
                let since = shared.progress_reported.get_or_insert(began);
                if plan.progress && since.elapsed() >= PROGRESS_INTERVAL {
                    shared.progress_reported = Some(Instant::now());
                    let totals = &shared.swarm.totals;
                    println!(
                        "{:>6.0} s: {} runs, {:.1} simulated hours, {} failed",
                        began.elapsed().as_secs_f64(),
                        totals.runs,
                        totals.simulated_ms as f64 / 3_600_000.0,
                        totals.failed.len()
                    );
                }
            }
        }
    }
}

/// Prints the command that replays a failed run, and its first violations.
pub fn print_failure(run: &Summary) {
    println!("FAILED seed {}: replay it with `{}`", run.seed, run.replay);
    for violation in run.violations.iter().take(3) {
        println!("       {}: {}", violation.judge, violation.message);
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn lock<T>(mutex: &Mutex<T>) -> parking_lot::MutexGuard<'_, T> {
    mutex.lock()
}
