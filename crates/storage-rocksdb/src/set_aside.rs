//! Moves damaged data aside, so that the node can start empty in the same data directory.
//!
//! A node must not vote under its old ID without its data. So its new ID is stored with the emptied
//! directory. This crate does not interpret the ID. The damaged data moves to a subdirectory, where
//! an operator can inspect it, move it back or delete it. While the subdirectory exists, it also
//! shows that the node has been rebuilt before.
//!
//! A crash can interrupt this at any point: the new id is stored first, in a file that
//! [`QuarantinedData::new_id`] finds at the next start.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use holdfast_storage::engine::EngineError;

use crate::errors::{DAMAGE_REMEDY, io_error};
use crate::file_system::{disk_space_at, sync_directory};
use crate::layout::{self, DAMAGE_RECORD_FILE};

/// The file with the ID that the node uses since its damaged data was moved aside.
pub(crate) const NEW_NODE_ID_FILE: &str = "REBUILT";
/// The directory with the damaged data.
pub(crate) const DAMAGED_DATA_DIRECTORY: &str = "damaged";
/// The file that holds the node's new ID while the damaged data is being moved.
const PENDING_NODE_ID_FILE: &str = "REBUILT.new";
/// The entries of the data directory that stay in place when damaged data is moved aside.
const ENTRIES_LEFT_IN_PLACE: [&str; 4] = ["LOCK", "lost+found", PENDING_NODE_ID_FILE, DAMAGED_DATA_DIRECTORY];
/// The subdirectories that hold most of the damaged data.
const STORE_DIRECTORIES: [&str; 4] = ["db", "ingest", "staged", crate::kept::KEPT_VIEWS_DIRECTORY];

/// The damaged data that was set aside in a data directory, if there is any.
#[derive(Debug, Clone)]
pub struct QuarantinedData {
    root: PathBuf,
}

impl QuarantinedData {
    /// The damaged data that was set aside in the data directory `root`.
    pub fn of(root: impl Into<PathBuf>) -> Self {
        QuarantinedData { root: root.into() }
    }

    /// The directory with the damaged data.
    pub fn directory(&self) -> PathBuf {
        self.root.join(DAMAGED_DATA_DIRECTORY)
    }

    /// Whether there is damaged data that was set aside, or at least its directory.
    pub fn exists(&self) -> bool {
        self.directory().exists()
    }

    /// Whether the quarantine directory still holds the damaged store's data files.
    pub(crate) fn has_store_files(&self) -> bool {
        STORE_DIRECTORIES
            .iter()
            .any(|store| self.directory().join(store).exists())
    }

    /// Whether a process has recorded damage in the node's current data, as opposed to the data
    /// that was set aside.
    pub fn is_damage_recorded(&self) -> bool {
        self.root.join(DAMAGE_RECORD_FILE).exists()
    }

    /// Moves the data aside, records `why` as the damage, and stores the node's new ID. The
    /// directory must not be in use. It is empty afterwards.
    ///
    /// # Errors
    /// If a file cannot be written or moved. Then [`new_id`](Self::new_id) tries again.
    pub fn begin(&self, new_id: &str, why: &str) -> Result<(), EngineError> {
        let _lock = layout::lock(&self.root)?;
        let begin = || -> io::Result<()> {
            // Delete the ballast file first, to free some space in case the disk is full.
            delete_file(&self.root.join("ballast"))?;
            let note = self.root.join(DAMAGE_RECORD_FILE);
            if !note.exists() {
                fs::write(note, format!("{why}\n"))?;
            }
            let mut planned = File::create(self.root.join(PENDING_NODE_ID_FILE))?;
            writeln!(planned, "{new_id}")?;
            planned.sync_all()?;
            sync_directory(&self.root)?;
            self.finish_move()
        };
        begin().map_err(|error| self.to_engine_error(&error))
    }

    /// Moves the damaged data, and then puts the pending node ID into effect. The directory must be
    /// locked.
    fn finish_move(&self) -> io::Result<()> {
        if read_line(&self.root.join(PENDING_NODE_ID_FILE))?.is_none() {
            // Another process has already finished the move.
            return Ok(());
        }
        let directory = self.directory();
        fs::create_dir_all(&directory)?;
        let entries: Vec<_> = fs::read_dir(&self.root)?.collect::<io::Result<_>>()?;
        for entry in entries {
            let name = entry.file_name();
            if !ENTRIES_LEFT_IN_PLACE.iter().any(|stays| name == *stays) {
                fs::rename(entry.path(), directory.join(&name))?;
            }
        }
        sync_directory(&directory)?;
        fs::rename(
            self.root.join(PENDING_NODE_ID_FILE),
            self.root.join(NEW_NODE_ID_FILE),
        )?;
        sync_directory(&self.root)
    }

    /// The node ID most recently passed to [`begin`](Self::begin), or `None` if no data was ever
    /// set aside here. If a crash interrupted `begin`, this call completes the move.
    pub fn new_id(&self) -> Result<Option<String>, EngineError> {
        let read =
            |name: &str| read_line(&self.root.join(name)).map_err(|error| self.to_engine_error(&error));
        // An incomplete pending ID file is ignored: it stems from a crash before anything was
        // moved.
        if read(PENDING_NODE_ID_FILE)?.is_some() {
            let _lock = layout::lock(&self.root)?;
            self.finish_move().map_err(|error| self.to_engine_error(&error))?;
        }
        read(NEW_NODE_ID_FILE)
    }

