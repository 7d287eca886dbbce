//! The errors of an undo, a history read or a bulk update.

use holdfast_backup::BackupError;
use holdfast_client::ClientError;
use holdfast_keys::RootKeyError;
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::Damaged;

/// Why an undo, a history read or a bulk update cannot begin or continue.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The named caller lacks the operator role.
    #[error("an undo needs the role operator, which {0} does not have")]
    NoOperator(String),
    /// The requested account or change does not exist, or was erased.
    #[error("{0}")]
    NotFound(String),
    /// The backups do not cover the requested time, or belong to another cluster.
    #[error("{0}")]
    NotCovered(String),
    /// The archived log did not catch up with the cluster in time.
    #[error("{0}")]
    Behind(String),
    /// The root key with this name is needed.
    #[error("credentials and items are sealed, so this needs the root key \"{0}\"")]
    Sealed(String),
    /// The root key is not the right one, or cannot be reached.
    #[error("the sealed rows cannot be opened: {0}")]
    RootKey(#[from] RootKeyError),
    /// A backup file cannot be read.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// A row in a backup file cannot be decoded.
    #[error(transparent)]
    Row(#[from] EngineError),
    /// A call to the cluster failed.
    #[error(transparent)]
    Cluster(#[from] ClientError),
}

impl Error {
    pub(crate) fn damaged(why: impl ToString) -> Self {
        let message = why.to_string();
        Error::Row(EngineError::Damaged { message })
    }

    pub(crate) fn diverged_history_error() -> Self {
        Error::NotCovered("the backup location has the history of another cluster with the same id".into())
    }
}

impl From<Damaged> for Error {
    fn from(damaged: Damaged) -> Self {
        Error::Row(damaged.into())
    }
}
