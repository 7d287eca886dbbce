//! Finds fields of unknown meaning that must not simply become attributes.
//!
//! Attributes are shown and exported, and never block a login. So a secret is left out. A field
//! that may stop a login, hold the password or be a second factor is a [`Doubt`], which stops the
//! import until the user says what it is. Both the name and the value count.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::LazyLock;

use holdfast_accounts::hash::{self, Reading};
use regex::Regex;

use super::bar::{self, Bar, Effect};
use super::meaning::Meaning;
use super::{guess, names};
use crate::binary;
use crate::table::{Column, cell};
use crate::text::quoted;

/// Maximum number of names whose traits are remembered.
const NAMES_MAX: usize = 4_096;

/// What a name can suggest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sign {
    /// A secret of any kind.
    Secret,
    /// A password, if it is not also a `Token`.
    Password,
    /// A secret that no login needs.
    Token,
    /// A secret whose purpose is known, and is not a second factor.
    OtherPurpose,
    /// A secret whose name says nothing about its purpose.
    Unexplained,
    /// A fact about a secret, such as the time at which it was changed.
    About,
    Factor,
    /// Any value but "no" may stop a login.
    Barring,
    /// "No" may stop a login.
    Allowing,
    Status,
    /// Random text is expected.
    Reference,
    /// Any word can be a person's name.
    Person,
}

/// Patterns for names in the form `_app_metadata_api_key_`.
#[rustfmt::skip]
const SIGNS: [(Sign, &str); 12] = [
    (Sign::Secret, "passw(or)?[dt]|kennwort|contrasena|mot_de_passe|_clave_|token|secrets?_|api_?key|private_?key|credential\
        |_(pass|pwd|pw|passphrase|passcode|pin|senha|salt|pepper|hash|digest|cookie|jwt|nonce|seed|bearer|cvv|cvc)_\
        |_(access|activation|auth|reset|encryption|signing|secret|session|recovery|license|master|security|remember)_?keys?_\
        |_(reset|verification|verify|confirmation|confirm|activation|recovery|backup|auth|access|security|login|invite|invitation|unlock|remember)_?codes?_\
        |security_?(stamp|answer)|secret_?answer|session_?id|_session_$|magic_?link|reset_?(link|url)\
        |_(remember_?me|sid|sessid|phpsessid)_|^_auth_$|mother_?s?_?maiden|(security|secret)_?question"),
    (Sign::Password, "passw(or)?[dt]|kennwort|contrasena|mot_de_passe|_(pass|pwd|pw|passphrase|senha|clave|credential)_|^_(hash|digest|secret)_$"),
    (Sign::Token, "token|reset|_(key|codes?|hint|question|answer|salt|history|pin)_"),
    (Sign::OtherPurpose, "stamp|reset|confirm|verif|activat|invit|unlock|remember|session|refresh|access|api|licen[sc]e|salt|passw|change|recovery|client|webhook"),
    (Sign::Unexplained, "^_((shared|user)_?)?(secret|seed)(_?key)?_$"),
    (Sign::About, "_(at|on|date|time|count|expires|expiry|expiration|changed|updated|set|sent|used|length|policy|strength|attempts|balance)_$"),
    (Sign::Factor, "_([th]?otp|mfa|(x_)?2_?fa|tfa|(x_)?2_?sv|two_?fa|u2_?f|fido2?|yubikey|authy|duo)_|(two|multi|second)_?factor|two_?step|webauthn|passkey|authenticator\
        |_sms_?(login|auth|authentication)_|_factor_?(type|kind|method)_|zwei(ter)?_?faktor|(segundo|doble)_?factor|(double|deuxieme|second)_?facteur"),
    (Sign::Barring, "_(ban|banned|bans|block|blocked|lock|locked|lockout|frozen|freeze|closed|archived|restricted|removed|denied|spam|spammer|fraud|silenced|barred|kicked|rejected|cancell?ed|retired|dormant|hold)_\
        |banned|quarantin|offboard|blo[ck]+[aeio][rtw]|blokk|banni|verrouill|desactiv|suspen|disab|deact|inactiv|delet|terminat|revok|deprovision|(black|block|deny)_?list|sperr|bloque|no_?login|user_?account_?control\
        |prohibit|_pwd_end_time_|_acct_flags_\
        |_unlocks?_(at|on|date|time)_|^_(is_?)?del(_?(flag|flg|yn|at|date|time))?_$\
        |^_((is|user|account|login|access|shadow)_)*(expir[a-z]*|valid_(until|to|thru))_((at|on|date|time)_)?$"),
    (Sign::Allowing, "_(active|activated|approved|aktiv[a-z]*|actie?f|activ[oa]|att?iv[oa]|aktywn[ya]|habilitado)_\
        |_(login|log_in|logon|signin|sign_in|access|auth|authentication)_(allowed|enabled|permitted|granted|ok)_\
        |_(can|may|allow|enable|has)_(login|log_in|logon|signin|sign_in|access|authenticate)_$|^_(is_)?(access|valid|allowed|authorized|confirmed)_$"),
    (Sign::Status, "_(status|state|standing|estado|stato|etat|zustand)_"),
    (Sign::Reference, "(_id|_ids|uid|_oid|_sub|_ref|etag|_url|_uri|avatar|picture|photo|image|logo|checksum|iban|customer|address|wallet|public_key)_$"),
    (Sign::Person, "name_$"),
];

