//! Identifiers stored by version 1 of the rules, which release 0.1.0 used.
//!
//! These identifiers keep their canonical values and claims. A lookup must find them in any
//! spelling that people type today, and other accounts must not take them. So lookups and new
//! claims also check the forms that the old rules gave to the same identifier
//! ([`legacy_form_as_typed`], [`other_legacy_forms`]). The old rules misread some phone numbers as
//! numbers of other people, so an old canonical value counts only if [`current_canonical_form`]
//! confirms it. In a realm that never had such identifiers ([`Realm::oldest_normalizer`]), only
//! today's forms are checked.
//!
//! This module and its two libraries can be removed once no account has an identifier with
//! `normalizer_version` 1. An export shows that field for each identifier.

mod phone;

use holdfast_types::{CanonicalIdentifier, Identifier, IdentifierKind, Realm, RealmConfig};
use precis_profiles::UsernameCaseMapped;
use precis_profiles::precis_core::profile::PrecisFastInvocation;
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;
use unicode_security::MixedScript;

use super::{email, text};

const VERSION: u32 = 1;

/// The canonical form of a stored identifier under the current normalisation rules.
pub(super) fn current_canonical_form(stored: &Identifier, config: &RealmConfig) -> CanonicalIdentifier {
    let old = &stored.canonical;
    let region = &config.default_phone_region;
    let text = match old.kind {
        // The stored number is correct if its spelling means this number in any region. The realm's
        // region may have changed since it was typed.
        IdentifierKind::Phone if super::phone::matches_in_any_region(&stored.value, &old.text, region) => {
            return old.clone();
        }
        IdentifierKind::Phone => &stored.value,
        IdentifierKind::Email | IdentifierKind::Username | IdentifierKind::External => &old.text,
    };
    super::canonicalize(old.kind, text, &old.issuer, config).unwrap_or_else(|_| old.clone())
}

/// The canonical form of this spelling under version 1 of the rules. `None` if they reject it.
pub(super) fn canonicalize(
    kind: IdentifierKind,
    value: &str,
    config: &RealmConfig,
) -> Option<CanonicalIdentifier> {
    let value = value.trim();
    let text = match kind {
        IdentifierKind::Email => canonicalize_email(value, config.email_local_part_case_insensitive)?,
        IdentifierKind::Phone => phone::canonicalize(value, &config.default_phone_region)?,
        IdentifierKind::Username => canonicalize_username(value)?,
        IdentifierKind::External => return None,
    };
    Some(CanonicalIdentifier {
        kind,
        issuer: String::new(),
        text,
        normalizer: VERSION,
    })
}

/// Whether the realm may contain identifiers that were normalised by version 1 of the rules.
fn may_have_legacy_forms(realm: &Realm) -> bool {
    realm.oldest_normalizer <= VERSION
}

/// The version 1 canonical form of the typed spelling, if it differs from the current form and the
/// realm may have stored it. An owner who keeps typing the same spelling thus finds the same
/// account, even if the current rules map that spelling to another account's identifier.
pub(crate) fn legacy_form_as_typed(
    value: &str,
    today: &CanonicalIdentifier,
    realm: &Realm,
) -> Option<CanonicalIdentifier> {
    let config = &realm.config;
    let alike = match today.kind {
        IdentifierKind::Email | IdentifierKind::Username => value.is_ascii(),
        IdentifierKind::Phone => value.starts_with('+') || config.default_phone_region.is_empty(),
        IdentifierKind::External => true,
    };
    match alike || !may_have_legacy_forms(realm) {
        true => None,
        false => canonicalize(today.kind, value, config).filter(|form| form.text != today.text),
    }
}

/// The canonical forms that version 1 gave to other common spellings of an identifier. Only those
/// that differ from the current form are returned, and only if the realm may have stored them.
pub(crate) fn other_legacy_forms(today: &CanonicalIdentifier, realm: &Realm) -> Vec<CanonicalIdentifier> {
    if !may_have_legacy_forms(realm) {
        return Vec::new();
    }
    let region = &realm.config.default_phone_region;
    let mut texts: Vec<String> = match today.kind {
        IdentifierKind::Phone => super::phone::common_spellings(&today.text, region)
            .iter()
            .filter_map(|spelling| phone::canonicalize(spelling, region))
            .collect(),
        IdentifierKind::Username => {
            let rewrites = [
                with_sharp_s,
                with_dotless_i,
                cyrillic_spelling,
                with_final_sigma,
                with_dotless_final_yeh,
                persian_spelling,
                urdu_spelling,
                with_alternate_urdu_heh,
                arabic_spelling,
                with_comma_below,
                text::to_rare_encoding,
            ];
            rewrites.iter().map(|rewrite| rewrite(&today.text)).collect()
        }
        IdentifierKind::Email => {
            let (local, domain) = today.text.rsplit_once('@').unwrap_or_default();
            let rewrites = [
                to_full_width,
                with_sharp_s,
                cyrillic_spelling,
                with_final_sigma,
                with_dotless_final_yeh,
                persian_spelling,
                urdu_spelling,
                with_alternate_urdu_heh,
                arabic_spelling,
                with_comma_below,
                text::to_rare_encoding,
            ];
            let locals = rewrites.iter().map(|rewrite| rewrite(local));
            locals.map(|local| format!("{local}@{domain}")).collect()
        }
        IdentifierKind::External => Vec::new(),
    };
    texts.sort();
    texts.dedup();
    texts.retain(|text| *text != today.text);
    let form = |text| CanonicalIdentifier {
        text,
        normalizer: VERSION,
        ..today.clone()
    };
    texts.into_iter().map(form).collect()
}

