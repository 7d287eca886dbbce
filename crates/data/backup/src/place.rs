//! A backup location: a folder or a bucket with backups.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_consensus::PointInTime;
use holdfast_types::Millis;
use object_store::{ListResult, ObjectMeta};

use crate::BackupError;
use crate::format::FORMAT_VERSION_MAX;
use crate::log_archive::KEY_CHECK_PROGRESS_FILE;
use crate::manifest::Manifest;
use crate::store::{self, EnvironmentVariables, RetryPolicy, Store};
use crate::time::parse_time;
use crate::workers::Workers;

/// The file that is written last, and completes a backup.
pub(crate) const MANIFEST_FILE: &str = "manifest.json";
/// The file that reserves a name for a backup. It is created first, and only if it does not exist.
pub(crate) const RESERVATION_FILE: &str = "begun";
/// Prefix of the names of all other files in a backup.
pub(crate) const ROW_FILE_PREFIX: &str = "rows-";
/// The file with the [`Progress`](crate::Progress) of a backup.
pub(crate) const PROGRESS_FILE: &str = "rows-progress";
/// Prefix of the names of scheduled backups, which a cluster makes and deletes by itself.
pub const SCHEDULED_BACKUP_PREFIX: &str = "scheduled-";
/// Maximum length of a backup's name.
const NAME_LEN_MAX: usize = 100;
/// Number of manifests that are read at the same time.
const CONCURRENT_MANIFEST_READS: usize = 16;

/// A backup location: a folder or a bucket with backups.
#[derive(Debug, Clone)]
pub struct Place {
    pub(crate) store: Store,
    pub(crate) workers: Workers,
}

/// A backup, as [`Place::list`] returns it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    /// The backup's name.
    pub name: String,
    /// What the backup contains. `None` if it was not completed, or if its manifest cannot be read.
    pub manifest: Option<Manifest>,
    /// Why the manifest cannot be read.
    pub problem: Option<String>,
}

impl Place {
    /// Opens `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or a folder that
    /// exists. The credentials and the endpoint of a bucket come from the variables of the
    /// environment that begin with `AWS_`, `GOOGLE_` or `AZURE_`.
    pub fn open(place: &str) -> Result<Self, BackupError> {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        Self::open_with(place, &variables.collect())
    }

    /// Like [`Place::open`], with these variables instead of the environment.
    pub fn open_with(place: &str, variables: &EnvironmentVariables) -> Result<Self, BackupError> {
        Ok(Place {
            store: Store::open(place, variables)?,
            workers: Workers::default(),
        })
    }

    /// Like [`Place::open`], for writing: creates the folder if it does not exist.
    pub fn create(place: &str) -> Result<Self, BackupError> {
        store::create_folder(place)?;
        Self::open(place)
    }

    /// Whether this names a bucket, not a folder.
    pub fn is_bucket(place: &str) -> bool {
        place.contains("://")
    }

    /// The backup location as the user wrote it.
    pub fn shown(&self) -> &str {
        &self.store.shown
    }

    /// The absolute path or URL under which another process finds this backup location.
    pub fn location(&self) -> String {
        self.store.location()
    }

    /// Copies the retry policy and the worker threads from another backup location.
    pub fn with_settings_of(self, other: Option<&Place>) -> Self {
        match other {
            Some(other) => self
                .with_retries(other.store.retries.clone())
                .with_workers(other.workers.clone()),
            None => self,
        }
    }

    /// Sets how long failed requests are retried.
    pub fn with_retries(mut self, retries: RetryPolicy) -> Self {
        self.store.retries = retries;
        self
    }

    /// Sets the threads that hash, compress and encrypt its files.
    pub fn with_workers(mut self, workers: Workers) -> Self {
        self.workers = workers;
        self
    }

    /// The same backup location, with retries that give up after a few seconds.
    pub fn fail_fast(&self) -> Self {
        Place {
            store: self.store.fail_fast(),
            workers: self.workers.clone(),
        }
    }

