//! A *rehearsal* is a dry run of unapplied entries, to compute the digest that this replica will
//! have after them.
//!
//! A voter that was down can break the tie between two suspects only once it has reached the entry
//! after which they differ. No leader can replicate that entry to it, because suspects do not stand
//! for election and its own log is too short to win. So a suspect sends it the committed entries,
//! and it executes them in memory on its own state. Nothing is stored, and Raft is not involved.
//!
//! It does not matter which suspect sends them, because committed entries are the same everywhere.
//! An entry that was evaluated on a damaged state has no effect here, as on every healthy replica.

use bytes::Bytes;
use holdfast_machine::{Body, State, Tables};
use holdfast_storage::command;
use holdfast_storage::engine::View;
use holdfast_storage::overlay::StagedWrites;
use holdfast_types::{Family, ShardId};

use crate::apply::applied::StoredState;
use crate::apply::recent_digests::{RecentDigests, StateDigest};
use crate::type_config::{LogEntry, Payload};

/// The maximum size, in bytes, of the written rows that a dry run keeps in memory. Exceeding it
/// matters only for entries that read these rows back to check preconditions. Long runs of such
/// entries exist only in logs of feature level 1.
const DRY_RUN_ROWS_BYTES_MAX: usize = 64 << 20;

/// Why a dry run of log entries failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LocalDryRunError {
    #[error("the entries read more rows of each other than fit into memory")]
    TooLong,
    #[error("{0}")]
    Failed(String),
}

fn dry_run_error(error: impl std::fmt::Display) -> LocalDryRunError {
    LocalDryRunError::Failed(error.to_string())
}

/// A dry run of unapplied log entries: an in-memory state that is ahead of the applied state.
pub(crate) struct DryRun<'v> {
    rows: DryRunRows<'v>,
    state: State,
    /// The last entry that the state includes.
    index: u64,
    digests: RecentDigests,
}

impl<'v> DryRun<'v> {
    /// Begins a dry run on a view that includes the entries up to `index`.
    pub(crate) fn begin(view: &'v dyn View, index: u64, shard: ShardId) -> Result<Self, LocalDryRunError> {
        let rows = DryRunRows {
            staged: Some(StagedWrites::new(view)),
            room_bytes: DRY_RUN_ROWS_BYTES_MAX,
        };
        let state = StoredState::state(view, shard).map_err(dry_run_error)?;
        Ok(DryRun {
            rows,
            state,
            index,
            digests: RecentDigests::default(),
        })
    }

    /// Executes the next entry. One that the state already includes is ignored.
    pub(crate) fn execute(&mut self, entry: &LogEntry) -> Result<(), LocalDryRunError> {
        let index = entry.log_id.index;
        if index <= self.index {
            return Ok(());
        }
        if index != self.index + 1 {
            return Err(dry_run_error(format!("entry {} is missing", self.index + 1)));
        }
        if let Payload::Normal(encoded) = &entry.payload {
            let mut command = command::decode(&encoded.0).map_err(dry_run_error)?;
            if let Body::Sequenced(sequenced) = &mut command.body {
                // Skip the checks that test builds add: they would read rows, and do not change the
                // digest.
                sequenced.evaluated.clear();
            }
            match holdfast_machine::apply(&mut self.state, &mut self.rows, index, &command) {
                Ok(_) => {}
                Err(holdfast_machine::ApplyError::Tables(error)) => return Err(error),
                Err(error) => return Err(dry_run_error(error)),
            }
        }
        self.index = index;
        self.digests.add(index, self.state.digest);
        Ok(())
    }

    /// A sample of the state digests that the dry run computed, for other members to compare.
    pub(crate) fn digest_sample(&self) -> Vec<StateDigest> {
        self.digests.digest_sample()
    }

    /// The digest after the last entry.
    pub(crate) fn digest(&self) -> StateDigest {
        StateDigest {
            index: self.index,
            digest: self.state.digest,
        }
    }
}

/// The rows that a dry run of log entries reads and writes, in memory.
struct DryRunRows<'v> {
    /// `None`: the written rows exceeded the memory limit, so reads fail from now on.
    staged: Option<StagedWrites<'v>>,
    room_bytes: usize,
}

