//! Runs a plan: connects the clients, starts them together, and adds up their results.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand::rngs::StdRng;
use rustix::time::{ClockId, clock_gettime};
use tokio::task::JoinSet;

use crate::actor::{Actor, RunState, log_in, new_login, verify_account};
use crate::measurement::{Generator, Measurement, Prepared};
use crate::pace::{OpenLoopSchedule, Pacer, RunWindow};
use crate::plan::{Load, Options, Plan};
use crate::record::Population;
use crate::seconds::LatencyTimeline;
use crate::session_pool::dormant_session_key;
use crate::stats::ClientStats;
use crate::target::{Class, ExistingAccountPolicy, Failure, Session, Store};
use crate::workload::Workload;

/// How long operations may continue after the end of the run. Longer than the deadline of any
/// driver.
const RUN_END_GRACE_PERIOD: Duration = Duration::from_secs(30);

/// Maximum number of clients whose histograms are preallocated. The histograms of 1,024 clients
/// take half a gigabyte.
const CLIENTS_WITH_PREALLOCATED_STATS_MAX: usize = 1_024;

/// Maximum number of clients that prepare a store at the same time.
const PREPARATION_CONCURRENCY_MAX: usize = 16;

/// Progress of a run or of `--prepare`, reported every second.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Progress {
    /// The current stage.
    pub stage: Stage,
    /// Accounts prepared, or seconds of the run that have passed.
    pub done: u64,
    /// The total that `done` counts towards.
    pub of: u64,
    /// Successes per second since the last report.
    pub rate: f64,
    /// Failures so far.
    pub errors: u64,
    /// Whether the measurement ends with this report.
    pub is_last: bool,
}

/// One operation, as [`run_traced`] reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ended {
    /// When the operation was due.
    pub due: Instant,
    /// The time from `due` to the operation's end.
    pub latency: Duration,
    /// Whether the operation has failed.
    pub failed: bool,
}

/// The stages of a benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Accounts are being created.
    Preparing,
    /// The load runs, but is not measured yet.
    WarmingUp,
    /// The load is measured.
    Measuring,
}

/// One client's counts, for the progress report. Only this client writes them. They have their own
/// cache line, so that clients do not slow each other down.
#[derive(Default)]
#[repr(align(128))]
struct ProgressCounters {
    done: AtomicU64,
    errors: AtomicU64,
}

/// Creates the accounts with these numbers unless they exist, as fast as the store's import allows.
/// If the workload needs accounts that have logged in before, it also [records a first
/// login](prepare_logins) for each.
pub async fn prepare<S: Store>(
    store: &S,
    options: &Options,
    numbers: Range<u64>,
    mut watch: impl FnMut(Progress),
) -> Result<Prepared, Failure> {
    let mut prepared =
        prepare_in_batches(Preparation::Accounts, store, options, numbers.clone(), &mut watch).await?;
    if options.workload.is_some_and(Workload::needs_logins) {
        prepared.seconds += prepare_logins(store, options, numbers, watch).await?.seconds;
    }
    Ok(prepared)
}

/// Prepares the store for sessions, and records a first login of the accounts with these numbers.
pub async fn prepare_logins<S: Store>(
    store: &S,
    options: &Options,
    numbers: Range<u64>,
    watch: impl FnMut(Progress),
) -> Result<Prepared, Failure> {
    store.declare_sessions().await?;
    prepare_in_batches(Preparation::Logins, store, options, numbers, watch).await
}

/// Gives each account with these numbers a session that outlasts all runs. The accounts must have
/// logged in before.
pub async fn prepare_sessions<S: Store>(
    store: &S,
    options: &Options,
    numbers: Range<u64>,
) -> Result<Prepared, Failure> {
    prepare_in_batches(Preparation::Sessions, store, options, numbers, |_| {}).await
}

#[derive(Clone, Copy)]
enum Preparation {
    Accounts,
    Logins,
    Sessions,
}

