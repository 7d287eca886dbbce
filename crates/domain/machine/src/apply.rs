//! Applies one committed command to the state machine.

mod evaluated;

use bytes::Bytes;
use holdfast_markers::{planted, reached};
use holdfast_types::{Bucket, Family, Millis, ShardEpoch, Stamp};
use xxhash_rust::xxh3::Xxh3;

use crate::{
    Body, Command, EventLog, ExpectedRowState, FEATURE_LEVEL, Guard, Mutation, SequencedWrites, State,
    Tables, UnreadableRows, Write, envelope, layout,
};

/// The result of applying a command. Only [`Reply::Applied`] changes rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The command was applied.
    Applied {
        /// The stamp of the rows that the command wrote. The rows of a [`SequencedWrites`] command
        /// have their own, earlier stamps.
        stamp: Stamp,
    },
    /// A guard failed: another command has changed the row since it was read. Or a
    /// [`SequencedWrites`] command was evaluated on another state. The proposer must evaluate the
    /// request again.
    GuardFailed {
        /// The guard's index in the command. 0 for a [`SequencedWrites`] command.
        guard: u32,
    },
    /// The request id is older than `floor`, so the record of an earlier run may have been deleted.
    /// The request is not run, because it could take effect twice.
    RequestExpired {
        /// The oldest creation time of a request id that is still accepted.
        floor: Millis,
    },
    /// The shard's epoch has changed since the command was proposed. The proposer must evaluate the
    /// request again.
    WrongEpoch {
        /// The shard's epoch.
        current: ShardEpoch,
    },
}

/// Why a command could not be applied. The node must stop, because other replicas may have applied
/// it.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError<E> {
    /// Reading a row failed.
    #[error("reading state failed: {0}")]
    Tables(E),
    /// A row's [`envelope`] cannot be decoded.
    #[error(transparent)]
    Envelope(#[from] envelope::UnknownEnvelope),
    /// The cluster has agreed on a feature level that this build does not support.
    #[error(
        "the cluster runs at feature level {level}, but this build supports only up to {FEATURE_LEVEL}; install a newer release"
    )]
    FeatureLevel {
        /// The cluster's feature level.
        level: u32,
    },
    /// The rows of a sequenced command cannot be read.
    #[error(transparent)]
    Rows(#[from] UnreadableRows),
}

/// Applies `command`, committed at log index `index`, to `tables`.
///
/// The caller saves `state` in the same atomic batch as the rows.
pub fn apply<T: Tables>(
    state: &mut State,
    tables: &mut T,
    index: u64,
    command: &Command,
) -> Result<Reply, ApplyError<T::Error>> {
    let stamp = command.stamp_after(state.stamp);
    if stamp.millis() > command.wall {
        reached!("machine.wall-behind-log-clock");
    }
    let reply = if command.epoch == state.epoch {
        match &command.body {
            Body::Mutate(mutation) => apply_mutation(state, tables, index, stamp, mutation)?,
            Body::Tick => Reply::Applied { stamp },
            Body::ExpireRequests { before, first, last } => {
                expire_requests(state, tables, *before, *first, *last);
                Reply::Applied { stamp }
            }
            Body::TrimChanges { index } => {
                trim_events(state, tables, EventLog::Changes, *index);
                Reply::Applied { stamp }
            }
            Body::TrimLogins { index } => {
                trim_events(state, tables, EventLog::Logins, *index);
                Reply::Applied { stamp }
            }
            Body::RaiseFeatureLevel { level } => {
                if *level > FEATURE_LEVEL {
                    return Err(ApplyError::FeatureLevel { level: *level });
                }
                state.feature_level = state.feature_level.max(*level);
                Reply::Applied { stamp }
            }
            // The clock is already in this command's era, so another clock correction was applied
            // first.
            Body::SetClock { .. } if stamp.era() == state.stamp.era() => Reply::GuardFailed { guard: 0 },
            Body::SetClock {
                request_floor,
                record,
                ..
            } => {
                state.request_floor = state.request_floor.min(*request_floor);
                apply_mutation(state, tables, index, stamp, record)?
            }
            // The leader has already evaluated this batch of requests. `apply_sequenced` updates
            // the log clock and the state digest itself, so return before the code below does.
            Body::Sequenced(sequenced) => return apply_sequenced(state, tables, index, sequenced),
        }
    } else {
        Reply::WrongEpoch { current: state.epoch }
    };
    state.stamp = stamp;
    extend_state_digest(state, index, command, &reply);
    Ok(reply)
}

fn apply_sequenced<T: Tables>(
    state: &mut State,
    tables: &mut T,
    index: u64,
    sequenced: &SequencedWrites,
) -> Result<Reply, ApplyError<T::Error>> {
    let is_expected = sequenced.base == state.digest;
    if !is_expected && !planted!("entry-applied-without-its-predecessor") {
        reached!("machine.predecessor-missing");
        // The command was evaluated on a different state, so report that its only guard failed.
        // Leave the state unchanged, so that a command that was evaluated on the current state
        // stays valid.
        return Ok(Reply::GuardFailed { guard: 0 });
    }
    if is_expected && !sequenced.evaluated.is_empty() {
        evaluated::assert_rows_match_changes(sequenced, state, tables)?;
    }
    let changes = sequenced.write_rows(state.shard, tables, index)?;
    state.extra_changes += u64::from(changes.saturating_sub(1));
    state.stamp = sequenced.stamp;
    state.digest = sequenced.digest();
    Ok(Reply::Applied {
        stamp: sequenced.stamp,
    })
}

