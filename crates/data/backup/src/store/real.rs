//! Real folders and buckets, and the threads that work for them.

use std::time::Duration;

use futures::FutureExt;
use object_store::Error;

use super::bucket::{self, Bucket};
use super::folder::{self, Folder};
use super::{Backend, EnvironmentVariables};
use crate::error::StoreError;
use crate::{BackupError, Workers};

impl Default for Workers {
    fn default() -> Self {
        Workers::new(|work| tokio::task::spawn_blocking(work).map(drop))
    }
}

/// The kind of storage behind a backup location.
pub(super) enum StorageMedium {
    Folder(Folder),
    Bucket(Bucket),
}

/// Opens a bucket, or a folder that exists.
pub(super) fn open(place: &str, variables: &EnvironmentVariables) -> Result<Backend, BackupError> {
    let opened = if crate::Place::is_bucket(place) {
        bucket::open(place, variables).map_err(|why| format!("cannot open {place}: {why}"))
    } else {
        folder::open(place)
    };
    opened.map_err(BackupError::Invalid)
}

/// Creates a folder if it does not exist. Buckets must exist.
pub(crate) fn create_folder(place: &str) -> Result<(), BackupError> {
    if crate::Place::is_bucket(place) {
        return Ok(());
    }
    std::fs::create_dir_all(place)
        .map_err(|error| BackupError::Invalid(format!("cannot create the folder {place}: {error}")))
}

impl StorageMedium {
    /// Checks that a request would reach the backup location that was opened.
    pub(super) async fn check(&self) -> Result<(), StoreError> {
        match self {
            StorageMedium::Folder(folder) => folder.check().await,
            StorageMedium::Bucket(_) => Ok(()),
        }
    }

    /// See [`Store::delete_stale_partial_files`](super::Store::delete_stale_partial_files).
    pub(super) async fn delete_stale_partial_files(
        &self,
        directory: &str,
        age: Duration,
    ) -> Result<(), StoreError> {
        match self {
            StorageMedium::Folder(folder) => folder.delete_stale_partial_files(directory, age).await,
            StorageMedium::Bucket(_) => Ok(()),
        }
    }

    /// The absolute path of a folder.
    pub(super) fn location(&self) -> Option<String> {
        match self {
            StorageMedium::Folder(folder) => folder.path.to_str().map(str::to_owned),
            StorageMedium::Bucket(_) => None,
        }
    }

    /// See [`Store::copy_owner`](super::Store::copy_owner).
    pub(super) async fn copy_owner(&self, directory: &str, with_mode: bool) -> Result<(), StoreError> {
        match self {
            StorageMedium::Folder(folder) => folder.copy_owner(directory, with_mode).await,
            StorageMedium::Bucket(_) => Ok(()),
        }
    }

    /// Classifies the error of a request.
    pub(super) fn classify(&self, error: &Error) -> StoreError {
        match self {
            StorageMedium::Folder(_) => folder::classify(error),
            StorageMedium::Bucket(bucket) => bucket.classify(error),
        }
    }
}

/// An error and its causes.
pub(super) fn error_chain<'e>(
    error: &'e (dyn std::error::Error + 'static),
) -> impl Iterator<Item = &'e (dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error), |error| error.source())
}

/// The text of an error with those of its causes. Some errors repeat their cause, and some do not.
pub(super) fn describe_error_chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in error_chain(error).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}
