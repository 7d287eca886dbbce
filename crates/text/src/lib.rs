//! Turns the bytes of a file into text. Every crate that reads a file of a user calls this one.
//!
//! A byte order mark decides the encoding. Without one, it is the encoding that the user has named,
//! or UTF-8. Nothing is guessed, and bytes that do not fit are never replaced. The one exception is
//! [`stored`], for files that earlier releases have opened.
//!
//! [`shell_quote`] is for the way back: commands that a message suggests.
#![forbid(unsafe_code)]

mod reader;
pub mod stored;

use std::io::{self, Read};
use std::path::Path;

pub use encoding_rs::{Encoding, UTF_8};

pub use self::reader::Reader;

/// Why bytes are not text. It never shows them, because they may be a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The line with this number, counted from 1, has bytes that its encoding does not allow.
    #[error("line {0} has bytes that do not fit the encoding")]
    Malformed(u64),
    /// The text begins like UTF-32, like UTF-16 without a byte order mark, or like a binary file.
    #[error("line 1 has zero bytes, so this is UTF-16 without a byte order mark, UTF-32, or no text")]
    ZeroBytes,
}

impl DecodeError {
    /// The error that an I/O error of this crate wraps, if it wraps one.
    pub fn of(error: &io::Error) -> Option<Self> {
        error
            .get_ref()?
            .downcast_ref::<Advised>()
            .map(|advised| advised.0)
    }
}

/// A [`DecodeError`] with the remedy that works for every file.
#[derive(Debug, thiserror::Error)]
#[error("{0}; save it as UTF-8")]
struct Advised(DecodeError);

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> Self {
        io::Error::new(io::ErrorKind::InvalidData, Advised(error))
    }
}

/// Reads a whole text. An error of the kind `InvalidData` names the line that is not text.
pub fn read(input: impl Read) -> io::Result<String> {
    let mut text = Vec::new();
    Reader::new(input, None)?.read_to_end(&mut text)?;
    Ok(into_string(text)?)
}

/// Like [`read`], for a file.
pub fn read_file(path: impl AsRef<Path>) -> io::Result<String> {
    read(std::fs::File::open(path)?)
}

/// Checks the decoded bytes of a whole text.
fn into_string(decoded: Vec<u8>) -> Result<String, DecodeError> {
    String::from_utf8(decoded).map_err(|error| {
        let before = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        DecodeError::Malformed(before.split(|byte| *byte == b'\n').count() as u64)
    })
}

/// Quotes one argument of a shell command, if it needs quotes.
pub fn shell_quote(word: &str) -> String {
    let quoted = shlex::Quoter::new().allow_nul(true).quote(word);
    quoted.expect("only a zero byte is an error").into_owned()
}

#[cfg(test)]
mod tests;
