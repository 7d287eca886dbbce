//! The whole state of a shard as a stream of chunks, for backups.
//!
//! The chunks are those of a snapshot for a member, without its first message (see
//! [`crate::snapshot::stream`]). Backups store them as they are. [`StateChecks`] reads them again,
//! and computes a digest of all rows. Unlike the checksums in the stream, this digest does not
//! depend on how the rows are divided into chunks, so every later release can compare it.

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

use crate::apply::applied::Stored;
use crate::snapshot::Walk;
use crate::snapshot::stream::{Checks, Chunks};
use crate::status::LogPosition;

/// The state of a shard at one log index, as a stream.
pub struct StateExport {
    position: LogPosition,
    state: State,
    chunks: Chunks,
}

impl StateExport {
    /// The state in this view. `None` if nothing has been applied yet.
    pub(crate) fn of(view: Arc<dyn View>, shard: ShardId) -> io::Result<Option<Self>> {
        let stored = Stored::load(&*view, shard)?;
        Ok(stored.last.map(|last| StateExport {
            position: LogPosition::of(&last),
            state: stored.state,
            chunks: Chunks::without_start(Walk::new(view, shard)),
        }))
    }

    /// The last log entry that the state includes.
    pub fn position(&self) -> LogPosition {
        self.position
    }

    /// The shard's own state: log clock, feature level, digest of everything applied.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The next encoded chunk, of about 512 KiB. `None` after the last one.
    pub fn next_chunk(&mut self) -> Result<Option<Bytes>, EngineError> {
        let part = self.chunks.next_chunk()?;
        let encode = |part| wire::SnapshotChunk { part: Some(part) }.encode_to_vec();
        Ok(part.map(|part| encode(part).into()))
    }
}

/// A chunk is not the one that follows in the stream, or was damaged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the copy of the state is damaged: {0}")]
pub struct DamagedChunk(String);

impl From<Status> for DamagedChunk {
    fn from(status: Status) -> Self {
        DamagedChunk(status.message().to_owned())
    }
}

/// The number of rows of a state, and a digest of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowsSummary {
    /// The number of rows.
    pub rows: u64,
    /// BLAKE3 over all rows in order: the family's number (1 byte), then the key and the value,
    /// each preceded by its length (4 bytes, big-endian).
    pub digest: [u8; 32],
}

/// Computes a [`RowsSummary`].
#[derive(Default)]
pub(crate) struct RowsDigest {
    rows: u64,
    /// Boxed, because it is large and futures contain it.
    hasher: Box<blake3::Hasher>,
    /// Collects rows, because BLAKE3 is several times faster on long input. Kept to use its memory
    /// again.
    buffer: Vec<u8>,
}

impl RowsDigest {
    /// Adds the next rows, which are all of one family.
    pub(crate) fn add(&mut self, family: Family, rows: &[Row]) {
        self.buffer.clear();
        for (key, value) in rows {
            self.buffer.push(family as u8);
            for field in [key, value] {
                self.buffer.extend((field.len() as u32).to_be_bytes());
                self.buffer.extend_from_slice(field);
            }
        }
        self.hasher.update(&self.buffer);
        self.rows += rows.len() as u64;
    }

    pub(crate) fn summary(&self) -> RowsSummary {
        RowsSummary {
            rows: self.rows,
            digest: *self.hasher.finalize().as_bytes(),
        }
    }
}

/// Checks the chunks of an export, in order.
#[derive(Default)]
pub struct StateChecks {
    /// Boxed, because they are large and futures contain them.
    checks: Box<Checks>,
    digest: RowsDigest,
    has_ended: bool,
}

impl StateChecks {
    /// Checks the next chunk, and returns its rows. `None`: it is the end of the stream.
    ///
    /// # Errors
    /// If the chunk was damaged, or if one before it is missing.
    pub fn add(&mut self, chunk: Bytes) -> Result<Option<(Family, Vec<Row>)>, DamagedChunk> {
        if self.has_ended {
            return Err(DamagedChunk("a chunk follows its end".into()));
        }
        let chunk = wire::SnapshotChunk::decode(chunk).map_err(|error| DamagedChunk(error.to_string()))?;
        match chunk.part {
            Some(Part::Rows(chunk)) => {
                let family = self.checks.rows(&chunk)?;
                let rows: Vec<Row> = chunk.rows.into_iter().map(|row| (row.key, row.value)).collect();
                self.digest.add(family, &rows);
                Ok(Some((family, rows)))
            }
            Some(Part::End(end)) => {
                self.checks.end(&end)?;
                self.has_ended = true;
                Ok(None)
            }
            Some(Part::Start(_)) | None => Err(DamagedChunk("it has an unknown kind of chunk".into())),
        }
    }

    /// The summary of all rows.
    ///
    /// # Errors
    /// If the end of the stream is missing.
    pub fn finish(&self) -> Result<RowsSummary, DamagedChunk> {
        if self.has_ended {
            return Ok(self.digest.summary());
        }
        Err(DamagedChunk("its end is missing".into()))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage::engine::{Batch, Engine};
    use holdfast_storage::faulty::FaultyDisk;

    use super::*;
    use crate::disk::{codec, keys};
    use crate::type_config::log_id;

    const SHARD: ShardId = ShardId(0);

    fn export() -> StateExport {
        let engine = FaultyDisk::new(1).open().unwrap();
        let mut batch = Batch::default();
        batch.put(Family::Meta, keys::applied(SHARD), codec::encode(&log_id(3, 40)));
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
        let mut checks = StateChecks::default();
        let mut rows = 0;
        for chunk in chunks {
            rows += checks.add(chunk).unwrap().map_or(0, |(_, rows)| rows.len());
        }
        assert_eq!(rows, 6, "without the applied position");
        assert_eq!(checks.finish().unwrap().rows, 6);
    }

    #[test]
    fn nothing_applied_means_no_export() {
        let engine = FaultyDisk::new(1).open().unwrap();
        assert!(StateExport::of(engine.view().into(), SHARD).unwrap().is_none());
    }

    #[test]
    fn the_digest_does_not_depend_on_the_chunks() {
        let row = |n: u8| (Bytes::from(vec![n]), Bytes::from(vec![n; 9]));
        let (mut one, mut other) = (RowsDigest::default(), RowsDigest::default());
        one.add(Family::Account, &[row(1), row(2), row(3)]);
        other.add(Family::Account, &[row(1)]);
        other.add(Family::Account, &[row(2), row(3)]);
        assert_eq!(one.summary(), other.summary());
        let mut wrong_family = RowsDigest::default();
        wrong_family.add(Family::Claim, &[row(1), row(2), row(3)]);
        assert_ne!(one.summary(), wrong_family.summary());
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
        let mut checks = StateChecks::default();
        for chunk in chunks {
            checks.add(chunk)?;
        }
        checks.finish()
    }
}
