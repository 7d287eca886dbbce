//! Converts a file's records into accounts to import, and reports the result of each.
//! `holdfast import` sends the accounts to a cluster, and `holdfast load` creates a new cluster.
//!
//! [`Input`] opens the file and pre-scans it ([`survey`]). [`lines`] converts records on all cores.
//! [`Report`] gets each record and its result, in the order of the file, and lists the [`rejects`].
//!
//! The crate declares the options that both commands share. It prints nothing and calls no node.
#![forbid(unsafe_code)]
#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod dry_run;
mod edits;
mod foreign;
mod input;
pub mod lines;
mod mode;
mod parallel;
pub mod rejects;
mod repeated;
mod report;
pub mod saved_id;
mod saved_progress;
pub mod source;
pub mod survey;

pub use self::edits::EditArgs;
pub use self::foreign::{SourceFormatArgs, pair};
pub use self::input::{Input, InputOptions};
pub use self::mode::Mode;
pub use self::report::{ACCOUNT_BLOCKED_NOTE, PendingRecord, Report, ReportDisplay, Summary};
pub use self::saved_progress::SavedProgress;
