//! Finds fields of unknown meaning that must not simply become attributes.
//!
//! Attributes are shown and exported, and never block a login. So a secret is left out. A field
//! that may stop a login, hold the password or be a second factor is an [`AmbiguousField`], which
//! stops the import until the user says what it is. Both the name and the value count.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::LazyLock;

use holdfast_accounts::hash::{self, Reading};
use regex::Regex;

use super::login_block::{self, LoginBlock, LoginEffect};
use super::meaning::FieldMeaning;
use super::{guess, names};
use crate::binary;
use crate::table::{Column, cell};

/// Maximum number of field names whose classification is cached.
const CACHED_NAMES_MAX: usize = 4_096;

/// What a field's name suggests about its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NameHint {
    /// A secret of any kind.
    Secret,
    /// A password, unless the name also suggests a `Token`.
    Password,
    /// A secret that is not needed to log in, such as an API token.
    Token,
    /// A secret whose purpose is known, and is not a second factor.
    NonFactorSecret,
    /// A secret whose name says nothing about its purpose.
    UnspecifiedSecret,
    /// Metadata of a secret, such as the time at which it was changed.
    SecretMetadata,
    Factor,
    /// A flag such as `blocked`: any value that does not mean "no" may block logins.
    BlockingFlag,
    /// A flag such as `enabled`: a value that means "no" may block logins.
    AllowingFlag,
    Status,
    /// An id, URL or other reference, in which random-looking text is normal.
    Reference,
    /// A person's name, which can be any word, even `Locked`.
    Person,
}

/// The regex for each hint. It matches a field's path in the form `_app_metadata_api_key_`.
#[rustfmt::skip]
const HINT_PATTERNS: [(NameHint, &str); 12] = [
    (NameHint::Secret, "passw(or)?[dt]|kennwort|contrasena|mot_de_passe|_clave_|token|secrets?_|api_?key|private_?key|credential\
        |_(pass|pwd|pw|passphrase|passcode|pin|senha|salt|pepper|hash|digest|cookie|jwt|nonce|seed|bearer|cvv|cvc)_\
        |_(access|activation|auth|reset|encryption|signing|secret|session|recovery|license|master|security|remember)_?keys?_\
        |_(reset|verification|verify|confirmation|confirm|activation|recovery|backup|auth|access|security|login|invite|invitation|unlock|remember)_?codes?_\
        |security_?(stamp|answer)|secret_?answer|session_?id|_session_$|magic_?link|reset_?(link|url)\
        |_(remember_?me|sid|sessid|phpsessid)_|^_auth_$|mother_?s?_?maiden|(security|secret)_?question"),
    (NameHint::Password, "passw(or)?[dt]|kennwort|contrasena|mot_de_passe|_(pass|pwd|pw|passphrase|senha|clave|credential)_|^_(hash|digest|secret)_$"),
    (NameHint::Token, "token|reset|_(key|codes?|hint|question|answer|salt|history|pin)_"),
    (NameHint::NonFactorSecret, "stamp|reset|confirm|verif|activat|invit|unlock|remember|session|refresh|access|api|licen[sc]e|salt|passw|change|recovery|client|webhook"),
    (NameHint::UnspecifiedSecret, "^_((shared|user)_?)?(secret|seed)(_?key)?_$"),
    (NameHint::SecretMetadata, "_(at|on|date|time|count|expires|expiry|expiration|changed|updated|set|sent|used|length|policy|strength|attempts|balance)_$"),
    (NameHint::Factor, "_([th]?otp|mfa|(x_)?2_?fa|tfa|(x_)?2_?sv|two_?fa|u2_?f|fido2?|yubikey|authy|duo)_|(two|multi|second)_?factor|two_?step|webauthn|passkey|authenticator\
        |_sms_?(login|auth|authentication)_|_factor_?(type|kind|method)_|zwei(ter)?_?faktor|(segundo|doble)_?factor|(double|deuxieme|second)_?facteur"),
    (NameHint::BlockingFlag, "_(ban|banned|bans|block|blocked|lock|locked|lockout|frozen|freeze|closed|archived|restricted|removed|denied|spam|spammer|fraud|silenced|barred|kicked|rejected|cancell?ed|retired|dormant|hold)_\
        |banned|quarantin|offboard|blo[ck]+[aeio][rtw]|blokk|banni|verrouill|desactiv|suspen|disab|deact|inactiv|delet|terminat|revok|deprovision|(black|block|deny)_?list|sperr|bloque|no_?login|user_?account_?control\
        |prohibit|_pwd_end_time_|_acct_flags_\
        |_unlocks?_(at|on|date|time)_|^_(is_?)?del(_?(flag|flg|yn|at|date|time))?_$\
        |^_((is|user|account|login|access|shadow)_)*(expir[a-z]*|valid_(until|to|thru))_((at|on|date|time)_)?$"),
    (NameHint::AllowingFlag, "_(active|activated|approved|aktiv[a-z]*|actie?f|activ[oa]|att?iv[oa]|aktywn[ya]|habilitado)_\
        |_(login|log_in|logon|signin|sign_in|access|auth|authentication)_(allowed|enabled|permitted|granted|ok)_\
        |_(can|may|allow|enable|has)_(login|log_in|logon|signin|sign_in|access|authenticate)_$|^_(is_)?(access|valid|allowed|authorized|confirmed)_$"),
    (NameHint::Status, "_(status|state|standing|estado|stato|etat|zustand)_"),
    (NameHint::Reference, "(_id|_ids|uid|_oid|_sub|_ref|etag|_url|_uri|avatar|picture|photo|image|logo|checksum|iban|customer|address|wallet|public_key)_$"),
    (NameHint::Person, "name_$"),
];