impl Preparation {
    async fn apply(
        self,
        session: &mut impl Session,
        population: Population,
        numbers: Range<u64>,
    ) -> Result<(), Failure> {
        match self {
            Preparation::Accounts => {
                let records = numbers.map(|number| population.record(number)).collect();
                session.import(records, ExistingAccountPolicy::Keep).await
            }
            Preparation::Logins => {
                let ids = numbers.map(|number| population.id(number)).collect();
                session.first_logins(ids).await
            }
            Preparation::Sessions => {
                let mut random = StdRng::seed_from_u64(numbers.start);
                for number in numbers {
                    let login = new_login(population, number, dormant_session_key(number), &mut random);
                    log_in(session, population.id(number), login).await?;
                }
                Ok(())
            }
        }
    }
}

async fn prepare_in_batches<S: Store>(
    preparation: Preparation,
    store: &S,
    options: &Options,
    numbers: Range<u64>,
    mut watch: impl FnMut(Progress),
) -> Result<Prepared, Failure> {
    let start = Instant::now();
    let population = options.population();
    let batch = u64::from(options.batch);
    let accounts = numbers.end;
    let next = Arc::new(AtomicU64::new(numbers.start));
    let done = Arc::new(AtomicU64::new(numbers.start));
    let mut clients = JoinSet::new();
    let at_once = match preparation {
        // Creating sessions is not batched: each client makes one call at a time, so use all
        // clients.
        Preparation::Sessions => options.clients as usize,
        _ => PREPARATION_CONCURRENCY_MAX.min(options.clients as usize),
    };
    for client in 0..at_once {
        let mut session = store.session(client).await?;
        let (next, done) = (next.clone(), done.clone());
        clients.spawn(async move {
            loop {
                let first = next.fetch_add(batch, Ordering::Relaxed);
                if first >= accounts {
                    return Ok::<_, Failure>(());
                }
                let end = (first + batch).min(accounts);
                preparation.apply(&mut session, population, first..end).await?;
                done.fetch_add(end - first, Ordering::Relaxed);
            }
        });
    }
    let mut reported = numbers.start;
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    loop {
        tokio::select! {
            biased;
            ended = clients.join_next() => match ended {
                Some(result) => panic_to_failure(result)??,
                None => break,
            },
            _ = ticks.tick() => {
                let done = done.load(Ordering::Relaxed);
                let rate = (done - reported) as f64;
                reported = done;
                watch(Progress { stage: Stage::Preparing, done, of: accounts, rate, errors: 0, is_last: false });
            }
        }
    }
    Ok(Prepared {
        prepared: accounts,
        seconds: start.elapsed().as_secs_f64(),
    })
}

/// Runs a plan against a store.
pub async fn run<S: Store>(
    store: &S,
    plan: &Plan,
    watch: impl FnMut(Progress),
) -> Result<Measurement, Failure> {
    run_traced(store, plan, watch, None, || false).await
}

