//! File system helpers: directory syncs and disk space.

use std::fs::File;
use std::io;
use std::path::Path;

use holdfast_storage::engine::EngineError;

use crate::errors::io_error;

/// Makes the creation, renaming and deletion of files in a directory durable.
pub(crate) fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// The size of a file system.
pub(crate) struct DiskSpace {
    pub(crate) free_bytes: u64,
    pub(crate) total_bytes: u64,
}

/// The size of the file system that holds `path`.
pub(crate) fn disk_space_at(path: &Path) -> Result<DiskSpace, EngineError> {
    let stat = rustix::fs::statvfs(path)
        .map_err(|error| io_error("reading the size of the file system", path, &error.into()))?;
    Ok(DiskSpace {
        // The free space excludes the blocks reserved for the superuser.
        free_bytes: stat.f_bavail * stat.f_frsize,
        total_bytes: stat.f_blocks * stat.f_frsize,
    })
}
