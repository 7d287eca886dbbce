//! Reads the values with which other programs bar a login.
//!
//! A value that is not understood never lets the person in.

use serde_json::Value;

use super::{fields, names};
use crate::json;
use crate::table::cell;

/// Values of a status with which a person can log in.
const OPEN: &str = "active activated enabled confirmed verified approved registered ok normal open live valid \
                    aktiv actif activo ativo attivo actief recovery passwordexpired externalprovider \
                    resetrequired forcechangepassword";
/// Values that bar a login, in whichever column they are.
const BARRING: &str = "banned blocked locked lockedout suspended deactivated deprovisioned compromised \
                       blacklisted nologin gesperrt deaktiviert bloque bloqueado bloccato geblokkeerd suspendu suspendido";
/// Values of a status that bar a login. In other columns, they often mean something else.
const CLOSED: &str = "disabled inactive frozen archived closed terminated revoked expired cancelled canceled \
                      rejected denied restricted spam pending unconfirmed unverified unapproved invited staged \
                      provisioned inaktiv inactif inactivo";
/// Values of a status for a user who was deleted.
const DELETED: &str =
    "deleted removed erased purged anonymized trashed softdeleted geloscht supprime eliminado";
/// Values that say "no" besides those for false.
const NEGATIONS: &str = "none never off disabled";

/// How the values of a column bar a login.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Bar {
    /// True or a time restricts the account with this code.
    If(String),
    /// The account is restricted with this code until the time.
    Until(String),
    /// True or a time means that the user was deleted.
    Deleted,
    /// Only true allows a login.
    Active,
    /// Only these values allow a login. `*` is any value.
    ActiveWith(Vec<String>),
    /// The account may be used until the time.
    ActiveUntil,
    /// A word such as `active` or `suspended`.
    Status,
}

/// What a value means for the account.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Effect {
    None,
    /// A restriction with its code and its end.
    Restrict(String, Option<String>),
    Deleted,
    /// A status that is not known.
    Unknown,
}

impl Bar {
    /// The bar with this name. `None` if the name is that of another field.
    pub(super) fn named(field: &str) -> Option<Result<Bar, String>> {
        let code = |code: &str| match names::attribute(code) == code && !code.contains('.') {
            true => Ok(code.to_owned()),
            false => Err("a code has only lower-case letters, digits and _".to_owned()),
        };
        if let Some(values) = field.strip_prefix("active:") {
            let values = values.split(',').map(|value| value.trim().to_lowercase());
            return Some(Ok(Bar::ActiveWith(values.collect())));
        }
        Some(match field.split_once('.').unwrap_or((field, "")) {
            ("restrictions", name) if !name.is_empty() => code(name).map(Bar::If),
            ("restriction_ends", name) if !name.is_empty() => code(name).map(Bar::Until),
            ("deleted", "") => Ok(Bar::Deleted),
            ("active", "") => Ok(Bar::Active),
            ("active_until", "") => Ok(Bar::ActiveUntil),
            ("status", "") => Ok(Bar::Status),
            _ => return None,
        })
    }

    pub(super) fn name(&self) -> String {
        match self {
            Bar::If(code) => format!("restrictions.{code}"),
            Bar::Until(code) => format!("restriction_ends.{code}"),
            Bar::Deleted => "deleted".to_owned(),
            Bar::Active => "active".to_owned(),
            Bar::ActiveWith(values) => format!("active:{}", values.join(",")),
            Bar::ActiveUntil => "active_until".to_owned(),
            Bar::Status => "status".to_owned(),
        }
    }

    /// What a value means, or why it is not understood.
    pub(super) fn effect(&self, text: &str) -> Result<Effect, String> {
        let restrict = |code: &str| Effect::Restrict(code.to_owned(), None);
        let when = |is_barred: bool, effect: Effect| if is_barred { effect } else { Effect::None };
        Ok(match self {
            Bar::If(code) => when(is_set(text)?, restrict(code)),
            Bar::Deleted => when(is_set(text)?, Effect::Deleted),
            Bar::Until(code) => until(code, text)?,
            Bar::Active if text.is_empty() => {
                return Err("has no value, so it is not known whether the user may log in".to_owned());
            }
            Bar::Active => match status(text) {
                Effect::Unknown => when(!is_set(text)?, restrict("inactive")),
                known => known,
            },
            Bar::ActiveWith(values) => {
                let allows =
                    |value: &String| *value == text.to_lowercase() || (value == "*" && !text.is_empty());
                match status(text) {
                    _ if values.iter().any(allows) => Effect::None,
                    Effect::None | Effect::Unknown => restrict("inactive"),
                    known => known,
                }
            }
            // No time means no end. A restriction until a time that has passed has no effect.
            Bar::ActiveUntil => when(
                until("expired", text)? == Effect::None && is_set(text)?,
                restrict("expired"),
            ),
            Bar::Status => status(text),
        })
    }
}

fn is_among(words: &str, text: &str) -> bool {
    // No word is that long, and most values of other columns are not words.
    text.len() < 32 && {
        let word = names::plain(text);
        words.split(' ').any(|known| known == word)
    }
}

/// What the word of a status means.
pub(super) fn status(text: &str) -> Effect {
    match text {
        _ if text.is_empty() || is_among(OPEN, text) => Effect::None,
        _ if is_among(DELETED, text) => Effect::Deleted,
        _ if is_among(BARRING, text) || is_among(CLOSED, text) => {
            Effect::Restrict(names::attribute(&deunicode::deunicode(text).to_lowercase()), None)
        }
        _ => Effect::Unknown,
    }
}