impl<'v> DryRunRows<'v> {
    fn reserve_bytes(&mut self, bytes: usize) -> Option<&mut StagedWrites<'v>> {
        match self.room_bytes.checked_sub(bytes) {
            Some(left) => self.room_bytes = left,
            None => self.staged = None,
        }
        self.staged.as_mut()
    }
}

impl Tables for DryRunRows<'_> {
    type Error = LocalDryRunError;

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, LocalDryRunError> {
        let staged = self.staged.as_ref().ok_or(LocalDryRunError::TooLong)?;
        Tables::get(staged, family, key).map_err(dry_run_error)
    }

    fn put(&mut self, family: Family, key: Bytes, value: Bytes) {
        if let Some(staged) = self.reserve_bytes(key.len() + value.len()) {
            staged.put(family, key, value);
        }
    }

    fn delete(&mut self, family: Family, key: Bytes) {
        if let Some(staged) = self.reserve_bytes(key.len()) {
            staged.delete(family, key);
        }
    }

    fn delete_range(&mut self, family: Family, from: Bytes, to: Bytes) {
        if let Some(staged) = self.reserve_bytes(from.len() + to.len()) {
            staged.delete_range(family, from, to);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use holdfast_machine::{Command, ExpectedRowState, Guard, Mutation, SequencedWrites, add_row, envelope};
    use holdfast_storage::engine::Engine;
    use holdfast_storage_testing::faulty::FaultyDisk;
    use holdfast_types::{Millis, ShardEpoch, Stamp};
    use openraft::entry::RaftEntry;

    use super::*;
    use crate::type_config::{EncodedCommand, log_id};

    fn entry(index: u64, body: Body) -> LogEntry {
        let command = Command {
            era: holdfast_types::Era::FIRST,
            epoch: ShardEpoch(1),
            wall: Millis(1),
            body,
        };
        let encoded = EncodedCommand(command::encode(&command));
        LogEntry::new(log_id(1, index), Payload::Normal(encoded))
    }

    fn sequenced_on(base: [u8; 16]) -> SequencedWrites {
        let mut rows = BytesMut::new();
        let value = envelope::encode(0, Stamp(1), b"value");
        add_row(&mut rows, Family::Account, b"k", Some(&value));
        SequencedWrites {
            base,
            rows: rows.freeze(),
            ..SequencedWrites::default()
        }
    }

    #[test]
    fn entries_of_a_damaged_state_have_no_effect_and_none_may_be_missing() {
        let view = FaultyDisk::new(1).open().unwrap().view();
        let mut rehearsal = DryRun::begin(&*view, 0, ShardId(0)).unwrap();
        let sound = sequenced_on([0; 16]);
        let digest = sound.digest();
        rehearsal.execute(&entry(1, Body::Sequenced(sound))).unwrap();
        rehearsal.execute(&entry(1, Body::Tick)).unwrap();
        let damaged = Body::Sequenced(sequenced_on([9; 16]));
        rehearsal.execute(&entry(2, damaged)).unwrap();
        assert_eq!(rehearsal.digest(), StateDigest { index: 2, digest });
        let gap = rehearsal.execute(&entry(4, Body::Tick)).unwrap_err();
        assert_eq!(gap.to_string(), "entry 3 is missing");
    }

    #[test]
    fn only_guards_need_the_rows_that_did_not_fit() {
        let view = FaultyDisk::new(1).open().unwrap().view();
        let mut rehearsal = DryRun::begin(&*view, 0, ShardId(0)).unwrap();
        rehearsal.rows.room_bytes = 3;
        rehearsal
            .execute(&entry(1, Body::Sequenced(sequenced_on([0; 16]))))
            .unwrap();
        let guard = Guard {
            family: Family::Account,
            key: Bytes::from_static(b"k"),
            expect: ExpectedRowState::Absent,
        };
        let guarded = Body::Mutate(Mutation {
            guards: vec![guard],
            ..Mutation::default()
        });
        let result = rehearsal.execute(&entry(2, guarded));
        assert!(matches!(result, Err(LocalDryRunError::TooLong)), "{result:?}");
    }
}
