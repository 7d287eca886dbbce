//! What clients have learned about sessions that the server ends, and about session stamps.
//!
//! One call can give several events. All reads are linearizable.

use serde::{Deserialize, Serialize};

/// A session or a session stamp, together called a *ticket*. It is valid until the sessions of its
/// account end. It never becomes valid again.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionOrStamp {
    /// A session stamp: a value that changes whenever all of an account's sessions end.
    Stamp(String),
    /// A session, by its key. No key is used twice. Only the sessions of [`DeviceFact`]s expire
    /// within a run.
    Session(String),
}

/// A fact about sessions that was true at some instant during a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionEvent {
    /// When the call began, in simulated nanoseconds since the run began.
    pub invoked: u64,
    /// When the answer came. `u64::MAX`: the outcome is unknown, so the call may still take effect.
    pub returned: u64,
    /// The account. Empty if the event is about the whole realm.
    pub account: String,
    /// What the answer says.
    pub fact: SessionFact,
}

/// What the answer to a call says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionFact {
    /// A read has returned the session or stamp, or a write that needs it has succeeded.
    Valid(SessionOrStamp),
    /// A read has not found the session or stamp, or a write was refused because it has ended.
    Invalid(SessionOrStamp),
    /// A session was created.
    Created {
        /// The new session.
        session: SessionOrStamp,
        /// The session stamp that the write carried, or the old session that a key rotation
        /// replaced.
        from: SessionOrStamp,
    },
    /// An event such as a ban or a logout has ended sessions or stamps.
    Ended {
        /// The kind of event, for reports.
        cause: String,
        /// The sessions and stamps that the event ends.
        ends: EndScope,
        /// False if the client cannot know whether the event has ended any sessions or stamps.
        is_certain: bool,
    },
    /// A fact about a device's session, which can expire, be extended by use, and be evicted.
    Device {
        /// The device's name, which identifies the session across key rotations.
        device: String,
        /// What the answer says.
        fact: DeviceFact,
    },
}

/// What an answer says about the session of a device. Times are the cluster's, in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeviceFact {
    /// A login has begun the session at this time. `None`: its outcome is unknown.
    Began(Option<u64>),
    /// A call may have extended the session until this time.
    Asked(u64),
    /// An answer has said that the session lasts until this time.
    Promised(u64),
    /// A check has found the session.
    Found {
        /// The session's public ID.
        id: String,
        /// The session's start time.
        start_ms: u64,
        /// The session's expiry time.
        expire_ms: u64,
        /// The time of the check.
        check_ms: u64,
    },
    /// A check has not found the session under this key.
    Missed(SessionOrStamp),
    /// The session was ended by its ID. This is uncertain if the event's `returned` is `u64::MAX`.
    Ended,
    /// A list of the account's sessions had this many entries.
    Listed(usize),
}

/// The sessions and session stamps that an event ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndScope {
    /// All sessions and stamps of the event's account or realm.
    All,
    /// All sessions and stamps except this session.
    AllBut(SessionOrStamp),
    /// Only this session.
    Only(SessionOrStamp),
}
