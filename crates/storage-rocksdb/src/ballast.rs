//! The ballast: a file that exists only to be deleted when the disk is full.
//!
//! A store on a full disk cannot recover by itself. Deleting rows needs log space, compaction needs
//! space for new tables before it can delete the old ones, and opening the store writes a manifest
//! and the contents of the memtables. So some space is reserved while there is plenty.
//!
//! - When free space falls below a quarter of the ballast's size, the file is deleted, with a
//!   warning in the log. This happens at start, before RocksDB is opened, and on the housekeeping
//!   thread.
//! - When free space exceeds four times its size, the file is created again. The wide gap between
//!   the two limits prevents flapping.
//! - The freed space is not reserved for anything: a compaction may use it up. So a node refuses
//!   new work much earlier, based on `Usage::disk_free_bytes`.
//! - An operator may delete the file by hand at any time.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

use rustix::fs::FallocateFlags;

/// The path and size of the ballast: a file that reserves disk space and is deleted when the disk
/// is full.
#[derive(Debug)]
pub(crate) struct Ballast {
    path: PathBuf,
    bytes: u64,
}

/// The outcome of [`Ballast::adjust`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BallastChange {
    /// Nothing had to change.
    Unchanged,
    /// The file was deleted, which freed this many bytes.
    Released(u64),
    /// The file was created.
    Created,
}

impl Ballast {
    /// Describes a ballast file of `bytes` bytes at `path`. A size of `0` disables the ballast.
    pub(crate) fn new(path: PathBuf, bytes: u64) -> Self {
        Self { path, bytes }
    }

    /// Deletes or creates the file, depending on the free space.
    pub(crate) fn adjust(&self, disk_free_bytes: u64) -> io::Result<BallastChange> {
        let held = match fs::metadata(&self.path) {
            Ok(metadata) => metadata.len(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            Err(error) => return Err(error),
        };
        if held > 0 && (disk_free_bytes < self.bytes / 4 || self.bytes == 0) {
            fs::remove_file(&self.path)?;
            return Ok(BallastChange::Released(held));
        }
        if held < self.bytes && disk_free_bytes / 4 > self.bytes {
            self.create()?;
            return Ok(BallastChange::Created);
        }
        Ok(BallastChange::Unchanged)
    }

    fn create(&self) -> io::Result<()> {
        let written = File::options()
            .create(true)
            .truncate(true)
            .write(true)
            .open(&self.path)
            .and_then(
                |file| match rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, self.bytes) {
                    Ok(()) => Ok(()),
                    Err(rustix::io::Errno::OPNOTSUPP) => write_zeros(&file, self.bytes),
                    Err(error) => Err(error.into()),
                },
            );
        if written.is_err() {
            // A partial ballast would occupy space that the disk cannot spare.
            let _ = fs::remove_file(&self.path);
        }
        written
    }
}

/// Allocates by writing zeros, for file systems that do not support `fallocate`.
fn write_zeros(mut file: &File, bytes: u64) -> io::Result<()> {
    const CHUNK_BYTES: u64 = 1 << 20;
    let zeros = vec![0; CHUNK_BYTES as usize];
    let mut left = bytes;
    while left > 0 {
        let now = left.min(CHUNK_BYTES);
        file.write_all(&zeros[..now as usize])?;
        left -= now;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ballast_exists_while_there_is_free_space() {
        const MIB: u64 = 1 << 20;
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("ballast");
        let ballast = Ballast::new(path.clone(), 8 * MIB);
        let held = || fs::metadata(&path).map(|metadata| metadata.len()).unwrap_or(0);

        assert_eq!(
            ballast.adjust(20 * MIB).unwrap(),
            BallastChange::Unchanged,
            "not enough space to create it"
        );
        assert_eq!(ballast.adjust(100 * MIB).unwrap(), BallastChange::Created);
        assert_eq!(held(), 8 * MIB);
        assert_eq!(ballast.adjust(3 * MIB).unwrap(), BallastChange::Unchanged);
        assert_eq!(ballast.adjust(MIB).unwrap(), BallastChange::Released(8 * MIB));
        assert_eq!(held(), 0);
        assert_eq!(
            ballast.adjust(9 * MIB).unwrap(),
            BallastChange::Unchanged,
            "no flapping"
        );

        ballast.adjust(100 * MIB).unwrap();
        let off = Ballast::new(path.clone(), 0);
        assert_eq!(
            off.adjust(100 * MIB).unwrap(),
            BallastChange::Released(8 * MIB),
            "turned off"
        );
    }
}
