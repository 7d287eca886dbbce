//! Makes the data directory of a new cluster's first node from a file or a view, without the log.
//!
//! The result is that of an import into an empty realm. Nearly every line shares nothing with an
//! earlier one, so an empty state gives it the right outcome. Only the others need their order.
//!
//! | stage | what it does |
//! |---|---|
//! | `surveying` | looks for unknown fields and shared identifiers, only in another program's file |
//! | `reading` | evaluates each line on the empty state, and spills its rows and what it has touched |
//! | `comparing` | sorts the touches, and *defers* each line that shares one with an earlier line |
//! | `sorting` | sorts the rows of all other lines into tables, one range of slots at a time |
//! | `settling` | links the tables, evaluates the deferred lines in order, and reports every line |
//!
//! A deferred line sees the rows of later lines too, but they cannot affect it. It reads only what
//! it or an earlier line has touched, and a later line with such a touch is deferred itself.
//!
//! `reading` and `sorting` continue at their checkpoint after a crash. The others begin again.
//! All functions block, and need a runtime that another thread drives. The crate prints nothing.
#![forbid(unsafe_code)]
#![warn(clippy::print_stderr, clippy::print_stdout)]

mod blocks;
mod comparing;
mod error;
mod file;
mod founding;
mod journal;
mod judge;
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
pub use self::order::{Limits, Observer, Order, Stage};
pub use self::view::from_view;

type Result<T, E = Error> = std::result::Result<T, E>;
