//! The two logs of events.
//!
//! The events of one log entry are numbered together, whichever log they go to. So one position
//! orders both logs, although each has its own keys and is trimmed by itself.

use bytes::Bytes;
use holdfast_types::ShardId;

use crate::layout;

/// A log of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventLog {
    /// The changes of accounts and items.
    Changes,
    /// Logins and the end of sessions. Strangers can cause any number of these, so they must not
    /// use the room of changes.
    Logins,
}

impl EventLog {
    /// The first byte of a login event's record. No protobuf message begins with it.
    pub const LOGIN_MARKER: u8 = 0;

    /// The log to which an event with this record belongs.
    pub fn of_record(record: &[u8]) -> Self {
        match record.first() {
            Some(&Self::LOGIN_MARKER) => EventLog::Logins,
            _ => EventLog::Changes,
        }
    }

    /// The key of an event in this log. `sequence` is its number within the entry at `index`.
    pub fn key(self, shard: ShardId, index: u64, sequence: u32) -> Bytes {
        match self {
            EventLog::Changes => layout::change_key(shard, index, sequence),
            EventLog::Logins => layout::login_event_key(shard, index, sequence),
        }
    }
}
