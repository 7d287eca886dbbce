//! The few files that are overwritten, such as the end marker of a ledger.
//!
//! A bucket with a retention policy refuses to write a file twice. There, each new content gets a
//! name of its own:
//!
//! ```text
//! .rewritten/DIRECTORY/FILE/NUMBER   the numbers fall, so a list begins with the newest
//! ```

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use holdfast_types::Millis;
use object_store::ObjectMeta;

use super::{Client, Store};
use crate::BackupError;
use crate::error::Fault;

/// How many new versions of a file are written between two cleanups of its old versions. A cleanup
/// deletes only those that the bucket no longer locks.
const VERSIONS_BETWEEN_CLEANUPS: u64 = 1_000;

fn versions_dir(directory: &str, file: &str) -> String {
    format!(".rewritten/{directory}/{file}")
}

fn version_name(number: u64) -> String {
    format!("{number:020}")
}

fn version_number(file: &ObjectMeta) -> Option<u64> {
    file.location.filename()?.parse().ok()
}

impl Store {
    /// Overwrites a file, or adds a version of it if the bucket forbids overwriting.
    pub(crate) fn rewrite<'a>(
        &'a self,
        directory: &'a str,
        file: &'a str,
        content: Bytes,
    ) -> BoxFuture<'a, Result<(), BackupError>> {
        Box::pin(async move {
            let versions = versions_dir(directory, file);
            let next = match self.newest_version(&versions).await? {
                Some(newest) => newest.saturating_sub(1),
                None => match self.write(directory, file, content.clone().into()).await {
                    Err(error) if error.fault() == Some(Fault::Denied) && self.is_bucket() => {
                        match self.read(directory, file, None).await {
                            Ok(Some(_)) => u64::MAX,
                            _ => return Err(error),
                        }
                    }
                    other => return other,
                },
            };
            self.write(&versions, &version_name(next), content.into()).await?;
            if next.is_multiple_of(VERSIONS_BETWEEN_CLEANUPS) {
                // Ignore errors: the retention policy still locks recent versions. A later cleanup
                // deletes them.
                drop(self.delete_versions_before(&versions, next).await);
            }
            Ok(())
        })
    }

    /// The newest version of a file written with [`Store::rewrite`], and when it was written.
    pub(crate) async fn read_newest(
        &self,
        directory: &str,
        file: &str,
    ) -> Result<Option<(Bytes, Millis)>, BackupError> {
        let versions = versions_dir(directory, file);
        match self.newest_version(&versions).await? {
            Some(newest) => {
                self.read_with_write_time(&versions, &version_name(newest), None)
                    .await
            }
            None => self.read_with_write_time(directory, file, None).await,
        }
    }

    /// Deletes the versions that [`Store::rewrite`] has added to a file.
    pub(crate) async fn delete_versions(&self, directory: &str, file: &str) -> Result<(), BackupError> {
        let versions = versions_dir(directory, file);
        match self.newest_version(&versions).await? {
            Some(_) => self.delete_versions_before(&versions, 0).await,
            None => Ok(()),
        }
    }

    async fn delete_versions_before(&self, versions: &str, kept: u64) -> Result<(), BackupError> {
        let mut older = self
            .list(versions, None, |file| {
                version_number(file).filter(|one| *one > kept)
            })
            .await?;
        older.sort_unstable();
        let oldest_first: Vec<String> = older.into_iter().rev().map(version_name).collect();
        self.delete(versions, &oldest_first).await
    }

    fn newest_version<'a>(&'a self, versions: &'a str) -> BoxFuture<'a, Result<Option<u64>, BackupError>> {
        Box::pin(async move {
            let prefix = &self.directory(versions);
            // A bucket lists files in sorted order, so its first page has the newest version. A
            // folder does not, and it may hold versions because it is a copy of a bucket.
            let looked_at = if self.is_bucket() { 100 } else { usize::MAX };
            let newest = |client: Client| async move {
                let files: Vec<ObjectMeta> = client.list(Some(prefix)).take(looked_at).try_collect().await?;
                Ok(files.iter().filter_map(version_number).min())
            };
            match self.retry(&format!("list {versions}"), None, newest).await {
                // Write-only credentials cannot list versions, but cannot have created any either.
                Err(error) if error.fault() == Some(Fault::Denied) => Ok(None),
                other => other,
            }
        })
    }

    fn is_bucket(&self) -> bool {
        crate::Place::is_bucket(&self.shown)
    }
}
