//! Executes one run and checks it.
//!
//! 1. *Safety*: clients work while faults happen.
//! 2. *Liveness*: faults stop, operators finish what they have begun, and the run's permanent
//!    ending begins (a minority of nodes down, or a link that works in one direction only). Within
//!    [`RECOVERY_TIMEOUT`], the cluster must accept a write and serve a linearizable read. Within
//!    another [`RECOVERY_TIMEOUT`], all reachable members must have applied the same index.
//! 3. *Rest*: everything is repaired. Within [`RECOVERY_TIMEOUT`], all members must have applied
//!    the same index. Then everything that clients ever named is read from every node.
//! 4. *Power cycle*: all nodes lose power at the same moment. Everything must still be there, and
//!    consumers of changes continue with the cursors that they had before. The scheduled backups
//!    must have the newest state. Erased people must leave all disks, and stay erased in restores.
//!    Leadership must move to a preferred zone.
//!
//! The monitor checks the nodes during the whole run. The other judges are called at the end. A
//! long life (a run with restores) has the steps in `life` instead of these phases.

mod at_rest;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_types::SplitMix64;
use madsim::runtime::{Handle, Runtime};
use tokio::time::sleep;
use tracing::Level;

pub(crate) use self::at_rest::wait_for_convergence;
use self::at_rest::{
    check_same_membership, read_end_states, surplus_tasks_by_location, task_counts, wait_for_due_cleanups,
};
use crate::cluster::Cluster;
use crate::config::{Configuration, Fault, ScheduledFault};
use crate::history::{EndState, History, Operation, Rules};
use crate::judges::{self, Verdict, Violation};
use crate::monitor::{Monitor, MonitorResults};
use crate::privacy::PrivacyWorkload;
use crate::run_end::{self, RunReporter};
use crate::runner::ErrorMessage;
use crate::runner::child::{self, RUN_TIMEOUT};
use crate::summary::Summary;
use crate::workload::{self, Recorder};
use crate::{backups, faults, life, message_log, trace};

/// How long the cluster may take to recover once no fault prevents it.
pub(crate) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for all requests in progress to finish, so that the cluster is idle when its
/// tasks are counted.
const REQUEST_DRAIN_DURATION: Duration = Duration::from_secs(20);
/// The maximum memory of a run in MiB: the whole cluster, all its disks, and the history. The peak
/// over several hundred runs was 240 MiB. Exceeding the limit means that something grows without
/// limit.
const MEMORY_MAX_MIB: u64 = 400;
/// How many more async tasks an idle cluster may have than a freshly restarted one. A few extra
/// tasks are normal, such as streams to former members. More than this is a leak.
const TASK_LEAK_THRESHOLD: usize = 40;

/// The name of the fault injection point (`unlucky!`) that makes a new cluster bootstrap as if
/// the first release had created it.
const FIRST_RELEASE_BOOTSTRAP_MARK: &str = "bootstrap.below-the-floor";
/// The name of the fault injection point (`unlucky!`) that makes a new cluster bootstrap as if the
/// previous release had created it.
const PREVIOUS_RELEASE_BOOTSTRAP_MARK: &str = "bootstrap.at-last-release";

