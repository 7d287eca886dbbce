//! An engine whose first failure stops the node, and which accepts no writes once the node has
//! failed.
//!
//! Many modules write, sync, flush and read. An error takes time to travel through Raft, a task or
//! a stream, and meanwhile the node would keep using a disk that has already failed. So the error
//! is reported where it occurs, before the caller gets it. Other work in progress, such as
//! receiving a snapshot, can no longer write after that.

use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_markers::{planted, reached};
use holdfast_storage::engine::{
    Batch, Direction, Engine, EngineError, NonBlockingRead, Row, RowCheckResult, Seq, Usage, View,
    WriteStallState, Written,
};
use holdfast_storage::kept::KeptViews;
use holdfast_storage::rewriting::{CompactionBlocker, ErasureCompactor, Progress, Rewrite};
use holdfast_storage::staging::{StagedTable, StagingLimits, TableStaging};
use holdfast_types::Family;

use crate::fatal::FatalSink;

/// A storage engine wrapper that stops the node at the first failure. All modules of a node share
/// it.
pub struct FailStop {
    engine: Arc<dyn Engine>,
    fatal: FatalSink,
}

impl std::fmt::Debug for FailStop {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FailStop").finish_non_exhaustive()
    }
}

impl FailStop {
    /// Wraps `engine`, and reports its failures to `fatal`.
    pub fn new(engine: Arc<dyn Engine>, fatal: FatalSink) -> Self {
        FailStop { engine, fatal }
    }

    fn wrap_view(&self, view: Box<dyn View>) -> Box<dyn View> {
        let fatal = self.fatal.clone();
        Box::new(FailStopView { view, fatal })
    }

    /// Returns an error if the node has failed. A failed node must write nothing, whatever the
    /// cause of the failure.
    fn check_not_failed(&self) -> Result<(), EngineError> {
        match self.fatal.reason() {
            Some(message) => {
                reached!("engine.closed-after-failure");
                Err(EngineError::Stopped { message })
            }
            None => Ok(()),
        }
    }
}

/// Reports every engine error as fatal, even one that only follows from an earlier failure. The
/// earlier failure may have happened in the background, where no caller could report it. The sink
/// keeps only the first report.
fn report_error<T>(fatal: &FatalSink, result: Result<T, EngineError>) -> Result<T, EngineError> {
    if let Err(error) = &result
        && !matches!(error, EngineError::NotKept { .. } | EngineError::Locked { .. })
    {
        fatal.report(error.to_string());
    }
    result
}

#[async_trait]
impl Engine for FailStop {
    fn write(&self, batch: Batch) -> Result<Seq, EngineError> {
        self.check_not_failed()?;
        report_error(&self.fatal, self.engine.write(batch))
    }

    async fn sync(&self) -> Result<Seq, EngineError> {
        self.check_not_failed()?;
        let synced = self.engine.sync().await;
        if planted!("retry-after-failed-sync") {
            return synced;
        }
        report_error(&self.fatal, synced)
    }

    async fn write_and_sync(&self, batch: Batch, written: Written) -> Result<Seq, EngineError> {
        self.check_not_failed()?;
        let synced = self.engine.write_and_sync(batch, written).await;
        if planted!("retry-after-failed-sync") {
            return synced;
        }
        report_error(&self.fatal, synced)
    }

    async fn flush(&self) -> Result<Seq, EngineError> {
        self.check_not_failed()?;
        report_error(&self.fatal, self.engine.flush().await)
    }

    fn view(&self) -> Box<dyn View> {
        self.wrap_view(self.engine.view())
    }

    fn rewriting(&self) -> &dyn ErasureCompactor {
        self
    }

    fn kept_views(&self) -> &dyn KeptViews {
        self
    }

    fn staging(&self) -> &dyn TableStaging {
        self
    }

    // Errors of a checkpoint are not reported, because an unsuitable target directory affects only
    // the caller.
    async fn checkpoint(&self, directory: &Path) -> Result<(), EngineError> {
        self.engine.checkpoint(directory).await
    }

    async fn check_rows(
        &self,
        family: Family,
        from: Bytes,
        bytes_max: u64,
    ) -> Result<RowCheckResult, EngineError> {
        self.check_not_failed()?;
        report_error(&self.fatal, self.engine.check_rows(family, from, bytes_max).await)
    }

    fn condemn(&self, message: String) -> EngineError {
        let damage = self.engine.condemn(message);
        self.fatal.report(damage.to_string());
        damage
    }

    fn usage(&self) -> Result<Usage, EngineError> {
        self.engine.usage()
    }

    fn stall(&self) -> WriteStallState {
        self.engine.stall()
    }

