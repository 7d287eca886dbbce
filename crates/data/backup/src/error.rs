//! Why a backup cannot be written or read.

use holdfast_consensus::{DamagedChunk, ReplayError, RestoreError};
use holdfast_storage::engine::{EngineError, is_disk_full_message};

use crate::LedgerProblem;

/// Why a backup cannot be written or read. The message says what to do if it is not obvious.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The backup location has the log or ledger of another cluster with the same id.
    #[error(
        "two clusters have the same id: this node belongs to the bootstrap {own}, but {place} to the bootstrap \
         {other}. So this cluster writes nothing there. Delete no backup. If this cluster was bootstrapped by mistake, \
         stop it. Otherwise give it another backup location"
    )]
    OtherBootstrap {
        /// The backup location.
        place: String,
        /// The bootstrap of the cluster that wants to write.
        own: holdfast_consensus::BootstrapId,
        /// The bootstrap of the cluster that has already written there.
        other: holdfast_consensus::BootstrapId,
    },
    /// A test copy would write to the backup location of the cluster that it was copied from.
    #[error(
        "{place} is a backup location of cluster {original}, and a copy writes nothing there; give the copy a location of its \
         own, or none"
    )]
    OfOriginal {
        /// The backup location.
        place: String,
        /// The cluster that was copied.
        original: String,
    },
    /// A restore or a fence command cannot continue until the operator acts.
    #[error("{}", .0.why)]
    Refused(Box<Refusal>),
    /// The erasure ledgers do not show clearly which erasures a restore must re-apply.
    #[error(transparent)]
    LedgerProblem(#[from] LedgerProblem),
    /// A temporary store or a report cannot be written or read.
    #[error("{0}")]
    Local(String),
    /// The backup location is neither a folder nor a bucket, or the name is not valid.
    #[error("{0}")]
    Invalid(String),
    /// The folder or bucket did not store or return a file.
    #[error("{what}: {source}")]
    Store {
        /// What was attempted.
        what: String,
        /// The reason.
        source: StoreError,
    },
    /// There is no such backup.
    #[error("{place} has no backup {name}")]
    NotFound {
        /// The backup location.
        place: String,
        /// The name of the backup.
        name: String,
    },
    /// A backup with this name exists already.
    #[error("{place} already has a backup {name}, complete or not; choose another name")]
    Exists {
        /// The backup location.
        place: String,
        /// The name of the backup.
        name: String,
    },
    /// Another process has taken over the backup that this process was writing.
    #[error("another command continues the backup {0}")]
    TakenOver(String),
    /// The backup was interrupted.
    #[error(
        "backup {name} was not completed, so it cannot be restored; continue it, or delete {place}/{name}"
    )]
    Unfinished {
        /// The backup location.
        place: String,
        /// The name of the backup.
        name: String,
    },
    /// A newer release wrote the backup.
    #[error(
        "backup {name} has format {found}, and this release knows formats up to {known}; use a newer release"
    )]
    NewerFormat {
        /// The backup's name.
        name: String,
        /// The backup's format.
        found: u64,
        /// The newest format that this release knows.
        known: u32,
    },
    /// A file is missing or is not what was written.
    #[error("backup {name} is damaged: {what}")]
    Damaged {
        /// The backup's name.
        name: String,
        /// What is wrong with the backup.
        what: String,
    },
    /// A file of the archived log is missing or is not what was written.
    #[error("the archived log is damaged: {file}: {what}")]
    DamagedLog {
        /// The path of the log file.
        file: String,
        /// What is wrong with the file.
        what: String,
    },
    /// The archived log has a gap before the wanted point in time.
    #[error(
        "the archived log lacks the entries {first} to {last}, which backup {name} needs to reach that point in time"
    )]
    LogGap {
        /// The backup's name.
        name: String,
        /// The first missing entry.
        first: u64,
        /// The last missing entry.
        last: u64,
    },
    /// The archived log ends before the wanted point in time.
    #[error("the archived log ends at entry {index} of {time}, before that point in time")]
    LogEnds {
        /// The backup location with that log.
        location: String,
        /// The last entry.
        index: u64,
        /// The time of the last entry, as RFC 3339.
        time: String,
    },
    /// Later erasures cannot be re-applied, or it is not clear which ones.
    #[error("{0}")]
    Erasures(String),
    /// The ledger lacks entries, or they cannot be read.
    #[error("some erasures cannot be re-applied, so erased people might come back: {0}")]
    LedgerGap(String),
    /// A key was given, but a file is not encrypted.
    #[error(
        "{0} is not encrypted, so the key does not prove where it comes from: anyone who can write to the backup location \
         could have made it"
    )]
    Unencrypted(String),
    /// Files that should have been deleted are still there.
    #[error("{0}")]
    NotDeleted(String),
    /// The key file is missing, or is not the right one.
    #[error("{0}")]
    Key(String),
    /// The node sent a damaged or incomplete copy.
    #[error(transparent)]
    Chunk(#[from] DamagedChunk),
    /// The backup could not be loaded into the node's storage engine.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The archived log could not be applied.
    #[error(transparent)]
    Replay(#[from] ReplayError),
}

/// Why a command stops, and what the operator can do.
#[derive(Debug)]
pub struct Refusal {
    /// The category of the refusal, which decides the exit code.
    pub obstacle: RefusalKind,
    /// The cause.
    pub why: String,
    /// What the operator should do next.
    pub advice: String,
}

/// The kinds of [`Refusal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalKind {
    /// An option, a file or the configuration is wrong.
    Input,
    /// The state of a cluster or of a backup location does not allow the command.
    State,
    /// A backup location or a key service is unreachable.
    Outage,
}

