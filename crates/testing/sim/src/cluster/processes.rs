//! Ends, pauses and starts the processes on the machines.

use std::sync::Arc;
use std::time::Duration;

use holdfast_storage::engine::Seq;
use holdfast_types::NodeId;
use tokio::sync::mpsc;
use tonic::network;

use super::Cluster;
use crate::trace;

/// How long a supervisor waits before it restarts a process that ended by itself.
const RESTART_DELAY: Duration = Duration::from_millis(1_500);

impl Cluster {
    /// Kills the process. The machine stays on, so everything written is kept.
    pub fn kill(&self, id: NodeId) {
        let machine = self.machine(id);
        trace::event("kill", &format!("node={id}"));
        machine.kill_process(&self.handle);
    }

    /// Cuts the power of a machine. The process ends at once, and a random prefix of the unsynced
    /// writes is kept.
    pub fn cut_power(&self, id: NodeId) -> Seq {
        let machine = self.machine(id);
        let disk = machine.inside.disk();
        let written = disk.last();
        let kept = disk.crash();
        network::power_off(machine.host.id());
        machine.kill_process(&self.handle);
        trace::event(
            "cut_power",
            &format!("node={id} written={} kept={}", written.0, kept.0),
        );
        kept
    }

    /// Asks the process to stop, as SIGTERM does. A process that is still starting is killed.
    pub fn stop(&self, id: NodeId) {
        let machine = self.machine(id);
        trace::event("stop", &format!("node={id}"));
        if machine.inside.state().running.is_some() {
            machine.inside.stop.notify_one();
        } else {
            machine.kill_process(&self.handle);
        }
    }

    /// Switches a machine off permanently.
    pub(crate) fn retire_machine(&self, id: NodeId) {
        trace::event("retire", &format!("node={id}"));
        self.membership_changes().gone.insert(id);
        self.block_restart(id);
        self.machine(id).kill_process(&self.handle);
    }

    /// Keeps the process from being started until [`unblock_restart`](Self::unblock_restart) has
    /// been called as often as `block_restart`.
    pub fn block_restart(&self, id: NodeId) {
        self.machine(id).inside.state().held_down += 1;
    }

    /// Undoes one [`block_restart`](Self::block_restart). Starts the process if nothing else blocks
    /// its restart.
    pub fn unblock_restart(&self, id: NodeId) {
        let start = {
            let machine = self.machine(id);
            let mut state = machine.inside.state();
            state.held_down = state.held_down.saturating_sub(1);
            state.held_down == 0
        };
        if start {
            self.restart(id);
        }
    }

    /// Restarts the process on its disk, unless its restart is blocked or its last error was
    /// permanent.
    pub fn restart(&self, id: NodeId) {
        let machine = self.machine(id);
        {
            let state = machine.inside.state();
            if state.held_down > 0 || state.unrestartable {
                return;
            }
        }
        trace::event("restart", &format!("node={id}"));
        machine.kill_process(&self.handle);
        network::power_on(machine.host.id());
        self.handle.restart(machine.host.id());
    }

    /// Pauses the process until [`resume`](Self::resume) has been called as often as `pause`.
    pub fn pause(&self, id: NodeId) {
        let machine = self.machine(id);
        machine.inside.state().pauses += 1;
        self.handle.pause(machine.host.id());
        network::freeze(machine.host.id());
        trace::event("pause", &format!("node={id}"));
    }

    /// Undoes one [`pause`](Self::pause).
    pub fn resume(&self, id: NodeId) {
        let machine = self.machine(id);
        let go = {
            let mut state = machine.inside.state();
            state.pauses = state.pauses.saturating_sub(1);
            state.pauses == 0
        };
        if go {
            self.fail_stop.record_process_resumed(id);
            network::thaw(machine.host.id());
            self.handle.resume(machine.host.id());
            trace::event("resume", &format!("node={id}"));
        }
    }

    /// Whether the process is paused.
    pub(crate) fn is_paused(&self, id: NodeId) -> bool {
        self.machine(id).inside.state().pauses > 0
    }

    /// Undoes every `block_restart` and `pause` of a node, and starts the node unless it was
    /// switched off permanently. It starts even if its last error ruled out a restart.
    pub(crate) fn clear_process_faults(&self, id: NodeId) {
        if self.is_retired(id) {
            return;
        }
        let (paused, runs) = {
            let machine = self.machine(id);
            let mut state = machine.inside.state();
            state.held_down = 0;
            state.unrestartable = false;
            let paused = std::mem::take(&mut state.pauses) > 0;
            (paused, state.running.is_some())
        };
        if paused {
            self.fail_stop.record_process_resumed(id);
            network::thaw(self.machine_id(id));
            self.handle.resume(self.machine_id(id));
        }
        if !runs {
            self.restart(id);
        }
    }

    /// Restarts a process that ended with a permanent error. Call this once the error's cause is
    /// fixed.
    pub(crate) fn force_restart(&self, id: NodeId) {
        self.machine(id).inside.state().unrestartable = false;
        self.restart(id);
    }
}

/// Restarts processes that ended by themselves.
pub(super) async fn restart_exited_processes(
    cluster: Arc<Cluster>,
    mut ends: mpsc::UnboundedReceiver<NodeId>,
) {
    while let Some(id) = ends.recv().await {
        let cluster = Arc::clone(&cluster);
        let incarnation = cluster.incarnation(id);
        madsim::task::spawn(async move {
            tokio::time::sleep(RESTART_DELAY).await;
            if cluster.incarnation(id) == incarnation {
                cluster.restart(id);
            }
        });
    }
}
