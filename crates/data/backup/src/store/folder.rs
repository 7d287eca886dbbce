//! A folder, which is often a mount of another machine's disk.

use std::fs::{File, Metadata};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use object_store::local::LocalFileSystem;
use object_store::path::Path;
use rustix::fs::{Dir, Mode, OFlags, openat};
use rustix::io::Errno;

use super::Backend;
use super::real::{StorageMedium, describe_error_chain, error_chain};
use crate::error::{Fault, StoreError};

/// object_store writes a file as `NAME#NUMBER`, and then renames it.
const PARTIAL_FILE_MARKER: char = '#';

/// A folder that was opened.
#[derive(Clone)]
pub(super) struct Folder {
    pub(super) path: PathBuf,
    /// The device number of the folder's file system when it was opened.
    device: u64,
}

/// Opens a folder that exists.
pub(super) fn open(place: &str) -> Result<Backend, String> {
    let found = fs::metadata(place).ok().filter(fs::Metadata::is_dir);
    let found = found.ok_or_else(|| format!("there is no folder {place}"))?;
    let failed = |why: String| format!("cannot open {place}: {why}");
    let path = fs::canonicalize(place).map_err(|error| failed(error.to_string()))?;
    let client =
        LocalFileSystem::new_with_prefix(&path).map_err(|error| failed(describe_error_chain(&error)))?;
    Ok(Backend {
        client: Arc::new(client.with_fsync(true).with_automatic_cleanup(true)),
        basic_client: None,
        versions: super::Versioning::RuledOut,
        root: Path::default(),
        medium: StorageMedium::Folder(Folder {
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
        run_blocking(move || {
            let found = fs::metadata(&path).map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => io::Error::other("the folder is gone; put it back"),
                _ => error,
            })?;
            // A lost mount leaves an empty folder. The device number alone proves nothing, because
            // a remount may change it.
            if found.dev() != device && fs::read_dir(&path)?.next().is_none() {
                let why = "the folder is empty and on another file system than before; mount it again, or \
                           restart if this is intended";
                return Err(io::Error::other(why));
            }
            Ok(())
        })
        .await
    }

    /// See [`Store::copy_owner`](super::Store::copy_owner).
    pub(super) async fn copy_owner(&self, directory: &str, with_mode: bool) -> Result<(), StoreError> {
        let (folder, directory) = (self.path.clone(), self.path.join(directory));
        run_blocking(move || {
            let model = fs::metadata(folder)?;
            let mode = if with_mode { model.mode() } else { 0 };
            // Do not follow links: the nodes can write here, and a link must not redirect a command
            // that runs as root. Change files only through open descriptors, because a name may
            // become a link at any time.
            let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            let directory = File::from(rustix::fs::open(&directory, flags, Mode::empty())?);
            let has_one_name = |found: &Metadata| found.is_file() && found.nlink() == 1;
            for entry in Dir::read_from(&directory)? {
                match openat(&directory, entry?.file_name(), flags, Mode::empty()) {
                    Ok(file) => copy_owner_and_permissions(&File::from(file), has_one_name, &model, mode)?,
                    // A partial file that has been renamed by now, a symbolic link, or another
                    // user's file.
                    Err(Errno::NOENT | Errno::LOOP | Errno::ACCESS) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            copy_owner_and_permissions(&directory, Metadata::is_dir, &model, mode)
        })
        .await
    }

    /// See [`Store::delete_stale_partial_files`](super::Store::delete_stale_partial_files).
    pub(super) async fn delete_stale_partial_files(
        &self,
        directory: &str,
        age: Duration,
    ) -> Result<(), StoreError> {
        let directory = self.path.join(directory);
        run_blocking(move || {
            let files = match fs::read_dir(&directory) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                other => other?,
            };
            for file in files {
                let file = file?;
                // A partial file that is still being written may be renamed at any time.
                let written = || file.metadata().and_then(|found| found.modified()).ok();
                let is_old = || written().is_some_and(|time| time.elapsed().unwrap_or_default() >= age);
                if file.file_name().to_string_lossy().contains(PARTIAL_FILE_MARKER) && is_old() {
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

/// Gives a file of the expected kind the owner of `model`, and adds the read permissions in `mode`.
fn copy_owner_and_permissions(
    file: &File,
    is_expected: fn(&Metadata) -> bool,
    model: &Metadata,
    mode: u32,
) -> io::Result<()> {
    let found = file.metadata()?;
    if is_expected(&found) && (found.uid(), found.gid()) != (model.uid(), model.gid()) {
        // Only root can change a file's owner, and some mounts have no owners. In those cases, only
        // the permissions are copied.
        drop(
            fchown(file, Some(model.uid()), Some(model.gid()))
                .or_else(|_| fchown(file, None, Some(model.gid()))),
        );
        let readable = mode & if found.is_dir() { 0o055 } else { 0o044 };
        drop(file.set_permissions(fs::Permissions::from_mode(found.mode() | readable)));
    }
    Ok(())
}

/// Classifies the error of a request to a folder.
pub(super) fn classify(error: &(dyn std::error::Error + 'static)) -> StoreError {
    let mut kinds = error_chain(error).filter_map(|cause| Some(cause.downcast_ref::<io::Error>()?.kind()));
    let fault = if kinds.any(|kind| kind == io::ErrorKind::PermissionDenied) {
        Fault::Denied
    } else {
        Fault::Folder
    };
    StoreError::new(fault, describe_error_chain(error))
}

/// Runs work on another thread, because a mount may hang.
async fn run_blocking(work: impl FnOnce() -> io::Result<()> + Send + 'static) -> Result<(), StoreError> {
    let ended = tokio::task::spawn_blocking(work).await;
    let ended = ended.unwrap_or_else(|error| Err(io::Error::other(error)));
    ended.map_err(|error| classify(&error))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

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

    #[tokio::test]
    async fn sharing_changes_nothing_that_a_link_leads_to() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for name in ["place/one", "outside"] {
            fs::create_dir_all(path(name)).unwrap();
        }
        for name in ["place/one/own", "outside/soft", "outside/hard"] {
            fs::write(path(name), "").unwrap();
        }
        symlink(path("outside/soft"), path("place/one/soft")).unwrap();
        fs::hard_link(path("outside/hard"), path("place/one/hard")).unwrap();
        symlink(path("outside"), path("place/two")).unwrap();
        let owner = |name: &str| fs::metadata(path(name)).unwrap().uid();
        // Only root can change the folder's owner to the nodes' user.
        let own = owner("place");
        let nodes = chown(path("place"), Some(4711), None).map_or(own, |()| 4711);
        let folder = Folder {
            path: path("place"),
            device: 0,
        };

        folder.copy_owner("one", true).await.unwrap();
        folder.copy_owner("two", true).await.unwrap_err();
        assert_eq!(["place/one", "place/one/own"].map(owner), [nodes; 2]);
        assert_eq!(["outside", "outside/soft", "outside/hard"].map(owner), [own; 3]);
    }

    #[tokio::test]
    async fn a_private_file_becomes_readable_only_with_the_mode() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("monday/rows");
        fs::create_dir(root.path().join("monday")).unwrap();
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755)).unwrap();
        // Only root can change the folder's owner to the nodes' user.
        let is_foreign = chown(root.path(), Some(4711), None).is_ok();
        let folder = Folder {
            path: root.path().to_owned(),
            device: 0,
        };
        for with_mode in [false, true] {
            fs::write(&file, "").unwrap();
            fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
            folder.copy_owner("monday", with_mode).await.unwrap();
            let wanted = if with_mode && is_foreign { 0o644 } else { 0o600 };
            assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, wanted);
            fs::remove_file(&file).unwrap();
        }
    }
}
