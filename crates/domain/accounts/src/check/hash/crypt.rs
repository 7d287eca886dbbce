//! The modular crypt format, which includes PHC strings. Its rules apply to any scheme, so a login
//! service can store a hash whose format Holdfast does not list.
//!
//! A hash begins with its scheme, and its fields are separated by `$`:
//!
//! | scheme | form |
//! |---|---|
//! | Argon2, scrypt, PBKDF2 | `$argon2id$v=19$m=65536,t=3,p=4$SALT$HASH` |
//! | bcrypt | `$2b$12$` and 53 characters |
//! | phpass | `$P$` or `$H$` and 31 characters; Drupal's `$S$` and 52 characters |
//! | others | `$6$SALT$HASH`; the salt can be empty, and there can be settings before it |
//!
//! Argon2, scrypt and PBKDF2 can produce hashes of any length. So truncation is detected only if
//! the last byte is incomplete, or if the parameters state another length.

/// The violation for a text that is not a hash, or is a truncated hash of an unknown scheme.
pub(super) const NOT_A_HASH_MESSAGE: &str = "must be a whole hash in the PHC or modular crypt format, such as $argon2id$… or $2b$…, and never the secret itself";
const TRUNCATED_PHC_MESSAGE: &str =
    "is not a whole hash, which ends with settings, a salt and the hash itself";
const TRUNCATED_BCRYPT_MESSAGE: &str = "is not a whole bcrypt hash, which has 60 characters";

/// Length of the salt and hash of bcrypt.
const BCRYPT_CHARACTERS: usize = 53;
/// Length of the salt and hash of phpass, and of Drupal's variant.
const PHPASS_CHARACTERS: usize = 31;
const DRUPAL_CHARACTERS: usize = 52;
/// Minimum length of the last field. No scheme in use has hashes of less than 10 bytes, which are
/// 14 characters in Base64.
const HASH_CHARACTERS_MIN: usize = 14;

/// The violation message if `text` is not a complete modular crypt hash. `None` if it is one.
pub(super) fn format_violation(text: &str) -> Option<&'static str> {
    let Some((scheme, rest)) = text.strip_prefix('$').and_then(|rest| rest.split_once('$')) else {
        return Some(NOT_A_HASH_MESSAGE);
    };
    if !is_scheme(scheme) || !rest.bytes().all(|b| b.is_ascii_graphic()) {
        return Some(NOT_A_HASH_MESSAGE);
    }
    let fields: Vec<&str> = rest.split('$').collect();
    let ends_with = |length| {
        fields
            .last()
            .is_some_and(|end| looks_like_encoded_bytes(end, length))
    };
    let (is_whole, otherwise) = match scheme {
        "2a" | "2b" | "2x" | "2y" => {
            let is_whole = matches!(fields[..], [_, end] if end.len() == BCRYPT_CHARACTERS);
            (is_whole && ends_with(BCRYPT_CHARACTERS), TRUNCATED_BCRYPT_MESSAGE)
        }
        "P" | "H" => (
            fields.len() == 1 && ends_with(PHPASS_CHARACTERS),
            NOT_A_HASH_MESSAGE,
        ),
        "S" => (
            fields.len() == 1 && ends_with(DRUPAL_CHARACTERS),
            NOT_A_HASH_MESSAGE,
        ),
        _ => {
            let named = fields
                .iter()
                .take_while(|field| is_name_value_setting(field))
                .count();
            let others = fields.len() - named;
            let has_settings = ["argon2", "scrypt", "pbkdf2"]
                .iter()
                .any(|name| scheme.starts_with(name));
            // Some libraries write parameters without names (`8` instead of `r=8`), so such a hash
            // needs more unnamed fields.
            let others_min = if has_settings && named == 0 { 3 } else { 2 };
            let otherwise = if has_settings {
                TRUNCATED_PHC_MESSAGE
            } else {
                NOT_A_HASH_MESSAGE
            };
            let is_whole = ends_with(crypt_hash_length(scheme).unwrap_or(HASH_CHARACTERS_MIN))
                && (!has_settings || has_complete_digest(&fields, named));
            (others >= others_min && is_whole, otherwise)
        }
    };
    (!is_whole).then_some(otherwise)
}

/// The digest length, in characters, of a crypt(3) scheme.
fn crypt_hash_length(scheme: &str) -> Option<usize> {
    match scheme {
        "1" => Some(22),
        "5" => Some(43),
        "6" => Some(86),
        _ => None,
    }
}

/// Whether the last field (the digest) encodes whole bytes, and as many as PBKDF2's length
/// parameter `l` states. The first `named` fields are parameters.
fn has_complete_digest(fields: &[&str], named: usize) -> bool {
    let mut settings = fields[..named].iter().flat_map(|field| field.split(','));
    let stated: Option<usize> = settings.find_map(|setting| setting.strip_prefix("l=")?.parse().ok());
    let encoded = fields.last().and_then(|end| decoded_length(end));
    encoded.is_some_and(|bytes| bytes >= stated.unwrap_or(0))
}

