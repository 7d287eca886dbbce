//! The files of a folder or a bucket.
//!
//! Every request goes through [`Store::retry`], which retries it as long as the [`RetryPolicy`]
//! allows. So every request here must be idempotent, because its response may be lost. A simulation
//! keeps everything in memory.

#[cfg(not(madsim))]
mod bucket;
#[cfg(not(madsim))]
mod folder;
#[cfg(not(madsim))]
mod real;
mod retry;
mod rewrite;
#[cfg(madsim)]
mod simulated;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_types::Millis;
use object_store::path::Path;
use object_store::{Error, GetOptions, ListResult, ObjectMeta, ObjectStore, PutMode, PutPayload};

#[cfg(not(madsim))]
pub(crate) use self::real::create_folder;
#[cfg(not(madsim))]
use self::real::{StorageMedium, open};
pub use self::retry::{Clock, RetryPolicy};
#[cfg(madsim)]
pub(crate) use self::simulated::create_folder;
#[cfg(madsim)]
use self::simulated::{StorageMedium, open};
use crate::BackupError;
use crate::error::{Fault, StoreError};

/// S3 deletes at most this many files in one request.
const DELETE_BATCH_MAX: usize = 1_000;

/// A client of a folder or a bucket.
type Client = Arc<dyn ObjectStore>;

/// The variables of the environment, by name.
pub type EnvironmentVariables = std::collections::BTreeMap<String, String>;

/// A folder or a bucket that was just opened.
struct Backend {
    client: Client,
    /// A client that uses neither checksums nor bulk deletes, which some services lack.
    basic_client: Option<Client>,
    /// The common prefix of all files.
    root: Path,
    medium: StorageMedium,
    versions: Versioning,
}

/// How to tell whether a backup location keeps deleted files as old versions.
#[derive(Clone, Copy)]
#[cfg_attr(madsim, allow(dead_code))]
enum Versioning {
    /// The bucket keeps deleted files if its responses include a version ID.
    Reported,
    /// The bucket may keep deleted files, and no response would show that.
    Assumed,
    /// Deleted files are gone.
    RuledOut,
}

/// The properties of a bucket that its responses have revealed so far.
#[derive(Default)]
struct ObservedBucketProperties {
    has_answered: AtomicBool,
    keeps_versions: AtomicBool,
    lacks_checksums: AtomicBool,
    lacks_bulk_deletes: AtomicBool,
}

/// A folder or a bucket. A file has a directory and a name.
#[derive(Clone)]
pub(crate) struct Store {
    opened: Arc<Backend>,
    learned: Arc<ObservedBucketProperties>,
    /// The backup location as the user wrote it.
    pub(crate) shown: String,
    pub(crate) retries: RetryPolicy,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.shown)
    }
}

// An `async fn` is compiled again in each crate that polls it, so the large ones are boxed.
impl Store {
    /// Opens a bucket, or a folder that exists.
    pub(crate) fn open(place: &str, variables: &EnvironmentVariables) -> Result<Self, BackupError> {
        Ok(Store {
            opened: Arc::new(open(place, variables)?),
            learned: Arc::default(),
            shown: place.trim_end_matches('/').to_owned(),
            retries: RetryPolicy::default(),
        })
    }

    /// The same store, with retries that give up after a few seconds.
    pub(crate) fn fail_fast(&self) -> Self {
        Store {
            retries: self.retries.clone().with_fail_fast_timeout(),
            ..self.clone()
        }
    }

    /// Whether the bucket keeps deleted files as old versions, or may do so unseen.
    pub(crate) fn keeps_versions(&self) -> bool {
        match self.opened.versions {
            Versioning::Reported => self.learned.keeps_versions.load(Ordering::Relaxed),
            Versioning::Assumed => true,
            Versioning::RuledOut => false,
        }
    }

    /// The absolute path or URL under which another process finds the store, whatever its working
    /// directory.
    pub(crate) fn location(&self) -> String {
        self.opened
            .medium
            .location()
            .unwrap_or_else(|| self.shown.clone())
    }

    /// Gives this directory and its files the owner and read permissions of the backup folder. A
    /// command may run as another user than the nodes do.
    pub(crate) async fn grant_folder_owner_access(&self, directory: &str) -> Result<(), BackupError> {
        self.copy_owner(directory, true).await
    }

