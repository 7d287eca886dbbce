//! Applies committed entries by the rules of `holdfast_machine`, in a sequence of atomic batches.
//!
//! A batch holds the rows of many commands, the machine's own [`State`], the last applied log id
//! and, if it changed, the membership. So a crash never leaves one without the others. A batch is
//! written only after the *log* writes of its entries ([`LogStore::wait_written`]). Both are in one
//! write-ahead log, so whatever part of it survives a crash, the state is never ahead of the log.
//! Replies are sent only after the batch is written.
//!
//! An entry that cannot be applied stops the node. Another replica may have applied it, so
//! continuing could make the replicas diverge.
//!
//! | module | what it does |
//! |---|---|
//! | `applied`, `hot_rows` | the state as readers see it, with recently read rows in memory |
//! | `catch_up` | shows that a read waits for this node, not for the leader |
//! | `recent_digests` | tells whether two members have the same state |
//! | `doubts`, `suspicion` | keep an unconfirmed or disputed state out of use |
//! | `rehearsal` | lets a voter compute a later digest without a leader, to resolve a dispute |

pub(crate) mod applied;
pub(crate) mod catch_up;
pub(crate) mod doubts;
pub(crate) mod hot_rows;
pub(crate) mod recent_digests;
pub(crate) mod rehearsal;
pub(crate) mod suspicion;

use std::io;
use std::sync::Arc;
use std::time::Instant;

use futures::{Stream, StreamExt};
use holdfast_machine::{Body, Command, Guard, Reply, State, Tables, layout};
use holdfast_markers::{crash_point, planted, reached};
use holdfast_metrics::handle;
use holdfast_storage::command;
use holdfast_storage::engine::{Batch, Engine, EngineError, View};
use holdfast_storage::overlay::{StagedWrites, WriteOnlyOverlay};
use holdfast_types::{Family, Millis, ShardId};
use openraft::OptionalSend;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};

use crate::apply::applied::{AppliedState, StoredState};
use crate::apply::recent_digests::RecentDigests;
use crate::disk::codec::{self, LegacyInstallMarker, SnapshotInstallMarker};
use crate::disk::keys;
use crate::fatal::FatalSink;
use crate::log::store::LogStore;
use crate::log::writer::wait_for_stall_end;
use crate::metric_definitions::{APPLY_SECONDS, RAFT_SNAPSHOTS_INSTALLED_TOTAL};
use crate::snapshot::staging::Stager;
use crate::snapshot::{ChunkedRowScan, SnapshotBuilder, SnapshotData, install};
use crate::trace;
use crate::type_config::{
    ApplyReply, LogEntry, LogId, Membership, Payload, Snapshot, SnapshotMeta, StoredMembership, TypeConfig,
};

/// Maximum number of entries and bytes in one batch.
const BATCH_ENTRIES_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The Raft instance. The alias is defined here because it depends on [`StateMachine`].
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// The decoded content of an entry.
enum EntryContent {
    Blank,
    Command(Command),
    Membership(Membership),
}

impl EntryContent {
    fn decode_entry(entry: LogEntry) -> io::Result<Self> {
        let index = entry.log_id.index;
        Ok(match entry.payload {
            Payload::Blank => EntryContent::Blank,
            Payload::Normal(encoded) => {
                let command = command::decode(&encoded.0).map_err(|error| apply_error(index, &error))?;
                EntryContent::Command(command)
            }
            Payload::Membership(membership) => EntryContent::Membership(membership),
        })
    }

    /// The entry's preconditions on rows, which are checked when it is applied.
    fn guards(&self) -> &[Guard] {
        match self {
            EntryContent::Command(Command {
                body: Body::Mutate(mutation),
                ..
            }) => &mutation.guards,
            _ => &[],
        }
    }

