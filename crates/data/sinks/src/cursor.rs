//! The file in which `holdfast watch` keeps its position.
//!
//! It has the cursor in base64. Until a snapshot is complete, a second line has the snapshot's
//! name.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf, absolute};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_external::{Error, ErrorKind};
use holdfast_formats::files::{self, beside, is_same_file};

/// The prefix of the cursor file's line with the name of a snapshot.
const SNAPSHOT_LINE_PREFIX: &str = "\nsnapshot ";

/// The content of a cursor file.
#[derive(Debug, PartialEq, Eq)]
pub struct Position {
    /// The change feed's cursor, as the cluster sent it.
    pub cursor: Vec<u8>,
    /// The name of the snapshot, if the cursor points into one that is not yet complete.
    pub snapshot: Option<String>,
}

/// A cursor file, which no other process can use at the same time.
pub struct CursorFile {
    path: PathBuf,
    /// The lock is on a file of its own, because each new position replaces the cursor file.
    _lock: File,
}

impl CursorFile {
    /// Locks the file for a command that writes changes to `output`.
    pub fn open(path: &Path, output: Option<&Path>) -> Result<Self, Error> {
        if output.is_some_and(|output| is_same_file_as_output(path, output)) {
            let why = format!("{} cannot have both the changes and the cursor", path.display());
            return Err(Error::invalid(why).hint("name another file with --cursor-file"));
        }
        let locked = beside(path, ".lock");
        let file = files::open(&locked).map_err(|error| Error::io(locked.display(), &error))?;
        lock_exclusively(&file, path)?;
        Ok(CursorFile {
            path: path.to_owned(),
            _lock: file,
        })
    }

    /// The stored position. `None`: there is none yet.
    pub fn read(&self) -> Result<Option<Position>, Error> {
        let path = &self.path;
        let text = match holdfast_text::read_file(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            // The file is not text, so it is refused below as not a cursor file.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => String::new(),
            Err(error) => return Err(Error::io(path.display(), &error)),
        };
        let (text, snapshot) = match text.split_once(SNAPSHOT_LINE_PREFIX) {
            Some((text, name)) => (text, Some(name.trim().to_owned())),
            None => (text.as_str(), None),
        };
        match STANDARD.decode(text.trim()) {
            Ok(cursor) if !cursor.is_empty() => Ok(Some(Position { cursor, snapshot })),
            _ => Err(Error::invalid(format!("{} is not a cursor file", path.display()))
                .hint("name another file, or delete this one to begin again")),
        }
    }

    /// Replaces the stored position.
    pub(crate) fn store(&self, cursor: &[u8], snapshot: Option<&str>) -> Result<(), Error> {
        let cursor = STANDARD.encode(cursor);
        let text = match snapshot {
            Some(name) => format!("{cursor}{SNAPSHOT_LINE_PREFIX}{name}\n"),
            None => format!("{cursor}\n"),
        };
        files::replace(&self.path, text.as_bytes()).map_err(|error| Error::io(self.path.display(), &error))
    }
}

/// Locks an open file until it is closed. `path` is used in the error message. On a network file
/// system without locks this does nothing, so two commands can still write to one file.
pub(crate) fn lock_exclusively(file: &File, path: &Path) -> Result<(), Error> {
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => {
            let why = format!("{} is in use by another `holdfast watch`", path.display());
            Err(Error::new(ErrorKind::Conflict, why).hint("end that command, or name another file"))
        }
        Ok(()) | Err(TryLockError::Error(_)) => Ok(()),
    }
}

/// Whether the cursor file and the output are the same file. The file need not exist yet.
fn is_same_file_as_output(path: &Path, output: &Path) -> bool {
    let is_same_path = || Some(absolute(path).ok()? == absolute(output).ok()?);
    is_same_file(path, output) || is_same_path() == Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_a_cursor_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cursor");
        let file = CursorFile::open(&path, None).unwrap();
        assert_eq!(file.read().unwrap(), None);
        for text in ["AQID\n", "\u{feff}AQID\r\n\r\n"] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(file.read().unwrap().unwrap().cursor, [1, 2, 3], "{text:?}");
        }
        for other in [&b""[..], b"notes", b"\xff\xfe\x00"] {
            std::fs::write(&path, other).unwrap();
            let refused = file.read().unwrap_err();
            assert_eq!(refused.kind, ErrorKind::Invalid);
            assert!(
                refused.message.contains("not a cursor file"),
                "{}",
                refused.message
            );
        }
        for (snapshot, text) in [(None, "BAUG\n"), (Some("7f"), "BAUG\nsnapshot 7f\n")] {
            file.store(&[4, 5, 6], snapshot).unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
            let position = file.read().unwrap().unwrap();
            assert_eq!(
                (position.cursor, position.snapshot.as_deref()),
                (vec![4, 5, 6], snapshot)
            );
        }
    }

    #[test]
    fn two_commands_cannot_share_a_cursor_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cursor");
        let first = CursorFile::open(&path, None).unwrap();
        first.store(&[1, 2, 3], None).unwrap();
        let refused = CursorFile::open(&path, None).err().unwrap();
        assert_eq!(refused.kind, ErrorKind::Conflict);
        assert!(
            refused.message.contains("cursor is in use"),
            "{}",
            refused.message
        );
        drop(first);
        CursorFile::open(&path, None).unwrap();
    }

    #[test]
    fn the_changes_have_another_file_than_the_cursor() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("changes.jsonl");
        let open = |output: &Path| CursorFile::open(&path, Some(output));
        assert_eq!(open(&path).err().unwrap().kind, ErrorKind::Invalid);
        std::fs::write(&path, "").unwrap();
        let detour = directory.path().join(".").join("changes.jsonl");
        assert_eq!(open(&detour).err().unwrap().kind, ErrorKind::Invalid);
        open(&directory.path().join("other.jsonl")).unwrap();
    }
}
