//! Recognizes complete password hashes, so that neither a plaintext password nor a truncated hash
//! is stored as one.
//!
//! Holdfast never verifies a password against its hash, so a damaged hash would be noticed only at
//! the next login.
//!
//! A hash is accepted if it has one of the listed forms, which are the spellings of common
//! libraries, or if it has the modular crypt format with any scheme. Nodes and imports use the same
//! rules. `examples/login_service/password_hashes.py` checks passwords against every listed form.

mod crypt;
mod forms;

use std::sync::LazyLock;

use regex::bytes::{Regex, RegexBuilder};

use self::forms::{HASH_FORMATS, SCHEME_LABELS, SuffixRule};

const TRUNCATED_HASH_MESSAGE: &str =
    "is not a whole hash: it begins like one, but the rest is missing or damaged";

/// A known hash format with its compiled patterns.
struct HashFormat {
    name: &'static str,
    start: Regex,
    /// The pattern of a complete hash. `None`: the hash is checked as a modular crypt string.
    whole: Option<Regex>,
}

static KNOWN_FORMATS: LazyLock<Vec<HashFormat>> = LazyLock::new(|| {
    let form = |(name, start, rest): &(&'static str, &str, SuffixRule)| HashFormat {
        name,
        start: compile_pattern(&format!("^(?:{start})")),
        whole: match rest {
            SuffixRule::Crypt => None,
            SuffixRule::Is(rest) => Some(compile_pattern(&format!("^(?:{start})(?:{rest})$"))),
        },
    };
    HASH_FORMATS.iter().map(form).collect()
});

static SCHEME_LABEL_PATTERN: LazyLock<Regex> =
    LazyLock::new(|| compile_pattern(&format!("^(?:{SCHEME_LABELS})")));

fn compile_pattern(text: &str) -> Regex {
    let mut builder = RegexBuilder::new(&forms::expand_regex_abbreviations(text));
    let built = builder.unicode(false).build();
    built.expect("the patterns are constants, and a test compiles them")
}

/// Whether a text is a complete password hash, a partial one, or no hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    /// A complete hash in a known format, with the format's name.
    Whole(&'static str),
    /// A complete hash in the modular crypt format, with an unknown scheme.
    Unlisted,
    /// A text that only starts like a known format, with the format's name.
    Part(&'static str),
    /// Anything else. It may be a password.
    Other,
}

/// Classifies a text as a complete password hash, a partial one, or no hash.
pub fn read(text: &str) -> Reading {
    let text = strip_scheme_label(text);
    let mut found = Reading::Other;
    for form in KNOWN_FORMATS
        .iter()
        .filter(|form| form.start.is_match(text.as_bytes()))
    {
        let is_whole = match &form.whole {
            Some(whole) => whole.is_match(text.as_bytes()),
            None => crypt::format_violation(text).is_none(),
        };
        if is_whole {
            return Reading::Whole(form.name);
        }
        if found == Reading::Other {
            found = Reading::Part(form.name);
        }
    }
    match found {
        Reading::Other if crypt::format_violation(text).is_none() => Reading::Unlisted,
        found => found,
    }
}

/// The violation message if `text` is not a complete hash. `None` if it is one.
pub fn fault(text: &str) -> Option<&'static str> {
    let otherwise = crypt::format_violation(text)?;
    match read(text) {
        Reading::Whole(_) | Reading::Unlisted => None,
        Reading::Part(_) if !text.starts_with('$') => Some(TRUNCATED_HASH_MESSAGE),
        Reading::Part(_) | Reading::Other => Some(otherwise),
    }
}

