//! The engine of a node on a simulated disk.

use std::fmt;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_markers::planted;
use holdfast_types::Family;
use parking_lot::{Mutex, MutexGuard};

use super::disk::{BitFlippedRows, Disk, SharedDiskState};
use super::image::Image;
use super::slow_reads;
use holdfast_storage::engine::{
    Batch, Direction, Engine, EngineError, NonBlockingRead, Row, Seq, Usage, View, WriteStallState,
};
use holdfast_storage::kept::KeptViews;
use holdfast_storage::rewriting::ErasureCompactor;
use holdfast_storage::staging::TableStaging;

/// An engine on a [`FaultyDisk`](super::FaultyDisk).
pub struct FaultyEngine {
    shared: Arc<SharedDiskState>,
    generation: u64,
    /// The failure that stopped this engine.
    stopped: Arc<Mutex<Option<String>>>,
}

impl fmt::Debug for FaultyEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultyEngine")
            .field("generation", &self.generation)
            .finish_non_exhaustive()
    }
}

impl FaultyEngine {
    pub(super) fn new(shared: Arc<SharedDiskState>, generation: u64) -> Self {
        FaultyEngine {
            shared,
            generation,
            stopped: Arc::default(),
        }
    }

    /// Another handle of this engine.
    pub(super) fn clone_handle(&self) -> Self {
        FaultyEngine {
            shared: Arc::clone(&self.shared),
            generation: self.generation,
            stopped: Arc::clone(&self.stopped),
        }
    }

    /// Locks the disk. Fails if this engine has stopped, or may no longer use the disk.
    pub(super) fn disk(&self) -> Result<MutexGuard<'_, Disk>, EngineError> {
        if let Some(message) = self.stop_reason().clone() {
            return Err(EngineError::Stopped { message });
        }
        let disk = self.shared.lock();
        if disk.generation != self.generation {
            let message = "the power failed, or the disk was opened again".into();
            return Err(EngineError::Stopped { message });
        }
        Ok(disk)
    }

    /// A view of these rows, with the faults of the disk.
    pub(super) fn view_with_faults(&self, image: Image, disk: &Disk) -> FaultyView {
        FaultyView {
            image,
            shared: Some(Arc::clone(&self.shared)),
            flipped: Arc::clone(&disk.flipped),
            _viewer: None,
        }
    }

    fn stop_reason(&self) -> MutexGuard<'_, Option<String>> {
        self.stopped.lock()
    }

    /// Stops this engine.
    pub(super) fn stop_with_error(&self, error: EngineError) -> EngineError {
        *self.stop_reason() = Some(error.to_string());
        self.shared.report_error(error)
    }

    /// Waits for the duration of one sync. Fails if the engine dies in the meantime.
    async fn wait_sync_delay(&self) -> Result<(), EngineError> {
        let delay = self.disk()?.draw_sync_delay();
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        loop {
            // Subscribe before checking the faults, so that no change in between is missed.
            let changed = self.shared.changed.notified();
            if !self.disk()?.faults.sync_stalled {
                return Ok(());
            }
            changed.await;
        }
    }

    /// Syncs a file that is not the write-ahead log.
    pub(super) async fn sync_non_wal_file(&self) -> Result<(), EngineError> {
        self.wait_sync_delay().await?;
        if !std::mem::take(&mut self.disk()?.faults.fail_next_sync) {
            return Ok(());
        }
        Err(self.stop_with_error(EngineError::Io {
            operation: "sync",
            message: "input/output error".into(),
        }))
    }

    /// Syncs the disk. With `flush`, the write-ahead log up to this point is deleted, too.
    async fn make_durable(&self, flush: bool) -> Result<Seq, EngineError> {
        let mark = self.disk()?.sync_point();
        let seq = mark.seq;
        self.wait_sync_delay().await?;
        let mut disk = self.disk()?;
        if disk.faults.fail_next_sync {
            disk.faults.fail_next_sync = false;
            disk.unsynced_undefined = true;
            drop(disk);
            let error = EngineError::Io {
                operation: "sync",
                message: "input/output error".into(),
            };
            // This deliberate bug keeps the engine running after a failed sync. In production that
            // could go unnoticed, because real disks accept another sync.
            if planted!("retry-after-failed-sync") {
                return Err(self.shared.report_error(error));
            }
            return Err(self.stop_with_error(error));
        }
        if disk.unsynced_undefined {
            // After a failed sync, the next one reports success, although the data is lost.
            return Ok(seq);
        }
        if flush {
            disk.wal_bytes = disk.wal_bytes.saturating_sub(mark.wal_bytes);
        }
        disk.sync_to(mark);
        Ok(seq)
    }
}

