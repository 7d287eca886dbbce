//! Restarts the nodes of a demo, as systemd would: after a crash or a kill, but not if the node
//! would fail again.

use std::path::Path;
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

use holdfast_local::{LocalCluster, LocalNode};

use super::{signals, to_failure};
use crate::terminal::exit::{Exit, Failure};

/// The delay before a node that has exited is restarted, in seconds. It is long enough to see that
/// the cluster works without the node.
pub(super) const RESTART_DELAY_S: u64 = 10;

const PROCESS_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The nodes, and the program that they run.
pub(super) struct Supervisor<'a> {
    program: &'a Path,
    nodes: Vec<SupervisedNode>,
}

struct SupervisedNode {
    node: LocalNode,
    state: RunState,
}

enum RunState {
    Running(Child),
    /// The node has exited, and is restarted at this time.
    Waiting(Instant),
    /// The node has exited, and a restart would not help.
    Ended,
}

impl<'a> Supervisor<'a> {
    /// Starts all nodes.
    pub(super) fn start(cluster: &LocalCluster, program: &'a Path) -> Result<Self, Failure> {
        let mut nodes = Vec::new();
        for node in cluster.nodes() {
            let state = RunState::Running(start_node(&node, program)?);
            nodes.push(SupervisedNode { node, state });
        }
        Ok(Supervisor { program, nodes })
    }

    /// Watches the nodes until a signal arrives. Fails if no node is left.
    pub(super) fn supervise_nodes(&mut self) -> Result<(), Failure> {
        while !signals::stop_requested() {
            for supervised in &mut self.nodes {
                supervised.poll_process(self.program)?;
            }
            if self.nodes.iter().all(|one| matches!(one.state, RunState::Ended)) {
                return Err(Failure::new(Exit::Internal, "all nodes have stopped"));
            }
            std::thread::sleep(PROCESS_POLL_INTERVAL);
        }
        Ok(())
    }
}

impl SupervisedNode {
    fn poll_process(&mut self, program: &Path) -> Result<(), Failure> {
        let id = self.node.id;
        match &mut self.state {
            RunState::Running(process) => {
                let status = process
                    .try_wait()
                    .map_err(|error| Failure::io(format!("cannot watch node {id}"), &error))?;
                if let Some(status) = status {
                    self.state = self.handle_exit(status);
                }
            }
            RunState::Waiting(until) if Instant::now() >= *until => {
                self.state = RunState::Running(start_node(&self.node, program)?);
                note!("Node {id} has been started again.");
            }
            RunState::Waiting(_) | RunState::Ended => {}
        }
        Ok(())
    }

    /// Reports the node's exit, and decides whether it is restarted.
    fn handle_exit(&self, status: ExitStatus) -> RunState {
        let id = self.node.id;
        if is_permanent_failure(status) {
            note!(
                "Node {id} has stopped ({status}) and stays down. The end of its log:\n\n{}\n",
                self.node.last_lines()
            );
            return RunState::Ended;
        }
        note!(
            "Node {id} has ended ({status}). It starts again in {RESTART_DELAY_S} s. Two of three nodes are enough to go on."
        );
        RunState::Waiting(Instant::now() + Duration::from_secs(RESTART_DELAY_S))
    }
}

/// Whether a node with this exit status would fail again. The systemd unit has the same rule.
fn is_permanent_failure(status: ExitStatus) -> bool {
    [Exit::Usage, Exit::Fatal]
        .into_iter()
        .any(|exit| status.code() == Some(exit as i32))
}

fn start_node(node: &LocalNode, program: &Path) -> Result<Child, Failure> {
    let parent = std::process::id().to_string();
    node.start(program, &["--end-with", &parent]).map_err(to_failure)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[test]
    fn a_node_that_would_fail_again_stays_down() {
        let exited = |code: i32| ExitStatus::from_raw(code << 8);
        let killed = ExitStatus::from_raw(9);
        assert!(is_permanent_failure(exited(2)) && is_permanent_failure(exited(9)));
        assert!(
            !is_permanent_failure(exited(1))
                && !is_permanent_failure(exited(5))
                && !is_permanent_failure(killed)
        );
    }
}
