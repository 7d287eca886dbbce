//! The log and the vote of one group, for openraft.
//!
//! Writes go through the node's [log writer](crate::log::writer). The end of the log is kept in
//! memory, encoded and decoded, so replication and apply do not read from the engine while they
//! keep up. An entry stays in memory at least until it is written, so it can be read as soon as
//! `append` returns. Older entries are read from a view of the engine. The view is taken while the
//! log is locked, so it contains every entry that is no longer in memory.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use futures::Stream;
use holdfast_markers::{crash_point, planted, reached};
use holdfast_storage::engine::{Direction, Engine, Op};
use holdfast_types::{Family, ShardId};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{OptionalSend, storage::LeaderBoundedStreamError};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::disk::entry::{self, EntryError};
use crate::disk::{codec, keys};
use crate::log::change_count::ChangeCountsByIndex;
use crate::log::writer::{LogWriter, WriteCompletion};
use crate::runtime::yield_to_others;
use crate::type_config::{LogEntry, LogId, Payload, TypeConfig, Vote};

/// One log read for replication or for the state machine stops once it has this many bytes. Its
/// last entry may exceed the limit.
const LOG_READ_BYTES_MAX: usize = 1 << 20;
/// Maximum number of entries that the state machine reads ahead.
const READ_AHEAD_ENTRIES_MAX: u64 = 256;
/// The average size of a change is computed only from at least this many changes or bytes.
const AVERAGE_SAMPLE_CHANGES_MIN: u64 = 1_000;
const AVERAGE_SAMPLE_BYTES_MIN: usize = 8 << 20;

/// The log of one shard. Clones share it.
#[derive(Clone)]
pub(crate) struct LogStore {
    inner: Arc<Inner>,
}

struct Inner {
    engine: Arc<dyn Engine>,
    writer: LogWriter,
    shard: ShardId,
    tail_bytes_max: usize,
    log: Mutex<InMemoryLog>,
}

/// The log's state in memory. It already includes the writes that still wait in the log writer's
/// queue.
#[derive(Default)]
struct InMemoryLog {
    vote: Option<Vote>,
    /// The term of the last vote that was reported to Raft as durable. Raft holds back every reply
    /// that depends on a newer vote.
    promised_term: u64,
    purged: Option<LogId>,
    last: Option<LogId>,
    /// The highest index that has been in the log since it was opened, including entries that a
    /// leader has since truncated. If a peer knows of a higher index that this node had, the data
    /// directory was restored from an older copy.
    highest_index: Option<u64>,
    /// The number of memberships that were appended since the log was opened.
    memberships: u64,
    /// The index of the oldest entry, or of the next one if the log is empty.
    first: u64,
    /// The newest entries, without a gap, up to `last`.
    tail: VecDeque<CachedEntry>,
    tail_bytes: usize,
    /// The log archive still needs the entries after this index. `None`: there is no archive.
    archived: Option<u64>,
}

struct CachedEntry {
    entry: LogEntry,
    bytes: usize,
    /// The number of the request that writes the entry. Once the log writer has written that
    /// request, the entry may be removed from memory.
    ticket: u64,
}

