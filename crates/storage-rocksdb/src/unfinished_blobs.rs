//! Deletes the blob files that a crash has left without a footer.
//!
//! RocksDB never deletes such a file, because it could still be written to. But it holds log
//! entries with personal data, and an erasure compaction would wait for it to go.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use holdfast_storage::engine::EngineError;

use crate::diagnosis;
use crate::errors::{io_error, rocks_error};
use crate::families::Db;

/// The length of a blob file's footer.
const FOOTER_BYTES: u64 = 32;
/// The first bytes of the footer.
const FOOTER_MAGIC: [u8; 4] = 0x0024_8f37_u32.to_le_bytes();

/// The blob files without a footer. The store must be closed, so that none is being written.
pub(crate) fn find(directory: &Path) -> Result<Vec<PathBuf>, EngineError> {
    let unlisted = |error| io_error("listing", directory, &error);
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(unlisted)? {
        let path = entry.map_err(unlisted)?.path();
        if path.extension().is_some_and(|extension| extension == "blob")
            && !has_footer(&path).map_err(|error| io_error("reading", &path, &error))?
        {
            found.push(path);
        }
    }
    Ok(found)
}

fn has_footer(path: &Path) -> io::Result<bool> {
    let file = File::open(path)?;
    let Some(start) = file.metadata()?.len().checked_sub(FOOTER_BYTES) else {
        return Ok(false);
    };
    let mut magic = [0; 4];
    file.read_exact_at(&mut magic, start)?;
    Ok(magic == FOOTER_MAGIC)
}

/// Deletes the files that [`find`] has found, unless the opened store uses them. A file in use
/// without a footer is damaged, and reading it reports that.
pub(crate) fn delete(found: &[PathBuf], db: &Db) -> Result<(), EngineError> {
    if found.is_empty() {
        return Ok(());
    }
    let live = diagnosis::live_files(db).map_err(|error| rocks_error("listing the files in use", &error))?;
    let is_live = |path: &Path| live.keys().any(|name| path.ends_with(name));
    for path in found.iter().filter(|path| !is_live(path)) {
        fs::remove_file(path).map_err(|error| io_error("deleting", path, &error))?;
        tracing::info!(file = %path.display(), "deleted a blob file that a crash has left unfinished");
    }
    Ok(())
}
