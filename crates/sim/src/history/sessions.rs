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
    /// A session, by its key. No key is used twice, and no session expires within a run.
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
