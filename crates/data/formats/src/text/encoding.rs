//! Converts text in any encoding to UTF-8, in pieces of limited size.
//!
//! The encoding is detected from the byte order mark or, if there is none, from zero bytes in the
//! first characters. A file that is not text is refused, with a hint what to do with it. An invalid
//! character becomes a byte that UTF-8 does not allow, so that only its own record is rejected.

use std::io::Read;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

use crate::Error;

/// Number of bytes read at a time.
const CHUNK_BYTES: usize = 256 * 1024;
/// A byte that never occurs in UTF-8.
const INVALID_UTF8_BYTE: u8 = 0xff;

/// The characters from 0x80 in code page 437, the first one of MS-DOS.
const CP437: &str = "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜ¢£¥₧ƒ\
    áíóúñÑªº¿⌐¬½¼¡«»░▒▓│┤╡╢╖╕╣║╗╝╜╛┐\
    └┴┬├─┼╞╟╚╔╩╦╠═╬╧╨╤╥╙╘╒╓╫╪┘┌█▄▌▐▀\
    αßΓπΣσµτΦΘΩδ∞φε∩≡±≥≤⌠⌡÷≈°∙·√ⁿ²■\u{a0}";
/// The characters from 0x80 in code page 850, which MS-DOS used in Western Europe.
const CP850: &str = "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜø£Ø×ƒ\
    áíóúñÑªº¿®¬½¼¡«»░▒▓│┤ÁÂÀ©╣║╗╝¢¥┐\
    └┴┬├─┼ãÃ╚╔╩╦╠═╬¤ðÐÊËÈıÍÎÏ┘┌█▄¦Ì▀\
    ÓßÔÒõÕµþÞÚÛÙýÝ¯´\u{ad}±‗¾¶§÷¸°¨·¹³²■\u{a0}";

