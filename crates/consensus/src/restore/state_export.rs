//! The whole state of a shard as a stream of chunks, for backups.
//!
//! The chunks are those of a snapshot for a member, without its first message (see
//! [`crate::snapshot::stream`]). Backups store them as they are. [`ExportVerifier`] reads them
//! again, and computes a digest of all rows. Unlike the checksums in the stream, this digest does
//! not depend on how the rows are divided into chunks, so every later release can compare it.
//!
//! An export of a retained view can resume after any row. The checks then continue from a
//! [`RowStreamBookmark`], and produce the same end chunk as an uninterrupted stream.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_machine::State;
use holdfast_storage::engine::{EngineError, Row, View};
use holdfast_types::{Family, ShardId};
use holdfast_wire::internal as wire;
use holdfast_wire::internal::snapshot_chunk::Part;
use prost::Message;
use tonic::Status;

use crate::apply::applied::StoredState;
use crate::disk::keys;
use crate::restore::bookmark::{RowStreamBookmark, RowsSummary, full_row_key, parse_full_row_key};
use crate::snapshot::ChunkedRowScan;
use crate::snapshot::stream::{ChunkVerifier, SnapshotChunks};
use crate::status::LogPosition;

/// The state of a shard at one log index, as a stream.
pub struct StateExport {
    position: LogPosition,
    state: State,
    root_key: String,
    view: Arc<dyn View>,
    shard: ShardId,
    chunks: SnapshotChunks,
}

impl StateExport {
    /// The state in this view. `None` if nothing has been applied yet, or if a snapshot is being
    /// installed.
    pub(crate) fn of(view: Arc<dyn View>, shard: ShardId) -> io::Result<Option<Self>> {
        let installing = view.get(Family::RaftMeta, &keys::install_marker_key(shard));
        if installing.map_err(io::Error::other)?.is_some() {
            return Ok(None);
        }
        let stored = StoredState::load(&*view, shard)?;
        let wrapped = holdfast_storage::schema::keys::read(&*view).map_err(io::Error::other)?;
        Ok(stored.last.map(|last| StateExport {
            root_key: wrapped.value.root_key(),
            position: LogPosition::of(&last),
            state: stored.state,
            chunks: SnapshotChunks::without_start_message(ChunkedRowScan::new(view.clone(), shard)),
            view,
            shard,
        }))
    }

    /// Restarts the export after the row with this [full key](RowStreamBookmark::last_row). `None`
    /// if the key is invalid.
    pub fn after(mut self, last_row: &Bytes) -> Option<Self> {
        if !last_row.is_empty() {
            let (family, key) = parse_full_row_key(last_row)?;
            self.chunks = SnapshotChunks::without_start_message(ChunkedRowScan::resume_after(
                self.view.clone(),
                self.shard,
                family,
                key,
            ));
        }
        Some(self)
    }

    /// The last log entry that the state includes.
    pub fn position(&self) -> LogPosition {
        self.position
    }

    /// The shard's metadata: log clock, feature level, and the digest of everything applied.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Identifies the root key that the state's secrets are encrypted with. Empty if they are not
    /// encrypted.
    pub fn root_key(&self) -> &str {
        &self.root_key
    }

    /// The next encoded chunk, of about 512 KiB. `None` after the last one.
    pub fn next_chunk(&mut self) -> Result<Option<Bytes>, EngineError> {
        self.next_chunk_with(&|| ())
    }

    /// Like [`Self::next_chunk`], but calls `pause` every few rows. No lock is held during the
    /// call, so `pause` may yield to other threads.
    pub fn next_chunk_with(&mut self, pause: &dyn Fn()) -> Result<Option<Bytes>, EngineError> {
        let part = self.chunks.next_chunk_with(pause)?;
        pause();
        Ok(part.map(encode))
    }
}

fn encode(part: Part) -> Bytes {
    wire::SnapshotChunk {
        part: Some(part),
        ..Default::default()
    }
    .encode_to_vec()
    .into()
}

/// The decoded content of an export chunk.
pub(super) enum ChunkContent {
    Rows(wire::SnapshotRows),
    End(wire::SnapshotEnd),
}

