//! Point-in-time recovery: applies archived log entries to a restored state.
//!
//! The entries go through the same state machine as on a node. The target time refers to the log
//! clock, so the result does not depend on when or where entries were archived.
//!
//! An archive has digests of the cluster's state after some of its entries. If the target lies
//! between two of these entries, a replay also executes the entries up to the next digest, without
//! storing their rows, and compares the digest there. Each digest covers everything applied before
//! it, so a match also verifies the state at the target.
//!
//! The state machine stores its position with the rows, so an interrupted replay continues there.
//! It does not know which digests were compared before, and compares the next one.

use std::io;

use bytes::Bytes;
use holdfast_machine::{Body, Command, State};
use holdfast_storage::command;
use holdfast_storage::engine::EngineError;
use holdfast_types::Millis;
use openraft::storage::RaftStateMachine;

use crate::apply::StateMachine;
use crate::disk::entry;
use crate::restore::amend;
use crate::restore::from_backup::RestoredBackupState;
use crate::status::LogPosition;
use crate::type_config::{LogEntry, Payload};

/// Maximum size of the entries after the target that are executed to reach the next digest.
const LOOKAHEAD_BYTES_MAX: usize = 256 << 20;

/// The target of a point-in-time recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PointInTime {
    /// Stop after the log entry with this index.
    Index(u64),
    /// Stop after the last entry whose time on the log clock is not later than this.
    Time(Millis),
    /// Stop after the last archived entry.
    Newest,
}

/// Why archived entries cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// An entry is damaged or missing.
    #[error("the archived log is damaged: {0}")]
    Damaged(String),
    /// The archived log diverges: the cluster's data directories were restored from older copies,
    /// and the cluster then wrote different entries at the same indexes.
    #[error(
        "after log entry {index}, the archived log has entries of another history; only points in time until then can be restored"
    )]
    OtherHistory {
        /// The last entry before the archived log diverges.
        index: u64,
    },
    /// The state machine refused an entry.
    #[error("the archived log cannot be applied: {0}")]
    NotApplied(io::Error),
    /// The replayed state's digest differs from the one in the archive.
    #[error("after log entry {index}, the restored state differs from the state that the cluster had")]
    Differs {
        /// The log index after which the digests differ.
        index: u64,
    },
    /// The disk failed or is full.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// A state to which archived entries are being applied.
pub struct Replay {
    restored: RestoredBackupState,
    machine: StateMachine,
    until: PointInTime,
    /// The last entry that was read.
    last: LogPosition,
    /// The state and the position at the target, once it is reached.
    reached: Option<(State, LogPosition)>,
    /// Entries after the target, which are executed only to compare the next digest.
    afterwards: Vec<LogEntry>,
    afterwards_bytes: usize,
    /// The index of the last entry at which the replayed state's digest matched the archive's.
    compared: u64,
}

/// The result of a replay.
pub struct ReplayOutcome {
    /// The state. No node can start with its directory yet.
    pub restored: RestoredBackupState,
    /// The last log entry that the restored state includes.
    pub position: LogPosition,
    /// Whether the target was reached. Otherwise the archive ended before it.
    pub is_complete: bool,
    /// Whether a digest in the archive verifies the state. False if the archive ends too early.
    pub is_proven: bool,
}

impl Replay {
    /// Begins a replay on the state of a backup. `position` is the last log entry that the backup
    /// includes. An [earlier replay](RestoredBackupState::replayed) must not have passed the
    /// target.
    pub fn begin(
        restored: RestoredBackupState,
        position: LogPosition,
        until: PointInTime,
    ) -> Result<Self, ReplayError> {
        let (engine, shard) = (restored.engine.clone(), restored.shard);
        let compared = position.index;
        let position = restored.replayed.unwrap_or(position);
        let machine = amend::open_machine(engine, shard, Some(position)).map_err(ReplayError::NotApplied)?;
        let is_reached = until == PointInTime::Index(position.index);
        Ok(Replay {
            reached: is_reached.then(|| (restored.state.clone(), position)),
            restored,
            machine,
            until,
            last: position,
            afterwards: Vec::new(),
            afterwards_bytes: 0,
            compared,
        })
    }

    /// Adds the entries of one file of the archive, in their stored form. Entries that are part of
    /// the state are skipped. `previous_term` is the term of the entry before the first one, and
    /// `digest` that of the cluster's state after the last one.
    pub async fn add(
        &mut self,
        previous_term: u64,
        stored: Vec<Bytes>,
        digest: Option<[u8; 16]>,
    ) -> Result<(), ReplayError> {
        let end = stored.last().and_then(|last| entry::decode(last).ok());
        let mut entries = self.decode_next_entries(previous_term, stored)?;
        // Ignore the digest of an archive file that ends before the entries replayed so far.
        let is_new = |index| index == self.last.index && index > self.compared;
        let digest = digest.filter(|_| end.is_some_and(|end| is_new(end.log_id.index)));
        if self.reached.is_none() {
            let later = self.apply_until_target(entries).await?;
            let is_last = self.until == PointInTime::Index(self.last_applied().index);
            if is_last || !later.is_empty() {
                self.reached = Some((self.machine.state().clone(), self.last_applied()));
            }
            entries = later;
        }
        let sizes = entries
            .iter()
            .map(|entry| entry.encoded.as_ref().map_or(0, Bytes::len));
        self.afterwards_bytes += sizes.sum::<usize>();
        self.afterwards.extend(entries);
        match digest {
            Some(digest) => self.compare_digest(digest),
            None => Ok(()),
        }
    }