    /// Whether applying the entry may read rows. A command that the leader has already evaluated (a
    /// sequenced one) reads rows only if it carries the extra checks that test builds add.
    fn reads_rows(&self) -> bool {
        match self {
            EntryContent::Blank | EntryContent::Membership(_) => false,
            EntryContent::Command(command) => match &command.body {
                Body::Sequenced(sequenced) => !sequenced.evaluated.is_empty(),
                _ => true,
            },
        }
    }

    fn is_sequenced(&self) -> bool {
        matches!(
            self,
            EntryContent::Command(Command {
                body: Body::Sequenced(_),
                ..
            })
        )
    }
}

/// A decoded entry, and where to send the reply if this node has proposed it.
type DecodedEntry = (LogId, EntryContent, Option<ApplyResponder<TypeConfig>>);

/// The result of executing a batch of entries, apart from the rows that they write.
#[derive(Default)]
struct BatchResult {
    replies: Vec<(ApplyResponder<TypeConfig>, ApplyReply)>,
    /// The digest of the state after each entry, by log index.
    digests: Vec<(u64, [u8; 16])>,
    /// Whether a command was skipped because the leader had evaluated it on a different state. The
    /// usual cause is that the leader lost an earlier entry, but this replica may also have
    /// diverged.
    other_state: bool,
    /// The index of the last entry from another node that was skipped, because that node had
    /// evaluated it on a different state.
    skipped: Option<u64>,
    /// The index of the last command that another node prepared and that took effect here. A
    /// command takes effect only on the state it was prepared on, so the two nodes had the same
    /// state.
    shared: Option<u64>,
}

fn apply_error(index: u64, why: &dyn std::fmt::Display) -> io::Error {
    io::Error::other(format!("log entry {index} cannot be applied: {why}"))
}

/// The state machine for openraft, which calls it from one task.
pub(crate) struct StateMachine {
    engine: Arc<dyn Engine>,
    shard: ShardId,
    log: LogStore,
    fatal: FatalSink,
    shared: Arc<AppliedState>,
    stored: StoredState,
    /// The last log index at startup. This node may have proposed the entries up to that index
    /// itself, so applying them does not show that another member has the same state.
    tail: Option<u64>,
}

impl StateMachine {
    /// Reads the applied state. If a snapshot is partly installed, the installation must be
    /// completed before this call.
    pub(crate) fn open(
        engine: Arc<dyn Engine>,
        shard: ShardId,
        log: LogStore,
        hot_rows_bytes: usize,
        fatal: FatalSink,
    ) -> io::Result<(Self, Arc<AppliedState>)> {
        let stored = StoredState::load(&*engine.view(), shard)?;
        let shared = Arc::new(AppliedState::open(
            engine.clone(),
            shard,
            &stored,
            hot_rows_bytes,
        )?);
        Ok((
            StateMachine {
                tail: log.last_log_id().map(|id| id.index),
                engine,
                shard,
                log,
                fatal,
                shared: shared.clone(),
                stored,
            },
            shared,
        ))
    }

    /// The last entry that is part of the state.
    pub(crate) fn last_applied(&self) -> Option<LogId> {
        self.stored.last
    }

    /// The shard's metadata, such as log clock and digest, without rows.
    pub(crate) fn state(&self) -> &State {
        &self.stored.state
    }

    /// Executes entries without storing their rows, to learn the digest of the state after them.
    /// The state in memory is then ahead of the stored rows, so nothing can be applied afterwards.
    pub(crate) fn dry_run_digest(&mut self, entries: Vec<LogEntry>) -> io::Result<[u8; 16]> {
        let entries = entries.into_iter().map(|entry| (entry, None)).collect();
        self.execute_entries(entries, &mut Batch::default())?;
        Ok(self.stored.state.digest)
    }