impl ChunkContent {
    pub(super) fn of(chunk: Bytes) -> Result<Self, DamagedChunk> {
        let chunk = wire::SnapshotChunk::decode(chunk).map_err(|error| DamagedChunk(error.to_string()))?;
        match chunk.part {
            Some(Part::Rows(rows)) => Ok(ChunkContent::Rows(rows)),
            Some(Part::End(end)) => Ok(ChunkContent::End(end)),
            Some(Part::Start(_)) | None => Err(DamagedChunk("it has an unknown kind of chunk".into())),
        }
    }
}

/// The [full key](RowStreamBookmark::last_row) of the first row in a chunk. `None`: this is the end
/// chunk.
pub fn first_row(chunk: Bytes) -> Result<Option<Bytes>, DamagedChunk> {
    Ok(chunk_rows(chunk)?.and_then(|(family, rows)| Some(full_row_key(family, &rows.first()?.0))))
}

/// The rows of a chunk, in order. `None`: this is the end chunk.
pub fn chunk_rows(chunk: Bytes) -> Result<Option<(Family, Vec<Row>)>, DamagedChunk> {
    let ChunkContent::Rows(chunk) = ChunkContent::of(chunk)? else {
        return Ok(None);
    };
    let family = ChunkVerifier::default().verify_rows(&chunk)?;
    Ok(Some((family, rows_from_wire(chunk))))
}

pub(super) fn rows_from_wire(chunk: wire::SnapshotRows) -> Vec<Row> {
    chunk.rows.into_iter().map(|row| (row.key, row.value)).collect()
}

/// A chunk is damaged or out of order.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the copy of the state is damaged: {0}")]
pub struct DamagedChunk(String);

impl DamagedChunk {
    pub(super) fn chunk_after_end() -> Self {
        DamagedChunk("a chunk follows its end".into())
    }

    pub(super) fn missing_end_chunk() -> Self {
        DamagedChunk("its end is missing".into())
    }
}

impl From<Status> for DamagedChunk {
    fn from(status: Status) -> Self {
        DamagedChunk(status.message().to_owned())
    }
}

/// Checks the chunks of an export, in order.
#[derive(Default)]
pub struct ExportVerifier {
    /// Boxed, because the verifier is large and would inflate the futures that hold it.
    checks: Box<ChunkVerifier>,
    bookmark: RowStreamBookmark,
    has_ended: bool,
}

impl ExportVerifier {
    /// Creates a verifier for an export that [resumes](StateExport::after) after this bookmark.
    pub fn after(bookmark: RowStreamBookmark) -> Self {
        ExportVerifier {
            checks: Box::new(ChunkVerifier::resume_after(
                0,
                parse_full_row_key(bookmark.last_row()),
            )),
            bookmark,
            has_ended: false,
        }
    }

    /// Checks the next chunk, and returns the bookmark after its rows. `None`: this is the end
    /// chunk.
    ///
    /// # Errors
    /// If the chunk was damaged, or if one before it is missing.
    pub fn add(&mut self, chunk: Bytes) -> Result<Option<&RowStreamBookmark>, DamagedChunk> {
        if self.has_ended {
            return Err(DamagedChunk::chunk_after_end());
        }
        match ChunkContent::of(chunk)? {
            ChunkContent::Rows(chunk) => {
                let family = self.checks.verify_rows(&chunk)?;
                self.bookmark.of_checksums.add(&chunk.checksum.to_be_bytes());
                self.bookmark.add(family, &rows_from_wire(chunk));
                Ok(Some(&self.bookmark))
            }
            ChunkContent::End(end) => {
                self.checks.verify_end(&end)?;
                self.has_ended = true;
                Ok(None)
            }
        }
    }

