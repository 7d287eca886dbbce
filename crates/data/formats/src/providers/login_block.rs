//! Interprets the column values with which other programs block a login.
//!
//! A value that is not understood never allows a login.

use serde_json::Value;

use super::{fields, names};
use crate::json;
use crate::table::cell;

/// Status values that allow a login.
const ACTIVE_STATUSES: &str = "active activated enabled confirmed verified approved registered ok normal open live valid \
                    aktiv actif activo ativo attivo actief recovery passwordexpired externalprovider \
                    resetrequired forcechangepassword";
/// Values that block a login, in whichever column they are.
const BLOCKING_WORDS: &str = "banned blocked locked lockedout suspended deactivated deprovisioned compromised \
                       blacklisted nologin gesperrt deaktiviert bloque bloqueado bloccato geblokkeerd suspendu suspendido";
/// Values that block a login only in a status column. Elsewhere they often mean something else.
const INACTIVE_STATUSES: &str = "disabled inactive frozen archived closed terminated revoked expired cancelled canceled \
                      rejected denied restricted spam pending unconfirmed unverified unapproved invited staged \
                      provisioned inaktiv inactif inactivo";
/// Values of a status for a user who was deleted.
const DELETED_STATUSES: &str =
    "deleted removed erased purged anonymized trashed softdeleted geloscht supprime eliminado";
/// Words that mean "no", in addition to the spellings of false.
const NEGATIONS: &str = "none never off disabled";

/// How the values of a column block a login.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum LoginBlock {
    /// If the value is true or a timestamp, the account gets a restriction with this code.
    If(String),
    /// The account is restricted with this code until the timestamp in the column.
    Until(String),
    /// If the value is true or a timestamp, the user was deleted.
    Deleted,
    /// The user may log in only if the value is true.
    Active,
    /// Only these values allow a login. `*` matches any value.
    ActiveIfOneOf(Vec<String>),
    /// The account may be used until the timestamp in the column.
    ActiveUntil,
    /// The column has a status word, such as `active` or `suspended`.
    Status,
}

/// What the value of a login-blocking column does to the account.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum LoginEffect {
    None,
    /// A restriction, with its code and its expiry time.
    Restrict(String, Option<String>),
    Deleted,
    /// A status that is not known.
    Unknown,
}

impl LoginBlock {
    /// Parses a `--map` field name. `None` if the field does not block logins.
    pub(super) fn parse(field: &str) -> Option<Result<LoginBlock, String>> {
        let code = |code: &str| match names::to_attribute_name(code) == code && !code.contains('.') {
            true => Ok(code.to_owned()),
            false => Err("a code has only lower-case letters, digits and _".to_owned()),
        };
        if let Some(values) = field.strip_prefix("active:") {
            let values = values.split(',').map(|value| value.trim().to_lowercase());
            return Some(Ok(LoginBlock::ActiveIfOneOf(values.collect())));
        }
        Some(match field.split_once('.').unwrap_or((field, "")) {
            ("restrictions", name) if !name.is_empty() => code(name).map(LoginBlock::If),
            ("restriction_ends", name) if !name.is_empty() => code(name).map(LoginBlock::Until),
            ("deleted", "") => Ok(LoginBlock::Deleted),
            ("active", "") => Ok(LoginBlock::Active),
            ("active_until", "") => Ok(LoginBlock::ActiveUntil),
            ("status", "") => Ok(LoginBlock::Status),
            _ => return None,
        })
    }

    pub(super) fn name(&self) -> String {
        match self {
            LoginBlock::If(code) => format!("restrictions.{code}"),
            LoginBlock::Until(code) => format!("restriction_ends.{code}"),
            LoginBlock::Deleted => "deleted".to_owned(),
            LoginBlock::Active => "active".to_owned(),
            LoginBlock::ActiveIfOneOf(values) => format!("active:{}", values.join(",")),
            LoginBlock::ActiveUntil => "active_until".to_owned(),
            LoginBlock::Status => "status".to_owned(),
        }
    }

    /// The effect of a cell's value on the account, or why the value is not understood.
    pub(super) fn effect(&self, text: &str) -> Result<LoginEffect, String> {
        let restrict = |code: &str| LoginEffect::Restrict(code.to_owned(), None);
        let when = |is_barred: bool, effect: LoginEffect| if is_barred { effect } else { LoginEffect::None };
        Ok(match self {
            LoginBlock::If(code) => when(parse_flag(text)?, restrict(code)),
            LoginBlock::Deleted => when(parse_flag(text)?, LoginEffect::Deleted),
            LoginBlock::Until(code) => restrict_until(code, text)?,
            LoginBlock::Active if text.is_empty() => {
                return Err("has no value, so it is not known whether the user may log in".to_owned());
            }
            LoginBlock::Active => match status_effect(text) {
                LoginEffect::Unknown => when(!parse_flag(text)?, restrict("inactive")),
                known => known,
            },
            LoginBlock::ActiveIfOneOf(values) => {
                let allows =
                    |value: &String| *value == text.to_lowercase() || (value == "*" && !text.is_empty());
                match status_effect(text) {
                    _ if values.iter().any(allows) => LoginEffect::None,
                    LoginEffect::None | LoginEffect::Unknown => restrict("inactive"),
                    known => known,
                }
            }
            // The account has expired if the column has a time that has passed. `restrict_until`
            // returns no effect for such a time, and `parse_flag` excludes an empty value, which
            // means no expiry.
            LoginBlock::ActiveUntil => when(
                restrict_until("expired", text)? == LoginEffect::None && parse_flag(text)?,
                restrict("expired"),
            ),
            LoginBlock::Status => status_effect(text),
        })
    }
}