static PATTERNS: LazyLock<Vec<(Sign, Regex)>> = LazyLock::new(|| {
    let compiled = SIGNS.map(|(sign, pattern)| (sign, names::pattern(pattern)));
    compiled.into()
});

/// Values that are secrets: JSON Web Tokens, private keys, keys of well-known APIs, addresses with
/// a password, and text with a named secret in it.
static SECRET_VALUE: LazyLock<Regex> = LazyLock::new(|| {
    names::pattern(
        r#"eyJ[-\w]{8,}\.[-\w]{8,}\.|PRIVATE KEY|\b(sk_live_|sk_test_|rk_live_|whsec_|gh[opsur]_|github_pat_|glpat-|xox[abpr]-|ya29\.|AKIA[A-Z0-9]{16})|://[^/\s:]+:[^/\s]+@|(?i)(password|passwd|token|secret|api_?key)["']?\s*(=|;s:|["']\s*:)|\$(2[aby]\$\d\d\$|argon2|[PHS]\$[./\w]{31})"#,
    )
});

/// What the name of a field suggests.
#[derive(Clone)]
struct Traits {
    signs: Vec<Sign>,
    /// What the last part of the name would mean as a column.
    guessed: Option<Meaning>,
    /// Whether the field is not inside another one.
    is_column: bool,
}

impl Traits {
    fn of(name: &str) -> Traits {
        thread_local! {
            /// Most users of a file have the same fields.
            static KNOWN: RefCell<HashMap<String, Traits>> = RefCell::default();
        }
        KNOWN.with_borrow_mut(|known| {
            if known.len() >= NAMES_MAX {
                known.clear();
            }
            let traits = known.entry(name.to_owned());
            traits.or_insert_with(|| Traits::new(name)).clone()
        })
    }

    fn new(name: &str) -> Traits {
        let spelled = |name: &str| format!("_{}_", names::spelled(name).replace('.', "_"));
        let last = name.rsplit(['.', ':']).next().unwrap_or(name);
        let spellings = [spelled(name), spelled(last)];
        let fits = |pattern: &Regex| spellings.iter().any(|name| pattern.is_match(name));
        let signs = PATTERNS.iter().filter(|(_, pattern)| fits(pattern));
        let guessed = guess::meaning(last).filter(|guessed| match guessed {
            // Deep inside metadata, these are about something else: `settings.mail.enabled`.
            Meaning::Bar(Bar::Active | Bar::Status) => name.matches('.').count() < 2,
            _ => true,
        });
        Traits {
            signs: signs.map(|(sign, _)| *sign).collect(),
            guessed,
            is_column: last == name,
        }
    }

    fn has(&self, sign: Sign) -> bool {
        self.signs.contains(&sign)
    }

    fn is_secret(&self) -> bool {
        self.has(Sign::Secret) && !self.has(Sign::About)
    }

    fn may_bar(&self, text: &str) -> bool {
        let is_closed = |word: &str| matches!(bar::status(word), Effect::Restrict(..) | Effect::Deleted);
        // In an address, a state is none of these. In a column with `active`, other words are bars.
        let is_of_account = || {
            text.parse::<i8>().is_ok()
                || (text.len() > 3 && cell::truth(text).is_ok())
                || (self.is_column && ["active", "enabled"].contains(&text.to_lowercase().as_str()))
        };
        match &self.guessed {
            Some(Meaning::Bar(bar)) => bar.effect(text) != Ok(Effect::None),
            _ if self.has(Sign::Barring) => !bar::is_negation(text),
            Some(Meaning::Field(Column::State)) if is_of_account() => true,
            _ if self.has(Sign::Status) && (is_closed(text) || words(text).any(is_closed)) => true,
            _ if self.has(Sign::Allowing) && cell::truth(text) == Ok(false) => !self.has(Sign::About),
            _ if self.has(Sign::Allowing) && is_closed(text) => true,
            // Sentences, addresses and names are not values that a program compares.
            _ if self.has(Sign::Person) || self.has(Sign::Reference) || is_prose(text) => false,
            _ => bar::is_barring(text) || words(text).any(bar::is_barring),
        }
    }
}

