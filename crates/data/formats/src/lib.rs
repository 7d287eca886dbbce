//! The forms that accounts have outside a cluster: in files, and on the screen.
//!
//! | module | job |
//! |---|---|
//! | [`read`] | finds the accounts in a file of any known format, one at a time |
//! | [`mod@write`] | turns accounts into the bytes of a JSON, CSV or Parquet file |
//! | [`providers`] | makes accounts of the users that other programs have exported |
//! | [`table`] | the columns and cells of a table of accounts |
//! | [`json`] | the JSON form of accounts and changes |
//! | [`text`] | opens text, and finds where its records end |
//! | [`otpauth`], [`binary`] | secrets as people write them |
//! | [`files`] | standard streams, and files that only their owner can read |
//!
//! A module uses only those below it. The crate never talks to a cluster, and prints nothing.
//!
//! A problem with one record is a `String`, and reading continues. A problem with a whole file is
//! an [`Error`]. Both are written for users of `holdfast`, so they name its options.
#![forbid(unsafe_code)]
#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod binary;
mod error;
pub mod files;
pub mod json;
pub mod otpauth;
pub mod providers;
pub mod read;
pub mod table;
pub mod text;
pub mod write;

pub use self::error::{Error, ErrorKind};
