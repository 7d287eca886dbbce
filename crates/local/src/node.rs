//! One node: its files and its process.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::error::LocalError;
use crate::{environment, processes, wait_until};

/// Sections of the configuration that differ between nodes. Inherited `HOLDFAST_` variables for
/// these sections are removed, because they are meant for another node. Other variables, such as
/// `HOLDFAST_LOG__LEVEL`, apply to these nodes too.
const PER_NODE_ENV_PREFIXES: [&str; 4] = ["NODE__", "CLUSTER__", "LISTEN__", "TLS__"];

/// How many of the last log lines an error message includes.
const LOG_TAIL_LINES: usize = 15;

/// A node of a cluster on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalNode {
    /// The node's number, from 1.
    pub id: u64,
    home: PathBuf,
}

impl LocalNode {
    /// Node `id` of the cluster whose files are in `home`, an absolute path.
    pub fn new(id: u64, home: &Path) -> Self {
        LocalNode {
            id,
            home: home.to_owned(),
        }
    }

    fn file_path(&self, extension: &str) -> PathBuf {
        self.home.join(format!("node{}.{extension}", self.id))
    }

    /// Path of the node's configuration.
    pub fn config(&self) -> PathBuf {
        self.file_path("toml")
    }

    /// Path of the node's data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.home.join(format!("node{}", self.id))
    }

    /// Path of the node's log.
    pub fn log(&self) -> PathBuf {
        self.file_path("log")
    }

    /// Path of the file with the node's process id.
    pub fn pid_file(&self) -> PathBuf {
        self.file_path("pid")
    }

    /// The node's process, if it is running. A pid file may be left over from a crash, so the
    /// process must also be a `holdfast serve` with this node's configuration.
    pub fn pid(&self) -> Option<u32> {
        let pid: u32 = fs::read_to_string(self.pid_file()).ok()?.trim().parse().ok()?;
        // A zombie, a process that has ended but that its parent has not waited for, has no command
        // line.
        let command_line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let words: Vec<&[u8]> = command_line.split(|byte| *byte == 0).collect();
        let config = self.config();
        let is_ours = words.contains(&b"serve".as_slice()) && words.contains(&config.as_os_str().as_bytes());
        is_ours.then_some(pid)
    }

    /// The command `holdfast serve --config FILE` for this node. `binary` is an absolute path.
    pub fn serve_command(&self, binary: &Path) -> Command {
        let mut command = Command::new(binary);
        environment::remove_env_vars(&mut command, |name| {
            PER_NODE_ENV_PREFIXES
                .iter()
                .any(|section| name.starts_with(section))
        });
        command.arg("serve").arg("--config").arg(self.config());
        command
    }

    /// Makes `command` run in the cluster's directory, and append its output to the node's log.
    pub fn log_output(&self, command: &mut Command) -> Result<(), LocalError> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log())
            .map_err(|why| self.io_error("cannot open its log", why))?;
        let errors = log
            .try_clone()
            .map_err(|why| self.io_error("cannot share its log", why))?;
        command
            .current_dir(&self.home)
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors);
        Ok(())
    }

    fn io_error(&self, what: &str, why: std::io::Error) -> LocalError {
        LocalError::io(format!("node {}: {what}", self.id), why)
    }

    /// Starts the node in its own process group, so that Ctrl-C in the terminal does not stop it.
    /// `arguments` are added to `holdfast serve --config FILE`. `binary` is an absolute path.
    ///
    /// The caller may drop the returned process. The node then runs on.
    pub fn start(&self, binary: &Path, arguments: &[&str]) -> Result<Child, LocalError> {
        let mut command = self.serve_command(binary);
        self.log_output(&mut command)?;
        let mut pid_file =
            File::create(self.pid_file()).map_err(|why| self.io_error("cannot create its pid file", why))?;
        let mut child = command
            .args(arguments)
            .process_group(0)
            .spawn()
            .map_err(|why| self.io_error("cannot start it", why))?;
        if let Err(why) = writeln!(pid_file, "{}", child.id()) {
            // Without a pid file, the process could not be stopped later, so kill it now.
            let _ = child.kill();
            let _ = child.wait();
            return Err(self.io_error("cannot write its pid file", why));
        }
        // Wait until `/proc` shows the new process's command line, because `pid` uses it to
        // recognize the process.
        wait_until(Duration::from_secs(1), || {
            self.pid().is_some() || !matches!(child.try_wait(), Ok(None))
        });
        Ok(child)
    }

    /// Removes the pid file after the process has ended.
    pub(crate) fn remove_pid_file(&self) {
        let _ = fs::remove_file(self.pid_file());
    }

    /// Sends a signal to the process that [`start`](Self::start) has started, if it is running.
    pub(crate) fn signal(&self, signal: &str) {
        if let Some(pid) = self.pid() {
            let _ = processes::send_signal(pid, signal);
        }
    }

    /// Builds the error for a node that has exited unexpectedly. It includes the last lines of the
    /// node's log.
    pub fn ended(&self) -> LocalError {
        LocalError::NodeEnded {
            node: self.id,
            log: self.log(),
            last_lines: self.last_lines(),
        }
    }

    /// The last lines of the node's log.
    pub fn last_lines(&self) -> String {
        let text = fs::read_to_string(self.log()).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn only_a_node_with_this_configuration_counts_as_running() {
        let home = tempfile::tempdir().unwrap();
        let node = LocalNode::new(1, home.path());
        assert_eq!(node.pid(), None);
        // The process ID in the pid file now belongs to another program: this test.
        fs::write(node.pid_file(), format!("{}\n", std::process::id())).unwrap();
        assert_eq!(node.pid(), None);

        // A shell that ignores the arguments takes the place of `holdfast`.
        let shell = home.path().join("shell");
        fs::write(&shell, "#!/bin/sh\nkill -STOP $$\n").unwrap();
        fs::set_permissions(&shell, fs::Permissions::from_mode(0o755)).unwrap();
        let mut child = node.start(&shell, &[]).unwrap();
        assert_eq!(node.pid(), Some(child.id()));
        node.signal("KILL");
        child.wait().unwrap();
        assert_eq!(node.pid(), None);
    }
}
