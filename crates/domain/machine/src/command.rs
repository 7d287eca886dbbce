//! The commands in the log.

use std::fmt;

use bytes::Bytes;
pub use holdfast_types::ExpectedRowState;
use holdfast_types::{Bucket, Content, Era, Family, Millis, RowKind, ShardEpoch, Stamp};

use crate::{SequencedWrites, envelope};

// The feature levels that introduced each kind of command. Log entries store them, so they never
// change, even once they are below the floor.
pub(crate) const FIRST_LEVEL: u32 = 1;
const SEQUENCED_LEVEL: u32 = 2;
const SET_CLOCK_LEVEL: u32 = 5;
const TRIM_LOGINS_LEVEL: u32 = 8;

/// One proposed command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// The shard's epoch as the proposer saw it. The command is refused if the epoch has changed by
    /// the time it is applied.
    pub epoch: ShardEpoch,
    /// The proposer's wall clock. The log clock does not go back if the proposer's clock does.
    pub wall: Millis,
    /// The log clock's era as the proposer saw it. A new era begins whenever the log clock is set
    /// back. `wall` is ignored if that has happened since.
    pub era: Era,
    /// The action of the command.
    pub body: Body,
}

impl Command {
    /// The stamp that this command gets if the previous stamp is `last`. A sequenced command has
    /// stamps of its own.
    pub fn stamp_after(&self, last: Stamp) -> Stamp {
        match self.body {
            _ if self.era != last.era() => last.next(Millis(0)),
            Body::SetClock { era, .. } if era > self.era => era.at(self.wall),
            _ => last.next(self.wall),
        }
    }
}

/// The kinds of command. [`Body::level`] gives the feature level each needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Body {
    /// Guards, writes and events of one evaluated request.
    Mutate(Mutation),
    /// Advances the log clock and does nothing else.
    Tick,
    /// Refuses request ids created before `before` from now on, and deletes their records in these
    /// buckets.
    ExpireRequests {
        /// Request ids created before this time expire.
        before: Millis,
        /// First bucket whose records are deleted.
        first: Bucket,
        /// Last bucket whose records are deleted.
        last: Bucket,
    },
    /// Deletes the change events of entries before `index`.
    TrimChanges {
        /// The first log index whose events are kept.
        index: u64,
    },
    /// Deletes the login events of entries before `index`.
    TrimLogins {
        /// The first log index whose events are kept.
        index: u64,
    },
    /// Raises the feature level. A level lower than the current one is ignored.
    RaiseFeatureLevel {
        /// The new level.
        level: u32,
    },
    /// The combined writes of many requests, without per-row guards.
    Sequenced(SequencedWrites),
    /// Sets the log clock back to the command's time, and begins a new era so that stamps keep
    /// increasing.
    SetClock {
        /// The new era.
        era: Era,
        /// The oldest accepted creation time of a request id (the *request floor*) is lowered to
        /// this time, if it is currently later.
        request_floor: Millis,
        /// The mutation that writes the row recording this clock correction. It has no guards.
        record: Mutation,
    },
}

impl Body {
    /// The feature level that a replica must support to apply this command. Its log entry stores
    /// this level.
    pub fn level(&self) -> u32 {
        match self {
            Body::Mutate(_)
            | Body::Tick
            | Body::ExpireRequests { .. }
            | Body::TrimChanges { .. }
            | Body::RaiseFeatureLevel { .. } => FIRST_LEVEL,
            Body::Sequenced(_) => SEQUENCED_LEVEL,
            Body::SetClock { .. } => SET_CLOCK_LEVEL,
            Body::TrimLogins { .. } => TRIM_LOGINS_LEVEL,
        }
    }
}

/// The outcome of evaluating one request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Mutation {
    /// When the request id was created, for mutations that have one. The mutation is refused if
    /// this time is before [`State::request_floor`](crate::State::request_floor).
    pub request_birth: Option<Millis>,
    /// The rows that evaluation read. If one of them has changed since, nothing is written.
    pub guards: Vec<Guard>,
    /// Rows to write, in order. Each key occurs at most once.
    pub writes: Vec<Write>,
    /// Events, in order. This crate only [finds their log](crate::EventLog::of_record).
    pub events: Vec<Bytes>,
}

impl Mutation {
    /// Adds the guards and writes of another mutation.
    pub fn extend(&mut self, other: Mutation) {
        self.guards.extend(other.guards);
        self.writes.extend(other.writes);
    }
}

/// A precondition of a mutation: a row that evaluation read, and the version that it must still
/// have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Guard {
    /// The row's table.
    pub family: Family,
    /// The row's key.
    pub key: Bytes,
    /// The state that the row must still have.
    pub expect: ExpectedRowState,
}

/// One row to write.
#[derive(Clone, PartialEq, Eq)]
pub enum Write {
    /// Store `body` in an envelope with this entry's stamp.
    Put {
        /// The row's table.
        family: Family,
        /// The row's key.
        key: Bytes,
        /// The id of the key that encrypted the body, or `0` if the body is not encrypted.
        key_id: u8,
        /// The record.
        body: Bytes,
    },
    /// Overwrite the row's body but keep its stamp, because change events are looked up by that
    /// stamp. A guard must ensure that the row exists.
    Replace {
        /// The row's table.
        family: Family,
        /// The row's key.
        key: Bytes,
        /// The row's stamp.
        stamp: Stamp,
        /// The record, which is not encrypted.
        body: Bytes,
    },
    /// Remove the row if it exists.
    Delete {
        /// The row's table.
        family: Family,
        /// The row's key.
        key: Bytes,
    },
}

impl Write {
    /// The row that is written.
    pub fn row(&self) -> (Family, &Bytes) {
        let (Write::Put { family, key, .. }
        | Write::Replace { family, key, .. }
        | Write::Delete { family, key }) = self;
        (*family, key)
    }

    /// The value to store, if the change has this stamp. `None`: the row is removed.
    pub fn value(&self, stamp: Stamp) -> Option<Bytes> {
        match self {
            Write::Put { key_id, body, .. } => Some(envelope::encode(*key_id, stamp, body)),
            Write::Replace { stamp, body, .. } => Some(envelope::encode(0, *stamp, body)),
            Write::Delete { .. } => None,
        }
    }
}

/// Omits what must not appear in logs. In column families with secrets, that is the body. In those
/// whose keys contain personal data, it is the key and the body.
impl fmt::Debug for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, family, key) = match self {
            Write::Put { family, key, .. } => ("Put", family, key),
            Write::Replace { family, key, .. } => ("Replace", family, key),
            Write::Delete { family, key } => ("Delete", family, key),
        };
        let mut write = f.debug_struct(name);
        write.field("family", family);
        if RowKind::has_sensitive_keys(*family) {
            return write.finish_non_exhaustive();
        }
        write.field("key", key);
        let has_secrets =
            RowKind::in_family(*family).any(|kind| kind.record_sensitivity() == Content::Secret);
        match self {
            Write::Put { key_id, .. } if has_secrets => write.field("key_id", key_id).finish_non_exhaustive(),
            Write::Put { key_id, body, .. } => write.field("key_id", key_id).field("body", body).finish(),
            Write::Replace { .. } => write.finish_non_exhaustive(),
            Write::Delete { .. } => write.finish(),
        }
    }
}