/// Runs a configuration in this process, prints its trace and its summary, and writes a report if
/// it fails. Then ends the process, with exit code 0 if the run passed, and 1 if it failed.
///
/// # Errors
/// If the report cannot be written, or the bug to plant is not in this build.
pub fn main(
    configuration: Configuration,
    replay: String,
    logs: Level,
    quiet: bool,
    reports: Option<&Path>,
) -> Result<bool, ErrorMessage> {
    plant_bug(configuration.planted.as_deref())?;
    install_fault_injection_hook(&configuration);
    trace::capture_logs(logs);
    let run_end = Arc::new(RunReporter {
        configuration,
        replay,
        recorder: Recorder::new(),
        quiet,
        reports: reports.map(Path::to_owned),
    });
    run_end.report_on_panic();
    run_end.report_on_hang(RUN_TIMEOUT);
    let mut summary = on_a_fresh_thread(|| {
        let configuration = &run_end.configuration;
        let runtime = Runtime::with_seed_and_config(configuration.seed, madsim::Config::default());
        runtime.block_on(simulate(configuration.clone(), run_end.recorder.clone()))
    });
    summary.replay.clone_from(&run_end.replay);
    // The memory use is printed only if it is too high, because it differs between runs of the same
    // seed.
    let memory_mib = child::peak_memory_mib("self").unwrap_or(0);
    if memory_mib > MEMORY_MAX_MIB {
        let message =
            format!("the run had {memory_mib} MiB in memory; no run needs more than {MEMORY_MAX_MIB}");
        summary.violations.push(violation("bounds", message));
    }
    let passed = run_end.report(&summary, &run_end.recorder.history())?;
    // Ends the process without waiting for the simulator's threads of killed nodes.
    std::process::exit(i32::from(!passed));
}

