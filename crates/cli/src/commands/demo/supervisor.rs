//! Restarts the nodes of a demo, as systemd would: after a crash or a kill, but not if the node
//! would fail again.

use std::path::Path;
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

use holdfast_local::{LocalCluster, LocalNode};

use super::{failure, signals};
use crate::terminal::exit::{Exit, Failure};

/// Time between the end of a node and its next start, seconds. It is long enough to see that the
/// cluster works without the node.
pub(super) const RESTART_DELAY_S: u64 = 10;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The nodes, and the program that they run.
pub(super) struct Supervisor<'a> {
    program: &'a Path,
    nodes: Vec<Supervised>,
}

struct Supervised {
    node: LocalNode,
    state: State,
}

enum State {
    Running(Child),
    /// The node has ended, and starts again at this time.
    Waiting(Instant),
    /// The node has ended, and a new start would not help.
    Ended,
}

impl<'a> Supervisor<'a> {
    /// Starts all nodes.
    pub(super) fn start(cluster: &LocalCluster, program: &'a Path) -> Result<Self, Failure> {
        let mut nodes = Vec::new();
        for node in cluster.nodes() {
            let state = State::Running(start(&node, program)?);
            nodes.push(Supervised { node, state });
        }
        Ok(Supervisor { program, nodes })
    }

    /// Watches the nodes until a signal arrives. Fails if no node is left.
    pub(super) fn watch(&mut self) -> Result<(), Failure> {
        while !signals::is_told_to_stop() {
            for supervised in &mut self.nodes {
                supervised.check(self.program)?;
            }
            if self.nodes.iter().all(|one| matches!(one.state, State::Ended)) {
                return Err(Failure::new(Exit::Internal, "all nodes have stopped"));
            }
            std::thread::sleep(CHECK_INTERVAL);
        }
        Ok(())
    }
}

impl Supervised {
    fn check(&mut self, program: &Path) -> Result<(), Failure> {
        let id = self.node.id;
        match &mut self.state {
            State::Running(process) => {
                let status = process
                    .try_wait()
                    .map_err(|error| Failure::io(format!("cannot watch node {id}"), &error))?;
                if let Some(status) = status {
                    self.state = self.after(status);
                }
            }
            State::Waiting(until) if Instant::now() >= *until => {
                self.state = State::Running(start(&self.node, program)?);
                note!("Node {id} has been started again.");
            }
            State::Waiting(_) | State::Ended => {}
        }
        Ok(())
    }

    /// Reports the end of the node, and decides whether it starts again.
    fn after(&self, status: ExitStatus) -> State {
        let id = self.node.id;
        if is_final(status) {
            note!(
                "Node {id} has stopped ({status}) and stays down. The end of its log:\n\n{}\n",
                self.node.last_lines()
            );
            return State::Ended;
        }
        note!(
            "Node {id} has ended ({status}). It starts again in {RESTART_DELAY_S} s. Two of three nodes are enough to go on."
        );
        State::Waiting(Instant::now() + Duration::from_secs(RESTART_DELAY_S))
    }
}

/// Whether a node that ended like this would fail again. The unit for systemd has the same rule.
fn is_final(status: ExitStatus) -> bool {
    [Exit::Usage, Exit::Fatal]
        .into_iter()
        .any(|exit| status.code() == Some(exit as i32))
}

fn start(node: &LocalNode, program: &Path) -> Result<Child, Failure> {
    let parent = std::process::id().to_string();
    node.start(program, &["--end-with", &parent]).map_err(failure)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[test]
    fn a_node_that_would_fail_again_stays_down() {
        let exited = |code: i32| ExitStatus::from_raw(code << 8);
        let killed = ExitStatus::from_raw(9);
        assert!(is_final(exited(2)) && is_final(exited(9)));
        assert!(!is_final(exited(1)) && !is_final(exited(5)) && !is_final(killed));
    }
}
