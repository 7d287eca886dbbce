//! Backups in a folder or a bucket.
//!
//! A backup is one directory in the backup location:
//!
//! ```text
//! NAME/begun          created first, so that no other backup gets this directory
//! NAME/rows-00000     the state of a shard: compressed chunks, each preceded by its length
//! NAME/rows-00001     …
//! NAME/rows-progress  how far the backup has come, until it is complete
//! NAME/manifest.json  what the backup contains, and the hash of each file
//! ```
//!
//! The manifest is written last. So a directory without a manifest is an interrupted backup, which
//! is never restored. It can be continued from its [`Progress`], as long as a node keeps the state.
//! The chunks come from that node ([`holdfast_consensus::StateExport`]). They are compressed, and
//! then encrypted if there is a [`Key`].
//!
//! A [`LogArchive`] is stored beside the backups. It has all log entries of the cluster since the
//! first scheduled backup.
//!
//! The backup location also has the erasure [`Ledger`], and the [`Generations`], which say which
//! cluster has replaced which. The [`StopRecords`] say whether a cluster archived everything before
//! it shut down, and its [`InitialRestrictionsRecord`] has the restrictions that it was restored
//! with.
//!
//! Only this crate knows the names and formats of these files. `holdfast-restore` makes a new
//! cluster from them. It learns from [`ClusterFamily`] and [`Liveness`] which clusters are related
//! to a state and when they ran, and from [`LaterErasures`] what they have erased. It stops them
//! with a [`Fence`].
//!
//! A failed request to a bucket is retried as long as the [`RetryPolicy`] allows.
#![forbid(unsafe_code)]

mod clock_corrections;
mod cluster_ids;
mod error;
mod format;
mod frames;
mod generations;
mod key;
mod ledger;
mod log_archive;
mod manifest;
mod place;
mod progress;
mod rate_limit;
mod read;
mod reservation;
mod retention;
mod rows;
mod search;
mod start;
mod stops;
mod store;
mod time;
mod workers;
mod write;

pub use clock_corrections::ArchivedCorrections;
pub use error::{BackupError, Fault, Refusal, RefusalKind, StoreError};
pub use generations::{
    BackupQuery, ChosenBackup, ClusterFamily, ClusterFileRemoval, Fence, FenceConfirmations, Generations,
    LiftFenceRequest, Liveness, Provenance, Role, Summary,
};
pub use key::{Key, Keys};
pub use ledger::{
    AvailableState, ErasureLineage, LaterErasures, Ledger, LedgerCopier, LedgerHistory, LedgerProblem,
    OldestBackupData, RelatedLedgerCursors,
};
pub use log_archive::{ContiguousLogSuffix, LogArchive, LogContent, LogFile, LogKeyCheckProgress};
pub use manifest::{Encryption, Kind, Manifest, ShardCopy, StoredFile, digest_text};
pub use place::{Backup, Place, SCHEDULED_BACKUP_PREFIX};
pub use progress::Progress;
pub use rate_limit::RateLimiter;
pub use read::Reader;
pub use reservation::Reservation;
pub use retention::{Deletion, delete_expired};
pub use rows::Rows;
pub use search::{KeyPrefix, row_key_prefix, search};
pub use start::{InitialRestrictionsRecord, InitialRestrictionsWriter};
pub use stops::{StopRecord, StopRecords};
pub use store::{Clock, EnvironmentVariables, RetryPolicy};
pub use time::{parse_time, scheduled_backup_name, time_text};
pub use workers::{Work, Workers, spawn_eager};
pub use write::{Source, Writer};
