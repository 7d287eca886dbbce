//! Text as people search for it: without differences of case, accents and white space.
//!
//! [`text::fold`] removes the differences that a reader does not see. A person who searches also
//! leaves accents out, because the keyboard lacks them or the name was heard on the phone. So `Zoë`
//! is found as `zoe`. Marks that are letters of their own stay, such as the vowels of Hindi.
//!
//! These rules may change between releases, because each account has a list of its index rows, by
//! which the old rows are found and deleted. Until the indexes have been built again, texts that
//! the old rules folded differently are not found.

use icu_properties::CodePointMapData;
use icu_properties::props::Script;
use rlibphonenumber::{PHONE_NUMBER_UTIL, PhoneNumberFormat};
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::{canonical_combining_class, is_combining_mark};

use super::{phone, text};

/// Normalises a text for searching, by removing differences of case, accents and white space.
pub(crate) fn to_searchable(value: &str) -> String {
    let folded = match value.is_ascii() {
        true => value.to_ascii_lowercase(),
        false => strip_accents(&text::fold(value, true).unwrap_or_else(|| value.to_lowercase())),
    };
    let words = folded.split(|c: char| c.is_whitespace() || c.is_control());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    words.join(" ")
}

/// The words of a result of [`to_searchable`], without the punctuation between them. One space
/// separates them, except in scripts where people write a name with or without it.
pub(crate) fn strip_punctuation(searchable: &str) -> String {
    let is_separator = |c: char| !c.is_alphanumeric() && !is_combining_mark(c);
    let mut joined = String::with_capacity(searchable.len());
    for word in searchable.split(is_separator).filter(|word| !word.is_empty()) {
        let last = joined.chars().rfind(|c| !is_combining_mark(*c));
        if last.is_some_and(|last| {
            !is_in_script_without_spaces(last) || !word.starts_with(is_in_script_without_spaces)
        }) {
            joined.push(' ');
        }
        joined.push_str(word);
    }
    joined
}

/// Whether the character is of a script in which names are written without spaces.
pub(crate) fn is_in_script_without_spaces(c: char) -> bool {
    const SCRIPTS_WITHOUT_SPACES: [Script; 8] = [
        Script::Han,
        Script::Hiragana,
        Script::Katakana,
        Script::Hangul,
        Script::Thai,
        Script::Lao,
        Script::Khmer,
        Script::Myanmar,
    ];
    // Japanese marks a long vowel with `ー`, which belongs to no single script.
    !c.is_ascii() && (c == 'ー' || SCRIPTS_WITHOUT_SPACES.contains(&CodePointMapData::<Script>::new().get(c)))
}

/// Removes accents, and replaces letters such as `æ` by what people type on keyboards without them.
fn strip_accents(folded: &str) -> String {
    let mut plain = String::with_capacity(folded.len());
    for c in folded.nfd().filter(|c| !is_accent(*c)) {
        match c {
            'æ' => plain.push_str("ae"),
            'œ' => plain.push_str("oe"),
            'þ' => plain.push_str("th"),
            'ø' => plain.push('o'),
            'ł' => plain.push('l'),
            'đ' | 'ð' => plain.push('d'),
            'ħ' => plain.push('h'),
            'ŧ' => plain.push('t'),
            _ => plain.push(c),
        }
    }
    plain
}

/// Whether people leave this mark out when they type: accents, and the vowel points of Hebrew,
/// Arabic and Syriac. The classes are those of the Unicode Character Database (UAX #44, 5.7.4).
fn is_accent(c: char) -> bool {
    matches!(canonical_combining_class(c), 10..=36 | 200..)
}

/// The digits of a number (E.164) in its national format: `0446681800` for `+41446681800`.
pub(crate) fn national_digits(number: &str) -> Option<String> {
    let parsed = PHONE_NUMBER_UTIL.parse(number, None).ok()?;
    let written = PHONE_NUMBER_UTIL.format(&parsed, PhoneNumberFormat::National);
    Some(written.chars().filter(char::is_ascii_digit).collect())
}

/// Normalises a phone number prefix for a search: digits, after a `+` if they begin with the
/// country code.
///
/// # Errors
/// What is wrong with it.
pub(crate) fn phone_digits(typed: &str) -> Result<String, String> {
    let dialled = phone::dialled_digits(typed)?;
    // No national number begins with two zeros, because most countries use them as the
    // international prefix.
    if let Some(abroad) = dialled.strip_prefix("00") {
        return Ok(format!("+{abroad}"));
    }
    Ok(dialled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_accents_and_white_space_make_no_difference() {
        for (one, other) in [
            ("Zoë  Müller", "zoe muller"),
            ("ZOE\u{308} MU\u{308}LLER ", "zoe muller"),
            ("Søren Kierkegård", "soren kierkegard"),
            ("Łukasz", "lukasz"),
            ("Straße", "STRASSE"),
            ("Nguyễn Thị Đào", "nguyen thi dao"),
            ("O’Brien", "o'brien"),
            ("İpek", "ipek"),
            ("Ann\u{a0}Lee", "ann lee"),
            ("Έλενα", "ελενα"),
            ("שָׁלוֹם", "שלום"),
        ] {
            assert_eq!(to_searchable(one), to_searchable(other), "{one}");
        }
    }

    #[test]
    fn letters_that_are_written_with_marks_stay_different() {
        for (one, other) in [("कि", "कु"), ("กี", "กุ"), ("が", "か")] {
            assert_ne!(to_searchable(one), to_searchable(other), "{one}");
        }
    }

    #[test]
    fn nothing_below_a_space_remains() {
        let folded = to_searchable("\u{0}a\u{1}\tb\u{7f}ü\u{85}\n");
        assert_eq!(folded, "a b u");
    }

    #[test]
    fn a_phone_number_is_found_as_written_at_home_and_abroad() {
        let home = national_digits("+41446681800").unwrap();
        assert!(home.starts_with(&phone_digits("044 668").unwrap()), "{home}");
        assert_eq!(phone_digits("0041 44"), Ok("+4144".into()));
        assert_eq!(phone_digits("+41 (44)"), Ok("+4144".into()));
        assert!(phone_digits("ann").is_err());
    }
}
