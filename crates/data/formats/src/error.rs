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
    /// A bug, such as accounts that cannot be encoded.
    Internal,
}

impl Error {
    fn new(kind: ErrorKind, message: String) -> Self {
        let hint = None;
        Error { kind, message, hint }
    }

    /// An error of the kind [`ErrorKind::Invalid`].
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message.into())
    }

    /// The failure of a file.
    pub fn io(file: impl Display, error: &std::io::Error) -> Self {
        Self::new(ErrorKind::Io(error.kind()), format!("{file}: {error}"))
    }

    /// An error of the kind [`ErrorKind::Internal`].
    pub fn internal(error: impl Display) -> Self {
        Self::new(ErrorKind::Internal, error.to_string())
    }

    /// Adds what the user can do.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}