    fn backlog(&self) -> f64 {
        self.engine.backlog()
    }
}

#[async_trait]
impl KeptViews for FailStop {
    async fn keep(&self, name: &str) -> Result<Box<dyn View>, EngineError> {
        self.check_not_failed()?;
        let view = report_error(&self.fatal, self.engine.kept_views().keep(name).await)?;
        Ok(self.wrap_view(view))
    }

    async fn open(&self, name: &str) -> Result<Option<Box<dyn View>>, EngineError> {
        let view = report_error(&self.fatal, self.engine.kept_views().open(name).await)?;
        Ok(view.map(|view| self.wrap_view(view)))
    }

    async fn release(&self, name: &str) -> Result<(), EngineError> {
        report_error(&self.fatal, self.engine.kept_views().release(name).await)
    }
}

#[async_trait]
impl TableStaging for FailStop {
    fn limits(&self) -> StagingLimits {
        self.engine.staging().limits()
    }

    async fn stage(
        &self,
        number: u64,
        family: Family,
        rows: Vec<Row>,
        note: Bytes,
    ) -> Result<(), EngineError> {
        self.check_not_failed()?;
        report_error(
            &self.fatal,
            self.engine.staging().stage(number, family, rows, note).await,
        )
    }

    async fn staged(&self) -> Result<Vec<StagedTable>, EngineError> {
        self.check_not_failed()?;
        report_error(&self.fatal, self.engine.staging().staged().await)
    }

    async fn discard(&self, from: u64) -> Result<(), EngineError> {
        self.check_not_failed()?;
        report_error(&self.fatal, self.engine.staging().discard(from).await)
    }

    async fn clear(&self, family: Family) -> Result<(), EngineError> {
        self.check_not_failed()?;
        report_error(&self.fatal, self.engine.staging().clear(family).await)
    }

    async fn ingest(&self, tables: &[StagedTable]) -> Result<(), EngineError> {
        self.check_not_failed()?;
        report_error(&self.fatal, self.engine.staging().ingest(tables).await)
    }
}

impl ErasureCompactor for FailStop {
    fn begin(&self) -> Result<Box<dyn Rewrite>, EngineError> {
        self.check_not_failed()?;
        Ok(Box::new(FailStopCompaction {
            rewrite: report_error(&self.fatal, self.engine.rewriting().begin())?,
            node: FailStop::new(self.engine.clone(), self.fatal.clone()),
        }))
    }
}

/// An erasure compaction whose failures stop the node, and which ends when the node has failed.
struct FailStopCompaction {
    rewrite: Box<dyn Rewrite>,
    node: FailStop,
}

#[async_trait]
impl Rewrite for FailStopCompaction {
    fn has_earlier_view(&self) -> Result<bool, EngineError> {
        report_error(&self.node.fatal, self.rewrite.has_earlier_view())
    }

    async fn rewrite_some(&mut self) -> Result<Option<Progress>, EngineError> {
        self.node.check_not_failed()?;
        report_error(&self.node.fatal, self.rewrite.rewrite_some().await)
    }

    async fn earlier_kept_view(&self) -> Result<Option<String>, EngineError> {
        report_error(&self.node.fatal, self.rewrite.earlier_kept_view().await)
    }

    async fn leftover(&self) -> Result<Option<CompactionBlocker>, EngineError> {
        self.node.check_not_failed()?;
        report_error(&self.node.fatal, self.rewrite.leftover().await)
    }
}

/// A view whose failed reads stop the node.
struct FailStopView {
    view: Box<dyn View>,
    fatal: FatalSink,
}

impl FailStopView {
    /// Reports a failed read as fatal. `absent` is the result for a missing row. It is used only by
    /// a bug that the simulator injects on purpose.
    fn report_error<T>(
        &self,
        read: Result<T, EngineError>,
        absent: impl FnOnce() -> T,
    ) -> Result<T, EngineError> {
        match read {
            Err(EngineError::Damaged { .. }) if planted!("damage-taken-for-absence") => Ok(absent()),
            read => report_error(&self.fatal, read),
        }
    }
}

