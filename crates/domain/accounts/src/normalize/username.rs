//! User names: one word of letters, digits and ASCII punctuation, in a single script.
//!
//! The rules are those of PRECIS UsernameCaseMapped (RFC 8265, 3.3) with current Unicode tables,
//! and stricter about characters that look alike. Names are compared after [`text::fold`], and must
//! be in a single script (UTS #39), which excludes a Cyrillic `а` among Latin letters. A name must
//! contain a letter and must not contain `@`, so it cannot be mistaken for a phone number or an
//! email address.

use std::borrow::Cow;

use icu_properties::CodePointMapData;
use icu_properties::props::BidiClass;
use unicode_normalization::char::is_combining_mark;
use unicode_security::MixedScript;
use unicode_segmentation::UnicodeSegmentation;

use super::text;

/// Maximum length of a user name, in grapheme clusters.
const CHARACTERS_MAX: usize = 64;

pub(super) fn canonicalize(value: &str) -> Result<String, String> {
    let name = match value.is_ascii() {
        true => text::trim(value).to_ascii_lowercase(),
        // In some scripts the last letter ends with an invisible character, which trimming would
        // remove. So such letters are replaced by their usual form first.
        false => {
            text::fold(text::trim(&text::to_usual_encoding(value)), true).ok_or(BAD_CHARACTERS_MESSAGE)?
        }
    };
    // Each printable ASCII character is one grapheme cluster, and most names have no other
    // characters.
    let length = match name.bytes().all(|byte| byte.is_ascii_graphic()) {
        true => name.len(),
        false => name.graphemes(true).count(),
    };
    if length == 0 || length > CHARACTERS_MAX {
        return Err(format!("a username must have 1 to {CHARACTERS_MAX} characters"));
    }
    if !has_name_chars_only(&name) {
        return Err(BAD_CHARACTERS_MESSAGE.into());
    }
    if name.contains('@') {
        return Err(
            "a username must not contain @, because it could be mistaken for an email address".into(),
        );
    }
    if name.starts_with('+') || !name.chars().any(char::is_alphabetic) {
        return Err(
            "a username must contain a letter and must not start with +, because it could be mistaken for a phone number"
                .into(),
        );
    }
    if name.is_ascii() {
        return Ok(name);
    }
    if !name.is_single_script() {
        return Err("a username must not mix scripts, such as Latin and Cyrillic letters".into());
    }
    if !satisfies_bidi_rule(&name) {
        return Err(
            "a username in a right-to-left script must start with a letter and end with a letter or a digit"
                .into(),
        );
    }
    Ok(text::to_latin_homoglyphs(name))
}

const BAD_CHARACTERS_MESSAGE: &str = "a username may contain only letters, digits and ASCII punctuation, and no spaces, symbols or invisible characters";

fn has_name_chars_only(name: &str) -> bool {
    // Catalan names contain `l·l`, as in `col·legi`, and Japanese names a middle dot, as in
    // `ジョン・スミス` (RFC 5892, A.3 and A.7).
    const KATAKANA_DOT: char = '\u{30fb}';
    let plain = match name.is_ascii() {
        true => Cow::Borrowed(name),
        false => Cow::Owned(name.replace("l\u{b7}l", "ll")),
    };
    plain
        .chars()
        .all(|c| c.is_ascii_graphic() || c == KATAKANA_DOT || text::is_name_char(c))
}

/// Whether the name stays together when it is displayed in text of the other direction, such as a
/// Hebrew name in English text. This is the Bidi rule (RFC 5893), without the parts that a single
/// script already satisfies.
fn satisfies_bidi_rule(name: &str) -> bool {
    let from_right = |c: char| {
        matches!(
            CodePointMapData::<BidiClass>::new().get(c),
            BidiClass::RightToLeft | BidiClass::ArabicLetter
        )
    };
    if !name.contains(from_right) {
        return true;
    }
    // Hebrew abbreviations end with a geresh, which is stored as an apostrophe.
    let last = name.trim_end_matches(is_combining_mark).chars().next_back();
    name.starts_with(from_right) && last.is_some_and(|c| from_right(c) || c.is_ascii_digit() || c == '\'')
}
