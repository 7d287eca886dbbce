//! Canonical forms, in which identifiers are compared. All spellings that a person may type for one
//! identifier have the same form.
//!
//! Identifiers are normalised before anything is proposed, and the result is stored with
//! [`NORMALIZER_VERSION`]. New rules, or another default region, never change a stored canonical
//! value, so they do not lock anyone out. `version1` describes how identifiers of older rules are
//! found.
//!
//! Email, phone and username share one login namespace, because people type all three into the same
//! field. Their canonical forms cannot collide: an email contains an `@`, a phone number consists
//! of `+` and digits, and a username contains a letter but no `@`.
//!
//! Error texts say what is wrong and what would be correct. They never repeat the value, because it
//! is personal data.

mod email;
mod phone;
mod searched;
mod text;
mod username;
mod version1;

use holdfast_types::{CanonicalIdentifier, Identifier, IdentifierKind, RealmConfig};

use crate::limits::{IDENTIFIER_BYTES_MAX, ISSUER_BYTES_MAX};
use crate::{IdentifierRef, NewIdentifier};

pub(crate) use email::{is_same_mailbox, is_same_spelling};
pub use phone::is_region;
pub(crate) use searched::{
    is_in_script_without_spaces, national_digits, phone_digits, strip_punctuation, to_searchable,
};
pub(crate) use version1::{legacy_form_as_typed, other_legacy_forms};

/// The version of these rules. Increase it when any accepted input gets another canonical form,
/// also because of new phone or Unicode tables.
pub const NORMALIZER_VERSION: u32 = 2;

/// Computes the canonical form of an identifier under the rules of a realm.
///
/// For an email address, a phone number or a username, surrounding white space and invisible
/// characters are ignored. External identifiers are used unchanged. The canonical form of a
/// canonical text is the text itself.
///
/// # Errors
/// A sentence for the caller that says what is wrong with the identifier.
pub fn canonicalize(
    kind: IdentifierKind,
    value: &str,
    issuer: &str,
    config: &RealmConfig,
) -> Result<CanonicalIdentifier, String> {
    check_issuer(kind, issuer)?;
    check_length(value)?;
    let trimmed = text::trim(value);
    if trimmed.is_empty() {
        return Err("must not be empty".into());
    }
    if kind != IdentifierKind::External && value.contains(text::RIGHT_TO_LEFT_OVERRIDE) {
        return Err("contains U+202E, a character that displays text in reverse; type it again".into());
    }
    let text = match kind {
        IdentifierKind::Email => email::canonicalize(trimmed, config.email_local_part_case_insensitive)?,
        IdentifierKind::Phone => phone::canonicalize(trimmed, &config.default_phone_region)?,
        IdentifierKind::Username => username::canonicalize(value)?,
        IdentifierKind::External => validate_external_subject(value)?,
    };
    // Check the canonical text's length too. It can be longer than the input, and must itself be
    // valid input.
    check_length(&text)?;
    Ok(CanonicalIdentifier {
        kind,
        issuer: issuer.to_owned(),
        text,
        normalizer: NORMALIZER_VERSION,
    })
}

fn check_length(text: &str) -> Result<(), String> {
    match text.len() {
        0..=IDENTIFIER_BYTES_MAX => Ok(()),
        _ => Err(format!("must be at most {IDENTIFIER_BYTES_MAX} bytes")),
    }
}

/// An invalid field of an identifier, and the reason.
pub(crate) struct InvalidField {
    pub(crate) field: &'static str,
    pub(crate) why: String,
}

/// The canonical form of a restored identifier. The exported form is kept if older normalisation
/// rules produced it. Otherwise the current rules apply.
pub(crate) fn canonicalize_restored_identifier(
    new: &NewIdentifier,
    config: &RealmConfig,
) -> Result<CanonicalIdentifier, InvalidField> {
    exported_legacy_form(new, config).map_or_else(|| canonicalize_new_identifier(new, config), Ok)
}