/// An encoding that the user has named.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum NamedEncoding {
    /// An encoding that browsers support.
    Web(&'static Encoding),
    /// A code page of MS-DOS, as its characters from 0x80.
    Dos(&'static str),
}

/// The text of a file or a stream.
pub(crate) struct TextReader {
    name: String,
    input: Box<dyn Read + Send>,
    form: Decoding,
    /// Whether the text is taken for UTF-8 because neither the text nor the user names an encoding.
    is_assumed: bool,
    /// Whether the text is converted only because `--encoding` says so, not because of its bytes.
    is_named: bool,
    /// Bytes that have been read but not decoded.
    raw: Vec<u8>,
    /// Decoded text. Everything before `at` has been consumed.
    text: Vec<u8>,
    at: usize,
    bytes_read: u64,
    ended: bool,
}

enum Decoding {
    Utf8,
    Encoded(Box<Decoder>),
    Dos(Vec<char>),
    Utf32 { big_endian: bool },
}

impl TextReader {
    /// Reads the beginning to detect the encoding. `encoding` is used only if the text does not
    /// indicate its own.
    pub(crate) fn open(
        name: String,
        input: Box<dyn Read + Send>,
        encoding: Option<NamedEncoding>,
    ) -> Result<Self, Error> {
        let mut text = TextReader {
            name,
            input,
            form: Decoding::Utf8,
            is_assumed: false,
            is_named: false,
            raw: Vec::new(),
            text: Vec::new(),
            at: 0,
            bytes_read: 0,
            ended: false,
        };
        while text.raw.len() < 4 && !text.ended {
            text.read_raw_chunk()?;
        }
        if let Some((what, remedy)) = detect_binary_format(&text.raw) {
            let file = if text.name == super::STDIN_NAME {
                "FILE".to_owned()
            } else {
                crate::text::quoted(&text.name)
            };
            return Err(Error::invalid(format!("{} is {what}, not text", text.name))
                .hint(remedy.replace("FILE", &file)));
        }
        let is_unknown = matches!(detect_encoding(&text.raw, None), (Decoding::Utf8, 0));
        let (form, mark_bytes) = detect_encoding(&text.raw, encoding);
        text.is_assumed = is_unknown && encoding.is_none();
        text.is_named = is_unknown && !matches!(form, Decoding::Utf8);
        text.form = form;
        text.raw.drain(..mark_bytes);
        text.decode();
        Ok(text)
    }

    /// The decoded text that has not been consumed yet.
    pub(crate) fn buffered(&self) -> &[u8] {
        &self.text[self.at..]
    }

    /// Whether the input ends after the [`buffered`](Self::buffered) text.
    pub(crate) fn ended(&self) -> bool {
        self.ended
    }

    /// Whether the text is taken for UTF-8 because neither the text nor the user names an encoding.
    pub(crate) fn is_assumed_utf8(&self) -> bool {
        self.is_assumed
    }

    /// Whether the text is converted only because `--encoding` says so, not because of its bytes.
    pub(crate) fn is_encoding_from_option(&self) -> bool {
        self.is_named
    }

    /// Consumes this number of bytes.
    pub(crate) fn consume(&mut self, count: usize) {
        self.at += count;
    }

    /// Reads and decodes more text, if there is any.
    pub(crate) fn read_more(&mut self) -> Result<(), Error> {
        if self.at > 0 {
            self.text.drain(..self.at);
            self.at = 0;
        }
        self.read_raw_chunk()?;
        self.decode();
        Ok(())
    }

    /// Number of bytes read from the input, before decoding.
    pub(crate) fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    fn read_raw_chunk(&mut self) -> Result<(), Error> {
        let before = self.raw.len();
        self.raw.resize(before + CHUNK_BYTES, 0);
        let count = loop {
            match self.input.read(&mut self.raw[before..]) {
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                result => break result,
            }
        };
        let count = count.map_err(|error| Error::io(&self.name, &error))?;
        self.raw.truncate(before + count);
        self.bytes_read += count as u64;
        self.ended = count == 0;
        Ok(())
    }

    fn decode(&mut self) {
        match &mut self.form {
            Decoding::Utf8 if self.text.is_empty() => std::mem::swap(&mut self.text, &mut self.raw),
            Decoding::Utf8 => self.text.append(&mut self.raw),
            Decoding::Encoded(decoder) => {
                let mut at = 0;
                loop {
                    let rest = &self.raw[at..];
                    let room = decoder.max_utf8_buffer_length_without_replacement(rest.len());
                    let before = self.text.len();
                    self.text.resize(before + room.unwrap_or(CHUNK_BYTES), 0);
                    let (result, read, written) = decoder.decode_to_utf8_without_replacement(
                        rest,
                        &mut self.text[before..],
                        self.ended,
                    );
                    self.text.truncate(before + written);
                    at += read;
                    match result {
                        DecoderResult::InputEmpty => break,
                        DecoderResult::OutputFull => {}
                        DecoderResult::Malformed(..) => self.text.push(INVALID_UTF8_BYTE),
                    }
                }
                self.raw.clear();
            }
            Decoding::Dos(upper) => {
                for byte in self.raw.drain(..) {
                    let place = usize::from(byte).checked_sub(0x80);
                    push_char(
                        &mut self.text,
                        place.map_or(char::from(byte), |place| upper[place]),
                    );
                }
            }
            Decoding::Utf32 { big_endian } => {
                let (characters, rest) = self.raw.as_chunks();
                for &bytes in characters {
                    let number = if *big_endian {
                        u32::from_be_bytes(bytes)
                    } else {
                        u32::from_le_bytes(bytes)
                    };
                    match char::from_u32(number) {
                        Some(character) => push_char(&mut self.text, character),
                        None => self.text.push(INVALID_UTF8_BYTE),
                    }
                }
                let rest = rest.to_vec();
                if self.ended && !rest.is_empty() {
                    self.text.push(INVALID_UTF8_BYTE);
                }
                self.raw = rest;
            }
        }
    }
}

/// Adds a character to a text in UTF-8.
fn push_char(text: &mut Vec<u8>, character: char) {
    text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
}

/// The encoding, and the length of its byte order mark.
fn detect_encoding(head: &[u8], encoding: Option<NamedEncoding>) -> (Decoding, usize) {
    let encoded = |encoding: &'static Encoding| {
        Decoding::Encoded(Box::new(encoding.new_decoder_without_bom_handling()))
    };
    match head {
        [0xef, 0xbb, 0xbf, ..] => (Decoding::Utf8, 3),
        [0xff, 0xfe, 0, 0, ..] => (Decoding::Utf32 { big_endian: false }, 4),
        [0, 0, 0xfe, 0xff, ..] => (Decoding::Utf32 { big_endian: true }, 4),
        [0xff, 0xfe, ..] => (encoded(UTF_16LE), 2),
        [0xfe, 0xff, ..] => (encoded(UTF_16BE), 2),
        // Without a byte order mark, the zero bytes of the first character show the encoding. That
        // character is ASCII in every supported format.
        [0, 0, 0, 1..=255, ..] => (Decoding::Utf32 { big_endian: true }, 0),
        [1..=255, 0, 0, 0, ..] => (Decoding::Utf32 { big_endian: false }, 0),
        [0, 1..=255, ..] => (encoded(UTF_16BE), 0),
        [1..=255, 0, ..] => (encoded(UTF_16LE), 0),
        _ => match encoding {
            Some(NamedEncoding::Dos(upper)) => (Decoding::Dos(upper.chars().collect()), 0),
            Some(NamedEncoding::Web(encoding)) if encoding != UTF_8 => (encoded(encoding), 0),
            _ => (Decoding::Utf8, 0),
        },
    }
}