/// Checks a mutation's guards, and writes its rows with this stamp if all of them hold.
fn apply_mutation<T: Tables>(
    state: &State,
    tables: &mut T,
    index: u64,
    stamp: Stamp,
    mutation: &Mutation,
) -> Result<Reply, ApplyError<T::Error>> {
    if mutation
        .request_birth
        .is_some_and(|birth| birth < state.request_floor)
    {
        reached!("machine.request-below-floor");
        return Ok(Reply::RequestExpired {
            floor: state.request_floor,
        });
    }
    for (at, guard) in mutation.guards.iter().enumerate() {
        let value = tables.get(guard.family, &guard.key).map_err(ApplyError::Tables)?;
        if !guard.holds(value.as_ref())? {
            reached!("machine.guard-failed");
            return Ok(Reply::GuardFailed { guard: at as u32 });
        }
    }
    for write in &mutation.writes {
        let (family, key) = write.row();
        match write.value(stamp) {
            Some(value) => tables.put(family, key.clone(), value),
            None => tables.delete(family, key.clone()),
        }
    }
    for (sequence, event) in mutation.events.iter().enumerate() {
        let key = EventLog::of_record(event).key(state.shard, index, sequence as u32);
        tables.put(Family::Change, key, envelope::encode(0, stamp, event));
    }
    Ok(Reply::Applied { stamp })
}

impl Guard {
    /// Whether the row is still as expected. `value` is its stored value, or `None` if there is no
    /// row.
    ///
    /// # Errors
    /// If the value has no [`envelope`] that this build knows.
    pub fn holds(&self, value: Option<&Bytes>) -> Result<bool, envelope::UnknownEnvelope> {
        Ok(match (&self.expect, value) {
            (ExpectedRowState::Absent, None) => true,
            (ExpectedRowState::Stamp(stamp), Some(value)) => envelope::decode(value)?.stamp == *stamp,
            _ => false,
        })
    }
}

fn expire_requests<T: Tables>(
    state: &mut State,
    tables: &mut T,
    before: Millis,
    first: Bucket,
    last: Bucket,
) {
    reached!("machine.requests-expired");
    state.request_floor = state.request_floor.max(before);
    for bucket in first.0..=last.0 {
        let bucket = Bucket(bucket);
        tables.delete_range(
            Family::Request,
            layout::first_request_key_since(bucket, Millis(0)),
            layout::first_request_key_since(bucket, before),
        );
    }
}

fn trim_events<T: Tables>(state: &mut State, tables: &mut T, log: EventLog, index: u64) {
    let floor = match log {
        EventLog::Changes => &mut state.change_floor,
        EventLog::Logins => &mut state.login_floor,
    };
    if index > *floor {
        reached!("machine.changes-trimmed");
        let [from, to] = [*floor, index].map(|index| log.key(state.shard, index, 0));
        tables.delete_range(Family::Change, from, to);
        *floor = index;
    }
}

/// Extends the state digest, a hash chain that replicas compare, with the entry's index, stamp,
/// outcome and rows. The digest detects accidental divergence, not attacks, so a fast hash is
/// enough.
///
/// Members stop if their digest differs from that of a majority. So a later release may compute
/// another digest only from a new feature level on.
fn extend_state_digest(state: &mut State, index: u64, command: &Command, reply: &Reply) {
    let mut hasher = Xxh3::new();
    hasher.update(&state.digest);
    hasher.update(&index.to_be_bytes());
    hasher.update(&state.stamp.0.to_be_bytes());
    match reply {
        Reply::Applied { .. } => hasher.update(&[1]),
        Reply::GuardFailed { guard } => {
            hasher.update(&[2]);
            hasher.update(&guard.to_be_bytes());
        }
        Reply::RequestExpired { floor } => {
            hasher.update(&[3]);
            hasher.update(&floor.0.to_be_bytes());
        }
        Reply::WrongEpoch { current } => {
            hasher.update(&[4]);
            hasher.update(&current.0.to_be_bytes());
        }
    }
    if let (Reply::Applied { .. }, Body::Mutate(mutation) | Body::SetClock { record: mutation, .. }) =
        (reply, &command.body)
    {
        let mut field = |family: u8, bytes: &Bytes| {
            hasher.update(&[family]);
            hasher.update(&(bytes.len() as u64).to_be_bytes());
            hasher.update(bytes);
        };
        for write in &mutation.writes {
            match write {
                Write::Put {
                    family, key, body, ..
                }
                | Write::Replace {
                    family, key, body, ..
                } => {
                    field(*family as u8, key);
                    field(0, body);
                }
                Write::Delete { family, key } => field(*family as u8 | 0x80, key),
            }
        }
        for event in &mutation.events {
            field(Family::Change as u8, event);
        }
    }
    hasher.update(&state.request_floor.0.to_be_bytes());
    hasher.update(&state.change_floor.to_be_bytes());
    if state.login_floor > 0 {
        hasher.update(&state.login_floor.to_be_bytes());
    }
    state.digest = hasher.digest128().to_be_bytes();
}