    fn snapshot_meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.stored.last,
            last_membership: self.stored.membership.clone(),
        }
    }

    /// Applies a batch of entries and sends the replies to their proposers.
    async fn apply_batch(&mut self, entries: Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let Some(last) = entries.last().map(|(entry, _)| entry.log_id) else {
            return Ok(());
        };
        let started = Instant::now();
        let mut batch = Batch::default();
        let executed = self.execute_entries(entries, &mut batch)?;
        batch.put(
            Family::Meta,
            layout::state_key(self.shard),
            self.stored.state.encode(),
        );
        let applied = if planted!("double-apply-on-restart") {
            self.stored.last.unwrap_or(last)
        } else {
            last
        };
        let apart = planted!("applied-id-written-apart");
        if !apart {
            batch.put(
                Family::Meta,
                keys::last_applied_key(self.shard),
                codec::encode(&applied),
            );
        }
        self.log.wait_written(last.index).await?;
        wait_for_stall_end(&*self.engine).await;
        if let Some(reason) = self.fatal.reason() {
            reached!("apply.silent-after-failure");
            return Err(io::Error::other(reason));
        }
        // Mark the state as unconfirmed before publishing it, so that no reader trusts it.
        if let Some(index) = executed.skipped
            && !planted!("state-used-without-confirmation")
        {
            self.shared.doubts.mark_unconfirmed(index);
        }
        if let Some(index) = executed.shared {
            self.shared.doubts.confirm(index);
        }
        self.shared.update_row_cache(&batch);
        self.engine.write(batch).map_err(io::Error::other)?;
        if apart {
            let mut id = Batch::default();
            id.put(
                Family::Meta,
                keys::last_applied_key(self.shard),
                codec::encode(&applied),
            );
            self.shared.update_row_cache(&id);
            self.engine.write(id).map_err(io::Error::other)?;
        }
        self.shared.expire_shared_view();
        crash_point!("apply.written-not-answered").await;
        self.stored.last = Some(last);
        let mut digests = self.shared.digests.lock();
        for (index, digest) in executed.digests {
            digests.add(index, digest);
        }
        drop(digests);
        self.shared.publish_state(&self.stored.state, Some(last));
        for (responder, reply) in executed.replies {
            responder.send(reply);
        }
        if executed.other_state {
            self.shared.doubts.compare.notify_one();
        }
        handle!(histogram APPLY_SECONDS).record(started.elapsed().as_secs_f64());
        Ok(())
    }

    /// Executes entries on the applied state, and adds the rows that they write to `batch`. The
    /// replies may be sent once these are written.
    fn execute_entries(
        &mut self,
        entries: Vec<EntryResponder<TypeConfig>>,
        batch: &mut Batch,
    ) -> io::Result<BatchResult> {
        let entries = entries
            .into_iter()
            .map(|(entry, responder)| Ok((entry.log_id, EntryContent::decode_entry(entry)?, responder)))
            .collect::<io::Result<Vec<_>>>()?;
        if !entries.iter().any(|(_, content, _)| content.reads_rows()) {
            let mut rows = WriteOnlyOverlay::default();
            let executed = self.execute_on_tables(&mut rows, entries, batch)?;
            rows.drain(batch);
            return Ok(executed);
        }
        let view = self.engine.view();
        let mut staged = StagedWrites::new(&*view);
        let guards = entries.iter().flat_map(|(_, content, _)| content.guards());
        staged
            .fetch(guards.map(|guard| (guard.family, guard.key.clone())))
            .map_err(io::Error::other)?;
        let executed = self.execute_on_tables(&mut staged, entries, batch)?;
        staged.drain(batch);
        Ok(executed)
    }

    /// Executes decoded entries on `tables`. Raft's own metadata rows go into `batch`.
    fn execute_on_tables(
        &mut self,
        tables: &mut impl Tables<Error = EngineError>,
        entries: Vec<DecodedEntry>,
        batch: &mut Batch,
    ) -> io::Result<BatchResult> {
        let mut executed = BatchResult::default();
        let mut next = self.stored.last.map(|last| last.index + 1);
        for (log_id, content, responder) in entries {
            // Check that no entry is missing. A release build of openraft does not detect a gap,
            // and this replica would continue without the missing entries. A gap before the start
            // of the log is allowed, because only openraft's test suite applies such entries.
            if next.is_some_and(|next| next != log_id.index) && !self.log.begins_after(log_id.index) {
                let expected = next.unwrap_or_default();
                return Err(apply_error(log_id.index, &format!("entry {expected} comes next")));
            }
            next = Some(log_id.index + 1);
            let is_sequenced = content.is_sequenced();
            let reply = self.apply_entry(tables, batch, log_id, content)?;
            let has_effect = matches!(reply, ApplyReply::Command(Reply::Applied { .. }));
            executed.other_state |= is_sequenced && !has_effect;
            if is_sequenced && responder.is_none() {
                if !has_effect {
                    executed.skipped = Some(log_id.index);
                } else if Some(log_id.index) > self.tail {
                    executed.shared = Some(log_id.index);
                }
            }
            executed.digests.push((log_id.index, self.stored.state.digest));
            if let Some(responder) = responder {
                executed.replies.push((responder, reply));
            }
        }
        Ok(executed)
    }

    fn apply_entry(
        &mut self,
        tables: &mut impl Tables<Error = EngineError>,
        batch: &mut Batch,
        log_id: LogId,
        content: EntryContent,
    ) -> io::Result<ApplyReply> {
        let index = log_id.index;
        match content {
            // A new leader begins with a blank entry, and `quorum::probe_with_empty_entry` writes
            // one to see which members store it.
            EntryContent::Blank => {
                if planted!("request-record-forgotten-after-leader-change") {
                    tables.delete_range(Family::Request, bytes::Bytes::new(), keys::key_above_all());
                }
                if planted!("change-event-dropped-at-leader-change") {
                    let last = layout::change_key(self.shard, index.saturating_sub(1), 0);
                    tables.delete_range(Family::Change, last, layout::change_key(self.shard, index, 0));
                }
                Ok(ApplyReply::Nothing)
            }
            EntryContent::Command(mut command) => {
                if planted!("expiry-by-local-clock") {
                    inject_local_clock_bug(&mut command);
                }
                if tracing::enabled!(tracing::Level::DEBUG) {
                    for trace_id in trace::command_trace_ids(&command) {
                        tracing::debug!(index, trace_id, "an entry is applied");
                    }
                }
                let reply = holdfast_machine::apply(&mut self.stored.state, tables, index, &command)
                    .map_err(|error| apply_error(index, &error))?;
                Ok(ApplyReply::Command(reply))
            }
            EntryContent::Membership(membership) => {
                self.stored.membership = StoredMembership::new(Some(log_id), membership);
                let value = codec::encode(&self.stored.membership);
                batch.put(Family::Meta, keys::membership_key(self.shard), value);
                Ok(ApplyReply::Nothing)
            }
        }
    }

    /// Stages the rows of a snapshot, and returns the number of tables. Only openraft's test suite
    /// passes a snapshot without a network.
    async fn stage_snapshot_rows(&self, view: Box<dyn View>) -> Result<u64, EngineError> {
        let mut stager = Stager::resume(self.engine.clone(), "a view").await?;
        let mut walk = ChunkedRowScan::new(view, self.shard);
        while let Some((family, rows)) = walk.next_chunk()? {
            stager.add(family, rows).await?;
        }
        stager.finish().await
    }

    async fn install_staged_snapshot(&mut self, meta: &SnapshotMeta, tables: u64) -> io::Result<()> {
        // openraft may have truncated the log before this install. Wait until the truncation is
        // written. Otherwise a crash could keep the install and lose the truncation.
        self.log.wait_all_written().await?;
        let snapshot = LegacyInstallMarker {
            last_log_id: meta.last_log_id,
            membership: meta.last_membership.clone(),
        };
        let (mark, progress) = (
            SnapshotInstallMarker { snapshot, tables },
            &self.shared.incoming.progress,
        );
        let marked = install::write_install_marker(&*self.engine, self.shard, &mark, progress).await;
        marked.map_err(io::Error::other)?;
        install::finish_install(&self.engine, self.shard, progress).await?;
        self.stored = StoredState::load(&*self.engine.view(), self.shard)?;
        if self.stored.last != meta.last_log_id {
            return Err(io::Error::other(
                "the installed snapshot is not the one that was sent",
            ));
        }
        Ok(())
    }
}

