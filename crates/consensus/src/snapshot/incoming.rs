//! Receives a snapshot into staged tables.
//!
//! The leader first *offers* the snapshot. This node checks that its disk has room, and answers
//! with the last row that it has already received. The leader resumes after that row. So a
//! transfer continues after a broken connection, and after a restart of this node.
//!
//! The rows of an unfinished snapshot are deleted when another one is offered, when the rest no
//! longer fits, or once this node has caught up to the snapshot through the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{Stream, TryStreamExt};
use holdfast_markers::{crash_point, planted, reached};
use holdfast_storage::engine::{Engine, EngineError};
use holdfast_wire::internal as wire;
use holdfast_wire::internal::snapshot_chunk::Part;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tonic::Status;

use crate::disk::codec::{self, StagedTableMetadata};
use crate::runtime::timeout;
use crate::snapshot::staging::{Stager, check_disk_space};
use crate::snapshot::stream::{ChunkVerifier, chunk_bytes, row_key_to_wire};
use crate::snapshot::{IncomingSnapshotProgress, SnapshotData};

/// A node stops receiving a snapshot, or log entries for a dry run, if the sender is silent for
/// this long.
pub(crate) const SENDER_SILENCE_TIMEOUT: Duration = Duration::from_secs(20);

/// The lock on the staged table files. It also gives access to their [`Stager`], if one exists.
pub(crate) type StagerGuard = OwnedMutexGuard<Option<Stager>>;

/// The snapshot that this node is receiving or installing.
pub(crate) struct IncomingSnapshot {
    engine: Arc<dyn Engine>,
    pub(crate) progress: IncomingSnapshotProgress,
    /// Locked while a snapshot is received and installed, so that there is only one at a time.
    stager: Arc<Mutex<Option<Stager>>>,
    /// `false` once it is known that no table file is staged.
    may_have_tables: Arc<AtomicBool>,
}

impl IncomingSnapshot {
    pub(crate) fn new(engine: Arc<dyn Engine>) -> Self {
        IncomingSnapshot {
            engine,
            progress: IncomingSnapshotProgress::default(),
            stager: Arc::default(),
            may_have_tables: Arc::new(AtomicBool::new(true)),
        }
    }

    /// Whether a snapshot is being received or installed.
    pub(crate) fn is_busy(&self) -> bool {
        self.stager.try_lock().is_err()
    }

    fn lock_stager(&self) -> Result<StagerGuard, Status> {
        self.stager.clone().try_lock_owned().map_err(|_| {
            reached!("snapshot.second-refused");
            Status::aborted("another snapshot is being received; try again")
        })
    }

    /// Prepares for a snapshot, and returns the last row that this node has of it.
    pub(crate) async fn accept_offer(
        &self,
        offer: wire::SnapshotOffer,
    ) -> Result<Option<wire::RowPlace>, Status> {
        let source = snapshot_source_id(offer.term, offer.last_index);
        let mut turn = self.lock_stager()?;
        let room = check_disk_space(&*self.engine, offer.disk_bytes)
            .await
            .map_err(staging_status)?;
        if room.is_err() || turn.as_ref().is_none_or(|stager| stager.source() != source) {
            turn = self
                .prepare_stager(turn, source, StagingMode::Offered(offer.disk_bytes))
                .await?;
        }
        Ok(turn.as_ref().and_then(Stager::last_row).map(row_key_to_wire))
    }

    /// Replaces the staged transfer with one from `source`. This runs in its own task, because it
    /// may take longer than the leader waits, and must finish before another transfer begins.
    async fn prepare_stager(
        &self,
        mut turn: StagerGuard,
        source: String,
        begin: StagingMode,
    ) -> Result<StagerGuard, Status> {
        self.may_have_tables.store(true, Ordering::Relaxed);
        let engine = self.engine.clone();
        let preparing = tokio::spawn(async move {
            close_stager(&mut turn).await.map_err(staging_status)?;
            match begin {
                StagingMode::Offered(disk_bytes) => {
                    if let Err(no_room) = check_disk_space(&*engine, disk_bytes)
                        .await
                        .map_err(staging_status)?
                    {
                        // Delete the tables staged by an earlier attempt, so that they do not keep
                        // the disk full.
                        engine.staging().discard(0).await.map_err(staging_status)?;
                        return Err(Status::resource_exhausted(no_room.to_string()));
                    }
                }
                StagingMode::FromScratch => engine.staging().discard(0).await.map_err(staging_status)?,
            }
            *turn = Some(Stager::resume(engine, &source).await.map_err(staging_status)?);
            Ok(turn)
        });
        let prepared = preparing.await;
        prepared.map_err(|error| Status::unavailable(error.to_string()))?
    }

