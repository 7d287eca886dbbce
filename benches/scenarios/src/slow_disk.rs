//! Simulates a slow disk. A library that is preloaded into each node (`slow_disk.c`) delays its
//! syncs and its positioned reads, and counts these reads. It can also drop what a node has read
//! from the page cache, as if the data were far larger than the machine's memory.
//!
//! A read is delayed even if the page cache has its bytes. Any number of reads can wait at the same
//! time, unless their rate is limited. The library cannot delay writes or reads of mapped files. It
//! also misses programs that call the kernel without the C library, such as etcd.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use rustix::fs::{Advice, fadvise};

use crate::stores::output_of;

/// Offsets of the fields of `struct disk` in `slow_disk.c`, and its size.
const SYNC_DELAY_US: u64 = 0;
const READ_DELAY_US: u64 = 8;
const IS_UNCACHED: u64 = 16;
const READS: u64 = 24;
const READS_PER_SECOND: u64 = 32;
const SIZE: usize = 48;

/// The disks of a cluster's nodes. They start without delays.
#[derive(Debug, Clone)]
pub(crate) struct SlowDisk {
    library: PathBuf,
}

impl SlowDisk {
    /// Compiles the library into the cluster's home.
    pub(crate) fn new(home: &Path) -> Result<SlowDisk> {
        let (source, library) = (home.join("slow_disk.c"), home.join("slow_disk.so"));
        fs::write(&source, include_str!("../slow_disk.c"))?;
        let options = ["-std=c23", "-shared", "-fPIC", "-O2", "-Wall", "-Werror", "-o"];
        output_of(Command::new("gcc").args(options).args([&library, &source]))?;
        Ok(SlowDisk { library })
    }

    fn file(&self, node: u64) -> PathBuf {
        self.library.with_file_name(format!("node{node}.disk"))
    }

    /// Lets the command of a node use the library. A restarted node keeps its delays.
    pub(crate) fn preload(&self, node: u64, command: &mut Command) -> Result<()> {
        let file = self.file(node);
        if !file.exists() {
            fs::write(&file, [0; SIZE])?;
            // PostgreSQL may run as another user.
            fs::set_permissions(&file, Permissions::from_mode(0o666))?;
        }
        command
            .env("LD_PRELOAD", &self.library)
            .env("HOLDFAST_SLOW_DISK", file);
        Ok(())
    }

    /// Makes each sync and each read of a node take this much longer, also those in progress.
    pub(crate) fn delay(&self, node: u64, sync_us: u64, read_us: u64) -> Result<()> {
        let file = File::options().write(true).open(self.file(node))?;
        file.write_all_at(&sync_us.to_ne_bytes(), SYNC_DELAY_US)?;
        Ok(file.write_all_at(&read_us.to_ne_bytes(), READ_DELAY_US)?)
    }

    /// Limits the reads of all processes of a node together. 0 ends the limit.
    pub(crate) fn limit(&self, node: u64, reads_per_second: u64) -> Result<()> {
        let file = File::options().write(true).open(self.file(node))?;
        Ok(file.write_all_at(&reads_per_second.to_ne_bytes(), READS_PER_SECOND)?)
    }

    /// Keeps the files of a node out of the page cache from now on.
    pub(crate) fn uncache(&self, node: u64, data_dir: &Path) -> Result<()> {
        let file = File::options().write(true).open(self.file(node))?;
        file.write_all_at(&1_u64.to_ne_bytes(), IS_UNCACHED)?;
        evict(data_dir)
    }

    /// Number of a node's reads so far.
    pub(crate) fn reads(&self, node: u64) -> Result<u64> {
        let mut bytes = [0; 8];
        File::open(self.file(node))?.read_exact_at(&mut bytes, READS)?;
        Ok(u64::from_ne_bytes(bytes))
    }
}

/// Drops the files of a folder from the page cache.
pub(crate) fn evict(folder: &Path) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            evict(&path)?;
        // Stores may delete files at any time.
        } else if let Ok(file) = File::open(&path) {
            // The kernel keeps pages that are not yet written.
            file.sync_data()?;
            fadvise(&file, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn syncs_and_reads_are_delayed_and_reads_are_counted() {
        let home = tempfile::tempdir().unwrap();
        let disk = SlowDisk::new(home.path()).unwrap();
        let source =
            "#include <unistd.h>\nint main() { char c; return pread(0, &c, 1, 0) != 1 || fsync(0); }";
        let (source_file, program) = (home.path().join("node.c"), home.path().join("node"));
        fs::write(&source_file, source).unwrap();
        output_of(Command::new("gcc").arg(&source_file).arg("-o").arg(&program)).unwrap();

        let mut node = Command::new(program);
        disk.preload(1, &mut node).unwrap();
        disk.delay(1, 100_000, 150_000).unwrap();
        let began = Instant::now();
        output_of(node.stdin(File::open(source_file).unwrap())).unwrap();
        assert!(began.elapsed() >= Duration::from_millis(250));
        assert_eq!(disk.reads(1).unwrap(), 1);

        disk.delay(1, 0, 0).unwrap();
        disk.limit(1, 10).unwrap();
        let began = Instant::now();
        for _ in 0..3 {
            output_of(&mut node).unwrap();
        }
        assert!(
            began.elapsed() >= Duration::from_millis(200),
            "processes share the limit"
        );
    }
}
