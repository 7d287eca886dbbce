//! Text from a file or from standard input.
//!
//! `holdfast-text` decodes it piece by piece, and `split` finds its records. So a file of any size
//! needs only a few megabytes, even if it is a single line.

pub(crate) mod encoding;
pub(crate) mod split;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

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
        return Ok((STDIN_NAME.to_owned(), Box::new(io::stdin())));
    }
    let name = path.display().to_string();
    let file = File::open(path).map_err(|error| Error::io(&name, &error))?;
    Ok((name, Box::new(file)))
}

/// Reads a small text file named by an option.
pub fn read(path: &Path) -> Result<String, Error> {
    read_with(path, |bytes| holdfast_text::read(bytes))
}

/// Like [`read`], for a key file or a mapping file. See [`holdfast_text::stored`].
pub fn read_stored(path: &Path) -> Result<String, Error> {
    read_with(path, holdfast_text::stored::read)
}

fn read_with(path: &Path, decode: fn(&[u8]) -> io::Result<String>) -> Result<String, Error> {
    let (name, input) = open(path)?;
    let mut bytes = Vec::new();
    let read = input.take(RECORD_BYTES_MAX as u64 + 1).read_to_end(&mut bytes);
    if read.map_err(|error| Error::io(&name, &error))? > RECORD_BYTES_MAX {
        return Err(Error::invalid(format!(
            "{name} is larger than {RECORD_BYTES_MAX} bytes"
        )));
    }
    decode(&bytes).map_err(|error| Error::invalid(format!("{name}: {error}")))
}