/// A bug that the simulator injects on purpose: request IDs expire by the local clock instead of
/// the replicated one.
fn inject_local_clock_bug(command: &mut Command) {
    if let Body::ExpireRequests { before, .. } = &mut command.body {
        let window_ms = command.wall.0.saturating_sub(before.0);
        let since_epoch = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap_or_default();
        *before = Millis(since_epoch.as_millis() as u64).minus(window_ms);
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.stored.last, self.stored.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let result = async {
            let mut waiting = Vec::new();
            let mut bytes = 0;
            let mut ahead = std::collections::VecDeque::new();
            while let Some(item) = entries.next().await {
                let (mut entry, responder) = item?;
                if entry.is_stub {
                    entry = self.log.read_full_entry(entry.log_id, &mut ahead)?;
                }
                bytes += entry.encoded.as_ref().map_or(0, bytes::Bytes::len);
                waiting.push((entry, responder));
                if waiting.len() >= BATCH_ENTRIES_MAX || bytes >= BATCH_BYTES_MAX {
                    bytes = 0;
                    self.apply_batch(std::mem::take(&mut waiting)).await?;
                }
            }
            self.apply_batch(waiting).await
        }
        .await;
        result.inspect_err(|error: &io::Error| {
            reached!("apply.failed");
            self.fatal
                .report(format!("applying the Raft log failed: {error}"))
        })
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            engine: self.engine.clone(),
            view: Some(self.engine.view()),
            meta: self.snapshot_meta(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        // The rows of a snapshot from the network are already staged. `_turn` is the lock on the
        // staged tables. It keeps other snapshots from replacing the rows until they are installed.
        let (_turn, tables) = match snapshot {
            SnapshotData::Incoming { mut turn, tables } => {
                // The install discards the staged tables, so the transfer cannot be resumed.
                *turn = None;
                (Some(turn), tables)
            }
            SnapshotData::Outgoing(view) => (
                None,
                self.stage_snapshot_rows(view).await.map_err(io::Error::other)?,
            ),
        };
        self.shared.freeze_view();
        let result = self.install_staged_snapshot(meta, tables).await;
        match result {
            Ok(()) => {
                // Switch the view before publishing the index, because a reader that sees the new
                // index must not get the old view.
                self.shared.unfreeze_view();
                *self.shared.digests.lock() = RecentDigests::default();
                // A snapshot is ingested as table files, so it needs no flush.
                self.shared.note_flushed(self.stored.last);
                self.shared.publish_state(&self.stored.state, self.stored.last);
                reached!("snapshot.installed");
                metrics::counter!(RAFT_SNAPSHOTS_INSTALLED_TOTAL).increment(1);
                Ok(())
            }
            Err(error) => {
                reached!("snapshot.install-failed");
                self.fatal
                    .report(format!("installing a snapshot failed: {error}"));
                Err(error)
            }
        }
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<SnapshotData>>, io::Error> {
        // Return the current state as the snapshot. No older one is kept, because opening a view
        // costs little compared with sending it.
        if self.stored.last.is_none() {
            return Ok(None);
        }
        Ok(Some(Snapshot {
            meta: self.snapshot_meta(),
            snapshot: SnapshotData::Outgoing(self.engine.view()),
        }))
    }
}

// Needed because Clippy, which lets tests unwrap, recognizes a test module only by a plain
// `cfg(test)`.
#[allow(clippy::unwrap_used)]
#[cfg(all(test, not(madsim)))]
mod tests {
    use bytes::BytesMut;
    use holdfast_machine::{SequencedWrites, add_row, envelope};
    use holdfast_storage_testing::faulty::FaultyDisk;
    use openraft::entry::RaftEntry;
    use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};

    use super::*;
    use crate::log::writer::LogWriter;
    use crate::type_config::{EncodedCommand, log_id};

    fn machine() -> (LogStore, StateMachine, Arc<AppliedState>, FatalSink) {
        let disk = FaultyDisk::new(1);
        let engine: Arc<dyn Engine> = Arc::new(disk.open().unwrap());
        let (fatal, shard) = (FatalSink::new(), ShardId(0));
        let writer = LogWriter::start(engine.clone(), fatal.clone());
        let log = LogStore::open(engine.clone(), writer, shard, 0).unwrap();
        let (machine, applied) =
            StateMachine::open(engine, shard, log.clone(), 1 << 20, fatal.clone()).unwrap();
        (log, machine, applied, fatal)
    }

    #[tokio::test]
    async fn an_entry_behind_a_gap_stops_the_node() {
        let (mut log, mut machine, applied, fatal) = machine();
        let entries = |indexes: &[u64]| -> Vec<_> {
            let entry = |index| LogEntry::new(log_id(1, index), Payload::Blank);
            indexes.iter().map(|index| entry(*index)).collect()
        };
        log.append(entries(&[0, 1, 2, 3]), IOFlushed::noop())
            .await
            .unwrap();
        let stream = |entries: Vec<LogEntry>| {
            futures::stream::iter(entries.into_iter().map(|entry| Ok((entry, None))))
        };
        machine.apply(stream(entries(&[0, 1]))).await.unwrap();
        let refused = machine.apply(stream(entries(&[3]))).await.unwrap_err();
        assert!(refused.to_string().contains("entry 2 comes next"), "{refused}");
        assert_eq!(applied.next_index(), 2);
        assert!(fatal.has_failed());
    }

    #[tokio::test]
    async fn nothing_is_applied_after_a_failure() {
        let (mut log, mut machine, applied, fatal) = machine();
        let entry = LogEntry::new(log_id(1, 0), Payload::Blank);
        log.append([entry.clone()], IOFlushed::noop()).await.unwrap();
        log.wait_written(0).await.unwrap();

        fatal.report("something else failed");
        let refused = machine.apply(futures::stream::iter([Ok((entry, None))])).await;
        assert!(refused.is_err());
        assert_eq!(applied.next_index(), 0);
    }

    #[tokio::test]
    async fn entries_wait_for_their_turn_without_their_commands() {
        let (mut log, mut machine, applied, _) = machine();
        let command = |index| {
            let command = EncodedCommand(vec![index as u8; 400_000].into());
            LogEntry::new(log_id(1, index), Payload::Normal(command))
        };
        log.append((0..9).map(command), IOFlushed::noop()).await.unwrap();
        log.wait_written(8).await.unwrap();
        let stubs: Vec<_> = log.entries_stream(0..9).await.map(Result::unwrap).collect().await;
        assert_eq!(stubs.len(), 9);
        let mut ahead = Default::default();
        for stub in &stubs {
            assert!(stub.encoded.is_none());
            assert_eq!(stub.payload, Payload::Normal(EncodedCommand(Default::default())));
            let whole = log.read_full_entry(stub.log_id, &mut ahead).unwrap();
            assert_eq!(whole.payload, command(stub.log_id.index).payload);
            assert!(ahead.len() < 3, "a megabyte at a time");
        }

        let other = LogEntry::new(log_id(2, 0), command(0).payload).into_stub();
        let refused = machine.apply(futures::stream::iter([Ok((other, None))])).await;
        assert!(refused.unwrap_err().to_string().contains("the log lacks"));
        assert_eq!(applied.next_index(), 0);
    }

    /// Release builds write commands without `evaluated` changes. All other tests include them.
    #[tokio::test]
    async fn sequenced_commands_need_no_changes_to_check() {
        let (mut log, mut machine, applied, _) = machine();
        let mut state = applied.state();
        let mut entries = Vec::new();
        for (index, value) in [(0, "first"), (1, "second")] {
            let stamp = state.stamp.next(Millis(1));
            let mut rows = BytesMut::new();
            let value = envelope::encode(0, stamp, value.as_bytes());
            add_row(&mut rows, Family::Account, b"k", Some(&value));
            let sequenced = SequencedWrites {
                base: state.digest,
                stamp,
                rows: rows.freeze(),
                ..SequencedWrites::default()
            };
            state.stamp = stamp;
            state.digest = sequenced.digest();
            let command = Command {
                era: holdfast_types::Era::FIRST,
                epoch: state.epoch,
                wall: Millis(1),
                body: Body::Sequenced(sequenced),
            };
            let encoded = EncodedCommand(command::encode(&command));
            entries.push(LogEntry::new(log_id(1, index), Payload::Normal(encoded)));
        }
        log.append(entries.clone(), IOFlushed::noop()).await.unwrap();
        let entries = entries.into_iter().map(|entry| Ok((entry, None)));
        machine.apply(futures::stream::iter(entries)).await.unwrap();
        assert_eq!(applied.state(), state);
        let stored = applied.view().get(Family::Account, b"k").unwrap().unwrap();
        assert_eq!(envelope::decode(&stored).unwrap().body, "second");
    }

    #[tokio::test]
    async fn a_skipped_entry_and_a_start_put_the_state_in_doubt() {
        let (mut log, mut machine, applied, fatal) = machine();
        let mut apply = async |index, body| {
            let (epoch, wall) = (applied.state().epoch, Millis(1));
            let encoded = EncodedCommand(command::encode(&Command {
                era: holdfast_types::Era::FIRST,
                epoch,
                wall,
                body,
            }));
            let entry = LogEntry::new(log_id(1, index), Payload::Normal(encoded));
            log.append([entry.clone()], IOFlushed::noop()).await.unwrap();
            let entries = futures::stream::iter([Ok((entry, None))]);
            machine.apply(entries).await.unwrap();
            applied.is_trusted()
        };
        let on = |base| {
            Body::Sequenced(SequencedWrites {
                base,
                ..SequencedWrites::default()
            })
        };
        let level = holdfast_types::FEATURE_LEVEL;
        assert!(apply(0, Body::RaiseFeatureLevel { level }).await);
        assert!(!apply(1, on([9; 16])).await);
        assert!(!apply(2, Body::Tick).await, "every state accepts a tick");
        assert!(apply(3, on(applied.state().digest)).await);

        let (_, restarted) = StateMachine::open(applied.engine.clone(), ShardId(0), log, 0, fatal).unwrap();
        assert!(!restarted.is_trusted());
        restarted.doubts.confirm(3);
        assert!(restarted.is_trusted());
    }

    /// A reader arrives between the write of a batch and the publication of its index.
    #[tokio::test]
    async fn a_view_has_the_index_of_what_it_shows() {
        let disk = FaultyDisk::new(1);
        let engine: Arc<dyn Engine> = Arc::new(disk.open().unwrap());
        let (fatal, shard) = (FatalSink::new(), ShardId(0));
        let writer = LogWriter::start(engine.clone(), fatal.clone());
        let log = LogStore::open(engine.clone(), writer, shard, 0).unwrap();
        let (_machine, applied) = StateMachine::open(engine.clone(), shard, log, 1 << 20, fatal).unwrap();
        assert_eq!(applied.view_at().unwrap().1, 0);
        for index in [7, 8] {
            let mut batch = Batch::default();
            let id = codec::encode(&log_id(1, index));
            batch.put(Family::Meta, keys::last_applied_key(shard), id);
            applied.update_row_cache(&batch);
            engine.write(batch).unwrap();
            applied.expire_shared_view();
            assert_eq!(applied.next_index(), 0, "nothing is published yet");
            assert_eq!(applied.view_at().unwrap().1, index);
        }
    }
}
