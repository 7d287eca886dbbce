//! [Kept views](holdfast_storage::kept): checkpoints of the store, opened read-only.
//!
//! ```text
//! kept/NAME/       hard links to the store's tables, and copies of its manifest and its log
//! kept/NAME/KEPT   created last and deleted first; its time says when the view was last open
//! ```
//!
//! Releasing a view deletes its files at once, because the disk may be filling up. RocksDB opens
//! tables lazily, so a reader may then find one missing. That is not damage, and does not stop the
//! engine.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::ops::Bound;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_storage::engine::{Direction, EngineError, Row, Usage, View};
use holdfast_storage::kept::{KeptViews, check_name, must_release_view, released};
use holdfast_types::Family;
use parking_lot::Mutex;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{DBRecoveryMode, IteratorMode, Options, ReadOptions};

use crate::database::SharedDatabase;
use crate::engine::RocksEngine;
use crate::families::{Db, FamilyHandle};
use crate::file_system::{disk_space_at, sync_directory};
use crate::scan::{FULL_SCAN_READAHEAD_BYTES, successor_key};

/// The directory of all kept views (named checkpoints that survive a restart), in the data
/// directory.
pub(crate) const KEPT_VIEWS_DIRECTORY: &str = "kept";
/// The marker file that says that a kept view's checkpoint is complete.
const COMPLETION_MARKER_FILE: &str = "KEPT";
/// The limit on open files per view. A view is read in key order, so it needs about one table per
/// level at a time.
const OPEN_FILES_MAX: i32 = 48;

/// The directories of the kept views.
pub(crate) struct KeptViewDirectories {
    root: PathBuf,
    /// For each opened view, a flag shared with its readers that says whether the view was
    /// released. This mutex is also held while view directories are created or deleted.
    opened: Mutex<OpenViews>,
}

type OpenViews = BTreeMap<String, Arc<AtomicBool>>;

impl KeptViewDirectories {
    /// Finds the kept views (named checkpoints) in a data directory. It immediately releases those
    /// that pin too much disk space, because opening the store needs free space.
    pub(crate) fn find(data_directory: &Path) -> Result<Self, EngineError> {
        let kept = KeptViewDirectories {
            root: data_directory.join(KEPT_VIEWS_DIRECTORY),
            opened: Mutex::default(),
        };
        let disk = disk_space_at(data_directory)?;
        let usage = Usage {
            disk_free_bytes: Some(disk.free_bytes),
            disk_total_bytes: Some(disk.total_bytes),
            ..Usage::default()
        };
        kept.release_costly_views(&usage, SystemTime::now());
        Ok(kept)
    }

    /// Releases the views that are idle too long or pin too much space, and deletes incomplete
    /// views left by a crash.
    pub(crate) fn release_costly_views(&self, usage: &Usage, now: SystemTime) {
        // Skip this run if the lock is held, because creating a view holds it while waiting for a
        // flush.
        let Some(mut opened) = self.opened.try_lock() else {
            return;
        };
        opened.retain(|_, readers| Arc::strong_count(readers) > 1);
        for directory in list_directory(&self.root) {
            let name = directory.file_name().to_string_lossy().into_owned();
            let mark = directory.path().join(COMPLETION_MARKER_FILE);
            if opened.contains_key(&name) {
                // Ignore a failure to update the marker's time: at worst, the view is released too
                // early.
                let _ = set_modified_time(&mark, now);
            }
            let idle = match fs::metadata(&mark).and_then(|mark| mark.modified()) {
                // If the clock was set back, the marker's time is in the future. The absolute
                // difference is then used as the idle time.
                Ok(open) => now.duration_since(open).unwrap_or_else(|ahead| ahead.duration()),
                Err(_) => Duration::MAX,
            };
            if must_release_view(idle, usage, || self.pinned_bytes()) {
                let error = self.delete(&mut opened, &name).err();
                tracing::warn!(
                    name,
                    disk_free_bytes = usage.disk_free_bytes,
                    error = error.map(tracing::field::display),
                    "released the state that was kept for a backup or a new member: it was not in use, or the disk \
                     is running full"
                );
            }
        }
    }

    /// Calls `look` with the directory that contains all kept views. No view is created or released
    /// during the call.
    pub(crate) fn with_views_locked<T>(&self, look: impl FnOnce(&Path) -> T) -> T {
        let _opened = self.opened.lock();
        look(&self.root)
    }

