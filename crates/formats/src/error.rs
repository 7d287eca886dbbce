//! Why a whole file cannot be read or written.

use std::fmt::Display;

/// A problem that ends reading or writing.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// Whose fault it is.
    pub kind: ErrorKind,
    /// What is wrong, for people.
    pub message: String,
    /// What the user can do about it, if known.
    pub hint: Option<String>,
}

/// Whose fault an [`Error`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The file is not what it should be, or the options do not fit it.
    Invalid,
    /// The file cannot be opened or read.
    Io(std::io::ErrorKind),
    /// Accounts cannot be encoded, which is a bug.
    Internal,
}

impl Error {
    fn new(kind: ErrorKind, message: String) -> Self {
        let hint = None;
        Error { kind, message, hint }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message.into())
    }

    pub(crate) fn io(file: impl Display, error: &std::io::Error) -> Self {
        Self::new(ErrorKind::Io(error.kind()), format!("{file}: {error}"))
    }

    pub(crate) fn internal(error: impl Display) -> Self {
        Self::new(ErrorKind::Internal, error.to_string())
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}
