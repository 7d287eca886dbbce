//! The form in which a snapshot crosses the network: a start, chunks of rows, and an end.
//!
//! Each chunk has a checksum, and all rows are in order. The end has the number of rows and a
//! digest of the checksums. So the receiver notices a chunk that is damaged, missing or sent twice.

use bytes::Bytes;
use holdfast_storage::engine::{EngineError, Row};
use holdfast_types::Family;
use holdfast_wire::internal as wire;
use holdfast_wire::internal::snapshot_chunk::Part;
use tonic::Status;

use crate::snapshot::ChunkedRowScan;

/// The number and the digest of the rows sent or received so far.
#[derive(Default)]
struct StreamSummary {
    rows: u64,
    digest: blake3::Hasher,
}

impl StreamSummary {
    fn add(&mut self, chunk: &wire::SnapshotRows) {
        self.rows += chunk.rows.len() as u64;
        self.digest.update(&chunk.checksum.to_be_bytes());
    }

    /// The end message for a snapshot that consists of the rows added so far.
    fn end_message(&self) -> wire::SnapshotEnd {
        wire::SnapshotEnd {
            rows: self.rows,
            digest: Bytes::copy_from_slice(self.digest.finalize().as_bytes()),
        }
    }
}

/// The chunks of a snapshot to send.
pub(crate) struct SnapshotChunks {
    walk: ChunkedRowScan,
    summary: StreamSummary,
    ended: bool,
}

impl SnapshotChunks {
    /// The chunks for the rows of a scan, followed by the end message. No start message is
    /// produced.
    pub(crate) fn without_start_message(walk: ChunkedRowScan) -> Self {
        SnapshotChunks {
            walk,
            summary: StreamSummary::default(),
            ended: false,
        }
    }

    /// The next chunk. `None` after the end.
    pub(crate) fn next_chunk(&mut self) -> Result<Option<Part>, EngineError> {
        self.next_chunk_with(&|| ())
    }

    /// Like [`Self::next_chunk`], but calls `pause` every few rows.
    pub(crate) fn next_chunk_with(&mut self, pause: &dyn Fn()) -> Result<Option<Part>, EngineError> {
        Ok(match self.walk.next_chunk_with(pause)? {
            Some((family, rows)) => Some(self.build_chunk(family, rows)),
            None if std::mem::replace(&mut self.ended, true) => None,
            None => Some(Part::End(self.summary.end_message())),
        })
    }

    fn build_chunk(&mut self, family: Family, rows: Vec<Row>) -> Part {
        let checksum = checksum(rows.iter().map(|(key, value)| (key, value)));
        let rows = rows
            .into_iter()
            .map(|(key, value)| wire::SnapshotRow { key, value })
            .collect();
        let chunk = wire::SnapshotRows {
            family: u32::from(family as u8),
            rows,
            checksum,
        };
        self.summary.add(&chunk);
        Part::Rows(chunk)
    }

    /// Approximate fraction of the rows that have been read, from 0 to 1.
    pub(crate) fn fraction_done(&mut self) -> f64 {
        self.walk.fraction_done()
    }
}

/// Checks the chunks of a snapshot as they arrive.
#[derive(Default)]
pub(crate) struct ChunkVerifier {
    summary: StreamSummary,
    last: Option<(Family, Bytes)>,
}

impl ChunkVerifier {
    /// The checks for a resumed snapshot, of which `rows` rows up to `last` have already arrived.
    pub(crate) fn resume_after(rows: u64, last: Option<(Family, Bytes)>) -> Self {
        let summary = StreamSummary {
            rows,
            ..StreamSummary::default()
        };
        ChunkVerifier { summary, last }
    }