    /// Whether this is a bucket with versions, or one that may have soft delete. Deleting a file
    /// then only hides it, until a lifecycle rule of the bucket removes it.
    pub fn keeps_versions(&self) -> bool {
        self.store.keeps_versions()
    }

    /// All backups, sorted by the time at which they were begun. Those without a manifest come
    /// first.
    ///
    /// # Errors
    /// Also if the backup location is a single backup, because it would seem to have none.
    pub async fn list(&self) -> Result<Vec<Backup>, BackupError> {
        let listed = self.store.list_root().await?;
        let names = dir_names(&listed);
        let has_manifest = |file: &ObjectMeta| file.location.filename() == Some(MANIFEST_FILE);
        if names.is_empty() && listed.objects.iter().any(has_manifest) {
            let what = format!(
                "{} is itself a backup; name the folder that it is in, and then the backup",
                self.shown()
            );
            return Err(BackupError::Invalid(what));
        }
        let reads = names.into_iter().map(|name| self.read_backup(name));
        let found: Vec<Option<Backup>> = stream::iter(reads)
            .buffered(CONCURRENT_MANIFEST_READS)
            .try_collect()
            .await?;
        let mut backups: Vec<Backup> = found.into_iter().flatten().collect();
        backups.sort_by_key(|backup| {
            let manifest = backup.manifest.as_ref();
            (
                manifest.map(|manifest| manifest.create_time.clone()),
                backup.name.clone(),
            )
        });
        Ok(backups)
    }

    /// The names of the scheduled backups, complete or not, oldest first.
    pub async fn scheduled(&self) -> Result<Vec<String>, BackupError> {
        let mut names = dir_names(&self.store.list_root().await?);
        names.retain(|name| name.starts_with(SCHEDULED_BACKUP_PREFIX));
        names.sort_unstable();
        Ok(names)
    }

    /// The names of the directories that begin with `prefix`, without that prefix.
    pub(crate) async fn subdirectories(&self, prefix: &str) -> Result<Vec<String>, BackupError> {
        let names = dir_names(&self.store.list_root().await?);
        Ok(names
            .iter()
            .filter_map(|name| Some(name.strip_prefix(prefix)?.to_owned()))
            .collect())
    }

    /// The backup in a directory. `None` if the directory has none.
    async fn read_backup(&self, name: String) -> Result<Option<Backup>, BackupError> {
        let (manifest, problem) = match self.manifest(&name).await {
            Ok(manifest) => (Some(manifest), None),
            Err(BackupError::Unfinished { .. }) => (None, None),
            Err(BackupError::NotFound { .. } | BackupError::Invalid(_)) => return Ok(None),
            Err(error) if error.is_limited_to_one_backup() => (None, Some(error.to_string())),
            Err(error) => return Err(error),
        };
        Ok(Some(Backup {
            name,
            manifest,
            problem,
        }))
    }

    /// What a backup contains.
    ///
    /// # Errors
    /// If there is no such backup, or it was not completed.
    pub async fn manifest(&self, name: &str) -> Result<Manifest, BackupError> {
        check_backup_name(name)?;
        let Some(text) = self.store.read(name, MANIFEST_FILE, None).await? else {
            let (place, name) = (self.shown().to_owned(), name.to_owned());
            let found = self.store.find_any_file(&name).await?;
            // A file in a subdirectory does not count. It may belong to a complete backup, if
            // `name` is a folder of backups.
            let is_begun =
                found.is_some_and(|file| file == RESERVATION_FILE || file.starts_with(ROW_FILE_PREFIX));
            return Err(if is_begun {
                BackupError::Unfinished { place, name }
            } else {
                BackupError::NotFound { place, name }
            });
        };
        let name = name.to_owned();
        // Parse on a worker thread, because the manifest of a terabyte-sized backup has several
        // megabytes.
        self.workers.run(move || parse_manifest(name, &text)).await
    }

