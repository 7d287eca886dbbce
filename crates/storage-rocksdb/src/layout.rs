//! The data directory: its lock, its format version, and whether damage is recorded in it.
//!
//! A new directory gets the synced-through mark first and `FORMAT` last. So a directory with
//! `FORMAT` is complete, and one without it contains nothing of value. `FORMAT` is the version of
//! this crate's layout (file names, families, the bytes of the mark). Rows have their own versions.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use holdfast_storage::engine::{EngineError, is_disk_full_message};

use crate::errors::{damage_error, io_error};
use crate::failure_state::check_no_recorded_damage;
use crate::file_system::sync_directory;
use crate::set_aside::{DAMAGED_DATA_DIRECTORY, NEW_NODE_ID_FILE};
use crate::sync_mark::SyncMark;

/// The version of the data directory's layout that this release writes and reads.
const FORMAT: u32 = 1;

/// The file in which a process records damage for the next one.
pub(crate) const DAMAGE_RECORD_FILE: &str = "DAMAGED";

/// First word of the `FORMAT` file.
const FORMAT_FILE_PREFIX: &str = "holdfast-data";

/// A data directory that this process has locked. Dropping it releases the lock, so it must outlive
/// everything that uses the directory.
#[derive(Debug)]
pub(crate) struct Layout {
    root: PathBuf,
    _lock: DirectoryLock,
}

impl Layout {
    /// Locks the directory, and initialises it if it is new.
    pub(crate) fn open(root: &Path) -> Result<Self, EngineError> {
        fs::create_dir_all(root).map_err(|error| io_error("creating the data directory", root, &error))?;
        let lock = lock(root)?;
        let layout = Self {
            root: root.to_owned(),
            _lock: lock,
        };
        match read_format(root)? {
            Some(FORMAT) => {}
            Some(newer) if newer > FORMAT => {
                return Err(unusable_directory_error(format!(
                    "{} was written by a newer release (format {newer}, this release knows {FORMAT}); run that \
                     release or a later one: going back is not supported",
                    root.display()
                )));
            }
            Some(older) => {
                return Err(unusable_directory_error(format!(
                    "{} has format {older}, which this release can no longer read (it knows {FORMAT})",
                    root.display()
                )));
            }
            None => {
                refuse_unknown_files(root)?;
                init_directory(root, 0)?;
            }
        }
        check_no_recorded_damage(&layout.damage_record_path())?;
        for directory in [layout.ingest_directory(), layout.staged_directory()] {
            if !directory.exists() {
                let created = fs::create_dir(&directory).and_then(|()| sync_directory(root));
                created.map_err(|error| io_error("creating a directory for tables", &directory, &error))?;
            }
        }
        Ok(layout)
    }

    /// The directory itself.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// RocksDB's directory.
    pub(crate) fn db(&self) -> PathBuf {
        db_directory(&self.root)
    }

    /// The directory of the staged tables, which a bulk load has written for ingestion. It is on
    /// the same file system as `db`, so that the tables can be hard-linked.
    pub(crate) fn staged_directory(&self) -> PathBuf {
        self.root.join("staged")
    }

    /// The directory that holds a table while RocksDB ingests it.
    pub(crate) fn ingest_directory(&self) -> PathBuf {
        self.root.join("ingest")
    }

    /// The table that RocksDB is ingesting now.
    pub(crate) fn ingest_table_path(&self) -> PathBuf {
        self.ingest_directory().join("entering.sst")
    }

    /// The path of the file that records how far the write-ahead log was synced.
    pub(crate) fn sync_mark_path(&self) -> PathBuf {
        sync_mark_file(&self.root)
    }

    /// The path of the ballast file, which reserves disk space.
    pub(crate) fn ballast_path(&self) -> PathBuf {
        self.root.join("ballast")
    }

    /// The file in which a process records damage for the next start.
    pub(crate) fn damage_record_path(&self) -> PathBuf {
        self.root.join(DAMAGE_RECORD_FILE)
    }