    /// The size of the files that only kept views still hold on disk.
    fn pinned_bytes(&self) -> u64 {
        let store = crate::layout::db_directory(self.root.parent().unwrap_or(&self.root));
        let files = list_directory(&self.root).flat_map(|view| list_directory(&view.path()));
        let pinned = files.filter(|file| !store.join(file.file_name()).exists());
        let sizes = pinned.filter_map(|file| file.metadata().ok());
        // Divide by the number of hard links, because several views may share a file.
        sizes.map(|file| file.len() / file.nlink().max(1)).sum()
    }

    fn create(&self, opened: &mut OpenViews, db: &Db, name: &str) -> io::Result<()> {
        self.delete(opened, name)?;
        fs::create_dir_all(&self.root)?;
        let directory = self.root.join(name);
        let created = Checkpoint::new(db).and_then(|checkpoint| checkpoint.create_checkpoint(&directory));
        created.map_err(io::Error::other)?;
        File::create(directory.join(COMPLETION_MARKER_FILE))?;
        directory.ancestors().take(3).try_for_each(sync_directory)
    }

    fn delete(&self, opened: &mut OpenViews, name: &str) -> io::Result<()> {
        if let Some(is_released) = opened.remove(name) {
            is_released.store(true, Ordering::SeqCst);
        }
        let directory = self.root.join(name);
        let none_if_not_found = |deleted: io::Result<()>| match deleted {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        };
        none_if_not_found(
            fs::remove_file(directory.join(COMPLETION_MARKER_FILE)).and_then(|()| sync_directory(&directory)),
        )?;
        none_if_not_found(fs::remove_dir_all(directory))
    }
}

fn list_directory(directory: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

fn set_modified_time(mark: &Path, now: SystemTime) -> io::Result<()> {
    File::options().write(true).open(mark)?.set_modified(now)
}

fn open_kept_view(
    core: &Arc<SharedDatabase>,
    opened: &mut OpenViews,
    name: &str,
) -> io::Result<Option<Box<dyn View>>> {
    let directory = core.kept.root.join(name);
    match set_modified_time(&directory.join(COMPLETION_MARKER_FILE), SystemTime::now()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    }
    let mut options = Options::default();
    // The checkpoint copied the write-ahead log while it was being written, so the copy may end in
    // the middle of a batch.
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_skip_stats_update_on_db_open(true);
    // Without this option, RocksDB tries to remove the tracked logs from the manifest, and crashes.
    options.set_track_and_verify_wals_in_manifest(true);
    let db = Db::open_cf_descriptors_read_only(&options, directory, core.tuning.families(), false);
    Ok(Some(Box::new(KeptView {
        db: db.map_err(io::Error::other)?,
        is_released: opened.entry(name.to_owned()).or_default().clone(),
        core: core.clone(),
    })))
}

/// Runs `work` for the named view on a blocking thread.
async fn run_view_task<T: Send + 'static>(
    core: &Arc<SharedDatabase>,
    name: &str,
    work: fn(&Arc<SharedDatabase>, &mut OpenViews, &str) -> io::Result<T>,
) -> Result<T, EngineError> {
    check_name(name)?;
    core.failure_state.check()?;
    let (core, name) = (core.clone(), name.to_owned());
    let ended = tokio::task::spawn_blocking(move || work(&core, &mut core.kept.opened.lock(), &name)).await;
    let ended = ended.unwrap_or_else(|error| Err(io::Error::other(error)));
    ended.map_err(|error| EngineError::NotKept {
        message: error.to_string(),
    })
}

#[async_trait]
impl KeptViews for RocksEngine {
    async fn keep(&self, name: &str) -> Result<Box<dyn View>, EngineError> {
        let kept = run_view_task(&self.core, name, |core, opened, name| {
            // Block ingests during the checkpoint, which lists the tables and then copies the
            // write-ahead log. With an ingest in between, the checkpoint would contain the batch
            // that completes a Raft snapshot's installation, but not all of the snapshot's tables.
            let among_writers = core.writers.read();
            core.kept.create(opened, &core.db, name)?;
            drop(among_writers);
            open_kept_view(core, opened, name)
        });
        kept.await?.ok_or_else(released)
    }

    async fn open(&self, name: &str) -> Result<Option<Box<dyn View>>, EngineError> {
        run_view_task(&self.core, name, open_kept_view).await
    }

    async fn release(&self, name: &str) -> Result<(), EngineError> {
        run_view_task(&self.core, name, |core, opened, name| {
            core.kept.delete(opened, name)
        })
        .await
    }
}

struct KeptView {
    db: Db,
    is_released: Arc<AtomicBool>,
    core: Arc<SharedDatabase>,
}

