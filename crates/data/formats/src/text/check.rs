//! Checks the encoding of a whole text before any of it is imported.

use super::encoding::Text;
use super::split::Lines;
use crate::Error;

/// The result of reading a text as UTF-8.
#[derive(Debug, PartialEq)]
enum Found {
    /// Only ASCII, which is the same in most encodings.
    Ascii,
    /// Valid UTF-8 with other characters. Text in another encoding is hardly ever valid.
    Utf8,
    /// Not valid from this line on.
    Invalid(u64),
}

/// Refuses a text that would be imported in the wrong encoding: valid UTF-8 if the user names
/// another encoding (`is_named`), or anything else if the user names none. `text` is read without
/// the named encoding.
pub(crate) fn encoding(name: &str, text: Text, is_named: bool) -> Result<(), Error> {
    match (found(text)?, is_named) {
        (Found::Invalid(line), false) => {
            let what = format!("{name}, line {line}: not valid UTF-8; nothing was imported");
            Err(Error::invalid(what).hint(
                "name the encoding of the file, such as --encoding windows-1252, or cp850 for MS-DOS. With \
                 --encoding utf-8, only the invalid lines are rejected",
            ))
        }
        (Found::Utf8, true) => {
            let what =
                format!("{name} is UTF-8, but --encoding names another encoding; nothing was imported");
            Err(Error::invalid(what).hint(
                "omit --encoding. If the file is not UTF-8 after all, convert it first, for example with iconv",
            ))
        }
        _ => Ok(()),
    }
}

fn found(mut text: Text) -> Result<Found, Error> {
    let mut lines = Lines::default();
    lines.count_returns = true;
    let mut found = Found::Ascii;
    loop {
        let ahead = text.ahead();
        let (valid, is_invalid) = match std::str::from_utf8(ahead) {
            Ok(_) => (ahead.len(), false),
            // Without `error_len`, the text may continue with the rest of the character.
            Err(error) => (error.valid_up_to(), error.error_len().is_some() || text.ended()),
        };
        lines.pass(&ahead[..valid]);
        if is_invalid {
            return Ok(Found::Invalid(lines.next()));
        }
        if !ahead[..valid].is_ascii() {
            found = Found::Utf8;
        }
        if text.ended() {
            return Ok(found);
        }
        text.take(valid);
        text.more()?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A source that returns one byte at a time.
    struct Drops(std::slice::Iter<'static, u8>);

    impl std::io::Read for Drops {
        fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
            Ok(self.0.next().map_or(0, |byte| {
                buffer[0] = *byte;
                1
            }))
        }
    }

    fn text(content: &'static [u8]) -> Text {
        Text::open("f".to_owned(), Box::new(Drops(content.iter())), None).unwrap()
    }

    #[test]
    fn the_first_invalid_line_is_found() {
        for (content, expected) in [
            (&b""[..], Found::Ascii),
            (b"id\r\nZoe\r\n", Found::Ascii),
            ("id\r\nZoë\r\n😀".as_bytes(), Found::Utf8),
            (b"id\r\nZoe\r\nZo\xeb\r\nZo\xeb\r\n", Found::Invalid(3)),
            (b"id\rZoe\rZo\xeb", Found::Invalid(3)),
            (b"id\nZo\xc3", Found::Invalid(2)),
        ] {
            assert_eq!(found(text(content)).unwrap(), expected, "{content:x?}");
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
            let refused = encoding("f", text(content), is_named).err();
            let hint = refused.and_then(|failure| failure.hint);
            assert_eq!(hint.is_some(), words.is_some(), "{content:x?}, {is_named}");
            assert!(hint.unwrap_or_default().contains(words.unwrap_or_default()));
        }
    }
}