/// Whether the text is an address, or longer than a label such as `Suspended User`.
fn is_prose(text: &str) -> bool {
    text.contains('@') || text.split(' ').nth(3).is_some()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphabetic())
}

/// What a value of unknown meaning may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Suspicion {
    /// It is a secret that no login needs.
    Secret,
    Random,
    Password,
    /// It is the secret of an authenticator app.
    Totp,
    /// It looks like the secret of an authenticator app, but its name does not say so.
    AppSecret,
    RecoveryCodes,
    Factor,
    Bar,
}

/// What a value in a field with this name may be. `None` if it is harmless.
pub(super) fn suspicion(name: &str, text: &str) -> Option<Suspicion> {
    let traits = Traits::of(name);
    let says_no = bar::is_negation(text);
    let is_hash = matches!(hash::read(text), Reading::Whole(_) | Reading::Unlisted);
    let is_flag_or_time = says_no || bar::is_set(text).is_ok();
    let is_app_secret = text.len() >= 16 && binary::base32(text).is_some();
    let may_be_app_secret = || {
        let is_unexplained = traits.has(Sign::Unexplained) && traits.is_column;
        let is_open = traits.is_secret() && !traits.has(Sign::OtherPurpose);
        (is_unexplained && (is_app_secret || is_random(text))) || (is_open && is_base32(text))
    };
    Some(match traits.guessed {
        _ if text.starts_with("otpauth://") => Suspicion::Totp,
        Some(Meaning::Totp("secret")) if is_app_secret => Suspicion::Totp,
        Some(Meaning::RecoveryCodes) if !is_flag_or_time => Suspicion::RecoveryCodes,
        _ if traits.has(Sign::Factor) && says_no => return None,
        _ if traits.has(Sign::Factor) => Suspicion::Factor,
        _ if is_hash && traits.has(Sign::Token) => Suspicion::Secret,
        _ if is_hash => Suspicion::Password,
        _ if text == "nologin" && !traits.has(Sign::Person) => Suspicion::Bar,
        _ if may_be_app_secret() => Suspicion::AppSecret,
        _ if traits.is_secret() && !is_flag_or_time => {
            match traits.has(Sign::Password) && !traits.has(Sign::Token) {
                true => Suspicion::Password,
                false => Suspicion::Secret,
            }
        }
        // A long number may be a time, but also a code.
        _ if traits.is_secret() && text.len() > 1 && text.parse::<u64>().is_ok() => Suspicion::Secret,
        _ if SECRET_VALUE.is_match(text) => Suspicion::Secret,
        _ if traits.may_bar(text) => Suspicion::Bar,
        _ if !traits.has(Sign::Reference) && is_random(text) => Suspicion::Random,
        _ => return None,
    })
}

/// What a field with this name may be, whatever its values are.
pub(super) fn of_name(name: &str) -> Option<Suspicion> {
    let traits = Traits::of(name);
    Some(match traits.guessed {
        _ if traits.has(Sign::Factor) => Suspicion::Factor,
        _ if traits.is_secret() => Suspicion::Secret,
        Some(Meaning::Bar(_)) => Suspicion::Bar,
        _ if traits.has(Sign::Barring) || (traits.has(Sign::Allowing) && !traits.has(Sign::About)) => {
            Suspicion::Bar
        }
        _ => return None,
    })
}

/// Whether the keys of an object with this name may be secrets, as in a set of recovery codes.
pub(super) fn has_secret_keys(name: &str) -> bool {
    matches!(of_name(name), Some(Suspicion::Secret | Suspicion::Factor))
        || Traits::of(name).guessed == Some(Meaning::RecoveryCodes)
}

/// Whether a field with this name contains a secret. Longer names such as `old_password` count too.
pub(super) fn is_secret(name: &str) -> bool {
    Traits::of(name).is_secret()
}

/// Whether a field with this name is suspect even if each value inside it is harmless.
pub(super) fn is_suspect_as_a_whole(name: &str) -> bool {
    let traits = Traits::of(name);
    traits.is_secret() || traits.guessed.is_some_and(|guessed| guessed.protects())
}

/// Whether a field with this name may stop a login or hold a credential.
pub(super) fn may_protect(name: &str) -> bool {
    let traits = Traits::of(name);
    let signs = [Sign::Password, Sign::Factor, Sign::Barring, Sign::Allowing];
    signs.into_iter().any(|sign| traits.has(sign))
}

/// Whether the key of an object looks random, and not like words.
pub(super) fn is_token(key: &str) -> bool {
    let begins_word = |pair: &&[u8]| {
        (pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase())
            || pair[0].is_ascii_digit() != pair[1].is_ascii_digit()
    };
    let mut consonants = key.split(|c: char| !c.is_ascii_alphabetic() || "aeiouyAEIOUY".contains(c));
    key.len() >= 16
        && (is_random(key)
            || SECRET_VALUE.is_match(key)
            || key.chars().all(|c| c.is_ascii_hexdigit() || c == '-')
            || key.as_bytes().windows(2).filter(begins_word).count() * 4 > key.len()
            || consonants.any(|run| run.len() >= 8))
}

