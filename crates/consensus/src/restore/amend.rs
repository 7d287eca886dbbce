//! Changes a restored state before its cluster exists: applies further commands with the state
//! machine of a node, as if they had been in the log.

use std::io;
use std::ops::Bound;
use std::sync::Arc;

use holdfast_machine::{Body, Command, Mutation, State};
use holdfast_storage::command;
use holdfast_storage::engine::{Batch, Direction, Engine, View};
use holdfast_types::{Family, Millis, ShardId};
use openraft::entry::RaftEntry;
use openraft::storage::RaftStateMachine;

use crate::apply::StateMachine;
use crate::disk::{codec, entry, keys};
use crate::fatal::FatalSink;
use crate::log::store::LogStore;
use crate::log::writer::LogWriter;
use crate::status::LogPosition;
use crate::type_config::{EncodedCommand, LogEntry, Payload, log_id};

/// Memory for recently read rows. There are no readers, so a little is enough.
const HOT_ROWS_BYTES: usize = 1 << 20;
/// Number of entries of a surviving node's log that are applied together.
const APPLY_BATCH_ENTRIES: usize = 64;

/// Opens a state machine on an engine that no node uses. If `position` is given, it is stored as
/// the last applied entry.
pub(super) fn open_machine(
    engine: Arc<dyn Engine>,
    shard: ShardId,
    position: Option<LogPosition>,
) -> io::Result<StateMachine> {
    if let Some(position) = position {
        let mut batch = Batch::default();
        let last = log_id(position.term, position.index);
        batch.put(Family::Meta, keys::last_applied_key(shard), codec::encode(&last));
        engine.write(batch).map_err(io::Error::other)?;
    }
    // No log writer is needed, because applying these entries appends nothing to the log.
    let log = LogStore::open(engine.clone(), LogWriter::closed(), shard, 0)?;
    Ok(StateMachine::open(engine, shard, log, HOT_ROWS_BYTES, FatalSink::new())?.0)
}

/// A restored state to which further commands can be applied before the new cluster starts.
pub struct AmendableState {
    pub(super) engine: Arc<dyn Engine>,
    pub(super) machine: StateMachine,
}

impl AmendableState {
    /// Applies the whole log of a stopped node to its state. The unapplied entries may have been
    /// acknowledged, so they must precede any further change. Use it on a copy.
    pub async fn of_survivor(engine: Arc<dyn Engine>, shard: ShardId) -> io::Result<Self> {
        let machine = open_machine(engine.clone(), shard, None)?;
        let mut amending = AmendableState { engine, machine };
        loop {
            let (from, to) = (
                keys::log_entry_key(shard, amending.position().index + 1),
                keys::log_entry_key(shard, u64::MAX),
            );
            let view = amending.engine.view();
            let rows = view.scan(
                Family::RaftLog,
                Bound::Included(&from),
                Bound::Excluded(&to),
                Direction::Forward,
            );
            let decode = |row: Result<(_, _), _>| {
                entry::decode(&row.map_err(io::Error::other)?.1).map_err(io::Error::other)
            };
            let entries: Vec<LogEntry> = rows
                .take(APPLY_BATCH_ENTRIES)
                .map(decode)
                .collect::<Result<_, _>>()?;
            if entries.is_empty() {
                return Ok(amending);
            }
            amending.apply_entries(entries).await?;
        }
    }

    /// A view of the rows, including the commands applied so far.
    pub fn view(&self) -> Arc<dyn View> {
        self.engine.view().into()
    }

    /// The shard's metadata, such as log clock and digest, without rows.
    pub fn state(&self) -> &State {
        self.machine.state()
    }

    /// The last entry that the state includes.
    pub fn position(&self) -> LogPosition {
        let last = self.machine.last_applied();
        last.map_or(LogPosition { term: 0, index: 0 }, |last| LogPosition::of(&last))
    }

    /// Applies a command with the wall-clock time `wall`. The caller has just read the rows, and
    /// nothing else writes them, so the guards of a mutation are not checked.
    pub async fn apply(&mut self, body: Body, wall: Millis) -> io::Result<()> {
        let body = match body {
            Body::Mutate(mutation) => Body::Mutate(Mutation {
                guards: Vec::new(),
                ..mutation
            }),
            other => other,
        };
        let (epoch, last) = (self.state().epoch, self.position());
        let era = self.state().stamp.era();
        let command = EncodedCommand(command::encode(&Command {
            epoch,
            wall,
            era,
            body,
        }));
        let entry = LogEntry::new(log_id(last.term, last.index + 1), Payload::Normal(command));
        self.apply_entries(vec![entry]).await
    }

    async fn apply_entries(&mut self, entries: Vec<LogEntry>) -> io::Result<()> {
        let entries = entries.into_iter().map(|entry| Ok((entry, None)));
        self.machine.apply(futures::stream::iter(entries)).await
    }
}