/// Like [`run`], but also sends each operation's result to `trace`, so that the caller can analyze
/// any period afterwards. The clients stop if the receiver is dropped.
///
/// The measurement ends early after the first whole second at whose end `is_enough` returns true.
pub async fn run_traced<S: Store>(
    store: &S,
    plan: &Plan,
    watch: impl FnMut(Progress),
    trace: Option<Sender<Ended>>,
    is_enough: impl Fn() -> bool,
) -> Result<Measurement, Failure> {
    let mut sessions = Vec::with_capacity(plan.clients);
    for client in 0..plan.clients {
        sessions.push(store.session(client).await?);
    }
    if let Some(session) = sessions.first_mut()
        && plan.workload.needs_accounts()
    {
        check_accounts_exist(session, plan.population, plan.accounts).await?;
    }

    let world = Arc::new(RunState::new(plan.clone()));
    let mut tallies: Vec<ClientStats> = (0..plan.clients)
        .map(|_| ClientStats::new(run_window_starting_now(plan)))
        .collect();
    for tally in tallies.iter_mut().take(CLIENTS_WITH_PREALLOCATED_STATS_MAX) {
        tally.preallocate(plan.workload.operations());
    }
    let span = run_window_starting_now(plan);
    let schedule = match plan.load {
        Load::Closed => None,
        Load::Open { per_second } => Some(Arc::new(OpenLoopSchedule::new(span.clone(), per_second))),
    };
    let seconds = Arc::new(LatencyTimeline::new(span.clone()));
    let counters: Arc<Vec<ProgressCounters>> =
        Arc::new((0..plan.clients).map(|_| ProgressCounters::default()).collect());
    let mut clients = JoinSet::new();
    for (client, (session, mut tally)) in sessions.into_iter().zip(tallies).enumerate() {
        let span = span.clone();
        tally.set_window(span.clone());
        let actor = Actor::new(session, world.clone(), client);
        let pace = match &schedule {
            None => Pacer::closed_loop(span.clone()),
            Some(schedule) => Pacer::open_loop(schedule.clone()).map_err(timer_failure)?,
        };
        let (counters, seconds, trace) = (counters.clone(), seconds.clone(), trace.clone());
        clients.spawn(async move {
            run_client(actor, pace, (span, tally), (&counters[client], &seconds), trace).await
        });
    }

    let cpu = report_progress(&span, &counters, watch, is_enough).await;
    let mut total = ClientStats::new(span.clone());
    while let Some(result) = clients.join_next().await {
        total.add(&panic_to_failure(result)??);
    }
    let mut never_begun = 0;
    for due in schedule
        .iter()
        .flat_map(|schedule| schedule.unstarted_due_times())
    {
        total.record_never_started(due);
        never_begun += u64::from(due >= span.measured);
    }
    let plan = &Plan {
        measured: span.end() - span.measured,
        ..plan.clone()
    };
    Ok(Measurement {
        live_sessions: world.visits.as_ref().map(|visits| visits.live_count(span.end())),
        ..build_measurement(store, plan, (&total, &seconds), never_begun, cpu)
    })
}

/// The start, measurement and end times of a run that starts now.
fn run_window_starting_now(plan: &Plan) -> RunWindow {
    let start = Instant::now();
    RunWindow::new(start, start + plan.warm_up, start + plan.warm_up + plan.measured)
}

/// Runs one client from its first operation to its last.
async fn run_client<S: Session>(
    mut actor: Actor<S>,
    mut pace: Pacer,
    (span, mut tally): (RunWindow, ClientStats),
    (counters, seconds): (&ProgressCounters, &LatencyTimeline),
    trace: Option<Sender<Ended>>,
) -> Result<ClientStats, Failure> {
    let give_up = span.wait_past_end(RUN_END_GRACE_PERIOD);
    tokio::pin!(give_up);
    let mut now = Instant::now();
    while let Some(beginning) = pace.next(now).await.map_err(timer_failure)? {
        if let Some(late) = beginning.late {
            tally.record_start_delay(late);
        }
        let operation = actor.next_operation();
        let result = tokio::select! {
            biased;
            result = actor.run_operation(operation, &mut tally) => result,
            () = &mut give_up => Err(Failure::new(
                Class::Unknown,
                format!("no response {} s after the end", RUN_END_GRACE_PERIOD.as_secs()),
            )),
        };
        now = Instant::now();
        match &result {
            Ok(units) => counters.done.fetch_add(*units, Ordering::Relaxed),
            Err(_) => counters.errors.fetch_add(1, Ordering::Relaxed),
        };
        let failed = result.is_err();
        tally.record_operation(operation, beginning.due, now, &result);
        seconds.record(beginning.due, now);
        let ended = Ended {
            due: beginning.due,
            latency: now - beginning.due,
            failed,
        };
        if trace.as_ref().is_some_and(|trace| trace.send(ended).is_err()) {
            break;
        }
        if failed {
            // Yield, so that a client whose requests fail at once does not spin and take CPU time
            // from the store.
            tokio::task::yield_now().await;
        }
    }
    Ok(tally)
}

