//! What clients have learned about sessions that the server ends, and about session stamps.
//!
//! One call can give several events. All reads are linearizable.

use serde::{Deserialize, Serialize};

/// A session, or a session stamp (a value that changes when all sessions of an account end). Either
/// is valid until the sessions of its account end, and never becomes valid again. The checks call
/// both a *ticket*.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionOrStamp {
    /// A session stamp: a value that changes whenever all of an account's sessions end.
    Stamp(String),
    /// A session, by its key. No key is used twice. Only the sessions of [`DeviceFact`]s expire
    /// within a run.
    Session(String),
    /// A pending login, by its token.
    PendingLogin(String),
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
    /// The fact that the call's response establishes.
    pub fact: SessionFact,
}

/// A fact about sessions that the response to a call establishes.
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
        /// What the session was created from: the session stamp in the request, or the old session
        /// that a key rotation replaced.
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
        /// The fact that the call's response establishes.
        fact: DeviceFact,
    },
}

/// What an answer says about the session of a device. Times are the cluster's, in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeviceFact {
    /// A login has created the session at this time. `None` if the login's outcome is unknown.
    Began(Option<u64>),
    /// A call may have extended the session until this time.
    Asked(u64),
    /// A rotation may have used the session, at an unknown time.
    Rotated,
    /// A response has stated that the session lasts until this time.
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
    /// A call has ended the session by its ID. If the event's `returned` is `u64::MAX`, the call's
    /// outcome is unknown.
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