/// The canonical form of an identifier to add. If the request has an exported canonical form, that
/// resolves an ambiguous spelling: `044 668 18 00` means different numbers in different regions.
pub(crate) fn canonicalize_new_identifier(
    new: &NewIdentifier,
    config: &RealmConfig,
) -> Result<CanonicalIdentifier, InvalidField> {
    let today = canonicalize(new.kind, &new.value, &new.issuer, config);
    let read = today.map_err(|why| InvalidField { field: "value", why });
    let Some(exported) = &new.canonical else {
        return read;
    };
    if read.as_ref().is_ok_and(|read| read.text == exported.text) {
        return read;
    }
    if new.kind == IdentifierKind::Phone && !phone::is_international(&new.value) {
        let number = canonicalize(new.kind, &exported.text, "", config);
        return match number {
            Ok(number)
                if number.text == exported.text
                    && phone::matches_in_any_region(&new.value, &number.text, &config.default_phone_region) =>
            {
                Ok(number)
            }
            // Keep the exported number if older rules misread the spelling as that number.
            _ => exported_legacy_form(new, config)
                .map(|before| read.unwrap_or(before))
                .ok_or_else(|| InvalidField {
                    field: "canonical_value",
                    why: "does not match `value` in any region; leave it out, and the realm's rules decide how `value` is read"
                        .into(),
                }),
        };
    }
    // Use the current rules. If they reject an identifier that older rules accepted, keep its
    // exported form, so that the account can still be imported.
    read.or_else(|wrong| exported_legacy_form(new, config).ok_or(wrong))
}

/// The canonical form given in an export, if older normalisation rules produce it from the
/// identifier's spelling.
fn exported_legacy_form(new: &NewIdentifier, config: &RealmConfig) -> Option<CanonicalIdentifier> {
    let exported = new.canonical.as_ref()?;
    version1::canonicalize(new.kind, &new.value, config)
        .filter(|before| (&before.text, before.normalizer) == (&exported.text, exported.normalizer))
}

/// The canonical form under which to look up an identifier. If the current rules reject the
/// identifier, returns its form under older rules, because an account may still have that.
///
/// # Errors
/// What is wrong with it under today's rules.
pub fn canonicalize_for_lookup(
    typed: &IdentifierRef,
    config: &RealmConfig,
) -> Result<CanonicalIdentifier, String> {
    canonicalize(typed.kind, &typed.value, &typed.issuer, config)
        .or_else(|why| version1::canonicalize(typed.kind, &typed.value, config).ok_or(why))
}

/// Whether a stored identifier is the same as `named` under today's rules.
pub(crate) fn is_same_identifier(
    stored: &Identifier,
    named: &CanonicalIdentifier,
    config: &RealmConfig,
) -> bool {
    if stored.canonical.kind != named.kind || stored.canonical.issuer != named.issuer {
        return false;
    }
    current_canonical_form(stored, config).text == named.text
}

/// Whether the canonical form was produced by older rules.
pub(crate) fn is_legacy_form(canonical: &CanonicalIdentifier) -> bool {
    canonical.normalizer < NORMALIZER_VERSION
}

/// The canonical form of a stored identifier under today's rules.
pub(crate) fn current_canonical_form(stored: &Identifier, config: &RealmConfig) -> CanonicalIdentifier {
    match is_legacy_form(&stored.canonical) {
        true => version1::current_canonical_form(stored, config),
        false => stored.canonical.clone(),
    }
}

/// Checks the issuer of an identifier. An external identifier must have a valid one, and all others
/// must have none.
///
/// # Errors
/// What is wrong with the issuer.
pub fn check_issuer(kind: IdentifierKind, issuer: &str) -> Result<(), String> {
    match kind {
        IdentifierKind::External if issuer.is_empty() => {
            Err("an external identifier must have an issuer".into())
        }
        IdentifierKind::External if issuer.len() > ISSUER_BYTES_MAX => {
            Err(format!("must be at most {ISSUER_BYTES_MAX} bytes"))
        }
        IdentifierKind::External if issuer.chars().any(char::is_control) => {
            Err("must not contain control characters".into())
        }
        IdentifierKind::External => Ok(()),
        _ if issuer.is_empty() => Ok(()),
        _ => Err("only an external identifier may have an issuer".into()),
    }
}

/// Validates the subject of an external identifier. It is not normalised, because OpenID Connect
/// and SAML compare it exactly.
fn validate_external_subject(value: &str) -> Result<String, String> {
    if value.chars().any(char::is_control) {
        return Err("must not contain control characters".into());
    }
    Ok(value.to_owned())
}
