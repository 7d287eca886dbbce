//! Checks the encoding of a whole text before any of it is imported.

use super::encoding::TextReader;
use super::split::LineCounter;
use crate::Error;

/// The result of reading a text as UTF-8.
#[derive(Debug, PartialEq)]
enum Utf8Validity {
    /// Only ASCII, which is the same in most encodings.
    Ascii,
    /// Valid UTF-8 with non-ASCII characters. Text in another encoding is hardly ever valid UTF-8.
    Utf8,
    /// The text is not valid UTF-8. The number is the line of the first error.
    Invalid(u64),
}

/// Refuses a text that would be imported in the wrong encoding. If `--encoding` names another
/// encoding (`is_named`), the text must not be valid UTF-8 with non-ASCII characters. Otherwise it
/// must be valid UTF-8. `text` must be opened without the named encoding.
pub(crate) fn check_encoding(name: &str, text: TextReader, is_named: bool) -> Result<(), Error> {
    match (scan_utf8(text)?, is_named) {
        (Utf8Validity::Invalid(line), false) => {
            let what = format!("{name}, line {line}: not valid UTF-8; nothing was imported");
            Err(Error::invalid(what).hint(
                "name the encoding of the file, such as --encoding windows-1252, or cp850 for MS-DOS. With \
                 --encoding utf-8, only the invalid lines are rejected",
            ))
        }
        (Utf8Validity::Utf8, true) => {
            let what =
                format!("{name} is UTF-8, but --encoding names another encoding; nothing was imported");
            Err(Error::invalid(what).hint(
                "omit --encoding. If the file is not UTF-8 after all, convert it first, for example with iconv",
            ))
        }
        _ => Ok(()),
    }
}

fn scan_utf8(mut text: TextReader) -> Result<Utf8Validity, Error> {
    let mut lines = LineCounter::default();
    lines.count_returns = true;
    let mut found = Utf8Validity::Ascii;
    loop {
        let ahead = text.buffered();
        let (valid, is_invalid) = match std::str::from_utf8(ahead) {
            Ok(_) => (ahead.len(), false),
            // If `error_len` is `None`, the buffer ends inside a character that may continue.
            Err(error) => (error.valid_up_to(), error.error_len().is_some() || text.ended()),
        };
        lines.advance(&ahead[..valid]);
        if is_invalid {
            return Ok(Utf8Validity::Invalid(lines.line_number()));
        }
        if !ahead[..valid].is_ascii() {
            found = Utf8Validity::Utf8;
        }
        if text.ended() {
            return Ok(found);
        }
        text.consume(valid);
        text.read_more()?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A source that returns one byte at a time.
    struct SlowReader(std::slice::Iter<'static, u8>);

    impl std::io::Read for SlowReader {
        fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
            Ok(self.0.next().map_or(0, |byte| {
                buffer[0] = *byte;
                1
            }))
        }
    }

    fn text(content: &'static [u8]) -> TextReader {
        TextReader::open("f".to_owned(), Box::new(SlowReader(content.iter())), None).unwrap()
    }

    #[test]
    fn the_first_invalid_line_is_found() {
        for (content, expected) in [
            (&b""[..], Utf8Validity::Ascii),
            (b"id\r\nZoe\r\n", Utf8Validity::Ascii),
            ("id\r\nZoë\r\n😀".as_bytes(), Utf8Validity::Utf8),
            (b"id\r\nZoe\r\nZo\xeb\r\nZo\xeb\r\n", Utf8Validity::Invalid(3)),
            (b"id\rZoe\rZo\xeb", Utf8Validity::Invalid(3)),
            (b"id\nZo\xc3", Utf8Validity::Invalid(2)),
        ] {
            assert_eq!(scan_utf8(text(content)).unwrap(), expected, "{content:x?}");
        }
    }

    #[test]
    fn a_text_must_have_the_encoding_in_which_it_is_read() {
        for (content, is_named, words) in [
            ("id\nMüller\n".as_bytes(), true, Some("omit --encoding")),
            (b"id\nM\xfcller\n", false, Some("name the encoding")),
            ("id\nMüller\n".as_bytes(), false, None),
            (b"id\nM\xfcller\n", true, None),
            (b"id\nMueller\n", true, None),
        ] {
            let refused = check_encoding("f", text(content), is_named).err();
            let hint = refused.and_then(|failure| failure.hint);
            assert_eq!(hint.is_some(), words.is_some(), "{content:x?}, {is_named}");
            assert!(hint.unwrap_or_default().contains(words.unwrap_or_default()));
        }
    }
}
