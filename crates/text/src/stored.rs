//! The tolerant decoder of key files and mapping files.
//!
//! Those are stored data, and releases up to 0.7.0 also opened them as UTF-16 without a byte order
//! mark, and as UTF-32. Both kinds begin with an ASCII character, so its zero bytes tell the form.
//! Do not use this for any other file.

use encoding_rs::{UTF_8, UTF_16BE, UTF_16LE};

use crate::reader::{NOT_UTF8, transcode};

/// The text of the file. An error of the kind `InvalidData` names the line that is not text.
pub fn read(bytes: &[u8]) -> std::io::Result<String> {
    Ok(crate::into_string(decode(bytes))?)
}

/// The file as UTF-8, without its byte order mark. Bytes that do not fit come out as invalid UTF-8.
pub fn decode(bytes: &[u8]) -> Vec<u8> {
    // A shell that appends a line end to UTF-16 leaves an odd byte.
    let pairs = &bytes[..bytes.len() & !1];
    let (encoding, bytes) = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [_, 0, 0, 0, ..] => return utf32(bytes, u32::from_le_bytes),
        [0, 0, ..] => return utf32(bytes, u32::from_be_bytes),
        [0xff, 0xfe, ..] | [_, 0, ..] => (UTF_16LE, pairs),
        [0xfe, 0xff, ..] | [0, _, ..] => (UTF_16BE, pairs),
        _ => (UTF_8, bytes),
    };
    let mut text = Vec::new();
    transcode(
        &mut encoding.new_decoder_with_bom_removal(),
        bytes,
        true,
        &mut text,
    );
    text
}

fn utf32(bytes: &[u8], number: fn([u8; 4]) -> u32) -> Vec<u8> {
    let characters = bytes
        .chunks(4)
        .map(|unit| char::from_u32(number(unit.try_into().ok()?)));
    let mut text = Vec::with_capacity(bytes.len());
    for character in characters.skip_while(|character| *character == Some('\u{feff}')) {
        match character {
            Some(character) => text.extend(character.encode_utf8(&mut [0; 4]).bytes()),
            None => text.push(NOT_UTF8),
        }
    }
    text
}
