//! The process around a node: its [`settings`], its log, its [`data_dir`] and its signals.
//!
//! [`run`] opens RocksDB, starts the node, and waits until a signal stops it or it fails. Commands
//! that create the data of a node, such as `backup restore`, use the same settings and directory.

pub(crate) mod data_dir;
mod log_level;
mod logging;
mod memory;
mod mistakes;
mod rebuild;
pub(crate) mod settings;

use std::io::{IsTerminal, stderr, stdin, stdout};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use holdfast_node::{Config, NodeHandle, StartError, SystemClock};
use holdfast_storage::engine::{is_disk_full_message, is_too_many_files_message};
use holdfast_storage_rocksdb::OpenOptions;
use tokio::signal::unix::{Signal, SignalKind};

use self::logging::FilterReloader;
use self::rebuild::RebuildPolicy;
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::signals::{self, Signals};

/// Maximum number of blocking threads for client calls that wait for the disk. The threads start
/// only when needed.
const BLOCKING_CALL_THREADS_MAX: usize = 16_384;
/// Number of blocking threads for the engine's flushes and other work.
const ENGINE_THREADS: usize = 512;

/// Runs a node until it stops. `warnings` are logged first. With a `parent`, the node also stops
/// when that process has ended.
pub(crate) fn run(config: Config, warnings: Vec<String>, parent: Option<u32>) -> Result<(), Failure> {
    if let Some(parent) = parent {
        exit_with_parent(parent)?;
    }
    data_dir::keep_new_files_private();
    data_dir::create(&config.node.data_dir)?;
    let filter = logging::init(&config.log)?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    logging::log_panics();
    raise_open_file_limit(config.limits.max_connections as u64);
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if config.limits.worker_threads > 0 {
        builder.worker_threads(config.limits.worker_threads);
    }
    // While a disk stalls, each client call may occupy a blocking thread. Allow enough threads for
    // all calls, because the runtime hangs if none is left.
    let calls = config
        .limits
        .max_in_flight_reads
        .saturating_add(config.limits.max_in_flight_writes);
    let runtime = builder
        .max_blocking_threads(calls.min(BLOCKING_CALL_THREADS_MAX) + ENGINE_THREADS)
        .enable_all()
        .thread_name("holdfast")
        .build()
        .map_err(|error| Failure::io("cannot start the runtime", &error))?;
    // The panic hook has already logged the location of a panic.
    let ended = std::panic::catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(serve_until_signal(config, filter))
    }))
    .unwrap_or_else(|_| {
        Err(Failure::new(
            Exit::Internal,
            "the node crashed because of a bug in Holdfast; restart it",
        ))
    });
    // Blocking work that hangs (a disk that does not answer) must not keep a stopped node from
    // exiting.
    runtime.shutdown_timeout(std::time::Duration::from_secs(2));
    ended
}

/// Makes the kernel send SIGTERM to this process when its parent ends, however that happens.
fn exit_with_parent(parent: u32) -> Result<(), Failure> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))
        .map_err(|error| Failure::io("cannot watch the parent process", &error.into()))?;
    // The parent may have exited before the parent death signal was set. This process then has a
    // different parent ID.
    let now = rustix::process::getppid().map(|pid| pid.as_raw_nonzero().get().unsigned_abs());
    if now == Some(parent) {
        Ok(())
    } else {
        Err(Failure::new(
            Exit::Interrupted,
            "the parent process has already ended",
        ))
    }
}

/// The failure of a node that stopped because of an error, not because of a signal.
fn fatal_failure(node_id: u64, reason: &str) -> Failure {
    cannot_continue_failure(format!("node {node_id} stopped: {reason}"))
}

/// The failure of a node that has an empty data directory and could not reach any member at
/// startup. With `automation.rebuild_empty`, its next start contacts the members again.
fn empty_data_dir_failure(node_id: u64, reason: &str) -> Failure {
    Failure::new(
        Exit::Unavailable,
        format!("node {node_id} has no data, and stopped: {reason}"),
    )
    .hint("restart this node: automation.rebuild_empty then gives it a new id if it needs one")
}