static COMPILED_PATTERNS: LazyLock<Vec<(NameHint, Regex)>> = LazyLock::new(|| {
    let compiled = HINT_PATTERNS.map(|(sign, pattern)| (sign, names::compile_regex(pattern)));
    compiled.into()
});

/// Values that are secrets: JSON Web Tokens, private keys, keys of well-known APIs, addresses with
/// a password, and text with a named secret in it.
static SECRET_VALUE_PATTERN: LazyLock<Regex> = LazyLock::new(|| {
    names::compile_regex(
        r#"eyJ[-\w]{8,}\.[-\w]{8,}\.|PRIVATE KEY|\b(sk_live_|sk_test_|rk_live_|whsec_|gh[opsur]_|github_pat_|glpat-|xox[abpr]-|ya29\.|AKIA[A-Z0-9]{16})|://[^/\s:]+:[^/\s]+@|(?i)(password|passwd|token|secret|api_?key)["']?\s*(=|;s:|["']\s*:)|\$(2[aby]\$\d\d\$|argon2|[PHS]\$[./\w]{31})"#,
    )
});

/// What the name of a field suggests.
#[derive(Clone)]
struct FieldNameHints {
    signs: Vec<NameHint>,
    /// The meaning that would be guessed for a column named like the last part of the field's path.
    guessed: Option<FieldMeaning>,
    /// Whether this is a top-level field.
    is_column: bool,
}

impl FieldNameHints {
    fn cached(name: &str) -> FieldNameHints {
        thread_local! {
            /// Cached, because most users of a file have the same fields.
            static CACHE: RefCell<HashMap<String, FieldNameHints>> = RefCell::default();
        }
        CACHE.with_borrow_mut(|known| {
            if known.len() >= CACHED_NAMES_MAX {
                known.clear();
            }
            let traits = known.entry(name.to_owned());
            traits.or_insert_with(|| FieldNameHints::new(name)).clone()
        })
    }

    fn new(name: &str) -> FieldNameHints {
        let spelled = |name: &str| format!("_{}_", names::to_snake_case(name).replace('.', "_"));
        let last = name.rsplit(['.', ':']).next().unwrap_or(name);
        let spellings = [spelled(name), spelled(last)];
        let fits = |pattern: &Regex| spellings.iter().any(|name| pattern.is_match(name));
        let signs = COMPILED_PATTERNS.iter().filter(|(_, pattern)| fits(pattern));
        let guessed = guess::meaning_from_name(last).filter(|guessed| match guessed {
            // Deep inside metadata, `enabled` and `status` are not about the account:
            // `settings.mail.enabled`.
            FieldMeaning::LoginBlock(LoginBlock::Active | LoginBlock::Status) => {
                name.matches('.').count() < 2
            }
            _ => true,
        });
        FieldNameHints {
            signs: signs.map(|(sign, _)| *sign).collect(),
            guessed,
            is_column: last == name,
        }
    }