/// Whether the text is a word that bars a login, in whichever column it is.
pub(super) fn is_barring(text: &str) -> bool {
    is_among(BARRING, text) || text.eq_ignore_ascii_case("deleted")
}

/// Whether the text says "no" in any way.
pub(super) fn is_negation(text: &str) -> bool {
    is_set(text) == Ok(false) || is_among(NEGATIONS, text)
}

/// Reads a flag that may also be the time at which it was set.
pub(super) fn is_set(text: &str) -> Result<bool, String> {
    /// What some programs write instead of no time.
    const ZERO_TIMES: [&str; 3] = ["0001-01-01", "1900-01-01", "1970-01-01"];
    if text.is_empty() || ZERO_TIMES.iter().any(|zero| text.starts_with(zero)) {
        return Ok(false);
    }
    if text.len() > 1 && is_time(text) {
        return Ok(true);
    }
    cell::truth(text)
        .map_err(|_| format!("`{text}` is neither true nor false, nor a time; write one of these"))
}

/// Whether the text is a time or a date, also one whose day and month cannot be told apart.
pub(super) fn is_time(text: &str) -> bool {
    let date = text.split([' ', 'T']).next().unwrap_or_default();
    let is_number = |part: &str| (1..=4).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_digit());
    let parts: Vec<&str> = date.split(['-', '.', '/']).collect();
    (parts.len() == 3 && parts.into_iter().all(is_number)) || fields::time(&Value::from(text)).is_some()
}

/// The time in a text. One without a zone is read so that no restriction ends too early anywhere.
pub(super) fn latest(text: &str) -> Option<String> {
    fields::time(&Value::from(text)).or_else(|| {
        let latest = [format!("{text}-12:00"), format!("{text}T23:59:59-12:00")];
        latest
            .iter()
            .find_map(|time| json::time(time).ok().map(json::time_text))
    })
}

pub(super) fn has_passed(time: &str) -> bool {
    json::time(time).is_ok_and(|time| time.seconds <= jiff::Timestamp::now().as_second())
}

/// The restriction that ends at this time.
fn until(code: &str, text: &str) -> Result<Effect, String> {
    /// Active Directory writes the largest number.
    const NEVER: &str = "infinity forever permanent 9223372036854775807";
    let restrict = |end| Ok(Effect::Restrict(code.to_owned(), end));
    if matches!(text, "" | "-infinity") {
        return Ok(Effect::None);
    }
    match latest(text) {
        _ if text.starts_with("9999-") || is_among(NEVER, text) => restrict(None),
        Some(end) if has_passed(&end) => Ok(Effect::None),
        Some(end) => restrict(Some(end)),
        None if cell::truth(text) == Ok(false) => Ok(Effect::None),
        None if cell::truth(text) == Ok(true) => restrict(None),
        None => Err(format!("`{text}` is not a time such as 2026-01-31T12:00:00Z")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn effect(field: &str, text: &str) -> String {
        match Bar::named(field).unwrap().unwrap().effect(text) {
            Ok(Effect::Restrict(code, end)) => format!("{code}{}", end.unwrap_or_default()),
            Ok(other) => format!("{other:?}"),
            Err(_) => "rejected".to_owned(),
        }
    }

    #[test]
    fn only_a_value_that_is_understood_lets_a_person_in() {
        for (field, texts, expected) in [
            (
                "restrictions.a",
                &["Y", "t", "1", "2024-05-01", "1.5.2024 10:00", "1714550400"][..],
                "a",
            ),
            (
                "restrictions.a",
                &["", "N", "f", "0", "0001-01-01T00:00:00Z"],
                "None",
            ),
            ("restrictions.a", &["x", "2", "maybe"], "rejected"),
            ("deleted", &["true", "2024-06-01 00:00:00+00"], "Deleted"),
            ("active", &["t", "Active"], "None"),
            ("active", &["f", "0", "no"], "inactive"),
            ("active", &["", "x"], "rejected"),
            ("active:1,trial", &["1", "Trial"], "None"),
            ("active:1,trial", &["", "0", "active"], "inactive"),
            ("status", &["ACTIVE", "PASSWORD_EXPIRED"], "None"),
            ("status", &["LOCKED_OUT", "Locked out"], "locked_out"),
            ("status", &["Gelöscht"], "Deleted"),
            ("status", &["1", "gold"], "Unknown"),
        ] {
            for text in texts {
                assert_eq!(effect(field, text), expected, "{field}: {text}");
            }
        }
    }

    #[test]
    fn a_restriction_keeps_its_end() {
        for (text, expected) in [
            ("2124-01-01 00:00:00+00", "a2124-01-01T00:00:00Z"),
            ("2124-01-01 00:00:00.5 +01:00", "a2123-12-31T23:00:00.5Z"),
            ("2124-01-01 00:00:00", "a2124-01-01T12:00:00Z"),
            ("2124-01-01", "a2124-01-02T11:59:59Z"),
            ("9999-12-31 23:59:59.9999999 +00:00", "a"),
            ("infinity", "a"),
            ("2020-01-01 00:00:00 UTC", "None"),
            ("1/2/2124", "rejected"),
        ] {
            assert_eq!(effect("restriction_ends.a", text), expected, "{text}");
        }
    }
}
