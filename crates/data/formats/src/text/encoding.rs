//! The text of a file that is imported, and what to tell a user whose file does not decode.

use std::io::{self, BufRead, Read};
use std::ops::Deref;

use holdfast_text::{DecodeError, Encoding, Reader};

use super::split::LineCounter;
use crate::Error;

/// An encoding that the user has named.
pub type NamedEncoding = &'static Encoding;

/// Finds an encoding by any name that the WHATWG Encoding Standard has for it.
pub fn encoding(label: &str) -> Result<NamedEncoding, String> {
    Encoding::for_label_no_replacement(label.as_bytes()).ok_or_else(|| {
        "common encodings are utf-8, utf-16le, windows-1252, windows-1251 and shift_jis. Convert one that \
         browsers do not read, as in `iconv -f cp850 -t utf-8 FILE`"
            .to_owned()
    })
}

/// The error for a file or stream that cannot be imported in this encoding.
pub(crate) fn refusal(name: &str, error: DecodeError) -> Error {
    Error::invalid(format!("{name}: {error}")).hint(match error {
        DecodeError::Malformed(_) => {
            "name the file's encoding, such as --encoding windows-1252. With --encoding utf-8, only the \
             invalid rows are rejected"
        }
        DecodeError::ZeroBytes => {
            "read UTF-16 with --encoding utf-16le or utf-16be. Convert UTF-32 with `iconv -f utf-32 -t utf-8`. \
             Unpack a compressed file, and save a workbook as CSV UTF-8"
        }
    })
}

fn read_error(name: &str, error: &io::Error) -> Error {
    DecodeError::of(error).map_or_else(|| Error::io(name, error), |error| refusal(name, error))
}

/// A [`Reader`] whose errors name the file.
pub(crate) struct TextReader {
    name: String,
    reader: Reader<Box<dyn Read + Send>>,
}

impl Deref for TextReader {
    type Target = Reader<Box<dyn Read + Send>>;

    fn deref(&self) -> &Self::Target {
        &self.reader
    }
}

impl TextReader {
    /// `encoding` applies if the text has no byte order mark.
    pub(crate) fn open(
        name: String,
        input: Box<dyn Read + Send>,
        encoding: Option<NamedEncoding>,
    ) -> Result<Self, Error> {
        let reader = Reader::new(input, encoding).map_err(|error| read_error(&name, &error))?;
        Ok(TextReader { name, reader })
    }

    pub(crate) fn consume(&mut self, count: usize) {
        self.reader.consume(count);
    }

    pub(crate) fn read_more(&mut self) -> Result<(), Error> {
        self.reader
            .read_more()
            .map_err(|error| read_error(&self.name, &error))
    }

    /// Reads on to the end, or to the first bytes that do not fit the encoding.
    pub(crate) fn scan(mut self) -> Result<Content, Error> {
        let mut lines = LineCounter::default();
        lines.count_returns = true;
        let mut content = Content::Ascii;
        loop {
            let ahead = self.buffered();
            let error = std::str::from_utf8(ahead).err();
            let valid = &ahead[..error.map_or(ahead.len(), |error| error.valid_up_to())];
            lines.advance(valid);
            // Without an `error_len`, the buffer ends inside a character that may continue.
            if error.is_some_and(|error| error.error_len().is_some() || self.ended()) {
                return Ok(Content::Malformed(lines.line_number()));
            }
            if !valid.is_ascii() {
                content = Content::BeyondAscii;
            }
            if self.ended() {
                return Ok(content);
            }
            self.consume(valid.len());
            self.read_more()?;
        }
    }
}

/// What a whole text consists of.
#[derive(Debug, PartialEq)]
pub(crate) enum Content {
    Ascii,
    BeyondAscii,
    /// The number of the first line with bytes that do not fit the encoding.
    Malformed(u64),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_invalid_line_is_found() {
        for (bytes, expected) in [
            (&b"id"[..], Content::Ascii),
            (b"id\r\nZoe\r\n", Content::Ascii),
            ("id\r\nZoë\r\n😀".as_bytes(), Content::BeyondAscii),
            (b"id\r\nZoe\r\nZo\xeb\r\nZo\xeb\r\n", Content::Malformed(3)),
            (b"id\rZoe\rZo\xeb", Content::Malformed(3)),
            (b"id\nZo\xc3", Content::Malformed(2)),
        ] {
            for at in 0..bytes.len() {
                let in_two_reads = Box::new(bytes[..at].chain(&bytes[at..]));
                let text = TextReader::open("f".to_owned(), in_two_reads, None).unwrap();
                assert_eq!(text.scan().unwrap(), expected, "{bytes:x?}, {at}");
            }
        }
    }

    #[test]
    fn an_unknown_encoding_is_to_be_converted() {
        assert_eq!(encoding("Latin1").unwrap().name(), "windows-1252");
        for label in ["cp850", "utf-32", "iso-2022-kr"] {
            assert!(encoding(label).unwrap_err().contains("iconv"), "{label}");
        }
    }
}