    fn has(&self, sign: NameHint) -> bool {
        self.signs.contains(&sign)
    }

    fn is_secret(&self) -> bool {
        self.has(NameHint::Secret) && !self.has(NameHint::SecretMetadata)
    }

    fn may_block_login(&self, text: &str) -> bool {
        let is_closed = |word: &str| {
            matches!(
                login_block::status_effect(word),
                LoginEffect::Restrict(..) | LoginEffect::Deleted
            )
        };
        // A postal state is never a number, a boolean or `active`. If a `state` column has such a
        // value, it is the account's status, and its other values may block logins.
        let is_of_account = || {
            text.parse::<i8>().is_ok()
                || (text.len() > 3 && cell::parse_bool(text).is_ok())
                || (self.is_column && ["active", "enabled"].contains(&text.to_lowercase().as_str()))
        };
        match &self.guessed {
            Some(FieldMeaning::LoginBlock(bar)) => bar.effect(text) != Ok(LoginEffect::None),
            _ if self.has(NameHint::BlockingFlag) => !login_block::is_negation(text),
            Some(FieldMeaning::Field(Column::State)) if is_of_account() => true,
            _ if self.has(NameHint::Status) && (is_closed(text) || words(text).any(is_closed)) => true,
            _ if self.has(NameHint::AllowingFlag) && cell::parse_bool(text) == Ok(false) => {
                !self.has(NameHint::SecretMetadata)
            }
            _ if self.has(NameHint::AllowingFlag) && is_closed(text) => true,
            // Sentences, email addresses and names are free text, not status values.
            _ if self.has(NameHint::Person) || self.has(NameHint::Reference) || is_prose(text) => false,
            _ => login_block::is_blocking_word(text) || words(text).any(login_block::is_blocking_word),
        }
    }
}

/// Whether the text is an email address, or longer than a label such as `Suspended User`.
fn is_prose(text: &str) -> bool {
    text.contains('@') || text.split(' ').nth(3).is_some()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphabetic())
}

/// What a value of unknown meaning may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SuspectedContent {
    /// A secret that is not needed to log in, such as an API token.
    Secret,
    Random,
    Password,
    /// A TOTP secret.
    Totp,
    /// A value that looks like a TOTP secret, although its field's name does not say so.
    TotpLikeValue,
    RecoveryCodes,
    Factor,
    LoginBlock,
}

/// Classifies a field by its name and value, for example as a possible secret. `None` if it is
/// harmless.
pub(super) fn classify_field(name: &str, text: &str) -> Option<SuspectedContent> {
    let traits = FieldNameHints::cached(name);
    let says_no = login_block::is_negation(text);
    let is_hash = matches!(hash::read(text), Reading::Whole(_) | Reading::Unlisted);
    let is_flag_or_time = says_no || login_block::parse_flag(text).is_ok();
    let is_app_secret = text.len() >= 16 && binary::base32(text).is_some();
    let may_be_app_secret = || {
        let is_unexplained = traits.has(NameHint::UnspecifiedSecret) && traits.is_column;
        let is_open = traits.is_secret() && !traits.has(NameHint::NonFactorSecret);
        (is_unexplained && (is_app_secret || looks_random(text))) || (is_open && is_base32(text))
    };
    Some(match traits.guessed {
        _ if text.starts_with("otpauth://") => SuspectedContent::Totp,
        Some(FieldMeaning::Totp("secret")) if is_app_secret => SuspectedContent::Totp,
        Some(FieldMeaning::RecoveryCodes) if !is_flag_or_time => SuspectedContent::RecoveryCodes,
        _ if traits.has(NameHint::Factor) && says_no => return None,
        _ if traits.has(NameHint::Factor) => SuspectedContent::Factor,
        _ if is_hash && traits.has(NameHint::Token) => SuspectedContent::Secret,
        _ if is_hash => SuspectedContent::Password,
        _ if text == "nologin" && !traits.has(NameHint::Person) => SuspectedContent::LoginBlock,
        _ if may_be_app_secret() => SuspectedContent::TotpLikeValue,
        _ if traits.is_secret() && !is_flag_or_time => {
            match traits.has(NameHint::Password) && !traits.has(NameHint::Token) {
                true => SuspectedContent::Password,
                false => SuspectedContent::Secret,
            }
        }
        // A number in a field named like a secret may be a one-time code, so it counts as secret,
        // although it may be only a timestamp.
        _ if traits.is_secret() && text.len() > 1 && text.parse::<u64>().is_ok() => SuspectedContent::Secret,
        _ if SECRET_VALUE_PATTERN.is_match(text) => SuspectedContent::Secret,
        _ if traits.may_block_login(text) => SuspectedContent::LoginBlock,
        _ if !traits.has(NameHint::Reference) && looks_random(text) => SuspectedContent::Random,
        _ => return None,
    })
}

