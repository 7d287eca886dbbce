//! Guesses what a column means from its name.

use std::sync::LazyLock;

use regex::Regex;

use super::meaning::FieldMeaning;
use super::names::{self, normalize};
use crate::table::Column;

/// A regex for the prefixes of a column name that blocks logins: `is_blocked`, `account_status`.
const LOGIN_BLOCK_NAME_PREFIX: &str = "(?:is|has|user|account|login|signin|access|member|customer|konto)*";
/// A regex for the suffixes of a column name that blocks logins: `blocked_at`, `deleted_flag`.
const LOGIN_BLOCK_NAME_SUFFIX: &str = "(?:at|on|date|time|since|utc|flag|user|account|yn|am)*";
/// A regex for the names of second factors.
const SECOND_FACTOR_NAME_PATTERN: &str = "(?:t?otp|mfa|2fa|tfa|twofa|twofactor|multifactor|google2fa|googleauth|gauth|authenticator)\
                      (?:auth|authentication|authenticator)?";

/// Fields of `--map`, each with a regex for its column names in other programs, after
/// [`normalize`]. `$1` in a field stands for the regex's capture group. The first match counts.
#[rustfmt::skip]
const COLUMN_NAME_PATTERNS: &[(&str, &str)] = &[
    ("account_id", "userid|uid|uuid|customerid|customernumber|kundennummer"),
    ("email", "(?:user|primary|login|account)e?mail(?:address)?|mail|emailaddresses|emailadresse|courriel|correo"),
    ("phone", "primaryphone(?:number)?|mobile(?:phone)?(?:number)?|cellphone|telephone|tel|telefon(?:nummer|o)?|handy"),
    ("email", r"(?:emails|emailaddresses)\[\d\]\.(?:emailaddress|email|address|value)"),
    ("phone", r"(?:phones|phonenumbers)\[\d\]\.(?:phonenumber|number|value)"),
    ("email", r"identities\[signintype=emailaddress\d?\]\.issuerassignedid"),
    ("phone", r"identities\[signintype=phonenumber\]\.issuerassignedid"),
    ("username", r"identities\[signintype=username\]\.issuerassignedid"),
    ("username", "login|loginname|userlogin|benutzername"),
    ("email_verified", "(?:is)?e?mail(?:verified|confirmed)(?:at|on)?|confirmedat"),
    ("phone_verified", "(?:is)?phone(?:number)?(?:verified|confirmed)(?:at|on)?"),
    ("display_name", "name|fullname"),
    ("attributes.given_name", "firstname|givenname|vorname|prenom|nombre"),
    ("attributes.family_name", "lastname|surname|familyname|nachname|nom|apellidos?"),
    // Rails' counter for optimistic locking, which is not an account lock.
    ("attributes.lock_version", "lockversion"),
    ("time_zone", "zoneinfo|tz"),
    ("create_time", "created(?:at)?|creationdate|registered(?:at)?|signupdate"),

    ("restrictions.$1", "<WHOSE>(blocked|disabled|suspended|banned|locked|deactivated|inactive|frozen|archived|terminated|compromised|gesperrt|deaktiviert)(?:out)?<SINCE>"),
    ("restriction_ends.$1", "<WHOSE>(blocked|disabled|suspended|banned|locked|frozen|gesperrt)(?:out)?(?:until|till|bis)<SINCE>"),
    ("restriction_ends.locked", "lockout(?:end|until)<SINCE>"),
    ("restriction_ends.locked", "unlocks?(?:at|on|date|time)(?:utc)?"),
    ("restriction_ends.banned", "ban(?:expires|expiry|expiration|ends?|until)<SINCE>"),
    ("deleted", "<WHOSE>(?:soft)?(?:deleted|removed|discarded|erased|anonymized|geloscht)<SINCE>|deletetime"),
    ("active", "<WHOSE>(?:active|enabled|activated|approved|aktiv|actif|activo|canlogin|nonlocked|nonexpired)(?:flag|yn)?|(?:login|signin)allowed|allowlogin"),
    ("active:*", "<WHOSE>(?:activated|approved)(?:at|on)"),
    ("status", "<WHOSE>(?:status|statut)|(?:user|account|login)state"),

    ("password_hash", "(?:user|login)?(?:hashed|encrypted|crypted)?(?:password|passwd|pass|pwd|pw|passwort|kennwort|contrasena|motdepasse|senha)(?:hash|hashed|digest|encrypted)?"),
    ("password_salt", "(?:password|passwd|pass|pwd|pw|user|hash)?salt"),
    ("password_algorithm", "(?:password|pwd|pw|passwordhash|hash|hashing)(?:algorithm|algo|hasher|scheme|type|method|function)|algorithm|hasher"),
    ("password_iterations", "(?:password|pwd|pw|passwordhash|hash)?(?:iterations|rounds)"),
    ("password_parameters", "(?:password|passwordhash|hash)(?:parameters|params)"),
    ("totp_secret", "<FACTOR>(?:secret|seed|key|secretkey|uri|url)?|otpauth(?:uri|url)?"),
    ("totp_$1", "<FACTOR>(digits|period|algorithm)"),
    ("recovery_codes", "(?:<FACTOR>)?(?:backup|recovery|scratch|emergency)codes?"),
    ("second_factor", "(?:is|has|uses?|requires?|enable)<FACTOR>(?:enabled)?|<FACTOR>(?:enabled|required|requiredforlogin|active|enrolled|confirmed|method|type)(?:at)?|factortype"),
];

