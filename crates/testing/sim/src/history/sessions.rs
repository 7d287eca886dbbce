//! What clients have learned about sessions that the store ends, and about session stamps.
//!
//! One call can give several events. All reads are linearizable.

use serde::{Deserialize, Serialize};

/// Something that is valid until the sessions of its account end. It never becomes valid again.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ticket {
    /// A session stamp.
    Stamp(String),
    /// A session, by its key. No key is used twice. Only the sessions of [`DeviceFact`]s expire
    /// within a run.
    Session(String),
}

/// Something that held, or happened, at one moment of a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionEvent {
    /// When it was called, in simulated nanoseconds since the run began.
    pub invoked: u64,
    /// When the answer came. `u64::MAX`: the outcome is unknown, so it may still happen.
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
    /// A read has returned the ticket, or a write that needs it has succeeded.
    Valid(Ticket),
    /// A read has not found the ticket, or a write was refused because it has ended.
    Invalid(Ticket),
    /// A session was created.
    Created {
        /// The new session.
        session: Ticket,
        /// The stamp of the write, or the session that it has rotated.
        from: Ticket,
    },
    /// Something has happened that ends tickets.
    Ended {
        /// What it was, for reports.
        cause: String,
        /// The tickets that it ends.
        ends: Ends,
        /// False: the client cannot know whether it has ended them.
        is_certain: bool,
    },
    /// Something about a session that expires, slides and is evicted.
    Device {
        /// Names the session through all its rotations.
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
    /// A call may have let it last until this time.
    Asked(u64),
    /// An answer has said that it lasts until this time.
    Promised(u64),
    /// A check has found it.
    Found {
        /// Its public ID.
        id: String,
        /// Its start.
        start_ms: u64,
        /// Its expiry.
        expire_ms: u64,
        /// The time of the check.
        check_ms: u64,
    },
    /// A check has not found it under this key.
    Missed(Ticket),
    /// It was ended by its ID. The event's `returned` says whether that is certain.
    Ended,
    /// Its account has listed this many sessions.
    Listed(usize),
}

/// The tickets that an event ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ends {
    /// All of its account or realm.
    All,
    /// All but this session.
    AllBut(Ticket),
    /// Only this session.
    Only(Ticket),
}