    /// Deletes tables that a crash has left in the ingest directory. Call this only after the store
    /// has been opened. Until then, one of these tables may have to be
    /// [restored](crate::bulk_operations::restore_table_of_failed_ingest) into it.
    pub(crate) fn empty_ingest_directory(&self) -> Result<(), EngineError> {
        let path = self.ingest_directory();
        let operation = "emptying the ingest directory";
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(io_error(operation, &path, &error));
            }
            _ => {}
        }
        fs::create_dir(&path).map_err(|error| io_error(operation, &path, &error))
    }
}

/// RocksDB's directory below a data directory.
pub(crate) fn db_directory(root: &Path) -> PathBuf {
    root.join("db")
}

fn sync_mark_file(root: &Path) -> PathBuf {
    root.join("synced")
}

/// Initializes `root` as a data directory, and records that its write-ahead log is durable up to
/// the sequence number `synced_through`. The subdirectory `db` may already exist (for a
/// checkpoint), or be created later (for a new node, with sequence number 0).
pub(crate) fn init_directory(root: &Path, synced_through: u64) -> Result<(), EngineError> {
    let operation = "laying out the data directory";
    SyncMark::create(&sync_mark_file(root), synced_through)?;
    let path = root.join("FORMAT");
    let staged = root.join("FORMAT.new");
    let write = || -> io::Result<()> {
        let mut file = File::create(&staged)?;
        file.write_all(format!("{FORMAT_FILE_PREFIX} {FORMAT}\n").as_bytes())?;
        file.sync_all()?;
        fs::rename(&staged, &path)?;
        sync_directory(root)
    };
    write().map_err(|error| io_error(operation, &path, &error))
}

/// The lock of a data directory.
#[derive(Debug)]
pub(crate) struct DirectoryLock(File);

impl Drop for DirectoryLock {
    /// Unlocks explicitly. Closing the file would not release the lock while another thread spawns
    /// a child process, because the child holds all open files between fork and exec.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

/// Locks a data directory until the returned lock is dropped.
pub(crate) fn lock(root: &Path) -> Result<DirectoryLock, EngineError> {
    let path = root.join("LOCK");
    let fail = |error: io::Error| io_error("locking the data directory", &path, &error);
    let mut file = File::options()
        .create(true)
        .truncate(false)
        .read(true)
        .write(true)
        .open(&path)
        .map_err(fail)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut holder = String::new();
            // The process id is only a convenience for the message, so a failure to read it is
            // ignored.
            let _ = file.read_to_string(&mut holder);
            let holder = match holder.trim() {
                "" => "another process".to_owned(),
                pid if pid == std::process::id().to_string() => format!("this process itself ({pid})"),
                pid => format!("process {pid}"),
            };
            return Err(unusable_directory_error(format!(
                "{} is in use by {holder}; stop that process, or use another data directory for this node",
                root.display()
            )));
        }
        Err(TryLockError::Error(error)) => return Err(fail(error)),
    }
    let named = file
        .set_len(0)
        .and_then(|()| writeln!(file, "{}", std::process::id()));
    match named {
        // Ignore a failure to write the process ID to a full disk: the node must still start, and
        // the lock works without the ID. The ballast file, which would free some space, is deleted
        // only later.
        Err(error) if is_disk_full_message(&error.to_string()) => Ok(DirectoryLock(file)),
        named => named.map_err(fail).map(|()| DirectoryLock(file)),
    }
}

fn read_format(root: &Path) -> Result<Option<u32>, EngineError> {
    let path = root.join("FORMAT");
    let text = match fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => {
            return Err(damage_error(&path, "is a directory, not a file"));
        }
        Err(error) => return Err(io_error("reading the format", &path, &error)),
    };
    std::str::from_utf8(&text)
        .ok()
        .and_then(|text| text.trim().strip_prefix(FORMAT_FILE_PREFIX))
        .and_then(|number| number.trim().parse().ok())
        .map(Some)
        .ok_or_else(|| damage_error(&path, "does not contain a format version"))
}

