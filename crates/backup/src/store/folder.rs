//! A folder, which is often a mount of another machine's disk.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use object_store::local::LocalFileSystem;
use object_store::path::Path;

use super::Opened;
use super::real::{Medium, causes, describe};
use crate::error::{StoreError, Trouble};

/// object_store writes a file as `NAME#NUMBER`, and then renames it.
const PART: char = '#';

/// A folder that was opened.
#[derive(Clone)]
pub(super) struct Folder {
    pub(super) path: PathBuf,
    /// The file system that it was on.
    device: u64,
}

/// Opens a folder that exists.
pub(super) fn open(place: &str) -> Result<Opened, String> {
    let found = fs::metadata(place).ok().filter(fs::Metadata::is_dir);
    let found = found.ok_or_else(|| format!("there is no folder {place}"))?;
    let failed = |why: String| format!("cannot open {place}: {why}");
    let path = fs::canonicalize(place).map_err(|error| failed(error.to_string()))?;
    let client = LocalFileSystem::new_with_prefix(&path).map_err(|error| failed(describe(&error)))?;
    Ok(Opened {
        client: Arc::new(client.with_fsync(true).with_automatic_cleanup(true)),
        basic_client: None,
        versions: super::Versions::RuledOut,
        root: Path::default(),
        medium: Medium::Folder(Folder {
            path,
            device: found.dev(),
        }),
    })
}

impl Folder {
    /// Checks that the folder is still there. If its disk is no longer mounted, a write would
    /// create the folder on the wrong disk, and a list would show no backups.
    pub(super) async fn check(&self) -> Result<(), StoreError> {
        let Folder { path, device } = self.clone();
        blocking(move || {
            let found = fs::metadata(&path).map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => io::Error::other("the folder is gone; put it back"),
                _ => error,
            })?;
            // A lost mount leaves an empty folder. A new mount may have another number, too.
            if found.dev() != device && fs::read_dir(&path)?.next().is_none() {
                let why = "the folder is empty and on another file system than before; mount it again, or \
                           restart if this is intended";
                return Err(io::Error::other(why));
            }
            Ok(())
        })
        .await
    }

    /// See [`Store::share`](super::Store::share).
    pub(super) async fn share(&self, directory: &str) -> Result<(), StoreError> {
        let (folder, directory) = (self.path.clone(), self.path.join(directory));
        blocking(move || {
            let model = fs::metadata(folder)?;
            let files = fs::read_dir(&directory)?.map(|file| Ok(file?.path()));
            for path in files.chain([io::Result::Ok(directory.clone())]) {
                let path = path?;
                // The nodes can write here, so a link must not lead root elsewhere. A part of a
                // file may have got its final name by now.
                let Some(found) = fs::symlink_metadata(&path)
                    .ok()
                    .filter(|found| !found.is_symlink())
                else {
                    continue;
                };
                // Only root can give a file away, and some mounts have no owners. Then the
                // permissions must do.
                if (found.uid(), found.gid()) != (model.uid(), model.gid()) {
                    drop(
                        chown(&path, Some(model.uid()), Some(model.gid()))
                            .or_else(|_| chown(&path, None, Some(model.gid()))),
                    );
                    let readable = model.mode() & if found.is_dir() { 0o055 } else { 0o044 };
                    drop(fs::set_permissions(
                        &path,
                        fs::Permissions::from_mode(found.mode() | readable),
                    ));
                }
            }
            Ok(())
        })
        .await
    }

    /// See [`Store::delete_parts`](super::Store::delete_parts).
    pub(super) async fn delete_parts(&self, directory: &str, age: Duration) -> Result<(), StoreError> {
        let directory = self.path.join(directory);
        blocking(move || {
            let files = match fs::read_dir(&directory) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                other => other?,
            };
            for file in files {
                let file = file?;
                // A part that is being written may get its final name at any moment.
                let written = || file.metadata().and_then(|found| found.modified()).ok();
                let is_old = || written().is_some_and(|time| time.elapsed().unwrap_or_default() >= age);
                if file.file_name().to_string_lossy().contains(PART) && is_old() {
                    fs::remove_file(file.path())?;
                }
            }
            // This fails unless the directory is empty now.
            let _ = fs::remove_dir(&directory);
            Ok(())
        })
        .await
    }
}

/// What the failure of a request to a folder means.
pub(super) fn explain(error: &(dyn std::error::Error + 'static)) -> StoreError {
    let mut kinds = causes(error).filter_map(|cause| Some(cause.downcast_ref::<io::Error>()?.kind()));
    let trouble = if kinds.any(|kind| kind == io::ErrorKind::PermissionDenied) {
        Trouble::Denied
    } else {
        Trouble::Folder
    };
    StoreError::new(trouble, describe(error))
}

/// Runs work on another thread, because a mount may hang.
async fn blocking(work: impl FnOnce() -> io::Result<()> + Send + 'static) -> Result<(), StoreError> {
    let ended = tokio::task::spawn_blocking(work).await;
    let ended = ended.unwrap_or_else(|error| Err(io::Error::other(error)));
    ended.map_err(|error| explain(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_empty_folder_on_another_file_system_is_a_lost_mount() {
        let directory = tempfile::tempdir().unwrap();
        let mounted = Folder {
            path: directory.path().to_owned(),
            device: fs::metadata(directory.path()).unwrap().dev() + 1,
        };
        let lost = mounted.check().await.unwrap_err();
        assert!(lost.to_string().contains("mount it again"), "{lost}");
        fs::create_dir(directory.path().join("monday")).unwrap();
        mounted.check().await.unwrap();
    }
}
