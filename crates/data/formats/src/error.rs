//! Why a whole file cannot be read or written.

use std::fmt::Display;

/// An error that ends the reading or writing of a whole file.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The category of the error.
    pub kind: ErrorKind,
    /// The description that is shown to the user.
    pub message: String,
    /// What the user can do about it, if known.
    pub hint: Option<String>,
}

/// The category of an [`Error`].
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

    /// An I/O error, with the name of the file in its message.
    pub fn io(file: impl Display, error: &std::io::Error) -> Self {
        Self::new(ErrorKind::Io(error.kind()), format!("{file}: {error}"))
    }

    /// An error of the kind [`ErrorKind::Internal`].
    pub fn internal(error: impl Display) -> Self {
        Self::new(ErrorKind::Internal, error.to_string())
    }

    /// Adds a hint on how to fix the error.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}
