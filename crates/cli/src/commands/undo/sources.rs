//! Options and helpers for the commands that read a running cluster's past state from its backups.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use holdfast_backup::BackupError;
use holdfast_client::CallOptions;
use holdfast_node::SystemClock;
use holdfast_types::{Clock, Millis};
use holdfast_undo::{Backups, Cluster, Error};

use crate::commands::backup::{RootKeyArgs, backup_failure, open_backup_location, read_keys};
use crate::terminal::args::{Global, parse_time_or_age};
use crate::terminal::exit::{Exit, Failure};

/// The backups, and their keys.
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// The backup location (directory or bucket) of the cluster's scheduled backups.
    #[arg(value_name = "PLACE")]
    place: String,
    /// File with the key that encrypts the backups. May be repeated, if the key was changed.
    #[arg(
        long,
        value_name = "FILE",
        env = "HOLDFAST_BACKUP_KEY_FILE",
        help_heading = "Keys"
    )]
    key_file: Vec<PathBuf>,
    /// Read unencrypted files although a key is given. Such files are not authenticated.
    #[arg(long, help_heading = "Keys")]
    allow_unencrypted: bool,
    /// File with the root key. Only credentials and items need it.
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with = "root_key_of",
        help_heading = "Keys"
    )]
    root_key_file: Option<PathBuf>,
    /// Use the root keys from this node configuration file.
    #[arg(long, value_name = "CONFIG", help_heading = "Keys")]
    root_key_of: Option<PathBuf>,
}

impl BackupArgs {
    pub(crate) fn open(&self, global: &Global) -> Result<Backups, Failure> {
        let root = RootKeyArgs {
            root_key_file: self.root_key_file.clone(),
            root_key_of: self.root_key_of.clone(),
        };
        Ok(Backups {
            place: open_backup_location(&self.place)?,
            keys: read_keys(&self.key_file, self.allow_unencrypted)?,
            root: root.root_keys()?,
            wait: global.timeout.unwrap_or(Duration::from_secs(600)),
        })
    }
}

/// Connects to the cluster, with a call deadline long enough to outlast a leader election.
pub(crate) fn connect_cluster(global: &Global) -> Result<Cluster, Failure> {
    Ok(Cluster {
        client: global.client()?,
        realm: global.realm_name(),
        call: CallOptions::deadline(global.timeout.unwrap_or(Duration::from_secs(60))),
    })
}

/// Parses a point in time in the past, or an age such as `2h`.
pub(crate) fn parse_past_time(text: &str) -> Result<Millis, String> {
    let time = parse_time_or_age(text)?;
    let time = Millis(u64::try_from(time.seconds * 1_000 + i64::from(time.nanos / 1_000_000)).unwrap_or(0));
    match time <= SystemClock.now() {
        true => Ok(time),
        false => Err(format!("`{text}` is in the future")),
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let why = error.to_string();
        match error {
            // Handle replay errors here, because the general conversion of backup errors would add
            // a hint about restores, which does not apply.
            Error::Row(_) | Error::Backup(BackupError::Replay(_)) => Failure::new(Exit::Internal, why),
            Error::Backup(error) => backup_failure(error),
            Error::Cluster(error) => error.into(),
            Error::RootKey(error) if error.may_be_transient() => Failure::new(Exit::Unavailable, why),
            Error::Invalid(_) | Error::RootKey(_) => Failure::usage(why),
            Error::Sealed(_) => Failure::usage(why).hint("add --root-key-file FILE or --root-key-of CONFIG"),
            Error::NoOperator(_) => {
                Failure::new(Exit::Denied, why).hint("`holdfast access whoami` shows your roles")
            }
            Error::NotFound(_) => Failure::new(Exit::NotFound, why),
            Error::NotCovered(_) => Failure::new(Exit::Conflict, why),
            Error::Behind(_) => Failure::new(Exit::Unavailable, why).hint(
                "name the backup location of [backup] in the nodes' configuration; --timeout waits longer",
            ),
        }
    }
}
