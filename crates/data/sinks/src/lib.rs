//! Writes the changes of accounts to other systems.
//!
//! A [`Sink`] stores batches of changes. [`Lines`] writes them to a file or a pipe. A
//! [`Destination`] opens the sinks that have a URL: a subject of NATS, or a table in PostgreSQL.
//! [`follow()`] reads the cluster's stream, and hands it to any sink. It also tells the cluster how
//! far the sink has come.
//!
//! The cursor is stored after the changes before it are written, or in the same transaction. So if
//! this process, a node or the destination is killed, the stream continues without a gap. Except
//! for a table, the last changes may be written again. A reader recognizes them by `account_id` and
//! `revision`.
//!
//! The crate prints nothing. Its errors and notices are written for users of `holdfast watch`, so
//! they name its options.
#![forbid(unsafe_code)]
#![warn(clippy::print_stderr, clippy::print_stdout)]

mod cursor;
mod destination;
mod encoding;
mod feed;
mod follow;
mod lines;
mod nats;
mod opening;
mod postgres;
mod selection;
mod sink;

pub use self::cursor::{CursorFile, Position};
pub use self::destination::{Destination, Options};
pub use self::encoding::{ChangeFormat, Origin};
pub use self::follow::follow;
pub use self::lines::Lines;
pub use self::selection::Selection;
pub use self::sink::{Batch, RefusedCursor, Sink, Written};
