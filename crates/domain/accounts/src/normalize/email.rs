//! Email addresses: `local@domain`, internationalised (RFC 6531) or not.
//!
//! The domain is converted with IDNA (UTS #46, non-transitional) and stored as lower-case A-labels.
//! The local part is a dot-atom after [`text::fold`], and ignores case if the realm does. Quoted
//! local parts, domains without a dot and address literals are rejected: they are not used for
//! logins, and each would allow a second spelling of an address.

use idna::uts46::{AsciiDenyList, DnsLength, Hyphens, Uts46};
use unicode_normalization::UnicodeNormalization;

use super::text;

/// Maximum length of the part before the @ (RFC 5321, 4.5.3.1.1).
const LOCAL_PART_BYTES_MAX: usize = 64;
/// The longest address that fits into the path of a mail transaction (RFC 5321, 4.5.3.1.3).
const ADDRESS_BYTES_MAX: usize = 254;

/// The `@` of most keyboards, and the variants of Chinese and Japanese keyboards.
const AT_SIGNS: [char; 3] = ['@', '\u{ff20}', '\u{fe6b}'];

pub(super) fn canonicalize(value: &str, local_case_insensitive: bool) -> Result<String, String> {
    let (local, domain) = value
        .rsplit_once(AT_SIGNS)
        .ok_or("an email address must have the form local@domain")?;
    let local = canonicalize_local_part(local, local_case_insensitive)?;
    let domain = canonicalize_domain_part(domain)?;
    let address = [&local, "@", &domain].concat();
    if address.len() > ADDRESS_BYTES_MAX {
        return Err(format!(
            "an email address must have at most {ADDRESS_BYTES_MAX} bytes"
        ));
    }
    Ok(address)
}

/// Whether two spellings of one address certainly reach the same mailbox. A mail server may
/// distinguish `jeß@` from `jess@`, so verifying one does not verify the other.
pub(crate) fn is_same_mailbox(one: &str, other: &str) -> bool {
    let local = |address: &str| {
        let (local, _) = address.trim().rsplit_once(AT_SIGNS)?;
        Some((local.is_ascii(), local.nfc().collect::<String>().to_lowercase()))
    };
    local(one) == local(other)
}

/// Whether two addresses differ at most in ASCII case and Unicode composition.
pub(crate) fn is_same_spelling(one: &str, other: &str) -> bool {
    let spelling = |address: &str| {
        let address = address.trim();
        // NFC also turns a few look-alikes into ASCII, such as the Kelvin sign into a K.
        let is_look_alike = |c: &char| !c.is_ascii() && std::iter::once(*c).nfc().all(|c| c.is_ascii());
        let look_alikes: String = address.chars().filter(is_look_alike).collect();
        (
            look_alikes,
            address.nfc().collect::<String>().to_ascii_lowercase(),
        )
    };
    spelling(one) == spelling(other)
}

fn canonicalize_local_part(local: &str, case_insensitive: bool) -> Result<String, String> {
    let local = match case_insensitive {
        true if local.is_ascii() => local.to_ascii_lowercase(),
        false if local.is_ascii() => local.to_owned(),
        _ => text::fold(local, case_insensitive).ok_or(BAD_CHARACTERS_MESSAGE)?,
    };
    if local.is_empty() || local.len() > LOCAL_PART_BYTES_MAX {
        return Err(format!(
            "the part before the @ must have 1 to {LOCAL_PART_BYTES_MAX} bytes"
        ));
    }
    if local.starts_with('.') || local.ends_with('.') || local.contains("..") {
        return Err("the part before the @ must not start or end with a dot, or have two in a row".into());
    }
    if !local.chars().all(is_local_char) {
        return Err(BAD_CHARACTERS_MESSAGE.into());
    }
    if local.is_ascii() {
        return Ok(local);
    }
    let mut readable = String::with_capacity(local.len());
    for word in local.split_inclusive(|c| !text::is_name_char(c)) {
        if text::mixes_scripts(word) {
            return Err(MIXED_SCRIPTS_MESSAGE.into());
        }
        readable.push_str(&text::to_latin_homoglyphs(word.to_owned()));
    }
    Ok(readable)
}

const BAD_CHARACTERS_MESSAGE: &str =
    "the part before the @ may contain only letters, digits, dots and any of !#$%&'*+-/=?^_`{|}~";
const MIXED_SCRIPTS_MESSAGE: &str = "a word of an email address must not mix look-alike letters of different alphabets, such as Latin and Cyrillic";

/// Whether the part before the @ may contain the character: `atext` of RFC 5322, or a dot. Outside
/// ASCII, only characters of names are allowed, although RFC 6531 would allow any.
fn is_local_char(c: char) -> bool {
    match c {
        'a'..='z' | 'A'..='Z' | '0'..='9' | '.' => true,
        _ if c.is_ascii() => "!#$%&'*+-/=?^_`{|}~".contains(c),
        _ => text::is_name_char(c),
    }
}

fn canonicalize_domain_part(domain: &str) -> Result<String, String> {
    // Joiners are kept, because Persian and Indic names need them. IDNA checks their positions.
    const JOINERS: [char; 2] = ['\u{200c}', '\u{200d}'];
    let name = match domain.is_ascii() {
        true => domain_to_ascii(domain)?,
        false => domain_to_ascii(&domain.replace(|c| !JOINERS.contains(&c) && text::is_invisible(c), ""))?,
    };
    if name.contains("xn--") {
        let (readable, _) =
            Uts46::new().to_unicode(name.as_bytes(), AsciiDenyList::STD3, Hyphens::CheckFirstLast);
        if readable.split(['.', '-']).any(text::mixes_scripts) {
            return Err(MIXED_SCRIPTS_MESSAGE.into());
        }
    }
    Ok(name)
}

/// A full domain name in lower-case A-labels.
pub(super) fn domain_to_ascii(domain: &str) -> Result<String, String> {
    let ascii = Uts46::new()
        .to_ascii(
            domain.as_bytes(),
            AsciiDenyList::STD3,
            Hyphens::CheckFirstLast,
            DnsLength::Verify,
        )
        .map_err(|_| "the part after the @ is not a domain name")?;
    match ascii.rsplit_once('.') {
        Some((_, top)) if !top.bytes().all(|b| b.is_ascii_digit()) => Ok(ascii.into_owned()),
        Some(_) => Err("the part after the @ must be a domain name, not an IP address".into()),
        None => Err("the part after the @ must be a full domain name, such as example.com".into()),
    }
}