    /// Whether no more entries are needed: the target is reached, and either its state is verified
    /// or the next digest is too far away.
    pub fn is_done(&self) -> bool {
        let is_enough = self.is_verified_by_digest() || self.afterwards_bytes > LOOKAHEAD_BYTES_MAX;
        self.reached.is_some() && is_enough
    }

    /// The state at the target, or after the last entry if the archive ended earlier.
    pub fn finish(self) -> ReplayOutcome {
        let is_proven = self.is_verified_by_digest();
        let is_complete = self.reached.is_some() || self.until == PointInTime::Newest;
        let now = (self.machine.state().clone(), self.last_applied());
        let (state, position) = self.reached.unwrap_or(now);
        ReplayOutcome {
            restored: RestoredBackupState {
                state,
                ..self.restored
            },
            position,
            is_complete,
            is_proven,
        }
    }

    fn last_applied(&self) -> LogPosition {
        let last = self.machine.last_applied();
        last.map_or(self.last, |last| LogPosition::of(&last))
    }

    /// Whether the state is verified: the archive's digest matched at or after the state's last
    /// entry.
    fn is_verified_by_digest(&self) -> bool {
        let reached = self.reached.as_ref().map(|(_, position)| *position);
        self.compared >= reached.unwrap_or(self.last_applied()).index
    }

    /// Decodes the entries that come next, and checks that they continue the same log.
    fn decode_next_entries(
        &mut self,
        previous_term: u64,
        stored: Vec<Bytes>,
    ) -> Result<Vec<LogEntry>, ReplayError> {
        let mut term = previous_term;
        let mut entries = Vec::with_capacity(stored.len());
        for bytes in stored {
            let entry = entry::decode(&bytes).map_err(|error| ReplayError::Damaged(error.to_string()))?;
            let position = LogPosition::of(&entry.log_id);
            if position.index > self.last.index {
                let next = self.last.index + 1;
                if position.index != next {
                    return Err(ReplayError::Damaged(format!("entry {next} is missing")));
                }
                // Two Raft logs are equal up to an entry if both have it with the same index and
                // term.
                if term != self.last.term {
                    let index = self.last.index;
                    return Err(ReplayError::OtherHistory { index });
                }
                self.last = position;
                entries.push(entry);
            }
            term = position.term;
        }
        Ok(entries)
    }

    /// Applies the entries up to the target, and returns the rest.
    async fn apply_until_target(&mut self, mut entries: Vec<LogEntry>) -> Result<Vec<LogEntry>, ReplayError> {
        let later = match self.until {
            PointInTime::Newest => Vec::new(),
            PointInTime::Index(index) => {
                entries.split_off(entries.partition_point(|entry| entry.log_id.index <= index))
            }
            PointInTime::Time(time) => entries.split_off(self.count_entries_until(time, &entries)?),
        };
        self.apply(entries).await?;
        let PointInTime::Time(time) = self.until else {
            return Ok(later);
        };
        let mut later = later.into_iter();
        while let Some(entry) = later.as_slice().first() {
            let state = self.machine.state();
            let clock = command_of(entry)?.map_or(state.stamp, |command| state.log_clock_after(&command));
            if clock.millis() > time {
                break;
            }
            let next = later.next().into_iter().collect();
            self.apply(next).await?;
        }
        Ok(later.collect())
    }

    /// How many of the entries are certainly at or before `time` on the log clock. A command that
    /// the leader has evaluated advances the clock only if it takes effect, which is unknown until
    /// it is applied. So this assumes the latest possible time.
    fn count_entries_until(&self, time: Millis, entries: &[LogEntry]) -> Result<usize, ReplayError> {
        let mut latest = self.machine.state().stamp;
        for (at, entry) in entries.iter().enumerate() {
            if let Some(command) = command_of(entry)? {
                latest = command.stamp_after(latest);
                if let Body::Sequenced(sequenced) = &command.body {
                    latest = latest.max(sequenced.stamp);
                }
            }
            if latest.millis() > time {
                return Ok(at);
            }
        }
        Ok(entries.len())
    }

    async fn apply(&mut self, entries: Vec<LogEntry>) -> Result<(), ReplayError> {
        let entries = entries.into_iter().map(|entry| Ok((entry, None)));
        let applied = self.machine.apply(futures::stream::iter(entries)).await;
        applied.map_err(ReplayError::NotApplied)
    }

    /// Compares the archive's `digest` with that of the replayed state after the last entry read.
    fn compare_digest(&mut self, digest: [u8; 16]) -> Result<(), ReplayError> {
        let found = if self.afterwards.is_empty() {
            self.machine.state().digest
        } else {
            let afterwards = std::mem::take(&mut self.afterwards);
            let found = self.machine.dry_run_digest(afterwards);
            found.map_err(ReplayError::NotApplied)?
        };
        let index = self.last.index;
        if found != digest {
            return Err(ReplayError::Differs { index });
        }
        self.compared = index;
        Ok(())
    }
}

/// The position of an entry in its stored form, and its command if it has one.
pub fn archived_command(stored: &Bytes) -> Result<(LogPosition, Option<Command>), ReplayError> {
    let entry = entry::decode(stored).map_err(|error| ReplayError::Damaged(error.to_string()))?;
    Ok((LogPosition::of(&entry.log_id), command_of(&entry)?))
}

/// The command in this entry, if it has one.
fn command_of(entry: &LogEntry) -> Result<Option<Command>, ReplayError> {
    let Payload::Normal(encoded) = &entry.payload else {
        return Ok(None);
    };
    let command = command::decode(&encoded.0);
    command
        .map(Some)
        .map_err(|error| ReplayError::NotApplied(io::Error::other(error)))
}
