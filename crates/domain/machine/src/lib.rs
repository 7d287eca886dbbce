//! The replicated state machine: what every replica of a shard does with a committed command.
//!
//! The state machine knows no account rules. The leader has already evaluated requests by these
//! rules, and has put the outcome into the log: the rows to write and the change events. [`apply`]
//! writes everything or nothing. (CockroachDB calls this proposer-evaluated KV.)
//!
//! There are two kinds of commands with such outcomes:
//!
//! - [`SequencedWrites`] has the rows of many requests. It identifies the state that they were
//!   evaluated on, and has no effect on any other state.
//! - [`Mutation`] has the rows of one request, and *guards*: the rows that were read, including
//!   those that were absent. It has no effect if one of them has changed.
//!
//! This crate never awaits, reads a clock, draws a random number or allocates an id. So two
//! replicas that apply the same commands to the same tables end up with the same bytes.
//!
//! A row's value is an [`envelope`]: format byte, key id, stamp, body. Guards compare stamps, so
//! they notice a row that was deleted and recreated with the same body.
#![forbid(unsafe_code)]

mod apply;
mod command;
pub mod envelope;
mod event_log;
pub mod layout;
mod sequenced;
mod state;
mod tables;

pub use apply::{ApplyError, Reply, apply};
pub use command::{Body, Command, ExpectedRowState, Guard, Mutation, Write};
pub use event_log::EventLog;
pub use holdfast_types::FEATURE_LEVEL;
pub use sequenced::{SequencedChange, SequencedRow, SequencedWrites, UnreadableRows, add_row};
pub use state::{CorruptState, State};
pub use tables::Tables;