#[async_trait]
impl Engine for FaultyEngine {
    fn write(&self, batch: Batch) -> Result<Seq, EngineError> {
        let mut disk = self.disk()?;
        if disk.faults.stall == WriteStallState::Stopped {
            self.shared.wait_for_stall_end(disk);
            // Lock the disk again, and fail if the power was cut while this write was stalled.
            disk = self.disk()?;
        }
        let written = disk.write(batch);
        drop(disk);
        written.map_err(|error| self.stop_with_error(error))
    }

    async fn sync(&self) -> Result<Seq, EngineError> {
        self.make_durable(false).await
    }

    async fn flush(&self) -> Result<Seq, EngineError> {
        self.make_durable(true).await
    }

    fn view(&self) -> Box<dyn View> {
        match self.disk() {
            Ok(disk) => Box::new(FaultyView {
                _viewer: Some(disk.remnants.handle_for_open_view()),
                ..self.view_with_faults(disk.current.clone(), &disk)
            }),
            Err(error) => Box::new(StoppedEngineView { error }),
        }
    }

    fn staging(&self) -> &dyn TableStaging {
        self
    }

    fn rewriting(&self) -> &dyn ErasureCompactor {
        self
    }

    fn kept_views(&self) -> &dyn KeptViews {
        self
    }

    async fn checkpoint(&self, directory: &Path) -> Result<(), EngineError> {
        self.wait_sync_delay().await?;
        let mut disk = self.disk()?;
        if disk.checkpoints.contains_key(directory) {
            let message = format!("{} is not empty", directory.display());
            return Err(EngineError::Io {
                operation: "checkpoint",
                message,
            });
        }
        let image = disk.current.clone();
        disk.checkpoints.insert(directory.to_owned(), image);
        Ok(())
    }

    fn condemn(&self, message: String) -> EngineError {
        self.stop_with_error(EngineError::Damaged { message })
    }

    fn usage(&self) -> Result<Usage, EngineError> {
        let mut disk = self.disk()?;
        let disk_bytes = disk.current.bytes();
        let usage = Usage {
            families: Family::ALL
                .map(|family| (family, disk.current.table(family).bytes))
                .to_vec(),
            disk_bytes,
            wal_bytes: disk.wal_bytes,
            memory_bytes: disk.wal_bytes,
            disk_free_bytes: disk
                .faults
                .capacity_bytes
                .map(|capacity| capacity.saturating_sub(disk.used_bytes())),
            disk_total_bytes: disk.faults.capacity_bytes,
        };
        // Release kept views that pin too much space. This engine has no housekeeping thread, so it
        // does that here, where nodes poll the usage regularly.
        disk.kept.release_views_pinning_too_much_space(&usage);
        Ok(usage)
    }

    fn stall(&self) -> WriteStallState {
        // An engine that has lost its disk reports no stall, because it rejects writes instead of
        // blocking them.
        self.disk()
            .map_or(WriteStallState::None, |disk| disk.faults.stall)
    }
}