/// The failure of a node that cannot continue. A lack of disk space or of file descriptors loses no
/// data, so the node may be restarted.
fn cannot_continue_failure(message: String) -> Failure {
    if is_disk_full_message(&message) {
        Failure::new(Exit::Unavailable, message)
            .hint("free some disk space and restart this node; its data is intact")
    } else if is_too_many_files_message(&message) {
        Failure::new(Exit::Unavailable, message)
    } else {
        Failure::new(Exit::Fatal, message)
    }
}

/// Raises the limit on open files and connections to the maximum that the system allows. The
/// default of many shells is too low for RocksDB and a few hundred clients.
fn raise_open_file_limit(max_connections: u64) {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => tracing::debug!(open_files_max = ?limit.maximum, "raised the limit on open files"),
        Err(error) => {
            tracing::warn!(%error, open_files_max = ?limit.current, "cannot raise the limit on open files")
        }
    }
    // Each of the four ports may have `max_connections` connections. Double that, because the
    // storage engine may use half of all file descriptors.
    let needed = max_connections.saturating_mul(8);
    if let Some(limit) = getrlimit(Resource::Nofile)
        .current
        .filter(|limit| *limit < needed)
    {
        tracing::warn!(
            "the limit on open files is {limit}, but with limits.max_connections = {max_connections} it should be at least \
             {needed}; raise it with `ulimit -n`, or with LimitNOFILE in systemd"
        );
    }
}

/// How to open the data directory of a node.
fn engine_options(config: &Config) -> OpenOptions {
    OpenOptions {
        directory: config.node.data_dir.clone(),
        // Half of the budget is for the engine, the rest for requests, Raft's queues and the
        // process.
        memory_budget_bytes: config.limits.memory_budget_mib * 1024 * 1024 / 2,
        ballast_bytes: config.disk.ballast_mib * 1024 * 1024,
    }
}

/// Opens the engine and starts the node. Shuts it down cleanly after a signal.
async fn serve_until_signal(config: Config, filter: FilterReloader) -> Result<(), Failure> {
    let mut signals = Signals::install()?;
    // SIGHUP asks the node to reload its certificates. If the node runs in a terminal and has
    // nothing to reload, SIGHUP ends it as usual, because the signal then means that the terminal
    // was closed.
    let has_terminal = stdin().is_terminal() || stdout().is_terminal() || stderr().is_terminal();
    let reloads = config.tls.is_some() || !has_terminal;
    let hang_up = reloads
        .then(|| signals::listen(SignalKind::hangup()))
        .transpose()?;
    let configured_level = config.log.level.clone();
    let reserve_bytes = config.disk.reserve_mib * 1024 * 1024;
    let rebuild = RebuildPolicy::new(&config);
    let returns_empty = config.automation.rebuild_empty;
    let start = async {
        // After a crash, opening RocksDB takes long, so it must not block the runtime.
        let opening = rebuild.clone();
        let opened = tokio::task::spawn_blocking(move || opening.open(config)).await;
        let opened = opened.map_err(|error| {
            Failure::new(Exit::Internal, format!("opening the data directory: {error}"))
        })??;
        let budget_bytes = opened.config.limits.memory_budget_mib << 20;
        opened.engine.limit_process_memory(budget_bytes);
        let started =
            holdfast_node::start(opened.config, Arc::new(opened.engine), Arc::new(SystemClock)).await;
        let node = started.map_err(|error| match error {
            StartError::IdUsed { node } if returns_empty => {
                empty_data_dir_failure(node, "the others remember its id")
            }
            error => rebuild.add_restart_hint(start_failure(&error)),
        })?;
        Ok::<_, Failure>((Arc::new(node), opened.former_ids))
    };
    let (node, former_ids) = tokio::select! {
        biased;
        signal = signals.next() => {
            // The node has not acknowledged anything yet, so it needs no clean shutdown.
            tracing::info!(signal, "stopped before the node had started");
            return Ok(());
        }
        node = Box::pin(start) => node?,
    };
    if !former_ids.is_empty() {
        node.mark_as_rebuilt(former_ids);
        let weak_node = Arc::downgrade(&node);
        tokio::spawn(rebuild.clone().monitor_damaged_data(weak_node, 2 * reserve_bytes));
    }
    holdfast_storage_rocksdb::describe_metrics();
    node.install_log_level_setter(move |level| {
        let changed = log_level::filter_for_runtime_level(level, &configured_level)?;
        filter(changed).map_err(|error| error.to_string())
    });
    let node_id = node.group().status().node_id;
    let failed = |reason: String| match returns_empty && !node.has_data() {
        true => Err(empty_data_dir_failure(node_id, &reason)),
        false => Err(rebuild.add_restart_hint(fatal_failure(node_id, &reason))),
    };
    tokio::select! {
        biased;
        // A failed node must not acknowledge anything, so there is no clean shutdown.
        reason = node.wait_fatal() => failed(reason),
        signal = wait_for_stop_signal(&mut signals, hang_up, &node) => {
            logging::STOPPING.store(true, Ordering::Relaxed);
            tracing::info!(signal, "stopping: handing over leadership, then completing running requests");
            tokio::select! {
                biased;
                reason = node.wait_fatal() => failed(reason),
                () = node.shutdown() => Ok(()),
                signal = signals.next() => {
                    let why = format!("received a second {signal} while stopping; stopped immediately");
                    Err(Failure::new(Exit::Interrupted, why))
                }
            }
        }
    }
}

