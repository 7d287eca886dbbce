//! Folds text so that spellings which look the same to a reader become equal.
//!
//! People type identifiers on the keyboards of many countries, copy them from contact lists and
//! chats, and let their phones correct them. So the text may contain invisible characters,
//! full-width letters, capitals, curly quotes or digits of another script. [`fold`] removes all
//! these differences. It follows Unicode's `NFKC_Casefold` and goes a little further.
//! [`mixes_scripts`] and [`to_latin_homoglyphs`] handle letters of different alphabets that look
//! alike.
//!
//! Other letters that resemble each other stay different. Unicode's skeletons (UTS #39) would also
//! equate `ο` with `σ`, and the short vowels of Malayalam with the long ones. People would then be
//! refused names that readers tell apart.

use std::borrow::Cow;

use icu_casemap::CaseMapper;
use icu_properties::props::{DefaultIgnorableCodePoint, GeneralCategory, GeneralCategoryGroup, SoftDotted};
use icu_properties::{CodePointMapData, CodePointSetData};
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::canonical_combining_class;
use unicode_security::{MixedScript, RestrictionLevel, RestrictionLevelDetection};

/// How many times a text may be folded again until it no longer changes. One Unicode mapping can
/// produce characters that another one changes. Real names are stable after two rounds.
const FOLD_ROUNDS_MAX: usize = 6;

/// A control character that displays the following text in reverse, so that an identifier looks
/// like a different one. Identifiers that contain it are rejected. Other invisible characters are
/// ignored.
pub(super) const RIGHT_TO_LEFT_OVERRIDE: char = '\u{202e}';

/// The text without white space and invisible characters around it.
pub(super) fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || is_invisible(c))
}

/// Letters that have two encodings which look the same. Each pair lists the unusual one first.
/// Unicode normalisation does not unify them.
const LETTERS_WITH_TWO_ENCODINGS: [(&str, &str); 10] = [
    // Malayalam letters for final consonants, and the Bengali one. Older keyboards write the
    // consonant, a virama and an invisible joiner.
    ("\u{d15}\u{d4d}\u{200d}", "\u{d7f}"),
    ("\u{d23}\u{d4d}\u{200d}", "\u{d7a}"),
    ("\u{d28}\u{d4d}\u{200d}", "\u{d7b}"),
    ("\u{d30}\u{d4d}\u{200d}", "\u{d7c}"),
    ("\u{d32}\u{d4d}\u{200d}", "\u{d7d}"),
    ("\u{d33}\u{d4d}\u{200d}", "\u{d7e}"),
    ("\u{9a4}\u{9cd}\u{200d}", "\u{9ce}"),
    // The Marathi letter `r` before a consonant.
    ("\u{930}\u{94d}\u{200d}", "\u{931}\u{94d}"),
    // The Tamil `shri`.
    ("\u{bb6}\u{bcd}\u{bb0}\u{bc0}", "\u{bb8}\u{bcd}\u{bb0}\u{bc0}"),
    // The Thai `ae`, typed as two `e`.
    ("\u{e40}\u{e40}", "\u{e41}"),
];

/// Converts the letters of [`LETTERS_WITH_TWO_ENCODINGS`] to their usual encoding.
pub(super) fn to_usual_encoding(text: &str) -> Cow<'_, str> {
    let mut usual = Cow::Borrowed(text);
    for (other, letter) in LETTERS_WITH_TWO_ENCODINGS {
        if usual.contains(other) {
            usual = Cow::Owned(usual.replace(other, letter));
        }
    }
    usual
}

/// Converts the letters of [`LETTERS_WITH_TWO_ENCODINGS`] to their rare encoding, which older rules
/// kept.
pub(super) fn to_rare_encoding(text: &str) -> String {
    let mut text = text.to_owned();
    for (other, letter) in LETTERS_WITH_TWO_ENCODINGS {
        text = text.replace(letter, other);
    }
    text
}

