//! Inspects the files in a data directory to verify the progress of an erasure compaction.
//!
//! A recycled write-ahead log is overwritten from its start, so its tail holds bytes of earlier
//! logs. RocksDB truncates them when it closes the log. So a few flushes clean all logs, and
//! erasure compaction never has to modify one itself.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use holdfast_storage::engine::EngineError;
use holdfast_storage::rewriting::CompactionBlocker;

use super::OPERATION_NAME;
use crate::database::SharedDatabase;
use crate::diagnosis;
use crate::errors::{io_error, rocks_error};
use crate::file_system::sync_directory;
use crate::set_aside::QuarantinedData;
use crate::wal::WalBatchReader;

/// The file names in a directory. Empty if the directory does not exist.
fn file_names(directory: &Path) -> Result<BTreeSet<String>, EngineError> {
    let list = || -> io::Result<BTreeSet<String>> {
        let entries = fs::read_dir(directory)?;
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        names.collect()
    };
    Ok(none_if_not_found(directory, list())?.unwrap_or_default())
}

fn none_if_not_found<T>(path: &Path, result: io::Result<T>) -> Result<Option<T>, EngineError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error(OPERATION_NAME, path, &error)),
    }
}

/// The numbers of the files whose names have this form.
fn file_numbers(names: &BTreeSet<String>, prefix: &str, suffix: &str) -> BTreeSet<u64> {
    let number = |name: &String| name.strip_prefix(prefix)?.strip_suffix(suffix)?.parse().ok();
    names.iter().filter_map(number).collect()
}

/// A file number above those of all tables, blob files and logs.
pub(super) fn next_file_number(core: &SharedDatabase) -> Result<u64, EngineError> {
    let names = file_names(&core.layout.db())?;
    let all = [".sst", ".blob", ".log"].map(|suffix| file_numbers(&names, "", suffix));
    Ok(all.iter().flatten().max().map_or(0, |number| number + 1))
}

/// The number of the newest manifest of a store; 0 without one.
pub(super) fn newest_manifest_number(store: &Path) -> Result<u64, EngineError> {
    Ok(file_numbers(&file_names(store)?, "MANIFEST-", "")
        .pop_last()
        .unwrap_or(0))
}

/// The write-ahead log files that are known to have no bytes from before the erasure compaction. A
/// recycled file keeps its inode, and stays clean.
#[derive(Default)]
pub(super) struct CleanWalFiles {
    inodes: BTreeSet<u64>,
}

impl CleanWalFiles {
    /// Whether no write-ahead log file still holds bytes from before the erasure compaction.
    /// Logs numbered `first` or higher were started during that compaction.
    pub(super) fn are_all_clean(&mut self, core: &SharedDatabase, first: u64) -> Result<bool, EngineError> {
        let store = core.layout.db();
        let logs = file_numbers(&file_names(&store)?, "", ".log");
        let mut are_all = true;
        for number in &logs {
            let path = store.join(format!("{number:06}.log"));
            let is_clean = *number >= first
                && none_if_not_found(&path, self.has_no_recycled_bytes(&path, *number))? == Some(true);
            are_all &= is_clean;
        }
        // List the logs again, because a directory listing can miss a log that is being renamed.
        Ok(are_all && logs == file_numbers(&file_names(&store)?, "", ".log"))
    }

    /// Whether this write-ahead log file holds no leftover bytes of the earlier log that it was
    /// recycled from.
    fn has_no_recycled_bytes(&mut self, path: &Path, number: u64) -> io::Result<bool> {
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        if self.inodes.contains(&metadata.ino()) {
            return Ok(true);
        }
        let (mut batches, mut end) = (WalBatchReader::open(path, number)?, 0);
        while end < metadata.len() {
            match batches.next()? {
                Some(batch) => end = batch.end,
                None => return Ok(false),
            }
        }
        // RocksDB truncates the old bytes of a recycled log, but does not sync the file's new
        // length.
        file.sync_all()?;
        self.inodes.insert(metadata.ino());
        Ok(true)
    }
}

/// The name of a kept view (a named checkpoint) whose manifest file has a number below `manifest`.
pub(super) fn kept_view_older_than(
    core: &SharedDatabase,
    manifest: u64,
) -> Result<Option<String>, EngineError> {
    core.kept.with_views_locked(|root| {
        for name in file_names(root)? {
            let view = root.join(&name);
            if view.is_dir() && newest_manifest_number(&view)? < manifest {
                return Ok(Some(name));
            }
        }
        Ok(None)
    })
}

/// Deletes the leftover files from before the erasure compaction where that is allowed, and reports
/// what remains.
pub(super) fn delete_stale_files(
    core: &SharedDatabase,
    first_clean_manifest: u64,
) -> Result<Option<CompactionBlocker>, EngineError> {
    let layout = &core.layout;
    let set_aside = QuarantinedData::of(layout.root());
    if !file_names(&layout.staged_directory())?.is_empty()
        || !file_names(&layout.ingest_directory())?.is_empty()
    {
        return Ok(Some(CompactionBlocker::StagedTables));
    }
    if set_aside.has_store_files() {
        return Ok(Some(CompactionBlocker::DamagedData));
    }
    // Disabling and enabling file deletions makes RocksDB look for obsolete files now. Otherwise it
    // would wait for its next flush.
    let looked = core.db.disable_file_deletions();
    let looked = looked.and_then(|()| core.db.enable_file_deletions());
    looked.map_err(|error| rocks_error(OPERATION_NAME, &error))?;

    let store = layout.db();
    let names = file_names(&store)?;
    let live = diagnosis::live_files(&core.db).map_err(|error| rocks_error(OPERATION_NAME, &error))?;
    let others = names
        .iter()
        .filter(|name| !live.contains_key(*name))
        .cloned()
        .collect();
    let forms = [("", ".sst"), ("", ".blob"), ("MANIFEST-", "")];
    let mut obsolete = forms
        .iter()
        .flat_map(|(prefix, suffix)| file_numbers(&others, prefix, suffix));
    if obsolete.any(|number| number < first_clean_manifest) {
        return Ok(Some(CompactionBlocker::ObsoleteFiles));
    }
    // Delete RocksDB's old info logs. Earlier releases logged more verbosely, and some of those
    // messages contain row keys.
    for name in names.iter().filter(|name| name.starts_with("LOG.old.")) {
        let path = store.join(name);
        none_if_not_found(&path, fs::remove_file(&path))?;
    }
    let directories: [PathBuf; _] = [
        store,
        layout.staged_directory(),
        layout.ingest_directory(),
        core.kept.with_views_locked(Path::to_owned),
        set_aside.directory(),
        layout.root().to_owned(),
    ];
    for directory in directories {
        none_if_not_found(&directory, sync_directory(&directory))?;
    }
    Ok(None)
}