/// The number of bytes that a text encodes, in hexadecimal or in any kind of Base64. `None` if the
/// last byte is not complete.
fn decoded_length(text: &str) -> Option<usize> {
    if text.bytes().all(|b| b.is_ascii_hexdigit()) {
        return text.len().is_multiple_of(2).then_some(text.len() / 2);
    }
    let digits = text.trim_end_matches('=');
    if digits.len() < text.len() && !text.len().is_multiple_of(4) {
        return None;
    }
    // The number of padding bits in the last digit. Every encoder sets them to 0.
    let unused_bits = match digits.len() % 4 {
        0 => 0,
        2 => 4,
        3 => 2,
        _ => return None,
    };
    let last = match digits.bytes().last()? {
        b @ b'A'..=b'Z' => b - b'A',
        b @ b'a'..=b'z' => b - b'a' + 26,
        b @ b'0'..=b'9' => b - b'0' + 52,
        b'+' | b'-' | b'.' => 62,
        _ => 63,
    };
    (last.trailing_zeros() >= unused_bits).then_some(digits.len() * 3 / 4)
}

fn is_scheme(text: &str) -> bool {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'_';
    (1..=32).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// Whether a field has named settings, such as `v=19` or `m=65536,t=3,p=4`. A salt can end with
/// `=`, too.
fn is_name_value_setting(field: &str) -> bool {
    field
        .split_once('=')
        .is_some_and(|(name, value)| !name.is_empty() && !value.is_empty() && !value.starts_with('='))
}

/// Whether a text has at least this length, and only characters of encoded bytes. The encodings are
/// hexadecimal and all kinds of Base64. SCRAM has a list of hashes such as `sha-1=…,sha-256=…`.
fn looks_like_encoded_bytes(text: &str, length_min: usize) -> bool {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b"+/=._-,".contains(&b);
    text.len() >= length_min && text.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Valid hashes from login services, including the forms into which `holdfast import --from`
    /// converts hashes without a scheme or a salt.
    const VALID_HASHES: [&str; 15] = [
        "$argon2id$v=19$m=19456,t=2,p=1$c2FsdCBvZiAxNiBieXRlcw$c3RhbmRzIGZvciBhIGRpZ2VzdCBvZiAzMiBieXRlcyE",
        "$argon2i$m=65536,t=3,p=4$c2FsdHNhbHQ$aGFzaGhhc2hoYXNo",
        "$scrypt$ln=14,r=8,p=5$c2FsdCBvZiAxNiBieXRlcw$1rpXQSdsGgwVXwcY+8e8PLDhkhGohUda485/a1pc6Eg",
        "$pbkdf2-sha256$i=1000,l=32$c2FsdCBvZiAxNiBieXRlcw$qWNJDbc71gkr8JtcgMaD8pPzaXOKBSP6CftB5pDISmI",
        "$pbkdf2-sha256$29000$c2FsdCBvZiAxNiBieXRlcw$84oGrEahxMtqcIG878HUK4Zd7A54eviaOd0Ee1T3Z88",
        "$pbkdf2-sha256$i=1000$c2FsdA==$qWNJDbc71gkr8JtcgMaD8pPzaXOKBSP6CftB5pDISmI=",
        "$2y$05$tAt6lpxaoyGLveI8iX1a1uCHfOnOlHV5Jsfnwy.lBiC3G3XHaGZO2",
        "$1$c2FsdA$Tc.kgUy2eUQ/y30Ufbspw.",
        "$5$rounds=5000$c2FsdA$qqR3Y7gaCeuBSh399Hfr15IPd3b9.bbYrBEAV8iG6EB",
        "$6$c2FsdA$EhMMWNBhk1QIQMf3.AS3v1wMkxFnmcPtGIoydMEW1/.P9xSXEIrWu2QIY4lFR6IMVE15yrRPJk5aWrX67L99O/",
        "$P$BsaltsaltNzIvcrwoMmBvFx9S6lWSQ1",
        "$md5$$8b317R161+3k44Cb01ZEsA",
        "$sha256$salt=prefix$c2FsdA$1Blso0tPSvVj9ytSCktyDXiMLMzXH9YRVN4e4oRZddc",
        "$scrypt$ln=14,r=8,p=1$$1rpXQSdsGgwVXwcY+8e8PLDhkhGohUda485/a1pc6Eg",
        "$firebase-scrypt$c2FsdA$c3RhbmQtaW4gZm9yIGEgaGFzaA",
    ];

    #[test]
    fn whole_hashes_are_accepted() {
        for hash in VALID_HASHES {
            assert_eq!(format_violation(hash), None, "{hash}");
        }
    }

    #[test]
    fn a_hash_that_lost_its_last_field_or_most_of_it_is_refused() {
        for hash in VALID_HASHES {
            let last = hash.rfind('$').unwrap();
            for end in [last, last + 1, last + 10] {
                assert!(format_violation(&hash[..end]).is_some(), "{}", &hash[..end]);
            }
        }
        assert_eq!(format_violation("$argon2id$broken"), Some(TRUNCATED_PHC_MESSAGE));
        assert_eq!(format_violation("$2b$10$short"), Some(TRUNCATED_BCRYPT_MESSAGE));
    }

    #[test]
    fn a_hash_that_lost_its_last_characters_is_refused_if_that_shows() {
        for (hash, shown) in [
            (VALID_HASHES[0], &[1_usize, 2, 4, 5, 6, 8, 9, 10][..]),
            (VALID_HASHES[2], &[1, 2, 4, 5, 6, 8, 9, 10]),
            // This hash states its length.
            (VALID_HASHES[3], &[1, 2, 3, 4, 5, 6, 7, 8]),
            (VALID_HASHES[4], &[1, 2, 4, 5, 6]),
            // Without its last character, this hash lacks only padding.
            (VALID_HASHES[5], &[2, 3, 5, 6]),
            // These schemes have hashes of one length.
            (VALID_HASHES[7], &[1, 2, 3]),
            (VALID_HASHES[8], &[1, 2, 3]),
            (VALID_HASHES[9], &[1, 2, 3]),
            (VALID_HASHES[10], &[1, 2, 3]),
        ] {
            for lost in shown {
                let rest = &hash[..hash.len() - lost];
                assert!(format_violation(rest).is_some(), "{rest}");
            }
        }
    }

    /// Hashes in Base64 and in hexadecimal, with their lengths in bytes.
    #[rustfmt::skip]
    const ENCODED_DIGESTS: [(usize, &str, &str); 7] = [
        (12, "pYDvyjEce6aN6Ncy", "a580efca311c7ba68de8d732"),
        (16, "pYDvyjEce6aN6NcyGUSjjg==", "a580efca311c7ba68de8d7321944a38e"),
        (20, "pYDvyjEce6aN6NcyGUSjjvXQPxo=", "a580efca311c7ba68de8d7321944a38ef5d03f1a"),
        (25, "pYDvyjEce6aN6NcyGUSjjvXQPxpBrIv23Q==", "a580efca311c7ba68de8d7321944a38ef5d03f1a41ac8bf6dd"),
        (32, "pYDvyjEce6aN6NcyGUSjjvXQPxpBrIv23ThnQqmU894=", "a580efca311c7ba68de8d7321944a38ef5d03f1a41ac8bf6dd386742a994f3de"),
        (40, "pYDvyjEce6aN6NcyGUSjjvXQPxpBrIv23ThnQqmU894FYE+qkfzbBg==", "a580efca311c7ba68de8d7321944a38ef5d03f1a41ac8bf6dd386742a994f3de05604faa91fcdb06"),
        (64, "pYDvyjEce6aN6NcyGUSjjvXQPxpBrIv23ThnQqmU894FYE+qkfzbBm1It5L5JANuVbCf+iEMa1a9mMciCXRTvg==", "a580efca311c7ba68de8d7321944a38ef5d03f1a41ac8bf6dd386742a994f3de05604faa91fcdb066d48b792f924036e55b09ffa210c6b56bd98c722097453be"),
    ];

    #[test]
    fn whole_hashes_of_every_length_and_encoding_are_accepted() {
        for (bytes, padded, hexadecimal) in ENCODED_DIGESTS {
            let end = padded.trim_end_matches('=');
            let url_safe = end.replace('+', "-").replace('/', "_");
            for end in [padded, end, &url_safe, hexadecimal] {
                for start in [
                    "$argon2id$v=19$m=65536,t=3,p=4$c2FsdA",
                    "$scrypt$ln=16,r=8,p=1$c2FsdA",
                    "$pbkdf2-sha512$160000$c2FsdA",
                    &format!("$pbkdf2-sha256$i=600000,l={bytes}$c2FsdA"),
                ] {
                    let hash = format!("{start}${end}");
                    assert_eq!(format_violation(&hash), None, "{hash}");
                }
            }
        }
    }

    #[test]
    fn a_password_with_dollar_signs_is_not_a_hash() {
        for password in [
            "",
            "$",
            "$$",
            "hunter2",
            "$ecret",
            "$ecret$pass",
            "$ecret$correct-horse-battery",
            "$ecret$pass$word",
            "$ummer$2026$in the mountains",
            "$ummer$2026$in.the.mountains!",
            "$P$assword",
        ] {
            assert_eq!(format_violation(password), Some(NOT_A_HASH_MESSAGE), "{password}");
        }
    }
}