impl LogStore {
    /// Reads the state of the log.
    pub(crate) fn open(
        engine: Arc<dyn Engine>,
        writer: LogWriter,
        shard: ShardId,
        tail_bytes_max: usize,
    ) -> io::Result<Self> {
        let log = {
            let view = engine.view();
            let read = |key: bytes::Bytes| view.get(Family::RaftMeta, &key).map_err(io::Error::other);
            let vote = read(keys::vote_key(shard))?
                .map(|bytes| codec::decode::<Vote>(&bytes))
                .transpose()
                .map_err(io::Error::other)?;
            let purged = read(keys::last_purged_key(shard))?
                .map(|bytes| codec::decode::<LogId>(&bytes))
                .transpose()
                .map_err(io::Error::other)?;
            let (from, to) = (
                keys::log_entry_key(shard, 0),
                keys::log_entry_key(shard, u64::MAX),
            );
            let end = |direction| {
                view.scan(
                    Family::RaftLog,
                    Bound::Included(&from[..]),
                    Bound::Included(&to[..]),
                    direction,
                )
                .next()
                .transpose()
                .map_err(io::Error::other)
            };
            let oldest = end(Direction::Forward)?;
            let newest = end(Direction::Backward)?
                .map(|(_, value)| decode(&*engine, &value))
                .transpose()?;
            let first = match &purged {
                Some(purged) => purged.index + 1,
                None => oldest
                    .and_then(|(key, _)| keys::parse_log_index(&key))
                    .unwrap_or(0),
            };
            // After a snapshot install, the log may be purged past its last entry. Then it is
            // empty, and the last purged log ID is the last log ID.
            let last = higher_log_id(newest.map(|entry| entry.log_id), purged);
            InMemoryLog {
                vote,
                promised_term: vote.map_or(0, |vote| vote.leader_id.term),
                purged,
                last,
                highest_index: last.map(|id| id.index),
                first,
                ..InMemoryLog::default()
            }
        };
        Ok(LogStore {
            inner: Arc::new(Inner {
                engine,
                writer,
                shard,
                tail_bytes_max,
                log: Mutex::new(log),
            }),
        })
    }

    /// Waits until the entry at `index` is in the engine, synced or not. The state that includes
    /// the entry may be written only after that. Both go to the same write-ahead log, so whatever
    /// part of it survives a crash, the state is never ahead of the log.
    pub(crate) async fn wait_written(&self, index: u64) -> io::Result<()> {
        let ticket = {
            let log = self.lock();
            log.tail
                .front()
                .map(|front| front.entry.log_id.index)
                .and_then(|first| {
                    let at = index.checked_sub(first)?;
                    log.tail
                        .get(usize::try_from(at).ok()?)
                        .map(|cached| cached.ticket)
                })
        };
        match ticket {
            Some(ticket) => {
                if ticket > self.inner.writer.last_written_ticket() {
                    reached!("apply.waited-for-log");
                }
                self.inner.writer.wait_written(ticket).await
            }
            // The entry is no longer cached in memory, so it has already been written.
            None => Ok(()),
        }
    }

    /// Waits until all queued log writes have reached the engine, synced or not.
    pub(crate) async fn wait_all_written(&self) -> io::Result<()> {
        self.inner
            .writer
            .wait_written(self.inner.writer.last_enqueued_ticket())
            .await
    }

    /// The average size of the newest changes, bytes. `None` if there are too few in memory.
    pub(crate) fn average_change_bytes(&self, changes: &ChangeCountsByIndex) -> Option<u64> {
        let log = self.lock();
        let (first, last) = (log.tail.front()?, log.tail.back()?);
        let before = first.entry.log_id.index.saturating_sub(1);
        let number = changes.changes_up_to(last.entry.log_id.index) - changes.changes_up_to(before);
        let enough = number >= AVERAGE_SAMPLE_CHANGES_MIN || log.tail_bytes >= AVERAGE_SAMPLE_BYTES_MIN;
        enough.then(|| log.tail_bytes as u64 / number.max(1))
    }