/// Reports progress until the end. Returns the CPU time of the measured part.
async fn report_progress(
    span: &RunWindow,
    counters: &[ProgressCounters],
    mut watch: impl FnMut(Progress),
    is_enough: impl Fn() -> bool,
) -> Duration {
    let mut reported = 0;
    let mut before = span.start;
    let mut cpu_before = cpu_time();
    while before < span.end() {
        let warming_up = before < span.measured;
        let limit = if warming_up { span.measured } else { span.end() };
        let next = (before + Duration::from_secs(1)).min(limit);
        tokio::time::sleep_until(next.into()).await;
        if !warming_up && is_enough() {
            span.end_early_at(next);
        }
        let done: u64 = counters.iter().map(|one| one.done.load(Ordering::Relaxed)).sum();
        let errors = counters
            .iter()
            .map(|one| one.errors.load(Ordering::Relaxed))
            .sum();
        watch(Progress {
            stage: if warming_up {
                Stage::WarmingUp
            } else {
                Stage::Measuring
            },
            done: (next - span.start).as_secs(),
            of: (span.end() - span.start).as_secs(),
            rate: (done - reported) as f64 / (next - before).as_secs_f64(),
            errors,
            is_last: next >= span.end(),
        });
        if warming_up {
            cpu_before = cpu_time();
        }
        (reported, before) = (done, next);
    }
    cpu_time().saturating_sub(cpu_before)
}

fn build_measurement<S: Store>(
    store: &S,
    plan: &Plan,
    (total, by_second): (&ClientStats, &LatencyTimeline),
    never_begun: u64,
    cpu: Duration,
) -> Measurement {
    let mut windows = total.per_second_results().to_vec();
    for (second, window) in windows.iter_mut().enumerate() {
        window.p99_us = by_second.p99_us(second);
    }
    let done: u64 = windows.iter().map(|window| window.done).sum();
    let (without_read, without_write) = total.longest_read_and_write_gaps();
    let seconds = plan.measured.as_secs_f64();
    Measurement {
        store: store.name().to_owned(),
        settings: store.settings(),
        workload: plan.workload,
        load: plan.load,
        clients: plan.clients,
        distribution: plan.distribution,
        accounts: plan.accounts,
        record_bytes: plan.population.payload_bytes,
        seed: plan.population.seed,
        first_new: plan.first_new,
        warm_up_seconds: plan.warm_up.as_secs_f64(),
        seconds,
        throughput: done as f64 / seconds,
        worst_window: windows[..plan.measured.as_secs() as usize]
            .iter()
            .map(|window| window.done)
            .min(),
        minutes_p99_us: by_second.minutes_p99_us(),
        windows,
        all: total.overall_latency(),
        operations: total.latencies_by_operation(),
        errors: total.errors().values().map(|errors| errors.count).sum(),
        errors_by_class: total.errors().clone(),
        conflicts: total.conflicts,
        never_begun,
        live_sessions: None,
        longest_without_read_ms: without_read.map(|gap| gap.as_millis() as u64),
        longest_without_write_ms: without_write.map(|gap| gap.as_millis() as u64),
        generator: Generator {
            cpu_seconds: cpu.as_secs_f64(),
            cpu_us_per_operation: cpu.as_secs_f64() * 1e6 / (done.max(1) as f64),
            threads: tokio::runtime::Handle::current().metrics().num_workers(),
            late: total.start_delays(),
        },
    }
}

/// Checks that the first and the last account exist. `--prepare` creates accounts in this order, so
/// the others should exist, too.
async fn check_accounts_exist<S: Session>(
    session: &mut S,
    population: Population,
    accounts: u64,
) -> Result<(), Failure> {
    for number in [0, accounts - 1] {
        let id = population.id(number);
        let found = session.get(&id).await?;
        verify_account(found, &id, population.payload_bytes).map_err(|failure| {
            let what = format!(
                "{}; create the accounts with --prepare {accounts}",
                failure.message
            );
            Failure::new(failure.class, what)
        })?;
    }
    Ok(())
}

/// CPU time used by this process.
fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

fn timer_failure(error: std::io::Error) -> Failure {
    Failure::new(Class::Other, format!("cannot create a timer: {error}"))
}

/// The result of a client's task. A task panics only because of a bug in the driver, so the run
/// fails.
fn panic_to_failure<T>(result: Result<T, tokio::task::JoinError>) -> Result<T, Failure> {
    result.map_err(|error| Failure::new(Class::Other, format!("a client failed: {error}")))
}