#[async_trait]
impl View for FailStopView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.report_error(self.view.get(family, key), || None)
    }

    fn get_non_blocking(&self, family: Family, key: &[u8]) -> Result<NonBlockingRead, EngineError> {
        self.report_error(self.view.get_non_blocking(family, key), || {
            NonBlockingRead::Known(None)
        })
    }

    async fn fetch(&self, rows: &[(Family, Bytes)]) -> Result<Vec<Option<Bytes>>, EngineError> {
        self.report_error(self.view.fetch(rows).await, || vec![None; rows.len()])
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        self.report_error(self.view.multi_get(family, keys), || vec![None; keys.len()])
    }

    fn scan<'v>(
        &'v self,
        family: Family,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        let rows = self.view.scan(family, from, to, direction);
        Box::new(rows.map(|row| report_error(&self.fatal, row)))
    }

    fn scan_once<'v>(
        &'v self,
        family: Family,
        from: Bound<&[u8]>,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        Box::new(
            self.view
                .scan_once(family, from)
                .map(|row| report_error(&self.fatal, row)),
        )
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage_testing::faulty::FaultyDisk;

    use super::*;

    /// An engine on a disk with one row, and the sink for its failures.
    fn engine() -> (FaultyDisk, FailStop, FatalSink) {
        let disk = FaultyDisk::new(1);
        let fatal = FatalSink::new();
        let engine = FailStop::new(Arc::new(disk.open().unwrap()), fatal.clone());
        let mut batch = Batch::default();
        batch.put(Family::Account, &b"key"[..], &b"value"[..]);
        engine.write(batch).unwrap();
        (disk, engine, fatal)
    }

    #[tokio::test]
    async fn the_first_failure_of_the_engine_stops_the_node() {
        let (disk, engine, fatal) = engine();
        engine.flush().await.unwrap();
        assert_eq!(fatal.reason(), None);
        disk.configure(|faults| faults.fail_next_sync = true);
        assert!(engine.flush().await.is_err());
        let first = fatal.reason().unwrap();
        assert!(first.contains("sync"), "{first}");
        assert!(engine.write(Batch::default()).is_err());
        assert_eq!(
            fatal.reason(),
            Some(first),
            "later failures follow from the first"
        );
    }

    #[tokio::test]
    async fn a_kept_view_stops_the_node_if_it_is_damaged_but_not_if_it_is_released() {
        let (disk, engine, fatal) = engine();
        let view = engine.keep("monday").await.unwrap();
        engine.release("monday").await.unwrap();
        assert!(view.get(Family::Account, b"key").is_err());
        assert_eq!(fatal.reason(), None);
        assert!(disk.flip_bit_in(Family::Account));
        let view = engine.keep("tuesday").await.unwrap();
        assert!(view.get(Family::Account, b"key").is_err());
        assert!(fatal.reason().is_some());
    }

    #[tokio::test]
    async fn a_pass_that_finds_damage_stops_the_node() {
        let (disk, engine, fatal) = engine();
        engine.sync().await.unwrap();
        assert!(disk.flip_bit_in(Family::Account));
        let mut pass = holdfast_storage::rewriting::ErasureCompactionPass::begin(Arc::new(engine)).unwrap();
        while let Ok(progress) = pass.step().await {
            assert!(progress.is_some(), "the pass has ended");
        }
        assert!(fatal.reason().unwrap().contains("damaged"));
    }

    #[test]
    fn a_locked_row_does_not_stop_the_node() {
        let fatal = FatalSink::new();
        assert!(report_error::<()>(&fatal, Err(EngineError::Locked { key_id: 1 })).is_err());
        assert_eq!(fatal.reason(), None);
    }

    #[tokio::test]
    async fn a_read_of_a_damaged_row_stops_the_node() {
        let (disk, engine, fatal) = engine();
        engine.sync().await.unwrap();
        assert!(disk.flip_bit_in(Family::Account));
        let view = engine.view();
        assert!(view.get(Family::Claim, b"another").unwrap().is_none());
        assert_eq!(fatal.reason(), None);
        let read: Result<Vec<_>, _> = view
            .scan(
                Family::Account,
                Bound::Unbounded,
                Bound::Unbounded,
                Direction::Forward,
            )
            .collect();
        assert!(read.is_err());
        assert!(fatal.reason().unwrap().contains("damaged"));
    }

    #[tokio::test]
    async fn a_node_that_failed_for_another_reason_writes_nothing() {
        let (disk, engine, fatal) = engine();
        let last = disk.last();
        fatal.report("a stored row cannot be read");
        let mut batch = Batch::default();
        batch.put(Family::Account, &b"key"[..], &b"another value"[..]);
        assert!(matches!(engine.write(batch), Err(EngineError::Stopped { .. })));
        assert!(engine.sync().await.is_err() && engine.flush().await.is_err());
        assert!(engine.ingest(&[]).await.is_err());
        assert_eq!(disk.last(), last);
    }

    #[tokio::test]
    async fn a_checkpoint_to_the_wrong_place_does_not_stop_the_node() {
        let (_disk, engine, fatal) = engine();
        engine.checkpoint(Path::new("there")).await.unwrap();
        assert!(engine.checkpoint(Path::new("there")).await.is_err());
        assert_eq!(fatal.reason(), None);
    }
}
