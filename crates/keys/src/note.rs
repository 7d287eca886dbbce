//! Signed notes with Ed25519, as <https://c2sp.org/signed-note> specifies them.
//!
//! A note is a text, an empty line, and a line for each signature. People can read it, and other
//! programs can verify it, such as Go's package `golang.org/x/mod/sumdb/note`. The signature covers
//! the exact bytes. So a note that an editor has saved in another form is refused, with the cause.

use base64::prelude::{BASE64_STANDARD, Engine};
use ring::digest::{SHA256, digest};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

use crate::DataKey;

/// The size of the largest note that [`verify`] accepts.
pub const NOTE_BYTES_MAX: usize = 1 << 20;
/// The algorithm ID of Ed25519 in the signed note specification.
const ED25519_ALGORITHM_ID: u8 = 1;
const SIGNATURE_LINE_PREFIX: &str = "\u{2014} ";

/// Why a signed note (a text with its signatures) failed verification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoteError {
    /// The verifier key is malformed.
    #[error("the key is not valid: {0}")]
    BadKey(&'static str),
    /// The bytes are not in the signed note format.
    #[error("this is not a signed note: {0}")]
    Malformed(&'static str),
    /// The signed note was reformatted after signing, for example with different line endings.
    #[error("it was saved {0}, which changes the signed bytes; use the original file")]
    Converted(&'static str),
    /// The note has no signature made with the given key.
    #[error("it is signed by the key {signer}, not by {expected}")]
    OtherKey {
        /// The key name and ID in the note's first signature. They are not verified.
        signer: String,
        /// The name and ID of the given key.
        expected: String,
    },
    /// The signature does not match the text.
    #[error("the signature does not fit the text, so one of them was changed after the signing")]
    Changed,
}

/// Signs `text` with the key derived from `seed`.
///
/// The result is always a valid note. A missing last line end is added, and other control
/// characters become U+FFFD. Spaces and `+` in `name` become `-`.
pub fn sign(name: &str, seed: &DataKey, text: &str) -> String {
    let mut text = text.replace(is_forbidden_in_text, "\u{fffd}");
    if !text.ends_with('\n') {
        text.push('\n');
    }
    let pair = key_pair(seed);
    let key = Verifier::from_key_pair(name, &pair);
    let signature = [&key.id().to_be_bytes(), pair.sign(text.as_bytes()).as_ref()].concat();
    let signature = BASE64_STANDARD.encode(signature);
    format!("{text}\n{SIGNATURE_LINE_PREFIX}{} {signature}\n", key.name)
}

/// The public key that verifies what [`sign`] makes with this name and seed: `NAME+ID+KEY`.
pub fn verifier_key(name: &str, seed: &DataKey) -> String {
    let key = Verifier::from_key_pair(name, &key_pair(seed));
    let typed = BASE64_STANDARD.encode(&key.typed);
    format!("{}+{typed}", key_label(&key.name, key.id()))
}

/// Verifies a note with `verifier_key`, and returns its text. Signatures of other keys are ignored.
///
/// # Errors
/// See [`NoteError`].
pub fn verify(note: &[u8], verifier_key: &str) -> Result<String, NoteError> {
    let key = Verifier::parse(verifier_key.trim())?;
    let (text, signatures) = split_note(note)?;
    let id = key.id();
    let mut known = signatures
        .iter()
        .filter(|one| one.name == key.name && one.id == id);
    // Check only the first matching signature, as Go does, so that a long note cannot cost much
    // CPU.
    let Some(signature) = known.next() else {
        return Err(NoteError::OtherKey {
            signer: key_label(&signatures[0].name.escape_debug().to_string(), signatures[0].id),
            expected: key_label(&key.name, id),
        });
    };
    UnparsedPublicKey::new(&ED25519, &key.typed[1..])
        .verify(text.as_bytes(), &signature.bytes)
        .map_err(|_| NoteError::Changed)?;
    Ok(text.to_owned())
}

fn key_pair(seed: &DataKey) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(seed.bytes()).expect("any 32 bytes are a seed")
}

fn is_forbidden_in_text(character: char) -> bool {
    character < ' ' && character != '\n'
}

fn is_forbidden_in_name(character: char) -> bool {
    character < ' ' || character.is_whitespace() || character == '+'
}

fn is_valid_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(is_forbidden_in_name)
}