/// Whether the text looks like a digest or a key, in hexadecimal, Base32 or Base64.
fn is_random(text: &str) -> bool {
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
    // In lower case, a name such as `annsmithlondon23` has the same letters, but more vowels.
    let is_no_name = || {
        text.len().is_multiple_of(8)
            && text.trim_end_matches(is_digit).contains(is_digit)
            && text.matches(['a', 'e', 'i', 'o', 'u']).count() * 5 < text.len()
    };
    text.len() >= 16
        && text.contains(is_digit)
        && (has_only(char::is_ascii_uppercase) || (has_only(char::is_ascii_lowercase) && is_no_name()))
}

/// A field that the import cannot go on with until the user says what it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Doubt {
    /// The field's name in the file.
    pub field: String,
    /// What is not certain, such as `may stop a login`.
    pub what: String,
    /// The same as a sentence, with the options that settle it.
    pub message: String,
}

impl Doubt {
    pub(super) fn new(field: &str, what: &str, advice: &str) -> Doubt {
        Doubt {
            field: field.to_owned(),
            what: what.to_owned(),
            message: format!("`{field}` {what}. {advice}"),
        }
    }

    /// A doubt about a guessed meaning, which is right under a `condition`.
    pub(super) fn of_guess(field: &str, what: &str, guess: &str, condition: &str) -> Doubt {
        Doubt::with_ways(field, what, &format!("{} {condition}", option(guess, field)))
    }

    pub(super) fn of(field: &str, suspicion: Suspicion) -> Doubt {
        let map = |meaning: &str| option(meaning, field);
        let (what, ways) = match suspicion {
            Suspicion::Bar => (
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
            Suspicion::Totp | Suspicion::AppSecret | Suspicion::RecoveryCodes | Suspicion::Factor => (
                "may be a second factor",
                format!(
                    "{} if it is an authenticator app's secret, {} if it shows that the user has one",
                    map("totp_secret"),
                    map("second_factor")
                ),
            ),
            Suspicion::Password => (
                "may be the password",
                format!("{} if it is", map("password_hash")),
            ),
            Suspicion::Secret | Suspicion::Random => (
                "may be a secret",
                format!(
                    "{} or {} if it is one of these",
                    map("password_hash"),
                    map("totp_secret")
                ),
            ),
        };
        Doubt::with_ways(field, what, &ways)
    }

    fn with_ways(field: &str, what: &str, ways: &str) -> Doubt {
        let keep = option(&format!("attributes.{}", names::attribute(field)), field);
        let ignore = option("ignore", field);
        Doubt::new(
            field,
            what,
            &format!("Add {ways}, {keep} to keep it as an attribute, or {ignore}"),
        )
    }
}

fn option(meaning: &str, field: &str) -> String {
    format!("--map {}", quoted(&format!("{meaning}={field}")))
}

#[cfg(test)]
mod tests {
    use super::Suspicion::*;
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
            ("app_metadata.banned", "true", Bar),
            ("app_metadata.status", "limbo", Bar),
            ("suspension_reason", "spam", Bar),
            ("account_expires", "2020-01-01", Bar),
            ("membership_active", "false", Bar),
            ("role", "Banned", Bar),
            ("shadowbanned", "1", Bar),
            ("kind", "Blocked Member", Bar),
            ("profile.unlock_time", "2999-01-01", Bar),
            ("deact", "Y", Bar),
            ("del_flag", "1", Bar),
            ("IsDel", "1", Bar),
            ("access", "revoked", Bar),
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
            ("secret", "GEZDGNBVGY3TQOJQ", AppSecret),
            ("seed", "gezd gnbv gy3t qojq", AppSecret),
            ("secret_key", "5f4dcc3b5aa765d61d8327deb882cf99", AppSecret),
            ("app_token", "GEZDGNBVGY3TQOJQ", AppSecret),
            ("SecurityStamp", "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ", Secret),
            ("old_hash", BCRYPT, Password),
            ("заблокирован", "1", Bar),
            ("attivo", "0", Bar),
            ("state", "pending", Bar),
            ("state", "2", Bar),
            ("state", "active", Bar),
            ("state", "ldap_blocked", Bar),
            ("member_standing", "temporarily frozen", Bar),
            ("capabilities", r#"a:1:{s:6:"banned";b:1;}"#, Bar),
        ] {
            assert_eq!(suspicion(name, text), Some(expected), "{name}");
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
            assert_eq!(suspicion(name, text), None, "{name}");
        }
    }
}
