use encoding_rs::{UTF_16BE, UTF_16LE, WINDOWS_1252};

use super::*;

const TEXT: &str = "{\"display_name\":\"Zoë 😀 愛\"}\r\n{}\r\n";

/// A source that returns a few bytes at a time, like a pipe.
struct Pipe<'a>(&'a [u8], usize);

impl Read for Pipe<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.1.min(buffer.len());
        self.0.read(&mut buffer[..count])
    }
}

fn decoded(bytes: &[u8], step: usize, named: Option<&'static Encoding>) -> Result<String, DecodeError> {
    let mut text = Vec::new();
    let read = Reader::new(Pipe(bytes, step), named).and_then(|mut reader| {
        reader.read_to_end(&mut text)?;
        Ok(reader.bytes_read())
    });
    let read = read.map_err(|error| DecodeError::of(&error).unwrap())?;
    assert_eq!(read, bytes.len() as u64);
    into_string(text)
}

fn utf16(text: &str) -> [Vec<u8>; 2] {
    [u16::to_le_bytes, u16::to_be_bytes].map(|bytes| text.encode_utf16().flat_map(bytes).collect())
}

fn utf32(text: &str) -> [Vec<u8>; 2] {
    [u32::to_le_bytes, u32::to_be_bytes].map(|bytes| text.chars().map(u32::from).flat_map(bytes).collect())
}

#[test]
fn a_byte_order_mark_decides_the_encoding() {
    let marked = format!("\u{feff}{TEXT}");
    let [little, big] = utf16(&marked);
    for bytes in [marked.into_bytes(), little, big] {
        for (step, named) in [(1, None), (3, Some(WINDOWS_1252)), (1_000, Some(UTF_16BE))] {
            assert_eq!(decoded(&bytes, step, named).as_deref(), Ok(TEXT), "{bytes:x?}");
        }
    }
}

#[test]
fn without_a_mark_the_encoding_is_the_named_one_or_utf8() {
    let [little, big] = utf16(TEXT);
    for step in [1, 3, 1_000] {
        assert_eq!(decoded(TEXT.as_bytes(), step, None).as_deref(), Ok(TEXT));
        assert_eq!(decoded(&little, step, Some(UTF_16LE)).as_deref(), Ok(TEXT));
        assert_eq!(decoded(&big, step, Some(UTF_16BE)).as_deref(), Ok(TEXT));
        assert_eq!(decoded(b"\xeb", step, Some(WINDOWS_1252)).as_deref(), Ok("ë"));
        assert_eq!(decoded(b"", step, None).as_deref(), Ok(""));
    }
}

#[test]
fn utf16_without_a_mark_and_utf32_are_refused() {
    // The title has no zero byte in UTF-16, and is valid UTF-8.
    for text in [TEXT, "Люди\nid,email\n"] {
        for bytes in [utf16(text), utf32(text), utf32(&format!("\u{feff}{text}"))].concat() {
            for named in [None, Some(WINDOWS_1252)] {
                assert_eq!(
                    decoded(&bytes, 1_000, named),
                    Err(DecodeError::ZeroBytes),
                    "{bytes:x?}"
                );
            }
        }
    }
    for bytes in [utf16(TEXT), utf32(TEXT), utf32(&format!("\u{feff}{TEXT}"))].concat() {
        assert_eq!(
            decoded(&bytes, 1, None),
            Err(DecodeError::ZeroBytes),
            "{bytes:x?}"
        );
    }
    assert_eq!(
        decoded(&utf32(TEXT)[0], 1, Some(UTF_16LE)),
        Err(DecodeError::ZeroBytes)
    );
    assert_eq!(decoded(b"id,note\n1,\0", 1, None).as_deref(), Ok("id,note\n1,\0"));
}

#[test]
fn bytes_that_do_not_fit_are_refused_with_their_line() {
    // Latin-1, a truncated character, an unpaired surrogate, and half a unit.
    for bytes in [
        &b"a\r\nZo\xeb\r\n"[..],
        b"a\nZo\xc3",
        b"\xff\xfe\n\0\x00\xd8b\0",
        b"\xff\xfe\n\0b",
    ] {
        assert_eq!(
            decoded(bytes, 2, None),
            Err(DecodeError::Malformed(2)),
            "{bytes:x?}"
        );
    }
    assert_eq!(
        read(&b"\xeb"[..]).unwrap_err().to_string(),
        "line 1 has bytes that do not fit the encoding; save it as UTF-8"
    );
}

#[test]
fn the_text_after_bytes_that_do_not_fit_is_still_decoded() {
    let mut text = Vec::new();
    let mut reader = Reader::new(&b"\xff\xfea\0\x00\xd8b\0"[..], None).unwrap();
    reader.read_to_end(&mut text).unwrap();
    assert_eq!(text, b"a\xffb");
}

#[test]
fn a_stored_file_opens_in_every_unicode_encoding() {
    for text in [TEXT.to_owned(), format!("\u{feff}{TEXT}")] {
        for bytes in [utf16(&text), utf32(&text)].concat() {
            assert_eq!(stored::decode(&bytes), TEXT.as_bytes(), "{bytes:x?}");
        }
        assert_eq!(stored::decode(text.as_bytes()), TEXT.as_bytes());
    }
    assert_eq!(stored::decode(b"a\0b\0\n"), b"ab");
    assert_eq!(stored::decode(b"a\xebb"), b"a\xffb");
}

#[test]
fn a_shell_reads_a_quoted_word_as_it_was() {
    assert_eq!(shell_quote("s3://bucket/a-b"), "s3://bucket/a-b");
    for word in ["", "a b", "it's \"here\"", "$(id) `id` !1 *", "a\nb"] {
        let script = format!("printf %s. {}", shell_quote(word));
        let output = std::process::Command::new("sh").args(["-c", &script]).output();
        assert_eq!(output.unwrap().stdout, format!("{word}.").as_bytes());
    }
}
