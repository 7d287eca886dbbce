//! Phone numbers as version 1 parsed them, including its mistakes.
//!
//! The `phonenumber` library makes two mistakes. It removes the trunk prefix of the default region
//! from foreign numbers: `011 49 1512 3456789`, typed in the USA, became `+495123456789`. It also
//! removes the digits of the region's own country code from local numbers, such as `91234 56789` in
//! India.

use std::sync::LazyLock;

use phonenumber::metadata::{DATABASE, Database};
use phonenumber::{Mode, Type, country};

const DIGITS_MAX: usize = 15;

pub(super) fn canonicalize(value: &str, default_region: &str) -> Option<String> {
    let digits = strip_separators(value)?;
    let region: Option<country::Id> = match digits.starts_with('+') {
        true => None,
        false => Some(default_region.parse().ok()?),
    };
    let number = phonenumber::parse_with(phone_metadata(), region, &digits).ok()?;
    let text = number.format_with(phone_metadata()).mode(Mode::E164).to_string();
    (text.len() <= DIGITS_MAX + 1 && has_known_length_and_prefix(&number)).then_some(text)
}

/// Removes separators from a number, and converts its digits to ASCII.
fn strip_separators(value: &str) -> Option<String> {
    let mut out = String::with_capacity(value.len());
    for c in value.chars() {
        match c {
            '+' | '\u{ff0b}' if out.is_empty() => out.push('+'),
            ' ' | '\u{a0}' | '\u{202f}' | '-' | '\u{2010}'..='\u{2013}' | '.' | '/' | '(' | ')' => {}
            _ => out.push(ascii_digit(c)?),
        }
    }
    Some(out)
}

/// The ASCII digit for a decimal digit, for scripts with their own digits on keyboards.
fn ascii_digit(c: char) -> Option<char> {
    const ZERO_DIGIT_CODE_POINTS: [u32; 6] = [0x30, 0x660, 0x6f0, 0x966, 0x9e6, 0xff10];
    ZERO_DIGIT_CODE_POINTS
        .iter()
        .find_map(|zero| (c as u32).checked_sub(*zero).filter(|value| *value < 10))
        .and_then(|value| char::from_digit(value, 10))
}

/// Whether some region with this country code has numbers of this length and prefix, assigned or
/// not.
fn has_known_length_and_prefix(number: &phonenumber::PhoneNumber) -> bool {
    let national = number.national().to_string();
    let length = national.len() as u16;
    let regions = phone_metadata()
        .by_code(&number.country().code())
        .unwrap_or_default();
    regions
        .iter()
        .map(|region| region.descriptors())
        .any(|descriptors| {
            let of_length = |kind: &Type| {
                descriptors
                    .get(*kind)
                    .is_some_and(|descriptor| descriptor.possible_length().contains(&length))
            };
            NUMBER_TYPES.iter().any(of_length) && descriptors.general().is_match(&national)
        })
}

/// The library's built-in phone number metadata, with a larger cache of compiled regular
/// expressions. By default the library caches a hundred. If numbers of a dozen countries alternate,
/// each number then compiles its country's expressions again, which takes 2 ms instead of 5 µs.
fn phone_metadata() -> &'static Database {
    static DATABASE_WITH_LARGER_CACHE: LazyLock<&Database> = LazyLock::new(|| {
        if let Ok(mut cache) = DATABASE.cache().lock() {
            cache.set_capacity(REGEX_CACHE_CAPACITY);
        }
        &DATABASE
    });
    &DATABASE_WITH_LARGER_CACHE
}

/// The capacity of the cache of compiled regular expressions. Each takes about 100 KiB, so the
/// cache takes at most 50 MiB.
const REGEX_CACHE_CAPACITY: usize = 512;

/// The types of phone number that a person can own. Short codes and similar numbers are not used to
/// log in.
const NUMBER_TYPES: [Type; 9] = [
    Type::Mobile,
    Type::FixedLine,
    Type::TollFree,
    Type::PremiumRate,
    Type::SharedCost,
    Type::PersonalNumber,
    Type::Voip,
    Type::Pager,
    Type::Uan,
];
