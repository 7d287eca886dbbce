//! The *initial restrictions record* of a restored cluster: the restrictions that its accounts
//! began with. Its log lacks what the restore has re-applied or spared, so a later restore needs
//! this record to tell what the first change of an account has done.
//!
//! ```text
//! start-CLUSTER/FIRST-LAST-END-TIME   the entries FIRST to LAST, in the form of the archived log
//! ```
//!
//! TIME tells the attempts of a restore apart, and END is 1 in the last file of each. The entries
//! are about people, so they are deleted with the beginning of the cluster's log.

use bytes::Bytes;
use holdfast_types::Millis;

use crate::{BackupError, Key, Keys, LogArchive, LogContent, LogFile, Place};

pub(crate) const DIRECTORY_PREFIX: &str = "start-";
/// A file is written once it has this many bytes of entries.
const FILE_FLUSH_THRESHOLD_BYTES: usize = 4 << 20;

/// The stored record of the restrictions that a restored cluster's accounts began with.
pub struct InitialRestrictionsRecord {
    archive: LogArchive,
}

/// Writes the initial restrictions record of one restore attempt.
pub struct InitialRestrictionsWriter<'s> {
    archive: &'s LogArchive,
    key: Option<&'s Key>,
    /// The name of the file that is being filled.
    file: LogFile,
    entries: Vec<Bytes>,
    bytes: usize,
}

impl InitialRestrictionsRecord {
    /// The initial restrictions record of this cluster, which may not exist.
    pub fn new(place: &Place, cluster_id: &str) -> Self {
        let archive = LogArchive::in_directory(place, format!("{DIRECTORY_PREFIX}{cluster_id}"));
        InitialRestrictionsRecord { archive }
    }

    /// Begins a new initial restrictions record, which supersedes those of earlier restore
    /// attempts.
    ///
    /// # Errors
    /// If the backup location cannot be reached.
    pub async fn begin<'s>(
        &'s self,
        key: Option<&'s Key>,
        now: Millis,
    ) -> Result<InitialRestrictionsWriter<'s>, BackupError> {
        let earlier = self.archive.files().await?.iter().map(|file| file.time).max();
        Ok(InitialRestrictionsWriter {
            archive: &self.archive,
            key,
            file: LogFile {
                first: 0,
                last: 0,
                last_term: 0,
                time: now.max(earlier.unwrap_or_default().plus(1)),
            },
            // Begin with an empty entry, because a file must have at least one.
            entries: vec![Bytes::new()],
            bytes: 0,
        })
    }

    /// The files of the last restore attempt. `None`: there are none, or they are incomplete.
    ///
    /// # Errors
    /// If the backup location cannot be reached.
    pub async fn files(&self) -> Result<Option<Vec<LogFile>>, BackupError> {
        let mut files = self.archive.files().await?;
        let time = files.iter().map(|file| file.time).max();
        files.retain(|file| Some(file.time) == time);
        let is_whole = files.first().is_some_and(|file| file.first == 0)
            && files.windows(2).all(|pair| pair[0].last + 1 == pair[1].first)
            && files.last().is_some_and(|file| file.last_term == 1);
        Ok(is_whole.then_some(files))
    }

    /// The entries of a file.
    ///
    /// # Errors
    /// Also if the file is damaged, or its key is missing.
    pub async fn read(&self, file: LogFile, keys: &Keys) -> Result<Vec<Bytes>, BackupError> {
        let mut entries = self.archive.read(file, keys).await?.entries;
        entries.retain(|entry| !entry.is_empty());
        Ok(entries)
    }

    /// Whether the backup location has any file of this initial restrictions record.
    pub(crate) async fn exists(&self) -> Result<bool, BackupError> {
        Ok(!self.archive.files().await?.is_empty())
    }

    /// Deletes the files of the initial restrictions record that are older than this time.
    pub(crate) async fn delete_before(&self, time: Millis) -> Result<(), BackupError> {
        match self.exists().await? {
            true => self.archive.delete(|file| file.time < time).await,
            false => Ok(()),
        }
    }
}

impl InitialRestrictionsWriter<'_> {
    /// Adds an entry, which must not be empty.
    ///
    /// # Errors
    /// If the backup location cannot be written.
    pub async fn add(&mut self, entry: Bytes) -> Result<(), BackupError> {
        if self.bytes >= FILE_FLUSH_THRESHOLD_BYTES {
            self.flush_file().await?;
        }
        self.bytes += entry.len();
        self.entries.push(entry);
        Ok(())
    }

    /// Writes the last file, which marks the record as complete.
    ///
    /// # Errors
    /// If the backup location cannot be written.
    pub async fn finish(mut self) -> Result<(), BackupError> {
        self.file.last_term = 1;
        self.flush_file().await?;
        self.archive.grant_folder_owner_access().await
    }

    /// Leaves the initial restrictions record incomplete. This also invalidates the records of
    /// earlier restore attempts.
    ///
    /// # Errors
    /// If the backup location cannot be written.
    pub async fn abandon(mut self) -> Result<(), BackupError> {
        match self.archive.files().await?.is_empty() {
            true => Ok(()),
            false => self.flush_file().await,
        }
    }

    async fn flush_file(&mut self) -> Result<(), BackupError> {
        self.file.last = self.file.first + self.entries.len() as u64 - 1;
        let content = LogContent {
            previous_term: 0,
            state_digest: None,
            entries: std::mem::take(&mut self.entries),
        };
        (self.archive.write(&self.file, &content, self.key)).await?;
        (self.file.first, self.bytes) = (self.file.last + 1, 0);
        Ok(())
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_whole_last_attempt_counts() {
        let folder = tempfile::tempdir().unwrap();
        let place = Place::open(folder.path().to_str().unwrap()).unwrap();
        let start = InitialRestrictionsRecord::new(&place, "c");
        let attempt = async |byte: u8, finishes: bool| {
            let mut writer = start.begin(None, Millis(5)).await.unwrap();
            for _ in 0..3 {
                writer
                    .add(vec![byte; FILE_FLUSH_THRESHOLD_BYTES].into())
                    .await
                    .unwrap();
            }
            if finishes {
                writer.finish().await.unwrap();
            }
            start.files().await.unwrap()
        };
        assert_eq!(start.files().await.unwrap(), None);
        assert!(attempt(1, true).await.is_some());
        assert_eq!(attempt(2, false).await, None);

        assert!(attempt(1, true).await.is_some());
        start
            .begin(None, Millis(5))
            .await
            .unwrap()
            .abandon()
            .await
            .unwrap();
        assert_eq!(start.files().await.unwrap(), None);

        let mut bytes = Vec::new();
        for file in attempt(3, true).await.unwrap() {
            let entries = start.read(file, &Keys::default()).await.unwrap();
            bytes.extend(entries.iter().map(|entry| entry[0]));
        }
        assert_eq!(bytes, [3, 3, 3]);

        start.delete_before(Millis(99)).await.unwrap();
        assert_eq!(start.archive.files().await.unwrap(), []);
    }
}
