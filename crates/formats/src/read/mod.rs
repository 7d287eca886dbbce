//! Reads the files that users pass in: accounts, and other files named by options.
//!
//! [`Records`] accepts text in any Unicode encoding, or in another encoding if it is named. It
//! finds the accounts in JSON Lines, in JSON objects that span lines, in JSON arrays and in tables.
//! It keeps one record in memory at a time, and none larger than an account can be. So it needs
//! only a few megabytes for a file of any size, even if that is a single line. The accounts may
//! also be users in the files of other services ([`Origin`](crate::service::Origin)).
//!
//! An invalid record is returned with its error. A problem with the whole text ends reading, with
//! one error that names the cause and a solution.

mod check;
mod encoding;
mod form;
mod records;
mod rows;
mod split;
mod table;
mod users;

use std::fs::File;
use std::io::Read;
use std::path::Path;

use self::encoding::Text;
use crate::exit::Failure;
use crate::json::AccountJson;

pub(crate) use self::encoding::{NamedEncoding, encoding};
pub(crate) use self::records::{Record, Records};

/// Maximum length of a record. No account is that large.
const RECORD_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Name of standard input in messages.
const STDIN: &str = "standard input";

/// Whether a path means standard input.
pub(crate) fn is_stdin(path: &Path) -> bool {
    matches!(
        path.to_str(),
        Some("-" | "/dev/stdin" | "/dev/fd/0" | "/proc/self/fd/0")
    )
}

fn open(path: &Path) -> Result<(String, Box<dyn Read + Send>), Failure> {
    if is_stdin(path) {
        return Ok((STDIN.to_owned(), Box::new(std::io::stdin())));
    }
    let name = path.display().to_string();
    let file = File::open(path).map_err(|error| Failure::io(&name, &error))?;
    Ok((name, Box::new(file)))
}

/// Reads a small text file named by an option, such as a certificate, in any Unicode encoding.
pub(crate) fn text(path: &Path) -> Result<String, Failure> {
    let (name, input) = open(path)?;
    let mut text = Text::open(name.clone(), input, None)?;
    while !text.ended() {
        if text.ahead().len() > RECORD_BYTES_MAX {
            return Err(Failure::usage(format!(
                "{name} is larger than {RECORD_BYTES_MAX} bytes"
            )));
        }
        text.more()?;
    }
    String::from_utf8(text.ahead().to_vec()).map_err(|_| Failure::usage(format!("{name} is not UTF-8")))
}

/// Reads a file that contains exactly one account (`-`: standard input).
pub(crate) fn one_account(path: &Path) -> Result<AccountJson, Failure> {
    let mut records = Records::open(path, None)?;
    let name = records.name.clone();
    let first = records
        .next()?
        .ok_or_else(|| Failure::usage(format!("{name} contains no account")))?;
    if records.next()?.is_some() {
        return Err(Failure::usage(format!("{name} contains more than one account"))
            .hint("use `holdfast import` for several accounts"));
    }
    first
        .account
        .map_err(|why| Failure::usage(format!("{name}: {why}")))
}