/// Strips a label such as `{bcrypt}` if the hash after it has its own scheme prefix.
pub fn strip_scheme_label(text: &str) -> &str {
    let rest = SCHEME_LABEL_PATTERN
        .find(text.as_bytes())
        .map(|label| &text[label.end()..]);
    rest.filter(|rest| rest.starts_with(['$', '{'])).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BCRYPT: &str = "$2y$05$tAt6lpxaoyGLveI8iX1a1uCHfOnOlHV5Jsfnwy.lBiC3G3XHaGZO2";
    const ARGON2: &str =
        "$argon2id$v=19$m=64,t=2,p=1$c2FsdHNhbHQ$c3RhbmRzIGZvciBhIGRpZ2VzdCBvZiAzMiBieXRlcyE";

    /// A padded Base64 text that decodes to this many bytes.
    fn base64(bytes: usize) -> String {
        let padding = ["", "==", "="][bytes % 3];
        format!("{}{padding}", "Q".repeat((bytes * 4).div_ceil(3)))
    }

    /// Hashes as libraries spell them, with the names of their forms.
    fn sample_hashes() -> Vec<(String, &'static str)> {
        let hex = |bytes: usize| "5e".repeat(bytes);
        vec![
            (format!("{{bcrypt}}{BCRYPT}"), "bcrypt"),
            (format!("{{CRYPT}}{BCRYPT}"), "bcrypt"),
            (
                format!("{{scrypt}}$e0801$c2FsdA==${}", base64(32)),
                "Spring scrypt",
            ),
            (format!("{{pbkdf2}}{}", hex(40)), "Spring PBKDF2"),
            (
                format!("{{pbkdf2@SpringSecurity_v5_8}}{}", hex(48)),
                "Spring PBKDF2",
            ),
            (format!("{{SHA-256}}{{c2FsdA==}}{}", hex(32)), "Spring digest"),
            (
                format!("pbkdf2_sha256$870000$salt${}", base64(32)),
                "Django PBKDF2",
            ),
            (format!("bcrypt_sha256${BCRYPT}"), "Django bcrypt"),
            (format!("scrypt$16384$salt$8$5${}", base64(64)), "Django scrypt"),
            (format!("md5$salt${}", hex(16)), "salted digest"),
            (
                format!("pbkdf2:sha256:600000$salt${}", hex(32)),
                "Werkzeug PBKDF2",
            ),
            (format!("scrypt:32768:8:1$salt${}", hex(64)), "Werkzeug scrypt"),
            (format!("{{SSHA}}{}", base64(28)), "LDAP"),
            (format!("{{ldap}}{{SHA}}{}", base64(20)), "LDAP"),
            (
                format!("AQAAAAIAAYagAAAAE{}==", "Q".repeat(65)),
                "ASP.NET Identity",
            ),
            (format!("AB{}==", "Q".repeat(64)), "ASP.NET Identity"),
            (format!("{}:{}", hex(16), hex(64)), "Better Auth"),
        ]
    }

    #[test]
    fn the_spellings_of_common_libraries_are_accepted() {
        let others = [
            (format!("argon2{ARGON2}"), "Django Argon2"),
            (format!("{{argon2@SpringSecurity_v5_8}}{ARGON2}"), "argon2id"),
            (format!("$wp{BCRYPT}"), "WordPress"),
        ];
        for (hash, name) in sample_hashes().into_iter().chain(others) {
            assert_eq!(
                (read(&hash), fault(&hash)),
                (Reading::Whole(name), None),
                "{hash}"
            );
        }
    }

    #[test]
    fn a_spelling_that_was_cut_off_is_refused() {
        for (hash, _) in sample_hashes() {
            for lost in [1, 3, 10, 13] {
                let rest = &hash[..hash.len() - lost];
                assert!(fault(rest).is_some(), "{rest}");
            }
            assert!(fault(&format!("{hash}\n")).is_some(), "{hash}");
        }
    }

    #[test]
    fn a_password_or_a_digest_without_its_algorithm_is_no_hash() {
        let digest = "5e".repeat(16);
        let unknown_label = format!("{{peppered}}{BCRYPT}");
        for text in [
            "{noop}hunter2",
            "plain$$hunter2",
            "{CRYPT}hunter2",
            "a:b",
            &digest,
            &unknown_label,
        ] {
            assert_eq!(
                (read(text), fault(text)),
                (Reading::Other, Some(crypt::NOT_A_HASH_MESSAGE)),
                "{text}"
            );
        }
    }

    #[test]
    fn the_modular_crypt_format_is_accepted_with_any_scheme() {
        let yescrypt = "$y$j9T$c2FsdA$qqR3Y7gaCeuBSh399Hfr15IPd3b9.bbYrBEAV8iG6EB";
        assert_eq!((read(yescrypt), fault(yescrypt)), (Reading::Unlisted, None));
        // Nodes have always accepted this truncated hash, but an import can tell that a part is
        // missing.
        let cut = format!("$wp{}", &BCRYPT[..50]);
        assert_eq!((read(&cut), fault(&cut)), (Reading::Part("WordPress"), None));
    }
}