static COMPILED_PATTERNS: LazyLock<Vec<(&str, Regex)>> = LazyLock::new(|| {
    let compiled = |(field, pattern): &(&'static str, &str)| {
        let pattern = pattern
            .replace("<WHOSE>", LOGIN_BLOCK_NAME_PREFIX)
            .replace("<SINCE>", LOGIN_BLOCK_NAME_SUFFIX)
            .replace("<FACTOR>", SECOND_FACTOR_NAME_PATTERN);
        (*field, names::compile_regex(&format!("^(?:{pattern})$")))
    };
    COLUMN_NAME_PATTERNS.iter().map(compiled).collect()
});

/// What a column with this name means, if the name is known.
pub(super) fn meaning_from_name(name: &str) -> Option<FieldMeaning> {
    match Column::parse(name) {
        // `delete_time` is a plain timestamp only in Holdfast's exports, which also have a state.
        // In other tables it marks a deleted user.
        Ok(Column::Time("delete_time")) | Err(_) => {}
        Ok(column) => return Some(FieldMeaning::Field(column)),
    }
    let name = normalize(name);
    COMPILED_PATTERNS.iter().find_map(|(field, pattern)| {
        let mut named = String::new();
        pattern.captures(&name)?.expand(field, &mut named);
        FieldMeaning::parse(&named).ok()
    })
}

/// Whether the whole name is one of [`COLUMN_NAME_PATTERNS`].
pub(super) fn is_known_column_name(name: &str) -> bool {
    let name = normalize(name);
    COMPILED_PATTERNS
        .iter()
        .any(|(_, pattern)| pattern.is_match(&name))
}

/// Guesses a column of a database view. A view is written for Holdfast, so its columns may be named
/// like the fields of `--map`.
pub(super) fn meaning_from_view_column(name: &str) -> Option<FieldMeaning> {
    match normalize(name).as_str() {
        "lastlogin" | "lastloginat" | "lastsigninat" => Some(FieldMeaning::LastLogin),
        "passkeys" => Some(FieldMeaning::Credentials),
        _ => FieldMeaning::parse(name)
            .ok()
            .filter(|meaning| !matches!(meaning, FieldMeaning::Field(_))),
    }
}

/// Corrects the guesses for columns whose meaning depends on other columns. `is_guessed` says
/// whether a column has its meaning only from its name.
pub(super) fn refine_guesses_by_other_columns(
    names: &[String],
    meanings: &mut [FieldMeaning],
    is_guessed: impl Fn(&str) -> bool,
) {
    let is_secret = |meaning: &FieldMeaning| matches!(meaning, FieldMeaning::Totp("secret" | "secret_hex"));
    // In a join of users with their second factors, the factor's columns begin at its type. A flag
    // such as `mfa_enabled` does not count, because it belongs to the users' table.
    let joined_at = names.iter().position(|name| is_second_factor_type_column(name));
    for (at, name) in names.iter().enumerate().filter(|(_, name)| is_guessed(name)) {
        let is_joined = joined_at.is_some_and(|joined_at| joined_at < at);
        let mut secrets_before = meanings[..at]
            .iter()
            .filter(|one| is_secret(one) || **one == FieldMeaning::Password("hash"));
        let follows_secret = secrets_before.next_back().is_some_and(is_secret);
        let has_secret = meanings.iter().any(is_secret);
        let meaning = match normalize(name).as_str() {
            "secret" if joined_at.is_some() && !has_secret => FieldMeaning::Totp("secret"),
            "status" if is_joined => FieldMeaning::FactorStatus,
            "algorithm" if follows_secret => FieldMeaning::Totp("algorithm"),
            "digits" if has_secret => FieldMeaning::Totp("digits"),
            "period" | "step" | "timestep" | "interval" if has_secret => FieldMeaning::Totp("period"),
            _ => continue,
        };
        if !meanings.contains(&meaning) {
            meanings[at] = meaning;
        }
    }
}

/// Whether a column holds the type of a second factor, from a table of factors that was joined with
/// the users.
pub(super) fn is_second_factor_type_column(name: &str) -> bool {
    normalize(name) == "factortype"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pattern_is_for_a_field() {
        for (field, _) in COMPILED_PATTERNS.iter() {
            assert!(
                FieldMeaning::parse(&field.replace("$1", "digits")).is_ok(),
                "{field}"
            );
        }
    }

    #[test]
    fn names_are_known_in_many_spellings() {
        for (field, names) in [
            (
                "restrictions.blocked",
                &["blocked", "IsBlocked", "user_blocked_at"][..],
            ),
            (
                "restrictions.locked",
                &["locked_at", "IsLockedOut", "account locked"],
            ),
            ("restriction_ends.banned", &["banned_until"]),
            ("restriction_ends.locked", &["LockoutEndDateUtc", "locked_until"]),
            ("deleted", &["is_deleted", "deletedAt", "Gelöscht am"]),
            (
                "active",
                &["is_active", "ENABLED", "accountNonLocked", "IsApproved"],
            ),
            ("status", &["Status", "account_state"]),
            (
                "password_hash",
                &["user_pass", "password_digest", "encrypted_password", "Contraseña"],
            ),
            (
                "totp_secret",
                &["otp_secret", "two_factor_secret", "google2fa_secret"],
            ),
            (
                "second_factor",
                &["TwoFactorEnabled", "otp_required_for_login", "has_mfa"],
            ),
        ] {
            for name in names {
                assert_eq!(
                    meaning_from_name(name).map(|one| one.name()).as_deref(),
                    Some(field),
                    "{name}"
                );
            }
        }
        for name in [
            "newsletter_enabled",
            "marital_status",
            "password_changed_at",
            "last_active",
        ] {
            assert_eq!(meaning_from_name(name), None, "{name}");
        }
    }
}
