//! Why a load has stopped.

use holdfast_consensus::RestoreError;
use holdfast_keys::RootKeyError;
use holdfast_storage::engine::EngineError;

/// Why a load has stopped. Its progress so far stays in the directory.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file or an option is wrong.
    #[error(transparent)]
    Input(#[from] holdfast_formats::Error),
    /// The source of a move has failed, or does not allow a load.
    #[error(transparent)]
    Source(#[from] holdfast_external::Error),
    /// The data directory is in use, or has failed.
    #[error(transparent)]
    Directory(#[from] RestoreError),
    /// The configured root key does not work.
    #[error("the root key is not available: {0}")]
    RootKey(#[from] RootKeyError),
    /// The input or the options differ from those of the interrupted load.
    #[error("the directory has an unfinished load, and {0} has changed since it began")]
    Changed(String),
    /// The disk is too small.
    #[error("the load needs about {} MiB more of the disk, and only {} MiB are free", needed_bytes.div_ceil(1 << 20), free_bytes >> 20)]
    NoRoom {
        /// The estimated space that the load needs.
        needed_bytes: u64,
        /// The free space.
        free_bytes: u64,
    },
    /// No account was loaded. The next load starts from the beginning.
    #[error("the input has no account that can be stored, so no cluster was made")]
    NoAccount,
    /// A temporary file cannot be written or read.
    #[error("a temporary file in the data directory: {0}")]
    Io(#[from] std::io::Error),
    /// The load's stored data is corrupt, so a retry does not help.
    #[error("the unfinished load is damaged: {0}")]
    Damaged(String),
}

impl Error {
    pub(crate) fn damaged(why: impl std::fmt::Display) -> Self {
        Error::Damaged(why.to_string())
    }
}

impl From<EngineError> for Error {
    fn from(error: EngineError) -> Self {
        Error::Directory(error.into())
    }
}
