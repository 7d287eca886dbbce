//! A temporary directory. `backup verify` puts its test restore there, and a restore puts the rows
//! that changed after its target time there. The directory holds readable data of people who may
//! have been purged since, so it must be removed. If a command is killed, the next command removes
//! the directory, unless a process holds its lock.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const DIR_PREFIX: &str = "holdfast-verify-";
/// The name of the lock file in a temporary directory. The process that owns the directory writes
/// to the file only after locking it.
const LOCK_FILE: &str = "in-use";
const DATA_DIR: &str = "data";
/// Maximum number of attempts to remove the directory. After a signal, other threads may still be
/// adding files.
const REMOVE_ATTEMPTS: usize = 20;

/// A directory that is removed when this is dropped.
pub(super) struct ScratchDir {
    path: PathBuf,
    lock: File,
}

impl ScratchDir {
    /// Creates a temporary directory in `parent`, and removes the abandoned ones there.
    pub(super) fn new(parent: &Path) -> io::Result<Self> {
        // Ignore errors, because the user may be allowed to write to `parent`, but not to list it.
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(DIR_PREFIX)
                && entry.file_type().is_ok_and(|kind| kind.is_dir())
            {
                drop(Self::lock_abandoned(entry.path()));
            }
        }
        let directory = tempfile::Builder::new().prefix(DIR_PREFIX).tempdir_in(parent)?;
        let lock = File::create(directory.path().join(LOCK_FILE))?;
        let mut scratch = ScratchDir {
            path: directory.keep(),
            lock,
        };
        scratch.lock.lock()?;
        writeln!(scratch.lock, "{}", std::process::id())?;
        fs::create_dir(scratch.data_dir())?;
        Ok(scratch)
    }

    fn lock_abandoned(path: PathBuf) -> Option<Self> {
        let file = path.join(LOCK_FILE);
        fs::symlink_metadata(&file)
            .ok()
            .filter(|found| found.is_file() && found.len() > 0)?;
        let lock = File::options().write(true).open(file).ok()?;
        lock.try_lock().ok()?;
        Some(ScratchDir { path, lock })
    }

    /// The subdirectory that holds the temporary data. It starts empty.
    pub(super) fn data_dir(&self) -> PathBuf {
        self.path.join(DATA_DIR)
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let remove = |path: &Path| match fs::remove_dir_all(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        };
        // The lock file is removed last, so that the next command finishes an interrupted removal.
        let attempt = || remove(&self.data_dir()).and_then(|()| remove(&self.path));
        if (1..REMOVE_ATTEMPTS).all(|_| attempt().is_err())
            && let Err(error) = attempt()
        {
            note!(
                "warning: the temporary copy in {} cannot be removed: {error}",
                self.path.display()
            );
        }
    }
}