/// Japanese keyboards type Latin letters and digits in full width.
fn to_full_width(text: &str) -> String {
    let wide = |c: char| match c {
        _ if c.is_ascii_alphanumeric() => char::from_u32(c as u32 + 0xfee0).unwrap_or(c),
        _ => c,
    };
    text.chars().map(wide).collect()
}

fn with_sharp_s(text: &str) -> String {
    text.replace("ss", "ß")
}

fn with_dotless_i(text: &str) -> String {
    text.replace('i', "ı")
}

fn cyrillic_spelling(text: &str) -> String {
    text::to_cyrillic_homoglyphs(text).unwrap_or_else(|| text.to_owned())
}

/// At the end of a word, Greek uses a different small sigma.
fn with_final_sigma(text: &str) -> String {
    replace_word_final(text, 'σ', 'ς')
}

/// Some Arabic words end with a yeh without dots, and some keyboards always type it without dots.
fn with_dotless_final_yeh(text: &str) -> String {
    replace_word_final(text, 'ي', 'ى')
}

fn replace_word_final(text: &str, usual: char, last: char) -> String {
    let mut rewritten = String::with_capacity(text.len());
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        let ends = rest.peek().is_none_or(|next| !next.is_alphabetic());
        rewritten.push(if c == usual && ends { last } else { c });
    }
    rewritten
}

/// Converts Romanian letters to the forms with a comma below, which newer keyboards type.
fn with_comma_below(text: &str) -> String {
    let newer = |c: char| match c {
        'ş' => 'ș',
        'ţ' => 'ț',
        'Ş' => 'Ș',
        'Ţ' => 'Ț',
        _ => c,
    };
    text.chars().map(newer).collect()
}

/// Converts Arabic letters, and the digits beside them, to those typed on keyboards in Iran.
fn persian_spelling(text: &str) -> String {
    localize_digits(text, '۰').replace('ي', "ی").replace('ك', "ک")
}

/// Arabic letters and digits as typed on keyboards in Pakistan, which differ from those in Iran in
/// two letters: heh and teh marbuta.
fn urdu_spelling(text: &str) -> String {
    persian_spelling(text).replace('ه', "ہ").replace('ة', "ۃ")
}

/// Keyboards in Pakistan also have a second heh (`ھ`), which some people type for the first.
fn with_alternate_urdu_heh(text: &str) -> String {
    persian_spelling(text).replace('ه', "ھ")
}

/// Converts the digits beside Arabic letters to those typed on Arabic keyboards.
fn arabic_spelling(text: &str) -> String {
    localize_digits(text, '٠')
}

fn localize_digits(text: &str, zero: char) -> String {
    if !text.contains(|c| matches!(c, '\u{620}'..='\u{64a}')) {
        return text.to_owned();
    }
    let digit = |c: char| match c.to_digit(10) {
        Some(digit) => char::from_u32(zero as u32 + digit).unwrap_or(c),
        None => c,
    };
    text.chars().map(digit).collect()
}

fn canonicalize_email(value: &str, case_insensitive: bool) -> Option<String> {
    const LOCAL_PART_BYTES_MAX: usize = 64;
    const ADDRESS_BYTES_MAX: usize = 254;
    let (local, domain) = value.rsplit_once('@')?;
    // Lower-casing can undo NFC, and NFC can undo lower-casing, so NFC is applied before and after.
    let composed: String = local.nfc().collect();
    let local = match case_insensitive {
        true => composed.to_lowercase().nfc().collect(),
        false => composed,
    };
    let allowed = |c: char| match c.is_ascii() {
        true => c.is_ascii_alphanumeric() || ".!#$%&'*+-/=?^_`{|}~".contains(c),
        false => c.is_alphanumeric() || is_combining_mark(c),
    };
    let is_atom = (1..=LOCAL_PART_BYTES_MAX).contains(&local.len())
        && !(local.starts_with('.') || local.ends_with('.') || local.contains(".."))
        && local.chars().all(allowed);
    let address = format!("{local}@{}", email::domain_to_ascii(domain).ok()?);
    (is_atom && address.len() <= ADDRESS_BYTES_MAX).then_some(address)
}

fn canonicalize_username(value: &str) -> Option<String> {
    const CHARS_MAX: usize = 64;
    let enforce = |value: String| Some(UsernameCaseMapped::enforce(value).ok()?.into_owned());
    // The PRECIS profile is not idempotent (RFC 8264, 7), so it is applied twice. A name that is
    // still not stable is rejected.
    let name = enforce(enforce(value.to_owned())?)?;
    let is_name = enforce(name.clone())? == name
        && name.chars().count() <= CHARS_MAX
        && !name.contains('@')
        && !name.starts_with('+')
        && name.chars().any(char::is_alphabetic)
        && (name.is_ascii() || name.is_single_script());
    is_name.then_some(name)
}
