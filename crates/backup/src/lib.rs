//! Backups in a folder or a bucket.
//!
//! A backup is one directory of the place:
//!
//! ```text
//! NAME/begun          created first, so that no other backup gets this directory
//! NAME/rows-00000     the state of a shard: encoded chunks, each preceded by its length
//! NAME/rows-00001     …
//! NAME/manifest.json  what the backup contains, and the hash of each file
//! ```
//!
//! The manifest is written last. So a directory without a manifest is an interrupted backup, which
//! is never restored. The chunks come from a node ([`holdfast_consensus::StateExport`]) and are
//! stored unchanged, or encrypted if there is a [`Key`].
//!
//! A [`LogArchive`] is stored beside the backups. It has all log entries of the cluster since the
//! first scheduled backup. [`restore()`] loads the chunks of a backup into an empty data directory,
//! and compares the result with the manifest. It then applies the archived log up to the wanted
//! [`Moment`](holdfast_consensus::Moment).
//!
//! A request to a bucket that fails is repeated as long as the [`Patience`] allows.
#![forbid(unsafe_code)]

mod error;
mod frames;
mod key;
mod log_archive;
mod manifest;
mod pace;
mod place;
mod read;
mod reserved;
mod restore;
mod retention;
mod store;
mod time;
mod write;

pub use error::{BackupError, StoreError, Trouble};
pub use key::{Key, Keys};
pub use log_archive::{Continuation, LogArchive, LogContent, LogFile};
pub use manifest::{Encryption, Kind, Manifest, ShardCopy, StoredFile, digest_text};
pub use pace::Pace;
pub use place::{Backup, Place, SCHEDULED};
pub use read::Reader;
pub use reserved::Reserved;
pub use restore::restore;
pub use retention::{Deletion, delete_expired};
pub use store::{Clock, Patience, Variables};
pub use time::{scheduled_name, time_text};
pub use write::{Source, Writer};