/// Removes differences that a reader does not see, and also case if `fold_case`. `None` if the text
/// still changes after several rounds.
pub(super) fn fold(text: &str, fold_case: bool) -> Option<String> {
    let mut folded = fold_once(text, fold_case);
    for _ in 0..FOLD_ROUNDS_MAX {
        let again = fold_once(&folded, fold_case);
        if again == folded {
            return Some(folded);
        }
        folded = again;
    }
    None
}

fn fold_once(text: &str, fold_case: bool) -> String {
    let letters = to_usual_encoding(text);
    let visible: String = letters.chars().filter(|c| !is_invisible(*c)).nfkc().collect();
    let cased = match fold_case {
        true => CaseMapper::new().fold_string(&visible),
        false => Cow::Borrowed(&*visible),
    };
    let mut folded = String::with_capacity(cased.len());
    let mut has_dot = false;
    for c in cased.nfkc() {
        // An `i` already has a dot, so a second one is dropped. Turkish keyboards produce a capital
        // I with a dot, whose lower-case form has two.
        const DOT_ABOVE: char = '\u{307}';
        if c == DOT_ABOVE && has_dot {
            continue;
        }
        const COMBINING_CLASS_ABOVE: u8 = 230;
        match canonical_combining_class(c) {
            0 => has_dot = CodePointSetData::new::<SoftDotted>().contains(c),
            COMBINING_CLASS_ABOVE => has_dot = false,
            _ => {}
        }
        folded.push(fold_confusable(c));
    }
    folded
}

/// Whether the character is invisible: joiners, fillers, direction marks, variation selectors. The
/// Arabic tatweel counts too, because it only stretches the letter before it.
pub(super) fn is_invisible(c: char) -> bool {
    const TATWEEL: char = '\u{640}';
    !c.is_ascii() && (CodePointSetData::new::<DefaultIgnorableCodePoint>().contains(c) || c == TATWEEL)
}

/// Replaces a character by the usual keyboard character: one that looks the same, or the one that
/// autocorrection had replaced, such as `'` for a curly quote.
///
/// The pairs are a selection from Unicode's confusables (UTS #39). Both characters belong to one
/// script, and common fonts draw them alike.
fn fold_confusable(c: char) -> char {
    match c {
        _ if c.is_ascii() => c,
        '\u{2018}' | '\u{2019}' | '\u{201b}' | '\u{2032}' | '\u{2b9}' | '\u{2bb}'..='\u{2bd}' => '\'',
        // Hebrew geresh, gershayim and maqaf, which computer keyboards lack.
        '\u{5f3}' => '\'',
        '\u{201c}' | '\u{201d}' | '\u{5f4}' => '"',
        '\u{2010}'..='\u{2013}' | '\u{2212}' | '\u{5be}' => '-',
        '\u{3002}' => '.',
        // Latin letters of phonetic and older alphabets, and the dotless `ı` of Turkish.
        'ɑ' => 'a',
        'ᴄ' => 'c',
        'ɡ' => 'g',
        'ı' | 'ɩ' | 'ɪ' => 'i',
        'ȷ' => 'j',
        'ꞁ' => 'l',
        'ᴏ' => 'o',
        'ꜱ' => 's',
        'ᴜ' => 'u',
        'ᴠ' => 'v',
        'ᴡ' => 'w',
        'ʏ' => 'y',
        'ᴢ' => 'z',
        'ǝ' => 'ə',
        // Romanian letters have a comma below. Many keyboards and fonts have a cedilla instead.
        'ș' => 'ş',
        'ț' => 'ţ',
        'Ș' => 'Ş',
        'Ț' => 'Ţ',
        '\u{326}' => '\u{327}',
        // Yeh, kaf, heh and teh marbuta as typed on keyboards in Tehran, Karachi and Erbil.
        'ی' | 'ى' => 'ي',
        'ک' | 'ڪ' => 'ك',
        'ہ' | 'ھ' | 'ە' => 'ه',
        'ۃ' => 'ة',
        // Hiragana and Katakana share the shape of `he`.
        'へ' => 'ヘ',
        'べ' => 'ベ',
        'ぺ' => 'ペ',
        _ => ascii_digit(c).unwrap_or(c),
    }
}

