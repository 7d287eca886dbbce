//! How a command ends: an exit code for scripts, and a message for people.
//!
//! The codes are part of the public interface. `holdfast --help` lists them.

mod call_error;
mod library_error;

use std::io::ErrorKind;

use holdfast_client::{ClientError, InvalidEndpoint, Outcome};
use holdfast_wire::status::code_name;
use serde_json::json;
use tonic::Code;

use self::call_error::retry_advice;
use crate::terminal::output::Format;
use crate::terminal::sent;

/// Exit codes of failed commands. Success is `0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Exit {
    /// A bug or a failing machine, either here (such as a file that cannot be written) or in the
    /// cluster.
    Internal = 1,
    /// The command, its input or the configuration is invalid. Running it again will not help.
    Usage = 2,
    /// The account, node or other object does not exist.
    NotFound = 3,
    /// The current state does not allow it: the identifier is taken, the etag is stale, or the
    /// account is in the wrong state.
    Conflict = 4,
    /// No node was able to answer in time, and nothing was changed.
    Unavailable = 5,
    /// The change may or may not have been applied. Retry the command with the request ID that was
    /// printed.
    UnknownOutcome = 6,
    /// The command completed, but some items were rejected.
    PartlyRejected = 7,
    /// The caller lacks permission.
    Denied = 8,
    /// The node stopped, or refused to start, because continuing might lose data. The message says
    /// what to do.
    Fatal = 9,
    /// Interrupted by a signal (128 + SIGINT, the convention of shells).
    Interrupted = 130,
}

impl Exit {
    /// The exit code for an I/O error. A wrong path is a usage error, and a failing disk is an
    /// internal error.
    fn from_io_error_kind(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::NotFound
            | ErrorKind::PermissionDenied
            | ErrorKind::IsADirectory
            | ErrorKind::NotADirectory
            | ErrorKind::InvalidFilename
            | ErrorKind::InvalidData => Exit::Usage,
            _ => Exit::Internal,
        }
    }
}

/// The table of exit codes in `--help`.
pub(crate) const EXIT_CODES_HELP: &str = "\
Exit codes:
  0  success
  1  internal error, in this command or in the cluster
  2  invalid command, input or configuration
  3  not found
  4  not possible in the current state (identifier taken, stale etag, wrong account state)
  5  cluster unavailable; nothing was changed
  6  outcome unknown: repeat with the request id that was printed
  7  completed, but some items were rejected
  8  permission denied
  9  the node stopped or refused to start, to protect its data";

/// Why a command failed.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    pub(crate) message: String,
    /// What the user can do about the failure, if known.
    pub(crate) hint: Option<String>,
    /// The error from the cluster, for `--output json`.
    pub(crate) cause: Option<ClientError>,
    /// Whether the failure has been printed already.
    reported: bool,
}

impl Failure {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Failure {
            exit,
            message: message.into(),
            hint: None,
            cause: None,
            reported: false,
        }
    }

    /// Prints the failure as a line of the JSON log. [`report`](Self::report) then prints nothing.
    pub(crate) fn log_as_json(mut self) -> Self {
        let mut line = json!({
            "timestamp": jiff::Timestamp::now().to_string(),
            "level": "ERROR",
            "message": self.message,
            "target": "holdfast",
            "exit_code": self.exit as u8,
        });
        if let Some(hint) = &self.hint {
            line["hint"] = json!(hint);
        }
        note!("{line}");
        self.reported = true;
        self
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Marks this as a failure to print the result of a change that succeeded. `done` describes the
    /// change.
    pub(crate) fn after_successful_change(mut self, done: impl std::fmt::Display) -> Self {
        self.message = format!("{done}, but the result cannot be printed: {}", self.message);
        self
    }

    /// The failure for an I/O error on a file or the terminal.
    pub(crate) fn io(what: impl std::fmt::Display, error: &std::io::Error) -> Self {
        Self::new(Exit::from_io_error_kind(error.kind()), format!("{what}: {error}"))
    }

    /// The failure of a command that the user interrupted. If it had sent a change, the hint says
    /// how to retry it safely.
    pub(crate) fn interrupted() -> Self {
        const MESSAGE: &str = "interrupted";
        let Some(request_id) = sent::sent_request_id() else {
            return Self::new(Exit::Interrupted, MESSAGE);
        };
        let mut error = ClientError::local(Code::Cancelled, MESSAGE, Outcome::Unknown);
        error.request_id = Some(request_id.to_owned());
        Failure {
            exit: Exit::Interrupted,
            message: MESSAGE.to_owned(),
            ..Self::from(error)
        }
    }

    /// Whether running the same command again can succeed, with the same request ID if it has one.
    fn is_retryable(&self) -> bool {
        match &self.cause {
            Some(cause) => cause.is_retryable(),
            None => matches!(self.exit, Exit::Unavailable | Exit::Interrupted),
        }
    }

    /// Prints the failure on standard error, in the requested format.
    pub(crate) fn report(&self, format: Format) {
        if self.reported {
            return;
        }
        match format {
            Format::Human => {
                note!("error: {}", self.message);
                if let Some(hint) = &self.hint {
                    note!("  hint: {hint}");
                }
                if let Some(retry) = self.cause.as_ref().and_then(retry_advice) {
                    note!("  retry: {retry}");
                }
            }
            Format::Json => {
                let mut error = json!({ "message": self.message, "exit_code": self.exit as u8 });
                error["retryable"] = json!(self.is_retryable());
                if let Some(hint) = &self.hint {
                    error["hint"] = json!(hint);
                }
                if let Some(cause) = &self.cause {
                    error["code"] = json!(code_name(cause.code));
                    error["reason"] = json!(cause.reason);
                    error["outcome"] = json!(match cause.outcome {
                        Outcome::NotApplied => "NOT_APPLIED",
                        Outcome::Unknown => "UNKNOWN",
                    });
                    error["retry_after_ms"] = json!(cause.retry_after.map(|wait| wait.as_millis() as u64));
                    error["metadata"] = json!(cause.metadata);
                    error["request_id"] = json!(cause.request_id);
                    error["field_violations"] = cause
                        .violations
                        .iter()
                        .map(|violation| json!({ "field": violation.field, "description": violation.description }))
                        .collect();
                }
                note!("{}", json!({ "error": error }));
            }
        }
    }
}

impl From<InvalidEndpoint> for Failure {
    fn from(error: InvalidEndpoint) -> Self {
        Failure::usage(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_file_is_the_users_mistake() {
        for kind in [
            ErrorKind::NotFound,
            ErrorKind::IsADirectory,
            ErrorKind::InvalidData,
        ] {
            assert_eq!(Failure::io("file", &kind.into()).exit, Exit::Usage, "{kind}");
        }
        let full = ErrorKind::StorageFull.into();
        assert_eq!(Failure::io("file", &full).exit, Exit::Internal);
    }
}