    /// Checks a chunk of rows, and returns their family.
    pub(crate) fn verify_rows(&mut self, chunk: &wire::SnapshotRows) -> Result<Family, Status> {
        let family = parse_state_family(chunk.family)
            .ok_or_else(|| Status::data_loss(format!("a snapshot has no family {}", chunk.family)))?;
        if checksum(chunk.rows.iter().map(|row| (&row.key, &row.value))) != chunk.checksum {
            return Err(Status::data_loss("a snapshot chunk was damaged in transit"));
        }
        self.summary.add(chunk);
        let place = |row: &wire::SnapshotRow| (family, row.key.clone());
        let first = chunk.rows.first().map(place);
        if (first.is_some() && first <= self.last) || !chunk.rows.is_sorted_by(|one, next| one.key < next.key)
        {
            return Err(Status::data_loss("a snapshot's rows are not in order"));
        }
        self.last = chunk.rows.last().map(place).or(self.last.take());
        Ok(family)
    }

    /// Checks that no chunk before the end is missing.
    pub(crate) fn verify_end(&self, end: &wire::SnapshotEnd) -> Result<(), Status> {
        if *end == self.summary.end_message() {
            return Ok(());
        }
        Err(Status::data_loss("a snapshot is incomplete"))
    }
}

fn parse_state_family(number: u32) -> Option<Family> {
    Family::STATE
        .into_iter()
        .find(|family| u32::from(*family as u8) == number)
}

pub(crate) fn row_key_to_wire((family, key): (Family, Bytes)) -> wire::RowPlace {
    let family = u32::from(family as u8);
    wire::RowPlace { family, key }
}

/// Decodes a row's family and key. `None`: a snapshot has no such family.
pub(crate) fn row_key_from_wire(place: wire::RowPlace) -> Option<(Family, Bytes)> {
    Some((parse_state_family(place.family)?, place.key))
}

/// The number of bytes in the keys and values of a chunk.
pub(crate) fn chunk_bytes(chunk: &wire::SnapshotRows) -> u64 {
    let bytes = chunk.rows.iter().map(|row| row.key.len() + row.value.len());
    bytes.sum::<usize>() as u64
}

/// The checksum of one chunk: CRC-32 over keys and values, each preceded by its length.
fn checksum<'r>(rows: impl IntoIterator<Item = (&'r Bytes, &'r Bytes)>) -> u32 {
    // Rows are buffered, because the checksum is many times faster on long input.
    const BUFFER_BYTES: usize = 16 << 10;
    let mut hasher = crc32fast::Hasher::new();
    let mut collected = Vec::with_capacity(2 * BUFFER_BYTES);
    for (key, value) in rows {
        for field in [key, value] {
            collected.extend_from_slice(&(field.len() as u32).to_be_bytes());
            collected.extend_from_slice(field);
        }
        if collected.len() >= BUFFER_BYTES {
            hasher.update(&collected);
            collected.clear();
        }
    }
    hasher.update(&collected);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use holdfast_storage::engine::{Batch, Engine};
    use holdfast_storage_testing::faulty::FaultyDisk;
    use holdfast_types::ShardId;

    use super::*;

    #[test]
    fn a_chunk_that_is_missing_or_sent_twice_is_noticed() {
        let engine = FaultyDisk::new(1).open().unwrap();
        let mut batch = Batch::default();
        batch.put(Family::Account, &b"key"[..], &b"value"[..]);
        batch.put(Family::Claim, &b"key"[..], &b"value"[..]);
        engine.write(batch).unwrap();

        let walk = ChunkedRowScan::new(engine.view(), ShardId(0));
        let mut chunks = SnapshotChunks::without_start_message(walk);
        let mut parts = Vec::new();
        while let Some(part) = chunks.next_chunk().unwrap() {
            parts.push(part);
        }
        let [Part::Rows(accounts), Part::Rows(claims), Part::End(end)] = &parts[..] else {
            panic!("{parts:?}");
        };

        let mut checks = ChunkVerifier::default();
        assert_eq!(checks.verify_rows(accounts).unwrap(), Family::Account);
        assert!(checks.verify_end(end).is_err());
        assert_eq!(checks.verify_rows(claims).unwrap(), Family::Claim);
        assert!(checks.verify_end(end).is_ok());
        assert!(checks.verify_rows(accounts).is_err());
    }
}