    /// Gives this directory and its files the owner of the backup folder, as far as this user may.
    /// `with_mode` also adds the folder's read permissions, which may let every user read.
    pub(crate) fn copy_owner<'a>(
        &'a self,
        directory: &'a str,
        with_mode: bool,
    ) -> BoxFuture<'a, Result<(), BackupError>> {
        Box::pin(async move {
            let shared = self.opened.medium.copy_owner(directory, with_mode).await;
            shared.map_err(|source| self.request_error(&format!("let the nodes read {directory}"), source))
        })
    }

    /// Lists the top-level files and directories, without recursion.
    pub(crate) fn list_root(&self) -> BoxFuture<'_, Result<ListResult, BackupError>> {
        Box::pin(async move {
            let root = &self.opened.root;
            let list = |client: Client| async move { client.list_with_delimiter(Some(root)).await };
            self.retry("list the backups", None, list).await
        })
    }

    /// Lists the files below a directory, in any order, and keeps what `pick` returns. With
    /// `after`, only the files that sort after this name. A directory may have millions of files,
    /// so nothing else about them is kept.
    pub(crate) async fn list<T>(
        &self,
        directory: &str,
        after: Option<&str>,
        pick: impl Fn(&ObjectMeta) -> Option<T>,
    ) -> Result<Vec<T>, BackupError> {
        let prefix = self.directory(directory);
        let after = &after.map(|after| self.path(directory, after));
        let list = |client: Client| match after {
            Some(after) => client.list_with_offset(Some(&prefix), after),
            None => client.list(Some(&prefix)),
        };
        let (list, pick) = (&list, &pick);
        let picked = |client: Client| async move {
            let (mut files, mut picked) = (list(client), Vec::new());
            while let Some(file) = files.try_next().await? {
                // Some servers ignore the offset.
                if after.as_ref().is_none_or(|after| file.location > *after) {
                    picked.extend(pick(&file));
                }
            }
            Ok(picked)
        };
        self.retry(&format!("list {directory}"), None, picked).await
    }

    /// The path of any one file below a directory, relative to that directory. `None` if there is
    /// none.
    pub(crate) fn find_any_file<'a>(
        &'a self,
        directory: &'a str,
    ) -> BoxFuture<'a, Result<Option<String>, BackupError>> {
        Box::pin(async move {
            let prefix = &self.directory(directory);
            let first = |client: Client| async move { client.list(Some(prefix)).try_next().await };
            let first = self.retry(&format!("list {directory}"), None, first).await?;
            Ok(first.map(|file| {
                let steps = file.location.prefix_match(prefix).into_iter().flatten();
                let steps: Vec<String> = steps.map(|step| step.as_ref().to_owned()).collect();
                steps.join("/")
            }))
        })
    }

    /// The content of a file, or its first `bytes_max` bytes. `None` if it does not exist.
    pub(crate) async fn read(
        &self,
        directory: &str,
        file: &str,
        bytes_max: Option<u64>,
    ) -> Result<Option<Bytes>, BackupError> {
        let found = self.read_with_write_time(directory, file, bytes_max).await?;
        Ok(found.map(|(content, _)| content))
    }

    /// Like [`Store::read`], but also returns when the file was written, by the clock of the folder
    /// or bucket.
    pub(crate) fn read_with_write_time<'a>(
        &'a self,
        directory: &'a str,
        file: &'a str,
        bytes_max: Option<u64>,
    ) -> BoxFuture<'a, Result<Option<(Bytes, Millis)>, BackupError>> {
        Box::pin(async move {
            let path = &self.path(directory, file);
            let get = |client: Client| async move {
                let options = GetOptions {
                    range: bytes_max.map(|end| (0..end).into()),
                    ..GetOptions::default()
                };
                match client.get_opts(path, options).await {
                    Ok(found) => {
                        self.detect_bucket_versioning(found.meta.version.as_deref());
                        let written = u64::try_from(found.meta.last_modified.timestamp_millis());
                        Ok(Some((found.bytes().await?, Millis(written.unwrap_or(0)))))
                    }
                    Err(Error::NotFound { .. }) => Ok(None),
                    Err(error) => Err(error),
                }
            };
            self.retry(&format!("read {directory}/{file}"), None, get).await
        })
    }

    /// Stores a file durably.
    pub(crate) fn write<'a>(
        &'a self,
        directory: &'a str,
        file: &'a str,
        content: PutPayload,
    ) -> BoxFuture<'a, Result<(), BackupError>> {
        Box::pin(async move {
            match self
                .put(directory, file, content.clone(), PutMode::Overwrite)
                .await
            {
                // The file may be stored already: if the response to a write is lost, a bucket with
                // a retention lock refuses the retry.
                Err(error) if error.fault() == Some(Fault::Denied) => {
                    let stored = self.fail_fast().read(directory, file, None).await;
                    let is_there = stored.is_ok_and(|stored| stored == Some(content.into()));
                    if is_there { Ok(()) } else { Err(error) }
                }
                other => other.map(drop),
            }
        })
    }

    /// Stores a file with a conditional write, only if it is absent. `false`: it exists already,
    /// perhaps from an attempt whose answer was lost.
    pub(crate) async fn create_if_absent(
        &self,
        directory: &str,
        file: &str,
        content: PutPayload,
    ) -> Result<bool, BackupError> {
        self.put(directory, file, content, PutMode::Create).await
    }

    /// Like [`Store::create_if_absent`], but overwrites if conditional writes are not supported.
    pub(crate) async fn create(
        &self,
        directory: &str,
        file: &str,
        content: PutPayload,
    ) -> Result<bool, BackupError> {
        match self.create_if_absent(directory, file, content.clone()).await {
            // Not every service or file system supports conditional writes.
            Err(error) if !error.is_outage() => self.put(directory, file, content, PutMode::Overwrite).await,
            other => other,
        }
    }

    fn put<'a>(
        &'a self,
        directory: &'a str,
        file: &'a str,
        content: PutPayload,
        mode: PutMode,
    ) -> BoxFuture<'a, Result<bool, BackupError>> {
        Box::pin(async move {
            let (path, content, mode) = (&self.path(directory, file), &content, &mode);
            let put = |client: Client| async move {
                match client.put_opts(path, content.clone(), mode.clone().into()).await {
                    Ok(stored) => self.detect_bucket_versioning(stored.version.as_deref()),
                    Err(Error::AlreadyExists { .. }) if *mode == PutMode::Create => return Ok(false),
                    Err(error) => return Err(error),
                }
                Ok(true)
            };
            let lacks = Some(&self.learned.lacks_checksums);
            self.retry(&format!("write {directory}/{file}"), lacks, put).await
        })
    }

    /// Deletes those of the files that exist.
    pub(crate) fn delete<'a>(
        &'a self,
        directory: &'a str,
        files: &'a [String],
    ) -> BoxFuture<'a, Result<(), BackupError>> {
        Box::pin(async move {
            for files in files.chunks(DELETE_BATCH_MAX) {
                let delete = |client: Client| async move {
                    let paths: Vec<_> = files.iter().map(|file| Ok(self.path(directory, file))).collect();
                    let mut results = client.delete_stream(stream::iter(paths).boxed());
                    while let Some(result) = results.next().await {
                        match result {
                            // If "not found" is the response to the whole bulk delete,
                            // `Place::delete_files` notices that the files still exist.
                            Ok(_) | Err(Error::NotFound { .. }) => {}
                            Err(error) => return Err(error),
                        }
                    }
                    Ok(())
                };
                let lacks = Some(&self.learned.lacks_bulk_deletes);
                self.retry(&format!("delete in {directory}"), lacks, delete)
                    .await?;
            }
            Ok(())
        })
    }

    /// Deletes the partial files of writers that were killed at least `age` ago. Only folders have
    /// such files, and no listing shows them.
    pub(crate) async fn delete_stale_partial_files(
        &self,
        directory: &str,
        age: Duration,
    ) -> Result<(), BackupError> {
        let deleted = self
            .opened
            .medium
            .delete_stale_partial_files(directory, age)
            .await;
        deleted.map_err(|source| self.request_error(&format!("delete in {directory}"), source))
    }

    /// Retries a request until it succeeds, fails permanently, or times out. If the request uses an
    /// optional feature of the service, the flag `lacks` remembers whether the service lacks that
    /// feature.
    async fn retry<T, F>(
        &self,
        what: &str,
        lacks: Option<&AtomicBool>,
        request: impl Fn(Client) -> F,
    ) -> Result<T, BackupError>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut attempts = self.retries.begin();
        loop {
            let mut error = match self.attempt_request(lacks, &request).await {
                Ok(answer) => {
                    self.learned.has_answered.store(true, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(error) => error,
            };
            // The bucket's address is right if an earlier request has reached it.
            if error.fault == Fault::Unreachable && self.learned.has_answered.load(Ordering::Relaxed) {
                error.fault = Fault::Transient;
            }
            let error = self.request_error(what, error);
            if !attempts.wait(&error).await {
                return Err(error);
            }
        }
    }

    /// Sends a request once. If the service refuses it, sends it again without optional features
    /// (checksums, bulk deletes).
    async fn attempt_request<T, F>(
        &self,
        lacks: Option<&AtomicBool>,
        request: &impl Fn(Client) -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let Backend { client, medium, .. } = &*self.opened;
        medium.check().await?;
        let classify = |error: Error| medium.classify(&error);
        let Some((lacks, basic)) = lacks.zip(self.opened.basic_client.as_ref()) else {
            return request(client.clone()).await.map_err(classify);
        };
        if lacks.load(Ordering::Relaxed) {
            return request(basic.clone()).await.map_err(classify);
        }
        match request(client.clone()).await.map_err(classify) {
            Err(first) if first.fault == Fault::Refused => {
                let second = request(basic.clone()).await.map_err(classify);
                lacks.store(second.is_ok(), Ordering::Relaxed);
                second.map_err(|second| {
                    if second.fault == first.fault {
                        first
                    } else {
                        second
                    }
                })
            }
            other => other,
        }
    }

    fn detect_bucket_versioning(&self, version: Option<&str>) {
        // A bucket without versioning sends no version, or `null`.
        if version.is_some_and(|version| !["", "null"].contains(&version)) {
            self.learned.keeps_versions.store(true, Ordering::Relaxed);
        }
    }

    fn directory(&self, name: &str) -> Path {
        name.split('/').fold(self.opened.root.clone(), Path::join)
    }

    fn path(&self, directory: &str, file: &str) -> Path {
        self.directory(directory).join(file)
    }

    fn request_error(&self, what: &str, source: StoreError) -> BackupError {
        BackupError::Store {
            what: format!("{}: cannot {what}", self.shown),
            source,
        }
    }
}
