//! Reads an account's history from the backups, undoes a job, and bulk-updates the accounts that
//! match a condition.
//!
//! The archived log has the rows of each change, and its event with caller and actor. The previous
//! value is earlier in the log or in the full backup. So the cluster stores nothing extra for undo.
//!
//! | file | what it does |
//! |---|---|
//! | `archive` | chooses the backup, waits for the log, and reads it with the state machine |
//! | `survey` | finds the accounts of a job |
//! | `ties` | finds the changes that may only be reverted together |
//! | `histories` | collects the rows of as many accounts as fit into memory |
//! | `timeline` | turns an account's rows into changes of `field`s |
//! | `blame` | decides which fields can be reverted |
//! | `write` | carries out an `edit` with ordinary requests, under etags |
//! | `atomic_groups` | groups the tied changes of all accounts into *atomic groups* |
//! | `unwind`, `reversal` | revert each atomic group with one transaction, newest first |
//! | `sessions` | ends the sessions of accounts that lose an identifier or a credential |
//! | `undo`, `past`, `matching` | the three uses |
//!
//! This crate prints nothing and writes no file. An interrupted run can simply be run again,
//! because fields that already have their old value are skipped.
#![forbid(unsafe_code)]

mod archive;
mod atomic_groups;
mod blame;
mod edit;
mod error;
mod field;
mod histories;
mod matching;
mod past;
mod reversal;
mod sessions;
mod sets;
mod survey;
mod ties;
mod timeline;
mod undo;
mod unwind;
mod write;

pub use archive::Backups;
pub use edit::{Change, Conflict, Edit, Outcome};
pub use error::Error;
pub use field::{Field, Value};
pub use matching::{BulkUpdate, Condition};
pub use past::{ArchivedHistory, PastChange};
pub use survey::Job;
pub use undo::{Options, Undo};
pub use write::{Cluster, Writer};