fn is_in_word_list(words: &str, text: &str) -> bool {
    // No listed word has 32 bytes, so longer values skip the normalization.
    text.len() < 32 && {
        let word = names::normalize(text);
        words.split(' ').any(|known| known == word)
    }
}

/// The effect of a status such as `active` or `banned` on the account.
pub(super) fn status_effect(text: &str) -> LoginEffect {
    match text {
        _ if text.is_empty() || is_in_word_list(ACTIVE_STATUSES, text) => LoginEffect::None,
        _ if is_in_word_list(DELETED_STATUSES, text) => LoginEffect::Deleted,
        _ if is_in_word_list(BLOCKING_WORDS, text) || is_in_word_list(INACTIVE_STATUSES, text) => {
            LoginEffect::Restrict(
                names::to_attribute_name(&deunicode::deunicode(text).to_lowercase()),
                None,
            )
        }
        _ => LoginEffect::Unknown,
    }
}

/// Whether the text is a word that blocks a login, in whichever column it is.
pub(super) fn is_blocking_word(text: &str) -> bool {
    is_in_word_list(BLOCKING_WORDS, text) || text.eq_ignore_ascii_case("deleted")
}

/// Whether the text means "no": a spelling of false, or one of [`NEGATIONS`].
pub(super) fn is_negation(text: &str) -> bool {
    parse_flag(text) == Ok(false) || is_in_word_list(NEGATIONS, text)
}

/// Reads a flag that may also be the time at which it was set.
pub(super) fn parse_flag(text: &str) -> Result<bool, String> {
    /// The placeholder dates that some programs write for "never".
    const PLACEHOLDER_DATES: [&str; 3] = ["0001-01-01", "1900-01-01", "1970-01-01"];
    if text.is_empty() || PLACEHOLDER_DATES.iter().any(|zero| text.starts_with(zero)) {
        return Ok(false);
    }
    if text.len() > 1 && is_time(text) {
        return Ok(true);
    }
    cell::parse_bool(text)
        .map_err(|_| format!("`{text}` is neither true nor false, nor a time; write one of these"))
}

/// Whether the text is a time or a date, also one whose day and month cannot be told apart.
pub(super) fn is_time(text: &str) -> bool {
    let date = text.split([' ', 'T']).next().unwrap_or_default();
    let is_number = |part: &str| (1..=4).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_digit());
    let parts: Vec<&str> = date.split(['-', '.', '/']).collect();
    (parts.len() == 3 && parts.into_iter().all(is_number)) || fields::parse_time(&Value::from(text)).is_some()
}

/// Parses a timestamp. Without a time zone, the latest possible one is assumed, so that no
/// restriction ends too early.
pub(super) fn parse_time_assuming_westmost_zone(text: &str) -> Option<String> {
    fields::parse_time(&Value::from(text)).or_else(|| {
        let latest = [format!("{text}-12:00"), format!("{text}T23:59:59-12:00")];
        latest
            .iter()
            .find_map(|time| json::time(time).ok().map(json::time_text))
    })
}

pub(super) fn has_passed(time: &str) -> bool {
    json::time(time).is_ok_and(|time| time.seconds <= jiff::Timestamp::now().as_second())
}

/// The effect of a column such as `banned_until`: a restriction that expires at `text`.
fn restrict_until(code: &str, text: &str) -> Result<LoginEffect, String> {
    /// Values for "never expires". Active Directory writes the largest 64-bit integer.
    const NO_EXPIRY_VALUES: &str = "infinity forever permanent 9223372036854775807";
    let restrict = |end| Ok(LoginEffect::Restrict(code.to_owned(), end));
    if matches!(text, "" | "-infinity") {
        return Ok(LoginEffect::None);
    }
    match parse_time_assuming_westmost_zone(text) {
        _ if text.starts_with("9999-") || is_in_word_list(NO_EXPIRY_VALUES, text) => restrict(None),
        Some(end) if has_passed(&end) => Ok(LoginEffect::None),
        Some(end) => restrict(Some(end)),
        None if cell::parse_bool(text) == Ok(false) => Ok(LoginEffect::None),
        None if cell::parse_bool(text) == Ok(true) => restrict(None),
        None => Err(format!("`{text}` is not a time such as 2026-01-31T12:00:00Z")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn effect(field: &str, text: &str) -> String {
        match LoginBlock::parse(field).unwrap().unwrap().effect(text) {
            Ok(LoginEffect::Restrict(code, end)) => format!("{code}{}", end.unwrap_or_default()),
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
