//! Reads the applied entries of this node's log, for an archive.
//!
//! Applied entries are committed, so every member has the same ones, and any member can continue
//! the archive of another. The log is not purged before it is archived, unless the disk runs full.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_machine::Body;
use holdfast_storage::command;
use holdfast_types::Millis;

use crate::apply::applied::AppliedState;
use crate::disk::entry;
use crate::log::store::LogStore;
use crate::status::LogPosition;
use crate::type_config::{LogEntry, Payload};

/// Number of bytes to read before yielding to other tasks.
const BYTES_PER_YIELD: usize = 1 << 20;

/// The applied entries of this node's log.
#[derive(Clone)]
pub struct AppliedLog {
    log: LogStore,
    applied: Arc<AppliedState>,
}

/// Successive entries of a log, at least one.
pub struct LogPart {
    previous_term: u64,
    entries: Vec<LogEntry>,
}

impl AppliedLog {
    pub(crate) fn new(log: LogStore, applied: Arc<AppliedState>) -> Self {
        AppliedLog { log, applied }
    }

    /// Reads applied entries from the index `from` on: all of them, or at least `bytes_max` bytes.
    /// If the entry at `from` has been purged, the result begins with the oldest one that is left.
    /// `None`: there are no such entries yet, or this node's state may be damaged. The archive
    /// stores the state's digest with the entries, and a wrong digest would make them useless.
    ///
    /// # Errors
    /// If the log cannot be read. The node then stops.
    pub async fn read(&self, from: u64, bytes_max: usize) -> io::Result<Option<LogPart>> {
        let end = self.applied.next_index();
        if !self.applied.is_trusted() {
            return Ok(None);
        }
        let purged = self.log.last_purged();
        let mut entries: Vec<LogEntry> = Vec::new();
        let mut bytes = 0;
        // The entry before the first one is read as well, for its term.
        let mut next = from.saturating_sub(1);
        while next < end && bytes < bytes_max {
            let read = self.log.read(next, end, BYTES_PER_YIELD)?;
            let (Some(first), Some(last)) = (read.first(), read.last()) else {
                break;
            };
            // The log may be purged between two reads.
            if !entries.is_empty() && first.log_id.index != next {
                break;
            }
            next = last.log_id.index + 1;
            let asked = read.iter().filter(|entry| entry.log_id.index >= from);
            bytes += asked.map(stored_bytes).sum::<usize>();
            entries.extend(read);
            tokio::task::yield_now().await;
        }
        let Some(first) = entries.first().map(|entry| entry.log_id) else {
            return Ok(None);
        };
        let previous_term = if first.index < from {
            entries.remove(0).log_id.leader_id.term
        } else if first.index == 0 {
            0
        } else {
            match purged.filter(|purged| purged.index + 1 == first.index) {
                Some(purged) => purged.leader_id.term,
                // The entry before `from`, whose term is needed, was just purged. The next call
                // finds that term in the last purged log ID.
                None => return Ok(None),
            }
        };
        let part = LogPart {
            previous_term,
            entries,
        };
        Ok((!part.entries.is_empty()).then_some(part))
    }

    /// Tells the log up to which index it is archived. Later entries are kept while the disk has
    /// space.
    pub fn set_archived(&self, index: u64) {
        self.log.set_archived(index);
    }
}

impl LogPart {
    /// The term of the entry before the first one; 0 if there is none.
    pub fn previous_term(&self) -> u64 {
        self.previous_term
    }

    /// The index of the first entry.
    pub fn first(&self) -> u64 {
        self.entries.first().map_or(0, |entry| entry.log_id.index)
    }

    /// The position of the last entry.
    pub fn last(&self) -> LogPosition {
        let last = self.entries.last();
        last.map_or(LogPosition { term: 0, index: 0 }, |entry| {
            LogPosition::of(&entry.log_id)
        })
    }

    /// When the last command was proposed. `None`: there is no command among the entries.
    pub fn time(&self) -> Option<Millis> {
        self.entries.iter().rev().find_map(|entry| match &entry.payload {
            Payload::Normal(encoded) => command::decode(&encoded.0).ok().map(|command| command.wall),
            _ => None,
        })
    }

    /// The index of the first entry that corrects the log clock (the cluster's replicated time).
    /// `None` if no entry does.
    pub fn clock_setting(&self) -> Option<u64> {
        let sets_clock = |entry: &&LogEntry| match &entry.payload {
            Payload::Normal(encoded) => {
                command::decode(&encoded.0).is_ok_and(|command| matches!(command.body, Body::SetClock { .. }))
            }
            _ => false,
        };
        self.entries
            .iter()
            .find(sets_clock)
            .map(|entry| entry.log_id.index)
    }

