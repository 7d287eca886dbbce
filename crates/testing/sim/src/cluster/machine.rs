//! One machine, and the process on it.

use std::sync::Arc;
use std::time::Duration;

use holdfast_node::{Config, NodeHandle, StartError};
use holdfast_storage::engine::EngineError;
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::NodeId;
use madsim::runtime::{Handle, NodeHandle as MachineHandle};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc};
use tonic::network;

use super::settings::OTHER_CLUSTER_ID;
use super::{SkewedClock, lock};
use crate::config::IdentityPart;
use crate::fail_stop::FailStopJudge;
use crate::trace;

/// How long a process keeps running after a fatal error. The simulation reports any response in
/// this time as a violation.
const EXIT_DELAY_AFTER_FATAL_ERROR: Duration = Duration::from_millis(100);

/// A simulated machine that runs one node.
pub(super) struct Machine {
    pub(super) id: NodeId,
    pub(super) host: MachineHandle,
    pub(super) inside: Arc<ProcessContext>,
}

/// The disks, clock and other state that the node process on a simulated machine can access.
pub(super) struct ProcessContext {
    pub(super) id: NodeId,
    /// The machine's disks. The last one is in use; the earlier ones were lost with all their data.
    pub(super) disks: Mutex<Vec<FaultyDisk>>,
    pub(super) clock: Arc<SkewedClock>,
    pub(super) ended: mpsc::UnboundedSender<NodeId>,
    pub(super) fail_stop: Arc<FailStopJudge>,
    pub(super) stop: Notify,
    /// Notified when the process tries to write while the engine accepts no writes.
    pub(super) write_blocked: Arc<Notify>,
    pub(super) state: Mutex<MachineState>,
}

pub(super) struct MachineState {
    pub(super) config: Config,
    /// Incremented at each start of the process.
    pub(super) incarnation: u64,
    pub(super) running: Option<Arc<NodeHandle>>,
    /// Why processes on this machine ended by themselves, with their incarnations.
    pub(super) fatal: Vec<(u64, String)>,
    /// The number of faults or operators that currently prevent the process from starting.
    pub(super) held_down: u32,
    /// How many faults are pausing the process now.
    pub(super) pauses: u32,
    /// The process reported an error that a restart cannot fix.
    pub(super) unrestartable: bool,
    /// Which part of the node's identity is wrong in its configuration.
    pub(super) misnamed: Option<IdentityPart>,
}

impl Machine {
    /// Ends the process immediately.
    pub(super) fn kill_process(&self, handle: &Handle) {
        {
            let mut state = self.inside.state();
            state.running = None;
            state.pauses = 0;
        }
        // A paused process must be resumed before it is killed. Otherwise, the simulator would drop
        // the paused tasks while it holds its own lock, and could deadlock.
        network::thaw(self.host.id());
        handle.resume(self.host.id());
        handle.kill(self.host.id());
    }
}

impl ProcessContext {
    pub(super) fn state(&self) -> MutexGuard<'_, MachineState> {
        lock(&self.state)
    }

    /// Installs the disk's callbacks. They report disk errors to the fail-stop checker, and signal
    /// when a write is blocked.
    pub(super) fn install_disk_callbacks(self: &Arc<Self>) {
        let inside = Arc::downgrade(self);
        self.disk().set_failure_callback(move |error| {
            if let Some(inside) = inside.upgrade() {
                let incarnation = inside.state().incarnation;
                inside
                    .fail_stop
                    .record_disk_failure(inside.id, incarnation, error);
            }
        });
        let write_blocked = Arc::clone(&self.write_blocked);
        self.disk().set_stall_callback(move || write_blocked.notify_one());
    }

    pub(super) fn disk(&self) -> FaultyDisk {
        let disks = lock(&self.disks);
        disks
            .last()
            .expect("a machine has a disk from the beginning")
            .clone()
    }

    /// The node's process: runs the production start-up code on the machine's disk, until the node
    /// fails or is told to stop.
    pub(super) async fn run_node_process(self: Arc<Self>) {
        let (config, incarnation) = {
            let mut state = self.state();
            state.incarnation += 1;
            let mut config = state.config.clone();
            let others = config.cluster.initial_members.iter().map(|member| member.id);
            match (state.misnamed, others.clone().find(|other| *other != self.id)) {
                (Some(IdentityPart::Cluster), _) => config.cluster.id = OTHER_CLUSTER_ID,
                (Some(IdentityPart::Node), Some(another)) => config.node.id = another,
                // Keep the node ID if no fault changes it, or if the node joined later. The wrong
                // ID is taken from another initial member, and the configuration of a node that
                // joined later lists none.
                (Some(IdentityPart::Node), None) | (None, _) => {}
            }
            (config, state.incarnation)
        };
        let id = self.id;
        let (clock, rebuilds_empty) = (Arc::clone(&self.clock), config.automation.rebuild_empty);
        let started = match self.disk().open() {
            Ok(engine) => holdfast_node::start(config, Arc::new(engine), clock)
                .await
                .map_err(|error| (is_permanent_error(&error, rebuilds_empty), error.to_string())),
            Err(error) => Err((true, error.to_string())),
        };
        match started {
            Ok(node) => {
                let node = Arc::new(node);
                self.state().running = Some(Arc::clone(&node));
                tokio::select! {
                    biased;
                    message = node.wait_fatal() => self.exit_after_grace_period(incarnation, message).await,
                    () = self.stop.notified() => tokio::select! {
                        biased;
                        message = node.wait_fatal() => self.exit_after_grace_period(incarnation, message).await,
                        () = node.shutdown() => trace::event("stopped", &format!("node={id}")),
                    },
                }
                self.state().running = None;
            }
            Err((unrestartable, message)) => {
                self.state().unrestartable |= unrestartable;
                self.record_exit(incarnation, "start_failed", message);
            }
        }
        // Sending fails only when the run is over.
        let _ = self.ended.send(id);
    }

    /// Ends a process that has had a fatal error, after a grace period. The delay exposes a node
    /// that wrongly keeps answering after the error.
    async fn exit_after_grace_period(&self, incarnation: u64, message: String) {
        self.record_exit(incarnation, "fatal", message);
        self.state().running = None;
        tokio::time::sleep(EXIT_DELAY_AFTER_FATAL_ERROR).await;
    }

    fn record_exit(&self, incarnation: u64, what: &str, message: String) {
        trace::event(what, &format!("node={} message={message}", self.id));
        self.state().fatal.push((incarnation, message));
        self.fail_stop
            .record_exit(self.id, incarnation, self.disk().last());
    }
}

/// Whether the error would recur after a restart. A failed read from the disk does not count,
/// because the read may succeed the next time.
fn is_permanent_error(error: &StartError, rebuilds_empty: bool) -> bool {
    use holdfast_consensus::StartError as Consensus;
    match error {
        StartError::Transport(_) | StartError::Consensus(Consensus::Raft(_)) => false,
        StartError::NoMajority { .. } => false,
        StartError::IdUsed { .. } => !rebuilds_empty,
        StartError::Consensus(Consensus::Engine(error)) => matches!(error, EngineError::Damaged { .. }),
        _ => true,
    }
}