/// A read-only snapshot of a simulated disk, whose reads the disk's faults can make fail.
pub(super) struct FaultyView {
    image: Image,
    /// The disk whose faults apply. `None` for a view without faults.
    shared: Option<Arc<SharedDiskState>>,
    flipped: BitFlippedRows,
    /// Tells erasure compactions that the view is open. `None` for kept views and views that are
    /// read from outside the engine.
    _viewer: Option<Arc<()>>,
}

impl FaultyView {
    /// A view without faults, as if the disk were read on another machine.
    pub(super) fn without_faults(image: Image) -> Self {
        FaultyView {
            image,
            shared: None,
            flipped: BitFlippedRows::default(),
            _viewer: None,
        }
    }

    fn check_readable(&self) -> Result<(), EngineError> {
        if self.shared.as_ref().is_some_and(|shared| shared.fail_reads()) {
            return Err(self.report_error(EngineError::Io {
                operation: "read",
                message: "input/output error".into(),
            }));
        }
        Ok(())
    }

    fn report_error(&self, error: EngineError) -> EngineError {
        match &self.shared {
            Some(shared) => shared.report_error(error),
            None => error,
        }
    }

    /// Fails if this row has a flipped bit.
    fn check_row(&self, family: Family, key: &Bytes) -> Result<(), EngineError> {
        self.check_readable()?;
        if !self.flipped.is_empty() && self.flipped.contains(&(family, key.clone())) {
            return Err(self.report_error(EngineError::Damaged {
                message: format!("block checksum mismatch in {}", family.name()),
            }));
        }
        Ok(())
    }
}

#[async_trait]
impl View for FaultyView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.check_readable()?;
        let Some((key, value)) = self.image.table(family).rows.get_key_value(key) else {
            return Ok(None);
        };
        self.check_row(family, key)?;
        Ok(Some(value.clone()))
    }

    fn get_non_blocking(&self, family: Family, key: &[u8]) -> Result<NonBlockingRead, EngineError> {
        let exists = self.image.table(family).rows.contains_key(key);
        match &self.shared {
            Some(shared) if slow_reads::needs_disk_read(shared, exists) => Ok(NonBlockingRead::NeedsFile),
            _ => self.get(family, key).map(NonBlockingRead::Known),
        }
    }

    async fn fetch(&self, rows: &[(Family, Bytes)]) -> Result<Vec<Option<Bytes>>, EngineError> {
        if let Some(shared) = &self.shared {
            slow_reads::wait_read_delay(shared).await;
        }
        rows.iter().map(|(family, key)| self.get(*family, key)).collect()
    }

    fn scan<'v>(
        &'v self,
        family: Family,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        if is_empty_range(from, to) {
            return Box::new(std::iter::empty());
        }
        let range = (from.map(Bytes::copy_from_slice), to.map(Bytes::copy_from_slice));
        let rows = self.image.table(family).rows.range::<Bytes, _>(range);
        let read = move |(key, value): (&Bytes, &Bytes)| {
            self.check_row(family, key)?;
            Ok((key.clone(), value.clone()))
        };
        match direction {
            Direction::Forward => Box::new(rows.map(read)),
            Direction::Backward => Box::new(rows.rev().map(read)),
        }
    }
}

/// Whether the range contains no possible key. Callers must check this, because the trees panic on
/// such a range.
fn is_empty_range(from: Bound<&[u8]>, to: Bound<&[u8]>) -> bool {
    match (from, to) {
        (Bound::Included(from), Bound::Included(to)) => from > to,
        (Bound::Included(from) | Bound::Excluded(from), Bound::Included(to) | Bound::Excluded(to)) => {
            from >= to
        }
        _ => false,
    }
}

/// The view that a stopped engine returns.
struct StoppedEngineView {
    error: EngineError,
}

impl View for StoppedEngineView {
    fn get(&self, _: Family, _: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Err(self.error.clone())
    }

    fn scan<'v>(
        &'v self,
        _: Family,
        _: Bound<&[u8]>,
        _: Bound<&[u8]>,
        _: Direction,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        Box::new(std::iter::once(Err(self.error.clone())))
    }
}