    /// The newest complete backup whose state is not later than `until`. With `cluster_id`, only
    /// backups of that cluster count.
    ///
    /// # Errors
    /// Also if `cluster_id` is `None` and several clusters have such a backup. A restored cluster,
    /// for example, may use the same backup location as the old one. Also if a backup whose
    /// manifest cannot be read may be the one that is wanted.
    pub async fn newest(
        &self,
        until: PointInTime,
        cluster_id: Option<&str>,
    ) -> Result<Manifest, BackupError> {
        let backups = self.list().await?;
        let manifests = backups.iter().filter_map(|backup| backup.manifest.clone());
        let chosen = self.pick_newest(manifests.collect(), until, cluster_id);
        for Backup { name, problem, .. } in &backups {
            let Some(problem) = problem else { continue };
            let why = match &chosen {
                // Ignore the unreadable backup. For a fixed point in time an older backup will do,
                // because the restore verifies that it has reached that point.
                Ok(_) if until != PointInTime::Newest => continue,
                Ok(chosen) if self.was_written_before(name, chosen).await? => continue,
                Ok(_) => format!("{problem}. It may be the newest backup, so name the one to use"),
                Err(error) => format!("{error}, apart from one that cannot be read: {problem}"),
            };
            return Err(BackupError::Invalid(why));
        }
        chosen
    }

    /// Whether the backup with this name was written before another one was begun.
    async fn was_written_before(&self, name: &str, other: &Manifest) -> Result<bool, BackupError> {
        let times = self
            .last_write_time(name)
            .await?
            .zip(parse_time(&other.create_time));
        Ok(times.is_some_and(|(written, begun)| written < begun))
    }

    /// Chooses the backup for [`Place::newest`] among `manifests`, which are sorted by time.
    fn pick_newest(
        &self,
        mut manifests: Vec<Manifest>,
        until: PointInTime,
        cluster_id: Option<&str>,
    ) -> Result<Manifest, BackupError> {
        manifests.retain(|manifest| cluster_id.is_none_or(|id| id == manifest.cluster_id));
        let has_any = !manifests.is_empty();
        manifests.retain(|manifest| manifest.is_at_or_before(until));
        let clusters = manifests.iter().map(|manifest| manifest.cluster_id.as_str());
        let clusters: Vec<&str> = clusters.collect::<BTreeSet<_>>().into_iter().collect();
        let place = self.shown();
        if clusters.len() > 1 {
            let clusters = clusters.join(", ");
            let what =
                format!("{place} has backups of several clusters, so choose one with --cluster: {clusters}");
            return Err(BackupError::Invalid(what));
        }
        manifests.pop().ok_or_else(|| {
            BackupError::Invalid(if has_any {
                format!("all backups in {place} are newer than that point in time, so it cannot be restored")
            } else {
                let of = cluster_id.map_or_else(String::new, |id| format!(" of cluster {id}"));
                format!("{place} has no complete backup{of}")
            })
        })
    }

    /// The names of the files in a directory.
    pub(crate) async fn files(&self, directory: &str) -> Result<Vec<String>, BackupError> {
        let name = |file: &ObjectMeta| file.location.filename().map(str::to_owned);
        self.store.list(directory, None, name).await
    }

    /// The name of a file that the manifest lists but the backup location lacks. Returns `None` if
    /// listing fails, because the credentials may not allow it.
    pub(crate) async fn find_missing_file(&self, manifest: &Manifest) -> Option<String> {
        let mut stored = self.fail_fast().files(&manifest.name).await.ok()?;
        stored.sort_unstable();
        let mut named = manifest.shards.iter().flat_map(|shard| &shard.files);
        let missing = named.find(|file| stored.binary_search(&file.name).is_err())?;
        Some(missing.name.clone())
    }

    /// When a file of a backup was last written, by the clock of the folder or bucket. `None` if
    /// the backup has no files.
    pub(crate) async fn last_write_time(&self, name: &str) -> Result<Option<Millis>, BackupError> {
        let written = |file: &ObjectMeta| Some(file.last_modified.timestamp_millis());
        let last = self.store.list(name, None, written).await?.into_iter().max();
        Ok(last.map(|last| Millis(u64::try_from(last).unwrap_or(0))))
    }