/// Classifies a field by its name alone, for example as a possible secret.
pub(super) fn classify_name(name: &str) -> Option<SuspectedContent> {
    let traits = FieldNameHints::cached(name);
    Some(match traits.guessed {
        _ if traits.has(NameHint::Factor) => SuspectedContent::Factor,
        _ if traits.is_secret() => SuspectedContent::Secret,
        Some(FieldMeaning::LoginBlock(_)) => SuspectedContent::LoginBlock,
        _ if traits.has(NameHint::BlockingFlag)
            || (traits.has(NameHint::AllowingFlag) && !traits.has(NameHint::SecretMetadata)) =>
        {
            SuspectedContent::LoginBlock
        }
        _ => return None,
    })
}

/// Whether the keys of an object with this name may be secrets, as in a set of recovery codes.
pub(super) fn may_have_secret_keys(name: &str) -> bool {
    matches!(
        classify_name(name),
        Some(SuspectedContent::Secret | SuspectedContent::Factor)
    ) || FieldNameHints::cached(name).guessed == Some(FieldMeaning::RecoveryCodes)
}

/// Whether a field with this name contains a secret. Longer names such as `old_password` count too.
pub(super) fn is_secret(name: &str) -> bool {
    FieldNameHints::cached(name).is_secret()
}

/// Whether a list or object with this name is suspicious even if each value inside it is harmless.
pub(super) fn is_suspicious_list_or_object(name: &str) -> bool {
    let traits = FieldNameHints::cached(name);
    traits.is_secret()
        || traits
            .guessed
            .is_some_and(|guessed| guessed.is_security_relevant())
}

/// Whether a field with this name may stop a login or hold a credential.
pub(super) fn may_affect_login(name: &str) -> bool {
    let traits = FieldNameHints::cached(name);
    let signs = [
        NameHint::Password,
        NameHint::Factor,
        NameHint::BlockingFlag,
        NameHint::AllowingFlag,
    ];
    signs.into_iter().any(|sign| traits.has(sign))
}

/// Whether the key of an object looks random, and not like words.
pub(super) fn looks_like_token(key: &str) -> bool {
    let begins_word = |pair: &&[u8]| {
        (pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase())
            || pair[0].is_ascii_digit() != pair[1].is_ascii_digit()
    };
    let mut consonants = key.split(|c: char| !c.is_ascii_alphabetic() || "aeiouyAEIOUY".contains(c));
    key.len() >= 16
        && (looks_random(key)
            || SECRET_VALUE_PATTERN.is_match(key)
            || key.chars().all(|c| c.is_ascii_hexdigit() || c == '-')
            || key.as_bytes().windows(2).filter(begins_word).count() * 4 > key.len()
            || consonants.any(|run| run.len() >= 8))
}

/// Whether the text looks like a digest or a key, in hexadecimal, Base32 or Base64.
fn looks_random(text: &str) -> bool {
    let text = text.trim_end_matches('=');
    let all = |is: fn(&u8) -> bool| text.as_bytes().iter().all(is);
    let count = |is: fn(&u8) -> bool| text.as_bytes().iter().filter(|b| is(b)).count();
    let (digits, upper, lower) = (
        count(u8::is_ascii_digit),
        count(u8::is_ascii_uppercase),
        count(u8::is_ascii_lowercase),
    );
    let is_hexadecimal = text.len() >= 32 && all(u8::is_ascii_hexdigit) && digits < text.len();
    let is_base64 = text.len() >= 20
        && all(|b| b.is_ascii_alphanumeric() || b"+/-_".contains(b))
        && digits > 0
        && upper.min(lower) * 5 >= text.len();
    is_hexadecimal || is_base32(text) || is_base64
}

