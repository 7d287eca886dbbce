//! Reads accounts from the files that users pass in.
//!
//! [`Records`] finds the accounts in JSON Lines, in JSON objects that span lines, in JSON arrays
//! and in tables. It keeps one record in memory at a time, and none larger than an account can be.
//! The accounts may also be users in the files of other programs
//! ([`Origin`](crate::providers::Origin)). Finding a record takes far less time than parsing it, so
//! a [`Parser`] can do that on other threads.
//!
//! An invalid record is returned with its error. A problem with the whole text ends reading, with
//! one error that names the cause and a solution.

mod embedded_rows;
mod form;
mod records;
mod rows;
mod table;
mod users;

use std::path::Path;

use crate::Error;
use crate::json::AccountJson;

pub use self::records::{Parser, Record, Records, UnparsedRecord};

/// Reads a file that contains exactly one account (`-`: standard input).
pub fn one_account(path: &Path) -> Result<AccountJson, Error> {
    let mut records = Records::open(path, None)?;
    let name = records.name.clone();
    let first = records
        .next_record()?
        .ok_or_else(|| Error::invalid(format!("{name} contains no account")))?;
    if records.next_record()?.is_some() {
        return Err(Error::invalid(format!("{name} contains more than one account"))
            .hint("use `holdfast import` for several accounts"));
    }
    first
        .account
        .map_err(|why| Error::invalid(format!("{name}: {why}")))
}
