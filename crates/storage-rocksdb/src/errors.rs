//! Error messages that include the remedy.

use std::io;
use std::path::Path;

use holdfast_storage::engine::{EngineError, is_disk_full_message};
use rocksdb::ErrorKind;

use crate::open_files;

/// What to do about damage; part of every message about it.
pub(crate) const DAMAGE_REMEDY: &str = "Do not start this node again under its id, because it may have lost \
     votes and entries that it acknowledged. Keep its data directory for analysis, start a new node with a new id and \
     an empty data directory, and replace this node with it: `holdfast cluster replace`";

/// What to do about a full disk; part of every message about one.
const DISK_FULL_REMEDY: &str = "The disk is full, or its quota is used up, but the stored data is intact: free some space, \
     then restart this node";

/// Appends the remedy to an operating system error if the disk is full or too many files are open.
pub(crate) fn with_remedy(message: String) -> String {
    if is_disk_full_message(&message) {
        format!("{message}. {DISK_FULL_REMEDY}")
    } else if let Some(remedy) = open_files::too_many_files_remedy(&message) {
        format!("{message}. {remedy}")
    } else {
        message
    }
}

/// The error for damage found while reading, such as a missing table, or a log entry whose own
/// checksum is wrong.
pub(crate) fn damage_on_read_error(message: &str) -> EngineError {
    EngineError::Damaged {
        message: format!("{message}. {DAMAGE_REMEDY}"),
    }
}

/// The error for damage that was found while opening the store, before anything was written.
pub(crate) fn damage_error(path: &Path, what: &str) -> EngineError {
    EngineError::Damaged {
        message: format!("{} {what}. Nothing was changed. {DAMAGE_REMEDY}", path.display()),
    }
}

/// Converts an error of RocksDB.
pub(crate) fn rocks_error(operation: &'static str, error: &rocksdb::Error) -> EngineError {
    match error.kind() {
        ErrorKind::Corruption => {
            damage_on_read_error(&format!("{operation}: {}", strip_repeated_text(error.as_ref())))
        }
        _ => EngineError::Io {
            operation,
            message: with_remedy(strip_repeated_text(error.as_ref())),
        },
    }
}

/// Converts an error of the operating system.
pub(crate) fn io_error(operation: &'static str, path: &Path, error: &io::Error) -> EngineError {
    EngineError::Io {
        operation,
        message: with_remedy(format!("{}: {error}", path.display())),
    }
}

/// Removes repetitions: RocksDB wraps errors in others that repeat the inner text. Also removes its
/// remark about the manifest, which it adds whichever file is damaged.
pub(crate) fn strip_repeated_text(said: &str) -> String {
    let said = said.split("  The file ").next().unwrap_or(said);
    let mut parts: Vec<&str> = Vec::new();
    for part in said.split(": ").map(str::trim) {
        if !part.is_empty() && !parts.contains(&part) {
            parts.push(part);
        }
    }
    parts.join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repetitions_are_removed() {
        let said = "Corruption: IO error: No such file: While open: /x/000010.sst: No such file  The file \
                    /x/MANIFEST-000005 may be corrupted.";
        assert_eq!(
            strip_repeated_text(said),
            "Corruption: IO error: No such file: While open: /x/000010.sst"
        );
    }
}