impl RefusalKind {
    /// A refusal of this kind. `advice` is the next step, and may be empty.
    pub fn because(self, why: impl Into<String>, advice: impl Into<String>) -> BackupError {
        BackupError::Refused(Box::new(Refusal {
            obstacle: self,
            why: why.into(),
            advice: advice.into(),
        }))
    }
}

impl From<EngineError> for BackupError {
    fn from(error: EngineError) -> Self {
        BackupError::Local(error.to_string())
    }
}

impl BackupError {
    /// Whether the backup location is temporarily failing, so that a retry may succeed.
    pub fn is_outage(&self) -> bool {
        matches!(self.fault(), Some(Fault::Transient | Fault::Unreachable))
    }

    /// The kind of storage error, if the folder or bucket is the cause.
    pub fn fault(&self) -> Option<Fault> {
        match self {
            BackupError::Store { source, .. } => Some(source.fault),
            _ => None,
        }
    }

    /// Whether a backup that failed with this error is worth keeping, to resume it later. On a full
    /// disk it is not, because its files would leave no room for the archived log.
    pub fn is_resumable(&self) -> bool {
        self.fault().is_some() && !is_disk_full_message(&self.to_string())
    }

    /// Whether the error affects only one backup, so that others in the same backup location may
    /// still be readable.
    pub fn is_limited_to_one_backup(&self) -> bool {
        matches!(
            self,
            BackupError::Damaged { .. } | BackupError::NewerFormat { .. }
        ) || self.fault() == Some(Fault::Cold)
    }
}

/// Why a request to a folder or a bucket failed.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub struct StoreError {
    pub(crate) fault: Fault,
    why: String,
}

impl StoreError {
    pub(crate) fn new(fault: Fault, why: impl Into<String>) -> Self {
        StoreError {
            fault,
            why: why.into(),
        }
    }
}

/// The kinds of [`StoreError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The bucket is overloaded or failing, or the connection broke. A retry may succeed.
    Transient,
    /// No connection has succeeded yet, so the address may be wrong.
    Unreachable,
    /// The credentials are wrong or lack a permission.
    Denied,
    /// The bucket does not exist, or does not support the request. A retry does not help.
    Refused,
    /// The file is in a class of storage that cannot be read at once, such as Glacier.
    Cold,
    /// The folder is gone, or its disk is full or broken.
    Folder,
}