/// The ASCII digit for a decimal digit of any script.
pub(super) fn ascii_digit(c: char) -> Option<char> {
    if c.is_ascii() {
        return c.is_ascii_digit().then_some(c);
    }
    let is_digit =
        |code: u32| CodePointMapData::<GeneralCategory>::new().get32(code) == GeneralCategory::DecimalNumber;
    if !is_digit(c as u32) {
        return None;
    }
    // In Unicode the digits of a script are consecutive, from zero to nine. So the number of digits
    // before this one, modulo ten, is its value.
    let before = (1..=c as u32)
        .take_while(|distance| is_digit(c as u32 - distance))
        .count();
    char::from_digit(before as u32 % 10, 10)
}

/// Whether the character can be part of a name: letters, their marks, and digits.
pub(super) fn is_name_char(c: char) -> bool {
    const NAME_CATEGORIES: GeneralCategoryGroup = GeneralCategoryGroup::Letter
        .union(GeneralCategoryGroup::NonspacingMark)
        .union(GeneralCategoryGroup::SpacingMark)
        .union(GeneralCategoryGroup::DecimalNumber);
    c.is_ascii_alphanumeric() || NAME_CATEGORIES.contains(CodePointMapData::<GeneralCategory>::new().get(c))
}

/// Whether the word mixes alphabets in a way that a reader would not notice, such as a Cyrillic `а`
/// among Latin letters. Latin letters beside Chinese, Japanese or Indic ones are easy to tell
/// apart, so they are allowed.
pub(super) fn mixes_scripts(word: &str) -> bool {
    let told_apart = RestrictionLevel::ModeratelyRestrictive;
    !word.is_ascii() && !word.is_single_script() && !word.check_restriction_level(told_apart)
}

/// Replaces all letters of a folded text by Latin ones, if each of them looks like a Latin letter.
/// A reader cannot tell the Cyrillic `сосо` from the Latin `coco`.
pub(super) fn to_latin_homoglyphs(text: String) -> String {
    if text.is_ascii() {
        return text;
    }
    let twins: Option<String> = text.chars().map(latin_homoglyph).collect();
    twins.unwrap_or(text)
}

/// The small Latin letter that looks like this small letter of another alphabet.
fn latin_homoglyph(c: char) -> Option<char> {
    if c.is_ascii() {
        return Some(c);
    }
    HOMOGLYPHS
        .iter()
        .find(|(_, other)| other.contains(c))
        .map(|(latin, _)| *latin)
}

/// Replaces all Latin letters by Cyrillic ones, if each of them looks like a Cyrillic letter.
pub(super) fn to_cyrillic_homoglyphs(text: &str) -> Option<String> {
    let twin = |c: char| {
        if !c.is_ascii_alphabetic() {
            return Some(c);
        }
        let (_, others) = HOMOGLYPHS.iter().find(|(latin, _)| *latin == c)?;
        others
            .chars()
            .find(|other| matches!(other, '\u{400}'..='\u{52f}'))
    };
    text.chars().map(twin).collect()
}

/// Small Latin letters, and the Cyrillic, Greek and Armenian letters that look like them.
const HOMOGLYPHS: [(char, &str); 18] = [
    ('a', "аα"),
    ('c', "с"),
    ('d', "ԁ"),
    ('e', "е"),
    ('h', "һհ"),
    ('i', "іι"),
    ('j', "јյ"),
    ('l', "ӏ"),
    ('n', "ո"),
    ('o', "оοօ"),
    ('p', "рρ"),
    ('q', "ԛզ"),
    ('s', "ѕ"),
    ('u', "υս"),
    ('v', "ѵν"),
    ('w', "ԝ"),
    ('x', "х"),
    ('y', "уү"),
];