    /// The size of the entries.
    pub fn bytes(&self) -> usize {
        self.entries.iter().map(stored_bytes).sum()
    }

    /// Leaves out the entries after `index`, which must not be before the first entry.
    pub fn end_at(&mut self, index: u64) {
        let kept = index.saturating_sub(self.first()).saturating_add(1);
        self.entries.truncate(usize::try_from(kept).unwrap_or(usize::MAX));
    }

    /// The entries in their stored form, for [`Replay`](crate::Replay).
    pub fn stored(&self) -> impl Iterator<Item = Bytes> {
        self.entries.iter().map(entry::encode)
    }
}

fn stored_bytes(entry: &LogEntry) -> usize {
    entry.encoded.as_ref().map_or(0, Bytes::len)
}

#[cfg(test)]
mod tests {
    use holdfast_storage::engine::Engine;
    use holdfast_storage_testing::faulty::FaultyDisk;
    use holdfast_types::ShardId;
    use openraft::entry::RaftEntry;
    use openraft::storage::{IOFlushed, RaftLogStorage};

    use super::*;
    use crate::fatal::FatalSink;
    use crate::log::writer::LogWriter;
    use crate::type_config::{EncodedCommand, log_id};

    /// The archiver assumes that it has reached the end of the log if it gets fewer bytes than
    /// requested.
    #[tokio::test]
    async fn a_part_has_the_size_that_was_asked_for_if_more_entries_follow() {
        let engine: Arc<dyn Engine> = Arc::new(FaultyDisk::new(1).open().unwrap());
        let writer = LogWriter::start(engine.clone(), FatalSink::new());
        let mut log = LogStore::open(engine, writer, ShardId(0), 1 << 20).unwrap();
        let large = EncodedCommand(Bytes::from(vec![0; BYTES_PER_YIELD]));
        let entry = |index| LogEntry::new(log_id(1, index), Payload::Normal(large.clone()));
        log.append((0..6).map(entry), IOFlushed::noop()).await.unwrap();
        let applied = AppliedState::empty();
        applied.advance_to(5);
        let reader = AppliedLog::new(log, applied);
        let asked = 2 * BYTES_PER_YIELD;
        for from in [0, 1, 2] {
            let part = reader.read(from, asked).await.unwrap().unwrap();
            assert_eq!((part.first(), part.last().index), (from, from + 1));
            assert!(part.bytes() >= asked, "{} bytes from {from} on", part.bytes());
        }
    }

    #[tokio::test]
    async fn only_applied_entries_are_read_and_a_purge_is_visible() {
        let engine: Arc<dyn Engine> = Arc::new(FaultyDisk::new(1).open().unwrap());
        let writer = LogWriter::start(engine.clone(), FatalSink::new());
        let mut log = LogStore::open(engine, writer, ShardId(0), 1 << 20).unwrap();
        let entry = |index| LogEntry::new(log_id(1 + index / 4, index), Payload::Blank);
        log.append((0..10).map(entry), IOFlushed::noop()).await.unwrap();
        let applied = AppliedState::empty();
        let reader = AppliedLog::new(log.clone(), applied.clone());
        assert!(reader.read(0, 1_000).await.unwrap().is_none());

        applied.advance_to(7);
        let shape = |part: &LogPart| (part.previous_term(), part.first(), part.last().index);
        assert_eq!(shape(&reader.read(0, 1_000).await.unwrap().unwrap()), (0, 0, 7));
        let mut part = reader.read(4, 1_000).await.unwrap().unwrap();
        assert_eq!(shape(&part), (1, 4, 7));
        assert_eq!((part.stored().count(), part.time()), (4, None));
        part.end_at(5);
        assert_eq!((part.last().term, part.last().index), (2, 5));
        for later in [8, 9, 20] {
            assert!(reader.read(later, 1_000).await.unwrap().is_none(), "{later}");
        }

        log.purge(log_id(2, 5)).await.unwrap();
        let part = reader.read(6, 1_000).await.unwrap().unwrap();
        assert_eq!(shape(&part), (2, 6, 7));
        let part = reader.read(2, 1_000).await.unwrap().unwrap();
        assert_eq!(shape(&part), (2, 6, 7), "the others are gone");
    }
}