fn key_label(name: &str, id: u32) -> String {
    format!("{name}+{id:08x}")
}

struct Verifier {
    name: String,
    /// [`ED25519_ALGORITHM_ID`] and the public key.
    typed: Vec<u8>,
}

impl Verifier {
    fn from_key_pair(name: &str, pair: &Ed25519KeyPair) -> Self {
        let name = if name.is_empty() { "-" } else { name };
        Verifier {
            name: name.replace(is_forbidden_in_name, "-"),
            typed: [&[ED25519_ALGORITHM_ID], pair.public_key().as_ref()].concat(),
        }
    }

    fn parse(text: &str) -> Result<Self, NoteError> {
        let form = NoteError::BadKey("it must have the form NAME+ID+KEY");
        let (name, rest) = text.split_once('+').ok_or(form.clone())?;
        let (id, typed) = rest.split_once('+').filter(|_| is_valid_name(name)).ok_or(form)?;
        let typed = BASE64_STANDARD.decode(typed).unwrap_or_default();
        if typed.len() != 33 || typed[0] != ED25519_ALGORITHM_ID {
            return Err(NoteError::BadKey("its last part is not a whole Ed25519 key"));
        }
        let name = name.to_owned();
        let key = Verifier { name, typed };
        if !id.eq_ignore_ascii_case(&format!("{:08x}", key.id())) {
            return Err(NoteError::BadKey(
                "its parts do not belong together; copy it again",
            ));
        }
        Ok(key)
    }

    fn id(&self) -> u32 {
        let hash = digest(&SHA256, &[self.name.as_bytes(), b"\n", &self.typed].concat());
        u32::from_be_bytes(*hash.as_ref().first_chunk().expect("a hash has 32 bytes"))
    }
}

struct Signature<'n> {
    name: &'n str,
    id: u32,
    bytes: Vec<u8>,
}

impl<'n> Signature<'n> {
    fn parse(line: &'n str) -> Option<Self> {
        let (name, encoded) = line.strip_prefix(SIGNATURE_LINE_PREFIX)?.split_once(' ')?;
        let decoded = BASE64_STANDARD.decode(encoded).ok()?;
        let (id, bytes) = decoded.split_first_chunk()?;
        (is_valid_name(name) && !bytes.is_empty()).then(|| Signature {
            name,
            id: u32::from_be_bytes(*id),
            bytes: bytes.to_vec(),
        })
    }
}