    /// Receives and stages the rest of a snapshot, and checks every chunk.
    pub(crate) async fn receive(
        &self,
        start: &wire::SnapshotStart,
        mut chunks: impl Stream<Item = Result<wire::SnapshotChunk, Status>> + Unpin,
    ) -> Result<SnapshotData, Status> {
        let term = start.vote.map_or(0, |vote| vote.term);
        let source = snapshot_source_id(term, start.last_log_id.map_or(0, |id| id.index));
        let fits = |stager: &Stager| {
            stager.source() == source && stager.last_row().map(row_key_to_wire) == start.after
        };
        let mut turn = self.lock_stager()?;
        self.progress.begin();
        if start.after.is_none() && !turn.as_ref().is_some_and(fits) {
            turn = self
                .prepare_stager(turn, source.clone(), StagingMode::FromScratch)
                .await?;
        }
        let Some(stager) = turn.as_mut().filter(|stager| fits(stager)) else {
            return Err(Status::aborted("the snapshot does not continue where it stopped"));
        };
        let mut checks = ChunkVerifier::resume_after(stager.rows(), stager.last_row());
        loop {
            match next_chunk_part(&mut chunks).await? {
                Some(Part::Rows(chunk)) => {
                    let family = checks.verify_rows(&chunk)?;
                    let bytes = chunk_bytes(&chunk);
                    let rows = chunk.rows.into_iter().map(|row| (row.key, row.value));
                    stager.add(family, rows.collect()).await.map_err(staging_status)?;
                    self.progress.add_received_bytes(bytes);
                    crash_point!("snapshot.chunk-staged").await;
                }
                Some(Part::End(end)) => {
                    if !planted!("resumed-transfer-with-a-hole") {
                        checks.verify_end(&end)?;
                    }
                    let tables = stager.finish().await.map_err(staging_status)?;
                    crash_point!("snapshot.received").await;
                    return Ok(SnapshotData::Incoming { turn, tables });
                }
                Some(Part::Start(_)) => {
                    return Err(Status::invalid_argument("a snapshot has a second start message"));
                }
                None => return Err(Status::aborted("the snapshot stream ended early")),
            }
        }
    }

    /// Begins to delete the staged tables, unless they belong to a snapshot that this node may
    /// still need. `applied_next` is the index after the last applied one.
    pub(crate) fn discard_outdated(&self, applied_next: u64) {
        if !self.may_have_tables.load(Ordering::Relaxed) {
            return;
        }
        let is_needed =
            move |source: &str| parse_source_index(source).is_some_and(|last| last >= applied_next);
        let turn = self.stager.clone().try_lock_owned().ok();
        let Some(mut turn) = turn.filter(|turn| !turn.as_ref().is_some_and(|load| is_needed(load.source())))
        else {
            return;
        };
        let (engine, may_have_tables) = (self.engine.clone(), self.may_have_tables.clone());
        // The task's result is ignored, because the engine reports its own failures.
        tokio::spawn(async move {
            close_stager(&mut turn).await?;
            let staged = engine.staging().staged().await?;
            let note = staged
                .first()
                .and_then(|table| codec::decode::<StagedTableMetadata>(&table.note).ok());
            if let Some(note) = note.filter(|note| is_needed(&note.source)) {
                *turn = Some(Stager::resume(engine, &note.source).await?);
                return Ok(());
            }
            if !staged.is_empty() {
                reached!("snapshot.staged-thrown-away");
            }
            engine.staging().discard(0).await?;
            may_have_tables.store(false, Ordering::Relaxed);
            Ok::<_, EngineError>(())
        });
    }
}