    /// The newest log id.
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.lock().last
    }

    /// Whether the log has no entry, and none has been purged.
    pub(crate) fn is_empty(&self) -> bool {
        self.lock().last.is_none()
    }

    /// Whether the log is empty, or all entries up to and including `index` were purged.
    pub(crate) fn begins_after(&self, index: u64) -> bool {
        let log = self.lock();
        log.last.is_none() || index < log.first
    }

    /// Whether the log has an entry of an elected leader. The initial membership does not count,
    /// because each initial member writes it for itself.
    pub(crate) fn has_joined_cluster(&self) -> bool {
        self.lock().last.is_some_and(|last| last.leader_id.term > 0)
    }

    /// The term of the last vote that was reported as durable.
    pub(crate) fn durable_vote_term(&self) -> u64 {
        self.lock().promised_term
    }

    /// The highest index that has been in the log since it was opened, even if it was truncated.
    pub(crate) fn highest_index(&self) -> Option<u64> {
        self.lock().highest_index
    }

    /// The term of the newest vote, durable or not.
    pub(crate) fn voted_term(&self) -> u64 {
        self.lock().vote.map_or(0, |vote| vote.leader_id.term)
    }

    /// The number of membership entries appended since the log was opened. It rises before any
    /// other member can read the new membership from this log.
    pub(crate) fn membership_entry_count(&self) -> u64 {
        self.lock().memberships
    }

    /// The last entry that was purged.
    pub(crate) fn last_purged(&self) -> Option<LogId> {
        self.lock().purged
    }

    /// Records how far the log is archived. Later entries are purged only if the disk fills up.
    pub(crate) fn set_archived(&self, index: u64) {
        self.lock().archived = Some(index);
    }

    /// How far the log is archived. `None`: there is no archive.
    pub(crate) fn archived_index(&self) -> Option<u64> {
        self.lock().archived
    }

    /// Reads the full entry for a stub, which is an entry without its command. `ahead` buffers the
    /// following entries, which may be uncommitted, so it must not be reused for entries that are
    /// committed later.
    pub(crate) fn read_full_entry(
        &self,
        stub: LogId,
        ahead: &mut VecDeque<LogEntry>,
    ) -> io::Result<LogEntry> {
        while ahead
            .pop_front_if(|next| next.log_id.index < stub.index)
            .is_some()
        {}
        if ahead.is_empty() {
            *ahead = self
                .read(
                    stub.index,
                    stub.index + READ_AHEAD_ENTRIES_MAX,
                    LOG_READ_BYTES_MAX,
                )?
                .into();
        }
        let entry = ahead.pop_front().filter(|entry| entry.log_id == stub);
        entry.ok_or_else(|| io::Error::other(format!("the log lacks the committed entry {stub}")))
    }

    /// The newest vote, even if it is not stored yet.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.lock().vote
    }

    fn lock(&self) -> MutexGuard<'_, InMemoryLog> {
        self.inner.log.lock()
    }

    /// Entries with `start <= index < end`, as far as the log has them. Returns about `bytes_max`
    /// bytes at most, but at least one entry.
    pub(crate) fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<LogEntry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut from_tail = Vec::new();
        let (start, stored_end, view) = {
            let log = self.lock();
            let start = start.max(log.first);
            let end = end.min(log.last.map_or(0, |id| id.index + 1));
            if start >= end {
                return Ok(entries);
            }
            let tail_start = log
                .tail
                .front()
                .map_or(u64::MAX, |front| front.entry.log_id.index);
            let stored_end = end.min(tail_start);
            if end > tail_start {
                let mut tail_bytes = 0;
                let skip = usize::try_from(start.saturating_sub(tail_start)).unwrap_or(usize::MAX);
                let take = usize::try_from(end - start.max(tail_start)).unwrap_or(usize::MAX);
                for cached in log.tail.iter().skip(skip).take(take) {
                    if tail_bytes >= bytes_max && !from_tail.is_empty() {
                        break;
                    }
                    tail_bytes += cached.bytes;
                    from_tail.push(cached.entry.clone());
                }
            }
            let view = (start < stored_end).then(|| self.inner.engine.view());
            (start, stored_end, view)
        };
        if let Some(view) = view {
            reached!("log.read-from-disk");
            let (from, to) = (
                keys::log_entry_key(self.inner.shard, start),
                keys::log_entry_key(self.inner.shard, stored_end),
            );
            let rows = view.scan(
                Family::RaftLog,
                Bound::Included(&from[..]),
                Bound::Excluded(&to[..]),
                Direction::Forward,
            );
            let mut expected = start;
            for row in rows {
                let (key, value) = row.map_err(io::Error::other)?;
                let entry = decode(&*self.inner.engine, &value)?;
                if keys::parse_log_index(&key) != Some(expected) || entry.log_id.index != expected {
                    return Err(missing_entry_error(expected, entry.log_id.index));
                }
                expected += 1;
                bytes += value.len();
                entries.push(entry);
                if bytes >= bytes_max {
                    return Ok(entries);
                }
            }
            if expected != stored_end {
                return Err(missing_entry_error(expected, stored_end));
            }
        }
        for entry in from_tail {
            if bytes >= bytes_max && !entries.is_empty() {
                break;
            }
            bytes += entry.encoded.as_ref().map_or(0, bytes::Bytes::len);
            entries.push(entry);
        }
        Ok(entries)
    }
}

