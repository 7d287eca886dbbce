//! Why the cluster did not start or stop.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// Why a cluster on this machine could not be started or stopped.
#[derive(Debug)]
pub enum LocalError {
    /// A file or a process could not be used.
    Io {
        /// The operation that failed.
        what: String,
        /// The system's error.
        why: std::io::Error,
    },
    /// A node ended before the cluster was ready.
    NodeEnded {
        /// The node's number.
        node: u64,
        /// The path of the node's log.
        log: PathBuf,
        /// The last lines of the node's log.
        last_lines: String,
    },
    /// All nodes run, but the cluster does not answer.
    NoAnswer {
        /// How long the caller waited for an answer.
        limit: Duration,
        /// The last error.
        why: String,
        /// The directory with the logs.
        home: PathBuf,
    },
    /// The caller asked to stop waiting.
    Interrupted,
    /// A node still runs after SIGKILL.
    StillRunning,
}

impl LocalError {
    pub(crate) fn io(what: impl Into<String>, why: std::io::Error) -> Self {
        let what = what.into();
        LocalError::Io { what, why }
    }
}

impl fmt::Display for LocalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LocalError::Io { what, why } => write!(f, "{what}: {why}"),
            LocalError::NodeEnded {
                node,
                log,
                last_lines,
            } => write!(
                f,
                "node {node} stopped. The end of {}:\n\n{last_lines}",
                log.display()
            ),
            LocalError::NoAnswer { limit, why, home } => write!(
                f,
                "the cluster did not respond within {} s: {why}\nThe nodes' logs are in {}.",
                limit.as_secs(),
                home.display()
            ),
            LocalError::Interrupted => f.write_str("interrupted"),
            LocalError::StillRunning => {
                f.write_str("a node is still running after SIGKILL; its disk may be stuck")
            }
        }
    }
}

impl std::error::Error for LocalError {}

impl From<LocalError> for String {
    fn from(error: LocalError) -> Self {
        error.to_string()
    }
}