/// The exit code for a node that did not start. Wrong settings and ports in use are errors of
/// configuration. An unusable data directory is fatal, to protect its data.
fn start_failure(error: &StartError) -> Failure {
    let exit = match error {
        StartError::Config(_) | StartError::Transport(_) | StartError::Found(_) => Exit::Usage,
        // Exit with a code that allows a restart, because the address or the other voters may
        // become available.
        StartError::NoSuchAddress(_) | StartError::NoMajority { .. } => Exit::Unavailable,
        StartError::Consensus(_)
        | StartError::IdUsed { .. }
        | StartError::IdInUse { .. }
        | StartError::Removed { .. }
        | StartError::OtherCluster { .. } => Exit::Fatal,
    };
    Failure::new(exit, error.to_string())
}

/// Waits for a signal that stops the node. On each SIGHUP from `hang_up`, the node reloads its
/// certificates.
async fn wait_for_stop_signal(
    signals: &mut Signals,
    hang_up: Option<Signal>,
    node: &NodeHandle,
) -> &'static str {
    let Some(mut hang_up) = hang_up else {
        return signals.next().await;
    };
    loop {
        tokio::select! {
            biased;
            signal = signals.next() => return signal,
            _ = hang_up.recv() => node.read_certificates(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// systemd restarts a node after exit code 5, but not after 2: see `cluster/holdfast.service`.
    #[test]
    fn a_node_whose_address_stays_missing_may_be_restarted() {
        let missing = start_failure(&StartError::NoSuchAddress("no such address".into()));
        assert_eq!(missing.exit as u8, 5);
        let taken = start_failure(&StartError::Transport("the port is in use".into()));
        assert_eq!(taken.exit as u8, 2);
        let unit = include_str!("../../../../cluster/holdfast.service");
        assert!(unit.contains("\nRestart=on-failure\nRestartPreventExitStatus=2 9\n"));
    }

    #[test]
    fn systemd_keeps_what_the_last_archive_needs_until_the_node_has_stopped() {
        let unit = include_str!("../../../../cluster/holdfast.service");
        let after = unit.lines().find(|line| line.starts_with("After=")).unwrap();
        for target in ["network-online", "nss-lookup", "remote-fs"] {
            assert!(after.contains(&format!("{target}.target")), "{target}");
        }
        assert!(unit.contains("\nTimeoutStopSec=60\n"));
    }

    #[test]
    fn a_node_without_file_descriptors_may_be_restarted() {
        let exit =
            |errno| fatal_failure(1, &format!("reading failed: {}", std::io::Error::from(errno))).exit as u8;
        assert_eq!(exit(rustix::io::Errno::MFILE), 5);
        assert_eq!(exit(rustix::io::Errno::IO), 9);
    }
}
