//! Backups in a folder or a bucket.
//!
//! A backup is one directory of the place:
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
//! The chunks come from that node ([`holdfast_consensus::StateExport`]). They are compressed
//! ([`Format`]), and then encrypted if there is a [`Key`].
//!
//! A [`LogArchive`] is stored beside the backups. It has all log entries of the cluster since the
//! first scheduled backup.
//!
//! A [`Ledger`] of erasures is there, too, and so are the [`Generations`], which say which cluster
//! has replaced which. The [`Stops`] say whether a cluster has archived all before it stopped, and
//! its [`Start`] what a restore has given it.
//!
//! Only this crate knows the names and the forms of these files. `holdfast-restore` makes a new
//! cluster from them. It learns from [`Kin`] and [`Life`] which clusters are related to a state and
//! when they ran, and from [`Later`] what they have erased. It stops them with a [`Fence`].
//!
//! A request to a bucket that fails is repeated as long as the [`Patience`] allows.
#![forbid(unsafe_code)]

mod corrected;
mod error;
mod format;
mod founding;
mod frames;
mod generations;
mod key;
mod ledger;
mod log_archive;
mod manifest;
mod pace;
mod place;
mod progress;
mod read;
mod reserved;
mod retention;
mod rows;
mod search;
mod start;
mod stops;
mod store;
mod time;
mod workers;
mod write;

pub use corrected::ArchivedCorrections;
pub use error::{BackupError, Obstacle, Refusal, StoreError, Trouble, shell_word};
pub use format::Format;
pub use generations::{
    Chosen, Descent, Fence, Generations, Kin, LastWrites, Life, Lifting, Removal, Role, Summary, Wanted,
};
pub use key::{Key, Keys};
pub use ledger::{Doubt, History, Holdings, Keeper, Known, Later, Ledger, Lineage, Predecessors};
pub use log_archive::{Continuation, Examined, LogArchive, LogContent, LogFile};
pub use manifest::{Encryption, Kind, Manifest, ShardCopy, StoredFile, digest_text};
pub use pace::Pace;
pub use place::{Backup, Place, SCHEDULED};
pub use progress::Progress;
pub use read::Reader;
pub use reserved::Reserved;
pub use retention::{Deletion, delete_expired};
pub use rows::Rows;
pub use search::{Head, head, search};
pub use start::{Start, StartWriter};
pub use stops::{Stop, Stops};
pub use store::{Clock, Patience, Variables};
pub use time::{parse_time, scheduled_name, time_text};
pub use workers::{Work, Workers, ahead};
pub use write::{Source, Writer};
