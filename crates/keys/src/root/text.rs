//! The text of a key file, which a key command prints as well.
//!
//! Each line has a version and 64 hexadecimal digits. Digits alone are version 1, and `#` begins a
//! comment. Any Unicode encoding, any line ends and any spaces are accepted. Error messages
//! give only a line's number, because even a malformed line may reveal most of a key.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};
use std::path::Path;

use zeroize::Zeroizing;

use super::KeySourceError;
use super::versions::RootKeyVersions;
use crate::DataKey;

/// The size limit for a key file, a command's output and a server's response. It has room for
/// 10,000 key versions.
pub(crate) const KEY_SOURCE_BYTES_MAX: usize = 1 << 20;

/// Reads a file that contains a secret. This blocks.
pub(crate) fn read_secret_file(path: &Path) -> Result<Zeroizing<Vec<u8>>, KeySourceError> {
    let failed = |error: std::io::Error| match error.kind() {
        ErrorKind::NotFound => {
            KeySourceError::permanent("it does not exist; correct the path, or put a copy there")
        }
        ErrorKind::PermissionDenied => {
            KeySourceError::permanent("this user may not read it; change its owner or mode")
        }
        _ => KeySourceError::transient(format!("it cannot be read: {error}")),
    };
    // Check the file type first, because opening a pipe could block forever.
    let metadata = std::fs::metadata(path).map_err(failed)?;
    if !metadata.is_file() {
        return Err(KeySourceError::permanent(
            "it is not a regular file; correct the path",
        ));
    }
    if metadata.len() > KEY_SOURCE_BYTES_MAX as u64 {
        return Err(KeySourceError::permanent(
            "it is larger than 1 MiB; correct the path",
        ));
    }
    // Allocate the whole buffer at once: reallocating it would leave copies of the secret behind.
    let mut content = Zeroizing::new(Vec::with_capacity(metadata.len() as usize + 1));
    let file = std::fs::File::open(path).map_err(failed)?;
    file.take(KEY_SOURCE_BYTES_MAX as u64)
        .read_to_end(&mut content)
        .map_err(failed)?;
    Ok(content)
}

/// The text with `\n` as its line end, and without the byte order marks of concatenated files.
pub(crate) fn decode_text(bytes: &[u8]) -> Zeroizing<String> {
    // A comment may be in any encoding. Elsewhere, the parser refuses the replacement character.
    let decoded = Zeroizing::new(holdfast_text::stored::decode(bytes));
    let text = Zeroizing::new(String::from_utf8_lossy(&decoded).into_owned());
    let mut plain = Zeroizing::new(String::with_capacity(text.len()));
    let mut before = ' ';
    for character in text.chars() {
        match (std::mem::replace(&mut before, character), character) {
            ('\r', '\n') | (_, '\u{feff}') => {}
            (_, '\r') => plain.push('\n'),
            _ => plain.push(character),
        }
    }
    plain
}

/// Parses the text of a key file, which must have at least one version.
pub(crate) fn parse_key_file(bytes: &[u8]) -> Result<RootKeyVersions, KeySourceError> {
    let mut keys = BTreeMap::new();
    for (number, line) in (1..).zip(decode_text(bytes).lines()) {
        let wrong = |why: &str| KeySourceError::permanent(format!("line {number} {why}"));
        let content = line.split('#').next().unwrap_or_default();
        let (version, digits) = match content.split_whitespace().collect::<Vec<_>>()[..] {
            [] => continue,
            [digits] => ("1", digits),
            [version, digits] => (version, digits),
            _ => {
                return Err(wrong(
                    "has more than two words; it must have a version and 64 hexadecimal digits",
                ));
            }
        };
        let version = version.parse::<u32>().ok().filter(|version| *version > 0);
        let version =
            version.ok_or_else(|| wrong("must begin with a version, which is a number from 1 on"))?;
        if !digits.chars().all(|digit| digit.is_ascii_hexdigit()) {
            return Err(wrong(
                "has a key with other characters than 0-9 and a-f; remove quotes, and convert base64 or raw bytes",
            ));
        }
        let key = blake3::Hash::from_hex(digits).map_err(|_| {
            wrong(&format!(
                "has a key of {} digits, not 64; copy it again",
                digits.len()
            ))
        })?;
        let key = DataKey::from(*key.as_bytes());
        if *keys.entry(version).or_insert_with(|| key.clone()) != key {
            return Err(wrong(&format!(
                "has a second key for version {version}; give each key its own version"
            )));
        }
    }
    let versions = RootKeyVersions(keys);
    versions.newest()?;
    Ok(versions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_as_people_save_them_give_the_same_keys() {
        let (one, two) = ("ab".repeat(32), "cd".repeat(32));
        let text = format!("# Schlüssel\n1 {one}\n\n2 {two}\n");
        let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let files: [Vec<u8>; 13] = [
            text.clone().into(),
            text.trim_end().to_uppercase().into(),
            text.replace('\n', "\r").into(),
            text.replace(' ', " \t\u{a0}").replace('\n', " \n ").into(),
            text.chars().map(|latin1| latin1 as u8).collect(),
            marked.clone().into(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            marked
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .chain(*b"\n")
                .collect(),
            format!("\u{feff}1 {one}\n\u{feff}2 {two}\n").into(),
            format!("2 {two} # new\n{one}\n2 {two}").into(),
        ];
        let expected = BTreeMap::from([(1, DataKey::from([0xab; 32])), (2, DataKey::from([0xcd; 32]))]);
        for (number, file) in files.iter().enumerate() {
            assert_eq!(parse_key_file(file).unwrap().0, expected, "{number}");
        }
    }

    #[test]
    fn a_broken_file_is_explained_without_its_digits() {
        let key = "ab".repeat(32);
        let files = [
            ("# nothing\n".to_owned(), "it has no key"),
            (
                format!("\r\n\r\n1 {}", &key[1..]),
                "line 3 has a key of 63 digits",
            ),
            (format!("\"{key}\""), "other characters"),
            (format!("0 {key}"), "must begin with a version"),
            (format!("{key} 1"), "must begin with a version"),
            (format!("1 {} {}", &key[..32], &key[32..]), "more than two words"),
            (
                format!("{key}\n{}", "ba".repeat(32)),
                "line 2 has a second key for version 1",
            ),
        ];
        for (file, cause) in files {
            let why = parse_key_file(file.as_bytes()).err().unwrap().why;
            assert!(why.contains(cause) && !why.contains("abab"), "{why}");
        }
    }
}