/// Decodes a stored entry. A wrong checksum means that the disk is damaged, so the directory must
/// not be used again. Other errors, such as an unknown kind, are probably bugs. They stop this
/// process, but the node may start again.
fn decode(engine: &dyn Engine, stored: &bytes::Bytes) -> io::Result<LogEntry> {
    entry::decode(stored).map_err(|error| match error {
        EntryError::Checksum { .. } => io::Error::other(engine.condemn(error.to_string())),
        _ => io::Error::other(error),
    })
}

fn missing_entry_error(expected: u64, found: u64) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the Raft log is damaged: entry {expected} is missing, found {found}"),
    )
}

/// The log id with the higher index, or the second if the indexes are equal. Log ids themselves
/// compare by term first. That would be wrong here: the last entry may be uncommitted, and have a
/// later term but a lower index than the purged one.
fn higher_log_id(one: Option<LogId>, other: Option<LogId>) -> Option<LogId> {
    let index = |id: Option<LogId>| id.map(|id| id.index);
    if index(one) > index(other) { one } else { other }
}

fn index_bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl InMemoryLog {
    /// Removes written entries from memory until at most `bytes_max` bytes remain.
    fn evict(&mut self, written: u64, bytes_max: usize) {
        while self.tail_bytes > bytes_max {
            match self.tail.front() {
                Some(front) if front.ticket <= written => {
                    self.tail_bytes -= front.bytes;
                    self.tail.pop_front();
                }
                _ => break,
            }
        }
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<LogEntry>, io::Error> {
        let (start, end) = index_bounds(&range);
        self.read(start, end, usize::MAX)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.lock().vote)
    }

    /// openraft sends the returned entries as if the first one had the index `start`. If the entry
    /// at `start` has been purged, this returns none, so that openraft sends a heartbeat instead of
    /// a log with a gap.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<LogEntry>, io::Error> {
        let entries = self.read(start, end, LOG_READ_BYTES_MAX)?;
        if entries.first().is_none_or(|first| first.log_id.index == start) {
            return Ok(entries);
        }
        reached!("log.purged-before-it-was-sent");
        Ok(Vec::new())
    }

    /// openraft reads the entries to apply through this stream. To save memory, the entries are
    /// returned [without their commands](LogEntry::into_stub).
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<LogEntry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = index_bounds(&range);
        let store = self.clone();
        let state = (store, start, VecDeque::new());
        futures::stream::try_unfold(state, move |(store, next, mut ready)| async move {
            if ready.is_empty() && next < end {
                if next > start {
                    // Yield, because openraft reads a long range in one go and heartbeats need this
                    // thread.
                    yield_to_others().await;
                }
                let read = store.read(next, end.min(next + READ_AHEAD_ENTRIES_MAX), LOG_READ_BYTES_MAX)?;
                ready.extend(read.into_iter().map(LogEntry::into_stub));
            }
            Ok(ready.pop_front().map(|entry: LogEntry| {
                let next = entry.log_id.index + 1;
                (entry, (store, next, ready))
            }))
        })
    }

    async fn leader_bounded_stream<RB>(
        &mut self,
        leader: openraft::type_config::alias::LeaderIdOf<TypeConfig>,
        range: RB,
    ) -> impl Stream<Item = Result<LogEntry, LeaderBoundedStreamError<TypeConfig>>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let changed = |vote: Option<Vote>| {
            LeaderBoundedStreamError::LeaderChanged(openraft::errors::LeaderChanged::new(leader, vote))
        };
        let (start, end) = index_bounds(&range);
        // A new leader's vote is recorded before any entry is truncated for that leader. So if the
        // vote is the same after the read, the entries were from the log of `leader`.
        let before = self.lock().vote;
        let result = match before {
            Some(vote) if vote.leader_id == leader && vote.committed => self
                .read(start, end, usize::MAX)
                .map_err(LeaderBoundedStreamError::IoError),
            vote => Err(changed(vote)),
        };
        let after = self.lock().vote;
        let items: Vec<_> = match result {
            Ok(_) if after != before => vec![Err(changed(after))],
            Ok(entries) => entries.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        };
        futures::stream::iter(items)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let log = self.lock();
        Ok(LogState {
            last_purged_log_id: log.purged,
            last_log_id: log.last,
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let inner = &self.inner;
        let value = codec::encode(vote);
        let room = inner.writer.reserve(value.len()).await?;
        let (sender, receiver) = oneshot::channel();
        {
            let mut log = self.lock();
            let op = Op::Put(Family::RaftMeta, keys::vote_key(inner.shard), value);
            if planted!("vote-not-synced") {
                inner
                    .writer
                    .enqueue(room, vec![op], 0, WriteCompletion::NotAwaited)?;
                log.vote = Some(*vote);
                log.promised_term = vote.leader_id.term;
                return Ok(());
            }
            inner
                .writer
                .enqueue(room, vec![op], 0, WriteCompletion::Reply(sender))?;
            log.vote = Some(*vote);
        }
        crash_point!("vote.queued-not-synced").await;
        let durable = receiver
            .await
            .map_err(|_| io::Error::other("the log writer stopped before the vote was durable"))?;
        if durable.is_ok() {
            self.lock().promised_term = vote.leader_id.term;
            crash_point!("vote.synced-not-sent").await;
        }
        durable
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let inner = &self.inner;
        let mut ops = Vec::new();
        let mut cached = VecDeque::new();
        let mut total = 0;
        for mut entry in entries {
            let encoded = entry::encode_in_place(&mut entry);
            let bytes = encoded.len();
            total += bytes;
            ops.push(Op::Put(
                Family::RaftLog,
                keys::log_entry_key(inner.shard, entry.log_id.index),
                encoded,
            ));
            cached.push_back(CachedEntry {
                entry,
                bytes,
                ticket: 0,
            });
        }
        let room = inner.writer.reserve(total).await?;
        let mut log = self.lock();
        // An empty log may begin at any index.
        let first = cached.front().map_or(log.first, |new| new.entry.log_id.index);
        let next = log.last.map_or(first, |id| id.index + 1);
        for (expected, new) in (next..).zip(&cached) {
            if new.entry.log_id.index != expected {
                return Err(missing_entry_error(expected, new.entry.log_id.index));
            }
        }
        let ticket = inner
            .writer
            .enqueue(room, ops, cached.len(), WriteCompletion::Flushed(callback))?;
        if log.last.is_none() {
            log.first = first;
        }
        for mut new in cached {
            new.ticket = ticket;
            log.memberships += u64::from(matches!(new.entry.payload, Payload::Membership(_)));
            log.last = Some(new.entry.log_id);
            log.tail_bytes += new.bytes;
            log.tail.push_back(new);
        }
        log.highest_index = log.highest_index.max(log.last.map(|id| id.index));
        log.evict(inner.writer.last_written_ticket(), inner.tail_bytes_max);
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let inner = &self.inner;
        let room = inner.writer.reserve(1).await?;
        {
            let mut log = self.lock();
            let keep = higher_log_id(last_log_id, log.purged);
            let (Some(last), first_gone) = (log.last, keep.map_or(0, |id| id.index + 1)) else {
                return Ok(());
            };
            if last.index < first_gone {
                return Ok(());
            }
            reached!("log.truncated");
            let op = Op::DeleteRange(
                Family::RaftLog,
                keys::log_entry_key(inner.shard, first_gone),
                keys::log_entry_key(inner.shard, last.index + 1),
            );
            inner
                .writer
                .enqueue(room, vec![op], 0, WriteCompletion::NotAwaited)?;
            while log
                .tail
                .back()
                .is_some_and(|back| back.entry.log_id.index >= first_gone)
            {
                let bytes = log.tail.pop_back().map_or(0, |gone| gone.bytes);
                log.tail_bytes -= bytes;
            }
            log.last = keep;
        }
        crash_point!("log.truncation-queued").await;
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let inner = &self.inner;
        let value = if planted!("purge-mark-ahead") {
            codec::encode(&self.last_log_id().unwrap_or(log_id))
        } else {
            codec::encode(&log_id)
        };
        let room = inner.writer.reserve(value.len()).await?;
        let mut log = self.lock();
        if log.purged.is_some_and(|purged| purged.index >= log_id.index) {
            return Ok(());
        }
        if log.last.is_none_or(|last| last.index < log_id.index) {
            reached!("log.purged-past-its-end");
        }
        let first = log.purged.map_or(0, |id| id.index + 1);
        let ops = vec![
            Op::Put(Family::RaftMeta, keys::last_purged_key(inner.shard), value),
            Op::DeleteRange(
                Family::RaftLog,
                keys::log_entry_key(inner.shard, first),
                keys::log_entry_key(inner.shard, log_id.index + 1),
            ),
        ];
        inner.writer.enqueue(room, ops, 0, WriteCompletion::NotAwaited)?;
        while log
            .tail
            .front()
            .is_some_and(|front| front.entry.log_id.index <= log_id.index)
        {
            let bytes = log.tail.pop_front().map_or(0, |gone| gone.bytes);
            log.tail_bytes -= bytes;
        }
        log.purged = Some(log_id);
        log.first = log_id.index + 1;
        log.last = higher_log_id(log.last, Some(log_id));
        log.highest_index = log.highest_index.max(Some(log_id.index));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_storage::engine::{Batch, EngineError};
    use holdfast_storage_testing::faulty::FaultyDisk;
    use openraft::entry::RaftEntry;
    use openraft_rt::Oneshot;

    use super::*;
    use crate::fatal::FatalSink;
    use crate::runtime::Channels;
    use crate::type_config::{EncodedCommand, Payload, log_id};

    fn open(disk: &FaultyDisk, tail_bytes_max: usize) -> (LogStore, FatalSink) {
        let engine: Arc<dyn Engine> = Arc::new(disk.open().unwrap());
        let fatal = FatalSink::new();
        let writer = LogWriter::start_with_sync_limit(engine.clone(), fatal.clone(), 1_000);
        (
            LogStore::open(engine, writer, ShardId(0), tail_bytes_max).unwrap(),
            fatal,
        )
    }

    fn entries(term: u64, indexes: std::ops::Range<u64>) -> Vec<LogEntry> {
        let command = |index| EncodedCommand(bytes::Bytes::from(vec![term as u8; 10 + index as usize % 50]));
        indexes
            .map(|index| LogEntry::new(log_id(term, index), Payload::Normal(command(index))))
            .collect()
    }

    type FlushReceiver = <Channels as Oneshot>::Receiver<io::Result<()>>;

    async fn append(log: &mut LogStore, entries: Vec<LogEntry>) -> FlushReceiver {
        let (sender, receiver) = Channels::channel();
        log.append(entries, IOFlushed::signal(sender)).await.unwrap();
        receiver
    }

    fn ids(entries: &[LogEntry]) -> Vec<(u64, u64)> {
        entries
            .iter()
            .map(|entry| (entry.log_id.leader_id.term, entry.log_id.index))
            .collect()
    }

    #[tokio::test]
    async fn what_was_reported_survives_every_crash() {
        for seed in 0..40 {
            let disk = FaultyDisk::new(seed);
            disk.configure(|faults| faults.sync_delay = Duration::from_micros(200));
            let (mut log, _) = open(&disk, 300);
            let mut reports = Vec::new();
            for n in 0..seed {
                reports.push(append(&mut log, entries(1, n * 3..n * 3 + 3)).await);
                if n % 4 == 0 {
                    tokio::time::sleep(Duration::from_micros(100)).await;
                }
            }
            let mut vote = None;
            if seed % 3 == 0 {
                log.save_vote(&Vote::new(2, seed)).await.unwrap();
                vote = Some(Vote::new(2, seed));
            }
            let reported = reports
                .iter_mut()
                .map(|report| report.try_recv().is_ok())
                .collect::<Vec<_>>();
            let count = reported.iter().take_while(|done| **done).count() as u64;
            assert!(
                reported[count as usize..].iter().all(|done| !done),
                "reports come in order"
            );
            disk.crash();

            let (mut log, _) = open(&disk, 300);
            let kept = log.try_get_log_entries(..).await.unwrap();
            assert!(
                kept.len() as u64 >= count * 3,
                "seed {seed}: {} of {} kept",
                kept.len(),
                count * 3
            );
            assert_eq!(ids(&kept), ids(&entries(1, 0..kept.len() as u64)));
            assert!(log.read_vote().await.unwrap() >= vote, "seed {seed}");
        }
    }

    #[tokio::test]
    async fn entries_can_be_read_while_the_disk_hangs_and_never_once_truncated() {
        let disk = FaultyDisk::new(1);
        let (mut log, _) = open(&disk, 0);
        append(&mut log, entries(1, 0..10)).await.await.unwrap().unwrap();
        disk.configure(|faults| faults.sync_stalled = true);
        let first = append(&mut log, entries(1, 10..20)).await;
        // Waits until the writer is busy with a sync, so that the next requests must queue.
        tokio::time::sleep(Duration::from_millis(20)).await;
        log.truncate_after(Some(log_id(1, 4))).await.unwrap();
        let second = append(&mut log, entries(2, 5..8)).await;

        let all = log.try_get_log_entries(..).await.unwrap();
        let expected: Vec<_> = (0..5).map(|n| (1, n)).chain((5..8).map(|n| (2, n))).collect();
        assert_eq!(ids(&all), expected);
        assert_eq!(ids(&log.try_get_log_entries(6..7).await.unwrap()), [(2, 6)]);
        // State that includes the new entry 5 must wait for it, although the truncated entry 5 was
        // written long ago.
        let early = tokio::time::timeout(Duration::from_millis(50), log.wait_written(5)).await;
        assert!(early.is_err());

        disk.configure(|faults| faults.sync_stalled = false);
        first.await.unwrap().unwrap();
        second.await.unwrap().unwrap();
        log.wait_written(5).await.unwrap();
        log.purge(log_id(1, 2)).await.unwrap();
        log.wait_all_written().await.unwrap();
        // Entries after a gap are not sent as if they followed directly.
        assert_eq!(ids(&log.limited_get_log_entries(2, 6).await.unwrap()), []);
        assert_eq!(
            ids(&log.limited_get_log_entries(3, 5).await.unwrap()),
            expected[3..5]
        );

        let (mut log, _) = open(&disk, 0);
        assert_eq!(ids(&log.try_get_log_entries(..).await.unwrap()), expected[3..]);
        let state = log.get_log_state().await.unwrap();
        assert_eq!(
            (state.last_purged_log_id, state.last_log_id),
            (Some(log_id(1, 2)), Some(log_id(2, 7)))
        );
    }

    #[tokio::test]
    async fn an_entry_that_is_not_what_was_written_is_remembered_as_damage() {
        let disk = FaultyDisk::new(1);
        let (mut log, _) = open(&disk, 0);
        append(&mut log, entries(1, 0..4)).await.await.unwrap().unwrap();
        let key = keys::log_entry_key(ShardId(0), 2);
        let (mut log, _) = open(&disk, 0);
        let engine = &log.inner.engine;
        let mut wrong = engine
            .view()
            .get(Family::RaftLog, &key)
            .unwrap()
            .unwrap()
            .to_vec();
        *wrong.last_mut().unwrap() ^= 1;
        let mut batch = Batch::default();
        batch.put(Family::RaftLog, key, wrong);
        engine.write(batch).unwrap();

        assert!(log.try_get_log_entries(0..2).await.is_ok());
        let error = log.try_get_log_entries(0..4).await.unwrap_err();
        assert!(error.to_string().contains("checksum"), "{error}");
        assert!(
            log.try_get_log_entries(0..2).await.is_err(),
            "the engine has stopped"
        );
        assert!(matches!(disk.open(), Err(EngineError::Damaged { .. })));
    }

    #[tokio::test]
    async fn a_vote_is_promised_once_it_is_synced() {
        let disk = FaultyDisk::new(1);
        let (mut log, _) = open(&disk, 0);
        log.save_vote(&Vote::new(2, 1)).await.unwrap();
        assert_eq!(log.durable_vote_term(), 2);
        disk.configure(|faults| faults.sync_stalled = true);
        let saving = tokio::time::timeout(Duration::from_millis(50), log.save_vote(&Vote::new(3, 1))).await;
        assert!(saving.is_err(), "it waits for the disk");
        assert_eq!(log.durable_vote_term(), 2);
        disk.crash();

        // The unsynced vote may or may not have survived the crash.
        let (log, _) = open(&disk, 0);
        assert!([2, 3].contains(&log.durable_vote_term()));
    }

    #[tokio::test]
    async fn nothing_is_reported_after_a_failure_elsewhere() {
        let disk = FaultyDisk::new(1);
        let (mut log, fatal) = open(&disk, 0);
        disk.configure(|faults| faults.sync_stalled = true);
        let report = append(&mut log, entries(1, 0..3)).await;
        // Waits until the sync has begun.
        tokio::time::sleep(Duration::from_millis(20)).await;
        fatal.report("another part of the node failed");
        disk.configure(|faults| faults.sync_stalled = false);
        assert!(report.await.unwrap().is_err());
    }

    #[tokio::test]
    async fn nothing_is_reported_after_a_failed_sync() {
        let disk = FaultyDisk::new(1);
        let (mut log, fatal) = open(&disk, 0);
        disk.configure(|faults| faults.fail_next_sync = true);
        let report = append(&mut log, entries(1, 0..3)).await;
        assert!(report.await.unwrap().is_err());
        assert!(fatal.wait().await.contains("Raft log"));
        assert!(append(&mut log, entries(1, 3..4)).await.await.unwrap().is_err());
        assert!(log.save_vote(&Vote::new(1, 1)).await.is_err());
        assert!(log.wait_written(3).await.is_err());
    }

    #[tokio::test]
    async fn a_purge_goes_past_entries_of_a_later_term() {
        let disk = FaultyDisk::new(1);
        let (mut log, _) = open(&disk, 0);
        append(&mut log, entries(3, 0..6)).await.await.unwrap().unwrap();
        log.purge(log_id(2, 9)).await.unwrap();
        assert_eq!(log.last_log_id(), Some(log_id(2, 9)));
        append(&mut log, entries(5, 10..12)).await.await.unwrap().unwrap();
        log.truncate_after(Some(log_id(5, 10))).await.unwrap();
        log.truncate_after(Some(log_id(3, 5))).await.unwrap();
        assert_eq!(log.last_log_id(), Some(log_id(2, 9)), "what is purged stays");
        log.wait_all_written().await.unwrap();

        let (log, _) = open(&disk, 0);
        assert_eq!(log.last_log_id(), Some(log_id(2, 9)));
    }

    #[tokio::test]
    async fn a_missing_entry_is_damage() {
        let disk = FaultyDisk::new(1);
        let (mut log, _) = open(&disk, 0);
        append(&mut log, entries(1, 0..10)).await.await.unwrap().unwrap();
        log.purge(log_id(1, 1)).await.unwrap();
        log.wait_all_written().await.unwrap();
        drop(log);
        let engine = disk.open().unwrap();
        let mut batch = holdfast_storage::engine::Batch::default();
        batch.delete(Family::RaftLog, keys::log_entry_key(ShardId(0), 5));
        engine.write(batch).unwrap();
        drop(engine);
        let (mut log, _) = open(&disk, 0);
        assert!(log.try_get_log_entries(..).await.is_err());
        assert_eq!(log.try_get_log_entries(6..).await.unwrap().len(), 4);
    }
}