/// How staging a snapshot begins.
enum StagingMode {
    /// Resume from the tables already staged, if the disk has room for a state of this many bytes.
    Offered(u64),
    /// Discard the staged tables, and start at the first row.
    FromScratch,
}

/// Waits for the staged table files that are still being written, and then drops their writer.
async fn close_stager(turn: &mut StagerGuard) -> Result<(), EngineError> {
    match turn.take() {
        Some(mut stager) => stager.limit_tables_in_flight(0).await,
        None => Ok(()),
    }
}

/// An ID for the rows of a snapshot. Term and index suffice: a term has one leader, and its state
/// after an entry never changes.
fn snapshot_source_id(term: u64, last_index: u64) -> String {
    format!("snapshot {term} {last_index}")
}

/// The last log index in a [`snapshot_source_id`]. `None`: the rows are from a restore.
fn parse_source_index(source: &str) -> Option<u64> {
    source.strip_prefix("snapshot ")?.split_once(' ')?.1.parse().ok()
}

/// Converts a staging failure to a gRPC status. The engine has reported it, so the node is
/// stopping.
fn staging_status(error: EngineError) -> Status {
    Status::unavailable(format!("staging a snapshot failed: {error}"))
}

pub(crate) async fn next_chunk_part(
    chunks: &mut (impl Stream<Item = Result<wire::SnapshotChunk, Status>> + Unpin),
) -> Result<Option<Part>, Status> {
    match timeout(SENDER_SILENCE_TIMEOUT, chunks.try_next()).await {
        Ok(Ok(Some(chunk))) => match chunk.part {
            Some(part) => Ok(Some(part)),
            None => Err(Status::invalid_argument(
                "this release does not know this kind of snapshot chunk",
            )),
        },
        Ok(Ok(None)) => Ok(None),
        Ok(Err(status)) => Err(status),
        Err(_) => Err(Status::deadline_exceeded(
            "the sender of a snapshot stopped sending",
        )),
    }
}

#[cfg(all(test, not(madsim)))]
#[allow(clippy::unwrap_used)]
mod tests {
    use holdfast_storage_testing::faulty::FaultyDisk;
    use holdfast_types::Family;

    use super::*;

    #[tokio::test]
    async fn staged_tables_are_kept_until_the_log_has_got_as_far() {
        for (source, applied_next, kept) in [
            (snapshot_source_id(3, 70), 70, 1),
            (snapshot_source_id(3, 70), 71, 0),
            ("a backup".into(), 0, 0),
        ] {
            let engine: Arc<dyn Engine> = Arc::new(FaultyDisk::new(1).open().unwrap());
            let mut stager = Stager::resume(engine.clone(), &source).await.unwrap();
            stager
                .add(Family::Account, vec![("k".into(), "v".into())])
                .await
                .unwrap();
            stager.finish().await.unwrap();

            let incoming = IncomingSnapshot::new(engine.clone());
            incoming.discard_outdated(applied_next);
            drop(incoming.stager.lock().await);
            let staged = engine.staging().staged().await.unwrap();
            assert_eq!(staged.len(), kept, "{source} before {applied_next}");
        }
    }

    #[tokio::test]
    async fn a_transfer_that_no_longer_fits_frees_its_space() {
        let disk = FaultyDisk::new(1);
        let engine: Arc<dyn Engine> = Arc::new(disk.open().unwrap());
        let mut stager = Stager::resume(engine.clone(), &snapshot_source_id(3, 70))
            .await
            .unwrap();
        stager
            .add(Family::Account, vec![("k".into(), "v".into())])
            .await
            .unwrap();
        stager.finish().await.unwrap();
        let incoming = IncomingSnapshot::new(engine.clone());
        let offer = || wire::SnapshotOffer {
            term: 3,
            last_index: 70,
            disk_bytes: 2 << 20,
        };
        assert!(incoming.accept_offer(offer()).await.unwrap().is_some());
        disk.configure(|faults| faults.capacity_bytes = Some(1 << 20));
        let refused = incoming.accept_offer(offer()).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
        assert_eq!(engine.staging().staged().await.unwrap(), []);
    }
}
