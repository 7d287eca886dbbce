//! The node processes of a cluster that is killed when its owner, such as a test or a benchmark,
//! drops it.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use crate::error::LocalError;
use crate::wait::wait_exit;

/// One process for each running node, by the node's id. Dropping this kills them. They stay in this
/// process's process group, so Ctrl-C ends them too.
#[derive(Debug, Default)]
pub struct Processes {
    children: BTreeMap<u64, Child>,
}

impl Processes {
    /// Starts `command` as the process of a node that is not running.
    pub fn spawn(&mut self, node: u64, mut command: Command) -> Result<(), LocalError> {
        let problem = format!("cannot start {command:?} as node {node}");
        if self.children.contains_key(&node) {
            return Err(LocalError::io(problem, ErrorKind::AlreadyExists.into()));
        }
        let child = command.spawn().map_err(|why| LocalError::io(problem, why))?;
        self.children.insert(node, child);
        Ok(())
    }

    /// Ids of the nodes that have a process. A process that has ended by itself counts until
    /// [`wait`](Self::wait) has reported it.
    pub fn running(&self) -> Vec<u64> {
        self.children.keys().copied().collect()
    }

    /// The process id of a node.
    pub fn pid(&self, node: u64) -> Result<u32, LocalError> {
        let child = self.children.get(&node);
        child.map(Child::id).ok_or_else(|| not_running_error(node))
    }

    /// Sends a signal, such as `TERM`, to a node.
    pub fn signal(&self, node: u64, signal: &str) -> Result<(), LocalError> {
        send_signal(self.pid(node)?, signal)
            .map_err(|why| LocalError::io(format!("cannot signal node {node}"), why))
    }

    /// Waits until a node has ended. Returns `None` if it still runs after `limit`, or has no
    /// process.
    pub fn wait(&mut self, node: u64, limit: Duration) -> Option<ExitStatus> {
        let status = wait_exit(self.children.get_mut(&node)?, limit)?;
        self.children.remove(&node);
        Some(status)
    }

    /// Sends a signal to a node, and waits until it has ended. If that takes longer than `limit`,
    /// this kills the node and fails.
    pub fn stop(&mut self, node: u64, signal: &str, limit: Duration) -> Result<ExitStatus, LocalError> {
        self.signal(node, signal)?;
        if let Some(status) = self.wait(node, limit) {
            return Ok(status);
        }
        self.kill(node)?;
        let what = format!("node {node} did not stop within {limit:?} of SIG{signal}");
        Err(LocalError::io(what, ErrorKind::TimedOut.into()))
    }

    /// Sends SIGKILL to a node, and waits until it has ended.
    pub fn kill(&mut self, node: u64) -> Result<(), LocalError> {
        let child = self.children.remove(&node);
        let mut child = child.ok_or_else(|| not_running_error(node))?;
        let killed = child.kill().and_then(|()| child.wait().map(drop));
        killed.map_err(|why| LocalError::io(format!("cannot kill node {node}"), why))
    }

    /// Sends SIGKILL to all nodes at once, and waits until they have ended.
    pub fn kill_all(&mut self) {
        for child in self.children.values_mut() {
            let _ = child.kill();
        }
        for (_, mut child) in std::mem::take(&mut self.children) {
            let _ = child.wait();
        }
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        self.kill_all();
    }
}

fn not_running_error(node: u64) -> LocalError {
    LocalError::io(format!("node {node} is not running"), ErrorKind::NotFound.into())
}

/// Sends a signal to a process. This uses the shell's built-in `kill`, because the program `kill`
/// may not be installed.
pub(crate) fn send_signal(pid: u32, signal: &str) -> std::io::Result<()> {
    let status = Command::new("sh")
        .args(["-c", &format!("kill -{signal} {pid}")])
        .stderr(Stdio::null())
        .status()?;
    if status.success() {
        Ok(())
    } else {
        Err(std::io::Error::other(format!(
            "`kill -{signal}` ended with {status}"
        )))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::path::Path;

    use super::*;

    fn sleep_command() -> Command {
        let mut command = Command::new("sleep");
        command.arg("60");
        command
    }

    #[test]
    fn a_node_has_one_process_until_it_is_stopped() {
        let mut processes = Processes::default();
        processes.spawn(2, sleep_command()).unwrap();
        assert!(processes.spawn(2, sleep_command()).is_err());
        assert_eq!(processes.running(), [2]);
        let status = processes.stop(2, "TERM", Duration::from_secs(30)).unwrap();
        assert_eq!(status.signal(), Some(15));
        let refusal = processes.kill(2).unwrap_err().to_string();
        assert!(refusal.starts_with("node 2 is not running"), "{refusal}");
    }

    #[test]
    fn no_process_is_left_behind() {
        let mut processes = Processes::default();
        let pids = [1, 2].map(|node| {
            processes.spawn(node, sleep_command()).unwrap();
            processes.pid(node).unwrap()
        });
        let exist = || pids.map(|pid| Path::new(&format!("/proc/{pid}")).exists());
        // Processes ignore SIGWINCH by default, which simulates a node that hangs.
        assert!(processes.stop(1, "WINCH", Duration::ZERO).is_err());
        assert_eq!(exist(), [false, true]);
        drop(processes);
        assert_eq!(exist(), [false, false]);
    }
}