/// Whether the text looks like random bytes in Base32.
fn is_base32(text: &str) -> bool {
    let text = text.trim_end_matches('=');
    let is_digit = |c: char| matches!(c, '2'..='7');
    let has_only = |is_letter: fn(&char) -> bool| text.chars().all(|c| is_letter(&c) || is_digit(c));
    // A lowercase name such as `annsmithlondon23` is valid Base32 too, but has more vowels.
    let is_no_name = || {
        text.len().is_multiple_of(8)
            && text.trim_end_matches(is_digit).contains(is_digit)
            && text.matches(['a', 'e', 'i', 'o', 'u']).count() * 5 < text.len()
    };
    text.len() >= 16
        && text.contains(is_digit)
        && (has_only(char::is_ascii_uppercase) || (has_only(char::is_ascii_lowercase) && is_no_name()))
}

/// A field of uncertain meaning, which stops the import until the user maps it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AmbiguousField {
    /// The field's name in the file.
    pub field: String,
    /// The doubt about the field, as a phrase such as `may stop a login`.
    pub what: String,
    /// The full message, with the options that resolve the ambiguity.
    pub message: String,
}

impl AmbiguousField {
    pub(super) fn new(field: &str, what: &str, advice: &str) -> AmbiguousField {
        AmbiguousField {
            field: field.to_owned(),
            what: what.to_owned(),
            message: format!("`{field}` {what}. {advice}"),
        }
    }

    /// Reports a field whose guessed meaning is right only under `condition`.
    pub(super) fn from_guess(field: &str, what: &str, guess: &str, condition: &str) -> AmbiguousField {
        AmbiguousField::with_suggested_options(
            field,
            what,
            &format!("{} {condition}", format_map_option(guess, field)),
        )
    }

    pub(super) fn from_suspicion(field: &str, suspicion: SuspectedContent) -> AmbiguousField {
        let map = |meaning: &str| format_map_option(meaning, field);
        let (what, ways) = match suspicion {
            SuspectedContent::LoginBlock => (
                "may stop a login",
                format!(
                    "{} if true or a time bars it, {} if a bar ends at this time, {} if access ends at this time, {} for words such as active and suspended, {} to name the values that allow it",
                    map("restrictions.blocked"),
                    map("restriction_ends.blocked"),
                    map("active_until"),
                    map("status"),
                    map("active:VALUE,VALUE")
                ),
            ),
            SuspectedContent::Totp
            | SuspectedContent::TotpLikeValue
            | SuspectedContent::RecoveryCodes
            | SuspectedContent::Factor => (
                "may be a second factor",
                format!(
                    "{} if it is an authenticator app's secret, {} if it shows that the user has one",
                    map("totp_secret"),
                    map("second_factor")
                ),
            ),
            SuspectedContent::Password => (
                "may be the password",
                format!("{} if it is", map("password_hash")),
            ),
            SuspectedContent::Secret | SuspectedContent::Random => (
                "may be a secret",
                format!(
                    "{} or {} if it is one of these",
                    map("password_hash"),
                    map("totp_secret")
                ),
            ),
        };
        AmbiguousField::with_suggested_options(field, what, &ways)
    }

    fn with_suggested_options(field: &str, what: &str, ways: &str) -> AmbiguousField {
        let keep = format_map_option(&format!("attributes.{}", names::to_attribute_name(field)), field);
        let ignore = format_map_option("ignore", field);
        AmbiguousField::new(
            field,
            what,
            &format!("Add {ways}, {keep} to keep it as an attribute, or {ignore}"),
        )
    }
}

fn format_map_option(meaning: &str, field: &str) -> String {
    format!(
        "--map {}",
        holdfast_text::shell_quote(&format!("{meaning}={field}"))
    )
}

#[cfg(test)]
mod tests {
    use super::SuspectedContent::*;
    use super::*;

    const BCRYPT: &str = "$2y$05$tAt6lpxaoyGLveI8iX1a1uCHfOnOlHV5Jsfnwy.lBiC3G3XHaGZO2";