/// Fails if a directory without a `FORMAT` file contains unknown files. It may contain only the
/// leftovers of an interrupted first start, and damaged data that was set aside.
fn refuse_unknown_files(root: &Path) -> Result<(), EngineError> {
    if db_directory(root).exists() {
        return Err(damage_error(
            &root.join("FORMAT"),
            "is missing, but there is a store beside it: the file was lost, or this is an incomplete copy",
        ));
    }
    let mark = sync_mark_file(root);
    // An interrupted first start leaves a sync mark that is incomplete or has sequence number 0. A
    // higher number means that data was stored here.
    if SyncMark::open(&mark).is_ok_and(|mark| mark.sequence() > 0) {
        return Err(damage_error(
            &mark,
            "shows that data was stored here, but FORMAT and the store are missing",
        ));
    }
    let fail = |error: io::Error| io_error("reading the data directory", root, &error);
    for entry in fs::read_dir(root).map_err(fail)? {
        let name = entry.map_err(fail)?.file_name();
        let known = [
            "LOCK",
            "synced",
            "FORMAT.new",
            "lost+found",
            NEW_NODE_ID_FILE,
            DAMAGED_DATA_DIRECTORY,
        ];
        if !known.iter().any(|known| name == *known) {
            return Err(unusable_directory_error(format!(
                "{} is neither a data directory (it has no FORMAT file) nor empty (it contains {}); give this node an \
                 empty directory or its own data directory",
                root.display(),
                name.to_string_lossy()
            )));
        }
    }
    Ok(())
}

/// The error for a data directory that is not damaged, but that this process must not use.
fn unusable_directory_error(message: String) -> EngineError {
    EngineError::Io {
        operation: "opening the data directory",
        message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open_error_text(root: &Path) -> String {
        Layout::open(root).unwrap_err().to_string()
    }

    #[test]
    fn a_directory_can_be_open_only_once() {
        let root = tempfile::tempdir().unwrap();
        let first = Layout::open(root.path()).unwrap();
        let message = open_error_text(root.path());
        assert!(
            message.contains(&format!("this process itself ({})", std::process::id())),
            "{message}"
        );
        drop(first);
        Layout::open(root.path()).unwrap();
    }

    #[test]
    fn a_directory_is_free_at_once_although_a_program_is_starting() {
        let root = tempfile::tempdir().unwrap();
        let first = Layout::open(root.path()).unwrap();
        let _of_the_program = first._lock.0.try_clone().unwrap();
        drop(first);
        Layout::open(root.path()).unwrap();
    }

    #[test]
    fn a_newer_format_is_refused() {
        let root = tempfile::tempdir().unwrap();
        drop(Layout::open(root.path()).unwrap());
        fs::write(root.path().join("FORMAT"), "holdfast-data 2\n").unwrap();
        assert!(open_error_text(root.path()).contains("newer release (format 2, this release knows 1)"));
        fs::write(root.path().join("FORMAT"), "holdfast-").unwrap();
        assert!(open_error_text(root.path()).contains("does not contain a format version"));
    }

    #[test]
    fn a_missing_format_is_damage_if_data_was_stored() {
        let root = tempfile::tempdir().unwrap();
        drop(Layout::open(root.path()).unwrap());
        fs::remove_file(root.path().join("FORMAT")).unwrap();
        fs::remove_dir(root.path().join("ingest")).unwrap();
        fs::remove_dir(root.path().join("staged")).unwrap();
        SyncMark::open(&root.path().join("synced"))
            .unwrap()
            .raise(7)
            .unwrap();
        assert!(open_error_text(root.path()).contains("synced shows that data was stored here"));
        fs::create_dir(root.path().join("db")).unwrap();
        assert!(open_error_text(root.path()).contains("FORMAT is missing, but there is a store beside it"));
    }

    #[test]
    fn an_unrelated_directory_is_refused_and_an_interrupted_start_is_redone() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("FORMAT.new"), "hold").unwrap();
        drop(Layout::open(root.path()).unwrap());

        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("thesis.tex"), "").unwrap();
        assert!(open_error_text(root.path()).contains("it contains thesis.tex"));
    }
}