    /// Deletes a backup. The manifest is deleted first, so that a partly deleted backup counts as
    /// incomplete.
    pub async fn delete(&self, name: &str) -> Result<(), BackupError> {
        check_backup_name(name)?;
        self.delete_files(name, &[MANIFEST_FILE.into()]).await?;
        self.store
            .delete_stale_partial_files(name, Duration::ZERO)
            .await?;
        for file in [RESERVATION_FILE, PROGRESS_FILE, KEY_CHECK_PROGRESS_FILE] {
            self.store.delete_versions(name, file).await?;
        }
        let mut files = self.files(name).await?;
        files.sort_unstable();
        self.delete_files(name, &files).await
    }

    /// Like [`Place::delete`], but deletes the row files first. Only the manifest says which
    /// cluster they belong to, so an interruption must not leave them without it.
    pub(crate) async fn delete_backup_manifest_last(&self, manifest: &Manifest) -> Result<(), BackupError> {
        let mut rows = self.files(&manifest.name).await?;
        rows.retain(|file| file != MANIFEST_FILE);
        rows.sort_unstable();
        self.delete_files(&manifest.name, &rows).await?;
        self.delete(&manifest.name).await
    }

    /// Deletes files, and checks that they are gone. `names` are sorted.
    pub(crate) async fn delete_files(&self, directory: &str, names: &[String]) -> Result<(), BackupError> {
        if names.is_empty() {
            return Ok(());
        }
        self.store.delete(directory, names).await?;
        let left = |file: &ObjectMeta| {
            let name = file.location.filename()?;
            names.binary_search_by(|other| other.as_str().cmp(name)).ok()
        };
        let left = self.store.list(directory, None, left).await?;
        match left.first().map(|at| &names[*at]) {
            None => Ok(()),
            Some(file) => Err(BackupError::NotDeleted(format!(
                "{}/{directory}/{file} is still there after it was deleted; if the service cannot delete several \
                 files at once, set AWS_DISABLE_BULK_DELETE=true",
                self.shown()
            ))),
        }
    }

    /// Stores the manifest, which completes the backup.
    pub(crate) async fn store_manifest(&self, manifest: &Manifest) -> Result<(), BackupError> {
        let text = serde_json::to_vec_pretty(manifest).expect("a manifest is valid JSON");
        let (store, name) = (&self.store, &manifest.name);
        store.write(name, MANIFEST_FILE, text.into()).await?;
        // The backup stays private, because it may be unencrypted.
        store.copy_owner(name, false).await
    }
}

fn parse_manifest(name: String, text: &[u8]) -> Result<Manifest, BackupError> {
    /// A newer format may have other fields, so its number is read first.
    #[derive(serde::Deserialize)]
    struct Version {
        format: u64,
    }
    match serde_json::from_slice(text) {
        Ok(Version { format: found }) if found > u64::from(FORMAT_VERSION_MAX) => {
            Err(BackupError::NewerFormat {
                name,
                found,
                known: FORMAT_VERSION_MAX,
            })
        }
        _ => serde_json::from_slice(text).map_err(|error| BackupError::Damaged {
            name,
            what: format!("{MANIFEST_FILE} cannot be read: {error}"),
        }),
    }
}

/// The names of the directories in a listing of the backup location.
fn dir_names(listed: &ListResult) -> Vec<String> {
    let names = listed.common_prefixes.iter().filter_map(|path| path.filename());
    names.map(str::to_owned).collect()
}

/// Checks the name of a backup, which becomes a part of paths and URLs.
pub(crate) fn check_backup_name(name: &str) -> Result<(), BackupError> {
    let valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if (1..=NAME_LEN_MAX).contains(&name.len()) && !name.starts_with('.') && name.bytes().all(valid) {
        return Ok(());
    }
    Err(BackupError::Invalid(format!(
        "{name:?} is not a name for a backup: use up to {NAME_LEN_MAX} letters, digits, hyphens, underscores and dots"
    )))
}