/// Recognises common files that are not text. Returns what the file is and a hint.
fn detect_binary_format(head: &[u8]) -> Option<(&'static str, &'static str)> {
    let sheet = "save the sheet as CSV UTF-8 and import that file; unpack archives first";
    Some(match head {
        [0x1f, 0x8b, ..] => ("compressed with gzip", "gunzip -c FILE | holdfast import -"),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => ("compressed with zstd", "zstd -dc FILE | holdfast import -"),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => ("compressed with xz", "xz -dc FILE | holdfast import -"),
        [b'B', b'Z', b'h', _, b'1', b'A', b'Y', ..] => {
            ("compressed with bzip2", "bzip2 -dc FILE | holdfast import -")
        }
        [0x04, 0x22, 0x4d, 0x18, ..] => ("compressed with lz4", "lz4 -dc FILE | holdfast import -"),
        [b'P', b'K', 3, 4, ..] => ("a workbook (.xlsx, .ods) or another ZIP archive", sheet),
        [0xd0, 0xcf, 0x11, 0xe0, ..] => ("a workbook (.xls) or another Office document", sheet),
        [b'P', b'A', b'R', b'1', ..] => ("a Parquet file", "convert it to JSON Lines or CSV first"),
        [0, 0, 0, 0, ..] => (
            "full of zero bytes",
            "the file may have been damaged by a power failure; use another copy",
        ),
        _ => return None,
    })
}

