//! Bulk load: builds the data directory of a new cluster's first node from a file or a database
//! view, bypassing the Raft log.
//!
//! The result equals that of an import into an empty realm. Nearly every line shares no account or
//! identifier with an earlier line, so it can be evaluated on an empty state, in parallel. Only the
//! other lines must be evaluated in order.
//!
//! | stage | what it does |
//! |---|---|
//! | `surveying` | checks a third-party file for unknown fields and duplicate identifiers |
//! | `reading` | evaluates each line on the empty state, and spills its rows and *touched* keys |
//! | `comparing` | sorts the touches, and *defers* each line that shares one with an earlier line |
//! | `sorting` | sorts the rows of all other lines into tables, one range of slots at a time |
//! | `settling` | ingests the tables, evaluates deferred lines in order, and reports all lines |
//!
//! A deferred line sees the rows of later lines too, but they cannot affect it. It reads only
//! accounts and claims that it or an earlier line has touched, and a later line that touches one of
//! them is deferred itself.
//!
//! After a crash, `reading` and `sorting` resume at their checkpoint, and the other stages start
//! over. All functions block, and need a runtime that another thread drives. The crate prints
//! nothing.
#![forbid(unsafe_code)]
#![warn(clippy::print_stderr, clippy::print_stdout)]

mod blocks;
mod comparing;
mod error;
mod evaluator;
mod file;
mod initial_state;
mod journal;
mod load;
mod order;
mod reading;
mod settling;
mod sorter;
mod sorting;
mod spill;
#[cfg(test)]
mod tests;
mod view;
mod workers;

pub use self::error::Error;
pub use self::file::from_file;
pub use self::order::{Limits, LoadParams, Observer, Stage};
pub use self::view::from_view;

type Result<T, E = Error> = std::result::Result<T, E>;
