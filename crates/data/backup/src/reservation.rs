//! Reserves the name of a backup that is being written.
//!
//! The file `begun` is the reservation. It has a random token, by which a writer recognizes its own
//! reservation. A writer may change the text after the token regularly, as a heartbeat.
//!
//! A writer that continues a backup takes the reservation over. The writer before it may still be
//! running. So the new one gives its files other names, and the old one stops when it notices.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;

use crate::BackupError;
use crate::manifest::random_hex_token;
use crate::place::{
    MANIFEST_FILE, PROGRESS_FILE, Place, RESERVATION_FILE, ROW_FILE_PREFIX, check_backup_name,
};

/// The name of a backup that is being written, reserved so that no other backup uses the same
/// directory.
#[derive(Debug)]
pub struct Reservation<'p> {
    pub(crate) place: &'p Place,
    pub(crate) name: String,
    /// The random token at the beginning of `begun`.
    text: String,
    is_taken_over: bool,
}

impl Place {
    /// Reserves a name for a new backup.
    ///
    /// # Errors
    /// If a backup has this name already, whether it is complete or not. The default name is the
    /// time, so two machines with the same timetable choose the same name.
    pub async fn reserve(&self, name: &str) -> Result<Reservation<'_>, BackupError> {
        check_backup_name(name)?;
        let taken = || BackupError::Exists {
            place: self.shown().to_owned(),
            name: name.to_owned(),
        };
        if self.store.find_any_file(name).await?.is_some() {
            return Err(taken());
        }
        let text = random_hex_token();
        let mine = Bytes::from(text.clone());
        if !self
            .store
            .create(name, RESERVATION_FILE, mine.clone().into())
            .await?
            && self.heartbeat(name).await? != Some(mine)
        {
            return Err(taken());
        }
        // Nodes cannot list the backups while one of the directories is unreadable.
        self.store.copy_owner(name, false).await?;
        Ok(Reservation {
            place: self,
            name: name.to_owned(),
            text,
            is_taken_over: false,
        })
    }

    /// Like [`Place::reserve`], but the name may be that of an incomplete backup.
    pub async fn take_over(&self, name: &str) -> Result<Reservation<'_>, BackupError> {
        match self.manifest(name).await {
            Err(BackupError::Unfinished { .. }) => {}
            Err(error) if error.fault().is_some() => return Err(error),
            _ => return self.reserve(name).await,
        }
        let text = random_hex_token();
        self.store
            .rewrite(name, RESERVATION_FILE, text.clone().into())
            .await?;
        Ok(Reservation {
            place: self,
            name: name.to_owned(),
            text,
            is_taken_over: true,
        })
    }

    /// The heartbeat of a backup's writer: a value that keeps changing while it runs
    /// [`Reservation::keep_alive`].
    pub async fn heartbeat(&self, name: &str) -> Result<Option<Bytes>, BackupError> {
        Ok(self
            .store
            .read_newest(name, RESERVATION_FILE)
            .await?
            .map(|(text, _)| text))
    }
}

impl Reservation<'_> {
    /// Updates the [heartbeat](Place::heartbeat) at this interval, until the future is dropped.
    pub async fn keep_alive(&self, interval: Duration) -> Infallible {
        let store = self.place.store.fail_fast();
        loop {
            tokio::time::sleep(interval).await;
            let text = format!("{} {}", self.text, random_hex_token());
            // Ignore a failed heartbeat. At worst, another node makes a backup too.
            let _ = store.rewrite(&self.name, RESERVATION_FILE, text.into()).await;
        }
    }

    /// The name of the file with this number.
    pub(crate) fn file_name(&self, number: usize) -> String {
        match self.is_taken_over {
            true => format!("{ROW_FILE_PREFIX}{number:05}-{}", &self.text[..8]),
            false => format!("{ROW_FILE_PREFIX}{number:05}"),
        }
    }

    /// Fails if another writer is known to have taken the backup over. The credentials may not
    /// allow reading, so a failed read is not an error.
    pub(crate) async fn require_not_taken_over(&self) -> Result<(), BackupError> {
        match self.place.fail_fast().heartbeat(&self.name).await {
            Ok(Some(text)) if !text.starts_with(self.text.as_bytes()) => {
                Err(BackupError::TakenOver(self.name.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Deletes the files of an interrupted attempt, as far as the credentials allow. Files that are
    /// left do no harm: the next attempt replaces them, and its manifest names only its own files.
    pub async fn clear(&self) {
        let (place, name) = (self.place.fail_fast(), &self.name);
        // The manifest may exist although writing it returned an error. Delete it first, so that
        // the backup no longer counts as complete.
        if self.require_not_taken_over().await.is_ok()
            && place.store.delete(name, &[MANIFEST_FILE.into()]).await.is_ok()
            && let Ok(mut files) = place.files(name).await
        {
            files.retain(|file| file != RESERVATION_FILE);
            let _ = place.store.delete(name, &files).await;
            let _ = place.store.delete_versions(name, PROGRESS_FILE).await;
        }
    }

    /// Deletes the backup and releases its name, as far as the credentials allow.
    pub async fn discard(&self) {
        if self.require_not_taken_over().await.is_ok() {
            let _ = self.place.fail_fast().delete(&self.name).await;
        }
    }
}