    /// The size of the damaged data, bytes.
    pub fn bytes(&self) -> Result<u64, EngineError> {
        total_bytes(&self.directory()).map_err(|error| self.to_engine_error(&error))
    }

    /// Deletes the damaged store's data files if less than `free_bytes_min` is free on the disk,
    /// and returns whether it did. The directory remains, with the record of the damage.
    pub fn make_room(&self, free_bytes_min: u64) -> Result<bool, EngineError> {
        let stores = STORE_DIRECTORIES.map(|store| self.directory().join(store));
        if !self.has_store_files() || disk_space_at(&self.root)?.free_bytes >= free_bytes_min {
            return Ok(false);
        }
        for store in stores.iter().filter(|store| store.exists()) {
            fs::remove_dir_all(store).map_err(|error| self.to_engine_error(&error))?;
        }
        Ok(true)
    }

    fn to_engine_error(&self, error: &io::Error) -> EngineError {
        io_error("setting damaged data aside", &self.root, error)
    }
}

/// Removes the advice to replace the node from an error message about damage, and keeps the
/// description of the damage.
pub fn strip_replacement_advice(message: &str) -> &str {
    let found = message.split(DAMAGE_REMEDY).next().unwrap_or(message);
    found.trim_end().trim_end_matches('.')
}

fn delete_file(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// The only line of a file. `None` if the file does not exist or is not complete.
fn read_line(path: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(text.strip_suffix('\n').map(str::to_owned)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The size of a file, or of all files in a directory. A file that disappears during the count has
/// the size 0.
fn total_bytes(path: &Path) -> io::Result<u64> {
    let gone = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => Ok(0),
        _ => Err(error),
    };
    let metadata = match fs::symlink_metadata(path) {
        Ok(metadata) => metadata,
        Err(error) => return gone(error),
    };
    if !metadata.is_dir() {
        return Ok(metadata.len());
    }
    let entries = match fs::read_dir(path) {
        Ok(entries) => entries,
        Err(error) => return gone(error),
    };
    let mut bytes = 0;
    for entry in entries {
        bytes += total_bytes(&entry?.path())?;
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::Layout;

    /// A data directory with a damaged store of five bytes.
    fn damaged_directory() -> (tempfile::TempDir, QuarantinedData) {
        let root = tempfile::tempdir().unwrap();
        drop(Layout::open(root.path()).unwrap());
        fs::create_dir(root.path().join("db")).unwrap();
        fs::write(root.path().join("db/CURRENT"), "wrong").unwrap();
        fs::write(root.path().join("ballast"), "space").unwrap();
        let data = QuarantinedData::of(root.path());
        (root, data)
    }

    #[test]
    fn damaged_data_makes_room_for_an_empty_directory_with_another_id() {
        let (root, data) = damaged_directory();
        assert_eq!((data.new_id().unwrap(), data.exists()), (None, false));
        data.begin("node 4", "a table is damaged").unwrap();

        assert_eq!(data.new_id().unwrap().as_deref(), Some("node 4"));
        let kept = |name: &str| fs::read_to_string(data.directory().join(name)).unwrap();
        assert_eq!(kept("db/CURRENT"), "wrong");
        assert_eq!(kept("DAMAGED"), "a table is damaged\n");
        assert!(data.bytes().unwrap() > 5 && !data.directory().join("ballast").exists());
        assert!(!data.is_damage_recorded() && !root.path().join("db").exists());
        // The same directory is now that of a new node, and the id stays.
        drop(Layout::open(root.path()).unwrap());
        drop(Layout::open(root.path()).unwrap());
        assert_eq!(data.new_id().unwrap().as_deref(), Some("node 4"));
    }

    #[test]
    fn an_interrupted_move_is_completed_at_the_next_start() {
        let (root, data) = damaged_directory();
        // The process ended while it stored the new id: nothing has moved.
        fs::write(root.path().join(PENDING_NODE_ID_FILE), "nod").unwrap();
        assert_eq!((data.new_id().unwrap(), data.exists()), (None, false));
        // The process ended after the first files had moved.
        fs::write(root.path().join(PENDING_NODE_ID_FILE), "node 4\n").unwrap();
        fs::create_dir(data.directory()).unwrap();
        fs::rename(root.path().join("FORMAT"), data.directory().join("FORMAT")).unwrap();
        assert_eq!(data.new_id().unwrap().as_deref(), Some("node 4"));
        assert!(data.directory().join("db/CURRENT").exists() && data.directory().join("FORMAT").exists());
        drop(Layout::open(root.path()).unwrap());
    }

    #[test]
    fn the_damaged_rows_are_deleted_only_if_space_is_short() {
        let (_root, data) = damaged_directory();
        data.begin("node 4", "a table is damaged").unwrap();
        assert!(!data.make_room(0).unwrap());
        assert!(data.directory().join("db").exists());
        assert!(data.make_room(u64::MAX).unwrap());
        assert!(!data.make_room(u64::MAX).unwrap(), "nothing is left to delete");
        assert!(data.exists() && data.directory().join(DAMAGE_RECORD_FILE).exists());
    }

    #[test]
    fn a_message_about_damage_can_be_told_without_advice() {
        let told = crate::errors::damage_on_read_error("a row is wrong").to_string();
        assert_eq!(
            strip_replacement_advice(&told),
            "the data directory is damaged: a row is wrong"
        );
        assert_eq!(strip_replacement_advice("a row is wrong"), "a row is wrong");
    }
}
