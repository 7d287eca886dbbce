//! Phone numbers in E.164 (`+` and at most fifteen digits), parsed by a port of Google's
//! libphonenumber.
//!
//! A number may contain spaces, dots, hyphens, brackets and slashes, a trunk prefix (`+44 (0)20 …`)
//! and digits of other scripts. If the realm has a default region, the country code may be missing,
//! or the number may start with that region's international prefix. Invisible characters are
//! ignored, because contact lists add them. Extensions are rejected. So are letters, because
//! `1-800-FLOWERS` is probably meant as a user name.
//!
//! The length of a number must be possible in its country, but the number need not be in an
//! assigned range. New ranges are opened every month, and an outdated table must not lock anyone
//! out.

use rlibphonenumber::{
    NumberLengthType, PHONE_NUMBER_UTIL, PhoneNumber, PhoneNumberFormat, PhoneNumberType, Region,
};

use super::text;

const DIGITS_MAX: usize = 15;
/// How many times a number may be parsed again until it no longer changes. Some numbers have more
/// than one prefix to remove.
const REPARSE_ROUNDS_MAX: usize = 3;

pub(super) fn canonicalize(value: &str, default_region: &str) -> Result<String, String> {
    let dialled = dialled_digits(value)?;
    let region = parse_region(default_region);
    if !dialled.starts_with('+') {
        if default_region.is_empty() {
            return Err(
                "a phone number must start with + and the country code, because the realm has no default phone region"
                    .into(),
            );
        }
        region.ok_or("the realm's default phone region is unknown; use + and the country code")?;
    }
    parse_to_stable_e164(&dialled, region).ok_or_else(|| INVALID_NUMBER_MESSAGE.into())
}

const INVALID_NUMBER_MESSAGE: &str =
    "this is not a valid phone number of its country; check the country code and the length";

/// Whether this code can be a realm's default phone region (ISO 3166-1 alpha-2, upper case).
pub fn is_region(code: &str) -> bool {
    parse_region(code).is_some()
}

/// Whether the number includes its country code, so that it has the same meaning everywhere.
pub(super) fn is_international(value: &str) -> bool {
    dialled_digits(value).is_ok_and(|dialled| dialled.starts_with('+'))
}

/// Whether the typed `value` parses to the E.164 `number` in any region.
pub(super) fn matches_in_any_region(value: &str, number: &str, default_region: &str) -> bool {
    let Ok(dialled) = dialled_digits(value) else {
        return false;
    };
    let is_it = |region| parse_to_stable_e164(&dialled, region).as_deref() == Some(number);
    if is_it(parse_region(default_region)) {
        return true;
    }
    if dialled.starts_with('+') {
        return false;
    }
    // If the spelling ends with the complete number, any digits before it count as an international
    // prefix. That fails if a trunk prefix follows the country code, as in `011 41 (0)44 …`. Such a
    // spelling must be parsed, and the parser needs a region to know the international prefix. Many
    // regions use the same prefix as Germany or the USA, so these two are tried.
    const FALLBACK_REGIONS: [Region; 2] = [Region::DE, Region::US];
    let prefix = dialled.strip_suffix(number.trim_start_matches('+'));
    prefix.is_some_and(|prefix| !prefix.is_empty())
        || FALLBACK_REGIONS
            .into_iter()
            .chain(regions_of_country_code(number))
            .any(|region| is_it(Some(region)))
}

/// The regions that share the number's country code.
fn regions_of_country_code(number: &str) -> Vec<Region> {
    let Ok(parsed) = PHONE_NUMBER_UTIL.parse(number, None) else {
        return Vec::new();
    };
    let code = Some(parsed.country_code);
    let regions = PHONE_NUMBER_UTIL.get_supported_regions();
    regions
        .filter(|region| PHONE_NUMBER_UTIL.get_country_code_for_region(*region) == code)
        .collect()
}