    /// The summary of all rows, and the end chunk. Both include the rows before the
    /// bookmark.
    ///
    /// # Errors
    /// If the end of the stream is missing.
    pub fn finish(&self) -> Result<(RowsSummary, Bytes), DamagedChunk> {
        if !self.has_ended {
            return Err(DamagedChunk::missing_end_chunk());
        }
        let summary = self.bookmark.summary();
        let end = wire::SnapshotEnd {
            rows: summary.rows,
            digest: Bytes::copy_from_slice(&self.bookmark.of_checksums.hash()),
        };
        Ok((summary, encode(Part::End(end))))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage::engine::{Batch, Engine};
    use holdfast_storage_testing::faulty::FaultyDisk;

    use super::*;
    use crate::disk::codec;
    use crate::type_config::log_id;

    const SHARD: ShardId = ShardId(0);

    fn export() -> StateExport {
        let engine = FaultyDisk::new(1).open().unwrap();
        let mut batch = Batch::default();
        batch.put(
            Family::Meta,
            keys::last_applied_key(SHARD),
            codec::encode(&log_id(3, 40)),
        );
        for n in 0..5_u8 {
            batch.put(Family::Account, vec![n], vec![n; 300_000]);
        }
        batch.put(Family::Claim, &b"key"[..], &b"value"[..]);
        engine.write(batch).unwrap();
        StateExport::of(engine.view().into(), SHARD).unwrap().unwrap()
    }

    fn chunks() -> Vec<Bytes> {
        let mut export = export();
        std::iter::from_fn(|| export.next_chunk().unwrap()).collect()
    }

    #[test]
    fn an_export_is_the_state_at_its_position() {
        let position = export().position();
        assert_eq!((position.term, position.index), (3, 40));
        let chunks = chunks();
        assert!(chunks.len() > 3, "{}", chunks.len());
        let rows = read(chunks.into_iter()).unwrap().rows;
        assert_eq!(rows, 6, "without the applied position");
    }

    #[test]
    fn nothing_applied_means_no_export() {
        let engine = FaultyDisk::new(1).open().unwrap();
        assert!(StateExport::of(engine.view().into(), SHARD).unwrap().is_none());
    }

    #[test]
    fn an_export_continues_behind_any_chunk_as_if_it_had_not_stopped() {
        let chunks = chunks();
        let (end, rows) = chunks.split_last().unwrap();
        let expected = (read(chunks.iter().cloned()).unwrap(), end.clone());
        let mut before = ExportVerifier::default();
        for chunk in rows {
            let stored = before.add(chunk.clone()).unwrap().unwrap().stored();
            let bookmark = RowStreamBookmark::from_stored(&stored).unwrap();
            let repeated = ExportVerifier::after(bookmark.clone())
                .add(chunk.clone())
                .is_err();
            assert!(repeated, "rows before the bookmark are refused");
            let mut rest = export().after(bookmark.last_row()).unwrap();
            let mut checks = ExportVerifier::after(bookmark);
            while let Some(chunk) = rest.next_chunk().unwrap() {
                checks.add(chunk).unwrap();
            }
            assert_eq!(checks.finish().unwrap(), expected);
        }
        let of_the_log = full_row_key(Family::RaftLog, b"");
        assert!(export().after(&of_the_log).is_none());
    }

    #[test]
    fn damaged_and_missing_chunks_are_noticed() {
        let chunks = chunks();
        for at in 0..chunks.len() {
            let mut damaged = chunks[at].to_vec();
            let middle = damaged.len() / 2;
            damaged[middle] ^= 1;
            let with_damage = chunks.iter().cloned().enumerate();
            let with_damage =
                with_damage.map(|(n, chunk)| if n == at { damaged.clone().into() } else { chunk });
            assert!(read(with_damage).is_err(), "chunk {at} is damaged");
            let without = chunks.iter().enumerate().filter(|(n, _)| *n != at);
            assert!(
                read(without.map(|(_, chunk)| chunk.clone())).is_err(),
                "chunk {at} is missing"
            );
        }
        assert!(read(chunks.iter().chain(&chunks).cloned()).is_err());
        assert!(read(chunks.into_iter()).is_ok());
    }

    fn read(chunks: impl Iterator<Item = Bytes>) -> Result<RowsSummary, DamagedChunk> {
        let mut checks = ExportVerifier::default();
        for chunk in chunks {
            checks.add(chunk)?;
        }
        Ok(checks.finish()?.0)
    }
}