/// Runs `act` on a new thread. A thread's first `HashMap` picks the random hash keys for all later
/// maps. These keys are deterministic only if that map is created inside the simulation. The main
/// thread has already created maps while parsing arguments, files and log filters.
fn on_a_fresh_thread<T: Send>(act: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let thread = scope.spawn(act);
        thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Production code uses `unlucky!` where an unlikely but allowed event can happen. In runs with an
/// odd seed, this makes one in four of them happen. In the others, none does.
/// [`FIRST_RELEASE_BOOTSTRAP_MARK`] and [`PREVIOUS_RELEASE_BOOTSTRAP_MARK`] are not random: the
/// run's configuration sets them.
fn install_fault_injection_hook(configuration: &Configuration) {
    let is_below_floor = configuration.starts_below_floor();
    let is_upgraded = configuration.upgrade_final_after_s.is_some();
    let is_life = configuration.life.is_some();
    let has_bad_luck = !configuration.seed.is_multiple_of(2);
    let mut choices = SplitMix64::new(configuration.seed ^ 0x6c75_636b);
    holdfast_markers::simulated::set_fault_injection_hook(Box::new(move |name| match name {
        FIRST_RELEASE_BOOTSTRAP_MARK => is_below_floor,
        PREVIOUS_RELEASE_BOOTSTRAP_MARK => is_upgraded,
        // Never interrupt backups in a run that restores clusters. Such a run waits for each
        // cluster's first backup, and a retry would come only a minute later.
        "backup.interrupted" if is_life => false,
        _ => has_bad_luck && choices.below(4) == 0,
    }));
}

#[cfg(feature = "planted")]
fn plant_bug(bug: Option<&str>) -> Result<(), ErrorMessage> {
    if let Some(bug) = bug {
        holdfast_markers::simulated::plant(bug);
    }
    Ok(())
}

#[cfg(not(feature = "planted"))]
fn plant_bug(bug: Option<&str>) -> Result<(), ErrorMessage> {
    match bug {
        Some(bug) => Err(format!(
            "this build has no bug `{bug}` to plant: use `cargo xtask sim --planted`"
        )),
        None => Ok(()),
    }
}

async fn simulate(configuration: Configuration, recorder: Recorder) -> Summary {
    let handle = Handle::current();
    let cluster = Cluster::start(&handle, &configuration);
    let monitor = Monitor::start(Arc::clone(&cluster));
    faults::install_crash_hook(&cluster);
    message_log::start_recording(&cluster, cluster.fail_stop_judge());
    if let Some(chapters) = &configuration.life {
        let lived = Box::pin(life::run(&cluster, &configuration, chapters, &monitor)).await;
        let verdict = Verdict {
            violations: [
                Vec::from_iter(lived.violation),
                cluster.divergence_judge().violations(&cluster),
            ]
            .concat(),
            checked: lived.checked,
            undecided: 0,
        };
        let summary = summarize(
            &configuration,
            &History::default(),
            lived.faults,
            monitor.finish(),
            verdict,
        );
        return Summary {
            operations: lived.operations,
            ..summary
        };
    }
    Box::pin(run_phases(cluster, configuration, recorder, monitor)).await
}

async fn run_phases(
    cluster: Arc<Cluster>,
    configuration: Configuration,
    recorder: Recorder,
    monitor: Monitor,
) -> Summary {
    let mut wrong = Vec::new();
    let founding = madsim::task::spawn({
        let (cluster, configuration) = (Arc::clone(&cluster), configuration.clone());
        async move { faults::crash_during_bootstrap(cluster, &configuration).await }
    });
    let mut counts = BTreeMap::new();
    let mut ends = Vec::new();
    let mut safety_from = 0;
    let people = PrivacyWorkload::new(&cluster, &configuration);
    let prepared = workload::prepare(&cluster, &configuration).await;
    if let Err(why) = prepared.and(people.prepare().await) {
        wrong.push(violation("liveness", format!("the cluster did not begin: {why}")));
    } else {
        let faults = madsim::task::spawn({
            let (cluster, configuration) = (Arc::clone(&cluster), configuration.clone());
            async move { faults::run(cluster, &configuration).await }
        });
        safety_from = trace::now();
        futures::join!(workload::run(&cluster, &configuration, &recorder), people.run());
        let happened = faults.await.unwrap_or_default();
        counts = happened.counts;
        wrong.extend(happened.violations);
        if let Ok(Some(happened)) = founding.await {
            *counts.entry(happened).or_default() += 1;
        }
        ends = check_after_faults(&cluster, &configuration, &recorder, &people, &mut wrong).await;
    }
    let observed = monitor.finish();
    let history = recorder.history();
    wrong.extend(
        recorder
            .violations()
            .into_iter()
            .map(|what| violation("clients", what)),
    );
    let mut verdict = check_history(&history, &ends, &configuration);
    verdict.violations.extend(wrong);
    verdict.violations.extend(people.violations());
    verdict.violations.extend(cluster.fail_stop_judge().violations());
    verdict
        .violations
        .extend(cluster.divergence_judge().violations(&cluster));
    let mut summary = summarize(&configuration, &history, counts, observed, verdict);
    let safety = safety_from..safety_from + configuration.safety_ms * 1_000_000;
    let begun = |operation: &&Operation| safety.contains(&operation.invoked);
    summary.safety_ms = configuration.safety_ms;
    summary.safety_operations = history.operations.iter().filter(begun).count() as u64;
    summary
}

/// Checks everything that must hold once no more faults happen.
async fn check_after_faults(
    cluster: &Arc<Cluster>,
    configuration: &Configuration,
    recorder: &Recorder,
    people: &PrivacyWorkload,
    wrong: &mut Vec<Violation>,
) -> Vec<EndState> {
    let left = faults::heal(cluster, configuration).await;
    if let Err(why) = workload::probe_until_serving(cluster, recorder, RECOVERY_TIMEOUT).await {
        wrong.push(violation("liveness", format!("after the faults, {why}")));
    }
    if !left.behind.is_empty()
        && let Err(why) = wait_for_convergence(cluster, &left.behind).await
    {
        wrong.push(violation("liveness", format!("with what stays wrong, {why}")));
    }
    faults::heal_permanent_fault(cluster);
    let none_behind = [BTreeSet::new()];
    let mut ends = Vec::new();
    let mut at_rest = BTreeMap::new();
    match wait_for_convergence(cluster, &none_behind).await {
        Err(why) => wrong.push(violation("liveness", why)),
        Ok(()) => {
            workload::final_reads(cluster, recorder, &configuration.realm).await;
            sleep(REQUEST_DRAIN_DURATION).await;
            at_rest = task_counts();
        }
    }
    for id in cluster.all_node_ids() {
        cluster.block_restart(id);
        cluster.cut_power(id);
    }
    for id in cluster.all_node_ids() {
        cluster.unblock_restart(id);
    }
    let zones = madsim::task::spawn(zones::check_leader_zone(
        Arc::clone(cluster),
        configuration.clone(),
    ));
    match wait_for_convergence(cluster, &none_behind).await {
        Err(why) => wrong.push(violation("liveness", format!("after the power cycle, {why}"))),
        Ok(()) => {
            if let Err(why) = check_same_membership(cluster) {
                wrong.push(violation("membership", why));
            }
            if let Err(why) = workload::catch_up(cluster, configuration, recorder, RECOVERY_TIMEOUT).await {
                wrong.push(violation("liveness", format!("after the power cycle, {why}")));
            }
            workload::final_reads(cluster, recorder, &configuration.realm).await;
            workload::read_items(cluster, recorder).await;
            if configuration.workload.sessions {
                workload::read_sessions(cluster, recorder).await;
            }
            wait_for_due_cleanups(cluster).await;
            ends = read_end_states(cluster, &recorder.history(), wrong);
            sleep(REQUEST_DRAIN_DURATION).await;
            let applied = ends.iter().map(|end| end.applied).max().unwrap_or(0);
            if let Err(why) = backups::check_restore(applied).await {
                wrong.push(violation("backups", why));
            }
            let fresh = task_counts();
            people.check_final_state(RECOVERY_TIMEOUT).await;
            let more = surplus_tasks_by_location(&at_rest, &fresh);
            if more.iter().map(|(count, _)| count).sum::<usize>() > TASK_LEAK_THRESHOLD {
                let message = format!("tasks at rest that freshly started nodes have not: {more:?}");
                wrong.push(violation("bounds", message));
            }
        }
    }
    if let Ok(Err(why)) = zones.await {
        wrong.push(violation("zones", why));
    }
    ends
}

/// Runs the checks that need the complete history and the replicas' final states.
fn check_history(history: &History, ends: &[EndState], configuration: &Configuration) -> Verdict {
    let rules = Rules {
        quarantine_ms: configuration.realm.quarantine_ms,
        deletion_grace_ms: configuration.realm.deletion_grace_ms,
        clock_error_ms: clock_error_ms(configuration),
    };
    // If a request arrives twice, one copy may be refused and the other executed. So a refusal does
    // not prove that the request had no effect.
    let doubted = configuration
        .may_duplicate_requests()
        .then(|| history.clone().adjust_for_duplicate_delivery());
    let history = doubted.as_ref().unwrap_or(history);
    judges::all(history, ends, &rules)
}

/// The largest possible clock error: the sum of all clock faults, plus a margin for rounding.
fn clock_error_ms(configuration: &Configuration) -> u64 {
    let error_ms = |scheduled: &ScheduledFault| match scheduled.fault {
        Fault::ClockOffset { offset_ms, .. } => offset_ms.unsigned_abs(),
        Fault::ClockDrift { ppm, .. } => (ppm.unsigned_abs() * scheduled.for_ms).div_ceil(1_000_000),
        _ => 0,
    };
    configuration.faults.iter().map(error_ms).sum::<u64>() + 5
}

fn summarize(
    configuration: &Configuration,
    history: &History,
    faults: BTreeMap<String, u64>,
    observed: MonitorResults,
    verdict: Verdict,
) -> Summary {
    let mut violations = verdict.violations;
    violations.extend(observed.violations);
    Summary {
        seed: configuration.seed,
        scenario: configuration.scenario.clone(),
        configuration: configuration.hash(),
        replay: String::new(),
        simulated_ms: trace::now_ms(),
        safety_ms: 0,
        safety_operations: 0,
        operations: history.outcome_counts(),
        faults,
        elections: observed.elections,
        checked: verdict.checked,
        undecided: verdict.undecided,
        reached: run_end::coverage_mark_counts(),
        most_tasks: observed.most_tasks as u64,
        longest_queue: observed.longest_queue,
        most_memory_mib: 0,
        violations,
    }
}

fn violation(judge: &str, message: String) -> Violation {
    trace::event("violation", &message);
    Violation::new(judge, message)
}