/// The ways in which people in the default region write and dial a number.
pub(super) fn common_spellings(number: &str, default_region: &str) -> Vec<String> {
    let Some((region, parsed)) = parse_region(default_region).zip(PHONE_NUMBER_UTIL.parse(number, None).ok())
    else {
        return Vec::new();
    };
    let from_abroad = PHONE_NUMBER_UTIL.format_out_of_country_calling_number(&parsed, region);
    let mut spellings = vec![from_abroad.into_owned()];
    if PHONE_NUMBER_UTIL.get_country_code_for_region(region) == Some(parsed.country_code) {
        let at_home = PHONE_NUMBER_UTIL.format(&parsed, PhoneNumberFormat::National);
        spellings.push(at_home.into_owned());
        spellings.push(rlibphonenumber::get_national_significant_number_owned(&parsed));
    }
    spellings
}

fn parse_region(code: &str) -> Option<Region> {
    let region = Region::from_code(code).ok()?;
    PHONE_NUMBER_UTIL.get_country_code_for_region(region)?;
    Some(region)
}

/// Parses dialled digits into E.164. `None` if they are not a valid number.
fn parse_to_stable_e164(dialled: &str, region: Option<Region>) -> Option<String> {
    let mut text = parse_to_e164(dialled, region)?;
    // The region is ignored after a `+`, so another round would give the same result.
    if text == dialled {
        return Some(text);
    }
    for _ in 0..REPARSE_ROUNDS_MAX {
        let again = parse_to_e164(&text, None)?;
        if again == text {
            return Some(text);
        }
        text = again;
    }
    None
}

fn parse_to_e164(dialled: &str, region: Option<Region>) -> Option<String> {
    let number: PhoneNumber = PHONE_NUMBER_UTIL.parse(dialled, region).ok()?;
    let length = PHONE_NUMBER_UTIL.is_possible_number_with_reason(&number);
    let text = PHONE_NUMBER_UTIL.format(&number, PhoneNumberFormat::E164);
    let is_number = length == Ok(NumberLengthType::IsPossible)
        && text.len() <= DIGITS_MAX + 1
        && !has_surplus_digits(&number);
    is_number.then(|| text.into_owned())
}

/// Whether the number has a few digits too many, as in `044 668 18 08/09`. In Czechia, Sweden and
/// Switzerland, such a number is as long as that of a voice mailbox, so its length alone does not
/// show the mistake.
fn has_surplus_digits(number: &PhoneNumber) -> bool {
    let possible_as = |kind| PHONE_NUMBER_UTIL.is_possible_number_for_type(number, kind);
    !possible_as(PhoneNumberType::FixedLineOrMobile)
        && !possible_as(PhoneNumberType::VoIP)
        && possible_as(PhoneNumberType::VoiceMail)
        && !PHONE_NUMBER_UTIL.is_valid_number(number)
}

/// The dialled digits, after a `+` if there is one.
pub(super) fn dialled_digits(value: &str) -> Result<String, String> {
    let mut dialled = String::with_capacity(value.len());
    let mut characters = value.chars().filter(|c| !text::is_invisible(*c)).peekable();
    while let Some(c) = characters.next() {
        match c {
            '+' | '\u{ff0b}' | '\u{fe62}' if dialled.is_empty() => dialled.push('+'),
            // In right-to-left text, a `+` that was typed after the number is displayed before it.
            '+' | '\u{ff0b}' | '\u{fe62}' if characters.peek().is_none() && !dialled.starts_with('+') => {
                dialled.insert(0, '+');
            }
            // Russia's international prefix is written `8~10`. The `~` means to wait for the dial
            // tone.
            '~' if dialled.len() == 1 => {}
            _ if c.is_whitespace() || is_punctuation(c) => {}
            _ => match text::ascii_digit(c) {
                Some(digit) => dialled.push(digit),
                None => {
                    return Err(
                        "a phone number may contain only digits, spaces, a leading + and any of -./()".into(),
                    );
                }
            },
        }
    }
    Ok(dialled)
}

/// Characters that people and programs put between digits, including full-width forms.
fn is_punctuation(c: char) -> bool {
    matches!(
        c,
        '-' | '.' | '/' | '(' | ')' | '[' | ']'
            | '\u{b7}' | '\u{2010}'..='\u{2015}' | '\u{2022}' | '\u{2212}' | '\u{30fb}' | '\u{30fc}'
            | '\u{fe63}' | '\u{ff08}' | '\u{ff09}' | '\u{ff0d}'..='\u{ff0f}' | '\u{ff3b}' | '\u{ff3d}' | '\u{ff70}'
    )
}