/// Finds an encoding by any of its usual names.
pub fn encoding(label: &str) -> Result<NamedEncoding, String> {
    match label.to_ascii_lowercase().as_str() {
        "cp437" | "ibm437" | "437" => return Ok(NamedEncoding::Dos(CP437)),
        "cp850" | "ibm850" | "850" => return Ok(NamedEncoding::Dos(CP850)),
        _ => {}
    }
    let encoding = Encoding::for_label(label.as_bytes()).map(NamedEncoding::Web);
    encoding.ok_or_else(|| {
        format!(
            "unknown encoding `{label}`; common ones are utf-8, windows-1252, windows-1251, cp850 and shift_jis"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A source that returns a few bytes at a time, like a pipe.
    struct SlowReader(Vec<u8>, usize);

    impl Read for SlowReader {
        fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
            let count = self.0.len().min(self.1).min(buffer.len());
            buffer[..count].copy_from_slice(&self.0[..count]);
            self.0.drain(..count);
            Ok(count)
        }
    }

    fn decoded(bytes: &[u8], step: usize, encoding: Option<NamedEncoding>) -> Vec<u8> {
        let mut text = TextReader::open(
            "f".to_owned(),
            Box::new(SlowReader(bytes.to_vec(), step)),
            encoding,
        )
        .unwrap();
        let mut all = Vec::new();
        loop {
            all.extend_from_slice(text.buffered());
            text.consume(text.buffered().len());
            if text.ended() {
                assert_eq!(text.bytes_read(), bytes.len() as u64);
                return all;
            }
            text.read_more().unwrap();
        }
    }

    #[test]
    fn every_unicode_encoding_is_recognised() {
        let content = "{\"display_name\":\"Zoë 😀 愛\"}\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| content.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        let utf32 =
            |bytes: fn(u32) -> [u8; 4]| content.chars().flat_map(|c| bytes(c.into())).collect::<Vec<u8>>();
        for (mark, bytes) in [
            (&b"\xef\xbb\xbf"[..], content.as_bytes().to_vec()),
            (b"\xff\xfe", utf16(u16::to_le_bytes)),
            (b"\xfe\xff", utf16(u16::to_be_bytes)),
            (b"\xff\xfe\0\0", utf32(u32::to_le_bytes)),
            (b"\0\0\xfe\xff", utf32(u32::to_be_bytes)),
        ] {
            for step in [1, 3, 1_000] {
                let marked = [mark, &bytes[..]].concat();
                assert_eq!(
                    decoded(&marked, step, None),
                    content.as_bytes(),
                    "{mark:x?}, {step}"
                );
                assert_eq!(
                    decoded(&bytes, step, None),
                    content.as_bytes(),
                    "without {mark:x?}, {step}"
                );
            }
        }
    }

    #[test]
    fn encodings_other_than_unicode_must_be_named() {
        let windows = encoding("windows-1252").unwrap();
        assert_eq!(decoded(b"Zo\xeb", 1, Some(windows)), "Zoë".as_bytes());
        assert_eq!(decoded(b"Zo\xeb", 1, None), b"Zo\xeb");
        assert_eq!(
            decoded(b"\xef\xbb\xbfZo\xc3\xab", 1, Some(windows)),
            "Zoë".as_bytes()
        );
        assert!(encoding("klingon").is_err());
    }

    #[test]
    fn a_named_encoding_is_used_only_if_the_text_does_not_show_its_own() {
        for (bytes, label, is_named) in [
            (&b"Zo\xeb;"[..], "windows-1252", true),
            (b"Zoe;", "cp850", true),
            (b"Zoe;", "utf-8", false),
            (b"\xef\xbb\xbfZoe", "windows-1252", false),
            (b"Z\0o\0", "windows-1252", false),
        ] {
            let input = Box::new(SlowReader(bytes.to_vec(), 100));
            let text = TextReader::open("f".to_owned(), input, encoding(label).ok()).unwrap();
            assert_eq!(text.is_encoding_from_option(), is_named, "{bytes:x?}, {label}");
        }
    }

    #[test]
    fn the_code_pages_of_ms_dos_are_known() {
        for (label, bytes, text) in [
            ("cp850", b"Zo\x89 \x9d\xff", "Zoë Ø\u{a0}"),
            ("IBM850", b"Zo\x89 \x9d\xff", "Zoë Ø\u{a0}"),
            ("437", b"Zo\x89 \x9d\xff", "Zoë ¥\u{a0}"),
        ] {
            let named = encoding(label).unwrap();
            assert_eq!(decoded(bytes, 2, Some(named)), text.as_bytes(), "{label}");
        }
        assert!([CP437, CP850].iter().all(|upper| upper.chars().count() == 128));
    }

    #[test]
    fn an_invalid_character_becomes_invalid_utf8() {
        // An unpaired UTF-16 surrogate.
        assert_eq!(decoded(b"\xff\xfea\0\x00\xd8b\0", 2, None), b"a\xffb");
        assert_eq!(decoded(b"\xff\xfea\0b", 2, None), b"a\xff");
    }

    #[test]
    fn files_that_are_not_text_are_refused_with_a_hint() {
        for (bytes, words) in [
            (&b"\x1f\x8b\x08\0"[..], "gunzip -c f | holdfast import -"),
            (b"\x28\xb5\x2f\xfd", "zstd -dc f"),
            (b"PK\x03\x04", "CSV UTF-8"),
            (b"\0\0\0\0\0", "another copy"),
        ] {
            let open = TextReader::open("f".to_owned(), Box::new(SlowReader(bytes.to_vec(), 100)), None);
            let failure = open.err().unwrap();
            assert!(
                failure.hint.as_deref().unwrap().contains(words),
                "{}",
                failure.message
            );
        }
    }
}