/// Splits a note into its text and its signatures, of which there is at least one.
fn split_note(note: &[u8]) -> Result<(&str, Vec<Signature<'_>>), NoteError> {
    use NoteError::{Converted, Malformed};
    match note {
        [] => return Err(Malformed("it is empty")),
        _ if note.len() > NOTE_BYTES_MAX => return Err(Malformed("it is larger than 1 MiB")),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => return Err(Converted("as UTF-16")),
        [0xef, 0xbb, 0xbf, ..] => return Err(Converted("with a byte order mark")),
        [.., b'\r', b'\n'] => return Err(Converted("with Windows line ends (CRLF)")),
        [.., b'\n', b'\n'] => return Err(Converted("with an empty line at its end")),
        _ => {}
    }
    let note = str::from_utf8(note).map_err(|_| Malformed("it is not UTF-8"))?;
    if note.contains(is_forbidden_in_text) {
        return Err(Malformed(
            "it contains a control character, such as a tab or a carriage return",
        ));
    }
    let end = note.rfind("\n\n");
    let end = end.ok_or(Malformed("it has no empty line before a signature"))?;
    let lines = note[end + 2..].split_terminator('\n');
    let signatures: Option<Vec<_>> = lines.map(Signature::parse).collect();
    let signatures = signatures.ok_or(Malformed(
        "a line after the last empty line is not a whole signature",
    ))?;
    if !note.ends_with('\n') {
        return Err(Converted("without its last line end"));
    }
    Ok((&note[..=end], signatures))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "holdfast/test";
    const TEXT: &str = "erased: Zoë\n\nstage: clean\n";
    // Go's `sumdb/note` makes the same key and note from this name, seed and text.
    const KEY: &str = "holdfast/test+28917a0f+AepKbGPinFIKvvVQexMuxfmVR3auvr57kkIe6mkURtIs";
    const NOTE: &str = "erased: Zoë\n\nstage: clean\n\n— holdfast/test \
        KJF6Dwrd1eV154W/TKO6BgMkvEl3qpOFIFASkcyoccV2Slc3NZ3U1ebna1JqHlNZQTSCXXV6GglfE8WIlKSXSAQBnwY=\n";

    fn seed() -> DataKey {
        DataKey::from([7; 32])
    }

    #[test]
    fn a_note_and_its_key_have_these_bytes() {
        assert_eq!(verifier_key(NAME, &seed()), KEY);
        assert_eq!(sign(NAME, &seed(), TEXT), NOTE);
        assert_eq!(verify(NOTE.as_bytes(), &format!(" {KEY}\r\n")).unwrap(), TEXT);
    }

    #[test]
    fn every_changed_bit_and_every_cut_is_refused() {
        for at in 0..NOTE.len() {
            assert!(verify(&NOTE.as_bytes()[..at], KEY).is_err(), "{at}");
            for bit in 0..8 {
                let mut changed = NOTE.as_bytes().to_vec();
                changed[at] ^= 1 << bit;
                assert!(verify(&changed, KEY).is_err(), "{at} {bit}");
            }
        }
        let changed = NOTE.replace("clean", "final");
        assert_eq!(verify(changed.as_bytes(), KEY), Err(NoteError::Changed));
    }

    #[test]
    fn signatures_of_other_keys_are_ignored() {
        let other = sign(NAME, &DataKey::random(), TEXT);
        let refusal = verify(other.as_bytes(), KEY);
        assert!(matches!(refusal, Err(NoteError::OtherKey { .. })));
        let both = format!("{other}{}\n", NOTE.lines().last().unwrap());
        assert_eq!(verify(both.as_bytes(), KEY).unwrap(), TEXT);
    }

    #[test]
    fn a_refusal_names_its_cause() {
        let utf16 = format!("\u{feff}{NOTE}");
        let notes: [(Vec<u8>, &str); 7] = [
            (NOTE.replace('\n', "\r\n").into(), "CRLF"),
            (format!("\u{feff}{NOTE}").into(), "byte order mark"),
            (
                utf16.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                "UTF-16",
            ),
            (NOTE.trim_end().into(), "last line end"),
            (format!("{NOTE}\n").into(), "empty line at its end"),
            (TEXT.into(), "not a whole signature"),
            (vec![b'a'; NOTE_BYTES_MAX + 1], "1 MiB"),
        ];
        for (note, cause) in notes {
            let message = verify(&note, KEY).unwrap_err().to_string();
            assert!(message.contains(cause), "{message}");
        }
        for key in ["", NAME, &KEY[..KEY.len() - 4], &KEY[1..]] {
            let refusal = verify(NOTE.as_bytes(), key);
            assert!(matches!(refusal, Err(NoteError::BadKey(_))), "{key}");
        }
    }

    #[test]
    fn any_name_and_text_give_a_valid_note() {
        for (name, text, signed) in [("a b+c", "x\ty", "x\u{fffd}y\n"), ("", "", "\n")] {
            let note = sign(name, &seed(), text);
            assert_eq!(
                verify(note.as_bytes(), &verifier_key(name, &seed())).unwrap(),
                signed
            );
        }
    }
}