    #[test]
    fn names_and_values_raise_suspicion() {
        for (name, text, expected) in [
            ("reset_password_token", "abc", Secret),
            ("app_metadata.crm.refreshToken", "abc", Secret),
            ("SecurityStamp", "ABC", Secret),
            ("user_activation_key", BCRYPT, Secret),
            ("pin", "123456789", Secret),
            ("note", "eyJhbGciOiJub25lIn0.eyJzdWIiOiIxIn0.", Secret),
            ("feed", "https://example.org/?token=abc", Secret),
            ("database", "postgres://ann:abc@example.org", Secret),
            ("legacy", BCRYPT, Password),
            ("initial_password", "abc", Password),
            ("c7", "5f4dcc3b5aa765d61d8327deb882cf99", Random),
            ("c7", "GEZDGNBVGY3TQOJQ", Random),
            ("c7", "otpauth://totp/a?secret=GEZDGNBVGY3TQOJQ", Totp),
            ("custom:otp_seed", "GEZDGNBVGY3TQOJQ", Totp),
            ("encrypted_otp_secret", "abc", Factor),
            ("sms_2fa", "true", Factor),
            ("app_metadata.banned", "true", LoginBlock),
            ("app_metadata.status", "limbo", LoginBlock),
            ("suspension_reason", "spam", LoginBlock),
            ("account_expires", "2020-01-01", LoginBlock),
            ("membership_active", "false", LoginBlock),
            ("role", "Banned", LoginBlock),
            ("shadowbanned", "1", LoginBlock),
            ("kind", "Blocked Member", LoginBlock),
            ("profile.unlock_time", "2999-01-01", LoginBlock),
            ("deact", "Y", LoginBlock),
            ("del_flag", "1", LoginBlock),
            ("IsDel", "1", LoginBlock),
            ("access", "revoked", LoginBlock),
            ("2SV", "1", Factor),
            ("sms_login", "true", Factor),
            ("Zweiter Faktor", "ja", Factor),
            ("emergency_codes", "12345678,87654321", RecoveryCodes),
            ("remember_me", "abc", Secret),
            ("sid", "abc", Secret),
            ("auth", "abc", Secret),
            ("mothers_maiden_name", "Kowalska", Secret),
            ("clave", "abc", Password),
            ("c7", "gezdgnbvgy3tqojq", Random),
            ("secret", "GEZDGNBVGY3TQOJQ", TotpLikeValue),
            ("seed", "gezd gnbv gy3t qojq", TotpLikeValue),
            ("secret_key", "5f4dcc3b5aa765d61d8327deb882cf99", TotpLikeValue),
            ("app_token", "GEZDGNBVGY3TQOJQ", TotpLikeValue),
            ("SecurityStamp", "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ", Secret),
            ("old_hash", BCRYPT, Password),
            ("заблокирован", "1", LoginBlock),
            ("attivo", "0", LoginBlock),
            ("state", "pending", LoginBlock),
            ("state", "2", LoginBlock),
            ("state", "active", LoginBlock),
            ("state", "ldap_blocked", LoginBlock),
            ("member_standing", "temporarily frozen", LoginBlock),
            ("capabilities", r#"a:1:{s:6:"banned";b:1;}"#, LoginBlock),
        ] {
            assert_eq!(classify_field(name, text), Some(expected), "{name}");
        }
    }

    #[test]
    fn ordinary_fields_raise_none() {
        for (name, text) in [
            ("secretary", "Ann"),
            ("has_password", "true"),
            ("password_changed_at", "2024-05-01 10:00:00"),
            ("state", "NY"),
            ("plan.state", "active"),
            ("bio", "I locked myself out"),
            ("marital_status", "single"),
            ("last_login", "2024-05-01 10:00:00"),
            ("sign_in_count", "0"),
            ("early_access", "false"),
            ("AccessFailedCount", "0"),
            ("trial_expires_at", "2024-05-01"),
            ("newsletter_enabled", "false"),
            ("user_metadata.mail.enabled", "false"),
            ("app_metadata.banned", "false"),
            ("mfa_setup", "no"),
            ("nickname", "Locked"),
            ("crm_id", "5f4dcc3b5aa765d61d8327deb882cf99"),
            ("team", "3e9b6c1d-8a47-4f02-9d35-b7c0e1f2a684"),
            ("passport_country", "CH"),
            ("price", "$5"),
            ("slug", "annsmithlondon23"),
            ("nombre_del_equipo", "Norte"),
            ("access", "granted"),
            ("remember_me", "true"),
        ] {
            assert_eq!(classify_field(name, text), None, "{name}");
        }
    }
}
