//! Why a root key could not be used, in words for an operator.

/// What is wrong with one source of the root key, and how to fix it.
#[derive(Debug, Clone)]
pub(crate) struct KeySourceError {
    pub(crate) why: String,
    pub(crate) may_pass: bool,
}

impl KeySourceError {
    /// A permanent failure, which an operator must fix.
    pub(crate) fn permanent(why: impl Into<String>) -> Self {
        let why = why.into();
        KeySourceError { why, may_pass: false }
    }

    /// A transient failure, which may end by itself.
    pub(crate) fn transient(why: impl Into<String>) -> Self {
        let why = why.into();
        KeySourceError { why, may_pass: true }
    }

    pub(crate) fn corrupt_wrapped_key() -> Self {
        KeySourceError::permanent("the bytes of the wrapped key were changed; use another copy of the data")
    }
}

/// A root key could not be used. The message names the source, the cause and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RootKeyError {
    message: String,
    may_pass: bool,
}

impl RootKeyError {
    /// `causes` has the name of each source that was tried, and why it failed.
    pub(crate) fn new(what: &str, causes: impl IntoIterator<Item = (String, KeySourceError)>) -> Self {
        let (mut message, mut may_pass) = (what.to_owned(), false);
        for (number, (source, cause)) in causes.into_iter().enumerate() {
            let joint = if number == 0 {
                ":"
            } else {
                ". The previous root key,"
            };
            message += &format!("{joint} {source}: {}", cause.why);
            may_pass |= cause.may_pass;
        }
        RootKeyError { message, may_pass }
    }

    /// Whether the failure may be transient, such as the outage of a key server.
    pub fn may_be_transient(&self) -> bool {
        self.may_pass
    }
}
