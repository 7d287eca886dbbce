//! What consumers received of the changes of all accounts (WatchAccounts).

use serde::{Deserialize, Serialize};

use super::{AccountView, ChangeKind};

/// One message of a stream, as a consumer received it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedMessage {
    /// The consumer's number, from 1.
    pub consumer: u32,
    /// When the message arrived, in simulated nanoseconds since the run began.
    pub received: u64,
    /// Whether this message starts a stream, or which message it follows.
    pub start: FeedStart,
    /// The changes, in order.
    pub changes: Vec<FeedChange>,
    /// The cursor in the message. A later stream can use it to continue after this message.
    pub cursor: Vec<u8>,
    /// All changes before this time have been delivered, according to the message. It is a Raft log
    /// timestamp in milliseconds since the Unix epoch. `None` until all accounts of the initial
    /// snapshot have been delivered.
    pub complete_ms: Option<u64>,
}

/// Whether a change-feed message starts a stream, or which message it follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FeedStart {
    /// The first message of a stream that delivers only changes from now on.
    Now,
    /// The first message of a stream that begins with a snapshot of all accounts.
    Snapshot,
    /// The message continues after the one at this index in [`super::History::feed`], either in the
    /// same stream or in a new stream that resumed from that message's cursor.
    After(usize),
}

impl FeedStart {
    /// The position of the message before this one.
    pub fn previous_message_index(self) -> Option<usize> {
        match self {
            FeedStart::After(previous) => Some(previous),
            FeedStart::Now | FeedStart::Snapshot => None,
        }
    }
}

/// A change in a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedChange {
    /// The account's revision after the change.
    pub revision: u64,
    /// The kind of the change. `None`: the account is part of a snapshot.
    pub kind: Option<ChangeKind>,
    /// Whether the message contains the reason text that the request gave for the change.
    pub has_reason: bool,
    /// The account as it was when the node read the change. It may be newer than `revision`.
    pub image: AccountView,
}
