//! Reads a snapshot for a member, from its beginning or from where an earlier attempt stopped.
//!
//! Rows are read ahead on another thread. The end message of each attempt has the row count of the
//! whole snapshot. The sender counts the rows without relying on the member, so the member detects
//! a gap in a resumed transfer.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_markers::{planted, reached};
use holdfast_storage::engine::{EngineError, View};
use holdfast_types::{Family, ShardId};
use holdfast_wire::internal as wire;
use holdfast_wire::internal::snapshot_chunk::Part;
use parking_lot::Mutex;

use crate::runtime::run_blocking;
use crate::snapshot::stream::{SnapshotChunks, row_key_from_wire};
use crate::snapshot::{CHUNKS_PER_SCAN, ChunkedRowScan};

/// A snapshot, for all attempts to send it to one member.
pub(crate) struct OutgoingSnapshot {
    view: Arc<dyn View>,
    shard: ShardId,
    sizes: Vec<(Family, u64)>,
    sent: Arc<Mutex<SentRows>>,
}

/// The rows sent by all attempts so far. Chunk boundaries are the same in every attempt, because an
/// attempt always resumes at one.
#[derive(Default)]
struct SentRows {
    rows: u64,
    last: Option<(u32, Bytes)>,
}

impl OutgoingSnapshot {
    /// `sizes` has the size of each family on disk.
    pub(crate) fn new(view: Box<dyn View>, shard: ShardId, sizes: Vec<(Family, u64)>) -> Self {
        OutgoingSnapshot {
            view: view.into(),
            shard,
            sizes,
            sent: Arc::default(),
        }
    }

    /// Approximate size of the snapshot on a disk.
    pub(crate) fn disk_bytes(&self) -> u64 {
        let of_state = self
            .sizes
            .iter()
            .filter(|(family, _)| Family::STATE.contains(family));
        of_state.map(|(_, bytes)| bytes).sum()
    }

    /// The number of rows sent so far. A row that was sent again counts once.
    pub(crate) fn rows_sent(&self) -> u64 {
        self.sent.lock().rows
    }

    /// Begins an attempt. It resumes after `start.after`, or starts over if that row was never
    /// sent.
    pub(crate) fn begin_attempt(&self, mut start: wire::SnapshotStart) -> SendAttempt {
        let last_sent = self.sent.lock().last.clone();
        start
            .after
            .take_if(|after| Some((after.family, after.key.clone())) > last_sent);
        let view = self.view.clone();
        let walk = match start.after.clone().and_then(row_key_from_wire) {
            Some((family, key)) => {
                reached!("snapshot.resumed");
                let mut walk = ChunkedRowScan::resume_after(view, self.shard, family, key);
                if planted!("resumed-transfer-with-a-hole") {
                    drop(walk.next_chunk());
                }
                walk
            }
            None => ChunkedRowScan::new(view, self.shard),
        };
        SendAttempt {
            ready: VecDeque::from([Part::Start(start)]),
            reading: Some(read_chunks(SnapshotChunks::without_start_message(
                walk.with_family_sizes(self.sizes.clone()),
            ))),
            share: None,
            sent: self.sent.clone(),
        }
    }
}

/// What [`read_chunks`] returns: the next chunks, the fraction of all rows read so far, and the
/// reader for the rest.
type ChunkReadResult = Result<(Vec<Part>, f64, SnapshotChunks), EngineError>;

fn read_chunks(mut chunks: SnapshotChunks) -> BoxFuture<'static, ChunkReadResult> {
    run_blocking(move || {
        let parts = std::iter::from_fn(|| chunks.next_chunk().transpose());
        let parts = parts.take(CHUNKS_PER_SCAN).collect::<Result<_, _>>()?;
        Ok((parts, chunks.fraction_done(), chunks))
    })
}

/// The messages of one attempt.
pub(crate) struct SendAttempt {
    ready: VecDeque<Part>,
    reading: Option<BoxFuture<'static, ChunkReadResult>>,
    share: Option<f64>,
    sent: Arc<Mutex<SentRows>>,
}

impl SendAttempt {
    /// The next message. `None` after the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Part>, EngineError> {
        if let Some(reading) = self.reading.take_if(|_| self.ready.is_empty()) {
            let (parts, share, rest) = reading.await?;
            self.reading = matches!(parts.last(), Some(Part::Rows(_))).then(|| read_chunks(rest));
            (self.ready, self.share) = (parts.into(), Some(share));
        }
        let mut part = self.ready.pop_front();
        let mut sent = self.sent.lock();
        match &mut part {
            Some(Part::Rows(chunk)) => {
                let last = chunk.rows.last().map(|row| (chunk.family, row.key.clone()));
                if last > sent.last {
                    sent.rows += chunk.rows.len() as u64;
                    sent.last = last;
                }
            }
            Some(Part::End(end)) => end.rows = sent.rows,
            Some(Part::Start(_)) | None => {}
        }
        Ok(part)
    }

    /// Approximate fraction of the snapshot that has been sent, from 0 to 1. `None` before any row.
    pub(crate) fn fraction_done(&self) -> Option<f64> {
        self.share
    }
}

#[cfg(all(test, not(madsim)))]
#[allow(clippy::unwrap_used)]
mod tests {
    use holdfast_storage::engine::{Batch, Engine};
    use holdfast_storage_testing::faulty::FaultyDisk;

    use super::*;
    use crate::snapshot::CHUNK_BYTES;
    use crate::snapshot::stream::{ChunkVerifier, row_key_to_wire};

    /// Sends a snapshot of 6 chunks with one row each. The first attempt breaks off after 4. The
    /// member has `kept` of them, and says that it has the key `claimed`. Returns the number of
    /// chunks in the second attempt, if the member accepts it.
    async fn resumed_chunk_count(kept: u64, claimed: u8) -> Option<usize> {
        let engine = FaultyDisk::new(1).open().unwrap();
        let mut batch = Batch::default();
        (1..=6).for_each(|n| batch.put(Family::Account, vec![n], vec![n; CHUNK_BYTES]));
        engine.write(batch).unwrap();
        let outgoing = OutgoingSnapshot::new(engine.view(), ShardId(0), Vec::new());
        let mut first = outgoing.begin_attempt(wire::SnapshotStart::default());
        for _ in 0..=4 {
            first.next().await.unwrap();
        }
        let mut second = outgoing.begin_attempt(wire::SnapshotStart {
            after: Some(row_key_to_wire((Family::Account, vec![claimed].into()))),
            ..Default::default()
        });
        let (mut checks, mut chunks) = (ChunkVerifier::default(), 0);
        loop {
            match second.next().await.unwrap().unwrap() {
                Part::Start(start) if start.after.is_some() => {
                    checks = ChunkVerifier::resume_after(kept, None)
                }
                Part::Start(_) => {}
                Part::Rows(rows) => chunks += checks.verify_rows(&rows).map(|_| 1).unwrap(),
                Part::End(end) => return checks.verify_end(&end).ok().map(|()| chunks),
            }
        }
    }

    #[tokio::test]
    async fn a_resumed_transfer_has_the_rest_and_no_hole() {
        assert_eq!(resumed_chunk_count(4, 4).await, Some(2));
        assert_eq!(resumed_chunk_count(1, 1).await, Some(5));
        assert_eq!(resumed_chunk_count(2, 3).await, None, "a row is missing");
        assert_eq!(
            resumed_chunk_count(5, 5).await,
            Some(6),
            "that row was never sent"
        );
    }
}
