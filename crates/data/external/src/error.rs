//! Why a command cannot continue.

use std::fmt::Display;

use holdfast_client::ClientError;

/// An error that a retry cannot fix.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The category of the error.
    pub kind: ErrorKind,
    /// The description that is shown to the user. It never contains a password.
    pub message: String,
    /// What the user can do about it, if known.
    pub hint: Option<String>,
}

/// The category of an [`Error`].
#[derive(Debug, PartialEq)]
pub enum ErrorKind {
    /// The URL, a file or a setting of the other system is wrong.
    Invalid,
    /// Another process uses the other system, or has changed it.
    Conflict,
    /// The other system refuses the login, or a permission is missing.
    Denied,
    /// The other system did not answer in time when it was opened.
    Unavailable,
    /// A file cannot be opened, read or written.
    Io(std::io::ErrorKind),
    /// The cluster refuses a call.
    Cluster(Box<ClientError>),
    /// A bug, here or in the cluster.
    Internal,
}

impl Error {
    /// An error without a hint.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Error {
            kind,
            message: message.into(),
            hint: None,
        }
    }

    /// An error of the kind [`ErrorKind::Invalid`].
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    /// An I/O error, with the name of the file in its message.
    pub fn io(file: impl Display, error: &std::io::Error) -> Self {
        Self::new(ErrorKind::Io(error.kind()), format!("{file}: {error}"))
    }

    /// Adds a hint on how to fix the error.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}
