//! Text from a file or from standard input.
//!
//! The text may have any Unicode encoding, or another one if that is [named](NamedEncoding). It is
//! converted to UTF-8 piece by piece, and split into records. So a file of any size needs only a
//! few megabytes, even if it is a single line.

pub(crate) mod check;
pub(crate) mod encoding;
pub(crate) mod split;

use std::fs::File;
use std::io::Read;
use std::path::Path;

use self::encoding::TextReader;
use crate::Error;
use crate::files::is_stdin;

pub use self::encoding::{NamedEncoding, encoding};

/// Maximum length of a record. No account is that large.
pub(crate) const RECORD_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Name of standard input in messages.
const STDIN_NAME: &str = "standard input";

/// Opens a file or standard input. Also returns its name for messages.
pub fn open(path: &Path) -> Result<(String, Box<dyn Read + Send>), Error> {
    if is_stdin(path) {
        return Ok((STDIN_NAME.to_owned(), Box::new(std::io::stdin())));
    }
    let name = path.display().to_string();
    let file = File::open(path).map_err(|error| Error::io(&name, &error))?;
    Ok((name, Box::new(file)))
}

/// Reads a small text file named by an option, such as a certificate, in any Unicode encoding.
pub fn read(path: &Path) -> Result<String, Error> {
    let (name, input) = open(path)?;
    let mut text = TextReader::open(name.clone(), input, None)?;
    while !text.ended() {
        if text.buffered().len() > RECORD_BYTES_MAX {
            return Err(Error::invalid(format!(
                "{name} is larger than {RECORD_BYTES_MAX} bytes"
            )));
        }
        text.read_more()?;
    }
    String::from_utf8(text.buffered().to_vec()).map_err(|_| Error::invalid(format!("{name} is not UTF-8")))
}

/// Quotes the text as a single shell argument.
pub fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:=,@+".contains(c);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