impl KeptView {
    /// The handle of a column family. Fails if this view can no longer be read.
    fn handle(&self, family: Family) -> Result<FamilyHandle<'_>, EngineError> {
        self.core.failure_state.check()?;
        let handle = self.db.cf_handle(family.name());
        let handle = handle.filter(|_| !self.is_released.load(Ordering::SeqCst));
        handle.ok_or_else(released)
    }

    fn read_error(&self, error: &rocksdb::Error) -> EngineError {
        // An operator who needs space may also have deleted the directory.
        if self.is_released.load(Ordering::SeqCst) || error.as_ref().contains("No such file") {
            return released();
        }
        self.core
            .failure_state
            .stop_on_rocks_error("reading a kept view", error)
    }
}

impl View for KeptView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let value = self.db.get_cf(&self.handle(family)?, key);
        Ok(value.map_err(|error| self.read_error(&error))?.map(Bytes::from))
    }

    fn scan<'v>(
        &'v self,
        family: Family,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        let handle = match self.handle(family) {
            Ok(handle) => handle,
            Err(error) => return Box::new(std::iter::once(Err(error))),
        };
        let lower = match from {
            Bound::Included(key) => key.to_vec(),
            Bound::Excluded(key) => successor_key(key),
            Bound::Unbounded => Vec::new(),
        };
        let upper = match to {
            Bound::Included(key) => Some(successor_key(key)),
            Bound::Excluded(key) => Some(key.to_vec()),
            Bound::Unbounded => None,
        };
        let mut options = ReadOptions::default();
        // Each row is read only once, so it must not evict the blocks that requests need.
        options.fill_cache(false);
        options.set_readahead_size(FULL_SCAN_READAHEAD_BYTES);
        match upper {
            Some(upper) if lower >= upper => return Box::new(std::iter::empty()),
            Some(upper) => options.set_iterate_upper_bound(upper),
            None => {}
        }
        options.set_iterate_lower_bound(lower);
        let start = match direction {
            Direction::Forward => IteratorMode::Start,
            Direction::Backward => IteratorMode::End,
        };
        let rows = self.db.iterator_cf_opt(&handle, options, start);
        Box::new(rows.map(|row| match row {
            Ok((key, value)) => Ok((key.into(), value.into())),
            Err(error) => Err(self.read_error(&error)),
        }))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage::engine::{Batch, Engine};
    use holdfast_storage::kept::KEPT_VIEW_IDLE_MAX;

    use super::*;
    use crate::OpenOptions;

    #[tokio::test]
    async fn views_are_released_when_they_are_idle_or_fill_the_disk() {
        let directory = tempfile::tempdir().unwrap();
        let options = OpenOptions {
            ballast_bytes: 0,
            ..OpenOptions::new(directory.path())
        };
        let engine = RocksEngine::open(options).unwrap();
        let (core, kept) = (&engine.core, &engine.core.kept);
        let write = || {
            let mut batch = Batch::default();
            batch.put(Family::Account, "key", "value");
            engine.write(batch).unwrap();
        };
        write();
        let in_use = engine.keep("in-use").await.unwrap();
        drop(engine.keep("idle").await.unwrap());
        fs::create_dir(kept.root.join("interrupted.tmp")).unwrap();
        let names_after = |free_bytes, now| {
            let usage = Usage {
                disk_free_bytes: Some(free_bytes),
                disk_total_bytes: Some(1 << 40),
                ..Usage::default()
            };
            kept.release_costly_views(&usage, now);
            let mut names: Vec<_> = list_directory(&kept.root).map(|view| view.file_name()).collect();
            names.sort();
            names
        };
        let now = SystemTime::now();
        assert_eq!(names_after(1 << 30, now), ["idle", "in-use"]);
        assert_eq!(names_after(1 << 30, now + 2 * KEPT_VIEW_IDLE_MAX), ["in-use"]);

        write();
        core.db
            .compact_range_cf(&core.handle(Family::Account), None::<&[u8]>, None::<&[u8]>);
        assert!(in_use.get(Family::Account, b"key").unwrap().is_some());
        // RocksDB deletes the store's link to the old table some time after its next flush.
        for _ in (0..200).take_while(|_| kept.pinned_bytes() < 500) {
            write();
            engine.flush().await.unwrap();
            std::thread::sleep(Duration::from_millis(10));
        }
        assert!(names_after(1_000, now).is_empty());
        let read = in_use.get(Family::Account, b"key");
        assert!(matches!(read, Err(EngineError::NotKept { .. })), "{read:?}");
        write();
    }
}
